//! Polls the backup location for a fence, which means that a restore has replaced this cluster.
//!
//! Each node checks before it serves, because the old cluster is often off during a restore. Later
//! the leader polls, and stores what it finds, so that the fence outlasts an outage of the backup
//! location. Only a file that lifts the fence ends it. A missing file does not, because a mount may
//! be lost.

use std::sync::Arc;
use std::time::Duration;

use holdfast_backup::{BackupError, Keys, Place};
use holdfast_node_base::alarms::Condition;
use holdfast_node_shard::Shard;
use holdfast_node_shard::write::{Writer, proposal};
use holdfast_storage::schema::ledger;
use holdfast_wire::v1;
use tokio::time::Instant;

use super::backups::read_key;
use super::{LOG_CLOCK_TICK, privacy};

/// The longest pause between two checks of the backup location for a fence (a restore's order to
/// stop writes).
const POLL_PAUSE_MAX: Duration = Duration::from_secs(10);
/// A backup location that does not answer must not keep a node from starting.
const STARTUP_CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether, according to the backup location, a restore has fenced this cluster (stopped its
/// writes).
enum FenceStatus {
    Nothing,
    Fence(String),
    /// The fence was lifted, so this cluster may write again. The value is the ID of the restored
    /// cluster that had set the fence.
    Lifted(String),
}

/// Checks once, before the node serves, whether a restore has fenced (replaced) this cluster.
pub async fn check_at_start(shard: &Shard) {
    // The polling task `poll_for_fence` checks again later, and reports any error.
    drop(tokio::time::timeout(STARTUP_CHECK_TIMEOUT, read_fence(shard, &mut None)).await);
}

/// Polls the backup location for a restore's fence as long as the node runs. The leader stores any
/// change in the replicated state.
pub(crate) async fn poll_for_fence(writer: Arc<Writer>) {
    let shard = &writer.shard;
    let pause = POLL_PAUSE_MAX.min(shard.node.config.ledger_interval());
    let (mut place, mut polled, mut has_failed) = (None, None::<Instant>, false);
    loop {
        tokio::time::sleep(LOG_CLOCK_TICK).await;
        let leads = proposal::leader_term(shard).is_ok();
        let seen = shard.fence.lock().clone();
        if !leads && seen.successor.or(seen.doubt).is_none() {
            polled = None;
            continue;
        }
        if polled.is_some_and(|at| at.elapsed() < pause) {
            continue;
        }
        polled = Some(Instant::now());
        let found = read_fence(shard, &mut place).await;
        if let (Err(error), false) = (&found, has_failed) {
            tracing::warn!(%error, "it cannot be checked whether a restore has replaced this cluster");
        }
        has_failed = found.is_err();
        if let (Ok(found), true) = (found, leads) {
            store_fence(&writer, &found).await;
        }
    }
}

async fn read_fence(shard: &Shard, place: &mut Option<Place>) -> Result<FenceStatus, BackupError> {
    let config = &shard.node.config;
    let place = match (place, config.ledger_place()) {
        (_, None) => return Ok(FenceStatus::Nothing),
        (Some(place), _) => place,
        (place, Some(name)) => place.insert(Place::open(name)?.fail_fast()),
    };
    let key = config.ledger_key_file().map(read_key).transpose()?;
    let keys = key.map(Keys::from).unwrap_or_default();
    let stored = shard.successor();
    let read = place
        .fencing_successor_of(&shard.node.cluster_id().to_string(), stored.as_deref(), &keys)
        .await;
    let mut seen = shard.fence.lock();
    if matches!(read, Ok(_) | Err(BackupError::Refused(_))) {
        seen.doubt = read.as_ref().err().map(ToString::to_string);
    }
    Ok(match (read?, stored) {
        (Some(successor), _) => FenceStatus::Fence(seen.successor.insert(successor).clone()),
        (None, Some(lifted)) => {
            seen.successor = None;
            FenceStatus::Lifted(lifted)
        }
        (None, None) => FenceStatus::Nothing,
    })
}

async fn store_fence(writer: &Writer, found: &FenceStatus) {
    let change = |stages: &mut ledger::Stages| match found {
        FenceStatus::Fence(successor) => successor.clone_into(&mut stages.replaced_by),
        FenceStatus::Lifted(successor) if stages.replaced_by == *successor => stages.replaced_by.clear(),
        FenceStatus::Lifted(_) | FenceStatus::Nothing => {}
    };
    // If this write fails, it is retried after the next poll.
    drop(privacy::update_erasure_stages(writer, change).await);
}

/// The alarm that a restore has fenced this cluster (stopped its writes to replace it), or may
/// have.
pub fn alarm_condition(shard: &Shard) -> Option<Condition> {
    let doubt = shard.fence.lock().doubt.clone();
    let what = match shard.successor() {
        Some(successor) => format!(
            "cluster {successor} has replaced this one, which takes no more writes. Move its clients, and stop it. If \
             that was a mistake, run `holdfast backup lift-fence {} --cluster {}`",
            shard.node.config.ledger_place().unwrap_or("PLACE"),
            shard.node.cluster_id()
        ),
        None => format!(
            "a restore may have replaced this cluster, which still takes writes: {}",
            doubt?
        ),
    };
    Some(Condition {
        kind: v1::AlarmKind::ClusterReplaced,
        member: None,
        what,
    })
}
