//! The data needed to undo the merge of an account into another one, the *survivor*.

use std::collections::BTreeSet;

use holdfast_types::{Account, Credential, CredentialId, LoginActivity, Restriction};

/// The undo data of a merge: the data that the survivor did not take over, and a list of the data
/// that it did.
#[derive(Debug, Clone, PartialEq)]
pub struct Remains {
    /// The merged account as it was before the merge, without the attributes and restrictions that
    /// moved to the survivor. It still lists its identifiers, although all of them moved.
    pub account: Account,
    /// The merged account's credentials, without those that moved.
    pub credentials: Vec<Credential>,
    /// The merged account's login activity.
    pub activity: LoginActivity,
    /// What moved to the survivor, apart from the identifiers.
    pub moved: MovedByMerge,
}

/// The attributes, restrictions and credentials that a survivor has taken over.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MovedByMerge {
    /// The names of the moved attributes.
    pub attributes: BTreeSet<String>,
    /// The codes of the moved restrictions.
    pub restrictions: BTreeSet<String>,
    /// The survivor's restrictions after this merge, plus those that later merges moved to it.
    /// Undoing the merge compares against this list to find the restrictions that callers have set
    /// since. Releases 0.3.0 and 0.4.0 recorded only the moved restrictions, and 0.2.0 recorded
    /// none.
    pub restrictions_as_moved: Vec<Restriction>,
    /// The ids of the moved credentials.
    pub credentials: BTreeSet<CredentialId>,
}
