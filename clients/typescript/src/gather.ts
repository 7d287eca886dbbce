// Combines concurrent calls into batches, without ever delaying a call to fill one.
//
// If fewer than two batches of a kind are on their way, a call is sent at once. Otherwise it joins
// the next batch, so batches grow with the load. Nothing is cached: a batch is sent after its reads
// were asked for, so each is as fresh as a call of its own.
//
// A batch never makes a call fail that would have succeeded alone. A call without a final result is
// sent again by itself, with the same request ID and the rest of its time.

import {
  type DescMethod,
  type DescMethodUnary,
  isMessage,
  type Message,
  type MessageInitShape,
  type MessageShape,
} from "@bufbuild/protobuf";
import type { Caller } from "./caller.js";
import { Call, type Options } from "./calls.js";
import { Failure, refusal } from "./errors.js";
import * as v1 from "./gen/v1.js";
import { isSampled } from "./observe.js";

/** The cluster can work on one batch while the other is in transit. */
const FLIGHTS_MAX = 2;
const BATCH_CALLS_MAX = 100;
/** A batch takes no more calls once it has this size. A node accepts four times as much. */
const BATCH_BYTES = 1 << 20;
const CALLS_MAX = 10_000;

/** A response, a `BatchError`, or nothing if the batch has no result for the request. */
type Result = object | undefined;

/** Calls that one method can carry together. */
interface Kind<R = Message, B extends DescMethod = DescMethod> {
  method: B;
  pack(requests: R[]): object;
  unpack(response: MessageShape<B["output"]>, requests: R[]): Result[];
}

function kind<R, B extends DescMethod>(one: Kind<R, B>): Kind {
  return one as unknown as Kind;
}

const names = (each: { name: string }[]) => ({ names: [...new Set(each.map((one) => one.name))] });

function byName(field: string, present: { name: string }[], absent: string[]) {
  const found = new Map<string, Result>(absent.map((name) => [name, {}]));
  for (const one of present) found.set(one.name, { [field]: one });
  return (request: { name: string }) => found.get(request.name);
}

function withAccount(one: { account?: v1.Account; error?: v1.BatchError }): Result {
  if (one.error) return one.error.metadata.what === "response_bytes" ? undefined : one.error;
  return one.account && one;
}

const { AccountService: accounts, ItemService: items } = v1;

const CHANGES = kind({
  method: accounts.method.batchChangeAccounts,
  pack: (each: Message[]) => ({
    changes: each.map((value) => {
      const field = v1.BatchedChangeSchema.fields.find(
        (f) => f.message?.typeName === value.$typeName,
      );
      return { change: { case: field?.localName, value } };
    }),
  }),
  unpack: (response) => response.results.map(withAccount),
});

const KINDS: Record<string, Kind> = {
  CreateAccount: CHANGES,
  UpdateAccount: CHANGES,
  DeleteAccount: CHANGES,
  GetAccount: kind({
    method: accounts.method.batchGetAccounts,
    pack: names,
    unpack: (all, each) => each.map(byName("account", all.accounts, all.notFoundNames)),
  }),
  LookupAccount: kind({
    method: accounts.method.batchLookupAccounts,
    pack: (each: v1.LookupAccountRequest[]) => ({ identifiers: each.map((one) => one.identifier) }),
    unpack: (response) => response.results.map(withAccount),
  }),
  GetItem: kind({
    method: items.method.batchGetItems,
    pack: names,
    unpack: (all, each) => each.map(byName("item", all.items, all.notFoundNames)),
  }),
  Transact: kind({
    method: items.method.batchTransact,
    pack: (transactions: Message[]) => ({ transactions }),
    unpack: (response) => response.results.map((one) => one.error ?? one.response),
  }),
};

interface Waiting {
  call: Call;
  resolve(response: object): void;
  reject(error: unknown): void;
}

/** The calls of one kind. All have the same timeout, so the first is the most urgent. */
interface Queue {
  waiting: Waiting[];
  flights: number;
  calls: number;
}

export class Gather {
  readonly #queues = new Map<Kind, Queue>();

  constructor(
    private readonly caller: Caller,
    private readonly realm: string,
  ) {}

  /** The response may have only the account, the item or the etag. What is absent has none. */
  async send<M extends DescMethodUnary>(
    method: M,
    request: MessageInitShape<M["input"]>,
    options: Options,
  ): Promise<Partial<MessageShape<M["output"]>>> {
    const call = new Call(method, request, options, this.caller.config);
    const kind = KINDS[method.name];
    // A batch has one deadline, consistency, node, signal and trace for all of its calls.
    const isOwn = ([name, value]: [string, unknown]) => name !== "context" && value !== undefined;
    const isAlone = Object.entries(options).some(isOwn) || isSampled(call.trace);
    if (!kind || isAlone) return this.caller.unary(call) as never;
    const queue = this.#queues.get(kind) ?? { waiting: [], flights: 0, calls: 0 };
    this.#queues.set(kind, queue);
    if (queue.calls >= CALLS_MAX) {
      const why = `${CALLS_MAX} calls are already waiting in this client`;
      throw refusal(new Failure("RESOURCE_EXHAUSTED", why));
    }
    // A request that cannot be encoded fails here, and not in the midst of others.
    void call.bytes;
    queue.calls++;
    return new Promise<object>((resolve, reject) => {
      queue.waiting.push({ call, resolve, reject });
      if (queue.flights < FLIGHTS_MAX) void this.#fly(kind, queue);
    }).finally(() => queue.calls--);
  }

  async #fly(kind: Kind, queue: Queue): Promise<void> {
    queue.flights++;
    // The calls that the same piece of code makes next join this batch.
    await null;
    for (let first = queue.waiting[0]; first; first = queue.waiting[0]) {
      let bytes = 0;
      const end = queue.waiting.findIndex(({ call }, index) => {
        const isFull = index === BATCH_CALLS_MAX || bytes >= BATCH_BYTES;
        bytes += call.bytes.length;
        return isFull;
      });
      const batch = queue.waiting.splice(0, end < 0 ? Infinity : end);
      await (batch.length > 1
        ? this.#together(kind, batch, first.call.deadline)
        : this.#alone(first));
    }
    queue.flights--;
  }

  #alone({ call, resolve, reject }: Waiting): Promise<void> {
    return this.caller.unary(call).then(resolve, reject);
  }

  async #together(kind: Kind, batch: Waiting[], deadline: number): Promise<void> {
    const requests = batch.map(({ call }) => call.request);
    const packed = { parent: this.realm, ...kind.pack(requests) };
    const whole = new Call(kind.method, packed, {}, this.caller.config, false);
    whole.deadline = deadline;
    whole.mayHaveApplied = false;
    const results = await this.caller.unary(whole).then(
      (response) => kind.unpack(response, requests),
      () => undefined,
    );
    for (const [index, waiting] of batch.entries()) {
      const { call, resolve, reject } = waiting;
      const result = results?.length === batch.length ? results[index] : undefined;
      call.failure = whole.failure;
      // Without a result, it has taken effect, but did not fit into the response.
      call.mayHaveApplied = whole.mayHaveApplied || (results !== undefined && !result);
      if (isMessage(result, v1.BatchErrorSchema)) {
        call.note(Failure.ofItem(result));
        if (call.failure.mayPass) void this.#alone(waiting);
        else reject(call.error());
      } else if (result) resolve(result);
      else void this.#alone(waiting);
    }
  }
}
