// Balancers, firewalls, outages, signals and traces.

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { describe, test } from "node:test";
import { Client, configFromEnv } from "holdfast-client";
import { testClient } from "holdfast-client/testing";
import { eventually, proxy, standIn } from "./proxy.js";

const warnings = [];
process.removeAllListeners("warning").on("warning", (one) => warnings.push(one.message));
const warned = (words) => warnings.some((one) => one.includes(words));

/** A client of a realm that has Ada, its node, and a way to make more clients of that realm. */
async function start(t) {
  const direct = await testClient(t);
  await direct.accounts.create({ id: "ada", username: "ada" });
  const through = ({ address }, more) => {
    const client = new Client({
      ...direct.config,
      endpoints: [address],
      timeoutMs: 20_000,
      ...more,
    });
    t.after(() => client.close());
    return client;
  };
  return { direct, node: direct.config.endpoints[0], through };
}

// These tests mostly wait.
describe("networks", { concurrency: true }, () => {
  test("a balancer can lead away from a node without a quorum", async (t) => {
    const { node, through } = await start(t);
    const [first, second] = [await standIn(t, node), await standIn(t, node)];
    const balancer = await proxy(t, first.address);
    const { accounts } = through(balancer);
    await accounts.get("ada");
    first.hasQuorum = false;
    balancer.target = second.address;
    assert.equal((await accounts.create({ id: "grace", username: "grace" })).id, "grace");
    await eventually(() => balancer.open.size === 1);
  });

  test("a balancer can lead away from a frozen node", async (t) => {
    const { node, through } = await start(t);
    const balancer = await proxy(t, (await standIn(t, node)).address);
    const { accounts } = through(balancer);
    await accounts.get("ada");
    balancer.freeze();
    // Keepalive would end the connection only after 30 seconds.
    assert.equal((await accounts.get("ada")).id, "ada");
  });

  for (const zone of ["", "a"]) {
    test(`an advertised address gets calls once it answers, in zone "${zone}"`, async (t) => {
      const { node, through } = await start(t);
      const hidden = await proxy(t);
      const open = await standIn(t, node, hidden.address);
      const nodes = new Set();
      const onAttempt = (one) => one.method.endsWith("/GetAccount") && nodes.add(one.node);
      const { accounts } = through(open, { zone, onAttempt });
      await eventually(async () => (await accounts.get("ada")) && hidden.accepted);
      for (let n = 0; n < 5; n++) await accounts.get("ada");
      assert.deepEqual([...nodes], [open.address]);
      hidden.target = (await standIn(t, node, hidden.address)).address;
      hidden.cut();
      await eventually(async () => (await accounts.get("ada")) && nodes.has(hidden.address));
    });
  }

  test("endpointsOnly connects to nothing else", async (t) => {
    const { node, through } = await start(t);
    const other = await proxy(t, node);
    const { endpointsOnly } = configFromEnv({ HOLDFAST_ENDPOINTS_ONLY: "true" });
    const client = through(await standIn(t, node, other.address), { endpointsOnly, zone: "a" });
    for (let n = 0; n < 20; n++) await client.accounts.get("ada");
    assert.equal(other.accepted, 0);
    assert.throws(() => configFromEnv({ HOLDFAST_ENDPOINTS_ONLY: "maybe" }), /ENDPOINTS_ONLY/);
  });

  test("a watch outlasts an outage", async (t) => {
    const { direct, node, through } = await start(t);
    const from = {};
    for await (const { cursor } of direct.watch()) {
      from.start = { case: "cursor", value: cursor };
      break;
    }
    const between = await proxy(t, node);
    const client = through(between, { endpointsOnly: true, timeoutMs: 500 });
    const messages = client.watch(from);
    await messages.next();
    between.target = undefined;
    between.cut();
    const change = (async () => {
      for await (const { changes } of messages) if (changes.length > 0) return changes[0].name;
    })().catch((error) => error);
    for (const impatient of [client.watch(), client.watch(from, { timeoutMs: 100 })]) {
      await assert.rejects(impatient.next(), { name: "UnavailableError" });
    }
    await Promise.race([change, eventually(() => warned(`${direct.realm} keeps trying`))]);
    await direct.accounts.create({ id: "grace", username: "grace" });
    between.target = node;
    between.cut();
    assert.equal(await change, direct.name("grace"));
  });

  test("a signal ends any call, and does not hide an unknown outcome", async (t) => {
    const { direct, node, through } = await start(t);
    const between = await proxy(t, node);
    const { accounts } = through(between, { endpointsOnly: true });
    const abort = new AbortController();
    const { signal } = abort;
    await accounts.update("ada", (ada) => (ada.locale = "de"), { signal });
    between.freeze();
    const calls = [
      accounts.get("ada", { signal }),
      accounts.update("ada", () => {}, { signal }),
      accounts.list({ signal }).next(),
      accounts.create({ id: "grace", username: "grace" }, { signal }),
    ];
    abort.abort();
    calls.push(accounts.delete("ada", { signal }));
    const errors = await Promise.all(calls.map((call) => call.catch((error) => error)));
    assert.deepEqual(
      errors.map((error) => error.name),
      ["AbortError", "AbortError", "AbortError", "OutcomeUnknownError", "AbortError"],
    );
    assert.equal((await direct.repeat(errors[3])).account.accountId, "grace");
  });

  test("traces are passed on, and attempts are told", async (t) => {
    const { node, through } = await start(t);
    const [own, span, attempts] = [await standIn(t, node), new AsyncLocalStorage(), []];
    const onAttempt = ({ number, code, reason }) => {
      attempts.push([number, code, reason]);
      own.hasQuorum = true;
      throw new Error("a fault of the listener");
    };
    const { accounts } = through(own, { onAttempt, traceparent: () => span.getStore() });
    const read = (trace) => span.run(trace, () => accounts.get("ada"));
    const traces = [..."12345678"].map((digit) => `00-${"a".repeat(32)}-${digit.repeat(16)}-01`);
    own.hasQuorum = false;
    await read(traces[0]);
    assert.deepEqual(attempts[0], [1, "UNAVAILABLE", "NO_LEADER"]);
    assert.deepEqual(attempts.at(-1), [attempts.length, "OK", ""]);
    await Promise.all(traces.map(read));
    assert.deepEqual(
      new Set(own.seen.map(String)),
      new Set(traces.map((one) => `GetAccount,${one}`)),
    );
    await read("no\ntrace");
    assert.deepEqual(own.seen.at(-1), ["GetAccount", undefined]);
    await Promise.all(traces.map((one) => read(one.replace(/1$/, "0"))));
    assert.deepEqual(own.seen.at(-1), ["BatchGetAccounts", undefined]);
    await eventually(() => warned("no W3C") && warned("a fault of the listener"));
  });
});
