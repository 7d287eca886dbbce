//! Makes full backups, and deletes old ones. The node that archives the log does this.

use std::sync::Arc;
use std::time::Duration;

use holdfast_backup::{
    Deletion, Key, Manifest, Pace, Patience, Place, ShardCopy, Source, Writer, delete_expired,
    scheduled_name, time_text,
};
use holdfast_consensus::StateExport;
use holdfast_markers::reached;
use holdfast_types::Millis;
use holdfast_wire::convert::time;
use holdfast_wire::internal::BackupStep;
use holdfast_wire::v1;
use tokio::time::Instant;

use super::due::{Next, Schedule, Why};
use super::{Problem, open_place, present_key};
use crate::calls::call::Call;
use crate::calls::{Calls, router};
use crate::config::BackupSection;
use crate::duties::backups::Backups;
use crate::shard::SHARD;
use crate::streams::bulk_reads::Priority;

/// Pause after the start, and the longest tick. At each tick, this node checks whether it archives
/// the log and whether the key has changed, or gives a sign of life while it makes a backup.
const TICK_MAX: Duration = Duration::from_secs(10);
/// An incomplete backup counts as interrupted after this many ticks without a sign of life.
const SILENT_TICKS: u32 = 4;
/// Pause between two looks for whether a backup is due.
const LOOK: Duration = Duration::from_secs(600);
/// Pause after a failure.
const RETRY: Duration = Duration::from_secs(60);
/// How long the cluster may take to record a backup.
const RECORD: Duration = Duration::from_secs(30);

/// Makes a full backup whenever one is due, while this node archives the log.
pub(crate) async fn make_full_backups(backups: Arc<Backups>) {
    let Some(section) = &backups.node.config.backup else {
        return;
    };
    let tick = TICK_MAX.min(Duration::from_secs(section.log_interval_seconds));
    let patience = Patience::default()
        .reporting(|error| tracing::warn!(%error, "a request for a backup failed, and is repeated"));
    let place = open_place(&backups, section).await.with_patience(patience);
    // A look is repeated anyway, and its failure raises the alarm.
    let brief = place.briefly();
    let cluster = backups.node.cluster_id().to_string();
    let interval_ms = section.full_interval_hours * 3_600_000;
    let mut maker = Maker {
        backups: &backups,
        section,
        place: &place,
        schedule: Schedule::new(&brief, &cluster, interval_ms, tick * SILENT_TICKS),
        tick,
        has_deleted: false,
    };
    // When to look next, unless the key no longer has this fingerprint.
    let mut planned: Option<(Instant, Option<String>)> = None;
    tokio::time::sleep(TICK_MAX - tick).await;
    loop {
        tokio::time::sleep(tick).await;
        let is_archiver = backups.archive.lock().is_archiver;
        // Without a leader, the state may be old.
        if !is_archiver || backups.shard.group.confirmed_leader().is_none() {
            let mut state = backups.archive.lock();
            (state.full_problem, state.deletion_problem) = (None, None);
            (planned, maker.has_deleted) = (None, false);
            continue;
        }
        let key = present_key(section);
        let fingerprint = key.as_ref().ok().and_then(Option::as_ref).map(Key::fingerprint);
        if planned
            .as_ref()
            .is_some_and(|(time, known)| Instant::now() < *time && *known == fingerprint)
        {
            continue;
        }
        let looked = match key {
            Ok(key) => maker.look(key.as_ref()).await,
            Err(error) => Err(error.into()),
        };
        planned = Some((Instant::now() + *looked.as_ref().unwrap_or(&RETRY), fingerprint));
        backups.archive.lock().full_problem = looked.err().map(|problem| problem.to_string());
    }
}

struct Maker<'c> {
    backups: &'c Arc<Backups>,
    section: &'c BackupSection,
    place: &'c Place,
    schedule: Schedule<'c>,
    tick: Duration,
    /// Whether this node has deleted all that had expired, since the newest backup.
    has_deleted: bool,
}

impl Maker<'_> {
    /// Makes a backup if one is due. Returns the pause until the next look.
    async fn look(&mut self, key: Option<&Key>) -> Result<Duration, Problem> {
        let (newest, pause) = match self.schedule.next(key, self.backups.node.clock.now()).await? {
            Next::InProgress => return Ok(Duration::ZERO),
            // The node that made it may have failed before the cluster knew of it.
            Next::After(newest) => (*newest, LOOK),
            Next::Due(why) => {
                let made = self.make(key).await?;
                reached!("backup.full-complete");
                tracing::info!(
                    name = made.name,
                    bytes = made.bytes(),
                    due_to = ?why,
                    "a scheduled backup is complete"
                );
                self.has_deleted = false;
                // The last log file with the old key may end after this backup's state.
                (made, if why == Why::Key { Duration::ZERO } else { LOOK })
            }
        };
        record(&self.backups.calls, &newest).await;
        if self.section.keep_days > 0 && !self.has_deleted {
            let problem = self.delete_old().await;
            self.has_deleted = problem.is_none();
            self.backups.archive.lock().deletion_problem = problem;
        }
        Ok(pause)
    }

    /// Deletes what has expired. Returns why some of it is still there.
    async fn delete_old(&self) -> Option<String> {
        let (now, cluster) = (
            self.backups.node.clock.now(),
            self.backups.node.cluster_id().to_string(),
        );
        let keep_from = now.minus(self.section.keep_days * 86_400_000);
        let deletion = delete_expired(self.place, &cluster, keep_from, now).await;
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

    /// Makes a backup of this node's state.
    async fn make(&self, key: Option<&Key>) -> Result<Manifest, Problem> {
        let backups = self.backups;
        let export = backups.shard.group.export_state(backups.shard.group.view())?;
        let export = export.ok_or(Problem::NoState)?;
        let _running = backups.streams.running_backups.begin();
        // Names and manifests have whole seconds.
        let now = Millis(backups.node.clock.now().0 / 1_000 * 1_000);
        let reserved = self.place.reserve(&scheduled_name(now)).await?;
        let source = Source {
            create_time: time_text(now),
            cluster_id: backups.node.cluster_id().to_string(),
            node_id: backups.node.id(),
            release: env!("CARGO_PKG_VERSION").to_owned(),
            shard: SHARD.0,
            log_index: export.position().index,
            log_term: export.position().term,
            log_time: time_text(export.state().stamp.millis()),
            feature_level: export.state().feature_level,
            state_digest: export.state().digest,
        };
        let writer = Writer::begin(&reserved, source, key);
        let made = tokio::select! {
            biased;
            made = Box::pin(self.copy(Box::new(export), writer)) => made,
            never = reserved.keep_alive(self.tick) => match never {},
        };
        if made.is_err() {
            reserved.discard().await;
        }
        made
    }

    async fn copy(&self, mut export: Box<StateExport>, mut writer: Writer<'_>) -> Result<Manifest, Problem> {
        let mut pace = Pace::new(self.section.rate_mb_max as f64);
        loop {
            let reads = &self.backups.streams.bulk_reads;
            let (returned, chunk) = reads
                .run(Priority::Lowest, export, |export| export.next_chunk())
                .await;
            export = returned;
            let Some(chunk) = chunk.map_err(std::io::Error::other)? else {
                return Ok(writer.finish().await?);
            };
            let bytes = chunk.len();
            writer.add(chunk).await?;
            pace.copied(bytes).await;
        }
    }
}

/// Tells the cluster about a backup, so that its age can be watched. A failure does not make the
/// backup useless, and the next look repeats this.
async fn record(calls: &Calls, manifest: &Manifest) {
    let state_time = manifest.shard().ok().and_then(ShardCopy::time);
    let step = BackupStep {
        backup: Some(v1::Backup {
            name: manifest.name.clone(),
            state_time: state_time.map(time::timestamp),
            size_bytes: manifest.bytes(),
        }),
    };
    let call = Call::of_the_cluster(RECORD);
    if let Err(failure) = Box::pin(router::route(calls, &step, &call, None)).await {
        tracing::warn!(
            name = manifest.name,
            reason = ?failure.reason(),
            "the cluster does not know of a complete backup yet, so holdfast_backup_age_seconds is too high; the node tries again"
        );
    }
}
