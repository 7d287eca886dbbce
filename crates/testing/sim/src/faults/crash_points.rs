//! Faults at crash points: a power cut, a disk failure or broken connections when a node passes a
//! named point in the code.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use holdfast_types::NodeId;
use madsim::task::NodeId as MachineId;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tonic::network;

use super::{FaultContext, disk};
use crate::cluster::Cluster;
use crate::config::DiskFailure;
use crate::trace;

/// The faults that wait until a node passes a crash point, by the name of that point.
pub(crate) type ArmedFaults = Arc<Mutex<BTreeMap<String, Vec<ArmedFault>>>>;

/// A fault that waits until a node passes a crash point.
pub(crate) struct ArmedFault {
    /// How many more times nodes must pass the crash point before the fault happens.
    passes: u64,
    what: CrashPointFault,
    /// Receives the node that the fault affected.
    tell: oneshot::Sender<NodeId>,
}

/// The fault that is injected into the node that passes a crash point.
#[derive(Clone, Copy)]
enum CrashPointFault {
    PowerCut,
    Disk(DiskFailure),
    Reset,
    /// The node's link to this machine is cut.
    CutTo(MachineId),
}

/// The crash points (named points in production code) at which random runs may cut a node's power.
pub(super) const POWER_CUT_POINTS: &[&str] = &[
    "apply.written-not-answered",
    "backup.file-stored",
    "backup.log-stored",
    "erasure.ledger-stored",
    "export.begun",
    "import.settled-not-reported",
    "install.cleared",
    "install.done-not-synced",
    "install.ingested",
    "install.mark-not-synced",
    "install.marked",
    "install.partly-ingested",
    "install.staged",
    "leadership.changed",
    "log.synced-not-acknowledged",
    "log.truncation-queued",
    "log.written-not-synced",
    "membership.caught-up",
    "membership.change-ended",
    "membership.learner-added",
    "membership.retired-not-removed",
    "membership.retired-not-replaced",
    "pass.files-rewritten",
    "pass.step-taken",
    "snapshot.chunk-staged",
    "snapshot.flushed",
    "snapshot.not-flushed",
    "snapshot.received",
    "snapshot.sending",
    "start.identity-not-synced",
    "start.identity-written",
    "stop.drained",
    "stop.handed-over",
    "stop.left-the-group",
    "vote.queued-not-synced",
    "vote.synced-not-sent",
];

/// The crash points at which a disk failure can have an effect, each with the kind of disk
/// operation that fails there.
pub(super) const DISK_FAILURE_POINTS: &[(&str, DiskFailure)] = &[
    ("install.cleared", DiskFailure::Sync),
    ("install.ingested", DiskFailure::Reads),
    ("install.mark-not-synced", DiskFailure::Sync),
    ("install.partly-ingested", DiskFailure::Sync),
    ("install.staged", DiskFailure::Sync),
    ("install.staged", DiskFailure::Reads),
    ("log.written-not-synced", DiskFailure::Reads),
    ("membership.retired-not-removed", DiskFailure::Reads),
    ("snapshot.not-flushed", DiskFailure::Sync),
    ("snapshot.sending", DiskFailure::Reads),
    ("start.identity-not-synced", DiskFailure::Sync),
    ("vote.queued-not-synced", DiskFailure::Sync),
];

/// The crash points that an initial member passes during the bootstrap. The power of one initial
/// member may be cut there.
pub(super) const BOOTSTRAP_CRASH_POINTS: &[&str] = &[
    "start.founded",
    "start.identity-not-synced",
    "start.identity-written",
];

/// The crash points that the members pass while a cluster is raised to the floor, each with the
/// range of earlier passes. The raise is the fourth entry of the log.
pub(super) const RAISE_CRASH_POINTS: &[(&str, Range<u64>)] = &[
    ("floor.before-raise", 0..1),
    ("floor.raised", 0..1),
    ("log.written-not-synced", 6..16),
    ("apply.written-not-answered", 4..14),
];

/// Crash points in the middle of a stream (a snapshot being sent or received, an import, an
/// export), where all connections of the node break.
pub(super) const CONNECTION_RESET_POINTS: &[&str] = &[
    "export.begun",
    "import.settled-not-reported",
    "snapshot.chunk-staged",
    "snapshot.sending",
];

/// How long a disk stays faulty after it has failed at a crash point.
const DISK_FAILURE_DURATION: Duration = Duration::from_millis(1_500);
/// How long a machine stays without power, at least.
const POWER_OFF_DURATION: Duration = Duration::from_millis(500);

/// Installs the hook that is called at all crash points.
pub(crate) fn install_crash_hook(cluster: &Arc<Cluster>) {
    let cluster = Arc::clone(cluster);
    holdfast_markers::simulated::set_crash_hook(Box::new(move |point| {
        let Some(id) = cluster.node_on_machine(madsim::plugin::node()) else {
            return false;
        };
        cluster.notify_crash_point(id, point);
        let armed = {
            let mut all = cluster.armed_faults().lock();
            let Some(waiting) = all.get_mut(point) else {
                return false;
            };
            let Some(next) = waiting.first_mut() else {
                return false;
            };
            if next.passes > 0 {
                next.passes -= 1;
                return false;
            }
            waiting.remove(0)
        };
        if let CrashPointFault::CutTo(receiver) = armed.what {
            if armed.tell.send(id).is_ok() {
                trace::event("cut", &format!("node={id} point={point}"));
                cluster.links().cut(cluster.machine_id(id), receiver);
            }
            return false;
        }
        if let CrashPointFault::Reset = armed.what {
            if armed.tell.send(id).is_ok() {
                trace::event("reset", &format!("node={id} point={point}"));
                network::reset(cluster.machine_id(id));
            }
            return false;
        }
        if let CrashPointFault::Disk(how) = armed.what {
            // Fail the disk only if the task that armed the fault is still waiting, because that
            // task repairs the disk afterwards.
            if armed.tell.send(id).is_ok() {
                trace::event("disk_fails", &format!("node={id} point={point} how={how:?}"));
                cluster.disk(id).configure(|faults| match how {
                    DiskFailure::Sync => faults.fail_next_sync = true,
                    DiskFailure::Reads => disk::make_unreadable(faults),
                });
            }
            return false;
        }
        // The task that scheduled this fault restarts the node later. If that task is no longer
        // waiting, unblock the restart at once and do not cut the power.
        cluster.block_restart(id);
        if armed.tell.send(id).is_err() {
            cluster.unblock_restart(id);
            return false;
        }
        cluster.cut_power(id);
        true
    }));
}

/// Removes all faults that wait for a crash point.
pub(super) fn clear_armed_faults(cluster: &Cluster) {
    cluster.armed_faults().lock().clear();
}

/// Cuts the power of the node that reaches the crash point `point`. The first `passes` visits of
/// that point are skipped.
pub(super) async fn cut_power_at(run: &FaultContext, point: &str, passes: u64, duration: Duration) -> bool {
    let until = Instant::now() + duration;
    let Some(id) = arm_fault_and_wait(run, point, passes, CrashPointFault::PowerCut, duration).await else {
        return false;
    };
    sleep(POWER_OFF_DURATION).await;
    sleep_until(until).await;
    run.cluster.unblock_restart(id);
    true
}

/// Makes the disk fail on the node that reaches the crash point `point`. The first `passes` visits
/// of that point are skipped.
pub(super) async fn fail_disk_at(
    run: &FaultContext,
    point: &str,
    passes: u64,
    how: DiskFailure,
    duration: Duration,
) -> bool {
    let Some(id) = arm_fault_and_wait(run, point, passes, CrashPointFault::Disk(how), duration).await else {
        return false;
    };
    sleep(DISK_FAILURE_DURATION).await;
    disk::clear_disk_faults(&run.cluster, id);
    true
}

/// Breaks all connections of the node that reaches the crash point `point`. The first `passes`
/// visits of that point are skipped.
pub(super) async fn reset_connections_at(
    run: &FaultContext,
    point: &str,
    passes: u64,
    duration: Duration,
) -> bool {
    arm_fault_and_wait(run, point, passes, CrashPointFault::Reset, duration)
        .await
        .is_some()
}

/// Waits until a node reaches the crash point `point`, cuts its link to `receiver`, and returns
/// that node. The caller must restore the link.
pub(super) async fn cut_link_at(
    run: &FaultContext,
    point: &str,
    receiver: MachineId,
    at_most: Duration,
) -> Option<NodeId> {
    arm_fault_and_wait(run, point, 0, CrashPointFault::CutTo(receiver), at_most).await
}

/// Arms a fault at a crash point, and waits until it has hit a node. Returns that node.
async fn arm_fault_and_wait(
    run: &FaultContext,
    point: &str,
    passes: u64,
    what: CrashPointFault,
    at_most: Duration,
) -> Option<NodeId> {
    let (tell, told) = oneshot::channel();
    {
        let mut armed = run.cluster.armed_faults().lock();
        let waiting = armed.entry(point.to_owned()).or_default();
        waiting.push(ArmedFault { passes, what, tell });
    }
    timeout(at_most, told).await.ok()?.ok()
}
