//! Disk faults: slow, failing, damaged, lost and full disks.

use std::time::Duration;

use holdfast_storage::engine::Stall;
use holdfast_storage::faulty::Faults;
use holdfast_types::{Family, NodeId, SplitMix64};
use tokio::time::{Instant, sleep, sleep_until};

use super::{Run, network, operators};
use crate::cluster::Cluster;
use crate::config::{Part, Target};

/// The minimum free space on a disk that is about to be full, in bytes.
const FREE_BYTES_MIN: u64 = 8 * 1024;
/// The minimum duration of a sync on a failing disk.
const FAILING_SYNC: Duration = Duration::from_millis(150);
/// How long a wiped node can reach no other node. Before it starts, it asks the others whether they
/// know its id. It gives up earlier than this, and so starts without an answer.
const UNREACHABLE: Duration = Duration::from_millis(2_500);
/// The key of the vote, as documented in `holdfast_consensus`: shard, tag.
const VOTE: &[u8] = &[0, 0, 0, 0, b'v'];
/// How long a machine stays without power.
const POWER_OFF: Duration = Duration::from_millis(500);

/// Syncs and reads take longer.
pub(super) async fn slow_syncs(run: &Run, target: Target, delay_ms: u64, lasting: Duration) -> bool {
    let delay = Duration::from_millis(delay_ms);
    let slow = |faults: &mut Faults| (faults.sync_delay, faults.read_delay) = (delay, delay);
    with(run, target, lasting, slow).await
}

/// Applies a fault to a node's disk for a while. Returns whether the disk reported an error to the
/// node in that time.
async fn told(run: &Run, target: Target, lasting: Duration, fault: impl FnOnce(&mut Faults)) -> bool {
    let Some(id) = run.find(target) else { return false };
    let before = run.cluster.fail_stop().failures(id);
    with(run, Target::Node(id), lasting, fault).await && run.cluster.fail_stop().failures(id) > before
}

/// Syncs and reads of files do not return.
pub(super) async fn stalled_syncs(run: &Run, target: Target, lasting: Duration) -> bool {
    let stalled = |faults: &mut Faults| (faults.sync_stalled, faults.reads_stalled) = (true, true);
    with(run, target, lasting, stalled).await
}

/// The engine accepts no writes. In RocksDB, a write would now block its thread. So a node that
/// writes without checking first is paused until the fault ends.
pub(super) async fn stopped_writes(run: &Run, target: Target, lasting: Duration) -> bool {
    let Some(id) = run.find(target) else { return false };
    let ends = Instant::now() + lasting;
    run.cluster
        .disk(id)
        .configure(|faults| faults.stall = Stall::Stopped);
    tokio::select! {
        biased;
        () = run.cluster.write_held_up(id) => {
            run.cluster.pause(id);
            sleep_until(ends).await;
            run.cluster.resume(id);
        }
        () = sleep_until(ends) => {}
    }
    heal(&run.cluster, id);
    true
}

/// The next sync fails, and unsynced data is undefined afterwards.
pub(super) async fn failed_sync(run: &Run, target: Target, lasting: Duration) -> bool {
    told(run, target, lasting, |faults| faults.fail_next_sync = true).await
}

/// Reads fail.
pub(super) async fn read_errors(run: &Run, target: Target, lasting: Duration) -> bool {
    told(run, target, lasting, unreadable).await
}

/// A failing disk: reads fail, and syncs are slow, so that the failure comes while other requests
/// wait for a sync.
pub(super) fn unreadable(faults: &mut Faults) {
    faults.fail_reads = true;
    faults.sync_delay = faults.sync_delay.max(FAILING_SYNC);
}

/// The disk has almost no free space.
pub(super) async fn full(run: &Run, target: Target, lasting: Duration, choices: &mut SplitMix64) -> bool {
    let Some(id) = run.find(target) else { return false };
    let room = run.cluster.disk(id).used_bytes() + (FREE_BYTES_MIN << choices.below(9));
    let full = |faults: &mut Faults| faults.capacity_bytes = Some(room);
    told(run, Target::Node(id), lasting, full).await
}

/// The power is cut, and a bit of the synced data changes. The node's copy is lost, so the node is
/// replaced.
pub(super) async fn bit_flip(run: &Run, target: Target, part: Part, lasting: Duration) -> bool {
    let Some(id) = run.find(target) else { return false };
    if !run.cluster.may_lose(id) {
        return false;
    }
    run.cluster.hold_down(id);
    run.cluster.cut_power(id);
    let disk = run.cluster.disk(id);
    let flipped = match part {
        Part::Mark => {
            disk.flip_bit();
            true
        }
        Part::Log => disk.flip_bit_in(Family::RaftLog),
        Part::Vote => disk.flip_bit_at(Family::RaftMeta, VOTE),
        Part::State => disk.flip_bit_in(Family::Account),
        Part::Claim => disk.flip_bit_in(Family::Claim),
        Part::Request => disk.flip_bit_in(Family::Request),
        Part::Change => disk.flip_bit_in(Family::Change),
        Part::Meta => disk.flip_bit_in(Family::Meta),
    };
    if !flipped {
        disk.flip_bit();
    }
    sleep(POWER_OFF).await;
    run.cluster.release(id);
    sleep(lasting / 2).await;
    operators::put_in_place_of(run, id, lasting / 2).await;
    flipped
}

/// A bit of an account changes. This may go unnoticed until something reads all accounts. So a new
/// node is added at once, which gets its state from the leader. Then the damaged node is replaced.
pub(super) async fn bit_rot(run: &Run, target: Target, lasting: Duration) -> bool {
    let Some(id) = run.find(target) else { return false };
    if !run.cluster.may_lose(id) {
        return false;
    }
    let flipped = run.cluster.disk(id).flip_bit_in(Family::Account);
    operators::add_node(run, lasting / 2).await;
    operators::put_in_place_of(run, id, lasting / 2).await;
    flipped
}

/// The power is cut, and all data on the disk is lost. The node is restarted with its old id and
/// must be refused. Then it is replaced.
pub(super) async fn wipe(run: &Run, target: Target, told: bool, lasting: Duration) -> bool {
    let Some(id) = run.find(target) else { return false };
    if !run.cluster.may_lose(id) {
        return false;
    }
    run.cluster.hold_down(id);
    run.cluster.cut_power(id);
    sleep(POWER_OFF).await;
    run.cluster.wipe(id);
    run.cluster.release(id);
    if !told {
        network::alone(run, run.cluster.place(id), UNREACHABLE).await;
    }
    sleep(lasting / 2).await;
    operators::put_in_place_of(run, id, lasting / 2).await;
    true
}

/// Applies a fault to a node's disk for a while.
async fn with(run: &Run, target: Target, lasting: Duration, fault: impl FnOnce(&mut Faults)) -> bool {
    let Some(id) = run.find(target) else { return false };
    run.cluster.disk(id).configure(fault);
    sleep(lasting).await;
    heal(&run.cluster, id);
    true
}

/// Ends all faults of the disk. Lost data stays lost.
pub(super) fn heal(cluster: &Cluster, id: NodeId) {
    let healthy = cluster.healthy_disk();
    cluster.disk(id).configure(|faults| *faults = healthy);
}
