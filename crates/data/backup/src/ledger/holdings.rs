//! What a place has that may still contain erased people.

use crate::log_archive::{LOG, LogArchive};
use crate::start::{self, Start};
use crate::time::scheduled_time;
use crate::{BackupError, Place};

/// The backups and logs in a place, as seen by one cluster.
#[derive(Debug)]
pub struct Holdings {
    /// No backup and no log entry is from before this log index. 0: some are of another cluster, or
    /// of unknown age.
    pub oldest: u64,
    /// Why the place may have older data nevertheless.
    pub doubt: Option<String>,
}

impl Holdings {
    /// Examines a place.
    ///
    /// # Errors
    /// If that fails.
    pub async fn read(place: &Place, cluster_id: &str) -> Result<Self, BackupError> {
        let mut found = Holdings {
            oldest: u64::MAX,
            doubt: None,
        };
        let backups = place.list().await?;
        let own = backups.iter().filter(|one| {
            one.manifest
                .as_ref()
                .is_some_and(|of| of.cluster_id == cluster_id)
        });
        let first_scheduled = own.filter_map(|one| scheduled_time(&one.name)).min();
        for backup in &backups {
            let what = format!("the backup {}", backup.name);
            match &backup.manifest {
                None => {
                    // The daily backup is not complete while it runs, but its name shows its age.
                    if first_scheduled.is_none() || scheduled_time(&backup.name) < first_scheduled {
                        found.oldest = 0;
                    }
                    found.doubt(format!("{what} is not complete or cannot be read"));
                }
                Some(manifest) if manifest.cluster_id != cluster_id => found.other(&what),
                Some(manifest) => found.oldest = found.oldest.min(manifest.shard()?.log_index),
            }
        }
        for cluster in place.named(LOG).await? {
            match LogArchive::new(place, &cluster).files().await?.first() {
                Some(_) if cluster != cluster_id => found.other(&format!("{LOG}{cluster}")),
                Some(first) => found.oldest = found.oldest.min(first.first.saturating_sub(1)),
                None => {}
            }
        }
        // The cluster deletes its own before its log.
        for cluster in place.named(start::DIRECTORY).await? {
            if cluster != cluster_id && Start::new(place, &cluster).exists().await? {
                found.other(&format!("{}{cluster}", start::DIRECTORY));
            }
        }
        if place.keeps_versions() {
            found.doubt("the bucket keeps deleted files as old versions".into());
        }
        Ok(found)
    }

    fn doubt(&mut self, why: String) {
        self.doubt.get_or_insert(why);
    }

    fn other(&mut self, what: &str) {
        self.oldest = 0;
        self.doubt(format!(
            "{what} is of another cluster, and may have the same people"
        ));
    }
}
