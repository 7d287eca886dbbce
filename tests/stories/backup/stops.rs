//! The last changes of a cluster that has stopped, and addresses that were removed since a moment.

use std::fs;
use std::time::Duration;

use holdfast_accounts::testing::fake_password_hash;
use holdfast_client::{CallOptions, Client};
use holdfast_tests::api;
use holdfast_tests::cluster::{Cluster, LEADER_LIMIT, Options};
use holdfast_wire::json::to_message;
use serde_json::{Value, json};

use super::generations::{Site, now, start};

const OFTEN: &str = "log_interval_seconds = 1\n";
const NODES: [u64; 3] = [1, 2, 3];
/// What systemd and the chart allow.
pub(super) const STOP_LIMIT: Duration = Duration::from_secs(60);

async fn three_nodes(site: &Site) -> Cluster {
    let (place, key) = (site.path().join("place"), site.path().join("key"));
    fs::create_dir(&place).unwrap();
    Cluster::start_with(Options {
        extra: format!("[backup]\nplace = {place:?}\nkey_file = {key:?}\n{OFTEN}"),
        ..Options::default()
    })
    .await
}

/// Stops the leader first, so that the others go on for a while.
async fn stop(cluster: &mut Cluster) {
    let leader = cluster.leader().await;
    for id in [leader]
        .into_iter()
        .chain(NODES.into_iter().filter(|id| *id != leader))
    {
        assert!(cluster.terminate(id, STOP_LIMIT).success());
    }
}

/// The first command in backticks that begins with these words, without the program.
pub(super) fn hint(text: &str, words: &str) -> String {
    let (_, rest) = text.split_once(&format!("`holdfast {words}")).expect(text);
    format!("{words}{}", rest.split_once('`').unwrap().0)
}

pub(super) fn request(id: &str, mut fields: Value) -> Value {
    fields["name"] = json!(api::account_name(id));
    fields["requestId"] = json!(api::request_id());
    fields["context"] = json!({ "actor": "desk", "reason": "asked" });
    fields
}

fn password(salt: &str) -> Value {
    json!({ "passwordHash": { "hash": fake_password_hash(salt) } })
}

/// Returns the ID of each account's password.
async fn sign_up(client: &Client, count: usize) -> Vec<String> {
    let (call, mut credentials) = (CallOptions::deadline(LEADER_LIMIT), Vec::new());
    for id in (0..count).map(|number| format!("p{number}")) {
        let create = api::create(&id, &format!("{id}@example.com"), &api::request_id());
        Box::pin(client.create_account(create, &call)).await.unwrap();
        let add = to_message(&request(&id, json!({ "credential": password("AAAA") }))).unwrap();
        let added = Box::pin(client.add_credential(add, &call)).await.unwrap();
        credentials.push(added.credential.unwrap().credential_id);
    }
    credentials
}

/// Bans, purges and changes passwords in turn, until a call fails. Returns how many have succeeded.
async fn write_until_the_stop(client: Client, credentials: Vec<String>) -> usize {
    let call = CallOptions::deadline(Duration::from_secs(5));
    for (number, credential) in credentials.iter().enumerate() {
        let id = format!("p{number}");
        let is_done = match number % 3 {
            0 => {
                let ban = to_message(&request(&id, json!({ "code": "fraud" }))).unwrap();
                Box::pin(client.add_restriction(ban, &call)).await.is_ok()
            }
            1 => {
                let purge = to_message(&request(&id, json!({}))).unwrap();
                Box::pin(client.purge_account(purge, &call)).await.is_ok()
            }
            _ => {
                let fields = json!({ "credentialId": credential, "credential": password("BBBB") });
                let change = to_message(&request(&id, fields)).unwrap();
                Box::pin(client.replace_credential(change, &call)).await.is_ok()
            }
        };
        if !is_done {
            return number;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("the accounts have not lasted until the stop");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn going_back_keeps_all_that_was_acknowledged_until_the_stop() {
    let site = Site::new();
    let mut old = three_nodes(&site).await;
    site.ok(&old, "account create --id dan").await;
    let credentials = sign_up(&old.client(), 300).await;
    site.archived(&old, "place").await;
    // From here on, the intervals are the default ones.
    stop(&mut old).await;
    for id in NODES {
        let config = fs::read_to_string(old.config_path(id)).unwrap();
        fs::write(old.config_path(id), config.replace(OFTEN, "")).unwrap();
        old.spawn(id);
    }
    site.ok(&old, "account create --id witness").await;
    let early = site.lay_out("second");
    let restore = "backup restore place --config new.toml --replace";
    site.refuses(&early, restore, 4, &["may still run"]).await;

    let moment = now().await;
    site.ok(&old, "account delete dan --actor job7").await;
    let writer = tokio::spawn(write_until_the_stop(old.client(), credentials));
    tokio::time::sleep(Duration::from_secs(2)).await;
    stop(&mut old).await;
    let done = writer.await.unwrap();
    assert!(done >= 3, "{done}");

    let variables = format!("PLACE=place TIME={moment}");
    let (new, said) = site.follow("Point-in-time recovery", &variables, "second").await;
    assert!(
        said.contains("the end is complete") && !said.contains("waiting for"),
        "{said}"
    );
    let ids: Vec<String> = (0..done).map(|number| format!("p{number}")).collect();
    let ids: Vec<&str> = ids.iter().map(String::as_str).collect();
    let fates = ["suspended fraud", "gone", "suspended credentials_outdated -"];
    let wanted: Vec<&str> = fates.into_iter().cycle().take(done).collect();
    assert_eq!(site.fates(&new, &ids).await, wanted);
    assert_eq!(site.fates(&new, &["dan"]).await, ["active -"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_stop_could_not_archive_is_read_from_directories() {
    let site = Site::new();
    let mut old = three_nodes(&site).await;
    sign_up(&old.client(), 2).await;
    site.archived(&old, "place").await;
    let (place, away) = (site.path().join("place"), site.path().join("away"));
    fs::rename(&place, &away).unwrap();
    fs::write(&place, "").unwrap();
    site.ok(
        &old,
        "account restrict p0 fraud\naccount purge p1 --reason asked\naccount create --id late",
    )
    .await;
    let first = old.follower().await;
    assert!(old.terminate(first, STOP_LIMIT).success());
    let of_node = hint(&old.log(first), "backup archive");
    site.refuses(
        &old,
        &of_node.replace(place.to_str().unwrap(), "away"),
        4,
        &["may still run"],
    )
    .await;
    old.kill_all();
    fs::remove_file(&place).unwrap();
    fs::rename(&away, &place).unwrap();

    let mut new = site.lay_out("second");
    let restore = format!(
        "backup restore place --config new.toml --replace --fence {}",
        old.cluster_id
    );
    let said = site.ok(&new, &restore).await;
    let first_line = said.lines().next().unwrap();
    assert!(
        first_line.starts_with("the end is not known to be complete"),
        "{said}"
    );
    assert!(site.ok(&new, &of_node).await.contains("repeat this"));
    let second = old.data_dir(first % 3 + 1);
    let of_restore = hint(first_line, "backup archive").replace("DATA_DIR", second.to_str().unwrap());
    site.refuses(
        &new,
        &of_restore.replace("archive place", "archive second"),
        2,
        &["no archived log"],
    )
    .await;
    assert!(site.ok(&new, &of_restore).await.contains("the end is complete"));

    new.wipe(1);
    assert_eq!(site.json(&new, &restore).await["end"]["complete"], true);
    start(&mut new).await;
    let fates = ["suspended fraud", "gone", "active -"];
    assert_eq!(site.fates(&new, &["p0", "p1", "late"]).await, fates);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directories_disprove_the_records_of_an_earlier_shutdown() {
    let site = Site::new();
    let mut old = three_nodes(&site).await;
    site.archived(&old, "place").await;
    stop(&mut old).await;
    let mut new = site.lay_out("second");
    let archive = |old: &Cluster, node: u64, new_id: &str| {
        let directory = old.data_dir(node);
        format!(
            "backup archive place {} --new-cluster {new_id}",
            directory.display()
        )
    };
    let (given_up, new_id) = (api::request_id(), new.cluster_id.to_string());
    // Confirming a clean shutdown archives nothing, so the cluster can run again.
    let log = site.path().join(format!("place/log-{}", old.cluster_id));
    let files = fs::read_dir(&log).unwrap().count();
    for (node, verdict) in [(1, "repeat this"), (2, "the end is complete")] {
        assert!(
            site.ok(&new, &archive(&old, node, &given_up))
                .await
                .contains(verdict)
        );
    }
    site.ok(
        &new,
        &format!("backup check place --confirmed --new-cluster {given_up}"),
    )
    .await;
    assert_eq!(fs::read_dir(&log).unwrap().count(), files);

    let (place, away) = (site.path().join("place"), site.path().join("away"));
    fs::rename(&place, &away).unwrap();
    fs::write(&place, "").unwrap();
    // Node 3 misses this run, so its directory agrees with the stale records.
    for node in [1, 2] {
        old.spawn(node);
    }
    site.ok(&old, "account create --id late").await;
    old.kill_all();
    fs::remove_file(&place).unwrap();
    fs::rename(&away, &place).unwrap();

    let check = format!("backup check place --confirmed --new-cluster {new_id}");
    site.refuses(&new, &check, 4, &["too few data directories"]).await;
    let said = site.ok(&new, &archive(&old, 3, &new_id)).await;
    assert!(said.contains("repeat this"), "{said}");
    site.refuses(&new, &check, 4, &["too few data directories"]).await;
    let [first, second] = [1, 2].map(|node| archive(&old, node, &new_id));
    site.ok(&new, &format!("{first}\n{second}\n{check}")).await;
    let said = site
        .ok(&new, "backup restore place --config new.toml --replace")
        .await;
    assert!(!said.contains("the restored state is older"), "{said}");
    start(&mut new).await;
    assert_eq!(site.fates(&new, &["late"]).await, ["active -"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_newest_state_has_all_that_was_acknowledged_until_the_fence() {
    let site = Site::new();
    let old = site.production("place", &["ann"]).await;
    let (client, call) = (old.client(), CallOptions::deadline(LEADER_LIMIT));
    let write_until_the_fence = async {
        let mut ids = Vec::new();
        loop {
            let id = format!("p{}", ids.len());
            let create = api::create(&id, &format!("{id}@example.com"), &api::request_id());
            if let Err(error) = Box::pin(client.create_account(create, &call)).await {
                assert!(error.to_string().contains("has replaced this one"), "{error}");
                break ids;
            }
            ids.push(id);
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let mut new = site.lay_out("second");
    let restore = format!(
        "backup restore place --config new.toml --replace --fence {}",
        old.cluster_id
    );
    let (ids, said) = tokio::join!(write_until_the_fence, site.ok(&new, &restore));
    assert!(said.starts_with("the end is complete"), "{said}");

    start(&mut new).await;
    let last = ids.last().unwrap();
    assert_eq!(site.fates(&new, &[last]).await, ["active -"]);
    site.ok(&new, "account create --id after").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovery_repeats_what_was_archived_only_after_the_replacement() {
    let site = Site::new();
    let mut old = site.production("place", &["ann", "bob", "cy", "dee"]).await;
    let (place, away) = (site.path().join("place"), site.path().join("away"));
    fs::rename(&place, &away).unwrap();
    fs::write(&place, "").unwrap();
    site.ok(
        &old,
        "account restrict ann fraud\naccount purge bob --reason asked",
    )
    .await;
    site.revoke(&old, "cy", "cy").await;
    old.kill(1);
    fs::remove_file(&place).unwrap();
    fs::rename(&away, &place).unwrap();

    let (mut new, id) = (site.lay_out("place"), old.cluster_id);
    site.ok(
        &new,
        &format!("backup restore place --config new.toml --replace --fence {id}"),
    )
    .await;
    start(&mut new).await;
    site.ok(&new, "account restrict ann spam\naccount restrict dee spam")
        .await;
    site.archived(&new, "place").await;
    assert!(new.terminate(1, STOP_LIMIT).success());
    site.ok(
        &new,
        &format!("backup archive place {}", old.data_dir(1).display()),
    )
    .await;

    let mut last = site.lay_out("place");
    let options = format!("--config new.toml --replace --erasures-of {id}");
    site.ok(&last, &format!("recover {} {options}", new.data_dir(1).display()))
        .await;
    start(&mut last).await;
    assert_eq!(
        site.fates(&last, &["ann", "bob", "cy", "dee"]).await,
        ["suspended fraud spam", "gone", "active -", "suspended spam"]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_clusters_that_have_both_served_become_one_with_the_bans_of_both() {
    for survivor_is_older in [false, true] {
        let site = Site::new();
        let mut old = site.production("place", &["ann", "bob", "cy", "dee"]).await;
        site.ok(&old, "account restrict dee early").await;
        site.archived(&old, "place").await;
        let mut new = site.lay_out("place");
        site.ok(&new, "backup restore place --config new.toml").await;
        start(&mut new).await;
        let (kept, other) = match survivor_is_older {
            true => (&mut old, &mut new),
            false => (&mut new, &mut old),
        };
        site.ok(
            other,
            "account restrict ann fraud\naccount purge bob --reason asked",
        )
        .await;
        site.revoke(other, "cy", "cy").await;
        site.ok(kept, "account restrict ann spam\naccount unrestrict dee early")
            .await;
        for cluster in [&mut *kept, &mut *other] {
            site.archived(cluster, "place").await;
            assert!(cluster.terminate(1, STOP_LIMIT).success());
        }

        let mut last = site.lay_out("place");
        let options = format!("--config new.toml --replace --erasures-of {}", other.cluster_id);
        site.ok(
            &last,
            &format!("recover {} {options}", kept.data_dir(1).display()),
        )
        .await;
        start(&mut last).await;
        assert_eq!(
            site.fates(&last, &["ann", "bob", "cy", "dee"]).await,
            ["suspended fraud spam", "gone", "active -", "active"],
            "{survivor_is_older}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_hint_for_a_replacement_without_a_backup_spares_and_repeats_the_same() {
    let site = Site::new();
    let mut old = site.production("place", &["ann", "bob"]).await;
    let moment = now().await;
    site.ok(
        &old,
        "account delete ann --actor job7\naccount restrict bob fraud --actor desk",
    )
    .await;
    site.archived(&old, "place").await;
    assert!(old.terminate(1, STOP_LIMIT).success());
    let (lost, restore) = (
        site.lay_out("place"),
        "backup restore place --config new.toml --replace",
    );
    site.ok(
        &lost,
        &format!("{restore} --to-time {moment} --spare-by-actor job7 --reason job"),
    )
    .await;

    let mut new = site.lay_out("place");
    let refusal = site.shell(&new, &format!("holdfast {restore}")).await.stderr;
    site.ok(
        &new,
        &hint(&refusal, "backup restore").replace("FILE", "new.toml"),
    )
    .await;
    start(&mut new).await;
    assert_eq!(
        site.fates(&new, &["ann", "bob"]).await,
        ["active", "suspended fraud"]
    );
}

/// The accounts that still have their first address.
async fn with_first_address(site: &Site, cluster: &Cluster, all: &[&'static str]) -> Vec<&'static str> {
    let mut found = Vec::new();
    for id in all {
        let lookup = format!("holdfast account lookup email {id}@old.example");
        match site.shell(cluster, &lookup).await.code {
            Some(0) => found.push(*id),
            code => assert_eq!(code, Some(3), "{id}"),
        }
    }
    found
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn addresses_that_were_removed_since_stay_removed() {
    const ALL: [&str; 8] = [
        "replaced", "spared", "back", "merged", "united", "moved", "host", "later",
    ];
    let site = Site::new();
    let mut a = site.production("place", &[]).await;
    for id in ALL {
        site.ok(&a, &format!("account create --id {id} --email {id}@old.example"))
            .await;
    }
    let moment = now().await;
    let changes = "account identifiers replaced --replace email=replaced@old.example new@example.com
        account identifiers spared --remove email=spared@old.example --actor job7
        account identifiers spared --add username=spared
        account identifiers back --remove email=back@old.example
        account identifiers back --add email=back@old.example
        account merge host merged\naccount merge host united
        account identifiers host --remove email=merged@old.example
        account identifiers back --move email=moved@old.example moved";
    site.ok(&a, changes).await;
    site.archived(&a, "place").await;
    assert!(a.terminate(1, STOP_LIMIT).success());
    let restore = format!("backup restore place --config new.toml --to-time {moment}");
    let restore = format!("{restore} --spare-by-actor job7 --reason job");

    let mut copy = site.lay_out("staging");
    let report = site.json(&copy, &format!("{restore} --copy")).await;
    assert_eq!(report["left_out"]["changes"], json!({ "removed": 3 }), "{report}");
    start(&mut copy).await;
    assert_eq!(with_first_address(&site, &copy, &ALL).await, ALL);
    for line in fs::read_to_string(report["left_out"]["file"].as_str().unwrap())
        .unwrap()
        .lines()
    {
        if let Some(command) = line.parse::<Value>().unwrap()["repeat"].as_str() {
            site.ok(&copy, command.trim_start_matches("holdfast ")).await;
        }
    }
    let kept = ["spared", "back", "united", "host", "later"];
    assert_eq!(with_first_address(&site, &copy, &ALL).await, kept);

    let mut b = site.lay_out("place");
    site.ok(&b, &format!("{restore} --replace")).await;
    start(&mut b).await;
    assert_eq!(with_first_address(&site, &b, &ALL).await, kept);
    let changes = "account identifiers later --remove email=later@old.example
        account identifiers replaced --add username=replaced
        account identifiers host --add email=second@example.com
        account identifiers spared --add username=spared";
    site.ok(&b, changes).await;
    site.archived(&b, "place").await;
    assert!(b.terminate(1, STOP_LIMIT).success());

    let mut c = site.lay_out("place");
    site.ok(&c, &format!("{restore} --replace")).await;
    start(&mut c).await;
    assert_eq!(with_first_address(&site, &c, &ALL).await, kept[..4]);
}
