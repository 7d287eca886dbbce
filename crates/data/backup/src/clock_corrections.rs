//! Finds a point in time in a log whose clock was set back.
//!
//! The times in such a log do not rise, so a replay cannot stop at the first entry that is too
//! late. The archiver gives each entry that sets the clock a file of its own. So the names of the
//! files show where the corrections are.

use holdfast_consensus::{PointInTime, archived_command};
use holdfast_machine::Command;
use holdfast_storage::schema::clock::corrections_after_command;
use holdfast_types::{Corrections, Era, Millis};

use crate::time::time_text;
use crate::{BackupError, Keys, LogArchive, LogFile};

/// A clock correction sets the log clock back by more than this. Clock skew between two leaders is
/// smaller.
const CLOCK_CORRECTION_MS_MIN: u64 = 30_000;

/// The corrections of the log clock that a log archive contains.
#[derive(Debug, Default)]
pub struct ArchivedCorrections {
    /// All clock corrections up to the last archived one, including those made before the archive
    /// begins.
    pub corrections: Corrections,
    /// The first log index of each era that begins in the archive. An era is the period between two
    /// corrections of the log clock.
    eras: Vec<(Era, u64)>,
}

impl LogArchive {
    /// Reads the clock corrections from these log files.
    ///
    /// # Errors
    /// If a file cannot be read.
    pub async fn read_clock_corrections(
        &self,
        files: &[LogFile],
        keys: &Keys,
    ) -> Result<ArchivedCorrections, BackupError> {
        let mut found = ArchivedCorrections::default();
        for (before, file) in files.iter().zip(files.iter().skip(1)) {
            if file.first != file.last || file.time.plus(CLOCK_CORRECTION_MS_MIN) > before.time {
                continue;
            }
            for (index, command) in self.read_commands(file, keys).await? {
                let all = corrections_after_command(&command.body)
                    .map_err(|error| BackupError::Invalid(error.to_string()))?;
                // Skip a command that adds no correction: only the first correction of an era takes
                // effect.
                if let Some(all) = all.filter(|all| all.0.len() > found.corrections.0.len()) {
                    found
                        .eras
                        .extend(all.0.last().map(|last| (last.next.era(), index)));
                    found.corrections = all;
                }
            }
        }
        Ok(found)
    }

    /// Translates a wall-clock time into a position in this log, allowing for clock corrections.
    ///
    /// # Errors
    /// If a file cannot be read, or the log ends before that time after a correction.
    pub async fn resolve_point_in_time(&self, time: Millis, keys: &Keys) -> Result<PointInTime, BackupError> {
        let files = self.files().await?;
        let ArchivedCorrections { corrections, eras } = self.read_clock_corrections(&files, keys).await?;
        let (Some(&(second_era, _)), Some(first), Some(last)) = (eras.first(), files.first(), files.last())
        else {
            return Ok(PointInTime::Time(time));
        };
        let is_later = |era: Era, shown| corrections.time_of(era.at(shown)) > time;
        let era_at = |index| {
            let begun = eras.iter().rfind(|(_, start)| *start <= index);
            begun.map_or(second_era.previous(), |(era, _)| *era)
        };
        let mut too_late = None;
        for file in files.iter().filter(|file| is_later(era_at(file.last), file.time)) {
            let mut commands = self.read_commands(file, keys).await?.into_iter();
            if let Some((index, _)) = commands.find(|(_, command)| is_later(command.era, command.wall)) {
                too_late = Some(index);
                break;
            }
        }
        match too_late {
            Some(index) if index > first.first => Ok(PointInTime::Index(index - 1)),
            // The time is before the first archived entry, so only a full backup can have the state
            // of that time.
            Some(_) => Ok(PointInTime::Time(time)),
            None => Err(BackupError::LogEnds {
                location: self.location().to_owned(),
                index: last.last,
                time: time_text(last.time),
            }),
        }
    }

    /// The commands in a file, with their log indexes.
    async fn read_commands(&self, file: &LogFile, keys: &Keys) -> Result<Vec<(u64, Command)>, BackupError> {
        let mut commands = Vec::new();
        for stored in self.read(file.clone(), keys).await?.entries {
            let (position, command) = archived_command(&stored)?;
            commands.extend(command.map(|command| (position.index, command)));
        }
        Ok(commands)
    }
}
