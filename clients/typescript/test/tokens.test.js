// Bearer tokens, with a real node that refuses callers without an identity.

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { execFile, execFileSync, spawn } from "node:child_process";
import { generateKeyPairSync, randomUUID, sign } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { connect, createServer } from "node:net";
import { tmpdir } from "node:os";
import { after, before, describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { inspect, promisify } from "node:util";
import { Client as Channel } from "@grpc/grpc-js";
import { Client, configFromEnv, newRequestId, PermissionDeniedError } from "holdfast-client";

/** @import { Config } from "holdfast-client" */

const PROGRAM = process.env.HOLDFAST_BIN || "holdfast";
const ISSUER = "https://sso.example";
const { publicKey, privateKey } = generateKeyPairSync("ed25519");
const home = mkdtempSync(`${tmpdir()}/holdfast-`);
/** @type {(() => unknown)[]} */
const cleanUps = [() => rmSync(home, { recursive: true })];
let endpoint = "";

function token({ sub = "shop", lifeS = 3600, aud = "holdfast" } = {}) {
  const claims = { iss: ISSUER, aud, sub, exp: Math.floor(Date.now() / 1000) + lifeS };
  const text = [{ alg: "EdDSA", kid: "a" }, claims]
    .map((one) => Buffer.from(JSON.stringify(one)).toString("base64url"))
    .join(".");
  return `${text}.${sign(null, Buffer.from(text), privateKey).toString("base64url")}`;
}

/** The node can listen on this port. While it has a connection, the kernel gives it to nobody else. */
async function reserve() {
  const server = createServer();
  await once(server.listen(0, "127.0.0.1"), "listening");
  const { port } = /** @type {import("node:net").AddressInfo} */ (server.address());
  const held = connect(port, "127.0.0.1");
  cleanUps.push(() => held.destroy());
  await once(server, "connection");
  server.close();
  return `127.0.0.1:${port}`;
}

async function startNode() {
  for (const words of ["ca", "node 127.0.0.1 --file node", "client ops"]) {
    execFileSync(PROGRAM, ["cert", ...`create-${words}`.split(" "), "--dir", home], {
      stdio: "pipe",
    });
  }
  const keys = [{ ...publicKey.export({ format: "jwk" }), kid: "a" }];
  writeFileSync(`${home}/jwks.json`, JSON.stringify({ keys }));
  endpoint = await reserve();
  const admin = await reserve();
  const ports = `client = "${endpoint}", admin = "${admin}", peer = "${await reserve()}"`;
  const settings = `
    node = { id = 1, data_dir = "${home}/data" }
    cluster = { id = "${randomUUID()}", initial_members = [{ id = 1, ${ports} }] }
    listen = { ${ports}, metrics = "${await reserve()}" }
    limits = { memory_budget_mib = 256, worker_threads = 2 }
    disk = { reserve_mib = 16, ballast_mib = 0 }
    [tls]
    ca = "${home}/ca.pem"
    cert = "${home}/node.pem"
    key = "${home}/node.key"
    require_identity = true
    [[tls.issuers]]
    name = "sso"
    issuer = "${ISSUER}"
    audience = "holdfast"
    keys_file = "${home}/jwks.json"`;
  writeFileSync(`${home}/node.toml`, settings);
  const env = { PATH: process.env.PATH };
  const node = spawn(PROGRAM, ["serve", `--config=${home}/node.toml`], { env });
  let log = "";
  node.stderr.on("data", (more) => {
    log += more;
  });
  const ended = once(node, "close");
  cleanUps.push(() => node.kill("SIGKILL") && ended);
  const ops = [
    ...[`--endpoints=${endpoint}`, `--admin-endpoints=${admin}`, "--timeout=60s"],
    ...[`--tls-ca=${home}/ca.pem`, `--tls-cert=${home}/ops.pem`, `--tls-key=${home}/ops.key`],
  ];
  /** @param {string} words */
  const run = (words) => promisify(execFile)(PROGRAM, [...words.split(" "), ...ops]);
  // A new cluster takes rules for tokens once it has its first realm.
  for (const end = Date.now() + 60_000; !(await run("account list").catch(() => false));) {
    assert.ok(Date.now() < end, log);
    await sleep(20);
  }
  await run("access set ops=operator token:sso:shop=application,pipeline *=");
}

/** @param {Partial<Config>} settings */
function clientWith(settings) {
  const tls = { tlsCa: `${home}/ca.pem`, tlsServerName: "node.holdfast.internal" };
  const client = new Client({ endpoints: [endpoint], timeoutMs: 60_000, ...tls, ...settings });
  cleanUps.push(() => client.close());
  return client;
}

/** @param {Partial<Config>} settings */
async function refusal(settings) {
  const client = clientWith(settings);
  const error = await client.accounts.get("ada").catch((it) => it);
  assert.ok(error instanceof PermissionDeniedError && !error.retryable, `${error}`);
  assert.doesNotMatch(inspect([error, client], { depth: null, showHidden: true }), /eyJ[\w-]{9}/);
  return error;
}

describe("tokens", { timeout: 300_000 }, () => {
  before(startNode);
  after(async () => {
    for (const cleanUp of cleanUps.reverse()) await cleanUp();
  });

  test("wrong settings are refused", () => {
    const env = { HOLDFAST_ENDPOINTS: endpoint, HOLDFAST_TOKEN_FILE: "token" };
    assert.throws(() => new Client(configFromEnv(env)), /needs TLS/);
    assert.throws(() => new Client({ endpoints: [endpoint], tokenSupplier: token }), /needs TLS/);
    assert.throws(() => clientWith({ tokenFile: "token", tokenSupplier: token }), /only one/);
    assert.throws(() => clientWith({ tokenFile: token() }), /name of a file/);
    // @ts-expect-error: a token is no supplier
    assert.throws(() => clientWith({ tokenSupplier: token() }), /a function/);
  });

  test("a call without its token is not sent", async (t) => {
    const [tokenFile, onAttempt] = [`${home}/bad`, t.mock.fn()];
    assert.match(`${await refusal({ tokenFile, onAttempt })}`, /bad cannot be read/);
    writeFileSync(tokenFile, " \n");
    assert.match(`${await refusal({ tokenFile, onAttempt })}`, /bad is empty/);
    writeFileSync(tokenFile, `${token()}\nmore`);
    assert.match(`${await refusal({ tokenFile, onAttempt })}`, /bad is not a JWT/);
    writeFileSync(tokenFile, token({ sub: "a".repeat(20_000) }));
    assert.match(`${await refusal({ tokenFile, onAttempt })}`, /bad has more than/);
    const tokenSupplier = () => Promise.reject(new Error(`cannot renew ${token()}`));
    assert.match(`${await refusal({ tokenSupplier, onAttempt })}`, /cannot renew/);
    const { accounts } = clientWith({ tokenSupplier: () => new Promise(() => {}), onAttempt });
    await assert.rejects(accounts.delete("ada", { timeoutMs: 50 }), { name: "UnavailableError" });
    const signal = AbortSignal.timeout(50);
    await assert.rejects(accounts.delete("ada", { signal }), { name: "TimeoutError" });
    assert.equal(onAttempt.mock.callCount(), 0);
  });

  test("refusals are final", async () => {
    assert.equal((await refusal({})).reason, "IDENTITY_NEEDED");
    const invalid = await refusal({ tokenSupplier: () => token({ aud: "other" }) });
    assert.ok(invalid.reason === "TOKEN_INVALID" && invalid.metadata.cause);
    const old = token({ lifeS: -60 });
    let expiries = 0;
    await refusal({
      tokenSupplier: () => old,
      onAttempt: ({ reason }) => reason === "TOKEN_EXPIRED" && expiries++,
    });
    assert.equal(expiries, 1);
    const client = clientWith({ tokenSupplier: () => old });
    await assert.rejects(client.watch().next(), { reason: "TOKEN_EXPIRED" });
    // The node cannot know what an earlier attempt has done.
    const again = client.accounts.delete("ada", { requestId: newRequestId() });
    await assert.rejects(again, { name: "OutcomeUnknownError" });
  });

  test("a file is read again", async () => {
    const tokenFile = `${home}/token`;
    writeFileSync(tokenFile, token({ lifeS: -60 }));
    const renew = () => writeFileSync(tokenFile, `\ufeff ${token()}\r\n`);
    const { accounts } = clientWith({
      tokenFile,
      onAttempt: ({ reason }) => reason === "TOKEN_EXPIRED" && renew(),
    });
    await accounts.create({ id: "ada", username: "ada" });
    writeFileSync(tokenFile, token({ sub: "stranger" }));
    for (const end = performance.now() + 1000; performance.now() < end;) await sleep(100);
    await assert.rejects(accounts.get("ada"), { reason: "ROLE_MISSING" });
  });

  test("calls share a batch only with the same token", async (t) => {
    // The calls of a batch without a token would be sent again alone, and hide that fault.
    const batches = t.mock.method(Channel.prototype, "makeServerStreamRequest");
    const [own, tokens] = [new AsyncLocalStorage(), [token(), token({ sub: "stranger" })]];
    const { accounts } = clientWith({ tokenSupplier: async () => `${own.getStore()}` });
    const read = () => accounts.get("absent").catch((error) => error.reason);
    const results = await Promise.all([...tokens, ...tokens].map((one) => own.run(one, read)));
    assert.deepEqual(results, [undefined, "ROLE_MISSING", undefined, "ROLE_MISSING"]);
    const sent = batches.mock.calls.flatMap((one) => Object(one.arguments[4]).get("authorization"));
    assert.deepEqual(
      sent,
      tokens.map((one) => `Bearer ${one}`),
    );
  });

  test("a watch outlasts its token", async () => {
    // On a busy machine, a token may expire on its way. The next attempt then gets a new one.
    let [lifeS, expiries] = [2, 0];
    const client = clientWith({
      tokenSupplier: () => token({ lifeS }),
      onAttempt: ({ method, reason }) =>
        method.endsWith("/WatchAccounts") && reason === "TOKEN_EXPIRED" && expiries++,
    });
    const messages = client.watch();
    await messages.next();
    [lifeS, expiries] = [3600, 0];
    /** @type {[string[], string[]]} */
    const [made, seen] = [[], []];
    const change = async () => {
      const { id } = await client.accounts.create({ username: `watched${made.length}` });
      made.push(client.name(id));
      while (seen.length < made.length) {
        for (const { name } of (await messages.next()).value.changes) seen.push(name);
      }
    };
    // The stream most likely ends in a pause, so the next change comes while there is none.
    for (; expiries === 0; await sleep(200)) await change();
    await change();
    await messages.return(undefined);
    assert.deepEqual(seen, made);
  });

  test("a watch waits for a token as for a node", async () => {
    /** @type {string[]} */
    const outage = [];
    const tokenSupplier = async () =>
      (outage.pop() ?? token({ lifeS: 2 })) || Promise.reject(new Error("the issuer is away"));
    const [client, writer] = [clientWith({ tokenSupplier }), clientWith({ tokenSupplier: token })];
    const messages = client.watch();
    await messages.next();
    // Some suppliers fail, and others return the last token that they had.
    outage.push(...Array(3).fill(token({ lifeS: -60 })), "", "");
    while (outage.length > 0) await messages.next();
    const made = writer.name((await writer.accounts.create({ username: "awaited" })).id);
    for await (const { changes } of messages) if (changes.some(({ name }) => name === made)) break;

    const [limited, patient] = [client.watch({}, { timeoutMs: 3000 }), client.watch()];
    await Promise.all([limited.next(), patient.next()]);
    outage.push(...Array(1000).fill(""));
    /** @param {AsyncIterable<unknown>} watch */
    const readAll = async (watch) => {
      for await (const _ of watch);
    };
    await assert.rejects(readAll(limited), /the issuer is away/);
    assert.ok(outage.length < 999);
    client.close();
    await assert.rejects(readAll(patient));
  });
});
