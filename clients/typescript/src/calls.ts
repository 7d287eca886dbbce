// Calls any method of the API, and repeats it until its deadline.
//
// Nothing here knows a single method. Its `method_rules` in the protocol say which port serves it,
// how long it may take, and whether it is safe to repeat. Reads are. So are changes with a request
// ID, because all attempts have the same one. Other changes are repeated only while no attempt can
// have had an effect.

import { randomBytes } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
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
import { type ClientReadableStream, Metadata, type ServiceError } from "@grpc/grpc-js";
import { type Config, check, isAddress } from "./config.js";
import { Failure, type HoldfastError, OutcomeUnknownError, refusal } from "./errors.js";
import * as v1 from "./gen/v1.js";
import { Nearby } from "./near.js";
import { Channels, Nodes } from "./nodes.js";

export const TIMEOUT_MS = 10_000;
/** After this long, a node may be frozen, and another one is tried. */
const ATTEMPT_MS = 3000;
/** A shorter attempt would only make the outcome less certain. */
const ATTEMPT_MS_MIN = 20;
/** An idle watch has a message every five seconds. */
const SILENCE_MS_MAX = 30_000;
const LIST_TIMEOUT_MS = 5000;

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

function rulesOf(method: DescMethod): Rules {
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
  readonly isRead: boolean;
  readonly isRepeatable: boolean;
  deadline: number;
  failure = new Failure("DEADLINE_EXCEEDED", "no time was left to send the request");
  mayHaveApplied = false;
  #bytes: Buffer | undefined;

  constructor(
    readonly method: DescMethod,
    request: object,
    options: Options,
    config: Config,
  ) {
    const { path, rules } = rulesOf(method);
    const { timeoutMs, node, ...rest } = options;
    const isAboutNode = rules.route === v1.MethodRules_Route.CHOSEN_NODE;
    check(node || !isAboutNode, `${path} is about one node: give the option \`node\``);
    check(!node || isAddress(node), `the node "${node}" must be host:port`);
    const fields = Object.entries(rest).filter(([, value]) => value !== undefined);
    for (const [name] of fields) check(method.input.field[name], `${path} has no option ${name}`);
    // The caller's message stays without an ID, so that it can be sent again as a new change.
    const init = { ...request, ...Object.fromEntries(fields), $typeName: undefined };
    this.request = clone(method.input, create(method.input, init));
    this.node = node;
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

  /** The error of all attempts together. */
  error(): HoldfastError {
    const isCertain = this.isRead || !this.mayHaveApplied || this.failure.settles;
    if (isCertain) return refusal(this.failure);
    return new OutcomeUnknownError(this.failure, this.method, this.request);
  }
}

/** Makes the attempts of calls. */
export class Caller {
  readonly channels: Channels;
  readonly #clientPorts: Nodes;
  readonly #adminPorts: Nodes;
  readonly #metadata = new Metadata();
  readonly #nearby: Nearby | undefined;
  #listing: Promise<void> | undefined;

  constructor(readonly config: Config) {
    this.channels = new Channels(config);
    this.#clientPorts = new Nodes(config.endpoints);
    this.#adminPorts = new Nodes(config.adminEndpoints ?? []);
    if (config.caller) this.#metadata.set("holdfast-caller", config.caller);
    const { zone = "", region = "" } = config;
    this.#nearby = zone || region ? new Nearby(zone, region) : undefined;
  }

  unary(call: Call): Promise<Message> {
    check(call.method.methodKind === "unary", `${call.method.name} is a stream`);
    return this.#repeat(call, (address, limitMs) => {
      const channel = this.channels.to(address);
      const options = { deadline: Date.now() + limitMs };
      return new Promise<Message | Failure>((resolve) => {
        const done = (error: ServiceError | null, response?: Message) =>
          resolve(error ? this.#learn(call, address, error) : (response as Message));
        channel
          .makeUnaryRequest(...this.#arguments(call), options, done)
          .on("metadata", (metadata) => this.#nodes(call).heard(metadata));
      });
    });
  }

  /** The messages of a stream. It is repeated like any call until the first has arrived. */
  async *stream(call: Call, signal?: AbortSignal): AsyncGenerator<Message> {
    check(call.method.methodKind === "server_streaming", `${call.method.name} is no such stream`);
    let rpc: ClientReadableStream<Message> | undefined;
    const cancel = () => rpc?.cancel();
    signal?.addEventListener("abort", cancel);
    try {
      const { first, read } = await this.#repeat(call, async (address, limitMs) => {
        signal?.throwIfAborted();
        rpc = this.channels.to(address).makeServerStreamRequest(...this.#arguments(call));
        // A cancelled stream reports an error, even if it is no longer read.
        rpc.on("error", () => {}).on("metadata", (metadata) => this.#nodes(call).heard(metadata));
        const messages: AsyncIterator<Message, undefined> = rpc[Symbol.asyncIterator]();
        const read = async (patienceMs: number) => {
          let isSilent = false;
          const timer = setTimeout(() => {
            isSilent = true;
            cancel();
          }, patienceMs);
          try {
            return (await messages.next()).value;
          } catch (error) {
            signal?.throwIfAborted();
            const failure = this.#learn(call, address, error as ServiceError);
            return isSilent ? new Failure("DEADLINE_EXCEEDED", `${address} is silent`) : failure;
          } finally {
            clearTimeout(timer);
          }
        };
        const first = await read(limitMs);
        return first instanceof Failure ? first : { first, read };
      });
      let next: Message | Failure | undefined = first;
      for (; next; next = await read(SILENCE_MS_MAX)) {
        if (next instanceof Failure) throw refusal(next);
        yield next;
      }
    } finally {
      signal?.removeEventListener("abort", cancel);
      cancel();
    }
  }

  async #repeat<T>(
    call: Call,
    attempt: (address: string, limitMs: number) => Promise<T | Failure>,
  ): Promise<T> {
    const { path, rules } = rulesOf(call.method);
    const nodes = this.#nodes(call);
    const isStream = call.method.methodKind !== "unary";
    let patienceMs = Math.max(ATTEMPT_MS, isStream ? 0 : (rules.deadlineS * 1000) / 3);
    const nearby = this.#nearbyFor(call);
    if (nearby?.wantsList()) this.#listing = this.#listNodes(nearby);
    // Only a stream waits for the list, because it stays on its node.
    if (nearby && isStream) {
      await Promise.race([this.#listing, sleep(call.leftMs / 2, undefined, { ref: false })]);
    }
    for (let attempts = 1; call.leftMs > (attempts > 1 ? ATTEMPT_MS_MIN : 0); attempts++) {
      // Streams leave the leader its time for writes.
      const near = nearby?.pick(isStream ? nodes.leader : undefined);
      const address = call.node ?? near ?? nodes.pick(isStream);
      check(address, `${path} needs adminEndpoints (HOLDFAST_ADMIN_ENDPOINTS)`);
      const limitMs = call.isRepeatable ? Math.min(call.leftMs, patienceMs) : call.leftMs;
      const send = () => attempt(address, limitMs);
      const result = await (nearby ? nearby.time(address, send) : send());
      if (!(result instanceof Failure)) return result;
      call.note(result);
      // If all nodes are merely slow, attempts of the same length would never succeed.
      if (result.code === "DEADLINE_EXCEEDED") patienceMs *= 2;
      if (!result.mayPass || (call.mayHaveApplied && !call.isRepeatable)) break;
      // Each of the other nodes is tried at once.
      if (!result.isAboutNode || attempts >= nodes.size) {
        const waitMs = result.retryAfterMs + backoffMs(attempts);
        if (waitMs >= call.leftMs) break;
        await sleep(waitMs);
      }
    }
    throw call.error();
  }

  #nearbyFor(call: Call): Nearby | undefined {
    return call.isRead && !call.node && !rulesOf(call.method).isAdmin ? this.#nearby : undefined;
  }

  async #listNodes(nearby: Nearby): Promise<void> {
    const method = v1.NodeService.method.listNodes;
    const call = new Call(method, {}, { timeoutMs: LIST_TIMEOUT_MS }, this.config);
    try {
      nearby.learn(((await this.unary(call)) as v1.ListNodesResponse).nodes);
    } catch {
      // The earlier list stays. An older node does not have the method.
    }
  }

  #arguments(call: Call) {
    const read = (bytes: Buffer): Message => fromBinary(call.method.output, bytes);
    const { path } = rulesOf(call.method);
    return [path, (bytes: Buffer) => bytes, read, call.bytes, this.#metadata.clone()] as const;
  }

  #nodes(call: Call): Nodes {
    return rulesOf(call.method).isAdmin ? this.#adminPorts : this.#clientPorts;
  }

  #learn(call: Call, address: string, error: ServiceError): Failure {
    const failure = Failure.ofCall(error, address);
    if (failure.isAboutNode) {
      this.#nodes(call).failed(address);
      this.#nearbyFor(call)?.failed(address);
    }
    this.#nodes(call).heard(error.metadata);
    return failure;
  }
}
