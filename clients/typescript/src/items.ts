// The typed calls for items.

import { isDeepStrictEqual } from "node:util";
import type { Options } from "./calls.js";
import type { Client } from "./client.js";
import { check } from "./config.js";
import { absent, absentOrMalformed, invalid } from "./errors.js";
import * as v1 from "./gen/v1.js";
import { JsonText, parse } from "./json.js";
import { againAfter, type RoundOptions } from "./rounds.js";
import type { PutTerms } from "./transaction.js";
import {
  contentOf,
  counterOptionsOf,
  type Expiry,
  expiryOf,
  type Item,
  itemOf,
  keyOf,
  type OwnedItem,
  optionsOf,
  ttlOf,
} from "./values.js";

const { method } = v1.ItemService;

/** Stands for the account that has a unique key, except in `put`, `clear` and transactions. */
export const ANY_ACCOUNT = "-";
/** Takes the place of the account in all calls, if the collection belongs to the realm. */
export const NO_ACCOUNT = "-";

const KEY_BYTES_MAX = 512;

/** Which items a list has, and in which order. Keys are compared as UTF-8. */
export interface Listing {
  prefix?: string;
  /** Only this key and greater ones, in either order. */
  startKey?: string;
  /** Only keys that are less than this one, in either order. */
  endKey?: string;
  descending?: boolean;
  /** For a list with `-` as both its account and its collection. */
  includeRealmItems?: boolean;
  pageSize?: number;
}

type Conditional = Options & { etag?: string };

/** The items of accounts and the realm. With an `etag`, a change needs an item that has it. */
export class Items {
  readonly #client: Client;

  constructor(client: Client) {
    this.#client = client;
  }

  async get(
    accountId: string,
    collection: string,
    key: string,
    options: Options = {},
  ): Promise<Item | undefined> {
    const request = { name: this.#client.name(accountId, collection, key) };
    const found = await this.#client
      .call(method.getItem, request, options)
      .catch(noItem(accountId, key));
    return found?.item && itemOf(found.item);
  }

  /**
   * Stores a Uint8Array or an ArrayBuffer as it is, and any other value as JSON. Returns the new
   * etag. A value that JSON cannot keep is refused. The item expires as this call or the collection
   * says, whatever expiry it had before.
   */
  async put(
    accountId: string,
    collection: string,
    key: string,
    value: unknown,
    given: Conditional & Expiry & PutTerms = {},
  ): Promise<string> {
    const { ttlMs, expireTime, etag, ifAbsent, sessionStamp, secondFactorWaiver, ...options } =
      optionsOf(given);
    const write = this.#client.transaction();
    write.put(accountId, collection, key, value, {
      ttlMs,
      expireTime,
      etag,
      ifAbsent,
      sessionStamp,
      secondFactorWaiver,
    });
    return (await write.commit(options)).itemEtags.get(accountId) ?? "";
  }

  /**
   * Changes the value, and keeps the expiry unless one is given. Returns the new etag, or nothing if
   * the item is gone. So a late save does not bring back a session.
   */
  async replace(
    accountId: string,
    collection: string,
    key: string,
    value: unknown,
    given: Conditional & Expiry = {},
  ): Promise<string | undefined> {
    const { ttlMs, expireTime, etag, ...options } = optionsOf(given);
    const name = this.#client.name(accountId, collection, key);
    const expiry = expiryOf({ ttlMs, expireTime });
    const request = { name, value: contentOf(value), etag: checked(etag), ...expiry };
    return (
      await this.#client.call(method.updateItem, request, options).catch(noItem(accountId, key))
    )?.etag;
  }

  /** Lets the item expire `ttlMs` from now. Returns the new etag, or nothing if it is gone. */
  async touch(
    accountId: string,
    collection: string,
    key: string,
    ttlMs: number,
    { etag, ...options }: Conditional = {},
  ): Promise<string | undefined> {
    const name = this.#client.name(accountId, collection, key);
    const request = { name, ttl: ttlOf(ttlMs), etag: checked(etag) };
    return (
      await this.#client.call(method.updateItem, request, options).catch(noItem(accountId, key))
    )?.etag;
  }

  /** Keeps the item from expiring. Returns the new etag, or nothing if it is gone. */
  async removeExpiry(
    accountId: string,
    collection: string,
    key: string,
    { etag, ...options }: Conditional = {},
  ): Promise<string | undefined> {
    const name = this.#client.name(accountId, collection, key);
    const request = { name, removeExpiry: true, etag: checked(etag) };
    return (
      await this.#client.call(method.updateItem, request, options).catch(noItem(accountId, key))
    )?.etag;
  }

  /**
   * Stores what `edit` returns for the item's value, and keeps the expiry. Returns nothing if the
   * item is gone. If another caller was first, this begins again, until the client's timeout. So
   * `edit` may run several times.
   */
  async update<T = unknown>(
    accountId: string,
    collection: string,
    key: string,
    edit: (value: T) => T | Promise<T>,
    { context, signal }: RoundOptions = {},
  ): Promise<Item | undefined> {
    const again = againAfter(["ETAG_MISMATCH", "ITEM_NOT_FOUND"], this.#client.config, signal);
    for (;;) {
      const read = await this.get(accountId, collection, key, { signal });
      if (!read) return undefined;
      const value = await edit(read.value as T);
      check(
        value !== undefined && !isByChance(read, value),
        "the function of items.update must return the whole new value: " +
          "its changed argument, or else a copy of the same type",
      );
      // A unique key may have moved to another account, and have the same etag there.
      const name = this.#client.name(read.accountId ?? accountId, collection, key);
      const request = { name, value: contentOf(value), etag: read.etag };
      const stored = await this.#client
        .call(method.updateItem, request, { context, signal })
        .catch(again);
      if (stored) return itemOf({ ...request, ...stored });
    }
  }

  /** Deletes an item if it exists. */
  async delete(
    accountId: string,
    collection: string,
    key: string,
    { etag, ...options }: Conditional = {},
  ): Promise<void> {
    if (accountId !== ANY_ACCOUNT) {
      await this.#client.transaction().delete(accountId, collection, key, { etag }).commit(options);
      return;
    }
    const request = { name: this.#client.name(accountId, collection, key), etag: checked(etag) };
    const deletion = this.#client.call(method.deleteItem, request, options);
    await (etag ? deletion : deletion.catch(noItem(accountId, key)));
  }

  /** Deletes all items that the account or the realm has in a collection, at once. */
  async clear(accountId: string, collection: string, options: Options = {}): Promise<void> {
    const request = { name: this.#client.name(accountId, collection) };
    await this.#client.call(method.deleteCollection, request, options);
  }

  /** Reads and deletes an item, so that only one caller gets it. */
  async take(
    accountId: string,
    collection: string,
    key: string,
    options: Options = {},
  ): Promise<Item | undefined> {
    const request = { name: this.#client.name(accountId, collection, key) };
    const found = await this.#client
      .call(method.takeItem, request, options)
      .catch(noItem(accountId, key));
    return found?.item && itemOf(found.item);
  }

  /**
   * Adds to a counter, and returns its new value. Only a new counter gets the expiry. A sum beyond
   * a bound fails with COUNTER_OUT_OF_BOUNDS.
   */
  async increment(
    accountId: string,
    collection: string,
    key: string,
    delta = 1n,
    given: Options & Expiry & { minimum?: bigint; maximum?: bigint } = {},
  ): Promise<bigint> {
    const { ttlMs, expireTime, minimum, maximum, ...options } = counterOptionsOf(given);
    const isBounded = minimum !== undefined || maximum !== undefined;
    const request = {
      name: this.#client.name(accountId, collection, key),
      ...(isBounded ? { increment: { delta, minimum, maximum } } : { delta }),
      ...expiryOf({ ttlMs, expireTime }),
    };
    return (await this.#client.call(method.incrementItem, request, options)).value;
  }

  async *list(
    accountId: string,
    collection: string,
    {
      prefix,
      startKey,
      endKey,
      descending,
      includeRealmItems,
      pageSize,
      ...options
    }: Options & Listing = {},
  ): AsyncGenerator<Item> {
    const request = {
      parent: this.#client.name(accountId, collection),
      prefix: keyOf(prefix),
      startKey: keyOf(startKey),
      endKey: keyOf(endKey),
      descending,
      includeRealmItems,
      pageSize,
    };
    for await (const page of this.#client.pages(method.listItems, request, options)) {
      yield* page.items.map(itemOf);
    }
  }

  /**
   * Finds an item in a collection with unique keys. A malformed key finds nothing. So does the key
   * of a banned or deleted account, except with `includeInactive`.
   */
  async lookup(
    collection: string,
    key: string,
    { includeInactive, ...options }: Options & { includeInactive?: boolean } = {},
  ): Promise<OwnedItem | undefined> {
    const request = { parent: this.#client.realm, collection, key: keyOf(key), includeInactive };
    return this.#client
      .call(method.lookupItem, request, options)
      .then(owned, absentOrMalformed("key"));
  }

  /** Like `take`, in a collection with unique keys. */
  async takeByKey(
    collection: string,
    key: string,
    options: Options = {},
  ): Promise<OwnedItem | undefined> {
    const request = { name: this.#client.name(ANY_ACCOUNT, collection, key) };
    return this.#client
      .call(method.takeItem, request, options)
      .then(owned, noItem(ANY_ACCOUNT, key));
  }
}

/** Like `absent`. A key without an account may come from a link, and so be empty or overlong. */
function noItem(accountId: string, key: unknown): (error: unknown) => undefined {
  if (accountId !== ANY_ACCOUNT || key === undefined || key === null) return absent;
  const bytes = Buffer.byteLength(keyOf(key));
  return bytes === 0 || bytes > KEY_BYTES_MAX ? absentOrMalformed("name") : absent;
}

const isContainer = (value: unknown): value is object =>
  typeof value === "object" && value !== null;

/** `(it) => (it.tags = [])` would put one part in place of the whole value. */
function isByChance({ value: given, json }: Item, returned: unknown): boolean {
  if (!isContainer(given) || returned === given) return false;
  if (!isContainer(returned)) return true;
  if (json === undefined) return false;
  const isAlike = returned instanceof JsonText || Array.isArray(returned) === Array.isArray(given);
  return !isAlike || !isDeepStrictEqual(given, parse(json)) || contains(given, returned);
}

function contains(whole: unknown, part: object): boolean {
  if (!isContainer(whole)) return false;
  return Object.values(whole).some((one) => one === part || contains(one, part));
}

function checked(etag: string | undefined): string | undefined {
  // A node would take it for no condition.
  if (etag !== undefined && !etag) throw invalid("etag", "must not be empty");
  return etag;
}

function owned({ accountId, accountState, item }: v1.LookupItemResponse | v1.TakeItemResponse) {
  const isActive = accountState === v1.AccountState.ACTIVE;
  return item && { accountId, accountState, isActive, item: itemOf(item) };
}
