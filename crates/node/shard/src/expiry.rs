//! Hides expired items from reads while the log clock is stalled, as it is without a quorum.
//!
//! A stale read also uses this node's clock. A linearizable read must not, because another node
//! could return the same item afterwards. If its response has an item that is overdue by the local
//! clock, it waits for the log clock and reads again. Other reads do not wait.

use std::time::Duration;

use holdfast_markers::{planted, reached};
use holdfast_node_base::clock::EXPIRY_GRACE_MS_MAX;
use holdfast_node_base::failure::Failure;
use holdfast_types::Millis;

use crate::rows::FreshRows;

/// How long a read waits for the log clock (the cluster's replicated time) to reach an item's
/// expiry. The read then retries, because this node's own clock may be wrong.
const LOG_CLOCK_WAIT_TIMEOUT: Duration = Duration::from_millis(500);

impl FreshRows<'_> {
    /// The time against which the expiry of items is checked. A response must also pass
    /// [`Self::may_serve_expiring_items`].
    pub fn expiry_clock(&self) -> Result<Millis, Failure> {
        let log_clock = self.log_clock()?;
        Ok(if self.is_stale {
            log_clock.max(self.expiry_cutoff())
        } else {
            log_clock
        })
    }

    /// The latest expiry time for which a read must wait until the log clock (the cluster's
    /// replicated time) has reached it. `None` for a stale read, which never waits.
    pub fn expiry_wait_threshold(&self) -> Option<Millis> {
        (!self.is_stale).then(|| self.expiry_cutoff())
    }

    /// Whether a response may be sent whose first item to expire does so at `end`. On `false`, the
    /// call has waited for the log clock, and the caller must read again, because the item may have
    /// been renewed.
    pub async fn may_serve_expiring_items(&self, end: Option<Millis>) -> Result<bool, Failure> {
        let Some(end) = end.filter(|end| Some(*end) <= self.expiry_wait_threshold()) else {
            return Ok(true);
        };
        reached!("reads.log-clock-waited-for");
        self.reserve_response_memory(0)?;
        let give_up = self.deadline.at_most(LOG_CLOCK_WAIT_TIMEOUT).at();
        if self.shard.group.wait_log_clock(end, give_up).await.is_err() && self.deadline.has_passed() {
            return Err(Failure::no_leader("no leader confirmed in time what has expired"));
        }
        Ok(false)
    }

    /// Items that expire at or before this time must no longer be served.
    fn expiry_cutoff(&self) -> Millis {
        if planted!("expiry-by-stale-clock") {
            return Millis(0);
        }
        self.now().minus(EXPIRY_GRACE_MS_MAX)
    }

    /// This node's estimate of the cluster's time. The log clock is a little behind it.
    pub fn now(&self) -> Millis {
        let (node, steady) = (&self.shard.node, self.shard.time());
        match steady.is_witnessed {
            true => steady.time,
            false => node.clock_guard.estimate(node.clock.now()),
        }
    }
}
