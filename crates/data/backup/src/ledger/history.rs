//! Which ledger entries of related clusters a cluster knew when it wrote its own.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_storage::schema::ledger::Stages;

use super::EndMarker;

/// A cluster's ancestry, and how much of each related ledger it has inherited.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LedgerHistory {
    cluster: String,
    /// For each related cluster, the last ledger entry that this cluster has inherited from it.
    seen: BTreeMap<String, u64>,
    /// The cluster's own ledger entries begin after this number.
    inherited: u64,
    /// For this cluster and each ancestor, the number of the last ledger entry that the two have in
    /// common.
    line: BTreeMap<String, u64>,
}

impl LedgerHistory {
    pub(super) fn from_end_marker(cluster: &str, end: &EndMarker) -> Arc<Self> {
        // A restore by release 0.3.0 did not store where the cluster diverged from its ancestor, so
        // use `inherited` as an upper bound.
        let fork = |ancestor: &String| end.forks.get(ancestor).copied().unwrap_or(end.inherited);
        let line = end
            .ancestors
            .iter()
            .map(|ancestor| (ancestor.clone(), fork(ancestor)));
        Arc::new(LedgerHistory {
            cluster: cluster.to_owned(),
            seen: end.repeated.clone(),
            inherited: end.inherited,
            line: line.chain([(cluster.to_owned(), u64::MAX)]).collect(),
        })
    }

    pub(super) fn from_stages(cluster: &str, stages: &Stages) -> Arc<Self> {
        let end = EndMarker {
            ancestors: stages.ancestors.clone(),
            inherited: stages.inherited,
            repeated: stages.repeated.clone(),
            forks: stages.forks.clone(),
            ..EndMarker::default()
        };
        LedgerHistory::from_end_marker(cluster, &end)
    }

    /// The history of the same cluster after a rollback: it diverges after the ledger entry
    /// `number`.
    pub(super) fn forked_after(&self, number: u64) -> Arc<Self> {
        let mut other = self.clone();
        other.seen.insert(self.cluster.clone(), number);
        other.line.insert(self.cluster.clone(), number);
        Arc::new(other)
    }

    /// Whether this cluster certainly has the ledger entry `number` of the cluster `of`. A restore
    /// renumbers the entries that it re-applies, so the result may be `false` even if this cluster
    /// first wrote the entry.
    pub fn has_seen_entry(&self, of: &LedgerHistory, number: u64) -> bool {
        self == of || self.seen.get(&of.cluster).is_some_and(|last| number <= *last)
    }

    /// Like [`LedgerHistory::has_seen_entry`], but an entry that `of` inherited also counts if this
    /// cluster has the original entry.
    pub fn has_entry_or_its_original(&self, of: &LedgerHistory, number: u64) -> bool {
        let has_source = |(cluster, last): (&String, &u64)| {
            self.seen.get(cluster).max(self.line.get(cluster)) >= Some(last)
        };
        // A restore by release 0.3.0 did not record which ledgers it inherited from.
        let has_sources =
            !of.seen.is_empty() && of.seen.iter().filter(|(_, last)| **last > 0).all(has_source);
        self.has_seen_entry(of, number)
            || self.has_entry_in_own_past(of, number)
            || (number <= of.inherited && has_sources)
    }

    /// Whether the entry `number` of the cluster `of` is part of this cluster's own past, as
    /// opposed to an entry that a restore only read from a ledger.
    pub fn has_entry_in_own_past(&self, of: &LedgerHistory, number: u64) -> bool {
        self == of || number <= self.last_shared_entry(of)
    }

    /// The number of the last ledger entry before the two clusters diverged.
    pub(super) fn last_shared_entry(&self, other: &LedgerHistory) -> u64 {
        let shared = self
            .line
            .iter()
            .filter_map(|(cluster, last)| Some(*other.line.get(cluster)?.min(last)));
        shared.max().unwrap_or(0)
    }
}
