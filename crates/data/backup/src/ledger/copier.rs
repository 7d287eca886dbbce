//! Copies a cluster's erasure ledger to the backup location, and repairs that copy from the
//! cluster's state, which has all entries.
//!
//! Each copy first makes sure that the stored ledger has this state's history. It may instead
//! belong to an earlier cluster with the same id, or the nodes may have been rolled back to older
//! copies of their data. The ledger is then the only record of some erasures, so nothing is
//! written.
//!
//! A restored or recovered state may have entries that its old cluster had not copied yet. The new
//! ledger begins after them, so the first copy adds them to the old one.
//!
//! A ledger gains up to one file a minute, and none is deleted. So each copy verifies only a few
//! files, in rotation, and a ledger with thousands of files is not listed every time.

use std::time::Duration;

use holdfast_markers::sizes::LEDGER_FILE_ENTRIES;
use holdfast_storage::engine::View;
use holdfast_storage::schema::ledger::{self, Stages};
use holdfast_types::{Millis, Stamp};

use super::{
    END_MARKER_FILE, EndMarker, Ledger, bootstrap_fingerprint, entry_stamp, missing_ranges, state_has_entry,
    state_read_error,
};
use crate::log_archive::{LogContent, LogFile};
use crate::{BackupError, Fault, Key, Keys};

/// The maximum number of ledger files that one run of the copier verifies.
const FILES_VERIFIED_PER_RUN_MAX: usize = 16;
/// The maximum number of file names that one run of the copier lists, on average. This is one page
/// of a bucket listing.
const FILE_NAMES_LISTED_PER_RUN: usize = 1_000;

/// Copies the ledger to the backup location, and tracks which of its files were verified.
#[derive(Debug, Default)]
pub struct LedgerCopier {
    interval_s: Option<u64>,
    copies_until_listing: usize,
    /// The files that are still to be verified, the next one last.
    unchecked: Vec<LogFile>,
    first_lost: Option<u64>,
    repaired: Vec<(u64, u64)>,
}

impl LedgerCopier {
    /// Creates a copier that will be called every `interval`. The interval is written to the backup
    /// location, so that a restore can tell whether the cluster still runs.
    pub fn new(interval: Duration) -> Self {
        LedgerCopier {
            interval_s: Some(interval.as_secs()),
            ..LedgerCopier::default()
        }
    }

    /// Adds the entries of this view that the ledger lacks, and replaces damaged files. `log_clock`
    /// is the view's time. Returns the number of the last entry.
    ///
    /// # Errors
    /// [`BackupError::Erasures`] if the ledger has another history. Others if the backup location
    /// fails.
    pub async fn copy(
        &mut self,
        ledger: &Ledger,
        view: &dyn View,
        log_clock: Millis,
        key: Option<&Key>,
    ) -> Result<u64, BackupError> {
        let stages = ledger::stages(view).map_err(state_read_error)?.value;
        let (inherited, recorded) = (stages.inherited, stages.recorded);
        let copying = CopyRun {
            ledger,
            view,
            stages,
            log_clock,
            key,
        };
        let (before, end) = (
            copying.stored_end_marker().await?,
            copying.new_end_marker(self.interval_s)?,
        );
        if let Some(before) = &before {
            if before.is_from_other_bootstrap(end.origin.as_ref()) || before.ancestors != end.ancestors {
                self.first_lost = Some(1);
                return Err(copying.duplicate_id_error());
            }
            if entry_stamp(view, before.last)? != before.last_stamp {
                return Err(copying.diverged_history_error(before.last));
            }
        }
        // A failure to complete an ancestor's ledger must not keep newer entries out of this
        // cluster's ledger.
        let completed = copying.backfill_ancestor_ledgers().await;
        // Reset the countdown, so that the next copy lists the files if this one fails.
        let mut until_listing = std::mem::take(&mut self.copies_until_listing);
        let runs = match &before {
            Some(before) if until_listing > 0 => {
                until_listing -= 1;
                missing_ranges(&[], before.last, end.last)
            }
            _ => {
                let files = ledger.archive().files().await?;
                let proven = before.as_ref().map_or(0, |before| before.last);
                if let Some(newest) = files
                    .iter()
                    .filter(|file| file.last > proven)
                    .max_by_key(|file| file.last)
                {
                    copying.require_entries_match_state(newest).await?;
                }
                let runs = missing_ranges(&files, inherited, end.last);
                until_listing = files.len() / FILE_NAMES_LISTED_PER_RUN;
                if self.unchecked.is_empty() {
                    self.unchecked = files;
                }
                runs
            }
        };
        for (first, last) in runs {
            self.note_lost_entry(first);
            copying.write_entry_range(first, last).await?;
            self.repaired
                .extend((first <= recorded).then_some((first, last.min(recorded))));
        }
        copying.write_end_marker(&end).await?;
        self.verify_next_files(&copying).await?;
        (self.first_lost, self.copies_until_listing) = (None, until_listing);
        completed.map(|()| end.last)
    }

    /// Copies the ledger a last time, when a node shuts down. It lists no files, so a large ledger
    /// takes no longer.
    ///
    /// # Errors
    /// As for [`LedgerCopier::copy`].
    pub async fn finish(
        mut self,
        ledger: &Ledger,
        view: &dyn View,
        log_clock: Millis,
        key: Option<&Key>,
    ) -> Result<(), BackupError> {
        if ledger.has_all_entries_of_state(view).await? {
            return Ok(());
        }
        self.copies_until_listing = 1;
        let copied = self.copy(ledger, view, log_clock, key).await;
        // Ignore the error if another node, stopping at the same time, has copied these entries.
        match copied.is_err() && ledger.has_all_entries_of_state(view).await? {
            true => Ok(()),
            false => copied.map(drop),
        }
    }

    /// The first entry that is known to be missing from the stored ledger. A successful copy resets
    /// it to `None`.
    pub fn first_missing_entry(&self) -> Option<u64> {
        self.first_lost
    }

    /// The ranges of entries that were repaired since the last call, as first and last number.
    pub fn take_repaired_ranges(&mut self) -> Vec<(u64, u64)> {
        std::mem::take(&mut self.repaired)
    }

    fn note_lost_entry(&mut self, number: u64) {
        self.first_lost = Some(self.first_lost.map_or(number, |lost| lost.min(number)).max(1));
    }

    async fn verify_next_files(&mut self, copying: &CopyRun<'_>) -> Result<(), BackupError> {
        let mut entries = 0;
        for _ in 0..FILES_VERIFIED_PER_RUN_MAX {
            let Some(file) = self
                .unchecked
                .last()
                .filter(|_| entries < LEDGER_FILE_ENTRIES)
                .cloned()
            else {
                break;
            };
            match copying.verify_file(&file).await? {
                FileIntegrity::Intact | FileIntegrity::Unreadable => {}
                FileIntegrity::Unencrypted => copying.rewrite(&file).await?,
                FileIntegrity::Damaged => {
                    self.note_lost_entry(file.first);
                    copying.rewrite(&file).await?;
                    self.repaired.push((file.first, file.last));
                }
            }
            entries += file.last - file.first + 1;
            self.unchecked.pop();
        }
        Ok(())
    }
}

impl Ledger {
    /// Whether the ledger in the backup location reaches at least as far as the ledger in `view`,
    /// and has the same history.
    pub async fn has_all_entries_of_state(&self, view: &dyn View) -> Result<bool, BackupError> {
        let end = match self.read_end_marker().await {
            Ok(Some(end)) => end,
            Ok(None) | Err(BackupError::LedgerGap(_)) => return Ok(false),
            Err(error) => return Err(error),
        };
        let last = ledger::last(view).map_err(state_read_error)?;
        let has_last = end.last > last || (end.last == last && entry_stamp(view, last)? == end.last_stamp);
        Ok(has_last && !end.is_from_other_bootstrap(bootstrap_fingerprint(view)?.as_ref()))
    }

    /// Appends the ledger entries that are in `view`, a state of this ledger's cluster, but that
    /// the cluster had not copied yet. The cluster that replaces it cannot do that if it uses
    /// another backup location.
    pub async fn append_uncopied_entries(
        &self,
        view: &dyn View,
        log_clock: Millis,
        keys: &Keys,
    ) -> Result<(), BackupError> {
        let last = ledger::last(view).map_err(state_read_error)?;
        let Some(end) = self.read_end_marker().await?.filter(|end| end.last < last) else {
            return Ok(());
        };
        let own_key = end.key_fingerprint.and_then(|one| keys.with_fingerprint(&one));
        let copying = CopyRun {
            ledger: self,
            view,
            stages: ledger::stages(view).map_err(state_read_error)?.value,
            log_clock,
            key: own_key.or(keys.keys.first()),
        };
        copying.append_missing_entries(last).await?;
        self.place.store.grant_folder_owner_access(&self.directory).await
    }
}

/// The result of verifying a ledger file.
enum FileIntegrity {
    Intact,
    /// The file is intact, but was written before a key was configured.
    Unencrypted,
    /// The file is encrypted with an earlier key, or is in cold storage.
    Unreadable,
    Damaged,
}

/// One run of copying the state's ledger entries to the backup location.
struct CopyRun<'c> {
    ledger: &'c Ledger,
    view: &'c dyn View,
    stages: Stages,
    log_clock: Millis,
    key: Option<&'c Key>,
}

impl CopyRun<'_> {
    /// The stored end marker. `None`: it is missing or damaged.
    async fn stored_end_marker(&self) -> Result<Option<EndMarker>, BackupError> {
        match self.ledger.read_end_marker().await {
            Err(BackupError::LedgerGap(_)) => Ok(None),
            other => other,
        }
    }

    fn new_end_marker(&self, interval_s: Option<u64>) -> Result<EndMarker, BackupError> {
        let last = ledger::last(self.view).map_err(state_read_error)?;
        let mut fork_stamps = self.stages.forks.clone();
        for fork in fork_stamps.values_mut() {
            *fork = entry_stamp(self.view, *fork)?;
        }
        Ok(EndMarker {
            ancestors: self.stages.ancestors.clone(),
            inherited: self.stages.inherited,
            last,
            last_stamp: entry_stamp(self.view, last)?,
            time_ms: self.log_clock.0,
            origin: bootstrap_fingerprint(self.view)?,
            repeated: self.stages.repeated.clone(),
            forks: self.stages.forks.clone(),
            fork_stamps,
            interval_s,
            key_fingerprint: self.key.map(Key::fingerprint),
            replaced_by: Some(self.stages.replaced_by.clone()).filter(|id| !id.is_empty()),
            written: Millis(0),
        })
    }

    /// Adds the entries of the restored state that the ledgers of earlier clusters lack.
    async fn backfill_ancestor_ledgers(&self) -> Result<(), BackupError> {
        for (ancestor, fork) in &self.stages.forks {
            if *fork > self.stages.recorded {
                let earlier = CopyRun {
                    ledger: &Ledger::new(&self.ledger.place, ancestor),
                    stages: self.stages.clone(),
                    ..*self
                };
                earlier.append_missing_entries(*fork).await?;
            }
        }
        Ok(())
    }

    /// Appends entries to an ancestor cluster's ledger, up to the entry `last`. Does nothing if
    /// that ledger's history differs from the state's.
    async fn append_missing_entries(&self, last: u64) -> Result<(), BackupError> {
        let before = match self.stored_end_marker().await {
            Ok(Some(before)) if before.last < last => before,
            Err(error) if !error.is_limited_to_one_backup() => return Err(error),
            // The ancestor's ledger is complete already. Or it is missing or unreadable, and a
            // restore that needs it will report the gap.
            _ => return Ok(()),
        };
        if before.is_from_other_bootstrap(bootstrap_fingerprint(self.view)?.as_ref())
            || entry_stamp(self.view, before.last)? != before.last_stamp
        {
            return Ok(());
        }
        let files = self.ledger.archive().files().await?;
        for file in files.iter().filter(|file| file.last > before.last) {
            match self.require_entries_match_state(file).await {
                // The ledger is ahead of the state, or has another history.
                Err(BackupError::Erasures(_)) => return Ok(()),
                other => other?,
            }
        }
        for (first, last) in missing_ranges(&files, before.last, last) {
            self.write_entry_range(first, last).await?;
        }
        let last_stamp = entry_stamp(self.view, last)?;
        self.write_end_marker(&EndMarker {
            last,
            last_stamp,
            ..before
        })
        .await
    }

    async fn write_end_marker(&self, end: &EndMarker) -> Result<(), BackupError> {
        let text = serde_json::to_vec(end).expect("it is valid JSON");
        let Ledger { place, directory } = self.ledger;
        place.store.rewrite(directory, END_MARKER_FILE, text.into()).await
    }

    /// Fails unless the entries in this ledger file match those in the cluster's state.
    async fn require_entries_match_state(&self, file: &LogFile) -> Result<(), BackupError> {
        let integrity = self.verify_file(file).await?;
        if matches!(integrity, FileIntegrity::Intact | FileIntegrity::Unencrypted) {
            return Ok(());
        }
        // The file cannot be read, so judge by the time in its name. If the state's history had
        // diverged, the state's entry with this number would be newer than the file.
        let stamp = entry_stamp(self.view, file.last)?;
        match stamp > 0 && (file.last <= self.stages.recorded || Stamp(stamp).millis() <= file.time) {
            true => Ok(()),
            false => Err(self.diverged_history_error(file.last)),
        }
    }

    /// Verifies a file. Fails if its entries differ from the state's.
    async fn verify_file(&self, file: &LogFile) -> Result<FileIntegrity, BackupError> {
        let keys = self.key.cloned().map(Keys::from).unwrap_or_default();
        let (read, condition) = match self.ledger.read(file, &keys).await {
            Err(BackupError::Unencrypted(_)) => (
                self.ledger.read(file, &Keys::default()).await,
                FileIntegrity::Unencrypted,
            ),
            read => (read, FileIntegrity::Intact),
        };
        match read {
            // Diverged histories never converge again, so comparing the last entry is enough.
            Ok(entries) => match entries.last() {
                Some(last) if state_has_entry(self.view, last)? => Ok(condition),
                _ => Err(self.diverged_history_error(file.last)),
            },
            Err(BackupError::DamagedLog { .. }) => Ok(FileIntegrity::Damaged),
            Err(BackupError::Key(_)) => {
                let encryption = self.ledger.archive().encryption(file).await?;
                let needed = encryption.and_then(|encryption| encryption.key_fingerprint);
                let has_key = needed.is_some() && needed == self.key.map(Key::fingerprint);
                Ok(if has_key {
                    FileIntegrity::Damaged
                } else {
                    FileIntegrity::Unreadable
                })
            }
            Err(error) if error.is_limited_to_one_backup() => Ok(FileIntegrity::Unreadable),
            Err(error) => Err(error),
        }
    }

    async fn write_entry_range(&self, first: u64, last: u64) -> Result<(), BackupError> {
        let time = self.log_clock.max(Stamp(entry_stamp(self.view, last)?).millis());
        for first in (first..=last).step_by(LEDGER_FILE_ENTRIES as usize) {
            let last = last.min(first + LEDGER_FILE_ENTRIES - 1);
            self.write(&LogFile {
                first,
                last,
                last_term: 0,
                time,
            })
            .await?;
        }
        Ok(())
    }

    /// Rewrites a file. A bucket with a retention lock refuses that, so there the entries go to a
    /// second file.
    async fn rewrite(&self, file: &LogFile) -> Result<(), BackupError> {
        let refusal = match self.write(file).await {
            Err(error) if error.fault() == Some(Fault::Denied) => error,
            other => return other,
        };
        let second = LogFile {
            time: file.time.plus(1),
            ..file.clone()
        };
        match self.verify_file(&second).await? {
            FileIntegrity::Intact | FileIntegrity::Unreadable => Ok(()),
            FileIntegrity::Unencrypted | FileIntegrity::Damaged => {
                self.write(&second).await.map_err(|_| refusal)
            }
        }
    }

    async fn write(&self, file: &LogFile) -> Result<(), BackupError> {
        let count = (file.last - file.first + 1) as usize;
        let entries = ledger::raw_entries_after(self.view, file.first.saturating_sub(1)).take(count);
        let content = LogContent {
            previous_term: 0,
            state_digest: None,
            entries: entries.collect::<Result<_, _>>().map_err(state_read_error)?,
        };
        let archive = self.ledger.archive();
        archive.write(file, &content, self.key).await
    }

    fn diverged_history_error(&self, number: u64) -> BackupError {
        BackupError::Erasures(format!(
            "{}/{} has an entry {number} that this cluster lacks, so no erasure is recorded; if the cluster was put \
             back from copies of its directories, erased people are back: keep that ledger, and make a new cluster \
             with `holdfast recover`",
            self.ledger.place.shown(),
            self.ledger.directory,
        ))
    }

    fn duplicate_id_error(&self) -> BackupError {
        BackupError::Erasures(format!(
            "{}/{} is the ledger of another cluster with the same id, so no erasure is recorded; keep it, and restore \
             that cluster or give this one another backup location",
            self.ledger.place.shown(),
            self.ledger.directory,
        ))
    }
}
