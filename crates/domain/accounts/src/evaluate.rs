//! Turns a request into a plan. This is the part that all operations share.

use holdfast_markers::{planted, reached};
use holdfast_types::{Account, Feature, IdentifierKind, Refusal, Rejection, RequestId};

use crate::digest::digest;
use crate::draft::{AccountEffect, OpResult, OperationError, OtherAccountChange, PlanDraft};
use crate::limits::{ATTRIBUTES_MAX, CLOCK_SKEW_MS_MAX};
use crate::lookup::stored_spelling_of_id;
use crate::size::record_bytes;
use crate::{
    ChangeEvent, ChangeKind, Context, EvaluateError, Evaluation, ImportAction, Lifecycle, MirrorRequest,
    Operation, Outcome, Plan, Privacy, Request, RequestKey, RequestRecord, Row, RowKey, SourceRow, View,
    event, kind, mirrored, operation, retention, side_effects,
};

/// Evaluates a request against a view of the stored rows.
///
/// The view must include every change that was acknowledged before the call. The caller ensures
/// this with a read barrier, a round that confirms the leader in its own term. The caller also
/// ensures that the plan has no effect if a row that was read has changed by the time the plan is
/// applied.
///
/// # Errors
/// [`EvaluateError::Rejected`] if the request is invalid. In that case nothing is recorded.
pub fn evaluate<V: View>(
    view: &V,
    ctx: &Context<'_>,
    request: &Request,
) -> Result<Evaluation, EvaluateError<V::Error>> {
    // Release 0.1.0 allowed accounts whose UUIDs differ only in case. A restore keeps them apart,
    // so it uses the id exactly as it is spelled.
    if let Operation::Restore { .. } | Operation::Privacy(Privacy::PurgeAgain | Privacy::GiveUp(_)) =
        request.operation
    {
        return evaluate_with_stored_id_spelling(view, ctx, request);
    }
    match stored_spelling_of_id(view, &request.account).map_err(EvaluateError::View)? {
        Some(id) if id != request.account => {
            let request = Request {
                account: id,
                ..request.clone()
            };
            evaluate_with_stored_id_spelling(view, ctx, &request)
        }
        _ => evaluate_with_stored_id_spelling(view, ctx, request),
    }
}

/// Evaluates a request whose account id is already spelled as it is, or will be, stored.
fn evaluate_with_stored_id_spelling<V: View>(
    view: &V,
    ctx: &Context<'_>,
    request: &Request,
) -> Result<Evaluation, EvaluateError<V::Error>> {
    debug_assert_eq!(
        request.realm, ctx.realm.number,
        "the context is that of the request's realm"
    );
    let mut draft = PlanDraft::new(view, ctx, request);
    let record_key = RequestKey::of(request).map(|key| (key, digest(ctx.realm, request)));
    if let Some((key, digest)) = &record_key {
        match draft
            .find_row_with_view_error::<kind::Request>(key)
            .map_err(EvaluateError::View)?
        {
            Some(record) if record.digest == *digest || planted!("digest-of-request-ignored") => {
                reached!("request.replayed");
                return Ok(Evaluation::Replay(record));
            }
            Some(_) => {
                reached!("request.id-reused");
                return Err(Rejection::RequestIdReused.into());
            }
            None => check_request_age(key.request, ctx)?,
        }
    }
    let (outcome, events, account_after) = match run_operation(&mut draft)
        .and_then(|effect| write_changes_and_side_effects(&mut draft, effect))
    {
        Ok(completed) => completed,
        Err(OperationError::Refused(refusal)) => {
            draft.discard_writes();
            let account = request.account.clone();
            (Outcome::Refused { account, refusal }, Vec::new(), None)
        }
        Err(OperationError::Rejected(rejection)) => return Err(EvaluateError::Rejected(rejection)),
        Err(OperationError::View(error)) => return Err(EvaluateError::View(error)),
        Err(OperationError::Inconsistent(what)) => return Err(EvaluateError::Inconsistent(what)),
    };
    let is_readable =
        |refusal: &Refusal| !refusal.is_new() || Feature::NewRefusals.is_available_at(view.feature_level());
    let unrecorded = matches!(&outcome, Outcome::Refused { refusal, .. } if !is_readable(refusal) || planted!("refusal-not-recorded"));
    if let Some((key, digest)) = record_key
        && !unrecorded
    {
        let record = RequestRecord {
            digest,
            outcome: outcome.clone(),
        };
        draft.put(RowKey::Request(key), Row::Request(record));
    }
    let plan = Plan {
        events,
        account_after,
        ..draft.into_plan(outcome)
    };
    Ok(Evaluation::Propose(Box::new(plan)))
}

fn run_operation<V: View>(draft: &mut PlanDraft<'_, V>) -> OpResult<AccountEffect, V> {
    let request = draft.request;
    draft.check.validate_actor(&request.actor);
    let kept = request.operation.kept_session();
    draft.check.validate_kept_session(kept.map(|kept| &kept.place));
    mirrored::check_request_allowed_by_mirror_state(&draft.ctx.realm.config, request)?;
    let effect = match &request.operation {
        Operation::Create(account) => operation::create(draft, account),
        Operation::Import { mode, account, edit } => operation::import(draft, *mode, account, edit),
        Operation::Restore {
            skip_existing,
            account,
            past,
        } => operation::restore(draft, *skip_existing, account, past),
        Operation::Mirror(mirroring) => operation::mirror(draft, mirroring),
        Operation::Update(update) => operation::update(draft, update),
        Operation::ChangeIdentifiers(change) => operation::change_identifiers(draft, change),
        Operation::Delete { etag } => operation::delete(draft, etag.as_deref()),
        Operation::Undelete { etag } => operation::undelete(draft, etag.as_deref()),
        Operation::Purge { deadline } => operation::purge(draft, *deadline),
        Operation::AddCredential { id, new, etag, .. } => {
            operation::add_credential(draft, *id, new, etag.as_deref())
        }
        Operation::ReplaceCredential(replacement) => operation::replace_credential(draft, replacement),
        Operation::RevokeCredential { id, etag, .. } => {
            operation::revoke_credential(draft, *id, etag.as_deref())
        }
        Operation::RecordLogin(login) => operation::record_login(draft, login),
        Operation::Identifier(operation) => operation::run_identifier_operation(draft, operation),
        Operation::Lifecycle(change) => operation::run_lifecycle_change(draft, change),
        Operation::Transact(transaction) => operation::transact(draft, transaction),
        Operation::Tidy(step) => operation::clean_up_items(draft, step),
        Operation::Expire(step) => operation::expire_realm_items(draft, step),
        Operation::ExpireSession { place, deadline } => operation::expire_session(draft, place, *deadline),
        Operation::Privacy(change) => operation::run_privacy_change(draft, change),
    }?;
    crate::items::require_session(draft, &effect.after.id)?;
    // Logins are exempt from the limits: a failed login must count, and may restrict the account,
    // even if its record is too large. Also exempt are legal holds that a restore re-applies,
    // restrictions that Holdfast sets itself, and the handling of a takeover.
    let is_exempt = matches!(
        request.operation,
        Operation::RecordLogin(_)
            | Operation::Lifecycle(Lifecycle::Secure(_))
            | Operation::Privacy(Privacy::Reinstate(_) | Privacy::GiveUp(_))
            | Operation::Mirror(MirrorRequest {
                row: SourceRow::Unreadable,
                ..
            })
    );
    if effect.kind.is_some() && !is_exempt {
        check_account_limits(effect.before.as_ref(), &effect.after, draft.record_bytes_max())?;
    }
    Ok(effect)
}

/// The outcome, an event for each change, and the request's account after the operation.
type OperationResult = (Outcome, Vec<ChangeEvent>, Option<Account>);

/// Writes the accounts that the operation changed, and the side effects of those changes.
fn write_changes_and_side_effects<V: View>(
    draft: &mut PlanDraft<'_, V>,
    effect: AccountEffect,
) -> OpResult<OperationResult, V> {
    side_effects::refuse_unnamed_liftings(draft, &effect)?;
    side_effects::refuse_new_ways_in(draft, &effect)?;
    side_effects::add_credential_effects(draft, &effect)?;
    let request = draft.request;
    let account = request.account.clone();
    let AccountEffect {
        before,
        mut after,
        kind,
        reason,
        about,
        items,
        refusal,
    } = effect;
    let action = request.operation.imports().then_some(match (kind, &before) {
        (None, _) => ImportAction::Skipped,
        (Some(_), None) => ImportAction::Created,
        (Some(_), Some(_)) => ImportAction::Updated,
    });
    let mut events = Vec::new();
    if let Some(kind) = kind {
        events = write_changed_accounts(draft, kind, before.as_ref(), &mut after, about)?;
        crate::items::keep_requested_session_valid(draft, &after)?;
    } else if items.is_some() {
        events = write_other_accounts(draft)?;
    }
    if let Some((reason, event)) = reason.zip(events.last_mut()) {
        reason.clone_into(&mut event.actor.reason);
    }
    // Login events come first, so that none follows the purge of its account.
    let login_events = draft.take_login_events(&after.id);
    if !login_events.is_empty() {
        events.splice(..0, login_events);
    }
    draft.remove_trails_of_ended_sessions()?;
    events.extend(draft.flush_item_writes(&after));
    let revision = after.revision;
    let outcome = match (refusal, items) {
        (Some(refusal), _) => Outcome::Refused { account, refusal },
        (None, Some(items)) => Outcome::Transacted {
            account: after.id.clone(),
            revision,
            items,
        },
        (None, None) => Outcome::Done {
            account,
            revision,
            action,
        },
    };
    Ok((outcome, events, Some(after)))
}

/// Writes the request's account and those that lose identifiers to it, and returns their events.
fn write_changed_accounts<V: View>(
    draft: &mut PlanDraft<'_, V>,
    kind: ChangeKind,
    before: Option<&Account>,
    after: &mut Account,
    about: Option<IdentifierKind>,
) -> OpResult<Vec<ChangeEvent>, V> {
    // Accounts that lose an identifier come first. So a downstream system that replays the change
    // log never has two accounts with the same identifier.
    let mut events = write_other_accounts(draft)?;
    let mut event = write_account(draft, kind, before, after, about)?;
    if kind.involves_two_accounts() {
        event.other_account = events.first().map(|other| other.account.clone());
    }
    events.push(event);
    Ok(events)
}

/// Writes the other accounts that the request changes, and returns their events.
fn write_other_accounts<V: View>(draft: &mut PlanDraft<'_, V>) -> OpResult<Vec<ChangeEvent>, V> {
    let account = &draft.request.account;
    let mut events = Vec::new();
    for other in draft.take_other_account_changes() {
        let OtherAccountChange {
            kind,
            before,
            mut after,
        } = other;
        let mut event = write_account(draft, kind, Some(&before), &mut after, None)?;
        event.other_account = kind.involves_two_accounts().then(|| account.clone());
        events.push(event);
    }
    Ok(events)
}

/// Writes a changed account as its next revision, and returns the change event. `about` is an
/// identifier kind to list in the event even though no identifier of that kind changed.
fn write_account<V: View>(
    draft: &mut PlanDraft<'_, V>,
    kind: ChangeKind,
    before: Option<&Account>,
    after: &mut Account,
    about: Option<IdentifierKind>,
) -> OpResult<ChangeEvent, V> {
    after.revision = before.map_or(0, |before| before.revision) + 1;
    after.update_time = draft.ctx.now;
    let mut identifier_kinds = event::changed_identifier_kinds(before, after);
    identifier_kinds.extend(about);
    // A purge deletes the auxiliary rows even if the account has none, so its event does not list
    // them.
    let mut beside = draft.changed_auxiliary_fields(&after.id);
    beside.retain(|_| kind != ChangeKind::Purged);
    if let Operation::Lifecycle(Lifecycle::EndSessions { .. }) = draft.request.operation {
        beside.push(event::SESSIONS_FIELD);
    }
    let mut fields = event::changed_fields(&beside, before, after);
    // The previous release would not erase the codes after a purge.
    if kind != ChangeKind::Purged && draft.has_feature(Feature::NamedLiftings) {
        event::add_restriction_codes(&mut fields, before, after);
    }
    let key = RowKey::Account(after.id.clone());
    let event = ChangeEvent {
        kind,
        account: after.id.clone(),
        revision: after.revision,
        fields,
        identifier_kinds,
        actor: draft.request.actor.clone(),
        caller: Some(draft.request.caller.clone()),
        request_id: draft.request.request_id,
        previous: draft.row_stamp_when_read(&key),
        other_account: None,
        items: Vec::new(),
        login: None,
    };
    side_effects::add_account_effects(draft, kind, before, after)?;
    if let Some(before) = before {
        retention::mark_automatic_change(draft, kind, before, after)?;
    }
    draft.put(key, Row::Account(after.clone()));
    Ok(event)
}

/// Refuses an account with too many attributes, and a record that has grown beyond its limit. A
/// record that is too large because the limit was lowered may still shrink.
pub(crate) fn check_account_limits(
    before: Option<&Account>,
    after: &Account,
    record_bytes_max: u64,
) -> Result<(), Refusal> {
    operation::check_count_limit(ATTRIBUTES_MAX, "attributes", after.attributes.len())?;
    let bytes = record_bytes(after);
    let grows = || before.is_none_or(|before| bytes > record_bytes(before));
    if bytes > record_bytes_max && grows() {
        return Err(Refusal::LimitExceeded {
            what: "record_bytes".into(),
            limit: record_bytes_max,
            actual: bytes,
        });
    }
    Ok(())
}

/// Rejects a request id that was created before the request window or in the future. Request
/// records are deleted after the window, so an older request might run a second time. The record of
/// an id from the future would be kept for too long. The window is measured in log time, which all
/// replicas share. While the log clock is unconfirmed, the window covers both the earliest and the
/// latest possible time.
fn check_request_age(id: RequestId, ctx: &Context<'_>) -> Result<(), Rejection> {
    let oldest = ctx.safe_time().minus(ctx.realm.config.request_window_ms);
    let latest = ctx.now.plus(ctx.doubt.ignored_ms + CLOCK_SKEW_MS_MAX);
    match id.birth() {
        birth if birth < oldest => {
            reached!("request.expired");
            Err(Rejection::RequestIdExpired { oldest })
        }
        birth if birth > latest => {
            reached!("request.from-future");
            Err(Rejection::RequestIdFromFuture { latest })
        }
        _ => Ok(()),
    }
}
