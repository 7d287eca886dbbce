//! The floor: the lowest feature level at which this release serves, [`LEVEL_MIN`].
//!
//! Below it, a node takes part in Raft and applies entries. But it serves no data, and proposes
//! nothing except the raise, because older members could not read what it writes. A new cluster is
//! below the floor too, until its first entry.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_markers::{planted, reached};
use holdfast_node_base::deadline::Deadline;
use holdfast_node_base::failure::Failure;
use holdfast_types::LEVEL_MIN;
use holdfast_wire::status::Reason;

use crate::{Shard, reads, realms};

/// The pause between two looks at the level, for work that waits for the floor.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Shard {
    /// Whether the feature level that this node has applied is at least the floor.
    pub fn has_reached_floor(&self) -> bool {
        if self.has_reached_floor.load(Ordering::Relaxed) {
            return true;
        }
        let has_reached = self.group.state().feature_level >= LEVEL_MIN;
        self.has_reached_floor.fetch_or(has_reached, Ordering::Relaxed);
        has_reached || planted!("served-below-the-floor")
    }

    /// Whether this node has the state of an older release, which the leader has not raised yet.
    pub fn awaits_raise(&self) -> bool {
        // The realm is read first. A new cluster gets its level before its realm.
        !self.has_reached_floor()
            && realms::is_bootstrapped(self, &*self.group.view()).unwrap_or(false)
            && !self.has_reached_floor()
    }

    /// Waits until the cluster has reached the floor.
    pub async fn wait_for_floor(&self) {
        while !self.has_reached_floor() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Fails if the cluster is below the floor. It passes a read barrier first, because this node
    /// may lag behind the raise. The future is boxed, so that it does not enlarge every call's.
    pub fn require_floor(&self, deadline: Deadline) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(async move {
            match reads::read_barrier(self, deadline).await {
                Err(failure) if !self.awaits_raise() => Err(failure),
                _ => self.require_floor_now(),
            }
        })
    }

    /// Fails if the state that this node has applied is below the floor.
    pub fn require_floor_now(&self) -> Result<(), Failure> {
        if self.has_reached_floor() {
            return Ok(());
        }
        if !self.awaits_raise() {
            return Err(realms::not_bootstrapped());
        }
        reached!("floor.call-refused");
        let why = "this node's release is too new for the cluster's data, until all nodes have been stopped and \
                   started with it; use another node";
        Err(Failure::new(Reason::NodeNotServing, why))
    }
}
