//! `holdfast account lookup`

use clap::Args;
use holdfast_client::v1;
use holdfast_formats::json::kind;

use super::reference::{parse_identifier_value, split_issuer_and_subject};
use super::{lookup_many, show};
use crate::terminal::args::{Freshness, Global};
use crate::terminal::exit::Failure;
use crate::terminal::fields::Fields;

/// Find accounts by their identifiers.
#[derive(Debug, Args)]
pub(crate) struct Lookup {
    /// Kind of identifier: email, phone, username or external.
    #[arg(value_name = "KIND", value_parser = kind)]
    kind: v1::IdentifierKind,
    /// The identifier, in any spelling that the realm's rules treat as the same. An external one
    /// has the form ISSUER=SUBJECT, or is only the subject if --issuer is given.
    #[arg(value_name = "VALUE")]
    value: String,
    /// More identifiers of the same kind. The result then has a line for each identifier.
    #[arg(value_name = "MORE")]
    more: Vec<String>,
    /// Issuer of an external identifier.
    #[arg(long, value_name = "ISSUER", default_value = "")]
    issuer: String,
    /// Find the account only if the identifier can be used to log in. The account itself may be
    /// suspended or about to be deleted, so check its state.
    #[arg(long)]
    login: bool,
    #[command(flatten)]
    fields: Fields,
    #[command(flatten)]
    freshness: Freshness,
}

/// Runs the command.
pub(crate) async fn run(lookup: &Lookup, global: &Global) -> Result<(), Failure> {
    let first = parse_identifier(lookup, &lookup.value)?;
    if !lookup.more.is_empty() {
        let more = lookup.more.iter().map(|value| parse_identifier(lookup, value));
        let wanted: Result<Vec<_>, Failure> = std::iter::once(Ok(first)).chain(more).collect();
        return lookup_many::run(&wanted?, &lookup.freshness, &lookup.fields, global).await;
    }
    let request = v1::LookupAccountRequest {
        parent: global.realm_name(),
        identifier: Some(first),
        consistency: lookup.freshness.consistency()?,
        read_mask: lookup.fields.read_mask(),
    };
    let response = global
        .client()?
        .lookup_account(request, &global.call_options())
        .await?;
    show::print_lookup(global, response)
}

/// The identifier that the user typed as `text`.
fn parse_identifier(lookup: &Lookup, text: &str) -> Result<v1::IdentifierReference, Failure> {
    let is_pair = lookup.kind == v1::IdentifierKind::External && lookup.issuer.is_empty();
    let (issuer, value) = match is_pair {
        true => split_issuer_and_subject(text).map_err(|why| {
            Failure::usage(why).hint("or give only the subject here, and the issuer with --issuer")
        })?,
        false if lookup.kind == v1::IdentifierKind::External => (lookup.issuer.clone(), text.to_owned()),
        false => {
            let value = parse_identifier_value(lookup.kind, text).map_err(Failure::usage)?;
            (lookup.issuer.clone(), value)
        }
    };
    Ok(v1::IdentifierReference {
        kind: lookup.kind.into(),
        issuer,
        value,
        login_only: lookup.login,
    })
}
