//! The accounts and their sessions, which are like those of `bench day`, and the requests for them.

use std::ops::Range;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, anyhow};
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_bench::{
    ExistingAccountPolicy, Extension, Failure, Holdfast, Login, Population, Session, Sessions, Shape, Store,
    messages,
};
use holdfast_client::{CallOptions, Client, v1};

use crate::calls::Connection;

/// So many that the cold rows of a case hardly ever share a block.
pub(crate) const ACCOUNTS: usize = 20_000;
const REALM: &str = "realms/default";
const PEOPLE: Population = Population {
    seed: 1,
    payload_bytes: 16,
    shape: Shape::Realistic,
};
const SESSION_BYTES: usize = 200;

/// A person's first session is the one that [`store`] makes.
fn session(person: usize, nth: u64) -> Login {
    let random = Population {
        payload_bytes: SESSION_BYTES,
        ..PEOPLE
    };
    let value = random.payload(person as u64, nth);
    Login {
        email: PEOPLE.email(person as u64),
        session_key: value[..32].iter().map(|byte| format!("{byte:02x}")).collect(),
        session_value: value,
        is_gathered: true,
    }
}

/// Imports the accounts, and logs each in.
pub(crate) async fn store(client: &Client) -> Result<()> {
    let options = CallOptions::deadline(Duration::from_secs(60));
    let store = Holdfast::new(vec![client.clone()], "default", options).with_session_collection();
    let stored = async {
        store.declare_sessions().await?;
        let (mut first, all) = (store.session(0).await?, 0..ACCOUNTS as u64);
        let records = all.clone().map(|person| PEOPLE.record(person)).collect();
        first.import(records, ExistingAccountPolicy::Refuse).await?;
        first
            .first_logins(all.map(|person| PEOPLE.id(person)).collect())
            .await?;
        let store = &store;
        let log_in =
            |person| async move { store.session(0).await?.login(session(person, 0)).await.map(drop) };
        stream::iter(0..ACCOUNTS)
            .map(log_in)
            .buffer_unordered(128)
            .try_collect()
            .await
    };
    stored
        .await
        .map_err(|failure: Failure| anyhow!("cannot store the accounts: {failure}"))
}

/// Checks the first session of each of these people.
pub(crate) async fn check(node: &Connection, people: Range<usize>) -> Result<()> {
    let request = |person| Sessions::Real.check(REALM, &session(person, 0).session_key);
    let sent = node.send::<_, v1::LookupItemResponse>(people.map(request).collect());
    sent.await.map(drop)
}

/// Reads their accounts.
pub(crate) async fn get(node: &Connection, people: Range<usize>) -> Result<()> {
    let request = |person| messages::get(REALM, &PEOPLE.id(person as u64));
    let sent = node.send::<_, v1::GetAccountResponse>(people.map(request).collect());
    sent.await.map(drop)
}

/// Slides their first sessions. Each is the first item of its account, and so has the version 1.
pub(crate) async fn extend(node: &Connection, people: Range<usize>) -> Result<()> {
    let request = |person| {
        let extension = Extension {
            account: &PEOPLE.id(person as u64),
            key: &session(person, 0).session_key,
            version: 1,
            lifetime: Duration::from_hours(24),
        };
        Sessions::Real.slide(REALM, extension)
    };
    let sent = node.send::<_, v1::SlideSessionResponse>(people.map(request).collect());
    sent.await.map(drop)
}

/// Reads their login records, and completes their logins. `end`: when the new sessions expire.
pub(crate) async fn log_in(node: &Connection, people: Range<usize>, end: Option<SystemTime>) -> Result<()> {
    let logins: Vec<Login> = people.map(|person| session(person, 1)).collect();
    let reads = logins
        .iter()
        .map(|login| messages::login_record(REALM, &login.email));
    let records: Vec<v1::GetLoginRecordResponse> = node.send(reads.collect()).await?;
    let completion = |(record, login)| {
        let mut request = Sessions::Real.completion(record, login)?;
        request.session.as_mut()?.expire_time = end.map(Into::into);
        Some(request)
    };
    let writes: Option<Vec<_>> = records.into_iter().zip(logins).map(completion).collect();
    let sent = node.send::<_, v1::CompleteLoginResponse>(writes.context("an account has no first login")?);
    sent.await.map(drop)
}

/// Turns on the events of logins and of all sessions.
pub(crate) async fn record_login_events(admin: &Connection) -> Result<()> {
    let request = v1::GetRealmRequest {
        name: REALM.to_owned(),
        consistency: None,
    };
    let mut found: Vec<v1::GetRealmResponse> = admin.send(vec![request]).await?;
    let mut realm = found
        .pop()
        .and_then(|found| found.realm)
        .context("there is no realm")?;
    let config = realm.config.get_or_insert_default();
    config.login_events = true;
    for rules in config.collections.values_mut() {
        rules.session_events = rules.sessions;
    }
    let mut update = v1::UpdateRealmRequest {
        etag: realm.etag.clone(),
        realm: Some(realm),
        ..v1::UpdateRealmRequest::default()
    };
    let paths = &mut update.update_mask.get_or_insert_default().paths;
    paths.extend(["config.login_events", "config.collections"].map(str::to_owned));
    admin
        .send::<_, v1::UpdateRealmResponse>(vec![update])
        .await
        .map(drop)
}

/// The number of stored sessions, with those that have expired. This needs no other node.
pub(crate) async fn sessions(admin: &Connection) -> Result<u64> {
    let request = v1::GetRealmRequest {
        name: REALM.to_owned(),
        consistency: Some(v1::Consistency {
            mode: Some(v1::consistency::Mode::Stale(v1::StaleRead::default())),
            ..v1::Consistency::default()
        }),
    };
    let mut found: Vec<v1::GetRealmResponse> = admin.send(vec![request]).await?;
    let usage = found.pop().and_then(|found| found.realm?.usage);
    Ok(usage.context("the realm has no usage")?.items)
}
