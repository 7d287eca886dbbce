//! Import: one item of an import. It creates the account, replaces or patches it, or leaves an
//! existing one unchanged.

use holdfast_types::{Account, AccountState, Refusal};

use crate::draft::{AccountEffect, OpResult, OperationError, PlanDraft};
use crate::identifiers::IdentifierList;
use crate::operation::create::{check_id_spellings_unused, create_account};
use crate::operation::patch::patch_existing_account;
use crate::{ChangeKind, ExistingAccountEdit, ImportMode, NewAccount, View};

pub(crate) fn import<'a, V: View>(
    draft: &mut PlanDraft<'a, V>,
    mode: ImportMode,
    new: &'a NewAccount,
    edit: &ExistingAccountEdit,
) -> OpResult<AccountEffect, V> {
    let identifiers = draft.check.validate_account(new);
    draft.check.finish()?;
    let Some(found) = draft.account()? else {
        if mode == ImportMode::Patch || edit.etag.is_some() {
            return Err(OperationError::Refused(Refusal::AccountNotFound));
        }
        check_id_spellings_unused(draft)?;
        return create_account(draft, new, identifiers);
    };
    match mode {
        ImportMode::Create => return Err(OperationError::Refused(Refusal::AccountExists)),
        _ if found.state() == AccountState::Deleted => {
            return Err(OperationError::Refused(Refusal::AccountPurged));
        }
        ImportMode::Skip => return Ok(AccountEffect::unchanged_account(found)),
        ImportMode::Mirror | ImportMode::Compare => {
            unreachable!("these modes have an operation of their own")
        }
        ImportMode::Patch if found.state() == AccountState::PendingDeletion && only_restricts(new, edit) => {}
        ImportMode::Upsert | ImportMode::Patch => super::require_changeable(&found)?,
    }
    super::check_etag::<V>(found.revision, edit.etag.as_deref())?;
    if mode == ImportMode::Patch {
        return patch_existing_account(draft, new, edit, identifiers, found);
    }
    super::imported_credentials::update_imported_credentials(draft, &new.credentials)?;
    let now = draft.ctx.now;
    let mut had = IdentifierList::of(&found.identifiers);
    let mut list = IdentifierList::default();
    for wanted in identifiers {
        let before = had.remove(&wanted.named);
        list.push(wanted, before, now);
    }
    let after = Account {
        display_name: new.display_name.clone(),
        locale: new.locale.clone(),
        time_zone: new.time_zone.clone(),
        identifiers: list.finish_and_update_claims(draft, &found.identifiers)?,
        attributes: super::build_attributes(&new.attributes, now),
        labels: new.labels.clone(),
        restrictions: super::build_restrictions(
            draft,
            &new.restrictions,
            &new.restriction_terms,
            &found.restrictions,
        ),
        ..found.clone()
    };
    Ok(AccountEffect::new(ChangeKind::Updated, Some(found), after))
}

/// Whether a patch has nothing but restrictions. Those can change while a deletion is pending.
fn only_restricts(new: &NewAccount, edit: &ExistingAccountEdit) -> bool {
    let restrictions = NewAccount {
        restrictions: new.restrictions.clone(),
        restriction_terms: new.restriction_terms.clone(),
        ..NewAccount::default()
    };
    !new.restrictions.is_empty() && *new == restrictions && edit.remove_attributes.is_empty()
}
