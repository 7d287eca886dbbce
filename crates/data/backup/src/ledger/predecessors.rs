//! Detects erasures that a restore has missed because a related cluster kept running.

use std::collections::BTreeMap;

use holdfast_storage::schema::ledger::Stages;
use holdfast_types::Erasure;

use super::Ledger;
use crate::{BackupError, Keys, Place};

/// How far the leader has read the ledger of each related cluster whose erasures a restore has
/// re-applied.
#[derive(Debug, Default)]
pub struct RelatedLedgerCursors(BTreeMap<String, LedgerCursor>);

impl RelatedLedgerCursors {
    /// Finds a related cluster whose ledger has gained entries that the restore did not see, and
    /// returns its ID.
    ///
    /// # Errors
    /// If the backup location cannot be reached.
    pub async fn find_cluster_with_missed_erasures<'s>(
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
            if watched.has_news
                || watched
                    .poll_for_new_erasures(&Ledger::new(place, cluster), keys)
                    .await?
            {
                watched.has_news = true;
                return Ok(Some(cluster));
            }
        }
        Ok(None)
    }
}

impl Ledger {
    /// Whether this ledger's cluster has done anything that a restore would re-apply.
    pub(crate) async fn has_changes_to_reapply(&self, keys: &Keys) -> Result<bool, BackupError> {
        let mut watched = LedgerCursor {
            harmless: self.read_end_marker().await?.map_or(0, |end| end.inherited),
            has_news: false,
        };
        watched.poll_for_new_erasures(self, keys).await
    }
}

#[derive(Debug, Default)]
struct LedgerCursor {
    /// The entries up to this number need not be re-applied.
    harmless: u64,
    has_news: bool,
}

impl LedgerCursor {
    /// Whether there is a new entry that a restore would re-apply, or one that cannot be read.
    async fn poll_for_new_erasures(&mut self, ledger: &Ledger, keys: &Keys) -> Result<bool, BackupError> {
        let last = match ledger.read_end_marker().await {
            Ok(Some(end)) if end.last > self.harmless => end.last,
            Ok(_) => return Ok(false),
            // The end marker is damaged, so only the files show how far the ledger goes.
            Err(BackupError::LedgerGap(_)) => 0,
            Err(error) => return Err(error),
        };
        for file in ledger.archive().files().await? {
            if file.last <= self.harmless {
                continue;
            }
            let entries = match ledger.read(&file, keys).await {
                Err(error) if error.fault().is_some() && !error.is_limited_to_one_backup() => {
                    return Err(error);
                }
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
