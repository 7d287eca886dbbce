//! Test steps in which a node falls behind. In an outage, the time in its log stands still, but it
//! must serve nothing that has expired. On a slow link, its log lags, but it must catch up. The
//! judge named "ready" checks both.

use std::num::NonZeroU64;
use std::time::Duration;

use futures::future::try_join_all;
use holdfast_client::v1;
use holdfast_types::NodeId;
use tokio::time::{Instant, sleep};
use tonic::bandwidth;

use super::calls::{PROBE_ACCOUNT, call, change, item_name};
use super::{JudgeResult, LongLifeContext, wait_until_or_report_violation};
use crate::judges::Violation;
use crate::one_run::RECOVERY_TIMEOUT;
use crate::trace;
use crate::workload::convert::duration;

const SESSION_KEY: &str = "session";
const SESSION_TTL_MS: u64 = 1_500;
/// How long the cluster has no quorum. The outage ends well after the test session has expired,
/// even though an item may still be read for a second after its expiry.
const OUTAGE_DURATION: Duration = Duration::from_secs(6);
/// The delay before a retry. It is short, so that a caller gets the node's first answer after the
/// outage.
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// The number of items that the replica misses, 3 MB in total.
const ITEMS_MISSED_BY_REPLICA: usize = 50;
const ITEM_BYTES: usize = 60_000;
/// How long the replica may take to join or reconnect before the transfer starts.
const REPLICA_CONNECT_TIME_MAX: Duration = Duration::from_secs(5);

impl LongLifeContext<'_> {
    pub(super) async fn run_quorum_outage(&self, leader_stays: bool) -> JudgeResult {
        change!(
            self,
            put_item,
            PutItemRequest {
                name: item_name(PROBE_ACCOUNT, SESSION_KEY),
                value: Some(v1::put_item_request::Value::Json("1".into())),
                ttl: Some(duration(SESSION_TTL_MS))
            }
        );
        let (nodes, stays) = (
            self.cluster.active_node_ids(),
            self.cluster.leader().filter(|_| leader_stays),
        );
        let down = || nodes.iter().copied().filter(|id| Some(*id) != stays);
        for id in down() {
            self.cluster.block_restart(id);
            self.cluster.cut_power(id);
        }
        sleep(OUTAGE_DURATION).await;
        down().for_each(|id| self.cluster.unblock_restart(id));
        self.count_fault("outage");
        try_join_all(nodes.iter().map(|id| self.check_session_expired(*id)))
            .await
            .map(drop)
    }

    /// Asks a node for the expired session until it answers.
    async fn check_session_expired(&self, id: NodeId) -> JudgeResult {
        let give_up = Instant::now() + RECOVERY_TIMEOUT;
        let wrong = loop {
            let request = v1::GetItemRequest {
                name: item_name(PROBE_ACCOUNT, SESSION_KEY),
                consistency: None,
            };
            match Box::pin(
                self.single_node_client(id)
                    .get_item(request, &self.call_options()),
            )
            .await
            {
                Ok(_) => break "serves a session that has expired".to_owned(),
                Err(error) if error.reason == "ITEM_NOT_FOUND" => return Ok(()),
                Err(error) if Instant::now() >= give_up => break format!("keeps answering: {error}"),
                Err(_) => sleep(RETRY_DELAY).await,
            }
        };
        Err(Violation::new(
            "ready",
            format!("after an outage, node {id} {wrong}"),
        ))
    }

    /// Makes a read replica catch up over a slow link. It may take at most twice the time that the
    /// link needs to transfer the missed bytes.
    pub(super) async fn catch_up_over_slow_link(&self, kbit_per_s: NonZeroU64, is_new: bool) -> JudgeResult {
        if is_new {
            self.write_large_items().await?;
        }
        let replica = self.cluster.add_replica(0);
        if !is_new {
            wait_until_or_report_violation("ready", "a new replica is ready", async || {
                Ok(self.is_ready(replica))
            })
            .await?;
            self.isolate_node(replica);
            self.write_large_items().await?;
            // Wait until the leader abandons its replication stream. It later sends the missed
            // entries in large requests.
            sleep(OUTAGE_DURATION).await;
            self.cluster.links().uncut_all();
        }
        let limit = |kbit_per_s| {
            for from in self.cluster.active_node_ids() {
                bandwidth::limit(
                    self.cluster.machine_id(from),
                    self.cluster.machine_id(replica),
                    kbit_per_s,
                );
            }
        };
        limit(Some(kbit_per_s));
        let of_bytes = Duration::from_millis((ITEMS_MISSED_BY_REPLICA * ITEM_BYTES * 8) as u64 / kbit_per_s);
        let (began, goal) = (Instant::now(), self.highest_applied_index());
        while self.applied_index(replica) < goal {
            if began.elapsed() > of_bytes * 2 + REPLICA_CONNECT_TIME_MAX {
                let (applied, took) = (self.applied_index(replica), began.elapsed());
                let message = format!(
                    "replica {replica} is at entry {applied} of {goal} after {took:?}; the bytes take {of_bytes:?}"
                );
                return Err(Violation::new("ready", message));
            }
            sleep(super::POLL_INTERVAL).await;
        }
        trace::event(
            "caught_up",
            &format!("after={:?} bytes_take={of_bytes:?}", began.elapsed()),
        );
        limit(None);
        self.count_fault("slow-link");
        // Delete the large items, because later snapshots and backups of them would make the run
        // slow.
        for key in 0..ITEMS_MISSED_BY_REPLICA {
            call!(
                self,
                delete_item,
                DeleteItemRequest {
                    name: item_name(PROBE_ACCOUNT, &key.to_string()),
                    request_id: self.request_id()
                }
            );
        }
        Ok(())
    }

    async fn write_large_items(&self) -> JudgeResult {
        for key in 0..ITEMS_MISSED_BY_REPLICA {
            // Values are encrypted, so even zeros cannot be compressed.
            let value = v1::put_item_request::Value::Data(vec![0; ITEM_BYTES].into());
            change!(
                self,
                put_item,
                PutItemRequest {
                    name: item_name(PROBE_ACCOUNT, &key.to_string()),
                    value: Some(value)
                }
            );
        }
        Ok(())
    }

    /// Cuts the links between a node and all others.
    pub(super) fn isolate_node(&self, id: NodeId) {
        for other in self
            .cluster
            .active_node_ids()
            .into_iter()
            .filter(|other| *other != id)
        {
            let (here, there) = (self.cluster.machine_id(id), self.cluster.machine_id(other));
            self.cluster.links().cut(here, there);
            self.cluster.links().cut(there, here);
        }
    }
}
