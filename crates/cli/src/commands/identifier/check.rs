//! `holdfast identifier check`

use clap::Args;
use holdfast_client::v1;
use holdfast_formats::json::time_text;
use serde_json::json;

use crate::commands::account::reference::parse_reference;
use crate::terminal::args::{Freshness, Global, consistency_token_text};
use crate::terminal::exit::Failure;
use crate::terminal::output;

/// Show whether an identifier is free, taken or in quarantine.
///
/// The result names the current or former owner, so do not show it to end users.
#[derive(Debug, Args)]
pub(crate) struct Check {
    /// The identifier, such as email=ada@example.com.
    #[arg(value_name = "KIND=VALUE", value_parser = parse_reference)]
    identifier: v1::IdentifierReference,
    #[command(flatten)]
    freshness: Freshness,
}

/// Runs the command.
pub(super) async fn run(check: &Check, global: &Global) -> Result<(), Failure> {
    let request = v1::CheckIdentifierRequest {
        parent: global.realm_name(),
        identifier: Some(check.identifier.clone()),
        consistency: check.freshness.consistency()?,
    };
    let found = global
        .client()?
        .check_identifier(request, &global.call_options())
        .await?;
    let availability = found
        .availability()
        .as_str_name()
        .trim_start_matches("IDENTIFIER_AVAILABILITY_");
    let end = found.quarantine_end_time.map(time_text);
    let account = found.name.rsplit('/').next().unwrap_or_default();
    let document = json!({
        "availability": availability,
        "account_id": account,
        "verified": found.verified,
        "quarantine_end_time": end,
        "consistency_token": consistency_token_text(&found.consistency_token),
    });
    output::print_result(global.output, &document, || {
        let verified = match found.availability() {
            v1::IdentifierAvailability::Taken => found.verified.to_string(),
            _ => String::new(),
        };
        output::format_fields(&[
            ("availability", availability.to_owned()),
            ("account_id", account.to_owned()),
            ("verified", verified),
            ("quarantine_ends", end.clone().unwrap_or_default()),
        ])
    })
}
