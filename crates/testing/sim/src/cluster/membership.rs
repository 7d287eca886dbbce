//! Tracks the members, and which of them a fault may destroy or remove without losing the quorum.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_consensus::{GroupStatus, MemberRole};
use holdfast_types::NodeId;
use holdfast_wire::v1;
use parking_lot::MutexGuard;

use super::{Cluster, lock, machine_id_of_member};

/// The membership changes that operators have begun, and the nodes that are lost or retired.
#[derive(Debug, Default)]
pub(crate) struct MembershipChanges {
    /// Members whose copy of the data is destroyed, or that a new node is about to replace.
    pub(crate) lost: BTreeSet<NodeId>,
    /// Maps each member that is being replaced to the new node that replaces it.
    pub(crate) replacing: BTreeMap<NodeId, NodeId>,
    /// Members that operators have asked to remove permanently. It may be unknown whether the
    /// removal succeeded.
    pub(crate) leaving: BTreeSet<NodeId>,
    /// New nodes that are to become voters.
    pub(crate) joining: BTreeSet<NodeId>,
    /// The new addresses of members that have moved. The cluster does not know these addresses yet.
    pub(crate) moving: BTreeMap<NodeId, v1::MemberAddresses>,
    /// Nodes that are switched off permanently.
    pub(super) gone: BTreeSet<NodeId>,
}

impl MembershipChanges {
    /// Returns the voters that are not being removed, and how many of those are lost (their data is
    /// destroyed, or they are about to be replaced).
    fn staying_voters_and_lost_count(&self, voters: &[NodeId]) -> (Vec<NodeId>, usize) {
        let stays = |voter: &&NodeId| !self.leaving.contains(voter);
        let staying: Vec<_> = voters.iter().filter(stays).copied().collect();
        let lost = self.count_lost_voters(&staying);
        (staying, lost)
    }

    fn count_lost_voters(&self, voters: &[NodeId]) -> usize {
        voters.iter().filter(|voter| self.lost.contains(voter)).count()
    }
}

impl Cluster {
    /// The membership changes in progress.
    pub(crate) fn membership_changes(&self) -> MutexGuard<'_, MembershipChanges> {
        lock(&self.change)
    }

    /// Marks a member as lost until it is replaced, so that a fault may destroy its data. Returns
    /// false if more than a minority of the voters would then have lost their data.
    ///
    /// Also returns false while a membership change is in progress, because a quorum of the
    /// previous membership may be needed too.
    pub(crate) fn try_mark_data_lost(&self, id: NodeId) -> bool {
        if !self.is_membership_stable() {
            return false;
        }
        let voters = self.voters();
        let mut change = self.membership_changes();
        // A member that is being removed still counts as a voter until the removal is complete.
        let (staying, lost) = change.staying_voters_and_lost_count(&voters);
        let bears = |voters: usize, lost: usize| lost < (voters - 1) / 2;
        let may = staying.contains(&id)
            && bears(staying.len(), lost)
            && bears(voters.len(), change.count_lost_voters(&voters));
        may && change.lost.insert(id)
    }

    /// Marks a voter for permanent removal. Returns `false` instead if fewer than `voters_min`
    /// voters would remain, or if more than a minority of the remaining voters are lost (their data
    /// is destroyed, or they are about to be replaced).
    pub(crate) fn try_mark_leaving(&self, id: NodeId, voters_min: usize) -> bool {
        let voters = self.voters();
        let mut change = self.membership_changes();
        if !voters.contains(&id) || !change.leaving.insert(id) {
            return false;
        }
        let (staying, lost) = change.staying_voters_and_lost_count(&voters);
        let may = staying.len() >= voters_min && lost <= (staying.len() - 1) / 2;
        if !may {
            change.leaving.remove(&id);
        }
        may
    }

    /// Whether a machine was switched off permanently.
    pub fn is_retired(&self, id: NodeId) -> bool {
        self.membership_changes().gone.contains(&id)
    }

    /// The current leader according to the nodes: the one that considers itself leader in the
    /// newest term.
    pub fn leader(&self) -> Option<NodeId> {
        let claims = self.all_node_ids().into_iter().filter_map(|id| {
            let leadership = *self.node(id)?.group().leadership().borrow();
            leadership.is_me.then_some((leadership.term, id))
        });
        claims.max().map(|(_, id)| id)
    }

    /// The status of the running node that knows the newest membership. This need not be the node
    /// that has applied the most entries: that node may have been removed, and the remaining
    /// members may have restarted and not yet applied their logs again.
    pub(crate) fn newest_membership_status(&self) -> Option<GroupStatus> {
        let running = self.all_node_ids().into_iter().filter_map(|id| self.node(id));
        running
            .map(|node| node.group().status())
            .max_by_key(|status| (membership_log_index(status), status.applied))
    }

    /// Whether no membership change is in progress: the newest membership is committed, and it is
    /// not a joint configuration.
    pub(crate) fn is_membership_stable(&self) -> bool {
        self.newest_membership_status()
            .is_some_and(|status| status.membership_committed && !status.membership_changing())
    }

    /// The voters in the newest membership that a running node knows.
    pub fn voters(&self) -> Vec<NodeId> {
        self.newest_membership_status()
            .map(|status| voter_machine_ids(&status))
            .unwrap_or_default()
    }

    /// The id of the newest membership that a running node knows. Empty if no node is running.
    pub(crate) fn membership_id(&self) -> String {
        self.newest_membership_status()
            .map(|status| status.membership_id)
            .unwrap_or_default()
    }
}

/// The machine IDs of the voting members.
fn voter_machine_ids(status: &GroupStatus) -> Vec<NodeId> {
    let voters = status
        .members
        .iter()
        .filter(|member| member.role == MemberRole::Voter);
    voters.map(|member| machine_id_of_member(member.id)).collect()
}

/// The log index of the entry that contains the membership.
fn membership_log_index(status: &GroupStatus) -> Option<u64> {
    let (_term, index) = status.membership_id.split_once('-')?;
    index.parse().ok()
}
