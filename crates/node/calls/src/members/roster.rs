//! The record of all node IDs that were ever used, so that none is reused.
//!
//! If a node loses its log and votes again under its old ID, it can undo what a quorum agreed on
//! (Alagappan et al., *Protocol-Aware Recovery for Consensus-Based Storage*, FAST'18). So the
//! cluster remembers, in replicated rows, which IDs have held a part of the log and which were
//! removed. A removed ID cannot be added again. `initial_members` refuses an empty node whose ID
//! has been used.
//!
//! The rows also say each node's zone and region. That is not in Raft's membership, because earlier
//! releases could not read it there.

use holdfast_machine::ExpectedRowState;
use holdfast_markers::reached;
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::Shard;
use holdfast_node_shard::write::Writer;
use holdfast_node_shard::write::change::{ReadFreshness, WriteDecision};
use holdfast_storage::schema::member::{self as row, Member};
use holdfast_types::{Location, NodeId};
use holdfast_wire::status::Reason;

use super::Members;

/// Whether the node with this ID has ever stored log entries or was removed, according to this
/// node's applied state.
pub fn is_node_id_used(shard: &Shard, node: NodeId) -> bool {
    member_record_matches(shard, node, |member| member.joined || member.retired)
}

/// Whether a node ID was removed, or is about to be, as far as this node has applied the log.
pub(crate) fn is_retired(shard: &Shard, node: NodeId) -> bool {
    member_record_matches(shard, node, |member| member.retired)
}

/// Whether the stored records of used node IDs certainly belong to this cluster. After `holdfast
/// recover`, the only member has the old cluster's rows until it has applied its log.
fn roster_is_from_this_cluster(shard: &Shard) -> bool {
    let status = shard.group.status();
    status.recovered || status.members.len() > 1
}

fn member_record_matches(shard: &Shard, node: NodeId, so: fn(&Member) -> bool) -> bool {
    if !roster_is_from_this_cluster(shard) {
        return false;
    }
    match row::read(&*shard.group.view(), node) {
        Ok(found) => found.is_some_and(|found| so(&found.value)),
        Err(error) => {
            drop(shard.stop_on_unreadable_row(&error));
            false
        }
    }
}

/// Refuses a removed node ID.
pub(crate) fn require_not_removed(shard: &Shard, node: NodeId) -> Result<(), Failure> {
    let found =
        row::read(&*shard.group.view(), node).map_err(|error| shard.stop_on_unreadable_row(&error))?;
    match found {
        Some(found) if found.value.retired => {
            reached!("roster.removed-id-refused");
            Err(Failure::new(
                Reason::MemberExists,
                format!(
                    "node {node} was a member and has been removed; node ids are never reused, so choose a new one"
                ),
            ))
        }
        _ => Ok(()),
    }
}

/// Changes the record of a node ID. On the leader only.
pub(crate) async fn update_member_record(
    writer: &Writer,
    node: NodeId,
    change: impl Fn(&mut Member),
) -> Result<(), Failure> {
    let changed = writer.change("the record of this node", ReadFreshness::Applied, |view| {
        let found = row::read(&**view, node).map_err(|error| writer.shard.stop_on_unreadable_row(&error))?;
        let (before, expect) = match found {
            Some(found) => (found.value, ExpectedRowState::Stamp(found.stamp)),
            None => (Member::default(), ExpectedRowState::Absent),
        };
        let mut after = before.clone();
        change(&mut after);
        Ok(match after == before {
            true => WriteDecision::keep(()),
            false => WriteDecision::write(row::mutation(node, after, expect), ()),
        })
    });
    changed.await.map(drop)
}

/// Stores the node ID and location of every member that is known to hold log entries. The leader
/// calls this periodically.
pub async fn record_members(members: &Members) -> Result<(), Failure> {
    let (writer, me) = (&members.writer, members.node.id());
    let mut locations = members.reported_locations.lock().clone();
    locations.insert(me, members.node.config.location());
    for member in writer.shard.group.status().members {
        let (holds, location) = (
            member.id == me || member.matched.is_some(),
            locations.get(&member.id),
        );
        let change = |record: &mut Member| {
            record.joined |= holds;
            record.location = location.unwrap_or(&record.location).clone();
        };
        update_member_record(writer, member.id, change).await?;
    }
    load_locations(&writer.shard, None);
    Ok(())
}

/// A node's zone and region, as far as this node has applied the log.
pub fn location(shard: &Shard, node: NodeId) -> Result<Location, Failure> {
    let found = shard.read_applied(|view| row::read(view, node))?;
    Ok(found.map(|found| found.value.location).unwrap_or_default())
}

/// Passes the locations of all members, and of the node `joining`, to the Raft group.
pub fn load_locations(shard: &Shard, joining: Option<NodeId>) {
    let nodes = shard.group.members().into_keys().chain(joining);
    let locations = nodes.map(|node| Ok((node, location(shard, node)?)));
    // A read error can be ignored here, because it has already stopped the node.
    if let Ok(locations) = locations.collect::<Result<_, Failure>>() {
        shard.group.set_locations(locations);
    }
}

/// The ID of the committed membership that no longer includes a removed node; empty if the node was
/// not removed.
///
/// An ID is marked as retired before its removal is proposed. So the mark alone is not enough: a
/// committed membership must be without the node.
pub fn membership_id_after_removal(shard: &Shard, node: NodeId) -> String {
    let retired = is_retired(shard, node);
    let status = shard.group.status();
    let member = status.members.iter().any(|member| member.id == node);
    if retired && status.membership_committed && !member {
        status.membership_id
    } else {
        String::new()
    }
}
