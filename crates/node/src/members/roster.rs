//! Node ids are never reused.
//!
//! If a node loses its log and votes again under its old id, it can undo what a quorum agreed on
//! (Alagappan et al., *Protocol-Aware Recovery for Consensus-Based Storage*, FAST'18). So the
//! cluster remembers, in replicated rows, which ids have held a part of the log and which were
//! removed. A removed id cannot be added again. `joining` refuses an empty node whose id has been
//! used.

use holdfast_machine::Expect;
use holdfast_markers::reached;
use holdfast_storage::schema::member::{self as row, Member};
use holdfast_types::NodeId;
use holdfast_wire::status::Reason;

use crate::base::failure::Failure;
use crate::core::Core;
use crate::write::write_path::{self, ProposalOutcome, proposal_outcome, propose};

/// How many times the change of a row is attempted while other requests change it, too.
const ATTEMPTS: u32 = 3;

/// Whether a node id has held a part of the log or was removed, as far as this node has applied the
/// log.
pub(crate) fn used(core: &Core, node: NodeId) -> bool {
    is_remembered(core, node, |member| member.joined || member.retired)
}

/// Whether a node id was removed, or is about to be, as far as this node has applied the log.
pub(crate) fn is_retired(core: &Core, node: NodeId) -> bool {
    is_remembered(core, node, |member| member.retired)
}

fn is_remembered(core: &Core, node: NodeId, so: fn(&Member) -> bool) -> bool {
    match row::read(&*core.group.view(), node) {
        Ok(found) => found.is_some_and(|found| so(&found.value)),
        Err(error) => {
            drop(core.stop_on_unreadable_row(&error));
            false
        }
    }
}

/// Refuses a removed node id.
pub(crate) fn free(core: &Core, node: NodeId) -> Result<(), Failure> {
    let found = row::read(&*core.group.view(), node).map_err(|error| core.stop_on_unreadable_row(&error))?;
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

/// Changes the record of a node id. On the leader only.
pub(crate) async fn remember(core: &Core, node: NodeId, change: fn(&mut Member)) -> Result<(), Failure> {
    for _ in 0..ATTEMPTS {
        let term = write_path::leading(core)?;
        let found =
            row::read(&*core.group.view(), node).map_err(|error| core.stop_on_unreadable_row(&error))?;
        let (before, expect) = match found {
            Some(found) => (found.value, Expect::Stamp(found.stamp)),
            None => (Member::default(), Expect::Absent),
        };
        let mut after = before;
        change(&mut after);
        if after == before {
            return Ok(());
        }
        let proposal = propose(core, row::mutation(node, after, expect), term, ());
        if let ProposalOutcome::Applied { .. } = proposal_outcome(proposal.await)? {
            return Ok(());
        }
    }
    Err(Failure::new(
        Reason::Contention,
        "other requests keep changing the record of this node",
    ))
}

/// Records every member that is known to hold a part of the log. A duty of the leader.
pub(crate) async fn keep(core: &Core) {
    for member in core.group.status().members {
        let holds = member.id == core.node_id() || member.matched.is_some();
        if holds
            && remember(core, member.id, |member| member.joined = true)
                .await
                .is_err()
        {
            return;
        }
    }
}

/// The committed membership that no longer includes a removed node; empty if the node was not
/// removed.
///
/// An id is marked as retired before its removal is proposed. So the mark alone is not enough: a
/// committed membership must be without the node.
pub(crate) fn removed_by(core: &Core, node: NodeId) -> String {
    let retired = is_retired(core, node);
    let status = core.group.status();
    let member = status.members.iter().any(|member| member.id == node);
    if retired && status.membership_committed && !member {
        status.membership_id
    } else {
        String::new()
    }
}
