// Credentials with plain JavaScript values. Their secrets are empty, except in a login record.

import { types } from "node:util";
import { create, type Message, type MessageInitShape } from "@bufbuild/protobuf";
import { durationMs } from "@bufbuild/protobuf/wkt";
import { check } from "./config.js";
import * as v1 from "./gen/v1.js";
import { Secret } from "./secrets.js";
import { dateOf, ttlOf } from "./values.js";

export interface Password {
  readonly kind: "password";
  /** With its scheme and salt, such as `$argon2id$…`. */
  readonly hash: Secret;
}

/** The secret of an authenticator app (RFC 6238): its bytes, not their Base32. */
export interface Totp {
  readonly kind: "totp";
  readonly secret: Secret;
  readonly algorithm: v1.TotpAlgorithm;
  readonly digits: number;
  readonly periodMs: number;
}

export interface RecoveryCodes {
  readonly kind: "recoveryCodes";
  readonly codes: readonly { readonly hash: Secret; readonly useTime?: Date }[];
}

/** What the registration of a passkey has returned. */
export interface Passkey extends Readonly<Omit<v1.Passkey, keyof Message>> {
  readonly kind: "passkey";
}

export type Factor = Password | Totp | RecoveryCodes | Passkey;

export const Factor = {
  password(hash: Secret | string): Password {
    return { kind: "password", hash: new Secret(hash) };
  },

  totp(
    secret: Secret | Uint8Array,
    { algorithm = v1.TotpAlgorithm.SHA1, digits = 6, periodMs = 30_000 } = {},
  ): Totp {
    check(typeof secret !== "string", "the secret of an authenticator app must be bytes");
    return { kind: "totp", secret: new Secret(secret), algorithm, digits, periodMs };
  },

  recoveryCodes(hashes: readonly (Secret | string)[]): RecoveryCodes {
    return { kind: "recoveryCodes", codes: hashes.map((one) => ({ hash: new Secret(one) })) };
  },

  passkey(fields: Pick<Passkey, "rawId" | "publicKey"> & Partial<Passkey>): Passkey {
    // WebAuthn libraries have other names, such as `counter`. Their values would be lost.
    for (const name of Object.keys(fields)) {
      check(name === "kind" || name in v1.PasskeySchema.field, `a passkey has no field ${name}`);
    }
    return passkeyOf(create(v1.PasskeySchema, fields));
  },
};

export interface StoredCredential<F = Factor | undefined> {
  readonly id: string;
  readonly etag: string;
  readonly displayName: string;
  readonly createTime: Date | undefined;
  readonly updateTime: Date | undefined;
  readonly lastUseTime: Date | undefined;
  /** Nothing for a kind that is newer than this library. */
  readonly factor: F;
}

export function credentialOf(message: v1.Credential): StoredCredential {
  return {
    id: message.credentialId,
    etag: message.etag,
    displayName: message.displayName,
    createTime: dateOf(message.createTime),
    updateTime: dateOf(message.updateTime),
    lastUseTime: dateOf(message.lastUseTime),
    factor: factorOf(message.value),
  };
}

function passkeyOf({ $typeName, $unknown, ...fields }: v1.Passkey): Passkey {
  // Bytes that were read are views of a whole response, which has the other secrets.
  const own = Object.entries(fields).map(([name, one]) => [
    name,
    types.isUint8Array(one) ? Uint8Array.from(one) : one,
  ]);
  return { kind: "passkey", ...Object.fromEntries(own) };
}

function factorOf({ case: kind, value }: v1.Credential["value"]): Factor | undefined {
  switch (kind) {
    case "passwordHash":
      return Factor.password(value.hash);
    case "totp":
      return Factor.totp(value.secret, {
        ...value,
        periodMs: value.period && durationMs(value.period),
      });
    case "recoveryCodes":
      return {
        kind,
        codes: value.codes.map((one) => ({
          hash: new Secret(one.hash),
          useTime: dateOf(one.useTime),
        })),
      };
    case "passkey":
      return passkeyOf(value);
    default:
      return undefined;
  }
}

export function fieldOf(factor: Factor): MessageInitShape<typeof v1.CredentialSchema>["value"] {
  switch (factor.kind) {
    case "password":
      return { case: "passwordHash", value: { hash: factor.hash.text() } };
    case "totp":
      return {
        case: "totp",
        value: { ...factor, secret: factor.secret.bytes(), period: ttlOf(factor.periodMs) },
      };
    case "recoveryCodes":
      return {
        case: "recoveryCodes",
        value: { codes: factor.codes.map((one) => ({ hash: one.hash.text() })) },
      };
    case "passkey":
      return { case: "passkey", value: factor };
    default:
      throw new TypeError(
        "a factor must come from Factor.password, totp, recoveryCodes or passkey",
      );
  }
}
