//! Faults that take several steps, and check how the cluster gets through them. Other faults could
//! make a correct cluster fail these checks, so a run with a story has no others that stop nodes or
//! cut links.

use std::time::Duration;

use holdfast_machine::{State, layout};
use holdfast_storage::engine::{Batch, Engine};
use holdfast_storage::faulty::FaultyDisk;
use holdfast_types::{Family, NodeId, ShardId};
use tokio::time::{Instant, sleep};

use super::{Run, crash_points, operators};
use crate::config::Target;
use crate::suspects::was_outvoted;
use crate::{run_end, trace};

/// How long the cluster works without the absent voters before the damage. It is short, so that
/// the log still has what they lack.
const HEAD_START: Duration = Duration::from_millis(150);
/// How long the voters may take to stop a damaged node, once all of them run.
const VERDICT: Duration = Duration::from_secs(30);
/// How often a story checks the condition that it waits for.
const LOOK: Duration = Duration::from_millis(100);
/// How long an operator may take to add or replace a node.
const OPERATION: Duration = Duration::from_secs(8);

/// A node gets a wrong digest with right checksums, while a minority of the voters is down. Halfway
/// through, the running nodes restart if `restart` is set. Then the absent voters return, and must
/// stop the damaged node without an operator. It is replaced afterwards.
pub(super) async fn wrong_state(run: &Run, target: Target, restart: bool, lasting: Duration) -> bool {
    let cluster = &run.cluster;
    let Some(damaged) = run.find(target) else {
        return false;
    };
    if !cluster.may_lose(damaged) {
        return false;
    }
    let (voters, leader) = (cluster.voters(), cluster.leader());
    let followers = voters.iter().filter(|id| **id != damaged && Some(**id) != leader);
    let absent: Vec<NodeId> = followers.copied().take((voters.len() - 1) / 2).collect();
    for id in &absent {
        cluster.hold_down(*id);
        cluster.kill(*id);
    }
    sleep(HEAD_START).await;
    cluster.hold_down(damaged);
    cluster.kill(damaged);
    trace::event("wrong_state", &format!("node={damaged} absent={absent:?}"));
    cluster.suspects().damaged(damaged);
    change_digest(&cluster.disk(damaged)).await;
    cluster.release(damaged);
    sleep(lasting / 2).await;
    if restart {
        for id in voters.iter().filter(|id| !absent.contains(id)) {
            cluster.cut_power(*id);
            cluster.restart(*id);
        }
    }
    sleep(lasting / 2).await;
    for id in &absent {
        cluster.release(*id);
    }
    let give_up = Instant::now() + VERDICT;
    while !was_outvoted(cluster, damaged) {
        if Instant::now() >= give_up {
            cluster.suspects().not_judged(damaged);
            break;
        }
        sleep(LOOK).await;
    }
    operators::put_in_place_of(run, damaged, OPERATION).await;
    true
}

/// Changes a bit of the stored digest. The process must not be running.
async fn change_digest(disk: &FaultyDisk) {
    const SOUND: &str = "no other fault affects this disk";
    let engine = disk.open().expect(SOUND);
    let key = layout::state_key(ShardId(0));
    let stored = engine.view().get(Family::Meta, &key).expect(SOUND);
    let mut state = State::decode(&stored.unwrap_or_default()).expect(SOUND);
    state.digest[0] ^= 1;
    let mut batch = Batch::default();
    batch.put(Family::Meta, key, state.encode());
    engine.write(batch).expect(SOUND);
    engine.sync().await.expect(SOUND);
}

/// A new node needs a snapshot, and the link to it pauses for `lasting` in the middle of the
/// transfer. The transfer must continue, not begin again.
pub(super) async fn snapshot_pause(run: &Run, lasting: Duration) -> bool {
    for id in run.cluster.voters() {
        operators::trigger_snapshot(run, Target::Node(id), LOOK).await;
    }
    let failures = || run_end::reached().get("snapshot.send-failed").copied();
    let cluster = &run.cluster;
    let receiver = cluster.add_joiner();
    let pause = async {
        let to = cluster.place(receiver);
        let sender = crash_points::cut_at(run, "snapshot.sending", to, OPERATION).await?;
        let before = failures();
        sleep(lasting).await;
        cluster.links().mend(cluster.place(sender), to);
        Some(before)
    };
    let (before, ()) = futures::join!(pause, operators::add_learner(run, receiver, lasting + OPERATION));
    if before.is_some_and(|before| failures() != before) {
        let what = format!("a snapshot was given up because the network paused for {lasting:?}");
        run.violation("snapshots", what);
    }
    before.is_some()
}
