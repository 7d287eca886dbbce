//! The requests of a live migration from another database.

use holdfast_types::{Consents, LoginActivity, Millis, Secret};

use super::{NewAccount, RestoredAccountHistory};

/// Makes an account equal to its row in the source database, or compares the two.
#[derive(Debug, Clone, PartialEq)]
pub struct MirrorRequest {
    /// The version of the realm's migration setting (`Mirror::generation`) that this request is
    /// for. `None`: only compare, and write nothing.
    pub generation: Option<u64>,
    /// The account's row in the source database.
    pub row: SourceRow,
}

/// The state of an account's row in the source database of a live migration.
#[derive(Debug, Clone, PartialEq)]
pub enum SourceRow {
    /// The source has the account. Of its `RestoredAccountHistory`, only the times are used.
    Present(Box<(NewAccount, RestoredAccountHistory)>),
    /// The source has no such user.
    Absent,
    /// A row that cannot be imported.
    Unreadable,
}

/// The additional data in an export with secrets, besides [`NewAccount::credentials`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ImportedSecrets {
    /// The times of the credentials, in their order.
    pub credential_times: Vec<CredentialTimes>,
    /// The last logins.
    pub activity: LoginActivity,
    /// Consent decisions in any order, and purpose keys.
    pub consents: Consents,
    /// Random seed for the encryption keys of consented purposes that have no key yet. It is not
    /// part of the request digest.
    pub key_seed: Option<Secret<[u8; 32]>>,
}

/// The times of an imported credential, as far as they are known.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CredentialTimes {
    /// When the credential was added.
    pub create: Option<Millis>,
    /// When the credential was last replaced.
    pub update: Option<Millis>,
    /// When a login last used the credential.
    pub last_use: Option<Millis>,
}
