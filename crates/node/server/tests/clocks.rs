//! The clocks of all nodes are wrong together. The test's own clock is right.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_backup::{SCHEDULED_BACKUP_PREFIX, scheduled_backup_name, time_text};
use holdfast_node::config::BackupSection;
use holdfast_types::{Clock, Millis, RowKind};
use holdfast_wire::v1::AlarmKind;
use serde_json::{Value, json};
use tokio::time::sleep;
use uuid::{NoContext, Timestamp, Uuid};

use crate::common::json::Api;
use crate::common::time::TestClock;
use crate::common::{Cluster, eventually, request_id};
use crate::items::{count_rows, item};

const REALM: &str = "realms/default";
const ANN: &str = "realms/default/accounts/ann";
const BOB: &str = "realms/default/accounts/bob";
const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;

/// A cluster in which `ann` has a session of five minutes, and `bob` is deleted, with four hours of
/// grace left.
struct ClockFixture {
    cluster: Cluster,
    /// An increment request that has succeeded.
    increment: Value,
}

impl ClockFixture {
    async fn new(nodes: u64) -> Self {
        Self::with_cluster(Cluster::started(nodes).await).await
    }

    async fn with_cluster(cluster: Cluster) -> Self {
        let increment = json!({ "name": item(ANN, "notes/count"), "delta": 1, "requestId": request_id() });
        let world = ClockFixture { cluster, increment };
        let collections = json!({ "notes": {}, "sessions": { "defaultTtl": "300s", "itemsMax": 3 } });
        world.api().set_rule(REALM, "collections", collections).await;
        world
            .api()
            .set_rule(REALM, "deletionGrace", json!("14400s"))
            .await;
        world.api().account(REALM, "ann").await;
        world.api().account(REALM, "bob").await;
        world.api().ok("DeleteAccount", json!({ "name": BOB })).await;
        world.put_session("old", "300s").await;
        world.retry_increment().await;
        sleep(Duration::from_secs(3)).await;
        world
    }

    fn api(&self) -> Api {
        Api::of(&self.cluster, 1)
    }

    /// Sets all clocks, and waits until every background task has run.
    async fn set_clocks(&self, error_ms: i64) {
        self.cluster
            .clocks
            .values()
            .for_each(|clock| clock.set_error_ms(error_ms));
        sleep(Duration::from_secs(12)).await;
    }

    async fn restart_with_skew(&mut self, error_ms: i64) {
        let ids: Vec<u64> = self.cluster.configs.keys().copied().collect();
        for id in &ids {
            self.cluster.stop(*id).await;
            self.cluster.clocks[id].set_error_ms(error_ms);
        }
        for id in ids {
            self.cluster.start(id).await;
        }
        self.cluster.wait_ready().await;
        self.set_clocks(error_ms).await;
    }

    async fn put_session(&self, key: &str, ttl: &str) {
        let name = item(ANN, &format!("sessions/{key}"));
        self.api()
            .ok("PutItem", json!({ "name": name, "json": "1", "ttl": ttl }))
            .await;
    }

    async fn has_session(&self, key: &str) -> bool {
        let name = item(ANN, &format!("sessions/{key}"));
        match self.api().call("GetItem", json!({ "name": name })).await {
            Ok(_) => true,
            Err(error) if error.reason == "ITEM_NOT_FOUND" => false,
            Err(error) => panic!("{error:?}"),
        }
    }

    async fn retry_increment(&self) {
        assert_eq!(
            self.api().ok("IncrementItem", self.increment.clone()).await["value"],
            "1"
        );
    }

    async fn is_bob_purged(&self) -> bool {
        match self.api().call("GetAccount", json!({ "name": BOB })).await {
            Ok(_) => false,
            Err(error) if error.reason == "ACCOUNT_PURGED" => true,
            Err(error) => panic!("{error:?}"),
        }
    }

    /// The text of the leader's alarm about the clocks. Empty: there is none.
    async fn alarm(&self) -> String {
        let leader = self.cluster.leader().unwrap();
        self.cluster
            .alarm(leader, AlarmKind::ClockLeapt)
            .await
            .unwrap_or_default()
    }

    /// A request ID from a client whose clock has the same error as the nodes' clocks.
    fn skewed_request_id(&self) -> String {
        let now = self.cluster.clocks[&1].now();
        Uuid::new_v7(Timestamp::from_unix(NoContext, now.0 / 1_000, 0)).to_string()
    }

    async fn assert_ttl_is_kept(&self) {
        self.put_session("short", "3s").await;
        sleep(Duration::from_secs(2)).await;
        assert!(self.has_session("short").await);
        sleep(Duration::from_millis(2_100)).await;
        assert!(!self.has_session("short").await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_leap_of_running_clocks_changes_nothing() {
    let world = ClockFixture::new(3).await;
    for (error_ms, size) in [
        (HOUR_MS / 6, "10 minutes"),
        (40 * DAY_MS, "40 days"),
        (-40 * DAY_MS, "40 days"),
    ] {
        world.set_clocks(error_ms).await;
        let alarm = world.alarm().await;
        assert!(alarm.contains(size) && alarm.contains("confirm-time"), "{alarm}");
        let request =
            json!({ "name": item(ANN, "notes/x"), "json": "1", "requestId": world.skewed_request_id() });
        world.api().ok("PutItem", request).await;
        world.assert_ttl_is_kept().await;
        world.set_clocks(0).await;
        assert_eq!(world.alarm().await, "");
        assert!(world.has_session("old").await && !world.is_bob_purged().await);
        world.retry_increment().await;
    }
    assert_eq!(world.cluster.nodes[&1].group().state().stamp.era().number(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_leap_that_lasts_is_followed_but_destroys_nothing() {
    let world = ClockFixture::new(1).await;
    world.put_session("long", "3600s").await;
    world.set_clocks(5 * HOUR_MS).await;
    assert!(world.has_session("long").await);
    sleep(Duration::from_secs(300)).await;
    assert!(
        !world.has_session("long").await,
        "the machine may have been paused"
    );
    let alarm = world.alarm().await;
    assert!(
        alarm.contains("5 hours") && !alarm.contains("wait until"),
        "{alarm}"
    );
    world.set_clocks(0).await;
    assert!(world.has_session("long").await && !world.is_bob_purged().await);
}

#[tokio::test(start_paused = true)]
async fn the_cluster_comes_back_with_its_clocks() {
    let mut world = ClockFixture::new(3).await;
    world.put_session("ended", "300s").await;
    let create = json!({ "parent": REALM, "accountId": "cem", "account": {}, "requestId": request_id() });
    world.api().ok("CreateAccount", create.clone()).await;
    world.restart_with_skew(40 * DAY_MS).await;
    assert!(world.alarm().await.contains("40 days"));
    assert!(!world.has_session("old").await && !world.is_bob_purged().await);
    world.retry_increment().await;
    world.api().ok("CreateAccount", create).await;
    world
        .api()
        .ok("DeleteItem", json!({ "name": item(ANN, "sessions/ended") }))
        .await;
    world.put_session("new", "20s").await;

    world.set_clocks(0).await;
    assert_eq!(world.alarm().await, "");
    assert!(world.has_session("old").await && world.has_session("new").await && !world.is_bob_purged().await);
    assert!(
        !world.has_session("ended").await,
        "a logout ends a session that was only hidden"
    );
    world.retry_increment().await;
    sleep(Duration::from_secs(10)).await;
    assert!(!world.has_session("new").await);
    world.assert_ttl_is_kept().await;
}

#[tokio::test(start_paused = true)]
async fn after_an_outage_of_a_week_only_what_cannot_be_undone_waits_for_an_operator() {
    let mut world = ClockFixture::new(1).await;
    world.put_session("second", "300s").await;
    world.put_session("third", "300s").await;
    world.restart_with_skew(7 * DAY_MS).await;
    assert!(!world.has_session("old").await);
    let request =
        json!({ "name": item(ANN, "sessions/new"), "json": "1", "requestId": world.skewed_request_id() });
    world.api().ok("PutItem", request).await;
    assert!(!world.is_bob_purged().await);

    let from_a_wrong_machine = json!({ "time": time_text(TestClock.now()) });
    assert_eq!(
        world.api().fails("ConfirmTime", from_a_wrong_machine).await,
        "INVALID_FIELD time"
    );
    let done = world.api().confirm_time(&*world.cluster.clocks[&1]).await;
    assert!(done["confirmed"].as_str().unwrap().starts_with("604"), "{done}");
    eventually("bob is purged", async || world.is_bob_purged().await).await;
    eventually("the old sessions are deleted", async || {
        world.api().usage(REALM).await[1] == 2
    })
    .await;
    assert!(world.has_session("new").await && world.alarm().await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_outage_of_hours_confirms_itself() {
    let mut world = ClockFixture::new(1).await;
    world.restart_with_skew(5 * HOUR_MS).await;
    assert!(world.alarm().await.contains("or wait until"));
    sleep(Duration::from_secs(870)).await;
    assert!(!world.is_bob_purged().await);
    sleep(Duration::from_secs(30)).await;
    assert!(world.is_bob_purged().await && world.alarm().await.is_empty());
}

/// Confirming a wrong time leaves the same state that release 0.4.0 left after any clock error.
#[tokio::test(start_paused = true)]
async fn an_operator_brings_back_a_cluster_that_has_believed_its_clocks() {
    let mut world = ClockFixture::new(1).await;
    world.restart_with_skew(40 * DAY_MS).await;
    world.api().confirm_time(&*world.cluster.clocks[&1]).await;
    for (key, ttl) in [("brief", "200s"), ("long", "3600s"), ("third", "200s")] {
        let name = item(ANN, &format!("sessions/{key}"));
        let request =
            json!({ "name": name, "json": "1", "ttl": ttl, "requestId": world.skewed_request_id() });
        world.api().ok("PutItem", request).await;
        sleep(Duration::from_secs(10)).await;
    }
    sleep(Duration::from_secs(70)).await;
    world.restart_with_skew(0).await;
    let alarm = world.alarm().await;
    assert!(alarm.contains("40 days ahead of the nodes"), "{alarm}");
    let put = || json!({ "name": item(ANN, "notes/x"), "json": "1" });
    let refused = world.api().call("PutItem", put()).await.unwrap_err();
    assert!(refused.reason == "REQUEST_ID_EXPIRED" && refused.metadata.contains_key("cluster_ahead_ms"));

    let done = world.api().confirm_time(&TestClock).await;
    assert!(done["oldestBirthTime"].is_string(), "{done}");
    sleep(Duration::from_secs(302)).await;
    assert!(!world.has_session("brief").await && world.has_session("long").await);
    world.api().ok("PutItem", put()).await;
    // The collection is full of sessions, whose removal is scheduled for the wrong time.
    world.assert_ttl_is_kept().await;
    assert_eq!(
        world.api().fails("IncrementItem", world.increment.clone()).await,
        "REQUEST_ID_EXPIRED request_id"
    );
    assert_eq!(world.alarm().await, "");
}

#[tokio::test(start_paused = true)]
async fn the_realms_items_are_removed_by_the_true_time() {
    let (mut world, own) = (ClockFixture::new(1).await, "realms/default/accounts/-");
    let limits = json!({ "owner": "COLLECTION_OWNER_REALM", "defaultTtl": "120s" });
    world
        .api()
        .set_rule(REALM, "collections", json!({ "limits": limits }))
        .await;
    world.api().put(own, "limits/old", 1).await;
    world.restart_with_skew(40 * DAY_MS).await;
    world.api().put(own, "limits/new", 2).await;
    world.set_clocks(0).await;
    assert_eq!(world.api().get(own, "limits/old").await, "1");
    assert_eq!(world.api().get(own, "limits/new").await, "2");
    sleep(Duration::from_secs(130)).await;
    assert_eq!(count_rows(&world.cluster, RowKind::Expiry), 0);
    assert_eq!(world.api().usage(REALM).await[1], 2, "only those of ann are left");
}

#[tokio::test(start_paused = true)]
async fn the_backup_after_an_outage_is_named_after_its_own_day() {
    let (folder, mut cluster) = (tempfile::tempdir().unwrap(), Cluster::new(1));
    cluster.configs.get_mut(&1).unwrap().backup = Some(BackupSection {
        place: folder.path().display().to_string(),
        ..BackupSection::default()
    });
    cluster.start(1).await;
    cluster.wait_ready().await;
    let mut world = ClockFixture::with_cluster(cluster).await;
    let backups = async || {
        sleep(Duration::from_secs(900)).await;
        let names = std::fs::read_dir(folder.path())
            .unwrap()
            .map(|one| one.unwrap().file_name());
        let names = names.map(|name| name.into_string().unwrap());
        BTreeSet::from_iter(names.filter(|name| name.starts_with(SCHEDULED_BACKUP_PREFIX)))
    };
    let before = backups().await;
    world.restart_with_skew(5 * DAY_MS).await;
    let today = scheduled_backup_name(Millis(world.cluster.clocks[&1].now().0 / 1_000 * 1_000));
    assert_eq!(backups().await, before);
    world.api().confirm_time(&*world.cluster.clocks[&1]).await;
    let after = backups().await;
    assert!(after.len() == 2 && after.last() > Some(&today), "{after:?}");
}
