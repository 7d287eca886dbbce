//! The list of the ways into an account. The match has no wildcard, so a new kind of row does not
//! compile until it says whether it is one. A new way in does not compile until the account rules
//! say how it ends.

use super::RowKind;

/// Something stored that can let a person into an account.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WayIn {
    /// Addresses and phone numbers receive codes, and a social login needs nothing else.
    Identifiers,
    /// Passwords, passkeys, TOTP and recovery codes.
    Credentials,
    /// One-time codes.
    Codes,
    /// Sessions, and all else that depends on the session stamp, such as pending logins.
    Sessions,
    /// Items whose key or value is a bearer token.
    Tokens,
    /// What the undo of a merge brings back.
    MergedAccounts,
}

impl WayIn {
    /// Every way in, once.
    pub fn all() -> impl Iterator<Item = WayIn> {
        RowKind::ALL.iter().flat_map(|kind| kind.ways_in()).copied()
    }
}

impl RowKind {
    /// The ways in that rows of this kind hold.
    pub const fn ways_in(self) -> &'static [WayIn] {
        use RowKind::*;
        match self {
            Account => &[WayIn::Identifiers],
            Credentials => &[WayIn::Credentials],
            VerificationCodes => &[WayIn::Codes],
            Item => &[WayIn::Sessions, WayIn::Tokens],
            Remains => &[WayIn::MergedAccounts],
            // These only point to the rows above, which every reader checks.
            Claim | Index | Indexed | Inventory | SessionDue | Expiry => &[],
            // These are records of the past. No login reads a secret from them.
            Activity | Retired | Held | Consents | Change | Audit | Request | FormerAccount => &[],
            Due | Erasure | Erased | Realm | PurgedRealm | Inhabited | Import | Sweep | Usage | Consumer
            | Retaining | LastErasure | Stages | Keys | Visit | LastRealm | PasskeySweep | Member
            | Backup | Founding | Clock | Access | State | Applied | Membership | Vote | Purged
            | Installing | HeldLog | Dispute | Identity | PeerDirectory | Founder | Cleaned | LogEntry
            | Staged | Restoring => &[],
        }
    }
}
