//! Optimistic read-modify-write of rows outside accounts, such as rules and the progress of
//! background tasks.
//!
//! The leader reads the rows, decides, and proposes the new rows with guards for those that it has
//! read. If another change came first, a guard fails, and the leader decides again.

use std::sync::Arc;

use crate::fence;
use crate::reads::read_barrier;
use holdfast_machine::Mutation;
use holdfast_markers::reached;
use holdfast_node_base::deadline::Deadline;
use holdfast_node_base::failure::Failure;
use holdfast_storage::engine::View;
use holdfast_wire::status::Reason;

use super::Writer;
use super::proposal::{ProposalOutcome, leader_term, proposal_outcome, propose};

/// How many times a change is attempted if concurrent writes conflict with it.
const CHANGE_ATTEMPTS_MAX: u32 = 5;

/// How fresh the rows must be on which a change is decided.
#[derive(Debug, Clone, Copy)]
pub enum ReadFreshness {
    /// The locally applied rows. A leader that was deposed without noticing may have stale rows,
    /// but it cannot commit either.
    Applied,
    /// The rows include all acknowledged writes, after a read barrier. A response that writes
    /// nothing, such as an etag mismatch, needs this freshness. This mode serves callers' requests,
    /// so it also refuses to write if a restored cluster has replaced this one.
    Acknowledged(Deadline),
}

/// The result of a read-modify-write's decision: the rows to write, if any, and the value for its
/// caller.
pub struct WriteDecision<T> {
    mutation: Option<Mutation>,
    value: T,
}

impl<T> WriteDecision<T> {
    /// Writes nothing, and returns `value`.
    pub fn keep(value: T) -> Self {
        WriteDecision {
            mutation: None,
            value,
        }
    }

    /// Writes `mutation`, and returns `value` once it is applied.
    pub fn write(mutation: Mutation, value: T) -> Self {
        let mutation = Some(mutation);
        WriteDecision { mutation, value }
    }
}

/// The result of a read-modify-write with [`Writer::change`].
pub struct ChangeResult<T> {
    /// The value that the last attempt's [`WriteDecision`] returned.
    pub value: T,
    /// A log index at which the rows are in the decided state.
    pub index: u64,
    /// Whether the last decision wrote rows.
    pub is_written: bool,
}

impl Writer {
    /// Changes rows as `decide` says. `decide` runs again after a conflict, so it must have no side
    /// effects. `what` names the rows in error messages. This node must lead.
    pub async fn change<T>(
        &self,
        what: &str,
        basis: ReadFreshness,
        decide: impl Fn(&Arc<dyn View>) -> Result<WriteDecision<T>, Failure>,
    ) -> Result<ChangeResult<T>, Failure> {
        let shard = &self.shard;
        for _ in 0..CHANGE_ATTEMPTS_MAX {
            if let ReadFreshness::Acknowledged(deadline) = basis {
                read_barrier(shard, deadline).await?;
            }
            let term = leader_term(shard)?;
            let view = shard.group.view_at();
            let (view, mut index) = view.map_err(|error| shard.stop_on_unreadable_row(&error))?;
            let WriteDecision { mutation, value } = decide(&view)?;
            drop(view);
            if let (ReadFreshness::Acknowledged(_), Some(_)) = (basis, &mutation) {
                fence::refuse_if_fenced(shard.successor().as_deref())?;
            }
            let is_written = mutation.is_some();
            if let Some(mutation) = mutation {
                match proposal_outcome(propose(self, mutation, term).await)? {
                    ProposalOutcome::Applied { index: applied } => index = applied,
                    ProposalOutcome::Conflict => {
                        reached!("change.decided-again");
                        continue;
                    }
                }
            }
            return Ok(ChangeResult {
                value,
                index,
                is_written,
            });
        }
        let why = format!("other requests keep changing {what}");
        Err(Failure::new(Reason::Contention, why))
    }

    /// Proposes a mutation in this term. Returns whether its preconditions (guards) held.
    pub async fn mutate(&self, mutation: Mutation, term: u64) -> Result<bool, Failure> {
        let outcome = proposal_outcome(propose(self, mutation, term).await)?;
        Ok(matches!(outcome, ProposalOutcome::Applied { .. }))
    }
}
