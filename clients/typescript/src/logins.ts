// The typed calls of a login: one reads all that it needs, and one records its result.

import type { Message, MessageInitShape } from "@bufbuild/protobuf";
import type { Options } from "./calls.js";
import type { Client } from "./client.js";
import { check } from "./config.js";
import { absent, absentOrMalformed } from "./errors.js";
import {
  credentialOf,
  type Factor,
  type Passkey,
  type Password,
  type RecoveryCodes,
  type StoredCredential,
  type Totp,
} from "./factors.js";
import * as v1 from "./gen/v1.js";
import {
  type Account,
  accountOf,
  contentOf,
  dateOf,
  type Expiry,
  expiryOf,
  idOf,
  keyOf,
} from "./values.js";

const { completeLogin, getLoginRecord, recordLogin } = v1.CredentialService.method;
const ALL_KINDS = v1.CredentialKindSchema.values.map((one) => one.number).filter(Boolean);

export interface LoginOptions extends Options {
  /** The kinds of credential to read. By default all. */
  only?: v1.CredentialKind[];
  /** Also reads the account, or these fields of it, such as `display_name`. */
  withAccount?: boolean | string[];
}

export interface CompleteLoginOptions extends Options, Expiry {
  /** The password that matched beside another factor. The call fails if it has changed. */
  password?: StoredCredential<Password>;
  /** That of the login record. A collection of sessions needs it. */
  sessionStamp?: string;
}

export interface LastLogins {
  readonly lastSuccess: Date | undefined;
  readonly lastSuccessMethod: string | undefined;
  readonly lastFailure: Date | undefined;
  readonly lastFailureMethod: string | undefined;
  readonly failuresSinceSuccess: number;
}

export interface LoginOutcome {
  readonly state: v1.AccountState;
  /** Let the person in only if this is true. */
  readonly isActive: boolean;
  readonly activity: LastLogins;
}

/** A login whose session is stored. */
export interface CompletedLogin extends LoginOutcome {
  readonly sessionEtag: string;
  readonly sessionExpireTime: Date | undefined;
}

/** An account's state and its credentials with their secrets, as of one moment. */
export interface LoginRecord extends LoginOutcome {
  readonly accountId: string;
  readonly restrictions: string[];
  /** As it is stored. Send codes there, because the typed spelling may be a stranger's mailbox. */
  readonly identifier: string | undefined;
  readonly identifierVerified: boolean;
  readonly mergedInto: string | undefined;
  readonly account: Account | undefined;
  /** Changes whenever the account's sessions end. */
  readonly sessionStamp?: string;
  readonly credentials: StoredCredential[];
  readonly password: StoredCredential<Password> | undefined;
  readonly passkeys: StoredCredential<Passkey>[];
  readonly totps: StoredCredential<Totp>[];
  readonly recoveryCodes: StoredCredential<RecoveryCodes> | undefined;
}

/** What a login has used. The login fails if the credential was replaced since it was read. */
export interface Proof {
  readonly method: string;
  readonly used: MessageInitShape<typeof v1.RecordLoginRequestSchema>["used"];
}

const use = ({ id, etag }: StoredCredential) => ({ credentialId: id, etag });

export const Proof = {
  password(used: StoredCredential<Password>): Proof {
    return { method: "password", used: { case: "password", value: use(used) } };
  },

  /** The step whose code matched: seconds since 1970, divided by the period. */
  totp(used: StoredCredential<Totp>, timeStep: number | bigint): Proof {
    const value = { ...use(used), timeStep: BigInt(timeStep) };
    return { method: "totp", used: { case: "totp", value } };
  },

  recoveryCode(used: StoredCredential<RecoveryCodes>, index: number): Proof {
    // A node would take a missing index for the first code.
    check(Number.isInteger(index) && index >= 0, "a recovery code needs its index");
    const value = { ...use(used), index };
    return { method: "recovery_code", used: { case: "recoveryCode", value } };
  },

  passkey(
    used: StoredCredential<Passkey>,
    signCount: number,
    flags: { userVerified?: boolean; backupState?: boolean } = {},
  ): Proof {
    const value = { ...flags, ...use(used), signCount };
    return { method: "passkey", used: { case: "passkey", value } };
  },
};

type Found = Promise<LoginRecord | undefined>;

/** The calls of a login service. They need the role `login`. */
export class Logins {
  readonly #client: Client;

  constructor(client: Client) {
    this.#client = client;
  }

  /**
   * Finds an email address, a phone number or a user name. Returns `undefined` if no account has
   * it, or if it is malformed.
   */
  find(typed: string, options: LoginOptions = {}): Found {
    return this.#find({ identifier: typed }, options).catch(absentOrMalformed("identifier"));
  }

  async findById(id: string, options: LoginOptions = {}): Found {
    return this.#find({ name: this.#client.name(id) }, options).catch(absent);
  }

  async findByPasskey(rawId: Uint8Array, options: LoginOptions = {}): Found {
    if (rawId.length === 0) return undefined;
    return this.#find({ passkeyRawId: rawId }, options).catch(absentOrMalformed("passkey_raw_id"));
  }

  findExternal(issuer: string, subject: string, options: LoginOptions = {}): Found {
    const who = { identifierKind: v1.IdentifierKind.EXTERNAL, issuer, identifier: subject };
    return this.#find(who, options).catch(absentOrMalformed("identifier"));
  }

  /**
   * Records a login with a proof, or with a method such as `google` that has none. It fails with
   * CREDENTIAL_USED or ETAG_MISMATCH if the proof is spent or outdated.
   */
  async succeeded(id: string, proof: Proof | string, options: Options = {}): Promise<LoginOutcome> {
    const how = typeof proof === "string" ? { method: proof } : proof;
    const request = { ...how, name: this.#client.name(id), result: v1.LoginResult.SUCCESS };
    return outcomeOf(await this.#client.call(recordLogin, request, options));
  }

  /**
   * Records a login like `succeeded`, and stores its session like `items.put`, as one change. It
   * fails with STATE_FORBIDS unless the account is active.
   */
  async complete(
    id: string,
    proof: Proof | string,
    collection: string,
    key: string,
    value: unknown,
    { password, sessionStamp, ttlMs, expireTime, ...options }: CompleteLoginOptions = {},
  ): Promise<CompletedLogin> {
    const { method, used }: Proof =
      typeof proof === "string" ? { method: proof, used: undefined } : proof;
    const expiry = expiryOf({ ttlMs, expireTime });
    const request = {
      name: this.#client.name(id),
      result: v1.LoginResult.SUCCESS,
      method,
      ...(used?.case === "password"
        ? { password: used.value }
        : { used, password: password && use(password) }),
      session: { collection, key: keyOf(key), value: contentOf(value), sessionStamp, ...expiry },
    };
    const done = await this.#client.call(completeLogin, request, options);
    const sessionExpireTime = dateOf(done.sessionExpireTime);
    return { ...outcomeOf(done), sessionEtag: done.sessionEtag, sessionExpireTime };
  }

  /** Counts a failure towards the realm's lockout. */
  async failed(id: string, method: string, options: Options = {}): Promise<LoginOutcome> {
    const request = { method, name: this.#client.name(id), result: v1.LoginResult.FAILURE };
    return outcomeOf(await this.#client.call(recordLogin, request, options));
  }

  async #find(
    who: Partial<Omit<v1.GetLoginRecordRequest, keyof Message>>,
    { only, withAccount, ...options }: LoginOptions,
  ): Found {
    const request = {
      ...who,
      parent: this.#client.realm,
      credentialKinds: only ?? ALL_KINDS,
      readMask: maskOf(withAccount),
    };
    return recordOf(await this.#client.call(getLoginRecord, request, options));
  }
}

/** The read mask for the option `withAccount`. */
export function maskOf(withAccount: LoginOptions["withAccount"]) {
  if (!Array.isArray(withAccount)) return withAccount ? { paths: ["*"] } : undefined;
  return { paths: [...new Set(["account_id", "state", ...withAccount])] };
}

function outcomeOf({ state, activity }: Pick<v1.RecordLoginResponse, "state" | "activity">) {
  return {
    state,
    isActive: state === v1.AccountState.ACTIVE,
    activity: {
      lastSuccess: dateOf(activity?.lastSuccess?.time),
      lastSuccessMethod: activity?.lastSuccess?.method,
      lastFailure: dateOf(activity?.lastFailure?.time),
      lastFailureMethod: activity?.lastFailure?.method,
      failuresSinceSuccess: Number(activity?.failuresSinceSuccess ?? 0),
    },
  };
}

function recordOf(response: v1.GetLoginRecordResponse): LoginRecord {
  const credentials = response.credentials.map(credentialOf);
  const all = <F extends Factor>(kind: F["kind"]) =>
    credentials.filter((one): one is StoredCredential<F> => one.factor?.kind === kind);
  const verification = response.matchedIdentifier?.verification?.state;
  return {
    ...outcomeOf(response),
    accountId: idOf(response.name),
    restrictions: response.restrictions.map((one) => one.code),
    identifier: response.matchedIdentifier?.value,
    identifierVerified: verification === v1.VerificationState.VERIFIED,
    mergedInto: idOf(response.mergedInto) || undefined,
    account: response.account && accountOf(response.account),
    sessionStamp: response.sessionStamp,
    credentials,
    password: all<Password>("password")[0],
    passkeys: all<Passkey>("passkey"),
    totps: all<Totp>("totp"),
    recoveryCodes: all<RecoveryCodes>("recoveryCodes")[0],
  };
}
