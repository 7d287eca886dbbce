//! Changes of the membership, and transfers of leadership.
//!
//! A change of the voters uses Raft's joint consensus and takes two entries. It begins only if a
//! majority of the voters before it and of those after it store an entry written at that moment
//! ([`quorum`](crate::members::quorum)). Otherwise a voter that is down, does not respond or lags
//! could keep the change from completing, and block all writes. The caller may name the membership
//! that its decision is based on. If that is no longer in force, nothing happens. A change
//! continues even if its caller gives up. If the leader fails during a change, the next one
//! completes the change ([`maintenance`](crate::group::maintenance)). If a majority is lost during
//! a change, an operator ends it ([`half_done`](crate::members::half_done)).

pub(crate) mod half_done;
mod joint;
pub(crate) mod quorum;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdfast_markers::{crash_point, reached};
use holdfast_types::NodeId;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, PreconditionFailed, RaftError};
use openraft::{ChangeMembers, RaftMetrics};
use tokio::time::Instant;

use crate::apply::Raft;
use crate::config::PeerAddresses;
use crate::error::MembershipError;
use crate::members::half_done::VoterEdit;
use crate::members::quorum::{MissingMembers, QuorumError, format_nodes, is_majority};
use crate::network::peers::Peers;
use crate::runtime::{timeout, timeout_at};
use crate::status::{SnapshotStep, format_membership_id};
use crate::type_config::{LogId, TypeConfig, log_id};

/// How many entries a learner may be behind when it becomes a voter.
const CAUGHT_UP_LAG_MAX: u64 = 1_000;

fn parse_membership_id(text: &str) -> Result<Option<LogId>, MembershipError> {
    if text.is_empty() {
        return Ok(None);
    }
    let parsed = text
        .split_once('-')
        .and_then(|(term, index)| Some(log_id(term.parse().ok()?, index.parse().ok()?)));
    match parsed {
        Some(id) => Ok(Some(id)),
        None => Err(MembershipError::Refused(format!(
            "{text:?} is not a membership id; one looks like \"3-1042\""
        ))),
    }
}

/// One membership change in progress, with the leader's view of the group when it began.
pub(crate) struct MembershipChange {
    raft: Raft,
    peers: Arc<Peers>,
    expected: Option<String>,
    deadline: Instant,
    metrics: RaftMetrics<TypeConfig>,
}

/// How long members may take to store an entry before they count as not answering.
pub(crate) fn quorum_timeout(peers: &Peers) -> Duration {
    Duration::from_millis(peers.config.election_timeout_ms_max) * 2
}

/// Completes or reverts a change that is stuck in joint consensus. `None` means that there is no
/// such change, so the caller's change may begin.
pub(crate) async fn resolve_stuck_joint_consensus(
    raft: &Raft,
    peers: &Peers,
    ask: VoterEdit,
    expected: Option<&str>,
    deadline: Instant,
) -> Option<Result<String, MembershipError>> {
    let checked = {
        let receiver = raft.metrics();
        let metrics = receiver.borrow_watched();
        let leads = metrics.current_leader == Some(metrics.id);
        if !leads || metrics.membership_config.get_joint_config().len() < 2 {
            return None;
        }
        check_expected_membership(&metrics, expected)
    };
    if let Err(changed) = checked {
        return Some(Err(changed));
    }
    // Wait first, because most changes leave joint consensus within a moment.
    let mut receiver = raft.metrics();
    let ended = async {
        while receiver
            .borrow_and_update()
            .membership_config
            .get_joint_config()
            .len()
            > 1
        {
            if receiver.changed().await.is_err() {
                return;
            }
        }
    };
    Some(match timeout(quorum_timeout(peers), ended).await {
        Ok(()) => Err(MembershipError::Busy),
        Err(_) => half_done::end_joint_consensus(raft, peers, ask, deadline).await,
    })
}

impl MembershipChange {
    /// Checks that this node is the leader and that the membership is the expected one.
    pub(crate) fn begin(
        raft: &Raft,
        peers: &Arc<Peers>,
        expected: Option<String>,
        deadline: Instant,
    ) -> Result<MembershipChange, MembershipError> {
        let metrics = raft.metrics().borrow_watched().clone();
        check_may_change_membership(&metrics, expected.as_deref())?;
        Ok(MembershipChange {
            raft: raft.clone(),
            peers: peers.clone(),
            expected,
            deadline,
            metrics,
        })
    }

    fn voters(&self) -> BTreeSet<NodeId> {
        self.metrics.membership_config.voter_ids().collect()
    }

    /// Checks that a majority of the voters would answer after `leaves` was removed and `joins` was
    /// added.
    pub(crate) async fn check_quorum(
        &self,
        leaves: Option<NodeId>,
        joins: Option<NodeId>,
    ) -> Result<(), MembershipError> {
        let leaves = leaves.filter(|node| self.is_voter(*node));
        let joins = joins.filter(|node| !self.is_voter(*node));
        if leaves.is_none() && joins.is_none() {
            return Ok(());
        }
        let stay = self.voters().into_iter().filter(|voter| Some(*voter) != leaves);
        let after: BTreeSet<_> = stay.chain(joins).collect();
        if after.is_empty() {
            return Err(MembershipError::Refused(format!(
                "{} is the only voter; promote another before removing it",
                format_nodes(&self.voters())
            )));
        }
        // Assume for now that the joining node answers. The change later waits until that node has
        // caught up, and then checks the quorum again.
        self.probe_quorum(&after, |holders| {
            let holders: BTreeSet<_> = holders.iter().copied().chain(joins).collect();
            is_majority(&after, &holders)
        })
        .await
    }

    /// Checks that a new empty entry is stored by a majority of the current voters, and by a set of
    /// members that satisfies the predicate `enough`. `after` is the voter set after the change.
    async fn probe_quorum(
        &self,
        after: &BTreeSet<NodeId>,
        enough: impl Fn(&BTreeSet<NodeId>) -> bool,
    ) -> Result<(), MembershipError> {
        let before = self.voters();
        let patience =
            quorum_timeout(&self.peers).min(self.deadline.saturating_duration_since(Instant::now()));
        let both = |holders: &BTreeSet<NodeId>| is_majority(&before, holders) && enough(holders);
        match quorum::probe_with_empty_entry(&self.raft, &self.peers.fatal, patience, both).await {
            Ok(()) => Ok(()),
            Err(QuorumError::NotLeader(leader)) => Err(MembershipError::NotLeader { leader }),
            Err(QuorumError::Missing(missing)) => Err(quorum_at_risk_error(
                after,
                missing.restrict_to(&(&before | after)),
            )),
        }
    }

    fn current_membership_id(&self) -> String {
        format_membership_id(self.metrics.membership_config.log_id().as_ref())
    }

    fn is_voter(&self, id: NodeId) -> bool {
        self.metrics
            .membership_config
            .voter_ids()
            .any(|voter| voter == id)
    }

    fn member_addresses(&self, id: NodeId) -> Option<&PeerAddresses> {
        self.metrics.membership_config.get_node(&id)
    }

    /// Adds a member without a vote. It may have the addresses of the member that it will replace.
    pub(crate) async fn add_learner(
        self,
        id: NodeId,
        addresses: PeerAddresses,
        replaced: Option<NodeId>,
    ) -> Result<String, MembershipError> {
        match self.member_addresses(id) {
            Some(known) if known.has_same_addresses(&addresses) => return Ok(self.current_membership_id()),
            Some(known) => {
                return Err(MembershipError::Refused(format!(
                    "node {id} is already a member, at {}; a node id is never reused",
                    known.peer
                )));
            }
            None => {}
        }
        self.check_address_free(&addresses.peer, replaced)?;
        self.commit(ChangeMembers::AddNodes(BTreeMap::from([(id, addresses)])), true)
            .await
    }

    /// Refuses a peer address that a member other than `replaced` has.
    fn check_address_free(&self, peer: &str, replaced: Option<NodeId>) -> Result<(), MembershipError> {
        let mut members = self.metrics.membership_config.nodes();
        match members.find(|(id, node)| node.peer == peer && Some(**id) != replaced) {
            Some((other, _)) => Err(MembershipError::Refused(format!(
                "node {other} already has the peer address {peer}"
            ))),
            None => Ok(()),
        }
    }

    /// Changes the addresses of a member, which keeps its data directory. The caller has checked
    /// that the member answers at the new addresses. A different node there would reject all
    /// messages, because each message names the recipient's node ID and directory ID.
    pub(crate) async fn set_addresses(
        self,
        id: NodeId,
        addresses: PeerAddresses,
    ) -> Result<String, MembershipError> {
        let Some(known) = self.member_addresses(id).cloned() else {
            return Err(MembershipError::Refused(format!("node {id} is not a member")));
        };
        if known.has_same_addresses(&addresses) {
            return Ok(self.current_membership_id());
        }
        if known.peer != addresses.peer {
            self.check_address_free(&addresses.peer, None)?;
        }
        let addresses = PeerAddresses {
            directory: known.directory,
            ..addresses
        };
        self.commit(ChangeMembers::SetNodes(BTreeMap::from([(id, addresses)])), true)
            .await
    }

    /// Makes a learner a voter once it is close to the end of the log.
    pub(crate) async fn promote(self, id: NodeId) -> Result<String, MembershipError> {
        if self.is_voter(id) {
            return Ok(self.current_membership_id());
        }
        if self.member_addresses(id).is_none() {
            return Err(MembershipError::Refused(format!(
                "node {id} is not a member; add it as a learner first"
            )));
        }
        self.check_quorum(None, Some(id)).await?;
        self.wait_caught_up(id).await?;
        let after = self.voters().into_iter().chain([id]).collect();
        self.check_quorum_with_new_voter(&after, id).await?;
        self.commit(ChangeMembers::AddVoterIds(BTreeSet::from([id])), true)
            .await
    }

    /// Checks the quorum after a change that makes `new` a voter. `new` itself must answer, because
    /// a voter that is down only makes a quorum harder to reach.
    async fn check_quorum_with_new_voter(
        &self,
        after: &BTreeSet<NodeId>,
        new: NodeId,
    ) -> Result<(), MembershipError> {
        self.probe_quorum(after, |holders| {
            holders.contains(&new) && is_majority(after, holders)
        })
        .await
    }

    /// Replaces the voter `old` by the learner `new`. This is a single change, so the number of
    /// voters stays the same.
    pub(crate) async fn replace(self, old: NodeId, new: NodeId) -> Result<String, MembershipError> {
        if !self.is_voter(old) {
            return Err(MembershipError::Refused(format!(
                "node {old} is not a voter, so it cannot be replaced"
            )));
        }
        if self.member_addresses(new).is_none() {
            return Err(MembershipError::Refused(format!(
                "node {new} is not a member; add it as a learner first"
            )));
        }
        self.check_quorum(Some(old), Some(new)).await?;
        self.wait_caught_up(new).await?;
        let stay = self.voters().into_iter().filter(|voter| *voter != old);
        let voters: BTreeSet<_> = stay.chain([new]).collect();
        self.check_quorum_with_new_voter(&voters, new).await?;
        self.commit(ChangeMembers::ReplaceAllVoters(voters), false).await
    }

    /// Waits until a learner is close to the end of the log. Gives up if the learner stops
    /// answering.
    async fn wait_caught_up(&self, id: NodeId) -> Result<(), MembershipError> {
        let began = Instant::now();
        let caught_up = async {
            loop {
                let behind = self.lag_entries(id)?;
                if behind <= CAUGHT_UP_LAG_MAX {
                    return Ok(());
                }
                if let Some(why) = self.peers.deliveries.recent_refusal(id) {
                    return Err(MembershipError::Refused(format!(
                        "node {id} cannot catch up: {why}"
                    )));
                }
                self.check_responsive(id, began)?;
                reached!("membership.waited-for-catch-up");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        match timeout_at(self.deadline, caught_up).await {
            Ok(result) => {
                crash_point!("membership.caught-up").await;
                result
            }
            Err(_) => {
                reached!("membership.not-caught-up");
                let lag = match (self.peers.deliveries.status(id), self.lag_entries(id)?) {
                    (Some(snapshot), _) => {
                        let percent = (snapshot.share * 100.0) as u32;
                        match snapshot.step {
                            SnapshotStep::Sending => format!("has been sent {percent} % of the state"),
                            SnapshotStep::Installing => format!("has installed {percent} % of the state"),
                        }
                    }
                    // If the node has never accepted an entry, it is unknown how far it lags.
                    (None, u64::MAX) => "has not accepted any log entry from this leader yet".to_owned(),
                    (None, behind) => format!("is still {behind} log entries behind"),
                };
                Err(MembershipError::Refused(format!(
                    "node {id} {lag}. It is still catching up, so try again later (`holdfast cluster status` shows its \
                     progress)"
                )))
            }
        }
    }

    /// Returns an error if the learner does not answer. A member that is installing a snapshot
    /// cannot answer heartbeats. Instead it reports its progress, which also counts as an answer.
    fn check_responsive(&self, id: NodeId, began: Instant) -> Result<(), MembershipError> {
        let silence_max = quorum_timeout(&self.peers) * 2;
        let Some(silent_since) = Instant::now()
            .checked_sub(silence_max)
            .filter(|since| *since > began)
        else {
            return Ok(());
        };
        let receiver = self.raft.metrics();
        let heard = quorum::members_heard_since(&receiver.borrow_watched(), silent_since);
        if heard.contains(&id) || self.peers.deliveries.status(id).is_some() {
            return Ok(());
        }
        reached!("membership.learner-silent");
        let missing = MissingMembers {
            silent: [id].into(),
            behind: Vec::new(),
        };
        let after = self.voters().into_iter().chain([id]).collect();
        Err(quorum_at_risk_error(&after, missing))
    }

    fn lag_entries(&self, id: NodeId) -> Result<u64, MembershipError> {
        let receiver = self.raft.metrics();
        let metrics = receiver.borrow_watched();
        let Some(replication) = &metrics.replication else {
            return Err(MembershipError::NotLeader {
                leader: metrics.current_leader,
            });
        };
        let next = |index: Option<u64>| index.map_or(0, |index| index + 1);
        let matched = replication
            .get(&id)
            .and_then(|matched| matched.map(|id| id.index));
        // A node without any entry does not count as caught up, even if the log is short.
        Ok(match matched {
            Some(_) => next(metrics.last_log_index).saturating_sub(next(matched)),
            None => u64::MAX,
        })
    }

    /// Removes a member, voter or not.
    pub(crate) async fn remove(self, id: NodeId) -> Result<String, MembershipError> {
        if self.member_addresses(id).is_none() {
            return Ok(self.current_membership_id());
        }
        if !self.is_voter(id) {
            return self
                .commit(ChangeMembers::RemoveNodes(BTreeSet::from([id])), false)
                .await;
        }
        self.check_quorum(Some(id), None).await?;
        self.commit(ChangeMembers::RemoveVoters(BTreeSet::from([id])), false)
            .await
    }

    /// Commits a change. The task continues if the caller gives up, because a change must not stop
    /// half way.
    async fn commit(
        self,
        members: ChangeMembers<NodeId, PeerAddresses>,
        retain: bool,
    ) -> Result<String, MembershipError> {
        let before = *self.metrics.membership_config.log_id();
        // The checks so far hold for this membership only. If another change commits first, this
        // one must not begin.
        let checked = self.metrics.membership_config.clone();
        timeout_at(self.deadline, wait_commit_in_own_term(&self.raft))
            .await
            .map_err(|_| MembershipError::NotLeader { leader: None })?;
        let (raft, peers) = (self.raft.clone(), self.peers.clone());
        let task = tokio::spawn(async move {
            tokio::select! {
                biased;
                // An operator's request is completing or reverting this change, which is stuck in
                // joint consensus, so stop waiting for it.
                () = peers.stand_ins.wait_for_start() => None,
                changed = Box::pin(joint::commit_change(&raft, &checked, members, retain)) => {
                    crash_point!("membership.change-ended").await;
                    Some(changed)
                }
            }
        });
        let unknown = |why: String| MembershipError::Unknown { why };
        let error = match timeout_at(self.deadline, task).await {
            Err(_) => {
                reached!("membership.change-outlived-caller");
                return Err(unknown(
                    "the deadline passed before the change was complete. It continues; the opposite request reverts it"
                        .into(),
                ));
            }
            Ok(Err(join)) => return Err(unknown(join.to_string())),
            Ok(Ok(None)) => return Err(unknown("another request ended the change".into())),
            Ok(Ok(Some(Ok(response)))) => return Ok(format_membership_id(Some(&response.log_id))),
            Ok(Ok(Some(Err(error)))) => error,
        };
        let now = *self.raft.metrics().borrow_watched().membership_config.log_id();
        let first_step_done = now != before;
        match error {
            RaftError::APIError(ClientWriteError::PreconditionFailed(
                PreconditionFailed::LastMembershipLogIdMismatch { actual, .. },
            )) => Err(MembershipError::Changed {
                expected: self
                    .expected
                    .unwrap_or_else(|| format_membership_id(before.as_ref())),
                found: format_membership_id(actual.as_ref()),
            }),
            // The membership has changed: either this change failed after its first (joint) entry,
            // or another change came first. The caller must read the membership to find out.
            error if first_step_done => Err(unknown(error.to_string())),
            RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
                Err(MembershipError::NotLeader {
                    leader: forward.leader_id,
                })
            }
            RaftError::APIError(ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_),
            )) => {
                reached!("membership.busy");
                Err(MembershipError::Busy)
            }
            RaftError::APIError(ClientWriteError::ChangeMembershipError(error)) => {
                Err(MembershipError::Refused(error.to_string()))
            }
            error => Err(unknown(error.to_string())),
        }
    }
}

/// Waits until this node has committed an entry of its term, or no longer leads. openraft refuses
/// changes before that.
async fn wait_commit_in_own_term(raft: &Raft) {
    let is_early = |metrics: &RaftMetrics<TypeConfig>| {
        let committed_in = metrics.cluster_committed.map(|id| id.leader_id.term);
        metrics.current_leader == Some(metrics.id) && committed_in < Some(metrics.current_term)
    };
    let mut receiver = raft.metrics();
    while is_early(&receiver.borrow_and_update()) {
        if receiver.changed().await.is_err() {
            return;
        }
    }
}

/// The error for a change that would leave the voters without a quorum.
fn quorum_at_risk_error(after: &BTreeSet<NodeId>, missing: MissingMembers) -> MembershipError {
    reached!("membership.quorum-at-risk");
    let why = format!(
        "the voters would be {}, but {missing}. Voters can change only while a majority of them and every new voter \
         answer. Start or replace the missing nodes first",
        format_nodes(after)
    );
    MembershipError::QuorumAtRisk {
        silent: missing.silent.into_iter().collect(),
        why,
    }
}

/// Checks that this node may change the membership, and that the membership is the `expected` one.
/// The check cannot go stale, because the proposal names this membership as its precondition.
fn check_may_change_membership(
    metrics: &RaftMetrics<TypeConfig>,
    expected: Option<&str>,
) -> Result<(), MembershipError> {
    if metrics.current_leader != Some(metrics.id) {
        return Err(MembershipError::NotLeader {
            leader: metrics.current_leader,
        });
    }
    let membership = &metrics.membership_config;
    // A leader that has removed itself continues for a moment, so that the others learn of the
    // removal. It must not make another change, because it is no longer a member.
    if membership.get_node(&metrics.id).is_none() {
        reached!("membership.leader-is-no-member");
        return Err(MembershipError::NotLeader { leader: None });
    }
    check_expected_membership(metrics, expected)?;
    // openraft would accept another change during joint consensus. But then
    // `MembershipChange::voters` would include voters that are about to leave, and the leader may
    // be one of them. So the caller must wait. The leader soon completes the half-done change, even
    // if an earlier leader began it.
    if membership.get_joint_config().len() > 1 {
        reached!("membership.half-done-change-in-the-way");
        return Err(MembershipError::Busy);
    }
    Ok(())
}

/// Checks that the membership is the `expected` one, if the caller named one.
fn check_expected_membership(
    metrics: &RaftMetrics<TypeConfig>,
    expected: Option<&str>,
) -> Result<(), MembershipError> {
    let Some(expected) = expected else { return Ok(()) };
    let found = format_membership_id(metrics.membership_config.log_id().as_ref());
    // Parse and reformat the ID before comparing, so that "03-1" equals "3-1".
    if format_membership_id(parse_membership_id(expected)?.as_ref()) == found {
        return Ok(());
    }
    reached!("membership.not-as-expected");
    Err(MembershipError::Changed {
        expected: expected.to_owned(),
        found,
    })
}

/// The other members that are close to the end of the log and have answered this leader in the last
/// `within`.
pub(crate) fn caught_up_members(metrics: &RaftMetrics<TypeConfig>, within: Duration) -> Vec<NodeId> {
    let (Some(replication), Some(since)) = (&metrics.replication, Instant::now().checked_sub(within)) else {
        return Vec::new();
    };
    let is_close = |node: &NodeId| {
        let matched = replication.get(node).copied().flatten();
        matched.is_some_and(|id| Some(id.index + CAUGHT_UP_LAG_MAX) >= metrics.last_log_index)
    };
    let heard = quorum::members_heard_since(metrics, since).into_iter();
    heard
        .filter(|node| *node != metrics.id)
        .filter(is_close)
        .collect()
}

/// The voter with the longest log other than this node. A voter in `avoid` is chosen only if there
/// is no other.
pub(crate) fn best_successor(metrics: &RaftMetrics<TypeConfig>, avoid: &[NodeId]) -> Option<NodeId> {
    let replication = metrics.replication.as_ref()?;
    metrics
        .membership_config
        .voter_ids()
        .filter(|id| *id != metrics.id)
        .filter_map(|id| {
            let matched = replication.get(&id).copied().flatten()?;
            Some((!avoid.contains(&id), matched, std::cmp::Reverse(id)))
        })
        .max()
        .map(|(_, _, std::cmp::Reverse(id))| id)
}

/// Chooses the next leader among the voters that prove responsive by storing a new entry. This is
/// `to` if given. Otherwise it is the voter with the longest log; one in `avoid` is chosen only if
/// there is no other. Uses at most half of the time until the deadline, to leave time for the
/// transfer.
async fn choose_successor(
    raft: &Raft,
    peers: &Peers,
    to: Option<NodeId>,
    avoid: &[NodeId],
    deadline: Instant,
) -> Result<NodeId, MembershipError> {
    let metrics = raft.metrics().borrow_watched().clone();
    let others: BTreeSet<_> = metrics
        .membership_config
        .voter_ids()
        .filter(|id| *id != metrics.id)
        .collect();
    let wanted: BTreeSet<_> = match to {
        Some(to) => [to].into(),
        None if others.is_empty() => {
            let why = "there is no other voter that could lead";
            return Err(MembershipError::Refused(why.into()));
        }
        None if others.iter().all(|id| avoid.contains(id)) => others.clone(),
        None => others.iter().copied().filter(|id| !avoid.contains(id)).collect(),
    };
    let enough = |holders: &BTreeSet<NodeId>| !holders.is_disjoint(&wanted);
    let patience = quorum_timeout(peers).min(deadline.saturating_duration_since(Instant::now()) / 2);
    let missing = match quorum::probe_with_empty_entry(raft, &peers.fatal, patience, enough).await {
        Ok(()) => MissingMembers::default(),
        Err(QuorumError::NotLeader(leader)) => return Err(MembershipError::NotLeader { leader }),
        Err(QuorumError::Missing(missing)) => missing,
    };
    let metrics = raft.metrics().borrow_watched().clone();
    let ready =
        |id: &NodeId| !missing.silent.contains(id) && missing.behind.iter().all(|(behind, _)| behind != id);
    match to {
        Some(to) if ready(&to) => Ok(to),
        None => best_successor(&metrics, avoid)
            .filter(|best| ready(best))
            .ok_or(missing.restrict_to(&others)),
        Some(_) => Err(missing.restrict_to(&wanted)),
    }
    .map_err(|missing| {
        reached!("leadership.no-successor-answers");
        MembershipError::Refused(format!("{missing}, so this node remains the leader"))
    })
}

/// Transfers leadership and waits until another node leads. The successor must first prove that it
/// is responsive, because the other members stop following this node whether or not the new leader
/// is available.
pub(crate) async fn transfer_leadership(
    raft: &Raft,
    peers: &Peers,
    to: Option<NodeId>,
    avoid: &[NodeId],
    deadline: Instant,
    attempt_ttl: Duration,
) -> Result<NodeId, MembershipError> {
    let metrics = raft.metrics().borrow_watched().clone();
    let me = metrics.id;
    if metrics.current_leader != Some(me) {
        return Err(MembershipError::NotLeader {
            leader: metrics.current_leader,
        });
    }
    match to {
        Some(id) if id == me => return Ok(me),
        Some(id) if !metrics.membership_config.voter_ids().any(|voter| voter == id) => {
            return Err(MembershipError::Refused(format!(
                "node {id} is not a voter, so it cannot lead"
            )));
        }
        _ => {}
    }
    let target = choose_successor(raft, peers, to, avoid, deadline).await?;
    loop {
        raft.trigger()
            .transfer_leader(target)
            .await
            .map_err(|error| MembershipError::Unknown {
                why: error.to_string(),
            })?;
        let mut receiver = raft.metrics();
        let changed = async {
            loop {
                let leader = receiver.borrow_and_update().current_leader;
                if let Some(leader) = leader.filter(|leader| *leader != me) {
                    return Some(leader);
                }
                if receiver.changed().await.is_err() {
                    return None;
                }
            }
        };
        let remaining = deadline.saturating_duration_since(Instant::now());
        match timeout(remaining.min(attempt_ttl), changed).await {
            Ok(Some(leader)) if to.is_none_or(|to| to == leader) => return Ok(leader),
            Ok(Some(leader)) => {
                reached!("leadership.another-took-over");
                return Err(MembershipError::Unknown {
                    why: format!("node {leader} became the leader instead of node {target}"),
                });
            }
            Ok(None) => {
                return Err(MembershipError::Unknown {
                    why: "this node is stopping".into(),
                });
            }
            Err(_) if Instant::now() >= deadline => {
                reached!("leadership.not-taken-over");
                return Err(MembershipError::Unknown {
                    why: format!("node {target} did not become the leader before the deadline"),
                });
            }
            Err(_) => reached!("leadership.offered-again"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::type_config::{Membership, StoredMembership};

    /// The metrics of node 1 as the leader of a group with these voters.
    fn leader_metrics(configurations: &[&[u64]]) -> RaftMetrics<TypeConfig> {
        let sets = configurations.iter().map(|set| set.iter().copied().collect());
        let sets: Vec<BTreeSet<u64>> = sets.collect();
        let nodes: BTreeMap<u64, PeerAddresses> = sets
            .iter()
            .flatten()
            .map(|id| (*id, PeerAddresses::default()))
            .collect();
        let mut metrics = RaftMetrics::<TypeConfig>::new_initial(1);
        metrics.current_leader = Some(1);
        let membership = Membership::new(sets, nodes).unwrap();
        metrics.membership_config =
            std::sync::Arc::new(StoredMembership::new(Some(log_id(3, 7)), membership));
        metrics
    }

    #[test]
    fn a_change_waits_for_the_end_of_the_one_before() {
        assert_eq!(
            check_may_change_membership(&leader_metrics(&[&[1, 2, 3]]), Some("3-7")),
            Ok(())
        );
        // Node 1's own removal was left half done, and it was elected again. It must not begin
        // another change.
        let half = leader_metrics(&[&[1, 2, 3], &[2, 3]]);
        assert_eq!(
            check_may_change_membership(&half, None),
            Err(MembershipError::Busy)
        );
        let changed = check_may_change_membership(&half, Some("3-6"));
        assert!(
            matches!(changed, Err(MembershipError::Changed { .. })),
            "{changed:?}"
        );
    }

    #[test]
    fn a_node_that_is_not_a_member_changes_nothing() {
        let refused = check_may_change_membership(&leader_metrics(&[&[2, 3]]), None);
        assert_eq!(refused, Err(MembershipError::NotLeader { leader: None }));
    }
}
