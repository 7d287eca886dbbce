//! Why a node does not start, or stops because it can never join its cluster.

use crate::config::ConfigProblem;

use crate::transport::TransportError;
use holdfast_types::NodeId;

/// Why a node did not start. The message says what to do.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The configuration is not valid.
    #[error("the configuration has {} problem(s); the first: {}", .0.len(), .0[0])]
    Config(Vec<ConfigProblem>),
    /// The node cannot listen on a port, or cannot use a certificate.
    #[error("{0}")]
    Transport(String),
    /// This machine does not have a configured listen address. It may get the address later.
    #[error("{0}")]
    NoSuchAddress(String),
    /// The data directory cannot be used, or Raft did not start.
    #[error(transparent)]
    Consensus(#[from] holdfast_consensus::StartError),
    /// The data directory is empty, but this node ID has been used before.
    #[error(
        "node {node} has no data, but its cluster remembers this node id. Check its volume and node.data_dir. A node \
         that has lost its votes and log entries must not rejoin under its old id. If the data is lost, give the \
         machine a new node id, leave out cluster.initial_members, and put it in the place of node {node} \
         with `holdfast cluster replace`"
    )]
    IdUsed {
        /// The ID of this node.
        node: NodeId,
    },
    /// Another running node has this ID, or had it before it was rebuilt under a new one.
    #[error(
        "node {node} has no data, and another node with this number is running at {peer}. Each node needs a node.id \
         of its own"
    )]
    IdInUse {
        /// The ID of this node.
        node: NodeId,
        /// The peer address of the other node.
        peer: String,
    },
    /// The node has lost its data, and no majority is available to admit it. A retry may succeed.
    #[error(
        "node {node} has lost its data, and returns by itself only while a majority of the voters answers. Start the \
         other voters. If a majority has lost its data, put their disks back, or run `holdfast recover` on a node \
         that still has its own"
    )]
    NoMajority {
        /// The ID of this node.
        node: NodeId,
    },
    /// This node was removed from its cluster.
    #[error(
        "node {node} was removed from its cluster, by membership {membership}; node ids are never reused. To \
         bring the machine back, give it a new node id and an empty data directory, leave out \
         cluster.initial_members, and add it with `holdfast cluster add-learner`"
    )]
    Removed {
        /// The ID of this node.
        node: NodeId,
        /// A later membership, which does not include the node.
        membership: String,
    },
    /// Nodes that this node's settings list as initial members belong to another cluster.
    #[error(
        "this node is configured for cluster {configured}, but {peer} belongs to cluster {found}. If this node is \
         meant for that cluster, set cluster.id to {found}; if not, correct the addresses in \
         cluster.initial_members. It has not joined any cluster, so delete {data_dir} before you start it again"
    )]
    OtherCluster {
        /// The cluster ID in this node's settings.
        configured: String,
        /// The initial member that belongs to another cluster.
        peer: String,
        /// The ID of that member's cluster.
        found: String,
        /// The data directory, which was created for the wrong cluster.
        data_dir: String,
    },
    /// Raft refused the initial membership, or has stopped.
    #[error("the cluster cannot be created: {0}")]
    Found(String),
}

impl From<TransportError> for StartError {
    fn from(error: TransportError) -> Self {
        match error {
            TransportError::NoSuchAddress { .. } => StartError::NoSuchAddress(error.to_string()),
            _ => StartError::Transport(error.to_string()),
        }
    }
}
