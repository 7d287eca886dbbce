//! Ends openraft's back-off when a member is available again.
//!
//! After a failure, openraft waits up to a second before it sends entries to the member again. It
//! may wait twice, because it prepares the second request before the first is answered. Reads on
//! that member must wait for as long. Heartbeats are sent without such a pause. So once the member
//! answers a heartbeat, openraft need not wait any longer.

use std::collections::BTreeSet;

use holdfast_markers::reached;
use holdfast_types::NodeId;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::mpsc;

use crate::apply::Raft;

/// The members to which sending log entries failed, and which have not answered a heartbeat since.
pub(crate) struct BackoffReset {
    failed: Mutex<BTreeSet<NodeId>>,
    back: mpsc::UnboundedSender<NodeId>,
}

impl BackoffReset {
    /// Also returns a channel with the members that are available again, for [`reset_backoffs`].
    pub(crate) fn new() -> (Self, mpsc::UnboundedReceiver<NodeId>) {
        let (back, receiver) = mpsc::unbounded_channel();
        let failed = Mutex::default();
        (BackoffReset { failed, back }, receiver)
    }

    /// Notes that entries for `node` did not arrive.
    pub(crate) fn note_failure(&self, node: NodeId) {
        self.lock().insert(node);
    }

    /// Notes that `node` answered a heartbeat.
    pub(crate) fn note_answer(&self, node: NodeId) {
        if self.lock().remove(&node) {
            reached!("backoff.member-is-back");
            // Sending fails only while the group is stopping, when it does not matter.
            let _ = self.back.send(node);
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<NodeId>> {
        self.failed.lock()
    }
}

/// Resets openraft's back-off for each member that is available again, until Raft stops.
pub(crate) async fn reset_backoffs(raft: Raft, mut back: mpsc::UnboundedReceiver<NodeId>) {
    while let Some(node) = back.recv().await {
        if raft.trigger().reset_backoff([node]).await.is_err() {
            break;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_answer_after_a_failure_ends_a_pause() {
        let (reset, mut back) = BackoffReset::new();
        reset.note_answer(2);
        assert!(back.try_recv().is_err(), "it never failed");
        reset.note_failure(2);
        reset.note_failure(2);
        reset.note_answer(3);
        assert!(back.try_recv().is_err(), "another answered");
        reset.note_answer(2);
        reset.note_answer(2);
        assert_eq!(back.try_recv(), Ok(2));
        assert!(back.try_recv().is_err(), "once");
    }
}
