//! Whether a full backup is due.

use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_backup::{BackupError, Continuation, Encryption, Key, LogArchive, LogFile, Manifest, Place};
use holdfast_types::Millis;
use tokio::time::Instant;

/// Number of headers of log files that are read at the same time.
const READS: usize = 16;

/// What is known about the next full backup.
pub(super) enum Next {
    /// It is due.
    Due(Why),
    /// It is being made, perhaps by another node.
    InProgress,
    /// It is not due yet, because this one is recent.
    After(Box<Manifest>),
}

/// Why a full backup is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Why {
    /// There is no recent one.
    Time,
    /// The archived log has a gap after the newest one.
    Gap,
    /// The present key alone does not restore the newest state.
    Key,
}

/// Examines the backups of a cluster.
pub(super) struct Schedule<'p> {
    place: &'p Place,
    cluster: &'p str,
    interval_ms: u64,
    /// An incomplete backup counts as interrupted if it shows no sign of life for this long.
    silence: Duration,
    /// The incomplete backup that is being watched.
    watched: Option<Watched>,
    /// The fingerprint of a key, and the log file up to which it is known to fit.
    checked: Option<(Option<String>, LogFile)>,
}

struct Watched {
    name: String,
    sign_of_life: Option<Bytes>,
    /// Since when the sign is the same. The clocks of the writer and of the place do not matter.
    since: Instant,
}

impl<'p> Schedule<'p> {
    pub(super) fn new(place: &'p Place, cluster: &'p str, interval_ms: u64, silence: Duration) -> Self {
        Schedule {
            place,
            cluster,
            interval_ms,
            silence,
            watched: None,
            checked: None,
        }
    }

    /// Looks at the place. `key` is the present one.
    pub(super) async fn next(&mut self, key: Option<&Key>, now: Millis) -> Result<Next, BackupError> {
        // If this look fails, the writer may not reach the place either. So the watch begins anew.
        let watched = self.watched.take();
        let mut unfinished = None;
        let mut next = Next::Due(Why::Time);
        for name in self.place.scheduled().await?.into_iter().rev() {
            match self.place.manifest(&name).await {
                Ok(manifest) if manifest.cluster_id == self.cluster => {
                    next = self.after(manifest, key, now).await?;
                    break;
                }
                // Older ones were given up when this one was begun.
                Err(BackupError::Unfinished { .. }) => unfinished = unfinished.or(Some(name)),
                // The backup of another cluster, or none.
                Ok(_) | Err(BackupError::NotFound { .. } | BackupError::Invalid(_)) => {}
                Err(error) if error.is_of_one_backup() => {}
                Err(error) => return Err(error),
            }
        }
        if let (Next::Due(_), Some(name)) = (&next, unfinished)
            && self.may_be_alive(name, watched).await?
        {
            return Ok(Next::InProgress);
        }
        Ok(next)
    }

    async fn may_be_alive(&mut self, name: String, watched: Option<Watched>) -> Result<bool, BackupError> {
        let sign_of_life = match self.place.sign_of_life(&name).await {
            Err(error) if error.is_of_one_backup() => None,
            other => other?,
        };
        let same = watched.filter(|watched| watched.name == name && watched.sign_of_life == sign_of_life);
        let since = same.map_or_else(Instant::now, |watched| watched.since);
        let is_alive = since.elapsed() < self.silence;
        if !is_alive {
            tracing::warn!(
                name,
                "a scheduled backup was interrupted, so this node makes another"
            );
        }
        self.watched = Some(Watched {
            name,
            sign_of_life,
            since,
        });
        Ok(is_alive)
    }

    /// What follows the newest complete backup.
    async fn after(&mut self, newest: Manifest, key: Option<&Key>, now: Millis) -> Result<Next, BackupError> {
        let shard = newest.shard()?;
        if shard.time().is_none_or(|time| time.plus(self.interval_ms) <= now) {
            return Ok(Next::Due(Why::Time));
        }
        if !Encryption::is_with(newest.encryption.as_ref(), key) {
            return Ok(Next::Due(Why::Key));
        }
        let archive = &LogArchive::new(self.place, self.cluster);
        let Continuation { mut files, gap } = Continuation::after(shard.log_index, &archive.files().await?);
        if gap.is_some() {
            return Ok(Next::Due(Why::Gap));
        }
        // A node that got the key later than this one may have archived a part of the log.
        let fingerprint = key.map(Key::fingerprint);
        if let Some((_, until)) = self.checked.as_ref().filter(|(known, _)| *known == fingerprint) {
            files.retain(|file| file > until);
        }
        let last = files.last().cloned();
        let reads = files
            .into_iter()
            .map(|file| async move { archive.encryption(&file).await });
        let found: Result<Vec<_>, _> = stream::iter(reads).buffered(READS).try_collect().await;
        match found {
            Ok(found) if found.iter().all(|found| Encryption::is_with(found.as_ref(), key)) => {}
            Ok(_) => return Ok(Next::Due(Why::Key)),
            // No restore gets past this file.
            Err(BackupError::DamagedLog { .. }) => return Ok(Next::Due(Why::Gap)),
            Err(error) if error.is_of_one_backup() => {}
            Err(error) => return Err(error),
        }
        if let Some(last) = last {
            self.checked = Some((fingerprint, last));
        }
        Ok(Next::After(Box::new(newest)))
    }
}

#[cfg(test)]
#[cfg(not(madsim))]
mod tests {
    use holdfast_backup::{Kind, LogContent, ShardCopy};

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
        assert!(matches!(schedule.next(None, NOW).await, Ok(Next::InProgress)));

        schedule.watched.as_mut().unwrap().since -= silence;
        let before = place.sign_of_life("scheduled-1").await.unwrap();
        let changed = async { while place.sign_of_life("scheduled-1").await.unwrap() == before {} };
        tokio::select! {
            () = changed => {}
            never = reserved.keep_alive(Duration::from_millis(200)) => match never {},
        }
        assert!(matches!(schedule.next(None, NOW).await, Ok(Next::InProgress)));

        // A last write may still have been under way.
        for _ in 0..2 {
            schedule.watched.as_mut().unwrap().since -= silence;
            if let Next::Due(why) = schedule.next(None, NOW).await.unwrap() {
                return assert_eq!(why, Why::Time);
            }
        }
        panic!("no backup is due");
    }

    #[tokio::test]
    async fn a_backup_is_due_unless_the_present_key_restores_the_newest_state() {
        let folder = tempfile::tempdir().unwrap();
        let place = Place::open(folder.path().to_str().unwrap()).unwrap();
        let [old, new] = ["1", "2"].map(|digit| Key::parse(&digit.repeat(64)).unwrap());
        let manifest = Manifest {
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
                key_fingerprint: Some(new.fingerprint()),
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
                files: Vec::new(),
            }],
        };
        let mut schedule = Schedule::new(&place, "1", DAY_MS, Duration::ZERO);
        let mut why = async |key| match schedule.after(manifest.clone(), key, NOW).await.unwrap() {
            Next::Due(why) => Some(why),
            _ => None,
        };
        assert_eq!(why(Some(&old)).await, Some(Why::Key));
        assert_eq!(why(None).await, Some(Why::Key));
        let content = LogContent {
            previous_term: 1,
            state_digest: None,
            entries: Vec::new(),
        };
        for (index, key, expected) in [(1, &old, None), (2, &new, None), (3, &old, Some(Why::Key))] {
            let file = LogFile {
                first: index,
                last: index,
                last_term: 1,
                time: NOW,
            };
            let archive = LogArchive::new(&place, "1");
            archive.write(&file, &content, Some(key)).await.unwrap();
            assert_eq!(why(Some(&new)).await, expected, "{index}");
        }
    }
}
