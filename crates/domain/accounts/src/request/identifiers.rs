//! Requests about one identifier: its release from quarantine, and codes that verify it.

use holdfast_types::{CodePurpose, CredentialId, RequestId, Secret};

use super::IdentifierRef;

/// An operation on one identifier.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum IdentifierOperation {
    /// Ends the quarantine of an identifier that the account had, so that any account can take it.
    /// This is possible even after the account was purged.
    Release(IdentifierRef),
    /// Creates a code with which an identifier of the account can be verified.
    CreateCode(NewVerificationCode),
    /// Verifies the identifier for which a code was created, and carries out its purpose.
    RedeemCode(Redemption),
}

/// A verification code to create.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewVerificationCode {
    /// The caller's request id, from which the code is derived.
    pub seed: Secret<RequestId>,
    /// The identifier that the code verifies. The account must have it, unless the purpose adds it.
    pub identifier: IdentifierRef,
    /// The method of verification to record when the code is redeemed: `[a-z][a-z0-9_]{0,62}`.
    pub method: String,
    /// How long the code is valid, in milliseconds.
    pub lifetime_ms: u64,
    /// What redeeming the code does.
    pub purpose: CodePurpose,
    /// The identifier that `identifier` replaces when the code is redeemed, if any.
    pub replaced: Option<IdentifierRef>,
}

/// A verification code to redeem.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Redemption {
    /// The code.
    pub code: Secret<String>,
    /// The purpose that the code must have.
    pub purpose: CodePurpose,
    /// The hash of a new password, with the id that it gets if the account has no password yet.
    pub password: Option<(CredentialId, Secret<String>)>,
}
