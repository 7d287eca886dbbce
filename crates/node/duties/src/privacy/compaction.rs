//! Erasure compaction on one member: purges its Raft log up to the point that the leader has
//! requested, and rewrites its files ([`holdfast_storage::rewriting`]). After a restart, an
//! unfinished compaction starts over.

use std::time::Duration;

use holdfast_markers::{crash_point, planted};
use holdfast_node_base::failure::Failure;
use holdfast_storage::rewriting::{ErasureCompactionPass, Progress};
use holdfast_storage::schema::ledger::Order;
use tokio::time::Instant;

use super::{CompactionProgress, Privacy};
use crate::LOG_CLOCK_TICK;
use crate::runner::Task;

/// The retry pause while the compaction is blocked.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// A compaction that is not urgent is spread over this time, unless the store is small.
const COMPACTION_WINDOW: Duration = Duration::from_secs(12 * 3_600);
const BYTES_PER_SECOND_MIN: f64 = 20e6;

/// Runs an erasure compaction if the leader has requested a new one.
pub async fn run(privacy: &Privacy, task: &Task) -> Result<(), Failure> {
    let order = privacy.stages()?.order();
    if order.number <= privacy.shard.group.last_compacted_erasure_number() {
        return Ok(());
    }
    let made = compact(privacy, task, order).await;
    *privacy.pass.lock() = CompactionProgress::default();
    made
}

async fn compact(privacy: &Privacy, task: &Task, order: Order) -> Result<(), Failure> {
    let shard = &privacy.shard;
    let failed = |error| shard.stop_on_unreadable_row(&error);
    let note = |ratio: f64, obstacle: Option<String>| {
        *privacy.pass.lock() = CompactionProgress {
            ratio: Some(ratio),
            obstacle,
        }
    };
    while let Err(kept) = shard.group.purge_log_through(order.log_index)
        && !planted!("pass-skips-the-log")
    {
        note(0.0, Some(kept.to_string()));
        task.pause(RETRY_PAUSE).await;
    }
    let (mut pass, began, mut ratio) = (
        ErasureCompactionPass::begin(shard.engine.clone()).map_err(failed)?,
        Instant::now(),
        0.0,
    );
    note(ratio, None);
    loop {
        let step_permit = task.acquire_step_permit().await;
        let Some(progress) = pass.step().await.map_err(failed)? else {
            break;
        };
        drop(step_permit);
        match progress {
            Progress::Waiting(obstacle) => {
                note(ratio, Some(obstacle.to_string()));
                task.pause(RETRY_PAUSE).await;
            }
            Progress::Rewriting {
                done_bytes,
                total_bytes,
            } => {
                ratio = (done_bytes as f64 / total_bytes.max(1) as f64).min(1.0);
                note(ratio, None);
                task.count_step(Some(ratio));
                let due = began
                    + COMPACTION_WINDOW
                        .mul_f64(ratio)
                        .min(Duration::from_secs_f64(done_bytes as f64 / BYTES_PER_SECOND_MIN));
                while Instant::now() < due
                    && privacy.stages()?.asked <= shard.group.last_compacted_erasure_number()
                {
                    task.pause(due.saturating_duration_since(Instant::now()).min(LOG_CLOCK_TICK))
                        .await;
                }
            }
        }
        crash_point!("pass.step-taken").await;
    }
    shard
        .group
        .set_last_compacted_erasure(order.number)
        .await
        .map_err(failed)?;
    let seconds = began.elapsed().as_secs();
    tracing::info!(
        number = order.number,
        seconds,
        "this node has removed erased data from its files"
    );
    Ok(())
}
