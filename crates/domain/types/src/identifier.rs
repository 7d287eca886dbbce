//! The identifiers of an account: email, phone, username, or a subject at an external issuer.

use serde::{Deserialize, Serialize};

use crate::Millis;

/// The kinds of identifier. Discriminants are stored and must never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[repr(u8)]
pub enum IdentifierKind {
    /// An email address.
    Email = 1,
    /// A phone number.
    Phone = 2,
    /// A user name.
    Username = 3,
    /// A subject at an external issuer (OpenID Connect, SAML).
    External = 4,
}

impl IdentifierKind {
    /// The name used in the API and in messages.
    pub fn name(self) -> &'static str {
        match self {
            IdentifierKind::Email => "EMAIL",
            IdentifierKind::Phone => "PHONE",
            IdentifierKind::Username => "USERNAME",
            IdentifierKind::External => "EXTERNAL",
        }
    }

    /// The kind with this stored discriminant.
    pub fn from_u8(byte: u8) -> Option<Self> {
        match byte {
            1 => Some(IdentifierKind::Email),
            2 => Some(IdentifierKind::Phone),
            3 => Some(IdentifierKind::Username),
            4 => Some(IdentifierKind::External),
            _ => None,
        }
    }

    /// The namespace in which identifiers of this kind are unique.
    pub fn namespace(self) -> IdentifierNamespace {
        match self {
            IdentifierKind::External => IdentifierNamespace::External,
            _ => IdentifierNamespace::Login,
        }
    }
}

/// A set of identifiers in which a canonical form belongs to at most one account of the realm.
///
/// Email, phone and username share one namespace, because people type all three into the same login
/// field.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[repr(u8)]
pub enum IdentifierNamespace {
    /// Email addresses, phone numbers and user names.
    Login = 1,
    /// External identifiers, each a pair of issuer and subject.
    External = 2,
}

/// The form in which identifiers are compared, with the version of the rules that produced it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct CanonicalIdentifier {
    /// The kind of identifier.
    pub kind: IdentifierKind,
    /// For external identifiers the issuer, compared exactly; otherwise empty.
    pub issuer: String,
    /// The canonical text.
    pub text: String,
    /// Version of the normaliser that produced the text, so that a later release can tell which
    /// texts follow older rules.
    pub normalizer: u32,
}

impl CanonicalIdentifier {
    /// The bytes that represent this identifier in a claim, the row that reserves it for one
    /// account: namespace, issuer and text.
    ///
    /// The kind is left out, so that a phone number and a user name with the same text cannot
    /// belong to two accounts. The normaliser's version is left out, so that a text is reserved
    /// under all versions.
    pub fn claim_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.issuer.len() + self.text.len() + 3);
        bytes.push(self.kind.namespace() as u8);
        bytes.extend_from_slice(&(self.issuer.len() as u16).to_be_bytes());
        bytes.extend_from_slice(self.issuer.as_bytes());
        bytes.extend_from_slice(self.text.as_bytes());
        bytes
    }
}

/// One identifier of an account.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identifier {
    /// The value as its owner typed it. Personal data.
    pub value: String,
    /// The identifier's canonical form (and kind, issuer, normaliser version).
    pub canonical: CanonicalIdentifier,
    /// Whether this is the primary (default) identifier of its kind. An account has exactly one
    /// primary for each kind of identifier that it has.
    pub primary: bool,
    /// Whether the identifier may be used to log in.
    pub login_enabled: bool,
    /// Whether and how the owner proved control of the identifier.
    pub verification: Option<Verification>,
    /// When the identifier was added to the account.
    pub create_time: Millis,
    /// How the account came by the identifier. Callers cannot see or set it.
    #[serde(default)]
    pub origin: IdentifierOrigin,
}

impl Identifier {
    /// When the account gained the identifier as the way in that it now is: when it was added,
    /// merged, moved, verified, respelled or enabled for logins, whichever came last.
    pub fn gain_time(&self) -> Millis {
        self.origin.gain_time.unwrap_or_else(|| self.apparent_gain_time())
    }

    /// Sets [`Self::gain_time`]. It takes no space if the identifier's other times show it.
    pub fn set_gain_time(&mut self, time: Millis) {
        self.origin.gain_time = (time != self.apparent_gain_time()).then_some(time);
    }

    fn apparent_gain_time(&self) -> Millis {
        let verified = self.verification.as_ref().map(|proof| proof.time);
        self.create_time.max(verified.unwrap_or_default())
    }
}

/// How an account came by an identifier. The default is that of an import, and of rows that were
/// stored before origins were.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct IdentifierOrigin {
    /// Whether a request other than an import brought the identifier.
    pub is_local: bool,
    /// See [`Identifier::gain_time`]. `None`: the identifier's other times show it.
    pub gain_time: Option<Millis>,
}

/// Proof that the owner controls an identifier.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verification {
    /// The method, `[a-z][a-z0-9_]{0,62}`, such as `email_link`, `sms_code` or `import`.
    pub method: String,
    /// When control was proved.
    pub time: Millis,
}
