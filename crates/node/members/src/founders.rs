//! What a node that has not joined learns from the initial members (*founders*) and seed addresses
//! in its configuration.
//!
//! The answers also reveal nodes of other clusters. A node that has never joined stops if its
//! founders belong to another cluster. A node that has joined refuses such foreign nodes and
//! continues: otherwise a single wrong address could stop a healthy cluster.

use std::collections::BTreeMap;

use futures::future::join_all;
use holdfast_consensus::Directory;
use holdfast_markers::reached;
use holdfast_node_config::InitialMember;
use holdfast_node_shard::Shard;
use holdfast_node_shard::node::Node;
use holdfast_node_transport::peers::{CLUSTER_ID, NODE_ID};
use holdfast_node_transport::start_error::StartError;
use holdfast_types::NodeId;
use holdfast_wire::internal::{ReportReply, ReportRequest};
use holdfast_wire::status::{ErrorView, Reason};

use super::joining::{ASK_TIMEOUT, JOINED, directory_in, has_data};

/// Why a node does not bootstrap the cluster.
#[derive(Debug, thiserror::Error)]
pub(super) enum Obstacle {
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
    NoFounder,
    #[error(
        "{0} has backups or a ledger of a cluster with this id, so that cluster is not created again. Check the \
         volumes and node.data_dir, and start the other members. If all their data is lost, use `holdfast backup \
         restore`. A new, empty cluster needs a new cluster.id"
    )]
    KnownToBackupLocation(String),
    #[error(
        "the backup place cannot be asked whether this cluster has existed before: {0}. If the cluster is new, \
         `holdfast cluster init --without-asking-backups` creates it nevertheless"
    )]
    BackupLocationUnreachable(String),
}

/// The answer from an address.
enum Answer {
    /// The expected node of this cluster.
    Known(Box<ReportReply>),
    /// Another node of this cluster.
    OtherNode { id: String, joined: bool },
    /// A node of another cluster.
    OtherCluster { cluster: String, joined: bool },
    /// No answer.
    Silent,
}

impl Answer {
    /// Whether the answer proves that this cluster already exists.
    fn is_of_member(&self) -> bool {
        match self {
            Answer::Known(reply) => reply.joined,
            Answer::OtherNode { joined, .. } => *joined,
            Answer::OtherCluster { .. } | Answer::Silent => false,
        }
    }
}

/// The directory IDs of all initial members, if none of the others has joined or voted.
///
/// A majority is not enough: if two of three initial members lost their disks one after the other,
/// they could bootstrap a second cluster beside the node that still has the data.
pub(super) async fn all_empty(shard: &Shard) -> Result<BTreeMap<NodeId, Directory>, Obstacle> {
    let (me, answers) = (shard.node.id(), ask_founders(&shard.node).await);
    require_can_join(shard, &answers)?;
    let mut directories = BTreeMap::from([(me, shard.group.directory())]);
    let mut voted = Vec::from_iter((shard.group.voted_term() > 0).then_some(me));
    for (founder, answer) in &answers {
        match answer {
            // A leader may have added this node while it asked.
            Answer::Known(reply) if reply.sender_id_used && !has_data(shard) => {
                reached!("roster.wiped-node-refused");
                return Err(StartError::IdUsed { node: me }.into());
            }
            // A leader may already be elected, although no log shows it yet.
            Answer::Known(reply) if reply.term > 0 => voted.push(founder.id),
            Answer::Known(reply) => directories.extend(directory_in(reply).map(|name| (founder.id, name))),
            _ => {}
        }
    }
    if let Some((founder, _)) = answers.iter().find(|(_, answer)| answer.is_of_member()) {
        return Err(Obstacle::Exists(format!("the node at {}", founder.peer)));
    }
    if !voted.is_empty() {
        reached!("roster.waits-for-who-voted");
        return Err(unfinished_bootstrap(&voted));
    }
    if directories.len() <= answers.len() {
        reached!("start.waits-for-founders");
        return Err(Obstacle::Nodes(describe_missing(&answers)));
    }
    Ok(directories)
}

/// The obstacle while a bootstrap has begun but not finished.
pub(super) fn unfinished_bootstrap(voted: &[NodeId]) -> Obstacle {
    Obstacle::Nodes(format!(
        "Nodes {voted:?} have voted to create the cluster, but creation has not finished. Start all founders. If the \
         node they voted for has lost its data directory, it never will finish. In that case, begin again with a \
         new cluster.id and new data directories"
    ))
}

/// Checks that each address of `cluster.join` answers, and that no node there has joined.
pub(super) async fn none_to_join(shard: &Shard) -> Result<(), Obstacle> {
    let seeds = &shard.node.config.cluster.join;
    // No node has the ID 0, so every node refuses. In every release, the refusal says whether the
    // node has joined.
    let answers = join_all(seeds.iter().map(|seed| ask(&shard.node, 0, seed))).await;
    let first = |is: fn(&Answer) -> bool| answers.iter().position(is).map(|at| &seeds[at]);
    if let Some(seed) = first(Answer::is_of_member) {
        return Err(Obstacle::Exists(format!("the node at {seed}")));
    }
    // A load balancer's address may lead back to this node while all others are down.
    let me = shard.node.id().to_string();
    let is_me = |answer: &Answer| matches!(answer, Answer::OtherNode { id, .. } if *id == me);
    let is_alone = shard.node.config.joins_others() && answers.iter().all(is_me);
    let silent = first(|answer| matches!(answer, Answer::Silent | Answer::OtherCluster { .. }));
    match silent.or(seeds.first().filter(|_| is_alone)) {
        Some(seed) => Err(Obstacle::Nodes(format!(
            "No other node of this cluster answers at {seed} in cluster.join, and that node may have the data. Start \
             it. If the cluster is new, `holdfast cluster init --without-silent-nodes` creates it nevertheless"
        ))),
        None => Ok(()),
    }
}

/// Checks that an initial member that has stored the first membership can still join.
pub(super) async fn may_still_join(shard: &Shard) -> Result<(), Obstacle> {
    Ok(require_can_join(shard, &ask_founders(&shard.node).await)?)
}

/// Describes the initial members that do not answer at their addresses. Any one of them blocks the
/// bootstrap.
fn describe_missing(answers: &[(&InitialMember, Answer)]) -> String {
    let named = answers
        .iter()
        .filter_map(|(InitialMember { id, peer, .. }, answer)| match answer {
            Answer::Known(_) => None,
            Answer::OtherNode { id: found, .. } => {
                Some(format!("Node {found} answers at {peer}, not node {id}"))
            }
            Answer::OtherCluster { cluster, .. } => Some(format!(
                "Node {id} at {peer} belongs to cluster {cluster}: correct its cluster.id, or its address in \
             cluster.initial_members"
            )),
            Answer::Silent => Some(format!("Node {id} does not answer at {peer}")),
        });
    named.collect::<Vec<_>>().join(". ")
}

/// Asks the other initial members for their reports about this node.
async fn ask_founders(node: &Node) -> Vec<(&InitialMember, Answer)> {
    let founders = node.config.cluster.initial_members.iter();
    let others = founders.filter(|founder| founder.id != node.id());
    join_all(others.map(|founder| async move { (founder, ask(node, founder.id, &founder.peer).await) })).await
}

async fn ask(node: &Node, id: NodeId, address: &str) -> Answer {
    let Ok(mut client) = node.peers.client(address) else {
        return Answer::Silent;
    };
    let request = ReportRequest {
        header: Some(node.peers.header(id)),
        ..ReportRequest::default()
    };
    let refusal = match tokio::time::timeout(ASK_TIMEOUT, client.report(request)).await {
        Ok(Ok(reply)) => return Answer::Known(Box::new(reply.into_inner())),
        Ok(Err(status)) => ErrorView::of(&status),
        Err(_) => None,
    };
    let Some(refusal) = refusal else {
        return Answer::Silent;
    };
    let fact = |key| refusal.metadata.get(key).cloned();
    let joined = fact(JOINED).as_deref() == Some("true");
    if refusal.known_reason() == Reason::WrongCluster {
        let cluster = fact(CLUSTER_ID).unwrap_or_else(|| "another cluster".to_owned());
        return Answer::OtherCluster { cluster, joined };
    }
    fact(NODE_ID).map_or(Answer::Silent, |id| Answer::OtherNode { id, joined })
}

/// Fails if this node has not joined, and the answers show that it never can.
///
/// If a single initial member belongs to another cluster, it may just be misconfigured, and this
/// node can wait until an operator corrects it. So such a member is fatal only if it has joined its
/// own cluster, or if too few others are left for a quorum.
fn require_can_join(shard: &Shard, answers: &[(&InitialMember, Answer)]) -> Result<(), StartError> {
    let founders = shard.node.config.cluster.initial_members.len();
    let mut foreign = Vec::new();
    for (founder, answer) in answers {
        match answer {
            Answer::Known(reply) if !reply.sender_removed_by.is_empty() => {
                return Err(StartError::Removed {
                    node: shard.node.id(),
                    membership: reply.sender_removed_by.clone(),
                });
            }
            Answer::OtherCluster { cluster, joined } => foreign.push((founder, cluster, *joined)),
            _ => {}
        }
    }
    let settled = foreign.iter().find(|(.., joined)| *joined);
    let no_quorum = founders - foreign.len() < founders / 2 + 1;
    let Some((founder, cluster, _)) = settled.or(foreign.first().filter(|_| no_quorum)) else {
        return Ok(());
    };
    Err(StartError::OtherCluster {
        configured: shard.node.config.cluster_id().to_string(),
        peer: format!("node {} at {}", founder.id, founder.peer),
        found: (*cluster).clone(),
        data_dir: shard.node.config.node.data_dir.display().to_string(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn founders_that_keep_the_others_waiting_are_named() {
        let founder = |id: NodeId| InitialMember {
            id,
            peer: format!("hf{id}:7300"),
            client: String::new(),
            admin: String::new(),
        };
        let founders: Vec<_> = (1..=4).map(founder).collect();
        let known = ReportReply {
            node_id: 2,
            ..ReportReply::default()
        };
        let stranger = Answer::OtherCluster {
            cluster: "b".into(),
            joined: false,
        };
        let answers = [Answer::Known(Box::new(known)), stranger, Answer::Silent];
        let named = describe_missing(&founders[1..].iter().zip(answers).collect::<Vec<_>>());
        assert!(
            named.contains("Node 3 at hf3:7300 belongs to cluster b:"),
            "{named}"
        );
        assert!(named.contains("Node 4 does not answer at hf4:7300"), "{named}");
        assert!(!named.contains("Node 1") && !named.contains("Node 2"), "{named}");
    }
}
