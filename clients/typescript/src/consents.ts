// The typed calls for consent to the purposes that a realm declares.

import type { Options } from "./calls.js";
import type { Client } from "./client.js";
import * as v1 from "./gen/v1.js";
import { Secret } from "./secrets.js";
import { dateOf, idOf } from "./values.js";

const { batchGetPurposeKeys, listConsents, recordConsent } = v1.PrivacyService.method;
const { GRANTED, WITHDRAWN } = v1.ConsentDecision;

/** `source` says where the person decided, such as `sign-up form`. */
type WithSource = Options & { source?: string };

export interface ConsentDecision {
  readonly purpose: string;
  readonly granted: boolean;
  readonly time: Date | undefined;
  readonly textVersion: string;
  readonly source: string;
  readonly mergedAccountId: string | undefined;
}

/** A key that exists while the person consents. Store its `id` with the data, never its `key`. */
export interface ConsentKey {
  readonly id: Uint8Array;
  readonly key: Secret;
  readonly decryptOnly: boolean;
}

export class Consents {
  readonly #client: Client;

  constructor(client: Client) {
    this.#client = client;
  }

  /** Records that the person agrees to this version of the text. */
  async grant(
    id: string,
    purpose: string,
    textVersion: string,
    { source, ...options }: WithSource = {},
  ): Promise<void> {
    const name = this.#client.name(id);
    const request = { name, purpose, decision: GRANTED, textVersion, source };
    await this.#client.call(recordConsent, request, options);
  }

  /** Also destroys the account's keys of this purpose, for good. */
  async withdraw(
    id: string,
    purpose: string,
    { source, ...options }: WithSource = {},
  ): Promise<void> {
    const request = { name: this.#client.name(id), purpose, decision: WITHDRAWN, source };
    await this.#client.call(recordConsent, request, options);
  }

  async granted(id: string, options: Options = {}): Promise<Set<string>> {
    const request = { name: this.#client.name(id) };
    return new Set((await this.#client.call(listConsents, request, options)).grantedPurposes);
  }

  /** The last 16 decisions for each purpose, oldest first. */
  async history(id: string, options: Options = {}): Promise<ConsentDecision[]> {
    const request = { name: this.#client.name(id) };
    return (await this.#client.call(listConsents, request, options)).records.map((one) => ({
      purpose: one.purpose,
      granted: one.decision === GRANTED,
      time: dateOf(one.time),
      textVersion: one.textVersion,
      source: one.source,
      mergedAccountId: idOf(one.mergedAccount) || undefined,
    }));
  }

  /** The account's own key, and then those of merged accounts. Empty without consent. */
  async keys(id: string, purpose: string, options: Options = {}): Promise<ConsentKey[]> {
    const request = { parent: this.#client.realm, names: [this.#client.name(id)], purpose };
    return (await this.#client.call(batchGetPurposeKeys, request, options)).keys.map((one) => ({
      id: Uint8Array.from(one.id),
      key: new Secret(one.key),
      decryptOnly: one.decryptOnly,
    }));
  }
}
