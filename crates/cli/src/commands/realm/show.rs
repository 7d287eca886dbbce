//! Prints realms.

use holdfast_client::v1;
use holdfast_formats::json::time_text;
use serde_json::json;

use super::rules;
use crate::terminal::args::{Global, consistency_token_text};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::output;

/// Prints the realm in a response.
pub(super) fn print_realm(
    global: &Global,
    realm: Option<v1::Realm>,
    token: &[u8],
    validate_only: bool,
) -> Result<(), Failure> {
    let realm = realm.ok_or_else(|| Failure::new(Exit::Internal, "the response contains no realm"))?;
    let config = realm.config.clone().unwrap_or_default();
    let unverified = rules::unverified_policy_name(&config);
    let document = json!({
        "realm": to_json(&realm),
        "consistency_token": consistency_token_text(token),
        "validate_only": validate_only,
    });
    output::print_result(global.output, &document, || {
        let fields = [
            ("name", realm.name.clone()),
            ("etag", realm.etag.clone()),
            ("quarantine", duration_text(config.quarantine)),
            ("quarantine_by_kind", quarantines_text(&config)),
            ("deletion_grace", duration_text(config.deletion_grace)),
            ("request_window", duration_text(config.request_window)),
            ("max_record_bytes", config.max_record_bytes.to_string()),
            ("unverified", unverified.to_owned()),
            (
                "email_local_part_case_insensitive",
                config.email_local_part_case_insensitive.to_string(),
            ),
            ("default_phone_region", config.default_phone_region.clone()),
            ("username_issuer", config.username_issuer.clone()),
            (
                "mirror",
                realm.mirror.as_ref().map(mirror_text).unwrap_or_default(),
            ),
            ("change_retention", duration_text(config.change_retention)),
            ("change_log_bytes_max", config.change_log_bytes_max.to_string()),
            ("login_events", config.login_events.to_string()),
            (
                "login_event_retention",
                duration_text(config.login_event_retention),
            ),
            ("login_event_bytes_max", config.login_event_bytes_max.to_string()),
            ("displace_unverified", config.displace_unverified.to_string()),
            ("login_failures_max", config.login_failures_max.to_string()),
            (
                "second_factor_failures_max",
                config.second_factor_failures_max.to_string(),
            ),
            ("login_lockout", duration_text(config.login_lockout)),
            (
                "passkey_counter_may_reset",
                config.passkey_counter_may_reset.to_string(),
            ),
            (
                "search_indexes",
                realm
                    .search_indexes
                    .iter()
                    .map(index_text)
                    .collect::<Vec<_>>()
                    .join("\n"),
            ),
        ];
        let mut text = output::format_fields(&[&fields[..], &usage_fields(&realm, &config)].concat());
        if validate_only {
            text.push_str("nothing was changed (--validate-only)");
        }
        text
    })
}

fn mirror_text(mirror: &v1::Mirror) -> String {
    match mirror.switched {
        true => format!("{} follows this realm", mirror.source),
        false => format!(
            "{} takes the writes, and {} copies them",
            mirror.source, mirror.caller
        ),
    }
}

/// A realm as JSON.
pub(super) fn to_json(realm: &v1::Realm) -> serde_json::Value {
    let usage = realm.usage.as_ref().map(|usage| {
        json!({
            "accounts": usage.accounts,
            "held_accounts": usage.held_accounts,
            "items": usage.items,
            "stored_bytes": usage.stored_bytes,
            "stored_bytes_by_caller": usage.stored_bytes_by_caller,
        })
    });
    let mirror = realm.mirror.as_ref().map(|mirror| {
        json!({
            "source": mirror.source,
            "caller": mirror.caller,
            "switched": mirror.switched,
            "generation": mirror.generation,
        })
    });
    json!({
        "name": realm.name,
        "etag": realm.etag,
        "revision": realm.revision,
        "config": rules::to_json(&realm.config.clone().unwrap_or_default()),
        "search_indexes": realm.search_indexes.iter().map(index_json).collect::<Vec<_>>(),
        "usage": usage,
        "mirror": mirror,
        "delete_time": realm.delete_time.map(time_text),
        "purge_time": realm.purge_time.map(time_text),
    })
}

/// The output fields for a realm's collections, purposes, retention, quotas, usage and deletion.
fn usage_fields(realm: &v1::Realm, config: &v1::RealmConfig) -> [(&'static str, String); 6] {
    let usage = realm.usage.as_ref().map(|usage| {
        let all = format!(
            "accounts: {}, items: {}, bytes: {}",
            usage.accounts, usage.items, usage.stored_bytes
        );
        let callers = usage.stored_bytes_by_caller.iter();
        callers.fold(all, |text, (caller, bytes)| {
            format!("{text}\nbytes of {caller}: {bytes}")
        })
    });
    [
        (
            "collections",
            config.collections.keys().cloned().collect::<Vec<_>>().join(" "),
        ),
        (
            "purposes",
            config.purposes.keys().cloned().collect::<Vec<_>>().join(" "),
        ),
        ("retention", retention_text(config)),
        ("shares", quotas_text(config)),
        ("stored", usage.unwrap_or_default()),
        (
            "deleted",
            realm
                .purge_time
                .map(|time| format!("purged from {} on", time_text(time)))
                .unwrap_or_default(),
        ),
    ]
}

/// One line for each retention rule, and one for the daily limit. Empty if there is no rule.
pub(crate) fn retention_text(config: &v1::RealmConfig) -> String {
    let retention = config.retention.clone().unwrap_or_default();
    let text = |length| duration_text(Some(length));
    let accounts = retention.inactive_accounts.map(text);
    let mut lines = Vec::from_iter(
        accounts.map(|length| format!("accounts are deleted after {length} without activity")),
    );
    for (name, length) in retention.attributes {
        lines.push(format!(
            "the attribute {name} is removed {} after it was set",
            text(length)
        ));
    }
    if !lines.is_empty() {
        lines.push(
            match (
                retention.accounts_per_day_max,
                retention.attribute_removals_per_day_max,
            ) {
                (changes, 0) => format!("accounts changed per day: at most {changes}"),
                (deletions, removals) => {
                    format!("accounts per day: at most {deletions} deleted, and {removals} losing attributes")
                }
            },
        );
    }
    lines.join("\n")
}

/// A line for the rate limit and storage quota of the realm, and of each caller.
pub(super) fn quotas_text(config: &v1::RealmConfig) -> String {
    let limit = |limit: u64| {
        if limit == 0 {
            "any".to_owned()
        } else {
            limit.to_string()
        }
    };
    let callers = config
        .caller_shares
        .iter()
        .map(|(name, share)| (format!("caller {name}"), share));
    let shares = config
        .share
        .iter()
        .map(|share| ("the realm".to_owned(), share))
        .chain(callers);
    let lines = shares.map(|(who, share)| {
        let (rate, bytes) = (
            limit(share.requests_per_second_max.into()),
            limit(share.stored_bytes_max),
        );
        format!("{who}: {rate} requests per second, {bytes} bytes")
    });
    lines.collect::<Vec<_>>().join("\n")
}

fn index_json(index: &v1::SearchIndex) -> serde_json::Value {
    json!({
        "field": index.field,
        "ready": index.ready,
        "progress_percent": index.progress_percent,
    })
}

fn index_text(index: &v1::SearchIndex) -> String {
    match index.ready {
        true => index.field.clone(),
        false => format!("{} ({} % built)", index.field, index.progress_percent),
    }
}

/// A duration in its short form, such as `7d`. Options like `--quarantine` accept it too.
pub(crate) fn duration_text(duration: Option<prost_types::Duration>) -> String {
    let duration = duration.unwrap_or_default();
    let millis = duration.seconds * 1_000 + i64::from(duration.nanos) / 1_000_000;
    for (unit, ms) in [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000)] {
        if millis % ms == 0 && millis > 0 {
            return format!("{}{unit}", millis / ms);
        }
    }
    format!("{millis}ms")
}

fn quarantines_text(config: &v1::RealmConfig) -> String {
    let lengths = config.quarantine_by_kind.iter();
    let texts: Vec<_> = lengths
        .map(|(kind, length)| format!("{kind}={}", duration_text(Some(*length))))
        .collect();
    texts.join(" ")
}

#[cfg(test)]
mod tests {
    use holdfast_wire::convert::time;

    use super::*;
    use crate::terminal::args::duration;

    #[test]
    fn durations_are_printed_in_the_form_that_options_accept() {
        for text in ["30d", "36h", "90m", "15s", "1500ms", "0ms"] {
            let message = Some(time::duration(duration(text).unwrap()));
            assert_eq!(duration_text(message), text);
            assert_eq!(duration(&rules::seconds_text(message)), duration(text));
        }
    }
}
