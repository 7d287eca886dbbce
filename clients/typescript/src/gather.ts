// Sends the concurrent calls of any batchable method in one request.
//
// Only the sending of a call's first attempt changes. So deadlines, request IDs, traces, signals and
// retries are those of a single call. A batch takes what one tick has brought for a connection. A
// `Lane` decides which calls arrive together.

import { nextTick } from "node:process";
import type { Message } from "@bufbuild/protobuf";
import type { ServiceError } from "@grpc/grpc-js";
import { Call, rulesOf } from "./calls.js";
import type { Connection } from "./channels.js";
import { Failure } from "./errors.js";
import * as v1 from "./gen/v1.js";
import { failed, heard, type Reply, type Send, silent, type Wire } from "./wire.js";

export const BATCH_CALLS_MAX = 100;
/** A larger request is sent alone. So a full batch is within the lowest limit that a node can have. */
const REQUEST_BYTES_MAX = 4 << 10;
/** By this time after the last deadline, each call of a batch has ended by itself. */
const OVERDUE_MS = 1000;
/** The tests of an application may put a fake in its place later. */
const afterThisTick = nextTick;

/** Nothing: the call was not carried out, and must be sent alone. */
type Outcome = Reply<Message> | undefined;

interface Waiting {
  call: Call;
  deadline: number;
  resolve(outcome: Outcome): void;
  /** Tells its batch that the caller has given up. It is set once the batch is sent. */
  leave?: () => void;
}

const aborted = (neverSent: boolean) => ({
  result: new Failure("CANCELLED", "the call was aborted", { neverSent }),
});

/** Whether a batch can carry a call of a batchable method. */
export const fitsInBatch = (call: Call) => call.bytes.length <= REQUEST_BYTES_MAX;

export class Gather {
  readonly #queues = new Map<Connection, Set<Waiting>>();

  constructor(private readonly wire: Wire) {}

  readonly send: Send<Message> = async (call, connection, limitMs) => {
    if (call.attempts > 1) return this.wire.send(call, connection, limitMs);
    const { promise: outcome, resolve } = Promise.withResolvers<Outcome>();
    const own: Waiting = { call, deadline: performance.now() + limitMs, resolve };
    const queue = this.#queue(connection).add(own);
    const giveUp = (reply: Outcome) => {
      queue.delete(own);
      own.resolve(reply);
      own.leave?.();
    };
    const timer = setTimeout(() => giveUp(silent(connection)), limitMs);
    const forget = this.wire.follow(call, connection, {
      cancel: () => giveUp(aborted(!own.leave)),
    });
    try {
      const reply = await outcome;
      if (reply || call.signal?.aborted) return reply ?? aborted(true);
      return this.wire.send(call, connection, own.deadline - performance.now());
    } finally {
      clearTimeout(timer);
      forget();
    }
  };

  #queue(connection: Connection): Set<Waiting> {
    const known = this.#queues.get(connection);
    if (known) return known;
    const queue = new Set<Waiting>();
    this.#queues.set(connection, queue);
    afterThisTick(() => {
      this.#queues.delete(connection);
      for (const batch of batchesOf(queue)) {
        if (batch.length > 1) this.#together(connection, batch);
        else batch[0]?.resolve(undefined);
      }
    });
    return queue;
  }

  #together(connection: Connection, batch: Waiting[]): void {
    const whole = new Call(v1.BatchService.method.batch, {}, {}, this.wire.config, false);
    whole.bearer = batch[0]?.call.bearer;
    (whole.request as v1.BatchRequest).calls = batch.map(({ call, deadline }) => ({
      $typeName: "holdfast.v1.BatchedCall",
      method: rulesOf(call.method).path.slice(1),
      request: call.bytes,
      timeoutMs: Math.max(1, Math.ceil(deadline - performance.now())),
      traceparent: call.trace ?? "",
      tracestate: "",
    }));
    const { rpc, close } = this.wire.beginStream(whole, connection);
    const unanswered = new Map(batch.entries());
    // A node may fall silent between its last answer and the end of the stream.
    const latest = Math.max(...batch.map((one) => one.deadline));
    const timer = setTimeout(close, latest - performance.now() + OVERDUE_MS).unref();
    let headers: ReturnType<typeof heard> | undefined;
    const end = (outcome: Outcome) => {
      clearTimeout(timer);
      for (const one of unanswered.values()) one.resolve(outcome);
      close();
    };
    const broken = (why: string) => ({
      result: new Failure("UNAVAILABLE", `${connection.address}: the batch broke off: ${why}`),
    });
    for (const [index, one] of unanswered) {
      one.leave = () => unanswered.delete(index) && unanswered.size === 0 && close();
    }
    rpc.on("metadata", (metadata) => {
      headers = heard(metadata);
    });
    rpc.on("data", ({ answers }: v1.BatchResponse) => {
      for (const answer of answers) {
        const one = unanswered.get(answer.index);
        unanswered.delete(answer.index);
        one?.resolve({
          ...headers,
          leader: answer.leader,
          result: resultOf(one.call, answer, connection),
        });
      }
    });
    rpc.on("end", () => end(broken("it has no answer to this call")));
    rpc.on("error", (error: ServiceError) => {
      // Calls that have begun have an unknown outcome, whatever the details say.
      if (headers) return end(broken(error.details));
      const reply = failed(error, connection);
      const { hadNoEffect, code } = reply.result;
      end(hadNoEffect && code !== "UNIMPLEMENTED" ? undefined : reply);
    });
  }
}

/** A batch has one token, and a supplier may give each call another one. */
function* batchesOf(queue: Set<Waiting>): Generator<Waiting[]> {
  const byToken = new Map<string | undefined, Waiting[]>();
  for (const one of queue) {
    const alike = byToken.get(one.call.bearer);
    if (alike) alike.push(one);
    else byToken.set(one.call.bearer, [one]);
  }
  for (const alike of byToken.values()) {
    while (alike.length > 0) yield alike.splice(0, BATCH_CALLS_MAX);
  }
}

function resultOf(call: Call, answer: v1.BatchedAnswer, { address }: Connection) {
  try {
    if (answer.code) return Failure.of(answer.code, answer.message, answer.details, address);
    // Without a copy, the bytes in one response would share a buffer with those of other calls.
    return call.decode(Buffer.from(new Uint8Array(answer.response).buffer));
  } catch (error) {
    return new Failure("INTERNAL", `${address}: ${error}`);
  }
}
