// The client of Holdfast.
//
// `caller` repeats any method of the API as its options in the protocol allow, `nodes` chooses the
// node, and `gather` combines concurrent calls into batches. `client`, `accounts` and `items` put
// the short forms on top.

export type { Accounts, NewAccount } from "./accounts.js";
export type { Options } from "./calls.js";
export { Client } from "./client.js";
export { type Config, configFromEnv } from "./config.js";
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
export * as v1 from "./gen/v1.js";
export type { Items } from "./items.js";
export { JsonText } from "./json.js";
export type { Attempt } from "./observe.js";
export type { Account, Item, Value } from "./values.js";
