// The library against a real node. Failing clusters are in tests/stories/clients.

import assert from "node:assert/strict";
import { test } from "node:test";
import { inspect, promisify } from "node:util";
import { Server, ServerCredentials } from "@grpc/grpc-js";
import { Client, configFromEnv, v1 } from "holdfast-client";
import { testClient, testNode } from "holdfast-client/testing";

const things = { collections: ["things"] };
const ada = { id: "ada", email: "ada@example.com" };
const numbered = (length) => Array.from({ length }, (_, n) => `p${n}`);

/** The value of each call, or the name of its error. */
const together = (call, ids) => Promise.all(ids.map((id) => call(id).catch((error) => error.name)));

async function all(iterable) {
  const found = [];
  for await (const one of iterable) found.push(one);
  return found;
}

/** How often the node has answered each of these methods. */
async function calls(...methods) {
  const text = await (await fetch(`http://${(await testNode()).metricsEndpoint}/metrics`)).text();
  return methods.map((method) => {
    const line = new RegExp(
      `^holdfast_rpc_requests_total{.*method=".*/${method}".*} (\\d+)$`,
      "gm",
    );
    return [...text.matchAll(line)].reduce((sum, found) => sum + Number(found[1]), 0);
  });
}

test("attributes come back as plain values", async (t) => {
  const { accounts } = await testClient(t);
  const attributes = {
    text: "ä",
    number: -(2n ** 63n),
    ratio: 0.5,
    flag: false,
    raw: Uint8Array.of(0),
    time: new Date("2026-01-31T12:30:00Z"),
    names: ["a", "b"],
  };
  await accounts.create({ username: "ada", phone: "+41446681800", attributes });
  for (const typed of ["ADA", "+41 44 668 18 00"]) {
    const found = await accounts.lookup(typed);
    assert.deepEqual([found.attributes, found.isActive], [attributes, true]);
  }
  assert.equal(await accounts.get("grace"), undefined);
  assert.equal(await accounts.lookup("grace@example.com"), undefined);
  await assert.rejects(accounts.create({ attributes: { nested: {} } }), /"nested" must be/);
});

test("an update stores the difference, and repeats after a conflict", async (t) => {
  const { accounts } = await testClient(t);
  await accounts.create({ ...ada, attributes: { n: 1n, old: 1n, names: [] } });
  const seen = [];
  const change = async (account) => {
    seen.push(account.attributes.n);
    if (seen.length === 1) await accounts.update("ada", (it) => (it.attributes.n = 10n));
    account.attributes.n++;
    account.attributes.names.push("a");
    delete account.attributes.old;
    account.displayName = "Ada";
  };
  const { attributes, displayName, etag } = await accounts.update("ada", change);
  assert.deepEqual([seen, attributes, displayName], [[1n, 10n], { n: 11n, names: ["a"] }, "Ada"]);
  assert.equal((await accounts.update("ada", () => {})).etag, etag);
  const [misspelled, copied] = [(it) => (it.email = "b@example.com"), (it) => ({ ...it })];
  await assert.rejects(accounts.update("ada", misspelled), TypeError);
  await assert.rejects(accounts.update("ada", copied), /in place/);
  await assert.rejects(accounts.update("grace", change), { reason: "ACCOUNT_NOT_FOUND" });
  await assert.rejects(accounts.delete("ada", { etag: "1" }), { name: "ConflictError" });
  assert.equal((await accounts.delete("ada")).isActive, false);
});

test("items have conditions, expiry and pages", async (t) => {
  const { accounts, items } = await testClient(t, things);
  await accounts.create(ada);
  const at = (key) => ["ada", "things", key];
  const etag = await items.put(...at("a/1"), { x: [1] }, { ifAbsent: true, ttlMs: 3_600_000 });
  await assert.rejects(items.put(...at("a/1"), 2, { ifAbsent: true }), { reason: "ITEM_EXISTS" });
  const item = await items.get(...at("a/1"));
  assert.deepEqual([item.key, item.value, item.etag], ["a/1", { x: [1] }, etag]);
  assert.ok(item.expireTime > new Date());
  await items.put(...at("a/1"), Uint8Array.of(), { etag });
  await assert.rejects(items.delete(...at("a/1"), { etag }), { name: "ConflictError" });
  assert.equal(await items.increment(...at("a/2"), 5n), 5n);
  await items.put(...at("b"), null);
  const listed = await all(items.list("ada", "things", { prefix: "a/", pageSize: 1 }));
  assert.deepEqual(
    listed.map((one) => one.value),
    [Uint8Array.of(), 5],
  );
  assert.equal((await items.take(...at("a/2"))).value, 5);
  assert.equal(await items.take(...at("a/2")), undefined);
  await items.delete(...at("b"));
  assert.equal(await items.get(...at("b")), undefined);
});

test("concurrent calls share batches, and keep their own results", async (t) => {
  const { accounts, items } = await testClient(t, things);
  const [before] = await calls("Batch");
  const ids = numbered(150);
  const made = await together((id) => accounts.create({ id, username: id }), [...ids, "p0"]);
  assert.equal(made.filter((one) => one === "AlreadyExistsError").length, 1);
  for (const read of ["get", "lookup"]) {
    const found = await together((id) => accounts[read](id), [...ids, "p0", "absent"]);
    assert.deepEqual(
      found.map((one) => one?.id),
      [...ids, "p0", undefined],
    );
  }
  const etags = await together((id) => items.put(id, "things", "k", id), [...ids, "absent"]);
  assert.equal(etags.pop(), "NotFoundError");
  const found = await together((id) => items.get(id, "things", "k"), ids);
  assert.deepEqual([found.map((one) => one.value), found.map((one) => one.etag)], [ids, etags]);
  assert.deepEqual(await calls("Batch"), [before + 5 * 2]);

  const [good, bad] = await together((id) => accounts.get(id), ["p0", "x".repeat(999)]);
  assert.deepEqual([good.id, bad], ["p0", "InvalidArgumentError"]);
  const batches = await calls("Batch");
  await accounts.get("p0");
  assert.deepEqual(await calls("Batch"), batches);
});

test("large requests and results arrive whole", async (t) => {
  const { accounts } = await testClient(t);
  const attributes = Object.fromEntries(numbered(14).map((name) => [name, "x".repeat(4000)]));
  const ids = numbered(80);
  await Promise.all(ids.map((id) => accounts.create({ id, username: id, attributes })));
  for (const call of ["get", "lookup", "delete"]) {
    const found = await Promise.all(ids.map((id) => accounts[call](id)));
    assert.deepEqual(
      found.map((one) => [one.id, one.attributes]),
      ids.map((id) => [id, attributes]),
    );
  }
});

test("the queue is bounded", async (t) => {
  const { accounts } = await testClient(t);
  const found = await together(() => accounts.get("ada"), numbered(10_001));
  assert.deepEqual(found.filter(Boolean), ["UnavailableError"]);
  assert.equal(await accounts.get("ada"), undefined);
});

test("any method gets request IDs and its port", async (t) => {
  const client = await testClient(t, things);
  const parent = client.realm;
  const account = { identifiers: [{ kind: v1.IdentifierKind.USERNAME, value: "ada" }] };
  const changes = [{ change: { case: "create", value: { parent, accountId: "ada", account } } }];
  const { batchChangeAccounts, exportAccounts } = v1.AccountService.method;
  assert.equal(
    (await client.call(batchChangeAccounts, { parent, changes })).results[0].revision,
    1n,
  );

  const request = { name: client.name("ada", "things", "n"), delta: 1n };
  const add = async (options) =>
    (await client.call(v1.ItemService.method.incrementItem, request, options)).value;
  const now = Date.now().toString(16).padStart(12, "0");
  const same = { requestId: `${now.slice(0, 8)}-${now.slice(8)}-7000-8000-000000000000` };
  assert.deepEqual([await add(), await add(), await add(same), await add(same)], [1n, 2n, 3n, 3n]);

  const { realm } = await client.call(v1.RealmService.method.getRealm, { name: parent });
  assert.equal(realm.name, parent);
  const exported = await all(client.stream(exportAccounts, { parent }));
  const accounts = exported.flatMap(({ payload }) => payload.value.accounts ?? []);
  assert.deepEqual(
    accounts.map((one) => one.accountId),
    ["ada"],
  );
  await assert.rejects(client.call(v1.ClusterService.method.drain, {}), /`node`/);
});

test("a watch continues after its cursor, and can be aborted", async (t) => {
  const client = await testClient(t);
  const abort = new AbortController();
  const first = client.watch({}, { signal: abort.signal });
  const { cursor } = (await first.next()).value;
  const waiting = all(first);
  abort.abort();
  await assert.rejects(waiting, { name: "AbortError" });

  await client.accounts.create(ada);
  for await (const { changes } of client.watch({ start: { case: "cursor", value: cursor } })) {
    if (changes.length === 0) continue;
    assert.deepEqual(
      [changes[0].name, changes[0].kind],
      [client.name("ada"), v1.ChangeKind.CREATED],
    );
    break;
  }
  const damaged = client.watch({ start: { case: "cursor", value: Uint8Array.of(1) } });
  await assert.rejects(damaged.next(), { name: "InvalidArgumentError", message: /cursor/ });
});

test("errors name their cause", async (t) => {
  const client = await testClient(t, things);
  const error = await client.accounts.create({ email: "no address" }).catch((error) => error);
  assert.deepEqual(
    [error.name, Object.keys(error.violations), error.retryable],
    ["InvalidArgumentError", ["account.identifiers[0].value"], false],
  );
  await assert.rejects(client.items.get("ada/collections/other/items", "things", "k"), /slash/);
  const elsewhere = new Client({ ...client.config, realm: "absent" });
  await assert.rejects(elsewhere.accounts.get("ada"), { reason: "REALM_NOT_FOUND" });
  const wrongPort = new Client({ endpoints: client.config.adminEndpoints });
  await assert.rejects(wrongPort.accounts.get("ada"), /If the port is right, the server is older/);
  await assert.rejects(wrongPort.call(v1.RealmService.method.listRealms, {}), /adminEndpoints/);
  wrongPort.close();
  await assert.rejects(wrongPort.accounts.get("ada"), /closed/);
});

test("an expired request ID leaves the outcome unknown, and no secret is printed", async (t) => {
  const client = await testClient(t, things);
  const { accounts, items } = client;
  await accounts.create(ada);
  const requestId = "01700000-0000-7000-8000-000000000000";
  const error = await items.put("ada", "things", "hush", "hush", { requestId }).catch((it) => it);
  assert.deepEqual(
    [error.name, error.reason, error.retryable, error.requestId, error.request.writes[0].key],
    ["OutcomeUnknownError", "REQUEST_ID_EXPIRED", false, requestId, "hush"],
  );
  await assert.rejects(client.repeat(error), { reason: "REQUEST_ID_EXPIRED", requestId });
  await items.put("ada", "things", "hush", "hush");
  const response = await client.call(v1.ItemService.method.listItems, {
    parent: client.name("ada", "things"),
  });
  assert.equal(response.items.length, 1);
  const shown = [error, error.request, response, await items.get("ada", "things", "hush")];
  assert.doesNotMatch(inspect(shown, { depth: null }), /hush/);
});

test("wrong settings are refused at once", () => {
  for (const [name, value, why] of [
    ["ENDPOINTS", "", /HOLDFAST_ENDPOINTS/],
    ["ENDPOINTS", "db1", /host:port/],
    ["ENDPOINTS", "db1:70000", /host:port/],
    ["TIMEOUT", "soon", /HOLDFAST_TIMEOUT/],
    ["TLS_CERT", "a.pem", /tlsKey/],
    ["TLS_CA", "package.json", /not a PEM file/],
  ]) {
    const env = { HOLDFAST_ENDPOINTS: "db1:7101", [`HOLDFAST_${name}`]: value };
    assert.throws(() => new Client(configFromEnv(env)), why);
  }
});

test("a zone changes nothing with a node that cannot list the others", async (t) => {
  const server = new Server();
  t.after(() => server.forceShutdown());
  const same = (bytes) => bytes;
  const watch = (call) => call.write(Buffer.of(), () => call.end());
  server.register("/holdfast.v1.ChangeService/WatchAccounts", watch, same, same, "serverStream");
  const bind = promisify(server.bindAsync.bind(server));
  const port = await bind("127.0.0.1:0", ServerCredentials.createInsecure());
  const client = new Client({ endpoints: [`127.0.0.1:${port}`], zone: "a" });
  t.after(() => client.close());
  assert.equal((await all(client.stream(v1.ChangeService.method.watchAccounts, {}))).length, 1);
});
