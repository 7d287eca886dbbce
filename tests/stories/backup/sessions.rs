//! What a replacement does with sessions, one-time codes, and hashes that were renewed since.

use std::time::Duration;

use holdfast_accounts::testing::fake_password_hash;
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
    let hash = fake_password_hash(&format!("next{}", old.etag));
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
    let first_token = tokens[0].clone();
    let rotated = sessions(&old).rotate(&first_token, None).await;
    tokens[0] = rotated.unwrap().unwrap().as_str().to_owned();
    let grace_end = tokio::time::Instant::now() + Duration::from_secs(11);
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
    // The restore has ended the session, so this is no reuse, even after the grace period.
    tokio::time::sleep_until(grace_end).await;
    let refreshed = sessions(&last).refresh(&first_token, &[]).await;
    assert!(refreshed.unwrap().is_none());
    assert_ne!(record(&last, "ann").await.session_stamp, stamp);
    assert_eq!(valid(&last, &[log_in(&last, "ann").await]).await, ["ann"]);
}

/// Runs the commands that an output names for the collections which it has not reached.
async fn follow_advice(site: &Site, cluster: &Cluster, said: &str) {
    for line in said
        .lines()
        .filter(|line| line.starts_with("not reached: the plain"))
    {
        let command = line.split('`').nth(1).unwrap();
        site.ok(cluster, command.strip_prefix("holdfast ").unwrap()).await;
    }
}

async fn plain_sessions(site: &Site, cluster: &Cluster) -> usize {
    let exported = site.ok(
        cluster,
        "item export --collection plain\nitem export --collection guests",
    );
    exported.await.lines().count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_name_the_plain_collections_that_they_do_not_reach() {
    let site = Site::new();
    let mut old = site.production("place", &["ann", "bob", "cy"]).await;
    let script = "collection set plain --unique-keys true --default-ttl 30m --on-merge delete
collection set guests --owner realm --default-ttl 30m
collection set notes
item put ann notes n --json 1
item put ann plain a --json 1
item put bob plain b --json 1
item put bob plain b2 --json 1
item put cy plain c --json 1
item put - guests g --json 1";
    site.ok(&old, script).await;
    site.archived(&old, "place").await;
    let (moment, _) = super::moments::state(&old).await;

    for (command, left) in [
        ("account end-sessions ann", 4),
        ("realm end-sessions default --confirm default", 0),
    ] {
        let said = site.ok(&old, command).await;
        assert!(said.starts_with("no stored session"), "{said}");
        assert!(
            said.contains("not reached: the plain") && !said.contains("codes") && !said.contains("notes"),
            "{said}"
        );
        follow_advice(&site, &old, &said).await;
        assert_eq!(plain_sessions(&site, &old).await, left, "{said}");
    }
    site.refuses(&old, "collection empty notes --confirm plain", 2, &["--confirm"])
        .await;
    site.refuses(&old, "collection empty - --confirm -", 2, &["one collection"])
        .await;
    site.ok(&old, "collection set sessions --sessions --default-ttl 30m")
        .await;
    let told = site.json(&old, "account end-sessions ann").await;
    assert_eq!(told["collections"]["reached"][0], "sessions");
    assert_eq!(told["collections"]["not_reached"][0]["collection"], "plain");
    assert!(old.terminate(1, Duration::from_secs(30)).success());

    let mut new = site.lay_out("place");
    let restore = format!("backup restore place --config new.toml --replace --to-index {moment}");
    let said = site.ok(&new, &restore).await;
    assert!(
        said.contains("no stored session") && said.contains("certificates that were revoked"),
        "{said}"
    );
    start(&mut new).await;
    assert_eq!(plain_sessions(&site, &new).await, 5);
    follow_advice(&site, &new, &said).await;
    assert_eq!(plain_sessions(&site, &new).await, 0);
    site.ok(&new, "item get ann notes n").await;
}

async fn new_code(cluster: &Cluster, purpose: v1::CodePurpose) -> v1::RedeemVerificationCodeRequest {
    let address = if purpose == v1::CodePurpose::NewIdentifier {
        "new"
    } else {
        "ann"
    };
    let request = v1::CreateVerificationCodeRequest {
        name: api::account_name("ann"),
        identifier: Some(v1::IdentifierReference {
            kind: v1::IdentifierKind::Email.into(),
            value: format!("{address}@example.com"),
            ..Default::default()
        }),
        method: "email_link".into(),
        purpose: purpose.into(),
        ..Default::default()
    };
    let (client, hash) = (cluster.client(), fake_password_hash("reset"));
    let created = client
        .create_verification_code(request, &CallOptions::default())
        .await;
    v1::RedeemVerificationCodeRequest {
        name: api::account_name("ann"),
        code: created.unwrap().code,
        purpose: purpose.into(),
        password_hash: (purpose == v1::CodePurpose::SetPassword).then_some(v1::PasswordHash { hash }),
        ..Default::default()
    }
}

/// The reason for which a code is refused, or nothing.
async fn redeem(cluster: &Cluster, code: &v1::RedeemVerificationCodeRequest) -> String {
    let client = cluster.client();
    let redeemed = client
        .redeem_verification_code(code.clone(), &CallOptions::default())
        .await;
    redeemed
        .err()
        .map(|error| error.reason.clone())
        .unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_ends_the_codes_that_do_more_than_verify() {
    use v1::CodePurpose::{LogIn, NewIdentifier, Return, SetPassword, Verify};
    let site = Site::new();
    let mut old = site.production("place", &[]).await;
    site.ok(&old, "account create --id ann --email ann@example.com")
        .await;
    let mut codes = Vec::new();
    for purpose in [LogIn, SetPassword, Return, NewIdentifier] {
        codes.push(new_code(&old, purpose).await);
    }
    let verifying = new_code(&old, Verify).await;
    site.archived(&old, "place").await;
    let (moment, _) = super::moments::state(&old).await;
    site.ok(&old, "realm end-sessions default --confirm default")
        .await;
    assert_eq!(redeem(&old, &codes[0]).await, "VERIFICATION_CODE_EXPIRED");
    assert!(old.terminate(1, Duration::from_secs(30)).success());

    let restore = format!("backup restore place --config new.toml --to-index {moment} --copy");
    let mut kept = site.lay_out("kept");
    site.ok(&kept, &format!("{restore} --keep-sessions --reason small"))
        .await;
    start(&mut kept).await;
    assert_eq!(redeem(&kept, &codes[0]).await, "");

    let mut new = site.lay_out("new");
    let said = site.ok(&new, &restore).await;
    start(&mut new).await;
    // Neither a change of the realm nor one of the account's codes brings them back.
    site.ok(
        &new,
        "collection set notes\nrealm end-sessions default --confirm default",
    )
    .await;
    let later = new_code(&new, LogIn).await;
    for code in &codes {
        assert_eq!(redeem(&new, code).await, "VERIFICATION_CODE_EXPIRED");
    }
    assert_eq!(redeem(&new, &verifying).await, "");
    assert_eq!(redeem(&new, &later).await, "");
    assert!(
        said.contains("must be sent again") && !said.contains("not final"),
        "{said}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_command_secures_an_account() {
    let site = Site::new();
    let cluster = site.production("place", &["ann"]).await;
    let script = "collection set api --unique-keys true --tokens true
collection set cards --secret true
item put ann api a --json 1
item put ann cards c --json 1
account identifiers ann --add email=thief@example.com
account delete ann";
    site.ok(&cluster, script).await;
    let secure = "account secure ann --since 1h --owner email=ann@example.com";
    site.refuses(&cluster, secure, 4, &["cards", "--keep"]).await;
    let said = site.ok(&cluster, &format!("{secure} --keep cards")).await;
    assert!(
        said.contains("takeover") && said.contains("ann@example.com") && !said.contains("thief"),
        "{said}"
    );
    for (collection, left) in [("api", 0), ("cards", 1)] {
        let items = site
            .ok(&cluster, &format!("item export --collection {collection}"))
            .await;
        assert_eq!(items.lines().count(), left, "{collection}");
    }
}
