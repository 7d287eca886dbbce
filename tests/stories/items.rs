//! Items and realms on the command line and through the Rust client, with real processes.

use std::fs;

use holdfast_client::{CallOptions, Client, v1};
use holdfast_tests::api::http_call;
use holdfast_tests::cli::{self, CommandOutput};
use holdfast_tests::cluster::Cluster;
use serde_json::{Value, json};

/// Runs a command whose arguments have no spaces. `$` stands for the cluster's folder.
async fn run(cluster: &Cluster, line: &str) -> CommandOutput {
    let line = format!("{line} --output json").replace('$', cluster.path().to_str().unwrap());
    cli::run(cluster, &line.split(' ').collect::<Vec<_>>()).await
}

async fn succeeds(cluster: &Cluster, lines: &[&str]) {
    for line in lines {
        let output = run(cluster, line).await;
        assert_eq!(output.code, Some(0), "{line}: {}", output.stderr);
    }
}

/// The items of a realm, without their etags.
async fn exported(cluster: &Cluster, realm: &str) -> Vec<Value> {
    let output = run(cluster, &format!("item export --realm {realm}")).await;
    let mut items: Vec<Value> = output
        .stdout
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    items.iter_mut().for_each(|item| item["etag"] = Value::Null);
    items.sort_by_key(Value::to_string);
    items
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_realm_is_copied_with_its_rules_accounts_and_items() {
    let cluster = Cluster::single().await;
    fs::write(cluster.path().join("bytes"), [0, 255, 10]).unwrap();
    let filling = [
        "collection set notes --feed true --read-roles support,application",
        "collection set tokens --default-ttl 30d --on-merge delete",
        "realm share --of * --stored-bytes-max 100000",
        "account create --id ann",
        "account create --id bob",
        "item put ann notes a/%2F. --json [1,null]",
        "item put ann notes b --data-from $/bytes",
        "item add bob tokens n -3",
        "account delete bob",
        "export $/accounts.jsonl --restorable",
        "item export $/items.jsonl",
        "realm create copy",
        "import --restore $/accounts.jsonl --realm copy",
    ];
    succeeds(&cluster, &filling).await;
    assert_eq!(
        run(&cluster, "item put ann notes b --json 1 --if-absent")
            .await
            .code,
        Some(4)
    );
    assert_eq!(run(&cluster, "item get ann notes c").await.code, Some(3));
    assert_eq!(
        run(&cluster, "item get ann notes a/%2F. --raw").await.stdout,
        "[1,null]"
    );

    // As an editor on Windows saves it, with a line that has expired and one that is wrong.
    let lines = fs::read_to_string(cluster.path().join("items.jsonl")).unwrap();
    let old = json!({ "account_id": "ann", "collection": "notes", "key": "old", "json": "1", "expire_time": "2001-01-01T00:00:00Z" });
    let saved = format!("\u{feff}{lines}\n{old}\n{{\"secret\": 1}}\n").replace('\n', "\r\n");
    fs::write(cluster.path().join("saved.jsonl"), saved).unwrap();
    let first = run(&cluster, "item import $/saved.jsonl --realm copy").await;
    assert_eq!(
        first.json_with_code(7),
        json!({ "imported": 3, "existing": 0, "expired": 1, "rejected": 1 })
    );
    assert!(
        first.stderr.contains("line 6") && !first.stderr.contains("secret"),
        "{}",
        first.stderr
    );
    assert_eq!(
        run(&cluster, "item import $/items.jsonl --realm copy")
            .await
            .json()["existing"],
        3
    );
    assert_eq!(
        exported(&cluster, "copy").await,
        exported(&cluster, "default").await
    );
    let (original, copy) = (
        run(&cluster, "realm get").await.json(),
        run(&cluster, "realm get --realm copy").await.json(),
    );
    for part in ["config", "usage"] {
        assert_eq!(original["realm"][part], copy["realm"][part]);
    }

    let history = run(&cluster, "account history ann --items --limit 1")
        .await
        .json();
    assert_eq!(
        history["items"],
        json!([{ "collection": "notes", "key": "b", "deleted": false }])
    );
    succeeds(&cluster, &["realm delete copy --confirm copy"]).await;
    assert_eq!(run(&cluster, "item list ann --realm copy").await.code, Some(3));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gathered_items_survive_their_leader_and_only_streams_that_ask_get_their_changes() {
    let mut cluster = Cluster::start().await;
    succeeds(
        &cluster,
        &["collection set notes --feed true", "account create --id ann"],
    )
    .await;
    let (client, options) = (
        cluster.client(),
        CallOptions::deadline(std::time::Duration::from_secs(60)),
    );
    let gather = client.gather("realms/default", options.clone());
    let put = async |key: u32| {
        let write = v1::ItemWrite {
            collection: "notes".into(),
            key: key.to_string(),
            change: Some(v1::item_write::Change::Json(key.to_string())),
            ..Default::default()
        };
        let name = "realms/default/accounts/ann".into();
        gather
            .transact(v1::TransactRequest {
                name,
                writes: vec![write],
                ..Default::default()
            })
            .await
            .unwrap()
    };
    let start = put(0).await.consistency_token;
    futures::future::join_all((1..200).map(put)).await;
    cluster.kill(cluster.leader().await);
    let get = async |key: u32| gather.get_item("ann", "notes", &key.to_string()).await.unwrap();
    let found = futures::future::join_all((0..201).map(get)).await;
    for (key, item) in found.into_iter().enumerate() {
        let value = (key < 200).then(|| v1::item::Value::Json(key.to_string()));
        assert_eq!(item.and_then(|item| item.value), value);
    }

    succeeds(&cluster, &["account delete ann"]).await;
    for (include_items, expected) in [(false, 0), (true, 199)] {
        let request = v1::WatchAccountsRequest {
            parent: "realms/default".into(),
            start: Some(v1::watch_accounts_request::Start::ConsistencyToken(start.clone())),
            include_items,
            ..Default::default()
        };
        let mut watch = client.watch_accounts(request, &options).await.unwrap();
        let mut changes: Vec<v1::AccountChange> = Vec::new();
        while changes
            .last()
            .is_none_or(|last| last.kind() != v1::ChangeKind::DeletionRequested)
        {
            changes.extend(watch.next().await.unwrap().changes);
        }
        assert_eq!(
            changes.iter().map(|change| change.items.len()).sum::<usize>(),
            expected
        );
    }
}

/// The commands under a heading of the page about items.
pub(crate) fn recipe(heading: &str) -> &'static str {
    let page = include_str!("../../docs/items.md");
    let (_, section) = page.split_once(&format!("# {heading}\n")).unwrap();
    section.split("```").nth(1).unwrap().strip_prefix("sh").unwrap()
}

/// Runs commands in a shell, up to the first that fails. Returns all that they print.
async fn shell(cluster: &Cluster, script: &str, succeeds: bool) -> String {
    let holdfast = cli::command(cluster, &[]);
    let mut shell = std::process::Command::new("bash");
    shell.args(["-ec", &format!("holdfast() {{ \"$0\" \"$@\"; }}\n{script}")]);
    shell.arg(holdfast.get_program());
    shell.envs(
        holdfast
            .get_envs()
            .filter_map(|(name, value)| Some((name, value?))),
    );
    let output = cli::finish(shell).await;
    let printed = output.stdout + &output.stderr;
    assert_eq!(output.code == Some(0), succeeds, "{script}: {printed}");
    printed
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_recipes_do_what_their_page_says() {
    let cluster = Cluster::single().await;
    let prints = async |script: &str, succeeds, expected: &str| {
        let printed = shell(&cluster, script, succeeds).await;
        assert!(printed.contains(expected), "{script}: {printed}");
    };
    let transaction = |heading| &recipe(heading)[recipe(heading).find("echo").unwrap()..];
    shell(&cluster, recipe("Recipes"), true).await;

    prints(recipe("A limit per address"), true, "1").await;
    let add = "holdfast item add - limits 203.0.113.7 9 --maximum 10";
    prints(add, true, "10").await;
    prints(add, false, "COUNTER_OUT_OF_BOUNDS").await;

    prints(recipe("A transfer"), true, "70, 30").await;
    prints(transaction("A transfer"), true, "40, 60").await;
    prints(transaction("A transfer"), true, "10, 90").await;
    prints(
        transaction("A transfer"),
        false,
        "parts[0].writes[0].increment.minimum",
    )
    .await;
    assert_eq!(
        run(&cluster, "item get noah credit balance --raw").await.stdout,
        "90"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_lists_checks_rotates_and_ends_sessions() {
    let cluster = Cluster::single().await;
    let prints = async |script: &str, succeeds, expected: &str| {
        let printed = shell(&cluster, script, succeeds).await;
        assert!(printed.contains(expected), "{script}: {printed}");
        printed
    };
    let declaration = include_str!("../../docs/sessions.md")
        .split("```")
        .nth(1)
        .unwrap();
    prints(declaration.strip_prefix("sh").unwrap(), true, "12h").await;
    prints("holdfast account create --id mia", true, "mia").await;
    prints(
        "holdfast item put mia sessions 5e88 --json 1",
        false,
        "SESSION_STAMP_MISSING",
    )
    .await;
    let (client, options) = (cluster.client(), CallOptions::default());
    let sessions = client.sessions("realms/default", "sessions", options.clone());
    let mut tokens = Vec::new();
    for _ in 0..6 {
        let read = request(&json!({ "name": "realms/default/accounts/mia" }));
        let record = client.get_login_record(read, &options).await.unwrap();
        let login = request(&json!({ "method": "link", "session": { "json": "\"phone\"" } }));
        tokens.push(sessions.begin(&record, login).await.unwrap().as_str().to_owned());
    }
    let with =
        |token: &str, command: &str| format!("printf '%s\\r\\n' '{token}' | holdfast session {command}");
    prints(&with(&tokens[0], "check sessions"), false, "has no session").await;
    let listed = sessions.list("mia").await.unwrap().into_iter();
    let ids: Vec<String> = listed.map(|item| item.session.unwrap().id).collect();
    assert_eq!(
        prints("holdfast session list mia sessions", true, "phone")
            .await
            .lines()
            .count(),
        6
    );
    let rotated = prints(&with(&tokens[1], "rotate sessions"), true, "").await;
    prints(&with(rotated.trim(), "check sessions --slide"), true, &ids[0]).await;
    let end = format!("holdfast session end mia sessions {}", ids[0]);
    prints(&end, true, "has ended").await;
    prints(&end, false, "nothing has ended").await;
    prints(&end.replace("end", "end-others"), false, "nothing has ended").await;
    assert!(sessions.end_by_id("mia", &ids[1]).await.unwrap());
    prints(
        &format!("holdfast session end-others mia sessions {}", ids[2]),
        true,
        "have ended",
    )
    .await;
    assert!(!sessions.end_others(&tokens[5]).await.unwrap());
    assert!(sessions.end_others(&tokens[3]).await.unwrap());
    assert_eq!(sessions.list("mia").await.unwrap().len(), 1);
    assert!(sessions.required(&tokens[3]).await.unwrap().required);
    let ended = sessions.required(&tokens[5]).await.unwrap_err();
    assert_eq!(ended.reason, "ITEM_NOT_FOUND");
    prints("holdfast account export mia --session-values", true, "phone").await;
    prints(
        "holdfast collection set sessions --absolute-timeout 0s | grep 12h",
        false,
        "",
    )
    .await;
}

const HASH: &str = "$pbkdf2-sha256$i=1000$c2FsdA$c3RhbmQtaW4gZm9yIGEgaGFzaA";

/// A request from its JSON.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rust_client_finishes_a_login_and_notices_a_reused_token() {
    let cluster = Cluster::single().await;
    let setup =
        "holdfast collection set web --sessions --idle-timeout 1h && holdfast account create --id mia";
    shell(&cluster, setup, true).await;
    let (client, options) = (cluster.client(), CallOptions::default());
    let (name, totp) = (
        "realms/default/accounts/mia",
        json!({ "secret": "c2VjcmV0c2VjcmV0c2VjcmV0" }),
    );
    let add = request(&json!({ "name": name, "credential": { "totp": totp } }));
    client.add_credential(add, &options).await.unwrap();
    let sessions = client.sessions("realms/default", "web", options.clone());
    let read = request(&json!({ "name": name }));
    let record = client.get_login_record(read, &options).await.unwrap();
    let alone = request(&json!({ "method": "link", "session": { "json": "1" } }));
    let refused = sessions.begin(&record, alone).await.unwrap_err();
    assert_eq!(refused.reason, "SECOND_FACTOR_REQUIRED");

    let pending = sessions.pend(&record, "link").await.unwrap();
    assert!(
        sessions
            .finish(pending.as_str(), |_| None)
            .await
            .unwrap()
            .is_none()
    );
    let right = |record: &v1::GetLoginRecordResponse| -> Option<v1::CompleteLoginRequest> {
        assert_eq!(record.activity.as_ref().unwrap().second_factor_failures, 1);
        let step = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() / 30;
        let used =
            json!({ "credentialId": record.credentials[0].credential_id, "timeStep": step.to_string() });
        Some(request(
            &json!({ "method": "totp", "totp": used, "session": { "json": "1" } }),
        ))
    };
    let (first, _) = sessions.finish(pending.as_str(), right).await.unwrap().unwrap();
    assert!(sessions.pending(pending.as_str()).await.unwrap().is_none());

    let value = v1::update_item_request::Value::Json("2".into());
    assert!(sessions.save(first.as_str(), value).await.unwrap());
    let (second, _) = sessions.refresh(first.as_str(), &[]).await.unwrap().unwrap();
    let (third, found) = sessions.refresh(second.as_str(), &[]).await.unwrap().unwrap();
    assert_eq!(found.item.unwrap().value, Some(v1::item::Value::Json("2".into())));
    // Until then, two tabs may race.
    tokio::time::sleep(std::time::Duration::from_millis(10_500)).await;
    let reused = sessions.refresh(second.as_str(), &[]).await.unwrap_err();
    assert_eq!(reused.reason, "SESSION_TOKEN_REUSED");
    assert!(sessions.check(third.as_str(), &[]).await.unwrap().is_none());
}

fn request<M: prost::Name + Default>(fields: &Value) -> M {
    holdfast_wire::json::to_message(fields).unwrap()
}

/// Logs Lena in with the password that has this hash.
async fn log_in(client: &Client, hash: &str) {
    let options = CallOptions::default();
    let typed = request(&json!({
        "parent": "realms/default",
        "identifier": "LENA@example.org",
        "credentialKinds": ["CREDENTIAL_KIND_PASSWORD_HASH"],
    }));
    let record = Box::pin(client.get_login_record(typed, &options)).await.unwrap();
    let stored = &record.credentials[0];
    assert!(matches!(&stored.value, Some(v1::credential::Value::PasswordHash(one)) if one.hash == hash));
    let success = request(&json!({
        "name": record.name,
        "result": "LOGIN_RESULT_SUCCESS",
        "method": "password",
        "password": { "credentialId": stored.credential_id, "etag": stored.etag },
    }));
    let login = Box::pin(client.record_login(success, &options)).await.unwrap();
    assert_eq!(login.state(), v1::AccountState::Active);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_recipe_for_a_sign_up_ends_with_a_login_and_a_reset() {
    let cluster = Cluster::single().await;
    let (client, options) = (cluster.client(), CallOptions::default());
    succeeds(&cluster, &["realm update --unverified hold-only"]).await;
    let file = cluster.path().join("hash.txt");
    fs::write(&file, HASH).unwrap();
    let sign_up = recipe("A sign-up with a code").replace("hash.txt", file.to_str().unwrap());
    let guess = |typed: &str| {
        sign_up
            .replace("Lena@Example.org", typed)
            .replacen("481516", "7", 1)
    };

    for typed in ["eve@x.org", "Eve@x.org", "EVE@x.org", "eve@X.org", "eve@x.ORG"] {
        let printed = shell(&cluster, &guess(typed), false).await;
        assert!(printed.contains("ITEM_VALUE_MISMATCH"), "{printed}");
    }
    let printed = shell(&cluster, &guess("eVe@x.org"), false).await;
    assert!(printed.contains("COUNTER_OUT_OF_BOUNDS"), "{printed}");
    for typed in ["\u{ff45}ve@x.org", "' eve@x.org'"] {
        shell(&cluster, &sign_up.replace("Lena@Example.org", typed), false).await;
    }

    shell(&cluster, &sign_up, true).await;
    let used = run(&cluster, "item get - codes code/lena@example.org").await;
    assert_eq!(used.code, Some(3));
    log_in(&client, HASH).await;

    // Beside a verified number, an unverified address would get no code for a reset.
    let phone = [
        "account identifiers lena --add phone=+4915112345678",
        "account identifiers lena --verify phone=+4915112345678",
    ];
    succeeds(&cluster, &phone).await;
    let (name, purpose) = ("realms/default/accounts/lena", "CODE_PURPOSE_SET_PASSWORD");
    let ask = request(&json!({
        "name": name,
        "purpose": purpose,
        "identifier": { "kind": "IDENTIFIER_KIND_EMAIL", "value": "lena@example.org" },
        "method": "email_link",
    }));
    let link = Box::pin(client.create_verification_code(ask, &options))
        .await
        .unwrap();
    let hash = HASH.replace("1000", "2000");
    let reset = request(&json!({
        "name": name,
        "purpose": purpose,
        "code": link.code,
        "passwordHash": { "hash": hash },
    }));
    Box::pin(client.redeem_verification_code(reset, &options))
        .await
        .unwrap();
    log_in(&client, &hash).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_recipe_for_a_family_survives_merges_and_purges() {
    let cluster = Cluster::single().await;
    shell(&cluster, recipe("Recipes"), true).await;
    shell(&cluster, recipe("A family of at most six"), true).await;
    for (line, succeeds, expected) in [
        ("account create --id zoe", true, ""),
        (
            "item put zoe seats f81d/2 --json 1",
            false,
            "ITEM_KEY_UNAVAILABLE",
        ),
        ("item put noah seats other/2 --json 1", false, "LIMIT_EXCEEDED"),
        ("account merge zoe mia", true, ""),
        ("item lookup seats f81d/1", true, "zoe"),
        ("account unmerge mia", true, ""),
        ("item lookup seats f81d/1", true, "mia"),
        ("account purge noah --reason asked", true, ""),
        ("item put zoe seats f81d/2 --json 1", true, ""),
        ("account purge mia --reason asked", true, ""),
        ("item lookup seats f81d/1", false, "ITEM_NOT_FOUND"),
    ] {
        let printed = shell(&cluster, &format!("holdfast {line}"), succeeds).await;
        assert!(printed.contains(expected), "{line}: {printed}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_import_brings_unique_keys_back_and_reports_those_of_other_accounts() {
    let cluster = Cluster::single().await;
    let copying = [
        "collection set keys --unique-keys true",
        "account create --id ann",
        "account create --id bob",
        "item put ann keys a --json 1",
        "item put ann keys b --json 2",
        "export $/accounts.jsonl --restorable",
        "item export $/items.jsonl",
        "realm create copy",
        "import --restore $/accounts.jsonl --realm copy",
        "item put bob keys b --json 3 --realm copy",
    ];
    succeeds(&cluster, &copying).await;
    let counts = run(&cluster, "item import $/items.jsonl --realm copy")
        .await
        .json_with_code(7);
    assert_eq!(
        counts,
        json!({ "imported": 1, "existing": 0, "expired": 0, "rejected": 1 })
    );
    assert_eq!(
        run(&cluster, "item take - keys a --realm copy").await.json()["account_id"],
        "ann"
    );
    for (realm, owner) in [("default", "ann"), ("copy", "bob")] {
        let request = json!({ "parent": format!("realms/{realm}"), "collection": "keys", "key": "b" });
        let (_, found) = http_call(
            &cluster.client_address(1),
            "ItemService/LookupItem",
            &request.to_string(),
        )
        .await;
        assert_eq!(found["accountId"], owner);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_list_across_accounts_names_them() {
    let cluster = Cluster::single().await;
    let filling = [
        "collection set tokens",
        "account create --id bob",
        "item add bob tokens n 1",
    ];
    succeeds(&cluster, &filling).await;
    for account in ["-", "bob"] {
        let table = cli::run(&cluster, &["item", "list", account]).await.stdout;
        assert!(
            table.contains("tokens") && table.contains("bob") == (account == "-"),
            "{table}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_export_brings_the_realms_own_items_and_their_rules() {
    let cluster = Cluster::single().await;
    let copying = [
        "collection set limits --owner realm --default-ttl 1h",
        "collection set cards --owner realm --no-personal-data true",
        "account create --id ann",
        "item add - limits 203.0.113.7 1 --maximum 1",
        "item put - cards a --json 50",
        "export $/accounts.jsonl --restorable",
        "item export $/items.jsonl",
        "realm create copy",
        "import --restore $/accounts.jsonl --realm copy",
        "item import $/items.jsonl --realm copy",
    ];
    succeeds(&cluster, &copying).await;
    let items = exported(&cluster, "default").await;
    assert_eq!((items.len(), &items[0]["account_id"]), (2, &json!("-")));
    assert_eq!(exported(&cluster, "copy").await, items);
    let refused = run(
        &cluster,
        "item add - limits 203.0.113.7 1 --maximum 1 --realm copy",
    )
    .await;
    assert!((refused.stdout + &refused.stderr).contains("COUNTER_OUT_OF_BOUNDS"));
}
