// The client: any method of the API, its pages and streams, and the watch.

import type {
  DescMethod,
  DescMethodServerStreaming,
  DescMethodUnary,
  Message,
  MessageInitShape,
  MessageShape,
} from "@bufbuild/protobuf";
import { Accounts } from "./accounts.js";
import { Caller } from "./caller.js";
import { backoffMs, Call, type Options, pause } from "./calls.js";
import { Codes } from "./codes.js";
import { type Config, check, configFromEnv, validate } from "./config.js";
import { Consents } from "./consents.js";
import { Credentials } from "./credentials.js";
import { HoldfastError, invalid, type OutcomeUnknownError } from "./errors.js";
import * as v1 from "./gen/v1.js";
import { Items } from "./items.js";
import { Logins } from "./logins.js";
import { warn } from "./observe.js";
import { Sessions } from "./sessions.js";
import { Transaction } from "./transaction.js";
import { keyOf } from "./values.js";

type Request<M extends DescMethod> = MessageInitShape<M["input"]>;
type Response<M extends DescMethod> = MessageShape<M["output"]>;

/** A connection to a cluster. Keep one for the whole process. It connects with its first call. */
export class Client {
  /** The realm's name, for the `parent` of requests. */
  readonly realm: string;
  readonly accounts: Accounts;
  readonly items: Items;
  readonly logins: Logins;
  readonly credentials: Credentials;
  readonly codes: Codes;
  readonly consents: Consents;
  readonly #caller: Caller;

  /** Without a `config`, it reads the HOLDFAST_ variables. Invalid settings are a TypeError. */
  constructor(readonly config: Config = configFromEnv()) {
    validate(config);
    this.realm = `realms/${config.realm ?? "default"}`;
    this.#caller = new Caller(config);
    this.accounts = new Accounts(this);
    this.items = new Items(this);
    this.logins = new Logins(this);
    this.credentials = new Credentials(this, this.#caller);
    this.codes = new Codes(this);
    this.consents = new Consents(this);
  }

  /** The sessions of a collection that is declared with `--sessions`. */
  sessions(collection: string): Sessions {
    return new Sessions(this, collection);
  }

  /** Collects conditions and changes in up to 25 accounts. `commit` makes all or none. */
  transaction(): Transaction {
    return new Transaction(this);
  }

  /** Calls a method, such as `v1.AccountService.method.undeleteAccount`, with a new request ID. */
  async call<M extends DescMethodUnary>(
    method: M,
    request: Request<M>,
    options: Options = {},
  ): Promise<Response<M>> {
    return (await this.#caller.unary(
      new Call(method, request, options, this.config),
    )) as Response<M>;
  }

  /** Sends the request of an unknown outcome again, and returns its method's response. */
  repeat(error: OutcomeUnknownError, options: Options = {}): Promise<Message> {
    return this.call(error.method as DescMethodUnary, error.request, options);
  }

  /** All responses of a method that lists or searches. The timeout is for each page. */
  async *pages<M extends DescMethodUnary>(
    method: M,
    request: Request<M>,
    options: Options = {},
  ): AsyncGenerator<Response<M>> {
    check(method.input.field.pageToken, `${method.name} has no pages`);
    for (let page = request; ;) {
      const response = await this.call(method, page, options);
      const pageToken = (response as { nextPageToken?: string }).nextPageToken;
      yield response;
      if (!pageToken) return;
      page = { ...request, pageToken };
    }
  }

  /** The messages of a stream, such as an export. It throws an error if it breaks. */
  stream<M extends DescMethodServerStreaming>(
    method: M,
    request: Request<M>,
    options: Options = {},
  ): AsyncGenerator<Response<M>> {
    const call = new Call(method, request, options, this.config);
    return this.#caller.stream(call) as AsyncGenerator<Response<M>>;
  }

  /**
   * Follows the changes of the realm, by default from now. No change is missed or repeated.
   *
   * Store each message's `cursor` once its changes are processed. A stream that breaks or falls
   * silent is resumed on another node, however long that takes. The option `timeoutMs` limits that
   * time. A watch from now must open within the client's timeout, or it would begin later.
   * Once it has opened, it also waits for a token that is missing or has expired.
   */
  async *watch(
    request: MessageInitShape<typeof v1.WatchAccountsRequestSchema> = {},
    options: Options = {},
  ): AsyncGenerator<v1.WatchAccountsResponse> {
    const method = v1.ChangeService.method.watchAccounts;
    const position = { ...request, parent: request.parent || this.realm };
    // Until a token has worked, its absence is more likely a wrong setting than an outage.
    let waitUntil = -Infinity;
    for (let failures = 1; ; failures++) {
      let opened = false;
      try {
        for await (const message of this.stream(method, position, options)) {
          opened = true;
          failures = 1;
          position.start = { case: "cursor", value: message.cursor };
          yield message;
        }
      } catch (error) {
        if (!(error instanceof HoldfastError)) throw error;
        const isPatient = position.start?.case && options.timeoutMs === undefined;
        const mayWait = performance.now() < waitUntil && !this.#caller.isClosed;
        const awaitsToken = lacksToken(error) && (opened || mayWait);
        if (!(awaitsToken || (error.retryable && (opened || isPatient)))) throw error;
        if (!opened) warn(`the watch of ${position.parent} keeps trying: ${error.message}`);
      }
      if (opened) waitUntil = performance.now() + (options.timeoutMs ?? Infinity);
      await pause(backoffMs(failures), options.signal);
    }
  }

  /** The name of an account, a collection or an item, for requests. */
  name(accountId: string, collection?: string, key?: string): string {
    const id: unknown = accountId;
    const isText = typeof id === "string" || id instanceof String || Buffer.isBuffer(id);
    check(isText, "an account ID must be a string");
    // Such a part could turn the name into that of something else.
    if (accountId.includes("/")) throw invalid("account_id", "must not contain a slash");
    if (String(collection).includes("/")) throw invalid("collection", "must not contain a slash");
    const account = `${this.realm}/accounts/${accountId}`;
    const parent = collection === undefined ? account : `${account}/collections/${collection}`;
    return key === undefined ? parent : `${parent}/items/${keyOf(key)}`;
  }

  /** Closes the connections. Idle ones do not keep the process alive. */
  close(): void {
    this.#caller.close();
  }
}

/** Whether the source of tokens has given none, or one that has expired. */
function lacksToken({ code, reason }: HoldfastError): boolean {
  return (code === "UNAUTHENTICATED" && !reason) || reason === "TOKEN_EXPIRED";
}
