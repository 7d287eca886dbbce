//! Prints accounts.

use holdfast_client::v1;
use holdfast_formats::json::{AccountJson, AttributeForm, IdentifierJson, RestrictionJson, account_id};
use serde_json::json;

use crate::terminal::args::{Global, consistency_token_text};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::output;

/// Prints the account in a response. The JSON output includes the response's consistency token.
pub(crate) fn print_account(
    global: &Global,
    account: Option<v1::Account>,
    token: &[u8],
) -> Result<(), Failure> {
    let account = account.ok_or_else(|| Failure::new(Exit::Internal, "the response contains no account"))?;
    let account = AccountJson::from(account);
    let document = json!({ "account": account, "consistency_token": consistency_token_text(token) });
    output::print_result(global.output, &document, || account_text(&account))
}

/// Prints the account after a change, such as `created`. If that fails, the error says that the
/// change was made.
pub(crate) fn print_changed_account(
    global: &Global,
    change: &str,
    changed: Option<v1::Account>,
    token: &[u8],
) -> Result<(), Failure> {
    let id = changed.as_ref().map(|account| account.account_id.clone());
    let id = id.unwrap_or_default();
    print_account(global, changed, token)
        .map_err(|failure| failure.after_successful_change(format_args!("account {id} was {change}")))
}

/// Prints the result of a lookup, with the identifier that matched.
pub(super) fn print_lookup(global: &Global, found: v1::LookupAccountResponse) -> Result<(), Failure> {
    let account = found
        .account
        .ok_or_else(|| Failure::new(Exit::Internal, "the response contains no account"))?;
    let account = AccountJson::from(account);
    let matched = found.matched_identifier.map(IdentifierJson::from);
    let document = json!({
        "account": account,
        "matched_identifier": matched,
        "consistency_token": consistency_token_text(&found.consistency_token),
    });
    output::print_result(global.output, &document, || {
        let by = matched.iter().map(identifier_text).collect();
        format!(
            "{}\n{}",
            output::format_fields(&[("matched", by)]),
            account_text(&account)
        )
    })
}

pub(super) fn account_text(account: &AccountJson) -> String {
    let time = |time: &Option<String>| time.clone().unwrap_or_default();
    output::format_fields(&[
        ("account_id", account.account_id.clone()),
        ("state", account.state.clone()),
        ("etag", account.etag.clone()),
        ("display_name", account.display_name.clone()),
        ("locale", account.locale.clone()),
        ("time_zone", account.time_zone.clone()),
        ("identifiers", identifiers_text(account)),
        ("attributes", attributes_text(account)),
        (
            "labels",
            account
                .labels
                .iter()
                .map(|(k, v)| format!("{k}={v}"))
                .collect::<Vec<_>>()
                .join("\n"),
        ),
        (
            "restrictions",
            account
                .restrictions
                .iter()
                .map(restriction_text)
                .collect::<Vec<_>>()
                .join("\n"),
        ),
        ("legal holds", legal_holds_text(account)),
        ("created", time(&account.create_time)),
        ("updated", time(&account.update_time)),
        ("secured", time(&account.secure_time)),
        ("deletion", time(&account.delete_time)),
        ("purge", time(&account.purge_time)),
        ("merged into", merge_survivor_text(account)),
    ])
}

fn identifiers_text(account: &AccountJson) -> String {
    let lines: Vec<String> = account.identifiers.iter().map(identifier_text).collect();
    lines.join("\n")
}

fn identifier_text(identifier: &IdentifierJson) -> String {
    let mut line = format!("{} {}", identifier.kind, identifier.value);
    let mut notes = Vec::new();
    if !identifier.issuer.is_empty() {
        notes.push(format!("at {}", identifier.issuer));
    }
    if identifier.canonical_value != identifier.value && !identifier.canonical_value.is_empty() {
        notes.push(format!("as {}", identifier.canonical_value));
    }
    if identifier.primary == Some(true) {
        notes.push("primary".to_owned());
    }
    if identifier.login_enabled == Some(false) {
        notes.push("no login".to_owned());
    }
    if let Some(verification) = &identifier.verification
        && verification.state == "VERIFIED"
    {
        notes.push(format!("verified by {}", verification.method));
    }
    if !notes.is_empty() {
        line.push_str(&format!("  ({})", notes.join(", ")));
    }
    line
}

fn restriction_text(restriction: &RestrictionJson) -> String {
    let notes = [
        ("until", restriction.expire_time.as_deref().unwrap_or_default()),
        ("case", restriction.case_reference.as_str()),
        ("by", restriction.actor.as_str()),
    ];
    let notes = notes.into_iter().filter(|(_, value)| !value.is_empty());
    let notes: Vec<String> = notes.map(|(name, value)| format!("{name} {value}")).collect();
    match notes.is_empty() {
        true => restriction.code.clone(),
        false => format!("{}  ({})", restriction.code, notes.join(", ")),
    }
}

fn legal_holds_text(account: &AccountJson) -> String {
    let cases = account
        .legal_holds
        .iter()
        .map(|hold| hold.case_reference.as_str());
    cases.collect::<Vec<_>>().join("\n")
}

fn merge_survivor_text(account: &AccountJson) -> String {
    let survivor = account_id(&account.merged_into);
    match &account.merge_undo_time {
        Some(time) => format!("{survivor}  (can be undone until {time})"),
        None => survivor,
    }
}

fn attributes_text(account: &AccountJson) -> String {
    let lines = account.attributes.iter().map(|(name, form)| {
        let value = match form {
            AttributeForm::Typed(typed) => typed.value_text(),
            bare => serde_json::to_string(bare).unwrap_or_default(),
        };
        format!("{name} = {value}")
    });
    lines.collect::<Vec<_>>().join("\n")
}
