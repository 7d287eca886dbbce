// Conditions and changes in up to 25 accounts, which take effect together or not at all.

import { isDeepStrictEqual, types } from "node:util";
import { create, type MessageInitShape } from "@bufbuild/protobuf";
import type { Options } from "./calls.js";
import type { Client } from "./client.js";
import { check } from "./config.js";
import { Edit } from "./edit.js";
import * as v1 from "./gen/v1.js";
import { type Account, contentOf, type Expiry, expiryOf, keyOf } from "./values.js";

type Change = MessageInitShape<typeof v1.ItemWriteSchema>["change"];
type Terms = Expiry & { etag?: string };
type At = [accountId: string, collection: string, key: string];

export interface TransactionResult {
  /** The new etag of the written items, by the ID of their account. */
  readonly itemEtags: Map<string, string>;
  /** The sums, in the order of the calls of `increment`. */
  readonly counters: bigint[];
}

/** The steps of a transaction. Those for items mean the same as in `client.items`. */
export class Transaction {
  readonly #parts = new Map<string, v1.TransactionPart>();
  readonly #incremented: string[] = [];
  readonly #client: Client;
  #wasSent = false;

  constructor(client: Client) {
    this.#client = client;
  }

  put(
    accountId: string,
    collection: string,
    key: string,
    value: unknown,
    { ifAbsent, ...terms }: Terms & { ifAbsent?: boolean } = {},
  ): this {
    this.#write([accountId, collection, key], contentOf(value), terms);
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

  /** The transaction fails with COUNTER_OUT_OF_BOUNDS if the sum is beyond a bound. */
  increment(
    accountId: string,
    collection: string,
    key: string,
    delta = 1n,
    { minimum, maximum, ...expiry }: Expiry & { minimum?: bigint; maximum?: bigint } = {},
  ): this {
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

  /** Sends the steps. An error's `metadata.part` counts accounts by their first step. */
  async commit(options: Options = {}): Promise<TransactionResult> {
    this.#refuseIfSent();
    this.#wasSent = true;
    const [ids, parts] = [[...this.#parts.keys()], [...this.#parts.values()]];
    // The response has the sums account by account.
    const order = [...this.#incremented.entries()];
    order.sort(([, a], [, b]) => ids.indexOf(a) - ids.indexOf(b));
    // Release 0.3.0 knows only the form for one account.
    const request =
      parts.length === 1
        ? { ...parts[0], $typeName: undefined }
        : { parent: this.#client.realm, parts };
    const response = await this.#client.call(v1.ItemService.method.transact, request, options);
    const counters: bigint[] = [];
    for (const [at, [step]] of order.entries()) counters[step] = response.counters[at] as bigint;
    const itemEtags = new Map(ids.map((id, at) => [id, (response.parts[at] ?? response).itemEtag]));
    return { itemEtags, counters };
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

  #write(at: At, change: Change, { etag, ttlMs, expireTime, ...rest }: Terms): this {
    // A misspelled condition or bound would be none.
    check(Object.keys(rest).length === 0, `this step has no option ${Object.keys(rest)}`);
    const [accountId, collection, key] = at;
    const write = { collection, key: keyOf(key), change, ...expiryOf({ ttlMs, expireTime }) };
    this.#part(accountId).writes.push(create(v1.ItemWriteSchema, write));
    return etag === undefined ? this : this.requireEtag(...at, etag);
  }
}
