//! The items and inventories of a plan under construction, and the side effects of changing them.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_markers::planted;
use holdfast_markers::sizes::ACCOUNT_LAST_USE_RESOLUTION_MS;
use holdfast_types::{
    Account, AccountId, Actor, Collection, CollectionCounts, Era, Inventory, Item, ItemPlace, Millis,
    Rejection, SessionId, SessionStamp, Usage, UsageOwner,
};

use super::{item_bytes, legal_hold_copy, logins};
use crate::draft::{OpResult, PlanDraft};
use crate::login_events::SessionEnd;
use crate::{
    ChangeEvent, ChangeKind, DueAction, DueKey, ExpiryKey, ItemChange, ItemKey, Row, RowKey, SessionDueKey,
    View, kind,
};

/// The delay between two cleanups, per item of the account. A cleanup reads all items, so this
/// keeps the cost of an expiry independent of the account's size.
const CLEANUP_DELAY_MS_PER_ITEM: u64 = 10;

/// The items and inventories that a plan has read, with its pending writes.
#[derive(Default)]
pub(crate) struct ItemWorkingSet {
    /// Boxed, because a `BTreeMap` node allocates eleven values, and most plans need only one.
    accounts: BTreeMap<AccountId, Box<LoadedInventory>>,
    items: BTreeMap<ItemKey, Option<Item>>,
    written: BTreeSet<ItemKey>,
    held_bytes: u64,
    /// The entries that the plan writes to or deletes from the expiry index.
    pub(super) expiries: BTreeMap<ExpiryKey, Option<u64>>,
    /// The session deadlines that the plan writes or deletes.
    pub(super) deadlines: BTreeMap<SessionDueKey, Option<()>>,
    /// The rotated sessions whose rows the plan removes, with the keys of those rows.
    pub(super) removed_rotated: Vec<(ItemKey, SessionId)>,
    /// The sessions that the plan has removed, in the collections that ask for events.
    pub(crate) session_ends: Vec<SessionEnd>,
}

/// An inventory that the plan has read, with its account and its pending changes.
struct LoadedInventory {
    /// The account as stored before the plan. Its personal data may not have been loaded.
    account: Option<Account>,
    stored: Option<Inventory>,
    /// The inventory, with its revision already incremented.
    inventory: Inventory,
    is_changed: bool,
    /// True if ended sessions still have rows, and no cleanup is scheduled for them.
    has_ended_sessions: bool,
    changes: Vec<ItemChange>,
}

impl<V: View> PlanDraft<'_, V> {
    /// Reads an account's inventory, and returns the stored account. Must be called before the
    /// other methods.
    pub(crate) fn load_account_inventory(&mut self, id: &AccountId) -> OpResult<Option<&Account>, V> {
        if !self.working_set.accounts.contains_key(id) {
            let mut stored = self.find_row::<kind::Inventory>(id)?;
            let account = match id.is_realm() {
                true => Some(Account::of_realm()),
                false => self.read_account_for_state(id)?,
            };
            let is_blind = planted!("extension-revives-a-session");
            let has_ended_sessions = (stored.as_mut().filter(|_| !is_blind))
                .is_some_and(|stored| stored.end_sessions(self.ctx.realm, account.as_ref()));
            let mut inventory = stored.clone().unwrap_or_default();
            inventory.revision += 1;
            let opened = LoadedInventory {
                account,
                stored,
                inventory,
                has_ended_sessions,
                is_changed: false,
                changes: Vec::new(),
            };
            self.working_set.accounts.insert(id.clone(), Box::new(opened));
        }
        Ok(self.working_set.accounts[id].account.as_ref())
    }

    /// Re-checks which sessions have ended, now that the account has changed to `after`. The plan
    /// must not have written the account's items yet.
    pub(super) fn recheck_ended_sessions(&mut self, after: &Account) {
        let (realm, opened) = (self.ctx.realm, self.loaded_inventory_mut(&after.id));
        opened.inventory.revision -= 1;
        opened.has_ended_sessions |= opened.inventory.end_sessions(realm, Some(after));
        opened.inventory.revision += 1;
        opened.account = Some(after.clone());
    }

    /// The account's inventory, including the plan's pending changes. Its revision becomes the
    /// revision of each item that the plan writes.
    pub(crate) fn inventory(&self, id: &AccountId) -> &Inventory {
        &self.working_set.accounts[id].inventory
    }

    /// The account's inventory, marked as changed so that the plan writes it.
    pub(crate) fn inventory_mut(&mut self, id: &AccountId) -> &mut Inventory {
        let opened = self.loaded_inventory_mut(id);
        opened.is_changed = true;
        &mut opened.inventory
    }

    fn loaded_inventory_mut(&mut self, id: &AccountId) -> &mut LoadedInventory {
        let opened = self.working_set.accounts.get_mut(id);
        opened.expect("an inventory is opened before it is used")
    }

    /// The number of items that count against a collection's limit, before the plan and with its
    /// pending writes. Login sessions are not counted if the collection evicts them.
    pub(crate) fn item_counts_before_and_after(&self, id: &AccountId, collection: &str) -> (u64, u64) {
        let LoadedInventory {
            stored, inventory, ..
        } = &*self.working_set.accounts[id];
        let rules = self.ctx.realm.config.collections.get(collection);
        let evicts = rules.is_some_and(|rules| rules.session_rules.evicts);
        let count = |inventory: &Inventory| match inventory.collections.get(collection) {
            Some(tally) if evicts => tally.items.saturating_sub(tally.logins.len() as u64),
            tally => tally.map_or(0, |tally| tally.items),
        };
        (stored.as_ref().map_or(0, count), count(inventory))
    }

    /// Whether the account had items in this collection before the plan.
    pub(crate) fn had_items(&self, id: &AccountId, collection: &str) -> bool {
        let stored = self.working_set.accounts[id].stored.as_ref();
        stored.is_some_and(|stored| {
            stored
                .collections
                .get(collection)
                .is_some_and(|tally| tally.items > 0)
        })
    }

    /// The sessions that the plan stores.
    pub(crate) fn written_sessions(&self) -> impl Iterator<Item = (&ItemKey, SessionId)> {
        let ItemWorkingSet { items, written, .. } = &self.working_set;
        written
            .iter()
            .filter_map(|key| Some((key, items.get(key)?.as_ref()?.session?.id)))
    }

    /// Rejects the request with a retryable error while this account's items are being moved.
    pub(crate) fn require_no_item_move(&self, id: &AccountId) -> Result<(), Rejection> {
        match self.inventory(id).moving {
            Some(_) => Err(Rejection::ItemsMoving),
            None => Ok(()),
        }
    }

    /// The row of an item, even if the item has expired or was deleted with its collection.
    pub(crate) fn item_row_even_if_expired(&mut self, key: &ItemKey) -> OpResult<Option<Item>, V> {
        if let Some(known) = self.working_set.items.get(key) {
            return Ok(known.clone());
        }
        let row = self.find_row::<kind::Item>(key)?;
        self.working_set.items.insert(key.clone(), row.clone());
        Ok(row)
    }

    /// The item at `key`. `None` if it is absent, expired, or deleted with its collection.
    pub(crate) fn live_item(&mut self, key: &ItemKey) -> OpResult<Option<Item>, V> {
        self.item_with_expiry_grace(key, 0)
    }

    /// Like [`Self::live_item`], but also returns an item that has expired only according to a log
    /// clock that may be ahead.
    pub(crate) fn item_unless_surely_expired(&mut self, key: &ItemKey) -> OpResult<Option<Item>, V> {
        self.item_with_expiry_grace(key, self.ctx.doubt.unconfirmed_ms)
    }

    /// Like [`Self::live_item`], but also returns an item that expired less than `ms` milliseconds
    /// ago.
    fn item_with_expiry_grace(&mut self, key: &ItemKey, ms: u64) -> OpResult<Option<Item>, V> {
        let row = self.item_row_even_if_expired(key)?;
        let inventory = self.inventory(&key.account);
        let item =
            row.filter(|item| inventory.has(&key.place.collection, item, self.ctx.log_clock.minus(ms)));
        let expiry = item.as_ref().and_then(|item| Some(item.expire_time?.plus(ms)));
        self.valid_until = earliest(self.valid_until, expiry);
        Ok(item)
    }

    /// Writes or removes an item. Under a legal hold, a copy of the previous row is kept.
    pub(crate) fn set_item(&mut self, key: &ItemKey, new: Option<Item>) -> OpResult<(), V> {
        if let Some(old) = self.replace_item_without_hold_copy(key, new)?
            && !key.place.is_internal()
            && self.is_under_legal_hold(key, &old)?
        {
            self.working_set.held_bytes += item_bytes(&key.place, &old);
            let (place, copy) = legal_hold_copy(&key.place, old);
            self.add_internal_item(&key.account, &place, copy);
        }
        Ok(())
    }

    /// Whether a legal hold covers an item. The hidden items of a merged account are covered by the
    /// holds of the surviving account.
    fn is_under_legal_hold(&mut self, key: &ItemKey, item: &Item) -> OpResult<bool, V> {
        let has_holds = |account: Option<&Account>| account.is_some_and(|one| !one.legal_holds.is_empty());
        let LoadedInventory {
            account, inventory, ..
        } = &*self.working_set.accounts[&key.account];
        let merge = account.as_ref().and_then(|account| account.merge.as_ref());
        // The surviving account's legal holds cover a deleted item only if it is a token that the
        // merge had hidden, because a request on the survivor can delete only those. Any other item
        // was deleted by the merge itself.
        let rules = self.ctx.realm.config.collections.get(&key.place.collection);
        let is_token = rules.is_some_and(|rules| {
            rules.may_have_tokens() && rules.on_merge == holdfast_types::OnMerge::SetAside
        });
        let is_deleted = inventory.has_deleted(&key.place.collection, item);
        let now = self.ctx.safe_time();
        match merge.filter(|merge| !is_deleted || (is_token && merge.undo_time > Some(now))) {
            Some(merge) => {
                let survivor = merge.survivor.clone();
                Ok(has_holds(self.load_account_inventory(&survivor)?))
            }
            None => Ok(has_holds(account.as_ref())),
        }
    }

    /// The size of the copies that the plan keeps for legal holds.
    pub(crate) fn legal_hold_copy_bytes(&self) -> u64 {
        self.working_set.held_bytes
    }

    /// Adds an internal item under a key that was never used before.
    pub(crate) fn add_internal_item(&mut self, account: &AccountId, place: &ItemPlace, item: Item) {
        let item = Item {
            is_claimed: false,
            ..item
        };
        self.write_item_and_update_inventory(&ItemKey::new(account, place), None, Some(item));
    }

    /// Writes or removes an item, and returns the previous row.
    pub(crate) fn replace_item_without_hold_copy(
        &mut self,
        key: &ItemKey,
        new: Option<Item>,
    ) -> OpResult<Option<Item>, V> {
        let old = self.item_row_even_if_expired(key)?;
        if old.is_some() || new.is_some() {
            self.update_key_claim(key, old.as_ref(), new.as_ref())?;
            self.write_item_and_update_inventory(key, old.as_ref(), new);
        }
        Ok(old)
    }

    fn write_item_and_update_inventory(&mut self, key: &ItemKey, old: Option<&Item>, mut new: Option<Item>) {
        let ItemKey { account, place } = key;
        let realm = self.ctx.realm;
        let owner = self.working_set.accounts[account].account.as_ref();
        let owner = owner.filter(|_| new.is_some() && realm.config.is_session_collection(&place.collection));
        let stamp = owner.map(|owner| SessionStamp::of(realm, owner));
        if let Some(new) = new.as_mut().filter(|_| stamp.is_none()) {
            new.session = None;
        }
        self.update_session_deadline(key, old, new.as_mut());
        self.note_removal_of_rotated_session(key, old, new.as_ref());
        let rules = realm.config.collections.get(&place.collection);
        if let Some(old) = old.filter(|_| rules.is_some_and(|rules| rules.session_events)) {
            self.note_session_write(key, old, new.is_some());
        }
        let inventory = self.inventory_mut(account);
        let tally = inventory.collections.entry(place.collection.clone()).or_default();
        logins::update_login_session_list(tally, rules, &place.key, new.as_ref());
        match old {
            Some(old) if old.revision <= tally.floor => tally.deleted = tally.deleted.saturating_sub(1),
            Some(old) => {
                tally.items = tally.items.saturating_sub(1);
                tally.claimed = tally.claimed.saturating_sub(old.is_claimed.into());
                tally.non_logins = tally.non_logins.saturating_sub(logins::is_non_login(old).into());
            }
            None => {}
        }
        if let Some(new) = &mut new {
            new.revision = inventory.revision;
            tally.items += 1;
            tally.stamp = stamp;
            tally.claimed += u64::from(new.is_claimed);
            tally.non_logins +=
                u64::from(rules.is_some_and(Collection::tracks_login_sessions) && logins::is_non_login(new));
        }
        if account.is_realm() {
            self.update_expiry_index(place, old, new.as_ref());
        } else if let Some(new) = &new
            // A session normally expires by its own deadline. In a full collection, schedule a
            // cleanup as well, because that deadline may have been computed from a wrong clock.
            && let Some(time) = new.expire_time.filter(|_| new.due().is_none() || self.is_at_item_limit(account))
        {
            // In a full collection, also reschedule the cleanup of the item that expires first. Its
            // cleanup may have been delayed, or scheduled by a wrong clock.
            let soonest = self
                .inventory(account)
                .soonest
                .filter(|_| self.is_at_item_limit(account));
            self.schedule_cleanup(account, soonest.map_or(time, |soonest| soonest.min(time)));
        }
        for (item, sign) in [(old, -1), (new.as_ref(), 1)] {
            let Some(item) = item else { continue };
            let usage = Usage {
                items: sign * i64::from(!place.is_internal()),
                item_bytes: sign * item_bytes(place, item).cast_signed(),
                ..Usage::default()
            };
            self.add_usage(UsageOwner::Realm, usage);
            if let Some(payer) = &item.payer {
                self.add_usage(UsageOwner::Caller(payer.clone()), usage);
            }
        }
        self.write_item_row(key, new);
    }

    /// Updates a session's times without changing its etag. Usually the plan writes no other row.
    pub(crate) fn write_extended_session(&mut self, key: &ItemKey, old: &Item, mut new: Item) {
        let ItemKey { account, place } = key;
        self.update_session_deadline(key, Some(old), Some(&mut new));
        let rules = &self.ctx.realm.config.collections[&place.collection];
        let inventory = self.inventory(account);
        let stamp = self.row_stamp_when_read(&RowKey::Inventory(account.clone()));
        // Retention rules count a write of the inventory as activity of the account.
        let last_use = inventory.last_use(stamp.unwrap_or_default());
        let is_unused = last_use.plus(ACCOUNT_LAST_USE_RESOLUTION_MS) <= new.update_time
            && !planted!("slide-hides-from-retention");
        let tally = inventory.collections.get(&place.collection);
        if is_unused
            || tally.is_some_and(|tally| logins::is_untracked_login_session(tally, rules, &place.key, &new))
        {
            let tallies = &mut self.inventory_mut(account).collections;
            let tally = tallies.entry(place.collection.clone()).or_default();
            logins::update_login_session_list(tally, Some(rules), &place.key, Some(&new));
        }
        if planted!("slide-outlives-a-ban") {
            new.revision = u64::MAX;
        }
        self.write_item_row(key, Some(new));
    }

    /// Writes an item's row and nothing else.
    pub(super) fn write_item_row(&mut self, key: &ItemKey, new: Option<Item>) {
        self.working_set.items.insert(key.clone(), new);
        self.working_set.written.insert(key.clone());
    }

    /// Deletes all items in the collections for which `chosen` returns true. Returns whether there
    /// were any.
    pub(crate) fn clear_items(&mut self, id: &AccountId, chosen: impl Fn(&str) -> bool) -> bool {
        let has_items = |name: &str, tally: &CollectionCounts| tally.items > 0 && chosen(name);
        let mut collections = self.inventory(id).collections.iter();
        if !collections.any(|(name, tally)| has_items(name, tally)) {
            return false;
        }
        let now = self.ctx.now;
        let inventory = self.inventory_mut(id);
        for (name, tally) in &mut inventory.collections {
            if has_items(name, tally) {
                tally.clear(inventory.revision);
            }
        }
        self.schedule_cleanup(id, now);
        true
    }

    /// Whether one of the account's collections is at its item limit. Expired items count until
    /// cleanup, so cleanup must not be delayed.
    pub(crate) fn is_at_item_limit(&self, id: &AccountId) -> bool {
        self.inventory(id).collections.iter().any(|(name, tally)| {
            let rules = self.ctx.realm.config.collections.get(name);
            // If every item is a tracked login session, a new login makes room by evicting one, so
            // no cleanup is needed.
            let is_listed = tally.items <= tally.logins.len() as u64;
            let is_full =
                |rules: &Collection| rules.default_ttl_ms.is_some() && tally.items >= rules.items_max;
            !is_listed && rules.is_some_and(is_full)
        })
    }

    /// Whether the removal of expired items is delayed, because the log clock may be ahead or has
    /// been set back.
    pub(crate) fn is_cleanup_delayed_by_clock(&self, id: &AccountId) -> bool {
        let (doubt, now) = (self.ctx.doubt, self.ctx.log_clock);
        let is_late =
            |stored: &Inventory| stored.soonest.is_some_and(|time| time <= now) && stored.due > Some(now);
        doubt.unconfirmed_ms > 0
            || (doubt.era > Era::FIRST && self.working_set.accounts[id].stored.as_ref().is_some_and(is_late))
    }

    /// Schedules a cleanup of the account's items at `time` or later.
    pub(crate) fn schedule_cleanup(&mut self, id: &AccountId, time: Millis) {
        // A cleanup that is due now must still be due if the log clock is set back.
        let now = self.ctx.now.minus(self.ctx.doubt.unconfirmed_ms);
        let time = if time <= self.ctx.now { time.min(now) } else { time };
        let needs_room = self.is_at_item_limit(id);
        let inventory = self.inventory_mut(id);
        let items: u64 = inventory.collections.values().map(|tally| tally.items).sum();
        // A cleanup scans all of an account's items, so delay it in proportion to their number,
        // unless a collection is full. The cleanup of the realm's own items needs no delay, because
        // it reads only deleted collections.
        let rest_ms = if needs_room || id.is_realm() {
            0
        } else {
            items.saturating_mul(CLEANUP_DELAY_MS_PER_ITEM)
        };
        let rested = now.plus(rest_ms);
        inventory.due = earliest(inventory.due, Some(time.max(rested)));
        inventory.soonest = earliest(inventory.soonest, Some(time));
    }

    /// Adds the change of an item to the change log, if its collection has `feed` set.
    pub(crate) fn add_item_event(&mut self, key: &ItemKey, deleted: bool) {
        let collections = &self.ctx.realm.config.collections;
        if collections
            .get(&key.place.collection)
            .is_some_and(|rules| rules.feed)
        {
            let place = key.place.clone();
            self.loaded_inventory_mut(&key.account)
                .changes
                .push(ItemChange { place, deleted });
        }
    }

    /// Adds the pending writes of items, inventories and deadlines to the plan, and returns their
    /// change events. `after` is the request's account after the plan.
    pub(crate) fn flush_item_writes(&mut self, after: &Account) -> Vec<ChangeEvent> {
        let mut opened = Vec::from_iter(&self.working_set.accounts);
        let has_deleted =
            |one: &LoadedInventory| one.inventory.collections.values().any(|tally| tally.deleted > 0);
        opened.retain(|(_, one)| one.is_changed && one.has_ended_sessions && has_deleted(one));
        for id in Vec::from_iter(opened.into_iter().map(|(id, _)| id.clone())) {
            self.schedule_cleanup(&id, self.ctx.now);
        }
        let ItemWorkingSet {
            accounts,
            items,
            written,
            expiries,
            deadlines,
            ..
        } = std::mem::take(&mut self.working_set);
        for (key, item) in items.into_iter().filter(|(key, _)| written.contains(key)) {
            self.append_write(RowKey::Item(key), item.map(Row::Item));
        }
        for (key, kib) in expiries {
            self.append_write(RowKey::Expiry(key), kib.map(Row::Expiry));
        }
        for (key, row) in deadlines {
            self.append_write(RowKey::SessionDue(key), row.map(Row::SessionDue));
        }
        let changed = accounts.into_iter().filter(|(_, opened)| opened.is_changed);
        changed
            .filter_map(|(id, opened)| self.flush_inventory(id, *opened, after))
            .collect()
    }

    fn flush_inventory(
        &mut self,
        id: AccountId,
        opened: LoadedInventory,
        after: &Account,
    ) -> Option<ChangeEvent> {
        let LoadedInventory {
            account,
            stored,
            mut inventory,
            changes,
            ..
        } = opened;
        let key = RowKey::Inventory(id.clone());
        let account = if id == after.id {
            Some(after)
        } else {
            account.as_ref()
        };
        inventory
            .collections
            .retain(|_, tally| tally.items + tally.deleted > 0);
        inventory.last_event = self
            .row_stamp_when_read(&key)
            .and_then(|stamp| inventory.newest_event_stamp(stamp));
        let is_upkeep = self.request.operation.is_maintenance();
        let stamp = self.row_stamp_when_read(&key).unwrap_or_default();
        inventory.idle_since = is_upkeep.then(|| inventory.last_use(stamp));
        inventory.has_event = !changes.is_empty();
        let previous = inventory.last_event;
        // Only a purged account loses its inventory. Others keep it, so that item etags are never
        // reused.
        let is_purged =
            account.is_none_or(|account| account.deletion.is_some_and(|deletion| deletion.purged));
        let inventory = Some(inventory).filter(|inventory| !is_purged || !inventory.collections.is_empty());
        let both = [stored.as_ref(), inventory.as_ref()];
        self.move_deadline(&id, DueAction::TidyItems, both.map(|one| one?.due));
        self.move_deadline(&id, DueAction::ExpireItems, both.map(|one| one?.expiries.due));
        self.append_write(key, inventory.map(Row::Inventory));
        let collections: BTreeSet<&str> = changes.iter().map(|one| one.place.collection.as_str()).collect();
        let fields: Vec<String> = collections
            .into_iter()
            .map(|name| format!("items.{name}"))
            .collect();
        (!changes.is_empty()).then(|| ChangeEvent {
            actor: self.item_event_actor(&id),
            kind: ChangeKind::ItemsChanged,
            account: id,
            revision: self.account_revision_after_plan(account),
            fields,
            identifier_kinds: Vec::new(),
            caller: Some(self.request.caller.clone()),
            request_id: self.request.request_id,
            previous,
            other_account: None,
            items: changes,
            login: None,
        })
    }

    /// The actor to record in an item event. For realm-owned items, it omits any reason text that
    /// may be about an account, because purging that account would not redact these events.
    fn item_event_actor(&self, owner: &AccountId) -> Actor {
        let mut actor = self.request.actor.clone();
        if owner.is_realm()
            && self
                .request
                .operation
                .transaction()
                .is_some_and(|all| all.parts.len() > 1)
        {
            actor.reason.clear();
        }
        actor
    }

    /// Moves a deadline from `before` to `after`.
    fn move_deadline(&mut self, id: &AccountId, action: DueAction, [before, after]: [Option<Millis>; 2]) {
        for (deadline, row) in [(before, None), (after, Some(Row::Due(action)))] {
            if let Some(deadline) = deadline.filter(|_| before != after) {
                let subject = id.clone();
                self.append_write(
                    RowKey::Due(DueKey {
                        deadline,
                        subject,
                        action,
                    }),
                    row,
                );
            }
        }
    }

    /// The revision of an account once the plan has changed it.
    fn account_revision_after_plan(&self, account: Option<&Account>) -> u64 {
        account.map_or(0, |account| {
            match self.pending_write(&RowKey::Account(account.id.clone())) {
                Some(Some(Row::Account(after))) => after.revision,
                _ => account.revision,
            }
        })
    }
}

/// The earlier of two times. `None` means never.
pub(crate) fn earliest<T: Ord>(one: Option<T>, other: Option<T>) -> Option<T> {
    one.into_iter().chain(other).min()
}
