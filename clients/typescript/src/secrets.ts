// Keeps password hashes, codes and the values of items out of logs.

import { inspect, types } from "node:util";
import type { DescField, DescMessage, Message } from "@bufbuild/protobuf";
import { check } from "./config.js";
import { WITH_SECRETS } from "./gen/secrets.js";

/** A value that prints as `<secret>`, also in JSON. Only `text()` and `bytes()` show it. */
export class Secret {
  readonly #value: Uint8Array;

  constructor(value: Secret | string | Uint8Array) {
    const given = value instanceof Secret ? value.#value : value;
    const isText = typeof given === "string";
    check(isText || types.isUint8Array(given), "a secret must be a string or a Uint8Array");
    this.#value = isText ? new TextEncoder().encode(given) : Uint8Array.from(given);
  }

  get isEmpty(): boolean {
    return this.#value.length === 0;
  }

  text(): string {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(this.#value);
  }

  bytes(): Uint8Array {
    return this.#value.slice();
  }

  toString(): string {
    return "<secret>";
  }

  toJSON(): string {
    return this.toString();
  }

  [inspect.custom](): string {
    return this.toString();
  }
}

/**
 * A replacer for logs: `JSON.stringify(value, hideSecrets)` writes a `bigint` as a string. It also
 * hides the secrets in messages that the application has built or copied.
 */
export function hideSecrets(_key: string, value: unknown): unknown {
  if (typeof value === "bigint") return String(value);
  if (typeof value !== "object" || value === null) return value;
  return WITH_SECRETS.has((value as Message).$typeName) ? "<secret>" : value;
}

/** The `toJSON` of a value that JSON must not show. No item can store such a value. */
export function hiddenJson(): string {
  return "<secret>";
}

export function hideInJson<T extends object>(value: T): T {
  return Object.defineProperty(value, "toJSON", { value: hiddenJson });
}

function hasSecrets(type: DescMessage | undefined, around: DescMessage[]): boolean {
  if (!type || around.includes(type)) return false;
  if (WITH_SECRETS.has(type.typeName)) return true;
  return type.fields.some((field) => hasSecrets(field.message, [...around, type]));
}

const leadingToSecrets = new WeakMap<DescMessage, DescField[]>();

function shown(this: Message): string {
  return `<${this.$typeName}, which may have secrets>`;
}

/** Makes `console.log` and JSON leave out the parts of a message that may have secrets. */
export function hideIn(type: DescMessage, message: Message): Message {
  if (WITH_SECRETS.has(type.typeName)) {
    hideInJson(Object.defineProperty(message, inspect.custom, { value: shown }));
  }
  const fields =
    leadingToSecrets.get(type) ?? type.fields.filter((one) => hasSecrets(one.message, []));
  leadingToSecrets.set(type, fields);
  for (const field of fields) {
    let value = Reflect.get(message, (field.oneof ?? field).localName);
    if (field.oneof) value = value.case === field.localName && value.value;
    if (!value || !field.message) continue;
    const parts = field.fieldKind === "message" ? [value] : Object.values(value);
    for (const part of parts) hideIn(field.message, part);
  }
  return message;
}
