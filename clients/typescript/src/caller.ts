// Makes the attempts of a call, until it has an answer or its deadline has passed.

import type { Message } from "@bufbuild/protobuf";
import { type Bearer, bearerOf } from "./bearer.js";
import { backoffMs, Call, pause, rulesOf } from "./calls.js";
import type { Connection } from "./channels.js";
import { type Config, check } from "./config.js";
import { Failure, HoldfastError, refusal } from "./errors.js";
import { fitsInBatch, Gather } from "./gather.js";
import * as v1 from "./gen/v1.js";
import { Lane } from "./lane.js";
import { Nearby } from "./near.js";
import { Nodes } from "./nodes.js";
import { tell, warn } from "./observe.js";
import { Turns } from "./turns.js";
import { type Reply, type Send, Wire } from "./wire.js";

/** After this long, a node may be frozen, and another one is tried. */
const ATTEMPT_MS = 3000;
/** A shorter attempt would only make the outcome less certain. */
const ATTEMPT_MS_MIN = 20;
/** An idle watch has a message every five seconds. */
const SILENCE_MS_MAX = 30_000;
const LIST_TIMEOUT_MS = 5000;
/** How long a new stream waits for the probes of near nodes, one of which may be silent. */
const PROBES_WAIT_MS = 1000;

/** The nodes and connections of a client. */
export class Caller {
  readonly #wire: Wire;
  readonly #bearer: Bearer | undefined;
  readonly #gather: Gather;
  // Changes that wait for a leader must not hold up reads.
  readonly #reads = new Turns();
  readonly #changes = new Turns();
  readonly #readLane: Lane;
  readonly #changeLane: Lane;
  readonly #clientPorts: Nodes;
  readonly #adminPorts: Nodes;
  readonly #nearby: Nearby | undefined;
  #listing: Promise<void> | undefined;
  readonly #probes = new Map<string, Promise<void>>();
  /** What cancels each call in the background. */
  readonly #background = new Set<AbortController>();

  constructor(readonly config: Config) {
    this.#wire = new Wire(config);
    this.#bearer = bearerOf(config);
    this.#gather = new Gather(this.#wire);
    this.#clientPorts = new Nodes(config.endpoints, (address) => this.#probe(address));
    // Operators' calls are rare, so they keep to the endpoints.
    this.#adminPorts = new Nodes(config.adminEndpoints ?? [], () => {});
    const { zone = "", region = "", spreadReads = false } = config;
    const answers = (address: string) => this.#clientPorts.answers(address);
    const chooses = zone || region || spreadReads;
    this.#nearby = chooses ? new Nearby(zone, region, spreadReads, answers) : undefined;
    const lane = (nearby?: Nearby) =>
      new Lane(
        this.#wire.channels,
        (calls) => choose(this.#clientPorts, nearby, calls, false) ?? "",
      );
    this.#readLane = lane(this.#nearby);
    this.#changeLane = lane();
  }

  get isClosed(): boolean {
    return this.#wire.channels.closed;
  }

  close(): void {
    // Calls that have begun go on, so they need their connections now.
    this.#readLane.depart();
    this.#changeLane.depart();
    this.#wire.channels.close();
    for (const one of this.#background) one.abort();
  }

  unary(call: Call): Promise<Message> {
    check(call.method.methodKind === "unary", `${call.method.name} is a stream`);
    if (!rulesOf(call.method).rules.batchable) return this.#repeat(call, this.#wire.send);
    const turns = call.isRead ? this.#reads : this.#changes;
    if (!fitsInBatch(call)) return turns.run(call, () => this.#repeat(call, this.#wire.send));
    const lane = call.isRead ? this.#readLane : this.#changeLane;
    return turns.run(call, () =>
      this.#repeat(call, this.#gather.send, call.node ? undefined : lane),
    );
  }

  /** The messages of a stream. It is repeated like any call until the first has arrived. */
  async *stream(call: Call): AsyncGenerator<Message> {
    check(call.method.methodKind === "server_streaming", `${call.method.name} is no such stream`);
    const { connection, first, read, close } = await this.#repeat(call, this.#wire.open);
    const began = performance.now();
    try {
      let next: Reply<Message | undefined> = { result: first };
      for (; next.result; next = await read(SILENCE_MS_MAX)) {
        call.signal?.throwIfAborted();
        if (next.result instanceof Failure) {
          this.#ended(call, connection, began, next);
          throw refusal(next.result);
        }
        yield next.result;
      }
    } finally {
      close();
    }
  }

  /** The first attempt waits in `lane`, which then also chooses its node. */
  async #repeat<T>(call: Call, send: Send<T>, lane?: Lane): Promise<T> {
    const { path, rules } = rulesOf(call.method);
    const nodes = this.#nodes(call);
    const isStream = call.method.methodKind !== "unary";
    let patienceMs = Math.max(ATTEMPT_MS, isStream ? 0 : (rules.deadlineS * 1000) / 3);
    if (!call.isRead && nodes === this.#clientPorts) this.#nearby?.noteChange();
    const nearby = this.#nearbyFor(call);
    // Any voter may be frozen, so a spread read keeps time for another.
    if (nearby?.spreads && !isStream) patienceMs = Math.min(patienceMs, call.leftMs / 2);
    if (nearby?.wantsList()) this.#listing = this.#listNodes(nearby);
    // Only a stream waits for the near nodes, because it stays on its node.
    if (nearby && isStream) {
      await pause(call.leftMs / 2, call.signal, this.#listing ?? Promise.resolve());
      const probes = Promise.all(this.#probes.values());
      await pause(Math.min(PROBES_WAIT_MS, call.leftMs / 2), call.signal, probes);
    }
    const foreign: string[] = [];
    let expired: string | undefined;
    while (!call.signal?.aborted && call.leftMs > (call.attempts > 0 ? ATTEMPT_MS_MIN : 0)) {
      if (this.#bearer && !call.authorize(await this.#bearer.token(call))) break;
      if (expired && call.bearer === expired) break;
      // A close must not hide that a change may have happened.
      if (this.#wire.channels.closed && call.mayHaveApplied && !call.isRead) break;
      const joined = call.attempts === 0 && lane?.join(Math.min(call.leftMs, patienceMs));
      const departure = joined ? await joined : undefined;
      const address =
        departure?.connection.address ?? call.node ?? choose(nodes, nearby, 1, isStream);
      check(address, `${path} needs adminEndpoints (HOLDFAST_ADMIN_ENDPOINTS)`);
      const limitMs = call.isRepeatable ? Math.min(call.leftMs, patienceMs) : call.leftMs;
      let result: T | Failure;
      try {
        if (call.signal?.aborted) break;
        const connection = departure?.connection ?? this.#wire.channels.to(address);
        const attempt = () => this.#attempt(call, send, connection, limitMs);
        result = await (nearby ? nearby.time(address, attempt) : attempt());
      } finally {
        if (departure) lane?.ended(departure);
      }
      if (!(result instanceof Failure)) return call.answered(result);
      expired = result.needsNewToken ? call.bearer : undefined;
      if (result.isForeign) foreign.push(address);
      // While an endpoint may lead to the right cluster, its failures are those of the call.
      if (!result.isForeign || call.node || nodes.areAllIn(foreign)) {
        call.note(result);
        if (!(result.mayPass || expired) || (call.mayHaveApplied && !call.isRepeatable)) break;
      }
      // If all nodes are merely slow, attempts of the same length would never succeed.
      if (result.code === "DEADLINE_EXCEEDED") patienceMs *= 2;
      // Each of the other nodes is tried at once.
      if (!result.isAboutNode || call.attempts >= nodes.size) {
        const waitMs = result.retryAfterMs + backoffMs(call.attempts);
        if (waitMs >= call.leftMs) break;
        await pause(waitMs, call.signal);
      }
    }
    throw call.error();
  }

  async #attempt<T>(call: Call, send: Send<T>, connection: Connection, limitMs: number) {
    const began = performance.now();
    call.attempts++;
    const reply = await send(call, connection, limitMs);
    this.#ended(call, connection, began, reply);
    return reply.result;
  }

  /** Learns from the end of an attempt. */
  #ended(call: Call, connection: Connection, began: number, reply: Reply<unknown>): void {
    const failure = reply.result instanceof Failure ? reply.result : undefined;
    if (!failure?.isForeign) {
      this.#wire.cluster ||= reply.cluster;
      this.#nodes(call).leaderIs(reply.leader);
    }
    if (failure?.needsNewToken) this.#bearer?.expired?.(call.bearer);
    const { address } = connection;
    const { path, isAdmin } = rulesOf(call.method);
    const reason = failure?.details.reason ?? "";
    if (!failure || (reason && !failure.isAboutNode)) {
      if (this.#mayChoose(isAdmin, address)) this.#nodes(call).answered(address);
    } else if (failure.isAboutNode && !call.signal?.aborted) {
      this.#wire.channels.failed(connection, failure);
      this.#nodes(call).failed(address);
      this.#nearbyFor(call)?.failed(address);
    }
    if (!this.config.onAttempt) return;
    void tell("onAttempt", this.config.onAttempt, {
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
      const maySend = !this.#bearer || call.authorize(await this.#bearer.token(call));
      const { send, channels } = this.#wire;
      const result = maySend && (await this.#attempt(call, send, channels.to(node), ATTEMPT_MS));
      // Something else may listen there, so any failure counts.
      if (!result || result instanceof Failure) this.#clientPorts.failed(node);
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
      // What was known stays, and `onAttempt` was told.
      if (!(error instanceof HoldfastError || this.#wire.channels.closed))
        warn(`ListNodes: ${error}`);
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
}

/** The node for so many calls in one request. Streams leave the leader its time for writes. */
function choose(nodes: Nodes, nearby: Nearby | undefined, calls: number, isStream: boolean) {
  return nearby?.pick(nodes.leader, isStream, calls) ?? nodes.pick(isStream);
}
