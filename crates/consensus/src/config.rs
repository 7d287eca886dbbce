//! Settings of a group.

use std::sync::Arc;

use holdfast_types::{ClusterId, Location, NodeId, ShardId};
use serde::{Deserialize, Serialize};
use tonic::transport::Endpoint;

/// The ID of a data directory: 16 random bytes, drawn when a node first uses the directory.
pub type Directory = [u8; 16];

/// The addresses of a member, each as `host:port`, and the data directory it joined with. They are
/// part of the Raft membership, so every node knows them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PeerAddresses {
    /// The peer port: Raft and forwarding.
    pub peer: String,
    /// The client port.
    pub client: String,
    /// The admin port.
    pub admin: String,
    /// The data directory that the member joined with. `None` for the initial members, whose
    /// directories are stored separately (see [`Group::initialize`](crate::Group::initialize)).
    pub directory: Option<Directory>,
}

impl PeerAddresses {
    /// Whether `self` and `other` have the same peer, client and admin addresses.
    pub fn has_same_addresses(&self, other: &Self) -> bool {
        (&self.peer, &self.client, &self.admin) == (&other.peer, &other.client, &other.admin)
    }
}

/// Adds TLS to a connection to a peer, or says why it cannot. The node supplies it, because it
/// knows which certificates to present and to accept.
#[derive(Clone)]
pub struct PeerTls(pub Arc<dyn Fn(Endpoint) -> Result<Endpoint, String> + Send + Sync>);

impl std::fmt::Debug for PeerTls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PeerTls").finish_non_exhaustive()
    }
}

/// Settings of one Raft group on one node.
#[derive(Debug, Clone)]
pub struct ConsensusConfig {
    /// The cluster that this node belongs to. The data directory and every peer must belong to the
    /// same one.
    pub cluster_id: ClusterId,
    /// This node's id, which must be the one in the data directory. An id is never reused.
    pub node_id: NodeId,
    /// The shard this group serves.
    pub shard: ShardId,
    /// Where this node runs.
    pub location: Location,
    /// Whether entries and snapshots for members in other regions are compressed.
    pub compresses_between_regions: bool,
    /// TLS on the peer port. `None` means plain text. Ignored in simulation.
    pub tls: Option<PeerTls>,
    /// Interval of the leader's heartbeats, milliseconds.
    pub heartbeat_interval_ms: u64,
    /// Minimum time without a leader before a node stands for election, milliseconds.
    pub election_timeout_ms_min: u64,
    /// Maximum time without a leader before a node stands for election, milliseconds. A node that
    /// has heard from the leader within this time votes for no other node, unless the leader hands
    /// over.
    pub election_timeout_ms_max: u64,
    /// The sender of a snapshot gives up if the receiver accepts no data for this long,
    /// milliseconds, unless the receiver says that it is storing earlier data. The transfer as a
    /// whole has no limit.
    pub snapshot_silence_ms_max: u64,
    /// The sender gives up if the receiver makes no progress storing or installing the snapshot for
    /// this long, milliseconds. The installation as a whole has no limit. The sender waits at least
    /// as long for a receiver that is down, so that the transfer can continue.
    pub snapshot_install_ms_max: u64,
    /// Timeout of one request to a peer in the same region, connecting included, milliseconds.
    pub rpc_timeout_ms: u64,
    /// Number of applied changes kept in the log, so that a follower needs no snapshot after a
    /// short absence. Here and below, limits count changes, not entries; every entry counts as at
    /// least one change.
    pub log_entries_kept: u64,
    /// If a member does not answer and is this many changes behind, the log is purged past its
    /// position, and it gets a snapshot later. For a member that answers or is receiving a
    /// snapshot, the log is kept as long as the disk has space.
    pub log_entries_kept_max: u64,
    /// A snapshot is taken, and the memtables are flushed, once applied changes fill about this
    /// many bytes of them. It should be less than the size at which the engine flushes by itself.
    /// Until the average size of a change is known, a snapshot is taken every `log_entries_kept`
    /// changes.
    pub flush_bytes: u64,
    /// Free disk space required to keep more of the log than usual, bytes. With less, at most four
    /// times `log_entries_kept_max` changes are kept for members that are catching up.
    pub log_disk_free_bytes_min: u64,
    /// Whether this node reads its log for an archive. Then nothing is purged before
    /// [`AppliedLog::set_archived`](crate::AppliedLog::set_archived) allows it, as long as the disk
    /// has space.
    pub is_log_archived: bool,
    /// Bytes of the newest log entries kept in memory for replication and apply.
    pub log_cache_bytes: usize,
    /// Bytes of recently read accounts and claims kept in memory.
    pub hot_rows_bytes: usize,
    /// Maximum number of entries in one replication request.
    pub append_entries_max: u64,
    /// How often an idle follower runs a read barrier, milliseconds, so that it always has a bound
    /// on its staleness. 0: never.
    pub staleness_probe_ms: u64,
}

impl ConsensusConfig {
    /// The default settings for this node, suited to a local network.
    pub fn new(cluster_id: ClusterId, node_id: NodeId) -> Self {
        ConsensusConfig {
            cluster_id,
            node_id,
            shard: ShardId(0),
            location: Location::default(),
            compresses_between_regions: true,
            tls: None,
            heartbeat_interval_ms: 100,
            election_timeout_ms_min: 500,
            election_timeout_ms_max: 1_000,
            snapshot_silence_ms_max: 20_000,
            snapshot_install_ms_max: 600_000,
            rpc_timeout_ms: 400,
            log_entries_kept: 10_000,
            log_entries_kept_max: 200_000,
            flush_bytes: 48 << 20,
            log_disk_free_bytes_min: 2 << 30,
            is_log_archived: false,
            log_cache_bytes: 32 << 20,
            hot_rows_bytes: 32 << 20,
            append_entries_max: 300,
            staleness_probe_ms: 1_000,
        }
    }
}
