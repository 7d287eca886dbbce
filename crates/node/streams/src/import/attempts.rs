//! Retries the items of an import: each is sent to the leader until it has a final result.
//!
//! The first attempt of a job may begin before its [`Turn`]. The leader then evaluates the items at
//! once, and queues them when the turn comes. It evaluates an item again if earlier jobs have
//! changed its rows.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use holdfast_markers::reached;
use holdfast_node_base::admission::Permit;
use holdfast_node_base::deadline::Deadline;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::lifecycle::Phase;
use holdfast_node_calls::call::Call;
use holdfast_node_calls::forwardable::Forwardable;
use holdfast_node_calls::router::{self, OnLeader};
use holdfast_node_calls::{Calls, access};
use holdfast_node_write::proposal;
use holdfast_wire::convert::import;
use holdfast_wire::internal::ImportSteps;
use holdfast_wire::status::{Problem, Reason};
use holdfast_wire::v1;
use tokio::sync::watch;

use super::items;
use crate::Streams;

/// How long one item is retried.
pub(super) const ITEM_RETRY_WINDOW: Duration = Duration::from_secs(60);
/// The pause between two attempts for an item.
const PAUSE: Duration = Duration::from_millis(250);

/// How long a job that was evaluated in advance waits for its turn. After that, it begins again
/// when its turn has come, so that the caller's roles are checked again.
const ADVANCE_WAIT_MAX: Duration = Duration::from_secs(1);

/// When a job may take effect: once all items before it have their final results.
pub(super) struct Turn(watch::Receiver<bool>);

/// The sender that starts the next job's [`Turn`].
pub(super) struct TurnSender(watch::Sender<bool>);

impl Turn {
    pub(super) fn new() -> (TurnSender, Turn) {
        let (sender, receiver) = watch::channel(false);
        (TurnSender(sender), Turn(receiver))
    }

    fn has_come(&self) -> bool {
        *self.0.borrow()
    }

    /// Never returns if an earlier job has failed. That failure ends the stream, and both jobs are
    /// sent again, so the later one must not have taken effect by then.
    async fn comes(&self) {
        let has_failed = self.0.clone().wait_for(|has_come| *has_come).await.is_err();
        if has_failed {
            pending().await
        }
    }
}

/// The final results of consecutive items, and the failure that stopped the next item, if any.
pub(super) struct Finished {
    pub(super) results: Vec<v1::ImportItemResult>,
    pub(super) failure: Option<Failure>,
}

/// The context for sending and retrying items.
#[derive(Clone)]
pub(super) struct Attempts {
    pub(super) calls: Arc<Calls>,
    pub(super) call: Call,
    pub(super) permit: Arc<Permit>,
    /// An earlier stream of this import finished the items up to this index.
    pub(super) finished_through: u64,
}

impl Attempts {
    /// Executes a job in its turn, and starts the next job's turn if all items have a final result.
    pub(super) async fn in_turn(
        self,
        mut steps: ImportSteps,
        turn: Option<Turn>,
        next: TurnSender,
    ) -> Finished {
        let mut results = Vec::new();
        if let Some(turn) = turn.filter(|turn| !turn.has_come()) {
            results = self.in_advance(&steps, &turn).await.unwrap_or_default();
            steps.items.drain(..results.len());
            turn.comes().await;
        }
        let finished = self.together(steps, results).await;
        next.0.send_replace(finished.failure.is_none());
        finished
    }

    /// An attempt that begins before the job's turn. Returns the results of the first items.
    /// `None`: this node does not lead, the budget is too tight, or the attempt failed. The regular
    /// attempt then reports any error.
    async fn in_advance(&self, steps: &ImportSteps, turn: &Turn) -> Option<Vec<v1::ImportItemResult>> {
        let calls = &*self.calls;
        let call = self.call_until(Deadline::after(ITEM_RETRY_WINDOW));
        proposal::leading(&calls.shard).ok()?;
        let _turn = calls.node.budget.early_turn()?;
        access::admit(&calls.shard, ImportSteps::CALLERS, &call)
            .await
            .ok()?;
        let permit = Some(self.permit.clone());
        let too_late = async {
            if tokio::time::timeout(ADVANCE_WAIT_MAX, turn.comes()).await.is_ok() {
                pending().await
            }
        };
        reached!("import.job-in-advance");
        tokio::select! {
            biased;
            batch = items::execute_in_advance(steps.clone(), calls, &call, permit, turn.comes()) => Some(batch.ok()?.results),
            () = too_late => None,
        }
    }

    /// Retries items until all of them have a final result. They take effect in their order.
    async fn together(self, mut steps: ImportSteps, mut results: Vec<v1::ImportItemResult>) -> Finished {
        let mut give_up = Deadline::after(ITEM_RETRY_WINDOW);
        while let Some(next) = steps.items.first() {
            let index = next.index;
            let first = match self.once(&steps, give_up).await {
                Ok(first) => first.results,
                Err(failure) if self.is_forgotten(index, &failure) => vec![forgotten(index)],
                Err(failure) if self.is_retryable(&failure, give_up) => {
                    pause().await;
                    continue;
                }
                Err(failure) => {
                    return Finished {
                        results,
                        failure: Some(failure),
                    };
                }
            };
            steps.items.drain(..first.len().min(steps.items.len()));
            results.extend(first);
            give_up = Deadline::after(ITEM_RETRY_WINDOW);
        }
        Finished {
            results,
            failure: None,
        }
    }

    pub(super) async fn once<M: OnLeader<Streams>>(
        &self,
        step: &M,
        give_up: Deadline,
    ) -> Result<M::Response, Failure> {
        let call = self.call_until(give_up);
        router::route(&self.calls, step, &call, Some(self.permit.clone())).await
    }

    fn call_until(&self, deadline: Deadline) -> Call {
        Call {
            deadline,
            ..self.call.clone()
        }
    }

    /// Whether an item was finished before, and its result is no longer known.
    pub(super) fn is_forgotten(&self, index: u64, failure: &Failure) -> bool {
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
        passes && give_up.left() >= PAUSE * 2 && !is_stopping
    }
}

pub(super) async fn pause() {
    reached!("import.item-tried-again");
    tokio::time::sleep(PAUSE).await;
}

/// The result of an item whose original result has expired with the request window.
pub(super) fn forgotten(index: u64) -> v1::ImportItemResult {
    let why = "an earlier stream of this import finished this item, but the request window has passed and the result is \
               forgotten. Nothing was done again. Items up to `resume_after_index` need not be sent";
    import::rejected(index, &Problem::new(Reason::RequestIdExpired, why))
}
