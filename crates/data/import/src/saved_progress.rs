//! Remembers in a file how far an import has been reported, in case the process is killed.
//!
//! The cluster knows which records are complete, but not which results arrived here. A killed
//! command may have missed the last few hundred results. So about once a second it stores the
//! record up to which its report is complete. The next run resumes there, and the cluster sends the
//! later results again.
//!
//! The stored point may be ahead of the position that the cluster has stored, because the cluster
//! stores its position only at intervals. So the last few points are kept, and the newest one that
//! the cluster confirms is used.
//!
//! Without a file beside which the progress can be stored, as for a pipe without `--rejects`, the
//! next run reports all results again.

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use holdfast_formats::files;
use holdfast_types::RequestId;
use rustix::fs::{Access, access};
use serde::{Deserialize, Serialize};

/// The interval between two progress checkpoints.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);
/// Number of progress checkpoints that are kept.
const CHECKPOINTS_MAX: usize = 16;

/// A progress checkpoint: the record up to which the report is complete.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    /// Index of the last reported record.
    pub(super) index: u64,
    /// Number of records rejected up to that record, by reason.
    pub(super) rejected: BTreeMap<String, u64>,
}

#[derive(Serialize, Deserialize)]
struct ProgressFile {
    import_id: String,
    reported: VecDeque<Checkpoint>,
}

/// The stored progress of one import.
pub struct SavedProgress {
    import_id: RequestId,
    /// Possible paths of the file, in order of preference.
    places: Vec<PathBuf>,
    /// The checkpoints of this import, or `None` if no file was found.
    points: Option<VecDeque<Checkpoint>>,
    /// When the last checkpoint was stored.
    pub(super) last_saved_at: Instant,
}

impl SavedProgress {
    /// Looks for the stored progress of this import beside each of these files.
    pub fn open(import_id: RequestId, files: &[&Path]) -> Self {
        let places: Vec<PathBuf> = files
            .iter()
            .map(|file| files::beside(file, ".import-progress"))
            .collect();
        let read = |place: &PathBuf| -> Option<VecDeque<Checkpoint>> {
            let stored: ProgressFile = serde_json::from_slice(&std::fs::read(place).ok()?).ok()?;
            (stored.import_id == import_id.to_string()).then_some(stored.reported)
        };
        let points = places.iter().find_map(read);
        let places = places.into_iter().filter(|place| is_writable(place)).collect();
        SavedProgress {
            import_id,
            places,
            points,
            last_saved_at: Instant::now(),
        }
    }

    /// The record indexes of the saved checkpoints. Empty if checkpoints cannot be saved, so that
    /// all results are reported again.
    ///
    /// `None` if checkpoints can be saved, but no file exists. Any earlier run has then reported
    /// everything and rejected nothing.
    pub fn indexes(&self) -> Option<Vec<u64>> {
        match &self.points {
            Some(points) => Some(points.iter().map(|point| point.index).collect()),
            None => self.lacks_writable_path().then(Vec::new),
        }
    }

    /// Whether there is no writable path for the progress file.
    pub(super) fn lacks_writable_path(&self) -> bool {
        self.places.is_empty()
    }

    /// Resumes after the record with the index `after`. Returns how many records were rejected up
    /// to it, by reason, if that is known.
    pub(super) fn resume(&mut self, after: u64) -> Option<BTreeMap<String, u64>> {
        let known = self.points.take();
        let point = known.into_iter().flatten().find(|point| point.index == after);
        let rejected = point.as_ref().map(|point| point.rejected.clone());
        self.points = Some(VecDeque::from([point.unwrap_or(Checkpoint {
            index: after,
            rejected: BTreeMap::new(),
        })]));
        rejected
    }

    /// Whether it is time to store another checkpoint.
    pub(super) fn is_due(&self) -> bool {
        !self.lacks_writable_path() && self.last_saved_at.elapsed() >= CHECKPOINT_INTERVAL
    }

    /// Stores a checkpoint. The report must be complete and synced up to it.
    pub(super) fn store(&mut self, point: Checkpoint) -> std::io::Result<()> {
        self.last_saved_at = Instant::now();
        let points = self.points.get_or_insert_default();
        if points.back().is_none_or(|last| last.index < point.index) {
            points.push_back(point);
        }
        while points.len() > CHECKPOINTS_MAX {
            points.pop_front();
        }
        let stored = ProgressFile {
            import_id: self.import_id.to_string(),
            reported: points.clone(),
        };
        let content = serde_json::to_vec(&stored)?;
        let mut result = Ok(());
        for place in &self.places {
            result = files::replace(place, &content);
            if result.is_ok() {
                break;
            }
        }
        result
    }

    /// Removes the progress file.
    pub(super) fn remove_file(&self) {
        for place in &self.places {
            let _ = std::fs::remove_file(place);
        }
    }
}

/// Whether files can be created and replaced in the directory of `path`.
fn is_writable(path: &Path) -> bool {
    let directory = path.parent().filter(|parent| *parent != Path::new(""));
    access(directory.unwrap_or(Path::new(".")), Access::WRITE_OK).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checkpoint(index: u64, rejected: u64) -> Checkpoint {
        Checkpoint {
            index,
            rejected: BTreeMap::from([("TAKEN".to_owned(), rejected)]),
        }
    }

    #[test]
    fn without_a_place_for_its_progress_an_import_reports_everything_again() {
        let import = holdfast_client::new_request_id();
        assert_eq!(SavedProgress::open(import, &[]).indexes(), Some(Vec::new()));
        let absent = Path::new("/proc/absent/accounts.jsonl");
        assert_eq!(SavedProgress::open(import, &[absent]).indexes(), Some(Vec::new()));
    }

    #[test]
    fn the_next_run_continues_at_a_point_that_the_cluster_confirms() {
        let directory = tempfile::tempdir().unwrap();
        let (import, file) = (
            holdfast_client::new_request_id(),
            directory.path().join("accounts.jsonl"),
        );
        let mut saved = SavedProgress::open(import, &[&file]);
        assert_eq!(saved.indexes(), None);
        assert_eq!(saved.resume(0), None);
        for index in 1..=20 {
            saved.store(checkpoint(index * 100, index)).unwrap();
        }

        let mut again = SavedProgress::open(import, &[&directory.path().join("absent/other"), &file]);
        let indexes = again.indexes().unwrap();
        assert_eq!((indexes.len(), indexes[0], indexes[15]), (16, 500, 2_000));
        assert_eq!(again.resume(700), Some(checkpoint(700, 7).rejected));
        again.store(checkpoint(710, 8)).unwrap();
        assert_eq!(
            SavedProgress::open(import, &[&file]).indexes(),
            Some(vec![700, 710])
        );
        assert_eq!(
            SavedProgress::open(holdfast_client::new_request_id(), &[&file]).indexes(),
            None,
            "another import"
        );
    }
}
