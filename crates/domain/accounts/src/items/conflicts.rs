//! Item keys that both accounts of a merge have. Only the survivor's value would stay.
//!
//! Evaluation reads only single rows, so the leader compares the items with a scan. The merge
//! accepts that result only while neither account's items have changed since.

use std::collections::BTreeSet;

use holdfast_markers::reached;
use holdfast_types::{
    AccountId, CollectionCounts, Inventory, Item, ItemPlace, Millis, OnMerge, RealmConfig, Refusal, Rejection,
};

use super::merge_policy_of;
use crate::View;
use crate::draft::{OpResult, PlanDraft};

/// The comparison of the items of two accounts that are about to be merged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SharedItems {
    /// The revisions of the two inventories at the time of the scan: the merged account's, then the
    /// survivor's.
    revisions: [u64; 2],
    /// The collections to compare: those that move, and in which both accounts have items.
    pub collections: BTreeSet<String>,
    /// The collection of the conflict that lasts longest, and when one of its items expires.
    conflict: Option<(String, Millis)>,
}

const NEVER: Millis = Millis(u64::MAX);

impl SharedItems {
    /// Begins the comparison of the accounts with these inventories.
    pub fn new(config: &RealmConfig, merged: &Inventory, survivor: &Inventory) -> Self {
        let is_shared = |name: &&String| survivor.collections.get(*name).is_some_and(has_data);
        SharedItems {
            revisions: [merged.revision, survivor.revision],
            collections: moving_collections(config, merged)
                .filter(is_shared)
                .cloned()
                .collect(),
            conflict: None,
        }
    }

    /// Compares the two items with one key. Equal numbers conflict, too, because they may be
    /// balances: 5 and 5 credits are not 5.
    pub fn compare(&mut self, collection: &str, items: [&Item; 2]) {
        let [one, other] = items.map(|item| &item.value);
        let number = str::from_utf8(one.as_bytes())
            .ok()
            .and_then(|text| text.trim().parse().ok());
        if one == other && !number.is_some_and(f64::is_finite) {
            return;
        }
        let end = items
            .iter()
            .filter_map(|item| item.expire_time)
            .min()
            .unwrap_or(NEVER);
        if self.conflict.as_ref().is_none_or(|(_, known)| *known < end) {
            self.conflict = Some((collection.to_owned(), end));
        }
    }

    /// Whether further items cannot change the result.
    pub fn is_decided(&self) -> bool {
        matches!(self.conflict, Some((_, NEVER)))
    }
}

/// Sessions are no data: those of a merged account end.
fn has_data(tally: &CollectionCounts) -> bool {
    tally.items > 0 && tally.stamp.is_none()
}

fn moving_collections<'i>(
    config: &'i RealmConfig,
    merged: &'i Inventory,
) -> impl Iterator<Item = &'i String> {
    let moves = move |name: &&String| {
        !ItemPlace::new(*name, "").is_internal() && merge_policy_of(config, name) == OnMerge::Move
    };
    let used = merged.collections.iter().filter(|(_, tally)| has_data(tally));
    used.map(|(name, _)| name).filter(moves)
}

/// Refuses a merge that would drop an item of the merged account.
pub(crate) fn refuse_item_conflicts<V: View>(
    draft: &mut PlanDraft<'_, V>,
    accounts: [&AccountId; 2],
    scanned: Option<&SharedItems>,
) -> OpResult<(), V> {
    let (config, [merged, survivor]) = (&draft.ctx.realm.config, accounts);
    draft.load_account_inventory(merged)?;
    if moving_collections(config, draft.inventory(merged))
        .next()
        .is_none()
    {
        return Ok(());
    }
    draft.load_account_inventory(survivor)?;
    for id in accounts {
        draft.require_no_item_move(id)?;
    }
    let current = SharedItems::new(config, draft.inventory(merged), draft.inventory(survivor));
    if current.collections.is_empty() {
        return Ok(());
    }
    // A draft's inventories already have their next revision.
    let is_current = |scanned: &&SharedItems| {
        scanned.revisions.map(|revision| revision + 1) == current.revisions
            && scanned.collections == current.collections
    };
    match &scanned
        .filter(is_current)
        .ok_or(Rejection::ScanOutdated)?
        .conflict
    {
        Some((collection, end)) if *end > draft.ctx.safe_time() => {
            reached!("merge.item-conflict");
            let field = format!("items.{collection}");
            Err(Refusal::MergeConflict { field }.into())
        }
        _ => Ok(()),
    }
}
