//! Keeps leadership on a node that can accept writes.
//!
//! Raft elects any voter whose log is up to date. So each node reports what would make it refuse
//! writes. A leader with such an obstacle transfers leadership to a voter without one. If there is
//! none, it stays the leader.

use std::time::Duration;

use holdfast_markers::reached;
use holdfast_node_shard::Shard;
use holdfast_wire::internal::ReportReply;
use tokio::time::Instant;

use super::leadership::voter_reports;

/// The timeout of a leadership transfer.
const LEADER_TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause after a transfer has failed, because each attempt may interrupt the other writes.
const FAILURE_BACKOFF: Duration = Duration::from_secs(10);
/// How long a node that has just started may take to unwrap its keys.
const KEY_UNWRAP_GRACE: Duration = Duration::from_secs(5);

/// Why a node would refuse writes as the leader.
#[derive(Debug, thiserror::Error)]
pub enum WriteBlocker {
    /// The node's clock cannot be trusted, for this reason.
    #[error("{0}")]
    Clock(String),
    /// The node's disk is nearly full.
    #[error("its disk is nearly full")]
    DiskFull,
    /// The node cannot unwrap a data key that encrypts secrets.
    #[error("it lacks a key for secrets")]
    Locked,
    /// The cluster's feature level is too low for this release.
    #[error("its release is too new for the cluster's feature level")]
    BelowFloor,
}

/// Why this node would refuse writes as the leader, if it would.
pub fn write_blocker(shard: &Shard) -> Option<WriteBlocker> {
    let clock = shard.clock_fault().map(WriteBlocker::Clock);
    clock
        .or_else(|| shard.awaits_raise().then_some(WriteBlocker::BelowFloor))
        .or_else(|| shard.node.disk.nearly_full().then_some(WriteBlocker::DiskFull))
        .or_else(|| {
            (shard.node.started.elapsed() >= KEY_UNWRAP_GRACE && shard.is_locked())
                .then_some(WriteBlocker::Locked)
        })
}

/// Whether the member with this report could accept writes, and is not draining.
pub(super) fn can_lead(report: &ReportReply) -> bool {
    !report.draining && report.unfit.is_empty()
}

/// The backoff state of this node's leadership transfers.
#[derive(Default)]
pub(super) struct TransferBackoff {
    failed: Option<Instant>,
}

impl TransferBackoff {
    /// Transfers leadership if this node leads but would refuse writes, and another voter would
    /// accept them.
    pub(super) async fn transfer_if_unfit(&mut self, shard: &Shard) {
        let is_resting = self
            .failed
            .is_some_and(|failed| failed.elapsed() < FAILURE_BACKOFF);
        if !shard.leadership().is_me || is_resting {
            return;
        }
        let Some(obstacle) = write_blocker(shard) else {
            return;
        };
        let deadline = Instant::now() + LEADER_TRANSFER_TIMEOUT;
        let others = voter_reports(shard, &shard.group.status(), deadline).await;
        let reports = others.into_iter().filter_map(|(_, report)| report);
        let fit = reports.filter(can_lead);
        let Some(to) = fit
            .max_by_key(|report| report.last_log_index)
            .map(|report| report.node_id)
        else {
            return;
        };
        reached!("leadership.unfit-leader-hands-over");
        tracing::warn!(to, "this node hands leadership over, because {obstacle}");
        if let Err(error) = shard.group.transfer_leadership(Some(to), &[], deadline).await {
            tracing::warn!(to, %error, "leadership could not be handed over");
            // Backoff protects writes from repeated transfers. A leader that accepts no writes at
            // all retries without backoff.
            let accepts_none = matches!(obstacle, WriteBlocker::Clock(_) | WriteBlocker::BelowFloor);
            self.failed = (!accepts_none).then(Instant::now);
        }
    }
}
