//! Detects one-way network partitions, from the members' reports of whom they can reach.
//!
//! Raft needs only calls from the leader to the followers. But followers must call the leader for
//! every write and every linearizable read. So a leader behind a closed port keeps its quorum while
//! the other nodes cannot serve. It learns that from their reports, and transfers leadership.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_consensus::{GroupStatus, MemberStatus};
use holdfast_markers::reached;
use holdfast_node_base::failure::Failure;
use holdfast_types::NodeId;
use holdfast_wire::internal::ReportReply;
use holdfast_wire::status::Reason;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::Members;
use super::zones::voters;

/// How many consecutive reports must say that a member cannot reach this node. One such report is
/// normal at the end of an outage.
const CONSECUTIVE_UNREACHABLE_REPORTS_MIN: u32 = 2;
/// The timeout of a leadership transfer.
const LEADER_TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause after a transfer has failed, because each attempt may interrupt writes.
const FAILURE_BACKOFF: Duration = Duration::from_secs(30);

/// The last report of each other member. `None`: it did not answer.
#[derive(Debug, Default)]
pub struct Reachability(Mutex<BTreeMap<NodeId, Option<MemberReachability>>>);

#[derive(Debug)]
struct MemberReachability {
    /// The members that this member cannot reach.
    silent: Vec<NodeId>,
    /// The number of consecutive reports in which the member had no leader and could not reach this
    /// node.
    complaints: u32,
    term: u64,
    draining: bool,
    voters_wanted: u64,
}

impl Reachability {
    /// Records a member's report. `me` is this node's ID.
    pub(super) fn record_report(&self, me: NodeId, report: &ReportReply) {
        let mut contacts = self.0.lock();
        let known = contacts.entry(report.node_id).or_default();
        let before = known.as_ref().map_or(0, |contact| contact.complaints);
        let complains = report.lacks_leader && report.silent_members.contains(&me);
        *known = Some(MemberReachability {
            silent: report.silent_members.clone(),
            complaints: if complains { before.saturating_add(1) } else { 0 },
            term: report.term,
            draining: report.draining,
            voters_wanted: report.voters_wanted,
        });
    }

    /// Ends a round of reports, in which only these members have answered.
    pub(super) fn end_round(&self, status: &GroupStatus, answered: &BTreeSet<NodeId>) {
        let mut contacts = self.0.lock();
        contacts.retain(|id, _| answered.contains(id));
        for member in status.members.iter().filter(|member| member.id != status.node_id) {
            contacts.entry(member.id).or_default();
        }
    }

    /// The members that did not answer in the last round.
    pub fn unreachable(&self) -> Vec<NodeId> {
        let contacts = self.0.lock();
        contacts
            .iter()
            .filter(|(_, contact)| contact.is_none())
            .map(|(id, _)| *id)
            .collect()
    }

    /// Whether any member reports a Raft term higher than `term`. A deposed leader may not learn
    /// that from Raft, if no node can reach it.
    pub fn has_later_term(&self, term: u64) -> bool {
        self.0
            .lock()
            .values()
            .flatten()
            .any(|contact| contact.term > term)
    }

    /// A member's setting `automation.voters`, if it answers.
    pub(super) fn configured_voter_count_of(&self, member: NodeId) -> Option<u64> {
        Some(self.0.lock().get(&member)?.as_ref()?.voters_wanted)
    }

    /// The voter that should become the leader, if no majority can reach the current one. It must
    /// be able to reach a majority itself. Otherwise the cluster would lose the only node that can
    /// write.
    fn better_connected_voter(&self, status: &GroupStatus) -> Option<NodeId> {
        let contacts = self.0.lock();
        let contact = |id: &NodeId| contacts.get(id)?.as_ref();
        let is_majority = |counts: &dyn Fn(&NodeId) -> bool| {
            let mut sets = status.voter_sets.iter();
            sets.all(|set| 2 * set.iter().filter(|id| counts(id)).count() > set.len())
        };
        let complains =
            |contact: &MemberReachability| contact.complaints >= CONSECUTIVE_UNREACHABLE_REPORTS_MIN;
        if is_majority(&|id| *id == status.node_id || contact(id).is_some_and(|one| !complains(one))) {
            return None;
        }
        let answering = voters(status).filter_map(|voter| Some((voter.id, contact(&voter.id)?)));
        let fit = answering.filter(|(_, one)| complains(one) && is_majority(&|id| !one.silent.contains(id)));
        fit.min_by_key(|(_, one)| one.draining).map(|(id, _)| id)
    }

    /// Explains, for an alarm, why this node has no leader that a quorum confirms.
    pub fn explain_missing_leader(&self, status: &GroupStatus) -> String {
        let mut silent = self.unreachable();
        let cannot_call = |one: &MemberReachability| one.silent.contains(&status.node_id);
        if self.0.lock().values().flatten().any(cannot_call) {
            silent.push(status.node_id);
        }
        let named = |member: &MemberStatus| format!("node {} at {}", member.id, member.addresses.peer);
        let matters = |id: NodeId| id == status.node_id || voters(status).any(|voter| voter.id == id);
        let members = status
            .members
            .iter()
            .filter(|member| silent.contains(&member.id) && matters(member.id));
        let advice = match members.map(named).collect::<Vec<_>>().join(", ") {
            none if none.is_empty() => "check that more than half of them are running".to_owned(),
            nodes => format!(
                "calls get no answer from {nodes}; check that each is running, and that no firewall blocks its address"
            ),
        };
        format!(
            "no majority of the voters confirms a leader to this node, so nothing can be written through it; {advice}"
        )
    }
}

/// Transfers leadership if the voters cannot reach this node. The leader calls this periodically.
pub async fn hand_over_if_unreachable(members: &Members) -> Result<(), Failure> {
    let shard = &members.shard;
    let status = shard.group.status();
    let Some(to) = members.contacts.better_connected_voter(&status) else {
        return Ok(());
    };
    reached!("leadership.unreachable-leader-hands-over");
    tracing::warn!(
        to,
        "the voters cannot call this node's peer port: it hands leadership over"
    );
    let handed = shard
        .group
        .transfer_leadership(Some(to), &[], Instant::now() + LEADER_TRANSFER_TIMEOUT)
        .await;
    // The new leader cannot reach this node to announce itself, so a successful transfer may look
    // like a timeout.
    if let Err(error) = handed
        && !members.contacts.has_later_term(status.term)
    {
        tracing::warn!(to, %error, "leadership could not be handed over");
        tokio::time::sleep(FAILURE_BACKOFF).await;
        return Err(Failure::new(
            Reason::NoLeader,
            format!("node {to} did not take over: {error}"),
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use holdfast_consensus::MemberRole;

    use super::*;
    use crate::members::standbys::testing::{member, status};

    /// The node that should take over from leader 1. `silent` lists the nodes that nodes 2 and 3
    /// cannot reach.
    fn better_connected_voter(rounds: u32, silent: [&[NodeId]; 2]) -> Option<NodeId> {
        let mut status = status((1..=3).map(|id| member(id, MemberRole::Voter, Some(0))).collect());
        status.voter_sets = vec![vec![1, 2, 3]];
        let contacts = Reachability::default();
        for (node_id, silent) in (2..).zip(silent) {
            let report = ReportReply {
                node_id,
                silent_members: silent.to_vec(),
                lacks_leader: silent.contains(&1),
                ..ReportReply::default()
            };
            (0..rounds).for_each(|_| contacts.record_report(1, &report));
        }
        contacts.better_connected_voter(&status)
    }

    #[test]
    fn a_leader_hands_over_only_if_that_helps() {
        assert_eq!(better_connected_voter(2, [&[1], &[1]]), Some(2));
        assert_eq!(better_connected_voter(2, [&[1, 3], &[1]]), Some(3));
        assert_eq!(
            better_connected_voter(1, [&[1], &[1]]),
            None,
            "an outage has just ended"
        );
        assert_eq!(
            better_connected_voter(2, [&[1], &[]]),
            None,
            "a majority can call"
        );
        assert_eq!(
            better_connected_voter(2, [&[1, 3], &[1, 2]]),
            None,
            "no other could lead"
        );
    }
}
