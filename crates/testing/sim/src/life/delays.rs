//! Chapters in which a node falls behind: its log clock in an outage, or its log on a slow link.
//! The judge *ready* demands that it serves nothing expired, and that it catches up.

use std::num::NonZeroU64;
use std::time::Duration;

use futures::future::try_join_all;
use holdfast_client::v1;
use holdfast_types::NodeId;
use tokio::time::{Instant, sleep};
use tonic::bandwidth;

use super::calls::{WITNESS, call, change, item};
use super::{Judged, World, eventually};
use crate::judges::Violation;
use crate::one_run::PATIENCE;
use crate::trace;
use crate::workload::convert::duration;

const SESSION: &str = "session";
const SESSION_MS: u64 = 1_500;
/// It ends long after the second for which an expired item may still be read.
const OUTAGE: Duration = Duration::from_secs(6);
/// Callers retry at once, so that one of them gets a node's first answer.
const RETRY: Duration = Duration::from_millis(10);

/// What the replica misses: 3 MB.
const MISSED_ITEMS: usize = 50;
const ITEM_BYTES: usize = 60_000;
/// How long it may take until the first byte is sent: to join, or to connect again.
const CONNECT: Duration = Duration::from_secs(5);

impl World<'_> {
    pub(super) async fn outage(&self, leader_stays: bool) -> Judged {
        change!(
            self,
            put_item,
            PutItemRequest {
                name: item(WITNESS, SESSION),
                value: Some(v1::put_item_request::Value::Json("1".into())),
                ttl: Some(duration(SESSION_MS))
            }
        );
        let (nodes, stays) = (
            self.cluster.present(),
            self.cluster.leader().filter(|_| leader_stays),
        );
        let down = || nodes.iter().copied().filter(|id| Some(*id) != stays);
        for id in down() {
            self.cluster.hold_down(id);
            self.cluster.cut_power(id);
        }
        sleep(OUTAGE).await;
        down().for_each(|id| self.cluster.release(id));
        self.count_fault("outage");
        try_join_all(nodes.iter().map(|id| self.miss_session(*id)))
            .await
            .map(drop)
    }

    /// Asks a node for the expired session until it answers.
    async fn miss_session(&self, id: NodeId) -> Judged {
        let give_up = Instant::now() + PATIENCE;
        let wrong = loop {
            let request = v1::GetItemRequest {
                name: item(WITNESS, SESSION),
                consistency: None,
            };
            match Box::pin(self.client_of(id).get_item(request, &self.options())).await {
                Ok(_) => break "serves a session that has expired".to_owned(),
                Err(error) if error.reason == "ITEM_NOT_FOUND" => return Ok(()),
                Err(error) if Instant::now() >= give_up => break format!("keeps answering: {error}"),
                Err(_) => sleep(RETRY).await,
            }
        };
        Err(Violation::new(
            "ready",
            format!("after an outage, node {id} {wrong}"),
        ))
    }

    /// The replica must catch up within twice the time of the bytes.
    pub(super) async fn slow_link(&self, kbit_per_s: NonZeroU64, is_new: bool) -> Judged {
        if is_new {
            self.write_much().await?;
        }
        let replica = self.cluster.add_replica(0);
        if !is_new {
            eventually("ready", "a new replica is ready", async || {
                Ok(self.is_ready(replica))
            })
            .await?;
            self.cut_off(replica);
            self.write_much().await?;
            // The leader gives its stream up, and later sends the entries in large requests.
            sleep(OUTAGE).await;
            self.cluster.links().mend_all();
        }
        let limit = |kbit_per_s| {
            for from in self.cluster.present() {
                bandwidth::limit(self.cluster.place(from), self.cluster.place(replica), kbit_per_s);
            }
        };
        limit(Some(kbit_per_s));
        let of_bytes = Duration::from_millis((MISSED_ITEMS * ITEM_BYTES * 8) as u64 / kbit_per_s);
        let (began, goal) = (Instant::now(), self.newest());
        while self.applied(replica) < goal {
            if began.elapsed() > of_bytes * 2 + CONNECT {
                let (applied, took) = (self.applied(replica), began.elapsed());
                let message = format!(
                    "replica {replica} is at entry {applied} of {goal} after {took:?}; the bytes take {of_bytes:?}"
                );
                return Err(Violation::new("ready", message));
            }
            sleep(super::PAUSE).await;
        }
        trace::event(
            "caught_up",
            &format!("after={:?} bytes_take={of_bytes:?}", began.elapsed()),
        );
        limit(None);
        self.count_fault("slow-link");
        // Later snapshots and backups would make the run slow.
        for key in 0..MISSED_ITEMS {
            call!(
                self,
                delete_item,
                DeleteItemRequest {
                    name: item(WITNESS, &key.to_string()),
                    request_id: self.request_id()
                }
            );
        }
        Ok(())
    }

    async fn write_much(&self) -> Judged {
        for key in 0..MISSED_ITEMS {
            // Values are sealed, so even these cannot be compressed.
            let value = v1::put_item_request::Value::Data(vec![0; ITEM_BYTES].into());
            change!(
                self,
                put_item,
                PutItemRequest {
                    name: item(WITNESS, &key.to_string()),
                    value: Some(value)
                }
            );
        }
        Ok(())
    }

    /// Cuts the links between a node and all others.
    pub(super) fn cut_off(&self, id: NodeId) {
        for other in self.cluster.present().into_iter().filter(|other| *other != id) {
            let (here, there) = (self.cluster.place(id), self.cluster.place(other));
            self.cluster.links().cut(here, there);
            self.cluster.links().cut(there, here);
        }
    }
}
