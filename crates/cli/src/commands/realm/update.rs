//! `holdfast realm update`

use std::time::Duration;

use clap::{Args, ValueEnum};
use holdfast_client::v1;
use holdfast_wire::convert::time;

use super::show;
use crate::terminal::args::{AuditArgs, Global, duration, duration_with_unit, not_empty};
use crate::terminal::exit::Failure;

/// `--quarantine` and `--deletion-grace` cause a warning below this duration. It may be a typo,
/// such as `30` instead of `30d`.
const SHORT_PERIOD_WARNING_THRESHOLD: Duration = Duration::from_secs(86_400);

/// Change rules of the realm.
///
/// New rules apply to later requests. Deadlines that are already set do not change.
#[derive(Debug, Args)]
pub(crate) struct Update {
    /// How long a removed identifier is reserved before another account can claim it, such as 30d.
    #[arg(long, value_name = "TIME", value_parser = parse_duration_arg)]
    quarantine: Option<DurationArg>,
    /// A different quarantine for one kind of identifier, such as phone=90d. An empty value removes
    /// it. May be repeated.
    #[arg(long, value_name = "KIND=TIME", value_parser = parse_kind_quarantine)]
    quarantine_of: Vec<(String, Option<Duration>)>,
    /// How long a deleted account can be restored, such as 30d.
    #[arg(long, value_name = "TIME", value_parser = parse_duration_arg)]
    deletion_grace: Option<DurationArg>,
    /// Maximum age of a request ID, such as 1h. Retries within this window are idempotent.
    #[arg(long, value_name = "TIME", value_parser = parse_duration_arg)]
    request_window: Option<DurationArg>,
    /// Maximum size of an account record.
    #[arg(long, value_name = "BYTES")]
    max_record_bytes: Option<u32>,
    /// Policy for unverified identifiers.
    #[arg(long, value_enum)]
    unverified: Option<Unverified>,
    /// Whether the local part of email addresses is case-insensitive. Cannot be changed once the
    /// realm has accounts.
    #[arg(long, value_name = "BOOL")]
    email_local_part_case_insensitive: Option<bool>,
    /// Region of phone numbers without +, such as CH. If empty, such numbers are refused. Set it
    /// before the first import: a later change applies to all lookups, but not to stored numbers.
    #[arg(long, value_name = "REGION")]
    default_phone_region: Option<String>,
    /// How long changes are kept for `watch` and `account history`, such as 7d.
    #[arg(long, value_name = "TIME", value_parser = parse_duration_arg)]
    change_retention: Option<DurationArg>,
    /// Approximate maximum size of the changes kept.
    #[arg(long, value_name = "BYTES")]
    change_log_bytes_max: Option<u64>,
    /// Whether logins and failed logins are recorded for `watch --logins`.
    #[arg(long, value_name = "BOOL")]
    login_events: Option<bool>,
    /// How long the events of logins and sessions are kept, such as 7d.
    #[arg(long, value_name = "TIME", value_parser = parse_duration_arg)]
    login_event_retention: Option<DurationArg>,
    /// Approximate maximum size of the events of logins and sessions that are kept.
    #[arg(long, value_name = "BYTES")]
    login_event_bytes_max: Option<u64>,
    /// Whether an account that verifies an identifier takes it from an account that has not
    /// verified it.
    #[arg(long, value_name = "BOOL")]
    displace_unverified: Option<bool>,
    /// Restrict an account after this many failed logins in a row. 0: never.
    #[arg(long, value_name = "COUNT")]
    login_failures_max: Option<u32>,
    /// Restrict an account after this many failed second factors. Default: 10. 0: never.
    #[arg(long, value_name = "COUNT")]
    second_factor_failures_max: Option<u32>,
    /// How long the restriction after failed logins lasts, such as 15m.
    #[arg(long, value_name = "TIME", value_parser = parse_duration_arg)]
    login_lockout: Option<DurationArg>,
    /// Whether a login may have a passkey counter of 0 although the stored one is higher.
    #[arg(long, value_name = "BOOL")]
    passkey_counter_may_reset: Option<bool>,
    /// The issuer under which imports keep user names that Holdfast refuses, and under which logins
    /// find them. Empty: none.
    #[arg(long, value_name = "ISSUER")]
    username_issuer: Option<String>,
    /// Field by which `account search` can find accounts, such as email, display_name or
    /// attributes.plan. May be repeated. The index is built in the background.
    #[arg(long, value_name = "FIELD", value_parser = not_empty)]
    add_search_index: Vec<String>,
    /// Field whose search index to drop. May be repeated.
    #[arg(long, value_name = "FIELD", value_parser = not_empty)]
    drop_search_index: Vec<String>,
    /// Change only if the rules still have this etag. Default: their etag when the command begins.
    #[arg(long, value_name = "ETAG", value_parser = not_empty)]
    etag: Option<String>,
    /// Check the change and show the result, but do not apply it.
    #[arg(long)]
    validate_only: bool,
    #[command(flatten)]
    why: AuditArgs,
}

/// Policy for unverified identifiers.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum Unverified {
    /// The identifier is reserved, and lookups find it.
    LookupAndHold,
    /// The identifier is reserved, but lookups do not find it.
    HoldOnly,
}

/// A duration, and whether it was given with a unit.
#[derive(Debug, Clone, Copy)]
struct DurationArg {
    value: Duration,
    has_unit: bool,
}

fn parse_duration_arg(text: &str) -> Result<DurationArg, String> {
    let value = duration(text)?;
    let has_unit = text.ends_with(|c: char| c.is_ascii_alphabetic());
    Ok(DurationArg { value, has_unit })
}

fn parse_kind_quarantine(text: &str) -> Result<(String, Option<Duration>), String> {
    let (kind, length) = text
        .split_once('=')
        .ok_or("must be KIND=TIME, such as phone=90d")?;
    let length = Some(length)
        .filter(|length| !length.is_empty())
        .map(duration_with_unit);
    Ok((kind.to_lowercase(), length.transpose()?))
}

/// Runs the command.
pub(super) async fn run(update: &Update, global: &Global) -> Result<(), Failure> {
    let (mut config, mut paths) = build_update(update);
    let indexes = !update.add_search_index.is_empty() || !update.drop_search_index.is_empty();
    if paths.is_empty() && !indexes && update.quarantine_of.is_empty() {
        return Err(Failure::usage(
            "nothing to change; see `holdfast realm update --help`",
        ));
    }
    let client = global.client()?;
    let current = super::fetch_realm(global).await?;
    let before = current.config.unwrap_or_default();
    for warning in change_warnings(update, &before) {
        note!("warning: {warning}");
    }
    if !update.quarantine_of.is_empty() {
        config.quarantine_by_kind = before.quarantine_by_kind;
        for (kind, length) in &update.quarantine_of {
            match length {
                Some(length) => config
                    .quarantine_by_kind
                    .insert(kind.clone(), time::duration(*length)),
                None => config.quarantine_by_kind.remove(kind),
            };
        }
        paths.push("config.quarantine_by_kind".to_owned());
    }
    if indexes {
        config.search_indexes = updated_indexes(update, before.search_indexes)?;
        paths.push("config.search_indexes".to_owned());
    }
    let etag = update.etag.clone().unwrap_or(current.etag);
    let realm = v1::Realm {
        name: global.realm_name(),
        config: Some(config),
        ..v1::Realm::default()
    };
    let request = v1::UpdateRealmRequest {
        realm: Some(realm),
        update_mask: Some(prost_types::FieldMask { paths }),
        etag,
        context: update.why.request_context(),
        validate_only: update.validate_only,
    };
    let response = super::send_update(&client, request, &global.call_options()).await?;
    show::print_realm(
        global,
        response.realm,
        &response.consistency_token,
        update.validate_only,
    )
    .map_err(|failure| match update.validate_only {
        true => failure,
        false => failure.after_successful_change("the rules were changed"),
    })
}

/// The realm's search indexes after the requested additions and removals.
fn updated_indexes(update: &Update, mut indexes: Vec<String>) -> Result<Vec<String>, Failure> {
    for field in &update.drop_search_index {
        let before = indexes.len();
        indexes.retain(|index| index != field);
        if indexes.len() == before {
            return Err(Failure::usage(format!(
                "the realm has no search index of {field}"
            )));
        }
    }
    for field in &update.add_search_index {
        if !indexes.contains(field) {
            indexes.push(field.clone());
        }
    }
    Ok(indexes)
}

/// Warnings about effects of the change that the user may not expect. `before` are the current
/// rules.
fn change_warnings(update: &Update, before: &v1::RealmConfig) -> Vec<String> {
    let mut warnings = Vec::new();
    for (option, time, danger) in [
        (
            "quarantine",
            update.quarantine,
            "another account can soon claim an identifier that was removed",
        ),
        (
            "deletion-grace",
            update.deletion_grace,
            "a deleted account is soon purged, and cannot be restored then",
        ),
        ("request-window", update.request_window, ""),
        ("change-retention", update.change_retention, ""),
        ("login-event-retention", update.login_event_retention, ""),
        ("login-lockout", update.login_lockout, ""),
    ] {
        let Some(DurationArg { value, has_unit }) = time else {
            continue;
        };
        let text = show::duration_text(Some(time::duration(value)));
        if !has_unit && !value.is_zero() {
            warnings.push(format!(
                "--{option} has no unit, and was read as {text}; for days, write 30d"
            ));
        }
        if value < SHORT_PERIOD_WARNING_THRESHOLD && !danger.is_empty() {
            warnings.push(format!("with --{option} {text}, {danger}"));
        }
    }
    let region = &before.default_phone_region;
    if !region.is_empty()
        && update
            .default_phone_region
            .as_ref()
            .is_some_and(|new| new != region)
    {
        warnings.push(format!(
            "until now, phone numbers without + were numbers of {region}. Accounts keep their numbers, but \
             lookups in this spelling no longer find them, and an import that is running reads its other \
             lines differently"
        ));
    }
    warnings
}

fn build_update(update: &Update) -> (v1::RealmConfig, Vec<String>) {
    let mut config = v1::RealmConfig::default();
    let mut paths = Vec::new();
    let mut path = |name: &str| paths.push(format!("config.{name}"));
    set_durations(update, &mut config, &mut path);
    if let Some(bytes) = update.max_record_bytes {
        config.max_record_bytes = bytes;
        path("max_record_bytes");
    }
    if let Some(unverified) = update.unverified {
        config.unverified = match unverified {
            Unverified::LookupAndHold => v1::UnverifiedPolicy::LookupAndHold,
            Unverified::HoldOnly => v1::UnverifiedPolicy::HoldOnly,
        }
        .into();
        path("unverified");
    }
    if let Some(insensitive) = update.email_local_part_case_insensitive {
        config.email_local_part_case_insensitive = insensitive;
        path("email_local_part_case_insensitive");
    }
    if let Some(region) = &update.default_phone_region {
        config.default_phone_region.clone_from(region);
        path("default_phone_region");
    }
    if let Some(records) = update.login_events {
        config.login_events = records;
        path("login_events");
    }
    if let Some(bytes) = update.login_event_bytes_max {
        config.login_event_bytes_max = bytes;
        path("login_event_bytes_max");
    }
    if let Some(bytes) = update.change_log_bytes_max {
        config.change_log_bytes_max = bytes;
        path("change_log_bytes_max");
    }
    if let Some(displace) = update.displace_unverified {
        config.displace_unverified = displace;
        path("displace_unverified");
    }
    if let Some(may_reset) = update.passkey_counter_may_reset {
        config.passkey_counter_may_reset = may_reset;
        path("passkey_counter_may_reset");
    }
    if let Some(issuer) = &update.username_issuer {
        config.username_issuer.clone_from(issuer);
        path("username_issuer");
    }
    if let Some(failures) = update.second_factor_failures_max {
        config.second_factor_failures_max = failures;
        path("second_factor_failures_max");
    }
    if let Some(failures) = update.login_failures_max {
        config.login_failures_max = failures;
        path("login_failures_max");
    }
    (config, paths)
}

/// Sets the durations that the options name, and reports the name of each such rule to `path`.
fn set_durations(update: &Update, config: &mut v1::RealmConfig, path: &mut impl FnMut(&str)) {
    for (name, field, value) in [
        ("quarantine", &mut config.quarantine, update.quarantine),
        (
            "deletion_grace",
            &mut config.deletion_grace,
            update.deletion_grace,
        ),
        (
            "request_window",
            &mut config.request_window,
            update.request_window,
        ),
        (
            "change_retention",
            &mut config.change_retention,
            update.change_retention,
        ),
        ("login_lockout", &mut config.login_lockout, update.login_lockout),
        (
            "login_event_retention",
            &mut config.login_event_retention,
            update.login_event_retention,
        ),
    ] {
        if let Some(value) = value {
            *field = Some(time::duration(value.value));
            path(name);
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct CommandLine {
        #[command(flatten)]
        update: Update,
    }

    #[test]
    fn indexes_are_added_to_the_others_and_dropped_by_name() {
        let after = |options: &[&str]| {
            let line = CommandLine::parse_from([&["update"][..], options].concat());
            updated_indexes(&line.update, vec!["email".into(), "phone".into()])
        };
        let added = ["--add-search-index", "username", "--add-search-index", "email"];
        assert_eq!(after(&added).unwrap(), ["email", "phone", "username"]);
        assert_eq!(after(&["--drop-search-index", "email"]).unwrap(), ["phone"]);
        assert!(after(&["--drop-search-index", "username"]).is_err());
    }

    #[test]
    fn surprising_changes_cause_a_warning() {
        let before = v1::RealmConfig {
            default_phone_region: "CH".to_owned(),
            ..v1::RealmConfig::default()
        };
        let cases: [(&[&str], &[&str]); 9] = [
            (&["--deletion-grace", "30"], &["was read as 30s", "purged"]),
            (&["--deletion-grace", "30d"], &[]),
            (&["--quarantine", "12h"], &["with --quarantine 12h"]),
            (&["--quarantine", "604800"], &["was read as 7d"]),
            (&["--request-window", "90m"], &[]),
            (&["--change-retention", "7"], &["was read as 7s"]),
            (&["--default-phone-region", "CH"], &[]),
            (&["--default-phone-region", "AT"], &["were numbers of CH"]),
            (&["--default-phone-region", ""], &["were numbers of CH"]),
        ];
        for (options, expected) in cases {
            let line = CommandLine::parse_from([&["update"][..], options].concat());
            let found = change_warnings(&line.update, &before);
            assert_eq!(found.len(), expected.len(), "{options:?}: {found:?}");
            for (warning, words) in found.iter().zip(expected) {
                assert!(warning.contains(words), "{warning}");
            }
        }
    }
}
