//! The data with which the merge of an account into another one, the *survivor*, can be undone.

use std::collections::BTreeSet;

use holdfast_types::{Account, Credential, CredentialId, LoginActivity, Restriction};

/// What the survivor has not taken over from the merged account, and a list of what it has.
#[derive(Debug, Clone, PartialEq)]
pub struct Remains {
    /// The account as it was, without the attributes and restrictions that moved to the survivor.
    /// Its identifiers are those that it had: all of them moved.
    pub account: Account,
    /// Its credentials, without those that moved.
    pub credentials: Vec<Credential>,
    /// The logins to it.
    pub activity: LoginActivity,
    /// What moved to the survivor, apart from the identifiers.
    pub moved: Moved,
}

/// The attributes, restrictions and credentials that a survivor has taken over.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Moved {
    /// The names of attributes.
    pub attributes: BTreeSet<String>,
    /// The codes of restrictions.
    pub restrictions: BTreeSet<String>,
    /// The survivor's restrictions as this merge and later ones have left them. Releases 0.3.0 and
    /// 0.4.0 noted only those that moved, and 0.2.0 none.
    pub restrictions_as_moved: Vec<Restriction>,
    /// The ids of credentials.
    pub credentials: BTreeSet<CredentialId>,
}
