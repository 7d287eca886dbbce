// Accounts and items with plain JavaScript values.

import { inspect, isDeepStrictEqual } from "node:util";
import type { MessageInitShape } from "@bufbuild/protobuf";
import { timestampDate, timestampFromDate } from "@bufbuild/protobuf/wkt";
import { check } from "./config.js";
import * as v1 from "./gen/v1.js";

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
  readonly key: string;
  /** Bytes, or what its JSON text means. */
  readonly value: unknown;
  readonly etag: string;
  readonly expireTime: Date | undefined;
}

const CHANGEABLE = {
  displayName: "display_name",
  locale: "locale",
  timeZone: "time_zone",
  labels: "labels",
} as const;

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
  if (value instanceof Uint8Array) return { case: "bytesValue", value };
  if (value instanceof Date) return { case: "timestampValue", value: timestampFromDate(value) };
  check(
    Array.isArray(value) && value.every((one) => typeof one === "string"),
    `the attribute "${name}" must be a string, bigint, number, boolean, Uint8Array, Date or string[]`,
  );
  return { case: "stringListValue", value: { values: value } };
}

export function attributesOf(values: [string, Value][]): Record<string, Attribute> {
  return Object.fromEntries(values.map(([name, one]) => [name, { value: attribute(name, one) }]));
}

export function accountOf(message: v1.Account | undefined): Account {
  check(message, "the response has no account");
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
  Object.defineProperty(account, "message", { enumerable: false });
  // So that `account.email = …` throws, because `accounts.update` would not store it.
  return Object.preventExtensions(account);
}

export function itemOf({ name, value, etag, expireTime }: v1.Item): Item {
  const item = {
    key: name.split("/").slice(7).join("/"),
    value:
      value.case === "json" ? JSON.parse(value.value) : value.value && Uint8Array.from(value.value),
    etag,
    expireTime: expireTime && timestampDate(expireTime),
  };
  // Keys and values may be tokens, and so must stay out of `console.log`.
  return Object.defineProperty(item, inspect.custom, { value: () => `Item { etag: '${etag}' }` });
}

/** The request that stores what was changed since the account was read, if anything was. */
export function difference(
  changed: Account,
): MessageInitShape<typeof v1.UpdateAccountRequestSchema> | undefined {
  const read = accountOf(changed.message);
  const fields = (Object.keys(CHANGEABLE) as (keyof typeof CHANGEABLE)[]).filter(
    (field) => !isDeepStrictEqual(changed[field], read[field]),
  );
  const set = Object.entries(changed.attributes).filter(
    ([name, value]) => !isDeepStrictEqual(value, read.attributes[name]),
  );
  const removed = Object.keys(read.attributes).filter(
    (name) => changed.attributes[name] === undefined,
  );
  if (fields.length + set.length + removed.length === 0) return undefined;
  return {
    account: { name: read.message.name, ...Object.fromEntries(fields.map((f) => [f, changed[f]])) },
    updateMask: { paths: fields.map((field) => CHANGEABLE[field]) },
    setAttributes: attributesOf(set.filter(([name]) => !removed.includes(name))),
    removeAttributes: removed,
    etag: read.etag,
  };
}
