//! `holdfast identifier redeem-code`

use std::io::IsTerminal;
use std::path::PathBuf;

use clap::Args;
use holdfast_client::v1;
use holdfast_formats::files::is_stdin;
use holdfast_formats::text;

use super::Purpose;
use crate::commands::account::show;
use crate::terminal::args::{ChangeArgs, Global, SecretArgGuard};
use crate::terminal::exit::Failure;

/// Redeem a verification code: verify its identifier, and perform its purpose.
///
/// The code is read from standard input or from a file. As an argument, it would appear in the list
/// of processes and in the shell's history.
#[derive(Debug, Args)]
pub(crate) struct RedeemCode {
    /// ID of the account.
    #[arg(value_name = "ACCOUNT")]
    account: String,
    #[command(flatten)]
    code: SecretArgGuard,
    /// File with the code (`-`: standard input).
    #[arg(long, value_name = "FILE", default_value = "-")]
    from: PathBuf,
    /// Purpose that the code must have.
    #[arg(long, value_enum, default_value_t)]
    purpose: Purpose,
    /// File with the hash of the new password, for the purposes set-password and return.
    #[arg(long, value_name = "FILE")]
    password_hash_from: Option<PathBuf>,
    #[command(flatten)]
    change: ChangeArgs,
}

/// Runs the command.
pub(super) async fn run(redeem: &RedeemCode, global: &Global) -> Result<(), Failure> {
    redeem.code.check()?;
    if is_stdin(&redeem.from) && std::io::stdin().is_terminal() {
        note!("reading a verification code from standard input");
    }
    let code = text::read(&redeem.from)?;
    let hash = redeem.password_hash_from.as_deref().map(text::read).transpose()?;
    let request = v1::RedeemVerificationCodeRequest {
        name: global.account_name(&redeem.account),
        code: code.trim().to_owned(),
        purpose: redeem.purpose.to_proto(),
        password_hash: hash.map(|hash| v1::PasswordHash {
            hash: hash.trim().to_owned(),
        }),
        request_id: redeem.change.request_id(),
        context: redeem.change.why.request_context(),
        read_mask: None,
    };
    let done = global
        .client()?
        .redeem_verification_code(request, &global.call_options())
        .await?;
    show::print_changed_account(global, "changed", done.account, &done.consistency_token)
}
