//! Encrypted secrets: the first key of a running cluster, rotations, and wrong root keys.

use holdfast_accounts::testing::fake_password_hash;
use holdfast_keys::{key_file, note};
use serde_json::json;

use super::{ANN, BOB, PrivacyCluster, REALM, from_file, parse_u64};
use crate::common::eventually;
use crate::common::json::Api;

impl Api {
    pub(super) async fn add_secret(&self, account: &str, mark: &str) {
        let credential = json!({ "passwordHash": { "hash": fake_password_hash(&mark.replace('-', "")) } });
        self.ok(
            "AddCredential",
            json!({ "name": account, "credential": credential }),
        )
        .await;
    }

    /// Whether the login record has this text, or the reason why it cannot be read.
    pub(super) async fn has_secret(&self, account: &str, mark: &str) -> Result<bool, String> {
        let found = self
            .call("GetLoginRecord", json!({ "parent": REALM, "name": account, "credentialKinds": ["CREDENTIAL_KIND_PASSWORD_HASH"] }))
            .await;
        found
            .map(|found| found.to_string().contains(mark))
            .map_err(|error| error.reason)
    }

    pub(crate) async fn has_alarm(&self, kind: &str) -> bool {
        let status = self.call("GetStatus", json!({})).await;
        status.is_ok_and(|status| status["node"]["alarms"].to_string().contains(kind))
    }

    pub(super) async fn wait_until_sealed(&self, generation: u64) {
        eventually("all secrets are sealed", async || {
            let keys = &self.privacy().await["keys"];
            keys["state"] == "KEY_STATE_SEALED" && parse_u64(&keys["generation"]) == generation
        })
        .await;
    }
}

impl PrivacyCluster {
    /// Restarts a node with a file of the folder as its root key.
    pub(super) async fn restart_with(&mut self, id: u64, file: Option<&str>) -> Api {
        self.cluster.stop(id).await;
        let source = file.map(|file| from_file(&self.folder.path().join(file)));
        self.cluster.configs.get_mut(&id).unwrap().root_key = source;
        self.cluster.start(id).await;
        eventually("there is a leader", async || self.cluster.leader().is_some()).await;
        Api::of(&self.cluster, id)
    }
}

#[tokio::test]
async fn secrets_are_sealed_once_every_member_has_the_root_key() {
    let mut world = PrivacyCluster::new(3, false).await;
    world.api.add_secret(ANN, "zq9ann").await;
    world.api.put(ANN, "notes/a", 987_654_321).await;
    eventually("a node warns", async || {
        world.api.has_alarm("SECRETS_NOT_SEALED").await
    })
    .await;
    assert_eq!(world.api.fails("RotateKeys", json!({})).await, "ROOT_KEY_MISSING");
    for id in 1..=2 {
        world.restart_with(id, Some("root.key")).await;
    }
    Api::of(&world.cluster, 3).add_secret(BOB, "zq9bob").await;
    eventually("all have it", async || {
        world.nodes_storing_text("zq9bob").len() == 3
    })
    .await;

    let api = world.restart_with(3, Some("root.key")).await;
    api.wait_until_sealed(1).await;
    api.compact_erasures().await;
    assert!(world.nodes_storing_text("zq9").is_empty() && world.nodes_storing_text("987654321").is_empty());
    assert_eq!(api.has_secret(ANN, "zq9ann").await, Ok(true));
    assert_eq!(api.has_secret(BOB, "zq9bob").await, Ok(true));
    assert_eq!(api.get(ANN, "notes/a").await, "987654321");
    eventually("the warning ends", async || {
        !api.has_alarm("SECRETS_NOT_SEALED").await
    })
    .await;
}

#[tokio::test]
async fn a_node_without_the_root_key_says_so_and_loses_nothing() {
    let mut world = PrivacyCluster::new(1, true).await;
    world.api.add_secret(ANN, "zq9ann").await;
    assert!(world.nodes_storing_text("zq9ann").is_empty());
    key_file::create(&world.folder.path().join("wrong.key")).unwrap();
    for file in [None, Some("wrong.key"), Some("later.key")] {
        let api = world.restart_with(1, file).await;
        eventually("it warns", async || api.has_alarm("ROOT_KEY_UNAVAILABLE").await).await;
        assert_eq!(
            api.has_secret(ANN, "zq9ann").await,
            Err("NODE_NOT_SERVING".into())
        );
        let hash = json!({ "passwordHash": { "hash": fake_password_hash("zq9bob") } });
        let refused = api
            .fails("AddCredential", json!({ "name": BOB, "credential": hash }))
            .await;
        assert_eq!(refused, "NODE_NOT_SERVING");
        api.ok("GetAccount", json!({ "name": ANN })).await;
    }
    // The node needs no restart once the key file exists.
    let folder = world.folder.path();
    std::fs::rename(folder.join("root.key"), folder.join("later.key")).unwrap();
    let api = Api::of(&world.cluster, 1);
    eventually("it reads", async || {
        api.has_secret(ANN, "zq9ann").await == Ok(true)
    })
    .await;
    assert!(world.nodes_storing_text("zq9").is_empty());
}

#[tokio::test]
async fn a_rotation_waits_for_a_member_that_lacks_the_new_root_key() {
    let mut world = PrivacyCluster::new(3, true).await;
    world.api.add_secret(ANN, "zq9ann").await;
    let (new, old) = (
        world.folder.path().join("root.key"),
        world.folder.path().join("old.key"),
    );
    std::fs::copy(&new, &old).unwrap();
    let behind = world.cluster.follower();
    let api = world.restart_with(behind, Some("old.key")).await;
    key_file::add_version(&new).unwrap();
    api.ok("RotateKeys", json!({})).await;
    eventually("it warns", async || api.has_alarm("ROOT_KEY_UNAVAILABLE").await).await;
    assert_eq!(api.privacy().await["keys"]["state"], "KEY_STATE_PROPOSED");
    api.add_secret(BOB, "zq9bob").await;
    assert_eq!(api.has_secret(BOB, "zq9bob").await, Ok(true));

    // The leader stops in the middle of the rotation.
    let leader = world.cluster.leader().unwrap();
    world.cluster.stop(leader).await;
    std::fs::copy(&new, &old).unwrap();
    world.cluster.start(leader).await;
    api.wait_until_sealed(2).await;
    assert_eq!(
        api.privacy().await["keys"]["dataKeys"].as_array().unwrap().len(),
        1
    );

    // The first version of the root key is no longer needed.
    let versions = std::fs::read_to_string(&new).unwrap();
    let second = versions.lines().find(|line| line.starts_with("2 ")).unwrap();
    std::fs::write(&old, second).unwrap();
    let api = world.restart_with(behind, Some("old.key")).await;
    for (account, mark) in [(ANN, "zq9ann"), (BOB, "zq9bob")] {
        eventually("it reads", async || {
            api.has_secret(account, mark).await == Ok(true)
        })
        .await;
    }
}

#[tokio::test]
async fn another_root_key_is_taken_only_on_request() {
    let mut world = PrivacyCluster::new(1, true).await;
    world.api.add_secret(ANN, "zq9ann").await;
    let file = world.folder.path().join("root.key");
    std::fs::remove_file(&file).unwrap();
    key_file::create(&file).unwrap();
    assert_eq!(world.api.fails("RotateKeys", json!({})).await, "ROOT_KEY_MISSING");
    world.api.ok("RotateKeys", json!({ "rootKeyLost": true })).await;
    world.api.wait_until_sealed(2).await;
    let api = world.restart_with(1, Some("root.key")).await;
    eventually("it reads", async || {
        api.has_secret(ANN, "zq9ann").await == Ok(true)
    })
    .await;
}

#[tokio::test]
async fn a_new_receipt_key_signs_only_once_every_member_has_it() {
    let mut world = PrivacyCluster::new(3, true).await;
    world.api.erase(ANN).await;
    let api = Api::of(&world.cluster, world.cluster.leader().unwrap());
    let key = async || {
        api.privacy().await["keys"]["verifierKey"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    let signs_with = async |api: &Api, key: &str| {
        let receipt = api.call("GetErasureReceipt", json!({ "name": ANN })).await;
        receipt.is_ok_and(|receipt| note::verify(receipt["note"].as_str().unwrap().as_bytes(), key).is_ok())
    };
    let (old, away) = (key().await, world.cluster.follower());
    world.cluster.stop(away).await;
    api.ok("RotateKeys", json!({ "receiptKey": true, "rootOnly": true }))
        .await;
    // This supersedes the pending rotation, but the receipt key is still replaced.
    api.ok("RotateKeys", json!({})).await;
    eventually("two members have opened the keys", async || {
        api.privacy().await["members"]
            .to_string()
            .matches(r#""keyGeneration":"3""#)
            .count()
            == 2
    })
    .await;
    assert!(key().await == old && signs_with(&api, &old).await);

    world.cluster.start(away).await;
    api.wait_until_sealed(3).await;
    let new = key().await;
    assert!(signs_with(&api, &new).await && !signs_with(&api, &old).await);
    api.ok("RotateKeys", json!({ "rootOnly": true })).await;
    api.wait_until_sealed(4).await;
    assert_eq!(api.privacy().await["keys"]["earlierVerifierKeys"], json!([old]));
    let restarted = world.restart_with(away, Some("root.key")).await;
    eventually("it signs with the new key", async || {
        signs_with(&restarted, &new).await
    })
    .await;
}
