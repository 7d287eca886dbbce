// Sessions that the store ends.

import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { once } from "node:events";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { format, inspect } from "node:util";
import { Client, Factor, Proof, v1 } from "holdfast-client";
import { testClient } from "holdfast-client/testing";

const OLD = `$argon2id$v=19$m=19456,t=2,p=1$c2FsdHNhbHQ$hush${"A".repeat(39)}`;
const NEW = OLD.replaceAll("A", "E");
const DAY_MS = 86_400_000;
// All libraries test this pair: the SHA-256 of "abc", from FIPS 180.
const TOKEN = "abc";
const KEY = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
const email = "ada@example.com";

/** @param {string} text */
const sha256 = (text) => createHash("sha256").update(text).digest("hex");

/** @param {import("node:test").TestContext} t */
async function start(t) {
  const client = await testClient(t, { sessions: ["web", "app"], uniqueKeys: ["plain"] });
  const attributes = { plan: "free" };
  await client.accounts.create({ id: "ada", email, displayName: "Ada", attributes });
  await client.credentials.add("ada", Factor.password(OLD), { displayName: "first" });
  const read = async () => {
    const record = await client.logins.findById("ada");
    assert.ok(record?.password);
    return { ...record, password: record.password };
  };
  const [web, app] = [client.sessions("web"), client.sessions("app")];
  const logIn = async (sessions = web) => {
    const record = await read();
    return (await sessions.begin(record, Proof.password(record.password), 1)).token.text();
  };
  return { client, web, app, read, logIn };
}

test("a session begins, is extended and ends", async (t) => {
  const { web, app, read, logIn } = await start(t);
  const begun = await web.begin(await read(), "google", { n: 1 }, { ttlMs: 300_000 });
  const token = begun.token.text();
  assert.match(token, /^[\w-]{43}$/);
  assert.notEqual(token, await logIn());
  const first = await web.check(token);
  assert.deepEqual(
    [first?.accountId, first?.account, first?.item.key, first?.item.value, first?.item.expireTime],
    ["ada", undefined, sha256(token), { n: 1 }, begun.login.sessionExpireTime],
  );
  assert.ok(Number(first?.item.expireTime) < Date.now() + DAY_MS / 48);
  const all = [begun, first, web, web.kept(token)];
  assert.ok(!format("%o %j %s", all, all, inspect(all, { depth: null })).includes(token));
  assert.equal(await app.check(token), undefined);

  assert.equal(await web.save(token, { n: 2 }), true);
  const saved = (await web.check(token))?.item;
  assert.deepEqual([saved?.value, saved?.expireTime], [{ n: 2 }, first?.item.expireTime]);
  assert.equal(await web.extend(token, DAY_MS), true);
  const second = await web.check(begun.token, { withAccount: ["display_name"] });
  assert.deepEqual(
    [second?.item.value, second?.account?.displayName, second?.account?.attributes],
    [{ n: 2 }, "Ada", {}],
  );
  assert.ok(Number(second?.item.expireTime) > Date.now() + DAY_MS / 2);
  assert.equal(await web.extend(token, DAY_MS, { value: null }), true);
  const third = await web.check(token, { withAccount: true });
  assert.deepEqual([third?.item.value, third?.account?.attributes], [null, { plan: "free" }]);

  await web.end(token);
  await web.end(token);
  assert.equal(await web.extend(token, DAY_MS, { value: 2 }), false);
  assert.equal(await web.save(token, 2), false);
  assert.equal(await web.check(token), undefined);
});

test("each step is one call", async (t) => {
  const { client, read } = await start(t);
  /** @type {string[]} */
  const methods = [];
  const counted = new Client({ ...client.config, onAttempt: (one) => methods.push(one.method) });
  t.after(() => counted.close());
  const [web, record] = [counted.sessions("web"), await read()];
  const { token } = await web.begin(record, "google", Uint8Array.of(255));
  assert.deepEqual((await web.check(token, { withAccount: true }))?.item.value, Uint8Array.of(255));
  await web.extend(token, DAY_MS);
  await web.save(token, 1);
  await web.end((await web.refresh(token, { withAccount: true }))?.token);
  await web.endEverywhere("ada");
  assert.deepEqual(
    methods.map((one) => one.split("/").at(-1)),
    [
      "CompleteLogin",
      "LookupItem",
      "UpdateItem",
      "UpdateItem",
      "RotateSession",
      "DeleteItem",
      "EndSessions",
    ],
  );
});

test("any cookie is no session", async (t) => {
  const { web, logIn } = await start(t);
  const stolenKey = sha256(await logIn());
  for (const cookie of [undefined, null, "", "a/b", "\0", "\ud800", "x".repeat(5e6), stolenKey]) {
    assert.equal(await web.check(cookie), undefined);
    assert.equal(await web.extend(cookie, DAY_MS), false);
    assert.deepEqual([await web.refresh(cookie), await web.save(cookie, 1)], [undefined, false]);
    await web.end(cookie);
  }
  // @ts-expect-error: JavaScript can pass it all the same.
  await assert.rejects(web.check("", { stalenessMs: 0 }), /linearizable/);
});

test("the store ends sessions for good", async (t) => {
  const { client, web, app, read, logIn } = await start(t);
  const { accounts, credentials } = client;
  for (const event of [
    [() => web.endEverywhere("ada")],
    [() => credentials.setPassword("ada", NEW)],
    [() => accounts.restrict("ada", "fraud"), () => accounts.unrestrict("ada", "fraud")],
    [() => accounts.delete("ada"), () => accounts.undelete("ada")],
  ]) {
    const [before, first, second] = [await read(), await logIn(), await logIn(app)];
    for (const step of event) {
      await step();
      assert.deepEqual([await web.check(first), await app.check(second)], [undefined, undefined]);
      assert.equal(await web.extend(first, DAY_MS), false);
      await app.end(second);
    }
    await assert.rejects(web.begin(before, "google", 1), /SESSION_STAMP_OUTDATED/);
  }
});

test("a lockout leaves a session valid", async (t) => {
  const { client, web, logIn } = await start(t);
  const token = await logIn();
  await client.accounts.restrict("ada", "login_failures", { lengthMs: DAY_MS });
  assert.equal((await web.check(token))?.accountState, v1.AccountState.SUSPENDED);
  assert.equal(await web.extend(token, DAY_MS), true);
});

test("other collections fail closed", async (t) => {
  const { client } = await start(t);
  await client.items.put("ada", "plain", KEY, 1);
  await assert.rejects(client.sessions("plain").check(TOKEN), /not declared with --sessions/);
});

test("puts and logins pass a stamp", async (t) => {
  const { client, web, app, read } = await start(t);
  const { sessionStamp } = await read();
  await assert.rejects(client.items.put("ada", "web", KEY, 1), /SESSION_STAMP_MISSING/);
  await client.items.put("ada", "web", KEY, 1, { sessionStamp });
  await client.logins.complete("ada", "google", "app", KEY, 1, { sessionStamp });
  assert.ok((await web.check(TOKEN)) && (await app.check(TOKEN)));
});

test("a change of credentials keeps one session", async (t) => {
  const { client, web, read, logIn } = await start(t);
  const { credentials } = client;
  const codesId = await credentials.add("ada", Factor.recoveryCodes([OLD]));
  const record = await read();
  const { password, recoveryCodes } = record;
  assert.ok(recoveryCodes);
  const { token } = await web.begin(record, Proof.recoveryCode(recoveryCodes, 0), 1, { password });
  const keep = web.kept(token);
  for (const change of [
    () => credentials.replace("ada", password, Factor.password(NEW), { keep }),
    () => credentials.setPassword("ada", OLD, { keep }),
    () => credentials.revoke("ada", codesId, { keep }),
  ]) {
    const other = await logIn();
    await change();
    assert.ok(await web.check(token));
    assert.equal(await web.check(other), undefined);
  }
});

test("a required session must be valid at the change", async (t) => {
  const { client, web, read, logIn } = await start(t);
  const { credentials } = client;
  const thief = await logIn();
  const keep = await web.required(thief);
  await credentials.setPassword("ada", NEW);
  const { password } = await read();
  assert.ok(password);
  const ended = { reason: "ITEM_NOT_FOUND" };
  await assert.rejects(web.required(thief), ended);
  await assert.rejects(credentials.setPassword("ada", OLD, { keep }), ended);
  await assert.rejects(credentials.add("ada", Factor.recoveryCodes([OLD]), { keep }), ended);
  await assert.rejects(credentials.revoke("ada", password.id, { keep }), ended);

  const own = await logIn();
  await credentials.revoke("ada", password.id, { keep: await web.required(own) });
  await assert.rejects(credentials.setPassword("ada", OLD, { keep }), ended);
  const record = await client.logins.find(email);
  assert.ok(record);
  const other = await web.begin(record, "google", 1);
  await credentials.setPassword("ada", OLD, { keep: await web.required(own) });
  assert.ok(await web.check(own));
  assert.equal(await web.check(other.token), undefined);
});

test("a rehash ends nothing", async (t) => {
  const { client, web, read, logIn } = await start(t);
  const { codes, credentials } = client;
  const token = await logIn();
  const code = await codes.create("ada", v1.CodePurpose.SET_PASSWORD, email);
  const before = await read();
  await credentials.rehash(before, NEW);
  const { factor, displayName, lastUseTime } = (await read()).password;
  assert.ok(lastUseTime && (await web.check(token)));
  assert.deepEqual(
    [factor.hash.text(), displayName, lastUseTime],
    [NEW, "first", before.password.lastUseTime],
  );
  await assert.rejects(credentials.rehash(before, OLD), /ETAG_MISMATCH/);
  await codes.redeem("ada", v1.CodePurpose.SET_PASSWORD, code.value, { passwordHash: OLD });
});

test("an older server is refused", async (t) => {
  const { client, web, logIn } = await start(t);
  const token = await logIn();
  const call = client.call.bind(client);
  /** @type {string[]} */
  const sent = [];
  /** @type {(method: any, request: any) => Promise<any>} */
  const withoutNewFields = async (method, request) => {
    sent.push(method.name);
    /** @type {any} */
    const response = await call(method, request);
    if (method.name === "RotateSession") return { etag: response.etag };
    if (response.item) response.item.session = undefined;
    return { ...response, secondFactorRequired: undefined };
  };
  client.call = withoutNewFields;
  for (const step of [
    () => client.logins.find(email),
    () => web.check(token, { slide: true }),
    () => web.endOthers(token),
    () => web.required(token),
    () => web.refresh(token),
  ]) {
    await assert.rejects(step, /older than this library; upgrade the servers first/);
  }
  assert.deepEqual(sent, ["GetLoginRecord", ...Array(3).fill("LookupItem"), "RotateSession"]);
});

test("a reused token ends its session", async (t) => {
  const { client, web, read, logIn } = await start(t);
  await client.items.put("ada", "web", KEY, 1, { sessionStamp: (await read()).sessionStamp });
  const [tokens, withName] = [[TOKEN], { withAccount: ["display_name"] }];
  while (tokens.length < 4) {
    const { token, session } = (await web.refresh(tokens.at(-1), withName)) ?? assert.fail();
    assert.match(token.text(), new RegExp(`^${KEY}\\.[\\w-]{43}$`));
    assert.deepEqual([session.accountId, session], ["ada", await web.check(token, withName)]);
    tokens.push(token.text());
  }
  // Two tabs may race.
  assert.equal(await web.refresh(tokens.at(-2)), undefined);
  assert.ok(await web.check(tokens.at(-1)));
  const other = await logIn();
  const rotated = await web.rotate(other);
  await sleep(10_500);
  await assert.rejects(web.refresh(tokens[1]), { reason: "SESSION_TOKEN_REUSED" });
  assert.equal(await web.check(tokens.at(-1)), undefined);
  assert.ok(await web.check(rotated));
  const warned = once(process, "warning");
  assert.deepEqual([await web.rotate(other), await web.check(rotated)], [undefined, undefined]);
  assert.match(String(await warned), /was reused/);
});

test("unlinking and enrolling keep one session", async (t) => {
  const { client, web, logIn } = await start(t);
  const { accounts, credentials } = client;
  const [own, issuer] = [await logIn(), "google"];
  await accounts.addIdentifier("ada", "7", { issuer });
  const [keep, app] = [await web.required(own), Factor.totp(Buffer.from("hush".repeat(5)))];
  for (const change of [
    () => accounts.replaceIdentifier("ada", "7", "8", { issuer, keep }),
    () => accounts.removeIdentifier("ada", "8", { issuer, keep }),
    () => credentials.add("ada", app, { endSessions: true, keep }),
  ]) {
    const other = await logIn();
    await change();
    assert.ok(await web.check(own));
    assert.equal(await web.check(other), undefined);
  }
});

test("devices are listed, rotated and ended", async (t) => {
  const { web, app, logIn } = await start(t);
  const [first, second, third, other] = [
    await logIn(),
    await logIn(),
    await logIn(),
    await logIn(app),
  ];
  const listed = async () => (await web.list("ada")).map((one) => one.id);
  const ids = await listed();
  const rotated = await web.rotate(first, { value: { mfa: true } });
  const session = await web.check(rotated);
  assert.deepEqual([session?.id, session?.item.value], [ids[0], { mfa: true }]);
  assert.equal(await web.rotate(first), undefined);
  assert.deepEqual(await listed(), ids);
  for (const ended of [true, false]) assert.equal(await web.endById("ada", ids[0] ?? ""), ended);
  assert.equal(await web.endOthers(rotated), false);
  assert.ok(await web.check(third));
  assert.equal(await web.endOthers(second), true);
  assert.deepEqual(await listed(), [ids[1]]);
  assert.equal(await app.check(other), undefined);
  for (const malformed of [5, ["a"], {}, true]) {
    // @ts-expect-error A parser of cookies can give any type.
    assert.equal(await web.check(malformed, { slide: true }), undefined);
  }
});

test("a sliding check seldom writes", async (t) => {
  const { client, web, read, logIn } = await start(t);
  /** @type {string[]} */
  const methods = [];
  const counted = new Client({ ...client.config, onAttempt: (one) => methods.push(one.method) });
  t.after(() => counted.close());
  assert.ok(await counted.sessions("web").check(await logIn(), { slide: true }));
  const { token, login } = await web.begin(await read(), "google", 1, { ttlMs: 20_000 });
  await sleep(2_200);
  const session = await counted.sessions("web").check(token, { slide: true });
  assert.ok(Number(session?.item.expireTime) - Number(login.sessionExpireTime) >= 2_000);
  assert.deepEqual(
    methods.map((one) => one.split("/").at(-1)),
    ["LookupItem", "LookupItem", "SlideSession"],
  );
});
