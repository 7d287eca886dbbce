// The short forms for items.

import type { MessageInitShape } from "@bufbuild/protobuf";
import type { Options } from "./calls.js";
import type { Client } from "./client.js";
import { absent } from "./errors.js";
import type { Gather } from "./gather.js";
import * as v1 from "./gen/v1.js";
import { contentOf, type Item, itemOf, ttlOf } from "./values.js";

const { method } = v1.ItemService;

type Conditional = Options & { etag?: string; ifAbsent?: boolean };

/** The items under accounts. Concurrent gets, puts and deletes share batches. */
export class Items {
  readonly #client: Client;
  readonly #gather: Gather;

  constructor(client: Client, gather: Gather) {
    this.#client = client;
    this.#gather = gather;
  }

  async get(
    accountId: string,
    collection: string,
    key: string,
    options: Options = {},
  ): Promise<Item | undefined> {
    const request = { name: this.#client.name(accountId, collection, key) };
    const found = await this.#gather.send(method.getItem, request, options).catch(absent);
    return found?.item && itemOf(found.item);
  }

  /**
   * Stores a Uint8Array or an ArrayBuffer as it is, and any other value as JSON. Returns the new
   * etag. A value that JSON cannot keep is refused. The item expires as `ttlMs` or the collection
   * says, whatever expiry it had before.
   */
  async put(
    accountId: string,
    collection: string,
    key: string,
    value: unknown,
    { ttlMs, ...options }: Conditional & { ttlMs?: number } = {},
  ): Promise<string> {
    const change = contentOf(value);
    return this.#write(accountId, { collection, key, change, ttl: ttlOf(ttlMs) }, options);
  }

  /** Deletes an item if it exists. */
  async delete(
    accountId: string,
    collection: string,
    key: string,
    options: Options & { etag?: string } = {},
  ): Promise<void> {
    await this.#write(
      accountId,
      { collection, key, change: { case: "delete", value: true } },
      options,
    );
  }

  /** Reads and deletes an item, so that only one caller gets it. */
  async take(
    accountId: string,
    collection: string,
    key: string,
    options: Options = {},
  ): Promise<Item | undefined> {
    const request = { name: this.#client.name(accountId, collection, key) };
    const found = await this.#client.call(method.takeItem, request, options).catch(absent);
    return found?.item && itemOf(found.item);
  }

  /** Adds to a counter, and returns its new value. */
  async increment(
    accountId: string,
    collection: string,
    key: string,
    delta = 1n,
    { ttlMs, ...options }: Options & { ttlMs?: number } = {},
  ): Promise<bigint> {
    const request = {
      name: this.#client.name(accountId, collection, key),
      delta,
      ttl: ttlOf(ttlMs),
    };
    return (await this.#client.call(method.incrementItem, request, options)).value;
  }

  async *list(
    accountId: string,
    collection: string,
    { prefix, pageSize, ...options }: Options & { prefix?: string; pageSize?: number } = {},
  ): AsyncGenerator<Item> {
    const request = { parent: this.#client.name(accountId, collection), prefix, pageSize };
    for await (const page of this.#client.pages(method.listItems, request, options)) {
      yield* page.items.map(itemOf);
    }
  }

  /** Only transactions have a method for batches. */
  async #write(
    accountId: string,
    write: MessageInitShape<typeof v1.ItemWriteSchema>,
    { etag, ifAbsent, ...options }: Conditional,
  ): Promise<string> {
    const { collection, key } = write;
    const conditions = [
      ...(etag === undefined ? [] : [{ case: "etag", value: etag } as const]),
      ...(ifAbsent ? [{ case: "exists", value: false } as const] : []),
    ].map((expected) => ({ collection, key, expected }));
    const request = { name: this.#client.name(accountId), conditions, writes: [write] };
    return (await this.#gather.send(method.transact, request, options)).itemEtag ?? "";
  }
}
