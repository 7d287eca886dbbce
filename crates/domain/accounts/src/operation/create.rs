//! Create: a new account, under an id that has never been used.

use holdfast_markers::reached;
use holdfast_types::{Account, AccountState, Identifier, Refusal};

use crate::check::IdentifierToAdd;
use crate::draft::{AccountEffect, OpResult, OperationError, PlanDraft};
use crate::identifiers::IdentifierList;
use crate::{ChangeKind, NewAccount, View};

pub(crate) fn create<'a, V: View>(
    draft: &mut PlanDraft<'a, V>,
    new: &'a NewAccount,
) -> OpResult<AccountEffect, V> {
    let identifiers = draft.check.validate_account(new);
    draft.check.finish()?;
    if let Some(found) = draft.account()? {
        if found.state() == AccountState::Deleted {
            reached!("account.id-of-tombstone-refused");
        }
        return Err(OperationError::Refused(Refusal::AccountExists));
    }
    check_id_spellings_unused(draft)?;
    create_account(draft, new, identifiers)
}

/// Refuses a new account if its id is a UUID that is already in use in a different letter case.
pub(super) fn check_id_spellings_unused<V: View>(draft: &mut PlanDraft<'_, V>) -> OpResult<(), V> {
    for spelling in draft.request.account.other_spellings() {
        if draft.account_by_id(&spelling)?.is_some() {
            return Err(OperationError::Refused(Refusal::AccountExists));
        }
    }
    Ok(())
}

/// Creates an account whose id is free.
pub(super) fn create_account<V: View>(
    draft: &mut PlanDraft<'_, V>,
    new: &NewAccount,
    identifiers: Vec<IdentifierToAdd<'_>>,
) -> OpResult<AccountEffect, V> {
    let now = draft.ctx.now;
    let mut list = IdentifierList::default();
    for wanted in identifiers {
        list.push(wanted, None, now);
    }
    let identifiers = list.finish_and_update_claims(draft, &[])?;
    match new.secrets {
        Some(_) => super::imported_secrets::store_imported_secrets(draft, new, true)?,
        None => super::imported_credentials::add_imported_credentials(draft, &new.credentials),
    }
    Ok(AccountEffect::new(
        ChangeKind::Created,
        None,
        build_account(draft, new, identifiers),
    ))
}

/// The record of an account that is created now.
pub(super) fn build_account<V: View>(
    draft: &PlanDraft<'_, V>,
    new: &NewAccount,
    identifiers: Vec<Identifier>,
) -> Account {
    let now = draft.ctx.now;
    Account {
        id: draft.request.account.clone(),
        revision: 0,
        display_name: new.display_name.clone(),
        locale: new.locale.clone(),
        time_zone: new.time_zone.clone(),
        identifiers,
        attributes: super::build_attributes(&new.attributes, now),
        labels: new.labels.clone(),
        restrictions: super::build_restrictions(draft, &new.restrictions, &new.restriction_terms, &[]),
        legal_holds: Vec::new(),
        deletion: None,
        merge: None,
        create_time: now,
        update_time: now,
        sessions_ended_ms: 0,
        is_unclaimed: false,
        secure_time: None,
    }
}
