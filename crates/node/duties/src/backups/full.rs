//! Makes full backups, and deletes old ones. The node that archives the log does this.

use std::sync::Arc;
use std::time::Duration;

use holdfast_backup::{Deletion, Key, Manifest, Place, RetryPolicy, ShardCopy, delete_expired};
use holdfast_markers::reached;
use holdfast_node_base::budget::Priority;
use holdfast_node_base::config::BackupSection;
use holdfast_node_calls::call::Call;
use holdfast_node_calls::{Calls, router};
use holdfast_storage::schema::ledger;
use holdfast_wire::convert::time;
use holdfast_wire::internal::BackupStep;
use holdfast_wire::v1;
use tokio::time::Instant;

use super::alarm::track_need_for_full_backup;
use super::copy::BackupCopier;
use super::due::{DueReason, NextBackup, Schedule};
use super::{Problem, current_key, full_backup_interval, open_backup_location};
use crate::backups::Backups;

/// The longest interval between two ticks of the backup task, and the delay before the first. At
/// each tick, this node checks whether it is the log archiver and whether the backup key has
/// changed. During a backup, it writes a heartbeat instead.
const TICK_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// An incomplete backup counts as interrupted once the node that writes it has missed this many
/// heartbeats.
const MISSED_HEARTBEATS_MAX: u32 = 4;
/// Pause between two checks for whether a backup is due.
const CHECK_INTERVAL: Duration = Duration::from_secs(600);
/// How often expired backups are deleted, besides after each new backup. If full backups are rare,
/// an old one may expire long before the next is made.
const DELETION_INTERVAL: Duration = Duration::from_secs(86_400);
/// The pause before a failed backup is retried.
const RETRY_PAUSE: Duration = Duration::from_secs(60);
/// How long the cluster may take to record a backup.
const BACKUP_RECORD_TIMEOUT: Duration = Duration::from_secs(30);

/// Makes a full backup whenever one is due, while this node archives the log.
pub(crate) async fn make_full_backups(backups: Arc<Backups>) {
    let Some(section) = &backups.node.config.backup else {
        return;
    };
    let tick = TICK_INTERVAL_MAX.min(Duration::from_secs(section.log_interval_seconds));
    let retries = RetryPolicy::default()
        .with_retry_callback(|error| tracing::warn!(%error, "a request for a backup failed, and is retried"));
    let place = open_backup_location(&backups, section, Priority::Scheduled)
        .await
        .with_retries(retries);
    // Fail fast: the check for a due backup is retried anyway, and its failure raises the alarm.
    let brief = place.fail_fast();
    let cluster = backups.node.cluster_id().to_string();
    let interval_ms = full_backup_interval(section).as_secs() * 1_000;
    let mut maker = BackupMaker {
        backups: &backups,
        section,
        place: &place,
        schedule: Schedule::new(&brief, &cluster, interval_ms, tick * MISSED_HEARTBEATS_MAX),
        copier: BackupCopier::new(&backups, section, &place, tick),
        deleted: None,
    };
    // The time of the next check for a due backup, and the fingerprint of the backup key at the
    // last check. If the key changes, the check runs at once.
    let mut planned: Option<(Instant, Option<String>)> = None;
    tokio::time::sleep(TICK_INTERVAL_MAX - tick).await;
    loop {
        tokio::time::sleep(tick).await;
        let is_archiver = backups.archive.lock().is_archiver;
        let has_work = is_archiver || maker.copier.may_resume;
        // Without a leader, this node's state may be too stale to back up.
        if !has_work || backups.shard.group.confirmed_leader().is_none() {
            let mut state = backups.archive.lock();
            (state.full_problem, state.deletion_problem) = (None, None);
            state.unrestorable_since = None;
            (planned, maker.deleted) = (None, None);
            continue;
        }
        let key = current_key(section);
        let fingerprint = key.as_ref().ok().and_then(Option::as_ref).map(Key::fingerprint);
        if planned
            .as_ref()
            .is_some_and(|(time, known)| Instant::now() < *time && *known == fingerprint)
        {
            continue;
        }
        let checked = match key {
            Ok(key) => maker.back_up_if_due(key.as_ref(), is_archiver).await,
            Err(error) => Err(error.into()),
        };
        if matches!(checked, Err(Problem::Interrupted)) {
            continue;
        }
        planned = Some((
            Instant::now() + *checked.as_ref().unwrap_or(&RETRY_PAUSE),
            fingerprint,
        ));
        backups.archive.lock().full_problem = checked.err().map(|problem| problem.to_string());
    }
}

struct BackupMaker<'c> {
    backups: &'c Arc<Backups>,
    section: &'c BackupSection,
    place: &'c Place,
    schedule: Schedule<'c>,
    copier: BackupCopier<'c>,
    /// When this node last deleted all expired backups. `None`: not since the newest backup.
    deleted: Option<Instant>,
}

impl BackupMaker<'_> {
    /// Continues this node's backup, or makes one if it is due. Returns the pause until the next
    /// check.
    async fn back_up_if_due(&mut self, key: Option<&Key>, is_archiver: bool) -> Result<Duration, Problem> {
        // Make no full backup until the backup location is reserved for this cluster. The log
        // archiver reserves it once it has verified that the archive there matches this cluster's
        // log.
        if !self
            .backups
            .shard
            .check_backup_location(&self.place.fail_fast())
            .await?
        {
            return Ok(Duration::ZERO);
        }
        if self.copier.may_resume
            && let Some(made) = self.copier.resume_backup(&mut self.schedule, key).await?
        {
            self.handle_completed_backup(&made, None);
            record_backup(&self.backups.calls, &made).await;
        }
        if !is_archiver {
            return Ok(Duration::ZERO);
        }
        let (now, sure) = (self.backups.shard.steady_now(), self.copier.backup_time());
        let next = self.schedule.next_backup(key, now, sure).await?;
        track_need_for_full_backup(self.backups, next.is_needed_by_archive());
        let (newest, pause) = match next {
            NextBackup::InProgress(_) => return Ok(Duration::ZERO),
            // The node that made this backup may have failed before it recorded the backup in the
            // cluster.
            NextBackup::After(newest) => (*newest, CHECK_INTERVAL),
            NextBackup::Due(why) => {
                let made = self.copier.make_backup(key).await?;
                self.handle_completed_backup(&made, Some(why));
                // After a key change, check again at once. The last log file with the old key may
                // end after this backup's state, and then another backup is due.
                (
                    made,
                    if why == DueReason::Key {
                        Duration::ZERO
                    } else {
                        CHECK_INTERVAL
                    },
                )
            }
        };
        record_backup(&self.backups.calls, &newest).await;
        if self.section.keep_days > 0
            && self
                .deleted
                .is_none_or(|deleted| deleted.elapsed() >= DELETION_INTERVAL)
        {
            let problem = self.delete_expired().await;
            self.deleted = problem.is_none().then(Instant::now);
            self.backups.archive.lock().deletion_problem = problem;
        }
        Ok(pause)
    }

    /// Notes that a backup is complete. `why` is the reason that it was due, or `None` for a backup
    /// that was resumed.
    fn handle_completed_backup(&mut self, made: &Manifest, why: Option<DueReason>) {
        reached!("backup.full-complete");
        tracing::info!(
            name = made.name,
            bytes = made.bytes(),
            due_to = why.map(tracing::field::debug),
            "a scheduled backup is complete"
        );
        self.deleted = None;
        track_need_for_full_backup(self.backups, false);
    }

    /// Deletes expired backups. Returns the reason if some of them could not be deleted.
    async fn delete_expired(&self) -> Option<String> {
        let (shard, cluster) = (&self.backups.shard, self.backups.node.cluster_id().to_string());
        let (Ok(now), Ok(stages)) = (
            shard.safe_time(&*shard.group.view()),
            shard.read_applied(ledger::stages),
        ) else {
            return Some("this node cannot read its state".to_owned());
        };
        let keep_from = now.minus(self.section.keep_days * 86_400_000);
        let is_restored = !stages.value.ancestors.is_empty();
        let deletion = delete_expired(self.place, (&cluster, is_restored), keep_from, now).await;
        let Deletion { deleted, problems } = deletion.unwrap_or_else(|error| Deletion {
            deleted: Vec::new(),
            problems: vec![error],
        });
        if !deleted.is_empty() && self.place.keeps_versions() {
            tracing::warn!(
                names = ?deleted,
                "old backups were marked as deleted, but the bucket keeps them as old versions until a lifecycle rule removes them"
            );
        } else if !deleted.is_empty() {
            tracing::info!(names = ?deleted, "old backups were deleted");
        }
        for error in &problems {
            tracing::warn!(%error, "old backups cannot be deleted");
        }
        problems.first().map(ToString::to_string)
    }
}

/// Tells the cluster about a backup, so that its age can be watched. A failure does not make the
/// backup useless, and the next check retries this.
async fn record_backup(calls: &Calls, manifest: &Manifest) {
    let state_time = manifest.shard().ok().and_then(ShardCopy::time);
    let step = BackupStep {
        backup: Some(v1::Backup {
            name: manifest.name.clone(),
            state_time: state_time.map(time::timestamp),
            size_bytes: manifest.bytes(),
        }),
    };
    let call = Call::internal(BACKUP_RECORD_TIMEOUT);
    if let Err(failure) = Box::pin(router::route(calls, &step, &call, None)).await {
        tracing::warn!(
            name = manifest.name,
            reason = ?failure.reason(),
            "the cluster does not know of a complete backup yet, so holdfast_backup_age_seconds is too high; the node tries again"
        );
    }
}
