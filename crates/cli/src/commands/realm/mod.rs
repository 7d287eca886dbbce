//! `holdfast realm …`

mod get;
mod lifecycle;
mod mirror;
pub(crate) mod rules;
mod share;
pub(crate) mod show;
mod update;

use clap::Subcommand;
use holdfast_client::{CallOptions, Client, ClientError, v1};

use crate::terminal::args::{AuditArgs, Global};
use crate::terminal::exit::Failure;

/// Create and delete realms, and show and change their rules.
#[derive(Debug, Subcommand)]
pub(crate) enum Realm {
    Get(get::Get),
    Update(Box<update::Update>),
    Share(share::Share),
    Mirror(mirror::Mirror),
    /// List all realms, with their storage usage.
    List,
    Create(lifecycle::Create),
    Delete(lifecycle::Delete),
    Undelete(lifecycle::Undelete),
    EndSessions(lifecycle::EndSessions),
}

/// Runs the command.
pub(crate) async fn run(command: &Realm, global: &Global) -> Result<(), Failure> {
    match command {
        Realm::Get(get) => get::run(get, global).await,
        Realm::Update(update) => update::run(update, global).await,
        Realm::Share(share) => share.run(global).await,
        Realm::Mirror(mirror) => mirror.run(global).await,
        Realm::List => lifecycle::list(global).await,
        Realm::Create(create) => create.run(global).await,
        Realm::Delete(delete) => delete.run(global).await,
        Realm::Undelete(undelete) => undelete.run(global).await,
        Realm::EndSessions(end) => end.run(global).await,
    }
}

/// Reads the realm with its current rules.
pub(crate) async fn fetch_realm(global: &Global) -> Result<v1::Realm, Failure> {
    let request = v1::GetRealmRequest {
        name: global.realm_name(),
        consistency: None,
    };
    let found = global
        .client()?
        .get_realm(request, &global.call_options())
        .await?;
    Ok(found.realm.unwrap_or_default())
}

/// Sends an update of the rules. A server ignores the rules of a collection that it does not know,
/// but refuses an unknown path. So an update of the collections also names their newest rule.
pub(crate) async fn send_update(
    client: &Client,
    mut request: v1::UpdateRealmRequest,
    options: &CallOptions,
) -> Result<v1::UpdateRealmResponse, ClientError> {
    let paths = &mut request.update_mask.get_or_insert_default().paths;
    if paths.iter().any(|path| path == "config.collections") {
        paths.push("config.collections.evict_oldest".to_owned());
    }
    let response = client.update_realm(request, options).await;
    response.map_err(explain_unknown_rule)
}

/// The commands choose the paths of an update themselves, so only an old server refuses one.
fn explain_unknown_rule(error: ClientError) -> ClientError {
    let mut fields = error.violations.iter().map(|wrong| &wrong.field);
    match fields.any(|field| field.starts_with("update_mask.paths")) {
        true => ClientError::server_too_old("a rule is unknown to the cluster"),
        false => error,
    }
}

/// Reads the realm, changes one of its rules, and returns the result. It retries after a concurrent
/// change, so that services can declare their collections at the same time.
pub(crate) async fn change_rules(
    global: &Global,
    rule: &str,
    why: &AuditArgs,
    change: impl Fn(&mut v1::RealmConfig) -> Result<(), Failure>,
) -> Result<v1::Realm, Failure> {
    const UPDATE_ATTEMPTS_MAX: u32 = 10;
    let mut attempt = 1;
    loop {
        let mut realm = fetch_realm(global).await?;
        change(realm.config.get_or_insert_default())?;
        let request = v1::UpdateRealmRequest {
            etag: realm.etag.clone(),
            realm: Some(realm),
            update_mask: Some(prost_types::FieldMask {
                paths: vec![format!("config.{rule}")],
            }),
            context: why.request_context(),
            validate_only: false,
        };
        match send_update(&global.client()?, request, &global.call_options()).await {
            Err(error) if error.reason == "ETAG_MISMATCH" && attempt < UPDATE_ATTEMPTS_MAX => attempt += 1,
            response => return Ok(response?.realm.unwrap_or_default()),
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_client::Outcome;
    use holdfast_types::FieldViolation;

    use super::*;

    #[test]
    fn only_a_refused_path_means_an_old_server() {
        let blames_server = |field| {
            let mut error = ClientError::local(tonic::Code::InvalidArgument, "scripted", Outcome::NotApplied);
            error.violations = vec![FieldViolation::new(field, "scripted")];
            let said = explain_unknown_rule(error).to_string();
            said.ends_with("upgrade the servers first")
        };
        assert!(blames_server("update_mask.paths[1]"));
        assert!(!blames_server("realm.config.collections"));
    }
}
