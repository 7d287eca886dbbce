//! The requests about consent, retention, and erasures that a restore repeats.

use std::collections::BTreeMap;

use holdfast_types::{
    CanonicalIdentifier, CaseId, CredentialId, Deletion, Millis, PurposeKeyId, Restriction, Secret,
};

/// A change that protects a person's data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Privacy {
    /// Records a decision of the person.
    Consent(NewConsent),
    /// Applies the realm's rules for retention. Holdfast sends this without a request id.
    Retain,
    /// The same, but only with the rules for attributes.
    ExpireAttributes,
    /// Repeats a purge in a restored state, whatever holds the account had then. An account that
    /// did not exist yet gets its tombstone.
    PurgeAgain,
    /// Repeats the destruction of this key in a restored state.
    WithdrawAgain(PurposeKeyId),
    /// Gives an account of a restored state the deletion and the holds that it had later.
    Reinstate(Reinstatement),
    /// Gives up secrets whose root key is lost, without reading them.
    GiveUp(Lost),
}

/// What has become of an account after a restored moment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reinstatement {
    /// `None`: it stays as it is. `Some(None)`: it was undone.
    pub deletion: Option<Option<Deletion>>,
    /// When each hold was placed. `None`: it was lifted. Other holds stay as they are.
    pub holds: BTreeMap<CaseId, Option<Millis>>,
    /// The restrictions to add or extend.
    pub restrictions: Vec<Restriction>,
    /// The credentials to revoke.
    pub revoked: Vec<CredentialId>,
    /// The identifiers to remove.
    pub removed: Vec<CanonicalIdentifier>,
}

/// What an account has that can no longer be opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lost {
    /// Its credentials.
    Credentials,
    /// Its decisions and purpose keys.
    Consents,
    /// Its items. Only the inventory changes, so the caller deletes their rows.
    Items,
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
