// What a login reads, what it proves, and what it results in.

import type { MessageInitShape } from "@bufbuild/protobuf";
import { check } from "./config.js";
import { serverTooOld } from "./errors.js";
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
import { Secret } from "./secrets.js";
import { type Account, accountOf, dateOf, idOf } from "./values.js";

export interface LastLogins {
  readonly lastSuccess: Date | undefined;
  readonly lastSuccessMethod: string | undefined;
  readonly lastFailure: Date | undefined;
  readonly lastFailureMethod: string | undefined;
  readonly failuresSinceSuccess: number;
  /** Since the last right second factor. */
  readonly secondFactorFailures: number;
}

export interface LoginOutcome {
  readonly state: v1.AccountState;
  /** False if the account is restricted, locked or deleted. No login succeeds then. */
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
  /** The one that matched, as it is stored. */
  readonly identifier: string | undefined;
  readonly identifierVerified: boolean;
  readonly mergedInto: string | undefined;
  readonly account: Account | undefined;
  /** Changes whenever the account's sessions end. */
  readonly sessionStamp?: string;
  /** If so, a right first factor leads to `logins.pend`, and not to a session. */
  readonly needsSecondFactor: boolean;
  /** The token that `logins.pending` has read it with. Calls that take the record send it. */
  readonly pendingLogin: Secret | undefined;
  /** The first factor of that pending login. */
  readonly firstMethod: string | undefined;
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

export const use = ({ id, etag }: StoredCredential) => ({ credentialId: id, etag });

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

export function outcomeOf({ state, activity }: Pick<v1.RecordLoginResponse, "state" | "activity">) {
  return {
    state,
    isActive: state === v1.AccountState.ACTIVE,
    activity: {
      lastSuccess: dateOf(activity?.lastSuccess?.time),
      lastSuccessMethod: activity?.lastSuccess?.method,
      lastFailure: dateOf(activity?.lastFailure?.time),
      lastFailureMethod: activity?.lastFailure?.method,
      failuresSinceSuccess: Number(activity?.failuresSinceSuccess ?? 0),
      secondFactorFailures: Number(activity?.secondFactorFailures ?? 0),
    },
  };
}

export function recordOf(response: v1.GetLoginRecordResponse, pendingLogin?: string): LoginRecord {
  // Such a server would store a session without the second factor.
  if (response.secondFactorRequired === undefined) {
    throw serverTooOld("the login record does not say which factors it needs");
  }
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
    needsSecondFactor: response.secondFactorRequired,
    pendingLogin: pendingLogin ? new Secret(pendingLogin) : undefined,
    firstMethod: response.firstMethod || undefined,
    credentials,
    password: all<Password>("password")[0],
    passkeys: all<Passkey>("passkey"),
    totps: all<Totp>("totp"),
    recoveryCodes: all<RecoveryCodes>("recoveryCodes")[0],
  };
}
