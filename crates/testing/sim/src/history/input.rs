//! What clients ask for.

use serde::{Deserialize, Serialize};

use super::{ChangeKind, LifecycleChange};

/// The request of an operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "op", rename_all = "snake_case")]
pub enum Input {
    /// CreateAccount.
    Create {
        /// The account's id.
        account: String,
        /// The account's display name.
        fingerprint: String,
        /// The account's identifiers, in canonical form.
        identifiers: Vec<String>,
    },
    /// UpdateAccount of the display name.
    Update {
        /// The account's id.
        account: String,
        /// If set, the revision that the account must have, as given by the request's etag.
        if_etag: Option<u64>,
        /// The new display name.
        fingerprint: String,
    },
    /// ChangeIdentifiers. A replacement is recorded as one identifier to remove and one to add.
    ChangeIdentifiers {
        /// The account's id.
        account: String,
        /// If set, the revision that the account must have, as given by the request's etag.
        if_etag: Option<u64>,
        /// Identifiers to add, canonical.
        add: Vec<String>,
        /// Identifiers to remove, canonical.
        remove: Vec<String>,
    },
    /// The source account's half of moving an identifier to another account. The target account's
    /// half is recorded as [`Input::ChangeIdentifiers`] with the same request ID.
    Lose {
        /// The id of the account that loses the identifier. It may be waiting to be purged.
        account: String,
        /// The identifier, canonical.
        identifier: String,
    },
    /// The absorbed account's half of a merge. The surviving account's half is recorded as
    /// [`Input::ChangeIdentifiers`] with the same request ID. The checks treat an absorbed account
    /// as purged.
    Vanish {
        /// The id of the account that disappears.
        account: String,
    },
    /// A change that makes a new revision of an account, but changes nothing that an
    /// [`AccountView`](super::AccountView) shows.
    Touch {
        /// The account's id.
        account: String,
        /// The kind of the change.
        kind: ChangeKind,
    },
    /// DeleteAccount.
    Delete {
        /// The account's id.
        account: String,
        /// If set, the revision that the account must have, as given by the request's etag.
        if_etag: Option<u64>,
    },
    /// UndeleteAccount.
    Undelete {
        /// The account's id.
        account: String,
        /// If set, the revision that the account must have, as given by the request's etag.
        if_etag: Option<u64>,
    },
    /// A call of LifecycleService.
    Lifecycle {
        /// The account's id.
        account: String,
        /// The change that the call makes.
        change: LifecycleChange,
        /// If set, the revision that the account must have, as given by the request's etag. Only
        /// calls that change restrictions have an etag.
        if_etag: Option<u64>,
    },
    /// One item of an import. It is a mutation whose request is identified by import and index.
    ImportItem {
        /// The import's id.
        import: String,
        /// The item's index.
        index: u64,
        /// What to do if the account exists.
        mode: ImportMode,
        /// The account's id.
        account: String,
        /// The account's display name. An import in `Patch` mode does not write it.
        fingerprint: String,
        /// The account's identifiers, in canonical form.
        identifiers: Vec<String>,
        /// Whether the item's account is pending deletion, so that it will be purged.
        pending: bool,
    },
    /// GetAccount.
    Get {
        /// The account's id.
        account: String,
        /// The required freshness.
        consistency: Consistency,
    },
    /// BatchGetAccounts.
    BatchGet {
        /// The accounts' ids, each once.
        accounts: Vec<String>,
        /// The required freshness.
        consistency: Consistency,
    },
    /// LookupAccount.
    Lookup {
        /// The identifier, canonical.
        identifier: String,
        /// The required freshness.
        consistency: Consistency,
    },
    /// ListAccounts: one page of a scan, without a filter (every state except DELETED). Or
    /// SearchAccounts by creation time, which has the same guarantees.
    List {
        /// Identifies the scan. All its pages have the same value.
        scan: u64,
        /// The page's position in the scan, from 0.
        page: u32,
        /// The required freshness.
        consistency: Consistency,
    },
    /// `ExportAccounts` without a filter, which returns every account from one consistent snapshot.
    /// Its response is recorded as a single, last page.
    Export {
        /// The required freshness.
        consistency: Consistency,
    },
}

impl Input {
    /// The account that a mutation changes. `None` for reads.
    pub fn changed_account(&self) -> Option<&str> {
        match self {
            Input::Create { account, .. }
            | Input::Update { account, .. }
            | Input::ChangeIdentifiers { account, .. }
            | Input::Lose { account, .. }
            | Input::Vanish { account }
            | Input::Touch { account, .. }
            | Input::Delete { account, .. }
            | Input::Undelete { account, .. }
            | Input::Lifecycle { account, .. }
            | Input::ImportItem { account, .. } => Some(account),
            Input::Get { .. }
            | Input::BatchGet { .. }
            | Input::Lookup { .. }
            | Input::List { .. }
            | Input::Export { .. } => None,
        }
    }

    /// The display name that the request writes. It is unique, so it identifies the request.
    pub fn fingerprint(&self) -> Option<&str> {
        match self {
            Input::ImportItem {
                mode: ImportMode::Patch,
                ..
            } => None,
            Input::Create { fingerprint, .. }
            | Input::Update { fingerprint, .. }
            | Input::ImportItem { fingerprint, .. } => Some(fingerprint),
            _ => None,
        }
    }

    /// Whether the request can lead to the account's purge, or merges the account into another one.
    pub fn may_lead_to_purge(&self) -> bool {
        matches!(
            self,
            Input::Delete { .. }
                | Input::Vanish { .. }
                | Input::ImportItem { pending: true, .. }
                | Input::Lifecycle {
                    change: LifecycleChange::Purge,
                    ..
                }
        )
    }

    /// Whether the call adds a temporary restriction, whose expiry later changes the account again.
    pub fn adds_temporary_restriction(&self) -> bool {
        matches!(
            self,
            Input::Lifecycle {
                change: LifecycleChange::Restrict,
                ..
            }
        )
    }

    /// The revision that the account must have, if the request has an etag.
    pub fn if_etag(&self) -> Option<u64> {
        match self {
            Input::Update { if_etag, .. }
            | Input::ChangeIdentifiers { if_etag, .. }
            | Input::Delete { if_etag, .. }
            | Input::Lifecycle { if_etag, .. }
            | Input::Undelete { if_etag, .. } => *if_etag,
            _ => None,
        }
    }

    /// The identifiers that the request adds to its account.
    pub fn added_identifiers(&self) -> &[String] {
        match self {
            Input::Create { identifiers, .. } | Input::ImportItem { identifiers, .. } => identifiers,
            Input::ChangeIdentifiers { add, .. } => add,
            _ => &[],
        }
    }

    /// The required freshness of a read.
    pub fn consistency(&self) -> Option<Consistency> {
        match self {
            Input::Get { consistency, .. }
            | Input::BatchGet { consistency, .. }
            | Input::Lookup { consistency, .. }
            | Input::List { consistency, .. }
            | Input::Export { consistency } => Some(*consistency),
            _ => None,
        }
    }
}

/// What an import does if the account exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ImportMode {
    /// Report an error.
    Create,
    /// Replace the account with the item.
    Upsert,
    /// Leave the account as it is.
    Skip,
    /// Add the item's identifiers to the account. If there is no account, report an error.
    Patch,
}

/// The required freshness of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Consistency {
    /// Includes everything acknowledged before the read.
    Linearizable,
    /// May be stale.
    Stale {
        /// The maximum staleness in milliseconds. `None` for any.
        max_ms: Option<u64>,
    },
    /// May be arbitrarily stale, but includes all changes up to an earlier answer's consistency
    /// token.
    AtLeast {
        /// The operation whose answer contained the token.
        operation: u64,
        /// The log index in the token.
        position: u64,
    },
}
