//! A bucket of Google Cloud Storage.

use object_store::gcp::GoogleCloudStorageBuilder;

use super::{Clients, Settings, Versioning, no_retries};

/// With none of these variables, object_store would ask the machine's metadata server.
const CREDENTIAL_VARS: [&str; 5] = [
    "APPLICATION_CREDENTIALS",
    "SERVICE_ACCOUNT",
    "SERVICE_ACCOUNT_PATH",
    "SERVICE_ACCOUNT_KEY",
    "BEARER_TOKEN",
];

pub(super) fn connect(url: &str, settings: &Settings<'_>) -> Result<Clients, String> {
    if !CREDENTIAL_VARS.iter().any(|name| settings.has(name)) && !settings.is_enabled("USE_METADATA_SERVER") {
        return Err(
            "there are no credentials; set GOOGLE_APPLICATION_CREDENTIALS to the key file of a service account, or \
             GOOGLE_USE_METADATA_SERVER=true for the account of this machine or pod"
                .into(),
        );
    }
    if let Some(file) = settings.get("APPLICATION_CREDENTIALS") {
        check_credential_type(file.trim())?;
    }
    let mut builder = GoogleCloudStorageBuilder::new()
        .with_url(url)
        .with_retry(no_retries())
        .with_client_options(settings.client_options(&["BASE_URL"], settings.has("BEARER_TOKEN"))?);
    for (key, value) in settings.config_pairs() {
        builder = builder.with_config(key, value);
    }
    Ok(Clients {
        client: settings.client_from_build_result(builder.build())?,
        basic_client: None,
        // Responses cannot reveal versioning: Google always reports an object generation.
        versions: settings.assumed_versioning(Versioning::RuledOut),
        credentials_hint: "",
    })
}

/// Refuses a credentials file unless it has one of the two types that object_store supports.
/// object_store itself reports an unreadable file.
fn check_credential_type(file: &str) -> Result<(), String> {
    let content = std::fs::read(file).unwrap_or_default();
    let content: serde_json::Value = serde_json::from_slice(&content).unwrap_or_default();
    match content["type"].as_str() {
        None | Some("service_account" | "authorized_user") => Ok(()),
        Some(other) => Err(format!(
            "GOOGLE_APPLICATION_CREDENTIALS: {file} has credentials of the type {other:?}, which Holdfast cannot use; name \
             the key file of a service account, or set GOOGLE_USE_METADATA_SERVER=true instead"
        )),
    }
}
