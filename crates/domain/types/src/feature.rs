//! The features that an earlier release cannot read or would ignore, and the level of each.
//!
//! During a rolling upgrade, members of two releases share one log. The cluster's *feature level*
//! says what all of them support. It rises when the upgrade is final. Code asks for a [`Feature`],
//! and only this table knows its number.

/// Declares the features, by level.
macro_rules! features {
    ($($level:literal => { $($(#[doc = $doc:literal])+ $name:ident,)+ })+) => {
        /// Something that a cluster may use only from some feature level on. Features are ordered
        /// by their level.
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
        /// Log entries with the rows of many requests, and request records embedded in new
        /// accounts.
        Sequencer,
        /// Credentials, logins and lockouts.
        Logins,
        /// Verification codes, and identifiers that move or are displaced.
        IdentifierLife,
        /// Restrictions with terms, legal holds and merges.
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
        /// Passkeys with all their details, and the claims that find them.
        WholePasskeys,
        /// Used time steps, and retired secrets.
        UsedSecrets,
        /// Codes with a purpose.
        CodePurposes,
        /// Quarantines that depend on the kind of identifier.
        QuarantineByKind,
        /// The revisions that legal holds keep.
        HeldRevisions,
        /// Recording the refusal of an etag that is ahead of the current one, and so may match
        /// later.
        EtagsAhead,
        /// Items: key-value records that applications store with an account.
        Items,
        /// Several realms, and roles for one of them.
        Realms,
        /// Usage tracking, rate limits and quotas.
        Usage,
        /// Consent and retention.
        Consent,
        /// Sealed secrets.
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
        /// Ledger entries for deletion requests, legal holds, restore decisions and purged realms.
        RequestsInLedger,
        /// The time since which an account is idle, and retention with a daily limit.
        IdleTime,
        /// Mirrored realms, the `mover` role, and the issuer of user names.
        Moves,
        /// Etags on credentials, restrictions and imports, and the import in a change event.
        Undo,
        /// Unique keys, updates of items, and transactions across accounts.
        Transactions,
        /// Collections that are declared secret or not.
        SecretCollections,
        /// The role `none`, and stopped callers.
        StoppedCallers,
        /// A new key for receipts, and discarding secrets whose root key is lost.
        KeyReplacement,
    }
    // Release 0.5.0.
    5 => {
        /// Setting the log clock back.
        ClockCorrection,
        /// Logins that store their session, and a password's last use in the activity row.
        WholeLogins,
        /// Collections that the realm owns, and transactions that take items, compare values and
        /// create accounts.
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
        /// Sessions with an ID, a start and a deadline of their own: sliding, absolute timeouts,
        /// rotation and eviction.
        WholeSessions,
        /// Credential changes that require a valid session, and additions that end the other
        /// sessions.
        RequiredSessions,
        /// Code generations, by which a restore invalidates verification codes.
        CodeGenerations,
    }
}

/// The newest feature level that this build supports.
pub const FEATURE_LEVEL: u32 = Feature::ALL[Feature::ALL.len() - 1].level();

impl Feature {
    /// Whether this feature is available at the feature level `level`.
    pub const fn is_in(self, level: u32) -> bool {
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
        assert_eq!(levels, (1..=FEATURE_LEVEL).collect::<Vec<_>>());
    }
}
