//! Executes scheduled account changes once they are due: purges, the ends of restrictions and of
//! merge undo periods, and item cleanup.

mod pace;
mod sessions;

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_accounts::{DueAction, Lifecycle, Operation, Request};
use holdfast_machine::Mutation;
use holdfast_markers::reached;
use holdfast_markers::sizes::DUE_ACTIONS_PER_READ_MAX;
use holdfast_node_base::budget;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::metric_definitions::{PURGED_ACCOUNTS_TOTAL, PURGES_FAILED_TOTAL};
use holdfast_node_calls::call::Call;
use holdfast_node_calls::{Calls, audit};
use holdfast_node_shard::write::{self, Answer, proposal};
use holdfast_node_shard::{Shard, realms};
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema;
use holdfast_storage::schema::due::{DueRow, scheduled_actions_due_at};
use holdfast_types::{Bucket, Stamp};
use holdfast_wire::status::Reason;
use tokio::time::Instant;

use self::pace::CleanupPacer;
pub(crate) use self::sessions::expire_sessions;
use super::runner::{Task, is_temporary};
use super::{PROPOSAL_TIMEOUT, item_cleanup};

/// The number of scheduled account changes that are executed in one log entry.
const CHANGES_PER_ENTRY: usize = 32;
/// How many due changes a bulk thread reads at a time. Dispatching each one would cost more than
/// reading its cached rows.
const READ_BATCH_ROWS: usize = 4;
/// Roughly the most items that the cleanups in one log entry remove. Other writes wait behind it.
const ITEMS_PER_LOG_ENTRY_MAX: usize = 128;
/// The most log entries that an urgent (unthrottled) cleanup step has in flight.
const UNTHROTTLED_ENTRIES_IN_FLIGHT_MAX: usize = 64;
/// How long item cleanups may run before the task looks for other due changes again.
const TIME_SLICE: Duration = Duration::from_secs(1);
/// The pause before deferred changes are retried.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Executes all due changes. Each round covers all buckets, so new deadlines in the first buckets
/// do not starve the last ones. A cleanup of many items alternates with the other changes.
pub(crate) async fn execute_all_due_changes(calls: &Calls, task: &Task) -> Result<(), Failure> {
    let mut pace = CleanupPacer::new(calls.writer.items_written());
    while run_due_round(calls, task, &mut pace).await? {}
    Ok(())
}

/// Executes the scheduled changes that are due, in one pass over all buckets. Returns whether item
/// cleanups are unfinished or changes were deferred.
async fn run_due_round(calls: &Calls, task: &Task, pace: &mut CleanupPacer) -> Result<bool, Failure> {
    let shard = &calls.shard;
    let (mut next, mut unfinished) = (Some(0), false);
    while let Some(first) = next {
        let due = task.read(move |input| {
            // A change that is due only because of an unconfirmed clock jump is held back. Item
            // cleanup is exempt, because it also finishes purges and merges.
            let is_held =
                |row: &DueRow| row.action.value != DueAction::TidyItems && row.key.deadline > input.safe_time;
            scheduled_actions_due_at(&*input.view, input.state.stamp.millis(), Bucket(first))
                .filter(|row| !row.as_ref().is_ok_and(is_held))
                .take(DUE_ACTIONS_PER_READ_MAX)
                .collect()
        });
        let due: Vec<DueRow> = due.await?;
        // Always advance by at least one bucket, so that changes that keep failing cannot block the
        // later buckets.
        let cut = due.get(DUE_ACTIONS_PER_READ_MAX - 1);
        next = cut.and_then(|last| Some(last.bucket.0.max(first.checked_add(1)?)));
        match execute_due_changes(calls, task, pace, due).await {
            Ok(has_more) => unfinished |= has_more,
            // Continue after a failure. Otherwise the due changes in the last buckets might never
            // be reached.
            Err(failure) => {
                task.record_error(Err(failure));
                proposal::leader_term(shard)?;
                tokio::time::sleep(RETRY_PAUSE).await;
                unfinished = true;
            }
        }
    }
    Ok(unfinished)
}

fn is_item_cleanup(row: &DueRow) -> bool {
    matches!(row.action.value, DueAction::TidyItems | DueAction::ExpireItems)
}

/// How many items a cleanup request removes, and whether the cleanup needs more steps after it.
fn removal_count_and_has_more(request: &Request) -> (usize, bool) {
    match &request.operation {
        Operation::Tidy(step) => (step.places.len(), step.through.is_some()),
        Operation::Expire(step) => (step.entries.len(), step.has_more),
        _ => (0, false),
    }
}

/// Executes these scheduled changes for up to [`TIME_SLICE`]. Returns whether item cleanups are
/// unfinished.
async fn execute_due_changes(
    calls: &Calls,
    task: &Task,
    pace: &mut CleanupPacer,
    mut due: Vec<DueRow>,
) -> Result<bool, Failure> {
    let began = Instant::now();
    // Only item cleanups may bypass the throttle, so sort them apart from the other changes.
    due.sort_by_key(is_item_cleanup);
    while !due.is_empty() && began.elapsed() < TIME_SLICE {
        let (mut rest, mut unfinished) = (&due[..], Vec::new());
        while let Some(first) = rest.first() {
            let urgent = pace
                .begin_step(calls.writer.items_written())
                .filter(|_| is_item_cleanup(first));
            let rows;
            (rows, rest) = rest.split_at(urgent.unwrap_or(CHANGES_PER_ENTRY).min(rest.len()));
            // All items that belong directly to a realm, not to an account, share one cleanup. So a
            // single cleanup may need many steps.
            let steps = (urgent.unwrap_or(0) / rows.len()).clamp(1, pace.entries);
            unfinished.extend(
                budget::run_unthrottled_if(
                    urgent.is_some(),
                    run_step_of_due_changes(calls, task, pace, rows, steps),
                )
                .await?,
            );
        }
        due = unfinished;
    }
    Ok(!due.is_empty())
}

/// The scheduled account changes that are proposed in one log entry.
#[derive(Default)]
struct DueBatch {
    rows: Vec<DueRow>,
    requests: Vec<Request>,
    /// How many items the cleanups in this batch remove.
    items: usize,
}

/// Executes one step of each scheduled change. Returns the deadline rows of the item cleanups that
/// need more steps.
async fn run_step_of_due_changes(
    calls: &Calls,
    task: &Task,
    pace: &mut CleanupPacer,
    rows: &[DueRow],
    steps: usize,
) -> Result<Vec<DueRow>, Failure> {
    let entries = build_due_batches(calls, task, rows, steps).await?;
    let cleanups = rows.len().max(entries.iter().map(|entry| entry.rows.len()).sum());
    let items = entries.iter().map(|entry| entry.items).sum();
    let at_once = if budget::is_urgent() {
        UNTHROTTLED_ENTRIES_IN_FLIGHT_MAX
    } else {
        1
    };
    let executed = stream::iter(entries).map(|entry| execute_due_batch(calls, task, entry));
    let unfinished = executed.buffered(at_once).try_concat().await?;
    pace.end_step(cleanups, items);
    Ok(unfinished)
}

/// Builds the requests for these scheduled changes, grouped into log entries. Deletes the deadline
/// rows of changes that have nothing left to do.
async fn build_due_batches(
    calls: &Calls,
    task: &Task,
    rows: &[DueRow],
    steps: usize,
) -> Result<Vec<DueBatch>, Failure> {
    let step_permit = task.acquire_step_permit().await;
    let read = rows.chunks(READ_BATCH_ROWS).map(<[DueRow]>::to_vec).map(|rows| {
        task.read(move |input| {
            let now = input.state.stamp.era().at(input.safe_time);
            let request = |row| requests_for_due_change(&input.shard, &input.view, row, now, steps);
            rows.iter().map(request).collect::<Result<Vec<_>, _>>()
        })
    });
    let requests = join_all(read).await.into_iter().collect::<Result<Vec<_>, _>>()?;
    drop(step_permit);
    let (mut entries, mut orphans) = (Vec::<DueBatch>::new(), Mutation::default());
    for (requests, row) in requests.into_iter().flatten().zip(rows) {
        if requests.is_empty() {
            orphans.writes.push(row.removal());
        }
        for request in requests {
            let has_room = |entry: &mut DueBatch| {
                entry.items < ITEMS_PER_LOG_ENTRY_MAX && entry.rows.len() < CHANGES_PER_ENTRY
            };
            let mut entry = entries.pop_if(has_room).unwrap_or_default();
            entry.items += removal_count_and_has_more(&request).0;
            entry.rows.push(row.clone());
            entry.requests.push(request);
            entries.push(entry);
        }
    }
    if !orphans.writes.is_empty() {
        let term = proposal::leader_term(&calls.shard)?;
        calls.writer.mutate(orphans, term).await?;
    }
    Ok(entries)
}

/// Executes one batch of scheduled changes as one log entry. Returns the deadline rows of the item
/// cleanups that need more steps.
async fn execute_due_batch(calls: &Calls, task: &Task, entry: DueBatch) -> Result<Vec<DueRow>, Failure> {
    let DueBatch { rows, requests, .. } = entry;
    let has_more: Vec<bool> = requests
        .iter()
        .map(|request| removal_count_and_has_more(request).1)
        .collect();
    let _step_permit = task.acquire_step_permit().await;
    let call = Call::internal(PROPOSAL_TIMEOUT);
    let answers = write::run_all(&calls.writer, requests, call.deadline, None, ready(())).await?;
    let (mut unfinished, mut put_off) = (Vec::new(), Ok(()));
    for ((row, has_more), answer) in rows.into_iter().zip(has_more).zip(answers) {
        let goes_on = has_more && answer.is_ok();
        put_off = put_off.and(record_result(calls, task, &call, &row, answer));
        unfinished.extend(goes_on.then_some(row));
    }
    put_off?;
    task.count_step(None);
    Ok(unfinished)
}

/// Counts and reports the result of a scheduled change. Fails if the error also prevents the
/// remaining changes.
fn record_result(
    calls: &Calls,
    task: &Task,
    call: &Call,
    row: &DueRow,
    answer: Answer,
) -> Result<(), Failure> {
    let action = row.action.value;
    match answer {
        Ok(_) if action == DueAction::PurgeAccount => {
            reached!("background.purged");
            metrics::counter!(PURGED_ACCOUNTS_TOTAL).increment(1);
            audit::record_scheduled_purge(calls, call, row.realm, &row.key.subject);
        }
        Ok(_) => {}
        // Both errors end by themselves: an account merge soon finishes moving items, and the purge
        // of a deleted realm removes its scheduled changes.
        Err(failure) if matches!(failure.reason(), Reason::ItemsMoving | Reason::RealmDeleted) => {}
        // The next leader executes the scheduled change, or this node retries it later.
        Err(failure) if is_temporary(&failure) => {
            reached!("background.purge-put-off");
            return Err(failure);
        }
        // One account that cannot be changed must not block the others.
        Err(failure) => {
            if action == DueAction::PurgeAccount {
                metrics::counter!(PURGES_FAILED_TOTAL).increment(1);
            }
            task.record_error(Err(failure));
        }
    }
    Ok(())
}

/// Builds at most `steps` requests that execute a scheduled account change. Returns none if its
/// realm or its items are gone.
fn requests_for_due_change(
    shard: &Shard,
    view: &Arc<dyn View>,
    row: &DueRow,
    now: Stamp,
    steps: usize,
) -> Result<Vec<Request>, EngineError> {
    let realm = shard.realms.read(view, row.realm)?;
    let realm = realm.as_ref().map(|realm| &realm.value);
    let Some(realm) = realm.filter(|realm| !realms::is_purged(realm)) else {
        return Ok(Vec::new());
    };
    let (deadline, account) = (row.key.deadline, &row.key.subject);
    let (operation, reason) = match row.action.value {
        DueAction::PurgeAccount => (Operation::Purge { deadline }, "the grace period is over"),
        DueAction::EndRestrictions => (
            Operation::Lifecycle(Lifecycle::EndRestrictions { deadline }),
            "the time of the restriction is over",
        ),
        DueAction::EndMerge => (
            Operation::Lifecycle(Lifecycle::EndMerge { deadline }),
            "the time to undo the merge is over",
        ),
        DueAction::TidyItems => {
            match schema::item::cleanup_step(&**view, &shard.keys.ring, realm, account, now.millis())? {
                Some(step) => (Operation::Tidy(step), ""),
                None => return Ok(Vec::new()),
            }
        }
        DueAction::ExpireItems => {
            let request =
                |step| item_cleanup::internal_request(row.realm, account, Operation::Expire(step), "");
            return Ok(schema::expiry::steps(&**view, realm, now, steps)?
                .into_iter()
                .map(request)
                .collect());
        }
    };
    Ok(vec![item_cleanup::internal_request(
        row.realm, account, operation, reason,
    )])
}
