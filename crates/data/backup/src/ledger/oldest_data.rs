//! Finds the oldest data in a backup location, which may still contain erased people.

use crate::log_archive::{LOG_PREFIX, LogArchive};
use crate::start::{self, InitialRestrictionsRecord};
use crate::time::scheduled_backup_time;
use crate::{BackupError, Place};

/// How old the backups and archived logs in a backup location are, as seen by one cluster.
#[derive(Debug)]
pub struct OldestBackupData {
    /// A log index that no backup and no archived log entry precedes. `0`: the location has data of
    /// another cluster, or of unknown age.
    pub oldest: u64,
    /// Why the backup location may still have data from before `oldest`.
    pub doubt: Option<String>,
}

impl OldestBackupData {
    /// Lists the backups and archived logs in a backup location.
    ///
    /// # Errors
    /// If the location cannot be read.
    pub async fn read(place: &Place, cluster_id: &str) -> Result<Self, BackupError> {
        let mut found = OldestBackupData {
            oldest: u64::MAX,
            doubt: None,
        };
        let backups = place.list().await?;
        let own = backups.iter().filter(|one| {
            one.manifest
                .as_ref()
                .is_some_and(|of| of.cluster_id == cluster_id)
        });
        let first_scheduled = own.filter_map(|one| scheduled_backup_time(&one.name)).min();
        for backup in &backups {
            let what = format!("the backup {}", backup.name);
            match &backup.manifest {
                None => {
                    // A scheduled backup has no manifest while it is being written, but its name
                    // shows its age.
                    if first_scheduled.is_none() || scheduled_backup_time(&backup.name) < first_scheduled {
                        found.oldest = 0;
                    }
                    found.add_caveat(format!("{what} is not complete or cannot be read"));
                }
                Some(manifest) if manifest.cluster_id != cluster_id => {
                    found.note_data_of_other_cluster(&what)
                }
                Some(manifest) => found.oldest = found.oldest.min(manifest.shard()?.log_index),
            }
        }
        for cluster in place.subdirectories(LOG_PREFIX).await? {
            match LogArchive::new(place, &cluster).files().await?.first() {
                Some(_) if cluster != cluster_id => {
                    found.note_data_of_other_cluster(&format!("{LOG_PREFIX}{cluster}"))
                }
                Some(first) => found.oldest = found.oldest.min(first.first.saturating_sub(1)),
                None => {}
            }
        }
        // An initial restrictions record has personal data. This cluster deletes its own before its
        // log, so check only those of other clusters.
        for cluster in place.subdirectories(start::DIRECTORY_PREFIX).await? {
            if cluster != cluster_id && InitialRestrictionsRecord::new(place, &cluster).exists().await? {
                found.note_data_of_other_cluster(&format!("{}{cluster}", start::DIRECTORY_PREFIX));
            }
        }
        if place.keeps_versions() {
            found.add_caveat("the bucket keeps deleted files as old versions".into());
        }
        Ok(found)
    }

    fn add_caveat(&mut self, why: String) {
        self.doubt.get_or_insert(why);
    }

    fn note_data_of_other_cluster(&mut self, what: &str) {
        self.oldest = 0;
        self.add_caveat(format!(
            "{what} is of another cluster, and may have the same people"
        ));
    }
}
