// An edit or a value is kept or refused, however the package is loaded.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { test } from "node:test";
import { promisify } from "node:util";
import { JsonText, v1 } from "holdfast-client";
import { testClient } from "holdfast-client/testing";

const things = { collections: ["things"] };

/** Runs Node.js with the settings of this client, and returns what it prints. */
async function run({ config }, ...words) {
  const env = {
    ...process.env,
    HOLDFAST_ENDPOINTS: config.endpoints[0],
    HOLDFAST_REALM: config.realm,
    HOLDFAST_TIMEOUT: "60s",
  };
  return (await promisify(execFile)(process.execPath, words, { env, timeout: 90_000 })).stdout;
}

test("an edit that cannot be stored is refused", async (t) => {
  const { accounts } = await testClient(t);
  const ada = await accounts.create({ id: "ada", username: "ada", attributes: { n: 1n } });
  for (const edit of [
    (it) => (it.message.identifiers[0].value = "grace"),
    (it) => it.message.restrictions.push({ code: "fraud" }),
    (it) => (it.message.displayName = "Ada"),
    (it) => Object.assign(it, { displayName: "Ada", isActive: false }),
    (it) => (it.message.state = v1.AccountState.SUSPENDED),
    (it) => (it.id = "grace"),
    (it) => (it.attributes = new Map([["n", 2n]])),
    (it) => (it.labels = new Map([["a", "b"]])),
    (it) => (it.attributes.n = 0.5),
    (it) => (it.attributes.n = 2 ** 60),
    (it) => ({ ...it.attributes, more: 1 }),
    () => ({ displayName: "Ada" }),
    function* (it) {
      it.displayName = "Ada";
      yield;
    },
  ]) {
    await assert.rejects(accounts.update("ada", edit), /TypeError: .*update/, `${edit}`);
  }
  assert.deepEqual(await accounts.get("ada"), ada);
  await assert.rejects(accounts.create({ username: "grace", locale: "de" }), /`locale`/);
  await assert.rejects(accounts.create({ username: "grace", attributes: new Map() }), /plain/);
  const reset = await accounts.update("ada", (it) => Object.assign(it.attributes, { n: 0, x: 0 }));
  assert.deepEqual(reset.attributes, { n: 0n, x: 0 });
});

test("an item keeps its value, or is refused", async (t) => {
  const { accounts, items } = await testClient(t, things);
  await accounts.create({ id: "ada", username: "ada" });
  const stored = async (value) => {
    await items.put("ada", "things", "k", value);
    return items.get("ada", "things", "k");
  };
  const text = '{"id":1234567890123456789,"pi":3.14159265358979323846,"s":"\\"9007199254740993"';
  const { value, json } = await stored(new JsonText(`${text},"n":1}`));
  assert.deepEqual([value.id, json], [1234567890123456789n, `${text},"n":1}`]);
  assert.equal((await stored({ ...value, n: 2 })).json, `${text},"n":2}`);
  const numbers = [2 ** 60, -(2n ** 53n), 2 ** 53 - 1, 0.1 + 0.2, -0, 5e-324, 1e308];
  assert.deepEqual((await stored(numbers)).value, numbers);
  assert.deepEqual((await stored(new JsonText("[0.10000000000000001]"))).value, [0.1]);
  const { buffer } = Uint8Array.of(1, 2);
  assert.deepEqual((await stored(buffer)).value, Uint8Array.of(1, 2));
  assert.deepEqual((await stored(new DataView(buffer, 1))).value, Uint8Array.of(2));
  const circle = [];
  circle.push(circle);
  const lossy = [new Set([1]), new Map(), /a/, new Error(), Promise.resolve(), new (class {})()];
  lossy.push(Float32Array.of(1), NaN, () => {}, Symbol(), new Date(NaN), [undefined], circle);
  for (const one of [...lossy, ...lossy.map((it) => ({ it })), [buffer], [Uint8Array.of(1)]]) {
    await assert.rejects(stored(one), /TypeError: JSON/);
  }
  for (const broken of [
    () => items.put("ada", "things", "\ud83d", 1),
    () => items.get("ada", "things", "\ud83d"),
    () => accounts.update("ada", (it) => (it.attributes.names = ["\ude00"])),
  ]) {
    await assert.rejects(broken, /invalid UTF8/);
  }
});

test("CommonJS loads the package, and sloppy code loses no edit", async (t) => {
  const program = `
    require("holdfast-client/testing");
    const { accounts } = new (require("holdfast-client").Client)();
    accounts
      .create({ id: "ada", username: "ada" })
      .then(() => accounts.update("ada", (it) => { it.email = "a@example.com"; }))
      .catch((error) => console.log(require.resolve("holdfast-client"), error.message));`;
  assert.match(await run(await testClient(t), "-e", program), /cjs.index\.js .*`email`/);
});
