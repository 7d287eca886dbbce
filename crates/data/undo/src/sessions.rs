//! Ends the sessions that may have begun with an identifier or a credential of the job.
//!
//! That follows the removal, or a stranger could log in between the two. A run may be interrupted
//! there, so the next one reads from the timeline whether the end is still owed.

use holdfast_accounts::ChangeKind;
use holdfast_client::{ClientError, v1};

use crate::blame::is_own;
use crate::timeline::Entry;
use crate::write::{find, identifiers};
use crate::{Change, Edit, Job, Outcome, Value, Writer};

/// What has become of the identifiers that the job gave to one account.
#[derive(Default)]
pub(crate) struct Given {
    identifiers: Vec<v1::Identifier>,
    /// Whether one has left or lost its verification, and no sessions have ended since.
    pub(crate) is_end_owed: bool,
}

impl Given {
    pub(crate) fn entry(&mut self, job: &Job, entry: &Entry) {
        let mut own = entry.events.iter().filter(|event| is_own(job, event));
        // The undo deletes an account that the job has created.
        let gives = own
            .any(|event| event.value.kind != ChangeKind::Created && !event.value.identifier_kinds.is_empty());
        for Change { from, to, .. } in &entry.changes {
            self.is_end_owed |= lost(from, to).any(|old| find(&self.identifiers, old).is_some());
            self.identifiers.extend(lost(to, from).filter(|_| gives).cloned());
        }
        self.is_end_owed &= !entry.ends_sessions;
    }
}

fn is_verified(identifier: &v1::Identifier) -> bool {
    let state = identifier.verification.as_ref().map(v1::Verification::state);
    state == Some(v1::VerificationState::Verified)
}

/// The identifiers of the first value that the second lacks, or has without their verification.
fn lost<'v>(from: &'v Option<Value>, to: &'v Option<Value>) -> impl Iterator<Item = &'v v1::Identifier> {
    identifiers(from.as_ref()).iter().filter(|old| {
        let new = find(identifiers(to.as_ref()), old);
        new.is_none_or(|new| is_verified(old) && !is_verified(new))
    })
}

/// Whether a change takes away an identifier, its verification or the secret of a credential.
fn takes_a_way_in(change: &Change) -> bool {
    match (&change.from, &change.to) {
        (Some(Value::Credential(from)), Some(Value::Credential(to))) => from.value != to.value,
        (Some(Value::Credential(_)), _) => true,
        (from, to) => lost(from, to).next().is_some(),
    }
}

impl Edit {
    /// Whether a conflict leaves an identifier or a credential that an undo would take away.
    pub fn keeps_a_way_in(&self) -> bool {
        let is_left = |change: &&Change| matches!(change.outcome, Outcome::Left(_));
        self.changes.iter().filter(is_left).any(takes_a_way_in)
    }
}

/// Notes whether the sessions of an account end, once all its changes have their outcomes.
pub(crate) fn decide(edit: &mut Edit) {
    let made = || {
        let all = edit.changes.iter();
        all.filter(|change| !matches!(change.outcome, Outcome::Left(_)))
    };
    // A deletion ends them by itself.
    let is_deleted = made().any(|change| change.to == Some(Value::Pending));
    edit.ends_sessions = !is_deleted && (edit.ends_sessions || made().any(takes_a_way_in));
}

/// Ends the sessions of an account, unless this is a dry run.
pub(crate) async fn end(writer: &Writer, edit: &mut Edit) -> Result<(), ClientError> {
    if writer.context.is_none() {
        return Ok(());
    }
    let cluster = &writer.cluster;
    let request = v1::EndSessionsRequest {
        name: cluster.name(&edit.account),
        context: writer.context.clone(),
        ..Default::default()
    };
    // A purged or merged account has no sessions, and neither has a cluster before release 0.6.0.
    let has_none = ["ACCOUNT_PURGED", "STATE_FORBIDS", "UPGRADE_UNFINISHED"];
    match Box::pin(cluster.client.end_sessions(request, &cluster.call)).await {
        Err(error) if has_none.contains(&error.reason.as_str()) => edit.ends_sessions = false,
        ended => drop(ended?),
    }
    Ok(())
}
