//! Checks the rules of a realm.

use holdfast_types::{Collection, FieldViolation, IdentifierKind, OnMerge, RealmConfig, SessionRules};

use crate::limits::{
    CALLER_QUOTAS_MAX, COLLECTIONS_MAX, DELETION_GRACE_MS_MAX, LOGIN_LOCKOUT_MS_MAX, PURPOSES_MAX,
    RECORD_BYTES_MAX, SEARCH_INDEXES_MAX,
};
use crate::normalize::{check_issuer, is_region};

const DAY_MS: u64 = 86_400_000;
const HOUR_MS: u64 = 3_600_000;
const MINUTE_MS: u64 = 60_000;

/// Validates a realm's configuration, and returns the violations. If there are none, it may be
/// proposed. Field paths are those of the public `Realm` message.
pub fn check_config(config: &RealmConfig) -> Vec<FieldViolation> {
    let checks = account_rule_checks(config)
        .into_iter()
        .chain(login_event_checks(config))
        .chain(list_limit_checks(config));
    let collections = config.collections.iter().filter_map(collection_violation);
    checks.filter_map(to_field_violation).chain(collections).collect()
}

fn collection_violation((name, rules): (&String, &Collection)) -> Option<FieldViolation> {
    let (field, why) = session_violation(rules).or_else(|| realm_collection_violation(rules))?;
    Some(FieldViolation::new(
        format!("realm.config.collections[\"{name}\"].{field}"),
        why,
    ))
}

/// The invalid field of a session collection and the reason, if any.
fn session_violation(rules: &Collection) -> Option<(&'static str, &'static str)> {
    let SessionRules {
        lifetime_max_ms,
        evicts,
        ..
    } = rules.session_rules;
    Some(match rules.sessions {
        false if lifetime_max_ms.is_some() => (
            "owner",
            "must be REALM with `ttl_max`, unless the collection has `sessions`",
        ),
        false if evicts => ("evict_oldest", "is only for a collection with `sessions`"),
        false if rules.session_events => ("session_events", "is only for a collection with `sessions`"),
        false => return None,
        _ if rules.of_realm.is_some() => ("owner", "must be ACCOUNT for sessions"),
        _ if rules.default_ttl_ms.is_none() => ("default_ttl", "is required, because sessions must expire"),
        _ if lifetime_max_ms.is_some_and(|max| rules.default_ttl_ms > Some(max)) => (
            "default_ttl",
            "is the idle timeout, and must be at most the absolute timeout in `ttl_max`",
        ),
        _ if evicts && !rules.tracks_login_sessions() => {
            ("items_max", "must be at most 32 with `evict_oldest`")
        }
        _ if !rules.unique_keys => ("unique_keys", "must be true, because its key finds a session"),
        _ if rules.secret != Some(true) => ("secret", "must be true, because a session lets a person in"),
        _ if rules.on_merge != OnMerge::Delete => ("on_merge", "must be DELETE for sessions"),
        _ if rules.feed => (
            "feed",
            "must be false, because the keys of sessions are secret; use `session_events`",
        ),
        _ => return None,
    })
}

/// The invalid field of a collection that the realm owns and the reason, if any.
fn realm_collection_violation(rules: &Collection) -> Option<(&'static str, &'static str)> {
    const TTL_REQUIRED_MESSAGE: &str = "is required, or `ttl_max`, because no purge of a person reaches the realm's \
        items; if none is about a person, declare `no_personal_data` instead";
    Some(match (rules.ttl_max_ms(), rules.of_realm?.no_personal_data) {
        _ if rules.unique_keys => (
            "unique_keys",
            "is only for items of accounts; the realm has each key once anyway",
        ),
        _ if rules.has_tokens() => ("tokens", "is only for items of accounts"),
        (None, false) => ("default_ttl", TTL_REQUIRED_MESSAGE),
        (Some(max), _) if rules.default_ttl_ms > Some(max) => ("default_ttl", "must be at most `ttl_max`"),
        _ => return None,
    })
}

/// Whether a field is valid, the field's name, and the text of its rule.
type FieldCheck = (bool, &'static str, &'static str);

fn account_rule_checks(config: &RealmConfig) -> [FieldCheck; 9] {
    let RealmConfig {
        quarantine_ms,
        quarantine_by_kind_ms,
        deletion_grace_ms,
        request_window_ms,
        max_record_bytes,
        unverified: _,
        displace_unverified: _,
        email_local_part_case_insensitive: _,
        default_phone_region,
        change_retention_ms,
        change_log_bytes_max,
        login_events: _,
        login_event_retention_ms: _,
        login_event_bytes_max: _,
        search: _,
        login_failures_max: _,
        second_factor_failures_max: _,
        login_lockout_ms,
        passkey_counter_may_reset: _,
        username_issuer: _,
        mirror: _,
        collections: _,
        share: _,
        caller_shares: _,
        purposes: _,
        retention: _,
    } = config;
    let ten_years = "must be 0 to 3,650 days";
    let are_quarantines_valid = quarantine_by_kind_ms.values().all(is_valid_quarantine);
    [
        (is_valid_quarantine(quarantine_ms), "quarantine", ten_years),
        (are_quarantines_valid, "quarantine_by_kind", ten_years),
        (
            *deletion_grace_ms <= DELETION_GRACE_MS_MAX,
            "deletion_grace",
            ten_years,
        ),
        (
            (MINUTE_MS..=7 * DAY_MS).contains(request_window_ms),
            "request_window",
            "must be 1 minute to 7 days",
        ),
        (
            (1_024..=RECORD_BYTES_MAX).contains(max_record_bytes),
            "max_record_bytes",
            "must be 1,024 to 1,048,576",
        ),
        (
            is_valid_default_region(default_phone_region),
            "default_phone_region",
            "must be the ISO 3166-1 alpha-2 code of a region with its own phone numbers, or empty",
        ),
        (
            (HOUR_MS..=3_650 * DAY_MS).contains(change_retention_ms),
            "change_retention",
            "must be 1 hour to 3,650 days",
        ),
        (
            *change_log_bytes_max >= 1_048_576,
            "change_log_bytes_max",
            "must be at least 1,048,576",
        ),
        (
            (1_000..=LOGIN_LOCKOUT_MS_MAX).contains(login_lockout_ms),
            "login_lockout",
            "must be 1 second to 365 days",
        ),
    ]
}

fn login_event_checks(config: &RealmConfig) -> [FieldCheck; 2] {
    [
        (
            (HOUR_MS..=3_650 * DAY_MS).contains(&config.login_event_retention_ms),
            "login_event_retention",
            "must be 1 hour to 3,650 days",
        ),
        (
            config.login_event_bytes_max >= 1_048_576,
            "login_event_bytes_max",
            "must be at least 1,048,576",
        ),
    ]
}

fn list_limit_checks(config: &RealmConfig) -> [FieldCheck; 5] {
    let issuer = &config.username_issuer;
    [
        (
            issuer.is_empty() || check_issuer(IdentifierKind::External, issuer).is_ok(),
            "username_issuer",
            "must be valid as the issuer of an identifier, or empty",
        ),
        (
            config.search.fields.len() <= SEARCH_INDEXES_MAX,
            "search_indexes",
            "must have at most 32 fields",
        ),
        (
            config.purposes.len() <= PURPOSES_MAX,
            "purposes",
            "must have at most 32 entries",
        ),
        (
            config.collections.len() <= COLLECTIONS_MAX,
            "collections",
            "must have at most 100 entries",
        ),
        (
            config.caller_shares.len() <= CALLER_QUOTAS_MAX,
            "caller_shares",
            "must have at most 1,000 entries",
        ),
    ]
}

/// Whether a realm may declare a collection with this name: `[a-z][a-z0-9_-]{0,62}`.
pub fn is_collection_name(name: &str) -> bool {
    crate::check::is_valid_name(name, "_-")
}

/// Whether an attribute may have this name: `[a-z][a-z0-9_.]{0,62}`.
pub fn is_attribute_name(name: &str) -> bool {
    crate::check::is_valid_name(name, "_.")
}

fn to_field_violation((ok, field, rule): FieldCheck) -> Option<FieldViolation> {
    (!ok).then(|| FieldViolation::new(format!("realm.config.{field}"), rule))
}

fn is_valid_quarantine(ms: &u64) -> bool {
    *ms <= 3_650 * DAY_MS
}

fn is_valid_default_region(region: &str) -> bool {
    region.is_empty()
        || (region.len() == 2 && region.bytes().all(|b| b.is_ascii_uppercase()) && is_region(region))
}

/// Whether the new configuration changes the keys under which identifiers are reserved (claimed).
/// That is allowed only before the realm's first account is created. Otherwise the same address
/// could be claimed twice, by two owners.
pub fn changes_claim_keys(before: &RealmConfig, after: &RealmConfig) -> bool {
    before.email_local_part_case_insensitive != after.email_local_part_case_insensitive
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_rules_are_fine_and_nonsense_is_not() {
        assert_eq!(check_config(&RealmConfig::default()), vec![]);
        let swiss = RealmConfig {
            default_phone_region: "CH".into(),
            ..RealmConfig::default()
        };
        assert_eq!(check_config(&swiss), vec![]);
        let nonsense = RealmConfig {
            quarantine_ms: u64::MAX,
            deletion_grace_ms: u64::MAX,
            request_window_ms: 0,
            max_record_bytes: 0,
            default_phone_region: "XQ".into(),
            change_retention_ms: 0,
            change_log_bytes_max: 0,
            login_lockout_ms: 0,
            ..RealmConfig::default()
        };
        let fields: Vec<String> = check_config(&nonsense)
            .into_iter()
            .map(|violation| violation.field)
            .collect();
        let names = [
            "quarantine",
            "deletion_grace",
            "request_window",
            "max_record_bytes",
            "default_phone_region",
            "change_retention",
            "change_log_bytes_max",
            "login_lockout",
        ];
        assert_eq!(fields, names.map(|name| format!("realm.config.{name}")));
    }
}
