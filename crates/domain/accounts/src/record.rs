//! The records stored beside accounts: the claims of accounts to identifiers, request records and
//! deadlines. They contain no personal data.

use holdfast_types::{AccountId, Millis, Refusal};

/// The row that reserves an identifier for one account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claim {
    /// The account that holds the identifier, or held it last.
    pub owner: AccountId,
    /// Whether the identifier is held or quarantined.
    pub state: ClaimState,
}

/// Whether an identifier is held or quarantined.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClaimState {
    /// The owner's record lists the identifier.
    Held {
        /// Whether the owner has verified the identifier. Always the same as in the owner's record.
        verified: bool,
    },
    /// The owner removed the identifier. Until `until` (log time) only this owner can take it back.
    /// After that it is free, as if there were no claim.
    Quarantined {
        /// From this instant on any account may claim the identifier.
        until: Millis,
    },
}

impl Claim {
    /// Whether `claimant` may take the identifier at log time `log_clock`.
    pub fn is_claimable_by(&self, claimant: &AccountId, log_clock: Millis) -> bool {
        match self.state {
            ClaimState::Held { .. } => false,
            ClaimState::Quarantined { until } => self.owner == *claimant || log_clock >= until,
        }
    }
}

/// The result of a request, stored under the request id. It is written atomically with the
/// request's effect. So until it expires, it exists if and only if the request ran.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestRecord {
    /// Keyed digest of the request's content. If the same id arrives with a different digest, the
    /// caller has reused it.
    pub digest: [u8; 32],
    /// The result.
    pub outcome: Outcome,
}

/// The result of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The request took effect, or was an import item that was skipped because the account exists.
    Done {
        /// The account.
        account: AccountId,
        /// The account's revision after the request.
        revision: u64,
        /// What an import did with its item. `None`: the request was not an item of an import, or
        /// an older release recorded it.
        action: Option<ImportAction>,
    },
    /// A transaction took effect.
    Transacted {
        /// The account.
        account: AccountId,
        /// The account's revision after the request.
        revision: u64,
        /// The result of its item steps.
        items: ItemStepResults,
    },
    /// The request was refused. A retry with the same id is refused again.
    Refused {
        /// The account that the request was about.
        account: AccountId,
        /// The reason.
        refusal: Refusal,
    },
}

/// What a transaction did with items.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ItemStepResults {
    /// The inventory's revision after the transaction, which is the etag of the items that it
    /// wrote.
    pub revision: u64,
    /// The expiry of the last item that the transaction wrote or took.
    pub expire_time: Option<Millis>,
    /// Depending on the action: the counter's new value, the revision of the taken item, or the
    /// number of sessions ended by ID.
    pub number: i64,
    /// The new counter values after the increments in `writes`, in request order.
    pub counters: Vec<i64>,
    /// The results of the transaction's parts, if it has any.
    pub parts: Vec<AccountPartResult>,
    /// Whether the transaction involves realm-owned items, and all its writes appear in change
    /// events. `holdfast undo` needs this flag. It cannot infer it from the rows, because one log
    /// entry may contain writes to such items from many requests.
    pub is_all_announced: bool,
}

/// What a transaction did in one of its accounts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AccountPartResult {
    /// The account's revision after the request.
    pub revision: u64,
    /// The etag of the items that the part wrote.
    pub item_revision: u64,
}

/// What an import did with one of its items.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ImportAction {
    /// The account was created.
    Created,
    /// The account existed and was updated.
    Updated,
    /// The account existed and was left unchanged.
    Skipped,
}

/// The action to take when a deadline is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DueAction {
    /// The account is purged ([`crate::Operation::Purge`]).
    PurgeAccount,
    /// Restrictions of the account end ([`crate::Lifecycle::EndRestrictions`]).
    EndRestrictions,
    /// The merge of the account becomes final ([`crate::Lifecycle::EndMerge`]).
    EndMerge,
    /// Items of the account are removed or moved ([`crate::Operation::Tidy`]).
    TidyItems,
    /// Expired items of the realm are removed ([`crate::Operation::Expire`]).
    ExpireItems,
}
