//! The errors of ItemService. None quotes an item key, because messages end up in logs.

use holdfast_accounts::{Operation, StepPath, Transaction};
use holdfast_types::{ItemObstacle, Refusal};

use super::{Problem, Reason};

/// The metadata key for the path of a field.
const FIELD_PATH_METADATA_KEY: &str = "field";

impl Problem {
    /// The error for a read of items whose account is absent, purged or merged.
    pub fn item_owner_not_readable(refusal: &Refusal) -> Self {
        Problem::refused(refusal, &Operation::Transact(Transaction::default()))
    }

    /// The error for an item that does not meet the request's requirements.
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
            ItemObstacle::KeyUnavailable => Problem::new(
                Reason::ItemKeyUnavailable,
                "another account has this key, and the collection has unique keys",
            ),
            ItemObstacle::BelowMinimum => Problem::new(
                Reason::CounterOutOfBounds,
                "the counter would be below this minimum",
            ),
            ItemObstacle::AboveMaximum => Problem::new(
                Reason::CounterOutOfBounds,
                "the counter would be above this maximum",
            ),
            ItemObstacle::OtherValue => Problem::new(Reason::ItemValueMismatch, "the item has another value"),
            ItemObstacle::StampMissing => Problem::new(
                Reason::SessionStampMissing,
                "a new session needs the stamp of its login record; if this session existed before, it has ended",
            ),
            ItemObstacle::StampOutdated => Problem::new(
                Reason::SessionStampOutdated,
                "the account's sessions have ended since this stamp was read; the person must log in again",
            ),
            ItemObstacle::LifetimeMissing => {
                Problem::new(Reason::SessionLifetimeMissing, "a session must have an expiry")
            }
            ItemObstacle::NoCounter => Problem::new(
                Reason::ItemNotACounter,
                "the item is not a JSON integer, or the sum does not fit into 64 bits",
            ),
        }
    }
}

/// The error for a transaction whose step at `index` was refused.
pub(super) fn refused_step_error(obstacle: ItemObstacle, index: u32, operation: &Operation) -> Problem {
    if operation.required_session().is_some() {
        let why = "the session has ended, or is that of another account; the person must log in again";
        return with_field_path("kept_session", Problem::new(Reason::ItemNotFound, why));
    }
    let problem = Problem::of_item(obstacle);
    let step = operation
        .transaction()
        .and_then(|all| all.steps.get(index as usize));
    let field = match obstacle {
        ItemObstacle::KeyUnavailable => ".key",
        ItemObstacle::BelowMinimum => ".increment.minimum",
        ItemObstacle::AboveMaximum => ".increment.maximum",
        ItemObstacle::StampMissing | ItemObstacle::StampOutdated => ".session_stamp",
        ItemObstacle::LifetimeMissing => ".ttl",
        _ => "",
    };
    let (list, at) = match (step.map(|step| step.path), field) {
        (Some(StepPath::Condition(at)), _) => ("conditions", at),
        (Some(StepPath::Write(at)), _) => ("writes", at),
        (Some(StepPath::Session), "") => return with_field_path("session.key", problem),
        (Some(StepPath::Session), _) => return with_field_path(&format!("session{field}"), problem),
        (_, "") => return problem,
        (_, ".key") => return with_field_path("name", problem),
        _ => return with_field_path(&field[1..], problem),
    };
    with_field_path(&format!("{list}[{at}]{field}"), problem).fact("index", at)
}

/// The error for a refused part of a multi-account transaction. It is the error that a transaction
/// on that account alone would get, plus the part's field path.
pub(super) fn transaction_part_error(part: u32, refusal: &Refusal, operation: &Operation) -> Problem {
    let own = match operation {
        Operation::Transact(transaction) => transaction.parts.get(part as usize),
        _ => None,
    };
    let own = own.map(|own| own.transaction.clone()).unwrap_or_default();
    let account = if own.create.is_some() {
        "new_account"
    } else {
        "name"
    };
    let problem = Problem::refused(refusal, &Operation::Transact(own));
    let mut problem = match (refusal, problem.violations.first().map(|one| one.field.clone())) {
        (Refusal::Item { .. }, _) => problem,
        (Refusal::EtagAhead { .. }, _) => with_field_path("account_etag", problem),
        (_, limited) => with_field_path(limited.as_deref().unwrap_or(account), problem),
    };
    let fields = problem.violations.iter_mut().map(|one| &mut one.field);
    for text in fields
        .chain(problem.metadata.get_mut(FIELD_PATH_METADATA_KEY))
        .chain([&mut problem.message])
    {
        text.insert_str(0, &format!("parts[{part}]."));
    }
    problem.fact("part", part)
}

/// Names the field of the request that a refusal is about.
fn with_field_path(field: &str, mut problem: Problem) -> Problem {
    if !problem.message.starts_with(&format!("{field}: ")) {
        problem.message = format!("{field}: {}", problem.message);
    }
    problem.fact(FIELD_PATH_METADATA_KEY, field)
}

/// The path of the request field to report if a transaction would add too many items.
pub(super) fn field_over_limit(transaction: &Transaction) -> String {
    if is_single_item(transaction) {
        "name"
    } else if transaction.parts.is_empty() {
        "writes"
    } else {
        "parts"
    }
    .to_owned()
}

fn is_single_item(transaction: &Transaction) -> bool {
    transaction
        .steps
        .first()
        .is_some_and(|step| step.path == StepPath::Alone)
}
