//! Membership changes: add, promote, remove, replace, and new addresses. A request may name the
//! membership that it expects, and is refused if the membership has changed since.

use std::sync::Arc;

use crate::Calls;
use crate::call::{CLUSTER_CALLER, Call};
use crate::router::ExecuteOnLeader;
use holdfast_consensus::{GroupStatus, MemberRole, MemberStatus};
use holdfast_markers::{crash_point, planted, reached};
use holdfast_node_base::admission::Permit;
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::write::Writer;
use holdfast_node_shard::{Shard, reads};
use holdfast_types::{Actor, FieldViolation, Location, NodeId, Rejection};
use holdfast_wire::convert::members::{self, MembershipChangeOptions};
use holdfast_wire::status::Reason;
use holdfast_wire::v1;

use super::messages::{self, from_message, membership, to_message};
use super::refusals::{membership_change_error, promotion_error, require_member, stale_membership_error};
use crate::members::Members;
use crate::members::{joining, roster};

macro_rules! membership_changes {
    ($($request:ident => $convert:path, $change:path, on $part:ident, continues: $continues:literal;)*) => {
        $(
            impl ExecuteOnLeader<Members> for v1::$request {
                const RESUMES_ON_NEXT_LEADER: bool = $continues;

                async fn run(
                    self,
                    calls: &Calls,
                    call: &Call,
                    _permit: Option<Arc<Permit>>,
                ) -> Result<Self::Response, Failure> {
                    require_leadership(&calls.shard, call).await?;
                    let planned: DryRunResult = Box::pin($change(&calls.$part, call, $convert(self)?)).await?;
                    let membership = planned.unwrap_or_else(|| membership(&calls.shard.group.status()));
                    Ok(Self::Response { membership: Some(membership) })
                }
            }
        )*
    };
}

membership_changes! {
    AddLearnerRequest => members::add_learner, add_learner, on writer, continues: false;
    PromoteMemberRequest => members::promote_member, promote_learner, on shard, continues: false;
    RemoveMemberRequest => members::remove_member, execute_removal, on writer, continues: false;
    ReplaceMemberRequest => members::replace_member, execute_replacement, on writer, continues: true;
    SetMemberAddressesRequest => members::set_member_addresses, set_addresses,
        on shard, continues: false;
}

/// Checks that this node is still the leader. A leader that was deposed without noticing would
/// answer from a stale membership ("is already a member"). During joint consensus, there may be no
/// quorum to ask. In that case, `holdfast-consensus` asks the remaining nodes before it ends the
/// change.
async fn require_leadership(shard: &Shard, call: &Call) -> Result<(), Failure> {
    if shard.leadership().is_me && !shard.group.status().membership_changing() {
        reads::read_barrier(shard, call.deadline).await?;
    }
    if shard.leadership().is_me {
        Ok(())
    } else {
        Err(shard.not_leader())
    }
}

/// The resulting membership of a dry run. `None`: the change was executed.
type DryRunResult = Option<v1::Membership>;

/// The membership as it would be after `change`.
fn dry_run_membership(status: &GroupStatus, change: impl FnOnce(&mut Vec<v1::Member>)) -> DryRunResult {
    let mut planned = membership(status);
    planned.membership_id.clear();
    change(&mut planned.members);
    planned.members.sort_by_key(|member| member.node_id);
    Some(planned)
}

async fn add_learner(
    writer: &Writer,
    call: &Call,
    learner: (NodeId, v1::MemberAddresses, MembershipChangeOptions),
) -> Result<DryRunResult, Failure> {
    add_member(writer, call, learner, None).await
}

/// Adds a learner. If it is to replace the member `replaced`, it may have the same addresses.
async fn add_member(
    writer: &Writer,
    call: &Call,
    (node, addresses, terms): (NodeId, v1::MemberAddresses, MembershipChangeOptions),
    replaced: Option<NodeId>,
) -> Result<DryRunResult, Failure> {
    let shard = &writer.shard;
    let status = shard.group.status();
    require_expected_membership_id(&status, &terms)?;
    let mut location = roster::location(shard, node)?;
    let mut addresses = from_message(addresses);
    match status.members.iter().find(|member| member.id == node) {
        Some(known) if !known.addresses.has_same_addresses(&addresses) => {
            return Err(Failure::new(
                Reason::MemberExists,
                format!(
                    "node {node} is already a member, at {}; node ids are never reused",
                    known.addresses.peer
                ),
            ));
        }
        // The node is already a member. Do not propose it again: that could undo a concurrent
        // removal.
        Some(_) if !terms.validate_only => return Ok(None),
        Some(_) => {}
        None => {
            roster::require_not_removed(shard, node)?;
            let (directory, reported) = joining::verify_new_member(shard, node, &addresses).await?;
            (addresses.directory, location) = (Some(directory), reported);
            // The node may have been added and removed in the meantime.
            roster::require_not_removed(shard, node)?;
        }
    }
    if replaced.is_some_and(|old| is_voter(&status, old)) {
        require_not_read_replica(&location, node, "new_node_id")?;
    }
    if terms.validate_only {
        return Ok(dry_run_membership(&status, |members| {
            if members.iter().all(|member| member.node_id != node) {
                members.push(v1::Member {
                    node_id: node,
                    role: v1::MemberRole::Learner.into(),
                    addresses: Some(to_message(&addresses)),
                    location: messages::location(&location),
                });
            }
        }));
    }
    // Store the node's location, which has the read replica flag, before adding the node. Otherwise
    // the leader could mistake a read replica for a standby, and promote it.
    if location != roster::location(shard, node)? {
        roster::update_member_record(writer, node, |member| member.location = location.clone()).await?;
    }
    roster::load_locations(shard, Some(node));
    let (group, based_on, until) = (&shard.group, terms.expected_membership_id, call.deadline.at());
    let added = match replaced {
        Some(old) => group.add_replacement(node, addresses, old, based_on, until).await,
        None => group.add_learner(node, addresses, based_on, until).await,
    };
    let id = added.map_err(|error| membership_change_error(shard, error, Reason::MemberExists))?;
    crash_point!("membership.learner-added").await;
    log_change(&terms.actor, &id, &format!("node {node} was added as a learner"));
    Ok(None)
}

/// Adds a rebuilt node as a learner, at the addresses of its former ID `old`. `why` is logged.
pub(crate) async fn add_rebuilt_node(
    writer: &Writer,
    call: &Call,
    (old, new): (NodeId, NodeId),
    why: &str,
) -> Result<(), Failure> {
    require_leadership(&writer.shard, call).await?;
    let status = writer.shard.group.status();
    let Some(member) = status.members.iter().find(|member| member.id == old) else {
        return Ok(());
    };
    let terms = MembershipChangeOptions {
        expected_membership_id: Some(status.membership_id.clone()),
        validate_only: false,
        actor: Actor {
            actor: CLUSTER_CALLER.to_owned(),
            reason: why.to_owned(),
            ..Actor::default()
        },
    };
    let learner = (new, to_message(&member.addresses), terms);
    add_member(writer, call, learner, Some(old)).await.map(drop)
}

/// Logs a change of the membership, with its actor and reason.
fn log_change(actor: &Actor, membership: &str, what: &str) {
    let Actor { actor, reason, .. } = actor;
    tracing::info!(membership, actor, reason, "{what}");
}

async fn promote_learner(
    shard: &Shard,
    call: &Call,
    (node, terms): (NodeId, MembershipChangeOptions),
) -> Result<DryRunResult, Failure> {
    let status = shard.group.status();
    require_expected_membership_id(&status, &terms)?;
    require_member(&status, node)?;
    if is_voter(&status, node) && !status.membership_changing() {
        return Ok(None);
    }
    if !is_voter(&status, node) {
        require_not_read_replica(&roster::location(shard, node)?, node, "node_id")?;
    }
    if terms.validate_only {
        require_quorum_after_change(shard, call, None, Some(node)).await?;
        return Ok(dry_run_membership(&status, |members| {
            for member in members.iter_mut().filter(|member| member.node_id == node) {
                member.set_role(v1::MemberRole::Voter);
            }
        }));
    }
    let promoted = shard
        .group
        .promote(node, terms.expected_membership_id, call.deadline.at());
    let id = promoted
        .await
        .map_err(|error| promotion_error(shard, error, Some(node)))?;
    log_change(&terms.actor, &id, &format!("node {node} was promoted to voter"));
    Ok(None)
}

async fn execute_removal(
    writer: &Writer,
    call: &Call,
    (node, terms): (NodeId, MembershipChangeOptions),
) -> Result<DryRunResult, Failure> {
    let status = writer.shard.group.status();
    require_expected_membership_id(&status, &terms)?;
    require_member(&status, node)?;
    if !status.membership_changing() {
        require_quorum_after_change(&writer.shard, call, Some(node), None).await?;
    }
    if terms.validate_only {
        return Ok(dry_run_membership(&status, |members| {
            members.retain(|member| member.node_id != node);
        }));
    }
    // Mark the node ID as retired before removing the member, so that no removed ID goes
    // unrecorded. If the removal then fails, the member continues as before. During joint
    // consensus, no row can be written, but the ID was then already marked before that change
    // began.
    if !status.membership_changing() {
        roster::update_member_record(writer, node, |member| member.retired = true).await?;
    }
    crash_point!("membership.retired-not-removed").await;
    let removed = writer
        .shard
        .group
        .remove(node, terms.expected_membership_id, call.deadline.at());
    let id = removed
        .await
        .map_err(|error| membership_change_error(&writer.shard, error, Reason::QuorumAtRisk))?;
    log_change(&terms.actor, &id, &format!("node {node} was removed"));
    Ok(None)
}

async fn execute_replacement(
    writer: &Writer,
    call: &Call,
    replace: members::ReplaceMember,
) -> Result<DryRunResult, Failure> {
    let members::ReplaceMember {
        old,
        new,
        addresses,
        terms,
    } = replace;
    let status = writer.shard.group.status();
    require_expected_membership_id(&status, &terms)?;
    let known = |node| status.members.iter().any(|member| member.id == node);
    // Either this request is the retry of a completed one, or the old node was removed before the
    // replacement was complete. In the second case, only the new node's vote is missing.
    if known(new) && !known(old) && roster::is_retired(&writer.shard, old) {
        if roster::location(&writer.shard, old)?.read_replica && !is_voter(&status, new) {
            return Ok(None);
        }
        if !is_voter(&status, new) {
            reached!("membership.replaced-after-removal");
        }
        return promote_learner(&writer.shard, call, (new, terms)).await;
    }
    require_member(&status, old)?;
    if status.membership_changing() {
        let ended = writer
            .shard
            .group
            .replace(old, new, None, call.deadline.at())
            .await;
        let id = ended.map_err(|error| promotion_error(&writer.shard, error, Some(new)))?;
        log_change(&terms.actor, &id, &format!("node {new} has replaced node {old}"));
        return Ok(None);
    }
    let location = roster::location(&writer.shard, new)?;
    if is_voter(&status, old) {
        require_not_read_replica(&location, new, "new_node_id")?;
    }
    require_quorum_after_change(&writer.shard, call, Some(old), Some(new)).await?;
    if terms.validate_only {
        return Ok(dry_run_membership(&status, |members| {
            members.retain(|member| ![old, new].contains(&member.node_id));
            members.push(v1::Member {
                node_id: new,
                role: v1::MemberRole::Voter.into(),
                addresses: Some(addresses),
                location: messages::location(&location),
            });
        }));
    }
    // The first step of a replacement changes the membership. So the later steps must not check it
    // against the membership that the caller expects.
    let next = MembershipChangeOptions {
        expected_membership_id: None,
        ..terms.clone()
    };
    add_member(writer, call, (new, addresses, terms), Some(old)).await?;
    let swapped = swap_members(writer, call, &status, (old, new), next).await;
    swapped.map_err(|failure| failure.after(&format!("node {new} has joined to replace node {old}")))
}

/// Replaces `old` with the member `new`. `before` is the status from before `new` joined.
async fn swap_members(
    writer: &Writer,
    call: &Call,
    before: &GroupStatus,
    (old, new): (NodeId, NodeId),
    terms: MembershipChangeOptions,
) -> Result<DryRunResult, Failure> {
    if !is_voter(before, old) || is_voter(before, new) {
        if !roster::location(&writer.shard, new)?.read_replica {
            promote_learner(&writer.shard, call, (new, terms.clone())).await?;
        }
        return execute_removal(writer, call, (old, terms)).await;
    }
    roster::update_member_record(writer, old, |member| member.retired = true).await?;
    crash_point!("membership.retired-not-replaced").await;
    let swapped = writer
        .shard
        .group
        .replace(old, new, None, call.deadline.at())
        .await;
    let id = swapped.map_err(|error| promotion_error(&writer.shard, error, Some(new)))?;
    log_change(&terms.actor, &id, &format!("node {new} has replaced node {old}"));
    Ok(None)
}

/// Changes the addresses of a member. It must answer at the new peer address, with the data
/// directory that it had before.
async fn set_addresses(
    shard: &Shard,
    call: &Call,
    (node, addresses, terms): (NodeId, v1::MemberAddresses, MembershipChangeOptions),
) -> Result<DryRunResult, Failure> {
    let status = shard.group.status();
    require_expected_membership_id(&status, &terms)?;
    require_member(&status, node)?;
    let addresses = from_message(addresses);
    let is_known =
        |member: &MemberStatus| member.id == node && member.addresses.has_same_addresses(&addresses);
    if status.members.iter().any(is_known) && !terms.validate_only {
        return Ok(None);
    }
    let (found, _) = joining::verify_new_member(shard, node, &addresses).await?;
    if shard.group.directory_of(node).is_some_and(|known| known != found) {
        return Err(Failure::new(
            Reason::MemberExists,
            format!(
                "node {node} answers at {}, but without the data directory that it had, so it has lost votes and log entries; \
                 give the new machine a new node id, and replace node {node} with it",
                addresses.peer
            ),
        ));
    }
    if terms.validate_only {
        return Ok(dry_run_membership(&status, |members| {
            for member in members.iter_mut().filter(|member| member.node_id == node) {
                member.addresses = Some(to_message(&addresses));
            }
        }));
    }
    let peer = addresses.peer.clone();
    let changed =
        shard
            .group
            .set_addresses(node, addresses, terms.expected_membership_id, call.deadline.at());
    let id = changed
        .await
        .map_err(|error| membership_change_error(shard, error, Reason::MemberExists))?;
    log_change(&terms.actor, &id, &format!("node {node} is now at {peer}"));
    Ok(None)
}

/// Refuses to give a read replica a vote. `field` is the request field with the node's ID.
pub(super) fn require_not_read_replica(
    location: &Location,
    node: NodeId,
    field: &str,
) -> Result<(), Rejection> {
    if !location.read_replica || planted!("replica-gets-a-vote") {
        return Ok(());
    }
    reached!("membership.read-replica-refused");
    let why = format!("names node {node}, which is a read replica (node.read_replica) and never gets a vote");
    Err(Rejection::Invalid(vec![FieldViolation::new(field, why)]))
}

fn is_voter(status: &GroupStatus, node: NodeId) -> bool {
    status
        .members
        .iter()
        .any(|member| member.id == node && member.role == MemberRole::Voter)
}

/// Refuses a request whose expected membership ID is not the current one. The consensus layer
/// checks this again when it makes the change.
fn require_expected_membership_id(
    status: &GroupStatus,
    terms: &MembershipChangeOptions,
) -> Result<(), Failure> {
    match &terms.expected_membership_id {
        Some(expected) if *expected != status.membership_id => {
            Err(stale_membership_error(&status.membership_id))
        }
        _ => Ok(()),
    }
}

/// Refuses a change after which no quorum of the voters would be reachable.
async fn require_quorum_after_change(
    shard: &Shard,
    call: &Call,
    leaves: Option<NodeId>,
    joins: Option<NodeId>,
) -> Result<(), Failure> {
    let checked = shard.group.check_quorum(leaves, joins, call.deadline.at()).await;
    checked.map_err(|error| membership_change_error(shard, error, Reason::QuorumAtRisk))
}
