//! Other accounts from which a request takes identifiers: by a move, by a merge or its undo, or
//! because the request's account has verified an identifier that the other has not.
//!
//! Such an account changes in the same plan as the request's account. It gets its own revision and
//! its own entry in the change log. It may be waiting for its purge: if the deletion is undone, the
//! account comes back without these identifiers.
//!
//! The parts of a transaction update their accounts through the same mechanism, but take no
//! identifiers.

use std::collections::BTreeSet;

use holdfast_types::{Account, AccountId, CanonicalIdentifier, Identifier};

use super::{OpResult, OperationError, PlanDraft};
use crate::check::RequestedIdentifier;
use crate::identifiers::IdentifierList;
use crate::lookup::stored_spelling_of_id;
use crate::{ChangeKind, View};

/// An account that loses identifiers.
pub(super) struct AccountLosingIdentifiers {
    before: Account,
    /// The account after the change. Its identifiers are ignored, because the field `kept` has
    /// them.
    rest: Account,
    /// The identifiers that the account keeps.
    kept: IdentifierList,
    /// The identifiers that the account loses, each as its [`CanonicalIdentifier::claim_bytes`].
    lost: Vec<Vec<u8>>,
    kind: ChangeKind,
}

/// Another account that the request changes, before and after the change.
pub(crate) struct OtherAccountChange {
    pub(crate) kind: ChangeKind,
    pub(crate) before: Account,
    pub(crate) after: Account,
}

impl<V: View> PlanDraft<'_, V> {
    /// The stored spelling of another account's id. The request may spell a UUID in another case.
    pub(crate) fn stored_spelling_of_id(&self, id: &AccountId) -> OpResult<AccountId, V> {
        let stored = stored_spelling_of_id(self.view, id).map_err(OperationError::View)?;
        Ok(stored.unwrap_or_else(|| id.clone()))
    }

    /// Removes the identifier `named` from the account `owner`, and returns it. `None`: that
    /// account does not have it.
    pub(crate) fn take_identifier_from(
        &mut self,
        owner: &AccountId,
        named: &RequestedIdentifier<'_>,
    ) -> OpResult<Option<Identifier>, V> {
        let Some(loss) = self.identifier_loss_entry(owner)? else {
            return Ok(None);
        };
        let taken = loss.kept.remove(named);
        let claim = taken.iter().map(|taken| taken.canonical.claim_bytes());
        loss.lost.extend(claim);
        Ok(taken)
    }

    /// Takes an unverified identifier from the account that holds it.
    pub(crate) fn take_unverified_identifier_from(
        &mut self,
        owner: &AccountId,
        identifier: &CanonicalIdentifier,
    ) -> OpResult<(), V> {
        let claim = identifier.claim_bytes();
        if let Some(loss) = self.identifier_loss_entry(owner)?
            && loss.kept.remove_by_claim_bytes(&claim)
        {
            loss.lost.push(claim);
            loss.kind = ChangeKind::IdentifierDisplaced;
            return Ok(());
        }
        Err(OperationError::Inconsistent(format!(
            "account {owner} holds an identifier of kind {} that it does not list",
            identifier.kind.name()
        )))
    }

    /// Records a change to an account other than the request's. The plan must have read that
    /// account. The request's account can then take the identifiers that `after` lacks.
    pub(crate) fn change_other_account(&mut self, kind: ChangeKind, before: Account, after: Account) {
        let kept = IdentifierList::of(&after.identifiers);
        let claim = |identifier: &Identifier| identifier.canonical.claim_bytes();
        let stays: BTreeSet<Vec<u8>> = after.identifiers.iter().map(claim).collect();
        let mut lost: Vec<Vec<u8>> = before.identifiers.iter().map(claim).collect();
        lost.retain(|claim| !stays.contains(claim));
        self.losses.push(AccountLosingIdentifiers {
            before,
            rest: after,
            kept,
            lost,
            kind,
        });
    }

    /// Whether this request takes the identifier from this account.
    pub(crate) fn takes_identifier_from(&self, owner: &AccountId, identifier: &CanonicalIdentifier) -> bool {
        let claim = identifier.claim_bytes();
        let mut losses = self.losses.iter();
        losses.any(|loss| loss.before.id == *owner && loss.lost.contains(&claim))
    }

    /// The other accounts that the request changes, before and after, but without their new
    /// identifiers.
    pub(crate) fn other_accounts(&self) -> impl Iterator<Item = (&Account, &Account)> + Clone {
        self.losses.iter().map(|loss| (&loss.before, &loss.rest))
    }

    /// Removes the other accounts that the request changes from the draft, and returns them in the
    /// order of their first change.
    pub(crate) fn take_other_account_changes(&mut self) -> Vec<OtherAccountChange> {
        let losses = std::mem::take(&mut self.losses).into_iter();
        let other = |loss: AccountLosingIdentifiers| OtherAccountChange {
            kind: loss.kind,
            after: Account {
                identifiers: loss.kept.into_remaining_identifiers(),
                ..loss.rest
            },
            before: loss.before,
        };
        losses.map(other).collect()
    }

    /// The record of the identifiers that `owner` loses in this request. The first call for an
    /// account reads it and creates the record. `None`: there is no such account.
    fn identifier_loss_entry(
        &mut self,
        owner: &AccountId,
    ) -> OpResult<Option<&mut AccountLosingIdentifiers>, V> {
        let known = self.losses.iter().position(|loss| loss.before.id == *owner);
        let at = match known {
            Some(at) => at,
            None => {
                let Some(before) = self.account_by_id(owner)? else {
                    return Ok(None);
                };
                self.losses.push(AccountLosingIdentifiers {
                    kept: IdentifierList::of(&before.identifiers),
                    rest: before.clone(),
                    before,
                    lost: Vec::new(),
                    kind: ChangeKind::IdentifiersChanged,
                });
                self.losses.len() - 1
            }
        };
        Ok(self.losses.get_mut(at))
    }
}
