//! Reads the rules and the mirror generation of the import's realm.

use std::time::Duration;

use holdfast_client::{CallOptions, Client, ClientError, v1};
use holdfast_import::Mode;

use crate::terminal::args::Global;
use crate::terminal::exit::{Exit, Failure};

/// The timeout for reading the realm's rules, if the import can proceed without them.
pub(super) const REALM_READ_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether the cluster says that the realm does not exist.
pub(super) fn is_realm_missing(error: &ClientError) -> bool {
    matches!(error.reason.as_str(), "REALM_NOT_FOUND" | "REALM_DELETED")
}

/// Reads the realm. `None` if the read fails and this import mode does not need the realm.
pub(super) async fn fetch_realm(
    mode: Mode,
    client: &Client,
    global: &Global,
) -> Result<Option<v1::Realm>, Failure> {
    let request = v1::GetRealmRequest {
        name: global.realm_name(),
        consistency: None,
    };
    let options = match mode.mirrors() {
        true => global.call_options(),
        false => CallOptions::deadline(REALM_READ_TIMEOUT),
    };
    match client.get_realm(request, &options).await {
        Ok(answer) => Ok(answer.realm),
        Err(error) if mode.mirrors() || is_realm_missing(&error) => Err(error.into()),
        Err(_) => {
            note!(
                "the cluster does not answer on its admin port, so the lines are read with the usual rules of a realm"
            );
            Ok(None)
        }
    }
}

/// The generation number of the realm's mirror setting, which a mirror import must send. 0 for
/// other import modes.
pub(super) fn mirror_generation(mode: Mode, realm: Option<&v1::Realm>) -> Result<u64, Failure> {
    match realm.and_then(|realm| realm.mirror.as_ref()) {
        _ if mode != Mode::Mirror => Ok(0),
        Some(mirror) if !mirror.switched => Ok(mirror.generation),
        _ => Err(Failure::new(
            Exit::Conflict,
            "this realm takes writes itself, so --mode mirror must not overwrite it",
        )
        .hint("`holdfast realm mirror --source NAME` makes it a mirror")),
    }
}
