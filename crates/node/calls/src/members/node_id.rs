//! Chooses the ID with which a node starts.
//!
//! A node whose directory is empty may have lost votes and log entries, so it must not take part
//! under its old ID. Before it starts, it asks the members that its configuration names. If they
//! remember the ID and `automation.rebuild_empty` allows it, the node takes its next ID (the old
//! one plus `REBUILD_ID_INCREMENT`). `rebuilding` then replaces the old member with it.
//!
//! Safety does not depend on these answers. Members recognise a reused node ID by its different
//! directory ID and refuse it. The node then asks again at its next start.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use holdfast_consensus::{Directory, Owner};
use holdfast_markers::{planted, reached};
use holdfast_node_base::config::Config;
use holdfast_node_base::transport::Tls;
use holdfast_node_base::transport::peers::Peers;
use holdfast_node_base::transport::start_error::StartError;
use holdfast_node_shard::Shard;
use holdfast_node_shard::node::Node;
use holdfast_storage::engine::Engine;
use holdfast_types::{NodeId, REBUILD_ID_INCREMENT, former_ids};
use holdfast_wire::internal::{CheckIdReply, CheckIdRequest};
use tokio::time::Instant;

use super::{joining, leadership, roster};

/// The timeout of the read barrier with which a member confirms its answer about a node ID. It
/// allows for one election.
const READ_BARRIER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a member may take to answer.
const CHECK_ID_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a node waits for a majority before it exits, and leaves retries to its supervisor.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause between two attempts to check the node's ID with the members.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Sets the node ID in `config` to the one with which the node must start.
pub async fn choose_node_id(
    config: &mut Config,
    engine: &dyn Engine,
    tls: Option<&Tls>,
) -> Result<(), StartError> {
    let Some(owner) = Owner::of(engine, config.cluster_id())? else {
        return Ok(());
    };
    match owner.identity {
        Some((id, _)) if former_ids(id).contains(&config.node.id) => config.change_node_id(id),
        // The directory belongs to another node. `holdfast-consensus` reports that error.
        Some((id, _)) if id != config.node.id => return Ok(()),
        _ => {}
    }
    if !owner.is_empty {
        return Ok(());
    }
    let old_id = config.node.id;
    let new_id = find_usable_node_id(config, owner.identity.map(|(_, directory)| directory), tls).await?;
    if new_id != old_id && !planted!("emptied-node-keeps-its-id") {
        reached!("numbering.empty-node-renumbered");
        owner
            .assign_empty_directory(engine, config.cluster_id(), new_id)
            .await?;
        config.change_node_id(new_id);
        tracing::warn!(
            old_id,
            new_id,
            "this node has lost its data. automation.rebuild_empty allows it to begin again, so it takes a new id and \
             gets the state from the other nodes"
        );
    }
    Ok(())
}

/// The ID that a node without data may use: its configured one, unless a member reports that it was
/// used.
async fn find_usable_node_id(
    config: &Config,
    directory: Option<Directory>,
    tls: Option<&Tls>,
) -> Result<NodeId, StartError> {
    let (node, may_rebuild) = (config.node.id, config.automation.rebuild_empty);
    let peers = Peers::new(config.cluster_id(), node, tls.cloned(), 1 << 20);
    let give_up = Instant::now() + QUORUM_TIMEOUT;
    loop {
        match find_id_conflict(config, &peers, directory).await {
            None => return Ok(node),
            Some(CheckIdReply { running_at: peer, .. }) if !peer.is_empty() => {
                return Err(StartError::IdInUse { node, peer });
            }
            Some(_) if !may_rebuild => return Err(StartError::IdUsed { node }),
            Some(answer) if answer.confirmed => return Ok(answer.node_id),
            Some(_) if Instant::now() >= give_up => {
                reached!("numbering.no-majority");
                return Err(StartError::NoMajority { node });
            }
            Some(_) => tokio::time::sleep(RETRY_PAUSE).await,
        }
    }
}

/// Keeps asking the members whether this empty node's ID was used before, and stops the node if so.
/// Waiting is not enough: members that know it by a newer ID would never call it.
pub async fn stop_if_node_id_was_used(shard: Arc<Shard>) {
    let Node {
        config, peers, fatal, ..
    } = &*shard.node;
    while !joining::has_data(&shard) {
        tokio::time::sleep(CHECK_ID_TIMEOUT).await;
        let objection = find_id_conflict(config, peers, Some(shard.group.directory())).await;
        if objection.is_some_and(|answer| answer.confirmed) && !joining::has_data(&shard) {
            return fatal.report(StartError::IdUsed { node: config.node.id }.to_string());
        }
    }
}

/// Asks the members that the configuration names. `None`: none of them objects to the node's ID.
async fn find_id_conflict(
    config: &Config,
    peers: &Peers,
    directory: Option<Directory>,
) -> Option<CheckIdReply> {
    let founders = config.cluster.initial_members.iter();
    let founders = founders.filter(|_| config.automation.rebuild_empty);
    let seeds: BTreeSet<&String> = founders
        .map(|founder| &founder.peer)
        .chain(&config.cluster.join)
        .collect();
    let mut asked = Vec::new();
    for seed in seeds {
        let Ok(mut client) = peers.client(seed) else {
            continue;
        };
        let request = CheckIdRequest {
            header: Some(peers.header(0)),
            directory: directory.map(Vec::from).unwrap_or_default().into(),
        };
        asked.push(async move {
            let reply = tokio::time::timeout(CHECK_ID_TIMEOUT, client.check_id(request)).await;
            Some(reply.ok()?.ok()?.into_inner())
        });
    }
    let answers = join_all(asked).await.into_iter().flatten();
    let best = answers.max_by_key(|answer| (!answer.running_at.is_empty(), answer.confirmed, answer.node_id));
    best.filter(|answer| answer.node_id != config.node.id)
}

/// Answers `CheckId`: tells an empty node, which asks to start with the ID `node` and this data
/// directory ID, which node ID it may use.
pub async fn handle_check_id(shard: &Shard, node: NodeId, directory: &[u8]) -> CheckIdReply {
    let group = &shard.group;
    let confirmed = shard.is_member()
        && group
            .read_barrier(Instant::now() + READ_BARRIER_TIMEOUT)
            .await
            .is_ok();
    let status = group.status();
    let is_member = |id: NodeId| status.members.iter().any(|member| member.id == id);
    // A member without data keeps its node ID if its data directory is still the one that the
    // cluster knows.
    let is_other = |id| id != node || group.directory_of(id).is_some_and(|known| known != directory);
    let is_passed = |id: &NodeId| {
        status
            .members
            .iter()
            .any(|member| former_ids(member.id).contains(id))
    };
    let is_used = |id: &NodeId| {
        roster::is_node_id_used(shard, *id) || is_passed(id) || (is_member(*id) && is_other(*id))
    };
    let line = std::iter::successors(Some(node), |id| id.checked_add(REBUILD_ID_INCREMENT));
    let used: Vec<NodeId> = line.take_while(is_used).collect();
    let mut running_at = String::new();
    for member in status.members.iter().filter(|member| used.contains(&member.id)) {
        let report =
            leadership::fetch_report(shard, &status, member.id, Instant::now() + CHECK_ID_TIMEOUT).await;
        if report.is_some() {
            running_at.clone_from(&member.addresses.peer);
        }
    }
    CheckIdReply {
        node_id: used
            .last()
            .map_or(node, |last| last.saturating_add(REBUILD_ID_INCREMENT)),
        confirmed,
        running_at,
    }
}
