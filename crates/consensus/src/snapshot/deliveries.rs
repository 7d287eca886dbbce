//! The progress of snapshots that are sent to members.
//!
//! First the leader *sends* the rows. Then the member *installs* them, and continues from the log.
//! The transfer has no time limit; only the time without progress is limited
//! ([`network`](crate::network)). The log after the snapshot is kept until the member has caught up
//! with it ([`maintenance`](crate::group::maintenance)). That includes the time after the install,
//! in which the member is far behind and may be too busy to answer heartbeats.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_markers::reached;
use holdfast_types::NodeId;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::metric_definitions::{RAFT_SNAPSHOT_RATIO, RAFT_SNAPSHOT_SENT_BYTES, RAFT_SNAPSHOTS_SENT_TOTAL};
use crate::status::{SnapshotStatus, SnapshotStep};

/// The remaining time for sending or installing a snapshot is estimated only once that step has
/// lasted this long.
const TIME_LEFT_ESTIMATE_DELAY: Duration = Duration::from_secs(2);
/// If a member has been silent for this long, its status no longer shows the snapshot transfer. The
/// transfer may still succeed, because the member may be restarting.
const RECEIVER_SILENCE_MAX: Duration = Duration::from_secs(20);
/// A member's refusal of a snapshot is forgotten after this time. The leader offers the snapshot
/// again every second.
const REFUSAL_AGE_MAX: Duration = Duration::from_secs(5);

/// The snapshots that this node sends as a leader.
#[derive(Default)]
pub(crate) struct SnapshotTransfers {
    running: Mutex<BTreeMap<NodeId, SnapshotTransfer>>,
    /// Each member's reason for refusing a snapshot for lack of disk space, and when it last
    /// refused.
    refusals: Mutex<BTreeMap<NodeId, (String, Instant)>>,
}

struct SnapshotTransfer {
    /// The member needs the log entries after this index. Initially, it is the snapshot's last
    /// index.
    last: u64,
    /// The member has installed the snapshot but has not caught up with the log yet.
    installed: bool,
    step: SnapshotStep,
    since: Instant,
    /// When the member last took a part of the snapshot or reported its progress.
    heard_at: Instant,
    sent_bytes: u64,
    /// The fraction of the step that is done, from 0 to 1.
    share: f64,
}

impl SnapshotTransfers {
    /// Notes that a snapshot up to the log index `last` is being sent to `node`.
    pub(crate) fn note_start(&self, node: NodeId, last: u64) {
        let now = Instant::now();
        let delivery = SnapshotTransfer {
            last,
            installed: false,
            step: SnapshotStep::Sending,
            since: now,
            heard_at: now,
            sent_bytes: 0,
            share: 0.0,
        };
        self.refusals.lock().remove(&node);
        self.lock().insert(node, delivery);
        tracing::info!(node, last, "sending a snapshot to a member");
    }

    /// Records that `bytes` more were sent. `share` is the fraction of the snapshot sent so far,
    /// from 0 to 1.
    pub(crate) fn note_sent(&self, node: NodeId, bytes: u64, share: f64) {
        if let Some(delivery) = self.lock().get_mut(&node) {
            delivery.heard_at = Instant::now();
            delivery.step = SnapshotStep::Sending;
            delivery.sent_bytes += bytes;
            delivery.share = share;
            publish_gauges(node, delivery);
        }
    }

    /// Notes that the member answered a progress request.
    pub(crate) fn note_progress_reply(&self, node: NodeId) {
        if let Some(delivery) = self.lock().get_mut(&node) {
            delivery.heard_at = Instant::now();
        }
    }

    /// Notes that the member has received everything and has installed this fraction of it.
    pub(crate) fn note_installing(&self, node: NodeId, share: f64) {
        if let Some(delivery) = self.lock().get_mut(&node) {
            if delivery.step == SnapshotStep::Sending {
                delivery.step = SnapshotStep::Installing;
                delivery.since = Instant::now();
            }
            delivery.share = share;
            publish_gauges(node, delivery);
        }
    }

    /// Notes that the member has installed the snapshot.
    pub(crate) fn note_installed(&self, node: NodeId) {
        if let Some(delivery) = self.lock().get_mut(&node) {
            reached!("snapshot.arrived");
            delivery.installed = true;
            delivery.heard_at = Instant::now();
            delivery.share = 1.0;
            publish_gauges(node, delivery);
            metrics::counter!(RAFT_SNAPSHOTS_SENT_TOTAL).increment(1);
            tracing::info!(
                node,
                sent_bytes = delivery.sent_bytes,
                "a member has installed the snapshot"
            );
        }
    }

    /// Notes that the transfer failed. Returns whether it had begun.
    pub(crate) fn note_failure(&self, node: NodeId) -> bool {
        self.lock().remove(&node).is_some()
    }

    /// Notes that the member's disk is too small for the snapshot.
    pub(crate) fn note_refusal(&self, node: NodeId, why: &str) {
        if self.recent_refusal(node).is_none() {
            tracing::warn!(node, "a member cannot receive a snapshot: {why}");
        }
        self.refusals
            .lock()
            .insert(node, (why.to_owned(), Instant::now()));
    }

    /// The member's error message, if it has recently refused a snapshot for lack of disk space.
    pub(crate) fn recent_refusal(&self, node: NodeId) -> Option<String> {
        let (why, at) = self.refusals.lock().get(&node).cloned()?;
        (at.elapsed() < REFUSAL_AGE_MAX).then_some(why)
    }

    /// For each member that is sent a snapshot, the index after which it needs the log. `matched`
    /// returns a member's matched index, or `None` if this node does not replicate to it. A member
    /// that has installed its snapshot is dropped from the list once its matched index reaches
    /// `recent`, or has not risen for `patience`.
    pub(crate) fn log_retention_points(
        &self,
        matched: impl Fn(NodeId) -> Option<u64>,
        recent: u64,
        patience: Duration,
    ) -> BTreeMap<NodeId, u64> {
        let mut deliveries = self.lock();
        deliveries.retain(|node, delivery| {
            let Some(matched) = matched(*node).filter(|_| delivery.installed) else {
                return !delivery.installed;
            };
            if matched > delivery.last {
                (delivery.last, delivery.heard_at) = (matched, Instant::now());
            }
            matched < recent.max(delivery.last) && delivery.heard_at.elapsed() < patience
        });
        deliveries
            .iter()
            .map(|(node, delivery)| (*node, delivery.last))
            .collect()
    }

    /// The progress of the snapshot for `node`, if the node is receiving or installing one.
    pub(crate) fn status(&self, node: NodeId) -> Option<SnapshotStatus> {
        self.status_at(node, Instant::now())
    }

    fn status_at(&self, node: NodeId, now: Instant) -> Option<SnapshotStatus> {
        let deliveries = self.lock();
        let delivery = deliveries.get(&node).filter(|delivery| {
            !delivery.installed && now.duration_since(delivery.heard_at) < RECEIVER_SILENCE_MAX
        })?;
        Some(SnapshotStatus {
            step: delivery.step,
            sent_bytes: delivery.sent_bytes,
            share: delivery.share,
            left_ms: time_left(now.duration_since(delivery.since), delivery.share)
                .map(|left| u64::try_from(left.as_millis()).unwrap_or(u64::MAX)),
        })
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, SnapshotTransfer>> {
        self.running.lock()
    }
}

fn publish_gauges(node: NodeId, delivery: &SnapshotTransfer) {
    let node = node.to_string();
    metrics::gauge!(RAFT_SNAPSHOT_SENT_BYTES, "member" => node.clone()).set(delivery.sent_bytes as f64);
    let step = match delivery.step {
        SnapshotStep::Sending => "sending",
        SnapshotStep::Installing => "installing",
    };
    metrics::gauge!(RAFT_SNAPSHOT_RATIO, "member" => node, "step" => step).set(delivery.share);
}

/// The remaining time of a step, from its duration so far and the fraction that is done.
fn time_left(took: Duration, share: f64) -> Option<Duration> {
    if took < TIME_LEFT_ESTIMATE_DELAY || share < 0.01 {
        return None;
    }
    let share = share.min(1.0);
    Some(took.mul_f64((1.0 - share) / share))
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

    #[test]
    fn the_log_behind_a_snapshot_is_needed_until_the_member_has_caught_up() {
        let deliveries = SnapshotTransfers::default();
        deliveries.note_start(4, 700);
        let needed = |matched| deliveries.log_retention_points(|_| matched, 5_000, IDLE_TIMEOUT);
        assert_eq!(needed(None), BTreeMap::from([(4, 700)]));
        deliveries.note_installed(4);
        assert_eq!(
            needed(Some(0)),
            BTreeMap::from([(4, 700)]),
            "Raft has not heard of it yet"
        );
        assert_eq!(needed(Some(700)), BTreeMap::from([(4, 700)]));
        assert_eq!(needed(Some(4_000)), BTreeMap::from([(4, 4_000)]));
        assert_eq!(needed(Some(5_000)), BTreeMap::new());

        for (matched, patience) in [(None, IDLE_TIMEOUT), (Some(800), Duration::ZERO)] {
            deliveries.note_start(4, 700);
            deliveries.note_installed(4);
            let needed = deliveries.log_retention_points(|_| matched, 5_000, patience);
            assert_eq!(needed, BTreeMap::new(), "it was removed, or is stuck");
        }

        deliveries.note_start(4, 900);
        assert!(deliveries.note_failure(4));
        assert!(!deliveries.note_failure(4), "no other transfer has begun");
        assert_eq!(needed(None), BTreeMap::new());
    }

    #[test]
    fn what_is_left_follows_from_what_is_done() {
        let seconds = Duration::from_secs;
        assert_eq!(time_left(seconds(60), 0.25), Some(seconds(180)));
        assert_eq!(time_left(seconds(60), 1.0), Some(seconds(0)));
        assert_eq!(time_left(seconds(1), 0.5), None, "too early to tell");
        assert_eq!(time_left(seconds(60), 0.0), None);
    }

    #[test]
    fn a_delivery_tells_how_far_it_is() {
        let deliveries = SnapshotTransfers::default();
        assert_eq!(deliveries.status(4), None);
        deliveries.note_start(4, 700);
        deliveries.note_sent(4, 1_000, 0.25);
        deliveries.note_sent(4, 1_000, 0.5);
        let status = deliveries.status(4).unwrap();
        assert_eq!(
            (status.step, status.sent_bytes, status.share),
            (SnapshotStep::Sending, 2_000, 0.5)
        );
        deliveries.note_installing(4, 0.1);
        let status = deliveries.status(4).unwrap();
        assert_eq!(
            (status.step, status.sent_bytes, status.share),
            (SnapshotStep::Installing, 2_000, 0.1)
        );
        deliveries.note_installed(4);
        assert_eq!(deliveries.status(4), None);
    }

    #[test]
    fn a_member_that_falls_silent_is_not_receiving_a_snapshot() {
        let deliveries = SnapshotTransfers::default();
        deliveries.note_start(4, 700);
        deliveries.note_sent(4, 1_000, 1.0);
        let later = Instant::now() + RECEIVER_SILENCE_MAX;
        assert_eq!(deliveries.status_at(4, later), None);
        assert_eq!(
            deliveries.log_retention_points(|_| None, 0, IDLE_TIMEOUT),
            BTreeMap::from([(4, 700)]),
            "it may complete the installation after a restart"
        );
        deliveries.note_progress_reply(4);
        assert!(deliveries.status(4).is_some());
    }
}
