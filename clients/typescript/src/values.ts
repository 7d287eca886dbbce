// Accounts and items with plain JavaScript values.

import { isUtf8 } from "node:buffer";
import { inspect, types } from "node:util";
import type { MessageInitShape } from "@bufbuild/protobuf";
import {
  durationFromMs,
  type Timestamp,
  timestampDate,
  timestampFromDate,
} from "@bufbuild/protobuf/wkt";
import { check } from "./config.js";
import * as v1 from "./gen/v1.js";
import { isPlain, parse, stringify } from "./json.js";
import { hideInJson, Secret } from "./secrets.js";

/** The value of an attribute. A `bigint` is a 64-bit integer, and a `number` is a double. */
export type Value = string | bigint | number | boolean | Uint8Array | Date | string[];

/** An account. `accounts.update` stores changes of the fields that are not read-only. */
export interface Account {
  readonly id: string;
  readonly etag: string;
  /** Whether the person may log in. Suspended and deleted accounts are found too. */
  readonly isActive: boolean;
  /** All that the node has sent, such as the identifiers and the restrictions. */
  readonly message: v1.Account;
  displayName: string;
  locale: string;
  timeZone: string;
  labels: Record<string, string>;
  attributes: Record<string, Value>;
}

export interface Item {
  /** Each item that a call returns has this and `collection`. */
  readonly accountId?: string;
  readonly collection?: string;
  readonly key: string;
  /** Bytes, or what its JSON text means. An integer that no `number` can hold is a `bigint`. */
  readonly value: unknown;
  /** The JSON text as it was stored, unless the value is bytes. */
  readonly json?: string;
  readonly etag: string;
  readonly expireTime: Date | undefined;
}

/** An item that was found by its unique key, and its account at the same moment. */
export interface OwnedItem {
  readonly accountId: string;
  readonly accountState: v1.AccountState;
  /** False during a lockout, and for what only `includeInactive` finds. */
  readonly isActive: boolean;
  /** JSON shows it as `<secret>`, because a unique key is often a token. */
  readonly item: Item;
}

/** When an item expires: after a time from now, or at a time. */
export interface Expiry {
  ttlMs?: number;
  expireTime?: Date;
}

type Attribute = MessageInitShape<typeof v1.AttributeSchema>;

function plain({ value }: v1.Attribute): Value | undefined {
  if (value.case === "timestampValue") return timestampDate(value.value);
  if (value.case === "stringListValue") return [...value.value.values];
  return value.case === "bytesValue" ? Uint8Array.from(value.value) : value.value;
}

function attribute(name: string, value: Value): Attribute["value"] {
  if (typeof value === "string") return { case: "stringValue", value };
  if (typeof value === "bigint") return { case: "int64Value", value };
  if (typeof value === "number") return { case: "doubleValue", value };
  if (typeof value === "boolean") return { case: "boolValue", value };
  if (types.isUint8Array(value)) return { case: "bytesValue", value };
  if (types.isDate(value)) return { case: "timestampValue", value: timestampFromDate(value) };
  check(
    Array.isArray(value) && [...value].every((one) => typeof one === "string"),
    `the attribute "${name}" must be a string, bigint, number, boolean, Uint8Array, Date or string[]`,
  );
  return { case: "stringListValue", value: { values: value } };
}

export function attributesOf(values: Record<string, Value>): Record<string, Attribute> {
  check(isPlain(values), "the attributes must be a plain object");
  return Object.fromEntries(
    Object.entries(values).map(([name, one]) => [name, { value: attribute(name, one) }]),
  );
}

export function accountOf(message: v1.Account | undefined): Account {
  check(message, "the response has no account");
  // So that `account.email = …` throws, because nothing would store it.
  return Object.preventExtensions(draftOf(message));
}

export function draftOf(message: v1.Account): Account {
  const { accountId: id, etag, displayName, locale, timeZone } = message;
  // A newer node may have kinds of values that this library does not know.
  const attributes = Object.entries(message.attributes)
    .map(([name, one]) => [name, plain(one)])
    .filter(([, value]) => value !== undefined);
  const account = {
    id,
    etag,
    isActive: message.state === v1.AccountState.ACTIVE,
    displayName,
    locale,
    timeZone,
    labels: { ...message.labels },
    attributes: Object.fromEntries(attributes),
    message,
  };
  // The message would only repeat the rest in `console.log`, and its bigints break JSON.
  return Object.defineProperty(account, "message", { enumerable: false });
}

export function itemOf({
  name,
  value,
  etag,
  expireTime,
}: Pick<v1.Item, "name" | "value" | "etag" | "expireTime">): Item {
  const item = {
    key: name.split("/").slice(7).join("/"),
    value: value.case === "json" ? parse(value.value) : value.value && Uint8Array.from(value.value),
    etag,
    expireTime: dateOf(expireTime),
  };
  if (value.case === "json") Object.defineProperty(item, "json", { value: value.value });
  Object.defineProperty(item, "accountId", { value: name.split("/")[3] });
  Object.defineProperty(item, "collection", { value: name.split("/")[5] });
  // Keys and values may be tokens, and so must stay out of `console.log` and JSON.
  hideInJson(item);
  return Object.defineProperty(item, inspect.custom, { value: () => `Item { etag: '${etag}' }` });
}

export function ttlOf(ms: number | undefined) {
  return ms === undefined ? undefined : durationFromMs(ms);
}

/**
 * The text of an item's key. A template would give many keys the same text, such as `null`,
 * `[object Object]`, or U+FFFD for each byte that is not UTF-8.
 */
export function keyOf(key: unknown): string {
  check(!(key instanceof Secret), "a key must be a string: use the text() of a Secret");
  // A missing cookie finds nothing in `lookup`, and other calls fail.
  if (key === undefined || key === null) return "";
  if (typeof key === "bigint" || Number.isSafeInteger(key)) return String(key);
  if (Buffer.isBuffer(key) && isUtf8(key)) return key.toString();
  check(typeof key === "string", "a key must be a string: write binary data in hex or Base64");
  return key;
}

/** Refuses an expiry in place of the options. A falsy value may come from `ttlMs && { ttlMs }`. */
export function optionsOf<T extends object>(given: T): T {
  const isObject = typeof given === "object" && !types.isDate(given);
  check(isObject || !given, "the options must be an object, such as { ttlMs: 1000 }");
  return given;
}

/** Like `optionsOf`, for a counter. There, a zero is likely meant as a bound. */
export function counterOptionsOf<T extends object>(given: T): T {
  const isNumber = typeof given === "number" || typeof given === "bigint";
  check(!isNumber, "the options must be an object, such as { minimum: 0n }");
  return optionsOf(given);
}

/** How an item holds this value. */
export function contentOf(value: unknown) {
  if (types.isAnyArrayBuffer(value)) return { case: "data", value: new Uint8Array(value) } as const;
  if (types.isUint8Array(value) || types.isDataView(value)) {
    const bytes = new Uint8Array(value.buffer, value.byteOffset, value.byteLength);
    return { case: "data", value: bytes } as const;
  }
  return { case: "json", value: stringify(value) } as const;
}

export function expiryOf({ ttlMs, expireTime }: Expiry) {
  return { ttl: ttlOf(ttlMs), expireTime: expireTime && timestampFromDate(expireTime) };
}

export function dateOf(time: Timestamp | undefined): Date | undefined {
  return time && timestampDate(time);
}

export function idOf(name: string): string {
  return name.slice(name.lastIndexOf("/") + 1);
}

export function referenceTo(value: string, issuer?: string) {
  const { EMAIL, EXTERNAL, PHONE, USERNAME } = v1.IdentifierKind;
  const kind = /[@\uff20]/.test(value) ? EMAIL : /\p{L}/u.test(value) ? USERNAME : PHONE;
  return { kind: issuer === undefined ? kind : EXTERNAL, issuer, value };
}
