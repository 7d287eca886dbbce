//! Checks that the published service_config.json contains every method once, and retries only
//! methods that are safe to retry.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message as _;
use serde_json::Value;

use crate::FILE_DESCRIPTOR_SET;

fn methods() -> BTreeSet<String> {
    let set = prost_types::FileDescriptorSet::decode(FILE_DESCRIPTOR_SET).unwrap();
    let services = set.file.iter().flat_map(|file| {
        file.service
            .iter()
            .map(move |service| (format!("{}.{}", file.package(), service.name()), service))
    });
    services
        .flat_map(|(name, service)| {
            service
                .method
                .iter()
                .map(move |method| format!("{name}/{}", method.name()))
                .collect::<Vec<_>>()
        })
        .collect()
}

fn config() -> Value {
    serde_json::from_str(include_str!(
        "../../../../../proto/holdfast/v1/service_config.json"
    ))
    .unwrap()
}

/// A duration in protobuf's JSON, such as `0.1s`.
fn seconds(value: &Value) -> f64 {
    value
        .as_str()
        .unwrap()
        .strip_suffix('s')
        .unwrap()
        .parse()
        .unwrap()
}

fn config_by_method() -> BTreeMap<String, Value> {
    let config = config();
    let mut methods = BTreeMap::new();
    for entry in config["methodConfig"].as_array().unwrap() {
        for name in entry["name"].as_array().unwrap() {
            let method = format!(
                "{}/{}",
                name["service"].as_str().unwrap(),
                name["method"].as_str().unwrap()
            );
            assert!(
                methods.insert(method.clone(), entry.clone()).is_none(),
                "{method} occurs twice"
            );
        }
    }
    methods
}

#[test]
fn every_method_has_its_deadline() {
    let config = config_by_method();
    assert_eq!(config.keys().cloned().collect::<BTreeSet<_>>(), methods());
    for (method, entry) in config {
        assert!(seconds(&entry["timeout"]) > 0.0, "{method}");
    }
}

#[test]
fn only_what_is_safe_to_repeat_is_retried() {
    for (method, entry) in config_by_method() {
        let name = method.rsplit_once('/').unwrap().1;
        // Reads, and mutations with a request id. Streams have their own way to resume.
        let is_read = [
            "Get",
            "BatchGet",
            "Lookup",
            "BatchLookup",
            "List",
            "Search",
            "Check",
        ]
        .iter()
        .any(|verb| name.starts_with(verb));
        let has_request_id = method.starts_with("holdfast.v1.AccountService/")
            && !name.ends_with("ortAccounts")
            || method.starts_with("holdfast.v1.CredentialService/")
            || method.starts_with("holdfast.v1.IdentifierService/")
            || method.starts_with("holdfast.v1.ItemService/")
            || method.starts_with("holdfast.v1.LifecycleService/")
            || name == "RecordConsent";
        let retry = &entry["retryPolicy"];
        assert_eq!(!retry.is_null(), is_read || has_request_id, "{method}");
        if !retry.is_null() {
            // gRPC allows at most five attempts. ABORTED must not be retried without a new
            // decision.
            assert!(retry["maxAttempts"].as_u64().unwrap() <= 5);
            assert_eq!(
                retry["retryableStatusCodes"],
                serde_json::json!(["UNAVAILABLE"]),
                "{method}"
            );
        }
    }
}

#[test]
fn one_node_that_fails_does_not_end_the_retries_of_all_calls() {
    // With `retryThrottling`, all calls of a channel share their retry tokens. A single dead node
    // under load would use the tokens up, and other calls would not be retried.
    assert!(config().get("retryThrottling").is_none());
}

#[test]
fn drained_nodes_are_left_alone() {
    let service = &config()["healthCheckConfig"]["serviceName"];
    let of_service = format!("{}/", service.as_str().unwrap());
    assert!(methods().iter().any(|method| method.starts_with(&of_service)));
}

#[test]
fn attempts_outlast_an_election() {
    for (method, entry) in config_by_method() {
        let retry = &entry["retryPolicy"];
        if retry.is_null() {
            continue;
        }
        let (mut wait, longest) = (seconds(&retry["initialBackoff"]), seconds(&retry["maxBackoff"]));
        let mut waits = 0.0;
        for _ in 1..retry["maxAttempts"].as_u64().unwrap() {
            waits += wait;
            wait = (wait * retry["backoffMultiplier"].as_f64().unwrap()).min(longest);
        }
        // With the default settings an election begins after at most 1.3 s, and may take a second
        // round. Libraries wait up to a fifth less than the configured backoff.
        assert!(waits * 0.8 > 2.0, "{method}: {waits}");
        assert!(waits * 1.2 < seconds(&entry["timeout"]), "{method}: {waits}");
    }
}

#[test]
fn a_wrong_address_is_not_waited_for_all_day() {
    // A call that waits for a connection fails at its deadline, not when connecting fails.
    for (method, entry) in config_by_method() {
        let waits = entry["waitForReady"].as_bool().unwrap_or(false);
        assert_eq!(waits, seconds(&entry["timeout"]) <= 30.0, "{method}");
    }
}
