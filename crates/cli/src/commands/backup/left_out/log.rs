//! Reads the archived log after a state.
//!
//! An entry may have had no effect, so each goes through the state machine, and the digests in the
//! archive prove the result. Behind a gap, nothing tells which entries had an effect. Nearly all
//! have one, so the reading goes on as if they did, and the report says that it is incomplete.

use std::collections::BTreeSet;

use holdfast_backup::{BackupError, LogArchive, LogContent, LogFile, Trouble};
use holdfast_consensus::{LogPosition, archived_command};
use holdfast_machine::{ApplyError, Body, Command, SequencedRow, State, Tables, apply};
use holdfast_storage::engine::EngineError;
use holdfast_types::{Family, Millis, counted};
use prost::bytes::Bytes;

use super::Archives;
use super::trail::Trail;
use crate::commands::backup::erasures::unreadable;
use crate::commands::backup::failed;
use crate::terminal::exit::Failure;

pub(super) struct Log<'a> {
    archives: &'a Archives,
    /// The files with later entries in order, each with the number of its place.
    files: Vec<(LogFile, usize)>,
    state: State,
    /// The last entry that was read.
    last: LogPosition,
    /// The first reason why entries are missing, and the number of all.
    flaw: Option<(String, u64)>,
    /// What else is not known.
    unknown: Vec<String>,
}

impl<'a> Log<'a> {
    /// Lists the files that follow a state.
    pub(super) async fn find(
        archives: &'a Archives,
        state: State,
        last: LogPosition,
    ) -> Result<Self, Failure> {
        let mut log = Log {
            archives,
            files: Vec::new(),
            state,
            last,
            flaw: None,
            unknown: Vec::new(),
        };
        let (mut is_archived, mut others) = (false, BTreeSet::new());
        let mut successors = BTreeSet::new();
        for (number, place) in archives.places.iter().enumerate() {
            let files = LogArchive::new(place, &archives.cluster_id).files().await;
            for file in log.unless_lost(files)?.unwrap_or_default() {
                is_archived |= file.last >= last.index;
                if follows(file.last, file.last_term, last) {
                    log.files.push((file, number));
                }
            }
            let backups = log.unless_lost(place.list().await)?.unwrap_or_default();
            for manifest in backups.into_iter().filter_map(|backup| backup.manifest) {
                if manifest
                    .shard()
                    .is_ok_and(|shard| shard.time() > Some(log.time()))
                {
                    others.insert(manifest.cluster_id);
                }
            }
            // A successor serves for hours before its first backup is complete.
            let founded = place.founded_after(log.time()).await;
            successors.extend(log.unless_lost(founded)?.unwrap_or_default());
        }
        log.files.sort();
        if !is_archived && log.files.is_empty() {
            log.unknown
                .push("no archived log continues this state".to_owned());
        }
        for id in others.union(&successors) {
            let sign = match others.contains(id) {
                true => "has later backups",
                false => "was founded later",
            };
            if *id != archives.cluster_id && !archives.ignored.contains(id) {
                log.unknown.push(format!(
                    "cluster {id} {sign}; if it has served the same people, its changes are not listed"
                ));
            }
        }
        Ok(log)
    }

    pub(super) fn has_entries(&self) -> bool {
        !self.files.is_empty()
    }

    /// The log clock after the entries so far.
    pub(super) fn time(&self) -> Millis {
        self.state.stamp.millis()
    }

    /// Why changes may be missing.
    pub(super) fn unknown(self) -> Vec<String> {
        let flaw = self.flaw.map(|(first, count)| match count {
            1 => first,
            _ => format!(
                "{first}; the archive has {}",
                counted(count - 1, "more flaw", "more flaws")
            ),
        });
        flaw.into_iter().chain(self.unknown).collect()
    }

    fn note_flaw(&mut self, why: String) {
        self.flaw.get_or_insert((why, 0)).1 += 1;
    }

    /// A file that stays unreadable must not prevent a restore, which may be the way around it. An
    /// outage does, because another attempt will know more.
    fn unless_lost<T>(&mut self, read: Result<T, BackupError>) -> Result<Option<T>, Failure> {
        match read {
            Ok(found) => Ok(Some(found)),
            Err(error) if matches!(error.trouble(), Some(Trouble::Passing | Trouble::Unreachable)) => {
                Err(failed(error))
            }
            Err(error) => {
                self.note_flaw(error.to_string());
                Ok(None)
            }
        }
    }

    /// Gives the trail the rows of each later entry.
    pub(super) async fn read_into(&mut self, trail: &mut Trail) -> Result<(), Failure> {
        let archives = self.archives;
        for (file, place) in std::mem::take(&mut self.files) {
            // Files may overlap.
            if !follows(file.last, file.last_term, self.last) {
                continue;
            }
            let archive = LogArchive::new(&archives.places[place], &archives.cluster_id);
            if let Some(content) = self.unless_lost(archive.read(file, &archives.keys).await)? {
                self.add(content, trail).await?;
            }
        }
        Ok(())
    }

    async fn add(&mut self, content: LogContent, trail: &mut Trail) -> Result<(), Failure> {
        let mut previous_term = content.previous_term;
        for entry in &content.entries {
            let Some((position, command)) = self.unless_lost(archived_command(entry).map_err(Into::into))?
            else {
                return Ok(());
            };
            let term = std::mem::replace(&mut previous_term, position.term);
            if !follows(position.index, position.term, self.last) {
                continue;
            }
            let (next, index) = (self.last.index + 1, position.index);
            if index > next {
                self.note_flaw(format!(
                    "the archived log lacks the entries {next} to {}",
                    index - 1
                ));
            } else if index < next || term != self.last.term {
                self.note_flaw(format!("at entry {index}, the archived log has another history"));
            }
            self.last = position;
            if let Some(command) = command {
                let rows = self.rows_of(command, trail)?;
                trail.add(index, rows).await?;
            }
        }
        if self.flaw.is_none()
            && content
                .state_digest
                .is_some_and(|digest| digest != self.state.digest)
        {
            let index = self.last.index;
            self.note_flaw(format!("after entry {index}, the archived log has another state"));
        }
        Ok(())
    }

    /// What the last entry has written.
    fn rows_of(&mut self, mut command: Command, trail: &Trail) -> Result<Vec<SequencedRow>, Failure> {
        if let Body::Sequenced(sequenced) = &mut command.body {
            // Test builds add guards, whose rows the trail lacks.
            sequenced.evaluated.clear();
            if self.flaw.is_some() {
                self.state.digest = sequenced.base;
            }
        }
        let (index, rows) = (self.last.index, Vec::new());
        let mut tables = Written { trail, rows };
        match apply(&mut self.state, &mut tables, index, &command) {
            Ok(_) => return Ok(tables.rows),
            Err(ApplyError::Tables(Unanswered::Engine(error))) => return Err(unreadable(error)),
            Err(error) => self.note_flaw(format!(
                "entry {index} of the archived log is not understood: {error}"
            )),
        }
        Ok(Vec::new())
    }
}

/// Whether a state that ends at `last` lacks an entry. A survivor's log may end with entries that
/// a later leader has replaced.
fn follows(index: u64, term: u64, last: LogPosition) -> bool {
    index > last.index || term > last.term
}

/// Why the row of a guard cannot be read.
#[derive(Debug, thiserror::Error)]
enum Unanswered {
    #[error("it has the form of release 0.1.0")]
    NotKept,
    #[error(transparent)]
    Engine(EngineError),
}

/// What the state machine writes for one entry.
struct Written<'t> {
    trail: &'t Trail,
    rows: Vec<SequencedRow>,
}

impl Tables for Written<'_> {
    type Error = Unanswered;

    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, Unanswered> {
        match family {
            Family::Meta => self.trail.meta(key).map_err(Unanswered::Engine),
            _ => Err(Unanswered::NotKept),
        }
    }

    fn put(&mut self, family: Family, key: Bytes, value: Bytes) {
        self.rows.push((family, key, Some(value)));
    }

    fn delete(&mut self, family: Family, key: Bytes) {
        self.rows.push((family, key, None));
    }

    /// Only old requests and old events are deleted in ranges.
    fn delete_range(&mut self, _: Family, _: Bytes, _: Bytes) {}
}
