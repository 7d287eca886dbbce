// The bearer token of each attempt, from a file or from the application's supplier.

import { readFileSync } from "node:fs";
import { type Call, pause } from "./calls.js";
import { type Config, withoutTokens } from "./config.js";
import { type Code, Failure } from "./errors.js";

const FILE_EVERY_MS = 1000;
/** Nodes take no more. With a much larger header, a call would fail without a reason. */
const TOKEN_BYTES_MAX = 12 << 10;
const JWT = /^[\w-]+\.[\w-]+\.[\w-]*$/;

/** The source of a client's tokens. */
export interface Bearer {
  /** The token for the call's next attempt, or why there is none. */
  token(call: Call): Promise<string | Failure>;
  /** Is told of a token that a node has refused as expired. */
  expired?(token: string | undefined): void;
}

export function bearerOf({ tokenFile, tokenSupplier }: Config): Bearer | undefined {
  if (tokenSupplier) return fromSupplier(tokenSupplier);
  return tokenFile ? fromFile(tokenFile) : undefined;
}

function fromFile(file: string): Bearer {
  let last: { found: string | Failure; at: number } | undefined;
  return {
    async token() {
      const at = performance.now();
      if (!last || at - last.at >= FILE_EVERY_MS) last = { found: read(file), at };
      return last.found;
    },
    expired(token) {
      // Another call may already have found a new token.
      if (token === last?.found) last = undefined;
    },
  };
}

function read(file: string): string | Failure {
  try {
    return checked(readFileSync(file, "utf8"), `the token file ${file}`);
  } catch (error) {
    return missing(`the token file ${file} cannot be read: ${(error as Error).message}`);
  }
}

function fromSupplier(supplier: () => unknown): Bearer {
  return {
    async token(call) {
      let found: string | Failure | undefined;
      const ask = async () => {
        try {
          found = checked(await supplier(), "the result of tokenSupplier");
        } catch (error) {
          // The error may hold the issuer's response, so only its cleaned text is passed on.
          const why = (error as Error | undefined)?.message ?? error;
          const text = typeof why === "string" ? withoutTokens(why) : "its error has no message";
          found = missing(`tokenSupplier has failed: ${text}`);
        }
      };
      await pause(call.leftMs, call.signal, ask());
      const inTime = call.leftMs > 0 ? found : undefined;
      return inTime ?? missing("tokenSupplier has not returned in time", "DEADLINE_EXCEEDED");
    },
  };
}

function checked(given: unknown, source: string): string | Failure {
  if (typeof given !== "string") return missing(`${source} is not a string`);
  // This also drops a byte order mark.
  const text = given.trim();
  if (text.length > TOKEN_BYTES_MAX) {
    return missing(`${source} has more than ${TOKEN_BYTES_MAX} bytes`);
  }
  return JWT.test(text) ? text : missing(`${source} is ${text ? "not a JWT" : "empty"}`);
}

function missing(why: string, code: Code = "UNAUTHENTICATED"): Failure {
  return new Failure(code, why, { neverSent: true });
}
