//! What clients do to a cluster, and what they see.
//!
//! [`draw()`] chooses a mix of actions from the seed, [`prepare()`] sets the rules of the realm and
//! of callers, and [`run`] lets the clients work for the configured time. [`probe_until_serving`]
//! checks that the cluster serves requests again. At the end, [`catch_up`] lets the consumers of
//! changes receive the newest one, and [`final_reads`] reads everything from every node. The
//! [`Recorder`] collects what the clients see as a [`crate::history`].
//!
//! Clients conflict on purpose. Few accounts get most of the traffic. All clients want identifiers
//! from a small pool of email addresses, user names and phone numbers, in different spellings.
//! Identifiers move to other accounts after their quarantine, and deleted accounts are created
//! again under the next id. Every display name that is written is unique to its request, so the
//! result of a read shows which write it saw.
//!
//! Most calls go through the production client with all its retries. If it matters *which* node is
//! asked, or if the same request is sent several times, calls use a plain gRPC stub (`call`
//! supports and records both). Choices come from each client's own random numbers, never from the
//! simulator's generator.

mod batches;
mod call;
mod consumers;
pub(crate) mod convert;
pub(crate) mod dice;
mod draw;
mod final_checks;
mod identifier_transfers;
mod identifiers;
mod imports;
mod items;
mod lifecycle;
mod lists;
mod logins;
mod merges;
mod mutations;
mod pool;
mod prepare;
mod reads;
mod record;
pub(crate) mod request;
mod retries;
mod roles;
pub(crate) mod sessions;
pub(crate) mod takeovers;
mod trace_text;
mod worker;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_client::Near;
use tokio::time::Instant;

use crate::cluster::{self, Cluster};
use crate::config::{Action, Configuration, Node};
use crate::trace;
use consumers::Consumer;
use pool::AccountPool;
use roles::RoleWorkload;
use worker::Worker;

pub use consumers::catch_up;
pub use draw::draw;
pub use final_checks::{final_reads, probe_until_serving};
pub use items::read_items;
pub(crate) use logins::LOGIN_FAILURES_MAX;
pub use pool::ActionCounts;
pub use prepare::prepare;
pub use record::Recorder;
pub(crate) use request::REALM;
pub use sessions::read_sessions;

/// The number of machines that the clients run on. Each has its own links to the nodes, so a cut
/// link affects only some of the clients.
const CLIENT_MACHINE_COUNT: u32 = 3;
/// The number of extra clients that read accounts when the regular clients fall below the minimum
/// call rate.
const EXTRA_READER_COUNT: u32 = 16;

/// A node and its address for clients.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Endpoint {
    node: Node,
    /// The address of the node's client port, `host:port`.
    client: String,
}

/// The nodes whose machines have not been switched off permanently. Nodes that are down for a while
/// are included. The list changes, because nodes join and leave during a run.
fn endpoints_of(cluster: &Cluster) -> Vec<Endpoint> {
    let ids = cluster
        .all_node_ids()
        .into_iter()
        .filter(|id| !cluster.is_retired(*id));
    ids.map(endpoint).collect()
}

fn endpoint(node: Node) -> Endpoint {
    Endpoint {
        node,
        client: cluster::member_addresses(node).client,
    }
}

/// Runs the clients during the safety phase (while faults are injected), until all their calls have
/// returned. The result is how often each action was tried, and how often it succeeded.
///
/// It ends at most some seconds and one deadline after the phase, whatever the cluster does. The
/// recorder reports a client that takes longer as a violation.
pub async fn run(
    cluster: &Arc<Cluster>,
    configuration: &Configuration,
    recorder: &Recorder,
) -> BTreeMap<Action, ActionCounts> {
    let workload = &configuration.workload;
    let pool = AccountPool::new(
        workload.hot_accounts,
        workload.tail_accounts,
        workload.identifiers,
    );
    let until = Instant::now() + Duration::from_millis(configuration.safety_ms);
    let machines: Vec<_> = (1..=CLIENT_MACHINE_COUNT)
        .map(|machine| cluster.add_client_machine(&format!("clients-{machine}")))
        .collect();
    let far = configuration
        .regions
        .as_ref()
        .map(|_| cluster.add_client_machine("far-clients"));
    if let Some(far) = &far {
        cluster.move_to_region(far.id(), 0);
    }
    let mut clients = Vec::new();
    let lookers = workload.calls_per_second_min.map_or(0, |_| EXTRA_READER_COUNT);
    for number in 1..=workload.clients + lookers {
        let (mut machine, mut near) = (&machines[number as usize % machines.len()], Near::default());
        // In a multi-region run, a quarter of the clients read in a remote region, and a quarter
        // prefer one zone.
        match (&far, number % 4) {
            (Some(far), 0) => (machine, near.region) = (far, cluster::region_name(0)),
            (Some(_), 1) => near.zone = cluster::zone_of(number.into()).to_owned(),
            _ => {}
        }
        match Worker::new(number, near, configuration, cluster, recorder, &pool) {
            Ok(worker) => {
                clients.push(if number <= workload.clients {
                    machine.spawn(worker.run(until))
                } else {
                    machine.spawn(worker.maintain_minimum_call_rate(until))
                });
            }
            Err(why) => recorder.record_violation(format!("client {number} could not be created: {why}")),
        }
    }
    for number in 1..=workload.consumers {
        let consumer = Consumer::new(number, configuration, cluster, recorder);
        let machine = &machines[number as usize % machines.len()];
        clients.push(machine.spawn(consumer.run(until)));
    }
    if workload.roles {
        clients.push(machines[0].spawn(RoleWorkload::new(configuration, cluster, recorder).run(until)));
    }
    if workload.logins {
        clients.push(machines[1].spawn(logins::run(configuration, cluster, recorder, until)));
    }
    if workload.takeovers {
        clients.push(machines[0].spawn(takeovers::run(configuration, cluster, recorder, until)));
    }
    if workload.items {
        clients.push(machines[2].spawn(items::run(configuration, cluster, recorder, until)));
    }
    for client in clients {
        match client.await {
            Ok(late) => recorder.defer_retries(late),
            Err(error) => recorder.record_violation(format!("a client ended unexpectedly: {error}")),
        }
    }
    let tallies = pool.action_counts();
    for (action, ActionCounts { tried, done }) in &tallies {
        let kind = serde_json::to_string(action).unwrap_or_default();
        trace::event("action", &format!("kind={kind} tried={tried} done={done}"));
    }
    tallies
}
