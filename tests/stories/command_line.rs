//! The command line, both with JSON output and exit codes for scripts and with tables for people.

use holdfast_tests::api::http_get;
use holdfast_tests::cli::{self, CommandOutput};
use holdfast_tests::cluster::{Cluster, Options};
use serde_json::{Value, json};

async fn account(cluster: &Cluster, args: &[&str]) -> CommandOutput {
    let args: Vec<&str> = ["account"]
        .iter()
        .chain(args)
        .chain(&["--output", "json"])
        .copied()
        .collect();
    cli::run(cluster, &args).await
}

fn account_of(output: &CommandOutput) -> Value {
    output.json()["account"].clone()
}

/// Exit code 3 is for something that does not exist, 4 for a taken identifier or a stale etag, and
/// 2 for malformed input.
async fn commands_fail_with_their_exit_codes(cluster: &Cluster, stale_etag: &str) {
    let late = ["update", "ada", "--display-name", "Late", "--etag", stale_etag];
    let failures: [(&[&str], i32); 4] = [
        (&["get", "nobody"], 3),
        (&["lookup", "phone", "+442079460958"], 3),
        (&["create", "--email", "ada@example.com"], 4),
        (&late, 4),
    ];
    for (args, code) in failures {
        let failed = account(cluster, args).await;
        assert_eq!(failed.code, Some(code), "{args:?}: {}", failed.stderr);
    }
    let malformed = account(cluster, &["create", "--email", "no-at-sign"]).await;
    assert_eq!(malformed.code, Some(2), "{}", malformed.stderr);
    let error: Value = serde_json::from_str(malformed.stderr.lines().last().unwrap()).unwrap();
    assert_eq!(
        error["error"]["field_violations"][0]["field"], "account.identifiers[0].value",
        "{error}"
    );
}

async fn the_history_has_every_change(cluster: &Cluster) {
    let history = account(cluster, &["history", "ada"]).await;
    assert_eq!(history.json()["kind"], "CREATED", "{}", history.stdout);
    assert_eq!(history.stdout.lines().count(), 5, "{}", history.stdout);
    let table = cli::run(cluster, &["account", "history", "ada", "--limit", "1"]).await;
    assert!(
        table.stdout.contains("UNDELETED") && table.stderr.contains("--limit 0"),
        "{}",
        table.stdout
    );
}

/// Creates, finds, changes, deletes and restores an account, and checks the exit code of each step.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_life_of_an_account_in_commands() {
    let cluster = Cluster::start().await;
    let create = [
        "create",
        "--id",
        "ada",
        "--display-name",
        "Ada Lovelace",
        "--email",
        "Ada@Example.com",
        "--phone",
        "+44 20 7946 0958",
        "--attribute",
        "tier=gold",
        "--label",
        "team=analytics",
    ];
    let created = account_of(&account(&cluster, &create).await);
    assert_eq!(
        (&created["account_id"], &created["state"]),
        (&json!("ada"), &json!("ACTIVE")),
        "{created}"
    );

    for (kind, spelling) in [("email", "ADA@example.COM"), ("phone", "+442079460958")] {
        let found = account_of(&account(&cluster, &["lookup", kind, spelling]).await);
        assert_eq!(found["account_id"], "ada");
    }
    let etag = created["etag"].as_str().unwrap();
    let updated = account_of(
        &account(
            &cluster,
            &["update", "ada", "--display-name", "Countess", "--etag", etag],
        )
        .await,
    );
    assert_eq!(updated["display_name"], "Countess");

    let changes = [
        "identifiers",
        "ada",
        "--add",
        "username=ada_l",
        "--remove",
        "phone=+442079460958",
    ];
    let changed = account_of(&account(&cluster, &changes).await);
    let kinds: Vec<&Value> = changed["identifiers"]
        .as_array()
        .unwrap()
        .iter()
        .map(|one| &one["kind"])
        .collect();
    assert_eq!(kinds, [&json!("email"), &json!("username")], "{changed}");

    commands_fail_with_their_exit_codes(&cluster, etag).await;

    let deleted = account_of(&account(&cluster, &["delete", "ada"]).await);
    assert_eq!(deleted["state"], "PENDING_DELETION");
    assert_eq!(
        account(&cluster, &["update", "ada", "--display-name", "Ghost"])
            .await
            .code,
        Some(4)
    );
    let back = account_of(&account(&cluster, &["undelete", "ada"]).await);
    assert_eq!(back["state"], "ACTIVE");

    let listed = account(&cluster, &["list"]).await;
    assert_eq!(listed.code, Some(0), "{}", listed.stderr);
    assert!(listed.stdout.contains("ada"), "{}", listed.stdout);

    the_history_has_every_change(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_restriction_is_added_or_removed() {
    let cluster = Cluster::single().await;
    let create = ["create", "--id", "eve", "--restriction", "fraud"];
    account_of(&account(&cluster, &create).await);
    let steps: [(&[&str], &[&str]); 5] = [
        (&["--add-restriction", "chargeback"], &["chargeback", "fraud"]),
        // Repeating a command changes nothing.
        (&["--add-restriction", "chargeback"], &["chargeback", "fraud"]),
        (
            &["--remove-restriction", "fraud", "--display-name", "Eve"],
            &["chargeback"],
        ),
        (&["--remove-restriction", "fraud"], &["chargeback"]),
        (&["--remove-restriction", "chargeback"], &[]),
    ];
    for (options, expected) in steps {
        let update = [&["update", "eve"][..], options].concat();
        let eve = account_of(&account(&cluster, &update).await);
        let restrictions = eve["restrictions"].as_array().into_iter().flatten();
        let codes: Vec<&str> = restrictions.map(|one| one["code"].as_str().unwrap()).collect();
        assert_eq!(codes, expected, "{options:?}");
        let state = if expected.is_empty() {
            "ACTIVE"
        } else {
            "SUSPENDED"
        };
        assert_eq!(eve["state"], state);
    }
}

/// The status as a table for operators, and as JSON for programs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cluster_is_shown_as_a_table_and_as_json() {
    let mut cluster = Cluster::start().await;
    // All nodes respond.
    cluster.converge().await;
    let output = cli::run(&cluster, &["cluster", "status"]).await;
    assert_eq!(output.code, Some(0), "{}", output.stderr);
    for id in cluster.founders() {
        let address = cluster.client_address(id);
        assert!(output.stdout.contains(&address), "{address}: {}", output.stdout);
    }
    let document = cli::run(&cluster, &["cluster", "status", "--output", "json"])
        .await
        .json();
    assert_eq!(document["nodes"].as_array().unwrap().len(), 3, "{document}");
    let version = env!("CARGO_PKG_VERSION");
    assert_eq!(document["nodes"][0]["version"], version, "{document}");
    let program = cli::run(&cluster, &["--version"]).await;
    assert_eq!(program.stdout.trim(), format!("holdfast {version}"));

    // With two nodes down, the third still answers. The exit code says that there is no leader.
    let leader = cluster.leader().await;
    for id in cluster.founders().into_iter().filter(|id| *id != leader) {
        cluster.kill(id);
    }
    let end = std::time::Instant::now() + std::time::Duration::from_secs(30);
    loop {
        let output = cli::run(&cluster, &["cluster", "status"]).await;
        if output.code == Some(5) {
            break;
        }
        assert!(
            std::time::Instant::now() < end,
            "{:?}\n{}{}",
            output.code,
            output.stdout,
            output.stderr
        );
    }
}

/// Realm rules are replicated: a change through one node applies on all of them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_changed_realm_rule_applies_on_all_nodes() {
    let cluster = Cluster::start().await;
    let output = cli::run(&cluster, &["realm", "update", "--quarantine", "7d"]).await;
    assert_eq!(output.code, Some(0), "{}{}", output.stdout, output.stderr);
    for id in cluster.founders() {
        let args = [
            "realm",
            "get",
            "--output",
            "json",
            "--admin-endpoints",
            &cluster.admin_address(id),
        ];
        let output = cli::run(&cluster, &args).await;
        assert!(output.json().to_string().contains("604800"), "{}", output.stdout);
    }
}

/// `--check-config` reports an invalid or misspelt setting, and does not start a node.
#[test]
fn a_configuration_is_checked_without_starting_anything() {
    let extra = "[raft]\nheartbeat_ms = 0\n".to_owned();
    let cluster = Cluster::lay_out(Options {
        nodes: 1,
        extra,
        ..Options::default()
    });
    let check = || {
        let mut command = std::process::Command::new(holdfast_tests::cluster::binary());
        command
            .args(["serve", "--check-config", "--config"])
            .arg(cluster.config_path(1));
        CommandOutput::from(command.output().unwrap())
    };
    let output = check();
    assert_eq!(output.code, Some(2), "{}{}", output.stdout, output.stderr);
    assert!(
        output.stderr.contains("raft.heartbeat_ms") || output.stdout.contains("raft.heartbeat_ms"),
        "{}{}",
        output.stdout,
        output.stderr
    );
    assert!(!cluster.data_dir(1).exists());

    let config = std::fs::read_to_string(cluster.config_path(1))
        .unwrap()
        .replace("heartbeat_ms = 0", "hartbeat_ms = 100");
    std::fs::write(cluster.config_path(1), config).unwrap();
    let output = check();
    assert_eq!(
        output.code,
        Some(2),
        "a misspelt setting was accepted:\n{}{}",
        output.stdout,
        output.stderr
    );
}

/// The Prometheus endpoint has metrics for speed and health. Neither it nor the logs contain
/// personal data.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_show_speed_and_health_and_no_personal_data() {
    let cluster = Cluster::start().await;
    let create = [
        "create",
        "--id",
        "measured",
        "--email",
        "private.person@example.com",
    ];
    account_of(&account(&cluster, &create).await);
    let leader = cluster.leader().await;
    let text = http_get(&cluster.metrics_address(leader), "/metrics").await;
    let series = text.lines().filter(|line| line.starts_with("# TYPE ")).count();
    assert!(series >= 15, "only {series} series:\n{text}");
    for word in ["rpc", "propos", "apply", "sync", "barrier", "leader"] {
        assert!(text.contains(word), "nothing about {word} in\n{text}");
    }
    // These counters exist from the start. If one appeared only with its first event, the rate that
    // Prometheus computes would miss that event.
    for counter in [
        "holdfast_admission_refused_total{work=\"read\"} 0\n",
        "holdfast_connections_refused_total{port=\"client\"} 0\n",
        "holdfast_purges_failed_total 0\n",
    ] {
        assert!(text.contains(counter), "{counter} is missing in\n{text}");
    }
    assert!(!text.contains("private.person"), "{text}");
    for id in cluster.founders() {
        assert!(
            !cluster.log(id).contains("private.person"),
            "an email is in node {id}'s log"
        );
    }
}

/// `import` and `account create` accept files as common programs write them. Exports can write to
/// links, pipes and standard output.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn imports_and_exports_accept_common_files_links_and_pipes() {
    use std::os::unix::fs::{PermissionsExt, symlink};

    let cluster = Cluster::single().await;
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let text = |name: &str| path(name).to_str().unwrap().to_owned();

    // PowerShell writes UTF-16, Notepad adds a byte order mark, and a spreadsheet's table may have
    // a title above it.
    let utf16 = "\u{feff}[\r\n  {\"account_id\": \"ann\", \"display_name\": null}\r\n]\r\n";
    let utf16: Vec<u8> = utf16.encode_utf16().flat_map(u16::to_le_bytes).collect();
    std::fs::write(path("list.json"), utf16).unwrap();
    std::fs::write(
        path("table.csv"),
        "Customers\r\n\r\nE-Mail;ID\r\nben@example.org;ben\r\n",
    )
    .unwrap();
    std::fs::write(path("one.json"), "\u{feff}{\"account_id\":\"cem\"}").unwrap();
    for file in ["list.json", "table.csv"] {
        let output = cli::run(&cluster, &["import", &text(file)]).await;
        assert_eq!(output.code, Some(0), "{file}: {}", output.stderr);
    }
    let created = account(&cluster, &["create", "--from-json", &text("one.json")]).await;
    assert_eq!(account_of(&created)["account_id"], "cem");
    std::fs::write(path("one.json"), "[\"dan\"]").unwrap();
    let refused = account(&cluster, &["create", "--from-json", &text("one.json")]).await;
    assert_eq!(refused.code, Some(2), "{}", refused.stdout);

    // The export replaces the link's target, not the link. Only its owner may read the file.
    std::fs::write(path("old.jsonl"), "old").unwrap();
    symlink("old.jsonl", path("latest")).unwrap();
    assert_eq!(
        cli::run(&cluster, &["export", &text("latest")]).await.code,
        Some(0)
    );
    let exported = std::fs::read_to_string(path("old.jsonl")).unwrap();
    assert_eq!(exported.lines().count(), 3, "{exported}");
    assert!(std::fs::symlink_metadata(path("latest")).unwrap().is_symlink());
    let mode = std::fs::metadata(path("old.jsonl")).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);

    // A pipe stays a pipe, and `/dev/stdout` works as well.
    let owner = rustix::fs::Mode::RUSR | rustix::fs::Mode::WUSR;
    rustix::fs::mknodat(
        rustix::fs::CWD,
        path("pipe"),
        rustix::fs::FileType::Fifo,
        owner,
        0,
    )
    .unwrap();
    let pipe = path("pipe");
    let reader = tokio::task::spawn_blocking(move || std::fs::read_to_string(pipe).unwrap());
    assert_eq!(cli::run(&cluster, &["export", &text("pipe")]).await.code, Some(0));
    assert_eq!(reader.await.unwrap(), exported);
    let output = cli::run(&cluster, &["export", "/dev/stdout"]).await;
    assert_eq!(output.stdout, exported);
    let mut left: Vec<_> = std::fs::read_dir(directory.path())
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    left.sort();
    let expected = [
        "latest",
        "latest.position.json",
        "list.json",
        "old.jsonl",
        "one.json",
        "pipe",
        "table.csv",
    ];
    assert_eq!(left, expected);
}
