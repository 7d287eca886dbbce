//! A root key that is lost: while the nodes run, and after they have all restarted.

use holdfast_keys::key_file;
use holdfast_wire::v1;
use holdfast_wire::v1::privacy_admin_service_client::PrivacyAdminServiceClient;
use serde_json::{Value, json};

use super::{ANN, BOB, PrivacyCluster, REALM, from_file};
use crate::common::eventually;
use crate::common::json::Api;

const KEY_ALARM: &str = "ROOT_KEY_UNAVAILABLE";

/// The request that adds a fixed passkey to this account.
fn passkey(account: &str) -> Value {
    let passkey = json!({ "rawId": "AAAAAAAAAAAAAAAAAAAAAA==", "publicKey": "pQ==" });
    json!({ "name": account, "credential": { "passkey": passkey } })
}

impl PrivacyCluster {
    /// Overwrites the root key file with another key. Returns the GiveUpSecrets request for the
    /// lost key.
    async fn lose_root_key(&self) -> Value {
        let file = self.folder.path().join("root.key");
        std::fs::remove_file(&file).unwrap();
        key_file::create(&file).unwrap();
        let lost = &self.api.privacy().await["keys"]["dataKeys"][0]["rootKey"];
        json!({ "lostRootKey": lost, "context": { "reason": "case 4" } })
    }

    async fn restart_without_keys(&mut self, id: u64) -> Api {
        let api = self.restart_with(id, Some("root.key")).await;
        eventually("it warns", async || api.has_alarm(KEY_ALARM).await).await;
        api
    }
}

impl Api {
    /// Waits for the new keys, which members unwrap only after the secrets are deleted.
    async fn wait_for_new_keys(&self) {
        self.wait_until_sealed(2).await;
        eventually("all members have the keys", async || {
            let status = self.privacy().await;
            let mut members = status["members"].as_array().unwrap().iter();
            members.all(|member| member["privacy"]["keysInMemory"] == true)
        })
        .await;
    }

    async fn is_restricted(&self, account: &str) -> bool {
        let found = self.ok("GetAccount", json!({ "name": account })).await;
        found["account"]["restrictions"]
            .to_string()
            .contains("secrets_lost")
    }

    async fn expect_refusal(&self, request: &Value, words: &str) {
        let request = v1::GiveUpSecretsRequest {
            lost_root_key: request["lostRootKey"].as_str().unwrap().into(),
            context: Some(v1::RequestContext {
                reason: "case 4".into(),
                ..Default::default()
            }),
        };
        eventually(words, async || {
            let mut client = PrivacyAdminServiceClient::new(self.admin.clone());
            let refusal = client.give_up_secrets(request.clone()).await.unwrap_err();
            refusal.code() == tonic::Code::FailedPrecondition && refusal.message().contains(words)
        })
        .await;
    }
}

#[tokio::test]
async fn a_running_node_notices_the_loss_in_time() {
    let world = PrivacyCluster::new(1, true).await;
    let api = &world.api;
    api.add_secret(ANN, "zq9ann").await;
    world.lose_root_key().await;
    eventually("it warns", async || api.has_alarm(KEY_ALARM).await).await;
    assert!(api.privacy().await.to_string().contains("do not restart"));
    assert_eq!(api.has_secret(ANN, "zq9ann").await, Ok(true));
    api.ok("RotateKeys", json!({ "rootKeyLost": true })).await;
    eventually("the warning ends", async || !api.has_alarm(KEY_ALARM).await).await;
}

#[tokio::test]
async fn secrets_are_given_up_only_if_no_member_can_save_them() {
    let mut world = PrivacyCluster::new(3, true).await;
    world.api.add_secret(ANN, "zq9ann").await;
    let request = world.lose_root_key().await;
    let unexplained = json!({ "lostRootKey": request["lostRootKey"] });
    assert!(
        world
            .api
            .fails("GiveUpSecrets", unexplained)
            .await
            .ends_with("context.reason")
    );
    let api = world.restart_without_keys(1).await;
    world.restart_without_keys(2).await;
    api.expect_refusal(&request, "--root-key-lost").await;
    world.cluster.stop(3).await;
    api.expect_refusal(&request, "node 3 may have the keys").await;
    world.cluster.start(3).await;
    let other = json!({ "lostRootKey": "version 9" });
    api.expect_refusal(&other, "is not the one").await;
    eventually("it begins", async || {
        api.call("GiveUpSecrets", request.clone()).await.is_ok()
    })
    .await;

    // Another leader finishes the deletion.
    let api = world
        .restart_with(world.cluster.leader().unwrap(), Some("root.key"))
        .await;
    eventually("the password is gone", async || {
        api.has_secret(ANN, "zq9ann").await == Ok(false)
    })
    .await;
    assert!(api.is_restricted(ANN).await && !api.is_restricted(BOB).await);
    api.wait_for_new_keys().await;
    api.add_secret(BOB, "zq9bob").await;
    api.expect_refusal(&request, "is not the one").await;
}

#[tokio::test]
async fn nobody_is_active_with_fewer_factors() {
    let mut world = PrivacyCluster::new(1, true).await;
    let api = &world.api;
    api.ok("AddCredential", passkey(ANN)).await;
    api.put(BOB, "notes/phone", 1).await;
    let external =
        json!({ "kind": "IDENTIFIER_KIND_EXTERNAL", "issuer": "https://id.example", "value": "7" });
    api.ok(
        "CreateAccount",
        json!({ "parent": REALM, "accountId": "cem", "account": { "identifiers": [external] } }),
    )
    .await;
    let cem = format!("{REALM}/accounts/cem");
    api.record_consent(&cem, "ads", "GRANTED").await;
    // With this many accounts, deleting the secrets takes more than one step.
    let mut many = Vec::new();
    for number in 0..140 {
        many.push(api.account(REALM, &format!("user-{number}")).await);
        api.add_secret(&many[number], "zq9many").await;
    }
    let (deleted, held) = (
        json!({ "name": many[0] }),
        json!({ "name": many[1], "caseReference": "1" }),
    );
    api.ok("DeleteAccount", deleted.clone()).await;
    api.ok("PlaceLegalHold", held).await;
    let merged = many.pop().unwrap();
    api.ok(
        "MergeAccounts",
        json!({ "name": many[2], "mergedAccount": merged }),
    )
    .await;
    let [accounts, ..] = api.usage(REALM).await;

    let request = world.lose_root_key().await;
    let api = world.restart_without_keys(1).await;
    api.ok("GiveUpSecrets", request).await;
    api.wait_for_new_keys().await;
    api.ok("UndeleteAccount", deleted).await;
    api.ok(
        "UpdateAccount",
        json!({ "account": { "name": ANN }, "updateMask": "restrictions" }),
    )
    .await;
    for account in many.iter().map(String::as_str).chain([ANN, BOB]) {
        assert!(api.is_restricted(account).await, "{account}");
    }
    assert_eq!(
        api.fails("UndoMerge", json!({ "name": merged })).await,
        "MERGE_FORBIDDEN"
    );
    assert_eq!(api.usage(REALM).await[..2], [accounts, 0]);

    let login = json!({ "parent": REALM, "identifierKind": external["kind"], "issuer": external["issuer"], "identifier": "7" });
    assert_eq!(
        api.ok("GetLoginRecord", login).await["state"],
        "ACCOUNT_STATE_ACTIVE"
    );
    let consents = api.ok("ListConsents", json!({ "name": cem })).await;
    assert!(!consents.to_string().contains("GRANTED"), "{consents}");
    api.ok("AddCredential", passkey(&cem)).await;
    api.ok(
        "RemoveRestriction",
        json!({ "name": BOB, "code": "secrets_lost" }),
    )
    .await;
    api.put(BOB, "notes/phone", 2).await;
    assert!(!api.is_restricted(BOB).await && api.usage(REALM).await[1] == 1);
    api.erase(ANN).await;
    api.compact_erasures().await;
}

#[tokio::test]
async fn a_source_that_fails_is_not_taken_for_a_lost_key() {
    let mut world = PrivacyCluster::new(1, true).await;
    let request = world.lose_root_key().await;
    let api = world.restart_with(1, Some("mistyped.key")).await;
    eventually("it refuses", async || {
        api.fails("GiveUpSecrets", request.clone()).await == "ROOT_KEY_MISSING"
    })
    .await;
    let mistyped = from_file(&world.folder.path().join("mistyped.key"));
    world.cluster.configs.get_mut(&1).unwrap().previous_root_key = Some(mistyped);
    let api = world.restart_without_keys(1).await;
    api.expect_refusal(&request, "[previous_root_key]").await;
}
