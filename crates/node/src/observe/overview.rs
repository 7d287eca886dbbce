//! What operators see of the cluster at one moment: every member's status, load and slow requests.
//! The console and `holdfast top` show it.

use std::time::Duration;

use bytes::Bytes;
use holdfast_consensus::PeerAddresses;
use holdfast_storage::schema::backup::{self, Backup};
use holdfast_types::NodeId;
use holdfast_wire::convert::time;
use holdfast_wire::internal::ObserveRequest;
use holdfast_wire::json;
use holdfast_wire::v1;
use prost::Message;
use tokio::sync::Mutex;
use tokio::time::Instant;
use tonic::Code;

use crate::base::deadline::Deadline;
use crate::base::failure::Failure;
use crate::core::Core;
use crate::observe::gauges;
use crate::observe::status::{node_status, shard_status};

/// How long another member may take to respond.
const PATIENCE: Duration = Duration::from_secs(1);
/// For this long, the console gets the same overview, however many browsers show it.
const KEPT: Duration = Duration::from_secs(1);

/// What operators see of this node.
pub(crate) fn of_this_node(core: &Core) -> v1::NodeOverview {
    let (window, methods) = core.load.recent();
    v1::NodeOverview {
        node_id: core.node_id(),
        error: String::new(),
        status: Some(node_status(core)),
        shards: vec![shard_status(core)],
        load: Some(v1::NodeLoad {
            window: Some(time::duration(window)),
            methods,
            queues: gauges::queues(core),
        }),
        slow_requests: core.slow_requests.latest(),
    }
}

/// Asks all members, and describes the cluster.
pub(crate) async fn of_cluster(core: &Core, deadline: Deadline) -> Result<v1::GetOverviewResponse, Failure> {
    let patience = deadline.for_hop().min(PATIENCE);
    let me = core.node_id();
    let others = core.group.members().into_iter().filter(|(id, _)| *id != me);
    let asking = others.map(|(id, addresses)| ask(core, id, addresses, patience));
    let mut nodes = futures::future::join_all(asking).await;
    nodes.push(of_this_node(core));
    nodes.sort_by_key(|node| node.node_id);
    let last_backup =
        backup::read(&*core.group.view()).map_err(|error| core.stop_on_unreadable_row(&error))?;
    Ok(v1::GetOverviewResponse {
        cluster_id: core.cluster_id().to_string(),
        node_id: me,
        create_time: Some(time::timestamp(core.clock.now())),
        nodes,
        last_backup: last_backup.map(|found| backup_message(found.value)),
    })
}

/// A backup as the API describes it.
pub(crate) fn backup_message(backup: Backup) -> v1::Backup {
    v1::Backup {
        name: backup.name,
        state_time: Some(time::timestamp(backup.state_time)),
        size_bytes: backup.size_bytes,
    }
}

async fn ask(core: &Core, node_id: NodeId, addresses: PeerAddresses, patience: Duration) -> v1::NodeOverview {
    let answer = async {
        let client = core.peers.client(&addresses.peer);
        let mut client = client.map_err(Failure::for_node)?;
        let mut request = tonic::Request::new(ObserveRequest {
            header: Some(core.peers.header(node_id)),
        });
        request.set_timeout(patience);
        client.observe(request).await
    };
    let error = match tokio::time::timeout(patience, answer).await {
        Ok(Ok(reply)) => match reply.into_inner().overview {
            Some(overview) => return overview,
            None => "it sent an empty response".to_owned(),
        },
        Ok(Err(status)) if status.code() == Code::Unimplemented => {
            "it runs an earlier release, which does not report this".to_owned()
        }
        Ok(Err(status)) => format!("it does not respond: {}", status.message()),
        Err(_) => format!("it did not respond within {} ms", patience.as_millis()),
    };
    v1::NodeOverview {
        node_id,
        error,
        ..v1::NodeOverview::default()
    }
}

/// The newest overview as JSON.
#[derive(Debug, Default)]
#[cfg_attr(madsim, allow(dead_code, reason = "there is no HTTP in simulation"))]
pub(crate) struct Newest(Mutex<Option<(Instant, Bytes)>>);

#[cfg_attr(madsim, allow(dead_code, reason = "there is no HTTP in simulation"))]
impl Newest {
    /// The overview, as GetOverview returns it with JSON. Callers at the same time share one.
    pub(crate) async fn json(&self, core: &Core) -> Result<Bytes, String> {
        let mut newest = self.0.lock().await;
        if let Some((made, json)) = &*newest
            && made.elapsed() < KEPT
        {
            return Ok(json.clone());
        }
        let overview = of_cluster(core, Deadline::after(2 * PATIENCE)).await;
        let overview = overview.map_err(|failure| failure.for_node().message().to_owned())?;
        let method = json::Method::at("/holdfast.v1.ClusterService/GetOverview")
            .ok_or("this program lacks the method GetOverview")?;
        let written = method.response_to_json(&overview.encode_to_vec());
        let json = Bytes::from(written.map_err(|problem| problem.message)?);
        *newest = Some((Instant::now(), json.clone()));
        Ok(json)
    }
}
