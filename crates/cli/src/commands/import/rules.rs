//! Compares the realm's rules at the time of an export with those of the realm that the accounts
//! are imported into.
//!
//! The rules decide how identifiers are interpreted: whether `Ann@` and `ann@` are the same
//! address, and which country a phone number without `+` belongs to. An export stores them beside
//! its accounts. A restore into a realm without accounts applies them. In all other cases a
//! difference only causes a warning.

use std::path::Path;
use std::time::Duration;

use holdfast_client::{CallOptions, Client, v1};
use holdfast_wire::convert::reads::AT_LEAST_TOKEN_FIELD;
use serde_json::Value;

use crate::commands::export::position_file_path;
use crate::commands::realm::rules::{RuleDifference, build_update, diff_rules};
use crate::commands::realm::send_update;
use crate::terminal::args::Global;
use crate::terminal::exit::Failure;

/// How long an ordinary import waits for the realm's rules, which it needs only for a warning.
const REALM_READ_TIMEOUT: Duration = Duration::from_secs(2);

/// Compares the rules stored beside `file` with those of the realm. Applies them if this is a
/// restore into an empty realm.
pub(super) async fn compare_or_restore_realm_rules(
    client: &Client,
    global: &Global,
    file: &Path,
    restore: bool,
) -> Result<(), Failure> {
    let beside = position_file_path(file);
    let Some(exported) = read_exported_rules(&beside) else {
        if restore {
            note!(
                "{} contains no realm rules; the rules of {} are not changed",
                beside.display(),
                global.realm_name()
            );
        }
        return Ok(());
    };
    let options = if restore {
        global.call_options()
    } else {
        CallOptions::deadline(REALM_READ_TIMEOUT)
    };
    let request = v1::GetRealmRequest {
        name: global.realm_name(),
        consistency: None,
    };
    let found = match client.get_realm(request, &options).await {
        Ok(found) => found,
        Err(_) if !restore => return Ok(()),
        Err(error) => {
            return Err(Failure::from(error).hint(format!(
                "a restore compares the realm's rules through the admin ports: check --admin-endpoints, or \
                 move {} away to skip the comparison",
                beside.display()
            )));
        }
    };
    let realm = found.realm.unwrap_or_default();
    let seen = v1::Consistency {
        mode: None,
        at_least_token: found.consistency_token,
    };
    // Check whether the realm is empty even if no rule differs. The check also detects admin and
    // client endpoints that belong to different clusters.
    let is_empty = match is_realm_empty(client, global, seen, &options).await {
        Ok(is_empty) => is_empty,
        Err(_) if !restore => return Ok(()),
        Err(failure) => return Err(failure),
    };
    let rules = realm.config.unwrap_or_default();
    let differences = diff_rules(&exported, &rules);
    if differences.is_empty() {
        return Ok(());
    }
    if restore && is_empty {
        let (config, paths) = build_update(&differences)
            .map_err(|why| Failure::usage(format!("{}: {why}", beside.display())))?;
        update_realm_rules(client, global, config, paths, realm.etag).await?;
        note!(
            "{} now has the rules of the export: {}",
            global.realm_name(),
            differences_text(&differences, |one| &one.there)
        );
        return Ok(());
    }
    note!(
        "warning: the rules of {} differ from those of the exported realm: {} (exported: {}). Identifiers \
         may be interpreted differently",
        global.realm_name(),
        differences_text(&differences, |one| &one.here),
        differences_text(&differences, |one| &one.there),
    );
    Ok(())
}

/// Changes the rules of the realm if they still have this etag.
async fn update_realm_rules(
    client: &Client,
    global: &Global,
    config: v1::RealmConfig,
    paths: Vec<String>,
    etag: String,
) -> Result<(), Failure> {
    let request = v1::UpdateRealmRequest {
        realm: Some(v1::Realm {
            name: global.realm_name(),
            config: Some(config),
            ..v1::Realm::default()
        }),
        update_mask: Some(prost_types::FieldMask { paths }),
        etag,
        ..v1::UpdateRealmRequest::default()
    };
    send_update(client, request, &global.call_options()).await?;
    Ok(())
}

/// Warns that a restore from a stream does not restore the realm's rules, because an export stores
/// those in a separate file.
pub(super) fn warn_rules_not_restored(global: &Global) {
    note!(
        "warning: the rules of {} are not restored, because a stream contains only accounts. They are in \
         FILE.position.json beside the export; to restore them too, import FILE by its name",
        global.realm_name()
    );
}

/// The rules in an export's position file, if there are any.
fn read_exported_rules(path: &Path) -> Option<Value> {
    let position: Value = serde_json::from_slice(&std::fs::read(path).ok()?).ok()?;
    position["realm"].get("config").cloned()
}

/// Whether the realm has never had an account.
///
/// This also checks that the client port (accounts) and the admin port (rules) belong to the same
/// cluster. `seen` has the consistency token from reading the rules, which a node of another
/// cluster rejects. If both clusters have the same ID, the call fails because the node never
/// reaches the token's log position. If that node's log is longer, the mix-up goes undetected.
async fn is_realm_empty(
    client: &Client,
    global: &Global,
    seen: v1::Consistency,
    options: &CallOptions,
) -> Result<bool, Failure> {
    use v1::AccountState::{Active, Deleted, Merged, PendingDeletion, Suspended};
    let request = v1::ListAccountsRequest {
        parent: global.realm_name(),
        page_size: 1,
        states: [Active, Suspended, PendingDeletion, Deleted, Merged]
            .map(Into::into)
            .to_vec(),
        consistency: Some(seen),
        ..v1::ListAccountsRequest::default()
    };
    let page = client.list_accounts(request, options).await.map_err(|error| {
        let is_other = error
            .violations
            .iter()
            .any(|one| one.field == AT_LEAST_TOKEN_FIELD);
        let failure = match is_other {
            true => Failure::usage("--endpoints and --admin-endpoints lead to different clusters"),
            false => Failure::from(error),
        };
        failure.hint(
            "nothing was changed; --endpoints and --admin-endpoints, or HOLDFAST_ENDPOINTS and \
             HOLDFAST_ADMIN_ENDPOINTS, must both name the cluster to import into",
        )
    })?;
    Ok(page.accounts.is_empty() && page.next_page_token.is_empty())
}

fn differences_text(differences: &[RuleDifference], value: impl Fn(&RuleDifference) -> &Value) -> String {
    let rules: Vec<String> = differences
        .iter()
        .map(|one| format!("{} = {}", one.rule, value(one)))
        .collect();
    rules.join(", ")
}
