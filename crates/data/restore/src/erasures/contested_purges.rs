//! Finds the purges that only an operator can decide about.
//!
//! Two related clusters may run at the same time. One spares an account, undoes its deletion or
//! holds it. The other does not know that, and purges it. That purge is *contested*: it may merely
//! have carried out the deletion that was overruled. The order of the two does not matter.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_backup::LedgerHistory;
use holdfast_storage::schema::ledger::Entry;
use holdfast_types::{CaseId, Erasure};

use super::final_states::ErasureSubject;

/// The ledger entries that protect an account or realm from a purge, each as the writing cluster's
/// history and the entry's number. The key is the case of a legal hold, or `None` for other
/// entries.
type PurgeProtections = BTreeMap<Option<CaseId>, (Arc<LedgerHistory>, u64)>;

/// The ledger entries that purge a realm or its accounts, and those that protect them from a purge.
#[derive(Default)]
pub(super) struct ContestedPurges {
    protections: BTreeMap<ErasureSubject, PurgeProtections>,
    /// For each account or realm, the histories of the clusters that purged it after the restored
    /// state.
    purges: BTreeMap<ErasureSubject, Vec<Arc<LedgerHistory>>>,
}

impl ContestedPurges {
    /// Adds a ledger entry. Call it in time order. `is_new` is `false` if the restored state
    /// already has the entry.
    pub(super) fn apply_entry(
        &mut self,
        subject: ErasureSubject,
        entry: &Entry,
        is_new: bool,
        history: &Arc<LedgerHistory>,
    ) {
        let (case, is_kept) = match &entry.erasure {
            Erasure::Purged { .. } | Erasure::RealmPurged if is_new => {
                return self.purges.entry(subject).or_default().push(history.clone());
            }
            Erasure::Purged { .. } => return drop(self.protections.remove(&subject)),
            Erasure::Spared(_) if is_new => {
                self.purges.remove(&subject);
                (None, true)
            }
            Erasure::Spared(_) | Erasure::Undeleted(_) => (None, true),
            Erasure::Deleted { .. } => (None, false),
            Erasure::Held { case, .. } => (Some(*case), true),
            Erasure::Lifted { case, .. } => (Some(*case), false),
            _ => return,
        };
        if is_kept {
            let protections = self.protections.entry(subject).or_default();
            protections.insert(case, (history.clone(), entry.number));
        } else if let Some(protections) = self.protections.get_mut(&subject) {
            protections.remove(&case);
        }
    }

    /// Whether `subject` was purged only by clusters that did not know of a ledger entry that
    /// protects one of `covered`. A legal hold on any account also protects the realm.
    pub(super) fn is_contested(&self, subject: &ErasureSubject, covered: &[ErasureSubject]) -> bool {
        let Some(purges) = self.purges.get(subject) else {
            return false;
        };
        let is_unknown = |(of, number): &(Arc<LedgerHistory>, u64)| {
            !purges
                .iter()
                .any(|one| one.has_entry_or_its_original(of, *number))
        };
        let mut own = covered
            .iter()
            .filter_map(|one| self.protections.get(one))
            .flatten();
        let mut all = self.protections.values().flatten();
        own.any(|(_, keep)| is_unknown(keep))
            || (subject.is_none() && all.any(|(case, keep)| case.is_some() && is_unknown(keep)))
    }
}
