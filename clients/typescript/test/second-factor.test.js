// Logins with two factors, and magic links.

import assert from "node:assert/strict";
import { test } from "node:test";
import { format } from "node:util";
import { Factor, Proof, v1 } from "holdfast-client";
import { testClient } from "holdfast-client/testing";

const HASH = `$argon2id$v=19$m=19456,t=2,p=1$c2FsdHNhbHQ$hush${"A".repeat(39)}`;
const COSE_KEY = Buffer.from(`a4010103272006215820${"07".repeat(32)}`, "hex");
const APP = Factor.totp(Buffer.from("hush".repeat(5)));
const REQUIRED = { reason: "SECOND_FACTOR_REQUIRED" };
const email = "ada@example.com";

/** @param {import("node:test").TestContext} t */
async function start(t) {
  const client = await testClient(t, { sessions: ["web"] });
  const { accounts, credentials, logins } = client;
  await accounts.create({ id: "ada", email, emailVerifiedBy: "email_code" });
  for (const factor of [Factor.password(HASH), APP]) await credentials.add("ada", factor);
  const read = async (id = "ada") => (await logins.findById(id)) ?? assert.fail();
  const pend = async () => logins.pend(await read(), "password");
  return { client, logins, web: client.sessions("web"), read, pend };
}

/** @param {import("holdfast-client").LoginRecord} record */
const right = ({ totps }) => Proof.totp(totps[0] ?? assert.fail(), Math.floor(Date.now() / 30_000));

test("a password alone begins no session", async (t) => {
  const { client, logins, web } = await start(t);
  const record = await logins.find(email, { only: [v1.CredentialKind.PASSWORD_HASH] });
  assert.ok(record?.password && record.needsSecondFactor);
  const [password, { sessionStamp }] = [Proof.password(record.password), record];
  /** @type {((how: { secondFactorWaiver?: string }) => Promise<unknown>)[]} */
  const steps = [
    (how) => web.begin(record, password, 1, how),
    (how) => web.begin(record, "google", 1, { firstFactorVerified: true, ...how }),
    (how) => logins.succeeded(record, password, how),
    (how) => client.items.put("ada", "web", "key", 1, { sessionStamp, ...how }),
  ];
  for (const step of steps) await assert.rejects(step({}), REQUIRED);
  assert.deepEqual(await web.list("ada"), []);
  for (const step of steps) await step({ secondFactorWaiver: "trusted_device" });
  assert.equal((await web.list("ada")).length, 3);
});

for (const first of ["password", "firstFactorVerified"]) {
  test(`one form has both factors, with ${first}`, async (t) => {
    const { web, read } = await start(t);
    const record = await read();
    await assert.rejects(web.begin(record, right(record), 1), REQUIRED);
    const how = { [first]: first === "password" ? record.password : true };
    assert.ok(await web.check((await web.begin(record, right(record), 1, how)).token));
  });
}

test("a pending login is no session, and works once", async (t) => {
  const { logins, web, read, pend } = await start(t);
  const first = await read();
  assert.ok(first.password);
  await assert.rejects(logins.pend(first, right(first)), /no first factor/);
  const token = (await logins.pend(first, Proof.password(first.password))).text();
  const record = await logins.pending(token);
  assert.ok(record && !format("%o %j", record, record).includes(token));
  assert.deepEqual([record.accountId, record.firstMethod], ["ada", "password"]);
  assert.equal(await web.check(token), undefined);
  const proof = right(record);
  const begun = await web.finish(token, async () => proof, { n: 1 });
  assert.equal(begun?.accountId, "ada");
  assert.deepEqual((await web.check(begun.token))?.item.value, { n: 1 });
  assert.equal(await logins.pending(token), undefined);
  assert.equal(await web.finish(await pend(), () => proof, 1), undefined);
  assert.equal((await read()).activity.secondFactorFailures, 1);

  const ended = await pend();
  await web.endEverywhere("ada");
  /** @type {any[]} */
  const forged = [undefined, "", "a.b", "\ud800", "x".repeat(5e6), 5, ["a"], token, ended];
  for (const one of forged) {
    assert.equal(await web.finish(one, () => assert.fail("it was checked"), 1), undefined);
  }
});

test("each wrong guess counts until the lockout", async (t) => {
  const { logins, web, read, pend } = await start(t);
  const token = await pend();
  assert.equal((await logins.failed(await read(), "totp")).activity.secondFactorFailures, 0);
  await logins.failed("ada", "totp", { firstFactorVerified: true });
  const record = (await logins.pending(token)) ?? assert.fail();
  assert.equal((await logins.failed(record, "totp")).activity.secondFactorFailures, 2);
  /** @type {any[]} */
  const careless = [() => true, () => Promise.reject(new TypeError("no such code"))];
  for (const verify of careless) await assert.rejects(web.finish(token, verify, 1), TypeError);
  const guesser = new AbortController();
  const hangUp = () => void guesser.abort();
  assert.equal(await web.finish(token, hangUp, 1, { signal: guesser.signal }), undefined);
  for (let guess = 0; guess < 5; guess++) {
    assert.equal(await web.finish(await pend(), () => undefined, 1), undefined);
  }
  assert.deepEqual((await read()).restrictions, ["login_failures"]);
  assert.equal(await web.finish(token, right, 1), undefined);
});

test("a factor that the store lacks resets the failures", async (t) => {
  const { logins, web, pend } = await start(t);
  const record = (await logins.pending(await pend())) ?? assert.fail();
  assert.equal((await logins.failed(record, "sms")).activity.secondFactorFailures, 1);
  const { login } = await web.begin(record, "sms", 1, { secondFactorVerified: true });
  assert.equal(login.activity.secondFactorFailures, 0);
});

test("only a passkey that is a second factor requires one", async (t) => {
  const { client, read } = await start(t);
  await client.accounts.create({ id: "bob" });
  for (const secondFactor of [false, true]) {
    const rawId = Uint8Array.of(Number(secondFactor));
    await client.credentials.add(
      "bob",
      Factor.passkey({ rawId, publicKey: COSE_KEY, secondFactor }),
    );
    assert.equal((await read("bob")).needsSecondFactor, secondFactor);
  }
});

test("a past login lets nobody in", async (t) => {
  const { client, logins } = await start(t);
  const time = new Date(Date.now() - 3_600_000);
  await client.accounts.restrict("ada", "fraud");
  const { isActive, activity } = await logins.succeeded("ada", "google", { time, isPast: true });
  assert.deepEqual([isActive, activity.lastSuccess], [false, time]);
});

test("a magic link is a first factor", async (t) => {
  const { client, logins, web } = await start(t);
  const code = await client.codes.create("ada", v1.CodePurpose.LOG_IN, email.toUpperCase());
  assert.equal(code.recipient, email);
  const purpose = v1.CodePurpose.VERIFY;
  await assert.rejects(logins.redeem("ada", code.value, { purpose }), /LOG_IN or RETURN/);
  const record = await logins.redeem("ada", code.value);
  assert.ok(record.needsSecondFactor);
  assert.ok(await web.finish(await logins.pend(record, "email_link"), right, 1));
});

test("a link logs in with the stamp of its redemption", async (t) => {
  const { client, logins, web } = await start(t);
  await client.accounts.create({ id: "bob", email: "bob@example.com" });
  await client.credentials.add("bob", APP);
  const followLink = async () => {
    const code = await client.codes.create("bob", v1.CodePurpose.LOG_IN, "bob@example.com");
    return logins.redeem("bob", code.value.text(), { withAccount: true });
  };
  const record = await followLink();
  assert.ok(record.account && (await web.check((await web.begin(record, "email_link", 1)).token)));
  const call = client.call.bind(client);
  /** @type {(method: any, request: any) => Promise<any>} */
  const withLogoutBetween = async (method, request) => {
    if (method.name === "GetLoginRecord") await web.endEverywhere("bob");
    return call(method, request);
  };
  client.call = withLogoutBetween;
  await assert.rejects(web.begin(await followLink(), "email_link", 1), /SESSION_STAMP_OUTDATED/);
});
