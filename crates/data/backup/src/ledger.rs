//! The copy of a cluster's erasure ledger in its backup location.
//!
//! ```text
//! erasures-CLUSTER/FIRST-LAST-0-TIME   the entries FIRST to LAST, in the form of the archived log
//! erasures-CLUSTER/end.json            how far the ledger went when the leader last copied it
//! ```
//!
//! The entries are copied from the state, so a gap in the archived log loses none. The leader
//! continues after `end.json`. If a deposed leader has set that back, files overlap, which does no
//! harm. [`LedgerCopier`] writes and repairs a ledger, and [`LaterErasures`] reads the ledgers that
//! a restore needs.

mod copier;
mod history;
mod later;
mod oldest_data;
mod predecessors;
mod reading;

use std::collections::BTreeMap;

use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema::ledger::{self, Entry, Stages};
use holdfast_storage::schema::realm;
use holdfast_types::Millis;
use serde::{Deserialize, Serialize};

pub use self::copier::LedgerCopier;
pub use self::history::LedgerHistory;
pub use self::later::{AvailableState, ErasureLineage, LaterErasures, LedgerProblem};
pub use self::oldest_data::OldestBackupData;
pub use self::predecessors::RelatedLedgerCursors;
use crate::log_archive::{LogArchive, LogFile};
use crate::{BackupError, Keys, Place};

pub(crate) const LEDGER_DIRECTORY_PREFIX: &str = "erasures-";
const END_MARKER_FILE: &str = "end.json";

/// The content of `end.json`: how far a ledger went when the leader last copied it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct EndMarker {
    /// The clusters that this one was restored from.
    pub(crate) ancestors: Vec<String>,
    /// The number of the last ledger entry that this cluster inherited from the restored state. The
    /// ledger's own files begin after it.
    inherited: u64,
    last: u64,
    /// The log timestamp of the entry `last`. A different timestamp reveals a cluster that was
    /// rolled back to older copies of its data directories.
    last_stamp: u64,
    /// The log clock.
    pub(crate) time_ms: u64,
    /// The fingerprint of the default realm, see [`bootstrap_fingerprint`]. Release 0.3.0
    /// did not write it.
    #[serde(default)]
    origin: Option<String>,
    /// For each related cluster, the last of its ledger entries that this cluster has inherited.
    /// Release 0.3.0 did not write it.
    #[serde(default)]
    repeated: BTreeMap<String, u64>,
    /// For each ancestor cluster, the number of the last ledger entry in the state that was
    /// restored from it. Release 0.3.0 did not write this field.
    #[serde(default)]
    forks: BTreeMap<String, u64>,
    /// The log timestamps of the entries in `forks`. They reveal an ancestor that was rolled back
    /// to older copies of its data directories.
    #[serde(default)]
    fork_stamps: BTreeMap<String, u64>,
    /// How often the leader writes this file, in seconds. Releases before 0.5.0 wrote neither this
    /// field nor the next two.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) interval_s: Option<u64>,
    /// The fingerprint of the cluster's backup key. The cluster obeys a fence file only if this key
    /// authenticates it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) key_fingerprint: Option<String>,
    /// The ID of the cluster that has replaced and fenced this one. Once it is set, the ledger is
    /// complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) replaced_by: Option<String>,
    /// When the file was written, by the clock of the backup location.
    #[serde(skip)]
    pub(crate) written: Millis,
}

impl EndMarker {
    /// Whether the ledger is known to belong to an unrelated cluster, given a state's
    /// [`bootstrap_fingerprint`].
    fn is_from_other_bootstrap(&self, origin: Option<&String>) -> bool {
        self.origin
            .as_ref()
            .zip(origin)
            .is_some_and(|(one, other)| one != other)
    }
}

/// Identifies the clusters that descend from one bootstrap, by the fingerprint of the default
/// realm. Each bootstrap creates its own default realm, and restores keep it.
fn bootstrap_fingerprint(view: &dyn View) -> Result<Option<String>, BackupError> {
    let first = realm::all(view).next().transpose().map_err(state_read_error)?;
    Ok(first.map(|realm| format!("{:x}", ledger::fingerprint(&realm.value))))
}

/// The log timestamp of the ledger entry with this number in `view`, or `0` if there is no such
/// entry.
fn entry_stamp(view: &dyn View, number: u64) -> Result<u64, BackupError> {
    let entry = ledger::entry(view, number).map_err(state_read_error)?;
    Ok(entry.map_or(0, |entry| entry.stamp.0))
}

/// Whether the state's ledger has exactly this entry.
fn state_has_entry(view: &dyn View, entry: &Entry) -> Result<bool, BackupError> {
    Ok(ledger::entry(view, entry.number)
        .map_err(state_read_error)?
        .as_ref()
        == Some(entry))
}

fn state_read_error(error: EngineError) -> BackupError {
    BackupError::Erasures(format!("the ledger cannot be read from the state: {error}"))
}

/// The ranges of entry numbers after `after` and up to `last` that none of these sorted files has.
fn missing_ranges(files: &[LogFile], after: u64, last: u64) -> Vec<(u64, u64)> {
    let (mut runs, mut next) = (Vec::new(), after + 1);
    for file in files.iter().take_while(|file| file.first <= last) {
        if file.first > next {
            runs.push((next, file.first - 1));
        }
        next = next.max(file.last + 1);
    }
    runs.extend((next <= last).then_some((next, last)));
    runs
}

/// The ledger of one cluster in one backup location.
#[derive(Clone)]
pub struct Ledger {
    place: Place,
    directory: String,
}

impl Ledger {
    /// The ledger of this cluster, which may not exist yet.
    pub fn new(place: &Place, cluster_id: &str) -> Self {
        Ledger {
            place: place.clone(),
            directory: format!("{LEDGER_DIRECTORY_PREFIX}{cluster_id}"),
        }
    }

    pub(crate) fn archive(&self) -> LogArchive {
        LogArchive::in_directory(&self.place, self.directory.clone())
    }

    pub(crate) async fn read_end_marker(&self) -> Result<Option<EndMarker>, BackupError> {
        let Some((text, written)) = self
            .place
            .store
            .read_newest(&self.directory, END_MARKER_FILE)
            .await?
        else {
            return Ok(None);
        };
        let unreadable = |error| {
            BackupError::LedgerGap(format!(
                "{}/{END_MARKER_FILE} cannot be read: {error}",
                self.directory
            ))
        };
        let end = serde_json::from_slice(&text).map_err(unreadable)?;
        Ok(Some(EndMarker { written, ..end }))
    }

    /// The first ledger entry that was copied to the backup location according to `stages`, but
    /// that no file there has. Only file names are checked, because older files may need another
    /// key.
    ///
    /// # Errors
    /// If the backup location cannot be reached.
    pub async fn first_missing_entry_number(&self, stages: &Stages) -> Result<Option<u64>, BackupError> {
        let runs = missing_ranges(&self.archive().files().await?, stages.inherited, stages.recorded);
        Ok(runs.first().map(|run| run.0))
    }

    /// The entries of a file.
    pub async fn read(&self, file: &LogFile, keys: &Keys) -> Result<Vec<Entry>, BackupError> {
        let content = self.archive().read(file.clone(), keys).await?;
        let entries: Result<Vec<Entry>, _> = content.entries.iter().map(Entry::decode).collect();
        let entries = entries
            .ok()
            .filter(|all| all.iter().map(|entry| entry.number).eq(file.first..=file.last));
        entries.ok_or_else(|| BackupError::DamagedLog {
            file: format!("{}/{}", self.directory, file.name()),
            what: "it does not have the entries that its name says".into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_keeps_its_form() {
        let released = r#"{"ancestors":["a"],"inherited":1,"last":2,"last_stamp":3,"time_ms":4}"#;
        let old: EndMarker = serde_json::from_str(released).unwrap();
        assert!(old.repeated.is_empty());
        let stored = released.replace(
            '}',
            r#","origin":"0f","repeated":{"a":1},"forks":{"a":0},"fork_stamps":{"a":0}}"#,
        );
        let newer = stored.replace(
            "0}}",
            r#"0},"interval_s":60,"key_fingerprint":"ab","replaced_by":"c"}"#,
        );
        for stored in [stored, newer] {
            let end: EndMarker = serde_json::from_str(&stored).unwrap();
            assert_eq!(serde_json::to_string(&end).unwrap(), stored);
        }
    }
}
