//! `holdfast cluster …`: one file per command.

mod add_learner;
mod check;
mod confirm_time;
mod drain;
mod forget;
mod init;
mod log_level;
mod membership;
pub(super) mod nodes;
pub(super) mod privacy;
mod promote;
mod remove;
mod replace;
mod roll_out;
mod set_addresses;
mod snapshot;
mod status;
mod transfer;
mod upgrade;

use clap::Subcommand;

use crate::terminal::args::Global;
use crate::terminal::exit::Failure;

/// Show the cluster and change its membership.
#[derive(Debug, Subcommand)]
pub(crate) enum Cluster {
    Status(status::Status),
    Init(init::Init),
    AddLearner(add_learner::AddLearner),
    Promote(promote::Promote),
    Remove(remove::Remove),
    Replace(replace::Replace),
    SetAddresses(set_addresses::SetAddresses),
    Check(check::Check),
    Transfer(transfer::Transfer),
    Drain(drain::Drain),
    Upgrade(upgrade::Upgrade),
    RollOut(roll_out::RollOut),
    ConfirmTime(confirm_time::ConfirmTime),
    Snapshot(snapshot::Snapshot),
    Forget(forget::Forget),
    LogLevel(log_level::LogLevel),
}

/// Runs the command.
pub(crate) async fn run(command: &Cluster, global: &Global) -> Result<(), Failure> {
    match command {
        Cluster::Status(status) => status::run(status, global).await,
        Cluster::Init(init) => init::run(init, global).await,
        Cluster::AddLearner(add) => add_learner::run(add, global).await,
        Cluster::Promote(promote) => promote::run(promote, global).await,
        Cluster::Remove(remove) => remove::run(remove, global).await,
        Cluster::Replace(replace) => replace::run(replace, global).await,
        Cluster::SetAddresses(set) => set_addresses::run(set, global).await,
        Cluster::Check(check) => check::run(check, global).await,
        Cluster::Transfer(transfer) => transfer::run(transfer, global).await,
        Cluster::Drain(drain) => drain::run(drain, global).await,
        Cluster::Upgrade(upgrade) => upgrade::run(upgrade, global).await,
        Cluster::RollOut(roll) => roll_out::run(roll, global).await,
        Cluster::ConfirmTime(confirm) => confirm_time::run(confirm, global).await,
        Cluster::Snapshot(snapshot) => snapshot::run(snapshot, global).await,
        Cluster::Forget(forget) => forget::run(forget, global).await,
        Cluster::LogLevel(change) => log_level::run(change, global).await,
    }
}
