//! Confirms that this node is still the leader.
//!
//! A leader may answer a read from its own state if no later leader was elected before the read
//! began (ReadIndex; Ongaro's dissertation, 6.4). So it asks the other voters for the term of their
//! vote. A vote is recorded ([`LogStore::voted_term`](crate::log::store::LogStore::voted_term))
//! before the candidate learns of it. So a voter that answers with this leader's term or an earlier
//! one has not yet helped to elect a later leader. A later leader needs a quorum, and that includes
//! one of the voters that answered.
//!
//! openraft's own rounds send a heartbeat to every member, as a call that passes through Raft
//! there. These rounds use a message on a stream that stays open, and ask just enough voters for a
//! quorum. The voters that have answered most recently are asked first. The others are asked as
//! soon as one of these is slow or has voted in a later term. A follower that asks for an index
//! sends the term of its own vote, read after its reads began. With three voters, the follower and
//! the leader are a quorum, so no other node needs to be asked.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use holdfast_markers::{planted, reached};
use holdfast_types::NodeId;
use holdfast_wire::internal as wire;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use tonic::Status;

use crate::config::PeerAddresses;
use crate::group_parts::GroupParts;
use crate::network::peers::{ChannelKind, Peers};
use crate::network::request_stream::RequestStream;
use crate::reads::leader_state::{LeaderError, LeaderState, RaftAccess};
use crate::runtime::{SharedQueue, timeout, wait_until_stopping};
use crate::type_config::{LogId, StoredMembership};

/// Number of ReadIndex rounds that run at once. With only one, all readers would be served together
/// and ask again together, so the node and its clients would take turns being idle. With two, some
/// readers are served while others wait. More rounds bring no further gain.
pub(crate) const CONCURRENT_READ_ROUNDS: usize = 2;

/// How long the leader waits for the voters it asked first before it asks the others too.
const HEDGE_DELAY: Duration = Duration::from_millis(10);

type LeaderReply = oneshot::Sender<Result<LogId, LeaderError>>;

/// The last term in which a follower voted, sent with its ReadIndex request. The follower looks it
/// up after its reads have begun, so it cannot have voted in a later term before they began.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FollowerVote {
    pub(crate) node: NodeId,
    pub(crate) term: u64,
}

/// Runs the leader's quorum rounds for read index requests from other members.
#[derive(Clone)]
pub(crate) struct FollowerReadRounds {
    queue: mpsc::UnboundedSender<LeaderReply>,
    core: RaftAccess,
}

impl FollowerReadRounds {
    pub(crate) fn start(parts: &GroupParts) -> Self {
        let (queue, waiting) = mpsc::unbounded_channel::<LeaderReply>();
        let peers = &parts.peers;
        let core = RaftAccess::of(parts);
        let waiting = SharedQueue::new(waiting);
        for _ in 0..CONCURRENT_READ_ROUNDS {
            let rounds = QuorumRounds::new(core.clone(), peers.clone());
            let serves = rounds.serve(waiting.clone(), parts.stopping.clone());
            tokio::spawn(peers.fatal.clone().guard("the leader's rounds", serves));
        }
        FollowerReadRounds { queue, core }
    }

    /// Waits for a ReadIndex round that begins after this call.
    async fn join(&self) -> Result<LogId, LeaderError> {
        let stopped = || LeaderError::Failed("this node is stopping".into());
        let (sender, receiver) = oneshot::channel();
        self.queue.send(sender).map_err(|_| stopped())?;
        receiver.await.map_err(|_| stopped())?
    }

    /// Like [`join`](Self::join), for a follower that sends the term of its last vote. If that term
    /// is not later than the leader's, and the two nodes are a quorum, no other voter is asked.
    pub(crate) async fn join_with_vote(&self, vouched: FollowerVote) -> Result<LogId, LeaderError> {
        let standing = self.core.leader_state().await?;
        if standing.is_confirmed_by(vouched.term) && standing.is_quorum(&[self.core.node, vouched.node]) {
            reached!("barrier.vouched-for");
            return Ok(standing.read);
        }
        self.join().await
    }
}

/// Runs the leader's quorum rounds one at a time, with its own streams to the voters.
pub(super) struct QuorumRounds {
    core: RaftAccess,
    peers: Arc<Peers>,
    /// The number of the last round.
    number: u64,
    /// The membership that `voters` belongs to.
    membership: Option<Arc<StoredMembership>>,
    /// All voters but this node. Those that have answered most recently come first.
    voters: Vec<Voter>,
}

impl QuorumRounds {
    pub(super) fn new(core: RaftAccess, peers: Arc<Peers>) -> Self {
        QuorumRounds {
            core,
            peers,
            number: 0,
            membership: None,
            voters: Vec::new(),
        }
    }

    /// Runs one round after another, each for all readers that wait when it begins.
    async fn serve(mut self, waiting: SharedQueue<LeaderReply>, stopping: watch::Receiver<bool>) {
        let mut stopped = std::pin::pin!(wait_until_stopping(stopping));
        loop {
            let readers = tokio::select! {
                biased;
                () = &mut stopped => return,
                readers = waiting.take_after_yield() => readers,
            };
            let Some(mut readers) = readers else { return };
            // All readers may have given up before the round began.
            readers.retain(|reader| !reader.is_closed());
            if readers.is_empty() {
                reached!("barrier.all-readers-gave-up");
                continue;
            }
            if readers.len() > 1 {
                reached!("barrier.round-shared");
            }
            let result = self.run_round().await;
            if planted!("round-answers-later-readers") {
                readers.extend(waiting.take_waiting());
            }
            for reader in readers {
                // A reader that gave up meanwhile needs no answer.
                drop(reader.send(result.clone()));
            }
        }
    }

    /// Runs one round. Returns the index that reads which began before this call must wait for.
    async fn run_round(&mut self) -> Result<LogId, LeaderError> {
        let standing = self.core.leader_state().await;
        if let Err(LeaderError::NotLeader(_)) = standing {
            self.membership = None;
            self.voters.clear();
        }
        let standing = standing?;
        self.confirm_leadership(&standing).await.map(|()| standing.read)
    }

    /// Waits until a quorum confirms that no later leader was elected before this call.
    pub(super) async fn confirm_leadership(&mut self, standing: &LeaderState) -> Result<(), LeaderError> {
        self.number += 1;
        self.update_voters(&standing.membership);

        let ends = Instant::now() + Duration::from_millis(self.peers.config.election_timeout_ms_max);
        let mut confirmed = vec![self.core.node];
        let mut asked = confirmed.clone();
        let mut voted_later = Vec::new();
        for voter in &mut self.voters {
            if standing.is_quorum(&asked) {
                break;
            }
            voter.ask_vote_term(&self.peers, self.number);
            asked.push(voter.id);
        }
        while !standing.is_quorum(&confirmed) {
            if Instant::now() >= ends {
                reached!("barrier.no-quorum");
                return Err(LeaderError::Failed("no quorum confirmed this leader".into()));
            }
            let answer = timeout(HEDGE_DELAY, next_answer(&mut self.voters, self.number)).await;
            let waited = answer.is_err();
            match answer {
                Ok((voter, Ok(term))) if standing.is_confirmed_by(term) => {
                    confirmed.push(self.voters[voter].id);
                    self.voters[..=voter].rotate_right(1);
                    continue;
                }
                Ok((voter, Ok(term))) => {
                    reached!("barrier.voted-for-another");
                    tracing::debug!(
                        node = self.voters[voter].id,
                        term,
                        "a voter has voted in a later term"
                    );
                    voted_later.push(self.voters[voter].id);
                    if !standing.has_quorum_without(&voted_later) {
                        reached!("barrier.a-quorum-voted-later");
                        return Err(LeaderError::Failed(
                            "a quorum may have voted for a later leader".into(),
                        ));
                    }
                }
                Ok((voter, Err(status))) => {
                    tracing::debug!(node = self.voters[voter].id, %status, "a voter does not answer");
                }
                Err(_) => {
                    reached!("barrier.voters-slow");
                    // If this leader has been deposed, the voters' answers are useless.
                    if !self.core.seems_to_lead(standing.term) {
                        self.core.leader_state().await?;
                    }
                }
            }
            for voter in &mut self.voters {
                // A voter whose stream has failed is asked again only after a pause, because the
                // next stream may fail at once, too.
                if voter.asked_in != self.number || (waited && voter.stream.is_none()) {
                    reached!("barrier.others-asked-too");
                    voter.ask_vote_term(&self.peers, self.number);
                }
            }
        }
        Ok(())
    }

    /// Sets `voters` to the voters of `membership`, and keeps the streams that are open to them.
    fn update_voters(&mut self, membership: &Arc<StoredMembership>) {
        if self
            .membership
            .as_ref()
            .is_some_and(|known| Arc::ptr_eq(known, membership))
        {
            return;
        }
        let mut known = std::mem::take(&mut self.voters);
        let others = membership.voter_ids().filter(|id| *id != self.core.node);
        for id in others {
            let addresses = membership.get_node(&id).cloned().unwrap_or_default();
            let same = known
                .iter()
                .position(|voter| voter.id == id && voter.addresses == addresses);
            self.voters.push(match same {
                Some(at) => known.swap_remove(at),
                None => Voter {
                    id,
                    addresses,
                    asked_in: 0,
                    stream: None,
                },
            });
        }
        self.membership = Some(membership.clone());
    }
}

/// A voter other than this node, which the leader asks for confirmation.
struct Voter {
    id: NodeId,
    addresses: PeerAddresses,
    /// The last round in which the voter was asked.
    asked_in: u64,
    /// The stream to the voter, if it is open.
    stream: Option<RequestStream<wire::ConfirmLeaderRequest, wire::ConfirmLeaderReply>>,
}

impl Voter {
    /// Asks the voter for the term of its vote. Errors appear when its answer is awaited.
    fn ask_vote_term(&mut self, peers: &Peers, round: u64) {
        self.asked_in = round;
        let silence_max = Duration::from_millis(peers.config.rpc_timeout_ms);
        if self
            .stream
            .as_ref()
            .is_some_and(|stream| stream.oldest_request_age() > silence_max)
        {
            reached!("barrier.silent-stream-closed");
            self.stream = None;
        }
        let mut header = None;
        if self.stream.is_none() {
            header = Some(peers.header(self.id, self.addresses.directory, Duration::ZERO));
            self.stream = peers
                .client(&self.addresses.peer, ChannelKind::Heartbeat)
                .ok()
                .map(|mut client| {
                    RequestStream::open(|questions| async move { client.confirm_leader(questions).await })
                });
        }
        let asked = self
            .stream
            .as_mut()
            .is_some_and(|stream| stream.send_request(wire::ConfirmLeaderRequest { header, round }));
        if !asked {
            self.stream = None;
        }
    }

    /// The voter's answer in this round.
    fn poll_answer(&mut self, context: &mut Context<'_>, round: u64) -> Poll<Result<u64, Status>> {
        let Some(stream) = &mut self.stream else {
            return Poll::Pending;
        };
        loop {
            match ready!(stream.poll_answer(context)) {
                Ok(answer) if answer.round == round => return Poll::Ready(Ok(answer.voted_term)),
                Ok(_) => reached!("barrier.late-answer-ignored"),
                Err(status) => {
                    self.stream = None;
                    return Poll::Ready(Err(status));
                }
            }
        }
    }
}

/// Waits for the next voter's answer in this round. Also returns that voter's index in `voters`.
async fn next_answer(voters: &mut [Voter], round: u64) -> (usize, Result<u64, Status>) {
    poll_fn(|context| {
        for (at, voter) in voters.iter_mut().enumerate() {
            if let Poll::Ready(answer) = voter.poll_answer(context, round) {
                return Poll::Ready((at, answer));
            }
        }
        Poll::Pending
    })
    .await
}
