//! Sends Raft's messages to a member.
//!
//! Replication uses one bidirectional stream. Requests are sent as the log grows, and answers
//! arrive in order. The stream has no deadline, but it ends if a request stays unanswered for too
//! long. A snapshot may take any time, as long as the member reports progress when the leader asks.
//! Everything else is a call with a deadline, so that an unresponsive peer never blocks this node.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use holdfast_markers::{crash_point, reached};
use holdfast_types::NodeId;
use holdfast_wire::internal as wire;
use holdfast_wire::internal::snapshot_chunk::Part;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{RPCOption, RPCTypes, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendError, TransferLeaderError,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, storage::Snapshot};
use tokio::time::Instant;
use tonic::{Code, Response, Status, Streaming};

use crate::PeerAddresses;
use crate::codec;
use crate::convert;
use crate::half_done;
use crate::log_store::LogStore;
use crate::peers::{Peers, Purpose};
use crate::runtime::{lock, timeout};
use crate::snapshot::{SnapshotData, Walk};
use crate::snapshot_stream::{Chunks, bytes_of};
use crate::trace;
use crate::type_config::{AppendResult, LeaderTerm, LogId, SnapshotMeta, TypeConfig, Vote};

type RpcError = RPCError<TypeConfig>;

/// How often the progress of a snapshot is checked.
const LOOK: Duration = Duration::from_secs(1);

/// Makes [`Network`]s.
pub(crate) struct NetworkFactory {
    pub(crate) peers: Arc<Peers>,
    pub(crate) log: LogStore,
}

/// The connection to one member, for one purpose.
#[derive(Clone)]
pub(crate) struct Network {
    peers: Arc<Peers>,
    log: LogStore,
    /// The term of this node's vote when this connection was created. On a leader this is the term
    /// in which it leads, because Raft stores the vote before it replicates anything.
    term: u64,
    target: NodeId,
    /// The member's addresses when this connection was created.
    addresses: PeerAddresses,
    purpose: Purpose,
}

impl NetworkFactory {
    fn network(&self, target: NodeId, node: &PeerAddresses, purpose: Purpose) -> Network {
        Network {
            peers: self.peers.clone(),
            log: self.log.clone(),
            term: self.log.voted_term(),
            target,
            addresses: node.clone(),
            purpose,
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for NetworkFactory {
    type Network = Network;

    async fn new_client(&mut self, target: u64, node: &PeerAddresses) -> Network {
        self.network(target, node, Purpose::Common)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &PeerAddresses) -> Network {
        self.network(target, node, Purpose::Heartbeat)
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &PeerAddresses) -> Network {
        self.network(target, node, Purpose::Snapshot)
    }
}

impl Network {
    fn header(&self, deadline: Duration) -> wire::PeerHeader {
        self.peers.header(self.target, self.addresses.directory, deadline)
    }

    /// The member's present address. openraft keeps a connection when only the addresses of the
    /// member change.
    fn address(&self) -> String {
        let present = self.peers.address_of(self.target);
        present.unwrap_or_else(|| self.addresses.peer.clone())
    }

    fn client(
        &self,
    ) -> Result<wire::peer_service_client::PeerServiceClient<tonic::transport::Channel>, RpcError> {
        self.peers
            .client(&self.address(), self.purpose)
            .map_err(|status| self.error(&status))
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
            Ok(Err(status)) => Err(self.error(&status)),
            Err(_) => Err(self.timed_out(action, ttl)),
        }
    }

    fn timed_out(&self, action: RPCTypes, ttl: Duration) -> RpcError {
        RPCError::Timeout(Timeout {
            action,
            id: self.peers.config.node_id,
            target: self.target,
            timeout: ttl,
        })
    }

    fn error(&self, status: &Status) -> RpcError {
        let message = format!("node {} at {}: {status}", self.target, self.address());
        match status.code() {
            Code::FailedPrecondition | Code::PermissionDenied | Code::Unauthenticated => {
                reached!("network.refused-by-peer");
                // A rejection does not pass by itself, so it is logged at once. Raft soon sends the
                // next message, so later rejections are logged only once a minute.
                if self.peers.told_of_refusals.due(self.target, Instant::now()) {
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

    /// Waits for the member's answer to a snapshot whose last log index is `last`. Gives up if the
    /// member accepts no chunk for too long, or later makes no progress installing the snapshot.
    /// `None` means that the answer was lost but the member has installed the snapshot.
    async fn while_it_moves<T>(
        &self,
        progress: &Mutex<SnapshotProgress>,
        last: u64,
        answer: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<Option<T>, RpcError> {
        let config = &self.peers.config;
        let mut answer = std::pin::pin!(answer);
        let mut broken = None;
        let mut install = Install::begin();
        loop {
            if broken.is_some() {
                tokio::time::sleep(LOOK).await;
            } else {
                match timeout(LOOK, &mut answer).await {
                    Ok(Ok(response)) => return Ok(Some(response.into_inner())),
                    Ok(Err(status)) => broken = Some(self.error(&status)),
                    Err(_) => {}
                }
            }
            let (at, ended) = {
                let progress = lock(progress);
                (progress.at, progress.ended)
            };
            if !ended {
                let silence = Duration::from_millis(config.snapshot_silence_ms_max);
                match broken {
                    Some(error) => return Err(error),
                    None if at.elapsed() >= silence => {
                        return Err(self.timed_out(RPCTypes::InstallSnapshot, silence));
                    }
                    None => continue,
                }
            }
            match self.ask_for_progress().await {
                Ok(reply) if reply.applied_next > last => {
                    reached!("snapshot.installed-without-a-word");
                    return Ok(None);
                }
                Ok(reply) => {
                    // The member is no longer installing the snapshot, and the error says why.
                    if let Some(error) = broken.take_if(|_| !reply.busy) {
                        return Err(error);
                    }
                    install.heard(&reply);
                    if reply.busy && reply.received_bytes > 0 {
                        let share = reply.installed_bytes as f64 / reply.received_bytes as f64;
                        self.peers.deliveries.installs(self.target, share);
                    }
                }
                Err(status) if status.code() == Code::FailedPrecondition => return Err(self.error(&status)),
                // The member may be restarting. It completes the installation when it starts, so
                // this keeps asking.
                Err(status) => {
                    tracing::debug!(node = self.target, %status, "a member does not report its snapshot progress")
                }
            }
            let limit = Duration::from_millis(if install.is_given_up {
                config.snapshot_silence_ms_max
            } else {
                config.snapshot_install_ms_max
            });
            if install.since.elapsed() >= limit {
                reached!("snapshot.install-rests");
                tracing::warn!(
                    node = self.target,
                    "a member has made no progress installing the snapshot for {limit:?}; sending it again"
                );
                return Err(self.timed_out(RPCTypes::InstallSnapshot, limit));
            }
        }
    }

    /// Asks the member for its progress with a snapshot.
    async fn ask_for_progress(&self) -> Result<wire::SnapshotProgressReply, Status> {
        let ttl = self.call_ttl();
        let request = wire::SnapshotProgressRequest {
            header: Some(self.header(ttl)),
        };
        // This uses another connection, because the snapshot's own is busy or broken.
        let mut client = self.peers.client(&self.address(), Purpose::Common)?;
        let reply = match timeout(ttl, client.snapshot_progress(request)).await {
            Ok(reply) => reply.map(Response::into_inner),
            Err(_) => Err(Status::deadline_exceeded("no answer before the deadline")),
        };
        let answers = match &reply {
            Ok(_) => true,
            // A member of an earlier release does not know this call, but it has answered.
            Err(status) => status.code() == Code::Unimplemented,
        };
        if answers {
            self.peers.deliveries.heard(self.target);
        }
        reply
    }

    /// Checks that the member can receive a snapshot now. openraft keeps trying to send a snapshot
    /// even to a member that is down.
    async fn check_receiver(&self) -> Result<(), RpcError> {
        match self.ask_for_progress().await {
            Ok(reply) if reply.busy => Err(self.error(&Status::unavailable(
                "the node is still installing an earlier snapshot",
            ))),
            Err(status) if status.code() != Code::Unimplemented => Err(self.error(&status)),
            _ => Ok(()),
        }
    }

    /// Records that the member's log is durable and equal to this node's up to `matched`. openraft
    /// gets the member's answer only afterwards. So the rollback guard knows of every entry that
    /// openraft counts for a quorum.
    fn note_matched(&self, term: u64, matched: Option<&LogId>) {
        if let Some(matched) = matched {
            self.peers
                .rollback_guard
                .matched(term, self.target, matched.index);
        }
    }

    /// How long one request of the replication stream may stay unanswered. This is longer than a
    /// call's timeout, because the answer waits for the peer's disk.
    fn stream_ttl(&self) -> Duration {
        Duration::from_millis(
            self.peers
                .config
                .election_timeout_ms_max
                .max(self.peers.config.rpc_timeout_ms),
        ) * 2
    }

    fn call_ttl(&self) -> Duration {
        Duration::from_millis(self.peers.config.rpc_timeout_ms)
    }

    async fn replicate<S>(&self, input: S) -> Result<BoxStream<'static, AppendResult>, RpcError>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        let (open, hold) = Open::new();
        let outdated = Arc::new(AtomicBool::new(false));
        let mut input = Requests {
            input,
            log: self.log.clone(),
            term: self.term,
            open,
            outdated: outdated.clone(),
        };
        // Wait for the first request before connecting. After a failure, openraft pauses by
        // delaying this request. If this node connected first, it would try a peer that refuses
        // connections again and again without a pause.
        let Some(first) = input.next().await else {
            if outdated.load(Ordering::Relaxed) {
                return Err(purged().into());
            }
            return Ok(futures::stream::empty().boxed());
        };
        let term = first.vote.leader_id.term;
        let trace_parent = trace::of_entries(&first.entries);
        let input = self.peers.commit_notices.delay(&first, input);
        let input = futures::stream::iter([first]).chain(input);
        if let Some(stand_in) = self.peers.stand_ins.of(self.target) {
            let replies = half_done::replies(self.peers.clone(), stand_in, input);
            let held = replies.inspect(move |_| {
                let _open = &hold;
            });
            return Ok(held.boxed());
        }
        let unanswered: Arc<Mutex<VecDeque<Instant>>> = Arc::default();
        let sent = unanswered.clone();
        let mut header = self.header(Duration::ZERO);
        header.trace_parent = trace_parent;
        let mut header = Some(header);
        let peers = self.peers.clone();
        let requests = input.map(move |request| {
            lock(&sent).push_back(Instant::now());
            this_leader_committed(&peers, &request);
            convert::append_to_wire(request, header.take())
        });
        let mut client = self.client()?;
        let call = client.stream_append(requests);
        let answers = self
            .call(RPCTypes::AppendEntries, self.stream_ttl(), call)
            .await?;
        let replies = Replies {
            _hold: hold,
            network: self.clone(),
            term,
            answers,
            unanswered,
            outdated,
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
    ) -> Result<AppendEntriesResponse<TypeConfig>, RpcError> {
        if self.peers.stand_ins.of(self.target).is_some() {
            return Ok(AppendEntriesResponse::PartialSuccess(rpc.prev_log_id));
        }
        let ttl = self.call_ttl();
        let term = rpc.vote.leader_id.term;
        this_leader_committed(&self.peers, &rpc);
        let request = convert::append_to_wire(rpc, Some(self.header(ttl)));
        let mut client = self.client()?;
        let reply = self
            .call(RPCTypes::AppendEntries, ttl, client.append(request))
            .await?;
        self.peers.backoff_reset.answered(self.target);
        let result = convert::append_reply_from_wire(reply).map_err(|status| self.error(&status))?;
        Ok(match result {
            Ok(matched) => {
                self.note_matched(term, matched.as_ref());
                AppendEntriesResponse::PartialSuccess(matched)
            }
            Err(StreamAppendError::Conflict(_)) => AppendEntriesResponse::Conflict,
            Err(StreamAppendError::HigherVote(vote)) => AppendEntriesResponse::HigherVote(vote),
        })
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, AppendResult>, RpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        if self.purpose == Purpose::Heartbeat {
            return stream_append_sequential(self, input, option);
        }
        Box::pin(async move {
            let (peers, target) = (self.peers.clone(), self.target);
            match self.replicate(input).await {
                Ok(replies) => {
                    let noted = replies.inspect(move |reply| {
                        if reply.is_err() {
                            peers.backoff_reset.failed(target);
                        }
                    });
                    Ok(noted.boxed())
                }
                Err(error) => {
                    peers.backoff_reset.failed(target);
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
        // The answer to a vote request waits for the peer's disk.
        let ttl = self.stream_ttl();
        let request = convert::vote_request_to_wire(&rpc, self.header(ttl));
        let mut client = self.client()?;
        let reply = self.call(RPCTypes::Vote, ttl, client.vote(request)).await?;
        convert::vote_reply_from_wire(reply).map_err(|status| self.error(&status))
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let ttl = self.call_ttl();
        let request = convert::vote_request_to_wire(&rpc, self.header(ttl));
        let mut client = self.client()?;
        let reply = self.call(RPCTypes::Vote, ttl, client.pre_vote(request)).await?;
        convert::vote_reply_from_wire(reply).map_err(|status| self.error(&status))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<LeaderTerm, u64, PeerAddresses, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let SnapshotData::Outgoing(view) = snapshot.snapshot else {
            return Err(NetworkError::from_string("an incoming snapshot cannot be forwarded").into());
        };
        let last = snapshot.meta.last_log_id.map_or(0, |id| id.index);
        let start = start_chunk(self.header(Duration::ZERO), &vote, &snapshot.meta);
        let progress = Arc::new(Mutex::new(SnapshotProgress {
            at: Instant::now(),
            ended: false,
            unreadable: None,
        }));
        let sizes = self.peers.applied.usage().families;
        let walk = Walk::new(view, self.peers.config.shard).with_sizes(sizes);
        let sending = SendingSnapshot {
            chunks: Chunks::new(start, walk),
            peers: self.peers.clone(),
            target: self.target,
            progress: progress.clone(),
        };
        let chunks = futures::stream::unfold(sending, SendingSnapshot::next);
        let mut client = self.client()?;
        let answer = async {
            self.check_receiver().await?;
            self.peers.deliveries.begins(self.target, last);
            Box::pin(self.while_it_moves(&progress, last, client.install_snapshot(chunks))).await
        };
        let reply = tokio::select! {
            biased;
            closed = cancel => {
                reached!("snapshot.send-cancelled");
                self.peers.deliveries.failed(self.target);
                return Err(closed.into());
            }
            reply = answer => reply,
        };
        match &reply {
            Ok(_) => {
                reached!("snapshot.sent");
                self.peers.deliveries.arrived(self.target);
            }
            Err(error) => {
                reached!("snapshot.send-failed");
                if self.peers.told_of_snapshots.due(self.target, Instant::now()) {
                    tracing::info!(node = self.target, %error, "sending a snapshot to a member failed");
                }
                self.peers.deliveries.failed(self.target);
            }
        }
        if let Some(why) = lock(&progress).unreadable.take() {
            return Err(NetworkError::from_string(format!("cannot read the snapshot: {why}")).into());
        }
        let vote = match reply? {
            Some(reply) => convert::vote_from_wire(reply.vote).map_err(|status| self.error(&status))?,
            // If the member had voted in a later term, it would not have accepted the snapshot from
            // this leader.
            None => vote,
        };
        Ok(SnapshotResponse::new(vote))
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        use wire::transfer_leader_reply::Result as Kind;
        let ttl = self.stream_ttl();
        let mut header = self.header(ttl);
        header.trace_parent.clone_from(&lock(&self.peers.transferring));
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
                actual: convert::vote_from_wire(Some(vote)).map_err(|status| self.error(&status))?,
            }),
            Some(Kind::LogNotFlushed(actual)) => Err(TransferLeaderError::LogNotFlushed {
                expected: req.last_log_id().copied(),
                actual: actual.log_id.map(convert::log_id_from_wire),
            }),
            None => {
                return Err(self.error(&Status::internal(
                    "a peer sent an answer that this release does not know",
                )));
            }
        })
    }
}

/// The progress of sending a snapshot.
struct SnapshotProgress {
    /// When the last chunk was sent.
    at: Instant,
    /// Whether the last chunk of the snapshot has been sent.
    ended: bool,
    /// Why the rows could not be read, if that failed.
    unreadable: Option<String>,
}

/// A snapshot on its way to a member.
struct SendingSnapshot {
    chunks: Chunks,
    peers: Arc<Peers>,
    target: NodeId,
    progress: Arc<Mutex<SnapshotProgress>>,
}

impl SendingSnapshot {
    /// The next message. If reading fails, the stream stops without its end message, so the
    /// receiver knows that the snapshot is incomplete.
    async fn next(mut self) -> Option<(wire::SnapshotChunk, Self)> {
        let part = match self.chunks.next_chunk() {
            Ok(part) => part?,
            Err(error) => {
                self.stop_node(error.to_string());
                return None;
            }
        };
        if !matches!(part, Part::Start(_)) {
            crash_point!("snapshot.sending").await;
        }
        let bytes = match &part {
            Part::Rows(rows) => bytes_of(rows),
            Part::Start(_) | Part::End(_) => 0,
        };
        let share = self.chunks.share();
        {
            let mut progress = lock(&self.progress);
            progress.at = Instant::now();
            progress.ended = matches!(part, Part::End(_));
        }
        self.peers.deliveries.sent(self.target, bytes, share);
        Some((wire::SnapshotChunk { part: Some(part) }, self))
    }

    /// Stops this node because its state cannot be read. If this node continued to lead, the member
    /// would never get a snapshot, because only the leader sends one.
    ///
    /// This is reported at once, because the peer's answer may take long, or the caller may no
    /// longer wait for it.
    fn stop_node(&self, why: String) {
        reached!("snapshot.not-readable");
        self.peers.fatal.report(format!(
            "the state cannot be read to send it to node {}: {why}",
            self.target
        ));
        lock(&self.progress).unreadable = Some(why);
    }
}

/// What a member has reported about installing a snapshot.
struct Install {
    steps: u64,
    /// When the member last made progress.
    since: Instant,
    /// Whether the member has stopped installing before the snapshot was complete.
    is_given_up: bool,
}

impl Install {
    fn begin() -> Self {
        Install {
            steps: 0,
            since: Instant::now(),
            is_given_up: false,
        }
    }

    fn heard(&mut self, reply: &wire::SnapshotProgressReply) {
        self.is_given_up = !reply.busy;
        if self.steps != reply.steps {
            self.steps = reply.steps;
            self.since = Instant::now();
        }
    }
}

/// Tells the rollback guard which entries this leader has committed, because a quorum holds those.
fn this_leader_committed(peers: &Peers, request: &AppendEntriesRequest<TypeConfig>) {
    if let Some(committed) = request.leader_commit {
        peers
            .rollback_guard
            .committed(request.vote.leader_id.term, committed.index);
    }
}

fn start_chunk(header: wire::PeerHeader, vote: &Vote, meta: &SnapshotMeta) -> wire::SnapshotStart {
    wire::SnapshotStart {
        header: Some(header),
        vote: Some(convert::vote_to_wire(vote)),
        last_log_id: meta.last_log_id.as_ref().map(convert::log_id_to_wire),
        membership: codec::encode(&meta.last_membership),
    }
}

fn purged() -> NetworkError<TypeConfig> {
    NetworkError::from_string("the next entries to send have been purged")
}

/// openraft's requests for the replication stream. The stream ends early where openraft would make
/// a mistake; see `poll_next`.
struct Requests<S> {
    input: S,
    log: LogStore,
    /// The term in which this node leads.
    term: u64,
    open: Open,
    /// Set if the next entries to send have been purged.
    outdated: Arc<AtomicBool>,
}

impl<S> Stream for Requests<S>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
{
    type Item = AppendEntriesRequest<TypeConfig>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Requests {
            input,
            log,
            term,
            open,
            outdated,
        } = &mut *self;
        open.unless_closed(|| {
            // After a leader is deposed, openraft may poll its replication streams once more before
            // closing them. The range of entries that openraft then reads can be reversed, because
            // the newest entry may now be the next leader's. Debug builds of openraft assert
            // against that, and the node would crash. So the stream ends as soon as a newer vote is
            // stored. That happens before the next leader's entries are stored.
            if log.voted_term() != *term {
                reached!("network.former-leader-falls-silent");
                return Poll::Ready(None);
            }
            let request = ready!(input.poll_next_unpin(context));
            // After it has sent a snapshot, openraft may return to older entries that have been
            // purged since. It would find none, and log that again and again. An error makes
            // openraft find out anew what the member needs.
            if request
                .as_ref()
                .is_some_and(|request| log.has_purged_beyond(request))
            {
                reached!("network.payload-purged");
                outdated.store(true, Ordering::Relaxed);
                return Poll::Ready(None);
            }
            Poll::Ready(request)
        })
    }
}

/// The member's answers to a replication stream.
struct Replies {
    /// Ends the stream of requests when this is dropped, because then no answers are read.
    _hold: Hold,
    network: Network,
    /// The leader's term.
    term: u64,
    answers: Streaming<wire::AppendReply>,
    /// When the unanswered requests were sent.
    unanswered: Arc<Mutex<VecDeque<Instant>>>,
    /// Whether the requests ended because the next entries to send have been purged.
    outdated: Arc<AtomicBool>,
}

impl Replies {
    /// The next answer for openraft, and `self` unless it is the last one.
    async fn next(mut self) -> Option<(AppendResult, Option<Self>)> {
        let ttl = self.network.stream_ttl();
        let answer = loop {
            if let Ok(answer) = timeout(ttl, self.answers.message()).await {
                break answer;
            }
            let oldest = lock(&self.unanswered).front().copied();
            if oldest.is_some_and(|sent| sent.elapsed() >= ttl) {
                reached!("network.replication-unanswered");
                return Some((Err(self.network.timed_out(RPCTypes::AppendEntries, ttl)), None));
            }
        };
        lock(&self.unanswered).pop_front();
        match answer.and_then(|answer| answer.map(convert::append_reply_from_wire).transpose()) {
            Ok(Some(Ok(matched))) => {
                self.network.note_matched(self.term, matched.as_ref());
                Some((Ok(Ok(matched)), Some(self)))
            }
            Ok(Some(refused)) => {
                reached!("network.replication-refused");
                Some((Ok(refused), None))
            }
            Ok(None) if self.outdated.load(Ordering::Relaxed) => Some((Err(purged().into()), None)),
            Ok(None) => None,
            Err(status) => Some((Err(self.network.error(&status)), None)),
        }
    }
}

/// Whether the replies to a stream of requests are still being read.
///
/// The transport keeps polling a stream for requests even after the replies have ended. By then,
/// openraft may have purged the next entries, because it believes that nothing is being sent to
/// this follower. The next request would then lack these entries and leave a gap.
#[derive(Clone)]
struct Open(Arc<Mutex<bool>>);

/// Keeps the stream open until it is dropped.
struct Hold(Open);

impl Open {
    fn new() -> (Self, Hold) {
        let open = Open(Arc::new(Mutex::new(true)));
        (open.clone(), Hold(open))
    }

    /// Returns the next request, or the end if the stream is closed. The lock is held
    /// until `next` returns, so the stream cannot close while `next` reads the log.
    fn unless_closed<T>(&self, next: impl FnOnce() -> Poll<Option<T>>) -> Poll<Option<T>> {
        let open = lock(&self.0);
        if *open {
            return next();
        }
        reached!("network.replies-not-read");
        Poll::Ready(None)
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        *lock(&self.0.0) = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_ends_when_its_replies_are_not_read() {
        let (open, hold) = Open::new();
        let mut asked = 0;
        let mut ask = || {
            open.unless_closed(|| {
                asked += 1;
                Poll::Ready(Some(asked))
            })
        };
        assert_eq!(ask(), Poll::Ready(Some(1)));
        assert_eq!(ask(), Poll::Ready(Some(2)));
        drop(hold);
        assert_eq!(ask(), Poll::Ready(None));
        assert_eq!(asked, 2, "openraft is not asked any more");
    }
}
