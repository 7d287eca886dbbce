//! What a purge and a personal data export do with each kind of row. The match has no wildcard, so
//! a new kind does not compile until it is classified.

use super::RowKind;

/// What becomes of a row when its account is purged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// The purge deletes the row, or removes the personal data from it.
    Deleted,
    /// The background cleanup of items deletes the row after the purge. Erasure compaction waits
    /// until that has happened.
    Tidied,
    /// The row's free text is redacted before erasure compaction. A login event is deleted then.
    Redacted,
    /// The row contains only a keyed hash, or does not refer to an account. It is deleted when it
    /// expires.
    Expires,
    /// Erasure compaction removes the row from a node's files.
    Rewritten,
    /// The row stays. It has nothing about a person but the account's id and times.
    Kept,
}

impl RowKind {
    /// What a purge of the account does to the row, and whether a personal data export includes the
    /// row's content.
    pub const fn privacy(self) -> (Fate, bool) {
        use RowKind::*;
        match self {
            Account | Credentials | VerificationCodes | Remains | Consents | Activity => {
                (Fate::Deleted, true)
            }
            // A personal data export leaves these rows out. They have only secrets, revisions under
            // legal hold, and copies of the account's fields.
            Retired | Held | Index | Indexed => (Fate::Deleted, false),
            Item => (Fate::Tidied, true),
            Inventory | SessionDue => (Fate::Tidied, false),
            Change => (Fate::Redacted, true),
            Audit => (Fate::Redacted, false),
            PurgedRealm | FormerAccount => (Fate::Kept, false),
            Claim | Request | Expiry => (Fate::Expires, false),
            LogEntry | Staged | Restoring => (Fate::Rewritten, false),
            Due | Erasure | Erased | Realm | Inhabited | Import | Sweep | Usage | Consumer | Retaining
            | LastErasure | Stages | Keys | Visit | LastRealm | PasskeySweep | Member | Backup | Founding
            | Clock | Access | State | Applied | Membership | Vote | Purged | Installing | HeldLog
            | Dispute | Identity | PeerDirectory | Founder | Cleaned => (Fate::Kept, false),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Content, Family, Owner};

    #[test]
    fn no_personal_row_is_kept_and_every_secret_of_an_account_is_sealed() {
        for kind in RowKind::ALL {
            let is_plain = kind.key_sensitivity().max(kind.record_sensitivity()) == Content::Plain;
            assert!(
                is_plain || kind.privacy().0 != Fate::Kept || *kind == RowKind::Realm,
                "{kind:?}"
            );
            // `is_sealed` checks only these two families.
            if (kind.owner(), kind.record_sensitivity()) == (Owner::Account, Content::Secret) {
                assert!(
                    [Family::Credential, Family::Activity].contains(&kind.family()),
                    "{kind:?}"
                );
            }
        }
    }
}
