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

use super::{PROPOSAL_TIMEOUT, tidying};
use crate::base::budget::{Budget, Priority};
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
/// A pass over many items rests this many times as long as it has worked. Without that it takes all
/// idle CPU time, so compaction falls behind and RocksDB slows down all writes.
const REST: u32 = 2;
/// The pause after changes that were put off.
const RETRY: Duration = Duration::from_millis(100);

/// Makes all due changes. Each round visits all buckets, so new deadlines in the first buckets do
/// not delay the last ones. A pass over many items takes turns with the other changes.
pub(crate) async fn make_due(calls: &Calls, threads: &Budget) {
    while let Ok(true) = round(calls, threads).await {}
}

/// Returns whether some passes are unfinished, or some changes were put off.
async fn round(calls: &Calls, threads: &Budget) -> Result<bool, Failure> {
    let shard = &calls.shard;
    let (mut next, mut unfinished) = (Some(0), false);
    while let Some(first) = next {
        let now = shard.group.state().stamp.millis();
        let due: Result<Vec<_>, _> = dues_until(&*shard.group.view(), now, Bucket(first))
            .take(DUE_MAX)
            .collect();
        let due = due.map_err(|error| shard.stop_on_unreadable_row(&error))?;
        // A bucket whose changes keep failing must not hold up the round.
        let cut = due.get(DUE_MAX - 1);
        next = cut.and_then(|last| Some(last.bucket.0.max(first.checked_add(1)?)));
        if let Ok(has_more) = sweep(calls, threads, due).await {
            unfinished |= has_more;
        } else {
            // If a failure ended the round, the last buckets might never be reached.
            proposal::leading(shard)?;
            tokio::time::sleep(RETRY).await;
            unfinished = true;
        }
    }
    Ok(unfinished)
}

/// Returns whether some passes are unfinished.
async fn sweep(calls: &Calls, threads: &Budget, mut due: Vec<DueRow>) -> Result<bool, Failure> {
    let began = Instant::now();
    while !due.is_empty() && began.elapsed() < TURN {
        let (mut unfinished, turn) = (Vec::new(), Instant::now());
        for rows in due.chunks(TOGETHER) {
            unfinished.extend(carry_out(calls, threads, rows).await?);
        }
        if !unfinished.is_empty() {
            tokio::time::sleep((turn.elapsed() * REST).min(TURN)).await;
        }
        due = unfinished;
    }
    Ok(!due.is_empty())
}

/// Returns the rows of the passes that have more steps.
async fn carry_out(calls: &Calls, threads: &Budget, rows: &[DueRow]) -> Result<Vec<DueRow>, Failure> {
    let shard = &calls.shard;
    let view = shard.group.view();
    let now = shard.state_in(&*view)?.stamp.millis();
    let read = rows.iter().map(|row| {
        let (state, ring) = ((view.clone(), row.clone()), shard.keys.ring.clone());
        threads.run(Priority::Low, state, move |(view, row)| {
            due_request(view, &ring, row, now)
        })
    });
    let (mut entries, mut entry, mut items) = (Vec::new(), Vec::new(), 0);
    let mut orphans = Mutation::default();
    for ((_, row), request) in join_all(read).await {
        let Some(request) = request.map_err(|error| shard.stop_on_unreadable_row(&error))? else {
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
    drop(view);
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
        let call = Call::of_the_cluster(PROPOSAL_TIMEOUT);
        let answers = write::run_all(&calls.writer, requests, call.deadline, None, ready(())).await?;
        let mut put_off = Ok(());
        for ((row, has_more), answer) in rows.into_iter().zip(has_more).zip(answers) {
            let goes_on = has_more && answer.is_ok();
            put_off = put_off.and(note(calls, &call, &row, answer));
            unfinished.extend(goes_on.then_some(row));
        }
        put_off?;
    }
    Ok(unfinished)
}

/// Counts and logs what became of a due change. Fails if the sweep cannot go on.
fn note(calls: &Calls, call: &Call, row: &DueRow, answer: Answer) -> Result<(), Failure> {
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
        Err(failure) if failure.may_have_applied() || not_now(failure.reason()) => {
            reached!("background.purge-put-off");
            tracing::debug!(reason = ?failure.reason(), ?action, "a due change did not complete; the next sweep retries it");
            return Err(failure);
        }
        // One account that cannot be changed must not block the others.
        Err(failure) => {
            if action == DueAction::PurgeAccount {
                metrics::counter!(PURGES_FAILED_TOTAL).increment(1);
            }
            tracing::warn!(reason = ?failure.reason(), ?action, "a due change of an account failed; the next sweep retries it");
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

/// Whether a failure concerns only the current state of this node, not the request.
fn not_now(reason: Reason) -> bool {
    matches!(
        reason,
        Reason::NotLeader
            | Reason::NoLeader
            | Reason::NodeNotServing
            | Reason::ClockSkew
            | Reason::Overloaded
            | Reason::DeadlineExceeded
    )
}
