//! Retries the items of an import: each is sent to the leader until it has a final result.
//!
//! The first attempt of a job may begin before its [`JobTurn`]. The leader then evaluates the items
//! at once, and queues them when the turn comes. It evaluates an item again if earlier jobs have
//! changed its rows.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use crate::call::Call;
use crate::forwardable::Forwardable;
use crate::router::{self, ExecuteOnLeader};
use crate::{Calls, access};
use holdfast_markers::reached;
use holdfast_node_base::admission::Permit;
use holdfast_node_base::deadline::Deadline;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::lifecycle::Phase;
use holdfast_node_shard::write::proposal;
use holdfast_wire::convert::import;
use holdfast_wire::internal::ImportSteps;
use holdfast_wire::status::{Problem, Reason};
use holdfast_wire::v1;
use tokio::sync::watch;

use super::items;
use crate::streams::Streams;

/// How long one item is retried.
pub(super) const ITEM_RETRY_WINDOW: Duration = Duration::from_secs(60);
/// The pause between two attempts for an item.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// How long a job (a group of import items) that was evaluated in advance waits for earlier jobs.
/// After a longer wait, the job is evaluated again once they finish, so that the caller's roles are
/// checked again.
const PRE_EVALUATED_JOB_WAIT_MAX: Duration = Duration::from_secs(1);

/// Signals when an import job may take effect: once all items before it have their final results.
pub(super) struct JobTurn(watch::Receiver<bool>);

/// The sender that starts the next job's [`JobTurn`].
pub(super) struct JobTurnSender(watch::Sender<bool>);

impl JobTurn {
    pub(super) fn new() -> (JobTurnSender, JobTurn) {
        let (sender, receiver) = watch::channel(false);
        (JobTurnSender(sender), JobTurn(receiver))
    }

    fn has_started(&self) -> bool {
        *self.0.borrow()
    }

    /// Waits until all earlier jobs have finished. Never returns if one has failed: the stream then
    /// ends and the client resends both jobs' items, so this job must not take effect first.
    async fn wait(&self) {
        let has_failed = self.0.clone().wait_for(|has_come| *has_come).await.is_err();
        if has_failed {
            pending().await
        }
    }
}

/// The final results of consecutive items, and the failure that stopped the next item, if any.
pub(super) struct ItemResults {
    pub(super) results: Vec<v1::ImportItemResult>,
    pub(super) failure: Option<Failure>,
}

/// The context for sending and retrying items.
#[derive(Clone)]
pub(super) struct ItemSender {
    pub(super) calls: Arc<Calls>,
    pub(super) call: Call,
    pub(super) permit: Arc<Permit>,
    /// An earlier stream of this import finished the items up to this index.
    pub(super) finished_through: u64,
}

impl ItemSender {
    /// Executes a job after all earlier ones. If all its items get a final result, lets the next
    /// job take effect.
    pub(super) async fn run_job(
        self,
        mut steps: ImportSteps,
        turn: Option<JobTurn>,
        next: JobTurnSender,
    ) -> ItemResults {
        let mut results = Vec::new();
        if let Some(turn) = turn.filter(|turn| !turn.has_started()) {
            results = self.try_early_evaluation(&steps, &turn).await.unwrap_or_default();
            steps.items.drain(..results.len());
            turn.wait().await;
        }
        let finished = self.retry_job(steps, results).await;
        next.0.send_replace(finished.failure.is_none());
        finished
    }

    /// Starts evaluating a job while earlier jobs are still running. Returns the results of its
    /// first items. `None`: this node is not the leader, the CPU budget for bulk work is used up,
    /// or the attempt failed. The regular attempt then reports any error.
    async fn try_early_evaluation(
        &self,
        steps: &ImportSteps,
        turn: &JobTurn,
    ) -> Option<Vec<v1::ImportItemResult>> {
        let calls = &*self.calls;
        let call = self.call_with_deadline(Deadline::after(ITEM_RETRY_WINDOW));
        proposal::leader_term(&calls.shard).ok()?;
        let _step_permit = calls.node.budget.try_permit_to_prepare_next_step()?;
        access::admit(&calls.shard, ImportSteps::CALLERS, &call)
            .await
            .ok()?;
        let permit = Some(self.permit.clone());
        let too_late = async {
            if tokio::time::timeout(PRE_EVALUATED_JOB_WAIT_MAX, turn.wait())
                .await
                .is_ok()
            {
                pending().await
            }
        };
        reached!("import.job-in-advance");
        tokio::select! {
            biased;
            batch = items::evaluate_job_early(steps.clone(), calls, &call, permit, turn.wait()) => Some(batch.ok()?.results),
            () = too_late => None,
        }
    }

    /// Retries items until all of them have a final result. They take effect in their order.
    async fn retry_job(self, mut steps: ImportSteps, mut results: Vec<v1::ImportItemResult>) -> ItemResults {
        let mut give_up = Deadline::after(ITEM_RETRY_WINDOW);
        while let Some(next) = steps.items.first() {
            let index = next.index;
            let first = match self.send_once(&steps, give_up).await {
                Ok(first) => first.results,
                Err(failure) if self.is_finished_with_expired_id(index, &failure) => {
                    vec![expired_result(index)]
                }
                Err(failure) if self.is_retryable(&failure, give_up) => {
                    pause_before_retry().await;
                    continue;
                }
                Err(failure) => {
                    return ItemResults {
                        results,
                        failure: Some(failure),
                    };
                }
            };
            steps.items.drain(..first.len().min(steps.items.len()));
            results.extend(first);
            give_up = Deadline::after(ITEM_RETRY_WINDOW);
        }
        ItemResults {
            results,
            failure: None,
        }
    }

    pub(super) async fn send_once<M: ExecuteOnLeader<Streams>>(
        &self,
        step: &M,
        give_up: Deadline,
    ) -> Result<M::Response, Failure> {
        let call = self.call_with_deadline(give_up);
        router::route(&self.calls, step, &call, Some(self.permit.clone())).await
    }

    fn call_with_deadline(&self, deadline: Deadline) -> Call {
        Call {
            deadline,
            ..self.call.clone()
        }
    }

    /// Whether an earlier stream of this import finished the item, and the item's request ID has
    /// expired since.
    pub(super) fn is_finished_with_expired_id(&self, index: u64, failure: &Failure) -> bool {
        index <= self.finished_through && failure.reason() == Reason::RequestIdExpired
    }

    /// Whether another attempt may succeed, and there is time for it.
    pub(super) fn is_retryable(&self, failure: &Failure, give_up: Deadline) -> bool {
        let passes = matches!(
            failure.reason(),
            Reason::NoLeader
                | Reason::NotLeader
                | Reason::OutcomeUnknown
                | Reason::NodeNotServing
                | Reason::Overloaded
                | Reason::Contention
                | Reason::ClockSkew
        );
        let is_stopping = self.calls.node.lifecycle.phase() >= Phase::Stopping;
        passes && give_up.remaining() >= RETRY_PAUSE * 2 && !is_stopping
    }
}

pub(super) async fn pause_before_retry() {
    reached!("import.item-tried-again");
    tokio::time::sleep(RETRY_PAUSE).await;
}

/// The result for a resent item whose original result is no longer stored, because its request ID
/// has expired.
pub(super) fn expired_result(index: u64) -> v1::ImportItemResult {
    let why = "an earlier stream of this import finished this item, but the request window has passed and the result is \
               forgotten. Nothing was done again. Items up to `resume_after_index` need not be sent";
    import::rejected(index, &Problem::new(Reason::RequestIdExpired, why))
}
