//! The chapter in which the clocks of all nodes are wrong together.
//!
//! The judge *true time* goes by the simulator's clock: nothing is destroyed early, nothing
//! outlives its `ttl`, and a retry has one effect. Clients have the true time, too.

use std::time::Duration;

use holdfast_client::v1;
use tokio::time::{Instant, sleep, sleep_until};

use super::calls::{WITNESS, call, change, item};
use super::people::Wish;
use super::{Judged, PAUSE, World, eventually};
use crate::judges::Violation;
use crate::judges::person::FIRST;
use crate::workload::convert::duration;

const JUDGE: &str = "true time";
/// Longer than the chapter, and shorter than any leap.
const LONG_MS: u64 = 300_000;
/// How long the session from the wrong time lasts after the correction.
const REST_MS: u64 = 12_000;
/// For how long an item may still be read after its end.
const LATE: Duration = Duration::from_millis(1_500);
/// No node can know how long it was off while its clock is behind. The cluster makes up for that
/// time at the correction, so a lifetime may end this much early.
const EARLY: Duration = Duration::from_secs(5);
/// People work only during a leap that is certainly ignored. Otherwise their purges come late.
const IGNORED_MS: u64 = 20_000;

impl World<'_> {
    pub(super) async fn wrong_clocks(&self, by_ms: i64, for_ms: u64, restarts: bool) -> Judged {
        let (counter, request_id) = (format!("count-{}", self.newest()), self.request_id());
        self.put_for("before", LONG_MS).await?;
        self.count_once(&counter, &request_id).await?;
        let who = self.sign_up("clocks-").await?;
        self.ask(who, FIRST, Wish::Delete).await?;

        let nodes = self.cluster.present();
        let set = |offset_ms| {
            nodes
                .iter()
                .for_each(|id| self.cluster.clock(*id).set_offset_ms(offset_ms))
        };
        for id in nodes.iter().filter(|_| restarts) {
            self.cluster.hold_down(*id);
            self.cluster.cut_power(*id);
        }
        set(by_ms);
        nodes
            .iter()
            .filter(|_| restarts)
            .for_each(|id| self.cluster.release(*id));
        self.count_fault("wrong clocks");

        let (began, ttl_ms) = (Instant::now(), for_ms + REST_MS);
        self.put_for("during", ttl_ms).await?;
        let (ttl, answered) = (Duration::from_millis(ttl_ms), Instant::now());
        let slider = match self.configuration.workload.sessions {
            true => Some(Box::pin(self.begin_sliding()).await?),
            false => None,
        };
        let watch = async {
            while began.elapsed() < Duration::from_millis(for_ms) {
                self.judge(who).await?;
                sleep(PAUSE * 4).await;
            }
            self.count_once(&counter, &request_id).await
        };
        match restarts || for_ms > IGNORED_MS {
            true => watch.await?,
            false => Box::pin(self.work_during(watch)).await?,
        }
        set(0);

        let is_back = async || self.has("before").await;
        eventually(JUDGE, "a session from before the leap is back", is_back).await?;
        if !self.has("during").await? && began.elapsed() + EARLY < ttl {
            return Err(Violation::new(
                JUDGE,
                "a session from the wrong time has ended early".into(),
            ));
        }
        if let Some(key) = slider {
            Box::pin(self.judge_slid_in_wrong_time(&key)).await?;
        }
        sleep_until(answered + ttl + LATE).await;
        if self.has("during").await? {
            return Err(Violation::new(
                JUDGE,
                "a session from the wrong time outlives its ttl".into(),
            ));
        }
        self.count_once(&counter, &request_id).await
    }

    async fn put_for(&self, key: &str, ttl_ms: u64) -> Judged {
        change!(
            self,
            put_item,
            PutItemRequest {
                name: item(WITNESS, key),
                value: Some(v1::put_item_request::Value::Json("1".into())),
                ttl: Some(duration(ttl_ms))
            }
        );
        Ok(())
    }

    async fn has(&self, key: &str) -> Judged<bool> {
        Ok(call!(
            self,
            get_item,
            GetItemRequest {
                name: item(WITNESS, key)
            }
        )
        .is_some())
    }

    /// Sends one increment again.
    async fn count_once(&self, key: &str, request_id: &str) -> Judged {
        let counted = call!(
            self,
            increment_item,
            IncrementItemRequest {
                name: item(WITNESS, key),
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
