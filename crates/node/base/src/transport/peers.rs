//! Calls to other nodes' peer ports, besides Raft's: forwarding and reports.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::failure::Failure;
use bytes::Bytes;
use holdfast_types::{ClusterId, NodeId};
use holdfast_wire::internal::ForwardHeader;
use holdfast_wire::internal::forward_service_client::ForwardServiceClient;
use holdfast_wire::status::{Problem, Reason};
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::transport::Channel;

use crate::transport::Tls;

/// The error metadata key with the cluster ID of the refusing node.
pub const CLUSTER_ID_KEY: &str = "cluster_id";
/// The error metadata key with the ID of the answering node, if the call was for another one.
pub const NODE_ID_KEY: &str = "node_id";
/// Minimum time between two log lines about nodes of other clusters.
const WRONG_CLUSTER_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Channels to the other nodes, one per address, created when first needed.
pub struct Peers {
    cluster: ClusterId,
    me: NodeId,
    tls: Option<Tls>,
    message_bytes_max: usize,
    channels: Mutex<BTreeMap<String, Channel>>,
    stranger_logged: Mutex<Option<Instant>>,
}

impl Peers {
    /// Creates the channel pool of the node `me`. No connection is opened yet.
    pub fn new(cluster: ClusterId, me: NodeId, tls: Option<Tls>, message_bytes_max: usize) -> Self {
        Peers {
            cluster,
            me,
            tls,
            message_bytes_max,
            channels: Mutex::new(BTreeMap::new()),
            stranger_logged: Mutex::new(None),
        }
    }

    /// Opens new connections for the next calls, because this node's certificates have changed.
    /// Calls in progress finish on the old ones.
    pub fn reconnect(&self) {
        self.channels.lock().clear();
    }

    /// A client for the node at `address`.
    pub fn client(&self, address: &str) -> Result<ForwardServiceClient<Channel>, Failure> {
        let mut channels = self.channels.lock();
        let channel = match channels.get(address) {
            Some(channel) => channel.clone(),
            None => {
                let channel = crate::transport::connect(address, self.tls.as_ref()).map_err(|error| {
                    Failure::no_leader(format!("{address} is not a usable address: {error}"))
                })?;
                channels.insert(address.to_owned(), channel.clone());
                channel
            }
        };
        let bytes = self.message_bytes_max;
        Ok(ForwardServiceClient::new(channel)
            .max_decoding_message_size(bytes)
            .max_encoding_message_size(bytes))
    }

    /// The header of a call to node `to`. It lacks the ID of the cluster's bootstrap, which
    /// `Shard::header` adds.
    pub fn header(&self, to: NodeId) -> ForwardHeader {
        ForwardHeader {
            cluster_id: Bytes::copy_from_slice(self.cluster.0.as_bytes()),
            from_node: self.me,
            to_node: to,
            founding: None,
        }
    }

    /// Checks that a call comes from this cluster. The target node ID is not checked, because the
    /// sender may not know it.
    pub fn check_cluster(&self, header: Option<ForwardHeader>) -> Result<NodeId, Failure> {
        let to_node = self.me;
        self.check(header.map(|header| ForwardHeader { to_node, ..header }).as_ref())
    }

    /// Checks that a call comes from this cluster and is meant for this node.
    pub fn check(&self, header: Option<&ForwardHeader>) -> Result<NodeId, Failure> {
        match header {
            Some(header) if header.cluster_id[..] != self.cluster.0.as_bytes()[..] => {
                Err(self.refuse_other_cluster(header))
            }
            Some(header) if header.to_node != self.me => Err(Problem::new(
                Reason::NotLeader,
                format!(
                    "this is node {}, the call is for node {}",
                    self.me, header.to_node
                ),
            )
            .fact(NODE_ID_KEY, self.me)
            .into()),
            Some(header) => Ok(header.from_node),
            None => Err(Failure::new(
                Reason::WrongCluster,
                "the sender does not name its cluster",
            )),
        }
    }

    /// Refuses a node of another cluster. That node keeps retrying, so the log line is
    /// rate-limited.
    fn refuse_other_cluster(&self, header: &ForwardHeader) -> Failure {
        let theirs = uuid::Uuid::from_slice(&header.cluster_id)
            .map_or_else(|_| "with an unreadable id".to_owned(), |id| id.to_string());
        let mut logged = self.stranger_logged.lock();
        if logged.is_none_or(|logged| logged.elapsed() >= WRONG_CLUSTER_LOG_INTERVAL) {
            *logged = Some(Instant::now());
            tracing::warn!(
                own_cluster = %self.cluster,
                their_cluster = theirs,
                their_node = header.from_node,
                "a call from a node of another cluster was refused; one of the two nodes has a wrong cluster.id or a wrong \
                 address"
            );
        }
        Problem::new(
            Reason::WrongCluster,
            format!(
                "node {} belongs to cluster {}, the caller to cluster {theirs}; check cluster.id and the addresses",
                self.me, self.cluster
            ),
        )
        .fact(CLUSTER_ID_KEY, self.cluster)
        .into()
    }
}
