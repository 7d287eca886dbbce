//! `holdfast backup verify`

use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use holdfast_backup::{
    ClusterFamily, Generations, LaterErasures, Ledger, LedgerProblem, digest_text, time_text,
};
use holdfast_restore::{losses, require_newest_state, restore};
use holdfast_storage::engine::View;
use holdfast_storage::schema::ledger;
use serde_json::json;

use super::copy_progress::CopyProgress;
use super::ledgers::{LedgerArgs, ledger_problem_failure, ledger_problem_hint};
use super::scratch::ScratchDir;
use super::secrets::{self, RootKeyArgs};
use super::{
    StateArgs, backup_failure, backup_json, engine_failure, open_backup_location, open_engine,
    warn_if_state_unverified,
};
use crate::serve::data_dir;
use crate::terminal::args::Global;
use crate::terminal::exit::Failure;
use crate::terminal::output;
use crate::terminal::progress::{is_visible, thousands};
use crate::terminal::signals::{Signals, listen_for_hangup};

/// Test a restore in a temporary directory.
///
/// Every row is read back and compared with what the node stored at the time of the backup. Then
/// the archived log is replayed, and digests of the cluster's state verify the result. The ledger
/// of later erasures must have no gap. Without a name or a point in time, the state must be the
/// newest of all generations. The command names the root key that the secrets need, and tests it if
/// you give one.
#[derive(Debug, Args)]
pub(crate) struct Verify {
    #[command(flatten)]
    selected: StateArgs,
    #[command(flatten)]
    trial: RootKeyArgs,
    /// Directory for the temporary copy. It needs about as much space as the data of a node.
    #[arg(
        long,
        value_name = "DIR",
        env = "TMPDIR",
        default_value = "/tmp",
        hide_env = true
    )]
    temp_dir: PathBuf,
    /// Hide the progress display.
    #[arg(long)]
    no_progress: bool,
    #[command(flatten)]
    ledgers: LedgerArgs,
    /// Only warn if a ledger is missing or has gaps.
    #[arg(long)]
    accept_missing_erasures: bool,
    /// Write a line to this file for each account or realm that would be purged or pending deletion
    /// after a restore: name, `purged` or `deleted`, time of the request, `retention` or `request`.
    #[arg(long, value_name = "FILE")]
    list_erased: Option<PathBuf>,
}

/// Runs the command.
pub(super) async fn run(verify: &Verify, global: &Global) -> Result<(), Failure> {
    // Handle these signals, so that the temporary copy is removed before the process exits.
    let (mut signals, mut hangup) = (Signals::install()?, listen_for_hangup()?);
    tokio::select! {
        biased;
        _ = signals.next() => Err(Failure::interrupted()),
        Some(()) = async { hangup.as_mut()?.recv().await } => Err(Failure::interrupted()),
        result = Box::pin(test_restore(verify, global)) => result,
    }
}

async fn test_restore(verify: &Verify, global: &Global) -> Result<(), Failure> {
    data_dir::keep_new_files_private();
    let keys = verify.selected.keys()?;
    let root = verify.trial.root_keys()?;
    let named = open_backup_location(&verify.selected.place)?;
    let places = [vec![named.clone()], verify.ledgers.ledger_locations()?].concat();
    let mut generations = Generations::read(places, keys.clone(), None)
        .await
        .map_err(backup_failure)?;
    let chosen = Box::pin(generations.choose(&named, &verify.selected.backup_query()))
        .await
        .map_err(backup_failure)?;
    let (place, manifest) = (&chosen.place, &chosen.manifest);
    let decisions = verify.ledgers.reapply_erasures_by_cluster()?;
    let kin = generations
        .family(&manifest.cluster_id, &decisions)
        .await
        .map_err(backup_failure)?;
    require_newest_state(&kin, &chosen)
        .await
        .map_err(backup_failure)?;
    let temporary =
        ScratchDir::new(&verify.temp_dir).map_err(|error| Failure::io(verify.temp_dir.display(), &error))?;
    let visible = is_visible(global.output, verify.no_progress);
    let mut progress = CopyProgress::new(manifest.bytes(), visible);
    let engine = open_engine(&temporary.data_dir()).await?;
    let copied = |step| progress.show_step(step);
    let restored = restore(place, manifest, chosen.until, &keys, engine, copied)
        .await
        .map_err(backup_failure)?;
    warn_if_state_unverified(restored.is_proven);
    let (position, is_proven) = (restored.position, restored.is_proven);
    let state = restored.restored.state();
    let log_time = time_text(state.stamp.millis());
    let state_digest = digest_text(state.digest);
    let later = check_ledgers(verify, &kin, &restored.restored.view()).await?;
    let (root_key, root_key_line) =
        secrets::verify_root_key(&*restored.restored.view(), root.as_ref()).await?;
    // Close the restored engine's files before their directory is deleted.
    drop(restored);
    drop(progress);
    let mut document = backup_json(place, manifest);
    document["log_index"] = json!(position.index);
    document["log_time"] = json!(log_time);
    document["state_digest"] = json!(state_digest);
    document["root_key"] = root_key;
    document["proven"] = json!(is_proven);
    document["erasures_known_until"] = json!(later.known_until.map(time_text));
    document["missing_erasures"] = json!(later.gaps);
    document["undecided_clusters"] = json!(later.undecided);
    output::print_result(global.output, &document, || {
        let rows: u64 = manifest.shards.iter().map(|shard| shard.rows).sum();
        let mut text = format!(
            "{}/{} is good: all {} rows were restored and are the same",
            place.shown(),
            manifest.name,
            thousands(rows)
        );
        if manifest
            .shard()
            .is_ok_and(|shard| position.index > shard.log_index)
        {
            text.push_str(&format!(
                "; with the archived log, the state of {log_time} (log entry {}) can be restored",
                position.index
            ));
        }
        text + &root_key_line
    })
}

/// Reads and checks the erasure ledgers in the same way as a restore.
async fn check_ledgers(
    verify: &Verify,
    kin: &ClusterFamily,
    view: &Arc<dyn View>,
) -> Result<LaterErasures, Failure> {
    let later = Box::pin(kin.later_erasures(&**view))
        .await
        .map_err(backup_failure)?;
    match later.distrust_reason(verify.accept_missing_erasures) {
        // The operator has not said whether a restore should re-apply another cluster's erasures.
        // The backup is still valid, so only warn, unless `--list-erased` needs that decision.
        Some(problem @ LedgerProblem::Undecided(_)) if verify.list_erased.is_none() => {
            note!(
                "warning: a restore needs a decision: {problem}; {}",
                ledger_problem_hint(&problem)
            );
        }
        Some(problem) => return Err(ledger_problem_failure(&problem)),
        None => {}
    }
    for gap in &later.gaps {
        note!("warning: {gap}");
    }
    // Also look for gaps in the erasure ledger before the restored point in time. They do not
    // affect this restore, but would affect a restore to an earlier time.
    let (stages, mut missing) = (ledger::stages(&**view).map_err(engine_failure)?.value, Vec::new());
    for place in &kin.places {
        missing.push(
            Ledger::new(place, &kin.lineage.cluster_id)
                .first_missing_entry_number(&stages)
                .await
                .map_err(backup_failure)?,
        );
    }
    if !missing.contains(&None)
        && let Some(number) = missing.into_iter().flatten().max()
    {
        note!(
            "warning: the ledger of erasures lacks entry {number}, which restores to earlier points in time need"
        );
    }
    if let Some(file) = &verify.list_erased {
        write_later_erasures_file(file, view, &later)?;
    }
    Ok(later)
}

fn write_later_erasures_file(
    file: &Path,
    view: &Arc<dyn View>,
    later: &LaterErasures,
) -> Result<(), Failure> {
    let lines = losses(view, later)
        .map_err(engine_failure)?
        .into_iter()
        .map(|(name, loss)| {
            let what = if loss.is_purged { "purged" } else { "deleted" };
            let cause = if loss.is_by_rule { "retention" } else { "request" };
            format!("{name} {what} {} {cause}\n", time_text(loss.request_time))
        });
    std::fs::write(file, lines.collect::<String>()).map_err(|error| Failure::io(file.display(), &error))
}
