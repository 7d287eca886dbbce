// The typed calls that manage credentials.

import type { Caller } from "./caller.js";
import { Call, type Options } from "./calls.js";
import type { Client } from "./client.js";
import { check } from "./config.js";
import { credentialOf, Factor, fieldOf, type StoredCredential } from "./factors.js";
import * as v1 from "./gen/v1.js";
import type { LoginRecord } from "./records.js";
import { againAfter, type RoundOptions } from "./rounds.js";
import type { Secret } from "./secrets.js";

const { method } = v1.CredentialService;

export interface Keep {
  /** From `await sessions.required(token)`, for a person who changes their own account. */
  keep?: v1.KeptSession;
}

interface AddOptions extends Options, Keep {
  displayName?: string;
  /** Ends the account's sessions except `keep`, as when a person enrolls TOTP. */
  endSessions?: boolean;
}

/** Holdfast stores credentials. The application hashes passwords and checks them. */
export class Credentials {
  readonly #client: Client;
  readonly #caller: Caller;

  constructor(client: Client, caller: Caller) {
    this.#client = client;
    this.#caller = caller;
  }

  /** Returns the ID of the new credential. */
  async add(
    id: string,
    factor: Factor,
    { displayName, keep, endSessions, ...options }: AddOptions = {},
  ): Promise<string> {
    const credential = { displayName, value: fieldOf(factor) };
    const request = { name: this.#client.name(id), credential, keptSession: keep, endSessions };
    // The ID is that of the request. A late retry has no credential if it was revoked since.
    const call = new Call(method.addCredential, request, options, this.#client.config);
    const added = (await this.#caller.unary(call)) as v1.AddCredentialResponse;
    return added.credential?.credentialId ?? (call.request as v1.AddCredentialRequest).requestId;
  }

  /** Replaces a credential unless it has changed. */
  async replace(
    id: string,
    old: StoredCredential,
    factor: Factor,
    { keep, ...options }: Options & Keep = {},
  ): Promise<void> {
    const { id: credentialId, etag, displayName } = old;
    const credential = { displayName, value: fieldOf(factor) };
    const request = { name: this.#client.name(id), credentialId, etag, credential };
    await this.#client.call(method.replaceCredential, { ...request, keptSession: keep }, options);
  }

  /**
   * Stores another hash of the record's password, unless that has changed. It ends no session and
   * no code. Record the login first, because this changes the etag.
   */
  async rehash(record: LoginRecord, hash: Secret | string, options: Options = {}): Promise<void> {
    check(record.password, "the login record has no password");
    const { id: credentialId, etag, displayName } = record.password;
    const request = {
      name: this.#client.name(record.accountId),
      credentialId,
      etag,
      credential: { displayName, value: fieldOf(Factor.password(hash)) },
      samePassword: true,
    };
    await this.#client.call(method.replaceCredential, request, options);
  }

  async rename(
    id: string,
    credentialId: string,
    displayName: string,
    options: Options = {},
  ): Promise<void> {
    const request = { name: this.#client.name(id), credentialId, credential: { displayName } };
    await this.#client.call(method.replaceCredential, request, options);
  }

  async revoke(
    id: string,
    credentialId: string,
    { keep, ...options }: Options & Keep = {},
  ): Promise<void> {
    const request = { name: this.#client.name(id), credentialId, keptSession: keep };
    await this.#client.call(method.revokeCredential, request, options);
  }

  /** The credentials without their secrets, oldest first. */
  async list(id: string, options: Options = {}): Promise<StoredCredential[]> {
    const request = { name: this.#client.name(id) };
    const { credentials } = await this.#client.call(method.listCredentials, request, options);
    return credentials.map(credentialOf);
  }

  /** Adds the hash of a password, or replaces the one that the account has. Its sessions end. */
  async setPassword(
    id: string,
    hash: Secret | string,
    { context, signal, keep }: RoundOptions & Keep = {},
  ): Promise<void> {
    const conflicts = ["CREDENTIAL_EXISTS", "CREDENTIAL_NOT_FOUND"];
    const again = againAfter(conflicts, this.#client.config, signal);
    const password = Factor.password(hash);
    for (;;) {
      const old = (await this.list(id, { signal })).find((one) => one.factor?.kind === "password");
      try {
        if (old) await this.replace(id, { ...old, etag: "" }, password, { context, signal, keep });
        else await this.add(id, password, { context, signal, keep, endSessions: true });
        return;
      } catch (error) {
        await again(error);
      }
    }
  }
}
