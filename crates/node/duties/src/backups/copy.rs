//! Copies this node's state into a scheduled backup.
//!
//! The state is read from a snapshot that the engine keeps across restarts. So if the node is
//! restarted, or the backup location fails for long, the node continues its backup from the stored
//! progress. No other node can do that, because each has the state of another log index by then.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use holdfast_backup::{
    Key, Manifest, Place, RateLimiter, Reservation, Source, Writer, scheduled_backup_name, time_text,
};
use holdfast_consensus::StateExport;
use holdfast_markers::{reached, unlucky};
use holdfast_node_base::budget::{Priority, yield_cpu};
use holdfast_node_base::config::BackupSection;
use holdfast_node_shard::{SHARD, size_of};
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::kept::KEPT_VIEW_IDLE_MAX;
use holdfast_types::{Family, Millis};
use tokio::time::Instant;

use super::Problem;
use super::alarm::track_need_for_full_backup;
use super::due::Schedule;
use crate::backups::Backups;

/// The name under which the engine keeps the snapshot of a backup, so that the backup can resume.
const RESUMABLE_SNAPSHOT_NAME: &str = "scheduled";

/// Makes and continues the backups of this node.
pub(super) struct BackupCopier<'c> {
    backups: &'c Backups,
    section: &'c BackupSection,
    place: &'c Place,
    /// The interval of the heartbeats that show other nodes that the backup is in progress.
    tick: Duration,
    /// Whether the engine may still have the snapshot of an interrupted backup.
    pub(super) may_resume: bool,
    /// Whether the engine dropped the backup's resumable snapshot during the last attempt. The next
    /// attempt then reads an ordinary snapshot, which needs less disk space.
    has_lost_view: bool,
    /// When the last backup attempt that made progress ended, or else when this node started.
    progressed: Instant,
}

impl<'c> BackupCopier<'c> {
    pub(super) fn new(
        backups: &'c Backups,
        section: &'c BackupSection,
        place: &'c Place,
        tick: Duration,
    ) -> Self {
        BackupCopier {
            backups,
            section,
            place,
            tick,
            may_resume: true,
            has_lost_view: false,
            progressed: Instant::now(),
        }
    }

    /// Makes a backup of the present state.
    pub(super) async fn make_backup(&mut self, key: Option<&Key>) -> Result<Manifest, Problem> {
        let shard = &self.backups.shard;
        let mut kept = None;
        if !std::mem::take(&mut self.has_lost_view) {
            self.may_resume = true;
            let view = shard.engine.kept_views().keep(RESUMABLE_SNAPSHOT_NAME).await;
            let warn = |error: &EngineError| tracing::warn!(%error, "this backup cannot be continued if it is interrupted");
            kept = view.inspect_err(warn).ok().map(Arc::from);
        }
        let is_kept = kept.is_some();
        let (export, source) = self.export(kept.unwrap_or_else(|| shard.group.view()), is_kept)?;
        let reserved = self
            .place
            .reserve(&scheduled_backup_name(self.backup_time()))
            .await?;
        let writer = Writer::begin(&reserved, source, key);
        self.copy_state(export, &reserved, writer).await
    }

    /// Completes a backup that this node has begun earlier. `None`: there is none that it can
    /// continue, or a later one is complete.
    pub(super) async fn resume_backup(
        &mut self,
        schedule: &mut Schedule<'_>,
        key: Option<&Key>,
    ) -> Result<Option<Manifest>, Problem> {
        // Release the backup's snapshot after too long without progress, because it still contains
        // accounts that were purged since. The engine would not release it while the backup
        // location fails, because each attempt reopens it.
        if self.progressed.elapsed() >= KEPT_VIEW_IDLE_MAX {
            self.release_view().await;
            return Ok(None);
        }
        let view = self
            .backups
            .shard
            .engine
            .kept_views()
            .open(RESUMABLE_SNAPSHOT_NAME)
            .await;
        let found = view.ok().flatten().map(|view| self.export(view.into(), true));
        if let Some(Ok((export, source))) = found {
            let (newest, unfinished) = schedule.newest_backups(self.backup_time()).await?;
            let next = schedule
                .next_backup_after(newest, key, [self.backup_time(); 2])
                .await?;
            track_need_for_full_backup(self.backups, next.is_needed_by_archive());
            for name in unfinished {
                let progress = self.place.fail_fast().progress(&name, key).await?;
                let Some(progress) = progress.filter(|progress| progress.is_of(&source)) else {
                    continue;
                };
                let Some(export) = export.after(progress.bookmark().last_row()) else {
                    break;
                };
                let copied_bytes = progress.bookmark().bytes();
                tracing::info!(name, copied_bytes, "an interrupted backup is continued");
                let reserved = self.place.take_over(&name).await?;
                let writer = Writer::resume(&reserved, progress, key);
                return self.copy_state(export, &reserved, writer).await.map(Some);
            }
        }
        self.release_view().await;
        Ok(None)
    }

    /// The time for a backup's name and manifest, in whole seconds. Backups are ordered by this
    /// time, so it excludes unconfirmed clock jumps, which may still be undone.
    pub(super) fn backup_time(&self) -> Millis {
        let shard = &self.backups.shard;
        // A read error can be ignored here, because it has already stopped the node.
        let recorded_ms = shard.unconfirmed_ms(&*shard.group.view()).unwrap_or_default();
        let (now, doubt) = shard.time_estimate(shard.group.state().stamp, recorded_ms);
        Millis(now.minus(doubt.unconfirmed_ms).0 / 1_000 * 1_000)
    }

    fn export(&self, view: Arc<dyn View>, is_kept: bool) -> Result<(StateExport, Source), Problem> {
        let Backups { node, shard, .. } = self.backups;
        let export = shard.group.export_state(view)?.ok_or(Problem::NoState)?;
        let source = Source {
            create_time: time_text(self.backup_time()),
            cluster_id: node.cluster_id().to_string(),
            node_id: node.id(),
            release: env!("CARGO_PKG_VERSION").to_owned(),
            shard: SHARD.0,
            log_index: export.position().index,
            log_term: export.position().term,
            log_time: time_text(export.state().stamp.millis()),
            feature_level: export.state().feature_level,
            state_digest: export.state().digest,
            disk_bytes: size_of(&shard.engine.usage().unwrap_or_default(), &Family::STATE),
            root_key: Some(export.root_key().to_owned()),
            kept_state: is_kept.then(|| RESUMABLE_SNAPSHOT_NAME.to_owned()),
        };
        Ok((export, source))
    }

    /// Writes the rest of a backup. After a failure, it keeps the partial backup if that can be
    /// resumed.
    async fn copy_state(
        &mut self,
        export: StateExport,
        reserved: &Reservation<'_>,
        mut writer: Writer<'_>,
    ) -> Result<Manifest, Problem> {
        let streams = &self.backups.streams;
        let _running = streams.running_backups.begin(&export);
        let pace = RateLimiter::new(self.section.rate_mb_max as f64);
        let chunks = stream::try_unfold((Box::new(export), pace), |(export, mut pace)| async move {
            if unlucky!("backup.interrupted") {
                return Err(Problem::Interrupted);
            }
            let read = |export: &mut Box<StateExport>| export.next_chunk_with(&yield_cpu);
            let (export, chunk) = streams.node.budget.run(Priority::Scheduled, export, read).await;
            let chunk = chunk.map_err(|error| match error {
                EngineError::NotKept { .. } => Problem::ViewLost(error),
                other => io::Error::other(other).into(),
            })?;
            pace.copied(chunk.as_ref().map_or(0, |chunk| chunk.len())).await;
            Ok(chunk.map(|chunk| (chunk, (export, pace))))
        });
        let before = writer.progress().bookmark().bytes();
        let made = tokio::select! {
            biased;
            made = Box::pin(writer.write(chunks.boxed())) => made,
            never = reserved.keep_alive(self.tick) => match never {},
        };
        if writer.progress().bookmark().bytes() > before {
            self.progressed = Instant::now();
        }
        if let Err(problem) = &made {
            let is_resumable = match problem {
                Problem::Backup(error) => error.is_resumable(),
                other => matches!(other, Problem::Interrupted),
            };
            if is_resumable && writer.progress().kept_state().is_some() {
                return made;
            }
            self.has_lost_view = matches!(problem, Problem::ViewLost(_));
            reached!("backup.discarded");
            reserved.discard().await;
        }
        self.release_view().await;
        made
    }

    async fn release_view(&mut self) {
        self.may_resume = false;
        if let Err(error) = self
            .backups
            .shard
            .engine
            .kept_views()
            .release(RESUMABLE_SNAPSHOT_NAME)
            .await
        {
            tracing::warn!(%error, "the state that was kept for a backup takes disk space for another day");
        }
    }
}
