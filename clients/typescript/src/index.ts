// The client of Holdfast.
//
// `caller` repeats any method of the API as its options in the protocol allow, `nodes` chooses the
// node, and `gather` combines concurrent calls into batches. `client` puts the typed calls on top.

export type { Accounts, NewAccount, SecureOptions } from "./accounts.js";
export { newRequestId, type Options } from "./calls.js";
export { Client } from "./client.js";
export type { Code, CodeOptions, Codes } from "./codes.js";
export { type Config, configFromEnv } from "./config.js";
export type { ConsentDecision, ConsentKey, Consents } from "./consents.js";
export type { Credentials } from "./credentials.js";
export {
  AlreadyExistsError,
  ConflictError,
  FailedPreconditionError,
  HoldfastError,
  InvalidArgumentError,
  NotFoundError,
  OutcomeUnknownError,
  PermissionDeniedError,
  UnavailableError,
} from "./errors.js";
export {
  Factor,
  type Passkey,
  type Password,
  type RecoveryCodes,
  type StoredCredential,
  type Totp,
} from "./factors.js";
export * as v1 from "./gen/v1.js";
export { ANY_ACCOUNT, type Items, type Listing, NO_ACCOUNT } from "./items.js";
export { JsonText } from "./json.js";
export type {
  CompleteLoginOptions,
  LoginOptions,
  Logins,
  OtherFactors,
  RecordLoginOptions,
} from "./logins.js";
export type { Attempt } from "./observe.js";
export {
  type CompletedLogin,
  type LastLogins,
  type LoginOutcome,
  type LoginRecord,
  Proof,
} from "./records.js";
export { hideSecrets, Secret } from "./secrets.js";
export type {
  BeginOptions,
  BegunSession,
  CheckedSession,
  CheckOptions,
  ListedSession,
  RefreshedSession,
  Sessions,
} from "./sessions.js";
export {
  NEW_ACCOUNT,
  type Returned,
  type Transaction,
  type TransactionResult,
} from "./transaction.js";
export type { Account, Expiry, Item, OwnedItem, Value } from "./values.js";
