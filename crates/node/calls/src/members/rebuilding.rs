//! Reintegrates nodes that were rebuilt after their data was damaged or lost.
//!
//! Such a node may have lost votes and log entries that the other members rely on, so it must not
//! vote under its old ID again. `holdfast serve` starts it without data and under a new ID, at its
//! old addresses. Members that still call the old node there learn the new ID from the refusal. The
//! leader then adds the new node as a learner. Once this has caught up, it gets the vote of the old
//! node, which is removed.
//!
//! The leader makes the same changes as an operator would, with the same checks. It reintegrates
//! one node at a time.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

use crate::Calls;
use crate::call::{Call, internal_context};
use crate::router::ExecuteOnLeader;
use holdfast_consensus::{GroupStatus, MemberRole, MemberStatus};
use holdfast_node_base::alarms::Condition;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::transport::peers::NODE_ID_KEY;
use holdfast_types::NodeId;
use holdfast_wire::status::ErrorView;
use holdfast_wire::v1;
use parking_lot::Mutex;
use tonic::Status;

use crate::members::changes::add_rebuilt_node;
use crate::members::{Members, standbys};

/// The timeout of a membership change.
const MEMBERSHIP_CHANGE_TIMEOUT: Duration = Duration::from_secs(60);
/// The pause after a membership change was refused.
const REFUSAL_BACKOFF: Duration = Duration::from_secs(10);
/// The error metadata key with the IDs that the refusing node had before it was rebuilt.
const FORMER_IDS_METADATA_KEY: &str = "former_node_ids";
/// The reason that is logged for the membership changes of a rebuild.
const REBUILD_REASON_TEXT: &str = "its data was damaged or lost, and it was rebuilt";

/// The damaged data that a node has kept since it was rebuilt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DamagedData {
    /// The directory to which the damaged data was moved.
    pub directory: PathBuf,
    /// The size of the damaged data, in bytes.
    pub bytes: u64,
}

/// What this node knows about nodes that were rebuilt, itself included.
#[derive(Debug, Default)]
pub struct RebuildState {
    /// The IDs that this node had before it was rebuilt, oldest first.
    former_ids: OnceLock<Vec<NodeId>>,
    damaged_data: Mutex<Option<DamagedData>>,
    /// Members that were rebuilt, and the IDs that they have now.
    rebuilt: Mutex<BTreeMap<NodeId, NodeId>>,
}

impl RebuildState {
    /// Records that this node was rebuilt. Only the first call has an effect.
    pub fn set_former_ids(&self, former_ids: Vec<NodeId>) {
        drop(self.former_ids.set(former_ids));
    }

    /// Replaces what is known about this node's damaged data. `None`: it has none.
    pub fn set_damaged_data(&self, damaged: Option<DamagedData>) {
        *self.damaged_data.lock() = damaged;
    }

    /// The size of this node's damaged data, bytes.
    pub fn damaged_bytes(&self) -> u64 {
        self.damaged_data.lock().as_ref().map_or(0, |data| data.bytes)
    }

    /// Records from the result of a call to `member` whether it was rebuilt. A rebuilt node refuses
    /// the call, and names its new ID.
    pub(crate) fn record_reply(&self, member: NodeId, refusal: Option<&Status>) {
        let mut rebuilt = self.rebuilt.lock();
        match refusal.and_then(|refusal| rebuilt_node_id(refusal, member)) {
            Some(new) => drop(rebuilt.insert(member, new)),
            None => drop(rebuilt.remove(&member)),
        }
    }
}

/// If this node was rebuilt, adds its former IDs to the error that refuses a call meant for another
/// node ID.
pub fn with_former_ids(members: &Members, refusal: Failure) -> Failure {
    match (members.rebuilding.former_ids.get(), refusal) {
        (Some(former), Failure::Local(problem)) => {
            let former: Vec<String> = former.iter().map(ToString::to_string).collect();
            (*problem).fact(FORMER_IDS_METADATA_KEY, former.join(",")).into()
        }
        (_, refusal) => refusal,
    }
}

/// The current ID of the node that refused a call for `member`, if `member` is one of its former
/// IDs.
fn rebuilt_node_id(refusal: &Status, member: NodeId) -> Option<NodeId> {
    let view = ErrorView::of(refusal)?;
    let mut former = view.metadata.get(FORMER_IDS_METADATA_KEY)?.split(',');
    if !former.any(|id| id.parse::<NodeId>() == Ok(member)) {
        return None;
    }
    view.metadata.get(NODE_ID_KEY)?.parse().ok()
}

/// The next membership change that reintegrates a rebuilt node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MembershipStep {
    /// Adds `new` as a learner, at the addresses of `old`.
    TakeIn { old: NodeId, new: NodeId },
    /// Gives `new` the vote of `old`.
    Replace { old: NodeId, new: NodeId },
    /// Removes a member that had no vote.
    Remove(NodeId),
}

/// Makes the next membership change for a rebuilt node. The leader calls this periodically.
pub async fn reintegrate_rebuilt_nodes(members: &Members) -> Result<(), Failure> {
    let status = members.shard.group.status();
    let rebuilt = members.rebuilding.rebuilt.lock().clone();
    let Some(step) = next_step(&status, &rebuilt) else {
        return Ok(());
    };
    if let Err(failure) = execute_step(&members.calls, &status, step).await {
        let refusal = failure.clone().into_peer_status();
        let why = refusal.message();
        tracing::warn!(?step, why, "a node that was rebuilt cannot be brought back yet");
        tokio::time::sleep(REFUSAL_BACKOFF).await;
        return Err(failure);
    }
    Ok(())
}

/// The next change, if any is due. `rebuilt` maps old member IDs to their current IDs.
fn next_step(status: &GroupStatus, rebuilt: &BTreeMap<NodeId, NodeId>) -> Option<MembershipStep> {
    if status.membership_changing() || !status.membership_committed {
        return None;
    }
    let member = |id: NodeId| status.members.iter().find(|member| member.id == id);
    let pairs: Vec<(&MemberStatus, NodeId)> = rebuilt
        .iter()
        .filter_map(|(old, new)| Some((member(*old)?, *new)))
        .collect();
    // If a node lost its data again while catching up, the membership contains two of its former
    // IDs.
    let has_twin = |new: NodeId| pairs.iter().filter(|(_, other)| *other == new).count() > 1;
    let mut outdated = pairs
        .iter()
        .filter(|(old, new)| old.role == MemberRole::Learner && has_twin(*new));
    if let Some((old, _)) = outdated.next() {
        return Some(MembershipStep::Remove(old.id));
    }
    // Reintegrate one rebuilt node at a time: add the next only after the current one has replaced
    // the member with its former ID.
    let begun = pairs.iter().find(|(_, new)| member(*new).is_some());
    let (old, new) = *begun.or(pairs.first())?;
    match member(new) {
        None => Some(MembershipStep::TakeIn { old: old.id, new }),
        Some(_) if old.role == MemberRole::Learner => Some(MembershipStep::Remove(old.id)),
        Some(found) if found.role == MemberRole::Voter || standbys::is_promotable(status, found) => {
            Some(MembershipStep::Replace { old: old.id, new })
        }
        Some(_) => None,
    }
}

/// Executes a change as if an operator had requested it.
async fn execute_step(calls: &Calls, status: &GroupStatus, step: MembershipStep) -> Result<(), Failure> {
    let call = Call::internal(MEMBERSHIP_CHANGE_TIMEOUT);
    match step {
        MembershipStep::TakeIn { old, new } => {
            Box::pin(add_rebuilt_node(
                &calls.writer,
                &call,
                (old, new),
                REBUILD_REASON_TEXT,
            ))
            .await
        }
        MembershipStep::Replace { old, new } => {
            standbys::replace_voter(calls, &call, status, (old, new), REBUILD_REASON_TEXT).await
        }
        MembershipStep::Remove(node_id) => {
            let request = v1::RemoveMemberRequest {
                node_id,
                expected_membership_id: status.membership_id.clone(),
                context: Some(internal_context(REBUILD_REASON_TEXT)),
                ..v1::RemoveMemberRequest::default()
            };
            Box::pin(request.run(calls, &call, None)).await.map(drop)
        }
    }
}

/// The alarm that this node was rebuilt (restarted empty after data damage). It lasts until the
/// node is a member and an operator has deleted the damaged data.
pub fn alarm_condition(members: &Members) -> Option<Condition> {
    let former = members.rebuilding.former_ids.get()?.last()?;
    let me = members.node.id();
    let damaged = members.rebuilding.damaged_data.lock().clone();
    let what = match damaged {
        _ if !members.shard.is_member() => format!(
            "the data of node {former} was damaged or lost, so the node begins again as node {me}. It waits until the leader \
             adds it. If node {former} is no longer a member, add this node with `holdfast cluster add-learner {me}`"
        ),
        Some(DamagedData { directory, bytes }) => format!(
            "this node was node {former} until its data was damaged, and was rebuilt from the other nodes. Check its disk and \
             memory, then delete {} ({} MiB). While this directory exists, the node is not rebuilt again",
            directory.display(),
            bytes.div_ceil(1 << 20)
        ),
        None => return None,
    };
    Some(Condition {
        kind: v1::AlarmKind::NodeRebuilt,
        member: None,
        what,
    })
}

#[cfg(test)]
mod tests {
    use holdfast_wire::status::{Problem, Reason};

    use super::*;
    use crate::members::standbys::testing::{member, status};

    #[test]
    fn a_refusal_tells_the_new_id_of_a_node_that_was_rebuilt() {
        let refusal = Problem::new(Reason::NotLeader, "this is node 1000003").fact(NODE_ID_KEY, 1_000_003);
        assert_eq!(rebuilt_node_id(&refusal.to_status(), 3), None, "a wrong address");
        let refusal = refusal.fact(FORMER_IDS_METADATA_KEY, "3,4").to_status();
        assert_eq!(rebuilt_node_id(&refusal, 3), Some(1_000_003));
        assert_eq!(rebuilt_node_id(&refusal, 5), None);

        let known = RebuildState::default();
        known.record_reply(3, Some(&refusal));
        assert_eq!(known.rebuilt.lock().get(&3), Some(&1_000_003));
        known.record_reply(3, None);
        assert!(known.rebuilt.lock().is_empty(), "node 3 itself has answered");
    }

    #[test]
    fn a_rebuilt_node_joins_catches_up_and_gets_its_vote_back() {
        use MemberRole::{Learner, Voter};
        let rebuilt = BTreeMap::from([(3, 13)]);
        let mut members = vec![
            member(1, Voter, None),
            member(2, Voter, Some(0)),
            member(3, Voter, None),
        ];
        let next = |members: &[MemberStatus]| next_step(&status(members.to_vec()), &rebuilt);
        assert_eq!(next(&members[..2]), None, "node 3 was removed");
        assert_eq!(next(&members), Some(MembershipStep::TakeIn { old: 3, new: 13 }));

        let mut new = member(13, Learner, Some(0));
        new.matched = Some(10);
        members.push(new);
        assert_eq!(next(&members), None, "it is catching up");
        members[3] = member(13, Learner, Some(0));
        assert_eq!(next(&members), Some(MembershipStep::Replace { old: 3, new: 13 }));

        // A rebuilt standby remains a standby.
        members[2] = member(3, Learner, None);
        assert_eq!(next(&members), Some(MembershipStep::Remove(3)));
    }

    #[test]
    fn a_node_may_lose_its_data_again_while_it_catches_up() {
        let mut members: Vec<_> = (1..=3).map(|id| member(id, MemberRole::Voter, None)).collect();
        members.push(member(13, MemberRole::Learner, None));
        let step = next_step(&status(members), &BTreeMap::from([(3, 23), (13, 23)]));
        assert_eq!(step, Some(MembershipStep::Remove(13)));
    }

    #[test]
    fn nodes_are_rebuilt_one_after_the_other() {
        use MemberRole::{Learner, Voter};
        let rebuilt = BTreeMap::from([(2, 12), (3, 13)]);
        let mut members: Vec<_> = (1..=5).map(|id| member(id, Voter, None)).collect();
        members.push(member(13, Learner, Some(0)));
        members[5].matched = Some(10);
        assert_eq!(next_step(&status(members.clone()), &rebuilt), None);
        // Node 13 has replaced node 3.
        members.remove(2);
        let step = next_step(&status(members), &rebuilt);
        assert_eq!(step, Some(MembershipStep::TakeIn { old: 2, new: 12 }));
    }
}
