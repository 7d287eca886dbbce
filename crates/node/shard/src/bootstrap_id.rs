//! Keeps apart two clusters that were bootstrapped with the same ID, in the backup location and in
//! calls between nodes. Raft's own calls are checked in `holdfast-consensus`.
//!
//! Each bootstrap has a unique `BootstrapId`. Neither cluster stops or changes its data, because
//! only an operator knows which one is right. But the later cluster refuses clients: it is usually
//! empty, and would let anyone register identifiers that are already taken.

use holdfast_backup::{BackupError, Place};
use holdfast_consensus::{BootstrapId, ClusterIdConflict};
use holdfast_node_base::failure::Failure;
use holdfast_storage::schema::ledger;
use holdfast_types::{Millis, NodeId};
use holdfast_wire::internal::{self, ForwardHeader};
use holdfast_wire::status::{ErrorView, Problem, Reason};
use tonic::Status;

use super::Shard;

/// The error metadata keys with the bootstrap ID of the node that refuses a call.
const BOOTSTRAP_NAME_KEY: &str = "founding_name";
const BOOTSTRAP_TIME_KEY: &str = "founding_time_ms";

impl Shard {
    /// The header of a call from this node to node `to`.
    pub fn header(&self, to: NodeId) -> ForwardHeader {
        let founding = self.group.bootstrap_id().map(|own| internal::Founding {
            name: own.name,
            time_ms: own.time.0,
        });
        ForwardHeader {
            founding,
            ..self.node.peers.header(to)
        }
    }

    /// Checks that a call has this node's cluster ID and bootstrap ID, and is meant for this node.
    /// Returns the sender.
    pub fn check_sender(&self, header: Option<&ForwardHeader>) -> Result<NodeId, Failure> {
        let sender = self.node.peers.check_cluster(header.cloned())?;
        // Check the bootstrap ID before the receiver's node ID, because a second cluster may know
        // this address by another node ID.
        if let Some(told) = header.and_then(|header| header.founding) {
            let (time, name) = (Millis(told.time_ms), told.name);
            if let Some(two) = self
                .group
                .note_other_cluster(Some(sender), BootstrapId { time, name })
            {
                let problem = Problem::new(Reason::WrongCluster, two.to_string());
                return Err(problem
                    .fact(BOOTSTRAP_NAME_KEY, two.own.name)
                    .fact(BOOTSTRAP_TIME_KEY, two.own.time.0)
                    .into());
            }
        }
        self.node.peers.check(header)
    }

    /// If `node` refused a call because its bootstrap ID differs, records that a second cluster has
    /// this cluster's ID.
    pub fn note_refusal(&self, node: NodeId, refusal: &Status) {
        if let Some(other) = bootstrap_from_refusal(refusal) {
            self.group.note_other_cluster(Some(node), other);
        }
    }

    /// Whether the backup location is reserved for this cluster, by its bootstrap ID. `false`: no
    /// cluster has reserved it.
    ///
    /// # Errors
    /// If the location cannot be read, is reserved for another bootstrap, or is used by a cluster
    /// of which this one is a copy. This node must then change nothing there.
    pub async fn check_backup_location(&self, place: &Place) -> Result<bool, BackupError> {
        let found = place.bootstraps(&self.node.cluster_id().to_string()).await?;
        match found
            .iter()
            .find_map(|other| self.group.note_other_cluster(None, *other))
        {
            Some(ClusterIdConflict { own, other, .. }) => {
                let place = place.shown().to_owned();
                Err(BackupError::OtherBootstrap { place, own, other })
            }
            None if !found.is_empty() => Ok(true),
            None => {
                // A read error can be ignored here, because it has already stopped the node.
                let originals = self
                    .read_applied(ledger::stages)
                    .map(|stages| stages.value.copy_of);
                place
                    .require_no_files_of_originals(&originals.unwrap_or_default())
                    .await?;
                Ok(false)
            }
        }
    }

    /// Marks the backup location as belonging to this cluster, by its bootstrap ID. Does nothing if
    /// the node has not joined a cluster.
    pub async fn reserve_backup_location(&self, place: &Place) -> Result<(), BackupError> {
        // Check again, because the reservation may have changed while the caller waited for the
        // erasure ledger.
        if self.check_backup_location(place).await? {
            return Ok(());
        }
        if let Some(own) = self.group.bootstrap_id() {
            place.reserve_id(&self.node.cluster_id().to_string(), own).await?;
        }
        // Another cluster may have reserved the location concurrently.
        self.check_backup_location(place).await.map(drop)
    }

    /// Describes the conflict if an older cluster has the same cluster ID, and no operator has
    /// chosen to keep this node's cluster.
    pub fn unresolved_cluster_id_conflict(&self) -> Option<ClusterIdConflict> {
        let two = self.group.conflict_with_older_cluster()?;
        (self.node.config.bootstrap_name_to_keep() != Some(two.own.name)).then_some(two)
    }
}

/// Extracts the bootstrap ID from the error with which a node of another cluster has refused a
/// call.
pub fn bootstrap_from_refusal(refusal: &Status) -> Option<BootstrapId> {
    let facts = ErrorView::of(refusal)?.metadata;
    Some(BootstrapId {
        time: Millis(facts.get(BOOTSTRAP_TIME_KEY)?.parse().ok()?),
        name: facts.get(BOOTSTRAP_NAME_KEY)?.parse().ok()?,
    })
}
