//! The requests about consent, retention, and erasures that a restore re-applies.

use std::collections::BTreeMap;

use holdfast_types::{
    CanonicalIdentifier, CaseId, CredentialId, Deletion, Millis, PurposeKeyId, Restriction, Secret,
};

/// An operation for data protection: consent, retention or erasure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Privacy {
    /// Records a grant or withdrawal of consent.
    Consent(NewConsent),
    /// Applies the realm's rules for retention. Holdfast sends this without a request id.
    Retain,
    /// Like `Retain`, but applies only the rules for attributes.
    ExpireAttributes,
    /// Re-applies a purge after a restore, regardless of the account's legal holds. An account that
    /// did not exist yet gets a tombstone.
    PurgeAgain,
    /// After a restore, destroys this consent purpose's encryption key again.
    WithdrawAgain(PurposeKeyId),
    /// After a restore, re-applies the deletion, holds and other changes that came later.
    Reinstate(ChangesToReapply),
    /// Discards secrets whose root key is lost, without reading them.
    GiveUp(UndecryptableData),
}

/// The changes made to an account after the point in time of a restore, which the restore
/// re-applies.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ChangesToReapply {
    /// The account's deletion. `None`: unchanged. `Some(None)`: it was undone.
    pub deletion: Option<Option<Deletion>>,
    /// The legal holds that changed, with the time at which each was placed. `None`: the hold was
    /// lifted. Holds that are not listed stay unchanged.
    pub holds: BTreeMap<CaseId, Option<Millis>>,
    /// The restrictions to add or extend.
    pub restrictions: Vec<Restriction>,
    /// The credentials to revoke.
    pub revoked: Vec<CredentialId>,
    /// The identifiers to remove.
    pub removed: Vec<CanonicalIdentifier>,
}

/// The data of an account that can no longer be decrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UndecryptableData {
    /// The account's credentials.
    Credentials,
    /// The account's consent decisions and purpose keys.
    Consents,
    /// The account's items. The operation only clears the inventory, so the caller must delete the
    /// item rows.
    Items,
}

/// A consent decision to record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewConsent {
    /// The name of the purpose that the person decides about.
    pub purpose: String,
    /// For a grant: the encryption key to store if the purpose has none yet. It is random, and not
    /// part of the request digest. `None`: the decision is a withdrawal.
    pub key: Option<(PurposeKeyId, Secret<[u8; 32]>)>,
    /// The version of the text that the person was shown.
    pub text_version: String,
    /// Where the person made the decision, such as a web form.
    pub source: String,
}
