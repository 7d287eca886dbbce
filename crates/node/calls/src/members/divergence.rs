//! Detects replica divergence by comparing state digests.
//!
//! All members apply the same entries by the same rules, so their states have the same digest after
//! the same entry. If two digests differ, one of the replicas is damaged, for example by faulty
//! memory. Checksums do not reveal that.
//!
//! A node whose digest differs from a voter's has a *dispute* with it, and is a *suspect* until a
//! majority of the voters decides. A suspect serves nothing and does not stand for election, also
//! after a restart. A majority decides by having the same digest after the disputed entry:
//!
//! - If the suspect has that digest, it serves again.
//! - If it has another one, it stops, and its data directory does not open again.
//!
//! Usually all voters answer, and the first comparison decides. A voter that was down has not
//! reached the disputed entry, and there may be no leader to bring it there. The suspect then asks
//! it to *rehearse* the missing entries: to compute their digest without storing them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use holdfast_consensus::{DivergentVoters, DryRunError, StateDigest};
use holdfast_markers::reached;
use holdfast_node_base::alarms::Condition;
use holdfast_node_shard::Shard;
use holdfast_types::NodeId;
use holdfast_wire::{internal, v1};
use parking_lot::Mutex;

use crate::members::Members;

/// What another member has reported about its replica.
pub(crate) struct ReplicaReport {
    pub(crate) node: NodeId,
    /// The index of the last entry that the member has applied.
    pub(crate) applied: u64,
    /// The digests that the member's state had after recent entries.
    pub(crate) digests: Vec<StateDigest>,
}

/// The divergences that this process has found.
#[derive(Debug, Default)]
pub(crate) struct Divergences(Mutex<KnownDivergences>);

#[derive(Debug, Default)]
struct KnownDivergences {
    /// The members whose state differed from this node's in the last comparison.
    nodes: BTreeSet<NodeId>,
    /// The members whose state a majority has found to be wrong. Their digests keep differing until
    /// they stop, and must not make this node doubt its own state again.
    overruled: BTreeSet<NodeId>,
    /// The voters that cannot help to resolve a digest mismatch, because they lack log entries that
    /// this node has already purged.
    too_far_behind: BTreeSet<NodeId>,
}

/// The voter sets. There are two during joint consensus.
pub(crate) struct VoterSets(pub(crate) Vec<Vec<NodeId>>);

impl VoterSets {
    fn contains(&self, node: NodeId) -> bool {
        self.0.iter().any(|voters| voters.contains(&node))
    }

    pub(crate) fn have_majority(&self, is_counted: impl Fn(NodeId) -> bool) -> bool {
        let counted = |voters: &[NodeId]| voters.iter().filter(|node| is_counted(**node)).count();
        !self.0.is_empty() && self.0.iter().all(|voters| counted(voters) * 2 > voters.len())
    }
}

/// The result of comparing this node's state with the others.
#[derive(Debug, Default, PartialEq, Eq)]
struct DigestComparison {
    /// The members whose state differs from this node's, each with the first log index at which it
    /// is known to differ.
    differing: DivergentVoters,
    /// The members whose state equalled this node's, each with the last log index at which it is
    /// known to be equal.
    agreeing: BTreeMap<NodeId, u64>,
    /// A log index at which a majority of the voters agree on a state that differs from this
    /// node's.
    outvoted_at: Option<u64>,
}

impl DigestComparison {
    /// Whether a member's state equalled this node's after all log entries at which another
    /// member's state differed. Earlier agreement proves nothing, because the differing member
    /// agreed then, too.
    fn is_confirmed_by_member(&self, node: NodeId, disputes: &DivergentVoters) -> bool {
        self.agreeing.get(&node) >= disputes.values().max()
    }

    fn is_confirmed_by_majority(&self, me: NodeId, disputes: &DivergentVoters, voters: &VoterSets) -> bool {
        voters.have_majority(|node| node == me || self.is_confirmed_by_member(node, disputes))
    }
}

/// Marks this node's state as confirmed if another member had the same state digest. Readers wait
/// for that confirmation, so this runs for each report, without waiting for slower members.
pub(crate) fn confirm_state_if_digests_match(shard: &Shard, other: &ReplicaReport) {
    let is_same = |theirs: &&StateDigest| shard.group.digest_after(theirs.index) == Some(theirs.digest);
    if let Some(index) = other.digests.iter().filter(is_same).map(|same| same.index).max() {
        shard.group.confirm_state(index);
    }
}

/// Compares this node's state with the other members'. Begins or ends its disputes, and stops the
/// node if it is the damaged one. `voter_sets` are the voter sets of the current membership.
pub(crate) async fn compare_replicas(
    members: &Members,
    mut others: Vec<ReplicaReport>,
    voter_sets: Vec<Vec<NodeId>>,
) {
    let voters = VoterSets(voter_sets);
    if voters.have_majority(|node| node == members.node.id()) {
        // A cluster's only voter needs no other member to confirm its state.
        members
            .shard
            .group
            .confirm_state(members.shard.group.applied_index());
    }
    let compared = |others: &[ReplicaReport]| {
        compare_digests(|index| members.shard.group.digest_after(index), others, &voters)
    };
    let found = compared(&others);
    if act_on_digest_comparison(members, &found, &voters).await {
        return;
    }
    let reached = collect_more_digests(members, &found, &mut others, &voters).await;
    let mut found = compared(&others);
    found.agreeing.extend(reached);
    act_on_digest_comparison(members, &found, &voters).await;
}

/// Acts on a comparison of state digests: stops the node if it is damaged, or updates its
/// unresolved mismatches (disputes) with other members. Returns `false` if this node needs more
/// evidence.
async fn act_on_digest_comparison(members: &Members, found: &DigestComparison, voters: &VoterSets) -> bool {
    if let Some(index) = found.outvoted_at {
        reached!("replicas.outvoted");
        drop(members.shard.engine.condemn(format!(
            "after log entry {index}, the state of this node differs from that of a majority of the voters"
        )));
        return true;
    }
    let mut disputes = members.shard.group.disputes();
    let was_suspect = !disputes.is_empty();
    {
        let mut known = members.differing.0.lock();
        known.nodes = found.differing.keys().copied().collect();
        for (node, index) in &found.differing {
            if voters.contains(*node) && !known.overruled.contains(node) {
                disputes.entry(*node).or_insert(*index);
            }
        }
        if found.is_confirmed_by_majority(members.node.id(), &disputes, voters) {
            known.overruled.extend(std::mem::take(&mut disputes).into_keys());
        }
    }
    let is_suspect = !disputes.is_empty();
    if is_suspect && !was_suspect {
        reached!("replicas.suspected");
        tracing::error!(
            ?disputes,
            "the state of this node differs from that of another voter; it serves nothing until a majority has decided"
        );
    } else if was_suspect && !is_suspect {
        reached!("replicas.acquitted");
        tracing::warn!("a majority of the voters has the state of this node; it serves again");
    }
    members.shard.group.set_disputes(disputes).await;
    !is_suspect
}

/// Gathers more digests from the voters that have not confirmed this node's state after the
/// mismatch. A voter that is behind computes the digest that it would reach, which is added to
/// `others`. For a voter that is ahead, this node checks whether its own log leads to that voter's
/// digest. Returns the voters that pass this check, with their log indexes.
async fn collect_more_digests(
    members: &Members,
    found: &DigestComparison,
    others: &mut [ReplicaReport],
    voters: &VoterSets,
) -> BTreeMap<NodeId, u64> {
    let disputes = members.shard.group.disputes();
    let is_witness = |node| {
        voters.contains(node)
            && !disputes.contains_key(&node)
            && !found.is_confirmed_by_member(node, &disputes)
    };
    let (mut reached, mut too_far_behind, mut needs_leader) = (BTreeMap::new(), BTreeSet::new(), false);
    for other in others.iter_mut().filter(|other| is_witness(other.node)) {
        let applied = members.shard.group.applied_index();
        if other.applied < applied {
            match members
                .shard
                .group
                .request_dry_run(other.node, other.applied)
                .await
            {
                Ok(digest) => other.digests.push(digest),
                Err(DryRunError::NeedsLeader) => needs_leader = true,
                Err(DryRunError::Purged) => drop(too_far_behind.insert(other.node)),
                Err(error) => tracing::debug!(node = other.node, %error, "a voter has not rehearsed entries"),
            }
        } else if let Some(newest) = other.digests.iter().max_by_key(|digest| digest.index)
            && newest.index > applied
            && members.shard.group.own_log_yields_digest(*newest).await
        {
            reached.insert(other.node, newest.index);
        }
    }
    members.shard.group.allow_election_despite_mismatch(needs_leader);
    members.differing.0.lock().too_far_behind = too_far_behind;
    reached
}

/// The alarms about members whose state differs from this node's.
pub fn alarm_conditions(members: &Members) -> Vec<Condition> {
    let disputes = members.shard.group.disputes();
    let known = members.differing.0.lock();
    let advice = match known.too_far_behind.first() {
        _ if disputes.is_empty() => {
            "the one that differs from a majority of the voters stops by itself".to_owned()
        }
        None => {
            "this node serves nothing until a majority of the voters has decided. Start all voters".to_owned()
        }
        Some(behind) => format!(
            "this node serves nothing until a majority of the voters has decided, and node {behind} is too far behind for \
             that. If there is no other voter, make a new cluster from the node with the right data: `holdfast recover`"
        ),
    };
    let nodes: BTreeSet<_> = known.nodes.iter().chain(disputes.keys()).collect();
    let about = |node: &NodeId| Condition {
        kind: v1::AlarmKind::ReplicaDiffers,
        member: Some(*node),
        what: format!(
            "the state of node {node} differs from this node's after the same log entries, so one of the two is damaged; \
             {advice}"
        ),
    };
    nodes.into_iter().map(about).collect()
}

/// Whether another node's state digest reveals a divergence that this node did not know about.
pub fn is_new_divergence(members: &Members, node: NodeId, reported: StateDigest) -> bool {
    let own = members.shard.group.digest_after(reported.index);
    own.is_some_and(|own| own != reported.digest) && !members.differing.0.lock().nodes.contains(&node)
}

/// Converts a digest to its message for other nodes.
pub fn digest_to_message(digest: StateDigest) -> internal::StateDigest {
    internal::StateDigest {
        index: digest.index,
        digest: Bytes::copy_from_slice(&digest.digest),
    }
}

/// Parses a digest from another node. `None`: the message is malformed.
pub fn digest_from_message(message: &internal::StateDigest) -> Option<StateDigest> {
    let digest = message.digest[..].try_into().ok()?;
    let index = message.index;
    Some(StateDigest { index, digest })
}

/// Compares the digests of other members with those that this node had after the same entries.
fn compare_digests(
    own: impl Fn(u64) -> Option<[u8; 16]>,
    others: &[ReplicaReport],
    voters: &VoterSets,
) -> DigestComparison {
    let mut found = DigestComparison::default();
    let mut votes: BTreeMap<(u64, [u8; 16]), BTreeSet<NodeId>> = BTreeMap::new();
    for other in others {
        for &StateDigest { index, digest } in &other.digests {
            match own(index) {
                Some(own) if own == digest => {
                    let last = found.agreeing.entry(other.node).or_insert(index);
                    *last = index.max(*last);
                }
                Some(_) => {
                    let first = found.differing.entry(other.node).or_insert(index);
                    *first = index.min(*first);
                    votes.entry((index, digest)).or_default().insert(other.node);
                }
                None => {}
            }
        }
    }
    found
        .agreeing
        .retain(|node, _| !found.differing.contains_key(node));
    let mut majorities = votes
        .iter()
        .filter(|(_, nodes)| voters.have_majority(|node| nodes.contains(&node)));
    found.outvoted_at = majorities.next().map(|((index, _), _)| *index);
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The digests of a replica that was damaged at the log index `damaged`.
    fn test_digests(indexes: &[u64], damaged: Option<u64>) -> Vec<StateDigest> {
        let of = |index: u64| {
            let is_damaged = damaged.is_some_and(|damaged| index >= damaged);
            StateDigest {
                index,
                digest: [index as u8 + u8::from(is_damaged) * 100; 16],
            }
        };
        indexes.iter().map(|index| of(*index)).collect()
    }

    /// Looks up this node's digest by log index.
    fn own_digests(indexes: &[u64], damaged: Option<u64>) -> impl Fn(u64) -> Option<[u8; 16]> {
        let digests = test_digests(indexes, damaged);
        move |index| {
            let own = digests.iter().find(|own| own.index == index);
            own.map(|own| own.digest)
        }
    }

    fn replica(node: NodeId, indexes: &[u64], damaged: Option<u64>) -> ReplicaReport {
        ReplicaReport {
            node,
            applied: indexes.last().copied().unwrap_or_default(),
            digests: test_digests(indexes, damaged),
        }
    }

    /// The voters 1 to `count`.
    fn voters(count: u64) -> VoterSets {
        VoterSets(vec![(1..=count).collect()])
    }

    #[test]
    fn equal_replicas_may_be_at_different_entries() {
        let others = [replica(2, &[3, 4], None), replica(3, &[7, 8], None)];
        let found = compare_digests(own_digests(&[1, 2, 3], None), &others, &voters(3));
        let expected = DigestComparison {
            agreeing: [(2, 3)].into(),
            ..DigestComparison::default()
        };
        assert_eq!(found, expected);
    }

    #[test]
    fn the_replica_that_differs_from_a_majority_is_the_damaged_one() {
        let others = [replica(2, &[2, 3], None), replica(3, &[1, 2], None)];
        let found = compare_digests(own_digests(&[1, 2, 3], Some(2)), &others, &voters(3));
        assert_eq!(found.outvoted_at, Some(2));
        assert!(!found.is_confirmed_by_majority(1, &found.differing, &voters(3)));

        let others = [replica(2, &[2, 3], Some(2)), replica(3, &[1, 2], None)];
        let found = compare_digests(own_digests(&[1, 2, 3], None), &others, &voters(3));
        assert_eq!((&found.differing, found.outvoted_at), (&[(2, 2)].into(), None));
        assert!(found.is_confirmed_by_majority(1, &found.differing, &voters(3)));
    }

    #[test]
    fn a_voter_that_has_not_reached_the_disputed_entry_acquits_no_one() {
        let others = [replica(2, &[2, 3], None), replica(3, &[1], None)];
        let found = compare_digests(own_digests(&[1, 2, 3], Some(2)), &others, &voters(3));
        assert_eq!(found.agreeing, [(3, 1)].into());
        assert!(!found.is_confirmed_by_majority(1, &found.differing, &voters(3)));
    }

    #[test]
    fn while_the_voters_change_both_sets_must_judge() {
        let others = [replica(2, &[3], None), replica(3, &[3], Some(1))];
        let found = compare_digests(own_digests(&[3], None), &others, &voters(3));
        let both = |after: [NodeId; 3]| VoterSets(vec![[1, 2, 3].into(), after.into()]);
        assert!(found.is_confirmed_by_majority(1, &found.differing, &both([1, 2, 4])));
        assert!(!found.is_confirmed_by_majority(1, &found.differing, &both([1, 3, 4])));
    }

    #[test]
    fn without_a_majority_no_replica_stops() {
        // None of these is a majority: one of two voters, two voters that report different entries,
        // and two learners.
        for (others, count, is_acquitted) in [
            (vec![replica(2, &[2], Some(1))], 2, false),
            (
                vec![replica(2, &[2], Some(1)), replica(3, &[3], Some(1))],
                3,
                false,
            ),
            (
                vec![replica(11, &[2], Some(1)), replica(12, &[2], Some(1))],
                1,
                true,
            ),
        ] {
            let found = compare_digests(own_digests(&[1, 2, 3], None), &others, &voters(count));
            assert_eq!((found.differing.len(), found.outvoted_at), (others.len(), None));
            assert_eq!(
                found.is_confirmed_by_majority(1, &found.differing, &voters(count)),
                is_acquitted
            );
        }
    }
}
