//! Scheduled backups, if the configuration has `[backup]`.
//!
//! Nodes do not agree on who makes backups. Each checks the log archive regularly (`archiver`), and
//! continues it when its turn has come (`turn`). If two nodes archive the same entries, this costs
//! a little time and nothing else. The node that archives the log also makes the full backups
//! (`full`) when they are due (`due`). A node resumes its own backup after an interruption
//! (`copy`).
//!
//! The archiver and full backups read the key file again for everything that they write, so the key
//! can be replaced while the node runs. A full backup then follows, so that the new key alone
//! restores the newest state.

mod alarm;
mod archiver;
mod copy;
mod due;
mod full;
mod record;
mod turn;

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use holdfast_backup::{BackupError, Key, LogFile, Place, Workers};
use holdfast_node_base::budget::Priority;
use holdfast_node_base::config::{BackupSection, Config};
use holdfast_node_base::metric_definitions::{
    BACKUP_INTERVAL_SECONDS, BACKUP_RUNNING_SECONDS, LOG_ARCHIVE_AGE_SECONDS,
};
use holdfast_node_calls::Calls;
use holdfast_node_calls::streams::Streams;
use holdfast_node_shard::Shard;
use holdfast_node_shard::node::Node;
use holdfast_storage::engine::EngineError;
use holdfast_types::Millis;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

pub use self::alarm::alarm_condition;
pub(crate) use self::archiver::archive_final_log;
pub(crate) use self::archiver::archive_log;
pub(crate) use self::full::make_full_backups;
pub(crate) use self::record::backup_message;

/// The most state digests (hashes of the replica's state) that are kept until their log entries are
/// archived. One is recorded per second.
const STATE_DIGESTS_MAX: usize = 100_000;

/// What this node knows about the backups of its cluster.
pub struct Backups {
    node: Arc<Node>,
    shard: Arc<Shard>,
    calls: Arc<Calls>,
    streams: Arc<Streams>,
    archive: ArchiveStatus,
    /// The client of the backup location, once it could be opened.
    location: OnceLock<Place>,
}

impl Backups {
    /// Creates the state of a node that has not archived or backed up anything yet.
    pub fn new(streams: &Arc<Streams>) -> Self {
        Backups {
            node: streams.node.clone(),
            shard: streams.shard.clone(),
            calls: streams.calls.clone(),
            streams: streams.clone(),
            archive: ArchiveStatus::default(),
            location: OnceLock::new(),
        }
    }

    /// The time of the newest archived log entry, as far as this node knows.
    pub(crate) fn archived_until(&self) -> Option<Millis> {
        self.archive.lock().end.as_ref().map(|end| end.time)
    }

    /// The age of the newest archived log entry. `None` if this node has applied no later entry,
    /// and so has nothing to archive. If the archive is empty, the age is this process's uptime.
    fn backlog_age(&self) -> Option<Duration> {
        let (applied, now) = (self.shard.group.applied_index(), self.shard.steady_now());
        let mut state = self.archive.lock();
        let (last, time) = state
            .newest
            .as_ref()
            .map_or((0, now), |file| (file.last, file.time));
        // If the cluster's clock was set back, the entry's timestamp understates its age. So also
        // measure how long this node has known the entry.
        let known_for = state.newest_since.get_or_insert_with(Instant::now).elapsed();
        let age = known_for.max(Duration::from_millis(now.0.saturating_sub(time.0)));
        (applied > last).then_some(age)
    }

    /// The cached client for the backup location `name`, which is configured for the backups or the
    /// erasure ledger. A new client would have to fetch credentials and connect again. It would
    /// also mistake an outage for a wrong address, and a lost mount for an empty folder.
    pub(crate) fn location(&self, name: &str) -> Result<Place, BackupError> {
        if let Some(location) = self.location.get() {
            return Ok(location.clone());
        }
        let opened = Place::open(name)?;
        Ok(self.location.get_or_init(|| opened).clone())
    }
}

/// The progress and the current errors of log archiving and full backups.
#[derive(Debug, Default)]
struct ArchiveStatus(Mutex<ArchiveState>);

#[derive(Debug, Default)]
struct ArchiveState {
    /// The state digests after some of the log entries that are not archived yet, with their log
    /// indexes.
    digests: VecDeque<(u64, [u8; 16])>,
    /// Whether this node archives the log.
    is_archiver: bool,
    /// The file with the newest archived entry, once it is known to match this node's log.
    end: Option<LogFile>,
    /// The file with the newest archived entry, even if this node has not compared it with its own
    /// log yet.
    newest: Option<LogFile>,
    /// When this node first saw the archive file `newest`.
    newest_since: Option<Instant>,
    /// Since when the log archive has continuously been behind its schedule.
    late_since: Option<Instant>,
    /// Since when the newest archived log entries cannot be restored, because there is no full
    /// backup to replay them on.
    unrestorable_since: Option<Instant>,
    /// Why this node's last attempt to check or continue the archive failed.
    log_problem: Option<Problem>,
    /// Whether another node encrypts the log archive with a different backup key.
    has_other_key: bool,
    /// Why this node could not make a full backup the last time.
    full_problem: Option<String>,
    /// Why expired backups could not be deleted.
    deletion_problem: Option<String>,
}

/// Why a backup was not made.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Problem {
    #[error(transparent)]
    Backup(#[from] BackupError),
    #[error("the log or the state cannot be read: {0}")]
    Unreadable(#[from] io::Error),
    #[error("the node has no state yet")]
    NoState,
    #[error("the node has not caught up with the cluster, or no other node has confirmed its state")]
    NotCaughtUp,
    #[error(transparent)]
    ViewLost(EngineError),
    /// The simulation has injected an interruption of the backup.
    #[error("the backup was interrupted, and is continued")]
    Interrupted,
    #[error("entry {0} is no longer in this node's log, and no other node has archived it yet")]
    Purged(u64),
    #[error(
        "at entry {0}, the archive has another history than this cluster, so nothing is archived. The cluster was \
         bootstrapped again, or its data was put back from copies. Delete no backup. If the archive has the right history, \
         stop the nodes and restore it. Otherwise set backup.place to another location on all nodes"
    )]
    OtherHistory(u64),
    #[error(
        "the archive is encrypted, but this node has no backup.key_file, so it takes no part in backups; set it, or \
         set backup.place to another location on all nodes"
    )]
    NoKey,
}

impl Problem {
    /// Whether the error is permanent until an operator acts.
    fn needs_operator(&self) -> bool {
        matches!(
            self,
            Problem::NoKey
                | Problem::OtherHistory(_)
                | Problem::Backup(
                    BackupError::Key(_) | BackupError::OtherBootstrap { .. } | BackupError::OfOriginal { .. }
                )
        )
    }
}

/// Reads the backup encryption key from the configured key file, if there is one.
pub(super) fn current_key(section: &BackupSection) -> Result<Option<Key>, BackupError> {
    section.key_file.as_deref().map(read_key).transpose()
}

/// Reads a backup encryption key from a file.
pub(super) fn read_key(path: &std::path::Path) -> Result<Key, BackupError> {
    let failed = |why: String| BackupError::Key(format!("{}: {why}", path.display()));
    let text = std::fs::read(path).and_then(|bytes| holdfast_text::stored::read(&bytes));
    let text = text.map_err(|error| failed(error.to_string()))?;
    Key::parse(&text).map_err(|error| failed(error.to_string()))
}

/// The interval between two full backups. If periodic full backups are turned off, this is a
/// hundred years.
fn full_backup_interval(section: &BackupSection) -> Duration {
    match section.full_interval_hours {
        0 => Duration::from_secs(100 * 365 * 86_400),
        hours => Duration::from_secs(hours * 3_600),
    }
}

/// Opens the configured folder or bucket, and retries until that succeeds. Its files are compressed
/// and encrypted on the threads for bulk work, with this priority.
async fn open_backup_location(backups: &Backups, section: &BackupSection, priority: Priority) -> Place {
    let streams = backups.streams.clone();
    let workers = Workers::new(move |work| {
        let streams = streams.clone();
        async move { streams.node.budget.run(priority, (), |()| work()).await.1 }
    });
    loop {
        match backups.location(&section.place) {
            Ok(place) => return place.with_workers(workers),
            Err(error) => backups.archive.record_archiving_problem(Some(error.into())),
        }
        tokio::time::sleep(Duration::from_secs(section.log_interval_seconds)).await;
    }
}

/// Why the configured backups would fail, as far as that can be seen without a connection. The node
/// starts nevertheless, and tries again.
pub fn backup_warning(config: &Config) -> Option<String> {
    let section = config.backup.as_ref()?;
    let error = current_key(section)
        .and_then(|_| Place::open(&section.place))
        .err()?;
    Some(format!("[backup]: {error}"))
}

impl ArchiveStatus {
    fn lock(&self) -> MutexGuard<'_, ArchiveState> {
        self.0.lock()
    }

    /// Records the result of the last check of the archive. Logs the first error of a series.
    fn record_archiving_problem(&self, problem: Option<Problem>) {
        let mut state = self.lock();
        // `Purged` is not logged: after a snapshot, the log normally lacks old entries for a while.
        if let (None, Some(problem @ (Problem::Backup(_) | Problem::NoKey))) = (&state.log_problem, &problem)
        {
            tracing::warn!(%problem, "this node cannot archive the log, and keeps trying");
        }
        state.log_problem = problem;
    }

    /// Remembers the digest of the state after the entry at `index`.
    fn remember_state_digest(&self, index: u64, digest: [u8; 16]) {
        let mut state = self.lock();
        let digests = &mut state.digests;
        if digests.back().is_none_or(|(last, _)| *last < index) {
            digests.push_back((index, digest));
        }
        if digests.len() > STATE_DIGESTS_MAX {
            digests.pop_front();
        }
    }

    /// The last known state digest among the entries from `first` to `last`, with its log index.
    fn last_state_digest_between(&self, first: u64, last: u64) -> Option<(u64, [u8; 16])> {
        let state = self.lock();
        let digests = &state.digests;
        let later = digests.partition_point(|(index, _)| *index <= last);
        let found = digests.get(later.checked_sub(1)?)?;
        (found.0 >= first).then_some(*found)
    }

    /// Notes the file with the newest entry in the archive.
    fn record_newest_archive_file(&self, file: Option<&LogFile>) {
        let mut state = self.lock();
        if state.newest.as_ref() != file {
            (state.newest, state.newest_since) = (file.cloned(), Some(Instant::now()));
        }
    }

    /// Notes how far the log is archived, and forgets the digests up to there.
    fn record_archived_through(&self, end: &LogFile, is_archiver: bool) {
        self.record_newest_archive_file(Some(end));
        let mut state = self.lock();
        state.digests.retain(|(noted, _)| *noted > end.last);
        state.end = Some(end.clone());
        state.is_archiver = is_archiver;
    }
}

/// Remembers the current state digest, and updates the backup gauges. Called every second.
pub(crate) fn update_digest_and_gauges(backups: &Backups) {
    let running = backups
        .streams
        .running_backups
        .oldest_age(backups.node.clock.now());
    metrics::gauge!(BACKUP_RUNNING_SECONDS).set(running.as_secs_f64());
    let Some(section) = &backups.node.config.backup else {
        return;
    };
    metrics::gauge!(BACKUP_INTERVAL_SECONDS).set(full_backup_interval(section).as_secs_f64());
    let (index, state) = backups.shard.group.applied();
    backups.archive.remember_state_digest(index, state.digest);
    alarm::track_archive_lateness(backups, Duration::from_secs(section.log_interval_seconds));
    let until = backups.archived_until();
    let age_ms = until.map(|until| backups.shard.steady_now().0.saturating_sub(until.0));
    let age_s = age_ms.map_or(f64::INFINITY, |age_ms| {
        Duration::from_millis(age_ms).as_secs_f64()
    });
    metrics::gauge!(LOG_ARCHIVE_AGE_SECONDS).set(age_s);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_digest_within_a_file_is_found() {
        let backups = ArchiveStatus::default();
        for index in [3, 3, 7, 12] {
            backups.remember_state_digest(index, [index as u8; 16]);
        }
        let found = |first, last| {
            backups
                .last_state_digest_between(first, last)
                .map(|(index, _)| index)
        };
        assert_eq!(found(1, 2), None);
        assert_eq!(found(1, 9), Some(7));
        assert_eq!(found(8, 11), None);
        assert_eq!(found(12, 40), Some(12));
        let end = LogFile {
            first: 1,
            last: 7,
            last_term: 1,
            time: Millis(1),
        };
        backups.record_archived_through(&end, true);
        assert_eq!(found(1, 9), None);
        assert_eq!(found(1, 12), Some(12));
    }
}
