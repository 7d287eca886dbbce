// Sessions that the store ends. The library makes each token, and sends only its hash.

import { createHash, randomBytes } from "node:crypto";
import { types } from "node:util";
import { create } from "@bufbuild/protobuf";
import { type Timestamp, timestampMs } from "@bufbuild/protobuf/wkt";
import type { Options } from "./calls.js";
import type { Client } from "./client.js";
import { check } from "./config.js";
import { absent, Failure, HoldfastError, refusal, SERVER_TOO_OLD, serverTooOld } from "./errors.js";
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
import { warn } from "./observe.js";
import { Secret } from "./secrets.js";
import { type Account, accountOf, contentOf, type Item, itemOf, optionsOf } from "./values.js";

const TOKEN_BYTES = 32;
/** How long a check waits for its slide. */
const SLIDE_TIMEOUT_MS = 1_000;

/** Any text, or nothing for a missing cookie. */
type Token = Secret | string | null | undefined;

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
    if (!sessionStamp) throw serverTooOld("the login record has no session stamp");
    const token = newToken();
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
    const id = found.item.session?.id;
    if (!id) throw serverTooOld("the session has no ID");
    if (slide) await this.#slide(found.item, found.checkTime).catch(warnOfSlide);
    return {
      id,
      accountId: found.accountId,
      accountState: found.accountState,
      item: itemOf(found.item),
      account: found.account && accountOf(found.account),
    };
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
   * Gives the session a new token, and perhaps a new value. Returns nothing if it has ended.
   *
   * The old token is then invalid. After an unknown outcome, the person may have to log in again.
   */
  async rotate(
    token: Token,
    { value, ...options }: Options & { value?: unknown } = {},
  ): Promise<Secret | undefined> {
    const next = newToken();
    const request = {
      name: this.#client.name(ANY_ACCOUNT, this.#collection, keyOfToken(token)),
      newKey: keyOfToken(next),
      value: value === undefined ? undefined : contentOf(value),
    };
    const { rotateSession } = v1.ItemService.method;
    return (await this.#client.call(rotateSession, request, options).catch(absent)) && next;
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
    const request = { parent, sessionId: typeof id === "string" ? id : "" };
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

  /**
   * Checks the session, and names it for the option `keep` of a change of credentials. The session
   * outlives that change. Both calls throw ITEM_NOT_FOUND if it has ended, so a thief cannot
   * overwrite the owner's reset.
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

function newToken(): Secret {
  return new Secret(randomBytes(TOKEN_BYTES).toString("base64url"));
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

/** All libraries derive the same key, so a token works in every language. */
function keyOfToken(token: Token): string {
  // A parser of cookies or queries gives whatever a stranger has sent, such as an array.
  const isToken = token instanceof Secret || typeof token === "string" || types.isUint8Array(token);
  return createHash("sha256")
    .update(new Secret(isToken ? token : "").bytes())
    .digest("hex");
}
