//! Sends Raft's messages to a member.
//!
//! Replication uses one bidirectional stream. Requests are sent as the log grows, and answers
//! arrive in order. The stream has no deadline, but it ends if a request stays unanswered for too
//! long ([`stream_timeout`]). Snapshots have their own limits ([`snapshots`]). Everything else is a
//! call with a deadline, so that an unresponsive peer never blocks this node.
//!
//! `peers` has the connections, and what the senders of messages share. Messages from other members
//! arrive in `group::peer_service`.

pub(crate) mod backoff_reset;
pub(crate) mod commit_notices;
pub(crate) mod compression;
pub(crate) mod confirmed;
pub(crate) mod convert;
mod election_backoff;
pub(crate) mod heartbeat_pause;
mod heartbeats;
mod held_entries;
pub(crate) mod peers;
pub(crate) mod relay;
pub(crate) mod request_stream;
mod snapshots;
mod stand_in_replies;
pub(crate) mod stand_ins;
mod stream_timeout;

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use holdfast_markers::reached;
use holdfast_types::NodeId;
use holdfast_wire::internal as wire;
use openraft::OptionalSend;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{RPCOption, RPCTypes, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use parking_lot::Mutex;
use prost::Message;
use tokio::time::Instant;
use tonic::{Code, Response, Status, Streaming};

use crate::config::PeerAddresses;
use crate::log::store::LogStore;
use crate::network::compression::Compressible;
use crate::network::heartbeats::Heartbeats;
use crate::network::peers::{ChannelKind, Peers};
use crate::network::stream_timeout::{PendingRequests, TimeoutMultiplier};
use crate::runtime::timeout;
use crate::snapshot::SnapshotData;
use crate::trace;
use crate::type_config::{AppendResult, LogId, Snapshot, TypeConfig, Vote};

type RpcError = RPCError<TypeConfig>;

/// Creates a [`Network`] connection for each member that openraft talks to.
pub(crate) struct NetworkFactory {
    pub(crate) peers: Arc<Peers>,
    pub(crate) log: LogStore,
}

/// The connection to one member, for one purpose.
#[derive(Clone)]
pub(crate) struct Network {
    peers: Arc<Peers>,
    log: LogStore,
    target: NodeId,
    /// The member's addresses when this connection was created.
    addresses: PeerAddresses,
    purpose: ChannelKind,
    heartbeats: Heartbeats,
    slowness: TimeoutMultiplier,
    has_replicated: bool,
}

impl NetworkFactory {
    fn network(&self, target: NodeId, node: &PeerAddresses, purpose: ChannelKind) -> Network {
        Network {
            peers: self.peers.clone(),
            log: self.log.clone(),
            target,
            addresses: node.clone(),
            purpose,
            heartbeats: Heartbeats::default(),
            slowness: TimeoutMultiplier::default(),
            has_replicated: false,
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for NetworkFactory {
    type Network = Network;

    async fn new_client(&mut self, target: u64, node: &PeerAddresses) -> Network {
        self.network(target, node, ChannelKind::Common)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &PeerAddresses) -> Network {
        self.network(target, node, ChannelKind::Heartbeat)
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &PeerAddresses) -> Network {
        self.network(target, node, ChannelKind::Snapshot)
    }
}

impl Network {
    fn header(&self, deadline: Duration) -> wire::PeerHeader {
        self.peers.header(self.target, self.addresses.directory, deadline)
    }

    /// The member's present address. It may change while this connection is in use.
    fn address(&self) -> String {
        let present = self.peers.address_of(self.target);
        present.unwrap_or_else(|| self.addresses.peer.clone())
    }

    fn client(
        &self,
    ) -> Result<wire::peer_service_client::PeerServiceClient<tonic::transport::Channel>, RpcError> {
        self.peers
            .client(&self.address(), self.purpose)
            .map_err(|status| self.rpc_error_from_status(&status))
    }

    /// Waits for an answer until the timeout.
    async fn call<T>(
        &self,
        action: RPCTypes,
        ttl: Duration,
        answer: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, RpcError> {
        match timeout(ttl, answer).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(self.rpc_error_from_status(&status)),
            Err(_) => Err(self.timeout_error(action, ttl)),
        }
    }

    fn timeout_error(&self, action: RPCTypes, ttl: Duration) -> RpcError {
        RPCError::Timeout(Timeout {
            action,
            id: self.peers.config.node_id,
            target: self.target,
            timeout: ttl,
        })
    }

    fn rpc_error_from_status(&self, status: &Status) -> RpcError {
        let message = format!("node {} at {}: {status}", self.target, self.address());
        match status.code() {
            Code::FailedPrecondition | Code::PermissionDenied | Code::Unauthenticated => {
                reached!("network.refused-by-peer");
                // A rejection is not transient, so it is logged at once. Raft soon sends the next
                // message, so later rejections are logged only once a minute.
                if self
                    .peers
                    .refusal_log_throttle
                    .should_log(self.target, Instant::now())
                {
                    tracing::warn!(why = message, "a peer rejects this node");
                }
                RPCError::Unreachable(Unreachable::from_string(message))
            }
            Code::Unavailable | Code::Unimplemented | Code::InvalidArgument => {
                RPCError::Unreachable(Unreachable::from_string(message))
            }
            _ => RPCError::Network(NetworkError::from_string(message)),
        }
    }

    /// Records that the member's log is durable and equal to this node's up to `matched`. openraft
    /// gets the member's answer only afterwards. So the rollback guard knows of every entry that
    /// openraft counts for a quorum.
    fn note_matched(&self, term: u64, matched: Option<&LogId>) {
        if let Some(matched) = matched {
            self.peers
                .rollback_guard
                .note_matched(term, self.target, matched.index);
        }
    }

    /// The timeout of a small Raft request, such as an append, a heartbeat or a vote. It is longer
    /// than `rpc_timeout_ms`, because the answer waits for the peer's disk and CPU.
    fn stream_timeout(&self) -> Duration {
        Duration::from_millis(
            self.peers
                .config
                .election_timeout_ms_max
                .max(self.peers.config.rpc_timeout_ms),
        ) * 2
    }

    fn call_timeout(&self) -> Duration {
        match self.peers.is_remote(self.target) {
            true => self.stream_timeout(),
            false => Duration::from_millis(self.peers.config.rpc_timeout_ms),
        }
    }

    /// Sends one request outside the stream.
    async fn append_with_timeout(
        &self,
        rpc: AppendEntriesRequest<TypeConfig>,
        ttl: Duration,
    ) -> AppendResult {
        let term = rpc.vote.leader_id.term;
        note_commit_index(&self.peers, &rpc);
        let request = convert::append_to_wire(rpc, Some(self.header(ttl)));
        let mut client = self.client()?;
        let reply = self
            .call(RPCTypes::AppendEntries, ttl, client.append(request))
            .await?;
        self.peers.backoff_reset.note_answer(self.target);
        let result =
            convert::append_reply_from_wire(reply).map_err(|status| self.rpc_error_from_status(&status))?;
        if let Ok(matched) = &result {
            self.note_matched(term, matched.as_ref());
        }
        Ok(result)
    }

    /// Opens a replication stream. The member accepts it once it has the whole first request.
    async fn open_stream(
        &self,
        requests: impl Stream<Item = wire::AppendRequest> + Send + 'static,
        unanswered: &Mutex<PendingRequests>,
    ) -> Result<Streaming<wire::AppendReply>, RpcError> {
        let client = self.peers.client(&self.address(), ChannelKind::Replication);
        let mut client = client.map_err(|status| self.rpc_error_from_status(&status))?;
        let mut call = Box::pin(client.stream_append(requests));
        loop {
            if let Ok(answers) = timeout(self.stream_timeout(), &mut call).await {
                return answers
                    .map(Response::into_inner)
                    .map_err(|status| self.rpc_error_from_status(&status));
            }
            self.check_timeout(unanswered)?;
        }
    }

    /// Fails if a replication stream has waited too long for an answer. The next stream then gets a
    /// new connection, because this one is dead or has a backlog.
    fn check_timeout(&self, unanswered: &Mutex<PendingRequests>) -> Result<(), RpcError> {
        let Some(limit) = unanswered.lock().exceeded_timeout() else {
            return Ok(());
        };
        reached!("network.replication-unanswered");
        self.peers.disconnect(&self.address(), ChannelKind::Replication);
        Err(self.timeout_error(RPCTypes::AppendEntries, limit))
    }

    async fn replicate<S>(&self, mut input: S) -> Result<BoxStream<'static, AppendResult>, RpcError>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        let Some(mut first) = input.next().await else {
            return Ok(futures::stream::empty().boxed());
        };
        if let Some(answer) = Box::pin(self.skip_stored_entries(&mut first)).await? {
            return Ok(futures::stream::iter([Ok(answer)]).boxed());
        }
        let term = first.vote.leader_id.term;
        let trace_parent = trace::entries_trace_parent(&first.entries);
        let input = self.peers.commit_notices.coalesce(&first, input);
        let input = futures::stream::iter([first]).chain(input);
        if let Some(stand_in) = self.peers.stand_ins.for_node(self.target) {
            return Ok(stand_in_replies::lost_member_replies(self.peers.clone(), stand_in, input).boxed());
        }
        let unanswered = PendingRequests::new(self.stream_timeout(), self.slowness.clone());
        let unanswered = Arc::new(Mutex::new(unanswered));
        let sent = unanswered.clone();
        let mut header = self.header(Duration::ZERO);
        header.trace_parent = trace_parent;
        let mut header = Some(header);
        let (peers, target) = (self.peers.clone(), self.target);
        let requests = input.map(move |request| {
            note_commit_index(&peers, &request);
            let request = convert::append_to_wire(request, header.take());
            let compresses = request.header.is_none() && peers.should_compress_for(target);
            let request = if compresses { request.compress() } else { request };
            sent.lock().note_sent(request.encoded_len());
            request
        });
        let answers = self.open_stream(requests, &unanswered).await?;
        let replies = ReplicationReplies {
            network: self.clone(),
            term,
            answers,
            unanswered,
        };
        let replies = futures::stream::unfold(Some(replies), |replies| async move { replies?.next().await });
        Ok(replies.boxed())
    }
}

impl RaftNetworkV2<TypeConfig> for Network {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> AppendResult {
        if self.peers.stand_ins.for_node(self.target).is_some() {
            return Ok(Ok(rpc.prev_log_id));
        }
        match self.purpose {
            ChannelKind::Heartbeat => self.heartbeat(rpc).await,
            _ => self.append_with_timeout(rpc, self.stream_timeout()).await,
        }
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, AppendResult>, RpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        if self.purpose == ChannelKind::Heartbeat {
            return stream_append_sequential(self, input, option);
        }
        if !std::mem::replace(&mut self.has_replicated, true) {
            // Reconnect, because a connection left from an earlier term may have died unnoticed.
            self.peers.disconnect(&self.address(), ChannelKind::Replication);
        }
        Box::pin(async move {
            let (peers, target) = (self.peers.clone(), self.target);
            match self.replicate(input).await {
                Ok(replies) => {
                    let noted = replies.inspect(move |reply| {
                        if reply.is_err() {
                            peers.backoff_reset.note_failure(target);
                        }
                    });
                    Ok(noted.boxed())
                }
                Err(error) => {
                    peers.backoff_reset.note_failure(target);
                    Err(error)
                }
            }
        })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let ttl = self.stream_timeout();
        let request = convert::vote_request_to_wire(&rpc, self.header(ttl));
        let mut client = self.client()?;
        let reply = self.call(RPCTypes::Vote, ttl, client.vote(request)).await?;
        convert::vote_reply_from_wire(reply).map_err(|status| self.rpc_error_from_status(&status))
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let ttl = self.stream_timeout();
        let request = convert::vote_request_to_wire(&rpc, self.header(ttl));
        let mut client = self.client()?;
        let check = || match self.peers.restraint.allows_pre_vote(rpc.vote.leader_id.term) {
            true => Ok(()),
            false => Err(self.timeout_error(RPCTypes::Vote, ttl)),
        };
        check()?;
        let reply = self.call(RPCTypes::Vote, ttl, client.pre_vote(request)).await?;
        check()?;
        convert::vote_reply_from_wire(reply).map_err(|status| self.rpc_error_from_status(&status))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        self.send_snapshot(vote, snapshot, cancel).await
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        use wire::transfer_leader_reply::Result as Kind;
        let ttl = self.stream_timeout();
        let mut header = self.header(ttl);
        header.trace_parent.clone_from(&self.peers.transferring.lock());
        let request = wire::TransferLeaderRequest {
            header: Some(header),
            from_leader: Some(convert::vote_to_wire(req.from_leader())),
            to_node: *req.to_node_id(),
            last_log_id: req.last_log_id().map(convert::log_id_to_wire),
        };
        let mut client = self.client()?;
        let reply = self
            .call(RPCTypes::TransferLeader, ttl, client.transfer_leader(request))
            .await?;
        Ok(match reply.result {
            Some(Kind::Accepted(_)) => Ok(()),
            Some(Kind::VoteChanged(vote)) => Err(TransferLeaderError::VoteChanged {
                expected: *req.from_leader(),
                actual: convert::vote_from_wire(Some(vote))
                    .map_err(|status| self.rpc_error_from_status(&status))?,
            }),
            Some(Kind::LogNotFlushed(actual)) => Err(TransferLeaderError::LogNotFlushed {
                expected: req.last_log_id().copied(),
                actual: actual.log_id.map(convert::log_id_from_wire),
            }),
            None => {
                return Err(self.rpc_error_from_status(&Status::internal(
                    "a peer sent an answer that this release does not know",
                )));
            }
        })
    }
}

/// Records this leader's commit index before `request` announces it to a member. The rollback guard
/// needs to know that a quorum holds these entries. Later reads on the leader must include them,
/// because the member may already serve them.
fn note_commit_index(peers: &Peers, request: &AppendEntriesRequest<TypeConfig>) {
    if let Some(committed) = request.leader_commit {
        peers.announced.fetch_max(committed.index, Ordering::SeqCst);
        peers
            .rollback_guard
            .note_committed(request.vote.leader_id.term, committed.index);
    }
}

/// The member's answers to a replication stream.
struct ReplicationReplies {
    network: Network,
    /// The leader's term.
    term: u64,
    answers: Streaming<wire::AppendReply>,
    unanswered: Arc<Mutex<PendingRequests>>,
}

impl ReplicationReplies {
    /// The member's next answer for openraft, and the stream itself unless that answer was its
    /// last.
    async fn next(mut self) -> Option<(AppendResult, Option<Self>)> {
        let ttl = self.network.stream_timeout();
        let answer = loop {
            if let Ok(answer) = timeout(ttl, self.answers.message()).await {
                break answer;
            }
            let is_idle = self.unanswered.lock().is_empty();
            if !is_idle && let Err(late) = self.network.check_timeout(&self.unanswered) {
                return Some((Err(late), None));
            }
        };
        self.unanswered.lock().note_answer();
        match answer.and_then(|answer| answer.map(convert::append_reply_from_wire).transpose()) {
            Ok(Some(Ok(matched))) => {
                self.network.note_matched(self.term, matched.as_ref());
                Some((Ok(Ok(matched)), Some(self)))
            }
            Ok(Some(refused)) => {
                reached!("network.replication-refused");
                Some((Ok(refused), None))
            }
            Ok(None) => None,
            Err(status) => Some((Err(self.network.rpc_error_from_status(&status)), None)),
        }
    }
}
