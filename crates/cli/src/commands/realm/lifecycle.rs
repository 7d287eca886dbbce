//! `holdfast realm list`, `create`, `delete` and `undelete`

use std::time::Duration;

use clap::Args;
use holdfast_client::v1;
use holdfast_formats::json::time_text;
use holdfast_wire::convert::time;
use serde_json::json;

use super::show;
use crate::commands::reach::SessionOwner;
use crate::terminal::args::{AuditArgs, Global, consistency_token_text, duration_with_unit, not_empty};
use crate::terminal::exit::Failure;
use crate::terminal::output::{self, Format};

/// Lists all realms.
pub(super) async fn list(global: &Global) -> Result<(), Failure> {
    let (client, mut request) = (global.client()?, v1::ListRealmsRequest::default());
    let mut realms = Vec::new();
    loop {
        let page = client
            .list_realms(request.clone(), &global.call_options())
            .await?;
        realms.extend(page.realms);
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            break;
        }
    }
    if global.output == Format::Json {
        return realms
            .iter()
            .try_for_each(|realm| output::print_line(&show::to_json(realm).to_string()));
    }
    let row = |realm: &v1::Realm| {
        let count =
            |of: fn(&v1::RealmUsage) -> String| realm.usage.as_ref().map_or("counting".to_owned(), of);
        vec![
            realm.name.trim_start_matches("realms/").to_owned(),
            count(|usage| usage.accounts.to_string()),
            count(|usage| usage.items.to_string()),
            count(|usage| output::format_bytes(usage.stored_bytes)),
            realm.purge_time.map_or("in use".to_owned(), |time| {
                format!("deleted, purged from {}", time_text(time))
            }),
        ]
    };
    output::print_line(&output::format_table(
        &["REALM", "ACCOUNTS", "ITEMS", "STORED", "STATE"],
        realms.iter().map(row).collect(),
    ))
}

/// Create an empty realm. Other commands use it with `--realm NAME`.
#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Name of the realm: lower-case letters, digits and hyphens.
    name: String,
    /// Copy the rules and collections of this realm, but no data.
    #[arg(long, value_name = "REALM", value_parser = not_empty)]
    rules_of: Option<String>,
    #[command(flatten)]
    why: AuditArgs,
}

impl Create {
    pub(super) async fn run(&self, global: &Global) -> Result<(), Failure> {
        let request = v1::CreateRealmRequest {
            realm: Some(v1::Realm {
                name: realm_name(&self.name),
                ..v1::Realm::default()
            }),
            rules_of: self.rules_of.as_deref().map(realm_name).unwrap_or_default(),
            context: self.why.request_context(),
            ..v1::CreateRealmRequest::default()
        };
        let response = global
            .client()?
            .create_realm(request, &global.call_options())
            .await?;
        print_realm_state(global, "created", response.realm, &response.consistency_token)
    }
}

/// Delete a realm with all its accounts and items.
///
/// Calls to the realm fail immediately. Its data is purged after the grace period. Until then,
/// `undelete` restores it.
#[derive(Debug, Args)]
pub(crate) struct Delete {
    /// Name of the realm.
    name: String,
    /// The realm's name again, as a confirmation.
    #[arg(long, value_name = "NAME")]
    confirm: String,
    /// How long the deletion can be undone. 0s: not at all.
    #[arg(long, value_name = "TIME", value_parser = duration_with_unit, default_value = "30d")]
    grace: Duration,
    #[command(flatten)]
    why: AuditArgs,
}

impl Delete {
    pub(super) async fn run(&self, global: &Global) -> Result<(), Failure> {
        let request = v1::DeleteRealmRequest {
            name: realm_name(&self.name),
            confirm: self.confirm.clone(),
            grace: Some(time::duration(self.grace)),
            context: self.why.request_context(),
            validate_only: false,
        };
        let response = global
            .client()?
            .delete_realm(request, &global.call_options())
            .await?;
        print_realm_state(global, "deleted", response.realm, &response.consistency_token)
    }
}

/// Undo the deletion of a realm whose purge has not begun.
#[derive(Debug, Args)]
pub(crate) struct Undelete {
    /// Name of the realm.
    name: String,
    #[command(flatten)]
    why: AuditArgs,
}

impl Undelete {
    pub(super) async fn run(&self, global: &Global) -> Result<(), Failure> {
        let request = v1::UndeleteRealmRequest {
            name: realm_name(&self.name),
            context: self.why.request_context(),
            validate_only: false,
        };
        let response = global
            .client()?
            .undelete_realm(request, &global.call_options())
            .await?;
        print_realm_state(global, "in use", response.realm, &response.consistency_token)
    }
}

/// Log out all users of a realm.
///
/// This ends the sessions in all its collections that are declared with --sessions, and changes all
/// session stamps. The output lists what it cannot end, such as sessions in plain collections.
#[derive(Debug, Args)]
pub(crate) struct EndSessions {
    /// Name of the realm.
    name: String,
    /// The realm's name again, as a confirmation.
    #[arg(long, value_name = "NAME")]
    confirm: String,
    #[command(flatten)]
    why: AuditArgs,
}

impl EndSessions {
    pub(super) async fn run(&self, global: &Global) -> Result<(), Failure> {
        let name = realm_name(&self.name);
        let request = v1::EndRealmSessionsRequest {
            name: name.clone(),
            confirm: self.confirm.clone(),
            context: self.why.request_context(),
        };
        let response = global
            .client()?
            .end_realm_sessions(request, &global.call_options())
            .await?;
        let (collections, text) = SessionOwner::Realm(&name).end_sessions_report(response.reach)?;
        output::print_result(
            global.output,
            &json!({ "name": name, "collections": collections }),
            || text,
        )
    }
}

fn realm_name(realm: &str) -> String {
    format!("realms/{}", realm.strip_prefix("realms/").unwrap_or(realm))
}

fn print_realm_state(
    global: &Global,
    state: &str,
    realm: Option<v1::Realm>,
    token: &[u8],
) -> Result<(), Failure> {
    let realm = realm.unwrap_or_default();
    let done = format!("{} is {state}", realm.name);
    let purge = realm
        .purge_time
        .map(|time| format!("; its data is purged from {} on", time_text(time)));
    let document =
        json!({ "realm": show::to_json(&realm), "consistency_token": consistency_token_text(token) });
    let shown = output::print_result(global.output, &document, || {
        format!("{done}{}", purge.unwrap_or_default())
    });
    shown.map_err(|failure| failure.after_successful_change(done))
}
