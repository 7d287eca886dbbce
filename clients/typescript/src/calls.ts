// A call of any method of the API, and what is known about its attempts.
//
// Nothing here knows a single method. Its `method_rules` in the protocol say which port serves it,
// how long it may take, and whether it is safe to repeat. Reads are. So are changes with a request
// ID, because all attempts have the same one. Other changes are repeated only while no attempt can
// have had an effect.

import { randomBytes } from "node:crypto";
import {
  clone,
  create,
  type DescMethod,
  getOption,
  isMessage,
  type Message,
  type MessageInitShape,
  toBinary,
} from "@bufbuild/protobuf";
import { type Config, check, isAddress } from "./config.js";
import { Failure, type HoldfastError, OutcomeUnknownError, refusal } from "./errors.js";
import * as v1 from "./gen/v1.js";
import { currentTrace } from "./observe.js";

export const TIMEOUT_MS = 10_000;

/** The options of one call. */
export interface Options {
  /** The time for all attempts. For a stream, until its first message. */
  timeoutMs?: number;
  /** Repeats a change whose outcome is unknown. */
  requestId?: string;
  consistency?: MessageInitShape<typeof v1.ConsistencySchema>;
  /** Who asks for a change, and why. */
  context?: MessageInitShape<typeof v1.RequestContextSchema>;
  /** The only `host:port` to call. Methods about one node, such as Drain, need it. */
  node?: string;
  /** Ends the call with the signal's reason, or with an `OutcomeUnknownError` if a change was sent. */
  signal?: AbortSignal;
}

/** A UUIDv7 (RFC 9562). */
function newRequestId(): string {
  const bytes = randomBytes(16);
  bytes.writeUIntBE(Date.now(), 0, 6);
  bytes.writeUInt8((bytes.readUInt8(6) & 0x0f) | 0x70, 6);
  bytes.writeUInt8((bytes.readUInt8(8) & 0x3f) | 0x80, 8);
  return bytes.toString("hex").replace(/(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
}

/** The request itself if it has the field, or else the requests in a batch. */
function withRequestIds(value: unknown): { requestId: string }[] {
  if (typeof value !== "object" || value === null || value instanceof Uint8Array) return [];
  if (isMessage(value) && "requestId" in value) return [value as { requestId: string }];
  return Object.values(value).flatMap(withRequestIds);
}

/** Waits until the time is over, the signal aborts, or `sooner` resolves. */
export function pause(ms: number, signal?: AbortSignal, sooner?: Promise<unknown>): Promise<void> {
  return new Promise((resolve) => {
    const end = () => {
      clearTimeout(timer);
      signal?.removeEventListener("abort", end);
      resolve();
    };
    const timer = setTimeout(end, signal?.aborted ? 0 : ms);
    signal?.addEventListener("abort", end);
    void sooner?.then(end);
  });
}

/** How long to wait. The time is random, which spreads clients that have failed together. */
export function backoffMs(attempts: number): number {
  return Math.random() * Math.min(1000, 12.5 * 2 ** attempts);
}

interface Rules {
  path: string;
  isAdmin: boolean;
  rules: v1.MethodRules;
}

const known = new WeakMap<DescMethod, Rules>();

export function rulesOf(method: DescMethod): Rules {
  const found = known.get(method) ?? {
    path: `/${method.parent.typeName}/${method.name}`,
    isAdmin: getOption(method.parent, v1.service_rules).port === v1.ServiceRules_Port.ADMIN,
    rules: getOption(method, v1.method_rules),
  };
  known.set(method, found);
  return found;
}

/** A request, and what is known about its attempts so far. */
export class Call {
  readonly request: Message;
  readonly node: string | undefined;
  readonly signal: AbortSignal | undefined;
  readonly trace: string | undefined;
  readonly isRead: boolean;
  readonly isRepeatable: boolean;
  deadline: number;
  failure = new Failure("DEADLINE_EXCEEDED", "no time was left to send the request");
  attempts = 0;
  mayHaveApplied = false;
  #bytes: Buffer | undefined;

  constructor(
    readonly method: DescMethod,
    request: object,
    options: Options,
    config: Config,
    /** False for batches and probes, which the library makes itself. */
    isTraced = true,
  ) {
    const { path, rules } = rulesOf(method);
    const { timeoutMs, node, signal, ...rest } = options;
    const isAboutNode = rules.route === v1.MethodRules_Route.CHOSEN_NODE;
    check(node || !isAboutNode, `${path} is about one node: give the option \`node\``);
    check(!node || isAddress(node), `the node "${node}" must be host:port`);
    const fields = Object.entries(rest).filter(([, value]) => value !== undefined);
    for (const [name] of fields) check(method.input.field[name], `${path} has no option ${name}`);
    // The caller's message stays without an ID, so that it can be sent again as a new change.
    const init = { ...request, ...Object.fromEntries(fields), $typeName: undefined };
    this.request = clone(method.input, create(method.input, init));
    this.node = node;
    this.signal = signal;
    this.trace = isTraced ? currentTrace(config.traceparent) : undefined;
    const usual = method.methodKind === "unary" ? rules.deadlineS * 1000 : 0;
    const time = timeoutMs ?? config.timeoutMs ?? Math.max(TIMEOUT_MS, usual);
    this.deadline = performance.now() + time;
    this.isRead = rules.effect === v1.MethodRules_Effect.READ;
    const changes = rules.effect === v1.MethodRules_Effect.ONCE ? withRequestIds(this.request) : [];
    this.isRepeatable = this.isRead || changes.length > 0;
    for (const change of changes) {
      // An earlier call may have used an ID that the caller has chosen.
      this.mayHaveApplied ||= change.requestId !== "";
      change.requestId ||= newRequestId();
    }
  }

  get bytes(): Buffer {
    this.#bytes ??= Buffer.from(toBinary(this.method.input, this.request));
    return this.#bytes;
  }

  get leftMs(): number {
    return this.deadline - performance.now();
  }

  note(failure: Failure): void {
    this.failure = failure;
    this.mayHaveApplied ||= !failure.hadNoEffect;
  }

  /** Whether the failed call is known to have changed nothing. */
  get isCertain(): boolean {
    return this.isRead || !this.mayHaveApplied || this.failure.settles;
  }

  /** The error of all attempts together. */
  error(): HoldfastError {
    if (this.isCertain) return refusal(this.failure);
    return new OutcomeUnknownError(this.failure, this.method, this.request);
  }
}
