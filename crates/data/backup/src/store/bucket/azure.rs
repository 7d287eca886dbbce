//! A container of Azure Blob Storage.

use object_store::azure::{AzureConfigKey as Key, MicrosoftAzureBuilder};

use super::{Clients, Settings, Versioning, no_retries};

/// The setting that chooses each kind of credentials. Left to itself, object_store would ask the
/// machine's metadata address whenever a variable is missing.
const CREDENTIAL_SETTINGS: [(Key, &str); 5] = [
    (Key::Token, "bearer_token"),
    (Key::AccessKey, "access_key"),
    (Key::SasKey, "sas_token"),
    (Key::FederatedTokenFile, "workload_identity"),
    (Key::ClientSecret, "client_secret"),
];

pub(super) fn connect(url: &str, settings: &Settings<'_>) -> Result<Clients, String> {
    let has = |wanted: &Key| settings.config_pairs::<Key>().any(|(key, _)| key == *wanted);
    if !has(&Key::AccountName) {
        return Err("AZURE_STORAGE_ACCOUNT_NAME is not set".into());
    }
    let named = settings.get("CREDENTIAL_TYPE").filter(|kind| *kind != "auto");
    let implied = CREDENTIAL_SETTINGS
        .iter()
        .find(|(key, _)| has(key))
        .map(|(_, kind)| *kind);
    let kind = named.or(implied).ok_or(
        "there are no credentials; set AZURE_STORAGE_ACCOUNT_KEY or AZURE_STORAGE_SAS_TOKEN, or \
         AZURE_CREDENTIAL_TYPE=managed_identity for the identity of this machine",
    )?;
    let has_keys = matches!(kind, "bearer_token" | "access_key" | "sas_token");
    let mut builder = MicrosoftAzureBuilder::new()
        .with_url(url)
        .with_retry(no_retries())
        .with_client_options(settings.client_options(&["STORAGE_ENDPOINT", "ENDPOINT"], has_keys)?);
    // Azure's container services name their endpoint for identities without a prefix.
    if let Some(endpoint) = settings.variables.get("IDENTITY_ENDPOINT") {
        builder = builder.with_msi_endpoint(endpoint);
    }
    for (key, value) in settings.config_pairs() {
        builder = builder.with_config(key, value);
    }
    Ok(Clients {
        client: settings.client_from_build_result(builder.with_config(Key::CredentialType, kind).build())?,
        basic_client: None,
        versions: settings.assumed_versioning(Versioning::Reported),
        credentials_hint: "",
    })
}
