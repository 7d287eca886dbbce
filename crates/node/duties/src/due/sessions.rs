//! Expires the sessions whose deadline has passed. The deadline index names each session, so this
//! needs no scan of an account's items.

use std::future::ready;

use futures::{StreamExt, TryStreamExt, stream};
use holdfast_accounts::{Operation, Request};
use holdfast_markers::sizes::DUE_ACTIONS_PER_READ_MAX;
use holdfast_node_base::budget;
use holdfast_node_base::failure::Failure;
use holdfast_node_calls::Calls;
use holdfast_node_calls::call::Call;
use holdfast_node_shard::write;
use holdfast_storage::schema::session::{DueSession, session_deadlines_due_at};
use holdfast_wire::status::Reason;
use tokio::time::Instant;

use super::pace::CleanupPacer;
use super::{CHANGES_PER_ENTRY, TIME_SLICE, UNTHROTTLED_ENTRIES_IN_FLIGHT_MAX};
use crate::runner::{Task, is_temporary};
use crate::{PROPOSAL_TIMEOUT, item_cleanup};

/// Handles each session whose stored deadline has passed: deletes it, or moves the deadline if the
/// session was extended. Sessions that become due during this call wait for the next one, so that a
/// busy realm does not starve the others.
pub(crate) async fn expire_sessions(calls: &Calls, task: &Task) -> Result<(), Failure> {
    let mut pace = CleanupPacer::new(calls.writer.items_written());
    let (began, mut until, mut after) = (Instant::now(), None, None);
    loop {
        let urgent = pace.begin_step(calls.writer.items_written());
        let count = urgent.unwrap_or(CHANGES_PER_ENTRY).min(DUE_ACTIONS_PER_READ_MAX);
        let read = task.read(move |input| {
            let until = until.unwrap_or(input.safe_time);
            Ok((
                Some(until),
                session_deadlines_due_at(&*input.view, until, after, count)?,
            ))
        });
        let due;
        (until, due) = budget::run_unthrottled_if(urgent.is_some(), read).await?;
        let Some(last) = due.last() else {
            // Many sessions became due during a long round. A pause would let them pile up.
            if began.elapsed() >= TIME_SLICE {
                task.skip_pause();
            }
            return Ok(());
        };
        after = Some(last.position.clone());
        let entries: Vec<Vec<Request>> = due
            .chunks(CHANGES_PER_ENTRY)
            .map(|due| due.iter().map(expiry_request).collect())
            .collect();
        let batches = stream::iter(entries).map(|requests| expire_batch(calls, task, requests));
        budget::run_unthrottled_if(
            urgent.is_some(),
            batches
                .buffered(UNTHROTTLED_ENTRIES_IN_FLIGHT_MAX)
                .try_collect::<()>(),
        )
        .await?;
        pace.end_step(due.len(), due.len());
    }
}

fn expiry_request(due: &DueSession) -> Request {
    let operation = Operation::ExpireSession {
        place: due.key.item.place.clone(),
        deadline: due.key.deadline,
    };
    item_cleanup::internal_request(due.realm, &due.key.item.account, operation, "")
}

/// Executes the expiry requests of one log entry.
async fn expire_batch(calls: &Calls, task: &Task, requests: Vec<Request>) -> Result<(), Failure> {
    let _step_permit = task.acquire_step_permit().await;
    let deadline = Call::internal(PROPOSAL_TIMEOUT).deadline;
    let answers = write::run_all(&calls.writer, requests, deadline, None, ready(())).await?;
    for failure in answers.into_iter().filter_map(Result::err) {
        match failure.reason() {
            // These errors end by themselves: an account merge soon finishes moving items, and the
            // purge of a deleted realm removes its session deadlines.
            Reason::ItemsMoving | Reason::RealmDeleted | Reason::RealmNotFound => {}
            // End this round. The next one retries, starting with the same session deadline.
            _ if is_temporary(&failure) => return Err(failure),
            // One session that cannot be removed must not block the others.
            _ => task.record_error(Err(failure)),
        }
    }
    task.count_step(None);
    Ok(())
}
