//! The items of accounts: how they are read, written, moved and removed.
//!
//! An item exists if its account's [`Inventory`] has not deleted its collection since it was
//! written, and the log clock has not reached its expiry. So a purge, the deletion of a collection
//! and an expiry take effect at once, whatever the number of items. The rows are removed later, by
//! a *cleanup* (`Operation::Tidy`) that scans the account's items in small steps
//! (`operation::cleanup`). An account has one deadline, for its next cleanup. Sessions expire far
//! more often, so each has its own (`deadlines`).
//!
//! The same cleanup moves items after a merge, and moves them back if the merge is undone. Requests
//! for the items of either account wait until it has finished, so no reader sees a partial move.
//!
//! The realm owns items like an account that is always active, except that they expire through an
//! index (`expiries`).
//!
//! Every write of an item goes through `working_set`. It keeps the counts, the copies for legal
//! holds, the claims on unique keys and the events, so no operation can forget them.

mod conflicts;
mod deadlines;
mod expiries;
mod keys;
mod lifecycle;
mod logins;
mod rotations;
mod sessions;
mod taken;
mod working_set;

use holdfast_markers::planted;
use holdfast_types::{
    AccountId, AccountState, HELD_ITEMS_COLLECTION, Inventory, Item, ItemPlace, ItemTransfer, Millis,
    OnMerge, ROTATIONS_COLLECTION, Realm, RealmConfig, Refusal,
};

pub use self::conflicts::SharedItems;
pub(crate) use self::conflicts::refuse_item_conflicts;
pub(crate) use self::keys::is_inactive;
pub use self::keys::{ItemKeyLookup, look_up_item, placeholder_account_for_key, unique_key_claim};
pub(crate) use self::lifecycle::{
    delete_items_of_merged_account, empty_collection, merge_items, unmerge_items,
    update_items_on_account_change,
};
pub use self::logins::{EvictionRank, SessionSurvey};
pub use self::sessions::end_stale_sessions;
pub(crate) use self::sessions::{keep_requested_session_valid, require_session};
pub use self::taken::read_taken_items;
pub(crate) use self::working_set::{ItemWorkingSet, earliest};
use crate::lookup::stored_spelling_of_id;
use crate::size::ENTRY_OVERHEAD_BYTES;
use crate::{ItemKey, View, kind};

/// The result of reading an account's items.
#[derive(Debug, Clone, PartialEq)]
pub enum Found<T> {
    /// The account's stored id, and the value that was read.
    In(AccountId, T),
    /// The account is absent, purged or merged.
    Refused(Refusal),
    /// The account's items are being moved by a merge or its undo.
    Moving,
}

/// Reads an item. The account's row is read only to validate a session, or to report why the item
/// was not found.
///
/// # Errors
/// If a row cannot be read.
pub fn find_item<V: View>(
    view: &V,
    realm: &Realm,
    key: &ItemKey,
    log_clock: Millis,
) -> Result<Found<Option<Item>>, V::Error> {
    let read = |inventory: &Inventory, key: &ItemKey| {
        let item = view.get::<kind::Item>(key)?.map(|row| row.value);
        Ok(item.filter(|item| is_listed(inventory, &key.place, item, log_clock)))
    };
    let inventory = view.get::<kind::Inventory>(&key.account)?.map(|row| row.value);
    let mut inventory = inventory.unwrap_or_default();
    inventory
        .collections
        .retain(|name, _| *name == key.place.collection);
    if let Some(item) = read(&end_stale_sessions(view, realm, &key.account, inventory)?, key)? {
        return Ok(Found::In(key.account.clone(), Some(item)));
    }
    Ok(match find_inventory(view, realm, &key.account)? {
        Found::In(id, _) if id == key.account => Found::In(id, None),
        Found::In(id, inventory) => {
            let item = read(&inventory, &ItemKey::new(&id, &key.place))?;
            Found::In(id, item)
        }
        Found::Refused(refusal) => Found::Refused(refusal),
        Found::Moving => Found::Moving,
    })
}

/// Reads an account's item counts and session state (its inventory), if the account's state allows
/// reading its items. An ID that is a UUID is matched case-insensitively.
///
/// # Errors
/// If a row cannot be read.
pub fn find_inventory<V: View>(
    view: &V,
    realm: &Realm,
    id: &AccountId,
) -> Result<Found<Inventory>, V::Error> {
    let id = stored_spelling_of_id(view, id)?.unwrap_or_else(|| id.clone());
    if !id.is_realm()
        && let Err(refusal) =
            require_usable_account(view.account_header(&id)?.map(|account| account.value.state()))
    {
        return Ok(Found::Refused(refusal));
    }
    let inventory = view.get::<kind::Inventory>(&id)?.map(|row| row.value);
    Ok(
        match end_stale_sessions(view, realm, &id, inventory.unwrap_or_default())? {
            inventory if inventory.moving.is_some() => Found::Moving,
            inventory => Found::In(id, inventory),
        },
    )
}

/// Refuses an account that is absent, purged or merged.
pub(crate) fn require_usable_account(state: Option<AccountState>) -> Result<(), Refusal> {
    match state {
        None => Err(Refusal::AccountNotFound),
        Some(AccountState::Deleted) => Err(Refusal::AccountPurged),
        Some(state @ AccountState::Merged) => Err(Refusal::StateForbids { state }),
        Some(_) => Ok(()),
    }
}

/// Whether a stored item is visible to readers at `log_clock`.
pub fn is_listed(inventory: &Inventory, place: &ItemPlace, item: &Item, log_clock: Millis) -> bool {
    let log_clock = if planted!("expired-item-is-read") {
        Millis(0)
    } else {
        log_clock
    };
    !inventory.is_set_aside
        && inventory.moving.is_none()
        && (!place.is_internal() || place.collection == HELD_ITEMS_COLLECTION)
        && inventory.has(&place.collection, item, log_clock)
}

/// The copy of a replaced or removed item that is kept under a legal hold, with its address.
pub fn legal_hold_copy(place: &ItemPlace, item: Item) -> (ItemPlace, Item) {
    let key = format!("{}/{}/{}", place.collection, place.key, item.revision);
    // The held copy counts against no caller's quota, because its writer no longer has the item.
    let copy = Item {
        expire_time: None,
        payer: None,
        ..item
    };
    (ItemPlace::new(HELD_ITEMS_COLLECTION, key), copy)
}

/// Whether cleanup must remove or move a stored item.
pub fn needs_cleanup(
    inventory: &Inventory,
    config: &RealmConfig,
    place: &ItemPlace,
    item: &Item,
    log_clock: Millis,
) -> bool {
    let moves = match &inventory.moving {
        Some(ItemTransfer::ToSurvivor(_)) => merge_policy_of(config, &place.collection) == OnMerge::Move,
        Some(ItemTransfer::BackTo(account)) => item.origin.as_ref() == Some(account),
        Some(ItemTransfer::ArrivingFrom(_)) | None => false,
    };
    !inventory.has(&place.collection, item, log_clock) || (moves && !place.is_internal())
}

/// The merge policy of a collection. Items of an undeclared collection move, so that none is lost.
fn merge_policy_of(config: &RealmConfig, collection: &str) -> OnMerge {
    match config.collections.get(collection) {
        Some(rules) => rules.on_merge,
        // A merge deletes the sessions that these trails lead to.
        None if collection == ROTATIONS_COLLECTION => OnMerge::Delete,
        None => OnMerge::Move,
    }
}

/// The size of an item, as it counts towards a realm's storage usage.
pub fn item_bytes(place: &ItemPlace, item: &Item) -> u64 {
    ENTRY_OVERHEAD_BYTES + (place.key.len() + item.value.as_bytes().len()) as u64
}
