//! `holdfast credential add`

use std::io::IsTerminal;
use std::path::PathBuf;

use clap::Args;
use holdfast_client::v1;
use holdfast_formats::files::is_stdin;
use holdfast_formats::text;
use serde_json::json;

use super::secret::{self, Kind};
use super::show;
use crate::terminal::args::{ChangeArgs, Global, SecretArgGuard, consistency_token_text};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::output;

/// Add a credential to an account.
///
/// The secret is read from standard input or from a file. As an argument, it would appear in the
/// list of processes and in the shell's history. Adding a password ends the account's sessions.
#[derive(Debug, Args)]
pub(crate) struct Add {
    /// ID of the account.
    #[arg(value_name = "ACCOUNT")]
    account: String,
    #[command(flatten)]
    secret: SecretArgGuard,
    /// Kind of credential.
    #[arg(long, value_name = "KIND", value_enum)]
    kind: Kind,
    /// File with the secret (`-`: standard input).
    #[arg(long, value_name = "FILE", default_value = "-")]
    from: PathBuf,
    /// Name that the user sees for the credential, such as iPhone.
    #[arg(long, value_name = "NAME", default_value = "")]
    display_name: String,
    #[command(flatten)]
    change: ChangeArgs,
}

/// Runs the command.
pub(crate) async fn run(add: &Add, global: &Global) -> Result<(), Failure> {
    add.secret.check()?;
    if is_stdin(&add.from) && std::io::stdin().is_terminal() {
        note!("reading {} from standard input", add.kind.input_description());
    }
    let text = text::read(&add.from)?;
    let value = secret::parse_secret(add.kind, &text).map_err(Failure::usage)?;
    let request = v1::AddCredentialRequest {
        name: global.account_name(&add.account),
        credential: Some(v1::Credential {
            display_name: add.display_name.clone(),
            value: Some(value),
            ..v1::Credential::default()
        }),
        request_id: add.change.request_id(),
        context: add.change.why.request_context(),
        account_etag: String::new(),
        kept_session: None,
        end_sessions: matches!(add.kind, Kind::PasswordHash),
    };
    let response = global
        .client()?
        .add_credential(request, &global.call_options())
        .await?;
    let credential = response.credential.ok_or_else(|| {
        let why = "this request added the credential before, and it was revoked since";
        Failure::new(Exit::NotFound, why)
    })?;
    let document = json!({
        "credential": show::credential_json(&credential),
        "revision": response.revision,
        "consistency_token": consistency_token_text(&response.consistency_token),
    });
    output::print_result(global.output, &document, || show::credential_text(&credential)).map_err(|failure| {
        failure.after_successful_change(format_args!("credential {} was added", credential.credential_id))
    })
}
