//! `holdfast account secure`

use clap::Args;
use holdfast_client::{ClientError, v1};
use holdfast_types::Millis;
use holdfast_wire::convert::time;

use super::reference::parse_reference;
use super::show;
use crate::commands::undo::sources::parse_past_time;
use crate::terminal::args::{ChangeArgs, Global, not_empty};
use crate::terminal::exit::Failure;
use crate::terminal::output::Format;

/// Take an account back from an intruder, in one atomic change.
///
/// This adds the restriction `takeover`, stops a pending deletion, ends all sessions and codes,
/// revokes all credentials, and empties the collections that are declared with --tokens. Remove the
/// restriction once the owner controls the mailbox. The command is safe to repeat. With
/// --request-id, give --since as a time, and not as an age.
#[derive(Debug, Args)]
pub(crate) struct Secure {
    /// ID of the account.
    #[arg(value_name = "ACCOUNT")]
    account: String,
    /// A time before the intruder first got in, such as 2026-01-31T14:00:00Z, or an age such as 2h.
    /// The account loses the identifiers that it has gained since.
    #[arg(long, value_name = "TIME", value_parser = parse_past_time)]
    since: Millis,
    /// An identifier that you have found to be the owner's. The account keeps it or gets it back,
    /// verified. The first of each kind becomes primary.
    #[arg(long, value_name = "KIND=VALUE", value_parser = parse_reference)]
    owner: Vec<v1::IdentifierReference>,
    /// Also delete the account's items in this collection.
    #[arg(long, value_name = "COLLECTION", value_parser = not_empty)]
    empty: Vec<String>,
    /// Keep the account's items in this collection, although they are secret or have unique keys.
    #[arg(long, value_name = "COLLECTION", value_parser = not_empty)]
    keep: Vec<String>,
    /// Case that the restriction belongs to. Must not contain personal data.
    #[arg(long = "case", value_name = "REFERENCE", value_parser = not_empty)]
    case_reference: Option<String>,
    #[command(flatten)]
    change: ChangeArgs,
}

/// Runs the command.
pub(crate) async fn run(secure: &Secure, global: &Global) -> Result<(), Failure> {
    let request = v1::SecureAccountRequest {
        name: global.account_name(&secure.account),
        since_time: Some(time::timestamp(secure.since)),
        owner_identifiers: secure.owner.clone(),
        empty_collections: secure.empty.clone(),
        keep_collections: secure.keep.clone(),
        case_reference: secure.case_reference.clone().unwrap_or_default(),
        request_id: secure.change.request_id(),
        context: secure.change.why.request_context(),
        read_mask: None,
    };
    let client = global.client()?;
    let read = v1::GetAccountRequest {
        name: request.name.clone(),
        ..Default::default()
    };
    let before = client
        .get_account(read, &global.call_options())
        .await?
        .account
        .unwrap_or_default();
    let response = client.secure_account(request, &global.call_options()).await;
    let response = response.map_err(explain_refusal)?;
    let stays = |old: &&v1::Identifier| {
        let mut all = response.account.iter().flat_map(|account| &account.identifiers);
        all.any(|new| (&new.issuer, &new.canonical_value) == (&old.issuer, &old.canonical_value))
    };
    for removed in before.identifiers.iter().filter(|old| !stays(old)) {
        note!(
            "removed {:?}. If it is the owner's, repeat this with --owner",
            removed.value
        );
    }
    show::print_changed_account(global, "secured", response.account, &response.consistency_token)?;
    if global.output != Format::Json {
        note!(
            "check that each identifier is the owner's, then remove the restriction `takeover` with `account unrestrict`"
        );
    }
    Ok(())
}

fn explain_refusal(error: ClientError) -> Failure {
    match error.reason == "COLLECTION_UNDECIDED" {
        true => Failure::from(error).hint("add --empty COLLECTION or --keep COLLECTION for each"),
        false => Failure::from(error),
    }
}
