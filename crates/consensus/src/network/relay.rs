//! Relays a snapshot from a member in the receiver's region, so that the state crosses between
//! regions only once.
//!
//! The leader asks a member of the receiver's region to send its own state, with the leader's vote.
//! That state has only committed entries, and at least those of the leader's snapshot. It may have
//! more. The leader then sends entries that the receiver has already, which does no harm.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use holdfast_markers::reached;
use holdfast_types::NodeId;
use holdfast_wire::internal as wire;
use openraft::async_runtime::WatchReceiver;
use tonic::Status;

use super::{Network, NetworkFactory, convert};
use crate::apply::Raft;
use crate::network::peers::{ChannelKind, Peers};
use crate::runtime::timeout;
use crate::snapshot::SnapshotData;
use crate::status::SnapshotStep;
use crate::type_config::Vote;

/// How often the sender reports its progress to the leader.
const PROGRESS_REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// How long a member that relays a snapshot may take to apply the log up to the leader's snapshot.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);

impl Network {
    /// A member that is nearer to the receiver than this leader is, and has caught up.
    pub(super) fn nearby_relay_node(&self) -> Option<NodeId> {
        let receiver = self.peers.location_of(self.target);
        let has_failed = self.peers.relays_failed.lock().contains(&self.target);
        if has_failed || !receiver.is_in_other_region_than(&self.peers.config.location) {
            return None;
        }
        let others = self.peers.caught_up.lock().clone().into_iter();
        others
            .filter(|node| *node != self.target)
            .map(|node| (node, self.peers.location_of(node)))
            .filter(|(_, location)| location.shares_region(&receiver))
            .max_by_key(|(_, location)| location.shares_zone(&receiver))
            .map(|(node, _)| node)
    }

    /// Asks `sender` to send a snapshot that includes the entry at `last`, and waits until it is
    /// installed.
    pub(super) async fn request_snapshot_relay(
        &self,
        sender: NodeId,
        vote: &Vote,
        last: u64,
    ) -> Result<wire::SnapshotReply, Status> {
        let (peers, deliveries) = (&self.peers, &self.peers.deliveries);
        let silent = |_| Status::deadline_exceeded("it does not report its progress");
        let silence_max = Duration::from_millis(peers.config.snapshot_silence_ms_max);
        let address = peers.address_of(sender);
        let address = address.ok_or_else(|| Status::not_found("it is no longer a member"))?;
        let mut client = peers.client(&address, ChannelKind::Snapshot)?;
        let asked = client.relay_snapshot(wire::RelaySnapshotRequest {
            header: Some(peers.header(sender, None, Duration::ZERO)),
            vote: Some(convert::vote_to_wire(vote)),
            last_index_min: last,
            receiver: self.target,
        });
        let mut reports = timeout(silence_max, asked).await.map_err(silent)??.into_inner();
        let mut sent_bytes = 0;
        loop {
            let report = timeout(silence_max, reports.message()).await.map_err(silent)??;
            let report = report.ok_or_else(|| Status::aborted("its reports ended early"))?;
            if let Some(reply) = report.installed {
                reached!("snapshot.relayed");
                tracing::info!(node = self.target, sender, "a near member has sent the snapshot");
                return Ok(reply);
            } else if report.installing {
                deliveries.note_progress_reply(self.target);
                deliveries.note_installing(self.target, report.share);
            } else if report.sent_bytes > sent_bytes {
                deliveries.note_sent(self.target, report.sent_bytes - sent_bytes, report.share);
                sent_bytes = report.sent_bytes;
            }
        }
    }
}

/// Runs on the member that sends the snapshot for the leader. The transfer ends when the leader
/// stops reading the replies.
pub(crate) async fn relay_snapshot_for_leader(
    factory: NetworkFactory,
    raft: &Raft,
    request: wire::RelaySnapshotRequest,
) -> Result<BoxStream<'static, Result<wire::RelaySnapshotReply, Status>>, Status> {
    let (peers, receiver) = (&factory.peers, request.receiver);
    let vote = convert::vote_from_wire(request.vote)?;
    let caught_up = timeout(
        CATCH_UP_TIMEOUT,
        peers.applied.wait_applied(request.last_index_min),
    )
    .await;
    caught_up.map_err(|_| Status::unavailable("it has not caught up"))?;
    let snapshot = peers.fatal.unless_failed(raft.get_snapshot()).await;
    let snapshot = snapshot.and_then(Result::ok).flatten();
    let snapshot = snapshot.ok_or_else(|| Status::unavailable("it is stopping"))?;
    // Refuse if the requesting leader is deposed: a later leader may have committed entries that it
    // lacks, even entries of earlier terms.
    if factory.log.voted_term() > vote.leader_id.term || !peers.applied.is_trusted() {
        return Err(Status::unavailable(
            "its state cannot be sent in this leader's name",
        ));
    }
    let membership = raft.metrics().borrow_watched().membership_config.clone();
    let addresses = membership.get_node(&receiver);
    let addresses = addresses.ok_or_else(|| Status::unavailable("it does not know the receiver"))?;
    let SnapshotData::Outgoing(view) = snapshot.snapshot else {
        return Err(Status::internal("an incoming snapshot cannot be forwarded"));
    };
    let network = factory.network(receiver, addresses, ChannelKind::Snapshot);
    let transfer = async move { network.send_until_installed(&vote, &snapshot.meta, view).await }.boxed();
    let state = Some((transfer, RelayGuard(peers.clone(), receiver)));
    let replies = futures::stream::unfold(state, move |state| async move {
        let (mut transfer, relaying) = state?;
        match timeout(PROGRESS_REPORT_INTERVAL, &mut transfer).await {
            Ok(ended) => Some((ended.map(|reply| final_relay_reply(reply, &vote)), None)),
            Err(_) => Some((Ok(relaying.progress()), Some((transfer, relaying)))),
        }
    });
    Ok(replies.boxed())
}

/// The final reply to the leader after a successful install. If the receiver's answer was lost, it
/// reports the leader's own vote, which the receiver must have accepted to install the snapshot.
fn final_relay_reply(reply: Option<wire::SnapshotReply>, vote: &Vote) -> wire::RelaySnapshotReply {
    let vote = Some(convert::vote_to_wire(vote));
    wire::RelaySnapshotReply {
        installed: reply.or(Some(wire::SnapshotReply { vote })),
        ..Default::default()
    }
}

/// A guard for a relayed snapshot transfer. Until it is dropped, the sender retains the log that
/// the receiver will need.
struct RelayGuard(Arc<Peers>, NodeId);

impl RelayGuard {
    fn progress(&self) -> wire::RelaySnapshotReply {
        let status = self.0.deliveries.status(self.1);
        status.map_or_else(Default::default, |status| wire::RelaySnapshotReply {
            sent_bytes: status.sent_bytes,
            installing: status.step == SnapshotStep::Installing,
            share: status.share,
            installed: None,
        })
    }
}

impl Drop for RelayGuard {
    fn drop(&mut self) {
        self.0.deliveries.note_failure(self.1);
    }
}
