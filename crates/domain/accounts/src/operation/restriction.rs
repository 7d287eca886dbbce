//! Adds, removes and expires individual restrictions.
//!
//! An account has one deadline for all its restrictions: the earliest end. When it passes, Holdfast
//! sends EndRestrictions, which removes all restrictions that have ended.

use holdfast_markers::{planted, reached};
use holdfast_types::{Account, Millis, Refusal, Restriction};

use crate::draft::{AccountEffect, OpResult, OperationError, PlanDraft};
use crate::limits::RESTRICTIONS_MAX;
use crate::{ChangeKind, DueAction, DueKey, NewRestriction, RestrictionEnd, View, kind};

pub(super) fn restrict_account<V: View>(
    draft: &mut PlanDraft<'_, V>,
    new: &NewRestriction,
) -> OpResult<AccountEffect, V> {
    draft.check.validate_restriction(new);
    draft.check.finish()?;
    let etag = new
        .etag
        .as_deref()
        .filter(|_| !planted!("etag-of-restriction-ignored"));
    let before = read_account_to_restrict(draft, etag)?;
    let now = draft.ctx.now;
    let mut after = before.clone();
    upsert_restriction(
        &mut after,
        Restriction {
            code: new.code.clone(),
            create_time: now,
            expire_time: new.end.map(|end| match end {
                RestrictionEnd::At(time) => time,
                RestrictionEnd::After(ms) => now.plus(ms),
            }),
            actor: draft.request.actor.actor.clone(),
            case_reference: new.case_reference.clone(),
        },
    );
    super::check_count_limit(RESTRICTIONS_MAX, "restrictions", after.restrictions.len())?;
    Ok(AccountEffect::new(ChangeKind::Updated, Some(before), after))
}

pub(super) fn remove_restriction<V: View>(
    draft: &mut PlanDraft<'_, V>,
    code: &str,
    etag: Option<&str>,
) -> OpResult<AccountEffect, V> {
    draft.check.validate_restriction_code(code);
    draft.check.finish()?;
    let before = read_account_to_restrict(draft, etag)?;
    let mut after = before.clone();
    after.restrictions.retain(|restriction| restriction.code != code);
    if after.restrictions.len() == before.restrictions.len() {
        return Err(OperationError::Refused(Refusal::RestrictionNotFound));
    }
    Ok(AccountEffect::new(ChangeKind::Updated, Some(before), after))
}

/// Reads the account to restrict. An account that is pending deletion is accepted if the caller
/// sends the etag, and so knows of the deletion. The caller can then restrict the account before
/// undeleting it, so that it is never active in between.
fn read_account_to_restrict<V: View>(
    draft: &mut PlanDraft<'_, V>,
    etag: Option<&str>,
) -> OpResult<Account, V> {
    if etag.is_none() {
        return super::read_account_to_change(draft, None);
    }
    let account = super::read_existing_account(draft)?;
    super::check_etag::<V>(account.revision, etag)?;
    Ok(account)
}

pub(super) fn remove_expired_restrictions<V: View>(
    draft: &mut PlanDraft<'_, V>,
    deadline: Millis,
) -> OpResult<AccountEffect, V> {
    draft.check.finish()?;
    let before = super::read_existing_account(draft)?;
    let due = DueKey {
        deadline,
        subject: before.id.clone(),
        action: DueAction::EndRestrictions,
    };
    let safe_time = draft.ctx.safe_time();
    if draft.find_row::<kind::Due>(&due)?.is_none() || safe_time < deadline {
        return Err(OperationError::Refused(Refusal::StateForbids {
            state: before.state(),
        }));
    }
    let mut after = before.clone();
    let stands = |restriction: &Restriction| restriction.is_in_force(safe_time);
    after.restrictions.retain(stands);
    reached!("account.restriction-ended");
    Ok(AccountEffect::new(ChangeKind::Updated, Some(before), after))
}

/// Adds a restriction. If the account already has a restriction with this code, replaces its terms
/// and keeps its creation time.
fn upsert_restriction(account: &mut Account, new: Restriction) {
    let restrictions = &mut account.restrictions;
    match restrictions.iter_mut().find(|old| old.code == new.code) {
        Some(old) => {
            *old = Restriction {
                create_time: old.create_time,
                ..new
            }
        }
        None => {
            restrictions.push(new);
            restrictions.sort_by(|one, other| one.code.cmp(&other.code));
        }
    }
}

/// Adds a restriction, unless the account has one with this code that lasts at least as long.
/// Returns whether it did. It never shortens a restriction: only a request for that specific
/// restriction may.
pub(super) fn add_or_extend_restriction(account: &mut Account, new: Restriction) -> bool {
    // A restriction without an expiry outlasts all others.
    let end = |one: &Restriction| one.expire_time.unwrap_or(Millis(u64::MAX));
    let mut stands = account.restrictions.iter();
    let is_covered = stands.any(|old| old.code == new.code && end(old) >= end(&new));
    if is_covered && !planted!("restriction-shortened") {
        return false;
    }
    upsert_restriction(account, new);
    true
}
