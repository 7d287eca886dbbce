//! Explains which identifier an account could not get. The server's message has only the position
//! and the kind of the identifier, because such messages end up in logs.

use holdfast_client::{Client, ClientError, v1};
use v1::identifier_change::Change;

use super::reference;
use crate::terminal::args::Global;
use crate::terminal::exit::Failure;

/// The failure of a change of identifiers. If one of them is not available, the hint names it and
/// says whether the account already has it.
pub(super) async fn explain_conflict(
    error: ClientError,
    client: &Client,
    global: &Global,
    request: &v1::ChangeIdentifiersRequest,
) -> Failure {
    let Some(taken) = unavailable_identifier(&error, request) else {
        return Failure::from(error);
    };
    let text = reference::reference_text(&taken);
    let lookup = v1::LookupAccountRequest {
        parent: global.realm_name(),
        identifier: Some(taken),
        ..v1::LookupAccountRequest::default()
    };
    let found = client.lookup_account(lookup, &global.call_options()).await;
    let owner = found.ok().and_then(|found| found.account);
    Failure::from(error).hint(match owner {
        Some(owner) if owner.name == request.name => format!("the account already has {text}"),
        _ => format!("the identifier is {text}"),
    })
}

/// The identifier that caused an IDENTIFIER_UNAVAILABLE error. `None` for any other error.
fn unavailable_identifier(
    error: &ClientError,
    request: &v1::ChangeIdentifiersRequest,
) -> Option<v1::IdentifierReference> {
    if error.reason != "IDENTIFIER_UNAVAILABLE" {
        return None;
    }
    let index: usize = error.metadata.get("index")?.parse().ok()?;
    let new = match request.changes.get(index)?.change.as_ref()? {
        Change::Add(new) => new,
        Change::Replace(both) => both.new_identifier.as_ref()?,
        Change::Move(moved) => return moved.identifier.clone(),
        Change::Remove(_) => return None,
    };
    Some(v1::IdentifierReference {
        kind: new.kind,
        issuer: new.issuer.clone(),
        value: new.value.clone(),
        ..v1::IdentifierReference::default()
    })
}
