// Sessions with unique keys, the realm's items, and transactions across accounts.

import assert from "node:assert/strict";
import { test } from "node:test";
import { inspect } from "node:util";
import { ANY_ACCOUNT, hideSecrets, NEW_ACCOUNT, NO_ACCOUNT, Proof, v1 } from "holdfast-client";
import { testClient } from "holdfast-client/testing";

const HOUR = 3_600_000;
const a = /** @type {const} */ (["ada", "things", "n"]);
const b = /** @type {const} */ (["bob", "things", "n"]);
const code = /** @type {const} */ ([NO_ACCOUNT, "codes", "a"]);

/** @param {import("node:test").TestContext} t */
async function start(t) {
  const client = await testClient(t, {
    collections: ["things"],
    uniqueKeys: ["sessions"],
    realmCollections: ["codes"],
  });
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
    (key) => items.removeExpiry(ANY_ACCOUNT, "sessions", key),
    (key) => items.increment(NO_ACCOUNT, "codes", key, 1n, { maximum: 1n }),
    async (key) => client.transaction().take("ada", "sessions", key).commit(),
    async (key) =>
      client
        .transaction()
        .requireValue("ada", "sessions", key, 1)
        .take(...a)
        .commit(),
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
    for (const listing of [{ prefix: key }, { startKey: key }, { endKey: key }]) {
      await assert.rejects(items.list("ada", "sessions", listing).next(), /a key must be/);
    }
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
  assert.equal(await items.lookup("sessions", "hush"), undefined);
  assert.equal(await items.takeByKey("sessions", "hush"), undefined);
  assert.equal(
    (await items.lookup("sessions", "hush", { includeInactive: true }))?.isActive,
    false,
  );
  await accounts.unrestrict("ada", "fraud");
  const taken = await items.takeByKey("sessions", "hush");
  assert.deepEqual([taken?.isActive, taken?.item.value], [true, 2]);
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

test("JSON hides every item, and a replacer also hides a copy", async (t) => {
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
  const item = await items.get("ada", "sessions", "hush");
  const response = await client.call(getItem, { name: client.name("ada", "sessions", "hush") });
  for (const hidden of [found, raw, { item }, response]) {
    assert.equal(JSON.parse(JSON.stringify(hidden)).item, "<secret>");
    await assert.rejects(items.put(...a, hidden?.item), /JSON hides/);
  }
  assert.doesNotMatch(JSON.stringify(structuredClone(response), hideSecrets), /hush/);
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

test("a malformed key from a link finds nothing", async (t) => {
  const { items } = await start(t);
  for (const key of ["", "é".repeat(257)]) {
    assert.equal(await items.get(ANY_ACCOUNT, "sessions", key), undefined);
    assert.equal(await items.touch(ANY_ACCOUNT, "sessions", key, HOUR), undefined);
    assert.equal(await items.takeByKey("sessions", key), undefined);
    await items.delete(ANY_ACCOUNT, "sessions", key);
    await assert.rejects(items.increment(NO_ACCOUNT, "codes", key), /INVALID_FIELD/);
  }
  await assert.rejects(items.takeByKey("things", "k"), /unique keys/);
});

test("an update by key notices that the key has moved", async (t) => {
  const { items } = await start(t);
  const etag = await items.put("ada", "sessions", "s", 1);
  const stored = await items.update(ANY_ACCOUNT, "sessions", "s", async (old) => {
    if (old === 1) {
      await items.delete("ada", "sessions", "s");
      assert.equal(await items.put("bob", "sessions", "s", 5), etag);
    }
    return Number(old) * 10;
  });
  assert.equal(stored?.accountId, "bob");
  assert.equal(await items.increment(ANY_ACCOUNT, "sessions", "s"), 51n);
});

test("all calls work without an account", async (t) => {
  const { items } = await start(t);
  await items.replace(...code, 2, { etag: await items.put(...code, 1, { ifAbsent: true }) });
  await items.update(...code, (old) => Number(old) * 10);
  assert.equal(await items.increment(...code, 1n, { maximum: 21n }), 21n);
  await assert.rejects(items.increment(...code, 1n, { maximum: 21n }), /OUT_OF_BOUNDS/);
  await assert.rejects(items.increment(...code, -22n, { minimum: 0n }), /OUT_OF_BOUNDS/);
  await items.removeExpiry(...code, { etag: await items.touch(...code, HOUR) });
  const taken = await items.take(...code);
  assert.deepEqual([taken?.accountId, taken?.value, taken?.expireTime], ["-", 21, undefined]);
  for (const remove of [() => items.delete(...code), () => items.clear(NO_ACCOUNT, "codes")]) {
    assert.equal(await items.increment(...code), 1n);
    await remove();
    assert.equal(await items.get(...code), undefined);
  }
});

test("a list has a range and an order, or fails", async (t) => {
  const client = await start(t);
  const { items } = client;
  // UTF-16 has the last two in the other order.
  const all = ["a", "b", "\uff21", "\u{1F600}"];
  for (const key of all) await items.put(NO_ACCOUNT, "codes", key, 1);
  /** @param {import("holdfast-client").Listing} listing */
  const keys = async (listing, collection = "codes") => {
    const found = [];
    for await (const item of items.list("-", collection, listing)) found.push(item.key);
    return found;
  };
  assert.deepEqual(await keys({ startKey: "b", endKey: all[3] }), all.slice(1, 3));
  assert.deepEqual(await keys({ descending: true, pageSize: 1 }), [...all].reverse());
  assert.deepEqual(await keys({}, "-"), []);
  assert.deepEqual(await keys({ includeRealmItems: true }, "-"), all);
});

test("a code is used exactly when its account is created", async (t) => {
  const client = await start(t);
  await client.items.put(...code, 1);
  /** @param {string} username */
  const signUp = (username) =>
    client
      .transaction()
      .take(...code)
      .createAccount({ username })
      .put(NEW_ACCOUNT, "things", "n", 1);
  await assert.rejects(signUp("ada").commit(), /IDENTIFIER_UNAVAILABLE/);
  const { created, itemEtags } = await signUp("cyd").commit();
  assert.ok(created && itemEtags.has(created.id));
  assert.equal((await client.items.get(created.id, "things", "n"))?.value, 1);
  await assert.rejects(signUp("eve").commit(), /ITEM_NOT_FOUND/);
  assert.throws(() => signUp("eve").createAccount({}), /only one/);
  const alone = client.transaction().createAccount({ id: "eve", username: "eve" });
  assert.equal((await alone.put("eve", "things", "n", 1).commit()).created?.id, "eve");
});

for (const unverified of [v1.UnverifiedPolicy.LOOKUP_AND_HOLD, v1.UnverifiedPolicy.HOLD_ONLY]) {
  const policy = v1.UnverifiedPolicy[unverified];
  test(`a sign-up with a code ends with a login and a reset under ${policy}`, async (t) => {
    const client = await start(t);
    const { codes, credentials, items, logins } = client;
    const { getRealm, updateRealm } = v1.RealmService.method;
    await client.call(updateRealm, {
      etag: (await client.call(getRealm, { name: client.realm })).realm?.etag,
      realm: { name: client.realm, config: { unverified } },
      updateMask: { paths: ["config.unverified"] },
    });
    const email = "lena@example.org";
    const old = "$pbkdf2-sha256$i=1000$c2FsdA$c3RhbmQtaW4gZm9yIGEgaGFzaA";
    const passwordHash = old.replace("1000", "2000");
    /** @param {string} hash */
    const logIn = async (hash) => {
      const record = await logins.find("Lena@Example.org");
      assert.ok(record?.isActive && record.identifierVerified && record.password);
      assert.equal(record.password.factor.hash.text(), hash);
      await logins.succeeded(record.accountId, Proof.password(record.password));
    };

    const mailed = /** @type {const} */ ([NO_ACCOUNT, "codes", `code/${email}`]);
    await items.put(...mailed, "481516");
    await items.increment(NO_ACCOUNT, "codes", `tries/${email}`, 1n, { maximum: 5n });
    const { created } = await client
      .transaction()
      .requireValue(...mailed, "481516")
      .take(...mailed)
      .createAccount({ email, emailVerifiedBy: "email_code" })
      .commit();
    assert.ok(created);
    await credentials.setPassword(created.id, old);
    await logIn(old);

    // Beside a verified number, an unverified address would get no code for a reset.
    const { NEW_IDENTIFIER, SET_PASSWORD } = v1.CodePurpose;
    const sms = await codes.create(created.id, NEW_IDENTIFIER, "+4915112345678");
    await codes.redeem(created.id, NEW_IDENTIFIER, sms.value);
    const link = await codes.create(created.id, SET_PASSWORD, email);
    await codes.redeem(created.id, SET_PASSWORD, link.value, { passwordHash });
    await logIn(passwordHash);
  });
}

test("a proof verifies only its own identifier", async (t) => {
  const { accounts } = await start(t);
  const fields = { email: "mia@example.org", phone: "+4915112345678", phoneVerifiedBy: "sms_code" };
  const { identifiers } = (await accounts.create(fields)).message;
  const methods = identifiers.map(({ verification }) => verification?.method ?? "");
  assert.deepEqual(methods, ["", "sms_code"]);
  const stray = accounts.create({ username: "noah", emailVerifiedBy: "email_code" });
  await assert.rejects(stray, /emailVerifiedBy needs email/);
});

test("takes need their conditions, and keep their order", async (t) => {
  const client = await start(t);
  await client.items.put(...a, 1);
  await client.items.put(...code, Uint8Array.of(2));
  await client.items.put("ada", "sessions", "s", 3);
  await client.accounts.restrict("bob", "fraud");
  const takes = () =>
    client
      .transaction()
      .take(...a)
      .take(...code)
      .take("ada", "sessions", "s");
  await assert.rejects(
    takes()
      .requireValue(...a, 2)
      .commit(),
    /ITEM_VALUE_MISMATCH/,
  );
  await assert.rejects(takes().requireActive("bob").commit(), /STATE_FORBIDS/);
  const { taken } = await takes()
    .requireActive("ada")
    .requireValue(...a, 1)
    .requireValue(...code, Uint8Array.of(2))
    .commit();
  assert.deepEqual(
    taken.map((item) => item.collection),
    ["things", "codes", "sessions"],
  );
});

test("the items of a new account are absent", async (t) => {
  const client = await start(t);
  await client.items.put(...a, 1);
  /** @param {string} id */
  const put = (id, steps = client.transaction()) =>
    steps.put(id, "things", "n", 1, { ifAbsent: true });
  const create = () => client.transaction().createAccount({ id: "eve" });
  await assert.rejects(put("ada", create()).commit(), /ITEM_EXISTS/);
  await assert.rejects(put("ada").createAccount({ id: "ada" }).commit(), /AlreadyExists/);
  await assert.rejects(create().requireExists("eve", "things", "n").commit(), /only with/);
  for (const steps of [
    put(NEW_ACCOUNT).createAccount({}),
    put("cyd").createAccount({ id: "cyd" }),
    put("eve", create()),
  ]) {
    const { created } = await steps.commit();
    assert.ok(created && (await client.items.get(created.id, "things", "n")));
  }
});

test("a take in a transaction needs its etag", async (t) => {
  const client = await start(t);
  const old = await client.items.put(...a, 1);
  const etag = await client.items.put(...a, 2);
  const late = client.transaction().take(...a, { etag: old });
  await assert.rejects(late.commit(), /ETAG_MISMATCH/);
  const current = client.transaction().take(...a, { etag });
  assert.equal((await current.commit()).taken[0]?.value, 2);
});

test("wrong arguments from plain JavaScript are refused", async (t) => {
  /** @type {any} */
  const client = await start(t);
  const refused = /TypeError: the options must be an object/;
  for (const target of [client.items, client.transaction()]) {
    for (const wrong of [1000, true, new Date()]) {
      for (const write of ["put", "replace", "increment"]) {
        await assert.rejects(async () => target[write](...a, 1n, wrong), refused);
      }
    }
    for (const zero of [0, 0n]) {
      await assert.rejects(async () => target.increment(...a, -50n, zero), refused);
    }
    for (const none of [false, "", 0]) await target.put(...a, 1, none);
  }
  assert.throws(() => client.transaction().createAccount({ emial: "a@b.org" }), /no option emial/);
  assert.throws(() => client.transaction().createAccount(7), /must be an object/);
  for (const id of [7, undefined, ["ada/collections/things/items/n"]]) {
    await assert.rejects(client.items.get(id, "things", "n"), /account ID must be a string/);
  }
  await assert.rejects(client.items.get("ada", ["things/items/n"], "n"), /slash/);
  assert.equal((await client.accounts.get(Buffer.from("ada"))).id, "ada");
});
