//! `holdfast account …`: one file per command.

mod create;
mod delete;
mod end_sessions;
mod export;
mod get;
mod history;
mod hold;
mod identifier_conflict;
mod identifiers;
mod list;
mod lookup;
mod lookup_many;
mod matching;
mod merge;
mod past;
mod purge;
pub(crate) mod reference;
mod restrict;
mod search;
mod secure;
pub(crate) mod show;
mod spelling;
mod undelete;
mod update;

use clap::Subcommand;

use crate::terminal::args::Global;
use crate::terminal::exit::Failure;

/// Create, show and change accounts.
#[derive(Debug, Subcommand)]
pub(crate) enum Account {
    Create(create::Create),
    Get(get::Get),
    Lookup(lookup::Lookup),
    Update(update::Update),
    Identifiers(identifiers::Identifiers),
    Delete(delete::Delete),
    Undelete(undelete::Undelete),
    Purge(purge::Purge),
    Restrict(restrict::Restrict),
    Unrestrict(restrict::Unrestrict),
    EndSessions(end_sessions::EndSessions),
    Secure(secure::Secure),
    Hold(hold::Hold),
    Held(hold::Held),
    LiftHold(hold::LiftHold),
    Merge(merge::Merge),
    Unmerge(merge::Unmerge),
    List(list::List),
    Search(search::Search),
    Where(matching::Where),
    History(history::History),
    Past(past::Past),
    Export(export::Export),
}

/// Runs the command.
pub(crate) async fn run(command: &Account, global: &Global) -> Result<(), Failure> {
    match command {
        Account::Create(create) => create::run(create, global).await,
        Account::Get(get) => get::run(get, global).await,
        Account::Lookup(lookup) => lookup::run(lookup, global).await,
        Account::Update(update) => update::run(update, global).await,
        Account::Identifiers(identifiers) => identifiers::run(identifiers, global).await,
        Account::Delete(delete) => delete::run(delete, global).await,
        Account::Undelete(undelete) => undelete::run(undelete, global).await,
        Account::Purge(purge) => purge::run(purge, global).await,
        Account::Restrict(restrict) => restrict::add_restriction(restrict, global).await,
        Account::Unrestrict(unrestrict) => restrict::remove_restriction(unrestrict, global).await,
        Account::EndSessions(end) => end_sessions::run(end, global).await,
        Account::Secure(secure) => secure::run(secure, global).await,
        Account::Hold(hold) => hold::place_hold(hold, global).await,
        Account::Held(held) => hold::show_held_account(held, global).await,
        Account::LiftHold(lift) => hold::lift_hold(lift, global).await,
        Account::Merge(merge) => merge::merge(merge, global).await,
        Account::Unmerge(unmerge) => merge::undo_merge(unmerge, global).await,
        Account::List(list) => list::run(list, global).await,
        Account::Search(search) => search::run(search, global).await,
        Account::Export(export) => export::run(export, global).await,
        Account::Where(command) => matching::run(command, global).await,
        Account::Past(past) => past::run(past, global).await,
        Account::History(history) => history::run(history, global).await,
    }
}
