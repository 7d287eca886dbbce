// The errors that callers see, and the failure of a single attempt from which they are made.

import { type DescMethod, fromBinary, type Message } from "@bufbuild/protobuf";
import { anyUnpack, type Duration, durationMs } from "@bufbuild/protobuf/wkt";
import { status } from "@grpc/grpc-js";
import {
  BadRequestSchema,
  ErrorInfoSchema,
  RetryInfoSchema,
} from "./gen/google/rpc/error_details_pb.js";
import { StatusSchema } from "./gen/google/rpc/status_pb.js";

/** The name of a gRPC code, such as `ALREADY_EXISTS`. */
export type Code = keyof typeof status;

/** A broken connection, a dead or frozen node, a reset stream, or a proxy. */
const OF_NODE: Code[] = ["UNAVAILABLE", "DEADLINE_EXCEEDED", "UNKNOWN", "INTERNAL", "CANCELLED"];
const NEVER_HANDLED: Code[] = ["UNIMPLEMENTED", "UNAUTHENTICATED", "PERMISSION_DENIED"];
/** gRPC says only in words that it had no connection on which to send the request. */
const NEVER_SENT = /^(No connection established|Name resolution failed)/;
export const SERVER_TOO_OLD = "the server is older than this library; upgrade the servers first";

interface Details {
  reason?: string;
  metadata?: Record<string, string>;
  violations?: { field: string; description: string }[];
  retryDelay?: Duration;
  neverSent?: boolean;
}

/** Why one attempt has failed. */
export class Failure {
  constructor(
    readonly code: Code,
    readonly message: string,
    readonly details: Details = {},
  ) {}

  /** `details` is an encoded `google.rpc.Status`. */
  static of(
    number: number,
    text: string,
    details: Uint8Array | undefined,
    address: string,
  ): Failure {
    const code = (status[number] ?? "UNKNOWN") as Code;
    const rich = details && fromBinary(StatusSchema, details);
    const all = rich?.details ?? [];
    const info = all.map((one) => anyUnpack(one, ErrorInfoSchema)).find(Boolean);
    const bad = all.map((one) => anyUnpack(one, BadRequestSchema)).find(Boolean);
    const retry = all.map((one) => anyUnpack(one, RetryInfoSchema)).find(Boolean);
    // grpc-js leaves some characters of its own copy percent-encoded.
    let message = rich?.message || text;
    if (code === "UNIMPLEMENTED") {
      const lack = `${address} lacks this method${message && ` (${message})`}`;
      message = `${lack}. If the port is right, ${SERVER_TOO_OLD}`;
    }
    if (info?.domain !== "holdfast.v1") {
      const neverSent = NEVER_HANDLED.includes(code) || NEVER_SENT.test(message);
      return new Failure(code, `${address}: ${message}`, { neverSent });
    }
    const { reason, metadata } = info;
    const [violations, retryDelay] = [bad?.fieldViolations, retry?.retryDelay];
    return new Failure(code, message, { reason, metadata, violations, retryDelay });
  }

  /** Whether a node of another cluster has refused. It knows nothing of earlier attempts. */
  get isForeign(): boolean {
    return this.details.reason === "WRONG_CLUSTER";
  }

  get needsNewToken(): boolean {
    return this.details.reason === "TOKEN_EXPIRED";
  }

  /** Whether this attempt changed nothing. An earlier one may have. */
  get hadNoEffect(): boolean {
    const { metadata, neverSent } = this.details;
    return (
      neverSent ||
      this.isForeign ||
      [metadata?.outcome, metadata?.this_call].includes("NOT_APPLIED")
    );
  }

  /** Whether the cluster says that no attempt with this request ID had an effect. */
  get settles(): boolean {
    return this.details.metadata?.outcome === "NOT_APPLIED" && !this.mayPass && !this.isForeign;
  }

  /** Whether the same request can succeed later. */
  get mayPass(): boolean {
    const { reason, retryDelay } = this.details;
    if (!reason) return this.isAboutNode || this.code === "RESOURCE_EXHAUSTED";
    if (reason === "REQUEST_ID_EXPIRED") return false;
    const isLate = this.code === "UNAVAILABLE" || this.code === "DEADLINE_EXCEEDED";
    return isLate || retryDelay !== undefined || !this.hadNoEffect;
  }

  /** Whether another node may succeed. An overloaded cluster refuses on all of them. */
  get isAboutNode(): boolean {
    return this.isForeign || OF_NODE.includes(this.code);
  }

  get retryAfterMs(): number {
    return this.details.retryDelay ? durationMs(this.details.retryDelay) : 0;
  }
}

/** A call has failed. It has changed nothing, unless this is an {@link OutcomeUnknownError}. */
export class HoldfastError extends Error {
  readonly code: Code;
  /** A name of `v1.Reason`. Empty if no node has answered. */
  readonly reason: string;
  /** The facts of the reason, such as `missing_role`. */
  readonly metadata: Record<string, string>;
  /** What is wrong with each invalid field. */
  readonly violations: Record<string, string>;
  /** Whether the same call can succeed later. */
  readonly retryable: boolean;

  constructor(failure: Failure, note = "") {
    const { reason = "", metadata = {}, violations = [] } = failure.details;
    const unsaid = violations
      .filter((one) => !failure.message.includes(one.field))
      .map((one) => `; ${one.field}: ${one.description}`);
    super(`${reason || failure.code}: ${failure.message}${unsaid.join("")}${note}`);
    this.name = new.target.name;
    this.code = failure.code;
    this.reason = reason;
    this.metadata = metadata;
    this.violations = Object.fromEntries(violations.map((one) => [one.field, one.description]));
    this.retryable = failure.mayPass;
  }
}

/**
 * A change may have taken effect, or may still do so. `client.repeat(error)` finds out, and takes
 * effect at most once. An operator's change has no ID: read the state instead.
 */
export class OutcomeUnknownError extends HoldfastError {
  readonly requestId: string | undefined;
  // Private, so that a logged error does not show a password's hash.
  readonly #request: Message;
  readonly #method: DescMethod;

  constructor(failure: Failure, method: DescMethod, request: Message & { requestId?: string }) {
    const of = request.requestId ? ` of request ${request.requestId}` : "";
    super(failure, ` (the outcome${of} is unknown)`);
    this.requestId = request.requestId;
    this.#request = request;
    this.#method = method;
  }

  /** The method that was called. A short form such as `items.put` may use another than it says. */
  get method(): DescMethod {
    return this.#method;
  }

  /** The request as it was sent. A batch has its request IDs only here. */
  get request(): Message {
    return this.#request;
  }
}

/** The request is wrong. See `violations`. */
export class InvalidArgumentError extends HoldfastError {}
/** The realm, the account or a part of it does not exist. */
export class NotFoundError extends HoldfastError {}
/** The ID, the identifier or the item is taken. */
export class AlreadyExistsError extends HoldfastError {}
/** Another caller was first, so the etag no longer matches. */
export class ConflictError extends HoldfastError {}
/** The state of the account or the cluster forbids the call. */
export class FailedPreconditionError extends HoldfastError {}
/** The caller lacks a role, a valid certificate or a valid token. */
export class PermissionDeniedError extends HoldfastError {}
/** No node has carried out the call before its deadline. */
export class UnavailableError extends HoldfastError {}

const TYPES: Partial<Record<Code, typeof HoldfastError>> = {
  INVALID_ARGUMENT: InvalidArgumentError,
  NOT_FOUND: NotFoundError,
  ALREADY_EXISTS: AlreadyExistsError,
  ABORTED: ConflictError,
  FAILED_PRECONDITION: FailedPreconditionError,
  PERMISSION_DENIED: PermissionDeniedError,
  UNAUTHENTICATED: PermissionDeniedError,
};

/** The error of a call that had no effect. */
export function refusal(failure: Failure): HoldfastError {
  return new (TYPES[failure.code] ?? (failure.mayPass ? UnavailableError : HoldfastError))(failure);
}

/** The error for a field that a node would refuse in the same way. */
export function invalid(field: string, description: string): HoldfastError {
  const details = {
    reason: "INVALID_FIELD",
    violations: [{ field, description }],
    neverSent: true,
  };
  return refusal(new Failure("INVALID_ARGUMENT", `${field}: ${description}`, details));
}

const ABSENT = [
  "ACCOUNT_NOT_FOUND",
  "ACCOUNT_PURGED",
  "CREDENTIAL_NOT_FOUND",
  "IDENTIFIER_NOT_FOUND",
  "ITEM_NOT_FOUND",
];

/** Catches the error that says that what was asked for does not exist. */
export function absent(error: unknown): undefined {
  if (error instanceof NotFoundError && ABSENT.includes(error.reason)) return undefined;
  throw error;
}

/** Like `absent`, for a field that strangers fill in: a malformed value there finds nothing. */
export function absentOrMalformed(field: string): (error: unknown) => undefined {
  return (error) => {
    const isMalformed =
      error instanceof InvalidArgumentError && Object.keys(error.violations).join() === field;
    return isMalformed ? undefined : absent(error);
  };
}

/** Like `absent`, and also catches a refusal for one of these reasons. */
export function unless(...reasons: string[]): (error: unknown) => undefined {
  return (error) => {
    const isRefusal = error instanceof HoldfastError && !(error instanceof OutcomeUnknownError);
    return isRefusal && reasons.includes(error.reason) ? undefined : absent(error);
  };
}

/** The error for a response that lacks a field which every supported server sets. */
export function serverTooOld(lack: string): HoldfastError {
  return refusal(new Failure("UNIMPLEMENTED", `${lack}: ${SERVER_TOO_OLD}`, { neverSent: true }));
}
