//! A bucket of Google Cloud Storage.

use object_store::gcp::GoogleCloudStorageBuilder;

use super::{Clients, Settings, Versions, no_retries};

/// With none of these variables, object_store would ask the machine's metadata server.
const CREDENTIALS: [&str; 5] = [
    "APPLICATION_CREDENTIALS",
    "SERVICE_ACCOUNT",
    "SERVICE_ACCOUNT_PATH",
    "SERVICE_ACCOUNT_KEY",
    "BEARER_TOKEN",
];

pub(super) fn connect(url: &str, settings: &Settings<'_>) -> Result<Clients, String> {
    if !CREDENTIALS.iter().any(|name| settings.has(name)) && !settings.is_on("USE_METADATA_SERVER") {
        return Err(
            "there are no credentials; set GOOGLE_APPLICATION_CREDENTIALS to the key file of a service account, or \
             GOOGLE_USE_METADATA_SERVER=true for the account of this machine or pod"
                .into(),
        );
    }
    let mut builder = GoogleCloudStorageBuilder::new()
        .with_url(url)
        .with_retry(no_retries())
        .with_client_options(settings.client_options(&["BASE_URL"], settings.has("BEARER_TOKEN"))?);
    for (key, value) in settings.known() {
        builder = builder.with_config(key, value);
    }
    Ok(Clients {
        client: settings.client(builder.build())?,
        basic_client: None,
        // Every answer names a generation, also in a bucket without versions.
        versions: settings.versions_or(Versions::RuledOut),
        credentials_hint: "",
    })
}
