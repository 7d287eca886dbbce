//! Gives the old cluster's place what only the restored state has. A later restore of an earlier
//! moment needs that, and the new cluster may have another place.

use holdfast_backup::{BackupError, Ledger, LogArchive};
use holdfast_machine::State;
use holdfast_storage::engine::View;

use super::{Asked, Origin, Surroundings};
use crate::rest::complete_log;

impl Asked<'_> {
    /// `view` and `state` are those of the old cluster, before any repetition.
    pub(super) async fn complete_old_place(
        &self,
        view: &dyn View,
        state: &State,
        around: &mut dyn Surroundings,
    ) -> Result<(), BackupError> {
        let (id, keys) = (self.origin.cluster_id(), &self.kin.keys);
        let Some(home) = self.generations.home(id).await? else {
            return Ok(());
        };
        let ledger = Ledger::new(&home, id);
        if let Err(error) = ledger.complete(view, state.stamp.millis(), keys).await {
            around.note(format!(
                "warning: the ledger of cluster {id} lacks its last erasures, so restores of its earlier moments will \
                 report a gap: {error}"
            ));
        }
        // Only a survivor has entries that the archive lacks. Without them, no gap would show.
        match &self.origin {
            Origin::Survivor { .. } => complete_log(&LogArchive::new(&home, id), view, state, keys).await,
            Origin::Backup(_) => Ok(()),
        }
    }
}
