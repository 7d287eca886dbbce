//! `holdfast undo`

pub(super) mod sources;
pub(super) mod writing;

use clap::{ArgGroup, Args};
use holdfast_node::SystemClock;
use holdfast_types::{AccountId, Clock, Corrections, Millis, RequestId};
use holdfast_undo::{Job, Options};

use self::sources::{BackupArgs, parse_past_time};
use self::writing::WriteArgs;
use crate::terminal::args::{Global, not_empty};
use crate::terminal::exit::Failure;

/// Revert the changes of one job, and keep all other changes.
///
/// The job's changes and the earlier values are read from the scheduled backups. A field that
/// someone else has changed since is a conflict: it stays as it is and is listed, and the exit code
/// is 7. A transaction or the move of an identifier is reverted completely or not at all. To
/// continue an interrupted undo, run the same command again. Each account that loses an identifier
/// or a credential is logged out.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("job").required(true).multiple(true))]
pub(crate) struct Undo {
    #[command(flatten)]
    sources: BackupArgs,
    /// Only the changes of this actor.
    #[arg(long, value_name = "NAME", group = "job", value_parser = not_empty)]
    by_actor: Option<String>,
    /// Only the changes of this caller.
    #[arg(long, value_name = "NAME", group = "job", value_parser = not_empty)]
    by_caller: Option<String>,
    /// Only the changes of this import.
    #[arg(long, value_name = "ID", group = "job", value_parser = RequestId::parse)]
    by_import: Option<RequestId>,
    /// Only the changes of this account. May be repeated.
    #[arg(long, value_name = "ID", group = "job", value_parser = |id: &str| AccountId::of_owner(id))]
    account: Vec<AccountId>,
    /// A point in time before the job began, such as 2026-01-31T14:00:00Z or 14:00, or an age such
    /// as 2h.
    #[arg(long, value_name = "TIME", value_parser = parse_past_time)]
    since: Millis,
    /// Only the changes before this point in time.
    #[arg(long, value_name = "TIME", value_parser = parse_past_time)]
    until: Option<Millis>,
    /// Also remove or shorten the restrictions that the job has added or extended.
    #[arg(long)]
    lift_restrictions: bool,
    /// Also restore credentials, and the items of secret collections.
    #[arg(long)]
    restore_credentials: bool,
    /// Accept that the job's changes in this collection cannot be reverted, because it is not in
    /// the change feed. Any other such collection is a conflict. May be repeated.
    #[arg(long, value_name = "COLLECTION", value_delimiter = ',', value_parser = not_empty)]
    accept_no_feed: Vec<String>,
    /// Memory for the rows of accounts. If they need more, the archived log is read several times.
    #[arg(long, value_name = "MIB", default_value_t = 96, value_parser = clap::value_parser!(u32).range(1..))]
    memory_mib: u32,
    #[command(flatten)]
    writing: WriteArgs,
}

/// Runs the command.
pub(crate) async fn run(undo: &Undo, global: &Global) -> Result<(), Failure> {
    let job = Job {
        corrections: Corrections::default(),
        actor: undo.by_actor.clone(),
        caller: undo.by_caller.clone(),
        import: undo.by_import,
        accounts: undo.account.iter().cloned().collect(),
        since: undo.since,
        until: undo.until,
    };
    let options = Options {
        lifts_restrictions: undo.lift_restrictions,
        restores_secrets: undo.restore_credentials,
        memory_bytes: (undo.memory_mib as usize) << 20,
        now: SystemClock.now(),
    };
    let (writer, backups) = (
        undo.writing.build_writer(global, "undo")?,
        undo.sources.open(global)?,
    );
    let waiting = undo
        .writing
        .progress_bar(global, None, "{spinner} reading the backups  {elapsed} elapsed");
    let mut run = Box::pin(holdfast_undo::Undo::begin(writer, backups, job, options)).await?;
    waiting.finish_and_clear();
    let mut unseen = run.collections_without_feed();
    unseen.retain(|name| !undo.accept_no_feed.contains(name));
    let (total, reach) = (Some(run.accounts()), run.reach());
    undo.writing
        .apply_edit_batches(global, total, &unseen, Some(&reach), async || {
            Box::pin(run.next_round()).await
        })
        .await
}
