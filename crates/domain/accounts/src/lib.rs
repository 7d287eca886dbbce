//! The account rules: from a request, the stored rows and the time, they compute a plan or a reason
//! for rejecting the request.
//!
//! Only the leader of a shard calls [`evaluate`]. The result is data: a [`Plan`] lists the rows
//! that must not have changed (its *guards*) and the rows to write. The leader proposes it to the
//! log. If one of the guards has changed by the time the plan is applied, nothing is written. So
//! these rules run once, on one node, and may change between releases without making replicas
//! diverge.
//!
//! ```text
//! Request ──► has this request id run? ──► is the request well formed? ──► operation (one file
//! each)
//!                 │ yes                        │ no                          │            │
//!                 ▼                            ▼                             ▼            ▼
//!             Replay(record)           Rejected: nothing written      Plan: effect   Plan: refusal
//!                                                                     + record       + record
//! ```
//!
//! There are two kinds of negative results (see [`holdfast_types::Refusal`] and
//! [`holdfast_types::Rejection`]). A refusal depends on committed state, so it is proposed and
//! recorded under the request id, like an effect. A rejection is not recorded: the request itself
//! is invalid, or the caller must read the account again before it retries.
//!
//! The rules in short:
//! - An account id is never reused: a purge leaves a tombstone.
//! - At any instant a canonical identifier belongs to at most one account of the realm. The
//!   [`Claim`] row names that account, and is written in the same plan as the account. The claim of
//!   a removed identifier is quarantined: for some time only the previous owner can take it back.
//! - A request changes its own account only, unless it takes an identifier from another one, merges
//!   the two, or is a transaction with parts. Then all change in the same plan.
//! - Exactly one identifier of each kind that an account has is primary.
//! - Every accepted mutation increases the revision by one, except for recorded logins. The
//!   revision is the etag.
//! - The deadlines of an account are computed from its record: its purge, the end of restrictions,
//!   and the time until which a merge can be undone. An account with a legal hold has no deadline
//!   for its purge.
//! - Credentials and logins are separate rows. They are deleted with the account's data.
//! - Items are separate rows, too. The account's inventory determines which of them exist, so a
//!   deletion takes effect at once, and the rows are removed later (`items`).
//! - What a change means for secrets, codes, holds and the caller's rights is derived from what the
//!   operation wrote (`side_effects`), so no operation can forget it.
//! - A request id has at most one effect. A second request with the same id gets the recorded
//!   outcome.
//!
//! This crate does not await, read a clock, draw random numbers, or know how rows are stored.
#![forbid(unsafe_code)]

mod availability;
mod check;
mod digest;
mod draft;
mod evaluate;
mod event;
mod identifiers;
mod items;
mod lifecycle;
pub mod limits;
mod login_events;
mod lookup;
mod merge;
mod mirrored;
pub mod normalize;
mod operation;
mod pending_login;
mod plan;
mod realm;
mod record;
mod request;
mod retention;
mod rows;
mod search;
mod secrets;
mod side_effects;
mod size;
#[cfg(feature = "testing")]
pub mod testing;
mod verification;
mod view;
mod ways_in;

pub use availability::{Availability, availability};
pub use check::{check_login_method, credential_violations, hash};
pub use digest::digest;
pub use evaluate::evaluate;
pub use event::{ChangeEvent, ChangeKind, ItemChange, SESSIONS_FIELD, is_restriction_code_field};
pub use items::{
    EvictionRank, Found, ItemKeyLookup, SessionSurvey, SharedItems, end_stale_sessions, find_inventory,
    find_item, is_listed, item_bytes, legal_hold_copy, look_up_item, needs_cleanup,
    placeholder_account_for_key, read_taken_items, unique_key_claim,
};
pub use lifecycle::{Lifecycle, NewRestriction, RestrictionEnd, RestrictionTerms, Takeover};
pub use login_events::{LoginDetails, SessionEndCause, realm_sessions_ended};
pub use lookup::{
    LoginName, LookupResult, clear_obsolete_undo_time, find_account, find_final_survivor, look_up,
    look_up_login, look_up_passkey, read_account, read_credentials,
};
pub use merge::{MovedByMerge, Remains};
pub use normalize::canonicalize;
pub use operation::{LOCKED_OUT, LOCKOUT_REASON, TAKEOVER};
pub use pending_login::{PENDING_LOGIN_LIFETIME_MS, PendingLogin};
pub use plan::{Context, EvaluateError, Evaluation, Plan, RequiredRight};
pub use realm::{changes_claim_keys, check_config, is_attribute_name, is_collection_name};
pub use record::{
    AccountPartResult, Claim, ClaimState, DueAction, ImportAction, ItemStepResults, Outcome, RequestRecord,
};
pub use request::{
    ChangeIdentifiers, ChangesToReapply, ConsumedLoginProof, CredentialTimes, ExistingAccountEdit, Expiry,
    ExportedCanonicalForm, FirstFactor, IdentifierChange, IdentifierOperation, IdentifierRef, ImportMode,
    ImportedCredential, ImportedSecrets, ItemAction, ItemCleanupStep, ItemCondition, ItemExpiryBatch,
    ItemStep, Login, MirrorRequest, NewAccount, NewAttribute, NewConsent, NewCredential, NewIdentifier,
    NewVerification, NewVerificationCode, Operation, Part, Privacy, Redemption, ReplaceCredential, Request,
    RestoredAccountHistory, SessionAction, SourceRow, StepPath, Transaction, UndecryptableData, Update,
    UsedCredential,
};
pub use retention::{ExpiredByRetention, expired, expired_attributes};
pub use rows::{
    DueKey, ExpiryKey, HeldRevisionKey, ItemKey, Kind, RequestKey, Row, RowKey, SessionDueKey, kind,
};
pub use search::{
    IndexedValue, Search, SearchPredicate, indexed_values, normalize_search_text, search_field,
};
pub use secrets::{passkey_claim, passkey_claims};
pub use size::{record_bytes, usage_of};
pub use verification::{code_recipient, matches_stored_code, recorded_request_id, verification_code};
pub use view::{Versioned, View};
