//! What a replacement does with sessions, and with hashes that were renewed after its moment.

use std::time::Duration;

use holdfast_accounts::testing::invented_hash;
use holdfast_client::{CallOptions, Sessions, v1};
use holdfast_tests::api;
use holdfast_tests::cluster::Cluster;

use super::generations::{Site, start};

fn sessions(cluster: &Cluster) -> Sessions {
    cluster
        .client()
        .sessions("realms/default", "sessions", CallOptions::default())
}

async fn record(cluster: &Cluster, id: &str) -> v1::GetLoginRecordResponse {
    let request = v1::GetLoginRecordRequest {
        name: api::account_name(id),
        credential_kinds: vec![v1::CredentialKind::PasswordHash.into()],
        ..Default::default()
    };
    let client = cluster.client();
    client
        .get_login_record(request, &CallOptions::default())
        .await
        .unwrap()
}

async fn log_in(cluster: &Cluster, id: &str) -> String {
    let login = v1::CompleteLoginRequest {
        method: "password".into(),
        session: Some(v1::LoginSession {
            value: Some(v1::login_session::Value::Json("{}".into())),
            ..Default::default()
        }),
        ..Default::default()
    };
    let record = record(cluster, id).await;
    let token = sessions(cluster).begin(&record, login).await.unwrap();
    assert!(!format!("{token:?}").contains(token.as_str()));
    token.as_str().to_owned()
}

async fn new_hash(cluster: &Cluster, id: &str, same_password: bool) {
    let old = record(cluster, id).await.credentials.remove(0);
    let hash = invented_hash(&format!("next{}", old.etag));
    let request = v1::ReplaceCredentialRequest {
        name: api::account_name(id),
        credential_id: old.credential_id,
        etag: old.etag,
        credential: Some(v1::Credential {
            value: Some(v1::credential::Value::PasswordHash(v1::PasswordHash { hash })),
            ..Default::default()
        }),
        same_password,
        ..Default::default()
    };
    let client = cluster.client();
    client
        .replace_credential(request, &CallOptions::default())
        .await
        .unwrap();
}

async fn valid(cluster: &Cluster, tokens: &[String]) -> Vec<String> {
    let mut accounts = Vec::new();
    for token in tokens {
        let session = sessions(cluster).check(token, &["etag"]).await.unwrap();
        assert!(session.as_ref().is_none_or(|one| one.account.is_some()));
        accounts.extend(session.map(|one| one.account_id));
    }
    accounts
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replacement_ends_sessions_and_takes_no_rehash_for_a_new_password() {
    let (site, people) = (Site::new(), ["ann", "bob", "cy", "dee"]);
    let mut old = site.production("place", &people).await;
    site.ok(&old, "collection set sessions --sessions --default-ttl 30m")
        .await;
    let mut tokens = Vec::new();
    for id in people {
        tokens.push(log_in(&old, id).await);
    }
    let (stamp, hour) = (
        record(&old, "ann").await.session_stamp,
        Duration::from_secs(3_600),
    );
    site.archived(&old, "place").await;
    let (moment, _) = super::moments::state(&old).await;
    for (id, is_same) in [("ann", true), ("ann", true), ("bob", false), ("bob", true)] {
        new_hash(&old, id, is_same).await;
    }
    sessions(&old).end(&tokens[2]).await.unwrap();
    sessions(&old).end(&tokens[2]).await.unwrap();
    sessions(&old).end_everywhere("dee").await.unwrap();
    assert_eq!(valid(&old, &tokens).await, ["ann"]);
    let lost_stamp = record(&old, "dee").await.session_stamp;
    assert!(sessions(&old).extend(&tokens[0], hour).await.unwrap());
    assert!(!sessions(&old).extend(&tokens[3], hour).await.unwrap());
    assert!(old.terminate(1, Duration::from_secs(30)).success());

    let restore = format!("backup restore place --config new.toml --replace --to-index {moment}");
    let mut new = site.lay_out("place");
    let said = site
        .ok(&new, &format!("{restore} --keep-sessions --reason small"))
        .await;
    assert!(said.contains("also those that were logged out"), "{said}");
    start(&mut new).await;
    assert_eq!(valid(&new, &tokens).await, ["ann", "cy", "dee"]);
    assert_eq!(
        site.fates(&new, &["ann", "bob"]).await,
        ["active", "suspended credentials_outdated -"]
    );
    site.ok(&new, "account end-sessions dee").await;
    assert_eq!(valid(&new, &tokens).await, ["ann", "cy"]);
    assert_ne!(record(&new, "dee").await.session_stamp, lost_stamp);
    site.ok(&new, "realm end-sessions default --confirm default")
        .await;
    assert!(valid(&new, &tokens).await.is_empty());
    site.archived(&new, "place").await;
    assert!(new.terminate(1, Duration::from_secs(30)).success());

    let mut last = site.lay_out("place");
    site.ok(&last, &format!("{restore} --cluster {}", old.cluster_id))
        .await;
    start(&mut last).await;
    assert!(valid(&last, &tokens).await.is_empty());
    assert_ne!(record(&last, "ann").await.session_stamp, stamp);
    assert_eq!(valid(&last, &[log_in(&last, "ann").await]).await, ["ann"]);
}
