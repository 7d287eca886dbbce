//! Deletes scheduled backups that are no longer needed, and the archived log before the oldest
//! backup that is kept.

use holdfast_types::Millis;

use crate::manifest::Manifest;
use crate::place::Place;
use crate::time::scheduled_backup_time;
use crate::{BackupError, InitialRestrictionsRecord, LogArchive};

/// An interrupted backup is deleted if nothing was written to it for this long: a day.
const BACKUP_ABANDONED_AFTER_MS: u64 = 86_400_000;
/// The state in a backup is at most this much older than the time in the backup's name: one day.
const STATE_AGE_AT_BACKUP_MS_MAX: u64 = 86_400_000;

/// What [`delete_expired`] has done.
#[derive(Debug, Default)]
pub struct Deletion {
    /// The names of the deleted backups.
    pub deleted: Vec<String>,
    /// Why other expired files could not be deleted.
    pub problems: Vec<BackupError>,
}

/// Deletes the scheduled backups and the archived log that are not needed to restore the cluster to
/// any point in time after `keep_from`. Also deletes scheduled backups that were interrupted and
/// had no write in the day before `now`. What cannot be deleted does not keep the rest from being
/// deleted.
///
/// The newest backup is always kept. Backups that were not made by the schedule are never deleted.
/// Neither are those that cannot be read, because they may be of another cluster.
///
/// # Errors
/// If the backup location cannot be examined.
pub async fn delete_expired(
    place: &Place,
    (cluster_id, is_restored): (&str, bool),
    keep_from: Millis,
    now: Millis,
) -> Result<Deletion, BackupError> {
    let (mut complete, mut unreadable, mut unwanted) = (Vec::new(), Vec::new(), Vec::new());
    for name in place.scheduled().await? {
        match place.manifest(&name).await {
            Ok(mut manifest) if manifest.cluster_id == cluster_id => {
                // Drop the file lists, because those of all backups would take much memory.
                manifest
                    .shards
                    .iter_mut()
                    .for_each(|shard| shard.files = Vec::new());
                complete.push(manifest);
            }
            Err(BackupError::Unfinished { .. }) => {
                let last_write = place.last_write_time(&name).await?;
                if last_write.is_none_or(|last_write| last_write.plus(BACKUP_ABANDONED_AFTER_MS) <= now) {
                    unwanted.push(name);
                }
            }
            // Another cluster's backup, or a directory that is no backup.
            Ok(_) | Err(BackupError::NotFound { .. } | BackupError::Invalid(_)) => {}
            Err(error) if error.is_limited_to_one_backup() => unreadable.push((name, error)),
            Err(error) => return Err(error),
        }
    }
    let (expired, kept) = complete.split_at(count_expired(&complete, keep_from));
    unwanted.extend(expired.iter().map(|manifest| manifest.name.clone()));
    let mut deletion = Deletion::default();
    for name in unwanted {
        match place.delete(&name).await {
            Ok(()) => deletion.deleted.push(name),
            Err(error) => deletion.problems.push(error),
        }
    }
    // A backup that cannot be read now, for example in cold storage, still needs the archived log
    // that follows it.
    let mut needed_from = Millis(u64::MAX);
    for (at, (name, error)) in unreadable.iter().enumerate() {
        let readable = kept.iter().map(|manifest| &manifest.name);
        let next = readable.filter(|other| *other > name);
        let next = next.chain(unreadable.get(at + 1).map(|(next, _)| next)).min();
        if next
            .and_then(|next| scheduled_backup_time(next))
            .is_some_and(|time| time <= keep_from)
        {
            let why =
                format!("backup {name} has expired, but cannot be read, so delete it yourself: {error}");
            deletion.problems.push(BackupError::NotDeleted(why));
        } else {
            let begun = scheduled_backup_time(name).unwrap_or_default();
            needed_from = needed_from.min(begun.minus(STATE_AGE_AT_BACKUP_MS_MAX));
        }
    }
    // Keep a restored cluster's log even from before its first backup, because a restore of a
    // related cluster reads later bans from it.
    if is_restored || place.has_origin_file(cluster_id).await? {
        needed_from = needed_from.min(keep_from);
        // Delete the initial restrictions record before the log. It has personal data, but erasure
        // receipts check only the age of the archived log.
        let record = InitialRestrictionsRecord::new(place, cluster_id);
        if let Err(error) = record.delete_before(keep_from).await {
            deletion.problems.push(error);
            return Ok(deletion);
        }
    }
    let shards = kept.iter().filter_map(|manifest| manifest.shard().ok());
    if let Some(oldest) = shards.map(|shard| shard.log_index).min() {
        let archive = LogArchive::new(place, cluster_id);
        // The newest file stays. Without it, a node that lacks the next entries would begin the
        // archive again, and leave a gap.
        let end = archive
            .newest(None, oldest)
            .await?
            .map_or(0, |newest| newest.last);
        let deleted =
            archive.delete(|file| file.last <= oldest && file.last < end && file.time < needed_from);
        deletion.problems.extend(deleted.await.err());
    }
    Ok(deletion)
}

/// How many of the oldest backups are no longer needed, because a later one is from before
/// `keep_from` too. `backups` are sorted by time.
fn count_expired(backups: &[Manifest], keep_from: Millis) -> usize {
    let is_old = |manifest: &Manifest| {
        let time = manifest.shard().ok().and_then(|shard| shard.time());
        time.is_some_and(|time| time <= keep_from)
    };
    backups.iter().skip(1).take_while(|next| is_old(next)).count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::{Kind, ShardCopy};

    fn backup(day: u32) -> Manifest {
        let shard = ShardCopy {
            shard: 0,
            log_index: u64::from(day) * 100,
            log_term: 1,
            log_time: format!("2026-03-{day:02}T01:00:00Z"),
            feature_level: 1,
            state_digest: String::new(),
            rows: 0,
            rows_digest: String::new(),
            disk_bytes: None,
            root_key: None,
            files: Vec::new(),
        };
        Manifest {
            format: 1,
            kind: Kind::Full,
            name: day.to_string(),
            create_time: shard.log_time.clone(),
            cluster_id: String::new(),
            node_id: 1,
            release: String::new(),
            encryption: None,
            shards: vec![shard],
        }
    }

    #[test]
    fn the_last_backup_before_the_kept_time_is_kept() {
        let backups = [backup(1), backup(2), backup(3), backup(4)];
        for (keep_from, gone) in [
            ("2026-02-01T00:00:00Z", vec![]),
            ("2026-03-01T12:00:00Z", vec![]),
            ("2026-03-03T00:59:59Z", vec!["1"]),
            ("2026-03-03T01:00:00Z", vec!["1", "2"]),
            ("2027-01-01T00:00:00Z", vec!["1", "2", "3"]),
        ] {
            let from = crate::time::parse_time(keep_from).unwrap();
            let found = &backups[..count_expired(&backups, from)];
            let found: Vec<&str> = found.iter().map(|backup| backup.name.as_str()).collect();
            assert_eq!(found, gone, "{keep_from}");
        }
    }
}
