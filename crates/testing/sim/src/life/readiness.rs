//! The judge named "ready": a node that reports itself as ready must be able to answer.
//!
//! It reads the probe account with a stale read. That needs no quorum, so an election or a
//! partition is no excuse.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_client::{ClientError, v1};
use holdfast_types::NodeId;
use tokio::time::sleep;

use super::calls::PROBE_ACCOUNT;
use super::{JudgeResult, LongLifeContext};
use crate::judges::Violation;
use crate::privacy::account_name;

/// The pause between two checks of all nodes.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The number of consecutive failed readiness checks that is tolerated for a node, because a fault
/// may hit the checking call itself.
const FAILED_CHECKS_MAX: u32 = 3;

impl LongLifeContext<'_> {
    /// Whether a node reports that it is ready. A paused node does not count, because it would not
    /// answer a readiness probe.
    pub(super) fn is_ready(&self, id: NodeId) -> bool {
        !self.cluster.is_paused(id) && self.cluster.node(id).is_some_and(|node| node.is_ready())
    }

    /// Checks all ready nodes in a loop. Returns only when it finds a violation.
    pub(super) async fn watch_readiness(&self) -> JudgeResult {
        let mut failures = BTreeMap::new();
        loop {
            sleep(CHECK_INTERVAL).await;
            for id in self.cluster.active_node_ids() {
                let before = failures.remove(&id).unwrap_or(0);
                if !self.is_ready(id) {
                    continue;
                }
                self.results.borrow_mut().checked += 1;
                if let Err(error) = Box::pin(self.read_probe_account(id)).await {
                    if before == FAILED_CHECKS_MAX {
                        return Err(Violation::new(
                            "ready",
                            format!("node {id} is ready, but keeps answering: {error}"),
                        ));
                    }
                    failures.insert(id, before + 1);
                }
            }
        }
    }

    async fn read_probe_account(&self, id: NodeId) -> Result<(), ClientError> {
        let request = v1::GetAccountRequest {
            name: account_name(PROBE_ACCOUNT),
            consistency: Some(v1::Consistency {
                mode: Some(v1::consistency::Mode::Stale(v1::StaleRead::default())),
                ..Default::default()
            }),
            ..Default::default()
        };
        self.single_node_client(id)
            .get_account(request, &self.call_options())
            .await
            .map(drop)
    }
}
