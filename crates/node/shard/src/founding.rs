//! Keeps two clusters with the same id apart, in the backup place and in calls other than Raft's.
//!
//! Neither cluster stops or changes its data, because only an operator knows which one is right.
//! But the later one refuses clients: it is usually empty, and would give every address away.

use holdfast_backup::{BackupError, Place};
use holdfast_consensus::{Founding, TwoClusters};
use holdfast_node_base::failure::Failure;
use holdfast_storage::schema::ledger;
use holdfast_types::{Millis, NodeId};
use holdfast_wire::internal::{self, ForwardHeader};
use holdfast_wire::status::{ErrorView, Problem, Reason};
use tonic::Status;

use super::Shard;

/// The facts in a refusal that name the founding of the refusing node.
const NAME: &str = "founding_name";
const TIME_MS: &str = "founding_time_ms";

impl Shard {
    /// The header of a call from this node to node `to`.
    pub fn header(&self, to: NodeId) -> ForwardHeader {
        let founding = self.group.founding().map(|own| internal::Founding {
            name: own.name,
            time_ms: own.time.0,
        });
        ForwardHeader {
            founding,
            ..self.node.peers.header(to)
        }
    }

    /// Checks that a call comes from this cluster and founding, and is meant for this node. Returns
    /// the sender.
    pub fn check_sender(&self, header: Option<&ForwardHeader>) -> Result<NodeId, Failure> {
        let sender = self.node.peers.check_cluster(header.cloned())?;
        // Before the receiver's id, which may differ between the two clusters.
        if let Some(told) = header.and_then(|header| header.founding) {
            let (time, name) = (Millis(told.time_ms), told.name);
            if let Some(two) = self.group.meet(Some(sender), Founding { time, name }) {
                let problem = Problem::new(Reason::WrongCluster, two.to_string());
                return Err(problem
                    .fact(NAME, two.own.name)
                    .fact(TIME_MS, two.own.time.0)
                    .into());
            }
        }
        self.node.peers.check(header)
    }

    /// Notes another founding if `node` has refused a call because it belongs to one.
    pub fn note_refusal(&self, node: NodeId, refusal: &Status) {
        if let Some(other) = founding_in(refusal) {
            self.group.meet(Some(node), other);
        }
    }

    /// Whether the place is reserved for this node's founding. `false`: it is not reserved.
    ///
    /// # Errors
    /// Also if it is reserved for another founding, or this cluster is a copy of one that uses the
    /// place. This node must then change nothing there.
    pub async fn check_place(&self, place: &Place) -> Result<bool, BackupError> {
        let found = place.foundings(&self.node.cluster_id().to_string()).await?;
        match found.iter().find_map(|other| self.group.meet(None, *other)) {
            Some(TwoClusters { own, other, .. }) => {
                let place = place.shown().to_owned();
                Err(BackupError::OtherFounding { place, own, other })
            }
            None if !found.is_empty() => Ok(true),
            None => {
                // A row that cannot be read has stopped the node.
                let originals = self.look(ledger::stages).map(|stages| stages.value.copy_of);
                place.refuse_copy_of(&originals.unwrap_or_default()).await?;
                Ok(false)
            }
        }
    }

    /// Reserves the place for this node's founding, if it has joined one.
    pub async fn reserve_place(&self, place: &Place) -> Result<(), BackupError> {
        // The caller has waited for the ledger since it looked.
        if self.check_place(place).await? {
            return Ok(());
        }
        if let Some(own) = self.group.founding() {
            place
                .add_founding(&self.node.cluster_id().to_string(), own)
                .await?;
        }
        // Another founding may have done the same.
        self.check_place(place).await.map(drop)
    }

    /// The two clusters, if this node belongs to the later one and no operator has chosen that.
    pub fn founded_again(&self) -> Option<TwoClusters> {
        let two = self.group.earlier_cluster()?;
        (self.node.config.kept_founding() != Some(two.own.name)).then_some(two)
    }
}

/// The founding of a node that has refused a call of another founding.
pub fn founding_in(refusal: &Status) -> Option<Founding> {
    let facts = ErrorView::of(refusal)?.metadata;
    Some(Founding {
        time: Millis(facts.get(TIME_MS)?.parse().ok()?),
        name: facts.get(NAME)?.parse().ok()?,
    })
}
