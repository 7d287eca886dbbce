//! Which clusters a place knows, and which founding may write under a cluster's id.
//!
//! ```text
//! founding-CLUSTER/TIME-NAME   the founding whose log and ledger the place has
//! ```
//!
//! The file is never read, because a bucket may have moved it to cold storage.

use holdfast_consensus::Founding;
use holdfast_types::Millis;

use crate::log_archive::LOG;
use crate::{BackupError, Place, ledger};

const DIRECTORY: &str = "founding-";

impl Place {
    /// Whether the place has anything of a cluster with this id.
    ///
    /// # Errors
    /// If the place cannot be reached.
    pub async fn knows(&self, cluster_id: &str) -> Result<bool, BackupError> {
        for prefix in [DIRECTORY, LOG, ledger::DIRECTORY] {
            let directory = format!("{prefix}{cluster_id}");
            if self.store.any_file(&directory).await?.is_some() {
                return Ok(true);
            }
        }
        let mut manifests = self
            .list()
            .await?
            .into_iter()
            .filter_map(|backup| backup.manifest);
        Ok(manifests.any(|manifest| manifest.cluster_id == cluster_id))
    }

    /// Fails if one of these clusters, of which the caller is a copy, has used the place.
    ///
    /// # Errors
    /// Also if the place cannot be reached.
    pub async fn refuse_copy_of(&self, originals: &[String]) -> Result<(), BackupError> {
        for original in originals {
            if self.knows(original).await? {
                let (place, original) = (self.shown().to_owned(), original.clone());
                return Err(BackupError::OfOriginal { place, original });
            }
        }
        Ok(())
    }

    /// The ids that are reserved here.
    pub(crate) async fn founded(&self) -> Result<Vec<String>, BackupError> {
        self.named(DIRECTORY).await
    }

    /// The ids of the clusters that were founded after this time.
    ///
    /// # Errors
    /// If the place cannot be reached.
    pub async fn founded_after(&self, time: Millis) -> Result<Vec<String>, BackupError> {
        let mut later = Vec::new();
        for id in self.founded().await? {
            if self
                .foundings(&id)
                .await?
                .iter()
                .any(|founding| founding.time > time)
            {
                later.push(id);
            }
        }
        Ok(later)
    }

    /// The foundings for which this id is reserved. There are two only after a race.
    pub async fn foundings(&self, cluster_id: &str) -> Result<Vec<Founding>, BackupError> {
        let files = self.files(&format!("{DIRECTORY}{cluster_id}")).await?;
        Ok(files.iter().filter_map(|file| decode(file)).collect())
    }

    /// Reserves this id for a founding.
    pub async fn add_founding(&self, cluster_id: &str, founding: Founding) -> Result<(), BackupError> {
        let (directory, text) = (format!("{DIRECTORY}{cluster_id}"), format!("{founding}\n"));
        self.store.write(&directory, &encode(founding), text.into()).await
    }
}

fn encode(founding: Founding) -> String {
    format!("{}-{:016x}", founding.time.0, founding.name)
}

fn decode(file: &str) -> Option<Founding> {
    let (time, name) = file.split_once('-')?;
    Some(Founding {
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
        let founding = Founding {
            time: Millis(1_798_459_200_000),
            name: 0x0fed_cba9_8765_4321,
        };
        assert_eq!(decode(stored), Some(founding));
        assert_eq!(encode(founding), stored);
    }
}
