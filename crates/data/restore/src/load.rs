//! Loads a backup, and replays the archived log up to a point in time.
//!
//! A restore into the directory of an interrupted one continues it, and reads only the files that
//! are still needed.

use std::sync::Arc;

use futures::{StreamExt, TryStreamExt, stream};
use holdfast_backup::{
    BackupError, ChosenBackup, ContiguousLogSuffix, Keys, LogArchive, LogFile, Manifest, Place, Reader,
    ShardCopy, digest_text, spawn_eager, time_text,
};
use holdfast_consensus::{
    BackupRestore, NeededChunks, PointInTime, Replay, ReplayOutcome, RestoredBackupState,
};
use holdfast_markers::reached;
use holdfast_storage::engine::Engine;
use holdfast_types::{Millis, ShardId};

/// Number of log files that are read at the same time.
const CONCURRENT_LOG_FILE_READS: usize = 4;
/// The log clock may be this far ahead of the time in the name of a log file.
const LOG_CLOCK_TOLERANCE_MS: u64 = 1_000;

/// A step of a restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestoreStep {
    /// An earlier attempt has already loaded this many bytes of the backup's files.
    Found(u64),
    /// This many more bytes of the backup's files are loaded.
    Loaded(u64),
    /// The archived log is applied up to the entry `index`. It ends with the entry `last`.
    Applied {
        /// The index of the last entry that was read.
        index: u64,
        /// The index of the last entry in the log archive.
        last: u64,
    },
}

/// Restores a backup into an engine that is empty or has an interrupted restore, and compares the
/// result with the manifest. With `until`, it then replays the archived log up to that point,
/// which must not be before the backup. `progress` is told of each step.
///
/// No node can start with the result until a cluster is bootstrapped from it, see
/// [`RestoredBackupState::bootstrap`](holdfast_consensus::RestoredBackupState::bootstrap).
///
/// # Errors
/// If a file cannot be read, or the archived log has a gap or ends before the point in time.
pub async fn restore(
    place: &Place,
    manifest: &Manifest,
    until: Option<PointInTime>,
    keys: &Keys,
    engine: Arc<dyn Engine>,
    mut progress: impl FnMut(RestoreStep),
) -> Result<ReplayOutcome, BackupError> {
    let shard = manifest.shard()?;
    let position = shard.position();
    let archive = LogArchive::new(place, &manifest.cluster_id);
    let log = match until {
        Some(until) => {
            let log = ContiguousLogSuffix::after(position.index, &archive.files().await?);
            require_log_reaches_target(place, &log, until, manifest, shard)?;
            Some((until, log))
        }
        None => None,
    };
    let mut restored = load_backup(place, manifest, keys, engine.clone(), &mut progress).await?;
    if is_replayed_past(&restored, until.unwrap_or(PointInTime::Index(position.index))) {
        restored.forget().await?;
        restored = load_backup(place, manifest, keys, engine, &mut progress).await?;
    }
    let Some((until, log)) = log else {
        return Ok(ReplayOutcome {
            restored,
            position,
            is_complete: true,
            is_proven: true,
        });
    };
    // The file with the last applied entry is read again, because its digest may verify the state.
    let applied = restored.replayed().unwrap_or(position).index;
    if applied > position.index {
        reached!("restore.replay-resumed");
    }
    let last = log.files.last().map_or(applied, |file| file.last);
    let mut replay = Replay::begin(restored, position, until)?;
    let files = log.files.into_iter().filter(|file| file.last >= applied);
    let reads = files.map(|file| {
        let (archive, keys) = (archive.clone(), keys.clone());
        spawn_eager(async move { Ok::<_, BackupError>((file.last, archive.read(file, &keys).await?)) })
    });
    let mut contents = stream::iter(reads).buffered(CONCURRENT_LOG_FILE_READS).boxed();
    while !replay.is_done() {
        let Some((index, content)) = contents.try_next().await? else {
            break;
        };
        replay
            .add(content.previous_term, content.entries, content.state_digest)
            .await?;
        progress(RestoreStep::Applied { index, last });
    }
    let replayed = replay.finish();
    match log.gap {
        _ if replayed.is_complete => Ok(replayed),
        Some(gap) => Err(log_gap_error(gap, manifest)),
        None => Err(BackupError::LogEnds {
            location: place.shown().to_owned(),
            index: replayed.position.index,
            time: time_text(replayed.restored.state().stamp.millis()),
        }),
    }
}

/// How far the archived log reaches towards a point in time, judged by the names of its files.
pub(crate) struct ReplayEstimate {
    /// The restored state will have no entry after this one.
    pub(crate) index: u64,
    /// The restored state will not be newer than this time.
    pub(crate) time: Millis,
    /// Whether the cluster has an archived log.
    pub(crate) has_log: bool,
    /// The error to expect, if the point in time is so near the end of the log that it is probably
    /// not reached.
    pub(crate) expected_error: Option<BackupError>,
}

impl ReplayEstimate {
    /// Estimates where the replay will end. Fails if the point in time cannot be reached, or if
    /// `keys` cannot decrypt the first or the last log file.
    pub(crate) async fn estimate(chosen: &ChosenBackup, keys: &Keys) -> Result<Self, BackupError> {
        let ChosenBackup {
            place,
            manifest,
            until,
        } = chosen;
        Reader::new(place, manifest, keys)?;
        let (shard, archive) = (manifest.shard()?, LogArchive::new(place, &manifest.cluster_id));
        let mut reach = ReplayEstimate {
            index: shard.log_index,
            time: shard.time().unwrap_or_default(),
            has_log: false,
            expected_error: None,
        };
        let Some(until) = *until else { return Ok(reach) };
        let files = archive.files().await?;
        reach.has_log = !files.is_empty();
        let log = ContiguousLogSuffix::after(shard.log_index, &files);
        require_log_reaches_target(place, &log, until, manifest, shard)?;
        if let PointInTime::Time(time) = until {
            reach.expected_error = require_log_reaches_target(
                place,
                &log,
                PointInTime::Time(time.plus(LOG_CLOCK_TOLERANCE_MS + 1)),
                manifest,
                shard,
            )
            .err();
        }
        let has_target = |file: &&LogFile| match until {
            PointInTime::Index(index) => file.last >= index,
            PointInTime::Time(time) => file.time > time,
            PointInTime::Newest => false,
        };
        let last = log.files.iter().find(has_target).or(log.files.last());
        if let Some(last) = last.filter(|_| until != PointInTime::Index(shard.log_index)) {
            (reach.index, reach.time) = (last.last, last.time);
            archive.require_key(&log.files[0], keys).await?;
            archive.require_key(last, keys).await?;
        }
        Ok(reach)
    }
}

/// Prepares the engine, and keeps the rows of an interrupted restore. Fails if the engine belongs
/// to a node, or its disk is too small.
pub(crate) async fn begin_restore(
    manifest: &Manifest,
    engine: Arc<dyn Engine>,
) -> Result<BackupRestore, BackupError> {
    let shard = manifest.shard()?;
    let source = format!(
        "{}/{}/{}",
        manifest.cluster_id,
        shard.associated_data(),
        shard.rows_digest
    );
    // A manifest of release 0.2.0 has no disk size, so estimate it. Those backups are uncompressed,
    // but RocksDB compresses its tables.
    let disk_bytes = shard.disk_bytes.unwrap_or(manifest.bytes() / 4);
    Ok(BackupRestore::begin(engine, ShardId(shard.shard), &source, disk_bytes).await?)
}

/// Whether an earlier attempt has applied entries after this point in time.
fn is_replayed_past(restored: &RestoredBackupState, moment: PointInTime) -> bool {
    restored.replayed().is_some_and(|last| match moment {
        PointInTime::Index(index) => last.index > index,
        PointInTime::Time(time) => restored.state().stamp.millis() > time,
        PointInTime::Newest => false,
    })
}

/// Loads the rows of a backup, and compares them with its manifest.
async fn load_backup(
    place: &Place,
    manifest: &Manifest,
    keys: &Keys,
    engine: Arc<dyn Engine>,
    progress: &mut impl FnMut(RestoreStep),
) -> Result<RestoredBackupState, BackupError> {
    let shard = manifest.shard()?;
    let damaged = |what: &str| BackupError::Damaged {
        name: manifest.name.clone(),
        what: what.to_owned(),
    };
    let expected = shard
        .summary()
        .ok_or_else(|| damaged("its manifest has no digest of the rows"))?;
    let reader = Reader::new(place, manifest, keys)?;
    let mut restoration = begin_restore(manifest, engine).await?;
    let first = match restoration.needed() {
        NeededChunks::All => 0,
        NeededChunks::After(row) => reader.find_file_with_row(&row).await?,
        NeededChunks::Nothing => shard.files.len(),
    };
    if first > 0 {
        reached!("restore.files-skipped");
        progress(RestoreStep::Found(
            shard.files[..first].iter().map(|file| file.bytes).sum(),
        ));
    }
    let mut chunks = reader.chunks(first);
    while let Some((chunk, stored_bytes)) = chunks.try_next().await? {
        restoration.add(chunk).await?;
        progress(RestoreStep::Loaded(stored_bytes));
    }
    let restored = restoration.finish(&expected).await?;
    let is_of_backup = restored.replayed().is_none_or(|last| last == shard.position());
    if is_of_backup && digest_text(restored.state().digest) != shard.state_digest {
        return Err(damaged("its state has another digest than the manifest says"));
    }
    Ok(restored)
}

/// Fails if the archive certainly ends before the point in time, so that the backup is not loaded
/// in vain.
fn require_log_reaches_target(
    place: &Place,
    log: &ContiguousLogSuffix,
    until: PointInTime,
    manifest: &Manifest,
    shard: &ShardCopy,
) -> Result<(), BackupError> {
    let last = log.files.last();
    let last_index = last.map_or(shard.log_index, |last| last.last);
    let is_reached = match until {
        PointInTime::Index(index) => index <= last_index,
        // The exact times are in the entries, which have not been read yet.
        PointInTime::Time(time) => last
            .map(|last| last.time)
            .or(shard.time())
            .is_none_or(|end| time <= end.plus(LOG_CLOCK_TOLERANCE_MS)),
        PointInTime::Newest => log.gap.is_none(),
    };
    match log.gap {
        _ if is_reached => Ok(()),
        Some(gap) => Err(log_gap_error(gap, manifest)),
        None => Err(BackupError::LogEnds {
            location: place.shown().to_owned(),
            index: last_index,
            time: last.map_or_else(|| shard.log_time.clone(), |last| time_text(last.time)),
        }),
    }
}

fn log_gap_error((first, last): (u64, u64), manifest: &Manifest) -> BackupError {
    BackupError::LogGap {
        name: manifest.name.clone(),
        first,
        last,
    }
}
