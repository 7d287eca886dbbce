//! A realm: a namespace of accounts with its own rules and keys. The rules are replicated, not
//! configured on each node, so all nodes decide by the same rules.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    Collection, Deletion, IdentifierKind, OTHER_CALLERS, Purpose, RealmId, RealmNumber, Retention,
    SearchIndexes, Share,
};

/// A realm's record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Realm {
    /// The realm's name.
    pub id: RealmId,
    /// The number that represents the realm in keys.
    pub number: RealmNumber,
    /// The secret key for the hash that places an account in the key space (its slot), for derived
    /// ids, and for request digests. It never rotates, because it determines where rows are stored.
    pub slot_key: [u8; 32],
    /// The secret keys, oldest first, that hash identifiers for the storage keys of claims (the
    /// rows that reserve identifiers). New claims use the newest.
    pub claim_keys: Vec<ClaimKey>,
    /// The rules.
    pub config: RealmConfig,
    /// Grows by one with each change of the rules.
    pub revision: u64,
    /// The lowest [`normalizer`](crate::CanonicalIdentifier::normalizer) that an identifier of this
    /// realm can have. It is 1 if nodes of release 0.1.0 may have stored identifiers in the realm.
    pub oldest_normalizer: u32,
    /// Set once the realm is deleted. It counts as purged as soon as its purge begins.
    pub deletion: Option<Deletion>,
    /// An input to every [`SessionStamp`](crate::SessionStamp) of the realm. Changing it ends all
    /// sessions.
    #[serde(default)]
    pub session_seed: [u8; 16],
    /// This rises when all sessions of the realm end, which invalidates earlier
    /// [codes](crate::VerificationCode::generation).
    #[serde(default)]
    pub code_generation: u64,
}

/// One of the secret keys that hash identifiers in claims.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimKey {
    /// The key's id, which is part of each claim's storage key. Starts at `1`.
    pub id: u8,
    /// 256 random bits.
    pub key: [u8; 32],
}

/// The rules of a realm.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RealmConfig {
    /// How long a removed identifier stays reserved for its former account, in milliseconds.
    pub quarantine_ms: u64,
    /// The quarantine in milliseconds for kinds of identifier that override `quarantine_ms`.
    pub quarantine_by_kind_ms: BTreeMap<IdentifierKind, u64>,
    /// How long a deletion can be undone, in milliseconds.
    pub deletion_grace_ms: u64,
    /// The maximum age of a request id in milliseconds, measured by the log clock (see
    /// [`Stamp`](crate::Stamp)). Older requests are rejected, because their records may have been
    /// deleted.
    pub request_window_ms: u64,
    /// The maximum size of an account record, in bytes. `record_bytes` in the crate `accounts`
    /// defines the size.
    pub max_record_bytes: u32,
    /// Whether lookups find an identifier that its owner has not verified.
    pub unverified: UnverifiedPolicy,
    /// Whether an account that has verified an identifier takes it from an account that has not.
    pub displace_unverified: bool,
    /// Whether the local part of an email address is compared without regard to case.
    pub email_local_part_case_insensitive: bool,
    /// The region (ISO 3166-1 alpha-2) for phone numbers without `+`. If empty, such numbers are
    /// refused.
    pub default_phone_region: String,
    /// How long change log events are kept, in milliseconds of log time.
    pub change_retention_ms: u64,
    /// The approximate maximum size of the change log, in bytes.
    pub change_log_bytes_max: u64,
    /// Whether logins and failed logins are recorded as login events.
    pub login_events: bool,
    /// How long login events are kept, in milliseconds of log time.
    pub login_event_retention_ms: u64,
    /// The approximate maximum size of the log of login events, in bytes.
    pub login_event_bytes_max: u64,
    /// The fields by which accounts can be searched.
    pub search: SearchIndexes,
    /// The number of consecutive failed logins after which the account is locked for
    /// `login_lockout_ms`. `0`: never.
    pub login_failures_max: u32,
    /// The same for failed second factors. Each further one locks the account again.
    pub second_factor_failures_max: u32,
    /// How long the lockout after failed logins lasts, in milliseconds.
    pub login_lockout_ms: u64,
    /// Whether a login is accepted with a passkey signature counter of `0` if the stored counter is
    /// higher.
    pub passkey_counter_may_reset: bool,
    /// If a login name matches no other identifier, it is looked up as an external identifier of
    /// this issuer. Empty: there is no such fallback.
    pub username_issuer: String,
    /// Set during a migration from another database.
    pub mirror: Option<Mirror>,
    /// The collections of items, by name.
    pub collections: BTreeMap<String, Collection>,
    /// The rate limit and quota of all callers together.
    pub share: Share,
    /// The rate limits and quotas of individual callers, by name.
    pub caller_shares: BTreeMap<String, Share>,
    /// The purposes to which people can consent, by name.
    pub purposes: BTreeMap<String, Purpose>,
    /// The retention rules.
    pub retention: Retention,
}

/// The other database of a live migration, which has the same accounts as the realm.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mirror {
    /// The name of the other database.
    pub source: String,
    /// The caller that copies the other database's changes into the realm.
    pub caller: String,
    /// Whether the cutover has happened, so that the realm accepts writes. Until then, services
    /// write to the other database.
    pub is_switched: bool,
    /// The realm's revision when this migration setting was made. Mirroring requests must present
    /// it, so that those of an earlier migration are rejected.
    pub generation: u64,
}

impl RealmConfig {
    /// The database that this realm mirrors during a live migration. `None` if there is no
    /// migration, or after the cutover.
    pub fn mirrored(&self) -> Option<&Mirror> {
        self.mirror.as_ref().filter(|mirror| !mirror.is_switched)
    }

    /// Whether a collection is declared for sessions.
    pub fn is_session_collection(&self, collection: &str) -> bool {
        self.collections
            .get(collection)
            .is_some_and(|rules| rules.sessions)
    }

    /// The collections that record the end of their sessions as login events.
    pub fn collections_with_session_events(&self) -> impl Iterator<Item = &String> {
        let asking = self.collections.iter().filter(|(_, rules)| rules.session_events);
        asking.map(|(name, _)| name)
    }

    /// Whether the realm or one of its collections records login events.
    pub fn records_login_events(&self) -> bool {
        self.login_events || self.collections_with_session_events().next().is_some()
    }

    /// The rate limit and quota of this caller.
    pub fn limits_of_caller(&self, caller: &str) -> Share {
        let own = self.caller_shares.get(caller);
        let share = own.or_else(|| self.caller_shares.get(OTHER_CALLERS));
        share.copied().unwrap_or_default()
    }

    /// How long a removed identifier of this kind stays reserved for its former account, in
    /// milliseconds.
    pub fn identifier_quarantine_ms(&self, kind: IdentifierKind) -> u64 {
        *self
            .quarantine_by_kind_ms
            .get(&kind)
            .unwrap_or(&self.quarantine_ms)
    }
}

impl Default for RealmConfig {
    fn default() -> Self {
        const DAY_MS: u64 = 86_400_000;
        RealmConfig {
            quarantine_ms: 30 * DAY_MS,
            // An external issuer never reassigns a subject to another person, so there is no need
            // to reserve a removed one.
            quarantine_by_kind_ms: BTreeMap::from([(IdentifierKind::External, 0)]),
            deletion_grace_ms: 30 * DAY_MS,
            request_window_ms: 3_600_000,
            max_record_bytes: 256 * 1024,
            unverified: UnverifiedPolicy::LookupAndHold,
            displace_unverified: true,
            email_local_part_case_insensitive: true,
            default_phone_region: String::new(),
            change_retention_ms: 7 * DAY_MS,
            change_log_bytes_max: 512 * 1024 * 1024,
            login_events: false,
            login_event_retention_ms: 7 * DAY_MS,
            login_event_bytes_max: 512 * 1024 * 1024,
            search: SearchIndexes::default(),
            login_failures_max: 0,
            second_factor_failures_max: 10,
            login_lockout_ms: 15 * 60_000,
            passkey_counter_may_reset: false,
            username_issuer: String::new(),
            mirror: None,
            collections: BTreeMap::new(),
            share: Share::default(),
            caller_shares: BTreeMap::new(),
            purposes: BTreeMap::new(),
            retention: Retention::default(),
        }
    }
}

/// Whether lookups find an identifier that its owner has not verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum UnverifiedPolicy {
    /// The identifier is reserved for its account, and lookups find it.
    LookupAndHold,
    /// The identifier is reserved for its account, but lookups do not find it until it is verified.
    HoldOnly,
}
