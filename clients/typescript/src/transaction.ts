// Conditions and changes in up to 25 accounts, which take effect together or not at all.

import { isDeepStrictEqual, types } from "node:util";
import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { creationOf, type NewAccount } from "./accounts.js";
import type { Options } from "./calls.js";
import type { Client } from "./client.js";
import { check } from "./config.js";
import { Edit } from "./edit.js";
import * as v1 from "./gen/v1.js";
import {
  type Account,
  accountOf,
  contentOf,
  counterOptionsOf,
  type Expiry,
  expiryOf,
  type Item,
  itemOf,
  keyOf,
  optionsOf,
} from "./values.js";

type Change = MessageInitShape<typeof v1.ItemWriteSchema>["change"];
type Terms = Expiry & { etag?: string };
type At = [accountId: string, collection: string, key: string];

export interface PutTerms {
  ifAbsent?: boolean;
  /** For a new session: that of its login record. */
  sessionStamp?: string;
  /** For a new session of an account that requires a second factor: why it needs none. */
  secondFactorWaiver?: string;
}

export interface TransactionResult {
  /** The new etag of the written items, by the ID of their account. */
  readonly itemEtags: Map<string, string>;
  /** The sums, in the order of the calls of `increment`. */
  readonly counters: bigint[];
}

/** What a transaction has done, with what it has taken and created. */
export interface Returned extends TransactionResult {
  /** The items in the order of the calls of `take`, without their etags and expiries. */
  readonly taken: Item[];
  /** The account of `createAccount`. */
  readonly created: Account | undefined;
}

/** Stands for the account that a transaction creates, if the cluster chooses its ID. */
export const NEW_ACCOUNT = "#new";

/** The steps of a transaction. Those for items mean the same as in `client.items`. */
export class Transaction {
  readonly #parts = new Map<string, v1.TransactionPart>();
  readonly #incremented: string[] = [];
  readonly #takenFrom: string[] = [];
  readonly #client: Client;
  #creates = false;
  #wasSent = false;

  constructor(client: Client) {
    this.#client = client;
  }

  put(
    accountId: string,
    collection: string,
    key: string,
    value: unknown,
    given: Terms & PutTerms = {},
  ): this {
    const { ifAbsent, sessionStamp, secondFactorWaiver, ...terms } = optionsOf(given);
    const session = { sessionStamp, secondFactorWaiver };
    this.#write([accountId, collection, key], contentOf(value), terms, session);
    return ifAbsent ? this.requireAbsent(accountId, collection, key) : this;
  }

  /** The transaction fails if the item is gone, as with `touch`. */
  replace(
    accountId: string,
    collection: string,
    key: string,
    value: unknown,
    terms: Terms = {},
  ): this {
    const change: Change = { case: "update", value: { value: contentOf(value) } };
    return this.#write([accountId, collection, key], change, terms);
  }

  touch(accountId: string, collection: string, key: string, ttlMs: number): this {
    return this.#write([accountId, collection, key], { case: "update", value: {} }, { ttlMs });
  }

  delete(accountId: string, collection: string, key: string, terms: { etag?: string } = {}): this {
    return this.#write([accountId, collection, key], { case: "delete", value: true }, terms);
  }

  /** The transaction fails if the item is gone. Its result has the item in `taken`. */
  take(accountId: string, collection: string, key: string, terms: { etag?: string } = {}): this {
    this.#write([accountId, collection, key], { case: "take", value: true }, terms);
    this.#takenFrom.push(accountId);
    return this;
  }

  /** The transaction fails with COUNTER_OUT_OF_BOUNDS if the sum is beyond a bound. */
  increment(
    accountId: string,
    collection: string,
    key: string,
    delta = 1n,
    given: Expiry & { minimum?: bigint; maximum?: bigint } = {},
  ): this {
    const { minimum, maximum, ...expiry } = counterOptionsOf(given);
    const change: Change = { case: "increment", value: { delta, minimum, maximum } };
    this.#write([accountId, collection, key], change, expiry);
    this.#incremented.push(accountId);
    return this;
  }

  requireExists(...at: At): this {
    return this.#require(at, { case: "exists", value: true });
  }

  requireAbsent(...at: At): this {
    return this.#require(at, { case: "exists", value: false });
  }

  requireEtag(accountId: string, collection: string, key: string, etag: string): this {
    return this.#require([accountId, collection, key], { case: "etag", value: etag });
  }

  /** Compares the stored text or bytes. `new JsonText(item.json)` is exactly what was read. */
  requireValue(accountId: string, collection: string, key: string, value: unknown): this {
    return this.#require([accountId, collection, key], contentOf(value));
  }

  requireActive(accountId: string): this {
    return this.#require([accountId, "", ""], { case: "accountActive", value: true });
  }

  requireUnchanged(read: Account): this {
    const isOwn = read.message.name === this.#client.name(read.id);
    check(isOwn && read.etag, "a transaction needs an account of its realm, with its etag");
    const part = this.#part(read.id);
    part.accountEtag ||= read.etag;
    check(part.accountEtag === read.etag, "a transaction cannot require two etags of one account");
    return this;
  }

  /** Runs `change` once, now. The transaction fails if the account is no longer as read. */
  update(read: Account, change: (account: Account) => unknown): this {
    const edit = new Edit(read);
    const isAsRead = isDeepStrictEqual(read, edit.read);
    check(isAsRead, "update needs the account as it was read: change it in the function");
    const returned = change(edit.draft);
    check(!types.isPromise(returned), "update cannot wait for its function in a transaction");
    const request = create(v1.UpdateAccountRequestSchema, edit.request(returned));
    const part = this.requireUnchanged(read).#part(read.id);
    check(!part.account, "a transaction can update an account only once");
    const { account, updateMask, setAttributes, removeAttributes } = request;
    Object.assign(part, { account, updateMask, setAttributes, removeAttributes });
    return this;
  }

  /**
   * Other steps can write its items, with no condition except absence. They name it by `id`, or
   * else by NEW_ACCOUNT.
   */
  createAccount(fields: NewAccount): this {
    check(!this.#creates, "a transaction can create only one account");
    check(fields && typeof fields === "object", "the fields of an account must be an object");
    const newAccount = create(v1.NewAccountSchema, creationOf(fields));
    const { id, email, phone, username, external, displayName, attributes, ...more } = fields;
    const { emailVerifiedBy, phoneVerifiedBy, ...rest } = more;
    check(Object.keys(rest).length === 0, `this step has no option ${Object.keys(rest)}`);
    Object.assign(this.#part(id || NEW_ACCOUNT), { name: "", newAccount });
    this.#creates = true;
    return this;
  }

  /** Sends the steps. An error's `metadata.part` counts accounts by their first step. */
  async commit(options: Options = {}): Promise<Returned> {
    this.#refuseIfSent();
    this.#wasSent = true;
    const parts = [...this.#parts.values()];
    for (const part of parts.filter((one) => one.newAccount)) {
      // A new account has no items, and a node refuses conditions for it.
      part.conditions = part.conditions.filter(
        ({ expected }) => expected.case !== "exists" || expected.value,
      );
    }
    // In the form for one account, an error names its field without `parts[0]`.
    const request =
      parts.length === 1 && !this.#creates
        ? { ...parts[0], $typeName: undefined }
        : { parent: this.#client.realm, parts };
    const response = await this.#client.call(v1.ItemService.method.transact, request, options);
    const created = this.#creates ? accountOf(response.account) : undefined;
    const ids = [...this.#parts.keys()].map((id) =>
      created && id === NEW_ACCOUNT ? created.id : id,
    );
    const itemEtags = new Map(ids.map((id, at) => [id, (response.parts[at] ?? response).itemEtag]));
    const counters = this.#inOrderOf(this.#incremented, response.counters);
    const taken = this.#inOrderOf(this.#takenFrom, response.taken.map(itemOf));
    return { itemEtags, counters, taken, created };
  }

  /** A response has its results account by account. `steps` has the account of each step. */
  #inOrderOf<T>(steps: string[], results: T[]): T[] {
    const ids = [...this.#parts.keys()];
    const order = [...steps.entries()].sort(([, a], [, b]) => ids.indexOf(a) - ids.indexOf(b));
    const ordered: T[] = [];
    for (const [at, [step]] of order.entries()) ordered[step] = results[at] as T;
    return ordered;
  }

  /** A second commit would get a new request ID, and could take effect twice. */
  #refuseIfSent(): void {
    check(
      !this.#wasSent,
      "the transaction was sent already; after an unknown outcome, use client.repeat(error)",
    );
  }

  #part(accountId: string): v1.TransactionPart {
    this.#refuseIfSent();
    const name = this.#client.name(accountId);
    const part = this.#parts.get(accountId) ?? create(v1.TransactionPartSchema, { name });
    this.#parts.set(accountId, part);
    return part;
  }

  #require([accountId, collection, key]: At, expected: v1.ItemCondition["expected"]): this {
    const condition = create(v1.ItemConditionSchema, { collection, key: keyOf(key), expected });
    this.#part(accountId).conditions.push(condition);
    return this;
  }

  #write(at: At, change: Change, terms: Terms, session?: Omit<PutTerms, "ifAbsent">): this {
    const { etag, ttlMs, expireTime, ...rest } = optionsOf(terms);
    // A misspelled condition or bound would be none.
    check(Object.keys(rest).length === 0, `this step has no option ${Object.keys(rest)}`);
    const [accountId, collection, key] = at;
    const write = {
      collection,
      key: keyOf(key),
      change,
      ...session,
      ...expiryOf({ ttlMs, expireTime }),
    };
    this.#part(accountId).writes.push(create(v1.ItemWriteSchema, write));
    return etag === undefined ? this : this.requireEtag(...at, etag);
  }
}
