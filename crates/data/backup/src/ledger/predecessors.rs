//! Notices erasures that a restore has missed because a related cluster went on.

use std::collections::BTreeMap;

use holdfast_storage::schema::ledger::Stages;
use holdfast_types::Erasure;

use super::Ledger;
use crate::{BackupError, Keys, Place};

/// How far a leader has read the ledgers that the restores of its cluster have dealt with.
#[derive(Debug, Default)]
pub struct Predecessors(BTreeMap<String, Watched>);

impl Predecessors {
    /// The id of a cluster whose ledger has entries that the restore did not know.
    ///
    /// # Errors
    /// If the place cannot be reached.
    pub async fn with_news<'s>(
        &mut self,
        place: &Place,
        stages: &'s Stages,
        keys: &Keys,
    ) -> Result<Option<&'s str>, BackupError> {
        for (cluster, repeated) in &stages.repeated {
            if stages.left_out.contains(cluster) {
                continue;
            }
            let watched = self.0.entry(cluster.clone()).or_default();
            watched.harmless = watched.harmless.max(*repeated);
            if watched.has_news || watched.read(&Ledger::new(place, cluster), keys).await? {
                watched.has_news = true;
                return Ok(Some(cluster));
            }
        }
        Ok(None)
    }
}

impl Ledger {
    /// Whether its cluster has done anything that a restore would repeat.
    pub(crate) async fn has_own_changes(&self, keys: &Keys) -> Result<bool, BackupError> {
        let mut watched = Watched {
            harmless: self.end().await?.map_or(0, |end| end.inherited),
            has_news: false,
        };
        watched.read(self, keys).await
    }
}

#[derive(Debug, Default)]
struct Watched {
    /// The entries up to this one need no repeating.
    harmless: u64,
    has_news: bool,
}

impl Watched {
    /// Whether there is a new entry that a restore would repeat, or one that cannot be read.
    async fn read(&mut self, ledger: &Ledger, keys: &Keys) -> Result<bool, BackupError> {
        let last = match ledger.end().await {
            Ok(Some(end)) if end.last > self.harmless => end.last,
            Ok(_) => return Ok(false),
            // Only the files can tell.
            Err(BackupError::LedgerGap(_)) => 0,
            Err(error) => return Err(error),
        };
        for file in ledger.archive().files().await? {
            if file.last <= self.harmless {
                continue;
            }
            let entries = match ledger.read(&file, keys).await {
                Err(error) if error.trouble().is_some() && !error.is_of_one_backup() => return Err(error),
                Ok(entries) if file.first <= self.harmless + 1 => entries,
                _ => return Ok(true),
            };
            let mut new = entries.iter().filter(|entry| entry.number > self.harmless);
            if new.any(|entry| entry.erasure != Erasure::Replaced) {
                return Ok(true);
            }
            self.harmless = file.last;
        }
        Ok(self.harmless < last)
    }
}
