//! The chain of log entries in flight: proposed, but not yet applied.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};

use holdfast_machine::State;
use holdfast_markers::planted;
use holdfast_storage::proposed::Written;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::commit_delay::CommitDelay;
use super::entry::Entry;

/// Maximum number of entries in flight: while one is committed, the next is evaluated.
const ENTRIES_IN_FLIGHT_MAX: usize = 2;

/// The log entries that are proposed but not yet applied. Each was evaluated on the writes of the
/// one before.
#[derive(Default)]
pub(super) struct InFlightEntries {
    /// The term in which the entries were proposed.
    pub(super) term: u64,
    /// The state after the last entry. `None`: no entry is in flight.
    pub(super) tip: Option<State>,
    /// The rows that each entry writes, oldest first.
    pub(super) written: VecDeque<Arc<Written>>,
    /// Whether each entry was applied, oldest first. Unset until its outcome is known.
    pub(super) outcomes: VecDeque<Arc<OnceLock<bool>>>,
    /// For each entry in flight: how many client calls it holds, and when it was proposed.
    proposals: VecDeque<(usize, Instant)>,
    pace: CommitDelay,
    /// Notified whenever the outcome of an entry becomes known.
    settled: Arc<Notify>,
}

impl InFlightEntries {
    /// Whether this entry may be proposed now.
    pub(super) fn may_propose(&self, entry: &Entry<'_>) -> bool {
        match self.outcomes.len() {
            0 => self.delayed_until(entry).is_none(),
            length => length < ENTRIES_IN_FLIGHT_MAX && entry.is_worth_pipelining(),
        }
    }

    /// Until when this entry is delayed to collect more requests, although no entry is in flight.
    pub(super) fn delayed_until(&self, entry: &Entry<'_>) -> Option<Instant> {
        // An entry with bulk work is not delayed: that work sends no more requests until this entry
        // is applied.
        let may_wait = self.outcomes.is_empty() && !entry.is_full() && !entry.has_bulk_work();
        self.pace
            .delayed_until(entry.evaluation_count())
            .filter(|_| may_wait)
    }

    /// Appends a proposed entry that holds the requests of `calls` client calls. The returned
    /// closure must be called once, with whether the entry was applied.
    pub(super) fn append_entry(
        &mut self,
        term: u64,
        tip: State,
        written: Written,
        calls: usize,
    ) -> impl FnOnce(bool) + use<> {
        self.proposals.push_back((calls, Instant::now()));
        let outcome = Arc::<OnceLock<bool>>::default();
        self.term = term;
        self.tip = Some(tip);
        self.written.push_back(Arc::new(written));
        self.outcomes.push_back(outcome.clone());
        let settled = self.settled.clone();
        move |is_applied| {
            outcome.set(is_applied).expect("an entry has one outcome");
            settled.notify_one();
        }
    }

    /// Waits until the oldest entry is applied, and removes it. Returns false if any entry has
    /// failed: Raft may refuse one while those before it wait for a quorum. This is cancel-safe.
    ///
    /// `waiting`: the number of requests that wait for the next entry.
    pub(super) async fn next_outcome(&mut self, waiting: usize) -> bool {
        loop {
            if self.outcomes.iter().any(|outcome| outcome.get() == Some(&false)) {
                return false;
            }
            if self
                .outcomes
                .front()
                .is_some_and(|outcome| outcome.get().is_some())
            {
                self.outcomes.pop_front();
                self.written.pop_front();
                if let Some((calls, proposed)) = self.proposals.pop_front() {
                    self.pace.record_commit(calls, waiting, proposed.elapsed());
                }
                if self.outcomes.is_empty() {
                    // With no entry in flight, the next entry is evaluated on the applied state.
                    self.tip = None;
                }
                return true;
            }
            self.settled.notified().await;
        }
    }

    /// Ends the chain of entries in flight, so that no later request is evaluated on their writes.
    pub(super) fn end_chain(&mut self) {
        self.tip = None;
        if !planted!("overlay-outlives-its-term") {
            self.written.clear();
        }
        self.outcomes.clear();
        self.proposals.clear();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use crate::SHARD;

    #[test]
    fn applied_entries_leave_in_their_order() {
        let mut chain = InFlightEntries::default();
        let mut add = || chain.append_entry(1, State::new(SHARD), Written::default(), 1);
        let (first, second) = (add(), add());
        second(true);
        assert_eq!(chain.next_outcome(0).now_or_never(), None);
        first(true);
        assert_eq!(chain.next_outcome(0).now_or_never(), Some(true));
        assert!(chain.tip.is_some());
        assert_eq!(chain.next_outcome(0).now_or_never(), Some(true));
        assert!(chain.tip.is_none() && chain.written.is_empty());
    }

    #[test]
    fn a_refused_entry_does_not_wait_for_the_one_before_it() {
        let mut chain = InFlightEntries::default();
        let mut add = || chain.append_entry(1, State::new(SHARD), Written::default(), 1);
        let (_first, second) = (add(), add());
        second(false);
        assert_eq!(chain.next_outcome(0).now_or_never(), Some(false));
    }
}
