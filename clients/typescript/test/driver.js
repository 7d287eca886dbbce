// Carries out the commands of the suite for all clients: see tests/stories/clients/driver.rs.

import { createInterface } from "node:readline";
import { Client, OutcomeUnknownError } from "holdfast-client";

const client = new Client();
const { accounts, items } = client;
const count = (account) => account.attributes.count ?? 0n;

const commands = {
  create: async (id, email) => (await accounts.create({ id, email })).id,
  get: (id) => accounts.get(id).then((found) => found && count(found)),
  lookup: async (email) => (await accounts.lookup(email))?.id,
  bump: (id) =>
    accounts
      .update(id, (account) => {
        account.attributes.count = count(account) + 1n;
      })
      .then(count),
  add: (id, key) => items.increment(id, "things", key),
  put: (id, key, text) => items.put(id, "things", key, text).then(() => "stored"),
  item: async (id, key) => (await items.get(id, "things", key))?.value,
  list: async () => {
    const ids = [];
    for await (const account of accounts.list({ pageSize: 7 })) ids.push(account.id);
    return ids;
  },
};

async function answer(tag, command, ...words) {
  try {
    if (command !== "watch") {
      return console.log(`${tag} ok ${(await commands[command](...words)) ?? "none"}`);
    }
    for await (const { changes } of client.watch()) {
      console.log(`${tag} ok ${changes.map((one) => `${one.name.split("/")[3]}:${one.revision}`)}`);
    }
  } catch (error) {
    const outcome = error instanceof OutcomeUnknownError ? "unknown" : "refused";
    const text = error.message.replace(/\s+/g, " ");
    console.log(`${tag} error ${outcome} ${error.code} ${error.reason || "-"} ${text}`);
  }
}

for await (const line of createInterface(process.stdin)) answer(...line.split(" "));
process.exit(0);
