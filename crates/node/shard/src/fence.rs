//! Whether a restore has replaced this cluster. `fence` in `holdfast-node-duties` finds that out.

use holdfast_markers::{planted, reached};
use holdfast_node_base::failure::Failure;
use holdfast_storage::engine::View;
use holdfast_storage::schema::ledger;
use holdfast_wire::status::{Problem, Reason};

use super::Shard;

/// What this node has last seen in the backup place.
#[derive(Debug, Clone, Default)]
pub struct Sighting {
    /// The cluster that has replaced this one.
    pub successor: Option<String>,
    /// Why a file that may say so cannot be trusted.
    pub doubt: Option<String>,
}

impl Shard {
    /// The cluster that has replaced this one, according to the place or to this view.
    pub fn successor_in(&self, view: &dyn View) -> Result<Option<String>, Failure> {
        let stages = ledger::stages(view).map_err(|error| self.stop_on_unreadable_row(&error))?;
        let stored = Some(stages.value.replaced_by).filter(|id| !id.is_empty());
        Ok(stored.or_else(|| self.fence.lock().successor.clone()))
    }

    /// The same for the applied rows. A row that cannot be read has stopped the node.
    pub fn successor(&self) -> Option<String> {
        self.successor_in(&*self.group.view()).ok().flatten()
    }
}

/// Refuses a write if there is a successor.
pub fn refuse(successor: Option<&str>) -> Result<(), Problem> {
    let Some(successor) = successor.filter(|_| !planted!("replaced-cluster-writes")) else {
        return Ok(());
    };
    reached!("fence.write-refused");
    let why = format!("cluster {successor} has replaced this one, which takes no more writes");
    Err(Problem::new(Reason::ClusterReplaced, why).fact("cluster", successor))
}
