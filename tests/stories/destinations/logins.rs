//! `holdfast watch --logins` delivers each kind of event, also across a restart of the command.

use std::fs;

use holdfast_client::{CallOptions, v1};
use holdfast_tests::cluster::{Cluster, LEADER_LIMIT};
use holdfast_tests::servers::Server;
use holdfast_tests::{api, eventually, skip};
use serde_json::Value;

use super::nats::{left, run};
use super::{Follower, create};

const KINDS: [&str; 5] = [
    "LOGIN_FAILED",
    "LOGGED_IN",
    "SESSION_ENDED",
    "LOGGED_IN",
    "SESSIONS_ENDED",
];

/// A node that records all events, with the accounts `ada` and `bob`.
async fn recording_cluster() -> Cluster {
    let cluster = Cluster::single().await;
    run(&cluster, "realm update --login-events true").await;
    let declare = "collection set web --sessions --default-ttl 1h --session-events true";
    run(&cluster, declare).await;
    for id in ["ada", "bob"] {
        create(&cluster, id).await;
    }
    cluster
}

/// Makes the events of [`KINDS`].
async fn visit(cluster: &Cluster, id: &str) {
    let (client, call) = (cluster.client(), CallOptions::deadline(LEADER_LIMIT));
    let failure = v1::RecordLoginRequest {
        name: api::account_name(id),
        result: v1::LoginResult::Failure.into(),
        method: "password".into(),
        request_id: api::request_id(),
        ..Default::default()
    };
    Box::pin(client.record_login(failure, &call)).await.unwrap();
    let request = v1::GetLoginRecordRequest {
        name: api::account_name(id),
        credential_kinds: vec![v1::CredentialKind::PasswordHash.into()],
        ..Default::default()
    };
    let record = Box::pin(client.get_login_record(request, &call)).await.unwrap();
    let login = v1::CompleteLoginRequest {
        method: "sso".into(),
        session: Some(v1::LoginSession {
            value: Some(v1::login_session::Value::Json("{}".into())),
            ..Default::default()
        }),
        ..Default::default()
    };
    let sessions = client.sessions("realms/default", "web", call.clone());
    let token = Box::pin(sessions.begin(&record, login.clone())).await.unwrap();
    Box::pin(sessions.end(token.as_str())).await.unwrap();
    Box::pin(sessions.begin(&record, login)).await.unwrap();
    Box::pin(sessions.end_everywhere(id)).await.unwrap();
}

/// The account and kind of each event that visits of these accounts make.
fn events_of(ids: &[&str]) -> Vec<String> {
    ids.iter()
        .flat_map(|id| KINDS.map(|kind| format!("{id} {kind}")))
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_gets_the_login_events_in_order() {
    let cluster = recording_cluster().await;
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).to_str().unwrap().to_owned();
    let (file, cursor) = (path("events.jsonl"), path("cursor"));
    let line = [
        "watch",
        &file,
        "--cursor-file",
        &cursor,
        "--since",
        "1h",
        "--logins",
    ];
    // A kill may cut the last line, or repeat an event with the same ID.
    let written = || {
        let (mut ids, mut events) = (Vec::new(), Vec::new());
        for text in fs::read_to_string(&file).unwrap_or_default().lines() {
            let event: Value = serde_json::from_str(text).unwrap_or_default();
            let id = event["login"]["event_id"].clone();
            if id.is_string() && !ids.contains(&id) {
                ids.push(id);
                events.push(format!("{} {}", event["account_id"], event["kind"]).replace('"', ""));
            }
        }
        events
    };
    let mut visitors = Vec::new();
    for id in ["ada", "bob"] {
        visit(&cluster, id).await;
        visitors.push(id);
        let _running = Follower::start(&cluster, &line);
        eventually("the file has the events", async || {
            written() == events_of(&visitors)
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_table_has_each_login_event_once_until_the_purge() {
    let server = match Server::postgres() {
        Ok(server) => server,
        Err(why) => return skip("a_table_has_each_login_event_once_until_the_purge", &why),
    };
    let cluster = recording_cluster().await;
    let all = format!("postgres://postgres@{}/postgres", server.address);
    // This table has no account, and must still resume from its cursor.
    let none = format!("{all}?table=suspended");
    let start = |options: &[&str]| {
        let lines = [
            vec!["watch", "--to", all.as_str()],
            vec!["watch", "--to", none.as_str(), "--state", "suspended"],
        ];
        lines.map(|line| Follower::start(&cluster, &[line.as_slice(), options].concat()))
    };
    let expect = async |events: Vec<String>| {
        for table in ["accounts", "suspended"] {
            let select = format!(
                "SELECT account_id || ' ' || kind FROM holdfast_logins WHERE table_name = '{table}' \
                 ORDER BY event_id COLLATE \"C\""
            );
            eventually(&format!("{table} has {events:?}"), async || {
                server.sql(&select).is_ok_and(|rows| rows == events)
            })
            .await;
        }
    };

    let followers = start(&["--logins"]);
    let begun = "SELECT count(*) FROM holdfast_cursors WHERE table_name IN ('accounts', 'suspended') \
                 AND length(cursor) > 0";
    eventually("both commands have a cursor", async || {
        server.sql(begun).is_ok_and(|rows| rows == ["2"])
    })
    .await;
    visit(&cluster, "ada").await;
    expect(events_of(&["ada"])).await;
    drop(followers);
    visit(&cluster, "bob").await;
    let followers = start(&["--logins"]);
    expect(events_of(&["ada", "bob"])).await;

    // A run without the option erases, too.
    drop(followers);
    run(&cluster, "account purge ada --reason test").await;
    let _running = start(&[]);
    expect(events_of(&["bob"])).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_has_each_login_event_once_until_the_purge() {
    let server = match Server::nats() {
        Ok(server) => server,
        Err(why) => return skip("a_stream_has_each_login_event_once_until_the_purge", &why),
    };
    let client = async_nats::connect(format!("nats://{}", server.address));
    let context = async_nats::jetstream::new(Box::pin(client).await.unwrap());
    let cluster = recording_cluster().await;
    let directory = tempfile::tempdir().unwrap();
    let cursor = directory.path().join("cursor").display().to_string();
    let url = format!("nats://{}/acc?erase=true", server.address);
    let line = [
        "watch",
        "--to",
        &url,
        "--cursor-file",
        &cursor,
        "--since",
        "1h",
        "--logins",
    ];
    let expect = async |mut events: Vec<String>| {
        events.sort();
        eventually(&format!("the stream has {events:?}"), async || {
            let Ok(stream) = context.get_stream("acc").await else {
                return false;
            };
            let mut found = left(&stream).await;
            found.retain(|message| KINDS.iter().any(|kind| message.ends_with(*kind)));
            found == events
        })
        .await;
    };

    let follower = Follower::start(&cluster, &line);
    visit(&cluster, "ada").await;
    expect(events_of(&["ada"])).await;
    drop(follower);
    visit(&cluster, "bob").await;
    let _running = Follower::start(&cluster, &line);
    expect(events_of(&["ada", "bob"])).await;
    run(&cluster, "account purge ada --reason test").await;
    expect(events_of(&["bob"])).await;
}
