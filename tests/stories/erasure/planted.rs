//! A person with a different random text in every place that takes one.

use base64::prelude::{BASE64_STANDARD, Engine};
use holdfast_accounts::testing::fake_password_hash;
use holdfast_tests::api;
use holdfast_tests::cluster::Cluster;
use serde_json::{Value, json};

use super::ok;

pub(super) struct Planted {
    /// Where each text is, and the text. A root key seals those that begin with `sealed`.
    pub(super) texts: Vec<(&'static str, String)>,
    address: String,
}

impl Planted {
    /// Creates the account `id`, and another one that is merged into it.
    pub(super) async fn into(cluster: &Cluster, id: &str) -> Self {
        ok(cluster, "collection set notes --feed true").await;
        ok(
            cluster,
            "collection set web --sessions --idle-timeout 1h --items-max 5",
        )
        .await;
        ok(cluster, "purpose set ads").await;
        ok(
            cluster,
            "realm update --add-search-index display_name --add-search-index attributes.city",
        )
        .await;
        let mut planted = Planted {
            texts: Vec::new(),
            address: cluster.client_address(cluster.leader().await),
        };
        planted.account(id).await;
        planted.credentials(&api::account_name(id)).await;
        planted.session(&api::account_name(id)).await;
        planted.cases(id).await;
        planted
    }

    /// Checks that the secrets can be read.
    pub(super) async fn is_whole_in(&self, cluster: &Cluster, id: &str) {
        let request = json!({ "parent": api::REALM, "name": api::account_name(id), "credentialKinds": ["CREDENTIAL_KIND_PASSWORD_HASH"] }).to_string();
        let (_, record) = api::http_call(
            &cluster.client_address(1),
            "CredentialService/GetLoginRecord",
            &request,
        )
        .await;
        let (_, hash) = self
            .texts
            .iter()
            .find(|(what, _)| *what == "sealed password hash")
            .unwrap();
        assert!(record.to_string().contains(hash), "{record}");
    }

    fn text(&mut self, what: &'static str) -> String {
        let random = api::request_id().replace('-', "");
        let text = format!("q{}", &random[17..]);
        self.texts.push((what, text.clone()));
        text
    }

    /// 32 bytes with a text, as JSON has them. They begin like a COSE key.
    fn bytes(&mut self, what: &'static str) -> String {
        BASE64_STANDARD.encode([&[0xa5; 16], self.text(what).as_bytes()].concat())
    }

    async fn call(&self, method: &str, mut request: Value) {
        request["requestId"] = api::request_id().into();
        let (status, answer) = api::http_call(&self.address, method, &request.to_string()).await;
        assert_eq!(status, 200, "{method}: {answer}");
    }

    async fn account(&mut self, id: &str) {
        let name = api::account_name(id);
        let phone = format!(
            "+4179{:07}",
            self.address.len() + id.bytes().map(usize::from).sum::<usize>() * 9_001
        );
        self.texts.push(("phone number", phone.clone()));
        let account = json!({
            "displayName": self.text("earlier name"),
            "labels": { "team": self.text("label") },
            "attributes": {
                "note": { "stringValue": self.text("attribute"), "source": self.text("source of an attribute") },
                "city": { "stringValue": self.text("indexed attribute") },
                "photo": { "bytesValue": self.bytes("binary attribute") },
                "tags": { "stringListValue": { "values": [self.text("list")] } },
            },
            "identifiers": [
                { "kind": "IDENTIFIER_KIND_EMAIL", "value": self.text("email") + "@example.com" },
                { "kind": "IDENTIFIER_KIND_PHONE", "value": phone },
                { "kind": "IDENTIFIER_KIND_USERNAME", "value": self.text("user name") },
                { "kind": "IDENTIFIER_KIND_EXTERNAL", "issuer": "https://id.example", "value": self.text("subject") },
            ],
        });
        let context = json!({ "reason": self.text("reason of the creation") });
        let create = json!({ "parent": api::REALM, "accountId": id, "account": account, "context": context });
        self.call("AccountService/CreateAccount", create).await;
        let account = json!({ "name": name, "displayName": self.text("indexed name") });
        let context = json!({ "reason": self.text("reason of an update") });
        let update = json!({ "account": account, "updateMask": "displayName", "context": context });
        self.call("AccountService/UpdateAccount", update).await;
        let item = format!("{name}/collections/notes/items/{}", self.text("key of an item"));
        let put = json!({ "name": item, "data": self.bytes("sealed item") });
        self.call("ItemService/PutItem", put).await;
        let taken = format!(
            "{name}/collections/notes/items/{}",
            self.text("key of a taken item")
        );
        let put = json!({ "name": taken, "data": self.bytes("sealed taken item") });
        self.call("ItemService/PutItem", put).await;
        self.call("ItemService/TakeItem", json!({ "name": taken })).await;
        let consent = json!({
            "name": name, "purpose": "ads", "decision": "CONSENT_DECISION_GRANTED",
            "textVersion": "1", "source": self.text("sealed source of a consent"),
        });
        self.call("PrivacyService/RecordConsent", consent).await;
    }

    /// A session's key is also in its deadline, and in the list for evictions.
    async fn session(&mut self, name: &str) {
        let read = json!({ "name": name }).to_string();
        let (_, record) = api::http_call(&self.address, "CredentialService/GetLoginRecord", &read).await;
        let (key, stamp) = (self.text("key of a session"), &record["sessionStamp"]);
        let write = json!({ "collection": "web", "key": key, "json": "1", "sessionStamp": stamp, "isLogin": true, "secondFactorWaiver": "test" });
        self.call("ItemService/Transact", json!({ "name": name, "writes": [write] }))
            .await;
    }

    async fn credentials(&mut self, name: &str) {
        let passkey = json!({
            "rawId": self.bytes("sealed id of a passkey"), "publicKey": self.bytes("sealed public key"),
            "userHandle": self.bytes("sealed user handle"),
        });
        let code = json!({ "hash": fake_password_hash(&self.text("sealed recovery code")) });
        for credential in [
            json!({ "passwordHash": { "hash": fake_password_hash(&self.text("sealed password hash")) } }),
            json!({ "totp": { "secret": self.bytes("sealed authenticator secret") } }),
            json!({ "recoveryCodes": { "codes": [code] } }),
            json!({ "passkey": passkey, "displayName": self.text("sealed name of a passkey") }),
        ] {
            self.call(
                "CredentialService/AddCredential",
                json!({ "name": name, "credential": credential }),
            )
            .await;
        }
        let email = json!({ "kind": "IDENTIFIER_KIND_EMAIL", "value": self.text("sealed pending email") + "@example.com" });
        let request = json!({ "name": name, "identifier": email, "method": "link", "purpose": "CODE_PURPOSE_NEW_IDENTIFIER" });
        self.call("IdentifierService/CreateVerificationCode", request)
            .await;
    }

    async fn cases(&mut self, id: &str) {
        let (name, other) = (api::account_name(id), format!("{id}-2019"));
        let email =
            json!({ "kind": "IDENTIFIER_KIND_EMAIL", "value": self.text("merged email") + "@example.com" });
        let account = json!({ "displayName": self.text("merged name"), "identifiers": [email] });
        let context = json!({ "reason": self.text("reason in the merged account") });
        let create =
            json!({ "parent": api::REALM, "accountId": other, "account": account, "context": context });
        self.call("AccountService/CreateAccount", create).await;
        let context = json!({ "reason": self.text("reason of the merge") });
        let merge = json!({ "name": name, "mergedAccount": api::account_name(&other), "context": context });
        self.call("LifecycleService/MergeAccounts", merge).await;
        let context = json!({ "reason": self.text("audited reason") });
        let hold = json!({ "name": name, "caseReference": self.text("case of a hold"), "context": context });
        self.call("LifecycleService/PlaceLegalHold", hold.clone()).await;
        self.call("LifecycleService/LiftLegalHold", hold).await;
        let restriction = json!({ "name": name, "code": self.text("code of a restriction"), "caseReference": self.text("case of a restriction") });
        self.call("LifecycleService/AddRestriction", restriction).await;
    }
}
