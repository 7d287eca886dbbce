//! While a takeover is being handled, the account gains no way in. The intruder may still have a
//! request in flight, or a signed token that the store cannot end.

use holdfast_types::{Account, Identifier, Refusal};

use super::grants_more_access;
use crate::draft::{AccountEffect, PlanDraft};
use crate::secrets::credential_secrets;
use crate::{Lifecycle, Operation, TAKEOVER, View};

/// Whether the account was secured, and support has not given it back to its owner yet.
pub(crate) fn is_being_secured(account: &Account) -> bool {
    account.secure_time.is_some() && account.restrictions.iter().any(|one| one.code == TAKEOVER)
}

/// Refuses a new credential or identifier. `transact` refuses new tokens.
pub(crate) fn refuse_new_ways_in<V: View>(
    draft: &PlanDraft<'_, V>,
    effect: &AccountEffect,
) -> Result<(), Refusal> {
    let Some(before) = effect.before.as_ref().filter(|before| is_being_secured(before)) else {
        return Ok(());
    };
    // These come from support, from a restore, or from the database that still takes the writes.
    if let Operation::Lifecycle(Lifecycle::Secure(_) | Lifecycle::UndoMerge)
    | Operation::Privacy(_)
    | Operation::Mirror(_) = draft.request.operation
    {
        return Ok(());
    }
    let is_gained = |new: &Identifier| {
        let mut had = before.identifiers.iter();
        !had.any(|old| old.canonical == new.canonical && !grants_more_access(old, new))
    };
    let gains_a_secret = draft.credential_changes().iter().any(|change| {
        let is_new = |secret| credential_secrets(&change.before).all(|old| old != secret);
        change.account == before.id && credential_secrets(&change.after).any(is_new)
    });
    match gains_a_secret || effect.after.identifiers.iter().any(is_gained) {
        true => Err(Refusal::StateForbids {
            state: before.state(),
        }),
        false => Ok(()),
    }
}
