//! Computes the final state of a realm and its accounts from the later ledger entries: purged,
//! pending deletion, or held.
//!
//! The newest entry about a deletion or a hold counts, whichever ledger has it. That includes the
//! state's own entries, which may be newer than those of a related cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_accounts::ChangesToReapply;
use holdfast_backup::{LaterErasures, LedgerHistory};
use holdfast_markers::planted;
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema::ledger::{self, Entry};
use holdfast_types::{AccountId, CaseId, Erasure, Millis, Realm};

use super::contested_purges::ContestedPurges;
use super::merges::Merges;

/// What a ledger entry is about: an account, or the realm itself (`None`).
pub(super) type ErasureSubject = Option<AccountId>;

/// The resource name of an account or realm, as operators write it.
pub(super) fn resource_name(realm: &Realm, subject: &ErasureSubject) -> String {
    match subject {
        Some(account) => format!("realms/{}/accounts/{account}", realm.id),
        None => format!("realms/{}", realm.id),
    }
}

/// Parses the resource names that refer to this realm or its accounts, and ignores the others.
pub(super) fn parse_subjects(realm: &Realm, names: &BTreeSet<String>) -> Vec<ErasureSubject> {
    let own = resource_name(realm, &None);
    let subject = |name: &String| match name.strip_prefix(&own)? {
        "" => Some(None),
        rest => AccountId::new(rest.strip_prefix("/accounts/")?).ok().map(Some),
    };
    names.iter().filter_map(subject).collect()
}

/// What must change about an account or a realm.
#[derive(Debug, Default)]
pub(super) struct FinalErasureState {
    /// When the account or realm was purged.
    pub(super) purged: Option<Millis>,
    pub(super) change: ChangesToReapply,
    /// Whether a retention rule requested the deletion.
    pub(super) is_by_rule: bool,
    pub(super) is_spared: bool,
    /// Whether the deletion was cancelled after the restored state: the last ledger entry about it
    /// is a new `Spared` or `Undeleted` entry.
    is_deletion_cancelled: bool,
    /// The account's holds in the restored state, if other accounts were merged into it.
    pub(super) stored_holds: Vec<(CaseId, Option<Millis>)>,
    /// The time of the last ledger entry about the account or realm.
    pub(super) time: Millis,
}

impl FinalErasureState {
    pub(super) fn is_erased(&self) -> bool {
        self.purged.is_some() || self.change.deletion.flatten().is_some()
    }

    fn spare(&mut self) {
        (self.purged, self.is_by_rule, self.is_spared) = (None, false, true);
        self.change.deletion = (!planted!("spared-stays-pending")).then_some(None);
    }

    /// Applies the next ledger entry. If `is_new` is `false`, the restored state already has the
    /// entry, so it only overrules earlier entries.
    fn apply_entry(&mut self, entry: &Entry, is_new: bool) {
        self.time = entry.stamp.millis();
        self.is_deletion_cancelled = match entry.erasure {
            Erasure::Spared(_) | Erasure::Undeleted(_) => is_new,
            Erasure::Deleted { .. } | Erasure::Purged { .. } | Erasure::RealmPurged => false,
            _ => self.is_deletion_cancelled,
        };
        match &entry.erasure {
            Erasure::Deleted { .. } if planted!("restore-forgets-deletion") => {}
            Erasure::Deleted {
                deletion, is_by_rule, ..
            } => {
                self.change.deletion = is_new.then_some(Some(*deletion));
                self.is_by_rule = *is_by_rule;
            }
            Erasure::Spared(_) if is_new => self.spare(),
            Erasure::Undeleted(_) | Erasure::Spared(_) => {
                (self.change.deletion, self.is_by_rule) = (is_new.then_some(None), false);
            }
            Erasure::Held { case, time, .. } if is_new => drop(self.change.holds.insert(*case, Some(*time))),
            Erasure::Lifted { case, .. } if is_new => drop(self.change.holds.insert(*case, None)),
            Erasure::Held { case, .. } | Erasure::Lifted { case, .. } => drop(self.change.holds.remove(case)),
            Erasure::Purged { .. } | Erasure::RealmPurged if is_new => {
                self.purged = self.purged.or(Some(self.time));
            }
            _ => {}
        }
    }
}

/// The account or realm whose final state an entry changes.
fn subject_of(erasure: &Erasure) -> Option<ErasureSubject> {
    match erasure {
        Erasure::Purged { account, .. } | Erasure::Held { account, .. } | Erasure::Lifted { account, .. } => {
            Some(Some(account.clone()))
        }
        Erasure::Deleted { account, .. } | Erasure::Undeleted(account) | Erasure::Spared(account) => {
            Some(account.clone())
        }
        Erasure::RealmPurged => Some(None),
        Erasure::Merged { survivor, .. } => Some(Some(survivor.clone())),
        Erasure::MergeUndone(_) | Erasure::Withdrawn { .. } | Erasure::Replaced => None,
    }
}

/// The final erasure states of a realm and its accounts.
#[derive(Default)]
pub(super) struct FinalErasureStates {
    pub(super) all: BTreeMap<ErasureSubject, FinalErasureState>,
    /// The survivor of each account that ends up merged, unless related clusters disagree about the
    /// merge.
    pub(super) survivors: BTreeMap<AccountId, AccountId>,
    /// For each final merge survivor, the accounts that end up merged into it.
    parts: BTreeMap<AccountId, Vec<AccountId>>,
    pub(super) contested_purges: ContestedPurges,
    pub(super) merges: Merges,
    /// The accounts that inherit a deletion or a legal hold through a merge that related clusters
    /// disagree about, each with the survivor that it inherits from.
    pub(super) shared: BTreeMap<AccountId, AccountId>,
    /// The accounts that were erased directly, not through a merge survivor. The value is the time
    /// of the deletion request, or `None` for a purge. Filled only if related clusters disagree
    /// about a merge.
    requests: BTreeMap<AccountId, Option<Millis>>,
    /// The legal holds in force on each survivor of a merge that related clusters disagree about.
    holds: BTreeMap<AccountId, BTreeMap<CaseId, Entry>>,
}

impl FinalErasureStates {
    /// Computes the final state of each account or realm that a later ledger entry is about, and of
    /// those in `others`.
    pub(super) fn read(
        view: &dyn View,
        realm: &Realm,
        later: &LaterErasures,
        others: Vec<ErasureSubject>,
    ) -> Result<Self, EngineError> {
        let new: Vec<&Entry> = later.entries.iter().filter(|entry| entry.is_of(realm)).collect();
        let subjects = new
            .iter()
            .filter_map(|entry| subject_of(&entry.erasure))
            .chain(others);
        let mut final_states = FinalErasureStates {
            all: subjects
                .map(|subject| (subject, FinalErasureState::default()))
                .collect(),
            ..FinalErasureStates::default()
        };
        if new.is_empty() && final_states.all.is_empty() {
            return Ok(final_states);
        }
        final_states.merges = Merges::read(view, realm, later)?;
        final_states.all.extend(
            final_states
                .merges
                .disputed
                .iter()
                .map(|one| (Some(one.clone()), FinalErasureState::default())),
        );
        let mut waiting = new.iter().peekable();
        for stored in ledger::raw_entries_after(view, 0) {
            let known = Entry::decode(&stored?)?;
            while let Some(entry) = waiting.next_if(|entry| entry.stamp < known.stamp) {
                final_states.apply_entry(entry, true, later);
            }
            if known.realm == realm.number {
                final_states.apply_entry(&known, false, later);
                final_states.track_merges(&known.erasure);
            }
        }
        waiting.for_each(|entry| final_states.apply_entry(entry, true, later));
        new.iter()
            .for_each(|entry| final_states.track_merges(&entry.erasure));
        final_states
            .survivors
            .retain(|merged, _| !final_states.merges.disputed.contains(merged));
        for merged in final_states
            .survivors
            .keys()
            .filter(|_| !planted!("merge-not-followed"))
        {
            let last = final_states.final_merge_survivor(merged).clone();
            final_states.parts.entry(last).or_default().push(merged.clone());
        }
        Ok(final_states)
    }

    fn apply_entry(&mut self, entry: &Entry, is_new: bool, later: &LaterErasures) {
        let Some(subject) = subject_of(&entry.erasure) else {
            return;
        };
        let history = if is_new {
            later.history_of(entry)
        } else {
            &later.own
        };
        if let Some(account) = subject.as_ref().filter(|_| !self.merges.disputed.is_empty()) {
            self.apply_to_disputed_merges(account, entry, is_new, history);
        }
        self.apply_to_subject(subject, entry, is_new, history);
    }

    fn apply_to_subject(
        &mut self,
        subject: ErasureSubject,
        entry: &Entry,
        is_new: bool,
        history: &Arc<LedgerHistory>,
    ) {
        if let Some(final_state) = self.all.get_mut(&subject) {
            final_state.apply_entry(entry, is_new);
        }
        self.contested_purges.apply_entry(subject, entry, is_new, history);
    }

    /// Applies a ledger entry about a merge survivor to its merged accounts too, where related
    /// clusters disagree about the merge.
    fn apply_to_disputed_merges(
        &mut self,
        account: &AccountId,
        entry: &Entry,
        is_new: bool,
        history: &Arc<LedgerHistory>,
    ) {
        let mut covered = self.merges.accounts_merged_into(history, account, entry.stamp);
        let is_about_deletion = matches!(
            entry.erasure,
            Erasure::Deleted { .. } | Erasure::Undeleted(_) | Erasure::Spared(_)
        );
        covered.retain(|part| {
            self.merges.disputed.contains(part)
                && !(is_about_deletion && self.is_erased_directly(part, account))
        });
        match &entry.erasure {
            Erasure::Held { case, .. }
                if self
                    .merges
                    .accounts_with_disputed_merge_into(account)
                    .next()
                    .is_some() =>
            {
                self.holds
                    .entry(account.clone())
                    .or_default()
                    .insert(*case, entry.clone());
            }
            Erasure::Lifted { case, .. } => drop(self.holds.get_mut(account).map(|holds| holds.remove(case))),
            Erasure::Merged { account: part, .. } => {
                let holds = self
                    .holds
                    .get(account)
                    .filter(|_| covered.contains(part))
                    .cloned();
                for hold in holds.into_iter().flat_map(BTreeMap::into_values) {
                    self.apply_to_subject(Some(part.clone()), &hold, true, history);
                }
                return;
            }
            Erasure::Deleted { .. } | Erasure::Purged { .. } => {
                covered.retain(|part| !self.merges.is_merge_undone(part, account));
            }
            Erasure::Spared(_) => covered.extend(self.accounts_sharing_erasure(account)),
            _ => {}
        }
        self.note_direct_erasure(account, &entry.erasure);
        // The restored state stores deletions and holds only with the survivor. So for a merged
        // account, such a ledger entry always counts as missing from the state.
        let is_new = is_new || !matches!(entry.erasure, Erasure::Purged { .. } | Erasure::Spared(_));
        for part in covered {
            if is_about_deletion {
                self.requests.remove(&part);
            }
            self.shared.insert(part.clone(), account.clone());
            self.apply_to_subject(Some(part), entry, is_new, history);
        }
    }

    fn note_direct_erasure(&mut self, account: &AccountId, erasure: &Erasure) {
        match erasure {
            Erasure::Spared(_) => self.requests.remove(account),
            Erasure::Purged { .. } => self.requests.insert(account.clone(), None),
            _ if self.requests.get(account) == Some(&None) => None,
            Erasure::Deleted { deletion, .. } => {
                self.requests.insert(account.clone(), Some(deletion.request_time))
            }
            Erasure::Undeleted(_) => self.requests.remove(account),
            _ => None,
        };
    }

    /// Whether the merged account `part` was erased directly, so that no ledger entry about
    /// `survivor` may undo that. A deletion with the survivor's request time does not count: an
    /// earlier restore copied it from the survivor.
    fn is_erased_directly(&self, part: &AccountId, survivor: &AccountId) -> bool {
        self.requests
            .get(part)
            .is_some_and(|own| own.is_none() || Some(own) != self.requests.get(survivor))
    }

    fn accounts_sharing_erasure(&self, survivor: &AccountId) -> Vec<AccountId> {
        let shares = |part: &&AccountId| {
            self.shared.get(*part) == Some(survivor) && !self.is_erased_directly(part, survivor)
        };
        self.merges
            .accounts_with_disputed_merge_into(survivor)
            .filter(shares)
            .cloned()
            .collect()
    }

    /// The ledger entries that cancelled a deletion after the restored state, with their times. The
    /// next restore needs them to detect a purge by a cluster that missed the cancellation, even if
    /// this state never had the deletion.
    pub(super) fn cancelled_deletions(&self) -> impl Iterator<Item = (Millis, Erasure)> {
        let reprieved = self
            .all
            .iter()
            .filter(|(_, final_state)| final_state.is_deletion_cancelled);
        reprieved.filter_map(|(subject, final_state)| match subject {
            _ if final_state.is_spared => Some((final_state.time, Erasure::Spared(subject.clone()))),
            // An `Undeleted` entry would imply that the account is not merged.
            Some(account) if self.survivors.contains_key(account) => None,
            _ => Some((final_state.time, Erasure::Undeleted(subject.clone()))),
        })
    }

    fn track_merges(&mut self, erasure: &Erasure) {
        match erasure {
            Erasure::Merged { account, survivor } => {
                drop(self.survivors.insert(account.clone(), survivor.clone()))
            }
            // These entries treat the account as separate, so it is no longer merged. They may come
            // from a related cluster that never had the merge.
            Erasure::MergeUndone(account)
            | Erasure::Deleted {
                account: Some(account),
                ..
            }
            | Erasure::Undeleted(Some(account)) => drop(self.survivors.remove(account)),
            Erasure::Purged { account, merged } => {
                self.survivors.remove(account);
                let parts = merged
                    .iter()
                    .filter(|one| !self.merges.is_merge_undone(one, account));
                self.survivors
                    .extend(parts.map(|one| (one.clone(), account.clone())));
            }
            _ => {}
        }
    }

    /// Cancels the erasure of an account or realm as of `now`, and of the merged accounts that
    /// inherit that erasure.
    pub(super) fn spare(&mut self, subject: ErasureSubject, now: Millis) {
        let parts = subject
            .as_ref()
            .map(|account| self.accounts_sharing_erasure(account));
        for subject in parts.into_iter().flatten().map(Some).chain([subject]) {
            let final_state = self.all.entry(subject).or_default();
            final_state.spare();
            final_state.time = final_state.time.max(now);
        }
    }

    pub(super) fn account_states(&self) -> impl Iterator<Item = (&AccountId, &FinalErasureState)> {
        self.all
            .iter()
            .filter_map(|(subject, final_state)| Some((subject.as_ref()?, final_state)))
    }

    /// The last survivor of an account's merges, or the account itself.
    pub(super) fn final_merge_survivor<'f>(&'f self, account: &'f AccountId) -> &'f AccountId {
        let chain = std::iter::successors(Some(account), |one| self.survivors.get(*one));
        // Imported merges may form a cycle.
        chain.take(self.survivors.len() + 1).last().unwrap_or(account)
    }

    /// This account, and the accounts that end up merged into it.
    pub(super) fn merged_accounts(&self, account: &AccountId) -> Vec<AccountId> {
        let parts = self.parts.get(account).into_iter().flatten();
        [account].into_iter().chain(parts).cloned().collect()
    }

    /// Records that the restore has undone a merge. Undoing it copies the survivor's legal holds to
    /// `merged`, so holds that were later lifted from the survivor must be lifted from `merged`
    /// too.
    pub(super) fn record_undone_merge(&mut self, merged: &AccountId, survivor: &AccountId) {
        let holds = self
            .all
            .get(&Some(survivor.clone()))
            .map(|final_state| final_state.change.holds.clone());
        for (case, _) in holds.into_iter().flatten().filter(|(_, placed)| placed.is_none()) {
            let final_state = self.all.entry(Some(merged.clone())).or_default();
            final_state.change.holds.entry(case).or_insert(None);
        }
    }

    /// The deletion and legal hold changes to apply to each account that is not purged, with their
    /// times. A survivor's deletion and holds also cover the accounts that were merged into it.
    pub(super) fn deletion_and_hold_changes(&self) -> BTreeMap<AccountId, (Millis, ChangesToReapply)> {
        let kept = || {
            self.account_states()
                .filter(|(_, final_state)| final_state.purged.is_none())
        };
        let own = kept()
            .map(|(account, final_state)| (account.clone(), (final_state.time, final_state.change.clone())));
        let mut changes: BTreeMap<_, _> = own.collect();
        for (account, final_state) in kept() {
            for part in self.parts.get(account).into_iter().flatten() {
                let (time, change) = changes.entry(part.clone()).or_default();
                *time = final_state.time.max(*time);
                let is_unchanged = |(case, _): &(CaseId, _)| !final_state.change.holds.contains_key(case);
                change
                    .holds
                    .extend(final_state.stored_holds.iter().copied().filter(is_unchanged));
                if final_state.is_erased() || final_state.is_spared {
                    change.deletion = final_state.change.deletion;
                }
                change.holds.extend(
                    final_state
                        .change
                        .holds
                        .iter()
                        .filter(|(_, placed)| placed.is_some()),
                );
            }
        }
        changes
    }
}
