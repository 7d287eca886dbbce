//! Completes the old cluster's ledger and log archive from the restored state. A later
//! point-in-time recovery of the old cluster needs them, and the new cluster may use another backup
//! location.

use holdfast_backup::{BackupError, Ledger, LogArchive};
use holdfast_machine::State;
use holdfast_storage::engine::View;

use crate::archive_directory::archive_remaining_log;
use crate::options::{Origin, RestoreHost};
use crate::preflight::Preflight;

impl Preflight<'_> {
    /// Completes the ledger and the log archive in the old cluster's backup location. `view` and
    /// `state` are the old cluster's, before any change is re-applied.
    pub(super) async fn complete_old_ledger_and_log_archive(
        &self,
        view: &dyn View,
        state: &State,
        host: &mut dyn RestoreHost,
    ) -> Result<(), BackupError> {
        let (id, keys) = (self.origin.cluster_id(), &self.kin.keys);
        let Some(home) = self.generations.fence_location(id).await? else {
            return Ok(());
        };
        let ledger = Ledger::new(&home, id);
        if let Err(error) = ledger
            .append_uncopied_entries(view, state.stamp.millis(), keys)
            .await
        {
            host.note(format!(
                "warning: the ledger of cluster {id} lacks its last erasures, so restores to its earlier points in time will \
                 report a gap: {error}"
            ));
        }
        // Only a surviving node has entries that the archive lacks. If they were not archived, a
        // later restore would not even see a gap.
        match &self.origin {
            Origin::Survivor { .. } => {
                archive_remaining_log(&LogArchive::new(&home, id), view, state, keys).await
            }
            Origin::Backup(_) => Ok(()),
        }
    }
}
