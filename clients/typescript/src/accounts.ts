// The short forms for accounts.

import type { MessageInitShape } from "@bufbuild/protobuf";
import { backoffMs, type Options, pause, TIMEOUT_MS } from "./calls.js";
import type { Client } from "./client.js";
import { check } from "./config.js";
import { Edit } from "./edit.js";
import { absent, ConflictError } from "./errors.js";
import type { Gather } from "./gather.js";
import * as v1 from "./gen/v1.js";
import { type Account, accountOf, attributesOf, type Value } from "./values.js";

const { method } = v1.AccountService;
const { EMAIL, PHONE, USERNAME } = v1.IdentifierKind;

export interface NewAccount {
  /** Without one, the cluster chooses it. */
  id?: string;
  email?: string;
  phone?: string;
  username?: string;
  displayName?: string;
  attributes?: Record<string, Value>;
}

/** The accounts of the client's realm. Concurrent calls share batches. */
export class Accounts {
  readonly #client: Client;
  readonly #gather: Gather;

  constructor(client: Client, gather: Gather) {
    this.#client = client;
    this.#gather = gather;
  }

  async create(fields: NewAccount, options: Options = {}): Promise<Account> {
    const { id, email, phone, username, displayName, attributes } = fields;
    // The compiler allows further fields. These would be taken for stored.
    for (const name of ["locale", "timeZone", "labels"]) {
      check(Reflect.get(fields, name) === undefined, `create cannot store \`${name}\`: use update`);
    }
    const identifiers = [
      { kind: EMAIL, value: email },
      { kind: PHONE, value: phone },
      { kind: USERNAME, value: username },
    ].filter(({ value }) => value !== undefined);
    const account = { identifiers, attributes: attributesOf(attributes ?? {}), displayName };
    const request = { parent: this.#client.realm, accountId: id, account };
    return accountOf((await this.#gather.send(method.createAccount, request, options)).account);
  }

  async get(id: string, options: Options = {}): Promise<Account | undefined> {
    const request = { name: this.#client.name(id) };
    const found = await this.#gather.send(method.getAccount, request, options).catch(absent);
    return found?.account && accountOf(found.account);
  }

  /** Text is an email if it has an @, a user name if it has a letter, and otherwise a phone number. */
  async lookup(
    value: string | MessageInitShape<typeof v1.IdentifierReferenceSchema>,
    options: Options = {},
  ): Promise<Account | undefined> {
    const kindOf = (text: string) =>
      /[@\uff20]/.test(text) ? EMAIL : /\p{L}/u.test(text) ? USERNAME : PHONE;
    const identifier = typeof value === "string" ? { kind: kindOf(value), value } : value;
    const request = { parent: this.#client.realm, identifier };
    const found = await this.#gather.send(method.lookupAccount, request, options).catch(absent);
    return found?.account && accountOf(found.account);
  }

  /**
   * Reads the account, lets `change` alter it in place, and stores the difference. If another
   * caller was first, this begins again, until the client's timeout. So `change` may run several
   * times.
   */
  async update(
    id: string,
    change: (account: Account) => unknown,
    { context, signal }: Pick<Options, "context" | "signal"> = {},
  ): Promise<Account> {
    const deadline = performance.now() + (this.#client.config.timeoutMs ?? TIMEOUT_MS);
    const name = this.#client.name(id);
    for (let conflicts = 1; ; conflicts++) {
      // The second call throws the error that says why there is no account.
      const edit = new Edit(
        (await this.get(id, { signal })) ??
          accountOf((await this.#client.call(method.getAccount, { name }, { signal })).account),
      );
      const request = edit.request(await change(edit.draft));
      if (!request) return edit.read;
      try {
        return accountOf(
          (await this.#gather.send(method.updateAccount, request, { context, signal })).account,
        );
      } catch (error) {
        const isConflict = error instanceof ConflictError && error.reason === "ETAG_MISMATCH";
        if (!isConflict || performance.now() >= deadline) throw error;
      }
      await pause(backoffMs(conflicts), signal);
    }
  }

  /** Deletes an account. It can be restored until it is purged. */
  async delete(
    id: string,
    { etag, ...options }: Options & { etag?: string } = {},
  ): Promise<Account> {
    const request = { name: this.#client.name(id), etag };
    return accountOf((await this.#gather.send(method.deleteAccount, request, options)).account);
  }

  async *list({
    states,
    pageSize,
    ...options
  }: Options & { states?: v1.AccountState[]; pageSize?: number } = {}): AsyncGenerator<Account> {
    const request = { parent: this.#client.realm, states, pageSize };
    for await (const page of this.#client.pages(method.listAccounts, request, options)) {
      yield* page.accounts.map(accountOf);
    }
  }
}
