// The tokens of sessions. All libraries treat them alike, so a token works in every language.
//
// A session's key is the hex SHA-256 of its token. A rotated token begins with the session's first
// key and a dot. So the store can find the session of any earlier token, and end it if one is
// reused.

import { createHash, randomBytes } from "node:crypto";
import { types } from "node:util";
import { Secret } from "./secrets.js";

const TOKEN_BYTES = 32;
const ROTATED = /^([0-9a-f]{64})\./;

/** Any text, or nothing for a missing cookie. */
export type Token = Secret | string | null | undefined;

export function newToken(firstKey?: string): Secret {
  const random = randomBytes(TOKEN_BYTES).toString("base64url");
  return new Secret(firstKey ? `${firstKey}.${random}` : random);
}

export function keyOfToken(token: Token): string {
  return createHash("sha256").update(bytesOf(token)).digest("hex");
}

export function firstKeyOf(token: Token): string {
  return ROTATED.exec(textOf(token))?.[1] ?? keyOfToken(token);
}

export function textOf(token: Token): string {
  return Buffer.from(bytesOf(token)).toString();
}

function bytesOf(token: Token): Uint8Array {
  // A parser of cookies or queries gives whatever a stranger has sent, such as an array.
  const isToken = token instanceof Secret || typeof token === "string" || types.isUint8Array(token);
  return new Secret(isToken ? token : "").bytes();
}
