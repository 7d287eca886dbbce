//! The units of work in the sequencer's queue, and their answers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use holdfast_accounts::{ImportAction, ItemKey, ItemStepResults, Request};
use holdfast_consensus::{Committed, ProposeError};
use holdfast_machine::Mutation;
use holdfast_markers::{planted, reached};
use holdfast_node_base::admission::Permit;
use holdfast_node_base::deadline::Deadline;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::lifecycle::TaskGuard;
use holdfast_node_base::stages::Timeline;
use holdfast_storage::engine::View;
use holdfast_storage::reading::Reading;
use holdfast_types::{Account, Item, RealmNumber};
use holdfast_wire::status::OutcomeView;
use tokio::sync::oneshot;

use crate::write::preparation::SpeculativeEvaluations;

/// The result of a successful request.
#[derive(Debug, Clone)]
pub struct Done {
    /// The account's current state. For a retry of an executed request, it includes any later
    /// changes. If the request changed only the account's items, the personal data fields may be
    /// empty.
    pub account: Account,
    /// The account's revision after the change of this request.
    pub revision: u64,
    /// What an import did with its item. `None` for other requests, and for items that an older
    /// release imported.
    pub action: Option<ImportAction>,
    /// How many of the imported item's credentials were ignored. 0 for a replayed request.
    pub credentials_ignored: u32,
    /// The results of a transaction's steps on items.
    pub items: ItemStepResults,
    /// The items that the transaction read and deleted with `take`.
    pub taken: Vec<(ItemKey, Item)>,
    /// The realm that the request was executed in.
    pub realm: RealmNumber,
    /// A log index at or after the entry of this change.
    pub index: u64,
}

/// The answer to one request.
pub type Answer = Result<Done, Failure>;

/// Requests that arrived together and wait for their answers. If the job is dropped, its caller
/// learns that the node is stopping.
pub(crate) struct Job {
    /// The requests. They become part of the same log entry, in this order.
    pub(crate) requests: Vec<Request>,
    pub(crate) early: SpeculativeEvaluations,
    pub(crate) deadline: Deadline,
    pub(crate) progress: Arc<ProposalState>,
    /// The timeline of the call that the requests belong to.
    pub(crate) timeline: Timeline,
    /// How many evaluations were discarded because their entry had no effect.
    pub(crate) attempts: u32,
    /// Receives an answer to each request, in their order.
    pub(crate) answers: oneshot::Sender<Vec<Answer>>,
    /// The call's permit. It is held until the work has ended, even if the caller stops waiting.
    pub(crate) _permit: Option<Arc<Permit>>,
    /// Makes a shutdown wait for this job.
    pub(crate) _running: TaskGuard,
}

/// Whether these are import items or internal requests, which no interactive client waits for.
pub(super) fn is_bulk(requests: &[Request]) -> bool {
    requests
        .first()
        .is_some_and(|first| first.operation.imports() || first.request_id.is_none())
}

impl Job {
    /// Whether the requests are items of an import.
    pub(crate) fn is_import(&self) -> bool {
        self.requests
            .first()
            .is_some_and(|first| first.operation.imports())
    }

    pub(crate) fn finish(self, answers: Vec<Answer>) {
        // The caller may have disconnected.
        drop(self.answers.send(answers));
    }

    /// Sends the answers, with `index` as the log index at which they took effect.
    pub(crate) fn finish_at_log_index(self, index: u64, answers: Vec<Answer>) {
        let at_index = |answer: Answer| answer.map(|done| Done { index, ..done });
        self.finish(answers.into_iter().map(at_index).collect());
    }

    /// Answers all requests with this failure.
    pub(crate) fn fail(self, failure: Failure) {
        let answers = vec![Err(failure); self.requests.len()];
        self.finish(answers);
    }
}

/// A mutation that belongs to no request, queued for the sequencer.
pub(crate) struct RawMutation {
    pub(crate) mutation: Mutation,
    /// The result of checking the mutation's guards (its preconditions on rows).
    pub(crate) guards: Reading<Result<Option<u32>, String>>,
    /// The only term in which the mutation may be proposed.
    pub(crate) term: u64,
    pub(crate) answer: oneshot::Sender<Result<Committed, ProposeError>>,
}

impl RawMutation {
    /// The index of the first guard that does not hold. Fails if a row cannot be read.
    pub(crate) fn first_failed_guard(
        mutation: &Mutation,
        view: Arc<dyn View>,
    ) -> Result<Option<u32>, String> {
        // No early return: reading all guards lets their uncached rows be fetched together.
        let mut failed = None;
        for (at, guard) in (0..).zip(&mutation.guards) {
            let value = view.get(guard.family, &guard.key);
            let value = value.map_err(|error| error.to_string())?;
            if !guard.holds(value.as_ref()).map_err(|error| error.to_string())? {
                failed = failed.or(Some(at));
            }
        }
        Ok(failed)
    }

    pub(crate) fn finish(self, result: Result<Committed, ProposeError>) {
        drop(self.answer.send(result));
    }
}

/// Whether a job was proposed to Raft, or abandoned by its caller. The task that executes the job
/// shares this with the waiting caller.
#[derive(Debug, Default)]
pub(crate) struct ProposalState(AtomicU8);

const WAITING: u8 = 0;
const PROPOSED: u8 = 1;
const ABANDONED: u8 = 2;

impl ProposalState {
    /// Marks the job as proposed. `false`: the caller has given up and was told that nothing
    /// happened.
    pub(crate) fn propose(&self) -> bool {
        self.0
            .compare_exchange(WAITING, PROPOSED, Ordering::AcqRel, Ordering::Acquire)
            .is_ok()
    }

    /// Marks the job as waiting again, because it was not proposed or certainly had no effect. An
    /// abandoned job stays abandoned.
    pub(crate) fn mark_waiting(&self) {
        let _ = self
            .0
            .compare_exchange(PROPOSED, WAITING, Ordering::AcqRel, Ordering::Acquire);
    }

    /// Marks the job as abandoned by its caller. Returns the outcome that the caller may be told.
    pub(crate) fn abandon(&self) -> OutcomeView {
        match self
            .0
            .compare_exchange(WAITING, ABANDONED, Ordering::AcqRel, Ordering::Acquire)
        {
            Ok(_) => {
                reached!("write.caller-left-before-proposal");
                OutcomeView::NotApplied
            }
            Err(_) if planted!("unknown-said-to-be-definite") => OutcomeView::NotApplied,
            Err(_) => {
                reached!("write.caller-left-after-proposal");
                OutcomeView::Unknown
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_effect_is_reported_only_if_none_can_follow() {
        let progress = ProposalState::default();
        assert_eq!(progress.abandon(), OutcomeView::NotApplied);
        assert!(!progress.propose(), "the task must not propose after that");

        let progress = ProposalState::default();
        assert!(progress.propose());
        assert_eq!(progress.abandon(), OutcomeView::Unknown);

        let progress = ProposalState::default();
        assert!(progress.propose());
        progress.mark_waiting();
        assert_eq!(progress.abandon(), OutcomeView::NotApplied);
        progress.mark_waiting();
        assert!(!progress.propose(), "the caller was told that nothing happened");
    }
}
