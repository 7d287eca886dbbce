//! Erasure compaction and receipts.

use holdfast_keys::note;
use holdfast_node::config::BackupSection;
use holdfast_wire::v1;
use serde_json::{Value, json};

use super::{ANN, BOB, PrivacyCluster, REALM, parse_u64};
use crate::common::eventually;
use crate::common::json::Api;

impl Api {
    async fn rename(&self, account: &str, name: &str, reason: &str) {
        let account = json!({ "name": account, "displayName": name });
        let request =
            json!({ "account": account, "updateMask": "displayName", "context": { "reason": reason } });
        self.ok("UpdateAccount", request).await;
    }

    pub(super) async fn receipt(&self, account: &str) -> Value {
        self.ok("GetErasureReceipt", json!({ "name": account })).await
    }
}

#[tokio::test]
async fn a_member_that_is_down_keeps_an_erasure_from_being_clean() {
    let mut world = PrivacyCluster::new(3, true).await;
    let (leader, absent) = (world.cluster.leader().unwrap(), world.cluster.follower());
    let api = Api::of(&world.cluster, leader);
    api.rename(ANN, "zq9-name", "zq9-reason").await;
    api.rename(BOB, "zq9-stays", "zq9-why").await;
    eventually("all have it", async || {
        world.nodes_storing_text("zq9-why").len() == 3
    })
    .await;
    world.cluster.stop(absent).await;
    assert_eq!(
        api.fails("GetErasureReceipt", json!({ "name": ANN })).await,
        "STATE_FORBIDS"
    );
    api.erase(ANN).await;
    api.ok("Forget", json!({})).await;
    eventually("the leader names the member", async || {
        let why = format!("node {absent} has not finished its erasure compaction");
        api.privacy().await.to_string().contains(&why)
    })
    .await;
    assert!(api.receipt(ANN).await["clean"].is_null());
    assert!(api.privacy().await["erasures"]["oldestUncleanTime"].is_string());

    world.cluster.start(absent).await;
    api.compact_erasures().await;
    assert_eq!(api.receipt(ANN).await["clean"], true);
    for (text, nodes) in [
        ("zq9-name", 0),
        ("zq9-reason", 0),
        ("zq9-stays", 3),
        ("zq9-why", 3),
    ] {
        assert_eq!(world.nodes_storing_text(text).len(), nodes, "{text}");
    }
}

#[tokio::test]
async fn login_events_are_exported_and_erased_with_their_account() {
    let world = PrivacyCluster::new(1, true).await;
    let api = &world.api;
    api.set_rule(REALM, "loginEvents", true.into()).await;
    for (name, method) in [(ANN, "zq9_first"), (BOB, "zq9_stays"), (ANN, "zq9_second")] {
        let failure = json!({ "name": name, "result": "LOGIN_RESULT_FAILURE", "method": method });
        api.ok("RecordLogin", failure).await;
    }
    let request = [json!({ "name": ANN })];
    let export = api
        .stream("PrivacyService/ExportPersonalData", &request, usize::MAX)
        .await
        .unwrap();
    let changes = export
        .iter()
        .filter_map(|part| part["changes"].as_array())
        .flatten();
    let methods = Vec::from_iter(changes.filter_map(|change| change["login"]["method"].as_str()));
    assert_eq!(methods, ["zq9_second", "zq9_first"]);

    api.erase(ANN).await;
    api.compact_erasures().await;
    for (text, nodes) in [("zq9_first", 0), ("zq9_second", 0), ("zq9_stays", 1)] {
        assert_eq!(world.nodes_storing_text(text).len(), nodes, "{text}");
    }
}

#[tokio::test]
async fn one_pass_comes_by_itself_for_all_erasures_so_far() {
    let mut world = PrivacyCluster::new(1, false).await;
    world.api.rename(ANN, "zq9-ann", "").await;
    world.api.rename(BOB, "zq9-bob", "").await;
    world.api.erase(ANN).await;
    world.api.erase(BOB).await;
    assert_eq!(
        world.api.fails("GetErasureReceipt", json!({ "name": ANN })).await,
        "ROOT_KEY_MISSING"
    );
    assert_eq!(world.nodes_storing_text("zq9-ann"), [1]);
    world.cluster.stop(1).await;
    world.cluster.configs.get_mut(&1).unwrap().erasure.pass_after_s = 1;
    world.cluster.start(1).await;
    let api = Api::of(&world.cluster, 1);
    eventually("a pass has ended", async || {
        parse_u64(&api.privacy().await["erasures"]["cleanNumber"]) > 0
    })
    .await;
    assert_eq!(parse_u64(&api.privacy().await["erasures"]["cleanNumber"]), 2);
    assert!(world.nodes_storing_text("zq9-").is_empty());
}

#[tokio::test]
async fn a_receipt_is_signed_and_names_the_consumers_that_lack_the_purge() {
    let PrivacyCluster { api, cluster, .. } = &PrivacyCluster::new(1, true).await;
    let watch = v1::WatchAccountsRequest {
        parent: REALM.into(),
        ..Default::default()
    };
    let mut changes = cluster
        .changes(1)
        .watch_accounts(watch)
        .await
        .unwrap()
        .into_inner();
    let acknowledge = async |consumer: &str, cursor: &[u8]| {
        let cursor = base64::Engine::encode(&base64::prelude::BASE64_STANDARD, cursor);
        let request = json!({ "parent": REALM, "consumer": consumer, "cursor": cursor });
        api.call("AcknowledgeChanges", request).await
    };
    let before = changes.message().await.unwrap().unwrap().cursor;
    acknowledge("lake", &before).await.unwrap();
    acknowledge("mailer", &[]).await.unwrap();
    assert!(acknowledge("other", b"no cursor").await.is_err());
    api.ok("MergeAccounts", json!({ "name": ANN, "mergedAccount": BOB }))
        .await;
    api.erase(ANN).await;
    assert_eq!(
        api.receipt(BOB).await["pendingConsumers"],
        json!(["lake", "mailer"])
    );

    let after = loop {
        let message = changes.message().await.unwrap().unwrap();
        if message
            .changes
            .iter()
            .any(|one| one.kind() == v1::ChangeKind::Purged)
        {
            break message.cursor;
        }
    };
    acknowledge("lake", &after).await.unwrap();
    acknowledge("lake", &before).await.unwrap();
    acknowledge("latecomer", &after).await.unwrap();
    let key = api.privacy().await["keys"]["verifierKey"].clone();
    let (receipt, key) = (api.receipt(BOB).await, key.as_str().unwrap());
    let signed = receipt["note"].as_str().unwrap();
    let text = note::verify(signed.as_bytes(), key).unwrap();
    for line in [
        "acknowledged by: lake",
        "not acknowledged by: mailer",
        "clean: no",
        &format!("purged as: {ANN}"),
    ] {
        assert!(text.lines().any(|found| found == line), "{line}: {text}");
    }
    assert!(note::verify(signed.replace("clean: no", "clean: yes").as_bytes(), key).is_err());

    api.ok("DeleteConsumer", json!({ "parent": REALM, "consumer": "mailer" }))
        .await;
    assert!(api.receipt(ANN).await["pendingConsumers"].is_null());
}

#[tokio::test]
async fn an_alarm_says_what_keeps_an_erasure_in_the_files_for_three_days() {
    let mut world = PrivacyCluster::new(1, false).await;
    world.api.rename(ANN, "zq9-ann", "").await;
    world.api.erase(ANN).await;
    let (api, view) = world.restart_after(73).await;
    eventually("it warns", async || api.has_alarm("ERASURE_LATE").await).await;
    eventually("the pass waits", async || {
        api.privacy().await["members"][0]["privacy"]["passObstacle"].is_string()
    })
    .await;
    assert_eq!(world.nodes_storing_text("zq9-ann"), [1]);
    drop(view);
    eventually("the warning ends", async || !api.has_alarm("ERASURE_LATE").await).await;
    assert!(world.nodes_storing_text("zq9-ann").is_empty());
}

#[tokio::test]
async fn an_erasure_is_final_once_the_place_has_nothing_from_before_it() {
    let mut world = PrivacyCluster::new(1, true).await;
    let cluster = &mut world.cluster;
    cluster.stop(1).await;
    cluster.configs.get_mut(&1).unwrap().backup = Some(BackupSection {
        place: world.folder.path().display().to_string(),
        log_interval_seconds: 1,
        // Keep backups indefinitely, so that only the test deletes files.
        keep_days: 0,
        ..BackupSection::default()
    });
    cluster.start(1).await;
    cluster.wait_ready().await;
    let api = Api::of(cluster, 1);
    api.erase(ANN).await;
    api.compact_erasures().await;
    let clean_at = cluster.nodes[&1].group().applied_index();
    let log = world
        .folder
        .path()
        .join(format!("log-{}", cluster.configs[&1].cluster.id));
    // The name of an archive file begins with the index of its first log entry.
    let files = || {
        let files = std::fs::read_dir(&log).unwrap().map(|file| file.unwrap().path());
        let first =
            |file: &std::path::Path| file.file_name()?.to_str()?.split('-').next()?.parse::<u64>().ok();
        files.filter_map(move |file| Some((first(&file)? > clean_at, file)))
    };
    eventually("later entries are archived", async || {
        api.rename(BOB, &crate::common::request_id(), "").await;
        files().filter(|(is_later, _)| *is_later).count() > 1
    })
    .await;
    let receipt = api.receipt(ANN).await;
    assert!(
        receipt["recorded"] == true && receipt["isFinal"].is_null(),
        "{receipt}"
    );

    let mut removed = Vec::new();
    for (_, expired) in files().filter(|(is_later, _)| !is_later) {
        removed.push((std::fs::read(&expired).unwrap(), expired.clone()));
        std::fs::remove_file(expired).unwrap();
    }
    api.erase(BOB).await;
    api.compact_erasures().await;
    eventually("it is final", async || api.receipt(ANN).await["isFinal"] == true).await;
    assert!(api.receipt(BOB).await["isFinal"].is_null());

    // The old files reappear, as with a directory that is mounted late.
    for (content, file) in removed {
        std::fs::write(file, content).unwrap();
    }
    api.erase(&api.account(REALM, "cem").await).await;
    api.compact_erasures().await;
    eventually("it is no longer final", async || {
        api.receipt(ANN).await["isFinal"].is_null()
    })
    .await;
}
