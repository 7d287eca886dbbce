// Sessions that the store ends. The library makes each token, and sends only its hash.

import { create } from "@bufbuild/protobuf";
import { type Timestamp, timestampMs } from "@bufbuild/protobuf/wkt";
import type { Options } from "./calls.js";
import type { Client } from "./client.js";
import { check } from "./config.js";
import {
  absent,
  Failure,
  HoldfastError,
  NotFoundError,
  refusal,
  SERVER_TOO_OLD,
  serverTooOld,
  unless,
} from "./errors.js";
import * as v1 from "./gen/v1.js";
import { ANY_ACCOUNT } from "./items.js";
import { type CompleteLoginOptions, type LoginOptions, maskOf } from "./logins.js";
import { warn } from "./observe.js";
import type { CompletedLogin, LoginRecord, Proof } from "./records.js";
import type { Secret } from "./secrets.js";
import { firstKeyOf, keyOfToken, newToken, type Token, textOf } from "./tokens.js";
import { type Account, accountOf, contentOf, type Item, itemOf, optionsOf } from "./values.js";

/** How long a check waits for its slide. */
const SLIDE_TIMEOUT_MS = 1_000;
/** Why the store refuses to go on with a pending login. */
const LOGIN_ENDED = ["PENDING_LOGIN_NOT_FOUND", "SESSION_STAMP_OUTDATED", "STATE_FORBIDS"];
const PROOF_SPENT = ["CREDENTIAL_USED", "ETAG_MISMATCH"];

type WithValue = Options & { value?: unknown };

export type BeginOptions = Omit<CompleteLoginOptions, "sessionStamp" | "expireTime">;
export type CheckOptions = Omit<
  LoginOptions,
  "only" | "consistency" | "stalenessMs" | "atLeast"
> & {
  /**
   * Restarts the idle timeout. The check writes only if a tenth of that timeout has passed. It
   * waits at most a second for the write, and only warns of its failure.
   */
  slide?: boolean;
};

export interface BegunSession {
  /** Give its `text()` to the person, as in a cookie. The store cannot tell it again. */
  readonly token: Secret;
  readonly login: CompletedLogin;
  readonly accountId: string;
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
  /** As in `ListedSession`. */
  readonly id: string;
}

export interface RefreshedSession {
  /** It replaces the old one. */
  readonly token: Secret;
  readonly session: CheckedSession;
}

/** One of a person's devices. Nothing in it lets anyone in. */
export interface ListedSession {
  /** Stays the same when the session gets a new token. */
  readonly id: string;
  readonly startTime: Date;
  /** Its last slide or other write. */
  readonly lastUseTime: Date;
  readonly expireTime: Date;
  readonly value: unknown;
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
   * SESSION_STAMP_OUTDATED if the account's sessions have ended since it was read, and with
   * SECOND_FACTOR_REQUIRED if a factor is missing. After an unknown outcome nobody has the token,
   * so the person must log in again.
   */
  async begin(
    record: LoginRecord,
    proof: Proof | string,
    value: unknown,
    options: BeginOptions = {},
  ): Promise<BegunSession> {
    const { logins } = this.#client;
    const token = newToken();
    const terms = { ...optionsOf(options), sessionStamp: record.sessionStamp };
    const key = keyOfToken(token);
    const login = await logins.complete(record, proof, this.#collection, key, value, terms);
    return { token, login, accountId: record.accountId };
  }

  /**
   * Begins the session of a token from `logins.pend`, if `verify` proves the second factor.
   *
   * Any other result of `verify`, also an exception, counts as a wrong guess. Returns nothing if
   * the factor is wrong or used, the token has ended, or the account is locked.
   */
  async finish(
    pendingLogin: Token,
    verify: (record: LoginRecord) => Proof | undefined | PromiseLike<Proof | undefined>,
    value: unknown,
    given: Pick<BeginOptions, "ttlMs" | "signal"> = {},
  ): Promise<BegunSession | undefined> {
    const { ttlMs, signal } = optionsOf(given);
    const { logins } = this.#client;
    const record = await logins.pending(pendingLogin, { signal });
    if (!record) return undefined;
    // Without the signal, because a guesser could hang up to keep a guess from being counted.
    const countGuess = () => logins.failed(record, "second_factor").catch(unless(...LOGIN_ENDED));
    let proof: Proof | undefined;
    try {
      proof = await verify(record);
      check(!proof || proof.used, "the function of sessions.finish must return a Proof or nothing");
    } catch (error) {
      await countGuess();
      throw error;
    }
    const refused = unless(...LOGIN_ENDED, ...PROOF_SPENT);
    const begun =
      proof && (await this.begin(record, proof, value, { ttlMs, signal }).catch(refused));
    if (begun) return begun;
    await countGuess();
    return undefined;
  }

  /** The session, if it is valid. */
  async check(token: Token, given: CheckOptions = {}): Promise<CheckedSession | undefined> {
    const { withAccount, slide, ...options }: LoginOptions & CheckOptions = given;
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
    // No ban would end an item of another collection.
    if (!found.isSession) throw this.#notDeclared();
    // A server that sends no ID would also ignore the `keptSession` of a later request.
    if (!found.item.session?.id) throw serverTooOld("the session has no ID");
    if (slide) await this.#slide(found.item, found.checkTime).catch(warnOfSlide);
    return checkedOf(found.item, found);
  }

  /** Slides a session if that is due, and updates its item. */
  async #slide(item: v1.Item, checkTime: Timestamp | undefined): Promise<void> {
    if (msOf(checkTime) < msOf(item.session?.slideTime)) return;
    const timeoutMs = Math.min(this.#client.config.timeoutMs ?? SLIDE_TIMEOUT_MS, SLIDE_TIMEOUT_MS);
    const request = { name: item.name, etag: item.etag, checkTime };
    const { slideSession } = v1.ItemService.method;
    item.expireTime = (await this.#client.call(slideSession, request, { timeoutMs })).expireTime;
  }

  #notDeclared(): HoldfastError {
    const why = `the collection ${this.#collection} is not declared with --sessions`;
    return refusal(new Failure("FAILED_PRECONDITION", `${why}. If it is, ${SERVER_TOO_OLD}`));
  }

  /**
   * Checks a refresh token and replaces it, in one call. Returns nothing if it has no session.
   *
   * A token that was replaced over ten seconds ago may be stolen. The call then ends the session,
   * and fails with SESSION_TOKEN_REUSED. After an unknown outcome, the person may have to log in
   * again.
   */
  async refresh(
    token: Token,
    options: WithValue & Pick<LoginOptions, "withAccount"> = {},
  ): Promise<RefreshedSession | undefined> {
    const [next, rotated] = await this.#rotate(token, options);
    if (!rotated) return undefined;
    if (!rotated.accountState) throw serverTooOld("the rotation has not returned its session");
    return rotated.item && { token: next, session: checkedOf(rotated.item, rotated) };
  }

  /** Like `refresh`, but returns only the new token. It warns of a reuse, and returns nothing. */
  async rotate(token: Token, options: WithValue = {}): Promise<Secret | undefined> {
    try {
      const [next, rotated] = await this.#rotate(token, options);
      return rotated && next;
    } catch (error) {
      if (!(error instanceof NotFoundError && error.reason === "SESSION_TOKEN_REUSED")) throw error;
      warn(`a session has ended, because an earlier token was reused: ${error}`);
      return undefined;
    }
  }

  async #rotate(
    token: Token,
    { value, withAccount, ...options }: WithValue & Pick<LoginOptions, "withAccount">,
  ): Promise<[Secret, v1.RotateSessionResponse | undefined]> {
    const firstKey = firstKeyOf(token);
    const next = newToken(firstKey);
    const request = {
      name: this.#client.name(ANY_ACCOUNT, this.#collection, keyOfToken(token)),
      newKey: keyOfToken(next),
      firstKey,
      value: value === undefined ? undefined : contentOf(value),
      readMask: maskOf(withAccount),
    };
    const { rotateSession } = v1.ItemService.method;
    return [next, await this.#client.call(rotateSession, request, options).catch(absent)];
  }

  /** Gives the session a new value, and keeps its expiry. False: it has ended. */
  async save(token: Token, value: unknown, options: Options = {}): Promise<boolean> {
    const at = [ANY_ACCOUNT, this.#collection, keyOfToken(token)] as const;
    return (await this.#client.items.replace(...at, value, options)) !== undefined;
  }

  /** The sessions of an account, oldest first. */
  async list(accountId: string, options: Options = {}): Promise<ListedSession[]> {
    check(accountId !== ANY_ACCOUNT, "`-` is no account");
    const request = { parent: this.#client.name(accountId, this.#collection), pageSize: 1_000 };
    const all: ListedSession[] = [];
    for await (const page of this.#client.pages(
      v1.ItemService.method.listItems,
      request,
      options,
    )) {
      all.push(...page.items.map((item) => this.#listed(item)));
    }
    return all.sort((one, other) => one.startTime.getTime() - other.startTime.getTime());
  }

  #listed(item: v1.Item): ListedSession {
    if (!item.session?.id) throw this.#notDeclared();
    return {
      id: item.session.id,
      startTime: new Date(msOf(item.session.startTime)),
      lastUseTime: new Date(msOf(item.updateTime)),
      expireTime: new Date(msOf(item.expireTime)),
      value: itemOf(item).value,
    };
  }

  /** Ends the account's session with this ID, whichever token it has. False: there is none. */
  async endById(accountId: string, id: string, options: Options = {}): Promise<boolean> {
    const parent = this.#client.name(accountId, this.#collection);
    const request = { parent, sessionId: textOf(id) };
    return (await this.#client.call(v1.ItemService.method.endSession, request, options)).ended;
  }

  /**
   * Ends all other sessions of the token's account, also those in other collections. False: the
   * token has no session, and nothing has ended.
   */
  async endOthers(token: Token, options: Options = {}): Promise<boolean> {
    const session = await this.check(token, {
      timeoutMs: options.timeoutMs,
      signal: options.signal,
    });
    if (!session) return false;
    const request = { name: this.#client.name(session.accountId), keptSession: this.kept(token) };
    const { endSessions } = v1.LifecycleService.method;
    return (await this.#client.call(endSessions, request, options).catch(absent)) !== undefined;
  }

  /** Lets the session expire `ttlMs` from now, perhaps with a new value. False: it has ended. */
  async extend(
    token: Token,
    ttlMs: number,
    { value, ...options }: WithValue = {},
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

  /**
   * Checks the session, and names it for the option `keep` of a change that ends sessions. The
   * session outlives that change. Both calls throw ITEM_NOT_FOUND if it has ended, so a thief
   * cannot overwrite the owner's reset.
   */
  async required(
    token: Token,
    { timeoutMs, signal }: Pick<Options, "timeoutMs" | "signal"> = {},
  ): Promise<v1.KeptSession> {
    const session = await this.check(token, { timeoutMs, signal });
    if (!session) {
      const details = { reason: "ITEM_NOT_FOUND", neverSent: true };
      throw refusal(new Failure("NOT_FOUND", "the session has ended", details));
    }
    return { ...this.kept(token), required: true };
  }

  /** Like `required` without a call, but the change works even if the session has ended. */
  kept(token: Token): v1.KeptSession {
    return create(v1.KeptSessionSchema, { collection: this.#collection, key: keyOfToken(token) });
  }
}

function checkedOf(
  message: v1.Item,
  { accountState, account }: Pick<v1.LookupItemResponse, "accountState" | "account">,
): CheckedSession {
  return {
    id: message.session?.id ?? "",
    accountId: message.name.split("/")[3] ?? "",
    accountState,
    item: itemOf(message),
    account: account && accountOf(account),
  };
}

function msOf(time: Timestamp | undefined): number {
  return time ? timestampMs(time) : 0;
}

function warnOfSlide(error: unknown): void {
  // Another request has changed or ended the session since the check.
  const isLate =
    error instanceof HoldfastError && ["ETAG_MISMATCH", "ITEM_NOT_FOUND"].includes(error.reason);
  if (!isLate) warn(`a session could not slide; its next check tries again: ${error}`);
}
