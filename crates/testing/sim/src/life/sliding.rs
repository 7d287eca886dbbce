//! A session that slides beside retention, and beside wrong clocks.
//!
//! The judge *sliding* wants its person to count as active, and its times to be true again after a
//! correction. With a last use in the future, no library would slide it before it expires.

use std::time::Duration;

use holdfast_client::v1;
use holdfast_markers::sizes::INACTIVE_MS_MIN;
use tokio::time::{Instant, sleep};

use super::calls::{WITNESS, call, change};
use super::{Judged, PAUSE, World};
use crate::judges::Violation;
use crate::privacy::{REALM, name};
use crate::workload::convert::duration;
use crate::workload::sessions::COLLECTION;
use crate::workload::sessions::devices::millis;

const JUDGE: &str = "sliding";
/// The idle timeout of the session. It is shorter than any leap.
const IDLE_MS: u64 = 300_000;
/// How far a corrected time may be off.
const ERROR_MS: u64 = 10_000;

fn violation<T>(what: &str) -> Judged<T> {
    Err(Violation::new(JUDGE, what.into()))
}

impl World<'_> {
    /// Creates an account with a session, whose key is the account's id.
    pub(super) async fn begin_sliding(&self) -> Judged<String> {
        let id = format!("slider-{}", self.request_id());
        self.create_with_password(&id).await?;
        let record = call!(self, get_login_record, GetLoginRecordRequest { name: name(&id) });
        change!(
            self,
            put_item,
            PutItemRequest {
                name: format!("{}/collections/{COLLECTION}/items/{id}", name(&id)),
                value: Some(v1::put_item_request::Value::Json("1".into())),
                ttl: Some(duration(IDLE_MS)),
                session_stamp: record.clone().unwrap_or_default().session_stamp
            }
        );
        self.check_and_slide(&id).await.map(|_| id)
    }

    async fn check_and_slide(&self, key: &str) -> Judged<v1::LookupItemResponse> {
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

    /// Judges a session that began and slid while the clocks were wrong.
    pub(super) async fn judge_slid_in_wrong_time(&self, key: &str) -> Judged {
        let found = self.check_and_slide(key).await?;
        let (item, latest) = (
            found.item.unwrap_or_default(),
            millis(found.check_time) + ERROR_MS,
        );
        let start = millis(item.session.unwrap_or_default().start_time);
        if start.max(millis(item.update_time)) > latest || millis(item.expire_time) > latest + IDLE_MS {
            return violation("a session keeps a time from the wrong clocks");
        }
        Ok(())
    }

    /// The chapter in which nothing but timeouts and evictions ends a session.
    pub(super) async fn slide_in_peace(&self) -> Judged {
        let id = format!("devices-{}", self.request_id());
        self.create_with_password(&id).await?;
        let mut service = self.service(self.below(usize::MAX) as u64);
        let devices = Box::pin(service.use_devices_in_peace(&id));
        futures::join!(devices, Box::pin(self.slide_beside_retention())).1?;
        self.read_sessions().await
    }

    async fn slide_beside_retention(&self) -> Judged {
        let (id, began) = (self.begin_sliding().await?, Instant::now());
        while began.elapsed() < Duration::from_millis(INACTIVE_MS_MIN + 2_000) {
            sleep(PAUSE).await;
            self.check_and_slide(&id).await?;
        }
        let retention = v1::Retention {
            inactive_accounts: Some(duration(INACTIVE_MS_MIN)),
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
        let is_unused = |id: &str| effects.iter().any(|effect| effect.name == name(id));
        match (is_unused(&id), is_unused(WITNESS)) {
            (true, _) => violation("retention would delete a person whose session is in use"),
            (_, false) => violation("retention would keep an account that nobody has used"),
            _ => Ok(()),
        }
    }
}
