//! The gRPC service config, which sets load balancing, deadlines and retries for generic gRPC
//! libraries.

use std::collections::BTreeMap;

use holdfast_api::methods::{self, Effect, Method};
use serde_json::{Value, json};

/// `waitForReady` is enabled only for methods with at most this deadline, in seconds. With that
/// option, a call to a wrong address fails only at its deadline, so a longer deadline would hide
/// the mistake for too long.
const WAIT_FOR_READY_DEADLINE_S_MAX: u64 = 30;

/// The gRPC service config as JSON. Methods with the same deadline and retries share an entry.
pub(crate) fn to_json() -> Value {
    let mut groups: BTreeMap<(u64, bool), Vec<Value>> = BTreeMap::new();
    for method in methods::ALL {
        let (service, verb) = method.service_and_verb();
        let group = groups.entry((method.deadline.as_secs(), is_retried(method)));
        group
            .or_default()
            .push(json!({ "service": service, "method": verb }));
    }
    let entries = groups.into_iter().map(|((deadline_s, is_retried), names)| {
        let mut entry = json!({ "name": names, "timeout": format!("{deadline_s}s") });
        if deadline_s <= WAIT_FOR_READY_DEADLINE_S_MAX {
            entry["waitForReady"] = true.into();
        }
        if is_retried {
            // The backoff delays add up to more than the duration of a leader election.
            entry["retryPolicy"] = json!({
                "maxAttempts": 5,
                "initialBackoff": "0.2s",
                "maxBackoff": "2s",
                "backoffMultiplier": 2,
                "retryableStatusCodes": ["UNAVAILABLE"],
            });
        }
        entry
    });
    json!({
        "loadBalancingConfig": [{ "round_robin": {} }],
        "healthCheckConfig": { "serviceName": "holdfast.v1.AccountService" },
        "methodConfig": entries.collect::<Vec<_>>(),
    })
}

/// Whether gRPC libraries should retry the method. Streams have their own ways to resume.
fn is_retried(method: &Method) -> bool {
    !method.is_stream && matches!(method.effect, Effect::Read | Effect::Once)
}
