//! A voter that shuts down archives the rest of its erasure ledger and its Raft log, and records
//! its stop in the backup location. These records tell a restore whether it has every acknowledged
//! write.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use holdfast_backup::{BackupError, Place, RetryPolicy, StopRecord, StopRecords, time_text};
use holdfast_markers::planted;
use holdfast_node_shard::Shard;
use tokio::time::{Instant, sleep, timeout};

use crate::backups::{self, Backups, Problem};
use crate::privacy;

/// If the final archiving takes longer than this, the node logs what the operator should do. It
/// logs early, because a supervisor with a short grace period may kill it before the deadline.
const SLOW_ARCHIVING_WARNING_DELAY: Duration = Duration::from_secs(5);
/// A backup location that does not answer must not keep a node from starting.
const STARTUP_CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a stopping node waits for another member to confirm its state.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest pause between two checks that the backup location does not list this node as
/// stopped.
const POLL_PAUSE_MAX: Duration = Duration::from_secs(10);

/// Before the node serves, withdraws the record in the backup location that says that it is
/// stopped.
///
/// The node does this before it checks for a fence. A restore does the reverse: it sets its fence,
/// and then reads the shutdown records. So the restore sees that the node runs, or the node sees
/// the fence.
pub async fn withdraw_stop_record_at_start(shard: &Shard) {
    // `withdraw_stop_record_periodically` tries again, and reports a failure.
    drop(timeout(STARTUP_CHECK_TIMEOUT, withdraw_stop_record(shard)).await);
}

/// Keeps checking that the backup location does not list this running node as stopped, and
/// withdraws any such record. One check is not enough, because the folder may be mounted late.
pub(crate) async fn withdraw_stop_record_periodically(shard: Arc<Shard>) {
    let mut has_failed = false;
    loop {
        sleep(POLL_PAUSE_MAX.min(shard.node.config.ledger_interval())).await;
        let withdrawn = withdraw_stop_record(&shard).await;
        if let (Err(error), false) = (&withdrawn, has_failed) {
            tracing::warn!(%error, "it cannot be checked whether the backup location shows this node as stopped");
        }
        has_failed = withdrawn.is_err();
    }
}

async fn withdraw_stop_record(shard: &Shard) -> Result<(), BackupError> {
    match shard.node.config.ledger_place() {
        Some(name) => {
            stop_records(shard, &Place::open(name)?.fail_fast())
                .withdraw(shard.node.id())
                .await
        }
        None => Ok(()),
    }
}

fn stop_records(shard: &Shard, place: &Place) -> StopRecords {
    StopRecords::new(place, &shard.node.cluster_id().to_string())
}

/// Lets another member confirm this node's state before the node leaves its group. An unconfirmed
/// state is not archived, and a healthy follower has one for a moment after it skips an entry.
pub async fn wait_for_confirmed_state(shard: &Shard) {
    if shard.node.config.backup.is_some() {
        let deadline = Instant::now() + CONFIRMATION_TIMEOUT;
        // After a timeout, `archive_remaining_log` tells the operator what to do.
        let _ = shard.group.wait_state_confirmed(deadline).await;
    }
}

/// Archives what the node has applied, and gives up at the deadline. The node must have left its
/// group, so that it acknowledges no more writes.
pub async fn archive_remaining_log(shard: &Arc<Shard>, backups: &Arc<Backups>, deadline: Instant) {
    let (config, status) = (&shard.node.config, shard.group.status());
    let is_voter = status.voter_sets.iter().flatten().any(|id| *id == status.node_id);
    // Below the floor, older members still use the location, and could not read these files.
    let Some(location) = config
        .ledger_place()
        .filter(|_| is_voter && shard.has_reached_floor())
    else {
        return;
    };
    let warn = |why: &str| {
        tracing::warn!(
            why,
            archived_until = backups.archived_until().map(time_text),
            applied_until = time_text(shard.group.state().stamp.millis()),
            "the backup location may lack this node's last changes; before a restore, run `holdfast backup archive {} {}`",
            holdfast_text::shell_quote(location),
            holdfast_text::shell_quote(&config.node.data_dir.to_string_lossy()),
        );
    };
    let mut storing = pin!(archive_before_deadline(shard, backups, location, deadline));
    let stored = match timeout(SLOW_ARCHIVING_WARNING_DELAY, &mut storing).await {
        Ok(stored) => stored,
        Err(_) => {
            let left_s = deadline.saturating_duration_since(Instant::now()).as_secs();
            warn(&format!(
                "the last archive is slow; the node keeps trying for {left_s} s"
            ));
            storing.await
        }
    };
    match stored {
        Ok(log_index) => tracing::info!(
            log_index,
            "the backup location has all that this node has acknowledged"
        ),
        Err(why) => warn(&why),
    }
}

/// Calls [`archive_and_record_stop`], and calls it again halfway to the deadline, because a single
/// request can hang for minutes. The second attempt continues after the files of the first.
async fn archive_before_deadline(
    shard: &Arc<Shard>,
    backups: &Arc<Backups>,
    location: &str,
    deadline: Instant,
) -> Result<u64, String> {
    let began = Instant::now();
    let time = deadline.saturating_duration_since(began);
    for end in [began + time / 2, deadline] {
        // A mount that hangs can block a task, so the timer runs in another one.
        let mut task = tokio::spawn(archive_and_record_stop(
            shard.clone(),
            backups.clone(),
            location.to_owned(),
        ));
        match timeout(end.saturating_duration_since(Instant::now()), &mut task).await {
            Ok(Ok(stored)) => return stored.map_err(|problem| problem.to_string()),
            Ok(Err(panic)) => return Err(panic.to_string()),
            Err(_) => task.abort(),
        }
    }
    Err(format!("it took more than {} s", time.as_secs()))
}

/// Archives the ledger and the log, records the shutdown, and returns the last archived index.
/// Failed requests are retried until the caller gives up.
async fn archive_and_record_stop(
    shard: Arc<Shard>,
    backups: Arc<Backups>,
    location: String,
) -> Result<u64, Problem> {
    let (shard, backups) = (&*shard, &*backups);
    let retries = RetryPolicy::default().with_retry_callback(
        |error| tracing::warn!(%error, "a request for the last archive failed, and is retried"),
    );
    let place = backups.location(&location)?.with_retries(retries);
    let (log_index, state) = shard.group.applied();
    if !planted!("stop-archives-nothing") {
        // The ledger and the log are each worth having even if the other cannot be written.
        let ledger = privacy::ledger::copy_final_ledger(shard, &place);
        let (ledger, log) = futures::join!(ledger, backups::archive_final_log(backups, &place));
        log?;
        ledger?;
    }
    let status = shard.group.status();
    // After a crash, the node may not have reapplied all acknowledged entries yet.
    if !status.recovered || shard.group.applied_index() != log_index {
        return Err(Problem::NotCaughtUp);
    }
    let stop = StopRecord {
        log_index,
        log_time: state.stamp.millis(),
        is_whole_log: status.last_log.is_some_and(|last| last.index == log_index),
        voter_sets: status.voter_sets,
        confirmed_for: None,
    };
    stop_records(shard, &place).record(shard.node.id(), &stop).await?;
    Ok(log_index)
}
