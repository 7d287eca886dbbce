//! Tests a session that is extended by use (slides) while the retention rules look for inactive
//! accounts, or while the clocks are wrong.
//!
//! The judge named "sliding" demands that the session's account counts as active, and that the
//! session's times are right again once the clocks are corrected. With a last use in the future, no
//! client library would slide the session before it expires.

use std::time::Duration;

use holdfast_client::v1;
use holdfast_markers::sizes::RETENTION_INACTIVITY_MS_MIN;
use tokio::time::{Instant, sleep};

use super::calls::{PROBE_ACCOUNT, call, change};
use super::{JudgeResult, LongLifeContext, POLL_INTERVAL};
use crate::judges::Violation;
use crate::privacy::{REALM, account_name};
use crate::workload::convert::duration;
use crate::workload::sessions::COLLECTION;
use crate::workload::sessions::devices::millis;

const JUDGE: &str = "sliding";
/// The idle timeout of the session. It is shorter than any clock jump.
const IDLE_TIMEOUT_MS: u64 = 300_000;
/// The tolerated error of a session's timestamps after the clocks are corrected, in milliseconds.
const CLOCK_ERROR_MS_MAX: u64 = 10_000;

fn violation<T>(what: &str) -> JudgeResult<T> {
    Err(Violation::new(JUDGE, what.into()))
}

impl LongLifeContext<'_> {
    /// Creates an account with a session, whose key is the account's id.
    pub(super) async fn create_sliding_session(&self) -> JudgeResult<String> {
        let id = format!("slider-{}", self.request_id());
        self.create_with_password(&id).await?;
        let record = call!(
            self,
            get_login_record,
            GetLoginRecordRequest {
                name: account_name(&id)
            }
        );
        change!(
            self,
            put_item,
            PutItemRequest {
                name: format!("{}/collections/{COLLECTION}/items/{id}", account_name(&id)),
                value: Some(v1::put_item_request::Value::Json("1".into())),
                ttl: Some(duration(IDLE_TIMEOUT_MS)),
                session_stamp: record.clone().unwrap_or_default().session_stamp
            }
        );
        self.check_and_slide_session(&id).await.map(|_| id)
    }

    async fn check_and_slide_session(&self, key: &str) -> JudgeResult<v1::LookupItemResponse> {
        let found = call!(
            self,
            lookup_item,
            LookupItemRequest {
                parent: REALM.into(),
                collection: COLLECTION.into(),
                key: key.into()
            }
        );
        let Some((item, found)) = found.and_then(|found| Some((found.item.clone()?, found))) else {
            return violation("a session in use has ended");
        };
        call!(
            self,
            slide_session,
            SlideSessionRequest {
                name: item.name.clone(),
                etag: item.etag.clone(),
                check_time: found.check_time,
                request_id: self.request_id()
            }
        );
        Ok(found)
    }

    /// Checks the times of a session that was created and extended while the clocks were wrong.
    pub(super) async fn check_session_after_clock_skew(&self, key: &str) -> JudgeResult {
        let found = self.check_and_slide_session(key).await?;
        let (item, latest) = (
            found.item.unwrap_or_default(),
            millis(found.check_time) + CLOCK_ERROR_MS_MAX,
        );
        let start = millis(item.session.unwrap_or_default().start_time);
        if start.max(millis(item.update_time)) > latest || millis(item.expire_time) > latest + IDLE_TIMEOUT_MS
        {
            return violation("a session keeps a time from the wrong clocks");
        }
        Ok(())
    }

    /// Runs the test step about sliding session expiry, in which only timeouts and evictions end
    /// sessions.
    pub(super) async fn run_sliding_expiry_step(&self) -> JudgeResult {
        let id = format!("devices-{}", self.request_id());
        self.create_with_password(&id).await?;
        let mut service = self.session_client(self.random_below(usize::MAX) as u64);
        let devices = Box::pin(service.use_sessions_until_expiry(&id));
        futures::join!(devices, Box::pin(self.check_retention_keeps_active_account())).1?;
        self.reread_and_check_sessions().await
    }

    async fn check_retention_keeps_active_account(&self) -> JudgeResult {
        let (id, began) = (self.create_sliding_session().await?, Instant::now());
        while began.elapsed() < Duration::from_millis(RETENTION_INACTIVITY_MS_MIN + 2_000) {
            sleep(POLL_INTERVAL).await;
            self.check_and_slide_session(&id).await?;
        }
        let retention = v1::Retention {
            inactive_accounts: Some(duration(RETENTION_INACTIVITY_MS_MIN)),
            ..Default::default()
        };
        let unused = call!(
            self,
            list_retention_effects,
            ListRetentionEffectsRequest {
                parent: REALM.into(),
                retention: Some(retention.clone())
            }
        );
        let effects = unused.unwrap_or_default().effects;
        let is_unused = |id: &str| effects.iter().any(|effect| effect.name == account_name(id));
        match (is_unused(&id), is_unused(PROBE_ACCOUNT)) {
            (true, _) => violation("retention would delete a person whose session is in use"),
            (_, false) => violation("retention would keep an account that nobody has used"),
            _ => Ok(()),
        }
    }
}
