//! What became of a realm and its accounts in the end, according to the later entries.
//!
//! The newest entry about a deletion or a hold counts, whichever ledger has it. That includes the
//! state's own entries, which may be newer than those of a related cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_accounts::Reinstatement;
use holdfast_backup::{History, Later};
use holdfast_markers::planted;
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema::ledger::{self, Entry};
use holdfast_types::{AccountId, CaseId, Erasure, Millis, Realm};

use super::contests::Contests;
use super::merges::Merges;

/// An account. `None`: the realm itself.
pub(super) type Subject = Option<AccountId>;

/// The name that operators use.
pub(super) fn name_of(realm: &Realm, subject: &Subject) -> String {
    match subject {
        Some(account) => format!("realms/{}/accounts/{account}", realm.id),
        None => format!("realms/{}", realm.id),
    }
}

/// What those of these names stand for that are in this realm.
pub(super) fn subjects(realm: &Realm, names: &BTreeSet<String>) -> Vec<Subject> {
    let own = name_of(realm, &None);
    let subject = |name: &String| match name.strip_prefix(&own)? {
        "" => Some(None),
        rest => AccountId::new(rest.strip_prefix("/accounts/")?).ok().map(Some),
    };
    names.iter().filter_map(subject).collect()
}

/// What must change about an account or a realm.
#[derive(Debug, Default)]
pub(super) struct Fate {
    /// When it was purged.
    pub(super) purged: Option<Millis>,
    pub(super) change: Reinstatement,
    /// Whether a rule for retention has requested its deletion.
    pub(super) is_by_rule: bool,
    pub(super) is_spared: bool,
    /// Whether a new entry has spared it or undone its deletion, and is still in force.
    is_reprieved: bool,
    /// The holds that it has in the state, if other accounts were merged into it.
    pub(super) stored_holds: Vec<(CaseId, Option<Millis>)>,
    /// The time of the last entry.
    pub(super) time: Millis,
}

impl Fate {
    pub(super) fn is_erased(&self) -> bool {
        self.purged.is_some() || self.change.deletion.flatten().is_some()
    }

    fn spare(&mut self) {
        (self.purged, self.is_by_rule, self.is_spared) = (None, false, true);
        self.change.deletion = (!planted!("spared-stays-pending")).then_some(None);
    }

    /// An entry that is not new is in the state, so it only overrules earlier ones.
    fn follow(&mut self, entry: &Entry, is_new: bool) {
        self.time = entry.stamp.millis();
        self.is_reprieved = match entry.erasure {
            Erasure::Spared(_) | Erasure::Undeleted(_) => is_new,
            Erasure::Deleted { .. } | Erasure::Purged { .. } | Erasure::RealmPurged => false,
            _ => self.is_reprieved,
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

/// Whose fate an entry changes.
fn subject_of(erasure: &Erasure) -> Option<Subject> {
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

/// The fates in one realm.
#[derive(Default)]
pub(super) struct Fates {
    pub(super) all: BTreeMap<Subject, Fate>,
    /// The survivor of each account that was merged in the end, without a dispute.
    pub(super) survivors: BTreeMap<AccountId, AccountId>,
    /// The accounts that were merged into each last survivor.
    parts: BTreeMap<AccountId, Vec<AccountId>>,
    pub(super) contests: Contests,
    pub(super) merges: Merges,
    /// The accounts of disputed merges whose deletion or hold is a survivor's, with that survivor.
    pub(super) shared: BTreeMap<AccountId, AccountId>,
    /// While there are disputes: the accounts that were deleted by their own name, with the time of
    /// the request, and those that were purged so, with `None`.
    requests: BTreeMap<AccountId, Option<Millis>>,
    /// The holds in force of the survivors of disputed merges.
    holds: BTreeMap<AccountId, BTreeMap<CaseId, Entry>>,
}

impl Fates {
    /// The fates of all that the later entries are about, and of these others.
    pub(super) fn read(
        view: &dyn View,
        realm: &Realm,
        later: &Later,
        others: Vec<Subject>,
    ) -> Result<Self, EngineError> {
        let new: Vec<&Entry> = later.entries.iter().filter(|entry| entry.is_of(realm)).collect();
        let subjects = new
            .iter()
            .filter_map(|entry| subject_of(&entry.erasure))
            .chain(others);
        let mut fates = Fates {
            all: subjects.map(|subject| (subject, Fate::default())).collect(),
            ..Fates::default()
        };
        if new.is_empty() && fates.all.is_empty() {
            return Ok(fates);
        }
        fates.merges = Merges::read(view, realm, later)?;
        fates.all.extend(
            fates
                .merges
                .disputed
                .iter()
                .map(|one| (Some(one.clone()), Fate::default())),
        );
        let mut waiting = new.iter().peekable();
        for stored in ledger::stored_after(view, 0) {
            let known = Entry::decode(&stored?)?;
            while let Some(entry) = waiting.next_if(|entry| entry.stamp < known.stamp) {
                fates.follow(entry, true, later);
            }
            if known.realm == realm.number {
                fates.follow(&known, false, later);
                fates.follow_merges(&known.erasure);
            }
        }
        waiting.for_each(|entry| fates.follow(entry, true, later));
        new.iter().for_each(|entry| fates.follow_merges(&entry.erasure));
        fates
            .survivors
            .retain(|merged, _| !fates.merges.disputed.contains(merged));
        for merged in fates.survivors.keys().filter(|_| !planted!("merge-not-followed")) {
            let last = fates.last_survivor(merged).clone();
            fates.parts.entry(last).or_default().push(merged.clone());
        }
        Ok(fates)
    }

    fn follow(&mut self, entry: &Entry, is_new: bool, later: &Later) {
        let Some(subject) = subject_of(&entry.erasure) else {
            return;
        };
        let history = if is_new {
            later.history_of(entry)
        } else {
            &later.own
        };
        if let Some(account) = subject.as_ref().filter(|_| !self.merges.disputed.is_empty()) {
            self.follow_in_disputed_parts(account, entry, is_new, history);
        }
        self.follow_in(subject, entry, is_new, history);
    }

    fn follow_in(&mut self, subject: Subject, entry: &Entry, is_new: bool, history: &Arc<History>) {
        if let Some(fate) = self.all.get_mut(&subject) {
            fate.follow(entry, is_new);
        }
        self.contests.follow(subject, entry, is_new, history);
    }

    /// Passes an entry about a survivor on to the accounts of disputed merges that it covers.
    fn follow_in_disputed_parts(
        &mut self,
        account: &AccountId,
        entry: &Entry,
        is_new: bool,
        history: &Arc<History>,
    ) {
        let mut covered = self.merges.parts(history, account, entry.stamp);
        let is_about_deletion = matches!(
            entry.erasure,
            Erasure::Deleted { .. } | Erasure::Undeleted(_) | Erasure::Spared(_)
        );
        covered.retain(|part| {
            self.merges.disputed.contains(part) && !(is_about_deletion && self.has_own_erasure(part, account))
        });
        match &entry.erasure {
            Erasure::Held { case, .. } if self.merges.disputed_parts(account).next().is_some() => {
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
                    self.follow_in(Some(part.clone()), &hold, true, history);
                }
                return;
            }
            Erasure::Deleted { .. } | Erasure::Purged { .. } => {
                covered.retain(|part| !self.merges.is_undone(part, account));
            }
            Erasure::Spared(_) => covered.extend(self.sharing_with(account)),
            _ => {}
        }
        self.note_request(account, &entry.erasure);
        // The state keeps deletions and holds only with the survivor, so they are new to a part.
        let is_new = is_new || !matches!(entry.erasure, Erasure::Purged { .. } | Erasure::Spared(_));
        for part in covered {
            if is_about_deletion {
                self.requests.remove(&part);
            }
            self.shared.insert(part.clone(), account.clone());
            self.follow_in(Some(part), entry, is_new, history);
        }
    }

    fn note_request(&mut self, account: &AccountId, erasure: &Erasure) {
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

    /// Whether a part has an erasure that nothing about its survivor may take back. A deletion that
    /// an earlier restore has copied from the survivor has the time of that request.
    fn has_own_erasure(&self, part: &AccountId, survivor: &AccountId) -> bool {
        self.requests
            .get(part)
            .is_some_and(|own| own.is_none() || Some(own) != self.requests.get(survivor))
    }

    fn sharing_with(&self, survivor: &AccountId) -> Vec<AccountId> {
        let shares = |part: &&AccountId| {
            self.shared.get(*part) == Some(survivor) && !self.has_own_erasure(part, survivor)
        };
        self.merges
            .disputed_parts(survivor)
            .filter(shares)
            .cloned()
            .collect()
    }

    /// The new entries that have overruled a deletion, with their times. They may contest a purge
    /// in the next restore, even if this state has never had that deletion.
    pub(super) fn reprieves(&self) -> impl Iterator<Item = (Millis, Erasure)> {
        let reprieved = self.all.iter().filter(|(_, fate)| fate.is_reprieved);
        reprieved.filter_map(|(subject, fate)| match subject {
            _ if fate.is_spared => Some((fate.time, Erasure::Spared(subject.clone()))),
            // The entry would say that it is not merged.
            Some(account) if self.survivors.contains_key(account) => None,
            _ => Some((fate.time, Erasure::Undeleted(subject.clone()))),
        })
    }

    fn follow_merges(&mut self, erasure: &Erasure) {
        match erasure {
            Erasure::Merged { account, survivor } => {
                drop(self.survivors.insert(account.clone(), survivor.clone()))
            }
            // A related cluster may have had the account without its merge.
            Erasure::MergeUndone(account)
            | Erasure::Deleted {
                account: Some(account),
                ..
            }
            | Erasure::Undeleted(Some(account)) => drop(self.survivors.remove(account)),
            Erasure::Purged { account, merged } => {
                self.survivors.remove(account);
                let parts = merged.iter().filter(|one| !self.merges.is_undone(one, account));
                self.survivors
                    .extend(parts.map(|one| (one.clone(), account.clone())));
            }
            _ => {}
        }
    }

    /// Applies the operator's decision, at this time.
    pub(super) fn spare(&mut self, subject: Subject, now: Millis) {
        let parts = subject.as_ref().map(|account| self.sharing_with(account));
        for subject in parts.into_iter().flatten().map(Some).chain([subject]) {
            let fate = self.all.entry(subject).or_default();
            fate.spare();
            fate.time = fate.time.max(now);
        }
    }

    pub(super) fn of_accounts(&self) -> impl Iterator<Item = (&AccountId, &Fate)> {
        self.all
            .iter()
            .filter_map(|(subject, fate)| Some((subject.as_ref()?, fate)))
    }

    /// The account that has taken this one over in the end, or else itself.
    pub(super) fn last_survivor<'f>(&'f self, account: &'f AccountId) -> &'f AccountId {
        let chain = std::iter::successors(Some(account), |one| self.survivors.get(*one));
        // Imported merges may form a circle.
        chain.take(self.survivors.len() + 1).last().unwrap_or(account)
    }

    /// This account, and those that were a part of it in the end.
    pub(super) fn person(&self, account: &AccountId) -> Vec<AccountId> {
        let parts = self.parts.get(account).into_iter().flatten();
        [account].into_iter().chain(parts).cloned().collect()
    }

    /// Notes that a merge was undone in the state. That copies the holds that the survivor has
    /// there, although some may have been lifted before the real undoing.
    pub(super) fn separate(&mut self, merged: &AccountId, survivor: &AccountId) {
        let holds = self
            .all
            .get(&Some(survivor.clone()))
            .map(|fate| fate.change.holds.clone());
        for (case, _) in holds.into_iter().flatten().filter(|(_, placed)| placed.is_none()) {
            let fate = self.all.entry(Some(merged.clone())).or_default();
            fate.change.holds.entry(case).or_insert(None);
        }
    }

    /// The changes of the accounts that are not purged, with their times. A survivor's deletion and
    /// holds also cover the accounts that were merged into it.
    pub(super) fn changes(&self) -> BTreeMap<AccountId, (Millis, Reinstatement)> {
        let kept = || self.of_accounts().filter(|(_, fate)| fate.purged.is_none());
        let own = kept().map(|(account, fate)| (account.clone(), (fate.time, fate.change.clone())));
        let mut changes: BTreeMap<_, _> = own.collect();
        for (account, fate) in kept() {
            for part in self.parts.get(account).into_iter().flatten() {
                let (time, change) = changes.entry(part.clone()).or_default();
                *time = fate.time.max(*time);
                let is_unchanged = |(case, _): &(CaseId, _)| !fate.change.holds.contains_key(case);
                change
                    .holds
                    .extend(fate.stored_holds.iter().copied().filter(is_unchanged));
                if fate.is_erased() || fate.is_spared {
                    change.deletion = fate.change.deletion;
                }
                change
                    .holds
                    .extend(fate.change.holds.iter().filter(|(_, placed)| placed.is_some()));
            }
        }
        changes
    }
}
