//! Reads the archived log of one cluster, and yields the rows that each entry wrote.
//!
//! An entry may have had no effect. So each entry goes through the state machine, and the digests
//! in the archive verify the result. That needs the preceding state, which is unknown after a gap
//! and in the log of a successor. There the reader is *inexact*: it assumes that every entry took
//! effect, as nearly all do.

use bytes::Bytes;
use holdfast_backup::{BackupError, ClusterFamily, LogArchive, LogContent, LogFile, Provenance};
use holdfast_consensus::{LogPosition, PointInTime, archived_command};
use holdfast_machine::{ApplyError, Body, Command, SequencedRow, State, Tables, apply};
use holdfast_storage::engine::EngineError;
use holdfast_types::{Family, Millis};

use crate::support::SHARD;

/// Receives the rows that the entries wrote.
pub(crate) trait RowSink {
    /// The last version of a row of the meta family.
    fn meta(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError>;

    /// Takes the rows that the entry at `index` has written.
    async fn add(&mut self, index: u64, rows: Vec<SequencedRow>) -> Result<(), BackupError>;
}

pub(crate) struct LogReader<'k> {
    kin: &'k ClusterFamily,
    cluster_id: String,
    /// The files with unread entries in order, each with the index of its backup location.
    files: Vec<(LogFile, usize)>,
    state: State,
    /// Whether `state` is exactly the cluster's state after `last`.
    is_exact: bool,
    /// The last entry that was read.
    last: LogPosition,
    /// Whether no entry has been read yet. `last` is then only the position that the cluster was
    /// restored from.
    is_before_start: bool,
    /// The log clock after `last`.
    time: Millis,
    /// Whether the archive reaches as far as `last`.
    pub(crate) is_archived: bool,
    /// When this cluster's history diverged from that of the restored state.
    pub(crate) fork: Millis,
    /// Why entries are missing.
    pub(crate) problems: Vec<String>,
}

impl<'k> LogReader<'k> {
    /// Reads the entries that follow this state.
    pub(crate) fn after(kin: &'k ClusterFamily, state: State, last: LogPosition) -> Self {
        LogReader {
            kin,
            cluster_id: kin.lineage.cluster_id.clone(),
            files: Vec::new(),
            time: state.stamp.millis(),
            fork: state.stamp.millis(),
            state,
            is_exact: true,
            last,
            is_before_start: false,
            is_archived: false,
            problems: Vec::new(),
        }
    }

    /// Notes that `state` may not have applied the last entries up to `last`. The reader then
    /// assumes that every entry takes effect, and checks no digests.
    pub(crate) fn with_possibly_unapplied_entries(self) -> Self {
        LogReader {
            is_exact: false,
            ..self
        }
    }

    /// Reads the whole log of a successor, that is, a cluster that has replaced the restored one.
    pub(crate) fn for_successor(kin: &'k ClusterFamily, descent: &Provenance, fork: Millis) -> Self {
        let start = LogPosition {
            term: descent.log_term,
            index: 0,
        };
        LogReader {
            cluster_id: descent.cluster_id.clone(),
            is_before_start: true,
            fork,
            ..LogReader::after(kin, State::new(SHARD), start).with_possibly_unapplied_entries()
        }
    }

    /// Reads the entries after `index` of another cluster that has served the same accounts.
    pub(crate) fn for_related_cluster(
        kin: &'k ClusterFamily,
        cluster_id: String,
        index: u64,
        fork: Millis,
    ) -> Self {
        // The term of the entry at `index` is not known.
        let last = LogPosition {
            term: u64::MAX,
            index,
        };
        LogReader {
            cluster_id,
            is_before_start: true,
            fork,
            ..LogReader::after(kin, State::new(SHARD), last).with_possibly_unapplied_entries()
        }
    }

    pub(crate) fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    pub(crate) fn last_index(&self) -> u64 {
        self.last.index
    }

    /// The log clock after the entries that were read so far.
    pub(crate) fn time(&self) -> Millis {
        self.time
    }

    /// The state after the entries that were read, and the position of the last entry.
    pub(crate) fn into_final_state(self) -> (State, LogPosition) {
        (self.state, self.last)
    }

    /// Lists the files that were not read yet. Returns whether there are any.
    pub(crate) async fn list_unread_files(&mut self) -> Result<bool, BackupError> {
        self.files.clear();
        for (number, place) in self.kin.places.iter().enumerate() {
            let files = LogArchive::new(place, &self.cluster_id).files().await;
            for file in self.skip_if_unreadable(files)?.unwrap_or_default() {
                self.is_archived |= file.last >= self.last.index || self.has_unread_entries(&file);
                if self.has_unread_entries(&file) {
                    self.files.push((file, number));
                }
            }
        }
        self.files.sort();
        Ok(!self.files.is_empty())
    }

    fn has_unread_entries(&self, file: &LogFile) -> bool {
        is_unread_entry(file.last, file.last_term, self.last)
    }

    fn note_problem(&mut self, why: String) {
        self.is_exact = false;
        // Avoid duplicates, because the files are listed again after the fence is raised.
        if !self.problems.contains(&why) {
            self.problems.push(why);
        }
    }

    /// Skips a file that is permanently unreadable, because the restore may be the remedy for that
    /// damage. An outage fails the restore, because a retry will read the file.
    fn skip_if_unreadable<T>(&mut self, read: Result<T, BackupError>) -> Result<Option<T>, BackupError> {
        match read {
            Ok(found) => Ok(Some(found)),
            Err(error) if error.is_outage() => Err(error),
            Err(error) => {
                self.note_problem(error.to_string());
                Ok(None)
            }
        }
    }

    /// Gives the sink the rows of each entry in the listed files, up to a point in time.
    pub(crate) async fn read_into(
        &mut self,
        sink: &mut impl RowSink,
        until: PointInTime,
    ) -> Result<(), BackupError> {
        for (file, place) in std::mem::take(&mut self.files) {
            // Files may overlap.
            if !self.has_unread_entries(&file) {
                continue;
            }
            let archive = LogArchive::new(&self.kin.places[place], &self.cluster_id);
            if let Some(content) = self.skip_if_unreadable(archive.read(file, &self.kin.keys).await)?
                && !self.read_file_entries(content, sink, until).await?
            {
                break;
            }
        }
        Ok(())
    }

    /// Reads the entries of one file. Returns `false` at the first entry after `until`.
    async fn read_file_entries(
        &mut self,
        content: LogContent,
        sink: &mut impl RowSink,
        until: PointInTime,
    ) -> Result<bool, BackupError> {
        let mut previous_term = content.previous_term;
        for entry in &content.entries {
            let Some((position, command)) =
                self.skip_if_unreadable(archived_command(entry).map_err(Into::into))?
            else {
                return Ok(true);
            };
            let term = std::mem::replace(&mut previous_term, position.term);
            if !is_unread_entry(position.index, position.term, self.last) {
                continue;
            }
            let is_later = match until {
                PointInTime::Newest => false,
                PointInTime::Index(index) => position.index > index,
                PointInTime::Time(time) => command
                    .as_ref()
                    .is_some_and(|one| self.state.log_clock_after(one).millis() > time),
            };
            if is_later {
                return Ok(false);
            }
            self.advance_to(position, term);
            if let Some(command) = command {
                let rows = self.apply_command(command, sink)?;
                sink.add(position.index, rows).await?;
            }
        }
        if self.is_exact
            && content
                .state_digest
                .is_some_and(|digest| digest != self.state.digest)
        {
            let index = self.last.index;
            self.note_problem(format!("after entry {index}, the archived log has another state"));
        }
        Ok(true)
    }

    /// Advances to an entry, and records a gap or a diverging history. `term` is that of the
    /// preceding entry, according to the archive.
    fn advance_to(&mut self, position: LogPosition, term: u64) {
        let (next, index) = (self.last.index + 1, position.index);
        if std::mem::take(&mut self.is_before_start) {
            // A new cluster's first entry has a new term.
            if term > self.last.term || (next > 1 && index > next) {
                self.note_problem(format!("the archived log lacks the entries before {index}"));
            }
        } else if index > next {
            self.note_problem(format!(
                "the archived log lacks the entries {next} to {}",
                index - 1
            ));
        } else if index < next || term != self.last.term {
            self.note_problem(format!("at entry {index}, the archived log has another history"));
        }
        self.last = position;
    }

    /// Applies the command of the entry `last`, and returns the rows that it wrote.
    fn apply_command(
        &mut self,
        mut command: Command,
        sink: &impl RowSink,
    ) -> Result<Vec<SequencedRow>, BackupError> {
        match &mut command.body {
            Body::Sequenced(sequenced) => {
                // Remove the consistency checks that test builds attach to a command, because the
                // sink lacks the rows that they compare.
                sequenced.evaluated.clear();
                if !self.is_exact {
                    self.state.digest = sequenced.base;
                }
            }
            Body::Mutate(mutation) if !self.is_exact => mutation.guards.clear(),
            _ => {}
        }
        if !self.is_exact {
            self.state.epoch = command.epoch;
        }
        let (index, rows) = (self.last.index, Vec::new());
        let mut tables = RowCollector { sink, rows };
        let applied = apply(&mut self.state, &mut tables, index, &command);
        self.time = if self.is_exact {
            self.state.stamp.millis()
        } else {
            command.wall
        };
        match applied {
            Ok(_) => return Ok(tables.rows),
            Err(ApplyError::Tables(GuardReadError::Engine(error))) => return Err(error.into()),
            Err(error) => self.note_problem(format!(
                "entry {index} of the archived log is not understood: {error}"
            )),
        }
        Ok(Vec::new())
    }
}

/// Whether the entry with this index and term is new to a state that ends at `last`. The term
/// counts too, because a surviving node's log may end with entries that a later leader has
/// replaced.
fn is_unread_entry(index: u64, term: u64, last: LogPosition) -> bool {
    index > last.index || term > last.term
}

/// Why the row that a command's precondition (guard) checks cannot be read.
#[derive(Debug, thiserror::Error)]
enum GuardReadError {
    /// Only entries of feature level 1 have guards on rows outside the meta family.
    #[error("it is in the oldest form, which depends on the rows of accounts")]
    NotKept,
    #[error(transparent)]
    Engine(EngineError),
}

/// Collects the rows that the state machine writes for one entry.
struct RowCollector<'s, S> {
    sink: &'s S,
    rows: Vec<SequencedRow>,
}

impl<S: RowSink> Tables for RowCollector<'_, S> {
    type Error = GuardReadError;

    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, GuardReadError> {
        match family {
            Family::Meta => self.sink.meta(key).map_err(GuardReadError::Engine),
            _ => Err(GuardReadError::NotKept),
        }
    }

    fn put(&mut self, family: Family, key: Bytes, value: Bytes) {
        self.rows.push((family, key, Some(value)));
    }

    fn delete(&mut self, family: Family, key: Bytes) {
        self.rows.push((family, key, None));
    }

    /// Ignores range deletes, which only remove old request records and change events.
    fn delete_range(&mut self, _: Family, _: Bytes, _: Bytes) {}
}
