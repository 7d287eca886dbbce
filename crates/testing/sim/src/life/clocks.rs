//! The test step in which the clocks of all nodes are wrong by the same offset.
//!
//! The judge named "true time" checks against the simulator's clock: nothing is destroyed early,
//! nothing outlives its `ttl`, and a retry has one effect. Clients have the true time, too.

use std::time::Duration;

use holdfast_client::v1;
use tokio::time::{Instant, sleep, sleep_until};

use super::calls::{PROBE_ACCOUNT, call, change, item_name};
use super::people::RequestKind;
use super::{JudgeResult, LongLifeContext, POLL_INTERVAL, wait_until_or_report_violation};
use crate::judges::Violation;
use crate::judges::person::FIRST_ACCOUNT;
use crate::workload::convert::duration;

const JUDGE: &str = "true time";
/// An item lifetime that is longer than the test step with wrong clocks, but shorter than any clock
/// jump.
const LONG_TTL_MS: u64 = 300_000;
/// How much lifetime a session that was created under wrong clocks has left when the clocks are
/// corrected.
const TTL_LEFT_AFTER_CLOCK_CORRECTION_MS: u64 = 12_000;
/// For how long an item may still be read after its expiry.
const LATE_EXPIRY_TOLERANCE: Duration = Duration::from_millis(1_500);
/// The tolerance for an item that expires too early. While its clock is behind, a node cannot
/// measure how long it was powered off. The cluster adds that downtime when the clocks are
/// corrected, which makes items expire sooner.
const EARLY_EXPIRY_TOLERANCE: Duration = Duration::from_secs(5);
/// How long the cluster is certain to ignore a clock jump. Clients run only if the clocks stay
/// wrong for at most this long, because a longer jump would delay the purges that they expect.
const CLOCK_JUMP_SURELY_IGNORED_FOR_MS: u64 = 20_000;

impl LongLifeContext<'_> {
    pub(super) async fn skew_all_clocks(&self, by_ms: i64, for_ms: u64, restarts: bool) -> JudgeResult {
        let (counter, request_id) = (
            format!("count-{}", self.highest_applied_index()),
            self.request_id(),
        );
        self.put_item_with_ttl("before", LONG_TTL_MS).await?;
        self.check_increment_applied_once(&counter, &request_id).await?;
        let who = self.sign_up("clocks-").await?;
        self.send_request(who, FIRST_ACCOUNT, RequestKind::Delete).await?;

        let nodes = self.cluster.active_node_ids();
        let set = |offset_ms| {
            nodes
                .iter()
                .for_each(|id| self.cluster.clock(*id).set_offset_ms(offset_ms))
        };
        for id in nodes.iter().filter(|_| restarts) {
            self.cluster.block_restart(*id);
            self.cluster.cut_power(*id);
        }
        set(by_ms);
        nodes
            .iter()
            .filter(|_| restarts)
            .for_each(|id| self.cluster.unblock_restart(*id));
        self.count_fault("wrong clocks");

        let (began, ttl_ms) = (Instant::now(), for_ms + TTL_LEFT_AFTER_CLOCK_CORRECTION_MS);
        self.put_item_with_ttl("during", ttl_ms).await?;
        let (ttl, answered) = (Duration::from_millis(ttl_ms), Instant::now());
        let slider = match self.configuration.workload.sessions {
            true => Some(Box::pin(self.create_sliding_session()).await?),
            false => None,
        };
        let watch = async {
            while began.elapsed() < Duration::from_millis(for_ms) {
                self.check_person_against_model(who).await?;
                sleep(POLL_INTERVAL * 4).await;
            }
            self.check_increment_applied_once(&counter, &request_id).await
        };
        match restarts || for_ms > CLOCK_JUMP_SURELY_IGNORED_FOR_MS {
            true => watch.await?,
            false => Box::pin(self.run_clients_during(watch)).await?,
        }
        set(0);

        let is_back = async || self.has_item("before").await;
        wait_until_or_report_violation(JUDGE, "a session from before the clock jump is back", is_back)
            .await?;
        if !self.has_item("during").await? && began.elapsed() + EARLY_EXPIRY_TOLERANCE < ttl {
            return Err(Violation::new(
                JUDGE,
                "a session from the wrong time has ended early".into(),
            ));
        }
        if let Some(key) = slider {
            Box::pin(self.check_session_after_clock_skew(&key)).await?;
        }
        sleep_until(answered + ttl + LATE_EXPIRY_TOLERANCE).await;
        if self.has_item("during").await? {
            return Err(Violation::new(
                JUDGE,
                "a session from the wrong time outlives its ttl".into(),
            ));
        }
        self.check_increment_applied_once(&counter, &request_id).await
    }

    async fn put_item_with_ttl(&self, key: &str, ttl_ms: u64) -> JudgeResult {
        change!(
            self,
            put_item,
            PutItemRequest {
                name: item_name(PROBE_ACCOUNT, key),
                value: Some(v1::put_item_request::Value::Json("1".into())),
                ttl: Some(duration(ttl_ms))
            }
        );
        Ok(())
    }

    async fn has_item(&self, key: &str) -> JudgeResult<bool> {
        Ok(call!(
            self,
            get_item,
            GetItemRequest {
                name: item_name(PROBE_ACCOUNT, key)
            }
        )
        .is_some())
    }

    /// Sends an increment with a fixed request id, and checks that the counter is still 1.
    async fn check_increment_applied_once(&self, key: &str, request_id: &str) -> JudgeResult {
        let counted = call!(
            self,
            increment_item,
            IncrementItemRequest {
                name: item_name(PROBE_ACCOUNT, key),
                delta: 1,
                request_id: request_id.to_owned()
            }
        );
        match counted.map(|counted| counted.value) {
            Some(1) => Ok(()),
            other => Err(Violation::new(
                JUDGE,
                format!("the retry of an increment gives {other:?}"),
            )),
        }
    }
}
