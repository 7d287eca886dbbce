//! How a purge, a legal hold and a merge affect items. These change only the accounts' inventories
//! (item metadata), not the item rows.

use holdfast_markers::{planted, reached};
use holdfast_types::{
    Account, AccountId, AccountState, HELD_ITEMS_COLLECTION, ItemPlace, ItemTransfer, OnMerge,
};

use super::merge_policy_of;
use crate::draft::{OpResult, PlanDraft};
use crate::{ItemKey, RequiredRight, View, kind};

/// Applies the effects of an account change to the account's items.
pub(crate) fn update_items_on_account_change<V: View>(
    draft: &mut PlanDraft<'_, V>,
    before: &Account,
    after: &Account,
) -> OpResult<(), V> {
    if after.state() == AccountState::Deleted && before.state() != AccountState::Deleted {
        if planted!("item-outlives-its-purge") {
            return Ok(());
        }
        // Also delete the items of accounts that were merged into this one: they belong to the same
        // person.
        let merged = draft.read_or_default::<kind::Remains>(&after.id)?;
        for id in merged
            .iter()
            .map(|remains| &remains.account.id)
            .chain([&after.id])
        {
            load_inventory_and_require_no_item_move(draft, id)?;
            draft.clear_items(id, |_| true);
        }
        // If the account has an inventory, mark it as changed. The plan then deletes it with the
        // account, provided that no items remain.
        if draft.inventory(&after.id).revision > 1 {
            draft.inventory_mut(&after.id);
        }
    } else if after.legal_holds.is_empty() && !before.legal_holds.is_empty() {
        draft.load_account_inventory(&after.id)?;
        draft.clear_items(&after.id, |collection| collection == HELD_ITEMS_COLLECTION);
    }
    Ok(())
}

/// Applies each collection's merge policy to the items of a merged account: hides them, deletes
/// them, or begins to move them.
pub(crate) fn merge_items<V: View>(
    draft: &mut PlanDraft<'_, V>,
    merged: &AccountId,
    survivor: &AccountId,
) -> OpResult<(), V> {
    if !has_ever_had_items(draft, merged)? {
        return Ok(());
    }
    let config = &draft.ctx.realm.config;
    for (name, tally) in draft.inventory(merged).collections.clone() {
        let is_internal = ItemPlace::new(&name, "").is_internal();
        // The caller needs a right for each collection that the merge moves or deletes. Sessions
        // are exempt: a merge ends them, as a restriction does, without the right to write them.
        let is_data = !is_internal && tally.stamp.is_none();
        if tally.items > 0 && is_data && merge_policy_of(config, &name) != OnMerge::SetAside {
            draft.add_required_right(RequiredRight::MergeItems(name));
        }
    }
    draft.clear_items(merged, |collection| {
        merge_policy_of(config, collection) == OnMerge::Delete
    });
    let inventory = draft.inventory_mut(merged);
    inventory.is_set_aside = true;
    let mut collections = inventory.collections.iter();
    if collections.any(|(name, tally)| tally.items > 0 && merge_policy_of(config, name) == OnMerge::Move) {
        begin_item_move(
            draft,
            merged,
            survivor,
            ItemTransfer::ToSurvivor(survivor.clone()),
        )?;
    }
    Ok(())
}

/// Unhides the items of a merged account, and starts moving back those that went to the survivor.
pub(crate) fn unmerge_items<V: View>(
    draft: &mut PlanDraft<'_, V>,
    merged: &AccountId,
    survivor: &AccountId,
) -> OpResult<(), V> {
    if !has_ever_had_items(draft, merged)? {
        return Ok(());
    }
    draft.inventory_mut(merged).is_set_aside = false;
    begin_item_move(draft, survivor, merged, ItemTransfer::BackTo(merged.clone()))
}

/// Deletes an account's items in the collection of `key`. Its inventory must be loaded.
pub(crate) fn empty_collection<V: View>(draft: &mut PlanDraft<'_, V>, key: &ItemKey) -> OpResult<(), V> {
    delete_tokens_of_merged_accounts(draft, &key.account, &key.place.collection)?;
    if draft.clear_items(&key.account, |collection| collection == key.place.collection) {
        reached!("items.collection-deleted");
        draft.add_item_event(key, true);
        draft.note_emptied_collection(key);
    }
    Ok(())
}

/// If the collection `name` may hold tokens, deletes its hidden items from the accounts that were
/// merged into `survivor`. Otherwise undoing a merge would bring back a session after "log out
/// everywhere".
fn delete_tokens_of_merged_accounts<V: View>(
    draft: &mut PlanDraft<'_, V>,
    survivor: &AccountId,
    name: &str,
) -> OpResult<(), V> {
    let rules = draft.ctx.realm.config.collections.get(name);
    if rules.is_some_and(holdfast_types::Collection::may_have_tokens) {
        for remains in draft.read_or_default::<kind::Remains>(survivor)? {
            load_inventory_and_require_no_item_move(draft, &remains.account.id)?;
            draft.clear_items(&remains.account.id, |collection| collection == name);
        }
    }
    Ok(())
}

/// Deletes the items that a merged account still has.
pub(crate) fn delete_items_of_merged_account<V: View>(
    draft: &mut PlanDraft<'_, V>,
    merged: &AccountId,
) -> OpResult<(), V> {
    if has_ever_had_items(draft, merged)? {
        draft.clear_items(merged, |_| true);
    }
    Ok(())
}

fn has_ever_had_items<V: View>(draft: &mut PlanDraft<'_, V>, id: &AccountId) -> OpResult<bool, V> {
    load_inventory_and_require_no_item_move(draft, id)?;
    Ok(draft.inventory(id).revision > 1)
}

fn load_inventory_and_require_no_item_move<V: View>(
    draft: &mut PlanDraft<'_, V>,
    id: &AccountId,
) -> OpResult<(), V> {
    draft.load_account_inventory(id)?;
    Ok(draft.require_no_item_move(id)?)
}

/// Starts moving items to another account, by scheduling an immediate cleanup of the items of
/// `from`.
fn begin_item_move<V: View>(
    draft: &mut PlanDraft<'_, V>,
    from: &AccountId,
    to: &AccountId,
    moving: ItemTransfer,
) -> OpResult<(), V> {
    load_inventory_and_require_no_item_move(draft, from)?;
    load_inventory_and_require_no_item_move(draft, to)?;
    draft.inventory_mut(to).moving = Some(ItemTransfer::ArrivingFrom(from.clone()));
    let now = draft.ctx.now;
    let inventory = draft.inventory_mut(from);
    inventory.moving = Some(moving);
    inventory.visited = None;
    inventory.due = Some(now);
    Ok(())
}
