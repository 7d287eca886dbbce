//! What was acknowledged about credentials, verification codes and restrictions.
//!
//! These calls go to accounts of their own. A merge that is undone, or a lockout, changes an
//! account in ways that the model of the other judges does not know, so they do not see these
//! accounts. Only successes are recorded, because all rules say what must never succeed.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The id prefix of the accounts of the login workload.
pub const LOGIN_ACCOUNT_PREFIX: &str = "login-";

/// The end time of each of an account's restrictions, by restriction code, in milliseconds since
/// the Unix epoch. `u64::MAX`: no end.
pub type RestrictionEndTimes = BTreeMap<String, u64>;

/// A call of the login workload with a definite outcome. Each event has a different request id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoginEvent {
    /// When the call began, in simulated nanoseconds since the run began.
    pub invoked: u64,
    /// When the answer came.
    pub returned: u64,
    /// The account that the call named.
    pub account: String,
    /// The fact that the call's response establishes.
    pub fact: LoginFact,
}

/// What the response to a call of the login workload proves.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LoginFact {
    /// A login has used a secret.
    Used {
        /// The hash of a recovery code, the id of a passkey, or the secret of an authenticator app.
        /// No two accounts are given the same secret.
        secret: String,
        /// The passkey's signature counter, or the TOTP time step. Always 1 for a recovery code.
        mark: u64,
    },
    /// A login that requested a session has a definite outcome, and a later linearizable read has
    /// looked up that session. Nothing in the workload deletes these sessions.
    Completed {
        /// Whether the login succeeded. `false` if it was reported as a failure, or if the call was
        /// refused.
        succeeded: bool,
        /// Whether the read has found the session.
        has_session: bool,
    },
    /// A verification code was created.
    CodeCreated {
        /// The code.
        code: String,
    },
    /// A verification code was redeemed.
    CodeRedeemed {
        /// The code.
        code: String,
        /// The code's purpose. All codes of an account are for the same identifier.
        purpose: String,
        /// Whether the request also set a password that the account never had.
        sets_password: bool,
    },
    /// The password was replaced by one that the account never had.
    PasswordChanged,
    /// A change such as a ban has ended the account's sessions.
    SessionsEnded,
    /// An operator has set restrictions. They last longer than the run, and no operator changes
    /// them afterwards.
    Restricted(RestrictionEndTimes),
    /// A linearizable read, or the answer to a change, shows these restrictions.
    Seen(RestrictionEndTimes),
    /// Another account was merged into this one.
    Merged {
        /// The account that was merged into this one.
        other: String,
        /// The survivor's restrictions afterwards.
        restrictions: RestrictionEndTimes,
    },
}
