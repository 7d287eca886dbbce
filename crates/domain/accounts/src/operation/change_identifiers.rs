//! ChangeIdentifiers: adds, removes and replaces identifiers atomically, and takes some from other
//! accounts.
//!
//! The changes take effect together, and no identifier may occur in two of them. So their order
//! decides only which impossible change a refusal names, and which of several new identifiers
//! becomes primary.

use holdfast_types::{Account, AccountId, FieldViolation, Identifier, IdentifierKind, Refusal, Rejection};

use crate::check::{CheckedIdentifierChange, RequestedIdentifier};
use crate::draft::{AccountEffect, OpResult, OperationError, PlanDraft};
use crate::identifiers::IdentifierList;
use crate::{ChangeIdentifiers, ChangeKind, Operation, View};

pub(crate) fn change_identifiers<'a, V: View>(
    draft: &mut PlanDraft<'a, V>,
    change: &'a ChangeIdentifiers,
) -> OpResult<AccountEffect, V> {
    let changes = draft.check.validate_identifier_changes(change);
    draft.check.finish()?;
    let before = super::read_account_to_change(draft, change.etag.as_deref())?;
    let mut after = before.clone();
    after.identifiers = apply_identifier_changes(draft, changes, &before)?;
    Ok(AccountEffect::new(
        ChangeKind::IdentifiersChanged,
        Some(before),
        after,
    ))
}

/// Applies validated changes, and returns the account's new identifiers.
pub(super) fn apply_identifier_changes<'a, V: View>(
    draft: &mut PlanDraft<'a, V>,
    changes: Vec<CheckedIdentifierChange<'a>>,
    before: &Account,
) -> OpResult<Vec<Identifier>, V> {
    let now = draft.ctx.now;
    let unavailable = |kind: IdentifierKind, index| Refusal::IdentifierUnavailable { kind, index };
    let mut list = IdentifierList::of(&before.identifiers);
    for change in changes {
        match change {
            CheckedIdentifierChange::Add(new) => {
                if list.contains(&new.named) {
                    return Err(OperationError::Refused(unavailable(new.new.kind, new.index)));
                }
                list.push(new, None, now);
            }
            CheckedIdentifierChange::Remove { old, index } => {
                list.remove(&old).ok_or(Refusal::IdentifierNotFound { index })?;
            }
            CheckedIdentifierChange::Replace { old, new } => {
                let old = list
                    .remove(&old)
                    .ok_or(Refusal::IdentifierNotFound { index: new.index })?;
                if list.contains(&new.named) {
                    return Err(OperationError::Refused(unavailable(new.new.kind, new.index)));
                }
                list.push(*new, Some(old), now);
            }
            CheckedIdentifierChange::Move { from, moved, index } => {
                let moved = take_identifier(draft, from, &moved, index)?;
                list.push_moved_identifier(moved, index, now);
            }
        }
    }
    list.finish_and_update_claims(draft, &before.identifiers)
}

/// Takes an identifier from another account.
fn take_identifier<V: View>(
    draft: &mut PlanDraft<'_, V>,
    from: &AccountId,
    named: &RequestedIdentifier<'_>,
    index: u32,
) -> OpResult<Identifier, V> {
    let from = draft.stored_spelling_of_id(from)?;
    if from == draft.request.account {
        let is_transaction = matches!(draft.request.operation, Operation::Transact(_));
        let list = if is_transaction {
            "identifier_changes"
        } else {
            "changes"
        };
        let field = format!("{list}[{index}].move.from_account");
        let violation = FieldViolation::new(field, "must be another account than the one that changes");
        return Err(OperationError::Rejected(Rejection::Invalid(vec![violation])));
    }
    let taken = draft.take_identifier_from(&from, named)?;
    taken.ok_or(OperationError::Refused(Refusal::IdentifierNotFound { index }))
}
