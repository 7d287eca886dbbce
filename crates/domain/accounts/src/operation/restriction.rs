//! Adds, removes and expires individual restrictions.
//!
//! An account has one deadline for all its restrictions: the earliest end. When it passes, Holdfast
//! sends EndRestrictions, which removes all restrictions that have ended.
//!
//! Restrictions can change while a deletion is pending, so that a banned person cannot escape by
//! deleting the account and returning.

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
    let mut restriction = Restriction {
        code: new.code.clone(),
        create_time: now,
        expire_time: new.end.map(|end| match end {
            RestrictionEnd::At(time) => time,
            RestrictionEnd::After(ms) => now.plus(ms),
        }),
        actor: draft.request.actor.actor.clone(),
        case_reference: new.case_reference.clone(),
    };
    if let Some(old) = before.restrictions.iter().find(|old| old.code == new.code) {
        inherit_from(old, &mut restriction);
        if new.clear_case {
            restriction.case_reference.clone_from(&new.case_reference);
        }
        if restriction == *old {
            keep_through_undo_of_merge(draft, &mut restriction)?;
        }
    }
    let mut after = before.clone();
    set_restriction(&mut after, restriction);
    super::check_count_limit(RESTRICTIONS_MAX, "restrictions", after.restrictions.len())?;
    Ok(AccountEffect::new(ChangeKind::Updated, Some(before), after))
}

/// Makes a restriction that a request repeats the account's own. Undoing a merge takes back those
/// that it brought, unless they have changed.
pub(super) fn keep_through_undo_of_merge<V: View>(
    draft: &mut PlanDraft<'_, V>,
    restriction: &mut Restriction,
) -> OpResult<(), V> {
    if was_brought_by_merge(draft, restriction)? {
        restriction.create_time = draft.ctx.now.max(restriction.create_time.plus(1));
    }
    Ok(())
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

/// Reads the account whose restrictions change. Its deletion may be pending.
pub(super) fn read_account_to_restrict<V: View>(
    draft: &mut PlanDraft<'_, V>,
    etag: Option<&str>,
) -> OpResult<Account, V> {
    if etag.is_none() && planted!("deleted-account-cannot-be-banned") {
        return super::read_account_to_change(draft, None);
    }
    let account = super::read_existing_account(draft)?;
    super::check_etag::<V>(account.revision, etag)?;
    Ok(account)
}

fn was_brought_by_merge<V: View>(draft: &mut PlanDraft<'_, V>, old: &Restriction) -> OpResult<bool, V> {
    let merges = draft.read_or_default::<kind::Remains>(&draft.request.account)?;
    Ok(merges
        .iter()
        .any(|merge| merge.moved.restrictions.contains(&old.code)))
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

/// A changed restriction keeps its creation time, and its case and actor unless it has new ones.
fn inherit_from(old: &Restriction, new: &mut Restriction) {
    new.create_time = old.create_time;
    for (new, old) in [
        (&mut new.actor, &old.actor),
        (&mut new.case_reference, &old.case_reference),
    ] {
        if new.is_empty() {
            new.clone_from(old);
        }
    }
}

/// Adds a restriction, in place of the one with its code.
fn set_restriction(account: &mut Account, new: Restriction) {
    let restrictions = &mut account.restrictions;
    restrictions.retain(|old| old.code != new.code);
    restrictions.push(new);
    restrictions.sort_by(|one, other| one.code.cmp(&other.code));
}

/// Adds a restriction, unless the account has one with this code that lasts at least as long.
/// Returns whether it did. It never shortens a restriction: only a request for that specific
/// restriction may.
pub(super) fn add_or_extend_restriction(account: &mut Account, mut new: Restriction) -> bool {
    if let Some(old) = account.restrictions.iter().find(|old| old.code == new.code) {
        if old.covers(&new) && !planted!("restriction-shortened") {
            return false;
        }
        inherit_from(old, &mut new);
    }
    set_restriction(account, new);
    true
}
