//! A service that begins, checks, extends, rotates and ends the sessions of any account.
//!
//! The service also sends outdated stamps and ended sessions on purpose. Meanwhile, the clients in
//! `logins` change the same accounts, and record which sessions their changes end. In a long life,
//! the clients in `life` do that. `judges::sessions` checks the answers. `devices` adds sessions
//! that expire, and `pending` adds pending logins.

pub(crate) mod devices;
mod pending;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdfast_client::v1::item_write::Change;
use holdfast_client::{CallOptions, Client, ClientError, Outcome, v1};
use parking_lot::Mutex;

use super::Recorder;
use super::convert::duration;
use super::dice::Dice;
use super::request::{REALM, request_id};
use crate::cluster::Cluster;
use crate::history::{EndScope, SessionEvent, SessionFact, SessionOrStamp};
use crate::trace;

/// The name of the collection whose items are sessions that the server can end.
pub(crate) const COLLECTION: &str = "web_sessions";
/// The lifetime of sessions, which is longer than a run and any clock jump.
const SESSION_TTL_MS: u64 = 1_000 * 86_400_000;
/// Clients choose among this many of an account's newest session stamps and sessions.
const RECENT_SESSION_COUNT: usize = 3;
/// The number of newest sessions that are read again after a restore, and at the end of a run.
const SESSIONS_TO_REREAD_MAX: usize = 100;
/// The refusals which say that a session has ended.
const SESSION_ENDED_REASONS: [&str; 2] = ["ITEM_NOT_FOUND", "SESSION_STAMP_MISSING"];

/// Why a new session needs no second factor. `takeovers` tests what happens without a reason.
fn waiver(stamp: &str) -> String {
    if stamp.is_empty() { "" } else { "trusted_device" }.into()
}

/// The rules of [`COLLECTION`].
pub(crate) fn collection_rules() -> v1::Collection {
    v1::Collection {
        sessions: Some(true),
        default_ttl: Some(duration(SESSION_TTL_MS)),
        ..Default::default()
    }
}

/// Reads the newest sessions once more, so that the judge sees which of them still exist at the
/// end.
pub async fn read_sessions(cluster: &Cluster, recorder: &Recorder) {
    let service = SessionClient {
        client: cluster.operators_client(),
        options: CallOptions::deadline(Duration::from_secs(30)),
        recorder: recorder.clone(),
        realm: REALM,
        dice: Dice::new(0, 0),
        known: KnownSessions::default(),
    };
    let machine = cluster.operators_machine();
    if let Err(error) = machine
        .spawn(async move { service.reread_newest_sessions().await })
        .await
    {
        recorder.record_violation(format!("the last reads of sessions ended unexpectedly: {error}"));
    }
}

/// The stamps and sessions that clients have received for each account, oldest first.
pub(crate) type KnownSessions = Arc<Mutex<BTreeMap<String, AccountSessions>>>;

/// An account's session keys, and its session stamps (values that change when all its sessions
/// end).
#[derive(Default)]
pub(crate) struct AccountSessions {
    stamps: Vec<String>,
    keys: Vec<String>,
    pending_logins: Vec<String>,
    /// The keys of the account's sessions in the collection of `devices`.
    devices: Vec<String>,
    /// The requests to extend (slide) sessions, built from earlier lookups in either session
    /// collection.
    slides: Vec<v1::SlideSessionRequest>,
}

/// A client that creates, checks and ends sessions.
pub(crate) struct SessionClient {
    pub(crate) client: Client,
    pub(crate) options: CallOptions,
    pub(crate) recorder: Recorder,
    pub(crate) realm: &'static str,
    pub(crate) dice: Dice,
    pub(crate) known: KnownSessions,
}

impl SessionClient {
    /// Takes one random action with the sessions of an account. Returns the new session's key if
    /// the action was a login with a session stamp.
    pub(crate) async fn take_random_action(&mut self, id: &str) -> Option<String> {
        if self.dice.percent_chance(50) {
            Box::pin(self.take_random_device_action(id)).await;
        }
        if self.dice.percent_chance(15) {
            Box::pin(self.begin_or_finish_pending_login(id)).await;
        }
        let choice = self.dice.below(21);
        let Some(key) = self.recent_session(id).filter(|_| choice >= 6) else {
            return Box::pin(self.log_in(id)).await;
        };
        match choice {
            ..=9 => Box::pin(self.look_up_session(id, &key)).await.map(drop),
            10 | 11 => Box::pin(self.extend_session(id, key)).await,
            12 | 13 => Box::pin(self.put_without_stamp(id, key)).await,
            14 | 15 => Box::pin(self.rotate_session(id, key)).await,
            16..=18 => Box::pin(self.check_and_slide_session(id, COLLECTION, &key))
                .await
                .map(drop),
            _ => Box::pin(self.log_out(id, key)).await,
        };
        None
    }

    /// Reads one of the account's sessions, or its session stamp (a value that changes when all its
    /// sessions end).
    pub(super) async fn check_session(&mut self, id: &str) {
        match self.recent_session(id) {
            Some(key) if self.dice.percent_chance(70) => drop(Box::pin(self.look_up_session(id, &key)).await),
            _ => drop(Box::pin(self.read_session_stamp(id)).await),
        }
    }

    /// Looks up the newest sessions of all accounts. Skips device sessions, because those expire
    /// during the run.
    pub(crate) async fn reread_newest_sessions(&self) {
        let events = self.recorder.with_session_events(|events| events.clone());
        let devices = events.iter().filter_map(|event| match &event.fact {
            SessionFact::Device { device, .. } => Some(device.clone()),
            _ => None,
        });
        let devices: BTreeSet<String> = devices.collect();
        let sessions = events.into_iter().rev().filter_map(|event| match event.fact {
            SessionFact::Created {
                session: SessionOrStamp::Session(key),
                ..
            } if !devices.contains(devices::device_of_session(&key)) => Some((event.account, key)),
            _ => None,
        });
        for (id, key) in sessions.take(SESSIONS_TO_REREAD_MAX).collect::<Vec<_>>() {
            Box::pin(self.look_up_session(&id, &key)).await;
        }
    }

    /// The key of a session that the account has had lately.
    pub(super) fn recent_session(&mut self, id: &str) -> Option<String> {
        pick_recent(&mut self.dice, &self.known.lock().get(id)?.keys)
    }

    /// Creates a session, often with a previously read session stamp, which may be outdated.
    /// Returns its key.
    async fn log_in(&mut self, id: &str) -> Option<String> {
        let stamp = match self.dice.percent_chance(65) {
            true => self.read_session_stamp(id).await?,
            false => pick_recent(&mut self.dice, &self.known.lock().get(id)?.stamps)?,
        };
        let (invoked, key) = (trace::now(), self.request_id());
        let answer = match self.dice.below(3) {
            0 => self.complete_login(id, &key, &stamp, None).await,
            1 => self.put_session(id, &key, &stamp).await,
            _ => self.transact(id, vec![session_write(&key, &stamp)]).await,
        };
        let stamp = SessionOrStamp::Stamp(stamp);
        self.record_session_or_stamp_use(id, invoked, &stamp, &answer, &["SESSION_STAMP_OUTDATED"]);
        answer.ok()?;
        self.record_session_creation(id, invoked, key.clone(), stamp);
        Some(key)
    }

    async fn read_session_stamp(&self, id: &str) -> Option<String> {
        let request = v1::GetLoginRecordRequest {
            name: self.account_name(id),
            ..Default::default()
        };
        let newest = |known: &BTreeMap<String, AccountSessions>| known.get(id)?.stamps.last().cloned();
        let (invoked, before) = (trace::now(), newest(&self.known.lock()));
        let record = self.client.get_login_record(request, &self.options).await.ok()?;
        let stamp = Some(record.session_stamp).filter(|stamp| !stamp.is_empty())?;
        self.record_fact(
            id,
            invoked,
            SessionFact::Valid(SessionOrStamp::Stamp(stamp.clone())),
        );
        if let Some(before) = before.filter(|before| *before != stamp) {
            self.record_fact(id, invoked, SessionFact::Invalid(SessionOrStamp::Stamp(before)));
        }
        let mut known = self.known.lock();
        if newest(&known).as_ref() != Some(&stamp) {
            known.entry(id.into()).or_default().stamps.push(stamp.clone());
        }
        Some(stamp)
    }

    /// Looks up a session, and records the result. Returns `Some` if the session was found.
    pub(crate) async fn look_up_session(&self, id: &str, key: &str) -> Option<()> {
        let request = v1::LookupItemRequest {
            parent: self.realm.into(),
            collection: COLLECTION.into(),
            key: key.into(),
            ..Default::default()
        };
        let invoked = trace::now();
        let answer = self.client.lookup_item(request, &self.options).await;
        self.record_session_or_stamp_use(
            id,
            invoked,
            &SessionOrStamp::Session(key.into()),
            &answer,
            &SESSION_ENDED_REASONS,
        );
        answer.ok().map(drop)
    }

    /// Extends a session. Half of the requests name only the key, not the account.
    async fn extend_session(&mut self, id: &str, key: String) -> Option<()> {
        let account = if self.dice.percent_chance(50) { id } else { "-" };
        let request = v1::UpdateItemRequest {
            name: self.session_name(account, &key),
            ttl: Some(duration(SESSION_TTL_MS)),
            request_id: self.request_id(),
            ..Default::default()
        };
        let invoked = trace::now();
        let answer = self.client.update_item(request, &self.options).await;
        self.record_session_or_stamp_use(
            id,
            invoked,
            &SessionOrStamp::Session(key),
            &answer,
            &SESSION_ENDED_REASONS,
        );
        answer.ok().map(drop)
    }

    async fn put_without_stamp(&mut self, id: &str, key: String) -> Option<()> {
        let invoked = trace::now();
        let answer = self.put_session(id, &key, "").await;
        self.record_session_or_stamp_use(
            id,
            invoked,
            &SessionOrStamp::Session(key),
            &answer,
            &SESSION_ENDED_REASONS,
        );
        answer.ok()
    }

    async fn rotate_session(&mut self, id: &str, old: String) -> Option<()> {
        let removal = v1::ItemWrite {
            change: self
                .dice
                .pick(&[Change::Take(true), Change::Delete(true)])
                .cloned(),
            ..session_write(&old, "")
        };
        let (invoked, key, old) = (trace::now(), self.request_id(), SessionOrStamp::Session(old));
        let answer = self.transact(id, vec![removal, session_write(&key, "")]).await;
        self.record_session_or_stamp_use(id, invoked, &old, &answer, &SESSION_ENDED_REASONS);
        self.record_session_ending_call(id, invoked, "rotation", EndScope::Only(old.clone()), &answer);
        answer
            .ok()
            .map(|()| self.record_session_creation(id, invoked, key, old))
    }

    async fn log_out(&mut self, id: &str, key: String) -> Option<()> {
        let request = v1::DeleteItemRequest {
            name: self.session_name(id, &key),
            request_id: self.request_id(),
            ..Default::default()
        };
        let (invoked, session) = (trace::now(), SessionOrStamp::Session(key));
        let answer = self.client.delete_item(request, &self.options).await;
        self.record_session_or_stamp_use(id, invoked, &session, &answer, &SESSION_ENDED_REASONS);
        self.record_session_ending_call(id, invoked, "logout", EndScope::Only(session), &answer);
        answer.ok().map(drop)
    }

    async fn complete_login(
        &mut self,
        id: &str,
        key: &str,
        stamp: &str,
        pending: Option<String>,
    ) -> Result<(), ClientError> {
        let request = v1::CompleteLoginRequest {
            name: self.account_name(id),
            result: v1::LoginResult::Success.into(),
            method: "email_link".into(),
            other_factors: Some(v1::OtherFactors {
                first: pending.map(v1::other_factors::First::PendingLogin),
                second_factor_waiver: waiver(stamp),
                ..Default::default()
            }),
            session: Some(v1::LoginSession {
                collection: COLLECTION.into(),
                key: key.into(),
                value: Some(v1::login_session::Value::Json("1".into())),
                session_stamp: stamp.into(),
                ..Default::default()
            }),
            request_id: self.request_id(),
            ..Default::default()
        };
        self.client.complete_login(request, &self.options).await.map(drop)
    }

    async fn put_session(&mut self, id: &str, key: &str, stamp: &str) -> Result<(), ClientError> {
        let request = v1::PutItemRequest {
            name: self.session_name(id, key),
            value: Some(v1::put_item_request::Value::Json("1".into())),
            session_stamp: stamp.into(),
            second_factor_waiver: waiver(stamp),
            request_id: self.request_id(),
            ..Default::default()
        };
        self.client.put_item(request, &self.options).await.map(drop)
    }

    async fn transact(&mut self, id: &str, writes: Vec<v1::ItemWrite>) -> Result<(), ClientError> {
        let request = v1::TransactRequest {
            name: self.account_name(id),
            writes,
            request_id: self.request_id(),
            ..Default::default()
        };
        self.client.transact(request, &self.options).await.map(drop)
    }

    /// Records a call that ends sessions if it succeeds. An empty `id` stands for the realm.
    pub(super) fn record_session_ending_call<T>(
        &self,
        id: &str,
        invoked: u64,
        cause: &str,
        ends: EndScope,
        answer: &Result<T, ClientError>,
    ) {
        let returned = match answer {
            Ok(_) => trace::now(),
            Err(error) if error.outcome == Outcome::NotApplied => return,
            Err(_) => u64::MAX,
        };
        self.recorder.record_session(SessionEvent {
            invoked,
            returned,
            account: id.into(),
            fact: SessionFact::Ended {
                cause: cause.into(),
                ends,
                is_certain: answer.is_ok(),
            },
        });
    }

    /// If a change of credentials required the session `kept` to be valid, records whether the
    /// response shows it as valid or ended.
    pub(super) fn record_kept_session_validity<T>(
        &self,
        id: &str,
        invoked: u64,
        kept: Option<v1::KeptSession>,
        answer: &Result<T, ClientError>,
    ) {
        if let Some(kept) = kept.filter(|kept| kept.required) {
            self.record_session_or_stamp_use(
                id,
                invoked,
                &SessionOrStamp::Session(kept.key),
                answer,
                &SESSION_ENDED_REASONS,
            );
        }
    }

    /// Records a call that needs a valid session or session stamp. The error reasons in `refusals`
    /// mean that the session or stamp has ended.
    fn record_session_or_stamp_use<T>(
        &self,
        id: &str,
        invoked: u64,
        ticket: &SessionOrStamp,
        answer: &Result<T, ClientError>,
        refusals: &[&str],
    ) {
        match answer {
            Ok(_) => self.record_fact(id, invoked, SessionFact::Valid(ticket.clone())),
            Err(error) if refusals.contains(&error.reason.as_str()) => {
                self.record_fact(id, invoked, SessionFact::Invalid(ticket.clone()));
            }
            Err(_) => {}
        }
    }

    fn record_session_creation(&self, id: &str, invoked: u64, key: String, from: SessionOrStamp) {
        let session = SessionOrStamp::Session(key.clone());
        self.record_fact(id, invoked, SessionFact::Created { session, from });
        self.known.lock().entry(id.into()).or_default().keys.push(key);
    }

    /// Records a fact about sessions from a call that has just returned.
    pub(crate) fn record_fact(&self, id: &str, invoked: u64, fact: SessionFact) {
        self.recorder.record_session(SessionEvent {
            invoked,
            returned: trace::now(),
            account: id.into(),
            fact,
        });
    }

    fn account_name(&self, id: &str) -> String {
        format!("{}/accounts/{id}", self.realm)
    }

    fn session_name(&self, id: &str, key: &str) -> String {
        format!("{}/collections/{COLLECTION}/items/{key}", self.account_name(id))
    }

    fn request_id(&mut self) -> String {
        request_id(&mut self.dice, 0).to_string()
    }
}

/// Picks one of the newest entries. Prefers the last one, which is the most likely to be valid.
fn pick_recent(dice: &mut Dice, all: &[String]) -> Option<String> {
    let count = if dice.percent_chance(50) {
        1
    } else {
        RECENT_SESSION_COUNT
    };
    dice.pick(&all[all.len().saturating_sub(count)..]).cloned()
}

fn session_write(key: &str, stamp: &str) -> v1::ItemWrite {
    v1::ItemWrite {
        collection: COLLECTION.into(),
        key: key.into(),
        change: Some(Change::Json("1".into())),
        session_stamp: stamp.into(),
        second_factor_waiver: waiver(stamp),
        ..Default::default()
    }
}
