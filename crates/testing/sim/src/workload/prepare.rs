//! Prepares a run by setting the realm's rules and, in some runs, the roles of callers and the
//! collections of items. Quarantines and grace periods are so short that they end within the run.

use std::time::Duration;

use holdfast_client::{CallOptions, Client, ClientError, v1};
use tokio::time::{Instant, sleep};

use super::convert::duration;
use super::request::REALM;
use super::{items, logins, roles};
use crate::cluster::Cluster;
use crate::config::{Configuration, RealmRules};
use crate::trace;

/// How long a healthy cluster may take to accept the rules.
const SETUP_TIMEOUT: Duration = Duration::from_secs(60);

/// Sets all rules, and retries until they are in force.
///
/// # Errors
/// The error of the last attempt, if the cluster did not accept the rules within a minute.
pub async fn prepare(cluster: &Cluster, configuration: &Configuration) -> Result<(), String> {
    let client = Client::connect(cluster.client_config()).map_err(|error| error.to_string())?;
    let (configuration, workload) = (configuration.clone(), &configuration.workload);
    let roles = match workload.roles {
        true => roles::initial_rules(workload.clients),
        false => Vec::new(),
    };
    let work = cluster
        .operators_machine()
        .spawn(async move { set_up_with_retries(&client, &configuration, &roles).await });
    work.await.map_err(|error| error.to_string())?
}

async fn set_up_with_retries(
    client: &Client,
    configuration: &Configuration,
    roles: &[v1::AccessRule],
) -> Result<(), String> {
    let until = Instant::now() + SETUP_TIMEOUT;
    loop {
        match Box::pin(try_set_up(client, configuration, roles)).await {
            Ok(()) => {
                trace::event("prepared", "");
                return Ok(());
            }
            Err(error) if Instant::now() >= until => return Err(error.to_string()),
            Err(_) => sleep(Duration::from_millis(200)).await,
        }
    }
}

async fn try_set_up(
    client: &Client,
    configuration: &Configuration,
    roles: &[v1::AccessRule],
) -> Result<(), ClientError> {
    set_realm_rules(client, &configuration.realm).await?;
    if configuration.workload.items {
        Box::pin(items::declare_collections(client, configuration)).await?;
    }
    if configuration.workload.logins {
        Box::pin(logins::declare_collection(client)).await?;
    }
    if !roles.is_empty() {
        let options = CallOptions::deadline(Duration::from_secs(10));
        roles::set_access_rules(client, roles, &options).await?;
    }
    Ok(())
}

/// The fields that are indexed if the realm has search indexes, in the order of the API.
const INDEXED_FIELDS: [&str; 6] = [
    "email",
    "phone",
    "username",
    "display_name",
    "create_time",
    "update_time",
];

/// Reads the rules and changes them. Fails until the search indexes are complete. If the outcome of
/// a change is unknown, the next attempt's read shows whether it took effect.
async fn set_realm_rules(client: &Client, rules: &RealmRules) -> Result<(), ClientError> {
    let options = CallOptions::deadline(Duration::from_secs(10));
    let request = v1::GetRealmRequest {
        name: REALM.into(),
        consistency: None,
    };
    let realm = client
        .get_realm(request, &options)
        .await?
        .realm
        .unwrap_or_default();
    let wanted = v1::RealmConfig {
        quarantine: Some(duration(rules.quarantine_ms)),
        deletion_grace: Some(duration(rules.deletion_grace_ms)),
        request_window: Some(duration(rules.request_window_ms)),
        login_failures_max: rules.login_failures_max,
        search_indexes: match rules.search {
            true => INDEXED_FIELDS.map(Into::into).into(),
            false => Vec::new(),
        },
        ..realm.config.clone().unwrap_or_default()
    };
    if realm.config.as_ref() == Some(&wanted) {
        return match realm.search_indexes.iter().all(|index| index.ready) {
            true => Ok(()),
            false => Err(retryable_error("the search indexes are not complete")),
        };
    }
    let request = v1::UpdateRealmRequest {
        realm: Some(v1::Realm {
            name: REALM.into(),
            config: Some(wanted),
            ..v1::Realm::default()
        }),
        update_mask: Some(prost_types::FieldMask {
            paths: [
                "quarantine",
                "deletion_grace",
                "request_window",
                "login_failures_max",
                "search_indexes",
            ]
            .map(|field| format!("config.{field}"))
            .to_vec(),
        }),
        etag: realm.etag,
        ..v1::UpdateRealmRequest::default()
    };
    client.update_realm(request, &options).await?;
    match rules.search {
        true => Err(retryable_error("the search indexes were declared just now")),
        false => Ok(()),
    }
}

/// An error that makes `set_up_with_retries` try again.
fn retryable_error(why: &str) -> ClientError {
    ClientError::local(
        tonic::Code::Unavailable,
        why,
        holdfast_client::Outcome::NotApplied,
    )
}
