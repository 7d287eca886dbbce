//! The judge *ready*: a node that calls itself ready can answer.
//!
//! It asks for the witness with a read that allows old data. That needs no quorum, so an election
//! or a partition is no excuse.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_client::{ClientError, v1};
use holdfast_types::NodeId;
use tokio::time::sleep;

use super::calls::WITNESS;
use super::{Judged, World};
use crate::judges::Violation;
use crate::privacy::name;

/// The pause between two rounds.
const ROUND: Duration = Duration::from_millis(500);
/// A node may fail this many rounds in a row, because a fault may hit the call itself.
const FAILURES_MAX: u32 = 3;

impl World<'_> {
    /// A paused node would not answer a probe either.
    pub(super) fn is_ready(&self, id: NodeId) -> bool {
        !self.cluster.is_paused(id) && self.cluster.node(id).is_some_and(|node| node.is_ready())
    }

    /// Returns only with a violation.
    pub(super) async fn watch_readiness(&self) -> Judged {
        let mut failures = BTreeMap::new();
        loop {
            sleep(ROUND).await;
            for id in self.cluster.present() {
                let before = failures.remove(&id).unwrap_or(0);
                if !self.is_ready(id) {
                    continue;
                }
                self.lived.borrow_mut().checked += 1;
                if let Err(error) = Box::pin(self.read_witness(id)).await {
                    if before == FAILURES_MAX {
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

    async fn read_witness(&self, id: NodeId) -> Result<(), ClientError> {
        let request = v1::GetAccountRequest {
            name: name(WITNESS),
            consistency: Some(v1::Consistency {
                mode: Some(v1::consistency::Mode::Stale(v1::StaleRead::default())),
                ..Default::default()
            }),
            ..Default::default()
        };
        self.client_of(id)
            .get_account(request, &self.options())
            .await
            .map(drop)
    }
}
