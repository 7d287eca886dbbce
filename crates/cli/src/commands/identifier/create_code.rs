//! `holdfast identifier create-code`

use std::time::Duration;

use clap::Args;
use holdfast_client::v1;
use holdfast_formats::json::time_text;
use holdfast_wire::convert::time;
use serde_json::json;

use super::Purpose;
use crate::commands::account::reference::parse_reference;
use crate::terminal::args::{ChangeArgs, Global, consistency_token_text, duration_with_unit};
use crate::terminal::exit::Failure;
use crate::terminal::output;

/// Create a verification code for an identifier of an account.
///
/// Send the code to the recipient that this prints, such as in a link. `redeem-code` redeems it.
#[derive(Debug, Args)]
pub(crate) struct CreateCode {
    /// ID of the account.
    #[arg(value_name = "ACCOUNT")]
    account: String,
    /// The identifier, such as email=ada@example.com.
    #[arg(value_name = "KIND=VALUE", value_parser = parse_reference)]
    identifier: v1::IdentifierReference,
    /// Verification method to record when the code is redeemed, such as email_link.
    #[arg(long, value_name = "METHOD")]
    method: String,
    /// How long the code is valid, such as 1h [default: 1d].
    #[arg(long, value_name = "TIME", value_parser = duration_with_unit)]
    ttl: Option<Duration>,
    /// What redeeming the code does.
    #[arg(long, value_enum, default_value_t)]
    purpose: Purpose,
    /// With `--purpose new-identifier`: the identifier that the new one replaces.
    #[arg(long, value_name = "KIND=VALUE", value_parser = parse_reference)]
    replaces: Option<v1::IdentifierReference>,
    #[command(flatten)]
    change: ChangeArgs,
}

/// Runs the command.
pub(super) async fn run(create: &CreateCode, global: &Global) -> Result<(), Failure> {
    let request = v1::CreateVerificationCodeRequest {
        name: global.account_name(&create.account),
        identifier: Some(create.identifier.clone()),
        method: create.method.clone(),
        ttl: create.ttl.map(time::duration),
        purpose: create.purpose.to_proto(),
        replaced_identifier: create.replaces.clone(),
        request_id: create.change.request_id(),
        context: create.change.why.request_context(),
    };
    let created = global
        .client()?
        .create_verification_code(request, &global.call_options())
        .await?;
    let expire_time = created.expire_time.map(time_text);
    let document = json!({
        "code": created.code,
        "recipient": created.recipient,
        "expire_time": expire_time,
        "revision": created.revision,
        "consistency_token": consistency_token_text(&created.consistency_token),
    });
    output::print_result(global.output, &document, || {
        output::format_fields(&[
            ("code", created.code.clone()),
            ("send to", created.recipient.clone()),
            ("expires", expire_time.clone().unwrap_or_default()),
        ])
    })
    .map_err(|failure| failure.after_successful_change("the code was created"))
}
