//! Connections to the other members.
//!
//! Each peer has one channel for everything that is answered quickly. Heartbeats have a separate
//! channel, so that no backlog delays them. Log entries and snapshots each have one too, so that
//! they do not delay other messages. Channels connect on first use and reconnect by themselves.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use bytes::Bytes;
use holdfast_markers::planted;
use holdfast_types::{Location, NodeId};
use holdfast_wire::internal as wire;
use holdfast_wire::internal::peer_service_client::PeerServiceClient;
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

use crate::apply::applied::AppliedState;
use crate::config::{ConsensusConfig, PeerAddresses, PeerTls};
use crate::disk::identity::DataDirectoryIds;
use crate::disk::rollback_guard::RollbackGuard;
use crate::fatal::FatalSink;
use crate::network::backoff_reset::BackoffReset;
use crate::network::commit_notices::CommitNotices;
use crate::network::confirmed::LastQuorumContact;
use crate::network::election_backoff::ElectionBackoff;
use crate::network::heartbeat_pause::HeartbeatPause;
use crate::network::stand_ins::ActiveStandIn;
use crate::snapshot::deliveries::SnapshotTransfers;

/// Maximum size of a message in either direction.
pub(crate) const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// How long connecting may take. With TLS, that is two round trips, perhaps around the world.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The keepalive ping timeout on a replication connection.
const PING_TIMEOUT: Duration = Duration::from_secs(600);
/// The minimum time between two log messages about a member that rejects this node.
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(60);
/// The minimum time between two log messages about a member that cannot be sent a snapshot.
const SNAPSHOT_FAILURE_LOG_INTERVAL: Duration = Duration::from_secs(600);

/// When a failure of each member was last logged.
pub(crate) struct LogThrottle {
    every: Duration,
    at: Mutex<BTreeMap<NodeId, Instant>>,
}

impl LogThrottle {
    fn with_interval(every: Duration) -> Self {
        LogThrottle {
            every,
            at: Mutex::default(),
        }
    }

    /// Whether to log a failure of `node` now: the first one, and then one per interval, because
    /// Raft retries all the time.
    pub(crate) fn should_log(&self, node: NodeId, now: Instant) -> bool {
        let mut told = self.at.lock();
        let due = told
            .get(&node)
            .is_none_or(|told| now.duration_since(*told) >= self.every);
        if due {
            told.insert(node, now);
        }
        due
    }
}

/// The kind of traffic on a channel. Each kind has its own connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ChannelKind {
    /// Requests that are answered quickly, such as votes and read indexes.
    Common,
    /// Log entries, whose backlog can be seconds long.
    Replication,
    /// Heartbeats.
    Heartbeat,
    /// Snapshots, which are large.
    Snapshot,
}

/// Everything needed to send messages to the members.
pub(crate) struct Peers {
    pub(crate) config: Arc<ConsensusConfig>,
    pub(crate) applied: Arc<AppliedState>,
    pub(crate) directories: Arc<DataDirectoryIds>,
    pub(crate) rollback_guard: Arc<RollbackGuard>,
    pub(crate) backoff_reset: BackoffReset,
    /// Receives the failures that must stop this node.
    pub(crate) fatal: FatalSink,
    /// The W3C trace parent of the request that asked for the current transfer of leadership.
    pub(crate) transferring: Mutex<String>,
    /// When a quorum last confirmed a leader.
    pub(crate) confirmed: LastQuorumContact,
    pub(crate) quiet: HeartbeatPause,
    pub(crate) restraint: ElectionBackoff,
    /// The messages that only tell members of a commit.
    pub(crate) commit_notices: CommitNotices,
    /// The highest log index that this node has told any member is committed.
    pub(crate) announced: AtomicU64,
    /// The snapshots being sent to members.
    pub(crate) deliveries: SnapshotTransfers,
    /// The lost members for which this leader fakes replies to openraft, while it completes or
    /// reverts a voter change that is stuck in joint consensus.
    pub(crate) stand_ins: ActiveStandIn,
    /// The peer addresses in the newest membership.
    addresses: Mutex<BTreeMap<NodeId, String>>,
    /// The locations of the nodes, as passed to `Group::set_locations`.
    pub(crate) locations: Mutex<BTreeMap<NodeId, Location>>,
    /// The members that respond and are nearly caught up, while this node leads.
    pub(crate) caught_up: Mutex<Vec<NodeId>>,
    /// The members to which this leader sends the next snapshot itself, because relaying it through
    /// a nearby member failed. Only a direct transfer can resume after the link between the regions
    /// breaks.
    pub(crate) relays_failed: Mutex<BTreeSet<NodeId>>,
    channels: Mutex<BTreeMap<(String, ChannelKind), Channel>>,
    /// The certificates for new channels.
    tls: Mutex<Option<PeerTls>>,
    /// Limits the log messages about members that reject this node.
    pub(crate) refusal_log_throttle: LogThrottle,
    /// Limits the log messages about members that cannot be sent a snapshot.
    pub(crate) snapshot_log_throttle: LogThrottle,
}

impl Peers {
    pub(crate) fn new(
        config: Arc<ConsensusConfig>,
        applied: Arc<AppliedState>,
        directories: Arc<DataDirectoryIds>,
        rollback_guard: Arc<RollbackGuard>,
        backoff_reset: BackoffReset,
        fatal: FatalSink,
    ) -> Self {
        Peers {
            confirmed: LastQuorumContact::new(&config),
            quiet: HeartbeatPause::new(&config),
            restraint: ElectionBackoff::new(&config),
            tls: Mutex::new(config.tls.clone()),
            config,
            applied,
            directories,
            rollback_guard,
            backoff_reset,
            fatal,
            transferring: Mutex::default(),
            commit_notices: CommitNotices::default(),
            announced: AtomicU64::new(0),
            deliveries: SnapshotTransfers::default(),
            stand_ins: ActiveStandIn::default(),
            addresses: Mutex::default(),
            locations: Mutex::default(),
            caught_up: Mutex::default(),
            relays_failed: Mutex::default(),
            channels: Mutex::new(BTreeMap::new()),
            refusal_log_throttle: LogThrottle::with_interval(REFUSAL_LOG_INTERVAL),
            snapshot_log_throttle: LogThrottle::with_interval(SNAPSHOT_FAILURE_LOG_INTERVAL),
        }
    }

    /// The header of a message to `to`. `membership` is the receiver's data directory according to
    /// the membership, which does not name the directories of the initial members.
    pub(crate) fn header(
        &self,
        to: NodeId,
        membership: Option<crate::config::Directory>,
        deadline: Duration,
    ) -> wire::PeerHeader {
        let (state, applied_next) = self.applied.state_and_next_index();
        let mut header = wire::PeerHeader {
            cluster_id: Bytes::copy_from_slice(self.config.cluster_id.0.as_bytes()),
            from_node: self.config.node_id,
            to_node: to,
            shard: self.config.shard.0,
            shard_epoch: state.epoch.0,
            deadline_ms: u32::try_from(deadline.as_millis()).unwrap_or(u32::MAX),
            trace_parent: String::new(),
            applied_next,
            from_directory: Bytes::copy_from_slice(&self.directories.own),
            to_directory: membership
                .or_else(|| self.directories.directory_of(to))
                .map_or_else(Bytes::new, |directory| Bytes::copy_from_slice(&directory)),
            held: Vec::new(),
            acknowledged: None,
            founders: self.directories.founders_to_wire(),
        };
        self.rollback_guard.add_positions_to(to, &mut header);
        header
    }

    /// Keeps the peer addresses of the members in the newest membership.
    pub(crate) fn set_member_addresses<'a>(
        &self,
        members: impl Iterator<Item = (&'a NodeId, &'a PeerAddresses)>,
    ) {
        let addresses = members.map(|(node, member)| (*node, member.peer.clone()));
        *self.addresses.lock() = addresses.collect();
    }

    /// The peer address of a member, if it is known.
    pub(crate) fn address_of(&self, node: NodeId) -> Option<String> {
        self.addresses.lock().get(&node).cloned()
    }

    /// The location of a node. Its fields are empty if it is unknown.
    pub(crate) fn location_of(&self, node: NodeId) -> Location {
        self.locations.lock().get(&node).cloned().unwrap_or_default()
    }

    /// Whether a node is in another region than this one.
    pub(crate) fn is_remote(&self, node: NodeId) -> bool {
        let locations = self.locations.lock();
        let location = locations.get(&node);
        location.is_some_and(|location| location.is_in_other_region_than(&self.config.location))
    }

    /// Whether entries and rows for a node are compressed.
    pub(crate) fn should_compress_for(&self, node: NodeId) -> bool {
        self.config.compresses_between_regions && self.is_remote(node)
    }

    /// Uses other certificates from now on. The next message to each member opens a new connection.
    /// Calls and streams that have begun end on the old one.
    pub(crate) fn replace_tls(&self, tls: PeerTls) {
        *self.tls.lock() = Some(tls);
        self.channels.lock().clear();
    }

    /// Makes the next call open a new connection. Calls in progress finish on the old one.
    pub(crate) fn disconnect(&self, address: &str, purpose: ChannelKind) {
        self.channels.lock().remove(&(address.to_owned(), purpose));
    }

    /// A client for the peer at `address`.
    pub(crate) fn client(
        &self,
        address: &str,
        purpose: ChannelKind,
    ) -> Result<PeerServiceClient<Channel>, Status> {
        let mut channels = self.channels.lock();
        let key = (address.to_owned(), purpose);
        let channel = match channels.get(&key) {
            Some(channel) => channel.clone(),
            None => {
                let channel = self.connect(address, purpose)?;
                channels.insert(key, channel.clone());
                channel
            }
        };
        Ok(PeerServiceClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX))
    }

    fn connect(&self, address: &str, purpose: ChannelKind) -> Result<Channel, Status> {
        let tls = self.tls.lock().clone();
        let scheme = if tls.is_some() { "https" } else { "http" };
        let alive = Duration::from_millis(self.config.election_timeout_ms_max);
        let pong = match purpose {
            ChannelKind::Common | ChannelKind::Heartbeat => alive * 2,
            ChannelKind::Snapshot if planted!("snapshot-pings-impatient") => alive * 2,
            // Keepalive pings queue behind the snapshot chunks, and a ping timeout would abort the
            // transfer.
            ChannelKind::Snapshot => {
                Duration::from_millis(self.config.snapshot_silence_ms_max).max(alive * 2)
            }
            // Keepalive pings queue behind log entries, so they get a long timeout. The replication
            // stream's own timeout detects a dead connection.
            ChannelKind::Replication => PING_TIMEOUT,
        };
        let endpoint = Endpoint::from_shared(format!("{scheme}://{address}"))
            .map_err(|error| {
                Status::invalid_argument(format!("the peer address {address:?} is not valid: {error}"))
            })?
            .connect_timeout(CONNECT_TIMEOUT)
            .tcp_nodelay(true)
            .http2_keep_alive_interval(alive)
            .keep_alive_timeout(pong)
            .keep_alive_while_idle(true);
        let endpoint = match &tls {
            Some(PeerTls(with_tls)) => with_tls(endpoint).map_err(|error| {
                Status::internal(format!("the peer TLS settings cannot be used: {error}"))
            })?,
            None => endpoint,
        };
        Ok(tonic::connect_lazy(&endpoint))
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_told_at_once_and_then_once_a_minute() {
        let told = LogThrottle::with_interval(REFUSAL_LOG_INTERVAL);
        let began = Instant::now();
        assert!(told.should_log(2, began));
        assert!(told.should_log(3, began), "each member's for itself");
        let later = (1..=1_800).map(|n| began + Duration::from_millis(100) * n);
        assert_eq!(
            later.filter(|now| told.should_log(2, *now)).count(),
            3,
            "in three minutes"
        );
    }
}
