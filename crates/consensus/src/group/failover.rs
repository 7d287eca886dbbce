//! A fast election after the leader's process has ended.
//!
//! A silent leader may only be behind a slow network, so Raft waits for a timeout. A refused
//! connection is stronger evidence: the leader's machine is up, but its process is not listening.
//! So a voter that misses a heartbeat calls the leader. If the connection is refused, it asks the
//! other voters whether they see the same. If a majority does, it starts an election at once, as if
//! the leader had transferred leadership to it.
//!
//! This only decides when an election begins. The election itself is Raft's, so a wrong guess costs
//! no more than a change of the leader.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use holdfast_markers::{planted, reached};
use holdfast_types::NodeId;
use holdfast_wire::internal as wire;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::{TransferLeaderRequest, VoteRequest};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until};

use crate::apply::Raft;
use crate::log::store::LogStore;
use crate::members::quorum::is_majority;
use crate::network::convert;
use crate::network::peers::{ChannelKind, Peers};
use crate::runtime::timeout;
use crate::type_config::{StoredMembership, Vote};

/// What this node knows about its leader's process.
#[derive(Default)]
pub(crate) struct LeaderLiveness(Mutex<LivenessState>);

#[derive(Default)]
struct LivenessState {
    heartbeat: Option<Instant>,
    /// The term whose leader has refused a connection since its last heartbeat.
    gone_in: Option<u64>,
    /// When this node last agreed that another node should stand for election.
    agreed: Option<Instant>,
}

impl LeaderLiveness {
    /// Notes that a heartbeat has arrived.
    pub(crate) fn note_heartbeat(&self) {
        *self.0.lock() = LivenessState {
            heartbeat: Some(Instant::now()),
            ..LivenessState::default()
        };
    }

    /// Whether this node has also detected that the leader of `term` is gone. If so, this node
    /// delays its own candidacy, so that the asking node can win.
    pub(crate) fn agrees_leader_gone(&self, term: u64) -> bool {
        let mut findings = self.0.lock();
        let agrees = findings.gone_in == Some(term);
        if agrees {
            findings.agreed = Some(Instant::now());
        }
        agrees
    }

    fn last_heartbeat_at(&self) -> Option<Instant> {
        self.0.lock().heartbeat
    }
}

/// Watches the leader from a voter, and starts an election if its process is gone.
pub(crate) struct Failover {
    pub(crate) raft: Raft,
    pub(crate) log: LogStore,
    pub(crate) peers: Arc<Peers>,
    pub(crate) pulse: Arc<LeaderLiveness>,
}

impl Failover {
    pub(crate) async fn run(self) {
        let config = &self.peers.config;
        let interval = Duration::from_millis(config.heartbeat_interval_ms);
        let (missed, step) = (interval * 3 / 2, interval / 5);
        // A fast election is pointless after this long, because Raft's own election timeout has
        // expired.
        let hopeless = Duration::from_millis(config.election_timeout_ms_max) * 2;
        loop {
            match self
                .pulse
                .last_heartbeat_at()
                .filter(|last| last.elapsed() < hopeless)
            {
                Some(last) if last.elapsed() < missed => sleep_until(last + missed).await,
                Some(last) => {
                    self.try_election(last, step).await;
                    sleep(step).await;
                }
                None => sleep(interval).await,
            }
        }
    }

    /// Stands for election if a majority finds that the leader is gone. `last` is when the leader's
    /// last heartbeat arrived.
    async fn try_election(&self, last: Instant, step: Duration) -> Option<()> {
        let me = self.peers.config.node_id;
        let (vote, leader, membership) = {
            let receiver = self.raft.metrics();
            let metrics = receiver.borrow_watched();
            let leader = metrics.current_leader.filter(|leader| *leader != me)?;
            (metrics.vote, leader, metrics.membership_config.clone())
        };
        let followers = membership.voter_ids().filter(|voter| *voter != leader);
        let followers: Vec<NodeId> = followers.collect();
        let turn = followers.iter().position(|voter| *voter == me)? as u32;
        if !self.refuses_connection(leader, &membership).await || self.pulse.last_heartbeat_at() != Some(last)
        {
            return None;
        }
        let term = vote.leader_id.term;
        self.pulse.0.lock().gone_in = Some(term);
        // Wait for a time that depends on this voter's rank, because two voters that stand at once
        // would split the votes.
        sleep(step * (1 + 2 * turn)).await;
        let is_open = || {
            let findings = self.pulse.0.lock();
            let is_taken = findings.agreed.is_some_and(|agreed| agreed.elapsed() < step * 10);
            findings.gone_in == Some(term) && !is_taken && !self.peers.applied.suspicion.is_disputed()
        };
        if !is_open()
            || !self
                .majority_finds_leader_gone(term, &followers, &membership)
                .await
            || !is_open()
        {
            return None;
        }
        reached!("election.leader-is-gone");
        tracing::info!(
            leader,
            term,
            "the leader's process has ended, so this node stands for election"
        );
        let standing = self
            .raft
            .handle_transfer_leader(TransferLeaderRequest::new(vote, me, None));
        self.peers.fatal.unless_failed(standing).await.map(drop)
    }

    /// Whether the leader's machine refuses connections. Any read-only call works as the probe.
    async fn refuses_connection(&self, leader: NodeId, membership: &StoredMembership) -> bool {
        let ttl = Duration::from_millis(self.peers.config.rpc_timeout_ms);
        let answer = async {
            let member = membership.get_node(&leader)?;
            let mut client = self.peers.client(&member.peer, ChannelKind::Heartbeat).ok()?;
            let request = wire::SnapshotProgressRequest {
                header: Some(self.peers.header(leader, member.directory, ttl)),
                offer: None,
            };
            let answer = timeout(ttl, client.snapshot_progress(request)).await.ok()?;
            if answer.is_ok() {
                // The connection was not refused, so the leader is only slow. Pause, because more
                // probes would add to its load.
                sleep(Duration::from_millis(self.peers.config.heartbeat_interval_ms) * 2).await;
            }
            answer.err()
        };
        answer.await.is_some_and(|status| tonic::was_refused(&status)) && !planted!("refusal-overlooked")
    }

    /// Whether a majority of the voters also finds the leader of `term` gone, counting only voters
    /// whose log is not longer than this node's.
    async fn majority_finds_leader_gone(
        &self,
        term: u64,
        followers: &[NodeId],
        membership: &StoredMembership,
    ) -> bool {
        let me = self.peers.config.node_id;
        let ttl = Duration::from_millis(self.peers.config.rpc_timeout_ms);
        let request = VoteRequest::new(Vote::new(term + 1, me), self.log.last_log_id());
        let ask = |voter: NodeId| {
            let request = &request;
            async move {
                let member = membership.get_node(&voter)?;
                let header = self.peers.header(voter, member.directory, ttl);
                let request = wire::VoteRequest {
                    leader_is_gone: true,
                    ..convert::vote_request_to_wire(request, header)
                };
                let mut client = self.peers.client(&member.peer, ChannelKind::Common).ok()?;
                let reply = timeout(ttl, client.pre_vote(request)).await.ok()?.ok()?;
                reply.into_inner().granted.then_some(voter)
            }
        };
        let others = followers.iter().copied().filter(|voter| *voter != me);
        let mut answers: FuturesUnordered<_> = others.map(ask).collect();
        let mut agreed = BTreeSet::from([me]);
        while let Some(answer) = answers.next().await {
            agreed.extend(answer);
            let mut sets = membership.get_joint_config().iter();
            if sets.all(|voters| is_majority(voters, &agreed)) {
                return true;
            }
        }
        false
    }
}
