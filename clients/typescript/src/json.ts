// The JSON of items. A value is kept exactly, or it is refused.

import { inspect } from "node:util";
import { check } from "./config.js";
import { hiddenJson, Secret } from "./secrets.js";

/** Any double can be written with this many digits, and some languages always use them all. */
const DOUBLE_DIGITS = 17;
const DOUBLE_MIN_NORMAL = 2 ** -1022;
/** A text without such a part has no number that `JSON.parse` would change. */
const MAY_BE_INEXACT = /[\d.]{16}|\d[eE][+-]?\d{3}/;

/**
 * A JSON text that is stored as it is, such as the `json` of an item. In the value of an item, it
 * stands for a fraction that no `number` can hold.
 */
export class JsonText {
  constructor(readonly text: string) {}

  [inspect.custom](): string {
    return "JsonText";
  }
}

/** What the text means. An integer that no `number` can hold is a `bigint`. */
export function parse(text: string): unknown {
  if (!MAY_BE_INEXACT.test(text)) return JSON.parse(text);
  return JSON.parse(text, (_, value, { source: token }) => {
    if (typeof value !== "number" || token === undefined || fitsNumber(token)) return value;
    return isInteger(token) ? BigInt(token) : new JsonText(token);
  });
}

const isInteger = (token: string) => /^-?\d+$/.test(token);

function fitsNumber(token: string): boolean {
  const size = Math.abs(Number(token));
  if (isInteger(token)) return Number.isSafeInteger(size);
  if (String(Number(token)) === token) return true;
  const digits = token.replace(/[eE].*|[-.]/g, "").replace(/^0+|0+$/g, "");
  const isInRange = size >= DOUBLE_MIN_NORMAL && size < Infinity;
  return digits === "" || (digits.length <= DOUBLE_DIGITS && isInRange);
}

/** Like `JSON.stringify`, but it throws where that would store `{}` or `null` for something else. */
export function stringify(given: unknown, around: readonly unknown[] = []): string {
  if (given instanceof JsonText) return given.text;
  check(!(given instanceof Secret), "JSON cannot keep a Secret: store its text() or bytes()");
  if (typeof given === "bigint") return String(given);
  const convert = (given as { toJSON?: unknown } | undefined)?.toJSON;
  check(convert !== hiddenJson, "JSON hides this value: store the fields that you need");
  const value: unknown = typeof convert === "function" ? convert.call(given) : given;
  const kind = kindOf(value);
  check(value !== null || kindOf(given) !== "Date", "JSON cannot keep an invalid Date");
  if (value === null || typeof value === "string" || typeof value === "boolean") {
    return JSON.stringify(value);
  }
  if (typeof value === "number") {
    check(Number.isFinite(value), "JSON has no NaN and no Infinity");
    if (Object.is(value, -0)) return "-0.0";
    // Plain digits would claim a precision that the number lacks, and come back as a bigint.
    return Math.abs(value) > Number.MAX_SAFE_INTEGER ? value.toExponential() : String(value);
  }
  check(!around.includes(given), "JSON cannot keep a value that contains itself");
  const path = [...around, given];
  if (Array.isArray(value)) return `[${Array.from(value, (one) => stringify(one, path))}]`;
  check(kind === "Object", `JSON cannot keep a value of the type ${kind}`);
  const fields = Object.entries(value as object);
  check(fields.length > 0 || isPlain(value), "JSON cannot keep an object without public fields");
  const present = fields.filter(([, one]) => one !== undefined);
  return `{${present.map(([key, one]) => `${JSON.stringify(key)}:${stringify(one, path)}`)}}`;
}

const kindOf = (value: unknown) => Object.prototype.toString.call(value).slice(8, -1);

/** Whether this is an object literal. Under Jest, there are several `Object.prototype`s. */
export function isPlain(value: unknown): value is Record<string, unknown> {
  if (kindOf(value) !== "Object") return false;
  const prototype = Object.getPrototypeOf(value);
  return prototype === null || Object.getPrototypeOf(prototype) === null;
}
