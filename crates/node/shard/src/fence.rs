//! Tracks whether this cluster is *fenced*: a cluster restored from its backup has replaced it, so
//! it must accept no writes. `fence` in `holdfast-node-duties` detects that.

use holdfast_markers::{planted, reached};
use holdfast_node_base::failure::Failure;
use holdfast_storage::engine::View;
use holdfast_storage::schema::ledger;
use holdfast_wire::status::{Problem, Reason};

use super::Shard;

/// Whether a restore has fenced (replaced) this cluster, as last read from the backup location.
#[derive(Debug, Clone, Default)]
pub struct FenceStatus {
    /// The ID of the restored cluster that has replaced this one.
    pub successor: Option<String>,
    /// Why it is unclear whether the cluster is fenced: a file that may hold a fence cannot be
    /// trusted.
    pub doubt: Option<String>,
}

impl Shard {
    /// The restored cluster that has replaced this one, according to the backup location or to this
    /// view.
    pub(crate) fn successor_cluster_in(&self, view: &dyn View) -> Result<Option<String>, Failure> {
        let stages = ledger::stages(view).map_err(|error| self.stop_on_unreadable_row(&error))?;
        let stored = Some(stages.value.replaced_by).filter(|id| !id.is_empty());
        Ok(stored.or_else(|| self.fence.lock().successor.clone()))
    }

    /// The ID of the restored cluster that has replaced this one, if any. This is
    /// [`Self::successor_cluster_in`] on the applied state. An unreadable row stops the node.
    pub fn successor(&self) -> Option<String> {
        self.successor_cluster_in(&*self.group.view()).ok().flatten()
    }
}

/// Refuses a write if a restored cluster, the `successor`, has replaced this one.
pub(crate) fn refuse_if_fenced(successor: Option<&str>) -> Result<(), Problem> {
    let Some(successor) = successor.filter(|_| !planted!("replaced-cluster-writes")) else {
        return Ok(());
    };
    reached!("fence.write-refused");
    let why = format!("cluster {successor} has replaced this one, which takes no more writes");
    Err(Problem::new(Reason::ClusterReplaced, why).fact("cluster", successor))
}
