//! What a cluster knew of its relatives when it wrote its entries.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_storage::schema::ledger::Stages;

use super::End;

/// A cluster's place in its family.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct History {
    cluster: String,
    /// By cluster, the last entry that it has inherited.
    seen: BTreeMap<String, u64>,
    /// Its own entries begin after this one.
    inherited: u64,
    /// For itself and each ancestor, the last entry up to which they had the same state.
    line: BTreeMap<String, u64>,
}

impl History {
    pub(super) fn of_ledger(cluster: &str, end: &End) -> Arc<Self> {
        // A restore by release 0.3.0 has left only this upper limit.
        let fork = |ancestor: &String| end.forks.get(ancestor).copied().unwrap_or(end.inherited);
        let line = end
            .ancestors
            .iter()
            .map(|ancestor| (ancestor.clone(), fork(ancestor)));
        Arc::new(History {
            cluster: cluster.to_owned(),
            seen: end.repeated.clone(),
            inherited: end.inherited,
            line: line.chain([(cluster.to_owned(), u64::MAX)]).collect(),
        })
    }

    pub(super) fn of_state(cluster: &str, stages: &Stages) -> Arc<Self> {
        let end = End {
            ancestors: stages.ancestors.clone(),
            inherited: stages.inherited,
            repeated: stages.repeated.clone(),
            forks: stages.forks.clone(),
            ..End::default()
        };
        History::of_ledger(cluster, &end)
    }

    /// Another history of the same cluster, which differs after this entry.
    pub(super) fn forked_after(&self, number: u64) -> Arc<Self> {
        let mut other = self.clone();
        other.seen.insert(self.cluster.clone(), number);
        other.line.insert(self.cluster.clone(), number);
        Arc::new(other)
    }

    /// Whether it certainly has the entry with this number in the history `of`. An inherited entry
    /// has a new number, so the answer may be no even for the cluster that first wrote it.
    pub fn knows(&self, of: &History, number: u64) -> bool {
        self == of || self.seen.get(&of.cluster).is_some_and(|last| number <= *last)
    }

    /// Like [`History::knows`], but an inherited entry also counts if it has the original.
    pub fn knows_original(&self, of: &History, number: u64) -> bool {
        let has_source = |(cluster, last): (&String, &u64)| {
            self.seen.get(cluster).max(self.line.get(cluster)) >= Some(last)
        };
        // A restore by release 0.3.0 has not noted its sources.
        let has_sources =
            !of.seen.is_empty() && of.seen.iter().filter(|(_, last)| **last > 0).all(has_source);
        self.knows(of, number) || self.has(of, number) || (number <= of.inherited && has_sources)
    }

    /// Whether that entry's change has happened in its own state, and was not only read.
    pub fn has(&self, of: &History, number: u64) -> bool {
        self == of || number <= self.shared_with(of)
    }

    /// The last entry up to which both had the same state.
    pub(super) fn shared_with(&self, other: &History) -> u64 {
        let shared = self
            .line
            .iter()
            .filter_map(|(cluster, last)| Some(*other.line.get(cluster)?.min(last)));
        shared.max().unwrap_or(0)
    }
}
