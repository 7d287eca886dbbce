//! Whether a full backup is due.
//!
//! That depends on the archived log after the newest backup, which may have millions of files. So a
//! check examines only the files that are new. All names are listed once a day, to find lost files.

use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_backup::{
    BackupError, ContiguousLogSuffix, Encryption, Key, LogArchive, LogKeyCheckProgress, Manifest, Place,
    scheduled_backup_name,
};
use holdfast_markers::sizes;
use holdfast_types::Millis;
use tokio::time::Instant;

/// Number of headers of log files that are read at the same time.
const CONCURRENT_HEADER_READS: usize = 16;
/// The check of the archived log stores its progress each time it has examined this many files.
const EXAMINED_FILES: usize = if cfg!(test) { 2 } else { sizes::EXAMINED_FILES };
/// A backup whose date is more than this many milliseconds in the future was made while the clocks
/// were wrong.
const FUTURE_DATE_TOLERANCE_MS: u64 = 300_000;
/// How often all files of the log archive are listed, to find lost ones.
const FULL_LISTING_INTERVAL: Duration = Duration::from_secs(86_400);

/// What is known about the next full backup.
pub(super) enum NextBackup {
    /// A full backup is due, for this reason.
    Due(DueReason),
    /// A full backup is being made, perhaps by another node.
    InProgress(DueReason),
    /// No full backup is due yet, because the backup with this manifest is recent.
    After(Box<Manifest>),
}

/// Why a full backup is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DueReason {
    /// The cluster has no full backup. Backups of the cluster that it was restored from do not
    /// count.
    First,
    /// The newest full backup is too old.
    Time,
    /// The archived log has a gap after the newest full backup.
    Gap,
    /// The current backup key alone cannot restore the newest state.
    Key,
}

impl NextBackup {
    /// Whether the newest archived entries cannot be restored until the next full backup is
    /// complete.
    pub(super) fn is_needed_by_archive(&self) -> bool {
        matches!(self, NextBackup::Due(why) | NextBackup::InProgress(why) if matches!(why, DueReason::First | DueReason::Gap))
    }
}

/// Decides when the next full backup is due, from the backups that exist.
pub(super) struct Schedule<'p> {
    place: &'p Place,
    cluster: &'p str,
    interval_ms: u64,
    /// An incomplete backup counts as interrupted if its heartbeat has not changed for this long.
    silence: Duration,
    /// The incomplete backup whose heartbeat this node monitors.
    watched: Option<UnfinishedBackupHeartbeat>,
    log: Option<LogSinceBackup>,
}

/// What is known about the archived log after a backup.
struct LogSinceBackup {
    backup: String,
    examined: Option<LogKeyCheckProgress>,
    /// The number of log files that were checked since the progress was last stored.
    unstored_files: usize,
    /// When a listing of all archived log files last found no gap.
    listed: Option<Instant>,
}

struct UnfinishedBackupHeartbeat {
    name: String,
    heartbeat: Option<Bytes>,
    /// When this node last saw the backup's heartbeat change, by its own clock.
    since: Instant,
    /// Extra time to wait before the backup counts as interrupted, because its node can resume it
    /// after a restart.
    grace: Duration,
}

impl<'p> Schedule<'p> {
    pub(super) fn new(place: &'p Place, cluster: &'p str, interval_ms: u64, silence: Duration) -> Self {
        Schedule {
            place,
            cluster,
            interval_ms,
            silence,
            watched: None,
            log: None,
        }
    }

    /// The newest complete backup of the cluster, and the names of the incomplete ones after it,
    /// the newest first. Backups that a wrong clock has dated in the future are skipped, because
    /// they would count as the newest until that date.
    pub(super) async fn newest_backups(
        &self,
        now: Millis,
    ) -> Result<(Option<Manifest>, Vec<String>), BackupError> {
        let mut unfinished = Vec::new();
        let latest = scheduled_backup_name(now.plus(FUTURE_DATE_TOLERANCE_MS));
        let names = self.place.scheduled().await?.into_iter().rev();
        for name in names.skip_while(|name| *name > latest) {
            match self.place.manifest(&name).await {
                Ok(manifest) if manifest.cluster_id == self.cluster => {
                    return Ok((Some(manifest), unfinished));
                }
                Err(BackupError::Unfinished { .. }) => unfinished.push(name),
                // This is another cluster's backup, or not a backup at all.
                Ok(_) | Err(BackupError::NotFound { .. } | BackupError::Invalid(_)) => {}
                Err(error) if error.is_limited_to_one_backup() => {}
                Err(error) => return Err(error),
            }
        }
        Ok((None, unfinished))
    }

    /// Finds out from the backup location whether a full backup is due. `sure` is `now` minus the
    /// clock jumps that are not confirmed yet.
    pub(super) async fn next_backup(
        &mut self,
        key: Option<&Key>,
        now: Millis,
        sure: Millis,
    ) -> Result<NextBackup, BackupError> {
        // If this node cannot reach the backup location, the node that is writing a backup may be
        // unable to store heartbeats there, too. So an error below restarts the heartbeat timeout.
        let watched = self.watched.take();
        let (newest, unfinished) = self.newest_backups(now).await?;
        let next = self.next_backup_after(newest, key, [now, sure]).await?;
        // Older incomplete backups were abandoned when the newest one began.
        if let (NextBackup::Due(why), Some(name)) = (&next, unfinished.into_iter().next())
            && self.backup_may_be_running(name, watched, key).await?
        {
            return Ok(NextBackup::InProgress(*why));
        }
        Ok(next)
    }

    async fn backup_may_be_running(
        &mut self,
        name: String,
        watched: Option<UnfinishedBackupHeartbeat>,
        key: Option<&Key>,
    ) -> Result<bool, BackupError> {
        let heartbeat = match self.place.heartbeat(&name).await {
            Err(error) if error.is_limited_to_one_backup() => None,
            other => other?,
        };
        let same = watched.filter(|watched| watched.name == name && watched.heartbeat == heartbeat);
        let (since, grace) = match same {
            Some(watched) => (watched.since, watched.grace),
            None => {
                let progress = self.place.progress(&name, key).await?;
                (
                    Instant::now(),
                    progress.map_or(Duration::ZERO, |progress| progress.resume_timeout()),
                )
            }
        };
        let is_alive = since.elapsed() < self.silence + grace;
        if !is_alive {
            tracing::warn!(
                name,
                "a scheduled backup was interrupted, so this node makes another"
            );
        }
        self.watched = Some(UnfinishedBackupHeartbeat {
            name,
            heartbeat,
            since,
            grace,
        });
        Ok(is_alive)
    }

    /// Decides whether a full backup is due, given the newest complete one. Incomplete backups are
    /// ignored.
    pub(super) async fn next_backup_after(
        &mut self,
        newest: Option<Manifest>,
        key: Option<&Key>,
        times: [Millis; 2],
    ) -> Result<NextBackup, BackupError> {
        let Some(newest) = newest else {
            return Ok(NextBackup::Due(DueReason::First));
        };
        let shard = newest.shard()?;
        // A backup counts as recent if it is recent by either time: with or without the unconfirmed
        // clock jumps. A new backup would not help after such a jump, because it would be dated
        // before the jump, too.
        let is_recent = |time: Millis| {
            let is_at = |now: &Millis| {
                *now < time.plus(self.interval_ms) && time <= now.plus(FUTURE_DATE_TOLERANCE_MS)
            };
            times.iter().any(is_at)
        };
        if !shard.time().is_some_and(is_recent) {
            return Ok(NextBackup::Due(DueReason::Time));
        }
        if !Encryption::uses_key(newest.encryption.as_ref(), key) {
            return Ok(NextBackup::Due(DueReason::Key));
        }
        let why = self
            .due_reason_from_archived_log(&newest.name, shard.log_index, key)
            .await?;
        Ok(why.map_or_else(|| NextBackup::After(Box::new(newest)), NextBackup::Due))
    }

    /// Checks the log that was archived after this backup, whose last entry is `index`. Returns the
    /// reason if that log makes a new full backup necessary.
    async fn due_reason_from_archived_log(
        &mut self,
        backup: &str,
        index: u64,
        key: Option<&Key>,
    ) -> Result<Option<DueReason>, BackupError> {
        let log = match self.log.take().filter(|log| log.backup == backup) {
            Some(log) => log,
            None => LogSinceBackup {
                backup: backup.to_owned(),
                examined: LogKeyCheckProgress::read(self.place, backup).await,
                unstored_files: 0,
                listed: None,
            },
        };
        let log = self.log.insert(log);
        let key_fingerprint = key.map(Key::fingerprint);
        let examined = log.examined.as_ref();
        let examined = examined.filter(|examined| examined.key_fingerprint == key_fingerprint);
        let until = examined.map(|examined| examined.until.clone());

        let archive = &LogArchive::new(self.place, self.cluster);
        let mut found = None;
        if let Some(until) = &until
            && log
                .listed
                .is_some_and(|listed| listed.elapsed() < FULL_LISTING_INTERVAL)
        {
            found = Some(ContiguousLogSuffix::after(
                until.last,
                &archive.files_after(until).await?,
            ));
        }
        // If the new log files seem to have a gap, list all files. Their ranges may overlap, so a
        // file that begins earlier may close the gap.
        let mut files = match found.filter(|found| found.gap.is_none()) {
            Some(found) => found.files,
            None => {
                let all = ContiguousLogSuffix::after(index, &archive.files().await?);
                log.listed = all.gap.is_none().then(Instant::now);
                if all.gap.is_some() {
                    return Ok(Some(DueReason::Gap));
                }
                all.files
            }
        };
        files.retain(|file| until.as_ref().is_none_or(|until| file > until));

        // Check which key encrypts each file. A node that still had the old backup key may have
        // archived a part of the log.
        for files in files.chunks(EXAMINED_FILES) {
            let reads = files.iter().cloned();
            let reads = reads.map(|file| async move { archive.encryption(&file).await });
            let found: Result<Vec<_>, _> = stream::iter(reads)
                .buffered(CONCURRENT_HEADER_READS)
                .boxed()
                .try_collect()
                .await;
            match found {
                Ok(found)
                    if found
                        .iter()
                        .all(|found| Encryption::uses_key(found.as_ref(), key)) => {}
                Ok(_) => return Ok(Some(DueReason::Key)),
                // A restore cannot replay the log beyond this damaged file.
                Err(BackupError::DamagedLog { .. }) => return Ok(Some(DueReason::Gap)),
                Err(error) if error.is_limited_to_one_backup() => {}
                Err(error) => return Err(error),
            }
            let examined = log.examined.insert(LogKeyCheckProgress {
                key_fingerprint: key_fingerprint.clone(),
                until: files[files.len() - 1].clone(),
            });
            log.unstored_files += files.len();
            if log.unstored_files >= EXAMINED_FILES {
                log.unstored_files = 0;
                examined.write(self.place, backup).await?;
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
#[cfg(not(madsim))]
mod tests {
    use holdfast_backup::{Kind, LogContent, LogFile, ShardCopy};

    use super::*;

    const NOW: Millis = Millis(1_772_413_200_000);
    const DAY_MS: u64 = 86_400_000;

    #[tokio::test]
    async fn an_incomplete_backup_is_waited_for_only_while_it_shows_signs_of_life() {
        let folder = tempfile::tempdir().unwrap();
        let place = Place::open(folder.path().to_str().unwrap()).unwrap();
        let reserved = place.reserve("scheduled-1").await.unwrap();
        let silence = Duration::from_secs(60);
        let mut schedule = Schedule::new(&place, "1", DAY_MS, silence);
        assert!(matches!(
            schedule.next_backup(None, NOW, NOW).await,
            Ok(NextBackup::InProgress(DueReason::First))
        ));

        schedule.watched.as_mut().unwrap().since -= silence;
        let before = place.heartbeat("scheduled-1").await.unwrap();
        let changed = async { while place.heartbeat("scheduled-1").await.unwrap() == before {} };
        tokio::select! {
            () = changed => {}
            never = reserved.keep_alive(Duration::from_millis(200)) => match never {},
        }
        assert!(matches!(
            schedule.next_backup(None, NOW, NOW).await,
            Ok(NextBackup::InProgress(DueReason::First))
        ));

        // The backup's last write may still have been in progress.
        for _ in 0..2 {
            schedule.watched.as_mut().unwrap().since -= silence;
            if let NextBackup::Due(why) = schedule.next_backup(None, NOW, NOW).await.unwrap() {
                return assert_eq!(why, DueReason::First);
            }
        }
        panic!("no backup is due");
    }

    fn manifest(key: &Key) -> Manifest {
        Manifest {
            format: 1,
            kind: Kind::Full,
            name: "scheduled-1".into(),
            create_time: String::new(),
            cluster_id: "1".into(),
            node_id: 1,
            release: String::new(),
            encryption: Some(Encryption {
                cipher: String::new(),
                salt: String::new(),
                key_fingerprint: Some(key.fingerprint()),
            }),
            shards: vec![ShardCopy {
                shard: 0,
                log_index: 1,
                log_term: 1,
                log_time: holdfast_backup::time_text(NOW),
                feature_level: 1,
                state_digest: String::new(),
                rows: 0,
                rows_digest: String::new(),
                disk_bytes: None,
                root_key: None,
                files: Vec::new(),
            }],
        }
    }

    /// Archives the entry with this index.
    async fn archive_entry(place: &Place, index: u64, key: &Key) -> LogFile {
        let content = LogContent {
            previous_term: 1,
            state_digest: None,
            entries: Vec::new(),
        };
        let file = LogFile {
            first: index,
            last: index,
            last_term: 1,
            time: NOW,
        };
        let archive = LogArchive::new(place, "1");
        archive.write(&file, &content, Some(key)).await.unwrap();
        file
    }

    #[tokio::test]
    async fn a_backup_is_due_unless_the_present_key_restores_the_newest_state() {
        let folder = tempfile::tempdir().unwrap();
        let place = Place::open(folder.path().to_str().unwrap()).unwrap();
        let [old, new] = ["1", "2"].map(|digit| Key::parse(&digit.repeat(64)).unwrap());
        let manifest = manifest(&new);
        let mut schedule = Schedule::new(&place, "1", DAY_MS, Duration::ZERO);
        let mut why = async |key| match schedule
            .next_backup_after(Some(manifest.clone()), key, [NOW; 2])
            .await
            .unwrap()
        {
            NextBackup::Due(why) => Some(why),
            _ => None,
        };
        assert_eq!(why(Some(&old)).await, Some(DueReason::Key));
        assert_eq!(why(None).await, Some(DueReason::Key));
        for (index, key, expected) in [(1, &old, None), (2, &new, None), (3, &old, Some(DueReason::Key))] {
            archive_entry(&place, index, key).await;
            assert_eq!(why(Some(&new)).await, expected, "{index}");
        }
    }

    #[tokio::test]
    async fn old_log_files_are_read_once_and_listed_once_a_day() {
        let folder = tempfile::tempdir().unwrap();
        let place = Place::open(folder.path().to_str().unwrap()).unwrap();
        let key = Key::parse(&"1".repeat(64)).unwrap();
        let start = || Schedule::new(&place, "1", DAY_MS, Duration::ZERO);
        let why = async |schedule: &mut Schedule<'_>| {
            schedule
                .due_reason_from_archived_log("scheduled-1", 1, Some(&key))
                .await
                .unwrap()
        };
        let old = folder
            .path()
            .join("log-1")
            .join(archive_entry(&place, 2, &key).await.name());
        archive_entry(&place, 3, &key).await;
        assert_eq!(why(&mut start()).await, None);

        // A restarted node would notice this damage if it read the file again.
        std::fs::write(&old, "damaged").unwrap();
        let mut schedule = start();
        assert_eq!(why(&mut schedule).await, None);

        std::fs::remove_file(&old).unwrap();
        archive_entry(&place, 4, &key).await;
        assert_eq!(why(&mut schedule).await, None);
        *schedule.log.as_mut().unwrap().listed.as_mut().unwrap() -= FULL_LISTING_INTERVAL;
        assert_eq!(why(&mut schedule).await, Some(DueReason::Gap));

        // A gap among the new files is found at once.
        archive_entry(&place, 2, &key).await;
        assert_eq!(why(&mut schedule).await, None);
        archive_entry(&place, 6, &key).await;
        assert_eq!(why(&mut schedule).await, Some(DueReason::Gap));
    }
}
