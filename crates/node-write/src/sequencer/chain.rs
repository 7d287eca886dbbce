//! The entries in progress.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};

use holdfast_machine::State;
use holdfast_markers::planted;
use holdfast_storage::proposed::Written;
use tokio::sync::Notify;

use super::entry::Entry;

/// Maximum number of entries in progress: while one is committed, the next is evaluated.
const ENTRIES_IN_PROGRESS_MAX: usize = 2;

/// The entries in progress, each evaluated on top of the one before.
#[derive(Default)]
pub(super) struct Chain {
    /// The term of all of them.
    pub(super) term: u64,
    /// The state once all of them are applied. `None`: there are none.
    pub(super) tip: Option<State>,
    /// The rows that each of them writes, oldest first.
    pub(super) written: VecDeque<Arc<Written>>,
    /// Whether each of them was applied, in the same order. Empty until that is known.
    pub(super) outcomes: VecDeque<Arc<OnceLock<bool>>>,
    /// Notified after each outcome.
    settled: Arc<Notify>,
}

impl Chain {
    /// Whether this entry may be proposed now.
    pub(super) fn has_place_for(&self, entry: &Entry<'_>) -> bool {
        let length = self.outcomes.len();
        length == 0 || (length < ENTRIES_IN_PROGRESS_MAX && entry.is_worth_a_round())
    }

    /// Adds an entry that is proposed on top of the others. The result must be called once, with
    /// whether the entry was applied.
    pub(super) fn add(&mut self, term: u64, tip: State, written: Written) -> impl FnOnce(bool) + use<> {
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
    /// failed: Raft may refuse one while those before it wait for a quorum. If the future is
    /// dropped, nothing is lost.
    pub(super) async fn next_outcome(&mut self) -> bool {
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
                if self.outcomes.is_empty() {
                    // The next entry begins on what is applied.
                    self.tip = None;
                }
                return true;
            }
            self.settled.notified().await;
        }
    }

    /// Ends the chain: from now on, nothing is evaluated on these entries.
    pub(super) fn end(&mut self) {
        self.tip = None;
        if !planted!("overlay-outlives-its-term") {
            self.written.clear();
        }
        self.outcomes.clear();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use holdfast_node_shard::SHARD;

    #[test]
    fn applied_entries_leave_in_their_order() {
        let mut chain = Chain::default();
        let mut add = || chain.add(1, State::new(SHARD), Written::default());
        let (first, second) = (add(), add());
        second(true);
        assert_eq!(chain.next_outcome().now_or_never(), None);
        first(true);
        assert_eq!(chain.next_outcome().now_or_never(), Some(true));
        assert!(chain.tip.is_some());
        assert_eq!(chain.next_outcome().now_or_never(), Some(true));
        assert!(chain.tip.is_none() && chain.written.is_empty());
    }

    #[test]
    fn a_refused_entry_does_not_wait_for_the_one_before_it() {
        let mut chain = Chain::default();
        let mut add = || chain.add(1, State::new(SHARD), Written::default());
        let (_first, second) = (add(), add());
        second(false);
        assert_eq!(chain.next_outcome().now_or_never(), Some(false));
    }
}
