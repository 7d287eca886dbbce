//! How a request can be rejected. The reasons are typed values, so that callers never have to parse
//! strings.
//!
//! A [`Refusal`] depends on the state, so it is proposed and recorded like a write. Otherwise an
//! isolated leader could refuse a request because of stale state, and a late duplicate of a refused
//! request could succeed. A [`Rejection`] is never recorded. Either the request itself is wrong, or
//! the account or the credential has changed since the caller read it.

use serde::{Deserialize, Serialize};

use crate::{AccountState, IdentifierKind, Millis};

/// A request failure that depends on the stored state. It is recorded under the request id, and
/// contains no personal data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// Create: the id is in use, or was once (ids are never reused).
    AccountExists,
    /// No account with this id was ever created.
    AccountNotFound,
    /// The account was purged.
    AccountPurged,
    /// The account's state forbids the operation.
    StateForbids {
        /// The account's state.
        state: AccountState,
    },
    /// The identifier is taken or in quarantine. The response does not reveal which of the two, nor
    /// which account has it.
    IdentifierUnavailable {
        /// The kind of identifier.
        kind: IdentifierKind,
        /// The identifier's position in the request's list, from 0.
        index: u32,
    },
    /// The account does not have the identifier that the request removes or replaces.
    IdentifierNotFound {
        /// The identifier's position in the request's list, from 0.
        index: u32,
    },
    /// The account has no such credential.
    CredentialNotFound,
    /// The account already has a password or recovery codes, or any account has this passkey.
    CredentialExists,
    /// The login is a replay: the recovery code or TOTP time step was used before, or the passkey's
    /// signature counter has not increased.
    CredentialUsed,
    /// The account has no such verification code. It may have expired long ago.
    VerificationCodeNotFound,
    /// The verification code was redeemed before.
    VerificationCodeUsed,
    /// The verification code has expired.
    VerificationCodeExpired,
    /// The account has no restriction with this code.
    RestrictionNotFound,
    /// The account has no legal hold for this case.
    LegalHoldNotFound,
    /// The realm is a read-only mirror of another database during a live migration.
    RealmMirrored,
    /// A legal hold forbids deleting the account's data.
    LegalHold,
    /// Two accounts cannot be merged, or their merge cannot be undone.
    MergeForbidden(MergeObstacle),
    /// The request's etag is newer than the revision of the account or credential. Unlike a stale
    /// etag, it could match later, so this result must be recorded. A multi-account transaction
    /// also reports a stale etag this way.
    EtagAhead {
        /// The revision that the account or the credential had.
        current: u64,
    },
    /// An item does not meet the request's conditions.
    Item {
        /// The position of the step in the request, from 0.
        index: u32,
        /// What is wrong with the item.
        obstacle: ItemObstacle,
    },
    /// The change would exceed a limit of the record.
    LimitExceeded {
        /// The limit: `identifiers`, `attributes`, `labels`, `record_bytes`, `restrictions`,
        /// `legal_holds`, `credentials`, `merges`, `items`, `held_bytes` or `rewritten_bytes`.
        what: String,
        /// The maximum.
        limit: u64,
        /// The count or size that the change would have reached.
        actual: u64,
    },
    /// The account requires two factors, and the login proves only one.
    SecondFactorRequired,
    /// The pending login has ended, or was never issued.
    PendingLoginNotFound,
    /// The request rotates a key that its session has left a while ago. The session has ended.
    SessionTokenReused,
    /// A code is requested for another spelling of the account's email address.
    IdentifierSpellingDiffers,
    /// The change would remove or shorten a restriction that the request does not name.
    RestrictionWeakened {
        /// The restriction's code.
        code: String,
    },
    /// Both accounts of a merge have a value for one key.
    MergeConflict {
        /// `attributes.{name}` or `items.{collection}`.
        field: String,
    },
    /// The account has items that may be tokens, and the request does not say what to do with them.
    CollectionUndecided {
        /// Their collections, sorted.
        collections: Vec<String>,
    },
    /// One part of a multi-account transaction is refused, and therefore the whole transaction.
    InPart {
        /// The position of the part in the request, from 0.
        part: u32,
        /// The reason, which is never itself `InPart`.
        refusal: Box<Refusal>,
    },
}

impl Refusal {
    /// Whether the previous release cannot read a record of this refusal.
    pub fn is_new(&self) -> bool {
        match self {
            Refusal::InPart { refusal, .. } => refusal.is_new(),
            Refusal::SecondFactorRequired
            | Refusal::PendingLoginNotFound
            | Refusal::SessionTokenReused
            | Refusal::IdentifierSpellingDiffers
            | Refusal::RestrictionWeakened { .. }
            | Refusal::MergeConflict { .. }
            | Refusal::CollectionUndecided { .. } => true,
            _ => false,
        }
    }
}

/// Why a request about an item is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ItemObstacle {
    /// The item does not exist.
    Absent,
    /// The item exists.
    Exists,
    /// The item's etag does not match. This is its current revision.
    Revision(u64),
    /// The item's value is not an integer, or the sum overflows.
    NoCounter,
    /// Another account has the item's key, in a collection with unique keys.
    KeyUnavailable,
    /// The counter would fall below the request's minimum.
    BelowMinimum,
    /// The counter would rise above the request's maximum.
    AboveMaximum,
    /// The item has a different value.
    OtherValue,
    /// The request would create a session, but has no session stamp.
    StampMissing,
    /// The account's sessions were ended after the caller read the session stamp that the request
    /// presents.
    StampOutdated,
    /// The request would create a session without an expiry.
    LifetimeMissing,
}

/// Why a merge, or the undoing of one, is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum MergeObstacle {
    /// The account to merge does not exist.
    NotFound,
    /// The account to merge was purged, or is pending deletion.
    Deleted,
    /// The account to merge is already merged into another account.
    Merged,
    /// The account to merge has a legal hold, so its data must stay where it is.
    LegalHold,
    /// The account to merge is itself the survivor of merges that can still be undone.
    HasMerges,
    /// There is no merge to undo: the account is not merged into another one.
    NotMerged,
    /// The merge cannot be undone: the time limit has passed, or the surviving account was purged.
    Final,
}

/// A request failure for which nothing is written, not even a request record. The caller can
/// correct the request, or read the account again if it has changed, and retry with a new request
/// id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rejection {
    /// The request is malformed.
    Invalid(Vec<FieldViolation>),
    /// The account has changed since the caller read it, so the request's etag is stale.
    EtagMismatch {
        /// The current etag.
        current: String,
    },
    /// A merge or its undo is moving the items of an account in the request. The same request may
    /// succeed afterwards.
    ItemsMoving,
    /// The request was built from a scan of the account's items, which have changed since. The scan
    /// must be repeated.
    ScanOutdated,
    /// A new session exceeds its collection's limit, but some of the others may have ended or be
    /// due for eviction. The leader must scan for those, and then repeat the request.
    SessionsUntrimmed,
    /// An import does not match the realm's live migration setting (`mirror`): it has the wrong
    /// mode or caller, or belongs to an earlier migration.
    NotTheMirror,
    /// An import in compare mode has found differences in these fields or subfields. They are
    /// sorted.
    Differs(Vec<String>),
    /// The request id was used before with different content.
    RequestIdReused,
    /// The request id is older than the realm's request window.
    RequestIdExpired {
        /// The oldest creation time that is still accepted.
        oldest: Millis,
    },
    /// The request id's creation time is too far in the future.
    RequestIdFromFuture {
        /// The latest creation time that is accepted.
        latest: Millis,
    },
}

/// One thing wrong with a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FieldViolation {
    /// Path of the field in the request message, for example `account.identifiers[2].value`.
    pub field: String,
    /// What is wrong, and what would be correct.
    pub description: String,
}

impl FieldViolation {
    /// Creates a violation.
    pub fn new(field: impl Into<String>, description: impl Into<String>) -> Self {
        FieldViolation {
            field: field.into(),
            description: description.into(),
        }
    }
}
