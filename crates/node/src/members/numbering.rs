//! Which id a node starts with.
//!
//! A node whose directory is empty may have had votes and log entries, so it must not take part
//! under its old id. Before it starts, it asks the members that its configuration names. If they
//! remember the id and `automation.rebuild_empty` allows it, the node takes the next id of its line.
//! `rebuilding` then puts it in the place of the node that it was.
//!
//! Safety does not rest on these answers. Members refuse a used id by the name of its directory,
//! and the node then asks again at its next start.

use std::time::Duration;

use futures::future::join_all;
use holdfast_consensus::{Directory, Owner};
use holdfast_markers::reached;
use holdfast_storage::engine::Engine;
use holdfast_types::{NodeId, REBUILD_STEP, former_ids};
use holdfast_wire::internal::{CheckIdReply, CheckIdRequest};
use tokio::time::Instant;

use super::{leadership, roster};
use crate::config::Config;
use crate::shard::Shard;
use crate::start_error::StartError;
use crate::transport::Tls;
use crate::transport::peers::Peers;

/// How long a majority may take to confirm an answer. It includes an election.
const CONFIRM: Duration = Duration::from_secs(2);
/// How long a member may take to answer.
const ASK: Duration = Duration::from_secs(5);
/// How long a node waits for a majority, before it leaves further attempts to its supervisor.
const PATIENCE: Duration = Duration::from_secs(10);
/// The pause between two attempts.
const ASK_AGAIN: Duration = Duration::from_millis(500);

/// Gives the configuration the id with which the node starts.
pub(crate) async fn choose(
    config: &mut Config,
    engine: &dyn Engine,
    tls: Option<&Tls>,
) -> Result<(), StartError> {
    let Some(owner) = Owner::of(engine, config.cluster_id())? else {
        return Ok(());
    };
    match owner.identity {
        Some((id, _)) if former_ids(id).contains(&config.node.id) => config.renumber(id),
        // The directory is another node's, which consensus reports.
        Some((id, _)) if id != config.node.id => return Ok(()),
        _ => {}
    }
    if !owner.is_empty {
        return Ok(());
    }
    let old_id = config.node.id;
    let new_id = usable_id(config, owner.identity.map(|(_, directory)| directory), tls).await?;
    if new_id != old_id {
        reached!("numbering.empty-node-renumbered");
        owner.renumber(engine, config.cluster_id(), new_id).await?;
        config.renumber(new_id);
        tracing::warn!(
            old_id,
            new_id,
            "this node has lost its data. automation.rebuild_empty allows it to begin again, so it takes a new id and \
             gets the state from the other nodes"
        );
    }
    Ok(())
}

/// The id that a node without data may use. It keeps its own unless a member remembers that.
async fn usable_id(
    config: &Config,
    directory: Option<Directory>,
    tls: Option<&Tls>,
) -> Result<NodeId, StartError> {
    let (node, may_rebuild) = (config.node.id, config.automation.rebuild_empty);
    let founders = config.cluster.initial_members.iter().filter(|_| may_rebuild);
    let mut seeds: Vec<&String> = founders
        .map(|founder| &founder.peer)
        .chain(&config.cluster.join)
        .collect();
    seeds.sort();
    seeds.dedup();
    let peers = Peers::new(config.cluster_id(), node, tls.cloned(), 1 << 20);
    let request = CheckIdRequest {
        header: Some(peers.header(0)),
        directory: directory.map(Vec::from).unwrap_or_default().into(),
    };
    let give_up = Instant::now() + PATIENCE;
    loop {
        let answers = join_all(seeds.iter().map(|seed| ask(&peers, seed, request.clone()))).await;
        let best = answers
            .into_iter()
            .flatten()
            .max_by_key(|answer| (answer.confirmed, answer.node_id));
        match best.filter(|answer| answer.node_id != node) {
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
            Some(_) => tokio::time::sleep(ASK_AGAIN).await,
        }
    }
}

async fn ask(peers: &Peers, address: &str, request: CheckIdRequest) -> Option<CheckIdReply> {
    let mut client = peers.client(address).ok()?;
    let reply = tokio::time::timeout(ASK, client.check_id(request)).await;
    Some(reply.ok()?.ok()?.into_inner())
}

/// Answers a node without data that wants to start as `node`, with this directory.
pub(crate) async fn check(shard: &Shard, node: NodeId, directory: &[u8]) -> CheckIdReply {
    let group = &shard.group;
    let confirmed = shard.is_member() && group.read_barrier(Instant::now() + CONFIRM).await.is_ok();
    let status = group.status();
    let is_member = |id: NodeId| status.members.iter().any(|member| member.id == id);
    // A member that has not stored anything yet keeps its id, if it has kept its directory.
    let is_other = |id| id != node || group.directory_of(id).is_some_and(|known| known != directory);
    let is_passed = |id: &NodeId| {
        status
            .members
            .iter()
            .any(|member| former_ids(member.id).contains(id))
    };
    let is_used =
        |id: &NodeId| roster::used(shard, *id) || is_passed(id) || (is_member(*id) && is_other(*id));
    let line = std::iter::successors(Some(node), |id| id.checked_add(REBUILD_STEP));
    let used: Vec<NodeId> = line.take_while(is_used).collect();
    let mut running_at = String::new();
    for member in status.members.iter().filter(|member| used.contains(&member.id)) {
        let report = leadership::report(shard, &status, member.id, Instant::now() + ASK).await;
        if report.is_some() {
            running_at.clone_from(&member.addresses.peer);
        }
    }
    CheckIdReply {
        node_id: used.last().map_or(node, |last| last.saturating_add(REBUILD_STEP)),
        confirmed,
        running_at,
    }
}
