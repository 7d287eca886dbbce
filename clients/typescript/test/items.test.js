// Sessions with unique keys, and transactions across accounts.

import assert from "node:assert/strict";
import { test } from "node:test";
import { inspect } from "node:util";
import { ANY_ACCOUNT, hideSecrets, v1 } from "holdfast-client";
import { testClient } from "holdfast-client/testing";

const HOUR = 3_600_000;
const a = /** @type {const} */ (["ada", "things", "n"]);
const b = /** @type {const} */ (["bob", "things", "n"]);

/** @param {import("node:test").TestContext} t */
async function start(t) {
  const client = await testClient(t, { collections: ["things"], uniqueKeys: ["sessions"] });
  await client.accounts.create({ id: "bob", username: "bob" });
  await client.accounts.create({ id: "ada", username: "ada", attributes: { old: 1n } });
  return client;
}

test("all calls read a key alike", async (t) => {
  const { items } = await start(t);
  for (const key of /** @type {any[]} */ ([Buffer.from("c2lk"), 7, 8n, "\u{1F600}"])) {
    await items.put("ada", "sessions", key, 1, { ifAbsent: true });
    assert.equal(await items.increment("ada", "sessions", key), 2n);
    assert.equal((await items.lookup("sessions", key))?.item.key, String(key));
    await items.delete(ANY_ACCOUNT, "sessions", key);
    assert.equal(await items.lookup("sessions", String(key)), undefined);
  }
});

test("all calls refuse a key that would share its text with another", async (t) => {
  const client = await start(t);
  const { items } = client;
  /** @type {((key: any) => Promise<unknown>)[]} */
  const calls = [
    (key) => items.increment("ada", "sessions", key),
    (key) => items.get("ada", "sessions", key),
    (key) => items.put("ada", "sessions", key, 1),
    (key) => items.replace("ada", "sessions", key, 1),
    (key) => items.touch("ada", "sessions", key, HOUR),
    (key) => items.update("ada", "sessions", key, (old) => old),
    (key) => items.take("ada", "sessions", key),
    (key) => items.takeByKey("sessions", key),
    (key) => items.delete("ada", "sessions", key),
    (key) => items.delete(ANY_ACCOUNT, "sessions", key),
    async (key) => client.transaction().requireAbsent("ada", "sessions", key).commit(),
  ];
  for (const key of /** @type {any[]} */ ([
    Buffer.of(0xff),
    Uint8Array.of(1),
    {},
    ["a"],
    2 ** 53,
  ])) {
    for (const call of calls) await assert.rejects(call(key), /TypeError: a key must be/);
    await assert.rejects(items.lookup("sessions", key), /a key must be/);
    await assert.rejects(items.list("ada", "sessions", { prefix: key }).next(), /a key must be/);
  }
  for (const key of /** @type {any[]} */ ([null, undefined])) {
    for (const call of calls) await assert.rejects(call(key), /InvalidArgumentError/);
    assert.equal(await items.lookup("sessions", key), undefined);
  }
});

test("a session keeps its expiry, and never comes back", async (t) => {
  const { accounts, items } = await start(t);
  const at = /** @type {const} */ ([ANY_ACCOUNT, "sessions", "hush"]);
  const end = new Date(Date.now() + HOUR);
  const etag = await items.put("ada", "sessions", "hush", 1, { expireTime: end });
  await assert.rejects(items.put("bob", "sessions", "hush", 1), /ITEM_KEY_UNAVAILABLE/);
  const second = await items.replace(...at, 2, { etag });
  const found = await items.lookup("sessions", "hush");
  assert.ok(found?.isActive && !inspect(found).includes("hush"));
  assert.deepEqual([found.accountId, found.item.etag, found.item.expireTime], ["ada", second, end]);
  await assert.rejects(items.touch(...at, HOUR, { etag }), /ConflictError/);
  await assert.rejects(items.delete(...at, { etag }), /ConflictError/);
  await assert.rejects(items.replace(...at, 3, { etag: "" }), /InvalidArgumentError/);
  await items.touch(...at, 2 * HOUR);
  await accounts.restrict("ada", "fraud");
  const taken = await items.takeByKey("sessions", "hush");
  assert.deepEqual([taken?.isActive, taken?.item.value], [false, 2]);
  assert.ok(Number(taken?.item.expireTime) > Number(end));
  assert.equal((await items.replace(...at, 3)) ?? (await items.touch(...at, HOUR)), undefined);
  for (const key of ["hush", "", "x".repeat(999)]) {
    assert.equal(await items.lookup("sessions", key), undefined);
  }
  await assert.rejects(items.lookup("things", "hush"), /unique/);
});

test("one session ends, or all", async (t) => {
  const { items } = await start(t);
  const first = async () => (await items.list("ada", "sessions").next()).value?.key;
  for (const key of "abc") await items.put("ada", "sessions", key, 1);
  for (const key of "aa") await items.delete(ANY_ACCOUNT, "sessions", key);
  assert.equal(await first(), "b");
  assert.equal((await items.list(ANY_ACCOUNT, "sessions").next()).value?.accountId, "ada");
  await items.clear("ada", "sessions");
  assert.equal(await first(), undefined);
});

test("JSON hides a session, and a replacer hides what release 0.3.0 has shown", async (t) => {
  const client = await start(t);
  const { items } = client;
  const { getItem, lookupItem } = v1.ItemService.method;
  await items.put("ada", "sessions", "hush", "hush");
  const found = await items.lookup("sessions", "hush");
  const raw = await client.call(lookupItem, {
    parent: client.realm,
    collection: "sessions",
    key: "hush",
  });
  for (const hidden of [found, raw]) {
    assert.equal(JSON.parse(JSON.stringify(hidden)).item, "<secret>");
    await assert.rejects(items.put(...a, hidden?.item), /JSON hides/);
  }
  const item = await items.get("ada", "sessions", "hush");
  const response = await client.call(getItem, { name: client.name("ada", "sessions", "hush") });
  /** @type {(key: string, value: unknown) => unknown} */
  const digits = (_, value) => (typeof value === "bigint" ? String(value) : value);
  for (const whole of [item, response]) {
    assert.match(JSON.stringify(whole, digits), /hush/);
    assert.doesNotMatch(JSON.stringify({ whole }, hideSecrets), /hush/);
  }
  assert.equal(JSON.stringify([1n, null, { item }], hideSecrets), '["1",null,{"item":"<secret>"}]');
});

test("an update loses no edit", async (t) => {
  const { items } = await start(t);
  /** @param {number} n */
  const append = (n) => items.update(...a, (/** @type {number[]} */ old) => [...old, n]);
  await items.put(...a, [], { ttlMs: HOUR });
  await Promise.all([1, 1, 1].map(append));
  const stored = await append(2);
  assert.ok(stored?.expireTime);
  assert.deepEqual(stored.value, [1, 1, 1, 2]);
  for (const byChance of [() => {}, () => 5]) {
    await assert.rejects(items.update(...a, byChance), /must return/);
  }
  assert.deepEqual(await items.get(...a), stored);
  assert.equal(await items.update(...a, (old) => items.delete(...a).then(() => old)), undefined);
  assert.equal(await items.get(...a), undefined);
});

test("no part replaces the item", async (t) => {
  const { items } = await start(t);
  const cart = { tags: ["a"], address: { city: "Bern" }, coupon: null };
  await items.put(...a, cart);
  /** @type {((it: typeof cart) => unknown)[]} */
  const edits = [
    (it) => it.tags.sort(),
    (it) => (it.coupon = null),
    (it) => (it.address = { city: "Bern" }),
    (it) => Object.assign(it.address, { city: "Chur" }),
  ];
  for (const edit of edits) {
    const update = items.update(...a, (it) => edit(/** @type {typeof cart} */ (it)));
    await assert.rejects(update, /must return/);
  }
  const paid = (/** @type {object} */ it) => Object.assign(it, { paid: true });
  assert.deepEqual((await items.update(...a, paid))?.value, { ...cart, paid: true });
  await items.put(...b, [1, 2, 3]);
  const removeFirst = (/** @type {number[]} */ it) => it.splice(0, 1);
  await assert.rejects(items.update(...b, removeFirst), /must return/);
});

test("a transaction is sent once", async (t) => {
  const client = await start(t);
  const steps = client.transaction().increment(...a);
  await Promise.all([steps.commit(), assert.rejects(steps.commit(), /sent already/)]);
  assert.throws(() => steps.increment(...a), /sent already/);
  assert.equal((await client.items.get(...a))?.value, 1);
});

test("a transaction changes all accounts or none", async (t) => {
  const client = await start(t);
  const { accounts, items } = client;
  const [begin, ada] = [() => client.transaction(), await accounts.get("ada")];
  assert.ok(ada);
  /** @param {import("holdfast-client").Account} account */
  const change = (account) => Object.assign(account, { locale: "de", attributes: { new: 2n } });
  const steps = begin()
    .increment(...a, 10n)
    .increment(...b, 20n)
    .increment("ada", "things", "m", 30n);
  const { counters, itemEtags } = await steps.update(ada, change).commit();
  const changed = await accounts.get("ada");
  assert.ok(changed);
  assert.deepEqual([changed.locale, changed.attributes], ["de", { new: 2n }]);
  assert.deepEqual(counters, [10n, 20n, 30n]);
  for (const [reason, failing] of /** @type {const} */ ([
    ["COUNTER_OUT_OF_BOUNDS", begin().increment(...a, -11n, { minimum: 0n })],
    ["COUNTER_OUT_OF_BOUNDS", begin().increment(...a, 1n, { maximum: 0n })],
    ["ETAG_MISMATCH", begin().requireUnchanged(ada)],
    ["ITEM_EXISTS", begin().requireAbsent(...a)],
    ["ITEM_NOT_FOUND", begin().requireExists("ada", "things", "absent")],
    ["ITEM_NOT_FOUND", begin().replace("ada", "things", "absent", 1)],
  ])) {
    await assert.rejects(failing.increment(...b, 11n).commit(), { reason });
  }
  await begin()
    .replace(...b, "new", { etag: itemEtags.get("bob") ?? "" })
    .touch(...a, HOUR)
    .commit();
  const [touched, replaced] = [await items.get(...a), await items.get(...b)];
  assert.ok(touched?.expireTime);
  assert.deepEqual([touched.value, replaced?.value], [10, "new"]);
  await begin()
    .update(changed, (it) => (it.attributes.new = 3n))
    .commit();
  assert.deepEqual((await accounts.get("ada"))?.attributes, { new: 3n });
  assert.throws(() => begin().update(ada, change).update(ada, change), /only once/);
  assert.throws(() => begin().update(change(ada), () => {}), /as it was read/);
  // @ts-expect-error: the bound has another name
  assert.throws(() => begin().increment(...a, -11n, { min: 0n }), /no option min/);
});
