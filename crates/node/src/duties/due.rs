//! Makes the changes of accounts whose time has come: purges, and the ends of restrictions and of
//! the time to undo a merge.

use std::future::ready;

use holdfast_accounts::{DueAction, Lifecycle, Operation, Request};
use holdfast_markers::reached;
use holdfast_storage::schema::due::{DueRow, dues_until};
use holdfast_types::{Actor, Caller};
use holdfast_wire::status::Reason;

use super::PROPOSAL_TIMEOUT;
use crate::calls::call::{Call, THE_CLUSTER};
use crate::calls::{Calls, audit};
use crate::metric_definitions::{PURGED_ACCOUNTS_TOTAL, PURGES_FAILED_TOTAL};
use crate::write::{self, Answer};

/// Maximum number of due changes in one sweep. That allows more than a hundred million per day.
const DUE_MAX: usize = 10_000;
/// Number of due changes in one log entry.
const TOGETHER: usize = 32;

/// Purges accounts whose grace period is over, and ends restrictions whose time is over.
pub(crate) async fn make_due(calls: &Calls) {
    let now = calls.shard.group.state().stamp.millis();
    let view = calls.shard.group.view();
    let due: Result<Vec<_>, _> = dues_until(&*view, now).take(DUE_MAX).collect();
    drop(view);
    let due = match due {
        Ok(due) => due,
        Err(error) => return drop(calls.shard.stop_on_unreadable_row(&error)),
    };
    for rows in due.chunks(TOGETHER) {
        let call = Call::of_the_cluster(PROPOSAL_TIMEOUT);
        let requests = rows.iter().map(due_request).collect();
        let answers = write::run_all(&calls.writer, requests, call.deadline, None, ready(())).await;
        let answers = answers.unwrap_or_else(|failure| vec![Err(failure); rows.len()]);
        let mut goes_on = true;
        for (row, answer) in rows.iter().zip(answers) {
            goes_on &= note(calls, &call, row, answer);
        }
        if !goes_on {
            return;
        }
    }
}

/// Counts and logs what became of a due change. Returns whether the sweep goes on.
fn note(calls: &Calls, call: &Call, row: &DueRow, answer: Answer) -> bool {
    let action = row.action.value;
    match answer {
        Ok(_) if action == DueAction::PurgeAccount => {
            reached!("background.purged");
            metrics::counter!(PURGED_ACCOUNTS_TOTAL).increment(1);
            audit::purged_in_time(calls, call, row.realm, &row.key.subject);
        }
        Ok(_) => {}
        // The next leader makes the change, or this node does later.
        Err(failure) if failure.may_have_applied() || not_now(failure.reason()) => {
            reached!("background.purge-put-off");
            tracing::debug!(reason = ?failure.reason(), ?action, "a due change did not complete; the next sweep retries it");
            return false;
        }
        // One account that cannot be changed must not block the others.
        Err(failure) => {
            if action == DueAction::PurgeAccount {
                metrics::counter!(PURGES_FAILED_TOTAL).increment(1);
            }
            tracing::warn!(reason = ?failure.reason(), ?action, "a due change of an account failed; the next sweep retries it");
        }
    }
    true
}

/// The request that carries out a due change.
fn due_request(row: &DueRow) -> Request {
    let deadline = row.key.deadline;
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
    };
    Request {
        realm: row.realm,
        caller: Caller::new(THE_CLUSTER),
        actor: Actor {
            reason: reason.into(),
            ..Actor::default()
        },
        request_id: None,
        account: row.key.subject.clone(),
        operation,
    }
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
