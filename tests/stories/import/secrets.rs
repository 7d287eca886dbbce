//! A realm leaves with its credentials, enters another one whole, and follows a file as a mirror.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use holdfast_client::{CallOptions, v1};
use holdfast_tests::cli::{self, CommandOutput};
use holdfast_tests::cluster::Cluster;
use serde_json::{Value, json};

pub(crate) const HASH: &str = "$2y$05$tAt6lpxaoyGLveI8iX1a1uCHfOnOlHV5Jsfnwy.lBiC3G3XHaGZO2";

/// Runs a command in the cluster's folder, and expects this exit code. `< FILE` is its input.
pub(crate) async fn run(cluster: &Cluster, line: &str, code: i32) -> CommandOutput {
    let (words, input) = line.split_once(" < ").unwrap_or((line, "/dev/null"));
    let words: Vec<&str> = words.split(' ').chain(["--output", "json"]).collect();
    let mut command = cli::command(cluster, &words);
    command
        .current_dir(cluster.path())
        .stdin(fs::File::open(cluster.path().join(input)).unwrap());
    let output = cli::finish(command).await;
    assert_eq!(
        output.code,
        Some(code),
        "{line}: {}{}",
        output.stdout,
        output.stderr
    );
    assert!(!output.stderr.contains(HASH), "{line}: {}", output.stderr);
    output
}

/// Runs a command that must fail with these words.
pub(crate) async fn fails(cluster: &Cluster, line: &str, code: i32, words: &str) {
    let output = run(cluster, line, code).await;
    let said = output.stdout + &output.stderr;
    assert!(said.contains(words), "{line}: {said}");
}

pub(crate) fn write(cluster: &Cluster, name: &str, content: &str) {
    fs::write(cluster.path().join(name), content.replace("HASH", HASH)).unwrap();
}

/// The lines that an export prints, in the order of the ids, without what each import sets anew.
pub(crate) async fn exported(cluster: &Cluster, command: &str) -> Vec<Value> {
    let lasting = |line| {
        let mut fields: serde_json::Map<String, Value> = serde_json::from_str(line).unwrap();
        fields.retain(|name, _| !["name", "etag", "revision", "update_time"].contains(&name.as_str()));
        Value::from(fields)
    };
    let output = run(cluster, command, 0).await;
    let mut lines: Vec<Value> = output.stdout.lines().map(lasting).collect();
    lines.sort_by_key(|line| line["account_id"].to_string());
    lines
}

/// Logs Ann in with a recovery code. The error is the reason.
async fn use_code(cluster: &Cluster, id: &str, index: u32) -> Result<(), String> {
    let code = v1::RecoveryCodeUse {
        credential_id: id.to_owned(),
        index,
        etag: String::new(),
    };
    let request = v1::RecordLoginRequest {
        name: "realms/default/accounts/ann".to_owned(),
        result: v1::LoginResult::Success.into(),
        method: "recovery_code".to_owned(),
        used: Some(v1::record_login_request::Used::RecoveryCode(code)),
        ..Default::default()
    };
    let answer = cluster
        .client()
        .record_login(request, &CallOptions::default())
        .await;
    answer.map(drop).map_err(|error| error.reason.clone())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_realm_survives_export_and_import_whole() {
    let (old, new) = (Cluster::single().await, Cluster::single().await);
    let credentials = json!([
        { "recovery_codes": { "codes": [{ "hash": HASH }, { "hash": HASH.replace("tAt6", "uBu7") }] } },
        { "password_hash": { "hash": HASH } },
        { "totp": { "secret": "MTIzNDU2Nzg5MDEy", "digits": 8 } },
        { "passkey": { "raw_id": "AQID", "public_key": "pQECAyYgAQ==", "sign_count": 7 } },
    ]);
    write(
        &old,
        "ann",
        &json!({ "account_id": "ann", "credentials": credentials }).to_string(),
    );
    assert_eq!(run(&old, "import ann", 0).await.json()["credentials"], 4);
    for line in [
        "account create --id bob --email bob@example.org",
        "purpose set ads --callers mailer",
        "consent grant ann ads --text-version 1",
        "consent grant bob ads --text-version 1",
        "consent withdraw bob ads",
        "collection set tokens",
        "item put ann tokens once --json 1",
    ] {
        run(&old, line, 0).await;
    }
    let all = "export --credentials --restorable";
    let stored = &exported(&old, all).await[0]["credentials"];
    assert_eq!(stored[1]["password_hash"], credentials[1]["password_hash"]);
    assert_eq!(stored[3]["passkey"], credentials[3]["passkey"]);
    let codes = stored[0]["credential_id"].as_str().unwrap();
    use_code(&old, codes, 0).await.unwrap();

    fails(&old, "export --credentials --format csv", 2, "JSON").await;
    assert!(!run(&old, "export", 0).await.stdout.contains(HASH));
    let (accounts, items) = (new.path().join("accounts"), new.path().join("items"));
    run(&old, &format!("{all} {}", accounts.display()), 0).await;
    run(&old, &format!("item export {}", items.display()), 0).await;
    run(&new, "import accounts --restore", 0).await;
    run(&new, "item import items --dry-run", 0).await;
    assert_eq!(run(&new, "item import items", 0).await.json()["imported"], 1);
    for command in [all, "item export"] {
        assert_eq!(exported(&new, command).await, exported(&old, command).await);
    }
    assert_eq!(
        run(&new, "import accounts --mode compare", 0).await.json()["accepted"],
        2
    );
    let key = async |cluster| {
        run(cluster, "consent key ann ads --caller mailer", 0)
            .await
            .json()["keys"]
            .clone()
    };
    assert_eq!(key(&new).await, key(&old).await);
    assert_eq!(use_code(&new, codes, 0).await.unwrap_err(), "CREDENTIAL_USED");
    use_code(&new, codes, 1).await.unwrap();

    // A repeat brings no used token back, but another cluster gets it.
    for (cluster, imported) in [(&new, 0), (&old, 1)] {
        run(cluster, "item take ann tokens once", 0).await;
        run(cluster, &format!("item import {}", items.display()), 0).await;
        assert_eq!(exported(cluster, "item export").await.len(), imported);
    }
    run(&new, "import accounts --rejects rejected", 7).await;
    run(&new, "item import accounts --rejects no-items", 7).await;
    for name in ["accounts", "rejected", "no-items"] {
        let path = new.path().join(name);
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_to_string(&path).unwrap().lines().count(), 2);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mirror_follows_a_table_and_a_pipe() {
    let cluster = &Cluster::single().await;
    let header = "id,email,password,blocked,deleted";
    let rows = ["a", "b", "c", "d"].map(|id| format!("{id},{id}@example.org,HASH,f,f\n"));
    write(cluster, "before", &format!("{header}\n{}", rows.concat()));
    let rows = "a,a@example.org,,f,f\nb,gone,,f,t\nc,c@example.org,HASH,perhaps,f\nd,no address,HASH,t,f\n";
    write(cluster, "after", &format!("{header}\n{rows}"));
    let (mirror, compare) = (
        "import --from csv --mode mirror",
        "import --from csv --mode compare",
    );

    run(cluster, &format!("{mirror} before --dry-run"), 0).await;
    fails(cluster, &format!("{mirror} before"), 4, "realm mirror").await;
    run(cluster, "realm mirror --source shop", 0).await;
    run(cluster, &format!("{mirror} before"), 0).await;
    fails(
        cluster,
        &format!("{compare} - < after"),
        7,
        "line 2: ACCOUNT_DIFFERS: the account differs in credentials",
    )
    .await;
    run(cluster, &format!("{compare} before"), 0).await;

    let done = run(cluster, &format!("{mirror} - < after"), 7)
        .await
        .json_with_code(7);
    assert_eq!(done["rejected_by_reason"], json!({ "MALFORMED_LINE": 2 }));
    let expect = async |states: [&str; 4], credentials: [usize; 4]| {
        let accounts = exported(cluster, "export --credentials").await;
        for (at, state) in states.into_iter().enumerate() {
            assert_eq!(accounts[at]["state"], state, "{accounts:?}");
            assert_eq!(
                accounts[at]["credentials"].as_array().unwrap().len(),
                credentials[at],
                "{accounts:?}"
            );
        }
    };
    expect(["ACTIVE", "PENDING_DELETION", "SUSPENDED", "SUSPENDED"], [0; 4]).await;
    run(cluster, &format!("{mirror} before"), 0).await;
    run(cluster, &format!("{compare} before"), 0).await;

    write(
        cluster,
        "lines",
        "{\"account_id\":\"a\",\"state\":\"DELETED\"}\n{\"account_id\":\"b\",\"credentials\":\"HASH\"}\n",
    );
    run(cluster, "import --mode mirror - < lines", 7).await;
    expect(
        ["PENDING_DELETION", "SUSPENDED", "ACTIVE", "ACTIVE"],
        [0, 0, 1, 1],
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_ignored_password_does_not_count_as_stored() {
    let cluster = &Cluster::single().await;
    write(cluster, "hash", &HASH.replace("tAt6", "uBu7"));
    write(cluster, "users", "id,name,password\nann,Ann,HASH\n");
    run(cluster, "account create --id ann", 0).await;
    run(cluster, "credential add ann --kind password-hash --from hash", 0).await;
    let done = run(cluster, "import users --from csv --mode upsert --replace", 0)
        .await
        .json();
    assert_eq!(
        (&done["credentials"], &done["credentials_ignored"]),
        (&json!(0), &json!(1))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_hold_says_that_its_values_are_missing() {
    let cluster = &Cluster::single().await;
    let is_missing = async |realm: &str| {
        let held = run(cluster, &format!("account held ada --case 7 --realm {realm}"), 0).await;
        held.stderr
            .contains("the values that the hold has kept are missing")
    };
    run(cluster, "account create --id ada", 0).await;
    run(cluster, "account hold ada --case 7", 0).await;
    assert!(!is_missing("default").await);
    run(cluster, "account update ada --display-name Later", 0).await;
    assert!(!is_missing("default").await);
    write(cluster, "all.jsonl", &run(cluster, "export", 0).await.stdout);
    run(cluster, "realm create copy", 0).await;
    run(cluster, "import --restore --realm copy - < all.jsonl", 0).await;
    assert!(is_missing("copy").await);
}
