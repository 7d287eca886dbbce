//! The real answers of a node fit `proto/openapi.json`.

use std::path::Path;

use holdfast_accounts::testing::fake_password_hash;
use holdfast_tests::api;
use holdfast_tests::cluster::Cluster;
use serde_json::{Value, json};

const ADA: &str = "realms/default/accounts/ada";

/// A node, and the description of its API.
struct Described {
    cluster: Cluster,
    document: Value,
}

impl Described {
    /// Calls a method, and checks the answer against the document. Returns the status, too.
    async fn answer(&self, method: &str, request: &Value) -> (u16, Value) {
        let item = &self.document["paths"][format!("/holdfast.v1.{method}")];
        let address = match item.get("servers") {
            Some(_) => self.cluster.admin_address(1),
            None => self.cluster.client_address(1),
        };
        let (status, answer) = api::http_call(&address, method, &request.to_string()).await;
        let response = &item["post"]["responses"][if status == 200 { "200" } else { "default" }];
        let schema = &self.resolved(response)["content"]["application/json"]["schema"];
        self.check(schema, &answer, method);
        (status, answer)
    }

    /// The same for a request that must succeed.
    async fn call(&self, method: &str, request: Value) -> Value {
        let (status, answer) = self.answer(method, &request).await;
        assert_eq!(status, 200, "{method} {request}: {answer}");
        answer
    }

    fn resolved<'d>(&'d self, value: &'d Value) -> &'d Value {
        match value["$ref"].as_str() {
            Some(target) => self.document.pointer(&target[1..]).unwrap(),
            None => value,
        }
    }

    /// Checks a value by the part of JSON Schema that the document uses. It is stricter in one
    /// respect: a field must be described.
    fn check(&self, schema: &Value, value: &Value, path: &str) {
        let schema = self.resolved(schema);
        let has_type = match schema["type"].as_str() {
            Some("object") => value.is_object(),
            Some("array") => value.is_array(),
            Some("string") => value.is_string(),
            Some("boolean") => value.is_boolean(),
            Some("integer") => value.is_i64(),
            Some("number") => value.is_number(),
            _ => false,
        };
        let is_choice = schema["enum"]
            .as_array()
            .is_none_or(|choices| choices.contains(value));
        assert!(
            has_type && is_choice,
            "{path} is {value}, but its schema is {schema}"
        );
        for name in schema["required"].as_array().into_iter().flatten() {
            assert!(value.get(name.as_str().unwrap()).is_some(), "{path} lacks {name}");
        }
        for item in value.as_array().into_iter().flatten() {
            self.check(&schema["items"], item, &format!("{path}[]"));
        }
        for (name, field) in value.as_object().into_iter().flatten() {
            let known = schema.get("properties").map(|properties| &properties[name]);
            if let Some(schema) = known.or(schema.get("additionalProperties")) {
                self.check(schema, field, &format!("{path}.{name}"));
            }
        }
    }

    /// Adds, replaces and reads a credential of each kind.
    async fn use_credentials(&self) {
        let hash = |word: &str| json!({ "hash": fake_password_hash(word) });
        for credential in [
            json!({ "passwordHash": hash("password") }),
            json!({ "passkey": { "rawId": "c3Rvcnk=", "publicKey": "pQECAyY=", "signCount": 7 } }),
            json!({ "totp": { "secret": "AAECAwQFBgcICQoLDA0ODxAREhM=" } }),
            json!({ "recoveryCodes": { "codes": [hash("one"), hash("two")] } }),
        ] {
            let mut request =
                json!({ "name": ADA, "credential": credential, "requestId": api::request_id() });
            let added = self
                .call("CredentialService/AddCredential", request.clone())
                .await;
            if credential.get("passwordHash").is_some() {
                request["credentialId"] = added["credential"]["credentialId"].clone();
                request["credential"]["passwordHash"] = hash("another");
                request["requestId"] = api::request_id().into();
                self.call("CredentialService/ReplaceCredential", request).await;
            }
        }
        let listed = self
            .call("CredentialService/ListCredentials", json!({ "name": ADA }))
            .await;
        assert_eq!(listed["credentials"].as_array().unwrap().len(), 4);
        let kinds = ["PASSWORD_HASH", "PASSKEY", "TOTP", "RECOVERY_CODES"]
            .map(|kind| format!("CREDENTIAL_KIND_{kind}"));
        let login =
            json!({ "parent": "realms/default", "identifier": "ada@example.com", "credentialKinds": kinds });
        self.call("CredentialService/GetLoginRecord", login).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn real_answers_fit_the_description_of_the_api() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../proto/openapi.json");
    let node = Described {
        cluster: Cluster::single().await,
        document: serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap(),
    };
    let email = json!({ "kind": "IDENTIFIER_KIND_EMAIL", "value": "ada@example.com" });
    let attributes = json!({ "line_1": { "stringValue": "a" }, "profile.age": { "int64Value": "36" }, "plan": { "boolValue": true } });
    let account = json!({ "identifiers": [email], "attributes": attributes, "labels": { "team": "a" } });
    let create = json!({ "parent": "realms/default", "accountId": "ada", "account": account, "requestId": api::request_id() });
    // The client waits until the new cluster takes writes.
    let first = api::create("first", "first@example.com", &api::request_id());
    let options = holdfast_client::CallOptions::deadline(holdfast_tests::cluster::LEADER_LIMIT);
    node.cluster
        .client()
        .create_account(first, &options)
        .await
        .unwrap();
    node.call("AccountService/CreateAccount", create).await;
    node.use_credentials().await;
    let restrict = json!({ "name": ADA, "code": "fraud", "requestId": api::request_id() });
    node.call("LifecycleService/AddRestriction", restrict).await;
    node.call("ChangeService/ListAccountChanges", json!({ "name": ADA }))
        .await;
    node.call(
        "AccountService/ListAccounts",
        json!({ "parent": "realms/default" }),
    )
    .await;
    node.call("RealmService/GetRealm", json!({ "name": "realms/default" }))
        .await;
    let part = json!({ "name": ADA, "readMask": "attributes.line_1,attributes.profile.*" });
    let part = node.call("AccountService/GetAccount", part).await;
    let names: Vec<&String> = part["account"]["attributes"]
        .as_object()
        .unwrap()
        .keys()
        .collect();
    assert_eq!(names, ["line_1", "profile.age"]);

    // Every other method at least answers an empty request as described, mostly with an error.
    for path in node.document["paths"].as_object().unwrap().keys() {
        let method = path.strip_prefix("/holdfast.v1.").unwrap();
        if method != "ClusterService/Drain" {
            node.answer(method, &json!({})).await;
        }
    }
}
