//! A voter that stops archives the rest of its ledger and its log, and notes that in the place.
//! A restore learns from these notes whether it has all that the cluster has acknowledged.

use std::sync::Arc;
use std::time::Duration;

use holdfast_backup::{BackupError, Place, Stop, Stops, time_text};
use holdfast_markers::planted;
use holdfast_node_shard::Shard;
use tokio::time::{sleep, timeout};

use crate::backups::{self, Backups, Problem};
use crate::privacy;

/// How long a stop waits for the place.
const LAST_ARCHIVE: Duration = Duration::from_secs(5);
/// A place that does not answer must not keep a node from starting.
const FIRST_ATTEMPT: Duration = Duration::from_secs(2);
/// The longest pause between two looks at this node's note.
const PAUSE: Duration = Duration::from_secs(10);

/// Withdraws the note of the last stop before the node serves.
///
/// This comes before the look for a fence, and a restore reads the notes after it has set one. So
/// the restore sees that the node runs, or the node sees the fence.
pub async fn withdraw_first(shard: &Shard) {
    // `keep_withdrawn` tries again, and reports a failure.
    drop(timeout(FIRST_ATTEMPT, withdraw(shard)).await);
}

/// Runs while the node does, because a folder with the note may be mounted late.
pub async fn keep_withdrawn(shard: Arc<Shard>) {
    let mut has_failed = false;
    loop {
        sleep(PAUSE.min(shard.node.config.ledger_interval())).await;
        let withdrawn = withdraw(&shard).await;
        if let (Err(error), false) = (&withdrawn, has_failed) {
            tracing::warn!(%error, "it cannot be checked whether the place shows this node as stopped");
        }
        has_failed = withdrawn.is_err();
    }
}

async fn withdraw(shard: &Shard) -> Result<(), BackupError> {
    match shard.node.config.ledger_place() {
        Some(name) => {
            stops(shard, &Place::open(name)?.briefly())
                .withdraw(shard.node.id())
                .await
        }
        None => Ok(()),
    }
}

fn stops(shard: &Shard, place: &Place) -> Stops {
    Stops::new(place, &shard.node.cluster_id().to_string())
}

/// Archives what the node has applied. It must have left its group, so that it acknowledges no
/// more.
pub async fn archive_rest(shard: &Arc<Shard>, backups: &Arc<Backups>) {
    let (config, status) = (&shard.node.config, shard.group.status());
    let is_voter = status.voter_sets.iter().flatten().any(|id| *id == status.node_id);
    let Some(place) = config.ledger_place().filter(|_| is_voter) else {
        return;
    };
    // A mount that hangs can block a task, so the clock runs in another one.
    let mut task = tokio::spawn(store(shard.clone(), backups.clone(), place.to_owned()));
    let why = match timeout(LAST_ARCHIVE, &mut task).await {
        Ok(Ok(Ok(log_index))) => {
            return tracing::info!(
                log_index,
                "the backup place has all that this node has acknowledged"
            );
        }
        Ok(Ok(Err(problem))) => problem.to_string(),
        Ok(Err(panic)) => panic.to_string(),
        Err(_) => format!("it took more than {LAST_ARCHIVE:?}"),
    };
    task.abort();
    tracing::warn!(
        why,
        archived_until = backups.archived_until().map(time_text),
        applied_until = time_text(shard.group.state().stamp.millis()),
        "the backup place may lack this node's last changes; before a restore, run `holdfast backup archive {} {}`",
        holdfast_backup::shell_word(place),
        holdfast_backup::shell_word(&config.node.data_dir.to_string_lossy()),
    );
}

/// Returns the last archived entry.
async fn store(shard: Arc<Shard>, backups: Arc<Backups>, place: String) -> Result<u64, Problem> {
    let (shard, backups, place) = (&*shard, &*backups, &*place);
    let (place, (log_index, state)) = (Place::open(place)?.briefly(), shard.group.applied());
    if !planted!("stop-archives-nothing") {
        // The log is worth having even if the ledger cannot be written.
        let ledger = privacy::ledger::finish(shard, &place).await;
        backups::finish_log(backups, &place).await?;
        ledger?;
    }
    let status = shard.group.status();
    // After a crash, a node applies again what it had acknowledged.
    if !status.recovered || shard.group.applied_index() != log_index {
        return Err(Problem::NotCaughtUp);
    }
    let stop = Stop {
        log_index,
        log_time: state.stamp.millis(),
        is_whole_log: status.last_log.is_some_and(|last| last.index == log_index),
        voter_sets: status.voter_sets,
    };
    stops(shard, &place).note(shard.node.id(), &stop).await?;
    Ok(log_index)
}
