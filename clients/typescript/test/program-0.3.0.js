// A program that was written against release 0.3.0. It must keep working, so never adapt it.

import assert from "node:assert/strict";
import {
  AlreadyExistsError,
  Client,
  ConflictError,
  configFromEnv,
  FailedPreconditionError,
  HoldfastError,
  InvalidArgumentError,
  NotFoundError,
  OutcomeUnknownError,
  PermissionDeniedError,
  UnavailableError,
  v1,
} from "holdfast-client";
import { testClient, testNode } from "holdfast-client/testing";

const errors = [AlreadyExistsError, ConflictError, FailedPreconditionError, InvalidArgumentError];
errors.push(NotFoundError, OutcomeUnknownError, PermissionDeniedError, UnavailableError);
assert.ok(errors.every((one) => one.prototype instanceof HoldfastError) && testClient && testNode);

const client = new Client({ ...configFromEnv(), caller: "shop" });
const { accounts, items, realm: parent } = client;
const messages = client.watch({}, { signal: new AbortController().signal });
await messages.next();
const form = { id: "ada", email: "ada@example.com", acceptsTerms: true };
await accounts.create({ ...form, attributes: { n: 0n, score: 1 } });
for await (const { changes } of messages) if (changes[0]?.name === client.name("ada")) break;

await accounts.update("ada", (it) => it.attributes.n++, { context: { actor: "shop" } });
await accounts.update("ada", (it) => (it.labels = { team: "a" }));
await accounts.update("ada", (it) => Object.assign(it.attributes, { score: 2 }));
const translate = (it) => {
  it.locale = "de";
  return { locale: it.locale };
};
await accounts.update("ada", translate, { timeoutMs: 60_000 });
const ada = await accounts.lookup("Ada@Example.com");
assert.deepEqual([ada.attributes, ada.labels], [{ n: 1n, score: 2 }, { team: "a" }]);
assert.equal(ada.message.identifiers[0].kind, v1.IdentifierKind.EMAIL);
for await (const one of accounts.list({ pageSize: 1 })) assert.deepEqual(one, ada);
await assert.rejects(accounts.create({ email: "ada@example.com" }), AlreadyExistsError);

class Device {
  model = "Pixel";
  seen = new Date(0);
  unset = undefined;
}
const etag = await items.put("ada", "things", "a", new Device(), { ifAbsent: true });
const value = { model: "Pixel", seen: "1970-01-01T00:00:00.000Z" };
const item = await items.get("ada", "things", "a");
assert.equal(JSON.stringify(item), JSON.stringify({ key: "a", value, etag }));
await items.delete("ada", "things", "a", { etag });
assert.equal(await items.increment("ada", "things", "n", 2n, { ttlMs: 3_600_000 }), 2n);
for await (const one of items.list("ada", "things")) assert.equal(one.value, 2);
assert.equal((await items.take("ada", "things", "n")).value, 2);

const { listAccounts, exportAccounts, undeleteAccount } = v1.AccountService.method;
for await (const page of client.pages(listAccounts, { parent })) assert.ok(page.accounts[0]);
for await (const one of client.stream(exportAccounts, { parent })) assert.ok(one.payload.case);
assert.equal((await accounts.delete("ada")).isActive, false);
await client.call(undeleteAccount, { name: client.name("ada") }, { timeoutMs: 60_000 });
client.close();
console.log("done");
