//! Calls without gRPC: HTTP/1.1 and JSON, as curl sends them, against a node in this process.

use std::net::SocketAddr;

use holdfast_wire::v1;
use prost::Message;
use prost_types::FileDescriptorSet;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::common::http::{HttpResponse, call, send_request};
use crate::common::{Cluster, create, lookup, reason, request_id};

const JSON_HEADER: &str = "content-type: application/json";
const GET_ACCOUNT: &str = "POST /holdfast.v1.AccountService/GetAccount";
const CREATE_ACCOUNT: &str = "POST /holdfast.v1.AccountService/CreateAccount";

async fn send(address: SocketAddr, line: &str, headers: &[&str], body: &[u8]) -> HttpResponse {
    send_request(TcpStream::connect(address).await.unwrap(), line, headers, body).await
}

fn new_user(email: &str) -> Value {
    json!({
        "parent": "realms/default",
        "account": {
            "displayName": "Ann",
            "identifiers": [{ "kind": "IDENTIFIER_KIND_EMAIL", "value": email }],
            "attributes": { "tier": { "stringValue": "gold" }, "visits": { "int64Value": "9007199254740993" } },
        },
        "requestId": request_id(),
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn json_and_grpc_clients_share_accounts_errors_and_the_port() {
    let cluster = Cluster::started(1).await;
    let port = cluster.configs[&1].listen_client();
    let created = call(port, "AccountService/CreateAccount", &new_user("Ann@Example.com")).await;
    assert_eq!(created.status, 200, "{created:?}");
    let created = created.json();
    assert_eq!(created["revision"], "1", "64-bit integers are strings");
    assert!(created["account"]["createTime"].as_str().unwrap().ends_with('Z'));

    let found = cluster
        .accounts(1)
        .lookup_account(lookup("ann@example.com"))
        .await;
    let found = found.unwrap().into_inner().account.unwrap();
    assert_eq!(found.name, created["account"]["name"]);
    let visits = found.attributes["visits"].value.clone().unwrap();
    assert_eq!(visits, v1::attribute::Value::Int64Value(9_007_199_254_740_993));

    let refused = cluster
        .accounts(1)
        .create_account(create("ann@example.com"))
        .await;
    let status = refused.unwrap_err();
    let answer = call(port, "AccountService/CreateAccount", &new_user("ann@example.com")).await;
    let error = answer.json();
    assert_eq!((answer.status, &error["code"]), (409, &json!("already_exists")));
    assert_eq!(error["message"], status.message());
    let info = answer.detail("google.rpc.ErrorInfo");
    assert_eq!(info["reason"], reason(&status));
    assert_eq!(info["metadata"]["outcome"], "NOT_APPLIED");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_may_be_protobuf() {
    let cluster = Cluster::started(1).await;
    let port = cluster.configs[&1].listen_client();
    let mut creation = create("ann@example.com");
    creation.account_id = "ann".into();
    let headers = ["content-type: application/proto", "connect-protocol-version: 1"];
    let created = send(port, CREATE_ACCOUNT, &headers, &creation.encode_to_vec()).await;
    assert_eq!(created.status, 200, "{created:?}");
    assert!(created.headers.contains("content-type: application/proto"));
    let created = v1::CreateAccountResponse::decode(created.body.as_slice()).unwrap();
    assert_eq!(created.account.unwrap().name, "realms/default/accounts/ann");
    // Errors are always JSON.
    let missing = send(port, GET_ACCOUNT, &headers, &[]).await;
    assert_eq!(
        (missing.status, &missing.json()["code"]),
        (400, &json!("invalid_argument"))
    );
}

/// A new RPC needs no entry anywhere to be callable with JSON.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_unary_method_can_be_called_with_json() {
    let cluster = Cluster::started(1).await;
    let api = FileDescriptorSet::decode(holdfast_wire::FILE_DESCRIPTOR_SET).unwrap();
    let mut called = 0;
    for service in api.file.iter().flat_map(|file| &file.service) {
        let port = match service.name() {
            "AccessService" | "ClusterService" | "PrivacyAdminService" | "RealmService" => {
                cluster.configs[&1].listen_admin()
            }
            _ => cluster.configs[&1].listen_client(),
        };
        for method in &service.method {
            let path = format!("{}/{}", service.name(), method.name());
            // The node must not be drained, because the next calls need it.
            let request = match method.name() {
                "Drain" => json!({ "undo": true }),
                _ => json!({}),
            };
            let answer = call(port, &path, &request).await;
            if method.client_streaming() || method.server_streaming() {
                assert_eq!(answer.status, 501, "{path}: {answer:?}");
                assert!(
                    answer.json()["message"].as_str().unwrap().contains("gRPC"),
                    "{path}"
                );
                continue;
            }
            called += 1;
            if answer.status != 200 {
                // The method itself has refused the empty request.
                assert_ne!(answer.json()["code"], "unimplemented", "{path}");
                assert_eq!(
                    answer.detail("google.rpc.ErrorInfo")["domain"],
                    "holdfast.v1",
                    "{path}"
                );
            }
        }
    }
    assert!(called > 15, "{called}");
}

/// What is wrong with a request, the request, and its error: HTTP status, code and field.
type RefusalCase = (
    &'static str,
    &'static str,
    &'static [&'static str],
    &'static str,
    u16,
    &'static str,
    &'static str,
);

#[rustfmt::skip]
const REFUSAL_CASES: &[RefusalCase] = &[
    ("a browser", "GET /", &[], "", 404, "unimplemented", ""),
    ("a wrong path", "POST /accounts/ann", &[JSON_HEADER], "{}", 404, "unimplemented", ""),
    ("GET", "GET /holdfast.v1.AccountService/GetAccount", &[], "", 405, "unimplemented", ""),
    ("the wrong port", "POST /holdfast.v1.ClusterService/GetStatus", &[JSON_HEADER], "{}", 501, "unimplemented", ""),
    ("a form", GET_ACCOUNT, &["content-type: application/x-www-form-urlencoded"], "name=ann", 415, "invalid_argument", "content-type"),
    ("no content type", GET_ACCOUNT, &[], "{}", 415, "invalid_argument", "content-type"),
    ("gRPC over HTTP/1.1", GET_ACCOUNT, &["content-type: application/grpc"], "", 505, "unimplemented", ""),
    ("a later protocol", GET_ACCOUNT, &[JSON_HEADER, "connect-protocol-version: 2"], "{}", 400, "invalid_argument", "connect-protocol-version"),
    ("a time limit in words", GET_ACCOUNT, &[JSON_HEADER, "connect-timeout-ms: soon"], "{}", 400, "invalid_argument", "connect-timeout-ms"),
    ("no time", GET_ACCOUNT, &[JSON_HEADER, "connect-timeout-ms: 0"], "{\"name\": \"realms/default/accounts/ann\"}", 504, "deadline_exceeded", ""),
    ("compression", GET_ACCOUNT, &[JSON_HEADER, "content-encoding: gzip"], "x", 501, "unimplemented", ""),
    ("no JSON", GET_ACCOUNT, &[JSON_HEADER], "name=ann", 400, "invalid_argument", "message"),
    ("half of it", GET_ACCOUNT, &[JSON_HEADER], "{\"name\": ", 400, "invalid_argument", "message"),
    ("an unknown field", CREATE_ACCOUNT, &[JSON_HEADER], "{\"account\": {\"nickname\": \"A\"}}", 400, "invalid_argument", "account.nickname"),
    ("a wrong type", CREATE_ACCOUNT, &[JSON_HEADER], "{\"account\": {\"identifiers\": [{\"kind\": \"EMAIL\"}]}}", 400, "invalid_argument", "account.identifiers[0].kind"),
    ("a missing field", GET_ACCOUNT, &[JSON_HEADER], "{}", 400, "invalid_argument", "name"),
    ("the same after a byte order mark", GET_ACCOUNT, &[JSON_HEADER], "\u{feff}{}", 400, "invalid_argument", "name"),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_request_gets_a_sentence_and_a_fitting_status() {
    let cluster = Cluster::started(1).await;
    let port = cluster.configs[&1].listen_client();
    for (what, line, headers, body, status, code, field) in REFUSAL_CASES {
        let answer = send(port, line, headers, body.as_bytes()).await;
        let error = answer.json();
        assert_eq!(
            (answer.status, &error["code"]),
            (*status, &json!(code)),
            "{what}: {error}"
        );
        assert!(
            error["message"].as_str().unwrap().contains(' '),
            "{what}: {error}"
        );
        let named = &answer.detail("google.rpc.BadRequest")["fieldViolations"][0]["field"];
        assert_eq!(named.as_str().unwrap_or_default(), *field, "{what}: {error}");
        assert_eq!(answer.headers.contains("allow: post"), *status == 405, "{what}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_that_are_too_large_or_too_deep_are_refused() {
    let cluster = Cluster::started(1).await;
    let port = cluster.configs[&1].listen_client();
    let large = format!("{{\"name\": \"{}\"}}", "x".repeat(5 * 1024 * 1024));
    let answer = send(port, GET_ACCOUNT, &[JSON_HEADER], large.as_bytes()).await;
    assert_eq!(answer.status, 400, "{answer:?}");
    let info = answer.detail("google.rpc.ErrorInfo");
    assert_eq!(info["reason"], "LIMIT_EXCEEDED");
    assert_eq!(info["metadata"]["limit"], (4 * 1024 * 1024).to_string());

    let deep = "[".repeat(1_000_000);
    let answer = send(port, GET_ACCOUNT, &[JSON_HEADER], deep.as_bytes()).await;
    assert_eq!(answer.status, 400, "{answer:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_time_limit_holds_while_the_request_is_still_arriving() {
    let cluster = Cluster::started(1).await;
    let port = cluster.configs[&1].listen_client();
    let headers = [JSON_HEADER, "connect-timeout-ms: 300", "content-length: 9"];
    let answer = send(port, GET_ACCOUNT, &headers, b"{").await;
    assert_eq!(
        (answer.status, &answer.json()["code"]),
        (504, &json!("deadline_exceeded"))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_that_breaks_off_is_not_the_nodes_error() {
    let cluster = Cluster::started(1).await;
    let port = cluster.configs[&1].listen_client();
    let mut connection = TcpStream::connect(port).await.unwrap();
    let head = format!("{GET_ACCOUNT} HTTP/1.1\r\nhost: node\r\nconnection: close\r\n{JSON_HEADER}\r\n");
    let request = format!("{head}content-length: 9\r\n\r\n{{");
    connection.write_all(request.as_bytes()).await.unwrap();
    connection.shutdown().await.unwrap();
    let mut answer = String::new();
    connection.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 504 "), "{answer}");
    assert!(answer.contains(r#""this_call":"NOT_APPLIED""#), "{answer}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_method_that_a_port_does_not_have_may_be_on_another_port() {
    let cluster = Cluster::started(1).await;
    let config = &cluster.configs[&1];
    for (port, method) in [
        (config.listen_client(), "ClusterService/GetStatus"),
        (config.listen_admin(), "AccountService/GetAccount"),
    ] {
        let error = call(port, method, &json!({})).await.json();
        let message = error["message"].as_str().unwrap();
        assert!(message.contains("admin port"), "{method}: {message}");
    }
}
