// The typed calls for accounts.

import type { MessageInitShape } from "@bufbuild/protobuf";
import { timestampFromDate } from "@bufbuild/protobuf/wkt";
import type { Options } from "./calls.js";
import type { Client } from "./client.js";
import { check } from "./config.js";
import type { Keep } from "./credentials.js";
import { Edit } from "./edit.js";
import { absent, absentOrMalformed } from "./errors.js";
import * as v1 from "./gen/v1.js";
import { againAfter, type RoundOptions } from "./rounds.js";
import { type Account, accountOf, attributesOf, referenceTo, ttlOf, type Value } from "./values.js";

const { method } = v1.AccountService;
const { addRestriction, mergeAccounts, removeRestriction, secureAccount } =
  v1.LifecycleService.method;
const { EMAIL, EXTERNAL, PHONE, USERNAME } = v1.IdentifierKind;

type WithIssuer = Options & { issuer?: string };

export interface NewAccount {
  /** Without one, the cluster chooses it. */
  id?: string;
  email?: string;
  /** How the person has proved control of `email`, such as `email_code`. */
  emailVerifiedBy?: string;
  phone?: string;
  /** The same for `phone`. */
  phoneVerifiedBy?: string;
  username?: string;
  /** The identity of a social login. */
  external?: { issuer: string; subject: string };
  displayName?: string;
  attributes?: Record<string, Value>;
}

export interface SecureOptions extends Options {
  /** Identifiers that the account keeps or regains, because they are the owner's. */
  owner?: (string | { issuer: string; subject: string })[];
  /** Collections to empty, besides those of tokens. COLLECTION_UNDECIDED names the candidates. */
  emptyCollections?: string[];
  /** Those of the candidates whose items let nobody in. */
  keepCollections?: string[];
  caseReference?: string;
}

function proofBy(method: string | undefined) {
  return method === undefined ? undefined : { state: v1.VerificationState.VERIFIED, method };
}

function verificationOf(fields: NewAccount, name: "email" | "phone") {
  const method = fields[`${name}VerifiedBy`];
  if (method === undefined) return undefined;
  check(fields[name] !== undefined, `${name}VerifiedBy needs ${name}`);
  return proofBy(method);
}

/** The fields with which a request creates this account. */
export function creationOf(
  fields: NewAccount,
): Pick<MessageInitShape<typeof v1.NewAccountSchema>, "accountId" | "account"> {
  const { id, email, phone, username, external, displayName, attributes } = fields;
  // The compiler allows further fields. These would be taken for stored.
  for (const name of ["locale", "timeZone", "labels"]) {
    check(Reflect.get(fields, name) === undefined, `create cannot store \`${name}\`: use update`);
  }
  const identifiers = [
    { kind: EMAIL, value: email, verification: verificationOf(fields, "email") },
    { kind: PHONE, value: phone, verification: verificationOf(fields, "phone") },
    { kind: USERNAME, value: username },
    { kind: EXTERNAL, issuer: external?.issuer, value: external?.subject },
  ].filter(({ value }) => value !== undefined);
  const account = { identifiers, attributes: attributesOf(attributes ?? {}), displayName };
  return { accountId: id, account };
}

/** The accounts of the client's realm. */
export class Accounts {
  readonly #client: Client;

  constructor(client: Client) {
    this.#client = client;
  }

  async create(fields: NewAccount, options: Options = {}): Promise<Account> {
    const request = { parent: this.#client.realm, ...creationOf(fields) };
    return accountOf((await this.#client.call(method.createAccount, request, options)).account);
  }

  async get(id: string, options: Options = {}): Promise<Account | undefined> {
    const request = { name: this.#client.name(id) };
    const found = await this.#client.call(method.getAccount, request, options).catch(absent);
    return found?.account && accountOf(found.account);
  }

  /**
   * Text is an email if it has an @, a user name if it has a letter, and otherwise a phone number.
   * Returns `undefined` if no account has it, or if it is malformed.
   */
  async lookup(
    value: string | MessageInitShape<typeof v1.IdentifierReferenceSchema>,
    options: Options = {},
  ): Promise<Account | undefined> {
    const identifier = typeof value === "string" ? referenceTo(value) : value;
    const request = { parent: this.#client.realm, identifier };
    const found = await this.#client
      .call(method.lookupAccount, request, options)
      .catch(absentOrMalformed("identifier.value"));
    return found?.account && accountOf(found.account);
  }

  lookupExternal(
    issuer: string,
    subject: string,
    options: Options = {},
  ): Promise<Account | undefined> {
    return this.lookup({ kind: EXTERNAL, issuer, value: subject }, options);
  }

  /**
   * Reads the account, lets `change` alter it in place, and stores the difference. If another
   * caller was first, this begins again, until the client's timeout. So `change` may run several
   * times.
   */
  async update(
    id: string,
    change: (account: Account) => unknown,
    { context, signal }: RoundOptions = {},
  ): Promise<Account> {
    const again = againAfter(["ETAG_MISMATCH"], this.#client.config, signal);
    const name = this.#client.name(id);
    for (;;) {
      const read = await this.#client.call(method.getAccount, { name }, { signal });
      const edit = new Edit(accountOf(read.account));
      const request = edit.request(await change(edit.draft));
      if (!request) return edit.read;
      const stored = await this.#client
        .call(method.updateAccount, request, { context, signal })
        .catch(again);
      if (stored) return accountOf(stored.account);
    }
  }

  /** Deletes an account. It can be restored until it is purged. */
  async delete(
    id: string,
    { etag, ...options }: Options & { etag?: string } = {},
  ): Promise<Account> {
    const request = { name: this.#client.name(id), etag };
    return accountOf((await this.#client.call(method.deleteAccount, request, options)).account);
  }

  async undelete(id: string, options: Options = {}): Promise<Account> {
    const request = { name: this.#client.name(id) };
    return accountOf((await this.#client.call(method.undeleteAccount, request, options)).account);
  }

  /**
   * Suspends an account for `lengthMs`, or until `unrestrict`. Only with `shorten` may that end
   * earlier than the account's restriction with this code.
   */
  async restrict(
    id: string,
    code: string,
    { lengthMs, shorten, ...options }: Options & { lengthMs?: number; shorten?: boolean } = {},
  ): Promise<Account> {
    const value = ttlOf(lengthMs);
    const end = value && ({ case: "duration", value } as const);
    const request = { name: this.#client.name(id), code, end, shorten };
    return accountOf((await this.#client.call(addRestriction, request, options)).account);
  }

  async unrestrict(id: string, code: string, options: Options = {}): Promise<Account> {
    const request = { name: this.#client.name(id), code };
    return accountOf((await this.#client.call(removeRestriction, request, options)).account);
  }

  /**
   * Takes an account back from an intruder who got in after `since`, as one change. It restricts
   * the account with `takeover`, and ends its sessions, codes, credentials, tokens and newer
   * identifiers.
   */
  async secure(id: string, since: Date, given: SecureOptions = {}): Promise<Account> {
    const { owner = [], emptyCollections, keepCollections, caseReference, ...options } = given;
    const request = {
      name: this.#client.name(id),
      sinceTime: timestampFromDate(since),
      ownerIdentifiers: owner.map((one) =>
        typeof one === "string" ? referenceTo(one) : referenceTo(one.subject, one.issuer),
      ),
      emptyCollections,
      keepCollections,
      caseReference,
    };
    return accountOf((await this.#client.call(secureAccount, request, options)).account);
  }

  /**
   * Merges the other account into this one, the survivor. If both have a value for a key, it needs
   * `keepSurvivorValues`, or fails with MERGE_CONFLICT.
   */
  async merge(
    id: string,
    otherId: string,
    { keepSurvivorValues, ...options }: Options & { keepSurvivorValues?: boolean } = {},
  ): Promise<Account> {
    const [name, mergedAccount] = [this.#client.name(id), this.#client.name(otherId)];
    const request = { name, mergedAccount, keepSurvivorValues };
    return accountOf((await this.#client.call(mergeAccounts, request, options)).account);
  }

  /** Adds an unverified identifier. With an `issuer`, it is the subject of a social login. */
  async addIdentifier(
    id: string,
    value: string,
    { issuer, ...options }: WithIssuer = {},
  ): Promise<Account> {
    return this.#changeIdentifier(id, { case: "add", value: referenceTo(value, issuer) }, options);
  }

  /**
   * Replaces an identifier by one of its kind. `verifiedBy` says how the person has proved control
   * of the new one, such as `email_code`. `keep` is as in `removeIdentifier`.
   */
  async replaceIdentifier(
    id: string,
    old: string,
    next: string,
    { issuer, verifiedBy, ...options }: WithIssuer & Keep & { verifiedBy?: string } = {},
  ): Promise<Account> {
    const value = {
      oldIdentifier: referenceTo(old, issuer),
      newIdentifier: { ...referenceTo(next, issuer), verification: proofBy(verifiedBy) },
    };
    return this.#changeIdentifier(id, { case: "replace", value }, options);
  }

  /** Records that the person has proved control of this spelling of an identifier. */
  async verifyIdentifier(
    id: string,
    value: string,
    verifiedBy: string,
    options: Options = {},
  ): Promise<Account> {
    check(typeof verifiedBy === "string", "verifyIdentifier needs a method, such as email_code");
    return this.replaceIdentifier(id, value, value, { ...options, verifiedBy });
  }

  /** Removing a social login ends the account's sessions, except `keep`. */
  async removeIdentifier(
    id: string,
    value: string,
    { issuer, ...options }: WithIssuer & Keep = {},
  ): Promise<Account> {
    const old = referenceTo(value, issuer);
    return this.#changeIdentifier(id, { case: "remove", value: old }, options);
  }

  async #changeIdentifier(
    id: string,
    change: MessageInitShape<typeof v1.IdentifierChangeSchema>["change"],
    { keep, ...options }: Options & Keep,
  ): Promise<Account> {
    const request = { name: this.#client.name(id), changes: [{ change }], keptSession: keep };
    return accountOf((await this.#client.call(method.changeIdentifiers, request, options)).account);
  }

  async *list({
    states,
    pageSize,
    ...options
  }: Options & { states?: v1.AccountState[]; pageSize?: number } = {}): AsyncGenerator<Account> {
    const request = { parent: this.#client.realm, states, pageSize };
    for await (const page of this.#client.pages(method.listAccounts, request, options)) {
      yield* page.accounts.map(accountOf);
    }
  }
}
