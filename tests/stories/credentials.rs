//! A secret is planted in a cluster that logs as much as it can. It comes back in the login record
//! and appears nowhere else.

use holdfast_accounts::testing::fake_password_hash;
use holdfast_client::{CallOptions, v1};
use holdfast_tests::api::{self, http_get};
use holdfast_tests::cli::{self, CommandOutput};
use holdfast_tests::cluster::{Cluster, LEADER_LIMIT, Options};
use holdfast_wire::v1::credential::Value;
use holdfast_wire::v1::watch_accounts_request::Start;

const SECRET: &str = "PLANTEDSECRET";
/// The start of the secret as lists of numbers, in decimal and in hexadecimal.
const AS_NUMBERS: [&str; 2] = ["80, 76, 65, 78, 84", "504c414e54"];

#[track_caller]
fn assert_clean(what: &str, text: &str) {
    assert!(!text.is_empty(), "{what}: there is nothing to search");
    for form in [SECRET].iter().chain(&AS_NUMBERS) {
        let Some(at) = text.find(form) else { continue };
        let start = text.floor_char_boundary(at.saturating_sub(300));
        let end = text.ceil_char_boundary((at + 100).min(text.len()));
        panic!("{what} has the secret: {}", &text[start..end]);
    }
}

fn values() -> [Value; 3] {
    let hash = fake_password_hash(SECRET);
    [
        Value::PasswordHash(v1::PasswordHash { hash: hash.clone() }),
        Value::Totp(v1::Totp {
            secret: SECRET.into(),
            ..Default::default()
        }),
        Value::RecoveryCodes(v1::RecoveryCodes {
            codes: vec![v1::RecoveryCode { hash, use_time: None }],
        }),
    ]
}

/// What the client port answers about the account, apart from the login record. `created` is the
/// token of its creation.
async fn answers(cluster: &Cluster, created: prost::bytes::Bytes) -> String {
    let client = cluster.client();
    let options = CallOptions::deadline(LEADER_LIMIT);
    let list = v1::ListCredentialsRequest {
        name: api::account_name("ann"),
        consistency: None,
    };
    let listed = client.list_credentials(list, &options).await.unwrap();
    assert_eq!(listed.credentials.len(), 3);
    let watch = v1::WatchAccountsRequest {
        parent: api::REALM.into(),
        start: Some(Start::ConsistencyToken(created)),
        include_accounts: true,
        ..Default::default()
    };
    let mut changes = Vec::new();
    let mut watch = client.watch_accounts(watch, &options).await.unwrap();
    while changes.len() < 3 {
        changes.extend(watch.next().await.unwrap().changes);
    }
    let account = client.get_account(api::get("ann"), &options).await.unwrap();
    // Not as `Debug`, which hides secrets.
    let messages = [
        prost::Message::encode_to_vec(&listed),
        prost::Message::encode_to_vec(&account),
    ];
    let changes = changes.iter().map(prost::Message::encode_to_vec);
    let bytes: Vec<u8> = messages.into_iter().chain(changes).flatten().collect();
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Passes the secret itself instead of its hash.
async fn mistake(cluster: &Cluster) -> String {
    let file = cluster.path().join("secret");
    std::fs::write(&file, SECRET).unwrap();
    let from = file.to_str().unwrap();
    let wrong = [
        "credential",
        "add",
        "ann",
        "--kind",
        "password-hash",
        "--from",
        from,
    ];
    let refused = cli::run(cluster, &wrong).await;
    assert_eq!(refused.code, Some(2), "{}", refused.stderr);
    refused.stderr
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_secret_is_only_in_the_login_record() {
    let mut cluster = Cluster::start_with(Options {
        extra: "[log]\nlevel = \"debug,openraft=debug,holdfast_node=trace,holdfast_consensus=trace\"\n"
            .into(),
        ..Options::default()
    })
    .await;
    let client = cluster.client();
    let options = CallOptions::deadline(LEADER_LIMIT);
    let create = api::create("ann", "ann@example.com", &api::request_id());
    let created = client.create_account(create, &options).await.unwrap();
    for value in values() {
        let request = v1::AddCredentialRequest {
            name: api::account_name("ann"),
            credential: Some(v1::Credential {
                value: Some(value),
                ..Default::default()
            }),
            ..Default::default()
        };
        let added = client.add_credential(request, &options).await.unwrap();
        assert!(added.credential.is_some());
    }
    let typed = v1::GetLoginRecordRequest {
        parent: api::REALM.into(),
        identifier: "ann@example.com".into(),
        credential_kinds: vec![v1::CredentialKind::PasswordHash.into()],
        ..Default::default()
    };
    let record = client.get_login_record(typed, &options).await.unwrap();
    let Some(Value::PasswordHash(password)) = &record.credentials[0].value else {
        panic!("{record:?}")
    };
    assert!(password.hash.contains(SECRET));

    assert_clean("the refusal", &mistake(&cluster).await);
    assert_clean("an answer", &answers(&cluster, created.consistency_token).await);
    for command in [
        &["export"][..],
        &["account", "history", "ann", "--output", "json"],
        &["credential", "list", "ann"],
        &["cluster", "status", "--output", "json"],
    ] {
        let output = cli::run(&cluster, command).await;
        assert_eq!(output.code, Some(0), "{command:?}: {}", output.stderr);
        assert_clean(&command.join(" "), &output.stdout);
    }
    // A restarted node reads its log again, and the others tell it what it has missed.
    let leader = cluster.leader().await;
    cluster.kill(leader);
    cluster.leader_other_than(leader).await;
    cluster.spawn(leader);
    cluster.converge().await;
    for id in cluster.founders() {
        assert_clean(
            "the metrics",
            &http_get(&cluster.metrics_address(id), "/metrics").await,
        );
        assert_clean("the log", &cluster.log(id));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn credentials_are_managed_on_the_command_line() {
    let cluster = Cluster::single().await;
    let created = cli::run(&cluster, &["account", "create", "--id", "ann"]).await;
    assert_eq!(created.code, Some(0), "{}", created.stderr);
    let file = cluster.path().join("hash");
    std::fs::write(&file, fake_password_hash("password") + "\n").unwrap();
    let add = [
        "credential",
        "add",
        "ann",
        "--kind",
        "password-hash",
        "--output",
        "json",
    ];
    let mut command = cli::command(&cluster, &add);
    command.stdin(std::fs::File::open(&file).unwrap());
    let added = CommandOutput::from(command.output().unwrap()).json();
    let id = added["credential"]["credential_id"].as_str().unwrap();

    let listed = cli::run(&cluster, &["credential", "list", "ann", "--output", "json"]).await;
    let listed = listed.json();
    assert_eq!(listed["credentials"][0]["kind"], "password-hash");
    assert_eq!(listed["credentials"][0]["credential_id"], id);
    let revoke = ["credential", "revoke", "ann", id];
    let revoked = cli::run(&cluster, &revoke).await;
    assert_eq!(revoked.code, Some(0), "{}", revoked.stderr);
    let again = cli::run(&cluster, &revoke).await;
    assert_eq!(again.code, Some(3), "{}", again.stderr);
}
