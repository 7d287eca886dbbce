// Balancers, firewalls, outages, other clusters, batches, signals and traces.

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { execFile } from "node:child_process";
import { copyFileSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { describe, test } from "node:test";
import { promisify } from "node:util";
import { Client, configFromEnv, newRequestId } from "holdfast-client";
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

/** The address of a second cluster. Each copy of the module has its own node. */
async function otherCluster() {
  const { testNode } = await import("../dist/testing.js?other");
  return (await testNode()).config.endpoints[0];
}

/** The ID of the cluster at an address, as its refusal names it. */
async function clusterAt(address) {
  const nobody = "00000000-0000-4000-8000-000000000000";
  const client = new Client(
    configFromEnv({ HOLDFAST_ENDPOINTS: address, HOLDFAST_CLUSTER: nobody }),
  );
  const error = await client.accounts
    .create({ username: "ada" }, { timeoutMs: 60_000 })
    .catch((it) => it);
  client.close();
  assert.equal(error.name, "PermissionDeniedError");
  return error.message.match(/[-\da-f]{36}/g).find((one) => one !== nobody);
}

/** A directory with a CA, and what `holdfast cert create-…` makes of each of `kinds`. */
async function certificates(t, ...kinds) {
  const home = mkdtempSync(`${tmpdir()}/holdfast-`);
  t.after(() => rmSync(home, { recursive: true }));
  for (const words of ["ca", ...kinds]) {
    const command = ["cert", ...`create-${words}`.split(" "), "--dir", home];
    await promisify(execFile)(process.env.HOLDFAST_BIN || "holdfast", command);
  }
  return home;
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

  test("the first cluster is kept", async (t) => {
    const { node, through } = await start(t);
    const tunnel = await proxy(t, node);
    const client = through(tunnel, { endpointsOnly: true });
    // Even an error has the ID.
    assert.equal(await client.accounts.get("absent"), undefined);
    tunnel.target = await otherCluster();
    tunnel.cut();
    const naming = async (address) => ({
      name: "PermissionDeniedError",
      message: new RegExp(await clusterAt(address)),
    });
    const create = (options) => client.accounts.create({ username: "grace" }, options);
    await assert.rejects(() => client.watch().next(), await naming(node));
    await assert.rejects(create, await naming(tunnel.target));
    // The other cluster cannot know what an earlier attempt has done.
    await assert.rejects(create({ requestId: newRequestId() }), { name: "OutcomeUnknownError" });
  });

  test("a call goes on with the endpoints of its own cluster", async (t) => {
    const { node, through } = await start(t);
    const [other, cluster, down] = [await otherCluster(), await clusterAt(node), await proxy(t)];
    // Each client begins with a random endpoint.
    for (let n = 0; n < 12; n++) {
      const { accounts } = through({}, { endpoints: [other, node], cluster });
      assert.ok((await accounts.create({ username: `ada${n}` })).isActive);
    }
    const { accounts } = through({}, { endpoints: [other, down.address], cluster, timeoutMs: 300 });
    for (const id of "ab") await assert.rejects(accounts.get(id), { name: "UnavailableError" });
  });

  test("a server without batches is too old", async (t) => {
    const { node, through } = await start(t);
    const own = await standIn(t, node);
    own.batches = "unknown";
    const { accounts } = through(own);
    const refused = (id) => assert.rejects(accounts.get(id), /upgrade the servers first/);
    await Promise.all(["a", "b"].map(refused));
    assert.deepEqual(own.seen, []);
  });

  for (const [kind, isRepeated] of [
    ["passed", false],
    ["broken", true],
    ["cut short", true],
  ]) {
    test(`each call takes effect once if batches are ${kind}`, async (t) => {
      const { node, through } = await start(t);
      const [own, codes] = [await standIn(t, node), new Set()];
      own.batches = kind;
      const { accounts } = through(own, { onAttempt: ({ code }) => codes.add(code) });
      for (const round of ["abc", "def"]) {
        const made = await Promise.all(
          [...round].map((id) => accounts.create({ id, username: `user${id}` })),
        );
        assert.equal(made.map((one) => one.id).join(""), round);
      }
      assert.deepEqual([own.batchCount, codes.has("UNAVAILABLE")], [2, isRepeated]);
    });
  }

  test("each call of a batch has its own end, which a close does not hide", async (t) => {
    const { node, through } = await start(t);
    const between = await proxy(t, node);
    const client = through(between, { endpointsOnly: true });
    await client.accounts.get("ada");
    between.target = undefined;
    between.freeze();
    const [patient, hasty] = [60_000, 1000].map((timeoutMs) =>
      client.accounts.delete("ada", { timeoutMs }).catch((error) => error.name),
    );
    assert.equal(await hasty, "OutcomeUnknownError");
    assert.equal(await Promise.race([patient, "waiting"]), "waiting");
    client.close();
    between.cut();
    assert.equal(await patient, "OutcomeUnknownError");
  });

  test("the old certificate stays until its successor has its key", async (t) => {
    const { node, through } = await start(t);
    const home = await certificates(t, "node 127.0.0.1 --file node", "client old", "client new");
    const files = (name) => ["ca.pem", `${name}.pem`, `${name}.key`].map((one) => `${home}/${one}`);
    const [ca, cert, key] = files("node").map((file) => readFileSync(file));
    const front = await proxy(t, node, { ca, cert, key, requestCert: true, ALPNProtocols: ["h2"] });
    const [tlsCa, tlsCert, tlsKey] = files("old");
    const tlsServerName = "node.holdfast.internal";
    const { accounts } = through(front, {
      tlsCa,
      tlsCert,
      tlsKey,
      tlsServerName,
      endpointsOnly: true,
    });
    copyFileSync(`${home}/new.pem`, tlsCert);
    await eventually(async () => (await accounts.get("ada")) && warned("its old certificates"));
    copyFileSync(`${home}/new.key`, tlsKey);
    const isNew = (socket) => socket.getPeerCertificate()?.subject?.CN === "new";
    await eventually(async () => (await accounts.get("ada")) && [...front.open].some(isNew));
  });

  test("a certificate must name the IP address that the client connects to", async (t) => {
    const { node, through } = await start(t);
    const wrong = "node 192.0.2.1 holdfast.invalid --file wrong";
    const home = await certificates(t, "node 127.0.0.1 --file right", wrong);
    const getThrough = async (name) => {
      const [cert, key] = ["pem", "key"].map((kind) => readFileSync(`${home}/${name}.${kind}`));
      const front = await proxy(t, node, { cert, key, ALPNProtocols: ["h2"] });
      const { accounts } = through(front, { tlsCa: `${home}/ca.pem`, endpointsOnly: true });
      return accounts.get("ada", { timeoutMs: 3000 });
    };
    assert.equal((await getThrough("right")).id, "ada");
    await assert.rejects(getThrough("wrong"), /does not match certificate's altnames/);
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
    // A batch leaves after this turn of the event loop. The next call is still in the queue.
    await new Promise(setImmediate);
    calls.push(accounts.delete("ada", { signal }));
    abort.abort();
    calls.push(accounts.delete("ada", { signal }));
    const errors = await Promise.all(calls.map((call) => call.catch((error) => error)));
    assert.deepEqual(
      errors.map((error) => error.name),
      ["AbortError", "AbortError", "AbortError", "OutcomeUnknownError", "AbortError", "AbortError"],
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
    assert.equal(own.batchCount, 1);
    await eventually(() => warned("no W3C") && warned("a fault of the listener"));
  });
});
