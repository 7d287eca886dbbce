//! Imports of what other services export (`--from`).

use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use holdfast_tests::cluster::Cluster;
use holdfast_tests::{api, cli};
use serde_json::{Value, json};

use super::{export, finish};

/// An exported file: its name, the service that wrote it, its content, and for each user the email
/// address, the id that the account must have (empty: any) and its state.
type Export = (
    &'static str,
    &'static str,
    &'static str,
    &'static [(&'static str, &'static str, &'static str)],
);

const EXPORTS: [Export; 7] = [
    (
        "auth0.ndjson",
        "auth0",
        include_str!("exports/auth0.ndjson"),
        &[
            ("mia.berg@example.org", "auth0|64b7f0c2a9d1e30012ab34cd", "ACTIVE"),
            ("omar@example.org", "", "SUSPENDED"),
        ],
    ),
    (
        "auth0.csv",
        "auth0",
        include_str!("exports/auth0.csv"),
        &[("lena@example.org", "auth0|64b7f0c2a9d1e30012ab34ce", "ACTIVE")],
    ),
    (
        "cognito.json",
        "cognito",
        include_str!("exports/cognito.json"),
        &[(
            "yuki@example.org",
            "5f0c8f1e-7f6e-4a53-9a43-0b8f6d1c2e11",
            "ACTIVE",
        )],
    ),
    (
        "cognito.csv",
        "cognito",
        include_str!("exports/cognito.csv"),
        &[
            ("marta@example.org", "", "ACTIVE"),
            (
                "ada.n@example.org",
                "7c1d6f2a-2b4e-4c7a-8a55-3f1e9d0b6a42",
                "ACTIVE",
            ),
        ],
    ),
    (
        "firebase.json",
        "firebase",
        include_str!("exports/firebase.json"),
        &[("ravi@example.org", "x8Jf2kQpLwZr5TnYb3VcD1mSg9H2", "SUSPENDED")],
    ),
    (
        "firebase.csv",
        "firebase",
        include_str!("exports/firebase.csv"),
        &[("nina@example.org", "Q2wE4rT6yU8iO0pA1sD3fG5hJ7kL", "ACTIVE")],
    ),
    (
        "keycloak-realm.json",
        "keycloak",
        include_str!("exports/keycloak-realm.json"),
        &[(
            "tom.k@example.org",
            "0b9f7a52-3c1d-4e8e-9f60-7d2c5b8a1e34",
            "ACTIVE",
        )],
    ),
];

/// The account with this email address.
async fn by_email(cluster: &Cluster, email: &str) -> Value {
    let lookup = ["account", "lookup", "email", email, "--output", "json"];
    let found = cli::run(cluster, &lookup).await.json();
    found["account"].clone()
}

/// Writes a file and imports it.
async fn import(cluster: &Cluster, directory: &Path, file: (&str, &[u8]), options: &[&str]) -> Value {
    let path = directory.join(file.0);
    fs::write(&path, file.1).unwrap();
    let mut arguments = vec!["import", path.to_str().unwrap(), "--output", "json"];
    arguments.extend(options);
    cli::run(cluster, &arguments).await.json()
}

/// Each file is imported with one command. A dry run says before what the import will do.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_of_four_services_are_found_by_email() {
    let cluster = Cluster::single().await;
    let directory = tempfile::tempdir().unwrap();
    for (name, service, content, users) in EXPORTS {
        let file = (name, content.as_bytes());
        let planned = import(
            &cluster,
            directory.path(),
            file,
            &["--from", service, "--dry-run"],
        )
        .await;
        assert_eq!(planned["dry_run"], true, "{name}: {planned}");
        let absent = cli::run(&cluster, &["account", "lookup", "email", users[0].0]).await;
        assert_eq!(absent.code, Some(3), "{name}: a dry run writes nothing");

        let done = import(&cluster, directory.path(), file, &["--from", service]).await;
        for count in ["created", "credentials", "rejected", "left_out"] {
            assert_eq!(done[count], planned[count], "{name}: {count}");
        }
        for (email, id, state) in users {
            let account = by_email(&cluster, email).await;
            assert_eq!(account["state"], *state, "{name}: {account}");
            assert!(id.is_empty() || account["account_id"] == *id, "{name}: {account}");
            let created = &account["attributes"]["created_at"]["timestamp"];
            assert!(name == "cognito.csv" || created.is_string(), "{name}: {account}");
        }
    }

    // The subject of a Google login finds its account, whichever service it came from.
    for (subject, id) in [
        ("104200000000000000007", "auth0|64b7f0c2a9d1e30012ab34cd"),
        ("104200000000000000008", "Q2wE4rT6yU8iO0pA1sD3fG5hJ7kL"),
        ("104200000000000000009", "0b9f7a52-3c1d-4e8e-9f60-7d2c5b8a1e34"),
    ] {
        let issuer = "https://accounts.google.com";
        let lookup = [
            "account", "lookup", "external", subject, "--issuer", issuer, "--output", "json",
        ];
        let found = cli::run(&cluster, &lookup).await.json();
        assert_eq!(found["account"]["account_id"], id);
    }
    let tom = by_email(&cluster, "tom.k@example.org").await;
    assert_eq!(tom["attributes"]["marketing_mail.weekly"], "true");
    assert_eq!(tom["attributes"]["realm_roles"], serde_json::json!(["customer"]));
    let nina = by_email(&cluster, "nina@example.org").await;
    assert_eq!(nina["attributes"]["custom_claims.level"], 2);
}

/// People can log in with the passwords that they had in the other service. A later import brings
/// the new ones.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn passwords_move_with_their_accounts() {
    let cluster = Cluster::single().await;
    let directory = tempfile::tempdir().unwrap();
    let realm = include_str!("exports/keycloak-realm.json");
    let without = ["--from", "keycloak", "--without-credentials"];
    let done = import(
        &cluster,
        directory.path(),
        ("realm.json", realm.as_bytes()),
        &without,
    )
    .await;
    assert_eq!(done["credentials"], 0, "{done}");
    assert!(done["left_out"].to_string().contains("password (pbkdf2-sha256)"));
    assert!(
        api::password_hashes(&cluster.client(), "tom.k@example.org")
            .await
            .is_empty()
    );

    let again = ["--from", "keycloak", "--mode", "upsert"];
    // The salt is `salt`, and the hashes are `stand-in for a hash` and `a newer stand-in`.
    let hashes = [
        ("c3RhbmQtaW4gZm9yIGEgaGFzaA", "l=19"),
        ("YSBuZXdlciBzdGFuZC1pbg", "l=16"),
    ];
    for (hash, expected) in hashes {
        let realm = realm.replace("c3RhbmQtaW4gZm9yIGEgaGFzaA==", hash);
        let done = import(
            &cluster,
            directory.path(),
            ("realm.json", realm.as_bytes()),
            &again,
        )
        .await;
        assert_eq!((&done["updated"], &done["credentials"]), (&json!(2), &json!(1)));
        let expected = format!("$pbkdf2-sha256$i=27500,{expected}$c2FsdA${hash}");
        assert_eq!(
            api::password_hashes(&cluster.client(), "tom.k@example.org").await,
            [expected]
        );
    }
}

/// Of several rows of one account, the last one decides, also about the password.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_password_of_an_account_remains() {
    const ROWS: u32 = 50;
    let cluster = Cluster::single().await;
    let directory = tempfile::tempdir().unwrap();
    let hash = |row: u32| {
        format!(
            "$pbkdf2-sha256$i={}$c2FsdA$c3RhbmQtaW4gZm9yIGEgaGFzaA",
            1_000 + row
        )
    };
    let mut table = "id,email,password\n".to_owned();
    for row in 1..=ROWS {
        table.push_str(&format!("ann,ann@example.org,{}\n", hash(row)));
    }
    let options = ["--from", "csv", "--mode", "upsert", "--replace"];
    let file = ("customers.csv", table.as_bytes());
    let done = import(&cluster, directory.path(), file, &options).await;
    assert_eq!(
        (&done["created"], &done["updated"]),
        (&json!(1), &json!(ROWS - 1))
    );
    assert_eq!(
        api::password_hashes(&cluster.client(), "ann@example.org").await,
        [hash(ROWS)]
    );
}

/// A credential that the cluster refuses is reported with its line, also by a dry run.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_truncated_hash_is_rejected_with_its_line() {
    let cluster = Cluster::single().await;
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("customers.csv");
    fs::write(
        &path,
        "id,email,password\nann,ann@example.org,$2b$10$truncated\nben,ben@example.org,\n",
    )
    .unwrap();
    let path = path.to_str().unwrap();
    for options in [&["--dry-run"][..], &[]] {
        let import = ["import", path, "--from", "csv", "--output", "json"];
        let command = [&import[..], options].concat();
        let output = cli::run(&cluster, &command).await;
        assert!(output.stderr.contains("line 2"), "{}", output.stderr);
        assert!(output.stderr.contains("bcrypt"), "{}", output.stderr);
        assert!(!output.stderr.contains("truncated"), "{}", output.stderr);
        let done = output.json_with_code(7);
        assert_eq!((&done["created"], &done["rejected"]), (&json!(1), &json!(1)));
        assert_eq!(done["incomplete"], 1);
    }
    let ann = by_email(&cluster, "ann@example.org").await;
    assert_eq!(ann["account_id"], "ann", "the account itself is there");
}

/// A restore keeps the time at which the service created a user.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_keeps_the_time_of_creation() {
    let cluster = Cluster::single().await;
    let directory = tempfile::tempdir().unwrap();
    let file = ("users.json", include_bytes!("exports/firebase.json").as_slice());
    let options = ["--from", "firebase", "--restore"];
    import(&cluster, directory.path(), file, &options).await;
    let account = by_email(&cluster, "ravi@example.org").await;
    assert_eq!(account["create_time"], "2020-10-06T15:35:35Z", "{account}");
    assert_eq!(account["attributes"]["created_at"], Value::Null);
}

/// Tables as spreadsheets save them: with a byte order mark, a title, empty rows, semicolons, and
/// columns in another language.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tables_from_a_spreadsheet_are_imported() {
    let cluster = Cluster::single().await;
    let directory = tempfile::tempdir().unwrap();
    let saved = include_str!("exports/cognito.csv")
        .replace(',', ";")
        .replace('\n', "\r\n");
    let saved = format!("\u{feff}Our users;;\r\n\r\n{saved};;;\r\n");
    let done = import(
        &cluster,
        directory.path(),
        ("saved.csv", saved.as_bytes()),
        &["--from", "cognito"],
    )
    .await;
    assert_eq!(done["created"], 2, "{done}");
    let marta = by_email(&cluster, "marta@example.org").await;
    assert_eq!(marta["locale"], "pt-PT");

    let customers = "Kundennummer;E-Mail;Vorname;Nachname;Tarif;Bemerkung\r\n\
                     K-7;ute@example.org;Ute;Groß;gold;x\r\n";
    // In windows-1252, these characters have the number that they have in Unicode.
    let bytes: Vec<u8> = customers.chars().map(|c| u8::try_from(c).unwrap()).collect();
    let options = [
        "--from",
        "csv",
        "--encoding",
        "windows-1252",
        "--map",
        "attributes.tier=Tarif",
        "--map",
        "ignore=Bemerkung",
    ];
    let done = import(&cluster, directory.path(), ("customers.csv", &bytes), &options).await;
    assert_eq!(done["left_out"][0]["field"], "Bemerkung", "{done}");
    let ute = by_email(&cluster, "ute@example.org").await;
    assert_eq!(ute["account_id"], "K-7");
    assert_eq!(ute["display_name"], "Ute Groß");
    assert_eq!(ute["attributes"]["tier"], "gold");
}

/// An import from another service is killed and started again, like any other. Every other account
/// has a password, which is stored in the same change as the account.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_import_of_another_service_is_resumed() {
    const USERS: usize = 20_000;
    let cluster = Cluster::single().await;
    let directory = tempfile::tempdir().unwrap();
    let (file, rejects) = (
        directory.path().join("acme-users-0.json"),
        directory.path().join("rejected.jsonl"),
    );
    let users: Vec<String> = (0..USERS)
        .map(|user| match user % 4 {
            0 => json!({
                "id": format!("user-{user}"), "email": format!("user{user}@example.org"),
                "credentials": [{
                    "type": "password",
                    "secretData": r#"{"value":"c3RhbmQtaW4gZm9yIGEgaGFzaA==","salt":"c2FsdA=="}"#,
                    "credentialData": r#"{"hashIterations":5,"algorithm":"pbkdf2-sha256"}"#,
                }],
            }),
            2 => json!({ "id": format!("user-{user}"), "email": format!("user{user}@example.org") }),
            _ => json!({ "id": format!("f:ldap:{user}") }),
        })
        .map(|user| user.to_string())
        .collect();
    let text = format!("{{\"realm\":\"acme\",\"users\":[\n{}\n]}}\n", users.join(",\n"));
    fs::write(&file, text).unwrap();
    let command = || {
        let mut command = cli::command(&cluster, &["import", "--from", "keycloak", "--output", "json"]);
        command
            .arg("--rejects")
            .arg(&rejects)
            .arg(&file)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command
    };
    let mut first = command().spawn().unwrap();
    while fs::metadata(&rejects).map_or(0, |metadata| metadata.len()) < 200_000 {
        assert!(first.try_wait().unwrap().is_none(), "the import ended too early");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    first.kill().unwrap();
    first.wait().unwrap();

    let summary = finish(command().spawn().unwrap()).await.json_with_code(7);
    let listed: Vec<u64> = fs::read_to_string(&rejects)
        .unwrap()
        .lines()
        .map(|entry| {
            let entry: Value = serde_json::from_str(entry).unwrap();
            entry["item"].as_u64().unwrap()
        })
        .collect();
    let expected: Vec<u64> = (1..=USERS as u64).filter(|item| item % 2 == 0).collect();
    assert_eq!(listed, expected, "{summary}");
    let accounts = export(&cluster, directory.path()).await;
    assert_eq!(accounts.len(), USERS / 2, "{summary}");
    for account in accounts.values() {
        assert_eq!(account["revision"], 1, "{account}");
    }
    for user in (0..USERS).step_by(1_000) {
        let hashes = api::password_hashes(&cluster.client(), &format!("user{user}@example.org")).await;
        assert_eq!(hashes.len(), 1, "user {user}");
    }
}
