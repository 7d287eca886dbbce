//! `holdfast access …`: one file per command.

mod audit;
mod clear;
mod list;
mod set;
mod show;
mod stop;
mod whoami;

use clap::Subcommand;

pub(crate) use self::set::parse_role;
pub(crate) use self::show::role_names;
use crate::terminal::args::Global;
use crate::terminal::exit::Failure;

/// Manage roles (RBAC), and show the audit log.
#[derive(Debug, Subcommand)]
pub(crate) enum Access {
    Whoami(whoami::Whoami),
    List(list::List),
    Set(set::Set),
    Clear(clear::Clear),
    Stop(stop::Stop),
    Audit(audit::Audit),
}

/// Runs the command.
pub(crate) async fn run(command: &Access, global: &Global) -> Result<(), Failure> {
    match command {
        Access::Whoami(whoami) => whoami::run(whoami, global).await,
        Access::List(list) => list::run(list, global).await,
        Access::Set(set) => set::run(set, global).await,
        Access::Clear(clear) => clear::run(clear, global).await,
        Access::Stop(stop) => stop::run(stop, global).await,
        Access::Audit(audit) => audit::run(audit, global).await,
    }
}
