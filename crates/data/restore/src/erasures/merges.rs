//! Which accounts were merged in which cluster.
//!
//! A restore does not re-apply merges, so related clusters can have different ones. An entry
//! applies to its account, and to the accounts that were merged into it *in the cluster that wrote
//! the entry*. A merge is *disputed* once a cluster without it has an entry about one of its
//! accounts. The two accounts then have separate final states, and a restore separates them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_backup::{LaterErasures, LedgerHistory};
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema::ledger::{self, Entry};
use holdfast_types::{AccountId, Erasure, Realm, Stamp};

/// A merge of an account, or its undoing.
struct MergeEvent {
    stamp: Stamp,
    number: u64,
    history: Arc<LedgerHistory>,
    /// The account that was merged into. `None`: the event undoes a merge.
    survivor: Option<AccountId>,
    /// Whether an earlier restore of this state has read the event, and has not re-applied it.
    is_earlier: bool,
    /// The ledger entries that dispute the merge (see `Merges::mark_disputed_merges`). A cluster
    /// that has re-applied such an entry has separated the accounts.
    disputes: Vec<(Arc<LedgerHistory>, u64)>,
}

impl MergeEvent {
    fn is_effective_in_history(&self, history: &LedgerHistory) -> bool {
        history.has_entry_in_own_past(&self.history, self.number)
            || (self.survivor.is_none() && history.has_seen_entry(&self.history, self.number))
    }
}

/// The merges in one realm.
#[derive(Default)]
pub(super) struct Merges {
    /// The merges and unmerges of each merged account, oldest first.
    events: BTreeMap<AccountId, Vec<MergeEvent>>,
    /// By survivor, all accounts that were ever merged into it.
    ever_merged: BTreeMap<AccountId, BTreeSet<AccountId>>,
    /// The merged accounts whose merge is disputed: a cluster without the merge has a ledger entry
    /// about one of the two accounts.
    pub(super) disputed: BTreeSet<AccountId>,
    /// The accounts whose merge was undone after the restored state.
    pub(super) undone: BTreeSet<AccountId>,
}

/// The accounts that an entry treats as separate, unmerged accounts.
fn accounts_treated_as_unmerged(erasure: &Erasure) -> &[AccountId] {
    match erasure {
        Erasure::Purged { account, .. }
        | Erasure::Merged { account, .. }
        | Erasure::Held { account, .. }
        | Erasure::Lifted { account, .. } => std::slice::from_ref(account),
        Erasure::Deleted { account, .. } | Erasure::Undeleted(account) => account.as_slice(),
        Erasure::Withdrawn { accounts, .. } => accounts,
        Erasure::MergeUndone(_) | Erasure::Spared(_) | Erasure::RealmPurged | Erasure::Replaced => &[],
    }
}

impl Merges {
    pub(super) fn read(view: &dyn View, realm: &Realm, later: &LaterErasures) -> Result<Self, EngineError> {
        let mut merges = Merges::default();
        for stored in ledger::raw_entries_after(view, 0) {
            let known = Entry::decode(&stored?)?;
            if known.realm == realm.number {
                merges.add(&known, &later.own, false);
            }
        }
        let earlier = later
            .earlier
            .iter()
            .map(|(entry, history)| (entry, history, true));
        let new = later
            .entries
            .iter()
            .map(|entry| (entry, later.history_of(entry), false));
        let mut read: Vec<_> = earlier
            .chain(new)
            .filter(|(entry, ..)| entry.is_of(realm))
            .collect();
        read.sort_by_key(|(entry, ..)| entry.stamp);
        for (entry, history, is_earlier) in &read {
            merges.add(entry, history, *is_earlier);
        }
        for (entry, history, is_earlier) in read {
            for account in accounts_treated_as_unmerged(&entry.erasure) {
                let mut found = merges.mark_disputed_merges(entry, history, account);
                // Also mark as disputed the merges that an earlier restore read but did not
                // re-apply. The restored state lacks them, and no new ledger entry has them.
                let parts = merges
                    .accounts_merged_into(history, account, entry.stamp)
                    .into_iter();
                found.extend(parts.filter(|part| {
                    merges.is_merge_skipped_by_earlier_restore(part, history, entry.stamp, later)
                }));
                merges.disputed.extend(found.into_iter().filter(|_| !is_earlier));
            }
            if let (Erasure::MergeUndone(account), false) = (&entry.erasure, is_earlier) {
                merges.undone.insert(account.clone());
            }
        }
        Ok(merges)
    }

    fn add(&mut self, entry: &Entry, history: &Arc<LedgerHistory>, is_earlier: bool) {
        let (account, survivor) = match &entry.erasure {
            Erasure::Merged { account, survivor } => {
                self.ever_merged
                    .entry(survivor.clone())
                    .or_default()
                    .insert(account.clone());
                (account, Some(survivor.clone()))
            }
            Erasure::MergeUndone(account) => (account, None),
            _ => return,
        };
        let events = self.events.entry(account.clone()).or_default();
        let event = MergeEvent {
            stamp: entry.stamp,
            number: entry.number,
            history: history.clone(),
            survivor,
            is_earlier,
            disputes: Vec::new(),
        };
        events.insert(events.partition_point(|one| one.stamp <= entry.stamp), event);
    }

    /// Marks the merges of or into `account` that `entry` disputes: the cluster that wrote `entry`
    /// did not have the merge, and the merging cluster had not seen `entry`. Returns the merged
    /// account of each, except for merges that an earlier restore has already read.
    fn mark_disputed_merges(
        &mut self,
        entry: &Entry,
        history: &Arc<LedgerHistory>,
        account: &AccountId,
    ) -> Vec<AccountId> {
        let mut found = Vec::new();
        for merged in self
            .ever_merged
            .get(account)
            .into_iter()
            .flatten()
            .chain([account])
        {
            let there = self
                .merge_in_history(history, merged, entry.stamp)
                .and_then(|one| one.survivor.clone());
            // Stop at the last unmerge. It shows that these are two people, so earlier merges count
            // in no cluster.
            let newest_first = self.events.get_mut(merged).into_iter().flatten().rev();
            for merge in newest_first.take_while(|one| one.survivor.is_some()) {
                let is_concerned = merged == account || merge.survivor.as_ref() == Some(account);
                if is_concerned
                    && merge.survivor != there
                    && !merge.history.has_seen_entry(history, entry.number)
                {
                    merge.disputes.push((history.clone(), entry.number));
                    found.extend((!merge.is_earlier).then(|| merged.clone()));
                }
            }
        }
        found
    }

    /// Whether `account` is merged in `history`, but not in the restored state, because an earlier
    /// restore read the merge from the ledger without re-applying it.
    fn is_merge_skipped_by_earlier_restore(
        &self,
        account: &AccountId,
        history: &LedgerHistory,
        at: Stamp,
        later: &LaterErasures,
    ) -> bool {
        let own = self.merge_in_history(&later.own, account, Stamp(u64::MAX));
        self.merge_in_history(history, account, at)
            .is_some_and(|merge| merge.is_earlier && own.is_none_or(|own| own.survivor != merge.survivor))
    }

    /// The merge of `account` that was in force at the time `at`, in the cluster with this ledger
    /// history.
    fn merge_in_history(
        &self,
        history: &LedgerHistory,
        account: &AccountId,
        at: Stamp,
    ) -> Option<&MergeEvent> {
        let last = self
            .events
            .get(account)?
            .iter()
            .rfind(|one| one.stamp <= at && one.is_effective_in_history(history))?;
        let is_separated = last
            .disputes
            .iter()
            .any(|(of, number)| history.has_seen_entry(of, *number));
        (last.survivor.is_some() && !is_separated).then_some(last)
    }

    /// The accounts that were merged into `account`, directly or indirectly, at the time `at` in
    /// the cluster with this ledger history.
    pub(super) fn accounts_merged_into(
        &self,
        history: &LedgerHistory,
        account: &AccountId,
        at: Stamp,
    ) -> BTreeSet<AccountId> {
        let (mut waiting, mut parts) = (vec![account], BTreeSet::new());
        while let Some(survivor) = waiting.pop() {
            for merged in self.ever_merged.get(survivor).into_iter().flatten() {
                let into = self
                    .merge_in_history(history, merged, at)
                    .and_then(|one| one.survivor.as_ref());
                // Imported merges may form a cycle.
                if into == Some(survivor) && parts.insert(merged.clone()) {
                    waiting.push(merged);
                }
            }
        }
        parts
    }

    /// Whether some cluster has undone the last merge of an account into this survivor. A cluster
    /// that still has the merge would then erase another person with the survivor.
    pub(super) fn is_merge_undone(&self, account: &AccountId, survivor: &AccountId) -> bool {
        let events = self.events.get(account).map_or(&[][..], Vec::as_slice);
        let is_merge = |one: &&MergeEvent| one.survivor.as_ref() == Some(survivor);
        // A merge from before the ledger began has no entry.
        let merge = events.iter().rfind(is_merge);
        let mut since = events.iter().rev().take_while(|one| !is_merge(one));
        since.any(|one| {
            one.survivor.is_none() && merge.is_none_or(|merge| merge.is_effective_in_history(&one.history))
        })
    }

    /// The accounts that any cluster has merged into `account`, and whose merge related clusters
    /// disagree about.
    pub(super) fn accounts_with_disputed_merge_into(
        &self,
        account: &AccountId,
    ) -> impl Iterator<Item = &AccountId> {
        self.ever_merged
            .get(account)
            .into_iter()
            .flatten()
            .filter(|one| self.disputed.contains(*one))
    }
}
