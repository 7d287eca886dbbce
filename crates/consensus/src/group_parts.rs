//! The parts of a running group that its tasks and services share.

use std::sync::Arc;

use tokio::sync::watch;

use crate::apply::Raft;
use crate::log::store::LogStore;
use crate::network::peers::Peers;

/// The components that a group's tasks share. Failures that must stop the node go to
/// [`Peers::fatal`].
pub(crate) struct GroupParts {
    pub(crate) raft: Raft,
    pub(crate) log: LogStore,
    pub(crate) peers: Arc<Peers>,
    /// True once this node is stopping.
    pub(crate) stopping: watch::Receiver<bool>,
}
