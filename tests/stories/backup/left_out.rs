//! A restore of an earlier moment names the later bans and changes of credentials.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use holdfast_accounts::testing::fake_password_hash;
use holdfast_client::CallOptions;
use holdfast_tests::api;
use holdfast_tests::cli::{self, CommandOutput};
use holdfast_tests::cluster::{Cluster, LEADER_LIMIT, Options, binary};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::moments::{archived, state};

const TOTP: &str = "JBSWY3DPEHPK3PXPJBSWY3DPEHPK3PXP";
/// An ID that a shell must not interpret.
const ODD: &str = "o'$(dd);";

/// A node that archives its log.
struct Old {
    cluster: Cluster,
    place: TempDir,
}

impl Old {
    async fn start() -> Self {
        let place = tempfile::tempdir().unwrap();
        let cluster = Cluster::start_with(options(Some(place.path()))).await;
        archived(&cluster, place.path().to_str().unwrap(), 0).await;
        Old { cluster, place }
    }

    /// Runs commands whose words have no spaces.
    async fn run(&self, commands: &[&str]) {
        for words in commands {
            holdfast(&self.cluster, words).await.json();
        }
    }

    /// Returns the ID of the new credential.
    async fn add(&self, account: &str, kind: &str, secret: &str) -> String {
        let file = self.cluster.path().join("secret");
        fs::write(&file, secret).unwrap();
        let words = format!(
            "credential add {account} --kind {kind} --from {} --actor owner",
            file.display()
        );
        let added = holdfast(&self.cluster, &words).await.json();
        added["credential"]["credential_id"].as_str().unwrap().to_owned()
    }

    async fn set_password(&self, account: &str, id: &str, actor: &str) {
        let request = json!({
            "name": api::account_name(account),
            "credentialId": id,
            "credential": { "passwordHash": { "hash": fake_password_hash(actor) } },
            "requestId": api::request_id(),
            "context": { "actor": actor },
        });
        let request = holdfast_wire::json::to_message(&request).unwrap();
        let (client, call) = (self.cluster.client(), CallOptions::deadline(LEADER_LIMIT));
        Box::pin(client.replace_credential(request, &call)).await.unwrap();
    }

    async fn log_in(&self, account: &str, method: &str, used: Value) {
        let request = json!({
            "name": api::account_name(account),
            "result": "LOGIN_RESULT_SUCCESS",
            "method": method,
            method: used,
            "requestId": api::request_id(),
        });
        let request = holdfast_wire::json::to_message(&request).unwrap();
        let (client, call) = (self.cluster.client(), CallOptions::deadline(LEADER_LIMIT));
        Box::pin(client.record_login(request, &call)).await.unwrap();
    }

    /// Waits until the present is archived, and returns its log index.
    async fn moment(&self) -> u64 {
        let (index, _) = state(&self.cluster).await;
        archived(&self.cluster, self.place.path().to_str().unwrap(), index).await;
        index
    }

    fn log(&self) -> PathBuf {
        self.place.path().join(format!("log-{}", self.cluster.cluster_id))
    }

    async fn restore(&self, more: &str) -> New {
        let new = Cluster::lay_out(options(None));
        New::made_by(
            new,
            &format!("backup restore {}{more}", self.place.path().display()),
        )
        .await
    }
}

fn options(place: Option<&Path>) -> Options {
    let section = |place| format!("[backup]\nplace = {place:?}\nlog_interval_seconds = 1\n");
    Options {
        has_root_key: true,
        extra: place.map(section).unwrap_or_default(),
        ..Options::one_node()
    }
}

async fn holdfast(cluster: &Cluster, words: &str) -> CommandOutput {
    let words: Vec<&str> = words.split(' ').chain(["--output", "json"]).collect();
    cli::run(cluster, &words).await
}

/// A cluster that does not run yet.
struct New {
    cluster: Cluster,
    output: CommandOutput,
    lines: Vec<Value>,
}

impl New {
    async fn made_by(cluster: Cluster, words: &str) -> Self {
        let output = holdfast(
            &cluster,
            &format!("{words} --config {}", cluster.config_path(1).display()),
        )
        .await;
        let report = output.json();
        let text = fs::read_to_string(report["left_out"]["file"].as_str().unwrap()).unwrap();
        for secret in ["c2FsdA", TOTP, "personal"] {
            assert!(!text.contains(secret), "{text}");
        }
        let names = fs::read_dir(cluster.data_dir(1)).unwrap();
        let mut names = names.map(|file| file.unwrap().file_name().into_string().unwrap());
        assert!(!names.any(|name| name.starts_with("holdfast-")), "a copy stays");
        let lines = text.lines().map(|line| line.parse().unwrap()).collect();
        New {
            cluster,
            output,
            lines,
        }
    }

    /// The findings in short, sorted.
    fn named(&self) -> Vec<String> {
        let short = |line: &Value| {
            let parts = ["realm", "account", "change", "code", "kind", "actor"];
            let parts: Vec<&str> = parts.iter().filter_map(|part| line[part].as_str()).collect();
            parts.join(" ").trim_start_matches("default ").to_owned()
        };
        let mut all: Vec<String> = self
            .lines
            .iter()
            .map(short)
            .filter(|one| one != "unknown")
            .collect();
        all.sort();
        all
    }

    fn line(&self, account: &str) -> &Value {
        self.lines.iter().find(|line| line["account"] == account).unwrap()
    }

    /// Both the command and the file must say that.
    fn is_unsure(&self, why: &str) {
        assert!(self.output.stderr.contains(why), "{}", self.output.stderr);
        let says = |line: &Value| line["why"].as_str().is_some_and(|text| text.contains(why));
        assert!(self.lines.iter().any(says), "{:?}", self.lines);
    }

    /// Starts the node, and gives all commands of the file to a shell.
    async fn repeat(&mut self) {
        self.cluster.spawn(1);
        self.cluster.leader().await;
        let script: Vec<&str> = self
            .lines
            .iter()
            .filter_map(|line| line["repeat"].as_str())
            .collect();
        let (mut shell, plain) = (Command::new("/bin/sh"), cli::command(&self.cluster, &[]));
        let script = format!("holdfast() {{ \"$PROGRAM\" \"$@\"; }}\n{}", script.join("\n"));
        shell
            .args(["-ec", &script])
            .env("PROGRAM", binary())
            .env("HOLDFAST_TIMEOUT", "60s");
        shell.envs(plain.get_envs().map(|(name, value)| (name, value.unwrap())));
        let output = cli::finish(shell).await;
        assert_eq!(output.code, Some(0), "{}", output.stderr);
    }

    async fn shows(&self, words: &str, text: &str) -> bool {
        holdfast(&self.cluster, words)
            .await
            .json()
            .to_string()
            .contains(text)
    }
}

/// Gives each account the fate that its ID says. Returns the log index before.
async fn restrict_later(old: &Old) -> u64 {
    for id in [
        ODD, "lifted", "ended", "longer", "same", "purged", "spared", "merged", "survivor",
    ] {
        old.run(&[&format!("account create --id {id}")]).await;
    }
    old.run(&[
        "realm create shop",
        "account create --id ann --realm shop",
        "account restrict longer spam --for 1h",
        "account restrict same spam",
    ])
    .await;
    let moment = old.moment().await;
    old.run(&[
        &format!("account restrict {ODD} fraud --case it's-7 --actor kim --reason personal"),
        "account restrict ann fraud --realm shop --actor kim",
        "account restrict lifted fraud",
        "account unrestrict lifted fraud",
        "account restrict ended fraud --for 1s",
        "account restrict longer spam --until 2099-01-01T00:00:00Z --actor lee",
        "account restrict same fraud --actor lee",
        "account update same --display-name Sam --actor sam",
        "account restrict purged fraud",
        "account purge purged --reason asked",
        "account restrict spared fraud --actor kim",
        "account purge spared --reason mistake",
        "account merge survivor merged --reason same",
        "account restrict survivor fraud --actor lee",
    ])
    .await;
    holdfast_tests::eventually("the restriction ends", async || {
        holdfast(&old.cluster, "account get ended")
            .await
            .stdout
            .contains("ACTIVE")
    })
    .await;
    old.run(&["cluster forget --timeout 120s"]).await;
    old.moment().await;
    moment
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn later_restrictions_are_named_and_can_be_repeated() {
    let mut old = Old::start().await;
    let moment = Box::pin(restrict_later(&old)).await;
    old.cluster.kill(1);

    let mut new = old
        .restore(&format!(" --to-index {moment} --spare spared --reason mistake"))
        .await;
    let expected = [
        "longer restricted spam lee",
        "merged restricted fraud lee",
        &format!("{ODD} restricted fraud kim"),
        "same restricted fraud lee",
        "shop ann restricted fraud kim",
        "spared restricted fraud kim",
        "survivor restricted fraud lee",
    ];
    assert_eq!(new.named(), expected);
    let report = new.output.json();
    assert_eq!(report["left_out"]["changes"], json!({ "restricted": 7 }));
    assert_eq!(report["left_out"]["unknown"], json!([]));
    assert!(
        new.output.stderr.contains("lacks 7 later restrictions"),
        "{}",
        new.output.stderr
    );
    let line = new.line("merged");
    assert!(line["caller"].is_string() && line["time"].is_string(), "{line}");
    assert_eq!(line["merged_into"], "survivor");

    new.repeat().await;
    assert!(new.shows(&format!("account get {ODD}"), "it's-7").await);
    assert!(new.shows("account get longer", "2099-01-01").await);
    assert!(new.shows("account get ann --realm shop", "SUSPENDED").await);

    let newest = old.restore("").await;
    assert!(newest.named().is_empty() && !newest.output.stderr.contains("cannot name"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn later_changes_of_credentials_are_named_and_can_be_repeated() {
    let mut old = Old::start().await;
    let mut passwords = Vec::new();
    for id in ["ann", "bob", "cem", "dan", "eve"] {
        old.run(&[&format!("account create --id {id}")]).await;
        passwords.push(old.add(id, "password-hash", &fake_password_hash("AAAA")).await);
    }
    let app = old.add("cem", "totp", TOTP).await;
    let hashes = ["BBBB", "CCCC"].map(fake_password_hash).join("\n");
    let codes = old.add("dan", "recovery-codes", &hashes).await;
    let moment = format!(" --to-index {}", old.moment().await);

    old.run(&[&format!("credential revoke ann {} --actor kim", passwords[0])])
        .await;
    old.set_password("bob", &passwords[1], "bobs").await;
    // Later rows have a data key that the restored state lacks, and all rows are written again.
    old.run(&["key rotate --timeout 120s"]).await;
    old.set_password("bob", &passwords[1], "jobs").await;
    old.run(&[&format!("credential revoke cem {app} --actor kim")])
        .await;
    old.add("cem", "totp", &TOTP.replace('J', "K")).await;
    old.log_in(
        "dan",
        "recovery_code",
        json!({ "credentialId": codes, "index": 1 }),
    )
    .await;
    old.log_in("eve", "password", json!({ "credentialId": passwords[4] }))
        .await;
    old.moment().await;

    let mut new = old.restore(&moment).await;
    let expected = [
        "ann revoked password_hash kim",
        "bob replaced password_hash jobs",
        "cem added totp owner",
        "cem replaced totp kim",
        "dan codes_used recovery_codes",
    ];
    assert_eq!(new.named(), expected);
    assert_eq!(new.line("bob")["also_by"][0]["actor"], "bobs");
    assert_eq!(new.output.json()["left_out"]["unknown"], json!([]));
    new.repeat().await;
    for (account, id) in [
        ("ann", &passwords[0]),
        ("bob", &passwords[1]),
        ("cem", &app),
        ("dan", &codes),
    ] {
        assert!(!new.shows(&format!("credential list {account}"), id).await);
    }
    assert!(new.shows("credential list eve", &passwords[4]).await);
    for account in ["bob", "cem", "dan"] {
        assert!(
            new.shows(&format!("account get {account}"), "credentials_outdated")
                .await
        );
    }

    // The configuration lacks the root key of the last changes.
    let moment = format!(" --to-index {}", old.moment().await);
    let add_version = format!(
        "key create {} --add-version",
        old.cluster.root_key_path().display()
    );
    old.run(&[&add_version, "key rotate --timeout 120s"]).await;
    old.set_password("eve", &passwords[4], "eves").await;
    old.moment().await;
    old.cluster.kill(1);
    let sealed = old.restore(&moment).await;
    assert_eq!(sealed.named(), ["eve credentials_changed eves"]);
    sealed.is_unsure("cannot be compared");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_says_what_it_cannot_know() {
    let mut old = Old::start().await;
    old.run(&["account create --id ann", "account create --id bob"])
        .await;
    let moment = old.moment().await;
    let backup = holdfast(
        &old.cluster,
        &format!("backup create {}", old.place.path().display()),
    )
    .await;
    let name = format!(" {}", backup.json()["backup"]["name"].as_str().unwrap());
    old.run(&["account restrict ann fraud --actor kim"]).await;
    let banned = old.moment().await;
    old.run(&["account restrict bob fraud --actor lee"]).await;
    old.moment().await;
    old.cluster.kill(1);
    let both = ["ann restricted fraud kim", "bob restricted fraud lee"];
    assert_eq!(old.restore(&name).await.named(), both);

    let files = fs::read_dir(old.log()).unwrap().map(|file| file.unwrap().path());
    let first = |file: &PathBuf| {
        file.file_name().unwrap().to_str().unwrap()[..20]
            .parse::<u64>()
            .unwrap()
    };
    let lost: Vec<_> = files
        .filter(|file| (moment + 1..=banned).contains(&first(file)))
        .collect();
    for file in &lost {
        fs::write(file, "damaged").unwrap();
    }
    let damaged = old.restore(&name).await;
    damaged.is_unsure("cut off");
    for file in &lost {
        fs::remove_file(file).unwrap();
    }
    let with_gap = old.restore(&name).await;
    with_gap.is_unsure("the archived log lacks the entries");
    for new in [damaged, with_gap] {
        assert_eq!(new.named(), both[1..]);
    }

    fs::remove_dir_all(old.log()).unwrap();
    old.restore(&name).await.is_unsure("no archived log");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recover_names_what_only_the_archive_has() {
    let mut old = Old::start().await;
    old.run(&["account create --id ann"]).await;
    old.moment().await;
    old.cluster.kill(1);
    let survivor = old.cluster.path().join("survivor");
    let mut copy = Command::new("cp");
    copy.arg("-a").arg(old.cluster.data_dir(1)).arg(&survivor);
    assert_eq!(cli::finish(copy).await.code, Some(0));
    old.cluster.spawn(1);
    old.cluster.leader().await;
    old.run(&["account restrict ann fraud --actor kim"]).await;
    old.moment().await;
    old.cluster.kill(1);

    let new = Cluster::lay_out(options(Some(old.place.path())));
    let mut new = New::made_by(new, &format!("recover {}", survivor.display())).await;
    assert_eq!(new.named(), ["ann restricted fraud kim"]);
    new.repeat().await;
    assert!(new.shows("account get ann", "SUSPENDED").await);

    // A restore of the old cluster does not read the log of its successor.
    let path = old.place.path().display();
    let founding = old
        .place
        .path()
        .join(format!("founding-{}", new.cluster.cluster_id));
    holdfast_tests::eventually("the successor uses the place", async || founding.exists()).await;
    let of_old = format!(" --cluster {}", old.cluster.cluster_id);
    let successor = format!("cluster {} ", new.cluster.cluster_id);
    old.restore(&of_old).await.is_unsure(&successor);
    holdfast(&new.cluster, &format!("backup create {path}"))
        .await
        .json();
    let again = old
        .restore(&format!(" --cluster {}", old.cluster.cluster_id))
        .await;
    again.is_unsure(&format!("cluster {} has later backups", new.cluster.cluster_id));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_account_that_waits_for_its_purge_comes_back_restricted() {
    let mut old = Old::start().await;
    old.run(&["account create --id ann"]).await;
    let password = old.add("ann", "password-hash", &fake_password_hash("AAAA")).await;
    let moment = format!(" --to-index {}", old.moment().await);
    let revoke = format!("credential revoke ann {password}");
    old.run(&["account restrict ann fraud", &revoke, "account delete ann"])
        .await;
    old.run(&["cluster forget --timeout 120s"]).await;
    old.moment().await;
    old.cluster.kill(1);

    let mut new = old.restore(&moment).await;
    new.repeat().await;
    assert!(new.shows("account undelete ann", "SUSPENDED").await);
    for code in ["fraud", "credentials_outdated"] {
        assert!(new.shows("account get ann", code).await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_spared_revocation_hides_no_used_code() {
    let old = Old::start().await;
    old.run(&["account create --id dan"]).await;
    let codes = old
        .add("dan", "recovery-codes", &fake_password_hash("BBBB"))
        .await;
    let moment = old.moment().await;
    let used = json!({ "credentialId": codes, "index": 0 });
    old.log_in("dan", "recovery_code", used).await;
    old.run(&[&format!("credential revoke dan {codes} --actor job")])
        .await;
    old.moment().await;

    let options = format!(" --to-index {moment} --spare-by-actor job --reason mistake");
    assert_eq!(
        old.restore(&options).await.named(),
        ["dan codes_used recovery_codes"]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_merge_into_a_newer_account_revokes_nothing() {
    let old = Old::start().await;
    old.run(&["account create --id older"]).await;
    old.add("older", "totp", TOTP).await;
    let moment = old.moment().await;
    old.run(&[
        "account create --id newer",
        "account merge newer older --reason same",
    ])
    .await;
    old.moment().await;
    let new = old.restore(&format!(" --to-index {moment}")).await;
    assert_eq!(new.named(), [""; 0]);
}
