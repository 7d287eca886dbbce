//! The features that an earlier release cannot read or would ignore, and the level of each.
//!
//! During a rolling upgrade, members of two releases share one log. The cluster's *feature level*
//! says what all of them support. It rises when the upgrade is final. Code asks for a [`Feature`],
//! and only this table knows its number.

/// Declares the features, by level.
macro_rules! features {
    ($($level:literal => { $($(#[doc = $doc:literal])+ $name:ident,)+ })+) => {
        /// A feature that a cluster may use only from a certain feature level on. Features are
        /// ordered by their level.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Feature {
            $($($(#[doc = $doc])+ $name,)+)+
        }

        impl Feature {
            /// All features, in the order of their levels.
            pub const ALL: &[Feature] = &[$($(Feature::$name,)+)+];

            /// The lowest feature level that has this feature.
            pub const fn level(self) -> u32 {
                match self {
                    $($(Feature::$name)|+ => $level,)+
                }
            }
        }
    };
}

features! {
    // Release 0.1.0.
    1 => {
        /// Accounts with identifiers and attributes, their deletion, and imports.
        Accounts,
    }
    // Release 0.2.0.
    2 => {
        /// Log entries that combine the writes of many requests, and request records that are
        /// stored inside the rows of new accounts.
        Sequencer,
        /// Credentials, logins and lockouts.
        Logins,
        /// Verification codes, and identifiers that one account takes from another, by request or
        /// by verifying them first.
        IdentifierLife,
        /// Restrictions with an expiry or a case reference, legal holds, and account merges.
        Lifecycle,
        /// Imports with the mode PATCH.
        PatchingImports,
        /// Search indexes.
        Search,
        /// Access rules.
        Roles,
        /// The stored audit log.
        AuditLog,
    }
    // Release 0.3.0.
    3 => {
        /// Passkeys with their full WebAuthn record, and the rows that map a passkey's id to its
        /// account.
        WholePasskeys,
        /// Remembering used TOTP time steps, and secrets that were replaced or revoked.
        UsedSecrets,
        /// Verification codes that do more than verify, such as logging in or setting a password.
        CodePurposes,
        /// A separate quarantine period for each kind of removed identifier.
        QuarantineByKind,
        /// Copies of the account revisions that legal holds preserve.
        HeldRevisions,
        /// Recording the refusal of a request whose etag is newer than the current revision. Such
        /// an etag may match later, so a delayed duplicate could otherwise succeed.
        EtagsAhead,
        /// Items: key-value records that applications store with an account.
        Items,
        /// Multiple realms, and roles that apply in only one realm.
        Realms,
        /// Usage tracking, rate limits and quotas.
        Usage,
        /// Consent and retention.
        Consent,
        /// Secrets that are encrypted at rest (sealed).
        Sealing,
        /// The erasure ledger, erasure compaction and registered consumers.
        Erasures,
        /// Audit records of reads and purges.
        AuditOfReads,
        /// Revoked certificates.
        RevokedCertificates,
        /// Read replicas.
        ReadReplicas,
        /// Compressed backups.
        CompressedBackups,
    }
    // Release 0.4.0.
    4 => {
        /// Erasure ledger entries for deletion requests, legal holds, purged realms, and deletions
        /// that a restore did not re-apply.
        RequestsInLedger,
        /// Tracking when a caller last changed an account, and a daily limit on the accounts that
        /// retention rules change.
        IdleTime,
        /// Live migration: realms that mirror another database, the `mover` role, and logins by the
        /// user names of an external issuer.
        Moves,
        /// Support for undoing changes: etags on credentials, restrictions and imports, and the
        /// import id in change events.
        Undo,
        /// Unique keys, updates of items, and transactions across accounts.
        Transactions,
        /// An explicit setting for whether a collection holds secrets.
        SecretCollections,
        /// The role `none`, and blocking the writes of individual callers.
        StoppedCallers,
        /// Replacing the key that signs erasure receipts, and discarding secrets whose root key is
        /// lost.
        KeyReplacement,
    }
    // Release 0.5.0.
    5 => {
        /// Setting the log clock back.
        ClockCorrection,
        /// Logins that store a session in the same write, and recording a password's last use in
        /// the account's login activity row.
        WholeLogins,
        /// Collections that the realm owns, and transactions that read and delete items atomically,
        /// compare values and create accounts.
        RealmItems,
        /// Callers that authenticate with tokens, and patterns in access rules.
        Tokens,
    }
    // Release 0.6.0.
    6 => {
        /// Session stamps, session collections, and password rehashing.
        Sessions,
    }
    // Release 0.7.0.
    7 => {
        /// Sessions with their own ID, start time and expiry deadline. These allow extension on
        /// use, absolute timeouts, key rotation and eviction.
        WholeSessions,
        /// Credential changes that require a valid session, and ending an account's other sessions
        /// when a credential is added.
        RequiredSessions,
        /// A counter per realm that a restore increments to invalidate earlier verification codes.
        CodeGenerations,
    }
}

/// The newest feature level that this build supports.
pub const FEATURE_LEVEL: u32 = 8;

/// The floor: the lowest feature level at which this build serves. It is that of the previous
/// release.
pub const LEVEL_MIN: u32 = 7;

impl Feature {
    /// Whether this feature is available at the feature level `level`.
    pub const fn is_available_at(self, level: u32) -> bool {
        level >= self.level()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_levels_rise_without_a_gap() {
        let mut levels: Vec<u32> = Feature::ALL.iter().map(|feature| feature.level()).collect();
        levels.dedup();
        assert_eq!(levels, (1..=LEVEL_MIN).collect::<Vec<_>>());
    }
}
