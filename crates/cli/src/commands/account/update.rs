//! `holdfast account update`
//!
//! The API replaces all restrictions at once. To add or remove a single one, the command reads the
//! account, and sends the new list with the account's etag. On a retry, the list and the etag may
//! differ, so such a command takes no request ID. It is idempotent anyway, because it changes only
//! what is still missing.

use std::collections::BTreeSet;

use clap::Args;
use holdfast_client::{ClientError, Outcome, v1};
use holdfast_formats::json::ServerFields;

use super::create::parse_attributes;
use super::show;
use crate::terminal::args::{ChangeArgs, Global, collect_unique_pairs, not_empty, pair};
use crate::terminal::exit::Failure;

/// Change the fields and attributes of an account.
#[derive(Debug, Args)]
pub(crate) struct Update {
    /// ID of the account.
    #[arg(value_name = "ACCOUNT")]
    account: String,
    /// Display name. An empty value clears it.
    #[arg(long, value_name = "NAME")]
    display_name: Option<String>,
    /// BCP 47 language tag. An empty value clears it.
    #[arg(long, value_name = "TAG")]
    locale: Option<String>,
    /// IANA time zone. An empty value clears it.
    #[arg(long, value_name = "ZONE")]
    time_zone: Option<String>,
    /// Label. Replaces all existing labels. May be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    label: Vec<(String, String)>,
    /// Remove all labels.
    #[arg(long, conflicts_with = "label")]
    clear_labels: bool,
    /// Remove all restrictions, so that the account can be used again.
    #[arg(long, conflicts_with = "request_id")]
    clear_restrictions: bool,
    /// Add a restriction and keep the existing ones. May be repeated.
    #[arg(long, visible_alias = "restriction", value_name = "CODE", conflicts_with_all = ["clear_restrictions", "request_id"])]
    add_restriction: Vec<String>,
    /// Remove a restriction and keep the others. May be repeated.
    #[arg(long, value_name = "CODE", conflicts_with_all = ["clear_restrictions", "request_id"])]
    remove_restriction: Vec<String>,
    /// Add or replace an attribute. The value is read as JSON if it is valid JSON, otherwise as
    /// text. May be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    set: Vec<(String, String)>,
    /// Remove an attribute. May be repeated.
    #[arg(long, value_name = "NAME")]
    unset: Vec<String>,
    /// Change only if the account has this etag.
    #[arg(long, value_name = "ETAG", value_parser = not_empty)]
    etag: Option<String>,
    #[command(flatten)]
    change: ChangeArgs,
}

impl Update {
    /// Whether the command adds or removes restrictions.
    fn edits_restriction_list(&self) -> bool {
        self.clear_restrictions || !self.add_restriction.is_empty() || !self.remove_restriction.is_empty()
    }
}

/// Runs the command.
pub(crate) async fn run(update: &Update, global: &Global) -> Result<(), Failure> {
    let mut request = build_request(update, global)?;
    let one_by_one = update.edits_restriction_list();
    if changes_nothing(&request) && !one_by_one {
        return Err(Failure::usage(
            "nothing to change; see `holdfast account update --help`",
        ));
    }
    let client = global.client()?;
    if one_by_one {
        let get = v1::GetAccountRequest {
            name: global.account_name(&update.account),
            ..v1::GetAccountRequest::default()
        };
        let found = client.get_account(get, &global.call_options()).await?;
        let account = found.account.unwrap_or_default();
        change_restrictions(update, &account, &mut request);
        if changes_nothing(&request) {
            return show::print_account(global, Some(account), &found.consistency_token);
        }
    }
    match client.update_account(request, &global.call_options()).await {
        Ok(response) => {
            show::print_changed_account(global, "changed", response.account, &response.consistency_token)
        }
        Err(error) if one_by_one => Err(with_retry_hint(error, update)),
        Err(error) => Err(error.into()),
    }
}

/// Whether the request would change nothing.
fn changes_nothing(request: &v1::UpdateAccountRequest) -> bool {
    let has_paths = request
        .update_mask
        .as_ref()
        .is_some_and(|mask| !mask.paths.is_empty());
    !has_paths && request.set_attributes.is_empty() && request.remove_attributes.is_empty()
}

/// Adds the new list of restrictions to the request, if it differs from the account's. The
/// account's etag is added too, so the request fails if the account has changed since it was read.
fn change_restrictions(update: &Update, account: &v1::Account, request: &mut v1::UpdateAccountRequest) {
    let had: BTreeSet<&str> = account.restrictions.iter().map(|one| one.code.as_str()).collect();
    let mut codes = had.clone();
    codes.retain(|_| !update.clear_restrictions);
    for code in &update.remove_restriction {
        if !codes.remove(code.as_str()) {
            note!("the account has no restriction {code}");
        }
    }
    codes.extend(update.add_restriction.iter().map(String::as_str));
    if codes == had {
        return;
    }
    request.lift_restrictions = had.difference(&codes).map(|code| (*code).to_owned()).collect();
    let restrictions = codes.into_iter().map(restriction_with_code).collect();
    request.account.get_or_insert_default().restrictions = restrictions;
    let mask = request.update_mask.get_or_insert_default();
    mask.paths.push("restrictions".to_owned());
    if request.etag.is_empty() {
        request.etag.clone_from(&account.etag);
    }
}

fn restriction_with_code(code: &str) -> v1::Restriction {
    v1::Restriction {
        code: code.to_owned(),
        ..v1::Restriction::default()
    }
}

/// Converts the error of a request that adds or removes restrictions. Such a command is
/// idempotent, so the hint suggests a retry if one can help.
fn with_retry_hint(error: ClientError, update: &Update) -> Failure {
    let has_changed = error.reason == "ETAG_MISMATCH" && update.etag.is_none();
    let helps = has_changed || error.outcome == Outcome::Unknown;
    let failure = Failure::from(error);
    match helps {
        true => failure.hint("run the same command again: it changes only what is still missing"),
        false => failure,
    }
}

fn build_request(update: &Update, global: &Global) -> Result<v1::UpdateAccountRequest, Failure> {
    let mut paths = Vec::new();
    let mut account = v1::Account {
        name: global.account_name(&update.account),
        ..v1::Account::default()
    };
    for (path, field, value) in [
        ("display_name", &mut account.display_name, &update.display_name),
        ("locale", &mut account.locale, &update.locale),
        ("time_zone", &mut account.time_zone, &update.time_zone),
    ] {
        if let Some(value) = value {
            paths.push(path.to_owned());
            field.clone_from(value);
        }
    }
    if !update.label.is_empty() || update.clear_labels {
        paths.push("labels".to_owned());
        account.labels = collect_unique_pairs("label", &update.label)?;
    }
    let mut set_attributes = std::collections::BTreeMap::new();
    for (name, form) in parse_attributes("set", &update.set)? {
        let attribute = form
            .into_proto(ServerFields::State)
            .map_err(|why| Failure::usage(format!("attribute {name}: {why}")))?;
        set_attributes.insert(name, attribute);
    }
    Ok(v1::UpdateAccountRequest {
        account: Some(account),
        update_mask: Some(prost_types::FieldMask { paths }),
        set_attributes,
        remove_attributes: update.unset.clone(),
        etag: update.etag.clone().unwrap_or_default(),
        // A command that adds or removes single restrictions is idempotent without a request ID. Do
        // not generate one, or the message after Ctrl-C would tell the user to retry with it.
        request_id: match update.edits_restriction_list() {
            true => String::new(),
            false => update.change.request_id(),
        },
        context: update.change.why.request_context(),
        read_mask: None,
        lift_restrictions: Vec::new(),
    })
}
