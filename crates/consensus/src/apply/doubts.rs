//! Tracks whether another member has confirmed this replica's state.
//!
//! A sequenced entry takes effect only on the state that its leader evaluated it on. On any other
//! state, a replica *skips* the entry. Nearly always all replicas skip it, because the leader lost
//! an earlier entry. But a damaged replica skips entries that the others apply, and so lacks
//! acknowledged writes.
//!
//! So the state is in doubt after the replica has skipped an entry of another node. It is also in
//! doubt after a start, because the last process may have ended in doubt. The doubt ends as soon as
//! another member is known to have the same state: that member's entry takes effect here, or it
//! reports the same digest.

use tokio::sync::{Notify, watch};

use crate::apply::catch_up::CatchUpWaitGuard;

/// The log positions up to which the state is unverified, and up to which another member has
/// confirmed it. Each is a log index plus one, or 0 for none.
#[derive(Debug, Default, Clone, Copy)]
struct ConfirmationIndexes {
    doubted: u64,
    confirmed: u64,
}

/// Tracks whether this replica's state still needs confirmation by another member.
#[derive(Debug, Default)]
pub(crate) struct StateConfirmation {
    marks: watch::Sender<ConfirmationIndexes>,
    /// Notified when there is a reason to compare this replica with the others.
    pub(crate) compare: Notify,
}

impl StateConfirmation {
    /// Marks the state after the entry at `index` as needing confirmation by another member.
    pub(crate) fn mark_unconfirmed(&self, index: u64) {
        self.marks
            .send_modify(|marks| marks.doubted = marks.doubted.max(index + 1));
    }

    /// Notes that another member had the same state after the entry at `index`. Digests are
    /// chained, so that confirms all earlier states, too.
    pub(crate) fn confirm(&self, index: u64) {
        self.marks.send_if_modified(|marks| {
            let is_awaited = marks.confirmed < marks.doubted;
            marks.confirmed = marks.confirmed.max(index + 1);
            is_awaited
        });
    }

    pub(crate) fn is_current_state_confirmed(&self) -> bool {
        let marks = *self.marks.borrow();
        marks.confirmed >= marks.doubted
    }

    /// Waits until another member has confirmed the current state. Later calls of
    /// `mark_unconfirmed` do not prolong the wait.
    pub(crate) async fn wait_confirmed(&self) {
        let ConfirmationIndexes { doubted, confirmed } = *self.marks.borrow();
        if confirmed < doubted {
            let _waiting = CatchUpWaitGuard::begin();
            let mut marks = self.marks.subscribe();
            // The sender is in `self`, so waiting cannot fail.
            drop(marks.wait_for(|marks| marks.confirmed >= doubted).await);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn only_a_state_that_includes_the_doubted_entry_ends_the_doubt() {
        let doubts = StateConfirmation::default();
        assert!(doubts.is_current_state_confirmed());
        doubts.mark_unconfirmed(7);
        let mut reader = doubts.wait_confirmed().boxed();
        doubts.confirm(6);
        assert!(!doubts.is_current_state_confirmed() && (&mut reader).now_or_never().is_none());
        doubts.mark_unconfirmed(9);
        doubts.confirm(7);
        assert!(reader.now_or_never().is_some(), "it began before entry 9");
        assert!(!doubts.is_current_state_confirmed());
        doubts.confirm(10);
        assert!(doubts.is_current_state_confirmed());
    }
}
