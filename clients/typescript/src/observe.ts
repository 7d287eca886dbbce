// What a client shares with the application's monitoring: attempts, traces and warnings.
//
// A fault in the application's hooks becomes a warning. It never fails a call.

import type { Code } from "./errors.js";

/** W3C Trace Context. A later version may have more parts. */
const TRACEPARENT =
  /^(?!ff)[0-9a-f]{2}-(?!0{32})[0-9a-f]{32}-(?!0{16})[0-9a-f]{16}-[0-9a-f]{2}(-[!-~]*)?$/;

/** One request to one node. That of a stream ends with its first message, or with its break. */
export interface Attempt {
  /** Such as `holdfast.v1.AccountService/GetAccount`, also if the call shares a batch. */
  readonly method: string;
  readonly node: string;
  /** 1 for the first attempt of a call. */
  readonly number: number;
  readonly durationMs: number;
  readonly code: Code;
  /** A name of `v1.Reason`. Empty after a success, and without an answer. */
  readonly reason: string;
}

export function warn(text: string): void {
  process.emitWarning(text, "HoldfastWarning");
}

export async function tell<T>(name: string, listener: (one: T) => unknown, news: T): Promise<void> {
  try {
    await listener(news);
  } catch (error) {
    warn(`${name} has failed: ${error}`);
  }
}

export function currentTrace(supplier?: () => string | undefined): string | undefined {
  try {
    const trace = supplier?.();
    if (!trace || TRACEPARENT.test(trace)) return trace || undefined;
    warn("traceparent has returned no W3C traceparent, so the call has none");
  } catch (error) {
    warn(`traceparent has failed, so the call has none: ${error}`);
  }
  return undefined;
}
