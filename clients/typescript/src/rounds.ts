// A read and a write that begin again if another caller was first, until the client's timeout.

import { backoffMs, type Options, pause, TIMEOUT_MS } from "./calls.js";
import type { Config } from "./config.js";
import { HoldfastError, OutcomeUnknownError } from "./errors.js";

/** The options of a method that makes several calls. */
export type RoundOptions = Pick<Options, "context" | "signal">;

/** Returns a function that waits for the next round after one of these reasons, or else throws. */
export function againAfter(reasons: string[], config: Config, signal: AbortSignal | undefined) {
  const deadline = performance.now() + (config.timeoutMs ?? TIMEOUT_MS);
  let conflicts = 0;
  return async (error: unknown): Promise<undefined> => {
    const isRefusal = error instanceof HoldfastError && !(error instanceof OutcomeUnknownError);
    if (!isRefusal || !reasons.includes(error.reason) || performance.now() >= deadline) throw error;
    await pause(backoffMs(++conflicts), signal);
  };
}
