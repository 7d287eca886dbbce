//! Tidy: one step of the cleanup of an account's items. It removes the rows of items that have
//! expired or were deleted with their collection, and moves items after a merge.
//!
//! The step's items come from a scan of an earlier state, so each is checked again here. An item
//! that was written since has scheduled another cleanup if it needs one.

use holdfast_markers::reached;
use holdfast_types::{AccountId, Item, ItemTransfer, Refusal};

use crate::draft::{AccountEffect, OpResult, PlanDraft};
use crate::items::{earliest, needs_cleanup};
use crate::{ItemCleanupStep, ItemKey, View};

/// How long to wait before retrying the cleanup of a full collection whose expired items cannot be
/// removed yet, because the log clock may be ahead.
const CLEANUP_RETRY_MS: u64 = 10_000;

pub(crate) fn clean_up_items<V: View>(
    draft: &mut PlanDraft<'_, V>,
    step: &ItemCleanupStep,
) -> OpResult<AccountEffect, V> {
    draft.check.finish()?;
    let id = &draft.request.account;
    let keys: Vec<ItemKey> = step.places.iter().map(|place| ItemKey::new(id, place)).collect();
    let rows: Vec<Option<Item>> = keys
        .iter()
        .map(|key| draft.item_row_even_if_expired(key))
        .collect::<Result<_, _>>()?;
    let account = draft
        .load_account_inventory(id)?
        .cloned()
        .ok_or(Refusal::AccountNotFound)?;
    let inventory = draft.inventory(id).clone();
    let is_unchanged = inventory.revision == step.revision + 1;
    let destination = inventory.moving.as_ref().and_then(ItemTransfer::destination);
    // Skip an outdated cleanup step. For example, a scan that started before a merge began to move
    // items did not look for the items to move.
    if inventory.due.is_none() || inventory.visited != step.after || (destination.is_some() && !is_unchanged)
    {
        reached!("items.step-outdated");
        return Ok(AccountEffect::unchanged_account(account));
    }
    if step.after.is_none() && is_unchanged {
        draft.inventory_mut(id).soonest = None;
    }
    if let Some(destination) = destination {
        draft.load_account_inventory(destination)?;
    }
    let (config, safe_time) = (&draft.ctx.realm.config, draft.ctx.safe_time());
    let mut next = step.next_expiry;
    for (key, item) in keys.iter().zip(rows) {
        let Some(item) = item else { continue };
        let expire_time = item.cleanup_time();
        let is_gone = if !inventory.has(&key.place.collection, &item, safe_time) {
            reached!("items.row-removed");
            if !inventory.has_deleted(&key.place.collection, &item) && !inventory.is_set_aside {
                draft.add_item_event(key, true);
            }
            draft.set_item(key, None)?;
            true
        } else if let Some(to) =
            destination.filter(|_| needs_cleanup(&inventory, config, &key.place, &item, safe_time))
        {
            let is_merge = matches!(inventory.moving, Some(ItemTransfer::ToSurvivor(_)));
            let origin = is_merge.then(|| id.clone());
            move_item(draft, key, Item { origin, ..item }, to)?
        } else {
            false
        };
        next = earliest(next, expire_time.filter(|_| !is_gone));
    }
    let changed = draft.inventory_mut(id);
    // Record the next expiry, but only for an account. The realm's own items expire through the
    // expiry index, and `finish_cleanup` checks for other deleted items.
    changed.soonest = earliest(changed.soonest, next).filter(|_| !id.is_realm());
    changed.visited.clone_from(&step.through);
    if step.through.is_none() {
        finish_cleanup(draft, id, destination);
    }
    Ok(AccountEffect::unchanged_account(account))
}

/// Moves an item to the account `to`, unless that account has an item with the same key. Returns
/// whether the item was moved.
fn move_item<V: View>(
    draft: &mut PlanDraft<'_, V>,
    key: &ItemKey,
    item: Item,
    to: &AccountId,
) -> OpResult<bool, V> {
    let there = ItemKey::new(to, &key.place);
    if draft.item_unless_surely_expired(&there)?.is_some() {
        return Ok(false);
    }
    reached!("items.moved");
    draft.replace_item_without_hold_copy(key, None)?;
    draft.set_item(&there, Some(item))?;
    Ok(true)
}

fn finish_cleanup<V: View>(draft: &mut PlanDraft<'_, V>, id: &AccountId, destination: Option<&AccountId>) {
    if let Some(destination) = destination {
        draft.inventory_mut(destination).moving = None;
        draft.inventory_mut(id).moving = None;
    }
    let (now, unconfirmed_ms) = (draft.ctx.now, draft.ctx.doubt.unconfirmed_ms);
    let look_again = draft.is_at_item_limit(id).then(|| now.plus(CLEANUP_RETRY_MS));
    let inventory = draft.inventory_mut(id);
    inventory.due = None;
    let has_deleted = inventory.collections.values().any(|tally| tally.deleted > 0);
    // The log clock may be ahead. An item that has expired only by that clock is kept until the
    // time is confirmed.
    let soonest = inventory.soonest.and_then(|time| match time <= now {
        true => earliest(Some(time.plus(unconfirmed_ms)), look_again),
        false => Some(time),
    });
    if let Some(time) = earliest(soonest, has_deleted.then_some(now)) {
        draft.schedule_cleanup(id, time);
    }
}
