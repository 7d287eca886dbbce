// What a login service does, without a message of the protocol.

import assert from "node:assert/strict";
import { test } from "node:test";
import { format, inspect } from "node:util";
import { Factor, newRequestId, Proof, v1 } from "holdfast-client";
import { testClient } from "holdfast-client/testing";

const OLD = `$argon2id$v=19$m=19456,t=2,p=1$c2FsdHNhbHQ$hush${"A".repeat(39)}`;
const NEW = OLD.replaceAll("A", "E");
const COSE_KEY = Buffer.from(`a4010103272006215820${"07".repeat(32)}`, "hex");
const email = "ada@example.com";

/** @param {import("node:test").TestContext} t */
async function start(t) {
  const client = await testClient(t, { purposes: ["news"], uniqueKeys: ["sessions", "cards"] });
  const external = { issuer: "google", subject: "7" };
  await client.accounts.create({ id: "ada", email, external, displayName: "Ada" });
  return client;
}

/** @param {unknown} value */
const printed = (value) => format("%o %j %s", value, value, inspect(value, { depth: null }));

test("a password logs in until it is replaced", async (t) => {
  const { credentials, logins } = await start(t);
  await Promise.all([1, 2, 3].map(() => credentials.setPassword("ada", OLD)));
  const record = await logins.find("Ada@Example.com");
  assert.ok(record?.password && record.isActive && !record.identifierVerified);
  assert.equal(record.identifier, "ada@example.com");
  const { password } = record;
  assert.deepEqual([record.accountId, password.factor.hash.text()], ["ada", OLD]);
  const failed = (await logins.failed("ada", "password")).activity;
  assert.deepEqual([failed.failuresSinceSuccess, failed.lastSuccess], [1, undefined]);
  const last = (await logins.succeeded("ada", Proof.password(password))).activity;
  assert.deepEqual([last.failuresSinceSuccess, last.lastSuccessMethod], [0, "password"]);
  await credentials.replace("ada", password, Factor.password(NEW));
  await assert.rejects(logins.succeeded("ada", Proof.password(password)), /ETAG_MISMATCH/);
  await assert.rejects(credentials.replace("ada", password, Factor.password(OLD)), /ETAG_MISMATCH/);
});

test("a session is stored only with its login", async (t) => {
  const { accounts, credentials, items, logins } = await start(t);
  await credentials.setPassword("ada", OLD);
  await credentials.add("ada", Factor.recoveryCodes([OLD]));
  const { password: old, recoveryCodes } = (await logins.findById("ada")) ?? {};
  assert.ok(old && recoveryCodes);
  const [first, code] = [Proof.password(old), Proof.recoveryCode(recoveryCodes, 0)];
  const done = await logins.complete("ada", first, "sessions", "a", { n: 1 }, { ttlMs: 3_600_000 });
  const item = await items.get("ada", "sessions", "a");
  assert.ok(item?.expireTime && done.isActive);
  assert.deepEqual(
    [item.value, item.etag, item.expireTime, done.activity.lastSuccessMethod],
    [{ n: 1 }, done.sessionEtag, done.sessionExpireTime, "password"],
  );

  /** @type {(proof: Proof | string, options?: object) => Promise<unknown>} */
  const refused = (proof, options) => logins.complete("ada", proof, "sessions", "no", {}, options);
  await credentials.setPassword("ada", NEW);
  await assert.rejects(refused(first), /ETAG_MISMATCH/);
  await assert.rejects(refused(code, { password: old }), /ETAG_MISMATCH/);
  const password = (await logins.findById("ada"))?.password;
  await logins.complete("ada", code, "sessions", "b", Uint8Array.of(255), { password });
  assert.deepEqual((await items.get("ada", "sessions", "b"))?.value, Uint8Array.of(255));
  await assert.rejects(refused(code), /CREDENTIAL_USED/);
  await accounts.restrict("ada", "fraud");
  await assert.rejects(refused("google"), /STATE_FORBIDS/);
  assert.equal(await items.get("ada", "sessions", "no"), undefined);

  // An earlier call may have used this ID, so the error carries the request.
  const late = { requestId: newRequestId(), timeoutMs: 0 };
  const error = await logins.complete("ada", "x", "sessions", "hush", "hush", late).catch((e) => e);
  assert.equal(error.request.session.key, "hush");
  assert.doesNotMatch(printed([error, error.request]), /hush/);
});

test("other factors come back whole, and work once", async (t) => {
  const { credentials, logins } = await start(t);
  const [rawId, secret] = [Uint8Array.of(1), "hush".repeat(5)];
  const app = Factor.totp(Buffer.from(secret), {
    algorithm: v1.TotpAlgorithm.SHA256,
    digits: 8,
    periodMs: 60_000,
  });
  const key = Factor.passkey({
    rawId,
    publicKey: COSE_KEY,
    signCount: 3,
    transports: ["usb"],
    backupEligible: false,
  });
  for (const factor of [Factor.password(OLD), app, Factor.recoveryCodes([OLD, NEW]), key]) {
    await credentials.add("ada", factor, { displayName: factor.kind });
  }
  const record = await logins.findByPasskey(rawId);
  const [totp, passkey, codes] = [record?.totps[0], record?.passkeys[0], record?.recoveryCodes];
  assert.ok(totp && passkey && codes);
  assert.deepEqual([totp.factor, totp.factor.secret.text(), passkey.factor], [app, secret, key]);
  assert.equal(codes.factor.codes[1]?.hash.text(), NEW);
  assert.doesNotMatch(printed([record, app]), /hush|104,\s*117|68 75/);
  assert.equal(passkey.factor.rawId.buffer.byteLength, 1);
  for (const proof of [
    Proof.totp(totp, Math.floor(Date.now() / 60_000)),
    Proof.recoveryCode(codes, 1),
    Proof.passkey(passkey, 4, { userVerified: true }),
  ]) {
    assert.ok((await logins.succeeded("ada", proof)).isActive);
    await assert.rejects(logins.succeeded("ada", proof), /CREDENTIAL_USED/);
  }
  const after = await logins.findById("ada");
  assert.deepEqual(after?.passkeys[0]?.factor, { ...key, signCount: 4, userVerified: true });
  const used = after.recoveryCodes?.factor.codes.map((one) => one.useTime instanceof Date);
  assert.deepEqual(used, [false, true]);
  await credentials.rename("ada", passkey.id, "phone");
  await credentials.revoke("ada", totp.id);
  const names = (await credentials.list("ada")).map((one) => one.displayName);
  assert.deepEqual(names.sort(), ["password", "phone", "recoveryCodes"]);
  // @ts-expect-error: a passkey has no such field
  assert.throws(() => Factor.passkey({ ...key, counter: 7 }), /counter/);
});

test("a late retry has the ID of a revoked credential", async (t) => {
  const { credentials } = await start(t);
  const same = { requestId: newRequestId() };
  const added = await credentials.add("ada", Factor.password(OLD), same);
  await credentials.revoke("ada", added);
  assert.equal(await credentials.add("ada", Factor.password(OLD), same), added);
});

test("a record has what was asked for", async (t) => {
  const { accounts, credentials, logins } = await start(t);
  await credentials.setPassword("ada", OLD);
  assert.equal((await logins.find(email))?.account, undefined);
  const part = await logins.findExternal("google", "7", {
    only: [],
    withAccount: ["display_name"],
  });
  assert.ok(part?.account?.isActive);
  assert.deepEqual(
    [part.account.id, part.account.displayName, part.credentials],
    ["ada", "Ada", []],
  );
  const whole = await logins.find(email, { withAccount: true });
  assert.ok(whole?.account);
  assert.deepEqual(whole.account, await accounts.lookupExternal("google", "7"));
});

test("what strangers type finds nobody", async (t) => {
  const { accounts, logins } = await start(t);
  for (const typed of ["ada smith", "", "@", "12", "x".repeat(5000), "grace@example.com"]) {
    assert.equal(await accounts.lookup(typed), undefined);
    assert.equal(await logins.find(typed), undefined);
    assert.equal(await logins.findByPasskey(Buffer.from(typed)), undefined);
  }
  await assert.rejects(logins.find(email, { withAccount: ["no_such_field"] }), /read_mask/);
});

test("a restricted or deleted account is not active", async (t) => {
  const { accounts, logins } = await start(t);
  const { message } = await accounts.restrict("ada", "fraud", { lengthMs: 3_600_000 });
  assert.ok(message.restrictions[0]?.expireTime);
  const record = await logins.findById("ada");
  assert.deepEqual([record?.isActive, record?.restrictions], [false, ["fraud"]]);
  await assert.rejects(logins.succeeded("ada", "google"), /STATE_FORBIDS/);
  const lengthMs = 60_000;
  await assert.rejects(accounts.restrict("ada", "fraud", { lengthMs }), /RESTRICTION_WEAKENED/);
  const shorter = await accounts.restrict("ada", "fraud", { lengthMs, shorten: true });
  const end = shorter.message.restrictions[0]?.expireTime;
  assert.ok(end && end.seconds < message.restrictions[0].expireTime.seconds);
  assert.ok((await accounts.unrestrict("ada", "fraud")).isActive);
  await accounts.delete("ada");
  assert.equal((await logins.findById("ada"))?.isActive, false);
  assert.ok((await accounts.undelete("ada")).isActive);
});

test("codes reset a password and change an address", async (t) => {
  const { accounts, codes, items, logins } = await start(t);
  const { SET_PASSWORD, NEW_IDENTIFIER } = v1.CodePurpose;
  await accounts.verifyIdentifier("ada", email, "email_code");
  const code = await codes.create("ada", SET_PASSWORD, email, { ttlMs: 1_800_000 });
  assert.ok(!`${printed(code)} ${code.value}`.includes(code.value.text()));
  assert.ok(Number(code.expireTime) < Date.now() + 3_600_000);
  await assert.rejects(items.put("ada", "things", "k", code), /cannot keep a Secret/);
  await codes.redeem("ada", SET_PASSWORD, code.value.text(), { passwordHash: NEW });
  const again = codes.redeem("ada", SET_PASSWORD, code.value, { passwordHash: OLD });
  await assert.rejects(again, /VERIFICATION_CODE_USED/);
  const move = await codes.create("ada", NEW_IDENTIFIER, "new@example.com", { replacing: email });
  assert.equal(move.recipient, "new@example.com");
  await codes.redeem("ada", NEW_IDENTIFIER, move.value);
  const record = await logins.find("new@example.com");
  assert.deepEqual([record?.identifierVerified, record?.password?.factor.hash.text()], [true, NEW]);
  await accounts.addIdentifier("ada", "lovelace");
  const { message } = await accounts.removeIdentifier("ada", "7", { issuer: "google" });
  const left = message.identifiers.map((one) => `${one.value}:${one.verification?.method}`);
  assert.deepEqual(left, ["new@example.com:email_link", "lovelace:"]);
});

test("an identifier is replaced and verified", async (t) => {
  const { accounts, codes } = await start(t);
  /** @param {import("holdfast-client").Account} account */
  const emails = ({ message }) =>
    message.identifiers
      .filter((one) => !one.issuer)
      .map((one) => `${one.value}:${one.verification?.method}`);
  const [old, next] = ["jess@example.com", "new@example.com"];
  assert.deepEqual(emails(await accounts.replaceIdentifier("ada", email, old)), [`${old}:`]);
  const other = codes.create("ada", v1.CodePurpose.LOG_IN, "jeß@example.com");
  await assert.rejects(other, /IDENTIFIER_SPELLING_DIFFERS/);
  assert.deepEqual(emails(await accounts.verifyIdentifier("ada", old, "call")), [`${old}:call`]);
  const replaced = await accounts.replaceIdentifier("ada", old, next, { verifiedBy: "pin" });
  assert.deepEqual(emails(replaced), [`${next}:pin`]);
});

test("a merge drops a value only if asked", async (t) => {
  const { accounts } = await start(t);
  await accounts.create({ id: "bob", attributes: { credit: 5n } });
  await accounts.create({ id: "eve", attributes: { credit: 100n } });
  await assert.rejects(accounts.merge("bob", "eve"), /MERGE_CONFLICT/);
  const survivor = await accounts.merge("bob", "eve", { keepSurvivorValues: true });
  assert.deepEqual([survivor.id, survivor.attributes], ["bob", { credit: 5n }]);
});

test("an account is secured in one call", async (t) => {
  const { accounts, credentials, items } = await start(t);
  const since = new Date(Date.now() - 3_600_000);
  await credentials.setPassword("ada", OLD);
  await accounts.replaceIdentifier("ada", email, "thief@example.com");
  for (const collection of ["sessions", "cards"]) await items.put("ada", collection, "key", 1);
  await assert.rejects(accounts.secure("ada", since), /COLLECTION_UNDECIDED/);
  const { message } = await accounts.secure("ada", since, {
    owner: [email, { issuer: "google", subject: "7" }],
    emptyCollections: ["sessions"],
    keepCollections: ["cards"],
    caseReference: "case-1",
  });
  assert.deepEqual(message.identifiers.map((one) => one.value).sort(), ["7", email]);
  const restrictions = message.restrictions.map((one) => `${one.code}:${one.caseReference}`);
  assert.deepEqual([restrictions, await credentials.list("ada")], [["takeover:case-1"], []]);
  assert.equal(await items.get("ada", "sessions", "key"), undefined);
  assert.ok(await items.get("ada", "cards", "key"));
});

test("consent has a history and a key", async (t) => {
  const { consents } = await start(t);
  await consents.grant("ada", "news", "v1", { source: "form" });
  const [key] = await consents.keys("ada", "news");
  assert.deepEqual([...(await consents.granted("ada")), key?.key.bytes().length], ["news", 32]);
  assert.match(inspect(key), /key: <secret>/);
  await consents.withdraw("ada", "news");
  assert.deepEqual(
    [...(await consents.granted("ada")), ...(await consents.keys("ada", "news"))],
    [],
  );
  const history = (await consents.history("ada")).map(
    (one) => `${one.granted}:${one.textVersion}:${one.source}`,
  );
  assert.deepEqual(history, ["true:v1:form", "false::"]);
});

test("a token leads from a change to a read", async (t) => {
  const { accounts } = await start(t);
  let token = "";
  const deleted = await accounts.delete("ada", { onToken: (given) => (token = given) });
  assert.deepEqual(await accounts.get("ada", { atLeast: token }), deleted);
  for (const atLeast of [token.slice(0, 4), "not a token"]) {
    await assert.rejects(accounts.lookup(email, { atLeast }), /InvalidArgumentError.*token/);
  }
  await assert.rejects(accounts.get("ada", { stalenessMs: -1000 }), /max_staleness/);
});
