//! Writes a cluster's ledger, and repairs it from the state, which has all entries.
//!
//! Each copy first makes sure that the ledger has this state's history. It may instead be that of
//! an earlier founding with the same id, or the nodes may have been put back from older copies. The
//! ledger is then the only record of some erasures, so nothing is written.
//!
//! A restored or recovered state may have entries that its old cluster had not copied yet. The new
//! ledger begins after them, so the first copy adds them to the old one.
//!
//! A ledger gains up to a file a minute for good. So a copy reads only a few files, in turn, and a
//! ledger with thousands of files is not listed every time.

use std::time::Duration;

use holdfast_markers::sizes::LEDGER_FILE_ENTRIES;
use holdfast_storage::engine::View;
use holdfast_storage::schema::ledger::{self, Stages};
use holdfast_types::{Millis, Stamp};

use super::{END, End, Ledger, has, missing, origin, stamp_of, unreadable};
use crate::log_archive::{LogContent, LogFile};
use crate::{BackupError, Format, Key, Keys, Trouble};

/// The most files that a copy checks.
const READS_PER_COPY: usize = 16;
/// The names that a copy lists on average, at most. A bucket returns as many in one answer.
const NAMES_PER_COPY: usize = 1_000;

/// How far a leader has come with checking its ledger.
#[derive(Debug, Default)]
pub struct Keeper {
    interval_s: Option<u64>,
    copies_until_listing: usize,
    /// The files that are still to be checked, the next one last.
    unchecked: Vec<LogFile>,
    first_lost: Option<u64>,
    repaired: Vec<(u64, u64)>,
}

impl Keeper {
    /// One that is called at this interval. A restore can then tell whether the cluster still runs.
    pub fn every(interval: Duration) -> Self {
        Keeper {
            interval_s: Some(interval.as_secs()),
            ..Keeper::default()
        }
    }

    /// Adds the entries of this view that the ledger lacks, and replaces damaged files. `log_clock`
    /// is the view's time. Returns the number of the last entry.
    ///
    /// # Errors
    /// [`BackupError::Erasures`] if the ledger has another history. Others if the place fails.
    pub async fn copy(
        &mut self,
        ledger: &Ledger,
        view: &dyn View,
        log_clock: Millis,
        key: Option<&Key>,
    ) -> Result<u64, BackupError> {
        let stages = ledger::stages(view).map_err(unreadable)?.value;
        let (inherited, recorded) = (stages.inherited, stages.recorded);
        let copying = Copying {
            ledger,
            view,
            stages,
            log_clock,
            key,
        };
        let (before, end) = (copying.stored_end().await?, copying.new_end(self.interval_s)?);
        if let Some(before) = &before {
            if before.has_other_origin(end.origin.as_ref()) || before.ancestors != end.ancestors {
                self.first_lost = Some(1);
                return Err(copying.other_founding());
            }
            if stamp_of(view, before.last)? != before.last_stamp {
                return Err(copying.other_history(before.last));
            }
        }
        // A failure here must not keep the newer entries out of their own ledger.
        let completed = copying.complete_ancestors().await;
        // After a failure, the next copy lists the files.
        let mut until_listing = std::mem::take(&mut self.copies_until_listing);
        let runs = match &before {
            Some(before) if until_listing > 0 => {
                until_listing -= 1;
                missing(&[], before.last, end.last)
            }
            _ => {
                let files = ledger.archive().files().await?;
                let proven = before.as_ref().map_or(0, |before| before.last);
                if let Some(newest) = files
                    .iter()
                    .filter(|file| file.last > proven)
                    .max_by_key(|file| file.last)
                {
                    copying.require_own(newest).await?;
                }
                let runs = missing(&files, inherited, end.last);
                until_listing = files.len() / NAMES_PER_COPY;
                if self.unchecked.is_empty() {
                    self.unchecked = files;
                }
                runs
            }
        };
        for (first, last) in runs {
            self.note_lost(first);
            copying.write_run(first, last).await?;
            self.repaired
                .extend((first <= recorded).then_some((first, last.min(recorded))));
        }
        copying.write_end(&end).await?;
        self.check_some(&copying).await?;
        (self.first_lost, self.copies_until_listing) = (None, until_listing);
        completed.map(|()| end.last)
    }

    /// The last copy of a node that stops. It lists no files, so an old ledger takes no longer.
    ///
    /// # Errors
    /// As for [`Keeper::copy`].
    pub async fn finish(
        mut self,
        ledger: &Ledger,
        view: &dyn View,
        log_clock: Millis,
        key: Option<&Key>,
    ) -> Result<(), BackupError> {
        if ledger.has_all_of(view).await? {
            return Ok(());
        }
        self.copies_until_listing = 1;
        let copied = self.copy(ledger, view, log_clock, key).await;
        // A node with more entries may have stopped at the same time.
        match copied.is_err() && ledger.has_all_of(view).await? {
            true => Ok(()),
            false => copied.map(drop),
        }
    }

    /// The first entry that the ledger was found to lack, until a copy succeeds.
    pub fn first_lost(&self) -> Option<u64> {
        self.first_lost
    }

    /// The first and last numbers of the runs of entries that were written again since the last
    /// call.
    pub fn take_repaired(&mut self) -> Vec<(u64, u64)> {
        std::mem::take(&mut self.repaired)
    }

    fn note_lost(&mut self, number: u64) {
        self.first_lost = Some(self.first_lost.map_or(number, |lost| lost.min(number)).max(1));
    }

    async fn check_some(&mut self, copying: &Copying<'_>) -> Result<(), BackupError> {
        let mut entries = 0;
        for _ in 0..READS_PER_COPY {
            let Some(file) = self
                .unchecked
                .last()
                .filter(|_| entries < LEDGER_FILE_ENTRIES)
                .cloned()
            else {
                break;
            };
            match copying.check(&file).await? {
                Condition::Whole | Condition::Closed => {}
                Condition::Unencrypted => copying.write_again(&file).await?,
                Condition::Damaged => {
                    self.note_lost(file.first);
                    copying.write_again(&file).await?;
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
    /// Whether its end is at least as far as this state, and has the state's history.
    pub async fn has_all_of(&self, view: &dyn View) -> Result<bool, BackupError> {
        let end = match self.end().await {
            Ok(Some(end)) => end,
            Ok(None) | Err(BackupError::LedgerGap(_)) => return Ok(false),
            Err(error) => return Err(error),
        };
        let last = ledger::last(view).map_err(unreadable)?;
        let has_last = end.last > last || (end.last == last && stamp_of(view, last)? == end.last_stamp);
        Ok(has_last && !end.has_other_origin(origin(view)?.as_ref()))
    }

    /// Adds the entries that a state of this ledger's cluster has, but the cluster had not copied
    /// yet. Its successor cannot do that if it has another place.
    pub async fn complete(&self, view: &dyn View, log_clock: Millis, keys: &Keys) -> Result<(), BackupError> {
        let last = ledger::last(view).map_err(unreadable)?;
        let Some(end) = self.end().await?.filter(|end| end.last < last) else {
            return Ok(());
        };
        let own_key = end.key_fingerprint.and_then(|one| keys.with_fingerprint(&one));
        let copying = Copying {
            ledger: self,
            view,
            stages: ledger::stages(view).map_err(unreadable)?.value,
            log_clock,
            key: own_key.or(keys.keys.first()),
        };
        copying.complete(last).await?;
        self.place.store.share(&self.directory).await
    }
}

/// What reading a file has shown.
enum Condition {
    Whole,
    /// It is whole, but from before there was a key.
    Unencrypted,
    /// It has an earlier key, or is in cold storage.
    Closed,
    Damaged,
}

/// One copy.
struct Copying<'c> {
    ledger: &'c Ledger,
    view: &'c dyn View,
    stages: Stages,
    log_clock: Millis,
    key: Option<&'c Key>,
}

impl Copying<'_> {
    /// `None`: it is missing or damaged.
    async fn stored_end(&self) -> Result<Option<End>, BackupError> {
        match self.ledger.end().await {
            Err(BackupError::LedgerGap(_)) => Ok(None),
            other => other,
        }
    }

    fn new_end(&self, interval_s: Option<u64>) -> Result<End, BackupError> {
        let last = ledger::last(self.view).map_err(unreadable)?;
        let mut fork_stamps = self.stages.forks.clone();
        for fork in fork_stamps.values_mut() {
            *fork = stamp_of(self.view, *fork)?;
        }
        Ok(End {
            ancestors: self.stages.ancestors.clone(),
            inherited: self.stages.inherited,
            last,
            last_stamp: stamp_of(self.view, last)?,
            time_ms: self.log_clock.0,
            origin: origin(self.view)?,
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
    async fn complete_ancestors(&self) -> Result<(), BackupError> {
        for (ancestor, fork) in &self.stages.forks {
            if *fork > self.stages.recorded {
                let earlier = Copying {
                    ledger: &Ledger::new(&self.ledger.place, ancestor),
                    stages: self.stages.clone(),
                    ..*self
                };
                earlier.complete(*fork).await?;
            }
        }
        Ok(())
    }

    /// Continues an ancestor's ledger up to this entry, if it has this state's history.
    async fn complete(&self, last: u64) -> Result<(), BackupError> {
        let before = match self.stored_end().await {
            Ok(Some(before)) if before.last < last => before,
            Err(error) if !error.is_of_one_backup() => return Err(error),
            // It is complete, or a restore that needs it reports the gap.
            _ => return Ok(()),
        };
        if before.has_other_origin(origin(self.view)?.as_ref())
            || stamp_of(self.view, before.last)? != before.last_stamp
        {
            return Ok(());
        }
        let files = self.ledger.archive().files().await?;
        for file in files.iter().filter(|file| file.last > before.last) {
            match self.require_own(file).await {
                // The ledger is ahead of the state, or has another history.
                Err(BackupError::Erasures(_)) => return Ok(()),
                other => other?,
            }
        }
        for (first, last) in missing(&files, before.last, last) {
            self.write_run(first, last).await?;
        }
        let last_stamp = stamp_of(self.view, last)?;
        self.write_end(&End {
            last,
            last_stamp,
            ..before
        })
        .await
    }

    async fn write_end(&self, end: &End) -> Result<(), BackupError> {
        let text = serde_json::to_vec(end).expect("it is valid JSON");
        let Ledger { place, directory } = self.ledger;
        place.store.rewrite(directory, END, text.into()).await
    }

    /// Fails unless the file has entries of this state.
    async fn require_own(&self, file: &LogFile) -> Result<(), BackupError> {
        if matches!(self.check(file).await?, Condition::Whole | Condition::Unencrypted) {
            return Ok(());
        }
        // Only its name is known. A later history has made its entry after that file was written.
        let stamp = stamp_of(self.view, file.last)?;
        match stamp > 0 && (file.last <= self.stages.recorded || Stamp(stamp).millis() <= file.time) {
            true => Ok(()),
            false => Err(self.other_history(file.last)),
        }
    }

    /// Reads a file. Fails if it has other entries than the state.
    async fn check(&self, file: &LogFile) -> Result<Condition, BackupError> {
        let keys = self.key.cloned().map(Keys::from).unwrap_or_default();
        let (read, condition) = match self.ledger.read(file, &keys).await {
            Err(BackupError::Unencrypted(_)) => (
                self.ledger.read(file, &Keys::default()).await,
                Condition::Unencrypted,
            ),
            read => (read, Condition::Whole),
        };
        match read {
            // Two histories never meet again, so the last entry stands for all.
            Ok(entries) => match entries.last() {
                Some(last) if has(self.view, last)? => Ok(condition),
                _ => Err(self.other_history(file.last)),
            },
            Err(BackupError::DamagedLog { .. }) => Ok(Condition::Damaged),
            Err(BackupError::Key(_)) => {
                let encryption = self.ledger.archive().encryption(file).await?;
                let needed = encryption.and_then(|encryption| encryption.key_fingerprint);
                let has_key = needed.is_some() && needed == self.key.map(Key::fingerprint);
                Ok(if has_key {
                    Condition::Damaged
                } else {
                    Condition::Closed
                })
            }
            Err(error) if error.is_of_one_backup() => Ok(Condition::Closed),
            Err(error) => Err(error),
        }
    }

    async fn write_run(&self, first: u64, last: u64) -> Result<(), BackupError> {
        let time = self.log_clock.max(Stamp(stamp_of(self.view, last)?).millis());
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

    /// A locked bucket keeps the file as it is. Then the entries get a second one.
    async fn write_again(&self, file: &LogFile) -> Result<(), BackupError> {
        let refusal = match self.write(file).await {
            Err(error) if error.trouble() == Some(Trouble::Denied) => error,
            other => return other,
        };
        let second = LogFile {
            time: file.time.plus(1),
            ..file.clone()
        };
        match self.check(&second).await? {
            Condition::Whole | Condition::Closed => Ok(()),
            Condition::Unencrypted | Condition::Damaged => self.write(&second).await.map_err(|_| refusal),
        }
    }

    async fn write(&self, file: &LogFile) -> Result<(), BackupError> {
        let count = (file.last - file.first + 1) as usize;
        let entries = ledger::stored_after(self.view, file.first.saturating_sub(1)).take(count);
        let content = LogContent {
            previous_term: 0,
            state_digest: None,
            entries: entries.collect::<Result<_, _>>().map_err(unreadable)?,
        };
        self.ledger
            .archive()
            .write(file, &content, Format::Compressed, self.key)
            .await
    }

    fn other_history(&self, number: u64) -> BackupError {
        BackupError::Erasures(format!(
            "{}/{} has an entry {number} that this cluster lacks, so no erasure is recorded; if the cluster was put \
             back from copies of its directories, erased people are back: keep that ledger, and make a new cluster \
             with `holdfast recover`",
            self.ledger.place.shown(),
            self.ledger.directory,
        ))
    }

    fn other_founding(&self) -> BackupError {
        BackupError::Erasures(format!(
            "{}/{} is the ledger of another cluster with the same id, so no erasure is recorded; keep it, and restore \
             that cluster or give this one another place",
            self.ledger.place.shown(),
            self.ledger.directory,
        ))
    }
}
