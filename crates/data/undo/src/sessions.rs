//! Ends sessions that may have been opened with an identifier or a credential that the job added.
//!
//! Sessions are ended after that identifier or credential is removed. Otherwise an attacker could
//! log in between the two steps. A run may be interrupted between them, so the next run reads from
//! the timeline whether the sessions must still be ended.
//!
//! Such a session can also add credentials and identifiers. The undo cannot tell them from the
//! owner's, so it keeps them and reports the account.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_accounts::ChangeKind;
use holdfast_client::{ClientError, v1};

use crate::blame::{event_touches, is_job_event};
use crate::field::is_same_value;
use crate::timeline::Entry;
use crate::write::{find_identifier, identifiers};
use crate::{Change, Edit, Field, Job, Outcome, Value, Writer};

/// Tracks the identifiers and credentials that the job added to one account.
#[derive(Default)]
pub(crate) struct AddedLoginMethods {
    identifiers: Vec<v1::Identifier>,
    /// True if an identifier that the job added was removed or lost its verification, and the
    /// sessions have not been ended since.
    pub(crate) must_end_sessions: bool,
    /// Whether the job has added an identifier, a verification or a credential.
    job_added_login_method: bool,
    /// The original value of each identifier or credential field that the job changed, or that
    /// others changed after the job had added a login method.
    originals: BTreeMap<Field, Option<Value>>,
    /// The fields to which others added an identifier or a credential after the job had added one.
    added_by_others: BTreeSet<Field>,
    /// Whether someone else changed credentials after the job had added a login method, and only
    /// the change event shows it. The credential rows need the root key, so the undo reads them
    /// only if the job changed credentials too.
    has_unread_credential: bool,
}

impl AddedLoginMethods {
    pub(crate) fn add_entry(&mut self, job: &Job, entry: &Entry) {
        let mut own = entry.events.iter().filter(|event| is_job_event(job, event));
        // Ignore the identifiers of an account that the job has created, because the undo deletes
        // that account.
        let gives = own
            .any(|event| event.value.kind != ChangeKind::Created && !event.value.identifier_kinds.is_empty());
        for Change { from, to, .. } in &entry.changes {
            self.must_end_sessions |= removed_or_unverified_identifiers(from, to)
                .any(|old| find_identifier(&self.identifiers, old).is_some());
            self.identifiers.extend(
                removed_or_unverified_identifiers(to, from)
                    .filter(|_| gives)
                    .cloned(),
            );
        }
        self.must_end_sessions &= !entry.ends_sessions;
        self.track_login_methods(job, entry);
    }

    fn track_login_methods(&mut self, job: &Job, entry: &Entry) {
        for Change { field, from, to, .. } in &entry.changes {
            if !matches!(field, Field::Identifiers(_) | Field::Credential(_)) {
                continue;
            }
            let mut events = entry.events.iter();
            if let Some(own) = events.find(|event| is_job_event(job, event) && event_touches(event, field)) {
                self.job_added_login_method |=
                    own.value.kind != ChangeKind::Created && adds_login_method(from, to);
            } else if self.job_added_login_method {
                self.added_by_others
                    .extend(adds_login_method(from, to).then(|| field.clone()));
            } else {
                continue;
            }
            self.originals
                .entry(field.clone())
                .or_insert_with(|| from.clone());
        }
        let mut others = entry.events.iter().filter(|event| !is_job_event(job, event));
        let mut fields = entry.changes.iter().map(|change| &change.field);
        self.has_unread_credential |= self.job_added_login_method
            && others.any(|event| event.value.fields.iter().any(|name| name == "credentials"))
            && !fields.any(|field| matches!(field, Field::Credential(_)));
    }

    /// Whether the account still has an identifier or a credential that someone added after the job
    /// had added one. `fields` holds the account's current values.
    pub(crate) fn has_login_method_added_after_job(&self, fields: &BTreeMap<Field, Value>) -> bool {
        self.has_unread_credential
            || self.originals.iter().any(|(field, original)| {
                self.added_by_others.contains(field)
                    && adds_login_method(original, &fields.get(field).cloned())
            })
    }
}

fn is_verified(identifier: &v1::Identifier) -> bool {
    let state = identifier.verification.as_ref().map(v1::Verification::state);
    state == Some(v1::VerificationState::Verified)
}

/// The identifiers in `from` that are missing from `to`, or have lost their verification there.
fn removed_or_unverified_identifiers<'v>(
    from: &'v Option<Value>,
    to: &'v Option<Value>,
) -> impl Iterator<Item = &'v v1::Identifier> {
    identifiers(from.as_ref()).iter().filter(|old| {
        let new = find_identifier(identifiers(to.as_ref()), old);
        new.is_none_or(|new| is_verified(old) && !is_verified(new))
    })
}

/// Whether a change takes away an identifier, its verification or the secret of a credential.
fn removes_login_method(change: &Change) -> bool {
    match (&change.from, &change.to) {
        (Some(Value::Credential(from)), Some(Value::Credential(to))) => from.value != to.value,
        (Some(Value::Credential(_)), _) => true,
        (from, to) => removed_or_unverified_identifiers(from, to).next().is_some(),
    }
}

fn adds_login_method(from: &Option<Value>, to: &Option<Value>) -> bool {
    match to {
        Some(Value::Credential(_)) => !is_same_value(from.as_ref(), to.as_ref()),
        _ => removed_or_unverified_identifiers(to, from).next().is_some(),
    }
}

impl Edit {
    /// Whether an attacker may still be able to log in: either a conflict kept an identifier or a
    /// credential that the job added, or someone added another one afterwards.
    pub fn may_leave_attacker_login(&self) -> bool {
        let is_left = |change: &&Change| matches!(change.outcome, Outcome::Left(_));
        self.has_later_login_method || self.changes.iter().filter(is_left).any(removes_login_method)
    }
}

/// Decides whether the account's sessions must end. Call it once all changes have their outcomes.
pub(crate) fn decide_whether_to_end_sessions(edit: &mut Edit) {
    let made = || {
        let all = edit.changes.iter();
        all.filter(|change| !matches!(change.outcome, Outcome::Left(_)))
    };
    // Deleting the account ends its sessions anyway.
    let is_deleted = made().any(|change| change.to == Some(Value::Pending));
    edit.ends_sessions = !is_deleted && (edit.ends_sessions || made().any(removes_login_method));
}

/// Ends the sessions of an account, unless this is a dry run.
pub(crate) async fn end_sessions(writer: &Writer, edit: &mut Edit) -> Result<(), ClientError> {
    if writer.context.is_none() {
        return Ok(());
    }
    let cluster = &writer.cluster;
    let request = v1::EndSessionsRequest {
        name: cluster.account_resource_name(&edit.account),
        context: writer.context.clone(),
        ..Default::default()
    };
    // These errors mean that there are no sessions to end: the account is purged or merged.
    let has_none = ["ACCOUNT_PURGED", "STATE_FORBIDS"];
    match Box::pin(cluster.client.end_sessions(request, &cluster.call)).await {
        Err(error) if has_none.contains(&error.reason.as_str()) => edit.ends_sessions = false,
        ended => drop(ended?),
    }
    Ok(())
}
