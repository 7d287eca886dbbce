//! Tracks the unreachable members on whose behalf the leader answers openraft, so that it can
//! complete or revert a voter change that is stuck in joint consensus
//! ([`half_done`](crate::members::half_done)).

use std::collections::BTreeSet;
use std::sync::Arc;

use holdfast_types::NodeId;
use tokio::sync::watch;

/// What the leader needs to know to answer in place of lost members.
#[derive(Debug)]
pub(crate) struct LostMemberStandIn {
    /// The term that this node leads.
    pub(crate) term: u64,
    /// The members that do not answer.
    pub(crate) lost: BTreeSet<NodeId>,
    /// The voters that remain after the change.
    pub(crate) goal: BTreeSet<NodeId>,
}

/// Holds the [`LostMemberStandIn`] while the leader answers openraft on behalf of lost members.
pub(crate) struct ActiveStandIn(watch::Sender<Option<Arc<LostMemberStandIn>>>);

impl Default for ActiveStandIn {
    fn default() -> Self {
        ActiveStandIn(watch::channel(None).0)
    }
}

impl ActiveStandIn {
    /// Answers openraft on behalf of the lost members until the returned guard is dropped.
    pub(crate) fn start(&self, stand_in: LostMemberStandIn) -> StandInGuard<'_> {
        self.0.send_replace(Some(Arc::new(stand_in)));
        StandInGuard(self)
    }

    /// The active [`LostMemberStandIn`], if `node` is one of the lost members that it answers for.
    pub(crate) fn for_node(&self, node: NodeId) -> Option<Arc<LostMemberStandIn>> {
        let stand_in = self.0.borrow();
        stand_in.clone().filter(|stand_in| stand_in.lost.contains(&node))
    }

    /// Whether a voter change that is stuck in joint consensus is being completed or reverted.
    pub(crate) fn is_active(&self) -> bool {
        self.0.borrow().is_some()
    }

    /// Waits until an operator's request begins to complete or revert the change that is stuck in
    /// joint consensus.
    pub(crate) async fn wait_for_start(&self) {
        let mut receiver = self.0.subscribe();
        // The sender is in `self`, so waiting cannot fail.
        let _ = receiver.wait_for(Option::is_some).await;
    }

    /// Waits until the stuck voter change has been completed or reverted.
    pub(crate) async fn wait_for_end(&self) {
        let mut receiver = self.0.subscribe();
        let _ = receiver.wait_for(Option::is_none).await;
    }
}

/// Stops answering on behalf of the lost members when it is dropped.
pub(crate) struct StandInGuard<'a>(&'a ActiveStandIn);

impl Drop for StandInGuard<'_> {
    fn drop(&mut self) {
        self.0.0.send_replace(None);
    }
}
