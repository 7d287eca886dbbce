//! `holdfast credential …`: one file per command.

mod add;
mod list;
mod revoke;
mod secret;
pub(crate) mod show;

use clap::Subcommand;

use crate::terminal::args::Global;
use crate::terminal::exit::Failure;

/// Add, list and revoke the credentials of an account.
#[derive(Debug, Subcommand)]
pub(crate) enum Credential {
    Add(add::Add),
    List(list::List),
    Revoke(revoke::Revoke),
}

/// Runs the command.
pub(crate) async fn run(command: &Credential, global: &Global) -> Result<(), Failure> {
    match command {
        Credential::Add(add) => add::run(add, global).await,
        Credential::List(list) => list::run(list, global).await,
        Credential::Revoke(revoke) => revoke::run(revoke, global).await,
    }
}
