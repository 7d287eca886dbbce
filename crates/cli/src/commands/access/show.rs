//! Prints access rules and role names.

use holdfast_client::v1;
use holdfast_formats::json::time_text;
use serde_json::{Value, json};

use crate::terminal::args::{Global, consistency_token_text};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::output;

/// The name of a role, such as `reader`.
pub(super) fn role_name(role: v1::Role) -> String {
    role.as_str_name().trim_start_matches("ROLE_").to_lowercase()
}

/// The names of roles.
pub(crate) fn role_names(roles: impl Iterator<Item = v1::Role>) -> Vec<String> {
    roles.map(role_name).collect()
}

/// The access rules that apply to a single realm, as JSON.
pub(super) fn realm_rules_json(rules: &[v1::RealmRule]) -> Vec<Value> {
    let rule = |rule: &v1::RealmRule| json!({ "caller": rule.caller, "realm": rule.realm, "roles": role_names(rule.roles()) });
    rules.iter().map(rule).collect()
}

/// Prints the access rules in a response.
pub(super) fn print_rules(
    global: &Global,
    access: Option<v1::Access>,
    token: &[u8],
    validate_only: bool,
) -> Result<(), Failure> {
    let access = access.ok_or_else(|| Failure::new(Exit::Internal, "the response contains no rules"))?;
    let rules: Vec<Value> = access
        .rules
        .iter()
        .map(|rule| json!({ "caller": rule.caller, "roles": role_names(rule.roles()) }))
        .collect();
    let revoked = &access.revoked_certificates;
    let revocation = |one: &v1::RevokedCertificate| json!({ "serial_number": one.serial_number, "revoke_time": one.revoke_time.map(time_text) });
    let stopped = &access.stopped_callers;
    let stop =
        |one: &v1::StoppedCaller| json!({ "caller": one.caller, "stop_time": one.stop_time.map(time_text) });
    let document = json!({
        "etag": access.etag,
        "rules": rules,
        "realm_rules": realm_rules_json(&access.realm_rules),
        "revoked_certificates": revoked.iter().map(revocation).collect::<Vec<_>>(),
        "stopped_callers": stopped.iter().map(stop).collect::<Vec<_>>(),
        "consistency_token": consistency_token_text(token),
        "validate_only": validate_only,
    });
    output::print_result(global.output, &document, || {
        let mut text = if access.rules.is_empty() {
            "there are no rules: every caller may do everything".to_owned()
        } else {
            let rows = access
                .rules
                .iter()
                .map(|rule| vec![rule.caller.clone(), role_names(rule.roles()).join(", ")]);
            output::format_table(&["CALLER", "ROLES"], rows.collect())
        };
        if !access.realm_rules.is_empty() {
            let row = |rule: &v1::RealmRule| {
                vec![
                    rule.caller.clone(),
                    rule.realm.clone(),
                    role_names(rule.roles()).join(", "),
                ]
            };
            text.push_str("\n\n");
            text.push_str(&output::format_table(
                &["CALLER", "ONLY IN", "ROLES"],
                access.realm_rules.iter().map(row).collect(),
            ));
        }
        if !revoked.is_empty() {
            let since = |one: &v1::RevokedCertificate| one.revoke_time.map(time_text).unwrap_or_default();
            let rows = revoked
                .iter()
                .map(|one| vec![one.serial_number.clone(), since(one)]);
            text.push_str("\n\n");
            text.push_str(&output::format_table(
                &["REVOKED CERTIFICATE", "SINCE"],
                rows.collect(),
            ));
        }
        for one in stopped {
            let since = one.stop_time.map(time_text).unwrap_or_default();
            text.push_str(&format!(
                "\nthe writes of {:?} are stopped since {since}",
                one.caller
            ));
        }
        if validate_only {
            text.push_str("\nnothing was changed (--validate-only)");
        }
        text
    })
}
