//! A batch gives no right that a single call lacks.

use holdfast_api::methods::ALL;
use holdfast_wire::v1;
use serde_json::json;

use super::{AccessCluster, CALLERS};
use crate::batched_calls::{batched_call, outcome, send_batch};
use crate::common::eventually;
use crate::common::json::Api;

#[tokio::test(flavor = "multi_thread")]
async fn each_method_treats_each_role_as_it_does_alone() {
    let world = AccessCluster::with_rules().await;
    let node = world.secured.cluster.leader().unwrap();
    let methods: Vec<_> = ALL.iter().filter(|method| method.is_batchable).collect();
    let calls: Vec<_> = methods
        .iter()
        .map(|method| v1::BatchedCall {
            method: method.name.into(),
            ..Default::default()
        })
        .collect();
    for caller in CALLERS {
        let api = Api {
            client: world.client_port(node, caller),
            admin: world.admin_port(node, caller),
        };
        let answers = send_batch(&api.client, calls.clone()).await.unwrap();
        // Roles are checked before the fields, so an empty request shows who is authorized.
        for (method, answer) in methods.iter().zip(&answers) {
            let alone = api
                .call(method.service_and_verb().1, json!({}))
                .await
                .unwrap_err();
            assert_eq!(outcome(answer), alone.reason, "{caller}: {}", method.name);
        }
        let refused = answers
            .iter()
            .filter(|answer| outcome(answer) == "ROLE_MISSING")
            .count();
        match caller {
            "ops" => assert_eq!(refused, 0),
            "stranger" => assert_eq!(refused, methods.len()),
            _ => assert!(refused < methods.len(), "{caller}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_audit_log_has_the_calls_in_a_batch() {
    let world = AccessCluster::with_rules().await;
    let login = batched_call(&v1::GetLoginRecordRequest {
        parent: "realms/default".into(),
        identifier: "ann@example.com".into(),
        credential_kinds: vec![v1::CredentialKind::PasswordHash.into()],
        ..Default::default()
    });
    for (caller, expected, kind) in [
        ("door", "OK", v1::AuditKind::CredentialRead),
        ("shop", "ROLE_MISSING", v1::AuditKind::Refusal),
    ] {
        let answers = send_batch(&world.client_port(3, caller), vec![login.clone()])
            .await
            .unwrap();
        assert_eq!(outcome(&answers[0]), expected);
        eventually("the call is recorded", async || {
            world.audit_log().await.iter().any(|record| {
                record.kind() == kind && record.caller.starts_with(caller) && record.method == login.method
            })
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_refused_read_of_a_shared_frame_is_recorded() {
    let world = AccessCluster::with_rules().await;
    let get = batched_call(&v1::GetAccountRequest {
        name: "realms/default/accounts/ann".into(),
        ..Default::default()
    });
    let answers = send_batch(&world.client_port(3, "stranger"), vec![get.clone(); 5])
        .await
        .unwrap();
    assert!(answers.iter().all(|answer| outcome(answer) == "ROLE_MISSING"));
    eventually("all five calls are recorded", async || {
        let log = world.audit_log().await;
        let records = log.iter().filter(|record| record.method == get.method);
        records.map(|record| record.count).sum::<u32>() == 5
    })
    .await;
}
