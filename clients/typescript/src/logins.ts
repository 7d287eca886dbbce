// The typed calls of a login: one reads all that it needs, and one records its result.

import type { Message } from "@bufbuild/protobuf";
import { timestampFromDate } from "@bufbuild/protobuf/wkt";
import type { Options } from "./calls.js";
import type { Client } from "./client.js";
import { check } from "./config.js";
import { absent, absentOrMalformed, unless } from "./errors.js";
import type { Password, StoredCredential } from "./factors.js";
import * as v1 from "./gen/v1.js";
import {
  type CompletedLogin,
  type LoginOutcome,
  type LoginRecord,
  outcomeOf,
  type Proof,
  recordOf,
  use,
} from "./records.js";
import { Secret } from "./secrets.js";
import { type Token, textOf } from "./tokens.js";
import { contentOf, dateOf, type Expiry, expiryOf, keyOf } from "./values.js";

const { beginLogin, completeLogin, getLoginRecord, recordLogin } = v1.CredentialService.method;
const PENDING_LOGIN_CHARS_MAX = 512;
const ALL_KINDS = v1.CredentialKindSchema.values.map((one) => one.number).filter(Boolean);

export interface LoginOptions extends Options {
  /** The kinds of credential to read. By default all. */
  only?: v1.CredentialKind[];
  /** Also reads the account, or these fields of it, such as `display_name`. */
  withAccount?: boolean | string[];
}

/** What a login has proved besides its `Proof`. */
export interface OtherFactors {
  /** The caller has just verified a first factor, as in a form with a password and a code. */
  firstFactorVerified?: boolean;
  /** The caller has verified a second factor that Holdfast does not store, such as an SMS code. */
  secondFactorVerified?: boolean;
  /** Why this login needs no second factor, such as `trusted_device`. */
  secondFactorWaiver?: string;
}

export interface RecordLoginOptions extends Options, OtherFactors {
  /** By default now. */
  time?: Date;
  /** The login is only history. It needs `time`, but no active account and no second factor. */
  isPast?: boolean;
}

export interface CompleteLoginOptions extends Options, Expiry, OtherFactors {
  /** The password that matched beside another factor. The call fails if it has changed. */
  password?: StoredCredential<Password>;
  /** That of the login record. A collection of sessions needs it. */
  sessionStamp?: string;
}

type Found = Promise<LoginRecord | undefined>;

/**
 * The calls of a login service. They need the role `login`.
 *
 * A login names its account by ID or by its login record. If the account requires a second factor,
 * a login fails with SECOND_FACTOR_REQUIRED unless it has that factor's proof, and one of
 * `password`, `firstFactorVerified` and a record from `pending`. A waiver replaces both.
 */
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
   * Uses up the code of a magic link, which is a first factor. Go on as after a password.
   *
   * The record has the session stamp of the redemption, so it begins no session if the account's
   * sessions have ended since. The errors are those of `codes.redeem`.
   */
  async redeem(
    id: string,
    code: Secret | string,
    given: LoginOptions & { purpose?: v1.CodePurpose } = {},
  ): Promise<LoginRecord> {
    const { LOG_IN, RETURN } = v1.CodePurpose;
    const { purpose = LOG_IN, only, withAccount, ...options } = given;
    check([LOG_IN, RETURN].includes(purpose), "only a code for LOG_IN or RETURN lets a person in");
    const name = this.#client.name(id);
    const request = { name, purpose, code: textOf(code), readMask: { paths: ["state"] } };
    const { redeemVerificationCode } = v1.IdentifierService.method;
    const { sessionStamp } = await this.#client.call(redeemVerificationCode, request, options);
    const { timeoutMs, signal } = options;
    const record = await this.#find({ name }, { only, withAccount, timeoutMs, signal });
    return { ...record, sessionStamp };
  }

  /**
   * After a right first factor: a token to keep with the browser for `sessions.finish`. It is no
   * session. It ends after five minutes, with the account's sessions, or with a login.
   */
  async pend(record: LoginRecord, proof: Proof | string, options: Options = {}): Promise<Secret> {
    const { method, used } = proofOf(proof);
    check(
      !used || used.case === "password",
      "a code or a passkey is no first factor: give its proof to a login",
    );
    const { accountId, sessionStamp } = record;
    const request = { name: this.#client.name(accountId), method, sessionStamp };
    return new Secret((await this.#client.call(beginLogin, request, options)).pendingLogin);
  }

  /** The record for a token of `pend`. Nothing if that has ended, or the account is locked. */
  async pending(token: Token, options: LoginOptions = {}): Found {
    const pendingLogin = textOf(token);
    if (!pendingLogin || pendingLogin.length > PENDING_LOGIN_CHARS_MAX) return undefined;
    const ended = unless("PENDING_LOGIN_NOT_FOUND", "STATE_FORBIDS");
    return this.#find({ pendingLogin }, options).catch(ended);
  }

  /**
   * Records a login with a proof, or with a method such as `google` that has none. It fails with
   * CREDENTIAL_USED or ETAG_MISMATCH if the proof is spent or outdated, and with STATE_FORBIDS
   * unless the account is active.
   */
  async succeeded(
    who: string | LoginRecord,
    proof: Proof | string,
    given: RecordLoginOptions = {},
  ): Promise<LoginOutcome> {
    const { time, isPast, ...rest } = given;
    const [login, options] = this.#login(who, rest);
    const request = {
      ...login,
      ...proofOf(proof),
      result: v1.LoginResult.SUCCESS,
      time: time && timestampFromDate(time),
      isPast,
    };
    return outcomeOf(await this.#client.call(recordLogin, request, options));
  }

  /** Records a login like `succeeded`, and stores its session like `items.put`, as one change. */
  async complete(
    who: string | LoginRecord,
    proof: Proof | string,
    collection: string,
    key: string,
    value: unknown,
    given: CompleteLoginOptions = {},
  ): Promise<CompletedLogin> {
    const { password, sessionStamp, ttlMs, expireTime, ...rest } = given;
    const [login, options] = this.#login(who, rest);
    const { method, used } = proofOf(proof);
    const expiry = expiryOf({ ttlMs, expireTime });
    const request = {
      ...login,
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

  /**
   * Counts a failure towards the realm's lockout. It is a second factor's with
   * `firstFactorVerified`, or with a record from `pending`.
   */
  async failed(
    who: string | LoginRecord,
    method: string,
    given: Options & Pick<OtherFactors, "firstFactorVerified"> = {},
  ): Promise<LoginOutcome> {
    const [login, options] = this.#login(who, given);
    const request = { ...login, method, result: v1.LoginResult.FAILURE };
    return outcomeOf(await this.#client.call(recordLogin, request, options));
  }

  /** The fields for the account and the other factors of a login, and the remaining options. */
  #login(who: string | LoginRecord, given: Options & OtherFactors) {
    const { firstFactorVerified, secondFactorVerified, secondFactorWaiver, ...options } = given;
    const [id, pending] = typeof who === "object" ? [who.accountId, who.pendingLogin] : [who];
    const verified = firstFactorVerified
      ? ({ case: "firstFactorVerified", value: firstFactorVerified } as const)
      : undefined;
    const first = pending ? ({ case: "pendingLogin", value: pending.text() } as const) : verified;
    const other = { first, secondFactorVerified, secondFactorWaiver };
    const otherFactors = Object.values(other).some(Boolean) ? other : undefined;
    return [{ name: this.#client.name(id), otherFactors }, options] as const;
  }

  async #find(
    who: Partial<Omit<v1.GetLoginRecordRequest, keyof Message>>,
    { only, withAccount, ...options }: LoginOptions,
  ): Promise<LoginRecord> {
    const request = {
      ...who,
      parent: this.#client.realm,
      credentialKinds: only ?? ALL_KINDS,
      readMask: maskOf(withAccount),
    };
    return recordOf(await this.#client.call(getLoginRecord, request, options), who.pendingLogin);
  }
}

/** The read mask for the option `withAccount`. */
export function maskOf(withAccount: LoginOptions["withAccount"]) {
  if (!Array.isArray(withAccount)) return withAccount ? { paths: ["*"] } : undefined;
  return { paths: [...new Set(["account_id", "state", ...withAccount])] };
}

function proofOf(proof: Proof | string): Proof {
  return typeof proof === "string" ? { method: proof, used: undefined } : proof;
}
