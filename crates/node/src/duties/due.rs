//! Makes the changes of accounts whose time has come: purges, the ends of restrictions and of the
//! time to undo a merge, and the steps of passes over items.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use holdfast_accounts::{DueAction, Lifecycle, Operation, Request};
use holdfast_keys::Keyring;
use holdfast_machine::Mutation;
use holdfast_markers::reached;
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema;
use holdfast_storage::schema::due::{DueRow, dues_until};
use holdfast_types::{Bucket, Millis};
use holdfast_wire::status::Reason;
use tokio::time::Instant;

use super::runner::{Duty, is_temporary};
use super::{PROPOSAL_TIMEOUT, tidying};
use crate::base::failure::Failure;
use crate::calls::call::Call;
use crate::calls::{Calls, audit};
use crate::metric_definitions::{PURGED_ACCOUNTS_TOTAL, PURGES_FAILED_TOTAL};
use crate::write::{self, Answer, proposal};

/// Maximum number of due changes that are read at once. A simulation must need several reads too.
const DUE_MAX: usize = if cfg!(madsim) { 4 } else { 10_000 };
/// Number of due changes in one log entry.
const TOGETHER: usize = 32;
/// The most items that the passes in one log entry remove, roughly. Other writes wait for it.
const ITEMS_MAX: usize = 128;
/// How long unfinished passes go on before the deadlines are read again.
const TURN: Duration = Duration::from_secs(1);
/// The pause after changes that were put off.
const RETRY: Duration = Duration::from_millis(100);

/// Makes all due changes. Each round visits all buckets, so new deadlines in the first buckets do
/// not delay the last ones. A pass over many items takes turns with the other changes.
pub(crate) async fn make_due(calls: &Calls, duty: &Duty) -> Result<(), Failure> {
    while round(calls, duty).await? {}
    Ok(())
}

/// Returns whether some passes are unfinished, or some changes were put off.
async fn round(calls: &Calls, duty: &Duty) -> Result<bool, Failure> {
    let shard = &calls.shard;
    let (mut next, mut unfinished) = (Some(0), false);
    while let Some(first) = next {
        let due = duty.read(move |input| {
            // A pass also finishes purges and merges, so it does not wait for a confirmed time.
            let is_held =
                |row: &DueRow| row.action.value != DueAction::TidyItems && row.key.deadline > input.sure_time;
            dues_until(&*input.view, input.state.stamp.millis(), Bucket(first))
                .filter(|row| !row.as_ref().is_ok_and(is_held))
                .take(DUE_MAX)
                .collect()
        });
        let due: Vec<DueRow> = due.await?;
        // A bucket whose changes keep failing must not hold up the round.
        let cut = due.get(DUE_MAX - 1);
        next = cut.and_then(|last| Some(last.bucket.0.max(first.checked_add(1)?)));
        match sweep(calls, duty, due).await {
            Ok(has_more) => unfinished |= has_more,
            // If a failure ended the round, the last buckets might never be reached.
            Err(failure) => {
                duty.note(Err(failure));
                proposal::leading(shard)?;
                tokio::time::sleep(RETRY).await;
                unfinished = true;
            }
        }
    }
    Ok(unfinished)
}

/// Returns whether some passes are unfinished.
async fn sweep(calls: &Calls, duty: &Duty, mut due: Vec<DueRow>) -> Result<bool, Failure> {
    let began = Instant::now();
    while !due.is_empty() && began.elapsed() < TURN {
        let mut unfinished = Vec::new();
        for rows in due.chunks(TOGETHER) {
            unfinished.extend(carry_out(calls, duty, rows).await?);
        }
        due = unfinished;
    }
    Ok(!due.is_empty())
}

/// Returns the rows of the passes that have more steps.
async fn carry_out(calls: &Calls, duty: &Duty, rows: &[DueRow]) -> Result<Vec<DueRow>, Failure> {
    let shard = &calls.shard;
    let turn = duty.turn().await;
    let read = rows.iter().cloned().map(|row| {
        duty.read(move |input| due_request(&input.view, &input.shard.keys.ring, &row, input.sure_time))
    });
    let (mut entries, mut entry, mut items) = (Vec::new(), Vec::new(), 0);
    let mut orphans = Mutation::default();
    for (request, row) in join_all(read).await.into_iter().zip(rows.iter().cloned()) {
        let Some(request) = request? else {
            orphans.writes.push(row.removal());
            continue;
        };
        if items >= ITEMS_MAX {
            entries.push(std::mem::take(&mut entry));
            items = 0;
        }
        if let Operation::Tidy(step) = &request.operation {
            items += step.places.len();
        }
        entry.push((row, request));
    }
    drop(turn);
    if !orphans.writes.is_empty() {
        calls.writer.mutate(orphans, proposal::leading(shard)?).await?;
    }
    let mut unfinished = Vec::new();
    for entry in entries
        .into_iter()
        .chain([entry])
        .filter(|entry| !entry.is_empty())
    {
        let (rows, requests): (Vec<DueRow>, Vec<Request>) = entry.into_iter().unzip();
        let has_more =
            |request: &Request| matches!(&request.operation, Operation::Tidy(step) if step.through.is_some());
        let has_more: Vec<bool> = requests.iter().map(has_more).collect();
        let _turn = duty.turn().await;
        let call = Call::of_the_cluster(PROPOSAL_TIMEOUT);
        let answers = write::run_all(&calls.writer, requests, call.deadline, None, ready(())).await?;
        let mut put_off = Ok(());
        for ((row, has_more), answer) in rows.into_iter().zip(has_more).zip(answers) {
            let goes_on = has_more && answer.is_ok();
            put_off = put_off.and(note(calls, duty, &call, &row, answer));
            unfinished.extend(goes_on.then_some(row));
        }
        put_off?;
        duty.stepped(None);
    }
    Ok(unfinished)
}

/// Counts and reports what became of a due change. Fails if the sweep cannot go on.
fn note(calls: &Calls, duty: &Duty, call: &Call, row: &DueRow, answer: Answer) -> Result<(), Failure> {
    let action = row.action.value;
    match answer {
        Ok(_) if action == DueAction::PurgeAccount => {
            reached!("background.purged");
            metrics::counter!(PURGED_ACCOUNTS_TOTAL).increment(1);
            audit::purged_in_time(calls, call, row.realm, &row.key.subject);
        }
        Ok(_) => {}
        // The move ends soon. A realm whose purge has just begun loses its deadlines later.
        Err(failure) if matches!(failure.reason(), Reason::ItemsMoving | Reason::RealmDeleted) => {}
        // The next leader makes the change, or this node does later.
        Err(failure) if is_temporary(&failure) => {
            reached!("background.purge-put-off");
            return Err(failure);
        }
        // One account that cannot be changed must not block the others.
        Err(failure) => {
            if action == DueAction::PurgeAccount {
                metrics::counter!(PURGES_FAILED_TOTAL).increment(1);
            }
            duty.note(Err(failure));
        }
    }
    Ok(())
}

/// The request that carries out a due change. `None`: its realm or its items are gone.
fn due_request(
    view: &Arc<dyn View>,
    ring: &Keyring,
    row: &DueRow,
    now: Millis,
) -> Result<Option<Request>, EngineError> {
    let realm = schema::realm::read(&**view, row.realm)?.map(|realm| realm.value);
    let Some(realm) = realm.filter(|realm| realm.deletion.is_none_or(|deletion| !deletion.purged)) else {
        return Ok(None);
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
        DueAction::TidyItems => match schema::item::tidy_step(&**view, ring, &realm, account, now)? {
            Some(step) => (Operation::Tidy(step), ""),
            None => return Ok(None),
        },
    };
    Ok(Some(tidying::request(row.realm, account, operation, reason)))
}
