//! The service for this node's peers.
//!
//! Every call is checked first: it must come from a node of the same cluster, and be addressed to
//! this node and this shard. If Raft rejects a request, the rejection is a normal answer. Only
//! errors become a gRPC status.

use std::future::Future;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::BoxStream;
use holdfast_markers::{planted, reached};
use holdfast_types::NodeId;
use holdfast_wire::internal as wire;
use holdfast_wire::internal::peer_service_server;
use openraft::raft::{TransferLeaderError, TransferLeaderRequest, VoteRequest};
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::{Code, Request, Response, Status, Streaming};

use crate::apply::Raft;
use crate::apply::rehearsal::{DryRun, LocalDryRunError};
use crate::apply::suspicion;
use crate::config::Directory;
use crate::disk::bootstrap::{BootstrapId, ClusterIdConflict};
use crate::disk::identity::{DirectoryMismatch, FounderListError};
use crate::disk::rollback_guard::{missing_acknowledged_index, rollback_message};
use crate::disk::{codec, entry};
use crate::fatal::FatalSink;
use crate::group::failover::LeaderLiveness;
use crate::group_parts::GroupParts;
use crate::log::store::LogStore;
use crate::network::compression::Compressible;
use crate::network::peers::Peers;
use crate::network::{NetworkFactory, convert, relay};
use crate::reads::leader_rounds::{FollowerReadRounds, FollowerVote};
use crate::reads::leader_state::LeaderError;
use crate::runtime::{timeout, wait_until_stopping};
use crate::snapshot::SnapshotData;
use crate::snapshot::incoming::{SENDER_SILENCE_TIMEOUT, next_chunk_part};
use crate::trace;
use crate::type_config::{Snapshot, SnapshotMeta, StoredMembership, TypeConfig};

/// The service on the peer port.
#[derive(Clone)]
pub struct PeerService {
    inner: Arc<Inner>,
}

struct Inner {
    peers: Arc<Peers>,
    raft: Raft,
    log: LogStore,
    rounds: FollowerReadRounds,
    pulse: Arc<LeaderLiveness>,
    /// True once this node is stopping.
    stopping: watch::Receiver<bool>,
    fatal: FatalSink,
}

impl PeerService {
    pub(crate) fn new(parts: GroupParts, rounds: FollowerReadRounds, pulse: Arc<LeaderLiveness>) -> Self {
        PeerService {
            inner: Arc::new(Inner {
                fatal: parts.peers.fatal.clone(),
                peers: parts.peers,
                raft: parts.raft,
                log: parts.log,
                rounds,
                pulse,
                stopping: parts.stopping,
            }),
        }
    }

    /// Rejects messages that are not from a node of this cluster, or are meant for another node or
    /// shard.
    fn check_header(&self, header: Option<wire::PeerHeader>, what: &'static str) -> Result<(), Status> {
        let config = &self.inner.peers.config;
        check_not_failed(&self.inner.fatal)?;
        let header = header.ok_or_else(|| Status::invalid_argument("the header is missing"))?;
        if header.cluster_id[..] != config.cluster_id.0.as_bytes()[..] {
            reached!("peer.stranger-refused");
            return Err(Status::failed_precondition(format!(
                "node {} belongs to cluster {}, not to the caller's cluster; check the addresses",
                config.node_id, config.cluster_id
            )));
        }
        self.check_bootstrap(&header)?;
        if header.to_node != config.node_id {
            return Err(Status::failed_precondition(format!(
                "this address belongs to node {}, not to node {}; check the addresses",
                config.node_id, header.to_node
            )));
        }
        if header.from_node == config.node_id {
            return Err(Status::failed_precondition(format!(
                "two nodes use the id {}; give each node an id of its own",
                config.node_id
            )));
        }
        if header.shard != config.shard.0 {
            return Err(Status::failed_precondition(format!(
                "this node does not serve shard {}",
                header.shard
            )));
        }
        self.check_directory_ids(&header)?;
        self.check_epoch(&header)?;
        self.check_not_rolled_back(&header)?;
        if !header.trace_parent.is_empty() {
            tracing::debug!(
                node = config.node_id,
                from = header.from_node,
                trace_id = trace::trace_id_of(&header.trace_parent),
                "{what}"
            );
        }
        Ok(())
    }

    /// Rejects nodes of a separately bootstrapped cluster with the same ID. This must run before
    /// the checks that can stop this node, because the directory IDs and log positions in such a
    /// message describe the other cluster.
    fn check_bootstrap(&self, header: &wire::PeerHeader) -> Result<(), Status> {
        let (node, directories) = (Some(header.from_node), &self.inner.peers.directories);
        let own = directories
            .bootstrap_id()
            .filter(|_| self.inner.log.has_joined_cluster());
        let Some(other) = BootstrapId::from_founders(&header.founders).filter(|other| Some(*other) != own)
        else {
            return Ok(());
        };
        // Record the other cluster only if the sender has applied an entry. Otherwise its bootstrap
        // may have been abandoned.
        if header.applied_next > 0 {
            directories
                .other_clusters
                .note_contact(own, node, other, &self.inner.fatal);
        }
        match own {
            Some(own) => Err(Status::failed_precondition(
                ClusterIdConflict { own, node, other }.to_string(),
            )),
            None => Ok(()),
        }
    }

    /// Rejects nodes that have lost their data directory, and detects that this node has lost its
    /// own.
    fn check_directory_ids(&self, header: &wire::PeerHeader) -> Result<(), Status> {
        let Inner { peers, fatal, .. } = &*self.inner;
        let Peers {
            config, directories, ..
        } = &**peers;
        let wiped = |node: NodeId| {
            format!(
                "node {node} has a different data directory than before, so its votes and acknowledged data are \
                 missing. Check its volume and node.data_dir. If the data is lost, start the machine with a new node id \
                 and another, empty directory, and replace node {node} with it: `holdfast cluster replace`"
            )
        };
        if !header.to_directory.is_empty() && header.to_directory[..] != directories.own {
            reached!("peer.told-that-wiped");
            fatal.report(wiped(config.node_id));
            return Err(Status::failed_precondition(wiped(config.node_id)));
        }
        // This node has no data: it is new, or it has lost its data directory and its votes. Reject
        // a sender that does not name this node's directory ID, which every legitimate sender knows
        // for a new node.
        if header.to_directory.is_empty() && self.inner.log.is_empty() {
            reached!("peer.unknown-without-data");
            return Err(Status::failed_precondition(format!(
                "node {} has no data, and node {} does not know its data directory",
                config.node_id, header.from_node
            )));
        }
        let from = Directory::try_from(&header.from_directory[..])
            .map_err(|_| Status::invalid_argument("the sender's directory is missing"))?;
        // Learn the initial members' directories before checking the sender's directory. Otherwise
        // it might be compared with one left over from a bootstrap that never completed.
        match directories.learn_founders(&header.founders, self.inner.log.has_joined_cluster()) {
            Ok(()) => {}
            Err(error @ FounderListError::Unreadable) => {
                return Err(Status::invalid_argument(error.to_string()));
            }
            Err(FounderListError::Engine(error)) => {
                fatal.report(format!(
                    "storing the initial members' directory IDs failed: {error}"
                ));
                return Err(Status::unavailable(error.to_string()));
            }
        }
        match directories.check_peer(header.from_node, from) {
            Ok(Ok(())) => Ok(()),
            Ok(Err(DirectoryMismatch)) => {
                reached!("peer.wiped-refused");
                Err(Status::failed_precondition(wiped(header.from_node)))
            }
            Err(error) => {
                fatal.report(format!("storing a peer's directory failed: {error}"));
                Err(Status::unavailable(error.to_string()))
            }
        }
    }

    /// Rejects senders whose shard has a different history.
    ///
    /// Only a log entry can change the epoch. So a different epoch in a message is usually valid:
    /// one side has applied the change and the other has not yet, and a lagging follower must
    /// accept the entries that contain the change. It is certainly invalid if the side that has
    /// applied less is in the later epoch, or if both have applied the same index and are in
    /// different epochs. Then the same log had two results, or there are two logs.
    fn check_epoch(&self, header: &wire::PeerHeader) -> Result<(), Status> {
        let (state, next) = self.inner.peers.applied.state_and_next_index();
        if epochs_contradict((header.applied_next, header.shard_epoch), (next, state.epoch.0)) {
            return Err(Status::failed_precondition(format!(
                "node {} is in epoch {} of shard {} before log index {}, but this node {} is in epoch {} before {}: \
                 their logs are not the same",
                header.from_node,
                header.shard_epoch,
                header.shard,
                header.applied_next,
                header.to_node,
                state.epoch.0,
                next
            )));
        }
        Ok(())
    }

    /// Calls Raft, unless the node has failed or fails meanwhile.
    async fn call_raft<T, E: std::fmt::Display>(
        &self,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<T, Status> {
        match self.inner.fatal.unless_failed(work).await {
            Some(answer) => answer.map_err(raft_stopped_status),
            None => Err(node_failed_status(self.inner.fatal.reason())),
        }
    }

    fn refuse_if_own_state_disputed(&self) -> Result<(), Status> {
        if self.inner.peers.applied.suspicion.is_disputed() {
            return Err(Status::unavailable(suspicion::SUSPECT_MESSAGE));
        }
        Ok(())
    }

    /// Returns the reply, unless the node has failed meanwhile.
    fn respond_unless_failed<T>(&self, reply: T) -> Result<Response<T>, Status> {
        check_not_failed(&self.inner.fatal)?;
        Ok(Response::new(reply))
    }

    /// Detects that this node's directory was restored from an older copy. This must run before
    /// Raft sees the message. Otherwise Raft would report a shorter log than it has already
    /// acknowledged, which the leader treats as a bug in openraft; debug builds panic.
    fn check_not_rolled_back(&self, header: &wire::PeerHeader) -> Result<(), Status> {
        let Inner {
            peers, log, fatal, ..
        } = &*self.inner;
        let (highest, term) = (log.highest_index(), log.voted_term());
        // After a snapshot was installed, the log may end before the applied index.
        let last = highest.max(peers.applied.next_index().checked_sub(1));
        if let Some(index) = missing_acknowledged_index(header, last, term) {
            let why = rollback_message(peers.config.node_id, last, index);
            peers.rollback_guard.mark_damaged(&why);
            fatal.report(&*why);
            return Err(Status::failed_precondition(why));
        }
        peers.rollback_guard.merge_positions_from(header);
        Ok(())
    }

    /// Checks a request for a vote. Rejects a candidate whose directory was restored from an older
    /// copy. Otherwise nodes that hold no more of the log than it does could elect it. Also rejects
    /// a candidate whose state is in dispute, because it may not have noticed that yet.
    fn checked_vote_request(
        &self,
        mut request: wire::VoteRequest,
        what: &'static str,
    ) -> Result<VoteRequest<TypeConfig>, Status> {
        let candidate = request.header.as_ref().map(|header| header.from_node);
        self.check_header(request.header.take(), what)?;
        let disputes = self.inner.peers.applied.suspicion.disputes();
        if candidate.is_some_and(|id| disputes.contains_key(&id)) && !planted!("suspect-stands-for-election")
        {
            return Err(Status::unavailable(suspicion::SUSPECT_MESSAGE));
        }
        let last = request.last_log_id.map(|id| id.index);
        let held =
            candidate.and_then(|id| Some((id, self.inner.peers.rollback_guard.last_index_stored_by(id)?)));
        match held {
            Some((id, held)) if last < Some(held) => Err(Status::failed_precondition(format!(
                "the vote request of node {id} lacks its acknowledged entry {held}. Either the request was \
                 delayed, which is harmless, or the node's directory is an older copy, and the node will stop"
            ))),
            _ => convert::vote_request_from_wire(request, self.inner.log.vote()),
        }
    }

    /// Returns the log index that a follower must apply before it serves its waiting reads. The
    /// index covers every write that was acknowledged before those reads began.
    async fn answer_read_index(
        &self,
        request: wire::ReadIndexRequest,
    ) -> Result<wire::ReadIndexReply, Status> {
        use wire::read_index_reply::Result as Kind;
        let wire::ReadIndexRequest { header, voted_term } = request;
        let (node, deadline_ms) = header
            .as_ref()
            .map_or((0, 0), |header| (header.from_node, header.deadline_ms));
        self.check_header(header, "read_index")?;
        self.refuse_if_own_state_disputed()?;
        let vouched = FollowerVote {
            node,
            term: voted_term,
        };
        let ttl = Duration::from_millis(u64::from(deadline_ms));
        let result = match timeout(ttl, self.inner.rounds.join_with_vote(vouched)).await {
            Ok(Ok(id)) => {
                self.inner
                    .peers
                    .commit_notices
                    .disable_delay_until_committed(id.index);
                Kind::ReadLogId(convert::log_id_to_wire(&id))
            }
            Ok(Err(LeaderError::NotLeader(leader))) => Kind::NotLeader(wire::NotLeader {
                leader: leader.unwrap_or_default(),
            }),
            Ok(Err(LeaderError::Failed(why))) => return Err(Status::unavailable(why)),
            Err(_) => {
                reached!("peer.read-index-late");
                return Err(Status::deadline_exceeded(
                    "no quorum confirmed the leader in time",
                ));
            }
        };
        check_not_failed(&self.inner.fatal)?;
        Ok(wire::ReadIndexReply { result: Some(result) })
    }

    /// Receives and stages a snapshot.
    async fn receive_snapshot(
        &self,
        chunks: Streaming<wire::SnapshotChunk>,
    ) -> Result<(wire::SnapshotStart, SnapshotData), Status> {
        let mut chunks = chunks.map(|chunk| chunk?.decompress());
        let Some(wire::snapshot_chunk::Part::Start(mut start)) = next_chunk_part(&mut chunks).await? else {
            return Err(Status::invalid_argument(
                "a snapshot must begin with its start message",
            ));
        };
        self.check_header(start.header.take(), "install_snapshot")?;
        let rows = self.inner.peers.applied.incoming.receive(&start, chunks).await?;
        Ok((start, rows))
    }

    /// The last row of an offered snapshot that this node already has, so that the transfer can
    /// resume.
    async fn answer_snapshot_offer(
        &self,
        offer: wire::SnapshotOffer,
    ) -> Result<Option<wire::RowPlace>, Status> {
        let peers = &self.inner.peers;
        // Reject a deposed leader's snapshot: accepting it would delete the rows already received
        // from the new leader.
        if offer.term < self.inner.log.voted_term() {
            return Err(Status::aborted("the offer is from an earlier term"));
        }
        peers
            .applied
            .incoming
            .accept_offer(offer)
            .await
            .inspect_err(|status| {
                let own = peers.config.node_id;
                if status.code() == Code::ResourceExhausted
                    && peers.refusal_log_throttle.should_log(own, Instant::now())
                {
                    tracing::warn!("this node cannot receive a snapshot: {}", status.message());
                }
            })
    }
}

/// Whether two replicas' epochs prove that their logs differ. Each replica is given as its next
/// index to apply and its epoch.
fn epochs_contradict(one: (u64, u64), other: (u64, u64)) -> bool {
    let (less, more) = (one.min(other), one.max(other));
    less.1 > more.1 || (less.0 == more.0 && less.1 != more.1)
}

/// Returns an error if the node has failed. A failed node must tell its peers nothing, not even
/// what was true before the failure.
fn check_not_failed(fatal: &FatalSink) -> Result<(), Status> {
    match fatal.reason() {
        Some(reason) => Err(node_failed_status(Some(reason))),
        None => Ok(()),
    }
}

fn node_failed_status(reason: Option<String>) -> Status {
    reached!("peer.silent-after-failure");
    Status::unavailable(format!("this node has failed: {}", reason.unwrap_or_default()))
}

async fn first_message<T>(requests: &mut Streaming<T>) -> Result<T, Status> {
    let first = requests.message().await?;
    first.ok_or_else(|| Status::invalid_argument("the stream ended before it began"))
}

fn dry_run_status(error: LocalDryRunError) -> Status {
    match error {
        LocalDryRunError::TooLong => Status::resource_exhausted(error.to_string()),
        LocalDryRunError::Failed(why) => Status::aborted(why),
    }
}

fn raft_stopped_status(error: impl std::fmt::Display) -> Status {
    Status::unavailable(format!("Raft has stopped on this node: {error}"))
}

#[tonic::async_trait]
impl peer_service_server::PeerService for PeerService {
    type StreamAppendStream = BoxStream<'static, Result<wire::AppendReply, Status>>;

    async fn stream_append(
        &self,
        request: Request<Streaming<wire::AppendRequest>>,
    ) -> Result<Response<Self::StreamAppendStream>, Status> {
        let mut requests = request.into_inner();
        let mut first = first_message(&mut requests).await?;
        self.check_header(first.header.take(), "stream_append")?;
        let first = convert::append_from_wire(first)?;
        let node = self.inner.peers.config.node_id;
        trace::log_received_entries(node, &first.entries);
        // A request that does not decode ends the stream. Raft answers all requests before it, and
        // none after it.
        let rest = requests.scan((), move |(), request| {
            let request = request.and_then(convert::append_from_wire);
            futures::future::ready(match request {
                Ok(request) => {
                    trace::log_received_entries(node, &request.entries);
                    Some(request)
                }
                Err(status) => {
                    tracing::warn!(%status, "a replication stream failed");
                    None
                }
            })
        });
        let requests = futures::stream::once(async { first }).chain(rest);
        let mut replies = self
            .inner
            .raft
            .stream_append(requests)
            .map(|result| {
                result
                    .map(convert::append_reply_to_wire)
                    .map_err(raft_stopped_status)
            })
            .boxed();
        // Raft may have produced a reply before the node failed. The reply must not be sent after
        // the failure.
        let fatal = self.inner.fatal.clone();
        let replies = futures::stream::poll_fn(move |context| match check_not_failed(&fatal) {
            Ok(()) => replies.poll_next_unpin(context),
            Err(failed) => Poll::Ready(Some(Err(failed))),
        });
        Ok(Response::new(replies.boxed()))
    }

    async fn append(
        &self,
        request: Request<wire::AppendRequest>,
    ) -> Result<Response<wire::AppendReply>, Status> {
        let mut request = request.into_inner();
        self.check_header(request.header.take(), "append")?;
        self.inner.pulse.note_heartbeat();
        let request = convert::append_from_wire(request)?;
        let reply = self.call_raft(self.inner.raft.append_entries(request)).await?;
        self.respond_unless_failed(convert::append_reply_to_wire(reply))
    }

    type ConfirmLeaderStream = BoxStream<'static, Result<wire::ConfirmLeaderReply, Status>>;

    async fn confirm_leader(
        &self,
        request: Request<Streaming<wire::ConfirmLeaderRequest>>,
    ) -> Result<Response<Self::ConfirmLeaderStream>, Status> {
        let mut requests = request.into_inner();
        let mut first = first_message(&mut requests).await?;
        self.check_header(first.header.take(), "confirm_leader")?;
        let Inner {
            log, fatal, stopping, ..
        } = &*self.inner;
        let (log, fatal, stopping) = (log.clone(), fatal.clone(), stopping.clone());
        let replies = futures::stream::once(async { Ok(first) })
            .chain(requests)
            .map(move |request| {
                check_not_failed(&fatal)?;
                Ok(wire::ConfirmLeaderReply {
                    round: request?.round,
                    voted_term: log.voted_term(),
                })
            });
        // The stream must end when this node stops, because a stopping node waits for all streams
        // that it serves, and the leader keeps this one open.
        Ok(Response::new(
            replies.take_until(wait_until_stopping(stopping)).boxed(),
        ))
    }

    async fn vote(&self, request: Request<wire::VoteRequest>) -> Result<Response<wire::VoteReply>, Status> {
        let request = self.checked_vote_request(request.into_inner(), "vote")?;
        let reply = self.call_raft(self.inner.raft.vote(request)).await?;
        self.respond_unless_failed(convert::vote_reply_to_wire(&reply))
    }

    async fn pre_vote(
        &self,
        request: Request<wire::VoteRequest>,
    ) -> Result<Response<wire::VoteReply>, Status> {
        let leader_is_gone = request.get_ref().leader_is_gone;
        let request = self.checked_vote_request(request.into_inner(), "pre_vote")?;
        if leader_is_gone {
            let Inner { log, pulse, .. } = &*self.inner;
            let term = request.vote.leader_id.term.saturating_sub(1);
            let is_fit = request.last_log_id >= log.last_log_id() && term == log.voted_term();
            return self.respond_unless_failed(wire::VoteReply {
                granted: is_fit && pulse.agrees_leader_gone(term),
                ..Default::default()
            });
        }
        let reply = self.call_raft(self.inner.raft.pre_vote(request)).await?;
        self.respond_unless_failed(convert::vote_reply_to_wire(&reply))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<wire::SnapshotChunk>>,
    ) -> Result<Response<wire::SnapshotReply>, Status> {
        let received = self.receive_snapshot(request.into_inner()).await;
        let (start, snapshot) = received.inspect_err(|_| reached!("snapshot.not-received"))?;
        let vote = convert::vote_from_wire(start.vote)?;
        let last_membership = codec::decode::<StoredMembership>(&start.membership)
            .map_err(|error| Status::data_loss(error.to_string()))?;
        let meta = SnapshotMeta {
            last_log_id: start.last_log_id.map(convert::log_id_from_wire),
            last_membership,
        };
        let snapshot = Snapshot { meta, snapshot };
        let installed = self.inner.raft.install_full_snapshot(vote, snapshot);
        let reply = self.call_raft(installed).await?;
        self.respond_unless_failed(wire::SnapshotReply {
            vote: Some(convert::vote_to_wire(&reply.vote)),
        })
    }

    async fn snapshot_progress(
        &self,
        request: Request<wire::SnapshotProgressRequest>,
    ) -> Result<Response<wire::SnapshotProgressReply>, Status> {
        let wire::SnapshotProgressRequest { header, offer } = request.into_inner();
        self.check_header(header, "snapshot_progress")?;
        let applied = &self.inner.peers.applied;
        // Read `busy` before the applied index. Then, if `busy` is `false`, the index covers every
        // snapshot that was received.
        let busy = applied.incoming.is_busy();
        let last_row = match offer.filter(|_| !busy) {
            Some(offer) => self.answer_snapshot_offer(offer).await?,
            None => None,
        };
        let (steps, received_bytes, installed_bytes) = applied.incoming.progress.steps_and_bytes();
        self.respond_unless_failed(wire::SnapshotProgressReply {
            applied_next: applied.next_index(),
            busy,
            steps,
            received_bytes,
            installed_bytes,
            last_row,
        })
    }

    type RelaySnapshotStream = BoxStream<'static, Result<wire::RelaySnapshotReply, Status>>;

    async fn relay_snapshot(
        &self,
        request: Request<wire::RelaySnapshotRequest>,
    ) -> Result<Response<Self::RelaySnapshotStream>, Status> {
        let mut request = request.into_inner();
        self.check_header(request.header.take(), "relay_snapshot")?;
        let factory = NetworkFactory {
            peers: self.inner.peers.clone(),
            log: self.inner.log.clone(),
        };
        let replies = relay::relay_snapshot_for_leader(factory, &self.inner.raft, request).await?;
        let fatal = self.inner.fatal.clone();
        let replies = replies.map(move |reply| check_not_failed(&fatal).and(reply));
        self.respond_unless_failed(
            replies
                .take_until(wait_until_stopping(self.inner.stopping.clone()))
                .boxed(),
        )
    }

    async fn transfer_leader(
        &self,
        request: Request<wire::TransferLeaderRequest>,
    ) -> Result<Response<wire::TransferLeaderReply>, Status> {
        use wire::transfer_leader_reply::Result as Kind;
        let mut request = request.into_inner();
        self.check_header(request.header.take(), "transfer_leader")?;
        if request.to_node == self.inner.peers.config.node_id {
            self.refuse_if_own_state_disputed()?;
        }
        let request = TransferLeaderRequest::new(
            convert::vote_from_wire(request.from_leader)?,
            request.to_node,
            request.last_log_id.map(convert::log_id_from_wire),
        );
        let result = match self
            .call_raft(self.inner.raft.handle_transfer_leader(request))
            .await?
        {
            Ok(()) => Kind::Accepted(wire::TransferAccepted {}),
            Err(TransferLeaderError::VoteChanged { actual, .. }) => {
                reached!("leadership.offer-outdated");
                Kind::VoteChanged(convert::vote_to_wire(&actual))
            }
            Err(TransferLeaderError::LogNotFlushed { actual, .. }) => {
                reached!("leadership.offered-before-log");
                Kind::LogNotFlushed(wire::Matched {
                    log_id: actual.as_ref().map(convert::log_id_to_wire),
                })
            }
        };
        self.respond_unless_failed(wire::TransferLeaderReply { result: Some(result) })
    }

    async fn rehearse(
        &self,
        request: Request<Streaming<wire::RehearseRequest>>,
    ) -> Result<Response<wire::RehearseReply>, Status> {
        let mut requests = request.into_inner();
        let mut first = first_message(&mut requests).await?;
        self.check_header(first.header.take(), "rehearse")?;
        let peers = &self.inner.peers;
        let view = peers.applied.view_at();
        let (view, applied) = view.map_err(|error| Status::unavailable(error.to_string()))?;
        let mut rehearsal = DryRun::begin(&*view, applied, peers.config.shard).map_err(dry_run_status)?;
        let mut next = Some(first);
        while let Some(request) = next {
            for stored in &request.entries {
                let entry = entry::decode(stored).map_err(|error| Status::data_loss(error.to_string()))?;
                rehearsal.execute(&entry).map_err(dry_run_status)?;
            }
            tokio::task::yield_now().await;
            let message = timeout(SENDER_SILENCE_TIMEOUT, requests.message()).await;
            next = message.map_err(|_| Status::deadline_exceeded("the sender stopped sending entries"))??;
        }
        reached!("peer.rehearsed");
        peers.applied.store_dry_run_digests(rehearsal.digest_sample());
        let reached = rehearsal.digest();
        self.respond_unless_failed(wire::RehearseReply {
            index: reached.index,
            digest: reached.digest.to_vec().into(),
        })
    }

    type ReadIndexStream = BoxStream<'static, Result<wire::ReadIndexReply, Status>>;

    async fn read_index(
        &self,
        request: Request<Streaming<wire::ReadIndexRequest>>,
    ) -> Result<Response<Self::ReadIndexStream>, Status> {
        let service = self.clone();
        let replies = request.into_inner().then(move |request| {
            let service = service.clone();
            async move { service.answer_read_index(request?).await }
        });
        let stopping = wait_until_stopping(self.inner.stopping.clone());
        Ok(Response::new(replies.take_until(stopping).boxed()))
    }
}

#[cfg(test)]
mod tests {
    use super::epochs_contradict;

    #[test]
    fn replicas_of_one_log_may_lag_but_not_contradict() {
        assert!(!epochs_contradict((10, 1), (20, 2)), "a laggard");
        assert!(!epochs_contradict((20, 2), (10, 1)), "the other way round");
        assert!(!epochs_contradict((10, 2), (10, 2)));
        assert!(!epochs_contradict((0, 1), (10, 1)));
        assert!(epochs_contradict((10, 2), (20, 1)));
        assert!(epochs_contradict((20, 1), (10, 2)));
        assert!(epochs_contradict((10, 1), (10, 2)));
    }
}
