//! Converts a realm's rules, in both directions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_accounts::search_field;
use holdfast_types::{
    Actor, Collection, FieldViolation, IdentifierKind, Purpose, Realm, RealmConfig, RealmId, Rejection,
    Retention, SearchField, Share, UnverifiedPolicy,
};

use super::accounts::realm_name;
use super::check::{Check, map_entry_path, sanitize_for_error};
use super::update_mask::read_update_paths;
use super::{collections, privacy, time};
use crate::v1;

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 86_400_000;

/// The paths allowed in UpdateRealm's mask.
const UPDATE_MASK_PATHS: &str = "config.quarantine, config.deletion_grace, config.request_window, \
     config.max_record_bytes, config.unverified, config.email_local_part_case_insensitive, \
     config.default_phone_region, config.change_retention, config.change_log_bytes_max, \
     config.displace_unverified, config.search_indexes, config.login_failures_max, config.login_lockout, \
     config.second_factor_failures_max, config.login_events, config.login_event_retention, \
     config.login_event_bytes_max, \
     config.quarantine_by_kind, config.passkey_counter_may_reset, config.collections, config.share, \
     config.caller_shares, config.purposes, config.retention, config.username_issuer";

const COLLECTIONS_PATH: &str = "config.collections";
/// Update mask paths that the nodes and commands of the previous release add beside
/// [`COLLECTIONS_PATH`], which covers them. Delete them when the floor rises above level 7.
const PATHS_OF_PREVIOUS_RELEASE: [&str; 4] = [
    "config.collections.evict_oldest",
    "config.collections.sessions",
    "config.collections.unique_keys",
    "config.collections.owner",
];

/// The violation for a field of a collection's rules.
pub fn collection_violation(collection: &str, field: &str, why: &str) -> FieldViolation {
    FieldViolation::new(
        format!(
            "{}.{field}",
            map_entry_path("realm.config.collections", collection)
        ),
        why,
    )
}

/// Converts a realm for a response, without its keys.
pub fn to_message(realm: &Realm) -> v1::Realm {
    let config = &realm.config;
    let unverified = match config.unverified {
        UnverifiedPolicy::LookupAndHold => v1::UnverifiedPolicy::LookupAndHold,
        UnverifiedPolicy::HoldOnly => v1::UnverifiedPolicy::HoldOnly,
    };
    v1::Realm {
        name: realm_name(&realm.id),
        etag: etag(realm),
        revision: realm.revision,
        config: Some(v1::RealmConfig {
            quarantine: Some(time::duration_ms(config.quarantine_ms)),
            deletion_grace: Some(time::duration_ms(config.deletion_grace_ms)),
            request_window: Some(time::duration_ms(config.request_window_ms)),
            max_record_bytes: config.max_record_bytes,
            unverified: unverified.into(),
            email_local_part_case_insensitive: config.email_local_part_case_insensitive,
            default_phone_region: config.default_phone_region.clone(),
            change_retention: Some(time::duration_ms(config.change_retention_ms)),
            change_log_bytes_max: config.change_log_bytes_max,
            login_events: config.login_events,
            login_event_retention: Some(time::duration_ms(config.login_event_retention_ms)),
            login_event_bytes_max: config.login_event_bytes_max,
            displace_unverified: config.displace_unverified,
            search_indexes: config.search.fields.iter().map(ToString::to_string).collect(),
            login_failures_max: config.login_failures_max,
            second_factor_failures_max: config.second_factor_failures_max,
            login_lockout: Some(time::duration_ms(config.login_lockout_ms)),
            quarantine_by_kind: config
                .quarantine_by_kind_ms
                .iter()
                .map(|(kind, ms)| (kind.name().to_lowercase(), time::duration_ms(*ms)))
                .collect(),
            passkey_counter_may_reset: config.passkey_counter_may_reset,
            username_issuer: config.username_issuer.clone(),
            collections: config
                .collections
                .iter()
                .map(|(name, one)| (name.clone(), collections::to_message(one)))
                .collect(),
            share: (config.share != Share::default()).then(|| collections::quota_to_message(config.share)),
            caller_shares: config
                .caller_shares
                .iter()
                .map(|(name, one)| (name.clone(), collections::quota_to_message(*one)))
                .collect(),
            purposes: privacy::purposes_to_message(&config.purposes),
            retention: privacy::retention_to_message(&config.retention),
        }),
        usage: None,
        mirror: config.mirror.clone().map(super::mirror::to_message),
        delete_time: realm
            .deletion
            .map(|deletion| time::timestamp(deletion.request_time)),
        purge_time: realm
            .deletion
            .map(|deletion| time::timestamp(deletion.purge_time)),
        search_indexes: config
            .search
            .fields
            .iter()
            .map(|field| {
                let ready = config.search.ready.contains(field);
                v1::SearchIndex {
                    field: field.to_string(),
                    ready,
                    progress_percent: if ready { 100 } else { 0 },
                }
            })
            .collect(),
    }
}

/// A realm's etag.
pub fn etag(realm: &Realm) -> String {
    realm.revision.to_string()
}

/// A parsed UpdateRealm request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UpdateRealm {
    /// The realm that the request addresses.
    pub realm: RealmId,
    /// The etag that the realm must have.
    pub etag: String,
    /// Return the expected result, but change nothing.
    pub validate_only: bool,
    /// Who makes the request and why, as the caller states it.
    pub actor: Actor,
    /// The rules that change.
    pub rules: RuleUpdates,
}

/// The realm rules that a request changes, with their new values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuleUpdates(Vec<RuleUpdate>);

#[derive(Debug, Clone, PartialEq, Eq)]
enum RuleUpdate {
    QuarantineMs(u64),
    DeletionGraceMs(u64),
    RequestWindowMs(u64),
    MaxRecordBytes(u32),
    Unverified(UnverifiedPolicy),
    EmailLocalPartCaseInsensitive(bool),
    DefaultPhoneRegion(String),
    ChangeRetentionMs(u64),
    ChangeLogBytesMax(u64),
    LoginEvents(bool),
    LoginEventRetentionMs(u64),
    LoginEventBytesMax(u64),
    DisplaceUnverified(bool),
    SearchIndexes(BTreeSet<SearchField>),
    LoginFailuresMax(u32),
    SecondFactorFailuresMax(u32),
    LoginLockoutMs(u64),
    QuarantineByKindMs(BTreeMap<IdentifierKind, u64>),
    PasskeyCounterMayReset(bool),
    UsernameIssuer(String),
    /// The parsed collections and their messages. The messages show which fields the request left
    /// unset.
    Collections(BTreeMap<String, Collection>, BTreeMap<String, v1::Collection>),
    Share(Share),
    CallerShares(BTreeMap<String, Share>),
    Purposes(BTreeMap<String, Purpose>),
    Retention(Retention),
}

impl RuleUpdates {
    /// Reads the rules that a mask names.
    pub(super) fn read(check: &mut Check, paths: &[(usize, String)], config: &v1::RealmConfig) -> Self {
        let read = |(at, path): &(usize, String)| {
            read_rule(check, &format!("update_mask.paths[{at}]"), path, config)
        };
        let has_collections = paths.iter().any(|(_, path)| path == COLLECTIONS_PATH);
        let rules = paths
            .iter()
            .filter(|(_, path)| !has_collections || !PATHS_OF_PREVIOUS_RELEASE.contains(&path.as_str()));
        RuleUpdates(rules.filter_map(read).collect())
    }

    /// Whether the new rules include the collections.
    pub fn has_collections(&self) -> bool {
        self.0
            .iter()
            .any(|rule| matches!(rule, RuleUpdate::Collections(..)))
    }

    /// The rules after the change.
    pub fn apply(&self, config: &RealmConfig) -> RealmConfig {
        let mut config = config.clone();
        for change in &self.0 {
            match change.clone() {
                RuleUpdate::QuarantineMs(ms) => config.quarantine_ms = ms,
                RuleUpdate::DeletionGraceMs(ms) => config.deletion_grace_ms = ms,
                RuleUpdate::RequestWindowMs(ms) => config.request_window_ms = ms,
                RuleUpdate::MaxRecordBytes(bytes) => config.max_record_bytes = bytes,
                RuleUpdate::Unverified(policy) => config.unverified = policy,
                RuleUpdate::EmailLocalPartCaseInsensitive(yes) => {
                    config.email_local_part_case_insensitive = yes
                }
                RuleUpdate::DefaultPhoneRegion(region) => config.default_phone_region = region,
                RuleUpdate::ChangeRetentionMs(ms) => config.change_retention_ms = ms,
                RuleUpdate::ChangeLogBytesMax(bytes) => config.change_log_bytes_max = bytes,
                RuleUpdate::LoginEvents(yes) => config.login_events = yes,
                RuleUpdate::LoginEventRetentionMs(ms) => config.login_event_retention_ms = ms,
                RuleUpdate::LoginEventBytesMax(bytes) => config.login_event_bytes_max = bytes,
                RuleUpdate::DisplaceUnverified(yes) => config.displace_unverified = yes,
                RuleUpdate::SearchIndexes(fields) => config.search.declare(fields),
                RuleUpdate::LoginFailuresMax(failures) => config.login_failures_max = failures,
                RuleUpdate::SecondFactorFailuresMax(failures) => config.second_factor_failures_max = failures,
                RuleUpdate::LoginLockoutMs(ms) => config.login_lockout_ms = ms,
                RuleUpdate::QuarantineByKindMs(lengths) => config.quarantine_by_kind_ms = lengths,
                RuleUpdate::PasskeyCounterMayReset(yes) => config.passkey_counter_may_reset = yes,
                RuleUpdate::Collections(mut all, said) => {
                    for ((name, one), said) in all.iter_mut().zip(said.values()) {
                        collections::fill_unset_rules(one, said, config.collections.get(name));
                    }
                    config.collections = all;
                }
                RuleUpdate::UsernameIssuer(issuer) => config.username_issuer = issuer,
                RuleUpdate::Share(share) => config.share = share,
                RuleUpdate::CallerShares(all) => config.caller_shares = all,
                RuleUpdate::Purposes(all) => config.purposes = all,
                RuleUpdate::Retention(rules) => config.retention = rules,
            }
        }
        config
    }
}

/// Parses and validates an UpdateRealm request.
pub fn update_realm(message: v1::UpdateRealmRequest) -> Result<UpdateRealm, Rejection> {
    let mut check = Check::new();
    let realm = check.required("realm", message.realm).unwrap_or_default();
    let name = check.realm_name("realm.name", &realm.name);
    let config = check.required("realm.config", realm.config).unwrap_or_default();
    let paths = read_update_paths(&mut check, message.update_mask);
    if paths.as_ref().is_some_and(Vec::is_empty) {
        check.wrong(
            "update_mask",
            format!("must name at least one of {UPDATE_MASK_PATHS}"),
        );
    }
    let rules = RuleUpdates::read(&mut check, &paths.unwrap_or_default(), &config);
    if message.etag.is_empty() {
        check.wrong(
            "etag",
            "is required: read the realm, and send the etag that the change is based on",
        );
    }
    let actor = check.actor(message.context);
    let update = name.map(|realm| UpdateRealm {
        realm,
        etag: message.etag,
        validate_only: message.validate_only,
        actor,
        rules,
    });
    check.finish(update)
}

fn read_rule(
    check: &mut Check,
    mask_field: &str,
    path: &str,
    config: &v1::RealmConfig,
) -> Option<RuleUpdate> {
    let field = format!("realm.{path}");
    match path {
        "config.quarantine" => {
            read_bounded_ms(check, &field, config.quarantine, 0, 3_650 * DAY_MS).map(RuleUpdate::QuarantineMs)
        }
        "config.deletion_grace" => read_bounded_ms(check, &field, config.deletion_grace, 0, 3_650 * DAY_MS)
            .map(RuleUpdate::DeletionGraceMs),
        "config.request_window" => {
            read_bounded_ms(check, &field, config.request_window, MINUTE_MS, 7 * DAY_MS)
                .map(RuleUpdate::RequestWindowMs)
        }
        "config.max_record_bytes" => {
            let ok = (1_024..=1_048_576).contains(&config.max_record_bytes);
            if !ok {
                check.wrong(&field, "must be 1,024 to 1,048,576");
            }
            ok.then_some(RuleUpdate::MaxRecordBytes(config.max_record_bytes))
        }
        "config.unverified" => match config.unverified() {
            v1::UnverifiedPolicy::LookupAndHold => {
                Some(RuleUpdate::Unverified(UnverifiedPolicy::LookupAndHold))
            }
            v1::UnverifiedPolicy::HoldOnly => Some(RuleUpdate::Unverified(UnverifiedPolicy::HoldOnly)),
            v1::UnverifiedPolicy::Unspecified => {
                check.wrong(&field, "must be LOOKUP_AND_HOLD or HOLD_ONLY");
                None
            }
        },
        "config.email_local_part_case_insensitive" => Some(RuleUpdate::EmailLocalPartCaseInsensitive(
            config.email_local_part_case_insensitive,
        )),
        "config.default_phone_region" => {
            let region = config.default_phone_region.clone();
            let ok = region.is_empty() || region.len() == 2 && region.bytes().all(|b| b.is_ascii_uppercase());
            if !ok {
                check.wrong(
                    &field,
                    "must be two capital letters (ISO 3166-1 alpha-2), or empty",
                );
            }
            ok.then_some(RuleUpdate::DefaultPhoneRegion(region))
        }
        "config.displace_unverified" => Some(RuleUpdate::DisplaceUnverified(config.displace_unverified)),
        "config.search_indexes" => Some(read_search_indexes(check, &field, &config.search_indexes)),
        "config.login_failures_max" => Some(RuleUpdate::LoginFailuresMax(config.login_failures_max)),
        "config.second_factor_failures_max" => Some(RuleUpdate::SecondFactorFailuresMax(
            config.second_factor_failures_max,
        )),
        "config.login_lockout" => read_bounded_ms(check, &field, config.login_lockout, 1_000, 365 * DAY_MS)
            .map(RuleUpdate::LoginLockoutMs),
        "config.quarantine_by_kind" => Some(read_quarantine_durations(
            check,
            &field,
            &config.quarantine_by_kind,
        )),
        "config.passkey_counter_may_reset" => Some(RuleUpdate::PasskeyCounterMayReset(
            config.passkey_counter_may_reset,
        )),
        "config.username_issuer" => Some(RuleUpdate::UsernameIssuer(config.username_issuer.clone())),
        other => read_log_rule(check, mask_field, other, config),
    }
}

/// Reads a rule about the logs of events, or else a compound one.
fn read_log_rule(
    check: &mut Check,
    mask_field: &str,
    path: &str,
    config: &v1::RealmConfig,
) -> Option<RuleUpdate> {
    let field = format!("realm.{path}");
    match path {
        "config.change_retention" => {
            read_log_retention_ms(check, &field, config.change_retention).map(RuleUpdate::ChangeRetentionMs)
        }
        "config.change_log_bytes_max" => {
            read_log_bytes(check, &field, config.change_log_bytes_max).map(RuleUpdate::ChangeLogBytesMax)
        }
        "config.login_events" => Some(RuleUpdate::LoginEvents(config.login_events)),
        "config.login_event_retention" => read_log_retention_ms(check, &field, config.login_event_retention)
            .map(RuleUpdate::LoginEventRetentionMs),
        "config.login_event_bytes_max" => {
            read_log_bytes(check, &field, config.login_event_bytes_max).map(RuleUpdate::LoginEventBytesMax)
        }
        other => read_compound_rule(check, mask_field, other, config),
    }
}

fn read_compound_rule(
    check: &mut Check,
    mask_field: &str,
    path: &str,
    config: &v1::RealmConfig,
) -> Option<RuleUpdate> {
    let field = format!("realm.{path}");
    Some(match path {
        COLLECTIONS_PATH => RuleUpdate::Collections(
            collections::read_collections(check, &field, &config.collections),
            config.collections.clone(),
        ),
        "config.share" => RuleUpdate::Share(collections::read_quota(config.share.unwrap_or_default())),
        "config.caller_shares" => {
            RuleUpdate::CallerShares(collections::read_quotas(check, &field, &config.caller_shares))
        }
        "config.purposes" => RuleUpdate::Purposes(privacy::read_purposes(check, &field, &config.purposes)),
        "config.retention" => {
            let rules = config.retention.clone().unwrap_or_default();
            if rules.accounts_per_day_max == 0
                && (rules.inactive_accounts.is_some() || !rules.attributes.is_empty())
            {
                check.wrong(
                    format!("{field}.accounts_per_day_max"),
                    "is required, so that a wrong rule does not delete everything at once",
                );
            }
            RuleUpdate::Retention(privacy::read_retention(check, &field, &rules))
        }
        unknown => {
            let path = sanitize_for_error(unknown);
            check.wrong(
                mask_field,
                format!("`{path}` cannot be updated; allowed paths: {UPDATE_MASK_PATHS}"),
            );
            return None;
        }
    })
}

fn read_quarantine_durations(
    check: &mut Check,
    field: &str,
    lengths: &BTreeMap<String, prost_types::Duration>,
) -> RuleUpdate {
    let read = lengths.iter().filter_map(|(name, length)| {
        let field = map_entry_path(field, name);
        let mut kinds = (1..).map_while(IdentifierKind::from_u8);
        let Some(kind) = kinds.find(|kind| kind.name().to_lowercase() == *name) else {
            check.wrong(field, "the key must be email, phone, username or external");
            return None;
        };
        Some((
            kind,
            read_bounded_ms(check, &field, Some(*length), 0, 3_650 * DAY_MS)?,
        ))
    });
    RuleUpdate::QuarantineByKindMs(read.collect())
}

fn read_log_retention_ms(check: &mut Check, field: &str, time: Option<prost_types::Duration>) -> Option<u64> {
    read_bounded_ms(check, field, time, HOUR_MS, 3_650 * DAY_MS)
}

fn read_log_bytes(check: &mut Check, field: &str, bytes: u64) -> Option<u64> {
    let ok = bytes >= 1_048_576;
    if !ok {
        check.wrong(field, "must be at least 1,048,576");
    }
    ok.then_some(bytes)
}

fn read_search_indexes(check: &mut Check, field: &str, names: &[String]) -> RuleUpdate {
    let mut fields = BTreeSet::new();
    for (at, name) in names.iter().enumerate() {
        let wrong = match search_field(name) {
            Ok(indexed) => (!fields.insert(indexed)).then_some("occurs twice"),
            Err(why) => Some(why),
        };
        if let Some(wrong) = wrong {
            check.wrong(format!("{field}[{at}]"), wrong);
        }
    }
    RuleUpdate::SearchIndexes(fields)
}

/// Reads a duration within these bounds.
pub(super) fn read_bounded_ms(
    check: &mut Check,
    field: &str,
    duration: Option<prost_types::Duration>,
    min_ms: u64,
    max_ms: u64,
) -> Option<u64> {
    let duration = check.required(field, duration)?;
    let duration = time::read_non_negative_duration(check, field, duration)?;
    let ms = u64::try_from(duration.as_millis())
        .ok()
        .filter(|ms| (min_ms..=max_ms).contains(ms) && Duration::from_millis(*ms) == duration);
    if ms.is_none() {
        let (min_s, max_s) = (min_ms / 1_000, max_ms / 1_000);
        check.wrong(
            field,
            format!("must be {min_s} to {max_s} seconds, in whole milliseconds"),
        );
    }
    ms
}
