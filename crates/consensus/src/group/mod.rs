//! One Raft group on one node. This is the interface of the crate.
//!
//! `start` opens the group, and `peer_service` receives the messages of other members. In the
//! background, `maintenance` purges the log, completes changes and hands over leadership, and
//! `flushes` follows each snapshot. `trust` says whether this replica's state may be used, and
//! `erasure` purges the log for erasure compaction. `failover` shortens the wait for a leader that
//! died.

mod absence;
mod bootstrap;
mod erasure;
mod failover;
pub(crate) mod flushes;
pub(crate) mod maintenance;
pub(crate) mod peer_service;
pub(crate) mod start;
mod trust;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use holdfast_machine::State;
use holdfast_markers::{planted, reached};
use holdfast_metrics::handle;
use holdfast_storage::engine::{Engine, EngineError, View};
use holdfast_types::{Location, Millis, NodeId};
use holdfast_wire::internal::peer_service_server::PeerServiceServer;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, InitializeError as RaftInitializeError, RaftError};
use openraft::impls::ProgressResponder;
use openraft::raft::ClientWriteResult;
use openraft::{RaftMetrics, ServerState};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use self::erasure::ErasureState;
pub use self::erasure::LogPurgeBlocker;
use self::failover::{Failover, LeaderLiveness};
pub use self::trust::DryRunError;
use crate::apply::Raft;
use crate::apply::applied::AppliedState;
use crate::apply::recent_digests::StateDigest;
use crate::apply::suspicion;
use crate::config::{ConsensusConfig, Directory, PeerAddresses, PeerTls};
use crate::disk::identity::DataDirectoryIds;
use crate::error::{
    BarrierError, FlushError, InitializeError, MembershipError, ProposeError, StartError, Timeout,
};
use crate::fatal::FatalSink;
use crate::group::maintenance::Maintenance;
use crate::group::peer_service::PeerService;
use crate::group::start::StoredGroup;
use crate::group_parts::GroupParts;
use crate::log::store::LogStore;
use crate::log::writer::LogWriter;
use crate::members::half_done::VoterEdit;
use crate::members::{self, MembershipChange};
use crate::metric_definitions::{COMMIT_SECONDS, PROPOSALS_TOTAL};
use crate::network::backoff_reset::{self, BackoffReset};
use crate::network::peers::{MESSAGE_BYTES_MAX, Peers};
use crate::reads::barrier::Barrier;
use crate::reads::leader_rounds::FollowerReadRounds;
use crate::restore::applied_log::AppliedLog;
use crate::restore::state_export::StateExport;
use crate::runtime::{PeerServerOf, timeout_at};
use crate::status::{
    Committed, GroupStatus, Leadership, LogPosition, MemberRole, MemberStatus, ReadPoint, Role,
    format_membership_id,
};
use crate::trace;
use crate::type_config::{ApplyReply, EncodedCommand, TypeConfig};

/// The service on the peer port, as tonic expects it.
pub type PeerServer = PeerServerOf<PeerService>;

/// A handle to the group. Cheap to clone; the group runs until [`Group::shutdown`].
#[derive(Clone)]
pub struct Group {
    inner: Arc<Inner>,
}

struct Inner {
    config: Arc<ConsensusConfig>,
    raft: Raft,
    writer: LogWriter,
    log: LogStore,
    applied: Arc<AppliedState>,
    peers: Arc<Peers>,
    directories: Arc<DataDirectoryIds>,
    cleaning: Arc<ErasureState>,
    /// Held while this node writes the initial membership.
    bootstrap: tokio::sync::Mutex<()>,
    barrier: Barrier,
    peer_service: PeerService,
    leadership: Arc<watch::Sender<Leadership>>,
    recovered: watch::Receiver<bool>,
    stopping: watch::Sender<bool>,
    fatal: FatalSink,
    tasks: Mutex<Vec<JoinHandle<()>>>,
}

// An `async fn` is compiled again in each crate that polls it. So the methods that reach deep into
// Raft return boxed futures, unless each request calls them.
impl Group {
    /// Checks the directory's identity, completes an interrupted snapshot install, and starts this
    /// node's part in the group. It does not wait for a leader.
    ///
    /// `writer` is the node's log writer. It must write to this `engine` and report failures to
    /// this `fatal`.
    pub fn start(
        config: ConsensusConfig,
        engine: Arc<dyn Engine>,
        writer: LogWriter,
        fatal: FatalSink,
    ) -> BoxFuture<'static, Result<Group, StartError>> {
        Box::pin(async move {
            let config = Arc::new(config);
            let stored = StoredGroup::open(&config, &engine, &writer, &fatal).await?;
            let cleaning = Arc::new(ErasureState::open(engine, config.shard)?);
            let stands = !stored.applied.suspicion.is_disputed() || planted!("suspect-stands-for-election");
            let raft_config = start::raft_config(&config, stands)?;
            let (backoff_reset, members_back) = BackoffReset::new();
            let peers = Arc::new(Peers::new(
                config.clone(),
                stored.applied.clone(),
                stored.directories.clone(),
                stored.rollback_guard,
                backoff_reset,
                fatal.clone(),
            ));
            // Boxed, because this future is large.
            let raft = Box::pin(start::start_raft(
                raft_config,
                &peers,
                &stored.log,
                stored.machine,
            ))
            .await?;

            let (recovered_sender, recovered) = watch::channel(false);
            let (stopping, stopping_receiver) = watch::channel(false);
            let parts = GroupParts {
                raft: raft.clone(),
                log: stored.log.clone(),
                peers: peers.clone(),
                stopping: stopping_receiver,
            };
            let rounds = FollowerReadRounds::start(&parts);
            let barrier = Barrier::start(&parts, &recovered);
            let pulse = Arc::new(LeaderLiveness::default());
            let peer_service = PeerService::new(parts, rounds, pulse.clone());
            let mut inner = Inner {
                config,
                raft,
                writer,
                log: stored.log,
                applied: stored.applied,
                peers,
                directories: stored.directories,
                cleaning,
                bootstrap: tokio::sync::Mutex::default(),
                barrier,
                peer_service,
                leadership: Arc::new(watch::channel(Leadership::default()).0),
                recovered,
                stopping,
                fatal,
                tasks: Mutex::default(),
            };
            inner.tasks = Mutex::new(inner.start_tasks(stored.tail, recovered_sender, members_back, pulse));
            Ok(Group {
                inner: Arc::new(inner),
            })
        })
    }

    /// The service for the peer port.
    pub fn peer_service(&self) -> PeerServer {
        PeerServiceServer::new(self.inner.peer_service.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// Replaces the certificates of [`ConsensusConfig::tls`] for new connections to the members.
    pub fn replace_tls(&self, tls: PeerTls) {
        self.inner.peers.replace_tls(tls);
    }

    /// Bootstraps the cluster with these voters. Every initial member may call it with the same
    /// members. A node that already has a log or a vote returns
    /// [`InitializeError::AlreadyInitialized`].
    ///
    /// The directories of the initial members, including this node's, are stored on this node and
    /// left out of the membership. The membership must be identical on all initial members, even if
    /// some of them do not know all directories.
    pub fn initialize(
        &self,
        mut members: BTreeMap<NodeId, PeerAddresses>,
    ) -> BoxFuture<'_, Result<(), InitializeError>> {
        Box::pin(async move {
            let directories = members
                .iter_mut()
                .filter_map(|(id, member)| Some((*id, member.directory.take()?)))
                .collect();
            let _one_at_a_time = self.inner.bootstrap.lock().await;
            if !self.inner.log.is_empty() || self.voted_term() > 0 {
                reached!("start.others-founded-first");
                return Err(InitializeError::AlreadyInitialized);
            }
            if let Err(error) = self.inner.directories.store_founders(directories).await {
                let why = format!("storing the initial members' directory IDs failed: {error}");
                self.inner.fatal.report(why.clone());
                return Err(InitializeError::Stopped(why));
            }
            match self.inner.raft.initialize(members).await {
                Ok(()) => Ok(()),
                Err(RaftError::APIError(RaftInitializeError::NotAllowed(_))) => {
                    Err(InitializeError::AlreadyInitialized)
                }
                Err(RaftError::APIError(error)) => Err(InitializeError::Refused(error.to_string())),
                Err(RaftError::Fatal(error)) => Err(InitializeError::Stopped(error.to_string())),
            }
        })
    }

    /// Proposes a command that was evaluated in `term` (see [`ReadPoint::term`]) and waits until it
    /// is applied here.
    pub fn propose(
        &self,
        command: EncodedCommand,
        term: u64,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Committed, ProposeError>> {
        Box::pin(async move {
            let started = Instant::now();
            let result = self.propose_inner(command, term, deadline).await;
            record_proposal_metrics(started, &result);
            result
        })
    }

    async fn propose_inner(
        &self,
        command: EncodedCommand,
        term: u64,
        deadline: Instant,
    ) -> Result<Committed, ProposeError> {
        let answer = async {
            let (responder, receiver) = ProgressResponder::complete_only();
            self.inner
                .raft
                .write(command)
                .with_leader(term)
                .responder(responder)
                .await
                .map_err(|error| unknown_outcome(&error))?;
            receiver
                .await
                .map_err(|_| unknown_outcome(&"Raft stopped before it answered"))
        };
        let answer = timeout_at(deadline, self.inner.fatal.unless_failed(answer))
            .await
            .map_err(|_| unknown_outcome(&"the deadline passed before it was committed"))?
            .ok_or_else(|| unknown_outcome(&"this node has failed"))??;
        self.proposal_outcome(answer)
    }

    /// Proposes a command like [`Group::propose`], but returns as soon as Raft has it. Commands are
    /// appended in the order of these calls, so the next one need not wait for the outcome of this
    /// one.
    #[allow(clippy::async_yields_async, reason = "the caller keeps the outcome for later")]
    pub async fn propose_in_order(
        &self,
        command: EncodedCommand,
        term: u64,
    ) -> BoxFuture<'static, Result<Committed, ProposeError>> {
        let started = Instant::now();
        let (responder, receiver) = ProgressResponder::complete_only();
        let sent = async {
            let write = self.inner.raft.write(command).with_leader(term);
            write
                .responder(responder)
                .await
                .map_err(|error| unknown_outcome(&error))
        };
        let sent = self.inner.fatal.unless_failed(sent).await;
        let group = self.clone();
        let outcome = async move {
            sent.ok_or_else(|| unknown_outcome(&"this node has failed"))??;
            let answer = group.inner.fatal.unless_failed(receiver).await;
            let answer = answer
                .ok_or_else(|| unknown_outcome(&"this node has failed"))?
                .map_err(|_| unknown_outcome(&"Raft stopped before it answered"))?;
            group.proposal_outcome(answer)
        };
        outcome
            .inspect(move |result| record_proposal_metrics(started, result))
            .boxed()
    }

    fn proposal_outcome(&self, answer: ClientWriteResult<TypeConfig>) -> Result<Committed, ProposeError> {
        match answer {
            // This node's state differs from another voter's, so an entry that took effect here may
            // have had no effect on the other members.
            Ok(_) if self.is_suspect() => Err(unknown_outcome(&suspicion::SUSPECT_MESSAGE)),
            Ok(response) => match response.data {
                ApplyReply::Command(reply) => Ok(Committed {
                    index: response.log_id.index,
                    reply,
                }),
                ApplyReply::Nothing => Err(unknown_outcome(&"the committed entry is not this command")),
            },
            // This is the only answer which proves that the entry was never appended.
            Err(ClientWriteError::ForwardToLeader(forward)) => {
                let leader = forward
                    .leader_id
                    .filter(|leader| *leader != self.inner.config.node_id);
                Err(ProposeError::NotAppended { leader })
            }
            Err(error) => Err(unknown_outcome(&error)),
        }
    }

    /// Waits until a view taken afterwards includes every write acknowledged by any node before the
    /// call. Works on every member. Readers that wait at the same time share one round.
    pub async fn read_barrier(&self, deadline: Instant) -> Result<ReadPoint, BarrierError> {
        let point = self.inner.barrier.wait(deadline).await?;
        if self.is_suspect() {
            let why = suspicion::SUSPECT_MESSAGE.to_owned();
            return Err(BarrierError::NoLeader { why });
        }
        Ok(point)
    }

    /// Waits until the entry at `index` is applied here.
    pub async fn wait_applied(&self, index: u64, deadline: Instant) -> Result<(), Timeout> {
        timeout_at(deadline, self.inner.applied.wait_applied(index))
            .await
            .map_err(|_| Timeout)
    }

    /// Waits until the log clock of the applied state has reached `time`.
    pub async fn wait_log_clock(&self, time: Millis, deadline: Instant) -> Result<(), Timeout> {
        timeout_at(deadline, self.inner.applied.wait_log_clock(time))
            .await
            .map_err(|_| Timeout)
    }

    /// Waits until this node has reapplied the log with which it started. `false`: the group has
    /// stopped first. The wait has no limit, because the node may have no leader for days, or may
    /// not have been added to the cluster yet.
    pub async fn wait_log_reapplied(&self) -> bool {
        let mut recovered = self.inner.recovered.clone();
        recovered.wait_for(|recovered| *recovered).await.is_ok()
    }

    /// An upper bound on the staleness of a view taken now: the view includes every write that was
    /// acknowledged longer ago than this. `None` if no bound has been established since startup.
    pub fn staleness(&self) -> Option<Duration> {
        self.inner.barrier.staleness()
    }

    /// The shard's state after the last applied entry: log clock, epoch, feature level, digest, and
    /// the points up to which old records may have been deleted.
    pub fn state(&self) -> State {
        self.inner.applied.state()
    }

    /// The last applied log index; 0 before the first.
    pub fn applied_index(&self) -> u64 {
        self.inner.applied.next_index().saturating_sub(1)
    }

    /// The log index that precedes the newest `changes` data changes. It is an estimate, because
    /// one entry may hold many changes.
    pub fn index_before_newest(&self, changes: u64) -> u64 {
        let applied = self.applied_index();
        self.inner
            .applied
            .event_counts()
            .index_before_newest(changes, applied)
    }

    /// How many changes were applied after the entry at `index`. An entry may have many changes, so
    /// this is an estimate.
    pub fn change_count_after(&self, index: u64) -> u64 {
        let applied = self.applied_index();
        let changes = self.inner.applied.event_counts();
        changes
            .changes_up_to(applied)
            .saturating_sub(changes.changes_up_to(index))
    }

    /// The shard's state and the index of the last entry that it includes. Two replicas at the same
    /// index have the same digest.
    pub fn applied(&self) -> (u64, State) {
        let (state, next_index) = self.inner.applied.state_and_next_index();
        (next_index.saturating_sub(1), state)
    }

    /// The digest of the shard's state after the entry at `index`. `None`: the entry is not applied
    /// here yet, or it was applied long ago.
    pub fn digest_after(&self, index: u64) -> Option<[u8; 16]> {
        self.inner.applied.digest_after(index)
    }

    /// Some of the digests that the state had after recent entries, so that other members can
    /// compare them with their own.
    pub fn digests(&self) -> Vec<StateDigest> {
        self.inner.applied.digest_sample()
    }

    /// A consistent view of the applied state.
    pub fn view(&self) -> Arc<dyn View> {
        self.inner.applied.view()
    }

    /// A consistent view of the applied state, and the index of the last entry that it includes (0
    /// if none). A response read from the view must report this index, because
    /// [`Group::applied_index`] may be older than the view.
    pub fn view_at(&self) -> Result<(Arc<dyn View>, u64), EngineError> {
        self.inner.applied.view_at()
    }

    /// The state in this view as a stream, for a backup. `None` if nothing is applied yet. Fails
    /// while this node's state differs from another voter's.
    pub fn export_state(&self, view: Arc<dyn View>) -> io::Result<Option<StateExport>> {
        if self.is_suspect() {
            return Err(io::Error::other(suspicion::SUSPECT_MESSAGE));
        }
        StateExport::of(view, self.inner.config.shard)
    }

    /// The applied entries of this node's log, for an archive.
    pub fn applied_log(&self) -> AppliedLog {
        AppliedLog::new(self.inner.log.clone(), self.inner.applied.clone())
    }

    /// Watches the current leader, and whether this node is a leader that is ready to propose
    /// commands.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.subscribe()
    }

    /// The leader, if this node knows that a majority of the voters has confirmed it recently.
    /// [`Leadership::leader`] may be out of date: a leader that has lost its quorum, and a follower
    /// that has lost its leader, notice this only after a while.
    pub fn confirmed_leader(&self) -> Option<NodeId> {
        let leader = self.inner.leadership.borrow().leader;
        leader.filter(|_| self.inner.peers.confirmed.is_recent())
    }

    /// The term of the newest vote that this node has given or stored, durable or not; 0 if there
    /// is none.
    pub fn voted_term(&self) -> u64 {
        self.inner.log.voted_term()
    }

    /// The random ID of this node's data directory.
    pub fn directory(&self) -> Directory {
        self.inner.directories.own
    }

    /// The random ID of another node's data directory, if it is known.
    pub fn directory_of(&self, node: NodeId) -> Option<Directory> {
        let joined_with = self
            .with_member_addresses(node, |member| member.directory)
            .flatten();
        joined_with.or_else(|| self.inner.directories.directory_of(node))
    }

    /// The addresses of the members.
    pub fn members(&self) -> BTreeMap<NodeId, PeerAddresses> {
        let receiver = self.inner.raft.metrics();
        let metrics = receiver.borrow_watched();
        metrics
            .membership_config
            .nodes()
            .map(|(id, node)| (*id, node.clone()))
            .collect()
    }

    /// Sets the locations of the nodes. The group keeps them only in memory.
    pub fn set_locations(&self, locations: BTreeMap<NodeId, Location>) {
        *self.inner.peers.locations.lock() = locations;
    }

    /// The term of this node's last vote that is synced to disk. While a newer vote is being
    /// synced, [`GroupStatus::term`] is already later, and replies that depend on the newer vote
    /// are held back.
    pub fn durable_vote_term(&self) -> u64 {
        self.inner.log.durable_vote_term()
    }

    /// Calls `look` with a member's addresses. `None` if the node is not a member.
    pub fn with_member_addresses<T>(&self, id: NodeId, look: impl FnOnce(&PeerAddresses) -> T) -> Option<T> {
        let receiver = self.inner.raft.metrics();
        let metrics = receiver.borrow_watched();
        metrics.membership_config.get_node(&id).map(look)
    }

    /// The group's status, as this node knows it.
    pub fn status(&self) -> GroupStatus {
        let metrics = self.inner.raft.metrics().borrow_watched().clone();
        let membership = &metrics.membership_config;
        let committed = metrics
            .cluster_committed
            .as_ref()
            .or(metrics.local_committed.as_ref())
            .map(LogPosition::of);
        let membership_at = membership.log_id().as_ref().map(LogPosition::of);
        GroupStatus {
            node_id: metrics.id,
            role: role(&metrics),
            term: metrics.current_term,
            vote: metrics.vote.to_string(),
            leader: metrics.current_leader,
            last_log: self.inner.log.last_log_id().as_ref().map(LogPosition::of),
            committed,
            applied: metrics.last_applied.as_ref().map(LogPosition::of),
            snapshot: self.inner.applied.last_flushed().as_ref().map(LogPosition::of),
            purged: metrics.purged.as_ref().map(LogPosition::of),
            quorum_age_ms: metrics
                .last_quorum_acked
                .as_ref()
                .map(|at| millis(at.0.elapsed())),
            members: self.inner.member_statuses(&metrics),
            membership_id: format_membership_id(membership.log_id().as_ref()),
            membership_committed: membership_at.is_some() && membership_at <= committed,
            voter_sets: membership
                .get_joint_config()
                .iter()
                .map(|voters| voters.iter().copied().collect())
                .collect(),
            sync_age_ms: self.inner.writer.current_sync_duration().map(millis),
            log_requests: self.inner.writer.pending_requests(),
            readers: self.inner.barrier.waiting_reader_count(),
            recovered: *self.inner.recovered.borrow(),
            fatal: self.inner.fatal.reason(),
        }
    }

    /// Adds a member without a vote, and returns the new membership id. Works on the leader only.
    pub fn add_learner(
        &self,
        id: NodeId,
        addresses: PeerAddresses,
        expected_membership_id: Option<String>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<String, MembershipError>> {
        Box::pin(async move {
            self.begin_membership_change(expected_membership_id, deadline)?
                .add_learner(id, addresses, None)
                .await
        })
    }

    /// Adds a member without a vote that will [`replace`](Self::replace) the member `replaced`, and
    /// returns the new membership id. Both may have the same addresses: messages name the node that
    /// they are for, so the new node refuses those for the old one. Works on the leader only.
    pub fn add_replacement(
        &self,
        id: NodeId,
        addresses: PeerAddresses,
        replaced: NodeId,
        expected_membership_id: Option<String>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<String, MembershipError>> {
        Box::pin(async move {
            self.begin_membership_change(expected_membership_id, deadline)?
                .add_learner(id, addresses, Some(replaced))
                .await
        })
    }

    /// Changes the addresses of a member that keeps its data directory, and returns the new
    /// membership id. Works on the leader only.
    pub fn set_addresses(
        &self,
        id: NodeId,
        addresses: PeerAddresses,
        expected_membership_id: Option<String>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<String, MembershipError>> {
        Box::pin(async move {
            self.begin_membership_change(expected_membership_id, deadline)?
                .set_addresses(id, addresses)
                .await
        })
    }

    /// Makes a learner a voter once it has caught up. Works on the leader only.
    ///
    /// During joint consensus, a change of the voters needs a majority of both the old and the new
    /// voters. `promote`, [`replace`](Self::replace) and [`remove`](Self::remove) can also end such
    /// a change. The request that began it completes it, and the opposite request reverts it. That
    /// works even if one of the two majorities is permanently lost.
    pub async fn promote(
        &self,
        id: NodeId,
        expected_membership_id: Option<String>,
        deadline: Instant,
    ) -> Result<String, MembershipError> {
        self.change_voters(VoterEdit::Promote(id), expected_membership_id, deadline)
            .await
    }

    /// Makes a learner a voter in place of another member once the learner has caught up. The other
    /// member is removed permanently. Works on the leader only.
    pub async fn replace(
        &self,
        old: NodeId,
        new: NodeId,
        expected_membership_id: Option<String>,
        deadline: Instant,
    ) -> Result<String, MembershipError> {
        self.change_voters(VoterEdit::Replace { old, new }, expected_membership_id, deadline)
            .await
    }

    /// Removes a member permanently. Its id is never used again. Works on the leader only.
    pub async fn remove(
        &self,
        id: NodeId,
        expected_membership_id: Option<String>,
        deadline: Instant,
    ) -> Result<String, MembershipError> {
        self.change_voters(VoterEdit::Remove(id), expected_membership_id, deadline)
            .await
    }

    /// Checks that a majority of the voters would answer if the node `leaves` were removed and the
    /// node `joins` became a voter. Every change of the voters begins with this check. This call
    /// only checks, and changes nothing. Works on the leader only.
    pub fn check_quorum(
        &self,
        leaves: Option<NodeId>,
        joins: Option<NodeId>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(), MembershipError>> {
        Box::pin(async move {
            self.begin_membership_change(None, deadline)?
                .check_quorum(leaves, joins)
                .await
        })
    }

    fn begin_membership_change(
        &self,
        expected: Option<String>,
        deadline: Instant,
    ) -> Result<MembershipChange, MembershipError> {
        MembershipChange::begin(&self.inner.raft, &self.inner.peers, expected, deadline)
    }

    /// Completes or reverts a change that is stuck in joint consensus if `ask` refers to it.
    /// Otherwise begins a new change of the voters.
    fn change_voters(
        &self,
        ask: VoterEdit,
        expected: Option<String>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<String, MembershipError>> {
        Box::pin(async move {
            let (raft, peers) = (&self.inner.raft, &self.inner.peers);
            let ended =
                members::resolve_stuck_joint_consensus(raft, peers, ask, expected.as_deref(), deadline).await;
            if let Some(ended) = ended {
                return ended;
            }
            let change = self.begin_membership_change(expected, deadline)?;
            match ask {
                VoterEdit::Promote(id) => change.promote(id).await,
                VoterEdit::Replace { old, new } => change.replace(old, new).await,
                VoterEdit::Remove(id) => change.remove(id).await,
            }
        })
    }

    /// Transfers leadership to `to`, or else to the voter with the longest log, and returns the new
    /// leader. A voter in `avoid` is chosen only if there is no other. If no suitable voter answers
    /// and has caught up, this node remains the leader. Works on the leader only.
    pub fn transfer_leadership<'a>(
        &'a self,
        to: Option<NodeId>,
        avoid: &'a [NodeId],
        deadline: Instant,
    ) -> BoxFuture<'a, Result<NodeId, MembershipError>> {
        Box::pin(async move {
            let attempt_ttl = Duration::from_millis(self.inner.config.election_timeout_ms_max) * 2;
            *self.inner.peers.transferring.lock() = trace::current_trace_parent();
            let (raft, peers) = (&self.inner.raft, &self.inner.peers);
            members::transfer_leadership(raft, peers, to, avoid, deadline, attempt_ttl).await
        })
    }

    /// Flushes the state to disk, so that the entries that it includes may be purged from the log.
    /// Waits until everything applied at the time of this call is flushed. Returns the last log
    /// index that the flush covers.
    pub fn trigger_snapshot(&self, deadline: Instant) -> BoxFuture<'_, Result<u64, FlushError>> {
        Box::pin(async move {
            let wanted = self.inner.applied.next_index().checked_sub(1);
            let flushed = flushes::flush_up_to(&self.inner.raft, &self.inner.peers, wanted);
            match timeout_at(deadline, self.inner.fatal.unless_failed(flushed)).await {
                Ok(Some(result)) => result,
                Ok(None) => Err(FlushError::Stopped {
                    why: "this node has failed".into(),
                }),
                Err(_) => {
                    reached!("snapshot.not-flushed-in-time");
                    Err(FlushError::Timeout {
                        wanted: wanted.unwrap_or(0),
                        flushed: self.inner.applied.last_flushed().map_or(0, |id| id.index),
                    })
                }
            }
        })
    }

    /// Stops this node's part in the group. Acknowledged entries are already synced; nothing else
    /// is guaranteed.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.inner.stopping.send_replace(true);
            if let Err(error) = self.inner.raft.try_shutdown().await {
                tracing::warn!(%error, "Raft did not stop cleanly");
            }
            let tasks = std::mem::take(&mut *self.inner.tasks.lock());
            for task in tasks {
                task.abort();
            }
            // After a fatal failure nothing may be written.
            if self.inner.fatal.reason().is_none()
                && let Err(error) = self.inner.peers.rollback_guard.store()
            {
                tracing::warn!(%error, "could not store how much of the log the members hold");
            }
        })
    }
}

impl Inner {
    /// Starts the background work. `tail` is the last index that the log had at the start.
    fn start_tasks(
        &self,
        tail: Option<u64>,
        recovered: watch::Sender<bool>,
        members_back: mpsc::UnboundedReceiver<NodeId>,
        pulse: Arc<LeaderLiveness>,
    ) -> Vec<JoinHandle<()>> {
        let recovery = maintenance::watch_log_reapplied(self.raft.clone(), tail, recovered);
        let leadership = maintenance::watch_leadership(
            self.raft.clone(),
            self.barrier.clone(),
            self.leadership.clone(),
            self.peers.clone(),
            Duration::from_millis(self.config.election_timeout_ms_max),
        );
        let upkeep = Maintenance {
            config: self.config.clone(),
            raft: self.raft.clone(),
            log: self.log.clone(),
            writer: self.writer.clone(),
            peers: self.peers.clone(),
            fatal: self.fatal.clone(),
            cleaning: self.cleaning.clone(),
            stopping: self.stopping.subscribe(),
        };
        let flushes = flushes::flush_after_snapshots(
            self.raft.clone(),
            self.peers.clone(),
            Duration::from_millis(self.config.heartbeat_interval_ms) * 2,
        );
        let pauses = backoff_reset::reset_backoffs(self.raft.clone(), members_back);
        let failover = Failover {
            raft: self.raft.clone(),
            log: self.log.clone(),
            peers: self.peers.clone(),
            pulse,
        };

        let guarded = |what, task: BoxFuture<'static, ()>| tokio::spawn(self.fatal.clone().guard(what, task));
        let mut tasks = vec![
            guarded("the recovery monitor", recovery.boxed()),
            guarded("the leadership monitor", leadership.boxed()),
            guarded("the log maintenance", upkeep.run().boxed()),
            guarded("the flushes", flushes.boxed()),
            guarded("the back-off reset", pauses.boxed()),
            guarded("the failover", failover.run().boxed()),
            tokio::spawn(maintenance::stop_when_fatal(
                self.raft.clone(),
                self.fatal.clone(),
            )),
        ];
        if self.config.staleness_probe_ms > 0 {
            let every = Duration::from_millis(self.config.staleness_probe_ms);
            let probe = maintenance::refresh_staleness_bound(self.barrier.clone(), every);
            tasks.push(guarded("the staleness probe", probe.boxed()));
        }
        tasks
    }

    fn member_statuses(&self, metrics: &RaftMetrics<TypeConfig>) -> Vec<MemberStatus> {
        let membership = &metrics.membership_config;
        let voters: Vec<NodeId> = membership.voter_ids().collect();
        let matched = |id: NodeId| metrics.replication.as_ref()?.get(&id).copied().flatten();
        let heard = |id: NodeId| {
            let heartbeat = metrics.heartbeat.as_ref()?.get(&id)?.as_ref()?;
            Some(millis(heartbeat.0.elapsed()))
        };
        let leads = metrics.state == ServerState::Leader;
        membership
            .nodes()
            .map(|(id, addresses)| MemberStatus {
                id: *id,
                role: if voters.contains(id) {
                    MemberRole::Voter
                } else {
                    MemberRole::Learner
                },
                addresses: addresses.clone(),
                location: self.peers.location_of(*id),
                matched: matched(*id).map(|id| id.index),
                last_heard_ms: heard(*id),
                snapshot: leads.then(|| self.peers.deliveries.status(*id)).flatten(),
            })
            .collect()
    }
}

fn unknown_outcome(why: &dyn std::fmt::Display) -> ProposeError {
    ProposeError::Unknown { why: why.to_string() }
}

fn record_proposal_metrics(started: Instant, result: &Result<Committed, ProposeError>) {
    match result {
        Ok(_) => {
            handle!(counter PROPOSALS_TOTAL, "outcome" => "committed").increment(1);
            handle!(histogram COMMIT_SECONDS).record(started.elapsed().as_secs_f64());
        }
        Err(ProposeError::NotAppended { .. }) => {
            reached!("propose.not-appended");
            metrics::counter!(PROPOSALS_TOTAL, "outcome" => "not_appended").increment(1);
        }
        Err(ProposeError::Unknown { .. }) => {
            reached!("propose.unknown");
            metrics::counter!(PROPOSALS_TOTAL, "outcome" => "unknown").increment(1);
        }
    }
}

fn role(metrics: &RaftMetrics<TypeConfig>) -> Role {
    if metrics.running_state.is_err() {
        return Role::Stopped;
    }
    match metrics.state {
        ServerState::Learner => Role::Learner,
        ServerState::Follower => Role::Follower,
        ServerState::Candidate => Role::Candidate,
        ServerState::Leader => Role::Leader,
        ServerState::Shutdown => Role::Stopped,
    }
}

impl std::fmt::Debug for Group {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Group")
            .field("node_id", &self.inner.config.node_id)
            .finish_non_exhaustive()
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
