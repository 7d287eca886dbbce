//! Attempts for the items of an import: each is sent to the leader until it has a final result.

use std::sync::Arc;
use std::time::Duration;

use holdfast_markers::reached;
use holdfast_wire::convert::import;
use holdfast_wire::internal::ImportSteps;
use holdfast_wire::status::{Problem, Reason};
use holdfast_wire::v1;

use crate::base::admission::Permit;
use crate::base::deadline::Deadline;
use crate::base::failure::Failure;
use crate::base::lifecycle::Phase;
use crate::calls::Calls;
use crate::calls::call::Call;
use crate::calls::router::{self, Mutation};

/// How long one item is retried.
pub(super) const ITEM: Duration = Duration::from_secs(60);
/// The pause between two attempts for an item.
const PAUSE: Duration = Duration::from_millis(250);

/// The final results of consecutive items, and the failure that kept the next one from having one.
pub(super) struct Finished {
    pub(super) results: Vec<v1::ImportItemResult>,
    pub(super) failure: Option<Failure>,
}

/// What the attempts for some items need.
#[derive(Clone)]
pub(super) struct Attempts {
    pub(super) calls: Arc<Calls>,
    pub(super) call: Call,
    pub(super) permit: Arc<Permit>,
    /// An earlier stream of this import finished the items up to this index.
    pub(super) finished_through: u64,
}

impl Attempts {
    /// Retries items until all of them have a final result. They take effect in their order.
    pub(super) async fn together(self, mut steps: ImportSteps) -> Finished {
        let mut results = Vec::with_capacity(steps.items.len());
        let mut give_up = Deadline::after(ITEM);
        while let Some(next) = steps.items.first() {
            let index = next.index;
            let first = match self.once(&steps, give_up).await {
                Ok(first) => first.results,
                Err(failure) if self.is_forgotten(index, &failure) => vec![forgotten(index)],
                Err(failure) if self.may_pass(&failure, give_up) => {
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
            give_up = Deadline::after(ITEM);
        }
        Finished {
            results,
            failure: None,
        }
    }

    pub(super) async fn once<M: Mutation>(
        &self,
        step: &M,
        give_up: Deadline,
    ) -> Result<M::Response, Failure> {
        let call = Call {
            deadline: give_up,
            ..self.call.clone()
        };
        router::route(&self.calls, step, &call, Some(self.permit.clone())).await
    }

    /// Whether an item was finished before, and its result is no longer known.
    pub(super) fn is_forgotten(&self, index: u64, failure: &Failure) -> bool {
        index <= self.finished_through && failure.reason() == Reason::RequestIdExpired
    }

    /// Whether another attempt may succeed, and there is time for it.
    pub(super) fn may_pass(&self, failure: &Failure, give_up: Deadline) -> bool {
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

/// The result of an item whose first result is forgotten, because it is older than the request
/// window.
pub(super) fn forgotten(index: u64) -> v1::ImportItemResult {
    let why = "an earlier stream of this import finished this item, but the request window has passed and the result is \
               forgotten. Nothing was done again. Items up to `resume_after_index` need not be sent";
    import::rejected(index, &Problem::new(Reason::RequestIdExpired, why))
}
