//! `holdfast realm …`: one file per command.

mod get;
pub(crate) mod rules;
mod show;
mod update;

use clap::Subcommand;

use crate::terminal::args::Global;
use crate::terminal::exit::Failure;

/// Show and change the rules of the realm.
#[derive(Debug, Subcommand)]
pub(crate) enum Realm {
    Get(get::Get),
    Update(Box<update::Update>),
}

/// Runs the command.
pub(crate) async fn run(command: &Realm, global: &Global) -> Result<(), Failure> {
    match command {
        Realm::Get(get) => get::run(get, global).await,
        Realm::Update(update) => update::run(update, global).await,
    }
}
