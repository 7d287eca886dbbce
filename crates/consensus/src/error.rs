//! Errors, grouped by what the caller may conclude from them.

use holdfast_types::NodeId;

/// Why a group did not start. The message says what to do about it.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data directory belongs to another cluster.
    #[error(
        "this data directory belongs to cluster {found}, but this node is configured for cluster {configured}; \
         point it at its own directory, or at an empty one under a node id that was never used; if you have \
         restored into this directory, use the configuration of that restore"
    )]
    OtherCluster {
        /// The cluster ID stored in the directory.
        found: String,
        /// The configured cluster ID.
        configured: String,
    },
    /// The data directory belongs to another node.
    #[error(
        "this data directory belongs to node {found}, but this node is configured as node {configured}; \
         a directory belongs to one node permanently. Start this node as node {found}, \
         or give node {configured} its own directory"
    )]
    OtherNode {
        /// The node ID stored in the directory.
        found: NodeId,
        /// The configured node ID.
        configured: NodeId,
    },
    /// A newer release wrote the directory.
    #[error(
        "this data directory has on-disk format {found}, and this release knows formats up to {known}; \
         install the release that wrote it, or a newer one"
    )]
    NewerFormat {
        /// The format of the directory.
        found: u32,
        /// The newest format that this build supports.
        known: u32,
    },
    /// The upgrade to a newer release has been finalized, so this release cannot use the data.
    #[error("{0}. The data is intact, so keep this directory")]
    NewerLevel(String),
    /// A restore into the directory was interrupted.
    #[error(
        "the restore or the load into this data directory was not completed; run `holdfast backup restore`, \
         `holdfast load` or `holdfast move load` again before you start the node"
    )]
    NotRestored,
    /// Settings that contradict each other.
    #[error("invalid consensus settings: {0}")]
    Config(String),
    /// The stored data cannot be used.
    #[error(
        "{0}. Do not start this node with this directory again: start the machine with a new node id and an empty directory, \
         and replace this node with it: `holdfast cluster replace`"
    )]
    Damaged(String),
    /// The disk failed.
    #[error("the storage engine failed: {0}")]
    Engine(#[from] holdfast_storage::engine::EngineError),
    /// Raft did not start.
    #[error("Raft did not start: {0}")]
    Raft(String),
}

/// Why a proposal returned no result.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The proposal is in no log and never will be. After any other error it may still take effect.
    #[error("not proposed: this node does not lead in that term")]
    NotAppended {
        /// The current leader, if it is known and is another node.
        leader: Option<NodeId>,
    },
    /// The proposal may or may not take effect, now or later.
    #[error("the outcome of the proposal is unknown: {why}")]
    Unknown {
        /// Why the outcome of the proposal is unknown.
        why: String,
    },
}

/// Why a read barrier (the wait that makes a read linearizable) failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BarrierError {
    /// There is no leader, or it could not be reached, or it could not reach a quorum.
    #[error("no leader confirmed the read: {why}")]
    NoLeader {
        /// Why no leader confirmed the read.
        why: String,
    },
    /// The deadline passed before the read barrier completed.
    #[error("the deadline passed before the read could be confirmed")]
    Timeout,
    /// This node is stopping.
    #[error("this node is stopping")]
    Stopped,
}

/// The deadline passed before the awaited event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the deadline passed first")]
pub struct Timeout;

/// Why a membership change or a transfer of leadership failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// Only the leader can do this. Nothing happened.
    #[error("only the leader can change the membership")]
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// The membership is not the one the caller's decision was based on. Nothing happened.
    #[error("the membership changed: expected {expected}, found {found}")]
    Changed {
        /// The membership ID that the caller expected.
        expected: String,
        /// The actual membership ID.
        found: String,
    },
    /// The change is invalid or would be unsafe. Nothing happened.
    #[error("{0}")]
    Refused(String),
    /// After the change, too few voters would answer to form a majority. Nothing happened.
    #[error("{why}")]
    QuorumAtRisk {
        /// The members that do not answer.
        silent: Vec<NodeId>,
        /// The reason, as a message for the operator.
        why: String,
    },
    /// Another change is in progress. Nothing happened; try again later.
    #[error("another membership change is in progress")]
    Busy,
    /// The change may or may not take effect. The caller must look at the membership.
    #[error("the outcome of the membership change is unknown: {why}")]
    Unknown {
        /// Why the outcome of the change is unknown.
        why: String,
    },
}

/// Why the state was not flushed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FlushError {
    /// The deadline passed first. The flush continues.
    #[error(
        "the deadline passed before the state was flushed up to log index {wanted}. It is flushed up to {flushed}, and \
         the flush continues"
    )]
    Timeout {
        /// The last index that was applied when the flush was requested.
        wanted: u64,
        /// The last index that is flushed.
        flushed: u64,
    },
    /// Raft is stopping or has failed.
    #[error("Raft has stopped on this node: {why}")]
    Stopped {
        /// Why Raft stopped.
        why: String,
    },
}

/// Why a group could not be initialized.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InitializeError {
    /// This node already has a log or a vote. Nothing happened.
    #[error("this node already belongs to a cluster")]
    AlreadyInitialized,
    /// The membership is invalid.
    #[error("{0}")]
    Refused(String),
    /// The node is stopping.
    #[error("this node is stopping: {0}")]
    Stopped(String),
}
