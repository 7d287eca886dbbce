//! Disk faults: slow, failing, damaged, lost and full disks.

use std::time::Duration;

use holdfast_storage::engine::WriteStallState;
use holdfast_storage_testing::faulty::Faults;
use holdfast_types::{Family, NodeId, SplitMix64};
use tokio::time::{Instant, sleep, sleep_until};

use super::{FaultContext, network, operators};
use crate::cluster::Cluster;
use crate::config::{DamagedPart, Target};

/// The minimum free space on a disk that is about to be full, in bytes.
const FILLED_DISK_FREE_BYTES_MIN: u64 = 8 * 1024;
/// The minimum duration of a sync on a failing disk.
const FAILING_SYNC_DELAY: Duration = Duration::from_millis(150);
/// How long a node with a wiped disk is isolated. At startup, the node asks the others whether they
/// know its ID. It gives up before the isolation ends, and so starts without an answer.
const WIPED_NODE_ISOLATION_DURATION: Duration = Duration::from_millis(2_500);
/// The storage key of the Raft vote: the shard number and a tag byte (see `holdfast_consensus`).
const VOTE_KEY: &[u8] = &[0, 0, 0, 0, b'v'];
/// How long a machine stays without power.
const POWER_OFF_DURATION: Duration = Duration::from_millis(500);

/// Syncs and reads take longer.
pub(super) async fn slow_down_syncs(
    run: &FaultContext,
    target: Target,
    delay_ms: u64,
    duration: Duration,
) -> bool {
    let delay = Duration::from_millis(delay_ms);
    let slow = |faults: &mut Faults| (faults.sync_delay, faults.read_delay) = (delay, delay);
    inject_disk_fault(run, target, duration, slow).await
}

/// Applies a fault to a node's disk for a while. Returns whether the disk reported an error to the
/// node in that time.
async fn inject_fault_and_detect_error(
    run: &FaultContext,
    target: Target,
    duration: Duration,
    fault: impl FnOnce(&mut Faults),
) -> bool {
    let Some(id) = run.resolve_target(target) else {
        return false;
    };
    let before = run.cluster.fail_stop_judge().failure_count(id);
    inject_disk_fault(run, Target::Node(id), duration, fault).await
        && run.cluster.fail_stop_judge().failure_count(id) > before
}

/// Syncs and reads of files do not return.
pub(super) async fn stall_syncs(run: &FaultContext, target: Target, duration: Duration) -> bool {
    let stalled = |faults: &mut Faults| (faults.sync_stalled, faults.reads_stalled) = (true, true);
    inject_disk_fault(run, target, duration, stalled).await
}

/// Stalls the storage engine's writes. In RocksDB, a write would then block its thread. To simulate
/// that, a node that writes without checking for a stall is paused until the fault ends.
pub(super) async fn block_writes(run: &FaultContext, target: Target, duration: Duration) -> bool {
    let Some(id) = run.resolve_target(target) else {
        return false;
    };
    let ends = Instant::now() + duration;
    run.cluster
        .disk(id)
        .configure(|faults| faults.stall = WriteStallState::Stopped);
    tokio::select! {
        biased;
        () = run.cluster.wait_for_stalled_write(id) => {
            run.cluster.pause(id);
            sleep_until(ends).await;
            run.cluster.resume(id);
        }
        () = sleep_until(ends) => {}
    }
    clear_disk_faults(&run.cluster, id);
    true
}

/// The next sync fails, and unsynced data is undefined afterwards.
pub(super) async fn inject_sync_failure(run: &FaultContext, target: Target, duration: Duration) -> bool {
    inject_fault_and_detect_error(run, target, duration, |faults| faults.fail_next_sync = true).await
}

/// Reads fail.
pub(super) async fn inject_read_errors(run: &FaultContext, target: Target, duration: Duration) -> bool {
    inject_fault_and_detect_error(run, target, duration, make_unreadable).await
}

/// A failing disk: reads fail, and syncs are slow, so that the failure comes while other requests
/// wait for a sync.
pub(super) fn make_unreadable(faults: &mut Faults) {
    faults.fail_reads = true;
    faults.sync_delay = faults.sync_delay.max(FAILING_SYNC_DELAY);
}

/// The disk has almost no free space.
pub(super) async fn fill_disk(
    run: &FaultContext,
    target: Target,
    duration: Duration,
    choices: &mut SplitMix64,
) -> bool {
    let Some(id) = run.resolve_target(target) else {
        return false;
    };
    let room = run.cluster.disk(id).used_bytes() + (FILLED_DISK_FREE_BYTES_MIN << choices.below(9));
    let full = |faults: &mut Faults| faults.capacity_bytes = Some(room);
    inject_fault_and_detect_error(run, Target::Node(id), duration, full).await
}

/// The power is cut, and a bit of the synced data changes. The node's copy is lost, so the node is
/// replaced.
pub(super) async fn inject_bit_flip(
    run: &FaultContext,
    target: Target,
    part: DamagedPart,
    duration: Duration,
) -> bool {
    let Some(id) = run.resolve_target(target) else {
        return false;
    };
    if !run.cluster.try_mark_data_lost(id) {
        return false;
    }
    run.cluster.block_restart(id);
    run.cluster.cut_power(id);
    let disk = run.cluster.disk(id);
    let flipped = match part {
        DamagedPart::Mark => {
            disk.flip_bit();
            true
        }
        DamagedPart::Log => disk.flip_bit_in(Family::RaftLog),
        DamagedPart::Vote => disk.flip_bit_at(Family::RaftMeta, VOTE_KEY),
        DamagedPart::State => disk.flip_bit_in(Family::Account),
        DamagedPart::Claim => disk.flip_bit_in(Family::Claim),
        DamagedPart::Request => disk.flip_bit_in(Family::Request),
        DamagedPart::Change => disk.flip_bit_in(Family::Change),
        DamagedPart::Meta => disk.flip_bit_in(Family::Meta),
    };
    if !flipped {
        disk.flip_bit();
    }
    sleep(POWER_OFF_DURATION).await;
    run.cluster.unblock_restart(id);
    sleep(duration / 2).await;
    operators::replace_by_new_node(run, id, duration / 2).await;
    flipped
}

/// Flips a bit in a stored account. The damage may go unnoticed until something reads all accounts,
/// so this adds a new node at once, which gets its state from the leader. Then it replaces the
/// damaged node.
pub(super) async fn inject_bit_rot(run: &FaultContext, target: Target, duration: Duration) -> bool {
    let Some(id) = run.resolve_target(target) else {
        return false;
    };
    if !run.cluster.try_mark_data_lost(id) {
        return false;
    }
    let flipped = run.cluster.disk(id).flip_bit_in(Family::Account);
    operators::add_node(run, duration / 2).await;
    operators::replace_by_new_node(run, id, duration / 2).await;
    flipped
}

/// The power is cut, and all data on the disk is lost. The node is restarted with its old id and
/// must be refused. Then it is replaced.
pub(super) async fn wipe_disk(run: &FaultContext, target: Target, told: bool, duration: Duration) -> bool {
    let Some(id) = run.resolve_target(target) else {
        return false;
    };
    if !run.cluster.try_mark_data_lost(id) {
        return false;
    }
    run.cluster.block_restart(id);
    run.cluster.cut_power(id);
    sleep(POWER_OFF_DURATION).await;
    run.cluster.wipe_disk(id);
    run.cluster.unblock_restart(id);
    if !told {
        network::isolate_machine(run, run.cluster.machine_id(id), WIPED_NODE_ISOLATION_DURATION).await;
    }
    sleep(duration / 2).await;
    operators::replace_by_new_node(run, id, duration / 2).await;
    true
}

/// Applies a fault to a node's disk for a while.
async fn inject_disk_fault(
    run: &FaultContext,
    target: Target,
    duration: Duration,
    fault: impl FnOnce(&mut Faults),
) -> bool {
    let Some(id) = run.resolve_target(target) else {
        return false;
    };
    run.cluster.disk(id).configure(fault);
    sleep(duration).await;
    clear_disk_faults(&run.cluster, id);
    true
}

/// Ends all faults of the disk. Lost data stays lost.
pub(super) fn clear_disk_faults(cluster: &Cluster, id: NodeId) {
    let healthy = cluster.healthy_disk_settings();
    cluster.disk(id).configure(|faults| *faults = healthy);
}
