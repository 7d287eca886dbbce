//! No change removes or shortens a restriction that is in force, unless its request says so.
//!
//! A merge and its undoing move restrictions between two accounts. One of the two must then have
//! each restriction for at least as long as before.

use holdfast_markers::{planted, reached};
use holdfast_types::{Account, AccountId, AccountState, Feature, Refusal, Restriction};

use crate::draft::{AccountEffect, OpResult, PlanDraft};
use crate::{ChangeKind, LOCKED_OUT, Lifecycle, Operation, Transaction, View};

/// Refuses an operation that weakens a restriction of any account without naming it.
pub(crate) fn refuse_unnamed_liftings<V: View>(
    draft: &mut PlanDraft<'_, V>,
    effect: &AccountEffect,
) -> OpResult<(), V> {
    for (account, code) in weakened_restrictions(draft, effect) {
        if !draft.has_feature(Feature::NamedLiftings)
            || planted!("ban-weakened-unasked")
            || planted!("restriction-shortened")
        {
            break;
        }
        let part = part_of_account(draft, &account)?;
        if !names_lifting(&draft.request.operation, part, &code) {
            reached!("restrictions.unnamed-lifting-refused");
            let refusal = Refusal::RestrictionWeakened { code };
            return Err(match part {
                Some((part, _)) => {
                    let refusal = Box::new(refusal);
                    Refusal::InPart { part, refusal }.into()
                }
                None => refusal.into(),
            });
        }
    }
    Ok(())
}

/// The accounts and codes of the restrictions in force that the operation removes or shortens.
fn weakened_restrictions<V: View>(
    draft: &PlanDraft<'_, V>,
    effect: &AccountEffect,
) -> Vec<(AccountId, String)> {
    let own = effect.kind.and(effect.before.as_ref());
    let changes = draft
        .other_accounts()
        .chain(own.map(|before| (before, &effect.after)));
    let moves = effect.kind.is_some_and(ChangeKind::involves_two_accounts);
    let mut weakened = Vec::new();
    for (before, after) in changes.clone() {
        for old in &before.restrictions {
            let stays = !old.is_in_force(draft.ctx.safe_time())
                || after.state() == AccountState::Deleted
                || covers(after, old)
                || (moves && changes.clone().any(|(_, other)| covers(other, old)));
            if !stays {
                weakened.push((before.id.clone(), old.code.clone()));
            }
        }
    }
    weakened
}

fn covers(account: &Account, old: &Restriction) -> bool {
    account.restrictions.iter().any(|new| new.covers(old))
}

/// The position and content of the account's part, if the request is a transaction with parts.
fn part_of_account<'a, V: View>(
    draft: &mut PlanDraft<'a, V>,
    account: &AccountId,
) -> OpResult<Option<(u32, &'a Transaction)>, V> {
    let Operation::Transact(transaction) = &draft.request.operation else {
        return Ok(None);
    };
    for (at, part) in (0..).zip(&transaction.parts) {
        if let Some(id) = &part.account
            && draft.stored_spelling_of_id(id)? == *account
        {
            return Ok(Some((at, &part.transaction)));
        }
    }
    Ok(None)
}

/// Whether the request allows the restriction `code` to end early.
fn names_lifting(operation: &Operation, part: Option<(u32, &Transaction)>, code: &str) -> bool {
    match operation {
        Operation::Lifecycle(Lifecycle::RemoveRestriction { code: named, .. }) => named == code,
        Operation::Lifecycle(Lifecycle::AddRestriction(new)) => new.shorten && new.code == code,
        Operation::Update(update) => update.lift_restrictions.contains(code),
        Operation::Transact(whole) => {
            let update = &part.map_or(whole, |(_, part)| part).update;
            update
                .as_ref()
                .is_some_and(|update| update.lift_restrictions.contains(code))
        }
        // The failed logins were those of the intruder.
        Operation::Lifecycle(Lifecycle::Secure(_)) => code == LOCKED_OUT,
        Operation::Import { edit, .. } => edit.lift_restrictions,
        // The source database decides about bans until the cutover.
        Operation::Mirror(_) => true,
        _ => false,
    }
}
