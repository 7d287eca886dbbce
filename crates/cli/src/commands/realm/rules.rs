//! The rules of a realm as JSON. `realm get` prints them, an export stores them beside the
//! accounts, and a restore applies them.

use holdfast_client::v1;
use holdfast_wire::convert::time;
use prost::Message;
use serde_json::{Value, json};

use crate::terminal::args::duration;

/// The rules as JSON, with the API's field names.
pub(crate) fn to_json(config: &v1::RealmConfig) -> Value {
    let mut rules = json!({
        "quarantine": seconds_text(config.quarantine),
        "deletion_grace": seconds_text(config.deletion_grace),
        "request_window": seconds_text(config.request_window),
        "max_record_bytes": config.max_record_bytes,
        "unverified": unverified_policy_name(config),
        "email_local_part_case_insensitive": config.email_local_part_case_insensitive,
        "default_phone_region": config.default_phone_region,
        "change_retention": seconds_text(config.change_retention),
        "change_log_bytes_max": config.change_log_bytes_max,
        "displace_unverified": config.displace_unverified,
        "search_indexes": config.search_indexes,
        "login_failures_max": config.login_failures_max,
        "second_factor_failures_max": config.second_factor_failures_max,
        "login_lockout": seconds_text(config.login_lockout),
        "quarantine_by_kind": map_to_json(&config.quarantine_by_kind, |length| seconds_text(Some(*length)).into()),
        "passkey_counter_may_reset": config.passkey_counter_may_reset,
        "collections": map_to_json(&config.collections, collection_to_json),
        "share": share_to_json(config.share.unwrap_or_default()),
        "caller_shares": map_to_json(&config.caller_shares, |one| share_to_json(*one)),
        "purposes": map_to_json(&config.purposes, |one| json!({ "callers": one.callers })),
        "retention": retention_to_json(&config.retention.clone().unwrap_or_default()),
    });
    // Omit this rule if it is unset, so that the JSON still equals that in exports of earlier
    // releases.
    if !config.username_issuer.is_empty() {
        rules["username_issuer"] = config.username_issuer.clone().into();
    }
    if config.login_events || config.collections.values().any(v1::Collection::session_events) {
        for (rule, value) in login_event_rules(config) {
            rules[rule] = value;
        }
    }
    rules
}

/// The rules of login events. [`to_json`] omits them while the realm records none.
fn login_event_rules(config: &v1::RealmConfig) -> [(&'static str, Value); 3] {
    [
        ("login_events", config.login_events.into()),
        (
            "login_event_retention",
            seconds_text(config.login_event_retention).into(),
        ),
        ("login_event_bytes_max", config.login_event_bytes_max.into()),
    ]
}

fn map_to_json<'m, T: 'm>(
    map: impl IntoIterator<Item = (&'m String, &'m T)>,
    convert: impl Fn(&T) -> Value,
) -> Value {
    let entries = map.into_iter();
    entries.map(|(name, one)| (name.clone(), convert(one))).collect()
}

/// A collection's rules in the JSON form of protobuf, so that [`config_with_only_rule`] can parse
/// them.
fn collection_to_json(collection: &v1::Collection) -> Value {
    let names =
        |roles: &mut dyn Iterator<Item = v1::Role>| roles.map(|role| role.as_str_name()).collect::<Vec<_>>();
    let mut rules = json!({
        "read_roles": names(&mut collection.read_roles()),
        "write_roles": names(&mut collection.write_roles()),
        "callers": collection.callers,
        "value_bytes_max": collection.value_bytes_max,
        "items_max": collection.items_max,
        "default_ttl": collection.default_ttl.map(|ttl| seconds_text(Some(ttl))),
        "feed": collection.feed,
        "on_merge": collection.on_merge().as_str_name(),
    });
    // Omit this rule if it is unset, so that the JSON still equals that in exports of earlier
    // releases.
    if let Some(secret) = collection.secret {
        rules["secret"] = secret.into();
    }
    if let Some(tokens) = collection.tokens {
        rules["tokens"] = tokens.into();
    }
    if collection.session_events() {
        rules["session_events"] = true.into();
    }
    if collection.unique_keys() {
        rules["unique_keys"] = true.into();
    }
    if collection.sessions() {
        rules["sessions"] = true.into();
    }
    if collection.owner() == v1::CollectionOwner::Realm {
        rules["owner"] = collection.owner().as_str_name().into();
        rules["ttl_max"] = collection.ttl_max.map(|ttl| seconds_text(Some(ttl))).into();
        rules["no_personal_data"] = collection.no_personal_data.into();
    }
    rules
}

fn retention_to_json(retention: &v1::Retention) -> Value {
    let attributes = retention.attributes.iter();
    let attributes = attributes.map(|(name, length)| (name.clone(), seconds_text(Some(*length))));
    let mut rules = json!({
        "inactive_accounts": retention.inactive_accounts.map(|length| seconds_text(Some(length))),
        "attributes": attributes.collect::<Value>(),
        "accounts_per_day_max": retention.accounts_per_day_max,
    });
    if retention.attribute_removals_per_day_max > 0 {
        rules["attribute_removals_per_day_max"] = retention.attribute_removals_per_day_max.into();
    }
    rules
}

fn share_to_json(share: v1::Share) -> Value {
    json!({ "requests_per_second_max": share.requests_per_second_max, "stored_bytes_max": share.stored_bytes_max })
}

/// A realm configuration with only this rule set. `value` is in the JSON form of protobuf.
fn config_with_only_rule(rule: &str, value: &Value) -> Option<v1::RealmConfig> {
    holdfast_wire::json::to_message(&json!({ rule: value }))
}

/// The policy for unverified identifiers.
pub(super) fn unverified_policy_name(config: &v1::RealmConfig) -> &'static str {
    config
        .unverified()
        .as_str_name()
        .trim_start_matches("UNVERIFIED_POLICY_")
}

/// A duration in the JSON form of protobuf: `604800s`, `1.500s`.
pub(super) fn seconds_text(duration: Option<prost_types::Duration>) -> String {
    let duration = duration.unwrap_or_default();
    match duration.nanos / 1_000_000 {
        0 => format!("{}s", duration.seconds),
        millis => format!("{}.{millis:03}s", duration.seconds),
    }
}

/// A rule that differs between two realms.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct RuleDifference {
    /// Name of the rule.
    pub(crate) rule: String,
    /// The rule's value in the exported rules.
    pub(crate) there: Value,
    /// The rule's value in this realm.
    pub(crate) here: Value,
}

/// The rules that differ between the exported rules (`there`, as JSON) and this realm's (`here`).
/// Rules that only one side has are ignored, because the export may be of another release.
///
/// Retention rules are ignored too. An export has no login times, so after a restore these rules
/// would treat active users as inactive.
pub(crate) fn diff_rules(there: &Value, here: &v1::RealmConfig) -> Vec<RuleDifference> {
    let omitted = login_event_rules(here).map(|(rule, value)| (rule.to_owned(), value));
    let Value::Object(mut here) = to_json(here) else {
        return Vec::new();
    };
    here.extend(omitted);
    here.entry("username_issuer").or_insert_with(|| "".into());
    here.into_iter()
        .filter(|(rule, _)| rule != "retention")
        .filter_map(|(rule, here)| {
            let there = there.get(&rule)?.clone();
            (there != here).then_some(RuleDifference { rule, there, here })
        })
        .collect()
}

/// The update that gives a realm the exported values: a `RealmConfig` and the paths of its update
/// mask.
pub(crate) fn build_update(differences: &[RuleDifference]) -> Result<(v1::RealmConfig, Vec<String>), String> {
    let mut config = v1::RealmConfig::default();
    let mut paths = Vec::new();
    for RuleDifference { rule, there, .. } in differences {
        let wrong = || format!("{rule}: {there} is not a valid value for this rule");
        let text = || there.as_str().ok_or_else(wrong);
        let time = || duration(text()?).map(|time| Some(time::duration(time)));
        let number = || {
            let number = there.as_u64().and_then(|number| u32::try_from(number).ok());
            number.ok_or_else(wrong)
        };
        match rule.as_str() {
            "quarantine" => config.quarantine = time()?,
            "deletion_grace" => config.deletion_grace = time()?,
            "request_window" => config.request_window = time()?,
            "max_record_bytes" => config.max_record_bytes = number()?,
            "unverified" => {
                let name = format!("UNVERIFIED_POLICY_{}", text()?);
                config.unverified = v1::UnverifiedPolicy::from_str_name(&name)
                    .ok_or_else(wrong)?
                    .into();
            }
            "email_local_part_case_insensitive" => {
                config.email_local_part_case_insensitive = there.as_bool().ok_or_else(wrong)?;
            }
            "default_phone_region" => config.default_phone_region = text()?.to_owned(),
            "username_issuer" => config.username_issuer = text()?.to_owned(),
            "change_retention" => config.change_retention = time()?,
            "login_events" => config.login_events = there.as_bool().ok_or_else(wrong)?,
            "login_event_retention" => config.login_event_retention = time()?,
            "login_event_bytes_max" => config.login_event_bytes_max = there.as_u64().ok_or_else(wrong)?,
            "change_log_bytes_max" => {
                config.change_log_bytes_max = there.as_u64().ok_or_else(wrong)?;
            }
            "displace_unverified" => config.displace_unverified = there.as_bool().ok_or_else(wrong)?,
            "search_indexes" => {
                let fields = there.as_array().ok_or_else(wrong)?.iter();
                let fields: Option<Vec<String>> =
                    fields.map(|field| Some(field.as_str()?.to_owned())).collect();
                config.search_indexes = fields.ok_or_else(wrong)?;
            }
            "login_failures_max" => config.login_failures_max = number()?,
            "second_factor_failures_max" => config.second_factor_failures_max = number()?,
            "login_lockout" => config.login_lockout = time()?,
            "quarantine_by_kind" => {
                for (kind, length) in there.as_object().ok_or_else(wrong)? {
                    let length = duration(length.as_str().ok_or_else(wrong)?)?;
                    config
                        .quarantine_by_kind
                        .insert(kind.clone(), time::duration(length));
                }
            }
            "passkey_counter_may_reset" => {
                config.passkey_counter_may_reset = there.as_bool().ok_or_else(wrong)?
            }
            "collections" | "share" | "caller_shares" | "purposes" => {
                let encoded = config_with_only_rule(rule, there)
                    .ok_or_else(wrong)?
                    .encode_to_vec();
                config.merge(&encoded[..]).map_err(|_| wrong())?;
            }
            _ => continue,
        }
        paths.push(format!("config.{rule}"));
    }
    Ok((config, paths))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn rules_can_be_copied_from_one_realm_to_another() {
        let time = |seconds| Some(time::duration(Duration::from_secs(seconds)));
        let there = v1::RealmConfig {
            quarantine: time(60),
            deletion_grace: Some(time::duration(Duration::from_millis(1_500))),
            request_window: time(3_600),
            max_record_bytes: 2_048,
            unverified: v1::UnverifiedPolicy::HoldOnly.into(),
            email_local_part_case_insensitive: true,
            default_phone_region: "CH".to_owned(),
            change_retention: time(86_400),
            change_log_bytes_max: 2_097_152,
            login_events: true,
            login_event_retention: time(7_200),
            login_event_bytes_max: 4_194_304,
            displace_unverified: true,
            search_indexes: vec!["email".to_owned()],
            login_failures_max: 10,
            second_factor_failures_max: 5,
            login_lockout: time(900),
            quarantine_by_kind: [("phone".to_owned(), time(5).unwrap())].into(),
            passkey_counter_may_reset: true,
            username_issuer: String::new(),
            caller_shares: Default::default(),
            collections: Default::default(),
            share: Default::default(),
            purposes: [(
                "ads".to_owned(),
                v1::Purpose {
                    callers: vec!["mailer".to_owned()],
                },
            )]
            .into(),
            retention: None,
        };
        let here = v1::RealmConfig {
            request_window: time(3_600),
            unverified: v1::UnverifiedPolicy::LookupAndHold.into(),
            change_retention: time(604_800),
            ..v1::RealmConfig::default()
        };
        let differences = diff_rules(&to_json(&there), &here);
        let (config, paths) = build_update(&differences).unwrap();
        assert_eq!(paths.len(), 19, "all but the request window: {paths:?}");
        assert_eq!(
            v1::RealmConfig {
                request_window: here.request_window,
                ..config
            },
            there
        );
        assert!(super::diff_rules(&to_json(&there), &there).is_empty());
        let unknown = json!({ "default_phone_region": 5, "of_a_later_release": true });
        let differences = super::diff_rules(&unknown, &here);
        assert!(
            build_update(&differences)
                .unwrap_err()
                .starts_with("default_phone_region: 5")
        );
    }

    #[test]
    fn retention_rules_are_not_copied() {
        let here = v1::RealmConfig {
            change_retention: Some(time::duration(Duration::from_secs(604_800))),
            ..v1::RealmConfig::default()
        };
        let mut there = here.clone();
        there.retention.get_or_insert_default().inactive_accounts = here.change_retention;
        assert_eq!(to_json(&there)["retention"]["inactive_accounts"], "604800s");
        assert!(diff_rules(&to_json(&there), &here).is_empty());
    }

    #[test]
    fn rules_that_an_export_lacks_are_not_compared() {
        let here = v1::RealmConfig {
            change_retention: Some(time::duration(Duration::from_secs(604_800))),
            change_log_bytes_max: 536_870_912,
            ..v1::RealmConfig::default()
        };
        assert!(diff_rules(&json!({ "quarantine": "0s" }), &here).is_empty());
    }
}
