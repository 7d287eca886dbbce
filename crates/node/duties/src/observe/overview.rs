//! The cluster overview: every member's status, load and slow requests. The console and
//! `holdfast top` show it.

use std::time::Duration;

use crate::backups::backup_message;
use bytes::Bytes;
use holdfast_node_base::deadline::Deadline;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::transport;
use holdfast_node_calls::members::overviews::{self, RESPONSE_TIMEOUT};
use holdfast_storage::schema::backup;
use holdfast_wire::convert::time;
use holdfast_wire::{json, v1};
use prost::Message;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::observe::status::{node_status, shard_status};
use crate::observe::{Observer, gauges};

/// How long the console's overview is cached, however many browsers show it.
const CACHE_TTL: Duration = Duration::from_secs(1);

/// The overview of this node.
pub fn node_overview(observer: &Observer, with_history: bool) -> v1::NodeOverview {
    let (window, methods) = observer.calls.load.recent();
    let process = observer.measured.lock().process;
    let events = observer.measured.lock().events.latest.clone().into();
    v1::NodeOverview {
        node_id: observer.node.id(),
        error: String::new(),
        status: Some(node_status(observer)),
        shards: vec![shard_status(&observer.writer)],
        load: Some(v1::NodeLoad {
            window: Some(time::duration(window)),
            methods,
            queues: gauges::queues(&observer.writer),
            callers: observer.calls.writers.recent(window),
            memory_bytes: process.memory_bytes,
            cpu_cores: process.cpu_cores,
        }),
        events,
        slow_requests: observer.calls.slow_requests.latest(),
        history: if with_history {
            observer.calls.load.history()
        } else {
            Vec::new()
        },
    }
}

/// Collects the overviews of all members into that of the cluster.
pub async fn cluster_overview(
    observer: &Observer,
    deadline: Deadline,
    with_history: bool,
) -> Result<v1::GetOverviewResponse, Failure> {
    let mut nodes = overviews::fetch_from_other_members(&observer.shard, deadline, with_history).await;
    nodes.push(node_overview(observer, with_history));
    nodes.sort_by_key(|node| node.node_id);
    let last_backup = backup::read(&*observer.shard.group.view())
        .map_err(|error| observer.shard.stop_on_unreadable_row(&error))?;
    let rules = observer.shard.access.read(&observer.shard.group.view());
    let rules = rules.map_err(|error| observer.shard.stop_on_unreadable_row(&error))?;
    let measured = observer.measured.lock();
    Ok(v1::GetOverviewResponse {
        cluster_id: observer.node.cluster_id().to_string(),
        node_id: observer.node.id(),
        create_time: Some(time::timestamp(observer.node.clock.now())),
        nodes,
        last_backup: last_backup.map(|found| backup_message(found.value)),
        realms: measured.realms.clone(),
        realm_count: measured.realm_count,
        stopped_callers: rules
            .iter()
            .flat_map(|rules| rules.value.stopped.keys().cloned())
            .collect(),
        callers_hidden: false,
        stop_times: rules
            .iter()
            .flat_map(|rules| &rules.value.stopped)
            .map(|(caller, at)| (caller.clone(), time::timestamp(*at)))
            .collect(),
    })
}

/// Caches the newest overview as JSON, once without and once with the history.
#[derive(Debug, Default)]
pub(crate) struct OverviewCache([Mutex<Option<(Instant, Bytes)>>; 2]);

impl OverviewCache {
    /// The overview, as GetOverview returns it in JSON. Concurrent callers share one computation.
    pub(crate) async fn cached_json(&self, observer: &Observer, with_history: bool) -> Result<Bytes, String> {
        let mut newest = self.0[usize::from(with_history)].lock().await;
        if let Some((made, json)) = &*newest
            && made.elapsed() < CACHE_TTL
        {
            return Ok(json.clone());
        }
        let overview = cluster_overview(observer, Deadline::after(2 * RESPONSE_TIMEOUT), with_history).await;
        let mut overview = overview.map_err(|failure| failure.into_peer_status().message().to_owned())?;
        // Hide callers: a certificate's name may identify a person, and this port may be open to
        // anyone.
        let is_guarded = observer.node.config.tls.as_ref().is_some_and(|tls| tls.metrics);
        if transport::authenticates_callers(observer.node.tls.as_ref()) && !is_guarded {
            overview.callers_hidden = true;
            overview.stopped_callers.clear();
            overview.stop_times.clear();
            for load in overview.nodes.iter_mut().filter_map(|node| node.load.as_mut()) {
                load.callers.clear();
            }
        }
        let method = json::Method::at("/holdfast.v1.ClusterService/GetOverview")
            .ok_or("this program lacks the method GetOverview")?;
        let written = method.response_to_json(&overview.encode_to_vec());
        let json = Bytes::from(written.map_err(|problem| problem.message)?);
        *newest = Some((Instant::now(), json.clone()));
        Ok(json)
    }
}
