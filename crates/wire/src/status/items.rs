//! The problems of ItemService. None repeats a key, because messages end up in logs.

use holdfast_accounts::{Operation, StepPath, Transaction};
use holdfast_types::{ItemObstacle, Refusal};

use super::{Problem, Reason};

impl Problem {
    /// A read of items whose account is absent, purged or merged.
    pub fn without_items(refusal: &Refusal) -> Self {
        Problem::refused(refusal, &Operation::Transact(Transaction::default()))
    }

    /// An item is not as the request needs it.
    pub fn of_item(obstacle: ItemObstacle) -> Self {
        match obstacle {
            ItemObstacle::Absent => {
                Problem::new(Reason::ItemNotFound, "the item does not exist, or has expired")
            }
            ItemObstacle::Exists => Problem::new(Reason::ItemExists, "the item exists already"),
            ItemObstacle::Revision(current) => Problem::new(
                Reason::EtagMismatch,
                "the item has changed since this etag was read",
            )
            .fact("current_etag", current),
            ItemObstacle::NoCounter => Problem::new(
                Reason::ItemNotACounter,
                "the item is no whole number in JSON, or the sum does not fit into 64 bits",
            ),
        }
    }
}

/// The refusal of the step at `index`.
pub(super) fn refused(obstacle: ItemObstacle, index: u32, operation: &Operation) -> Problem {
    let mut problem = Problem::of_item(obstacle);
    if !matches!(operation, Operation::Transact(transaction) if is_alone(transaction)) {
        problem.message = format!("conditions[{index}]: {}", problem.message);
        problem = problem.fact("index", index);
    }
    problem
}

/// The field of a request that would add too many items.
pub(super) fn limited_field(transaction: &Transaction) -> String {
    if is_alone(transaction) { "name" } else { "writes" }.to_owned()
}

fn is_alone(transaction: &Transaction) -> bool {
    transaction
        .steps
        .first()
        .is_some_and(|step| step.path == StepPath::Alone)
}
