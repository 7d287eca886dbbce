//! Connections to Holdfast for the load generator's driver, and the search for the leader.

use std::time::Duration;

use holdfast_bench::Holdfast;
use holdfast_client::{CallOptions, Client, ClientConfig, v1};

use crate::Setup;

/// Time limit for one call, the same as for the other stores.
const CALL_LIMIT: Duration = Duration::from_secs(10);

/// The store, with this many SDK clients.
pub(crate) fn store(setup: &Setup) -> Result<Holdfast, String> {
    let clients = (0..setup.connections.max(1))
        .map(|_| client(setup))
        .collect::<Result<_, _>>()?;
    Ok(Holdfast::new(
        clients,
        "default",
        CallOptions::deadline(CALL_LIMIT),
    ))
}

/// One SDK client.
pub(crate) fn client(setup: &Setup) -> Result<Client, String> {
    let config = ClientConfig {
        endpoints: setup.endpoints.clone(),
        admin_endpoints: setup.admin_endpoints.clone(),
        ..ClientConfig::default()
    };
    Client::connect(config).map_err(|why| why.to_string())
}

/// Position of the node that reports to be the leader, from 1.
pub(crate) async fn leader(setup: &Setup) -> Result<Option<usize>, String> {
    let client = client(setup)?;
    for (address, place) in setup.admin_endpoints.iter().zip(1..) {
        let options = CallOptions::deadline(Duration::from_secs(1));
        let Ok(status) = client.get_status_of(address, &options).await else {
            continue;
        };
        let leads = |shard: &v1::ShardStatus| shard.role() == v1::ReplicaRole::Leader;
        if status.shards.iter().any(leads) {
            return Ok(Some(place));
        }
    }
    Ok(None)
}
