//! What was acknowledged about credentials, verification codes and restrictions.
//!
//! These calls go to accounts of their own. A merge that is undone, or a lockout, changes an
//! account in ways that the model of the other judges does not know, so they do not see these
//! accounts. Only successes are recorded, because all rules say what must never succeed.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The id prefix of the accounts of the login workload.
pub const LOGIN_ACCOUNT_PREFIX: &str = "login-";

/// The ends of an account's restrictions by their codes, in milliseconds since the Unix epoch.
/// `u64::MAX`: no end.
pub type RestrictionEnds = BTreeMap<String, u64>;

/// A call that has succeeded. No two have the same request id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoginEvent {
    /// When the call began, in simulated nanoseconds since the run began.
    pub invoked: u64,
    /// When the answer came.
    pub returned: u64,
    /// The account that the call named.
    pub account: String,
    /// What the answer says.
    pub fact: LoginFact,
}

/// What the answer to a call says.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LoginFact {
    /// A login has used a secret.
    Used {
        /// The hash of a recovery code, the id of a passkey, or the secret of an authenticator app.
        /// It was only ever given to one account.
        secret: String,
        /// The passkey's counter, or the time step. Always 1 for a recovery code.
        mark: u64,
    },
    /// A login with a session has ended for certain. Then a linearizable read has searched for that
    /// session, which nothing deletes.
    Completed {
        /// False: the login was reported as a failure, or the call was refused.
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
    /// An operator has set restrictions. They last longer than the run, and no operator changes
    /// them afterwards.
    Restricted(RestrictionEnds),
    /// A linearizable read, or the answer to a change, shows these restrictions.
    Seen(RestrictionEnds),
    /// Another account was merged into this one.
    Merged {
        /// The account that was merged into this one.
        other: String,
        /// The survivor's restrictions afterwards.
        restrictions: RestrictionEnds,
    },
}
