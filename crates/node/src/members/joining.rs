//! How a node joins its cluster, and how it finds out that it never can.
//!
//! An empty node that is listed as a founder asks the other founders before it takes part. If they
//! remember its id (see `roster`), it refuses to start. It creates the cluster only after all of
//! them have said that they have not joined a cluster either. Any other empty node waits until a
//! leader adds it. A removed node that comes back is told so and stops.
//!
//! The answers also reveal nodes of other clusters. A node that has never joined stops if its
//! founders belong to another cluster. A node that has joined refuses such strangers and continues:
//! otherwise a single wrong address could stop a healthy cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_consensus::{Directory, InitializeError, PeerAddresses};
use holdfast_markers::{crash_point, reached};
use holdfast_types::{FieldViolation, Location, NodeId, Rejection};
use holdfast_wire::internal::{ReportReply, ReportRequest};
use holdfast_wire::status::{ErrorView, Problem, Reason};
use tokio::time::Instant;

use super::messages;
use crate::base::failure::Failure;
use crate::config::InitialMember;
use crate::node::Node;
use crate::shard::Shard;
use crate::start_error::StartError;
use crate::transport::peers::{CLUSTER_ID, NODE_ID};

/// How long another node may take to answer.
const ASK: Duration = Duration::from_millis(1_000);
/// How long a node that has not joined waits before it asks again.
const ASK_AGAIN: Duration = Duration::from_millis(250);
/// How often a node that waits for the other founders logs that it waits.
const TELL_OF_WAITING: Duration = Duration::from_secs(10);
/// The fact in a refusal that says whether the refusing node has joined its own cluster.
const JOINED: &str = "joined";

/// Whether this node has ever belonged to a working cluster: its log has an entry of an elected
/// leader. The founding membership alone proves nothing, because each founder writes it for itself.
pub(crate) fn joined(shard: &Shard) -> bool {
    shard.group.status().last_log.is_some_and(|last| last.term > 0)
}

/// Whether this node has any part of a log, even if only the founding membership.
pub(crate) fn has_data(shard: &Shard) -> bool {
    let status = shard.group.status();
    status.last_log.is_some() || !status.members.is_empty()
}

/// Asks the other founders until this node has joined. Their answers may allow this node to create
/// the cluster, or show that it can never join. In the second case, the node stops. Once it has
/// joined, an answer from another cluster can no longer stop it.
pub(crate) async fn until_joined(shard: Arc<Shard>) {
    if !shard.node.config.is_founder() {
        return;
    }
    let mut told_at = Instant::now();
    while !joined(&shard) {
        tokio::time::sleep(ASK_AGAIN).await;
        let result = match has_data(&shard) {
            false => found(&shard).await,
            true => hopeless(&shard, &ask_founders(&shard.node).await).map_or(Ok(()), Err),
        };
        if let Err(error) = result
            && !joined(&shard)
        {
            shard.node.fatal.report(error.to_string());
            return;
        }
        if !has_data(&shard) && told_at.elapsed() >= TELL_OF_WAITING {
            told_at = Instant::now();
            tracing::warn!("{}", waits_for(&shard).await);
        }
    }
}

/// Creates the cluster, if neither this node nor any other founder has ever belonged to one. All
/// founders write the same list of members, so none of them has to be first. If this node must wait
/// for another founder, [`until_joined`] calls this again.
pub(crate) async fn found(shard: &Shard) -> Result<(), StartError> {
    if has_data(shard) || !shard.node.config.is_founder() {
        return Ok(());
    }
    let directories = match may_found(shard).await {
        Ok(Some(directories)) => directories,
        Ok(None) => {
            reached!("start.waits-for-founders");
            return Ok(());
        }
        // A leader added this node while it asked.
        Err(StartError::IdUsed { .. }) if has_data(shard) => return Ok(()),
        Err(error) => return Err(error),
    };
    let members: BTreeMap<NodeId, PeerAddresses> = shard
        .node
        .config
        .cluster
        .initial_members
        .iter()
        .map(|member| {
            let addresses = PeerAddresses {
                peer: member.peer.clone(),
                client: member.client.clone(),
                admin: member.admin.clone(),
                directory: directories.get(&member.id).copied(),
            };
            (member.id, addresses)
        })
        .collect();
    match shard.group.initialize(members).await {
        Ok(()) => {
            crash_point!("start.founded").await;
            tracing::info!("this node has stored the first membership of a new cluster");
            Ok(())
        }
        Err(InitializeError::AlreadyInitialized) => Ok(()),
        Err(InitializeError::Refused(why) | InitializeError::Stopped(why)) => Err(StartError::Found(why)),
    }
}

/// The answers of the founders in one round.
#[derive(PartialEq, Eq)]
struct Founders {
    /// Founders that have neither joined nor voted, with their data directories. This node is
    /// always included, even if it has voted.
    beginners: BTreeMap<NodeId, Directory>,
    /// Founders that have not joined, but have voted.
    voted: Vec<NodeId>,
}

/// Whether this node, which has no data, may write the founding membership. If so, returns the data
/// directories of the founders.
///
/// All founders must have said that they have not joined a cluster. A majority is not enough: if
/// two of three founders lost their disks, one after the other, they could create a second cluster
/// beside the node that still has the data.
///
/// This node asks twice, because one round of answers is not a consistent snapshot. A founder that
/// is still empty in the second round was empty throughout the first.
async fn may_found(shard: &Shard) -> Result<Option<BTreeMap<NodeId, Directory>>, StartError> {
    let first = founders(shard, &ask_founders(&shard.node).await)?;
    if first.beginners.len() < shard.node.config.cluster.initial_members.len() {
        return Ok(None);
    }
    let second = founders(shard, &ask_founders(&shard.node).await)?;
    Ok((first == second).then_some(second.beginners))
}

/// Sorts the answers of one round.
fn founders(shard: &Shard, answers: &[Answer]) -> Result<Founders, StartError> {
    if let Some(error) = hopeless(shard, answers) {
        return Err(error);
    }
    let mut found = Founders {
        beginners: BTreeMap::from([(shard.node.id(), shard.group.directory())]),
        voted: Vec::new(),
    };
    if shard.group.voted_term() > 0 {
        found.voted.push(shard.node.id());
    }
    for answer in answers {
        if let Answer::Known(reply) = answer {
            if reply.sender_id_used {
                reached!("roster.wiped-node-refused");
                return Err(StartError::IdUsed {
                    node: shard.node.id(),
                });
            }
            // If a founder has voted, a leader may already be elected, although no log shows it
            // yet.
            if !reply.joined && reply.term > 0 {
                found.voted.push(reply.node_id);
            } else if !reply.joined
                && let Some(directory) = directory_in(reply)
            {
                found.beginners.insert(reply.node_id, directory);
            }
        }
    }
    Ok(found)
}

/// What a node without data is waiting for.
async fn waits_for(shard: &Shard) -> String {
    let mut why = String::from(
        "this node has no data and is waiting. It creates the cluster once every node in cluster.initial_members has \
         confirmed that it has no data either, or it joins when a leader adds it",
    );
    let answers = ask_founders(&shard.node).await;
    why += &obstacles(
        &shard.node.config.cluster.initial_members,
        shard.node.id(),
        &answers,
    );
    if let Ok(Founders { voted, .. }) = founders(shard, &answers)
        && !voted.is_empty()
    {
        reached!("roster.waits-for-who-voted");
        why += &format!(
            ". Nodes {voted:?} have voted to create the cluster, but creation has not finished. If the node they voted for \
             has lost its data directory, it never will. In that case, stop all nodes, make sure that none has joined, \
             delete their data directories and start again"
        );
    }
    why
}

/// Names the founders that belong to another cluster or do not answer. A single one of them keeps
/// all others waiting.
fn obstacles(founders: &[InitialMember], me: NodeId, answers: &[Answer]) -> String {
    let mut found = String::new();
    for InitialMember { id, peer, .. } in founders.iter().filter(|founder| founder.id != me) {
        match answers.iter().find(|answer| answer.node() == *id) {
            Some(Answer::Known(_)) => {}
            Some(Answer::Stranger { cluster, .. }) => {
                found += &format!(
                    ". Node {id} at {peer} belongs to cluster {cluster}: correct its cluster.id, or its address in \
                     cluster.initial_members"
                );
            }
            None => found += &format!(". Node {id} does not answer at {peer}"),
        }
    }
    found
}

/// The answer of another founder to a node that has not joined.
enum Answer {
    /// The founder belongs to another cluster.
    Stranger {
        id: NodeId,
        peer: String,
        cluster: String,
        joined: bool,
    },
    /// The founder belongs to this cluster.
    Known(Box<ReportReply>),
}

impl Answer {
    /// The founder that gave it.
    fn node(&self) -> NodeId {
        match self {
            Answer::Stranger { id, .. } => *id,
            Answer::Known(reply) => reply.node_id,
        }
    }
}

/// Asks the other founders about this node. Founders that do not answer are left out.
async fn ask_founders(node: &Node) -> Vec<Answer> {
    let me = node.id();
    let others = node
        .config
        .cluster
        .initial_members
        .iter()
        .filter(|member| member.id != me);
    let asked = futures::future::join_all(others.map(|member| async move {
        let mut client = node.peers.client(&member.peer).ok()?;
        let request = ReportRequest {
            header: Some(node.peers.header(member.id)),
            ..ReportRequest::default()
        };
        match tokio::time::timeout(ASK, client.report(request)).await.ok()? {
            Ok(reply) => Some(Answer::Known(Box::new(reply.into_inner()))),
            Err(status) => {
                let view = ErrorView::of(&status)?;
                if view.known_reason() != Reason::WrongCluster {
                    return None;
                }
                let fact = |key| view.metadata.get(key).cloned();
                Some(Answer::Stranger {
                    id: member.id,
                    peer: member.peer.clone(),
                    cluster: fact(CLUSTER_ID).unwrap_or_else(|| "another cluster".to_owned()),
                    joined: fact(JOINED).as_deref() == Some("true"),
                })
            }
        }
    }));
    asked.await.into_iter().flatten().collect()
}

/// The reason why this node, which has not joined, never can; `None` if it still can.
///
/// If a single founder belongs to another cluster, that founder may be misconfigured, and this node
/// can wait until an operator corrects it. So such a founder counts only if it has joined its own
/// cluster, or if too few other founders are left for a quorum.
fn hopeless(shard: &Shard, answers: &[Answer]) -> Option<StartError> {
    let founders = shard.node.config.cluster.initial_members.len();
    let mut strangers = Vec::new();
    for answer in answers {
        match answer {
            Answer::Known(reply) if !reply.sender_removed_by.is_empty() => {
                return Some(StartError::Removed {
                    node: shard.node.id(),
                    membership: reply.sender_removed_by.clone(),
                });
            }
            Answer::Known(_) => {}
            Answer::Stranger {
                id,
                peer,
                cluster,
                joined,
            } => strangers.push((id, peer, cluster, *joined)),
        }
    }
    let settled = strangers.iter().find(|(.., joined)| *joined);
    let no_quorum = founders - strangers.len() < founders / 2 + 1;
    let (id, peer, cluster, _) = settled.or(strangers.first().filter(|_| no_quorum))?;
    Some(StartError::OtherCluster {
        configured: shard.node.config.cluster_id().to_string(),
        peer: format!("node {id} at {peer}"),
        found: (*cluster).clone(),
        data_dir: shard.node.config.node.data_dir.display().to_string(),
    })
}

/// Adds to the refusal for a node of another cluster whether this node has joined its own cluster.
/// If it has, the other node stops, unless that node has joined a cluster, too.
pub(crate) fn to_stranger(shard: &Shard, refusal: Failure) -> Failure {
    match refusal {
        Failure::Here(problem) => (*problem).fact(JOINED, joined(shard)).into(),
        there => there,
    }
}

/// Stops this node if a peer says that it was removed. Otherwise it would wait for a leader
/// indefinitely.
pub(crate) fn heed(shard: &Shard, report: &ReportReply) {
    if !report.sender_removed_by.is_empty() {
        reached!("roster.told-that-removed");
        let error = StartError::Removed {
            node: shard.node.id(),
            membership: report.sender_removed_by.clone(),
        };
        shard.node.fatal.report(error.to_string());
    }
}

/// Asks a future member, or one that has new addresses, for its node id, cluster, data directory
/// and location. If the address were wrong (another node, a node of another cluster, or no node),
/// the member would never catch up.
pub(crate) async fn introduced(
    shard: &Shard,
    node: NodeId,
    addresses: &PeerAddresses,
) -> Result<(Directory, Location), Failure> {
    let peer = &addresses.peer;
    let request = ReportRequest {
        header: Some(shard.node.peers.header(node)),
        ..ReportRequest::default()
    };
    let mut client = shard.node.peers.client(peer)?;
    let silent = |why: &str| {
        Failure::new(
            Reason::NodeNotServing,
            format!("node {node} does not answer at {peer}: {why}; start it first, with this cluster's id"),
        )
    };
    let status = match tokio::time::timeout(ASK, client.report(request)).await {
        Ok(Ok(reply)) => {
            let reply = reply.into_inner();
            if reply.feature_level_max < shard.group.state().feature_level {
                return Err(too_old(node));
            }
            not_mixed_up(&reply, addresses)?;
            let directory =
                directory_in(&reply).ok_or_else(|| silent("its answer names no data directory"))?;
            return Ok((directory, messages::location_in(&reply)));
        }
        Ok(Err(status)) => status,
        Err(_) => return Err(silent("there was no reply in time")),
    };
    let Some(view) = ErrorView::of(&status) else {
        return Err(silent(status.message()));
    };
    let ours = shard.node.cluster_id();
    let other = |what: String| {
        Problem::new(
            Reason::OtherNodeAnswers,
            format!("{what}; check the address and the node's configuration"),
        )
        .fact("expected_node_id", node)
        .fact("expected_cluster_id", ours)
    };
    if let Some(cluster) = view.metadata.get(CLUSTER_ID) {
        reached!("roster.new-member-of-another-cluster");
        let what =
            format!("the node at {peer} belongs to another cluster, {cluster}; this cluster is {ours}");
        return Err(other(what).fact("found_cluster_id", cluster).into());
    }
    if let Some(found) = view.metadata.get(NODE_ID) {
        reached!("roster.new-member-is-another-node");
        let what = format!("node {found} answers at {peer}, not node {node}");
        return Err(other(what).fact("found_node_id", found).into());
    }
    Err(silent(status.message()))
}

/// The failure for a new member that could not read the cluster's data.
fn too_old(node: NodeId) -> Failure {
    let message = format!(
        "node {node} runs a release that cannot read this cluster's data; install the release of the other members there"
    );
    let problem = Problem::new(Reason::UpgradeUnfinished, message);
    problem.fact("node_ids", node).into()
}

/// Refuses a client or admin address with the port of another service of the node, because clients
/// and operators would not find it. Any other port may be right: a firewall may translate it.
fn not_mixed_up(reply: &ReportReply, addresses: &PeerAddresses) -> Result<(), Rejection> {
    let listens = [
        ("peer", reply.peer_port),
        ("client", reply.client_port),
        ("admin", reply.admin_port),
    ];
    let violation = |service: &'static str, address: &str| {
        let (_, port) = address.rsplit_once(':')?;
        let port: u32 = port.parse().ok()?;
        if listens.contains(&(service, port)) {
            return None;
        }
        let (other, _) = listens.iter().find(|(_, listens)| *listens == port)?;
        Some(FieldViolation::new(
            format!("addresses.{service}"),
            format!("has port {port}, which is the node's {other} port"),
        ))
    };
    let client = violation("client", &addresses.client);
    let admin = violation("admin", &addresses.admin);
    let violations: Vec<_> = client.into_iter().chain(admin).collect();
    match violations.is_empty() {
        true => Ok(()),
        false => Err(Rejection::Invalid(violations)),
    }
}

fn directory_in(reply: &ReportReply) -> Option<Directory> {
    Directory::try_from(&reply.directory[..]).ok()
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
        let stranger = Answer::Stranger {
            id: 3,
            peer: "hf3:7300".into(),
            cluster: "b".into(),
            joined: false,
        };
        let named = obstacles(&founders, 1, &[Answer::Known(Box::new(known)), stranger]);
        assert!(
            named.contains("Node 3 at hf3:7300 belongs to cluster b:"),
            "{named}"
        );
        assert!(named.contains("Node 4 does not answer at hf4:7300"), "{named}");
        assert!(!named.contains("Node 1") && !named.contains("Node 2"), "{named}");
    }
}
