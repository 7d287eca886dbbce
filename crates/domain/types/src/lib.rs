//! The types that all other crates of Holdfast share.
//!
//! Nothing here does I/O, reads a clock or draws a random number.
//!
//! - [`account`] and [`identifier`]: accounts, and their email addresses, phone numbers and user
//!   names.
//! - [`credential`]: password hashes, passkeys and the like.
//! - [`verification`]: codes that prove control of an identifier.
//! - [`item`]: values under an account. [`usage`]: storage usage and quotas.
//! - [`privacy`]: consent, retention, and the entries of the erasure ledger.
//! - [`realm`]: a namespace of accounts with its rules. [`search`]: its search indexes.
//! - [`refusal`]: why a request can be rejected.
//! - [`access`] and [`audit`]: access control and the audit log.
//! - [`placement`]: which shard stores a row. [`family`]: the tables of a node.
//! - [`location`]: the zone and the region of a node.
//! - [`row_kind`]: every kind of row in them.
//! - [`token`] and [`position`]: what a client passes from a response to a later request.
//! - [`ids`] and [`clock`]: names, numbers and time.
//! - [`feature`]: what a cluster may use only after an upgrade.
//! - [`plural`]: nouns that follow a number in a message.
//! - [`split_mix`]: numbers from a seed, for runs that are reproducible.
#![forbid(unsafe_code)]

pub mod access;
pub mod account;
pub mod audit;
mod caller_names;
pub mod clock;
pub mod credential;
pub mod family;
pub mod feature;
pub mod identifier;
pub mod ids;
pub mod item;
pub mod location;
pub mod placement;
pub mod plural;
pub mod position;
pub mod privacy;
pub mod realm;
pub mod refusal;
pub mod row_kind;
pub mod search;
pub mod session;
mod split_mix;
pub mod token;
pub mod usage;
pub mod verification;

pub use access::{
    ACCESS_RULES_MAX, AccessChange, AccessRefusal, AccessRules, OTHER_CALLERS, REVOKED_CERTIFICATES_MAX,
    RealmRoles, Role, SerialNumber,
};
pub use account::{
    Account, AccountState, Attribute, AttributeValue, Deletion, LegalHold, Merge, Restriction,
};
pub use audit::{AuditEntry, AuditGroup, AuditKind, AuditPosition, AuditedCall};
pub use caller_names::{
    ANONYMOUS, CALLER_PATTERN_PREFIX, CallerPattern, TOKEN_CALLER_PREFIX, UNVERIFIED_CALLER_PREFIX,
    is_reserved_name, is_verified_name,
};
pub use clock::{Clock, ClockUncertainty, Correction, Corrections, Era, ExpectedRowState, Millis, Stamp};
pub use credential::{
    AutomaticChangeMarker, Credential, CredentialId, CredentialKind, CredentialValue, LoginActivity,
    LoginAttempt, Passkey, PasskeyDetails, PasswordSetRevision, PasswordUse, RecoveryCode, RetiredSecret,
    Secret, Totp, TotpAlgorithm, requires_second_factor,
};
pub use family::Family;
pub use feature::{FEATURE_LEVEL, Feature, LEVEL_MIN};
pub use identifier::{
    CanonicalIdentifier, Identifier, IdentifierKind, IdentifierNamespace, IdentifierOrigin, Verification,
};
pub use ids::{AccountId, Actor, Caller, ClusterId, NodeId, RealmId, RealmNumber, RequestId};
pub use item::{
    Collection, CollectionCounts, ExpiryIndex, HELD_ITEMS_COLLECTION, Inventory, Item, ItemPlace,
    ItemTransfer, ItemValue, OfRealm, OnMerge, ROTATIONS_COLLECTION, TAKEN_ITEMS_COLLECTION,
};
pub use location::{Location, REBUILD_ID_INCREMENT, former_ids};
pub use placement::{Bucket, Placement, ShardEpoch, ShardId, Slot};
pub use plural::{approximate_duration_text, counted, singular_or_plural, thousands};
pub use position::{PreviousChangeLocation, SnapshotDelivery, StreamPosition};
pub use privacy::{
    CaseId, Consents, Decision, Erasure, Origin, Purpose, PurposeKey, PurposeKeyId, Retention,
    wildcard_purpose_key_id,
};
pub use realm::{ClaimKey, Mirror, Realm, RealmConfig, UnverifiedPolicy};
pub use refusal::{FieldViolation, ItemObstacle, MergeObstacle, Refusal, Rejection};
pub use row_kind::{Content, Fate, Owner, RowKind, WayIn};
pub use search::{SearchField, SearchIndexes};
pub use session::{
    IdleTimeout, KeptSession, Raise, Session, SessionId, SessionRules, SessionStamp, SessionStampScope,
};
pub use split_mix::SplitMix64;
pub use token::ConsistencyToken;
pub use usage::{Share, Usage, UsageOwner};
pub use verification::{CodePurpose, PendingIdentifier, VerificationCode};
