//! What a node that has not joined learns from the initial members and seed addresses in its
//! configuration.
//!
//! The answers also reveal nodes of other clusters. A node that has never joined stops if its
//! initial members belong to another cluster. A node that has joined refuses such foreign nodes and
//! continues: otherwise a single wrong address could stop a healthy cluster.

use std::collections::BTreeMap;

use futures::future::join_all;
use holdfast_consensus::Directory;
use holdfast_markers::reached;
use holdfast_node_base::config::InitialMember;
use holdfast_node_base::transport::peers::{CLUSTER_ID_KEY, NODE_ID_KEY};
use holdfast_node_base::transport::start_error::StartError;
use holdfast_node_shard::Shard;
use holdfast_node_shard::node::Node;
use holdfast_types::NodeId;
use holdfast_wire::internal::{ReportReply, ReportRequest};
use holdfast_wire::status::{ErrorView, Reason};

use super::joining::{JOINED_METADATA_KEY, REPORT_TIMEOUT, directory_id_from_report, has_data};

/// Why a node does not bootstrap the cluster.
#[derive(Debug, thiserror::Error)]
pub(super) enum InitError {
    #[error(transparent)]
    Fatal(#[from] StartError),
    #[error("{0} belongs to a cluster with this id, so this node joins when the leader adds it")]
    Exists(String),
    #[error("the cluster is created only if the other nodes confirm that they have no data either. {0}")]
    Nodes(String),
    #[error(
        "if the cluster is new, run `holdfast cluster init`. If it has run before, check this node's volume and \
         node.data_dir instead"
    )]
    NoCommand,
    #[error(
        "this node is not in cluster.initial_members, so it cannot create the cluster; ask a node that is"
    )]
    NotInitialMember,
    #[error(
        "{0} has backups or a ledger of a cluster with this id, so that cluster is not created again. Check the \
         volumes and node.data_dir, and start the other members. If all their data is lost, use `holdfast backup \
         restore`. A new, empty cluster needs a new cluster.id"
    )]
    KnownToBackupLocation(String),
    #[error(
        "the backup location cannot be asked whether this cluster has existed before: {0}. If the cluster is new, \
         `holdfast cluster init --without-asking-backups` creates it nevertheless"
    )]
    BackupLocationUnreachable(String),
}

/// What the node at a configured address replies to a request for its report.
enum ProbeReply {
    /// The expected node answered, with this report.
    Known(Box<ReportReply>),
    /// Another node of this cluster.
    OtherNode { id: String, joined: bool },
    /// A node of another cluster.
    OtherCluster { cluster: String, joined: bool },
    /// No reply.
    Unreachable,
}

impl ProbeReply {
    /// Whether the reply proves that this cluster already exists.
    fn has_joined(&self) -> bool {
        match self {
            ProbeReply::Known(reply) => reply.joined,
            ProbeReply::OtherNode { joined, .. } => *joined,
            ProbeReply::OtherCluster { .. } | ProbeReply::Unreachable => false,
        }
    }
}

/// The directory IDs of all initial members, if none of the others has joined or voted.
///
/// A majority is not enough: if two of three initial members lost their disks one after the other,
/// they could bootstrap a second cluster beside the node that still has the data.
pub(super) async fn require_all_members_empty(
    shard: &Shard,
) -> Result<BTreeMap<NodeId, Directory>, InitError> {
    let (me, answers) = (shard.node.id(), probe_initial_members(&shard.node).await);
    check_probe_replies(shard, &answers)?;
    let mut directories = BTreeMap::from([(me, shard.group.directory())]);
    let mut voted = Vec::from_iter((shard.group.voted_term() > 0).then_some(me));
    for (member, answer) in &answers {
        match answer {
            // Check for local data again, because a leader may have added this node while it was
            // polling the others.
            ProbeReply::Known(reply) if reply.sender_id_used && !has_data(shard) => {
                reached!("roster.wiped-node-refused");
                return Err(StartError::IdUsed { node: me }.into());
            }
            // A leader may already be elected, although no log shows it yet.
            ProbeReply::Known(reply) if reply.term > 0 => voted.push(member.id),
            ProbeReply::Known(reply) => {
                directories.extend(directory_id_from_report(reply).map(|name| (member.id, name)))
            }
            _ => {}
        }
    }
    if let Some((member, _)) = answers.iter().find(|(_, answer)| answer.has_joined()) {
        return Err(InitError::Exists(format!("the node at {}", member.peer)));
    }
    if !voted.is_empty() {
        reached!("roster.waits-for-who-voted");
        return Err(unfinished_bootstrap_error(&voted));
    }
    if directories.len() <= answers.len() {
        reached!("start.waits-for-founders");
        return Err(InitError::Nodes(describe_unreachable(&answers)));
    }
    Ok(directories)
}

/// The error for a cluster whose bootstrap has begun but not finished.
pub(super) fn unfinished_bootstrap_error(voted: &[NodeId]) -> InitError {
    InitError::Nodes(format!(
        "Nodes {voted:?} have voted to create the cluster, but creation has not finished. Start all initial members. If the \
         node they voted for has lost its data directory, it never will finish. In that case, begin again with a \
         new cluster.id and new data directories"
    ))
}

/// Checks that each address of `cluster.join` answers, and that no node there has joined.
pub(super) async fn require_empty_seeds(shard: &Shard) -> Result<(), InitError> {
    let seeds = &shard.node.config.cluster.join;
    // Call each seed as node ID 0. No node has that ID, so every node refuses the call. In every
    // release, the refusal says whether that node has joined a cluster.
    let answers = join_all(seeds.iter().map(|seed| probe(&shard.node, 0, seed))).await;
    let first = |is: fn(&ProbeReply) -> bool| answers.iter().position(is).map(|at| &seeds[at]);
    if let Some(seed) = first(ProbeReply::has_joined) {
        return Err(InitError::Exists(format!("the node at {seed}")));
    }
    // A load balancer's address may lead back to this node while all others are down.
    let me = shard.node.id().to_string();
    let is_me = |answer: &ProbeReply| matches!(answer, ProbeReply::OtherNode { id, .. } if *id == me);
    let is_alone = shard.node.config.has_other_seeds() && answers.iter().all(is_me);
    let silent = first(|answer| matches!(answer, ProbeReply::Unreachable | ProbeReply::OtherCluster { .. }));
    match silent.or(seeds.first().filter(|_| is_alone)) {
        Some(seed) => Err(InitError::Nodes(format!(
            "No other node of this cluster answers at {seed} in cluster.join, and that node may have the data. Start \
             it. If the cluster is new, `holdfast cluster init --without-silent-nodes` creates it nevertheless"
        ))),
        None => Ok(()),
    }
}

/// Checks that this node can still join its cluster, after it has stored the initial Raft
/// membership.
pub(super) async fn require_joinable(shard: &Shard) -> Result<(), InitError> {
    Ok(check_probe_replies(
        shard,
        &probe_initial_members(&shard.node).await,
    )?)
}

/// Describes the initial members that do not answer at their addresses. Any one of them blocks the
/// bootstrap.
fn describe_unreachable(answers: &[(&InitialMember, ProbeReply)]) -> String {
    let named = answers
        .iter()
        .filter_map(|(InitialMember { id, peer, .. }, answer)| match answer {
            ProbeReply::Known(_) => None,
            ProbeReply::OtherNode { id: found, .. } => {
                Some(format!("Node {found} answers at {peer}, not node {id}"))
            }
            ProbeReply::OtherCluster { cluster, .. } => Some(format!(
                "Node {id} at {peer} belongs to cluster {cluster}: correct its cluster.id, or its address in \
             cluster.initial_members"
            )),
            ProbeReply::Unreachable => Some(format!("Node {id} does not answer at {peer}")),
        });
    named.collect::<Vec<_>>().join(". ")
}

/// Asks the other initial members what they know about the cluster and about this node's ID.
async fn probe_initial_members(node: &Node) -> Vec<(&InitialMember, ProbeReply)> {
    let members = node.config.cluster.initial_members.iter();
    let others = members.filter(|member| member.id != node.id());
    join_all(others.map(|member| async move { (member, probe(node, member.id, &member.peer).await) })).await
}

async fn probe(node: &Node, id: NodeId, address: &str) -> ProbeReply {
    let Ok(mut client) = node.peers.client(address) else {
        return ProbeReply::Unreachable;
    };
    let request = ReportRequest {
        header: Some(node.peers.header(id)),
        ..ReportRequest::default()
    };
    let refusal = match tokio::time::timeout(REPORT_TIMEOUT, client.report(request)).await {
        Ok(Ok(reply)) => return ProbeReply::Known(Box::new(reply.into_inner())),
        Ok(Err(status)) => ErrorView::of(&status),
        Err(_) => None,
    };
    let Some(refusal) = refusal else {
        return ProbeReply::Unreachable;
    };
    let fact = |key| refusal.metadata.get(key).cloned();
    let joined = fact(JOINED_METADATA_KEY).as_deref() == Some("true");
    if refusal.known_reason() == Reason::WrongCluster {
        let cluster = fact(CLUSTER_ID_KEY).unwrap_or_else(|| "another cluster".to_owned());
        return ProbeReply::OtherCluster { cluster, joined };
    }
    fact(NODE_ID_KEY).map_or(ProbeReply::Unreachable, |id| ProbeReply::OtherNode { id, joined })
}

/// Fails if this node has not joined, and the answers show that it never can.
///
/// If a single initial member belongs to another cluster, it may just be misconfigured, and this
/// node can wait until an operator corrects it. So such a member is fatal only if it has joined its
/// own cluster, or if too few others are left for a quorum.
fn check_probe_replies(shard: &Shard, answers: &[(&InitialMember, ProbeReply)]) -> Result<(), StartError> {
    let members = shard.node.config.cluster.initial_members.len();
    let mut foreign = Vec::new();
    for (member, answer) in answers {
        match answer {
            ProbeReply::Known(reply) if !reply.sender_removed_by.is_empty() => {
                return Err(StartError::Removed {
                    node: shard.node.id(),
                    membership: reply.sender_removed_by.clone(),
                });
            }
            ProbeReply::OtherCluster { cluster, joined } => foreign.push((member, cluster, *joined)),
            _ => {}
        }
    }
    let settled = foreign.iter().find(|(.., joined)| *joined);
    let no_quorum = members - foreign.len() < members / 2 + 1;
    let Some((member, cluster, _)) = settled.or(foreign.first().filter(|_| no_quorum)) else {
        return Ok(());
    };
    Err(StartError::OtherCluster {
        configured: shard.node.config.cluster_id().to_string(),
        peer: format!("node {} at {}", member.id, member.peer),
        found: (*cluster).clone(),
        data_dir: shard.node.config.node.data_dir.display().to_string(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn founders_that_keep_the_others_waiting_are_named() {
        let member = |id: NodeId| InitialMember {
            id,
            peer: format!("hf{id}:7300"),
            client: String::new(),
            admin: String::new(),
        };
        let founders: Vec<_> = (1..=4).map(member).collect();
        let known = ReportReply {
            node_id: 2,
            ..ReportReply::default()
        };
        let stranger = ProbeReply::OtherCluster {
            cluster: "b".into(),
            joined: false,
        };
        let answers = [
            ProbeReply::Known(Box::new(known)),
            stranger,
            ProbeReply::Unreachable,
        ];
        let named = describe_unreachable(&founders[1..].iter().zip(answers).collect::<Vec<_>>());
        assert!(
            named.contains("Node 3 at hf3:7300 belongs to cluster b:"),
            "{named}"
        );
        assert!(named.contains("Node 4 does not answer at hf4:7300"), "{named}");
        assert!(!named.contains("Node 1") && !named.contains("Node 2"), "{named}");
    }
}
