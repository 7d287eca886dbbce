//! Codes with which the owner of an identifier proves control of it, such as one in a link that was
//! sent to an email address.

use crate::{IdentifierKind, Millis, Realm, Secret, SessionStamp};

/// What redeeming a code does, besides verifying its identifier.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum CodePurpose {
    /// The code only verifies the identifier.
    #[default]
    Verify,
    /// The login service logs the person in. Holdfast itself only verifies the identifier.
    LogIn,
    /// The code sets the password.
    SetPassword,
    /// The code adds the identifier, perhaps in place of another one.
    NewIdentifier,
    /// The code lets a former user return. It undoes the account's deletion, adds the identifier
    /// even if that is in quarantine, and may set the password.
    Return,
}

impl CodePurpose {
    /// Whether a code with this purpose lets its holder log in to the account.
    pub fn grants_access(self) -> bool {
        matches!(self, Self::LogIn | Self::SetPassword | Self::Return)
    }

    /// Whether the code may be for an identifier that the account does not have.
    pub fn adds_identifier(self) -> bool {
        matches!(self, Self::NewIdentifier | Self::Return)
    }
}

/// The stored record of a verification code. The code and the account's identifiers appear in it
/// only as hashes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct VerificationCode {
    /// The hash of the code.
    pub hash: Secret<[u8; 32]>,
    /// A keyed hash of the identifier that the code verifies.
    pub identifier: [u8; 32],
    /// The method of verification that is recorded with the proof, such as `email_link`.
    pub method: String,
    /// The code is valid until the log clock (see [`Stamp`](crate::Stamp)) reaches this time.
    pub expire_time: Millis,
    /// When the code was redeemed. `None`: it is unused.
    pub use_time: Option<Millis>,
    /// What redeeming the code does.
    pub purpose: CodePurpose,
    /// The identifier to add when the code is redeemed. `None`: the account already had it, or the
    /// code is no longer valid.
    pub pending: Option<PendingIdentifier>,
    /// The realm's [`code_generation`](Realm::code_generation) when the code was created. A later
    /// generation invalidates the code, unless its purpose is only to verify.
    pub generation: u64,
    /// The account's session stamp right after the redemption, so that a retry gets no newer one.
    pub session_stamp: Option<SessionStamp>,
}

impl VerificationCode {
    /// Whether the code can be redeemed when the log clock shows this time.
    pub fn is_valid(&self, realm: &Realm, log_clock: Millis) -> bool {
        let is_current = self.generation >= realm.code_generation || self.purpose == CodePurpose::Verify;
        is_current && self.use_time.is_none() && log_clock < self.expire_time
    }
}

/// An identifier that an account gets when a code is redeemed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingIdentifier {
    /// The kind of identifier.
    pub kind: IdentifierKind,
    /// The issuer of an external identifier; otherwise empty.
    pub issuer: String,
    /// The value as its owner typed it. Personal data.
    pub value: String,
    /// A keyed hash of the identifier that this one replaces.
    pub replaces: Option<[u8; 32]>,
}
