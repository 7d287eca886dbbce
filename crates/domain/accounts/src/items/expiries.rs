//! The expiry index for items that the realm owns. There may be millions, too many to scan for
//! expired ones, so each item with an expiry has an entry here.
//!
//! An entry is only a hint: the item's own expiry is authoritative. Setting the log clock back
//! changes expiries and begins a new era. Entries of earlier eras sort first, so the next scan
//! rewrites them.

use holdfast_types::{AccountId, Item, ItemPlace, Millis, Stamp};

use super::earliest;
use crate::draft::PlanDraft;
use crate::{ExpiryKey, View};

impl<V: View> PlanDraft<'_, V> {
    /// Updates the expiry index for a change of an item that the realm owns.
    pub(crate) fn update_expiry_index(&mut self, place: &ItemPlace, old: Option<&Item>, new: Option<&Item>) {
        let era = self.ctx.doubt.era;
        let [old, new] = [old, new].map(|item| {
            let end = era.at(item?.expire_time?.min(Stamp::TIME_MAX));
            Some((end, item?.value.as_bytes().len() as u64 / 1024))
        });
        if old == new {
            return;
        }
        let key = |end| ExpiryKey {
            end,
            place: place.clone(),
        };
        if let Some((end, _)) = old {
            self.remove_expiry_index_entry(key(end));
        }
        if let Some((end, kib)) = new {
            self.working_set.expiries.insert(key(end), Some(kib));
            let index = &mut self.inventory_mut(&AccountId::realm()).expiries;
            index.first = earliest(index.first, Some(end));
            index.first_new = earliest(index.first_new, Some(end));
            index.due = earliest(index.due, Some(end.millis()));
        }
    }

    pub(crate) fn remove_expiry_index_entry(&mut self, key: ExpiryKey) {
        self.working_set.expiries.insert(key, None);
    }

    /// Records that `first` was the earliest entry of the expiry index at this revision of the
    /// inventory, and schedules the next scan accordingly.
    pub(crate) fn record_earliest_expiry(&mut self, revision: u64, first: Option<Stamp>) {
        let (era, now) = (self.ctx.doubt.era, self.ctx.safe_time());
        let due = |end: Stamp| -> Millis { if end.era() < era { now } else { end.millis() } };
        let inventory = self.inventory_mut(&AccountId::realm());
        let index = &mut inventory.expiries;
        // Ignore a scan that is older than the last recorded scan. It may have missed entries, and
        // `first_new` tracks only the entries written since the last recorded scan.
        if revision >= index.revision {
            index.first = earliest(first, index.first_new.take());
            (index.revision, index.due) = (inventory.revision, index.first.map(due));
        }
    }
}
