//! Looks in the backup place whether a restore has replaced this cluster.
//!
//! Each node looks before it serves, because the old cluster is often off during a restore. Later
//! the leader looks, and stores what it finds, so that the fence outlasts an outage of the place.
//! Only a file that lifts the fence ends it. A missing file does not, because a mount may be lost.

use std::sync::Arc;
use std::time::Duration;

use holdfast_backup::{BackupError, Keys, Place};
use holdfast_node_base::alarms::Condition;
use holdfast_node_shard::Shard;
use holdfast_node_write::{Writer, proposal};
use holdfast_storage::schema::ledger;
use holdfast_types::Feature;
use holdfast_wire::v1;
use tokio::time::Instant;

use super::backups::read_key;
use super::{TICK, privacy};

/// The longest pause between two looks.
const PAUSE: Duration = Duration::from_secs(10);
/// A place that does not answer must not keep a node from starting.
const FIRST_LOOK: Duration = Duration::from_secs(2);

/// What the place says.
enum Found {
    Nothing,
    Fence(String),
    /// The fence for this cluster was lifted.
    Lifted(String),
}

/// The look before the node serves.
pub async fn look_first(shard: &Shard) {
    // `watch` looks again, and reports a failure.
    drop(tokio::time::timeout(FIRST_LOOK, look(shard, &mut None)).await);
}

/// Runs while the node does, if there is a place.
pub async fn watch(writer: Arc<Writer>) {
    let shard = &writer.shard;
    let pause = PAUSE.min(shard.node.config.ledger_interval());
    let (mut place, mut looked, mut has_failed) = (None, None::<Instant>, false);
    loop {
        tokio::time::sleep(TICK).await;
        let leads = proposal::leading(shard).is_ok();
        let seen = shard.fence.lock().clone();
        if !leads && seen.successor.or(seen.doubt).is_none() {
            looked = None;
            continue;
        }
        if looked.is_some_and(|at| at.elapsed() < pause) {
            continue;
        }
        looked = Some(Instant::now());
        let found = look(shard, &mut place).await;
        if let (Err(error), false) = (&found, has_failed) {
            tracing::warn!(%error, "it cannot be checked whether a restore has replaced this cluster");
        }
        has_failed = found.is_err();
        if let (Ok(found), true) = (found, leads && shard.has(Feature::Erasures)) {
            store(&writer, &found).await;
        }
    }
}

async fn look(shard: &Shard, place: &mut Option<Place>) -> Result<Found, BackupError> {
    let config = &shard.node.config;
    let place = match (place, config.ledger_place()) {
        (_, None) => return Ok(Found::Nothing),
        (Some(place), _) => place,
        (place, Some(name)) => place.insert(Place::open(name)?.briefly()),
    };
    let key = config.ledger_key_file().map(read_key).transpose()?;
    let keys = key.map(Keys::from).unwrap_or_default();
    let stored = shard.successor();
    let read = place
        .fence_of(&shard.node.cluster_id().to_string(), stored.as_deref(), &keys)
        .await;
    let mut seen = shard.fence.lock();
    if matches!(read, Ok(_) | Err(BackupError::Refused(_))) {
        seen.doubt = read.as_ref().err().map(ToString::to_string);
    }
    Ok(match (read?, stored) {
        (Some(successor), _) => Found::Fence(seen.successor.insert(successor).clone()),
        (None, Some(lifted)) => {
            seen.successor = None;
            Found::Lifted(lifted)
        }
        (None, None) => Found::Nothing,
    })
}

async fn store(writer: &Writer, found: &Found) {
    let change = |stages: &mut ledger::Stages| match found {
        Found::Fence(successor) => successor.clone_into(&mut stages.replaced_by),
        Found::Lifted(successor) if stages.replaced_by == *successor => stages.replaced_by.clear(),
        Found::Lifted(_) | Found::Nothing => {}
    };
    // If this fails, the next look stores it.
    drop(privacy::advance(writer, change).await);
}

/// The alarm about a fence.
pub fn condition(shard: &Shard) -> Option<Condition> {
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
