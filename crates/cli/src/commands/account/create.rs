//! `holdfast account create`

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;
use holdfast_client::v1;
use holdfast_formats::json::{
    AccountJson, AttributeForm, IdentifierJson, RestrictionJson, ServerFields, VerificationJson,
};
use holdfast_formats::read::one_account;

use super::reference::{parse_identifier_value, split_issuer_and_subject};
use super::show;
use crate::terminal::args::{ChangeArgs, Global, collect_unique_pairs, not_empty, pair};
use crate::terminal::exit::Failure;

/// Create an account.
#[derive(Debug, Args)]
pub(crate) struct Create {
    /// ID of the new account. Derived from the request if not given.
    #[arg(long, value_name = "ID", value_parser = not_empty)]
    id: Option<String>,
    /// Display name.
    #[arg(long, value_name = "NAME")]
    display_name: Option<String>,
    /// BCP 47 language tag, such as de-CH.
    #[arg(long, value_name = "TAG")]
    locale: Option<String>,
    /// IANA time zone, such as Europe/Zurich.
    #[arg(long, value_name = "ZONE")]
    time_zone: Option<String>,
    /// Email address. The first one becomes the primary address. May be repeated.
    #[arg(long, value_name = "ADDRESS", value_parser = |text: &str| parse_identifier_value(v1::IdentifierKind::Email, text))]
    email: Vec<String>,
    /// Phone number. May be repeated.
    #[arg(long, value_name = "NUMBER", value_parser = |text: &str| parse_identifier_value(v1::IdentifierKind::Phone, text))]
    phone: Vec<String>,
    /// User name. May be repeated.
    #[arg(long, value_name = "NAME", value_parser = |text: &str| parse_identifier_value(v1::IdentifierKind::Username, text))]
    username: Vec<String>,
    /// Subject at an external issuer. May be repeated.
    #[arg(long, value_name = "ISSUER=SUBJECT", value_parser = split_issuer_and_subject)]
    external: Vec<(String, String)>,
    /// Mark the identifiers as verified by this method, such as import.
    #[arg(long, value_name = "METHOD")]
    verified: Option<String>,
    /// Attribute. The value is read as JSON if it is valid JSON, otherwise as text. May be
    /// repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    attribute: Vec<(String, String)>,
    /// Label. Must not contain personal data. May be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    label: Vec<(String, String)>,
    /// Restriction code, which keeps the account from being used. May be repeated.
    #[arg(long, value_name = "CODE")]
    restriction: Vec<String>,
    /// Read the account from this file (`-`: standard input): one JSON document, as for an import.
    /// The other options override it or add to it.
    #[arg(long, value_name = "FILE")]
    from_json: Option<PathBuf>,
    #[command(flatten)]
    change: ChangeArgs,
}

/// Runs the command.
pub(crate) async fn run(create: &Create, global: &Global) -> Result<(), Failure> {
    let mut json = match &create.from_json {
        None => AccountJson::default(),
        Some(path) => one_account(path)?,
    };
    for (field, value) in [
        (&mut json.account_id, &create.id),
        (&mut json.display_name, &create.display_name),
        (&mut json.locale, &create.locale),
        (&mut json.time_zone, &create.time_zone),
    ] {
        if let Some(value) = value {
            field.clone_from(value);
        }
    }
    json.identifiers.extend(given_identifiers(create));
    json.attributes
        .extend(parse_attributes("attribute", &create.attribute)?);
    json.labels.extend(collect_unique_pairs("label", &create.label)?);
    json.restrictions
        .extend(create.restriction.iter().map(RestrictionJson::new));
    let account_id = std::mem::take(&mut json.account_id);
    let account = json.into_account(ServerFields::State).map_err(Failure::usage)?;
    if matches!(
        account.state(),
        v1::AccountState::PendingDeletion | v1::AccountState::Deleted
    ) {
        let what = "state: this account was deleted, and creating it would undo the deletion";
        return Err(Failure::usage(what).hint(
            "to restore it in its exported state, use `holdfast import \
                                              --restore`",
        ));
    }
    let request = v1::CreateAccountRequest {
        parent: global.realm_name(),
        account_id,
        account: Some(account),
        request_id: create.change.request_id(),
        context: create.change.why.request_context(),
        read_mask: None,
    };
    let response = global
        .client()?
        .create_account(request, &global.call_options())
        .await?;
    show::print_changed_account(global, "created", response.account, &response.consistency_token)
}

fn given_identifiers(create: &Create) -> Vec<IdentifierJson> {
    let simple = [
        ("EMAIL", &create.email),
        ("PHONE", &create.phone),
        ("USERNAME", &create.username),
    ];
    let simple = simple.into_iter().flat_map(|(kind, values)| {
        values
            .iter()
            .map(move |value| (kind, String::new(), value.clone()))
    });
    let external = create
        .external
        .iter()
        .map(|(issuer, value)| ("EXTERNAL", issuer.clone(), value.clone()));
    let verification = create.verified.as_ref().map(|method| VerificationJson {
        state: "VERIFIED".to_owned(),
        method: method.clone(),
        verify_time: None,
    });
    simple
        .chain(external)
        .map(|(kind, issuer, value)| IdentifierJson {
            kind: kind.to_owned(),
            issuer,
            value,
            verification: verification.clone(),
            ..IdentifierJson::default()
        })
        .collect()
}

/// Attributes from the command line: JSON if the value is valid JSON, otherwise text.
pub(super) fn parse_attributes(
    option: &str,
    pairs: &[(String, String)],
) -> Result<BTreeMap<String, AttributeForm>, Failure> {
    let mut attributes = BTreeMap::new();
    for (name, text) in collect_unique_pairs(option, pairs)? {
        let form = AttributeForm::from_argument(&text)
            .map_err(|why| Failure::usage(format!("attribute {name}: {why}")))?;
        attributes.insert(name, form);
    }
    Ok(attributes)
}
