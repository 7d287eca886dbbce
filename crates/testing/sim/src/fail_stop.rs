//! The judge of fail-stop. After a node's disk has reported a failed sync, a full disk or damaged
//! data, the node must not acknowledge, vote or answer. Its process must end soon, and write
//! nothing after its end.
//!
//! The judge relies on what the *disk* reported. So it also detects a node that overlooks the error
//! or retries, not only one that continues for a while. It learns of errors from the disk itself
//! ([`set_failure_callback`]), listens to the network, and checks the crash points that
//! nodes pass just before they acknowledge something.
//!
//! [`set_failure_callback`]: holdfast_storage_testing::faulty::FaultyDisk::set_failure_callback

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_storage::engine::{EngineError, Seq};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;
use tonic::Code;
use tonic::network::{MessageKind, SentMessage};

use crate::cluster::Cluster;
use crate::config::Node;
use crate::judges::Violation;
use crate::trace;

/// How long after a disk failure a node's messages are still tolerated, because they may already
/// have been on their way out.
const SEND_GRACE_AFTER_DISK_FAILURE: Duration = Duration::from_millis(1);
/// The time within which a process must exit after a disk error. Time in which the process is
/// paused does not count.
const EXIT_TIMEOUT_AFTER_DISK_FAILURE: Duration = Duration::from_secs(2);
/// The maximum number of violations that are kept.
const VIOLATIONS_MAX: usize = 5;
/// The gRPC services that a node must not answer after its disk has failed, because each of their
/// responses is an acknowledgement, a vote or a result. The node may still report its own status to
/// operators and peers.
const SERVICES_FORBIDDEN_AFTER_DISK_FAILURE: [&str; 6] = [
    "/holdfast.v1.AccountService/",
    "/holdfast.v1.ItemService/",
    "/holdfast.v1.LifecycleService/",
    "/holdfast.v1.PrivacyService/",
    "/holdfast.internal.v1.ForwardService/Forward",
    "/holdfast.internal.v1.PeerService/",
];
/// The crash points that a node passes just before it acknowledges a synced log entry, sends a vote
/// or returns a result.
const CRASH_POINTS_BEFORE_ACK: [&str; 3] = [
    "log.synced-not-acknowledged",
    "vote.synced-not-sent",
    "apply.written-not-answered",
];

/// Checks that a node stops answering and exits after its disk has failed.
#[derive(Default)]
pub struct FailStopJudge(Mutex<FailStopJudgeState>);

#[derive(Default)]
struct FailStopJudgeState {
    failed: BTreeMap<Node, ProcessWithFailedDisk>,
    ended: BTreeMap<Node, ExitedProcess>,
    violations: Vec<Violation>,
    failures: BTreeMap<Node, u64>,
}

/// A process whose disk has failed.
struct ProcessWithFailedDisk {
    incarnation: u64,
    what: String,
    /// How long the process has run since its disk failed, or since it was last resumed.
    ran_for: Duration,
    checked_at: Instant,
    reported: bool,
}

/// A process that ended by itself.
struct ExitedProcess {
    incarnation: u64,
    written: Seq,
}

impl FailStopJudge {
    /// Records that the disk has just reported a failure to its process.
    pub fn record_disk_failure(&self, node: Node, incarnation: u64, error: &EngineError) {
        if matches!(error, EngineError::Stopped { .. }) {
            return;
        }
        let mut inner = self.lock();
        let known = inner.failed.get(&node);
        if known.is_some_and(|failed| failed.incarnation == incarnation) {
            return;
        }
        *inner.failures.entry(node).or_default() += 1;
        trace::event("disk_failed", &format!("node={node} {error}"));
        inner.failed.insert(
            node,
            ProcessWithFailedDisk {
                incarnation,
                what: error.to_string(),
                ran_for: Duration::ZERO,
                checked_at: Instant::now(),
                reported: false,
            },
        );
    }

    /// Records that the process has exited by itself. `written` is the sequence number of its last
    /// write.
    pub fn record_exit(&self, node: Node, incarnation: u64, written: Seq) {
        self.lock()
            .ended
            .insert(node, ExitedProcess { incarnation, written });
    }

    /// Records that a paused process continues. Its time limits start again, because it may still
    /// send the messages that it was sending when it was paused.
    pub fn record_process_resumed(&self, node: Node) {
        if let Some(failed) = self.lock().failed.get_mut(&node) {
            failed.checked_at = Instant::now();
            failed.ran_for = Duration::ZERO;
        }
    }

    /// Reports an answer that a node sends after its disk has failed.
    pub fn check_message(&self, cluster: &Cluster, overheard: &SentMessage) {
        // A node with a failed disk must not send these error codes either, because they reveal the
        // stored state.
        let binds = match overheard.said {
            MessageKind::Answers => true,
            MessageKind::Refuses(code) => {
                matches!(code, Code::NotFound | Code::AlreadyExists | Code::Aborted)
            }
            MessageKind::Asks | MessageKind::AsksMore => false,
        };
        if !binds || self.lock().failed.is_empty() {
            return;
        }
        let path = overheard.path.path();
        if !SERVICES_FORBIDDEN_AFTER_DISK_FAILURE
            .iter()
            .any(|binding| path.starts_with(binding))
        {
            return;
        }
        if let Some(node) = cluster.node_on_machine(overheard.from) {
            let incarnation = cluster.incarnation(node);
            self.check_no_ack_after_disk_failure(node, incarnation, || format!("answered a call of {path}"));
        }
    }

    /// Reports a process that reaches one of the [`CRASH_POINTS_BEFORE_ACK`] after its disk has
    /// failed.
    pub fn check_crash_point(&self, cluster: &Cluster, node: Node, point: &str) {
        if CRASH_POINTS_BEFORE_ACK.contains(&point) {
            let incarnation = cluster.incarnation(node);
            self.check_no_ack_after_disk_failure(node, incarnation, || format!("passed {point}"));
        }
    }

    fn check_no_ack_after_disk_failure(&self, node: Node, incarnation: u64, did: impl FnOnce() -> String) {
        let mut inner = self.lock();
        let Some(failed) = inner.failed.get_mut(&node) else {
            return;
        };
        failed.update_time_since_failure();
        if failed.incarnation != incarnation
            || failed.ran_for < SEND_GRACE_AFTER_DISK_FAILURE
            || failed.reported
        {
            return;
        }
        failed.reported = true;
        let message = format!("node {node} {} after its disk had failed: {}", did(), failed.what);
        inner.report_violation(message);
    }

    /// Checks that each process whose disk has failed exits in time, and writes nothing after its
    /// exit.
    pub fn check_failed_processes_exit(&self, cluster: &Cluster) {
        let mut inner = self.lock();
        let mut wrong = Vec::new();
        inner.failed.retain(|node, failed| {
            if cluster.incarnation(*node) != failed.incarnation || cluster.node(*node).is_none() {
                // The process whose disk failed is ending or has ended. Keep tracking it until a
                // new process has started.
                return cluster.incarnation(*node) == failed.incarnation;
            }
            if cluster.is_paused(*node) {
                return true;
            }
            failed.update_time_since_failure();
            if failed.ran_for > EXIT_TIMEOUT_AFTER_DISK_FAILURE && !failed.reported {
                failed.reported = true;
                wrong.push(format!(
                    "node {node} still runs {} ms after its disk failed: {}",
                    failed.ran_for.as_millis(),
                    failed.what
                ));
            }
            true
        });
        inner.ended.retain(|node, ended| {
            if cluster.incarnation(*node) != ended.incarnation {
                return false;
            }
            let written = cluster.disk(*node).last();
            if written > ended.written {
                wrong.push(format!(
                    "node {node} wrote sequence {} after it had ended at {}",
                    written.0, ended.written.0
                ));
            }
            written <= ended.written
        });
        for message in wrong {
            inner.report_violation(message);
        }
    }

    /// The violations found so far.
    pub fn violations(&self) -> Vec<Violation> {
        self.lock().violations.clone()
    }

    /// How many processes of this node received an error from their disk.
    pub fn failure_count(&self, node: Node) -> u64 {
        self.lock().failures.get(&node).copied().unwrap_or_default()
    }

    fn lock(&self) -> MutexGuard<'_, FailStopJudgeState> {
        self.0.lock()
    }
}

impl ProcessWithFailedDisk {
    fn update_time_since_failure(&mut self) {
        self.ran_for += self.checked_at.elapsed();
        self.checked_at = Instant::now();
    }
}

impl FailStopJudgeState {
    fn report_violation(&mut self, message: String) {
        if self.violations.len() < VIOLATIONS_MAX {
            trace::event("violation", &message);
            self.violations.push(Violation::new("fail-stop", message));
        }
    }
}
