//! Faults that take several steps, and check how the cluster gets through them. Other faults could
//! make a correct cluster fail these checks, so a run with a multi-step fault has no others that
//! stop nodes or cut links.

use std::time::Duration;

use holdfast_machine::{State, layout};
use holdfast_storage::engine::{Batch, Engine};
use holdfast_storage_testing::faulty::FaultyDisk;
use holdfast_types::{Family, NodeId, ShardId};
use tokio::time::{Instant, sleep};

use super::{FaultContext, crash_points, operators};
use crate::config::Target;
use crate::suspects::has_stopped_for_divergence;
use crate::{run_end, trace};

/// How long a minority of the voters is down before a node's state is damaged. The time is short,
/// so that the log still has the entries that those voters miss.
const MINORITY_DOWNTIME_BEFORE_CORRUPTION: Duration = Duration::from_millis(150);
/// How long the voters may take to detect and stop a node with corrupted data, once all voters are
/// running.
const DAMAGE_DETECTION_TIMEOUT: Duration = Duration::from_secs(30);
/// How often a multi-step fault polls the condition that it waits for.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long an operator may take to add or replace a node.
const MEMBERSHIP_CHANGE_TIMEOUT: Duration = Duration::from_secs(8);

/// Corrupts a node's state digest, keeping the storage checksums valid, while a minority of the
/// voters is down. Halfway through, the running nodes restart if `restart` is set. Then the absent
/// voters return, and must stop the damaged node without an operator. It is replaced afterwards.
pub(super) async fn corrupt_state(
    run: &FaultContext,
    target: Target,
    restart: bool,
    duration: Duration,
) -> bool {
    let cluster = &run.cluster;
    let Some(damaged) = run.resolve_target(target) else {
        return false;
    };
    if !cluster.try_mark_data_lost(damaged) {
        return false;
    }
    let (voters, leader) = (cluster.voters(), cluster.leader());
    let followers = voters.iter().filter(|id| **id != damaged && Some(**id) != leader);
    let absent: Vec<NodeId> = followers.copied().take((voters.len() - 1) / 2).collect();
    for id in &absent {
        cluster.block_restart(*id);
        cluster.kill(*id);
    }
    sleep(MINORITY_DOWNTIME_BEFORE_CORRUPTION).await;
    cluster.block_restart(damaged);
    cluster.kill(damaged);
    trace::event("wrong_state", &format!("node={damaged} absent={absent:?}"));
    cluster.divergence_judge().record_damage(damaged);
    corrupt_digest(&cluster.disk(damaged)).await;
    cluster.unblock_restart(damaged);
    sleep(duration / 2).await;
    if restart {
        for id in voters.iter().filter(|id| !absent.contains(id)) {
            cluster.cut_power(*id);
            cluster.restart(*id);
        }
    }
    sleep(duration / 2).await;
    for id in &absent {
        cluster.unblock_restart(*id);
    }
    let give_up = Instant::now() + DAMAGE_DETECTION_TIMEOUT;
    while !has_stopped_for_divergence(cluster, damaged) {
        if Instant::now() >= give_up {
            cluster.divergence_judge().report_undetected_damage(damaged);
            break;
        }
        sleep(POLL_INTERVAL).await;
    }
    operators::replace_by_new_node(run, damaged, MEMBERSHIP_CHANGE_TIMEOUT).await;
    true
}

/// Changes a bit of the stored digest. The process must not be running.
async fn corrupt_digest(disk: &FaultyDisk) {
    const HEALTHY_DISK_EXPECT_MESSAGE: &str = "no other fault affects this disk";
    let engine = disk.open().expect(HEALTHY_DISK_EXPECT_MESSAGE);
    let key = layout::state_key(ShardId(0));
    let stored = engine
        .view()
        .get(Family::Meta, &key)
        .expect(HEALTHY_DISK_EXPECT_MESSAGE);
    let mut state = State::decode(&stored.unwrap_or_default()).expect(HEALTHY_DISK_EXPECT_MESSAGE);
    state.digest[0] ^= 1;
    let mut batch = Batch::default();
    batch.put(Family::Meta, key, state.encode());
    engine.write(batch).expect(HEALTHY_DISK_EXPECT_MESSAGE);
    engine.sync().await.expect(HEALTHY_DISK_EXPECT_MESSAGE);
}

/// A new node needs a snapshot, and the link to it pauses for `duration` in the middle of the
/// transfer. The transfer must continue, not begin again.
pub(super) async fn pause_snapshot_transfer(run: &FaultContext, duration: Duration) -> bool {
    for id in run.cluster.voters() {
        operators::trigger_snapshot(run, Target::Node(id), POLL_INTERVAL).await;
    }
    let failures = || {
        run_end::coverage_mark_counts()
            .get("snapshot.send-failed")
            .copied()
    };
    let cluster = &run.cluster;
    let receiver = cluster.add_machine_for_new_node();
    let pause = async {
        let to = cluster.machine_id(receiver);
        let sender =
            crash_points::cut_link_at(run, "snapshot.sending", to, MEMBERSHIP_CHANGE_TIMEOUT).await?;
        let before = failures();
        sleep(duration).await;
        cluster.links().uncut(cluster.machine_id(sender), to);
        Some(before)
    };
    let (before, ()) = futures::join!(
        pause,
        operators::add_learner(run, receiver, duration + MEMBERSHIP_CHANGE_TIMEOUT)
    );
    if before.is_some_and(|before| failures() != before) {
        let what = format!("a snapshot was given up because the network paused for {duration:?}");
        run.report_violation("snapshots", what);
    }
    before.is_some()
}
