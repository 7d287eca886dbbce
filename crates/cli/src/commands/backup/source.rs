//! Finds the node that a backup is read from, and opens the stream of its state.

use std::cmp::Reverse;
use std::time::Duration;

use holdfast_backup::{Progress, Source};
use holdfast_client::{Client, StateExport, v1};
use holdfast_formats::json::time_text;
use tokio::time::Instant;

use crate::commands::cluster::nodes::{self, NodeReport};
use crate::terminal::args::{AuditArgs, Global};
use crate::terminal::exit::{Exit, Failure};

/// The minimum time to wait for the node that holds an interrupted backup's snapshot. It is long
/// enough for the node to restart.
const RESUME_TIMEOUT_MIN: Duration = Duration::from_secs(60);
/// Pause between two attempts to reach the node that has the state of an interrupted backup.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The nodes that a backup can be read from.
pub(super) struct SourceNodes<'n> {
    pub(super) client: &'n Client,
    pub(super) global: &'n Global,
    pub(super) why: &'n AuditArgs,
    /// The node that the user has chosen.
    pub(super) chosen: Option<&'n str>,
    /// When the backup was begun.
    pub(super) now: jiff::Timestamp,
}

/// The stream of a node's state.
pub(super) struct StateStream {
    pub(super) export: StateExport,
    pub(super) source: Source,
    address: String,
}

impl SourceNodes<'_> {
    /// Resumes the snapshot stream of an interrupted backup, if its source node comes back in time.
    /// Otherwise streams a new snapshot from any node. If the source node has dropped the earlier
    /// snapshot, `keep_again` says whether the new one is retained for resuming.
    pub(super) async fn open(
        &self,
        earlier: Option<&Progress>,
        keep_again: bool,
    ) -> Result<StateStream, Failure> {
        let request = v1::ExportStateRequest {
            context: self.why.request_context(),
            keep: true,
            ..Default::default()
        };
        let Some((earlier, kept_state)) = earlier.and_then(|earlier| Some((earlier, earlier.kept_state()?)))
        else {
            return self.open_stream_from_any_node(&request).await;
        };
        let rest = v1::ExportStateRequest {
            keep: false,
            kept_state: kept_state.to_owned(),
            after_row: earlier.bookmark().last_row().clone(),
            ..request.clone()
        };
        let node = self
            .chosen
            .map_or_else(|| earlier.node_id().to_string(), str::to_owned);
        let wait = earlier.resume_timeout().max(RESUME_TIMEOUT_MIN);
        let (end, mut has_told) = (Instant::now() + wait, false);
        let keep = loop {
            let failure = match self.open_stream_from_node(&node, &rest).await {
                Ok(opened) if earlier.is_of(&opened.source) => return Ok(opened),
                // The node sent a different snapshot, so the backup cannot be resumed. This stream
                // cannot start a new backup either, because it may lack its first rows. The node
                // skips them if both snapshots have the same name, as in a copied data directory.
                Ok(_) => break keep_again,
                Err(failure) if matches!(failure.exit, Exit::Unavailable | Exit::NotFound) => failure,
                Err(failure) => return Err(failure),
            };
            if Instant::now() >= end {
                break true;
            }
            if !std::mem::replace(&mut has_told, true) {
                let (why, seconds) = (failure.message, wait.as_secs());
                note!("only node {node} can continue the backup ({why}); waiting for it up to {seconds} s");
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        };
        self.open_stream_from_any_node(&v1::ExportStateRequest { keep, ..request })
            .await
    }

    async fn open_stream_from_node(
        &self,
        node: &str,
        request: &v1::ExportStateRequest,
    ) -> Result<StateStream, Failure> {
        let address = nodes::resolve_address(self.client, self.global, node).await?;
        let node = self.client.node(&address)?;
        match node
            .export_state(request.clone(), &self.global.add_node_call_options())
            .await
        {
            Ok(export) => self.to_state_stream(export, address),
            Err(error) => Err(nodes::node_call_error(error, &address)),
        }
    }

    /// Starts streaming a snapshot from the most suitable node. If a node cannot send one, the next
    /// node is tried.
    async fn open_stream_from_any_node(
        &self,
        request: &v1::ExportStateRequest,
    ) -> Result<StateStream, Failure> {
        let (client, global) = (self.client, self.global);
        let addresses = match self.chosen {
            Some(node) => vec![nodes::resolve_address(client, global, node).await?],
            None => rank_source_addresses(&nodes::query_all_statuses(client, global).await?),
        };
        let mut failed: Option<Failure> = None;
        for address in addresses {
            let node = client.node(&address)?;
            // Use a long timeout, because the node flushes to disk before it takes the snapshot for
            // the backup.
            let error = match node
                .export_state(request.clone(), &global.add_node_call_options())
                .await
            {
                Ok(export) => return self.to_state_stream(export, address),
                Err(error) => error,
            };
            if !error.is_retryable() {
                return Err(nodes::node_call_error(error, &address));
            }
            failed.get_or_insert_with(|| nodes::node_call_error(error, &address));
        }
        Err(failed.unwrap_or_else(|| {
            Failure::new(Exit::Unavailable, "no node responds and serves")
                .hint("check that the cluster is running and that --admin-endpoints is correct")
        }))
    }

    fn to_state_stream(&self, export: StateExport, address: String) -> Result<StateStream, Failure> {
        Ok(StateStream {
            source: parse_state_header(&export.header, self.now)?,
            export,
            address,
        })
    }

    /// Tells the node to release the snapshot that it kept for this backup.
    pub(super) async fn release_snapshot(&self, opened: &StateStream) {
        let (Some(kept_state), Ok(node)) = (
            opened.source.kept_state.clone(),
            self.client.node(&opened.address),
        ) else {
            return;
        };
        let request = v1::ReleaseStateRequest {
            kept_state,
            context: self.why.request_context(),
        };
        if let Err(error) = node.release_state(request, &self.global.call_options()).await {
            let node = opened.source.node_id;
            note!("node {node} keeps the state of this backup on its disk for another day: {error}");
        }
    }
}

/// The addresses of the serving nodes, best backup source first: the followers from most to least
/// up to date, then the leader.
fn rank_source_addresses(found: &[NodeReport]) -> Vec<String> {
    let serving = found.iter().filter_map(|found| {
        let status = found.status.as_ref().ok()?;
        let serves = status.node.as_ref()?.serving() == v1::ServingState::Serving;
        let shard = status.shards.first()?;
        let leads = shard.role() == v1::ReplicaRole::Leader;
        serves.then_some((leads, Reverse(shard.applied_index), &found.address))
    });
    let mut serving: Vec<_> = serving.collect();
    serving.sort();
    serving.into_iter().map(|(.., address)| address.clone()).collect()
}

fn parse_state_header(header: &v1::StateHeader, now: jiff::Timestamp) -> Result<Source, Failure> {
    let state_digest = <[u8; 16]>::try_from(&header.state_digest[..])
        .map_err(|_| Failure::new(Exit::Internal, "the node sent no digest of its state"))?;
    Ok(Source {
        create_time: now.strftime("%Y-%m-%dT%H:%M:%SZ").to_string(),
        cluster_id: header.cluster_id.clone(),
        node_id: header.node_id,
        release: header.version.clone(),
        shard: header.shard,
        log_index: header.log_index,
        log_term: header.log_term,
        log_time: header.log_time.map(time_text).unwrap_or_default(),
        feature_level: header.feature_level,
        state_digest,
        disk_bytes: header.state_bytes,
        root_key: header.root_key.clone(),
        kept_state: Some(header.kept_state.clone()).filter(|name| !name.is_empty()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_up_to_date_follower_is_read_first() {
        use v1::ReplicaRole::{Follower, Leader};
        use v1::ServingState::{Draining, Serving};
        let node = |node_id, role: v1::ReplicaRole, applied_index, serving: v1::ServingState| {
            let status = v1::GetStatusResponse {
                node: Some(v1::NodeStatus {
                    node_id,
                    serving: serving.into(),
                    ..v1::NodeStatus::default()
                }),
                shards: vec![v1::ShardStatus {
                    role: role.into(),
                    applied_index,
                    ..v1::ShardStatus::default()
                }],
                ..v1::GetStatusResponse::default()
            };
            NodeReport {
                address: format!("node-{node_id}"),
                node_id: Some(node_id),
                status: Ok(status),
            }
        };
        let found = [
            node(4, Follower, 85, Draining),
            node(1, Leader, 90, Serving),
            node(2, Follower, 70, Serving),
            node(3, Follower, 80, Serving),
        ];
        assert_eq!(rank_source_addresses(&found), ["node-3", "node-2", "node-1"]);
        assert!(rank_source_addresses(&found[..1]).is_empty());
    }
}
