//! Sends Raft's messages to a member.
//!
//! Replication uses one bidirectional stream. Requests are sent as the log grows, and answers
//! arrive in order. The stream has no deadline, but it ends if a request stays unanswered for too
//! long ([`patience`]). Snapshots have their own limits ([`snapshots`]). Everything else is a call
//! with a deadline, so that an unresponsive peer never blocks this node.
//!
//! `peers` has the connections, and what the senders of messages share. Messages from other members
//! arrive in `group::peer_service`.

pub(crate) mod backoff_reset;
pub(crate) mod commit_notices;
pub(crate) mod compression;
pub(crate) mod confirmed;
pub(crate) mod convert;
mod heartbeats;
mod held_entries;
mod patience;
pub(crate) mod peers;
pub(crate) mod relay;
pub(crate) mod request_stream;
mod snapshots;
mod stand_in_replies;
pub(crate) mod stand_ins;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use holdfast_markers::reached;
use holdfast_types::NodeId;
use holdfast_wire::internal as wire;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{RPCOption, RPCTypes, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendError, StreamAppendResult,
    TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, storage::Snapshot};
use parking_lot::Mutex;
use prost::Message;
use tokio::time::Instant;
use tonic::{Code, Response, Status, Streaming};

use crate::config::PeerAddresses;
use crate::log::store::LogStore;
use crate::network::compression::Compressible;
use crate::network::heartbeats::LateAnswer;
use crate::network::patience::{Slowness, Unanswered};
use crate::network::peers::{Peers, Purpose};
use crate::runtime::timeout;
use crate::snapshot::SnapshotData;
use crate::trace;
use crate::type_config::{AppendResult, LeaderTerm, LogId, TypeConfig, Vote};

type RpcError = RPCError<TypeConfig>;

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
    late_answer: LateAnswer,
    slowness: Slowness,
    has_replicated: bool,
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
            late_answer: LateAnswer::default(),
            slowness: Slowness::default(),
            has_replicated: false,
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

    /// How long a small request of the replication stream may stay unanswered. This is longer than
    /// a call's timeout, because the answer waits for the peer's disk.
    fn stream_ttl(&self) -> Duration {
        Duration::from_millis(
            self.peers
                .config
                .election_timeout_ms_max
                .max(self.peers.config.rpc_timeout_ms),
        ) * 2
    }

    fn call_ttl(&self) -> Duration {
        match self.peers.is_far(self.target) {
            true => self.stream_ttl(),
            false => Duration::from_millis(self.peers.config.rpc_timeout_ms),
        }
    }

    /// Sends one request outside the stream.
    async fn append(
        &self,
        rpc: AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RpcError> {
        Ok(match self.append_within(rpc, self.call_ttl()).await? {
            Ok(matched) => AppendEntriesResponse::PartialSuccess(matched),
            Err(StreamAppendError::Conflict(_)) => AppendEntriesResponse::Conflict,
            Err(StreamAppendError::HigherVote(vote)) => AppendEntriesResponse::HigherVote(vote),
        })
    }

    async fn append_within(
        &self,
        rpc: AppendEntriesRequest<TypeConfig>,
        ttl: Duration,
    ) -> Result<StreamAppendResult<TypeConfig>, RpcError> {
        let term = rpc.vote.leader_id.term;
        this_leader_committed(&self.peers, &rpc);
        let request = convert::append_to_wire(rpc, Some(self.header(ttl)));
        let mut client = self.client()?;
        let reply = self
            .call(RPCTypes::AppendEntries, ttl, client.append(request))
            .await?;
        self.peers.backoff_reset.answered(self.target);
        let result = convert::append_reply_from_wire(reply).map_err(|status| self.error(&status))?;
        if let Ok(matched) = &result {
            self.note_matched(term, matched.as_ref());
        }
        Ok(result)
    }

    /// Opens a replication stream. The member accepts it once it has the whole first request.
    async fn open_stream(
        &self,
        requests: impl Stream<Item = wire::AppendRequest> + Send + 'static,
        unanswered: &Mutex<Unanswered>,
    ) -> Result<Streaming<wire::AppendReply>, RpcError> {
        let client = self.peers.client(&self.address(), Purpose::Replication);
        let mut client = client.map_err(|status| self.error(&status))?;
        let mut call = Box::pin(client.stream_append(requests));
        loop {
            if let Ok(answers) = timeout(self.stream_ttl(), &mut call).await {
                return answers
                    .map(Response::into_inner)
                    .map_err(|status| self.error(&status));
            }
            self.unless_late(unanswered)?;
        }
    }

    /// Fails if a replication stream has waited too long for an answer. The next stream then gets a
    /// new connection, because this one is dead or has a backlog.
    fn unless_late(&self, unanswered: &Mutex<Unanswered>) -> Result<(), RpcError> {
        let Some(limit) = unanswered.lock().give_up_if_late() else {
            return Ok(());
        };
        reached!("network.replication-unanswered");
        self.peers.disconnect(&self.address(), Purpose::Replication);
        Err(self.timed_out(RPCTypes::AppendEntries, limit))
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
        let Some(mut first) = input.next().await else {
            if outdated.load(Ordering::Relaxed) {
                return Err(purged().into());
            }
            return Ok(futures::stream::empty().boxed());
        };
        if let Some(answer) = Box::pin(self.skip_held(&mut first)).await? {
            return Ok(futures::stream::iter([Ok(answer)]).boxed());
        }
        let term = first.vote.leader_id.term;
        let trace_parent = trace::of_entries(&first.entries);
        let input = self.peers.commit_notices.delay(&first, input);
        let input = futures::stream::iter([first]).chain(input);
        if let Some(stand_in) = self.peers.stand_ins.of(self.target) {
            let replies = stand_in_replies::replies(self.peers.clone(), stand_in, input);
            let held = replies.inspect(move |_| {
                let _open = &hold;
            });
            return Ok(held.boxed());
        }
        let unanswered = Unanswered::new(self.stream_ttl(), self.slowness.clone());
        let unanswered = Arc::new(Mutex::new(unanswered));
        let sent = unanswered.clone();
        let mut header = self.header(Duration::ZERO);
        header.trace_parent = trace_parent;
        let mut header = Some(header);
        let (peers, target) = (self.peers.clone(), self.target);
        let requests = input.map(move |request| {
            this_leader_committed(&peers, &request);
            let request = convert::append_to_wire(request, header.take());
            let compresses = request.header.is_none() && peers.compresses_for(target);
            let request = if compresses { request.compress() } else { request };
            sent.lock().sent(request.encoded_len());
            request
        });
        let answers = self.open_stream(requests, &unanswered).await?;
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
        match self.purpose {
            Purpose::Heartbeat => self.heartbeat(rpc).await,
            _ => self.append(rpc).await,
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
        if self.purpose == Purpose::Heartbeat {
            return stream_append_sequential(self, input, option);
        }
        if !std::mem::replace(&mut self.has_replicated, true) {
            // The connection of an earlier term may have died unnoticed.
            self.peers.disconnect(&self.address(), Purpose::Replication);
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
        self.send_snapshot(vote, snapshot, cancel).await
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        use wire::transfer_leader_reply::Result as Kind;
        let ttl = self.stream_ttl();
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

/// Tells the rollback guard which entries this leader has committed, because a quorum holds those.
fn this_leader_committed(peers: &Peers, request: &AppendEntriesRequest<TypeConfig>) {
    if let Some(committed) = request.leader_commit {
        peers
            .rollback_guard
            .committed(request.vote.leader_id.term, committed.index);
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
    unanswered: Arc<Mutex<Unanswered>>,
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
            let is_idle = self.unanswered.lock().is_empty();
            if !is_idle && let Err(late) = self.network.unless_late(&self.unanswered) {
                return Some((Err(late), None));
            }
        };
        self.unanswered.lock().answered();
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
        let open = self.0.lock();
        if *open {
            return next();
        }
        reached!("network.replies-not-read");
        Poll::Ready(None)
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        *self.0.0.lock() = false;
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
