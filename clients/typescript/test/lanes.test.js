// How many requests are in flight, and which voters get them.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { Metadata, Server, ServerCredentials } from "@grpc/grpc-js";
import { Client, v1 } from "holdfast-client";
import { eventually } from "./proxy.js";

const READS_PER_CHANGE = 5;
const WAIT_MS_MAX = 10;
/** A read of this name in a batch is never answered. */
const SLOW = "slow";
const { getAccount, createAccount } = v1.AccountService.method;

/** Answers each call with an empty response. The first of the addresses leads. */
async function voter(t, addresses) {
  const same = (bytes) => bytes;
  const encoded = (schema, fields) => Buffer.from(toBinary(schema, create(schema, fields)));
  const [server, held] = [new Server(), []];
  const state = {
    /** The methods of the calls in each request. */
    requests: [],
    isFrozen: false,
    sizes: () => state.requests.map((one) => one.length).sort((a, b) => a - b),
    thaw() {
      state.isFrozen = false;
      for (const answer of held.splice(0)) answer();
    },
  };
  const take = (methods, answer) => {
    state.requests.push(methods);
    if (state.isFrozen) held.push(answer);
    else answer();
  };
  const serve = (method, kind, handle) =>
    server.register(`/${method.parent.typeName}/${method.name}`, handle, same, same, kind);
  serve(v1.NodeService.method.listNodes, "unary", (_, done) => {
    const nodes = addresses.map((address) => ({ address }));
    done(null, encoded(v1.ListNodesResponseSchema, { nodes }));
  });
  for (const method of [getAccount, createAccount]) {
    serve(method, "unary", (call, done) => {
      const metadata = new Metadata();
      metadata.set("holdfast-leader", addresses[0]);
      call.sendMetadata(metadata);
      take([method.name], () => done(null, Buffer.alloc(0)));
    });
  }
  serve(v1.BatchService.method.batch, "serverStream", (call) => {
    const { calls } = fromBinary(v1.BatchRequestSchema, call.request);
    const answers = calls.flatMap(({ request }, index) =>
      Buffer.from(request).includes(SLOW) ? [] : [{ index, leader: addresses[0] }],
    );
    const methods = calls.map((one) => one.method.split("/")[1]);
    take(methods, () => {
      call.write(encoded(v1.BatchResponseSchema, { answers }));
      if (answers.length === calls.length) call.end();
    });
  });
  const bind = promisify(server.bindAsync.bind(server));
  addresses.push(`127.0.0.1:${await bind("127.0.0.1:0", ServerCredentials.createInsecure())}`);
  t.after(() => server.forceShutdown());
  return state;
}

/** Three voters and a client. Its clock stands still, so a busy machine makes nothing late. */
async function start(t, spreadReads = false) {
  const [addresses, voters] = [[], []];
  while (voters.length < 3) voters.push(await voter(t, addresses));
  const clock = { now: Math.ceil(performance.now()) };
  performance.now = () => clock.now;
  t.after(() => Reflect.deleteProperty(performance, "now"));
  const client = new Client({ endpoints: [addresses[0]], timeoutMs: 60_000, spreadReads });
  t.after(() => client.close());
  const read = (name = "") => client.call(getAccount, { name });
  const change = () => client.call(createAccount, {});
  const reached = spreadReads ? voters : [voters[0]];
  await eventually(async () => (await read()) && reached.every((one) => one.requests.length));
  for (const one of voters) one.requests.length = 0;
  return { voters, leader: voters[0], clock, client, read, change };
}

/** Begins each call in a turn of its own. */
async function oneByOne(count, call) {
  const calls = [];
  while (calls.length < count) {
    calls.push(call());
    await sleep(2);
  }
  return calls;
}

test("two requests are in flight, and a lone read waits for no change", async (t) => {
  const { leader, read, change } = await start(t);
  leader.isFrozen = true;
  const calls = [...(await oneByOne(42, change)), read()];
  await eventually(() => leader.requests.flat().includes("GetAccount"));
  assert.deepEqual(leader.sizes(), [1, 1, 1]);
  leader.thaw();
  await Promise.all(calls);
  assert.deepEqual(leader.sizes(), [1, 1, 1, 40]);
});

test("requests without an answer lose their slots", async (t) => {
  const { leader, clock, read } = await start(t);
  leader.isFrozen = true;
  const calls = await oneByOne(7, read);
  clock.now += WAIT_MS_MAX;
  await eventually(() => leader.requests.length >= 3);
  assert.deepEqual(leader.sizes(), [1, 1, 5]);
  leader.thaw();
  await Promise.all(calls);
});

test("the first answer of a batch frees its slot", { timeout: 60_000 }, async (t) => {
  const { leader, read } = await start(t);
  for (let round = 0; round < 5; round++) await Promise.race([read(SLOW), read()]);
  assert.deepEqual(leader.sizes(), [2, 2, 2, 2, 2]);
});

test("calls that wait in the client go on after a close", async (t) => {
  const { leader, client, read } = await start(t);
  leader.isFrozen = true;
  const calls = await oneByOne(5, read);
  client.close();
  leader.thaw();
  await Promise.all(calls);
  assert.deepEqual(leader.sizes(), [1, 1, 3]);
});

for (const changes of [0, 7]) {
  test(`spread reads have large batches and even shares with ${changes} % changes`, async (t) => {
    const { voters, read, change } = await start(t, true);
    const caller = async (_, number) => {
      for (let call = 0; call < 50; call++) {
        await ((number + call * 37) % 100 < changes ? change() : read());
      }
    };
    await Promise.all(Array.from({ length: 128 }, caller));
    const cost = (sum, method) => sum + (method === "GetAccount" ? 1 : READS_PER_CHANGE);
    const work = voters.map((one) => one.requests.flat().reduce(cost, 0));
    assert.ok(Math.max(...work) < 1.15 * Math.min(...work), `${work}`);
    const reads = voters.flatMap((one) => one.requests).filter((one) => one[0] === "GetAccount");
    assert.ok(reads.flat().length / reads.length >= 30, `${reads.length} requests`);
  });
}

test("a leader with many changes is still measured", async (t) => {
  const { leader, read, change } = await start(t, true);
  for (let round = 0; round < 100; round++) await Promise.all([change(), read()]);
  const reads = leader.requests.flat().filter((method) => method === "GetAccount").length;
  assert.ok(reads >= 2 && reads <= 4, `${reads}`);
});

test("a frozen voter fails no read, and gets hardly any more", async (t) => {
  const { voters, clock, read } = await start(t, true);
  const [reads, frozen] = [[], voters[1]];
  frozen.isFrozen = true;
  for (let round = 0; round < 30; round++) {
    const before = frozen.requests.length;
    let isAnswered = false;
    reads.push(read().then(() => (isAnswered = true)));
    await eventually(() => isAnswered || frozen.requests.length > before);
    clock.now += WAIT_MS_MAX;
  }
  await Promise.all(reads);
  assert.equal(frozen.requests.length, 2);
});
