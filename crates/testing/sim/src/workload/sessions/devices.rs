//! The same service keeps the sessions of devices, in a collection with both timeouts and a small
//! limit. It slides, rotates, lists and ends them. It also sends slides late and twice.

use std::time::Duration;

use holdfast_client::{ClientError, Outcome, v1};

use super::{ABSENT, Service};
use crate::history::{DeviceFact, Ends, SessionEvent, SessionFact, Ticket};
use crate::judges::sessions::devices::{ABSOLUTE_MS, LIMIT};
use crate::trace;
use crate::workload::convert::duration;

/// The idle timeout of these sessions, in milliseconds.
const IDLE_MS: u64 = 2_500;

/// The collection.
pub(crate) const DEVICES: &str = "devices";
/// Follows the name of a device in the keys that its rotations make.
const ROTATED: char = '.';
/// The pause between two checks of a session in steady use.
const USE_PAUSE_MS: u64 = 300;

/// The rules of [`DEVICES`].
pub(crate) fn rules() -> v1::Collection {
    v1::Collection {
        sessions: Some(true),
        default_ttl: Some(duration(IDLE_MS)),
        ttl_max: Some(duration(ABSOLUTE_MS)),
        items_max: LIMIT as u64,
        evict_oldest: Some(true),
        ..Default::default()
    }
}

/// A time in an answer.
pub(crate) fn millis(time: Option<prost_types::Timestamp>) -> u64 {
    let time = time.unwrap_or_default();
    time.seconds.cast_unsigned() * 1_000 + u64::from(time.nanos.cast_unsigned() / 1_000_000)
}

/// The device of a key, or of the name that ends with it.
pub(super) fn device_of(name: &str) -> &str {
    let key = name.rsplit('/').next().unwrap_or(name);
    key.split(ROTATED).next().unwrap_or(key)
}

/// When a call has ended. `None`: it had no effect.
fn returned<T>(answer: &Result<T, ClientError>) -> Option<u64> {
    match answer {
        Ok(_) => Some(trace::now()),
        Err(error) => (error.outcome != Outcome::NotApplied).then_some(u64::MAX),
    }
}

impl Service {
    /// Does one thing with the devices of an account.
    pub(super) async fn use_device(&mut self, id: &str) -> Option<()> {
        let keys = self.known.lock().get(id).map(|known| known.devices.clone());
        let choice = self.dice.below(20);
        // One more than an account may have, so that evicted sessions are checked.
        let recent = keys
            .as_deref()
            .map(|keys| &keys[keys.len().saturating_sub(LIMIT + 1)..]);
        let Some(key) = recent
            .and_then(|keys| self.dice.pick(keys))
            .filter(|_| choice >= 3)
            .cloned()
        else {
            return Box::pin(self.add_device(id)).await.map(drop);
        };
        match choice {
            ..=11 => Box::pin(self.check_and_slide(id, DEVICES, &key)).await.map(drop),
            12 | 13 => Box::pin(self.slide_late(id)).await,
            14..=16 => Box::pin(self.rotate_device(id, &key)).await.map(drop),
            17 | 18 => Box::pin(self.end_device(id, &key)).await,
            _ => Box::pin(self.list_devices(id)).await,
        }
    }

    /// Logs in once too often. Then keeps one session after the other in use until it ends. On an
    /// account that others change, hardly any session lives that long.
    pub(crate) async fn use_devices_in_peace(&mut self, id: &str) {
        let mut keys = Vec::new();
        for _ in 0..=LIMIT {
            keys.extend(Box::pin(self.add_device(id)).await);
        }
        for key in &keys {
            self.check_in(id, DEVICES, key).await;
        }
        for _ in 0..LIMIT {
            let Some(key) = Box::pin(self.add_device(id)).await else {
                continue;
            };
            for _ in 0..=ABSOLUTE_MS / USE_PAUSE_MS {
                tokio::time::sleep(Duration::from_millis(USE_PAUSE_MS)).await;
                let Some((_, slide)) = self.check_in(id, DEVICES, &key).await else {
                    break;
                };
                self.slide(id, slide).await;
            }
        }
    }

    /// Returns the session's key.
    async fn add_device(&mut self, id: &str) -> Option<String> {
        let (stamp, key) = (self.read_stamp(id).await?, self.request_id());
        // The judge of logins would not expect a CompleteLogin.
        let write = v1::ItemWrite {
            collection: DEVICES.into(),
            is_login: true,
            ..super::put(&key, &stamp)
        };
        let invoked = trace::now();
        let answer = self.transact(id, vec![write]).await;
        let time = (invoked, returned(&answer)?);
        let found = match answer {
            Ok(()) => self.find(DEVICES, &key).await.ok().and_then(|found| found.item),
            Err(_) => None,
        };
        let start = found
            .and_then(|item| item.session)
            .map(|session| millis(session.start_time));
        self.note_device(id, &key, time, DeviceFact::Began(start));
        let until = start? + IDLE_MS;
        self.note_grant(id, &key, time, until);
        self.note_key(id, time, key.clone(), Ticket::Stamp(stamp));
        Some(key)
    }

    async fn find(&self, collection: &str, key: &str) -> Result<v1::LookupItemResponse, ClientError> {
        let request = v1::LookupItemRequest {
            parent: self.realm.into(),
            collection: collection.into(),
            key: key.into(),
            ..Default::default()
        };
        self.client.lookup_item(request, &self.options).await
    }

    /// Returns the session, and the slide that may follow.
    async fn check_in(
        &self,
        id: &str,
        collection: &str,
        key: &str,
    ) -> Option<(v1::Session, v1::SlideSessionRequest)> {
        let (invoked, ticket) = (trace::now(), Ticket::Session(key.into()));
        let answer = self.find(collection, key).await;
        let (time, is_device) = ((invoked, trace::now()), collection == DEVICES);
        self.note_use(
            id,
            invoked,
            &ticket,
            &answer,
            if is_device { &[] } else { &ABSENT },
        );
        if is_device
            && answer
                .as_ref()
                .is_err_and(|error| error.reason == "ITEM_NOT_FOUND")
        {
            self.note_device(id, key, time, DeviceFact::Missed(ticket));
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
            self.note_device(id, key, time, fact);
        }
        let slide = v1::SlideSessionRequest {
            name: item.name,
            etag: item.etag,
            check_time: found.check_time,
            request_id: String::new(),
        };
        Some((session, slide))
    }

    /// Checks a session, and slides it now or only later.
    pub(super) async fn check_and_slide(&mut self, id: &str, collection: &str, key: &str) -> Option<()> {
        let (_, slide) = self.check_in(id, collection, key).await?;
        self.known
            .lock()
            .entry(id.into())
            .or_default()
            .slides
            .push(slide.clone());
        self.dice.percent(80).then_some(())?;
        self.slide(id, slide).await
    }

    async fn slide_late(&mut self, id: &str) -> Option<()> {
        let slides = self.known.lock().get(id)?.slides.clone();
        let slide = self.dice.pick(&slides[slides.len().saturating_sub(8)..])?.clone();
        self.slide(id, slide).await
    }

    async fn slide(&mut self, id: &str, mut request: v1::SlideSessionRequest) -> Option<()> {
        request.request_id = self.request_id();
        let (name, until) = (request.name.clone(), millis(request.check_time) + IDLE_MS);
        let invoked = trace::now();
        let answer = self.client.slide_session(request, &self.options).await;
        let ticket = Ticket::Session(name.rsplit('/').next()?.into());
        self.note_use(id, invoked, &ticket, &answer, &[]);
        name.contains(DEVICES).then_some(())?;
        // A slide has no record. So a copy may take effect although another one was refused.
        self.note_device(id, &name, (invoked, u64::MAX), DeviceFact::Asked(until));
        let promised = DeviceFact::Promised(millis(answer.ok()?.expire_time));
        self.note_device(id, &name, (invoked, trace::now()), promised);
        Some(())
    }

    /// Returns the new key.
    async fn rotate_device(&mut self, id: &str, old: &str) -> Option<String> {
        let key = format!("{}{ROTATED}{}", device_of(old), self.request_id());
        let request = v1::RotateSessionRequest {
            name: format!("{}/collections/{DEVICES}/items/{old}", self.name("-")),
            new_key: key.clone(),
            value: None,
            request_id: self.request_id(),
        };
        let (invoked, old) = (trace::now(), Ticket::Session(old.into()));
        let answer = self.client.rotate_session(request, &self.options).await;
        self.note_use(id, invoked, &old, &answer, &[]);
        self.note_ending(id, invoked, "rotation", Ends::Only(old.clone()), &answer);
        let time = (invoked, trace::now());
        self.note_grant(id, &key, time, millis(answer.ok()?.expire_time));
        self.note_key(id, time, key.clone(), old);
        Some(key)
    }

    /// Ends a session by its ID while its device rotates it.
    async fn end_device(&mut self, id: &str, key: &str) -> Option<()> {
        let (session, _) = self.check_in(id, DEVICES, key).await?;
        let request = v1::EndSessionRequest {
            parent: format!("{}/collections/{DEVICES}", self.name(id)),
            session_id: session.id,
            request_id: self.request_id(),
            context: None,
        };
        let (client, options, invoked) = (self.client.clone(), self.options.clone(), trace::now());
        let end = async { returned(&client.end_session(request, &options).await) };
        let (ended, rotated) = futures::join!(Box::pin(end), Box::pin(self.rotate_device(id, key)));
        self.note_device(id, key, (invoked, ended?), DeviceFact::Ended);
        self.check_in(id, DEVICES, &rotated?).await.map(drop)
    }

    async fn list_devices(&self, id: &str) -> Option<()> {
        let request = v1::ListItemsRequest {
            parent: format!("{}/collections/{DEVICES}", self.name(id)),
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
        self.note_device(id, "", (invoked, trace::now()), DeviceFact::Listed(count));
        Some(())
    }

    fn note_key(&self, id: &str, (invoked, returned): (u64, u64), key: String, from: Ticket) {
        let session = Ticket::Session(key.clone());
        self.recorder.session(SessionEvent {
            invoked,
            returned,
            account: id.into(),
            fact: SessionFact::Created { session, from },
        });
        self.known.lock().entry(id.into()).or_default().devices.push(key);
    }

    fn note_grant(&self, id: &str, key: &str, time: (u64, u64), until: u64) {
        self.note_device(id, key, time, DeviceFact::Asked(until));
        self.note_device(id, key, time, DeviceFact::Promised(until));
    }

    fn note_device(&self, id: &str, key: &str, (invoked, returned): (u64, u64), fact: DeviceFact) {
        let device = device_of(key).to_owned();
        self.recorder.session(SessionEvent {
            invoked,
            returned,
            account: id.into(),
            fact: SessionFact::Device { device, fact },
        });
    }
}
