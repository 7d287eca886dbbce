//! The requests about consent, retention, and erasures that a restore repeats.

use holdfast_types::{PurposeKeyId, Secret};

/// A change that protects a person's data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Privacy {
    /// Records a decision of the person.
    Consent(NewConsent),
    /// Applies the realm's rules for retention. Holdfast sends this without a request id.
    Retain,
    /// Repeats a purge in a restored state, whatever holds the account had then. An account that
    /// did not exist yet gets its tombstone.
    PurgeAgain,
    /// Repeats the destruction of this key in a restored state.
    WithdrawAgain(PurposeKeyId),
}

/// A decision to record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewConsent {
    /// The purpose.
    pub purpose: String,
    /// For a grant: the key that the account gets if it has none. It is random, and no part of the
    /// request's identity. `None`: a withdrawal.
    pub key: Option<(PurposeKeyId, Secret<[u8; 32]>)>,
    /// The version of the text that the person was shown.
    pub text_version: String,
    /// Where the person decided.
    pub source: String,
}
