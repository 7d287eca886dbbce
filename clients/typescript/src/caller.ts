// Makes the attempts of a call, until it has an answer or its deadline has passed.

import { fromBinary, type Message } from "@bufbuild/protobuf";
import { Metadata, type ServiceError } from "@grpc/grpc-js";
import { backoffMs, Call, pause, rulesOf } from "./calls.js";
import { Channels, type Connection } from "./channels.js";
import { type Config, check } from "./config.js";
import { Failure, HoldfastError, refusal } from "./errors.js";
import * as v1 from "./gen/v1.js";
import { Nearby } from "./near.js";
import { Nodes } from "./nodes.js";
import { tell, warn } from "./observe.js";

/** After this long, a node may be frozen, and another one is tried. */
const ATTEMPT_MS = 3000;
/** A shorter attempt would only make the outcome less certain. */
const ATTEMPT_MS_MIN = 20;
/** An idle watch has a message every five seconds. */
const SILENCE_MS_MAX = 30_000;
const LIST_TIMEOUT_MS = 5000;
/** How long a new stream waits for the probes of near nodes, one of which may be silent. */
const PROBES_WAIT_MS = 1000;

type Send<T> = (call: Call, connection: Connection, limitMs: number) => Promise<T | Failure>;

interface Stream {
  connection: Connection;
  first: Message | undefined;
  /** The next message, or nothing at the end. */
  read(patienceMs: number): Promise<Message | Failure | undefined>;
  close(): void;
}

/** The nodes and connections of a client. */
export class Caller {
  readonly #channels: Channels;
  readonly #clientPorts: Nodes;
  readonly #adminPorts: Nodes;
  readonly #nearby: Nearby | undefined;
  #listing: Promise<void> | undefined;
  readonly #probes = new Map<string, Promise<void>>();
  /** What cancels each call in the background. */
  readonly #background = new Set<AbortController>();

  constructor(readonly config: Config) {
    this.#channels = new Channels(config);
    this.#clientPorts = new Nodes(config.endpoints, (address) => this.#probe(address));
    // Operators' calls are rare, so they keep to the endpoints.
    this.#adminPorts = new Nodes(config.adminEndpoints ?? [], () => {});
    const { zone = "", region = "" } = config;
    const answers = (address: string) => this.#clientPorts.answers(address);
    this.#nearby = zone || region ? new Nearby(zone, region, answers) : undefined;
  }

  close(): void {
    this.#channels.close();
    for (const one of this.#background) one.abort();
  }

  unary(call: Call): Promise<Message> {
    check(call.method.methodKind === "unary", `${call.method.name} is a stream`);
    return this.#repeat(call, this.#send);
  }

  /** The messages of a stream. It is repeated like any call until the first has arrived. */
  async *stream(call: Call): AsyncGenerator<Message> {
    check(call.method.methodKind === "server_streaming", `${call.method.name} is no such stream`);
    const { connection, first, read, close } = await this.#repeat(call, this.#open);
    const began = performance.now();
    try {
      let next: Message | Failure | undefined = first;
      for (; next; next = await read(SILENCE_MS_MAX)) {
        call.signal?.throwIfAborted();
        if (next instanceof Failure) {
          this.#ended(call, connection, began, next);
          throw refusal(next);
        }
        yield next;
      }
    } finally {
      close();
    }
  }

  readonly #send: Send<Message> = (call, connection, limitMs) =>
    new Promise((resolve) => {
      const done = (error: ServiceError | null, response?: Message) => {
        close();
        resolve(error ? this.#failure(call, connection, error) : (response as Message));
      };
      const options = { deadline: Date.now() + limitMs };
      const rpc = connection.channel.makeUnaryRequest(...this.#arguments(call), options, done);
      const close = this.#follow(call, connection, rpc);
    });

  readonly #open: Send<Stream> = async (call, connection, limitMs) => {
    const rpc = connection.channel.makeServerStreamRequest(...this.#arguments(call));
    // A cancelled stream reports an error, even if it is no longer read.
    rpc.on("error", () => {});
    const forget = this.#follow(call, connection, rpc);
    const close = () => {
      rpc.cancel();
      forget();
    };
    const messages: AsyncIterator<Message, undefined> = rpc[Symbol.asyncIterator]();
    const read = async (patienceMs: number) => {
      let isSilent = false;
      const timer = setTimeout(() => {
        isSilent = true;
        rpc.cancel();
      }, patienceMs);
      try {
        return (await messages.next()).value;
      } catch (error) {
        close();
        if (isSilent) return new Failure("DEADLINE_EXCEEDED", `${connection.address} is silent`);
        return this.#failure(call, connection, error as ServiceError);
      } finally {
        clearTimeout(timer);
      }
    };
    const first = await read(limitMs);
    return first instanceof Failure ? first : { connection, first, read, close };
  };

  /** Ties a gRPC call to its connection and its signal. The result unties it. */
  #follow(
    call: Call,
    connection: Connection,
    rpc: { cancel(): void; on(event: "metadata", listener: (one: Metadata) => void): unknown },
  ): () => void {
    const cancel = () => rpc.cancel();
    rpc.on("metadata", (metadata) => this.#nodes(call).heard(metadata));
    connection.rpcs.add(rpc);
    call.signal?.addEventListener("abort", cancel);
    return () => {
      call.signal?.removeEventListener("abort", cancel);
      this.#channels.ended(connection, rpc);
    };
  }

  async #repeat<T>(call: Call, send: Send<T>): Promise<T> {
    const { path, rules } = rulesOf(call.method);
    const nodes = this.#nodes(call);
    const isStream = call.method.methodKind !== "unary";
    let patienceMs = Math.max(ATTEMPT_MS, isStream ? 0 : (rules.deadlineS * 1000) / 3);
    const nearby = this.#nearbyFor(call);
    if (nearby?.wantsList()) this.#listing = this.#listNodes(nearby);
    // Only a stream waits for the near nodes, because it stays on its node.
    if (nearby && isStream) {
      await pause(call.leftMs / 2, call.signal, this.#listing ?? Promise.resolve());
      const probes = Promise.all(this.#probes.values());
      await pause(Math.min(PROBES_WAIT_MS, call.leftMs / 2), call.signal, probes);
    }
    while (!call.signal?.aborted && call.leftMs > (call.attempts > 0 ? ATTEMPT_MS_MIN : 0)) {
      // Streams leave the leader its time for writes.
      const near = nearby?.pick(isStream ? nodes.leader : undefined);
      const address = call.node ?? near ?? nodes.pick(isStream);
      check(address, `${path} needs adminEndpoints (HOLDFAST_ADMIN_ENDPOINTS)`);
      const limitMs = call.isRepeatable ? Math.min(call.leftMs, patienceMs) : call.leftMs;
      const attempt = () => this.#attempt(call, send, address, limitMs);
      const result = await (nearby ? nearby.time(address, attempt) : attempt());
      if (!(result instanceof Failure)) return result;
      call.note(result);
      // If all nodes are merely slow, attempts of the same length would never succeed.
      if (result.code === "DEADLINE_EXCEEDED") patienceMs *= 2;
      if (!result.mayPass || (call.mayHaveApplied && !call.isRepeatable)) break;
      // Each of the other nodes is tried at once.
      if (!result.isAboutNode || call.attempts >= nodes.size) {
        const waitMs = result.retryAfterMs + backoffMs(call.attempts);
        if (waitMs >= call.leftMs) break;
        await pause(waitMs, call.signal);
      }
    }
    // An abort must not hide that a change may have happened.
    if (call.isCertain) call.signal?.throwIfAborted();
    throw call.error();
  }

  async #attempt<T>(call: Call, send: Send<T>, address: string, limitMs: number) {
    const [connection, began] = [this.#channels.to(address), performance.now()];
    call.attempts++;
    const result = await send(call, connection, limitMs);
    this.#ended(call, connection, began, result instanceof Failure ? result : undefined);
    return result;
  }

  #failure(call: Call, { address }: Connection, error: ServiceError): Failure {
    this.#nodes(call).heard(error.metadata);
    return Failure.ofCall(error, address);
  }

  /** Learns from the end of an attempt. */
  #ended(call: Call, connection: Connection, began: number, failure?: Failure): void {
    const { address } = connection;
    const { path, isAdmin } = rulesOf(call.method);
    const reason = failure?.details.reason ?? "";
    if (!failure || (reason && !failure.isAboutNode)) {
      if (this.#mayChoose(isAdmin, address)) this.#nodes(call).answered(address);
    } else if (failure.isAboutNode && !call.signal?.aborted) {
      this.#channels.failed(connection, failure);
      this.#nodes(call).failed(address);
      this.#nearbyFor(call)?.failed(address);
    }
    if (!this.config.onAttempt) return;
    void tell(this.config.onAttempt, {
      method: path.slice(1),
      node: address,
      number: call.attempts,
      durationMs: performance.now() - began,
      code: failure?.code ?? "OK",
      reason,
    });
  }

  #mayChoose(isAdmin: boolean, address: string): boolean {
    if (isAdmin) return this.config.adminEndpoints?.includes(address) ?? false;
    return !this.config.endpointsOnly || this.config.endpoints.includes(address);
  }

  #probe(node: string): void {
    if (!this.#mayChoose(false, node) || this.#probes.has(node)) return;
    const probe = this.#inBackground(node, async (call) => {
      const result = await this.#attempt(call, this.#send, node, ATTEMPT_MS);
      // Something else may listen there, so any failure counts.
      if (result instanceof Failure) this.#clientPorts.failed(node);
    });
    this.#probes.set(
      node,
      probe.finally(() => this.#probes.delete(node)),
    );
  }

  #listNodes(nearby: Nearby): Promise<void> {
    return this.#inBackground(undefined, async (call) => {
      nearby.learn(((await this.unary(call)) as v1.ListNodesResponse).nodes);
    });
  }

  /** Runs `work` with a call of ListNodes, which ends when the client is closed. */
  async #inBackground(node: string | undefined, work: (call: Call) => Promise<void>) {
    const abort = new AbortController();
    this.#background.add(abort);
    const options = { node, timeoutMs: LIST_TIMEOUT_MS, signal: abort.signal };
    try {
      await work(new Call(v1.NodeService.method.listNodes, {}, options, this.config, false));
    } catch (error) {
      // What was known stays, and `onAttempt` was told. An older node does not have the method.
      if (!(error instanceof HoldfastError || this.#channels.closed)) warn(`ListNodes: ${error}`);
    } finally {
      this.#background.delete(abort);
    }
  }

  #nearbyFor(call: Call): Nearby | undefined {
    return call.isRead && !call.node && !rulesOf(call.method).isAdmin ? this.#nearby : undefined;
  }

  #nodes(call: Call): Nodes {
    return rulesOf(call.method).isAdmin ? this.#adminPorts : this.#clientPorts;
  }

  #arguments(call: Call) {
    const read = (bytes: Buffer): Message => fromBinary(call.method.output, bytes);
    const metadata = new Metadata();
    if (this.config.caller) metadata.set("holdfast-caller", this.config.caller);
    if (call.trace) metadata.set("traceparent", call.trace);
    return [
      rulesOf(call.method).path,
      (bytes: Buffer) => bytes,
      read,
      call.bytes,
      metadata,
    ] as const;
  }
}
