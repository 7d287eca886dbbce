// A call of any method of the API, and what is known about its attempts.
//
// Nothing here knows a single method. Its `method_rules` in the protocol say which port serves it,
// how long it may take, and whether it is safe to repeat. Reads are. So are changes with a request
// ID, because all attempts have the same one. Other changes are repeated only while no attempt can
// have had an effect.

import { randomUUIDv7 } from "node:crypto";
import {
  clone,
  create,
  type DescMethod,
  fromBinary,
  getOption,
  isMessage,
  type Message,
  type MessageInitShape,
  toBinary,
} from "@bufbuild/protobuf";
import { type Config, check, isAddress } from "./config.js";
import { Failure, invalid, OutcomeUnknownError, refusal } from "./errors.js";
import * as v1 from "./gen/v1.js";
import { currentTrace, tell } from "./observe.js";
import { hideIn } from "./secrets.js";
import { ttlOf } from "./values.js";

export const TIMEOUT_MS = 10_000;
const TOKEN = /^[\w-]{2,}={0,2}$/;
/** A longer timer would end at once. */
const TIMER_MS_MAX = 2 ** 31 - 1;

/** The options of one call. */
export interface Options {
  /** The time for all attempts. For a stream, until its first message. */
  timeoutMs?: number;
  /** Repeats a change whose outcome is unknown. */
  requestId?: string;
  consistency?: MessageInitShape<typeof v1.ConsistencySchema>;
  /** Lets a read return a state of up to this age. */
  stalenessMs?: number;
  /** A token. The read sees at least its state, and need not ask the leader. */
  atLeast?: string;
  /** Gets the token of the response. */
  onToken?: (token: string) => unknown;
  /** Who asks for a change, and why. */
  context?: MessageInitShape<typeof v1.RequestContextSchema>;
  /** The only `host:port` to call. Methods about one node, such as Drain, need it. */
  node?: string;
  /** Ends the call with the signal's reason, or with an `OutcomeUnknownError` if a change was sent. */
  signal?: AbortSignal;
}

/** A UUIDv7 (RFC 9562), for the option `requestId` of one change. */
export function newRequestId(): string {
  return randomUUIDv7();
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
    const timer = setTimeout(end, signal?.aborted ? 0 : Math.min(ms, TIMER_MS_MAX));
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
  readonly deadline: number;
  failure = new Failure("DEADLINE_EXCEEDED", "no time was left to send the request");
  attempts = 0;
  /** The bearer token of the latest attempt. */
  bearer: string | undefined;
  mayHaveApplied = false;
  readonly #onToken: Options["onToken"];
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
    const { timeoutMs, node, signal, stalenessMs, atLeast, onToken, ...rest } = options;
    if (stalenessMs !== undefined || atLeast) {
      check(!rest.consistency, "`consistency` cannot be combined with `stalenessMs` or `atLeast`");
      if (atLeast && !TOKEN.test(atLeast))
        throw invalid("consistency.at_least_token", "is not a token");
      rest.consistency = {
        mode: { case: "stale", value: { maxStaleness: ttlOf(stalenessMs) } },
        atLeastToken: Buffer.from(atLeast ?? "", "base64url"),
      };
    }
    this.#onToken = onToken;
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

  decode(response: Uint8Array): Message {
    return hideIn(this.method.output, fromBinary(this.method.output, response));
  }

  get leftMs(): number {
    return this.deadline - performance.now();
  }

  /** Takes the token for the next attempt. False: the call must not be sent. */
  authorize(token: string | Failure): boolean {
    if (token instanceof Failure) {
      this.note(token);
      return false;
    }
    this.bearer = token;
    return !this.signal?.aborted;
  }

  answered<T>(response: T): T {
    const token = (response as { consistencyToken?: Uint8Array }).consistencyToken;
    if (this.#onToken && token?.length) {
      void tell("onToken", this.#onToken, Buffer.from(token).toString("base64url"));
    }
    return response;
  }

  note(failure: Failure): void {
    this.failure = failure;
    this.mayHaveApplied ||= !failure.hadNoEffect;
  }

  /** The error of all attempts together. An abort must not hide that a change may have happened. */
  error(): unknown {
    if (this.isRead || !this.mayHaveApplied || this.failure.settles) {
      return this.signal?.aborted ? this.signal.reason : refusal(this.failure);
    }
    const request = hideIn(this.method.input, this.request);
    return new OutcomeUnknownError(this.failure, this.method, request);
  }
}
