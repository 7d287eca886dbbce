//! What clients learn from the answers.

use serde::{Deserialize, Serialize};

/// The outcome of a call.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The call succeeded.
    Ok {
        /// The answer.
        output: Output,
        /// The log index in the response's consistency token, if there was one. A read reflects at
        /// least the log up to this index. For a mutation, it is the index of its log entry, or a
        /// higher one if the request was retried.
        position: Option<u64>,
    },
    /// The call had no effect and will have none.
    DefinitelyNot(Reason),
    /// The call may have had an effect, or may still have one.
    Unknown,
}

/// The answer to a successful call.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Output {
    /// A mutation took effect.
    Changed {
        /// The new revision.
        revision: u64,
        /// The account in the answer. If the request was retried, the account may be newer than
        /// `revision`.
        account: AccountView,
    },
    /// A mutation took effect, and its response does not contain the account.
    Touched {
        /// The new revision.
        revision: u64,
    },
    /// An import's item was processed.
    Imported {
        /// What the import did with the item.
        action: ImportAction,
        /// The new revision, or for a skipped item the revision found.
        revision: u64,
    },
    /// The account.
    Account(AccountView),
    /// No account has this id or identifier.
    NotFound,
    /// The account was purged.
    Purged,
    /// Several accounts, read from one consistent snapshot.
    Batch {
        /// The accounts found.
        accounts: Vec<AccountView>,
        /// Accounts that never existed, or were purged.
        not_found: Vec<String>,
        /// Accounts that did not fit into the answer.
        unread: Vec<String>,
    },
    /// A page of a list.
    Page {
        /// The accounts.
        accounts: Vec<AccountView>,
        /// Whether this is the last page.
        last: bool,
    },
}

/// What an import did with an item.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ImportAction {
    /// The account was created.
    Created,
    /// The account existed and was changed.
    Updated,
    /// The account existed and was left unchanged.
    Skipped,
}

/// An account as a client or judge saw it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountView {
    /// The account's id.
    pub account: String,
    /// The account's revision.
    pub revision: u64,
    /// The account's display name. Empty in a tombstone.
    pub fingerprint: String,
    /// The account's identifiers, in canonical form and sorted.
    pub identifiers: Vec<String>,
    /// The account's state.
    pub state: State,
    /// When the account last changed, by the timestamps in the Raft log, in milliseconds since the
    /// Unix epoch. 0 if unknown.
    pub update_time_ms: u64,
    /// When the purge is due, by the Raft log's timestamps. Set while the account waits for its
    /// purge, and afterwards.
    pub purge_time_ms: Option<u64>,
    /// Whether the account has the restriction that clients add and remove with LifecycleService.
    pub restricted: bool,
    /// Whether the account has a legal hold.
    pub held: bool,
}

/// Whether a request that writes the display name `fingerprint` also restricts the account. An
/// update that writes any other display name lifts the restriction.
pub fn fingerprint_implies_restriction(fingerprint: &str) -> bool {
    fingerprint.ends_with(RESTRICTION_FINGERPRINT_SUFFIX)
}

/// The suffix of the display names that are written by requests that also restrict the account.
pub const RESTRICTION_FINGERPRINT_SUFFIX: &str = "-r";

/// The state of an account.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// May be used.
    Active,
    /// Has a restriction.
    Suspended,
    /// Waits to be purged.
    PendingDeletion,
    /// Purged, so that only a tombstone is left.
    Deleted,
}

/// The reason for a refusal. Facts that the answer does not contain are omitted, not guessed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reason {
    /// The account ID is in use, or was used before.
    AccountExists,
    /// There is no such account.
    AccountNotFound,
    /// The account was purged.
    AccountPurged,
    /// The account's state forbids the operation.
    StateForbids {
        /// The account's state, if the answer names it.
        state: Option<State>,
    },
    /// An identifier belongs to another account or is in quarantine, or an identifier to add
    /// already belongs to this account.
    IdentifierUnavailable {
        /// The identifier, if the answer shows which one it was.
        identifier: Option<String>,
    },
    /// The account does not have an identifier that the request removes.
    IdentifierNotFound {
        /// The identifier, if the answer shows which one it was.
        identifier: Option<String>,
    },
    /// The change would exceed a limit on the account's contents.
    LimitExceeded,
    /// The account does not have the restriction.
    RestrictionNotFound,
    /// The account does not have the legal hold.
    LegalHoldNotFound,
    /// A legal hold forbids the purge.
    LegalHold,
    /// The etag is stale. The service does not store this refusal, so a retry is evaluated again.
    EtagMismatch {
        /// The current revision.
        current: Option<u64>,
    },
    /// The request id was used before with different content. This says nothing about the outcome
    /// of the earlier request.
    RequestIdReused,
    /// The request id is older than the period for which the service remembers request ids. This
    /// says nothing about the outcome of earlier calls with the same id.
    RequestIdExpired,
    /// The request id is from the future.
    RequestIdFromFuture,
    /// Any other refusal without effect, such as overload, no leader or a full disk. Contains the
    /// API's name for the reason.
    Other(String),
}

impl Reason {
    /// Whether the service recorded this refusal under the request id. If so, every retry gets the
    /// same refusal.
    pub fn is_recorded_for_retries(&self) -> bool {
        matches!(
            self,
            Reason::AccountExists
                | Reason::AccountNotFound
                | Reason::AccountPurged
                | Reason::StateForbids { .. }
                | Reason::IdentifierUnavailable { .. }
                | Reason::IdentifierNotFound { .. }
                | Reason::LimitExceeded
                | Reason::RestrictionNotFound
                | Reason::LegalHoldNotFound
                | Reason::LegalHold
        )
    }
}
