//! Clients that keep one session per device, in a collection with an idle timeout, an absolute
//! timeout and a small session limit. They extend (slide), rotate, list and end the sessions. They
//! also send slides late and twice.

use std::time::Duration;

use holdfast_client::{ClientError, Outcome, v1};

use super::{SESSION_ENDED_REASONS, SessionClient};
use crate::history::{DeviceFact, EndScope, SessionEvent, SessionFact, SessionOrStamp};
use crate::judges::sessions::devices::{ABSOLUTE_TIMEOUT_MS, IDLE_TIMEOUT_MS, SESSIONS_MAX};
use crate::trace;
use crate::workload::convert::duration;

/// The name of the collection for the sessions of devices.
pub(crate) const DEVICE_COLLECTION: &str = "devices";
/// Separates the device's name from the rest of the key, in the keys of rotated sessions.
const ROTATED_KEY_SEPARATOR: char = '.';
/// The pause between two checks of a session in steady use.
const SESSION_CHECK_PAUSE_MS: u64 = 300;

/// The rules of [`DEVICE_COLLECTION`].
pub(crate) fn collection_rules() -> v1::Collection {
    v1::Collection {
        sessions: Some(true),
        default_ttl: Some(duration(IDLE_TIMEOUT_MS)),
        ttl_max: Some(duration(ABSOLUTE_TIMEOUT_MS)),
        items_max: SESSIONS_MAX as u64,
        evict_oldest: Some(true),
        ..Default::default()
    }
}

/// Converts a timestamp in an answer to milliseconds since the Unix epoch.
pub(crate) fn millis(time: Option<prost_types::Timestamp>) -> u64 {
    let time = time.unwrap_or_default();
    time.seconds.cast_unsigned() * 1_000 + u64::from(time.nanos.cast_unsigned() / 1_000_000)
}

/// The device that a session belongs to, given the session's key or resource name.
pub(super) fn device_of_session(name: &str) -> &str {
    let key = name.rsplit('/').next().unwrap_or(name);
    key.split(ROTATED_KEY_SEPARATOR).next().unwrap_or(key)
}

/// The time at which a call returned, or `u64::MAX` if its outcome is unknown. `None` if the call
/// had no effect.
fn return_time<T>(answer: &Result<T, ClientError>) -> Option<u64> {
    match answer {
        Ok(_) => Some(trace::now()),
        Err(error) => (error.outcome != Outcome::NotApplied).then_some(u64::MAX),
    }
}

impl SessionClient {
    /// Takes one random action with the device sessions of an account.
    pub(super) async fn take_random_device_action(&mut self, id: &str) -> Option<()> {
        let keys = self.known.lock().get(id).map(|known| known.devices.clone());
        let choice = self.dice.below(20);
        // Choose among the newest `SESSIONS_MAX + 1` sessions, so that evicted sessions are checked
        // too.
        let recent = keys
            .as_deref()
            .map(|keys| &keys[keys.len().saturating_sub(SESSIONS_MAX + 1)..]);
        let Some(key) = recent
            .and_then(|keys| self.dice.pick(keys))
            .filter(|_| choice >= 3)
            .cloned()
        else {
            return Box::pin(self.log_in_on_new_device(id)).await.map(drop);
        };
        match choice {
            ..=11 => Box::pin(self.check_and_slide_session(id, DEVICE_COLLECTION, &key))
                .await
                .map(drop),
            12 | 13 => Box::pin(self.send_delayed_extension(id)).await,
            14..=16 => Box::pin(self.rotate_device_session(id, &key)).await.map(drop),
            17 | 18 => Box::pin(self.end_device_session(id, &key)).await,
            _ => Box::pin(self.list_device_sessions(id)).await,
        }
    }

    /// Creates one session more than the limit allows, and then uses each session in turn until it
    /// ends. This needs an account that no other client changes, because such changes end sessions
    /// early.
    pub(crate) async fn use_sessions_until_expiry(&mut self, id: &str) {
        let mut keys: Vec<String> = Vec::new();
        for count in 0..=SESSIONS_MAX {
            // The oldest session is in use, so the last login must evict another one.
            if let Some(first) = keys.first().cloned().filter(|_| count == SESSIONS_MAX) {
                tokio::time::sleep(Duration::from_millis(SESSION_CHECK_PAUSE_MS)).await;
                if let Some((_, slide)) = self.read_session(id, DEVICE_COLLECTION, &first).await {
                    self.extend_session_expiry(id, slide).await;
                }
            }
            keys.extend(Box::pin(self.log_in_on_new_device(id)).await);
        }
        for key in &keys {
            self.read_session(id, DEVICE_COLLECTION, key).await;
        }
        for _ in 0..SESSIONS_MAX {
            let Some(key) = Box::pin(self.log_in_on_new_device(id)).await else {
                continue;
            };
            for _ in 0..=ABSOLUTE_TIMEOUT_MS / SESSION_CHECK_PAUSE_MS {
                tokio::time::sleep(Duration::from_millis(SESSION_CHECK_PAUSE_MS)).await;
                let Some((_, slide)) = self.read_session(id, DEVICE_COLLECTION, &key).await else {
                    break;
                };
                self.extend_session_expiry(id, slide).await;
            }
        }
    }

    /// Creates a session for a new device. Returns the session's key.
    async fn log_in_on_new_device(&mut self, id: &str) -> Option<String> {
        let (stamp, key) = (self.read_session_stamp(id).await?, self.request_id());
        // Write the session item directly. `CompleteLogin` would record a login that the checks of
        // the login workload do not expect.
        let write = v1::ItemWrite {
            collection: DEVICE_COLLECTION.into(),
            is_login: true,
            ..super::session_write(&key, &stamp)
        };
        let invoked = trace::now();
        let answer = self.transact(id, vec![write]).await;
        let time = (invoked, return_time(&answer)?);
        let found = match answer {
            Ok(()) => self
                .lookup_item(DEVICE_COLLECTION, &key)
                .await
                .ok()
                .and_then(|found| found.item),
            Err(_) => None,
        };
        let start = found
            .and_then(|item| item.session)
            .map(|session| millis(session.start_time));
        self.record_device_fact(id, &key, time, DeviceFact::Began(start));
        let until = start? + IDLE_TIMEOUT_MS;
        self.record_requested_expiry(id, &key, time, until);
        self.record_device_session(id, time, key.clone(), SessionOrStamp::Stamp(stamp));
        Some(key)
    }

    async fn lookup_item(&self, collection: &str, key: &str) -> Result<v1::LookupItemResponse, ClientError> {
        let request = v1::LookupItemRequest {
            parent: self.realm.into(),
            collection: collection.into(),
            key: key.into(),
            ..Default::default()
        };
        self.client.lookup_item(request, &self.options).await
    }

    /// Looks up a session, and records the result. Returns the session, and a request that extends
    /// its expiry.
    async fn read_session(
        &self,
        id: &str,
        collection: &str,
        key: &str,
    ) -> Option<(v1::Session, v1::SlideSessionRequest)> {
        let (invoked, ticket) = (trace::now(), SessionOrStamp::Session(key.into()));
        let answer = self.lookup_item(collection, key).await;
        let (time, is_device) = ((invoked, trace::now()), collection == DEVICE_COLLECTION);
        self.record_session_or_stamp_use(
            id,
            invoked,
            &ticket,
            &answer,
            if is_device { &[] } else { &SESSION_ENDED_REASONS },
        );
        if is_device
            && answer
                .as_ref()
                .is_err_and(|error| error.reason == "ITEM_NOT_FOUND")
        {
            self.record_device_fact(id, key, time, DeviceFact::Missed(ticket));
        }
        let found = answer.ok()?;
        let item = found.item?;
        let session = item.session?;
        if is_device {
            let fact = DeviceFact::Found {
                id: session.id.clone(),
                start_ms: millis(session.start_time),
                expire_ms: millis(item.expire_time),
                check_ms: millis(found.check_time),
            };
            self.record_device_fact(id, key, time, fact);
        }
        let slide = v1::SlideSessionRequest {
            name: item.name,
            etag: item.etag,
            check_time: found.check_time,
            request_id: String::new(),
        };
        Some((session, slide))
    }

    /// Looks up a session, and extends (slides) its expiry now or later.
    pub(super) async fn check_and_slide_session(
        &mut self,
        id: &str,
        collection: &str,
        key: &str,
    ) -> Option<()> {
        let (_, slide) = self.read_session(id, collection, key).await?;
        self.known
            .lock()
            .entry(id.into())
            .or_default()
            .slides
            .push(slide.clone());
        self.dice.percent_chance(80).then_some(())?;
        self.extend_session_expiry(id, slide).await
    }

    async fn send_delayed_extension(&mut self, id: &str) -> Option<()> {
        let slides = self.known.lock().get(id)?.slides.clone();
        let slide = self.dice.pick(&slides[slides.len().saturating_sub(8)..])?.clone();
        self.extend_session_expiry(id, slide).await
    }

    async fn extend_session_expiry(&mut self, id: &str, mut request: v1::SlideSessionRequest) -> Option<()> {
        request.request_id = self.request_id();
        let (name, until) = (request.name.clone(), millis(request.check_time) + IDLE_TIMEOUT_MS);
        let invoked = trace::now();
        let answer = self.client.slide_session(request, &self.options).await;
        let ticket = SessionOrStamp::Session(name.rsplit('/').next()?.into());
        self.record_session_or_stamp_use(id, invoked, &ticket, &answer, &[]);
        name.contains(DEVICE_COLLECTION).then_some(())?;
        // The server does not deduplicate slides (session extensions). So a duplicate may take
        // effect later, even if this call was refused.
        self.record_device_fact(id, &name, (invoked, u64::MAX), DeviceFact::Asked(until));
        let promised = DeviceFact::Promised(millis(answer.ok()?.expire_time));
        self.record_device_fact(id, &name, (invoked, trace::now()), promised);
        Some(())
    }

    /// Rotates a device's session. Returns the new key.
    async fn rotate_device_session(&mut self, id: &str, old: &str) -> Option<String> {
        let key = format!(
            "{}{ROTATED_KEY_SEPARATOR}{}",
            device_of_session(old),
            self.request_id()
        );
        let request = v1::RotateSessionRequest {
            name: format!(
                "{}/collections/{DEVICE_COLLECTION}/items/{old}",
                self.account_name("-")
            ),
            new_key: key.clone(),
            first_key: device_of_session(old).into(),
            request_id: self.request_id(),
            ..Default::default()
        };
        let (invoked, old) = (trace::now(), SessionOrStamp::Session(old.into()));
        let answer = self.client.rotate_session(request, &self.options).await;
        self.record_session_or_stamp_use(id, invoked, &old, &answer, &[]);
        self.record_session_ending_call(id, invoked, "rotation", EndScope::Only(old.clone()), &answer);
        let time = (invoked, trace::now());
        // A session is too short for a reuse, unless the clocks are set back.
        if answer
            .as_ref()
            .is_err_and(|error| error.reason == "SESSION_TOKEN_REUSED")
        {
            self.record_device_fact(id, &key, time, DeviceFact::Ended);
        }
        self.record_device_fact(id, &key, (invoked, return_time(&answer)?), DeviceFact::Rotated);
        self.record_requested_expiry(id, &key, time, millis(answer.ok()?.expire_time));
        self.record_device_session(id, time, key.clone(), old);
        Some(key)
    }

    /// Ends a session by its ID while its device concurrently replaces the session's key.
    async fn end_device_session(&mut self, id: &str, key: &str) -> Option<()> {
        let (session, _) = self.read_session(id, DEVICE_COLLECTION, key).await?;
        let request = v1::EndSessionRequest {
            parent: format!("{}/collections/{DEVICE_COLLECTION}", self.account_name(id)),
            session_id: session.id,
            request_id: self.request_id(),
            context: None,
        };
        let (client, options, invoked) = (self.client.clone(), self.options.clone(), trace::now());
        let end = async { return_time(&client.end_session(request, &options).await) };
        let (ended, rotated) = futures::join!(Box::pin(end), Box::pin(self.rotate_device_session(id, key)));
        self.record_device_fact(id, key, (invoked, ended?), DeviceFact::Ended);
        self.read_session(id, DEVICE_COLLECTION, &rotated?)
            .await
            .map(drop)
    }

    async fn list_device_sessions(&self, id: &str) -> Option<()> {
        let request = v1::ListItemsRequest {
            parent: format!("{}/collections/{DEVICE_COLLECTION}", self.account_name(id)),
            ..Default::default()
        };
        let invoked = trace::now();
        let count = self
            .client
            .list_items(request, &self.options)
            .await
            .ok()?
            .items
            .len();
        self.record_device_fact(id, "", (invoked, trace::now()), DeviceFact::Listed(count));
        Some(())
    }

    fn record_device_session(
        &self,
        id: &str,
        (invoked, returned): (u64, u64),
        key: String,
        from: SessionOrStamp,
    ) {
        let session = SessionOrStamp::Session(key.clone());
        self.recorder.record_session(SessionEvent {
            invoked,
            returned,
            account: id.into(),
            fact: SessionFact::Created { session, from },
        });
        self.known.lock().entry(id.into()).or_default().devices.push(key);
    }

    fn record_requested_expiry(&self, id: &str, key: &str, time: (u64, u64), until: u64) {
        self.record_device_fact(id, key, time, DeviceFact::Asked(until));
        self.record_device_fact(id, key, time, DeviceFact::Promised(until));
    }

    fn record_device_fact(&self, id: &str, key: &str, (invoked, returned): (u64, u64), fact: DeviceFact) {
        let device = device_of_session(key).to_owned();
        self.recorder.record_session(SessionEvent {
            invoked,
            returned,
            account: id.into(),
            fact: SessionFact::Device { device, fact },
        });
    }
}
