// Sessions that the store ends. The library makes each token, and sends only its hash.

import { createHash, randomBytes } from "node:crypto";
import { create } from "@bufbuild/protobuf";
import type { Options } from "./calls.js";
import type { Client } from "./client.js";
import { check } from "./config.js";
import { absent, Failure, refusal } from "./errors.js";
import * as v1 from "./gen/v1.js";
import { ANY_ACCOUNT } from "./items.js";
import {
  type CompletedLogin,
  type CompleteLoginOptions,
  type LoginOptions,
  type LoginRecord,
  maskOf,
  type Proof,
} from "./logins.js";
import { hideInJson, Secret } from "./secrets.js";
import { type Account, accountOf, type Item, itemOf, optionsOf } from "./values.js";

const TOKEN_BYTES = 32;

/** Any text, or nothing for a missing cookie. */
type Token = Secret | string | null | undefined;

export type BeginOptions = Omit<CompleteLoginOptions, "sessionStamp" | "expireTime">;
export type CheckOptions = Omit<LoginOptions, "only" | "consistency" | "stalenessMs" | "atLeast">;

export interface BegunSession {
  /** Give its `text()` to the person, as in a cookie. The store cannot tell it again. */
  readonly token: Secret;
  readonly login: CompletedLogin;
}

/** A valid session, and its account at the same moment. */
export interface CheckedSession {
  readonly accountId: string;
  /** SUSPENDED during a lockout, which refuses only new logins. */
  readonly accountState: v1.AccountState;
  /** Has the session's value and expiry. JSON shows it as `<secret>`. */
  readonly item: Item;
  /** Nothing unless `withAccount` has asked for it. */
  readonly account: Account | undefined;
}

/** The sessions of one collection. */
export class Sessions {
  readonly #client: Client;
  readonly #collection: string;

  constructor(client: Client, collection: string) {
    this.#client = client;
    this.#collection = collection;
  }

  /**
   * Records a login and stores its session under a new token, like `logins.complete`.
   *
   * `record` is the one that the login was checked against. The call fails with
   * SESSION_STAMP_OUTDATED if the account's sessions have ended since it was read. After an unknown
   * outcome nobody has the token, so the person must log in again.
   */
  async begin(
    record: LoginRecord,
    proof: Proof | string,
    value: unknown,
    options: BeginOptions = {},
  ): Promise<BegunSession> {
    const { accountId, sessionStamp } = record;
    if (!sessionStamp) {
      const why = "the login record has no session stamp: the upgrade to 0.6.0 is not final";
      const details = { reason: "UPGRADE_UNFINISHED", neverSent: true };
      throw refusal(new Failure("FAILED_PRECONDITION", why, details));
    }
    const token = new Secret(randomBytes(TOKEN_BYTES).toString("base64url"));
    const key = keyOfToken(token);
    const login = await this.#client.logins.complete(
      accountId,
      proof,
      this.#collection,
      key,
      value,
      {
        ...optionsOf(options),
        sessionStamp,
      },
    );
    return { token, login };
  }

  /** The session, if it is valid. */
  async check(token: Token, given: CheckOptions = {}): Promise<CheckedSession | undefined> {
    const { withAccount, ...options }: LoginOptions = given;
    check(
      !options.consistency && !options.atLeast && options.stalenessMs === undefined,
      "a check is always linearizable: a stale read can find an ended session",
    );
    const request = {
      parent: this.#client.realm,
      collection: this.#collection,
      key: keyOfToken(token),
      readMask: maskOf(withAccount),
    };
    const { lookupItem } = v1.ItemService.method;
    const found = await this.#client.call(lookupItem, request, options).catch(absent);
    if (!found?.item) return undefined;
    if (!found.isSession) {
      // No ban would end such an item.
      const why = `the collection ${this.#collection} is not declared with --sessions`;
      throw refusal(new Failure("FAILED_PRECONDITION", why));
    }
    return {
      accountId: found.accountId,
      accountState: found.accountState,
      item: hideInJson(itemOf(found.item)),
      account: found.account && accountOf(found.account),
    };
  }

  /** Lets the session expire `ttlMs` from now, perhaps with a new value. False: it has ended. */
  async extend(
    token: Token,
    ttlMs: number,
    { value, ...options }: Options & { value?: unknown } = {},
  ): Promise<boolean> {
    const { items } = this.#client;
    const at = [ANY_ACCOUNT, this.#collection, keyOfToken(token)] as const;
    const change =
      value === undefined
        ? items.touch(...at, ttlMs, options)
        : items.replace(...at, value, { ...options, ttlMs });
    return (await change) !== undefined;
  }

  /** Ends the session if it exists. */
  async end(token: Token, options: Options = {}): Promise<void> {
    await this.#client.items.delete(ANY_ACCOUNT, this.#collection, keyOfToken(token), options);
  }

  /** Ends all sessions of the account, also those in other collections. */
  async endEverywhere(accountId: string, options: Options = {}): Promise<void> {
    const request = { name: this.#client.name(accountId) };
    await this.#client.call(v1.LifecycleService.method.endSessions, request, options);
  }

  /** Names the session for the option `keep` of a change of credentials. It makes no call. */
  kept(token: Token): v1.KeptSession {
    return create(v1.KeptSessionSchema, { collection: this.#collection, key: keyOfToken(token) });
  }
}

/** All libraries derive the same key, so a token works in every language. */
function keyOfToken(token: Token): string {
  return createHash("sha256")
    .update(new Secret(token ?? "").bytes())
    .digest("hex");
}
