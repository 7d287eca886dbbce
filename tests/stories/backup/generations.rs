//! Restores that say what they are for. The procedures come from the manual.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime};

use holdfast_accounts::testing::fake_password_hash;
use holdfast_tests::cli::{self, CommandOutput};
use holdfast_tests::cluster::{Cluster, Options, binary};
use holdfast_tests::eventually;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::moments::state;

/// A directory with the key, and with folders for backups.
pub(crate) struct Site(TempDir);

impl Site {
    pub(crate) fn new() -> Self {
        let site = Site(tempfile::tempdir().unwrap());
        fs::write(site.path().join("key"), "ab".repeat(32)).unwrap();
        site
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }

    /// A cluster that does not run yet, with its backups in this folder. Its file is `new.toml`.
    pub(crate) fn lay_out(&self, folder: &str) -> Cluster {
        self.lay_out_with_interval(folder, Duration::from_secs(1))
    }

    /// The same with this interval of the log archive.
    pub(super) fn lay_out_with_interval(&self, folder: &str, interval: Duration) -> Cluster {
        let seconds = interval.as_secs();
        let (place, key) = (self.path().join(folder), self.path().join("key"));
        fs::create_dir_all(&place).unwrap();
        let cluster = Cluster::lay_out(Options {
            has_root_key: true,
            extra: format!(
                "[backup]\nplace = {place:?}\nkey_file = {key:?}\nlog_interval_seconds = {seconds}\n"
            ),
            ..Options::one_node()
        });
        fs::copy(cluster.config_path(1), self.path().join("new.toml")).unwrap();
        cluster
    }

    /// Runs lines of a shell, in which `holdfast` calls this cluster.
    pub(super) async fn shell(&self, cluster: &Cluster, script: &str) -> CommandOutput {
        let (mut shell, plain) = (Command::new("/bin/sh"), cli::command(cluster, &[]));
        shell.args(["-ec", &format!("holdfast() {{ \"$PROGRAM\" \"$@\"; }}\n{script}")]);
        shell.envs(plain.get_envs().map(|(name, value)| (name, value.unwrap())));
        shell.envs([("HOLDFAST_BACKUP_KEY_FILE", "key"), ("HOLDFAST_TIMEOUT", "60s")]);
        shell.env("PROGRAM", binary()).current_dir(self.path());
        cli::finish(shell).await
    }

    /// Runs `holdfast` with each of these lines.
    pub(crate) async fn ok(&self, cluster: &Cluster, lines: &str) -> String {
        let script: String = lines.lines().map(|line| format!("holdfast {line}\n")).collect();
        let output = self.shell(cluster, &script).await;
        assert_eq!(output.code, Some(0), "{lines}: {}", output.stderr);
        output.stdout
    }

    pub(super) async fn json(&self, cluster: &Cluster, words: &str) -> Value {
        self.ok(cluster, &format!("{words} --output json"))
            .await
            .parse()
            .unwrap()
    }

    pub(super) async fn refuses(&self, cluster: &Cluster, words: &str, code: i32, said: &[&str]) {
        let output = self.shell(cluster, &format!("holdfast {words}")).await;
        let is_said = said.iter().all(|text| output.stderr.contains(text));
        assert!(
            output.code == Some(code) && is_said,
            "{words}: {:?}: {}",
            output.code,
            output.stderr
        );
    }

    /// Waits until the folder has the cluster's present state, and all its erasures.
    pub(crate) async fn archived(&self, cluster: &Cluster, folder: &str) {
        self.ok(cluster, "cluster forget").await;
        let (index, _) = state(cluster).await;
        eventually("the present is archived", async || {
            let listed = self.json(cluster, &format!("backup list {folder}")).await;
            let mut backups = listed["backups"].as_array().unwrap().iter();
            backups.any(|one| {
                one["backup"]["cluster_id"] == cluster.cluster_id.to_string()
                    && one["log_until"]["log_index"].as_u64() > Some(index)
            })
        })
        .await;
    }

    /// A cluster with these accounts. Each has a password.
    pub(crate) async fn production(&self, folder: &str, accounts: &[&str]) -> Cluster {
        let mut cluster = self.lay_out(folder);
        start(&mut cluster).await;
        for hash in ["AAAA", "BBBB"] {
            fs::write(self.path().join(hash), fake_password_hash(hash)).unwrap();
        }
        for id in accounts {
            self.ok(
                &cluster,
                &format!("account create --id {id}\ncredential add {id} --kind password-hash --from AAAA"),
            )
            .await;
        }
        self.archived(&cluster, folder).await;
        cluster
    }

    /// Follows a procedure of the manual with these variables. Returns the cluster and the output.
    pub(super) async fn follow(&self, title: &str, variables: &str, folder: &str) -> (Cluster, String) {
        self.follow_with(title, variables, "", folder).await
    }

    /// The same with more options for the restore that comes last.
    async fn follow_with(
        &self,
        title: &str,
        variables: &str,
        options: &str,
        folder: &str,
    ) -> (Cluster, String) {
        let page = include_str!("../../../docs/backups.md");
        let section = page.split_once(&format!("\n### {title}\n")).unwrap().1;
        let block = section
            .split_once("```sh\n")
            .unwrap()
            .1
            .split_once("```")
            .unwrap()
            .0;
        assert!(block.lines().count() <= 5, "{block}");
        // The test starts the node itself.
        let script = block.trim_end_matches("holdfast serve --config new.toml\n");
        let mut new = self.lay_out(folder);
        let output = self
            .shell(&new, &format!("{variables}\n{} {options}", script.trim_end()))
            .await;
        assert!(
            output.code == Some(0) && !output.stderr.contains("warning"),
            "{title}: {}",
            output.stderr
        );
        start(&mut new).await;
        (new, output.stdout + &output.stderr)
    }

    /// For each account: its state, its restrictions, and `-` if it has no credential.
    pub(crate) async fn fates(&self, cluster: &Cluster, accounts: &[&str]) -> Vec<String> {
        let mut all = Vec::new();
        for id in accounts {
            let found = self
                .shell(cluster, &format!("holdfast account get {id} --output json"))
                .await;
            if found.code == Some(3) {
                all.push("gone".into());
                continue;
            }
            let account = found.json()["account"].take();
            let mut words = vec![account["state"].as_str().unwrap().to_lowercase()];
            let restrictions = account["restrictions"].as_array().into_iter().flatten();
            words.extend(restrictions.map(|one| one["code"].as_str().unwrap().to_owned()));
            let credentials = self.json(cluster, &format!("credential list {id}")).await;
            words.extend((!credentials.to_string().contains("credential_id")).then(|| "-".into()));
            all.push(words.join(" "));
        }
        all
    }

    pub(super) async fn revoke(&self, cluster: &Cluster, id: &str, actor: &str) {
        let listed = self.json(cluster, &format!("credential list {id}")).await;
        let credential = listed["credentials"][0]["credential_id"].as_str().unwrap();
        self.ok(
            cluster,
            &format!("credential revoke {id} {credential} --actor {actor}"),
        )
        .await;
    }

    async fn is_fenced(&self, old: &Cluster, by: &Cluster) {
        let successor = by.cluster_id.to_string();
        self.refuses(
            old,
            "account create --id late",
            4,
            &["has replaced this one", &successor],
        )
        .await;
        self.refuses(old, "realm create late", 4, &["has replaced this one"])
            .await;
        alarm(old, "backup lift-fence").await;
    }

    /// The names of the files that say which cluster is which.
    fn generations(&self, folder: &str) -> Vec<String> {
        let names = |path: &Path| {
            fs::read_dir(path)
                .unwrap()
                .map(|one| one.unwrap().file_name().into_string().unwrap())
        };
        let place = self.path().join(folder);
        let own = names(&place).filter(|name| name.starts_with("generations-") || name.starts_with('.'));
        let mut all: Vec<_> = own.flat_map(|name| names(&place.join(name))).collect();
        all.sort();
        all
    }
}

pub(crate) async fn start(cluster: &mut Cluster) {
    cluster.spawn(1);
    cluster.leader().await;
}

async fn alarm(cluster: &Cluster, text: &str) {
    eventually(text, async || {
        format!("{:?}", cluster.status(1).await).contains(text)
    })
    .await;
}

pub(crate) async fn now() -> String {
    tokio::time::sleep(Duration::from_millis(5)).await;
    let now = prost_types::Timestamp::from(SystemTime::now());
    tokio::time::sleep(Duration::from_millis(5)).await;
    now.to_string()
}

const ALL: [&str; 9] = ["ann", "bob", "cy", "dan", "eve", "fay", "gus", "hal", "ida"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_a_replacement_and_two_more_bring_no_one_back() {
    let site = Site::new();
    let mut a = site.production("first", &ALL).await;
    let beginning = now().await;
    site.ok(
        &a,
        "account purge ann --reason asked\naccount restrict bob fraud --actor desk",
    )
    .await;
    site.archived(&a, "first").await;
    let (staging, _) = site
        .follow("Make a copy for tests", "PLACE=first", "staging")
        .await;
    site.ok(
        &staging,
        "account purge ida --reason test\naccount restrict hal test",
    )
    .await;
    site.archived(&staging, "staging").await;
    assert!(site.generations("first").is_empty());

    a.kill(1);
    let (b, said) = site.follow("The cluster is lost", "PLACE=first", "second").await;
    assert!(
        said.contains("this is generation 2") && said.contains("known until"),
        "{said}"
    );
    start(&mut a).await;
    site.is_fenced(&a, &b).await;
    a.kill(1);
    site.archived(&b, "second").await;

    let (mut c, mut fates) = Box::pin(a_job_is_taken_back(&site, b)).await;

    site.ok(
        &c,
        "account purge hal --reason asked\naccount unrestrict bob fraud",
    )
    .await;
    site.archived(&c, "second").await;
    c.kill(1);
    Box::pin(only_the_newest_generation_is_good(&site, &a, &c)).await;
    let mut d = site.lay_out("third");
    let restore =
        format!("backup restore second --config new.toml --replace --to-time {beginning} --ledger staging");
    let report = site
        .json(&d, &format!("{restore} --spare-by-actor job7 --reason mistake"))
        .await;
    assert_eq!(report["purpose"]["replaces"], json!([c.cluster_id.to_string()]));
    assert_eq!(
        (&report["purpose"]["generation"], &report["left_out"]["unknown"]),
        (&json!(4), &json!([]))
    );
    start(&mut d).await;
    (fates[1], fates[7]) = ("active", "gone");
    assert_eq!(site.fates(&d, &ALL).await, fates);
    assert!(site.ok(&d, "access audit").await.contains("spare_by_actor"));
    Box::pin(old_backups_are_deleted(&site, &a, &d)).await;
}

/// Returns the next generation, and the fates of all accounts there.
async fn a_job_is_taken_back(site: &Site, b: Cluster) -> (Cluster, [&'static str; 9]) {
    let moment = now().await;
    let changes = "account delete cy --actor cy-herself\naccount delete dan --actor job7
        account restrict eve spam --actor job7\naccount restrict eve fraud --actor desk";
    site.ok(&b, changes).await;
    site.revoke(&b, "fay", "job7").await;
    site.revoke(&b, "gus", "gus").await;
    site.ok(
        &b,
        "credential add gus --kind password-hash --from BBBB --actor gus",
    )
    .await;
    site.archived(&b, "second").await;
    // The old place leads to the new one.
    let variables = format!("PLACE=first TIME={moment}");
    // The cluster still runs, although the manual says to stop it.
    let fence = format!("--fence {}", b.cluster_id);
    let (c, said) = site
        .follow_with("Point-in-time recovery", &variables, &fence, "second")
        .await;
    assert!(
        said.contains("repeat realms/default/accounts/dan deleted ") && said.contains(r#"actor="job7""#),
        "{said}"
    );
    site.is_fenced(&b, &c).await;
    let fates = [
        "gone",
        "suspended fraud",
        "pending_deletion",
        "active",
        "suspended fraud",
        "active",
        "suspended credentials_outdated -",
        "active",
        "active",
    ];
    assert_eq!(site.fates(&c, &ALL).await, fates);
    (c, fates)
}

async fn only_the_newest_generation_is_good(site: &Site, first: &Cluster, newest: &Cluster) {
    let (old, new) = (first.cluster_id.to_string(), newest.cluster_id.to_string());
    assert_eq!(
        site.json(newest, "backup verify first").await["backup"]["cluster_id"],
        new
    );
    for command in ["verify first", "restore first --config new.toml"] {
        let next = site.lay_out("unused");
        site.refuses(
            &next,
            &format!("backup {command} --cluster {old}"),
            4,
            &["not the newest", &new],
        )
        .await;
    }
    let listed = site.json(newest, "backup list second").await;
    let roles: Vec<_> = listed["clusters"]
        .as_array()
        .unwrap()
        .iter()
        .map(|one| json!([one["generation"], one["role"]]))
        .collect();
    assert_eq!(roles, [json!([2, "replaced"]), json!([3, "current"])]);
    assert!(site.ok(newest, "backup list staging").await.contains("copy"));
}

async fn old_backups_are_deleted(site: &Site, first: &Cluster, newest: &Cluster) {
    site.archived(newest, "third").await;
    site.refuses(
        newest,
        &format!("backup delete third --cluster {} --apply", newest.cluster_id),
        4,
        &["may still run"],
    )
    .await;
    let listed = site.json(newest, "backup list second").await;
    let middle = listed["clusters"][0]["cluster_id"].as_str().unwrap();
    let delete = format!("backup delete second --cluster {middle} --apply --even-if-last");
    site.refuses(
        newest,
        &delete,
        4,
        &["needs this log", &first.cluster_id.to_string()],
    )
    .await;
    let delete = format!("backup delete first --cluster {}", first.cluster_id);
    for (option, left) in [("", 1), ("--apply", 0)] {
        site.ok(newest, &format!("{delete} {option}")).await;
        assert_eq!(
            site.json(newest, "backup list first").await["backups"]
                .as_array()
                .unwrap()
                .len(),
            left
        );
    }
    assert!(
        !site
            .path()
            .join(format!("first/log-{}", first.cluster_id))
            .exists()
    );
    site.ok(newest, "backup verify first").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slips_are_refused_before_anything_is_written() {
    let site = Site::new();
    let a = site.production("place", &["ann", "bob"]).await;
    let (old, moment) = (a.cluster_id.to_string(), now().await);
    site.ok(
        &a,
        "account delete ann --actor job7\naccount restrict bob fraud --actor desk",
    )
    .await;
    site.archived(&a, "place").await;
    let mut b = site.lay_out("place");
    let restore = format!("backup restore place --config new.toml --to-time {moment}");
    for (words, code, said) in [
        (
            "--replace".to_owned(),
            4,
            ["may still run", &format!("--fence {old}")],
        ),
        ("--copy".to_owned(), 2, ["a copy", "writes nothing there"]),
        (
            format!("--replace --fence {}", b.cluster_id),
            2,
            ["does not replace", &old],
        ),
    ] {
        site.refuses(&b, &format!("{restore} {words}"), code, &said).await;
    }
    let replace = format!("{restore} --replace --fence {old} --reason mistake");
    let plan = Box::pin(wrong_plans_are_refused(&site, &a, &b, &replace)).await;
    assert!(site.generations("place").is_empty() && !b.data_dir(1).join("FORMAT").exists());

    // This refusal needs the state, so its claim stays.
    site.refuses(&b, &format!("{replace} --spare nobody"), 2, &["does not exist"])
        .await;
    site.ok(&a, "account create --id cy").await;
    let second = site.lay_out("place");
    let said = [
        "another restore is replacing",
        &b.cluster_id.to_string(),
        "lift-fence",
    ];
    site.refuses(&second, &replace, 4, &said).await;
    fs::copy(b.config_path(1), site.path().join("new.toml")).unwrap();
    let windows = plan.replace('\n', "\r\n");
    fs::write(site.path().join("edited"), format!("\u{feff}{windows}")).unwrap();
    site.ok(&b, &format!("{replace} --with-plan edited")).await;
    site.is_fenced(&a, &b).await;
    // The replacement has no backup yet, and the old cluster's newest state has the mistake.
    let third = site.lay_out("place");
    site.refuses(
        &third,
        "backup restore place --config new.toml --replace",
        4,
        &["is generation 2", "give up all its writes", "--to-index"],
    )
    .await;
    start(&mut b).await;
    assert_eq!(
        site.fates(&b, &["ann", "bob"]).await,
        ["active", "suspended fraud"]
    );
    site.ok(&b, "account purge ann --reason test").await;
    site.archived(&b, "place").await;
    b.kill(1);

    Box::pin(the_fence_is_lifted(&site, a, &b)).await;
}

/// Returns the first plan, with all lines spared.
async fn wrong_plans_are_refused(site: &Site, a: &Cluster, b: &Cluster, replace: &str) -> String {
    site.refuses(
        b,
        &format!("{replace} --spare-by-actor job8"),
        2,
        &["has made no change"],
    )
    .await;
    site.ok(b, &format!("{replace} --plan plan")).await;
    site.refuses(b, &format!("{replace} --plan plan"), 2, &["exists already"])
        .await;
    let plan = fs::read_to_string(site.path().join("plan"))
        .unwrap()
        .replace("repeat realms", "spare realms");
    for (edited, why) in [
        (
            plan.replace("spare realms", "sapre realms"),
            "begins with `sapre`",
        ),
        (plan.replace("/ann", "/anne"), "has no such change"),
    ] {
        fs::write(site.path().join("edited"), edited).unwrap();
        site.refuses(
            b,
            &format!("{replace} --with-plan edited"),
            2,
            &["of the plan is wrong", why],
        )
        .await;
    }
    // Someone bans bob again after the operator has read the plan, so that ban is not spared.
    site.ok(a, "account restrict bob fraud --case 7 --actor lee")
        .await;
    site.archived(a, "place").await;
    plan
}

async fn the_fence_is_lifted(site: &Site, mut a: Cluster, b: &Cluster) {
    let old = a.cluster_id;
    let lift = format!("backup lift-fence place --cluster {old}");
    site.refuses(&a, &lift, 4, &["has erased people", "--not-erasures-of"])
        .await;
    site.ok(&a, &format!("{lift} --not-erasures-of {}", b.cluster_id))
        .await;
    eventually("the fence is lifted", async || {
        site.shell(&a, "holdfast account undelete ann").await.code == Some(0)
    })
    .await;
    site.archived(&a, "place").await;
    a.kill(1);
    let (c, _) = site.follow("The cluster is lost", "PLACE=place", "place").await;
    assert_eq!(site.fates(&c, &["ann", "cy"]).await, ["active", "active -"]);
    assert_eq!(
        site.generations("place"),
        [
            "1-claim", "1-lift", "1-ready", "2-claim", "2-ready", "origin", "origin"
        ]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_place_that_is_lost_or_forged_is_not_believed() {
    let site = Site::new();
    let mut a = site.production("first", &["ann"]).await;
    let (old, moment) = (a.cluster_id.to_string(), now().await);
    let forged = site.path().join(format!("first/generations-{old}"));
    let ready = include_str!("../../../crates/data/backup/tests/folder/generations-1/1-ready");
    fs::create_dir(&forged).unwrap();
    fs::write(forged.join("1-ready"), ready).unwrap();
    alarm(&a, "which still takes writes").await;
    site.ok(&a, "account create --id bob").await;
    fs::remove_dir_all(forged).unwrap();

    let mut staging = site.lay_out("staging");
    site.ok(&staging, "backup restore first --config new.toml --copy")
        .await;
    let config = fs::read_to_string(staging.config_path(1)).unwrap();
    fs::write(staging.config_path(1), config.replace("/staging", "/first")).unwrap();
    start(&mut staging).await;
    alarm(&staging, "a copy writes nothing there").await;
    let mut names = fs::read_dir(site.path().join("first"))
        .unwrap()
        .map(|one| one.unwrap().file_name());
    assert!(!names.any(|name| name.to_str().unwrap().contains(&staging.cluster_id.to_string())));
    drop(staging);

    site.archived(&a, "first").await;
    a.kill(1);
    drop(site.follow("The cluster is lost", "PLACE=first", "second").await);
    fs::rename(site.path().join("second"), site.path().join("elsewhere")).unwrap();
    let c = site.lay_out("third");
    let restore = format!("backup restore first --config new.toml --replace --to-time {moment}");
    site.refuses(
        &c,
        &restore,
        4,
        &["its backup location cannot be read", "--ledger", "--no-fence"],
    )
    .await;
    let report = site
        .json(&c, &format!("{restore} --no-fence --reason burnt"))
        .await;
    assert_eq!(report["purpose"]["fenced"], false);
    assert!(
        report["erasures"]["missing"][0]
            .as_str()
            .unwrap()
            .contains("cannot be read")
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_relative_without_a_purpose_is_asked_about_once() {
    let site = Site::new();
    let mut a = site.production("place", &["ann"]).await;
    let mut test = site.lay_out("place");
    site.ok(&test, "backup restore place --config new.toml").await;
    start(&mut test).await;
    site.ok(&test, "account purge ann --reason test").await;
    site.archived(&test, "place").await;
    a.kill(1);
    let (old, other) = (a.cluster_id.to_string(), test.cluster_id.to_string());
    let verify = format!("holdfast backup verify place --cluster {old}");
    eventually("the other cluster has overtaken it", async || {
        site.shell(&a, &verify).await.stderr.contains("not the newest")
    })
    .await;

    let mut b = site.lay_out("place");
    let restore = "backup restore place --config new.toml --replace";
    site.refuses(
        &b,
        &format!("{restore} --cluster {old}"),
        4,
        &["is related to this one", &other],
    )
    .await;
    site.ok(
        &b,
        &format!("{restore} --cluster {old} --not-erasures-of {other}"),
    )
    .await;
    start(&mut b).await;
    site.archived(&b, "place").await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    b.kill(1);
    let log = site.path().join(format!("place/log-{}", b.cluster_id));
    fs::rename(&log, site.path().join("lost")).unwrap();
    site.refuses(&b, "backup verify place", 4, &["its archived log is lost"])
        .await;
    fs::rename(site.path().join("lost"), &log).unwrap();
    let (c, _) = site.follow("The cluster is lost", "PLACE=place", "place").await;
    assert_eq!(site.fates(&c, &["ann"]).await, ["active"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_moment_that_a_successor_never_had_gets_its_bans_and_no_others() {
    const ALL: [&str; 8] = [
        "y",
        "v",
        "totp",
        "late",
        "lifted",
        "pardoned",
        "undeleted",
        "rotated",
    ];
    let site = Site::new();
    let mut a = site
        .production(
            "place",
            &["x", "w", "totp", "lifted", "pardoned", "undeleted", "rotated"],
        )
        .await;
    site.ok(
        &a,
        "account create --id y\naccount create --id v\naccount restrict pardoned spam",
    )
    .await;
    let early = now().await;
    fs::write(site.path().join("secret"), "JBSWY3DPEHPK3PXPJBSWY3DPEHPK3PXP").unwrap();
    let between = "account merge y x\naccount merge v w\naccount create --id late
        credential add totp --kind totp --from secret";
    site.ok(&a, between).await;
    let moment = now().await;
    let later = "key rotate\naccount restrict late fraud --actor kim\naccount unrestrict pardoned spam
        account restrict lifted fraud --actor kim\naccount unrestrict lifted fraud --actor job7
        account delete undeleted --actor herself\naccount undelete undeleted --actor job7";
    site.ok(&a, later).await;
    site.revoke(&a, "rotated", "herself").await;
    site.archived(&a, "place").await;
    a.kill(1);

    let restore = "backup restore place --config new.toml --replace --to-time";
    let mut b = site.lay_out("place");
    site.ok(&b, &format!("{restore} {early}")).await;
    start(&mut b).await;
    site.ok(
        &b,
        "key rotate\naccount restrict x fraud\naccount create --id late\naccount restrict late new",
    )
    .await;
    site.revoke(&b, "w", "w").await;
    site.archived(&b, "place").await;
    b.kill(1);

    let mut c = site.lay_out("place");
    let report = site
        .json(
            &c,
            &format!("{restore} {moment} --spare-by-actor job7 --reason mistake"),
        )
        .await;
    assert_eq!(report["left_out"]["changes"], json!({ "lifted": 1 }), "{report}");
    assert_eq!(report["left_out"]["unknown"], json!([]));
    start(&mut c).await;
    let fates = [
        "suspended fraud",
        "active -",
        "active",
        "suspended fraud new -",
        "suspended fraud",
        "suspended spam",
        "pending_deletion",
        "active -",
    ];
    assert_eq!(site.fates(&c, &ALL).await, fates);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ban_that_only_a_survivor_had_holds_in_later_restores() {
    let site = Site::new();
    let mut a = site.production("first", &["ann"]).await;
    let moment = now().await;
    site.archived(&a, "first").await;
    let (place, away) = (site.path().join("first"), site.path().join("away"));
    fs::rename(&place, &away).unwrap();
    fs::write(&place, "").unwrap();
    site.ok(&a, "account restrict ann fraud").await;
    a.kill(1);
    fs::remove_file(&place).unwrap();
    fs::rename(&away, &place).unwrap();

    let recover = format!(
        "recover {} --config new.toml --replace --ledger first",
        a.data_dir(1).display()
    );
    let mut b = site.lay_out("second");
    site.ok(&b, &recover).await;
    start(&mut b).await;
    site.archived(&b, "second").await;
    b.kill(1);
    let mut c = site.lay_out("third");
    site.refuses(
        &c,
        &recover,
        4,
        &["not the newest", &format!("--fence {}", b.cluster_id)],
    )
    .await;
    site.ok(
        &c,
        &format!("backup restore second --config new.toml --replace --to-time {moment}"),
    )
    .await;
    start(&mut c).await;
    assert_eq!(site.fates(&c, &["ann"]).await, ["suspended fraud"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovery_names_a_backup_that_has_more_than_its_survivor() {
    let site = Site::new();
    let mut a = Cluster::lay_out(Options::one_node());
    start(&mut a).await;
    site.ok(&a, "account create --id ann").await;
    a.kill(1);
    let copy = format!("cp -r {} survivor", a.data_dir(1).display());
    assert_eq!(site.shell(&a, &copy).await.code, Some(0));
    start(&mut a).await;
    let b = site.lay_out("first");
    site.ok(&a, "account create --id bob\nbackup create first --key-file key")
        .await;
    a.kill(1);

    let recover = "holdfast recover survivor --config new.toml --replace --no-fence --reason lost";
    let said = site.shell(&b, recover).await.stderr;
    assert!(
        said.contains("but the backup") && said.contains("keeps those writes"),
        "{said}"
    );
}
