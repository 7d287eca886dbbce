//! Reserves a cluster id in a backup location for one bootstrap, so that a second cluster with the
//! same id cannot write there.
//!
//! ```text
//! founding-CLUSTER/TIME-NAME   the bootstrap whose log and ledger the location has
//! ```
//!
//! Only the name of a reservation file is read, because a bucket may have moved its content to cold
//! storage.

use holdfast_consensus::BootstrapId;
use holdfast_types::Millis;

use crate::log_archive::LOG_PREFIX;
use crate::{BackupError, Place, ledger};

const RESERVED_ID_DIRECTORY_PREFIX: &str = "founding-";

impl Place {
    /// Whether the backup location has any file of the cluster with this id.
    ///
    /// # Errors
    /// If the backup location cannot be reached.
    pub async fn knows(&self, cluster_id: &str) -> Result<bool, BackupError> {
        for prefix in [
            RESERVED_ID_DIRECTORY_PREFIX,
            LOG_PREFIX,
            ledger::LEDGER_DIRECTORY_PREFIX,
        ] {
            let directory = format!("{prefix}{cluster_id}");
            if self.store.find_any_file(&directory).await?.is_some() {
                return Ok(true);
            }
        }
        let backups = self.list().await?.into_iter();
        let mut manifests = backups.filter_map(|backup| backup.manifest);
        Ok(manifests.any(|manifest| manifest.cluster_id == cluster_id))
    }

    /// Fails if one of `originals`, the clusters that the caller is a test copy of, has files in
    /// this backup location.
    ///
    /// # Errors
    /// Also fails if the backup location cannot be reached.
    pub async fn require_no_files_of_originals(&self, originals: &[String]) -> Result<(), BackupError> {
        for original in originals {
            if self.knows(original).await? {
                let (place, original) = (self.shown().to_owned(), original.clone());
                return Err(BackupError::OfOriginal { place, original });
            }
        }
        Ok(())
    }

    /// The cluster ids that are reserved in this backup location.
    pub(crate) async fn reserved_ids(&self) -> Result<Vec<String>, BackupError> {
        self.subdirectories(RESERVED_ID_DIRECTORY_PREFIX).await
    }

    /// The ids of the clusters that were bootstrapped after this time.
    ///
    /// # Errors
    /// If the backup location cannot be reached.
    pub async fn clusters_bootstrapped_after(&self, time: Millis) -> Result<Vec<String>, BackupError> {
        let mut later = Vec::new();
        for id in self.reserved_ids().await? {
            let bootstraps = self.bootstraps(&id).await?;
            if bootstraps.iter().any(|founding| founding.time > time) {
                later.push(id);
            }
        }
        Ok(later)
    }

    /// The bootstraps that have reserved this cluster ID. There is more than one only if they
    /// raced.
    pub async fn bootstraps(&self, cluster_id: &str) -> Result<Vec<BootstrapId>, BackupError> {
        let files = self
            .files(&format!("{RESERVED_ID_DIRECTORY_PREFIX}{cluster_id}"))
            .await?;
        Ok(files
            .iter()
            .filter_map(|file| parse_reservation_file_name(file))
            .collect())
    }

    /// Reserves this cluster id for a bootstrap.
    pub async fn reserve_id(&self, cluster_id: &str, founding: BootstrapId) -> Result<(), BackupError> {
        let (directory, text) = (
            format!("{RESERVED_ID_DIRECTORY_PREFIX}{cluster_id}"),
            format!("{founding}\n"),
        );
        self.store
            .write(&directory, &reservation_file_name(founding), text.into())
            .await
    }
}

fn reservation_file_name(founding: BootstrapId) -> String {
    format!("{}-{:016x}", founding.time.0, founding.name)
}

fn parse_reservation_file_name(file: &str) -> Option<BootstrapId> {
    let (time, name) = file.split_once('-')?;
    Some(BootstrapId {
        time: Millis(time.parse().ok()?),
        name: u64::from_str_radix(name, 16).ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_keeps_its_name() {
        let stored = "1798459200000-0fedcba987654321";
        let founding = BootstrapId {
            time: Millis(1_798_459_200_000),
            name: 0x0fed_cba9_8765_4321,
        };
        assert_eq!(parse_reservation_file_name(stored), Some(founding));
        assert_eq!(reservation_file_name(founding), stored);
    }
}
