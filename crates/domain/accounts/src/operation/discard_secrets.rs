//! Discards secrets that can no longer be decrypted, because their root key is lost.
//!
//! The account's authentication factors are then unknown, and a service may have stored one in an
//! item. Without them, an emailed code or an external login alone would grant access. So the same
//! change restricts the account until a caller removes that restriction explicitly.

use holdfast_types::{Account, AccountState, ExpiryIndex, ItemPlace, Refusal, Restriction};

use crate::draft::{AccountEffect, OpResult, PlanDraft};
use crate::{ChangeKind, ItemKey, RowKey, UndecryptableData, View};

/// The code of the restriction that suspends an account whose secrets were discarded.
pub(super) const SECRETS_LOST_RESTRICTION: &str = "secrets_lost";

pub(super) fn discard_undecryptable<V: View>(
    draft: &mut PlanDraft<'_, V>,
    lost: UndecryptableData,
) -> OpResult<AccountEffect, V> {
    if draft.request.account.is_realm() {
        clear_inventory(draft)?;
        return Ok(AccountEffect::unchanged_account(Account::of_realm()));
    }
    let before = draft.account()?.ok_or(Refusal::AccountNotFound)?;
    let (kind, may_be_a_factor) = match lost {
        UndecryptableData::Credentials => {
            draft.delete(RowKey::Credentials(before.id.clone()));
            (Some(ChangeKind::CredentialsChanged), true)
        }
        UndecryptableData::Consents => {
            draft.delete(RowKey::Consents(before.id.clone()));
            (Some(ChangeKind::Updated), false)
        }
        UndecryptableData::Items => (None, clear_inventory(draft)?),
    };
    if matches!(before.state(), AccountState::Deleted | AccountState::Merged) {
        return Ok(AccountEffect::unchanged_account(before));
    }
    let restriction = Restriction {
        code: SECRETS_LOST_RESTRICTION.into(),
        create_time: draft.ctx.now,
        ..Restriction::default()
    };
    let mut after = before.clone();
    let is_restricted =
        may_be_a_factor && super::restriction::add_or_extend_restriction(&mut after, restriction);
    Ok(match is_restricted.then_some(ChangeKind::Updated).or(kind) {
        Some(kind) => AccountEffect::new(kind, Some(before), after).with_reason("the root key was lost"),
        None => AccountEffect::unchanged_account(before),
    })
}

/// Removes all items from the account's inventory. Returns whether the account had items, or was
/// about to get some from a merge.
fn clear_inventory<V: View>(draft: &mut PlanDraft<'_, V>) -> OpResult<bool, V> {
    let id = &draft.request.account;
    draft.load_account_inventory(id)?;
    let inventory = draft.inventory_mut(id);
    (inventory.due, inventory.soonest, inventory.visited) = (None, None, None);
    inventory.expiries = ExpiryIndex::default();
    let (mut had_items, is_hidden) = (inventory.moving.take().is_some(), inventory.is_set_aside);
    for (collection, tally) in std::mem::take(&mut inventory.collections) {
        let place = ItemPlace::new(collection, "");
        if tally.items > 0 && !place.is_internal() && !is_hidden {
            had_items = true;
            draft.add_item_event(&ItemKey::new(id, &place), true);
        }
    }
    Ok(had_items)
}
