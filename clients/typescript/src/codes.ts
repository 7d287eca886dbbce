// The typed calls for codes, which verify an identifier, log a person in or reset a password.

import type { Options } from "./calls.js";
import type { Client } from "./client.js";
import * as v1 from "./gen/v1.js";
import { Secret } from "./secrets.js";
import { type Account, accountOf, dateOf, referenceTo, ttlOf } from "./values.js";

const { createVerificationCode, redeemVerificationCode } = v1.IdentifierService.method;
const METHODS = new Map([
  [v1.IdentifierKind.EMAIL, "email_link"],
  [v1.IdentifierKind.PHONE, "sms_link"],
]);

export interface Code {
  readonly value: Secret;
  readonly expireTime: Date | undefined;
  /** Where to send it: the identifier as it is stored, or the new one that the code adds. */
  readonly recipient: string;
}

export interface CodeOptions extends Options {
  /** With NEW_IDENTIFIER: the identifier that the new one replaces. */
  replacing?: string;
  /** By default a day. */
  ttlMs?: number;
  /** The method of the verification, in place of `email_link`, `sms_link` or `link`. */
  sentBy?: string;
}

export class Codes {
  readonly #client: Client;

  constructor(client: Client) {
    this.#client = client;
  }

  /**
   * Creates a code to send to its `recipient`. Another spelling of the account's address may be
   * another mailbox, and fails with IDENTIFIER_SPELLING_DIFFERS.
   */
  async create(
    id: string,
    purpose: v1.CodePurpose,
    identifier: string,
    { replacing, ttlMs, sentBy, ...options }: CodeOptions = {},
  ): Promise<Code> {
    const reference = referenceTo(identifier);
    const request = {
      name: this.#client.name(id),
      purpose,
      identifier: reference,
      replacedIdentifier: replacing === undefined ? undefined : referenceTo(replacing),
      method: sentBy ?? METHODS.get(reference.kind) ?? "link",
      ttl: ttlOf(ttlMs),
    };
    const made = await this.#client.call(createVerificationCode, request, options);
    return {
      value: new Secret(made.code),
      expireTime: dateOf(made.expireTime),
      recipient: made.recipient,
    };
  }

  /**
   * Uses the code up, verifies its identifier and carries out its purpose, in one change. For a
   * magic link, use `logins.redeem`.
   */
  async redeem(
    id: string,
    purpose: v1.CodePurpose,
    code: Secret | string,
    { passwordHash: hash, ...options }: Options & { passwordHash?: Secret | string } = {},
  ): Promise<Account> {
    const request = {
      name: this.#client.name(id),
      purpose,
      code: new Secret(code).text(),
      passwordHash: hash === undefined ? undefined : { hash: new Secret(hash).text() },
    };
    return accountOf((await this.#client.call(redeemVerificationCode, request, options)).account);
  }
}
