//! The requests about an account's lifecycle: individual restrictions, legal holds, a purge without
//! a grace period, and merges.

use std::collections::BTreeSet;

use holdfast_types::{AccountId, Millis, Secret};

use crate::SharedItems;

use crate::IdentifierRef;

/// A change to an account's lifecycle: restrictions, sessions, legal holds, purges and merges.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Lifecycle {
    /// Adds one restriction, or changes the one with the same code.
    AddRestriction(NewRestriction),
    /// Removes one restriction.
    RemoveRestriction {
        /// The restriction's code.
        code: String,
        /// If set, the etag that the account must have.
        etag: Option<String>,
    },
    /// Removes expired restrictions. Holdfast sends this when a deadline is due, without a request
    /// id.
    EndRestrictions {
        /// The deadline that triggered this request.
        deadline: Millis,
    },
    /// Ends all sessions of the account.
    EndSessions {
        /// See [`Operation::kept_session`](crate::Operation::kept_session).
        kept_session: Option<holdfast_types::KeptSession>,
    },
    /// Takes the account back from an intruder.
    Secure(Takeover),
    /// Keeps the account from being purged. A second hold for the same case replaces the first.
    PlaceLegalHold {
        /// The case reference.
        case_reference: String,
    },
    /// Ends a legal hold.
    LiftLegalHold {
        /// The case reference.
        case_reference: String,
    },
    /// Purges the account at once, whatever its state. The request must have a reason.
    PurgeNow {
        /// If set, the etag that the account must have.
        etag: Option<String>,
    },
    /// Merges another account into this one.
    MergeAccount {
        /// The account that is merged into this one.
        merged: AccountId,
        /// Random seed for new encryption keys, one for each consented purpose that the surviving
        /// account has no key for. It is not part of the request digest. Without it, the survivor
        /// gets no new keys.
        key_seed: Option<Secret<[u8; 32]>>,
        /// Whether the survivor's value stays where both accounts have one. Otherwise such a merge
        /// is refused.
        keep_survivor_values: bool,
        /// The leader's comparison of the accounts' items. It is not part of the request digest.
        /// If the merge needs a newer one, it is rejected with `ScanOutdated`.
        shared_items: Option<SharedItems>,
    },
    /// Separates this account from the one that it was merged into.
    UndoMerge,
    /// Makes the merge of this account final, by deleting the data with which it can be undone.
    /// Holdfast sends this when a deadline is due, without a request id.
    EndMerge {
        /// The deadline that triggered this request.
        deadline: Millis,
    },
}

/// What support has found out about the takeover of an account.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Takeover {
    /// The account loses the identifiers that it has gained at or after this time.
    pub since: Millis,
    /// The identifiers that the account keeps or gets back, verified and enabled for logins.
    pub owner_identifiers: Vec<IdentifierRef>,
    /// The collections to empty, besides those that are declared to hold tokens.
    pub empty_collections: BTreeSet<String>,
    /// The collections whose items stay, although they may be tokens.
    pub keep_collections: BTreeSet<String>,
    /// The case reference of the restriction, or empty.
    pub case_reference: String,
}

/// A restriction to add.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NewRestriction {
    /// The restriction's code, `[a-z][a-z0-9_]{0,62}`.
    pub code: String,
    /// When the restriction expires. `None`: it lasts until it is removed.
    pub end: Option<RestrictionEnd>,
    /// The restriction's case reference. Empty: an existing restriction keeps its own.
    pub case_reference: String,
    /// If set, the etag that the account must have.
    pub etag: Option<String>,
    /// Whether the restriction may end earlier than the account's one with this code.
    pub shorten: bool,
    /// Whether an existing restriction loses its case reference if `case_reference` is empty.
    pub clear_case: bool,
}

/// When a restriction expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestrictionEnd {
    /// At this time.
    At(Millis),
    /// This many milliseconds after the request takes effect.
    After(u64),
}

/// The expiry and case reference of a restriction that is set with other fields of an account.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RestrictionTerms {
    /// When the restriction expires. `None`: it lasts until it is removed.
    pub expire_time: Option<Millis>,
    /// The restriction's case reference, or empty.
    pub case_reference: String,
}
