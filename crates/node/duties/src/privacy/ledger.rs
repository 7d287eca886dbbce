//! The leader copies the erasure ledger to the backup location, and repairs that copy. It also
//! checks whether backups still have erased data, and whether a restore has missed erasures.

use std::sync::Arc;
use std::time::Duration;

use holdfast_backup::{
    BackupError, Keys, Ledger, LedgerCopier, OldestBackupData, Place, RelatedLedgerCursors,
};
use holdfast_markers::{crash_point, reached};
use holdfast_node_shard::write::proposal;
use holdfast_node_shard::{Shard, realms};
use holdfast_storage::engine::View;
use holdfast_storage::schema::ledger::{self, Order, Stages};
use holdfast_storage::schema::realm;
use tokio::time::Instant;
use tonic::Status;

use super::{Privacy, Stage, update_erasure_stages};
use crate::LOG_CLOCK_TICK;
use crate::backups::read_key;

/// The longest pause before a failed copy of the ledger is retried.
const RETRY_PAUSE: Duration = Duration::from_secs(10);
/// The backups are checked for erased data once every this many ledger intervals (the pauses
/// between two copies of the erasure ledger). They are also checked after an erasure compaction,
/// and after a repair of the ledger.
const LEDGER_INTERVALS_PER_BACKUP_CHECK: u32 = 20;

/// Copies the ledger periodically while this node leads, if a backup location is configured for it.
pub(crate) async fn copy_periodically(privacy: Arc<Privacy>) {
    let config = &privacy.shard.node.config;
    let Some(name) = config.ledger_place() else { return };
    let interval = config.ledger_interval();
    let (mut place, mut copier, mut pause) = (None, LedgerCopier::new(interval), interval);
    let (mut predecessors, mut replaced_by) = (RelatedLedgerCursors::default(), String::new());
    // When the erasure ledger was last copied, and up to which erasure a copy had been requested by
    // then.
    let mut copied: Option<(Instant, u64)> = None;
    // When the backups were last checked, and the last erasure that all members had compacted by
    // then.
    let mut examined: Option<(Instant, u64)> = None;
    let is_due = |last: Option<(Instant, u64)>, number, pause| {
        last.is_none_or(|(at, then)| then != number || at.elapsed() >= pause)
    };
    loop {
        tokio::time::sleep(LOG_CLOCK_TICK).await;
        let Ok(stages) = privacy.stages() else { return };
        let has_realm = matches!(
            privacy
                .shard
                .read_applied(|view| realm::read(view, realms::DEFAULT)),
            Ok(Some(_))
        );
        if proposal::leader_term(&privacy.shard).is_err() || !has_realm {
            (copied, examined, copier) = (None, None, LedgerCopier::new(interval));
            continue;
        }
        // If a restore has just fenced this cluster, copy the erasure ledger at once, because the
        // restore waits for that copy.
        if !is_due(copied, stages.asked, pause) && stages.replaced_by == replaced_by {
            continue;
        }
        stages.replaced_by.clone_into(&mut replaced_by);
        copied = Some((Instant::now(), stages.asked));
        let opened = place
            .take()
            .map_or_else(|| Place::open(name).map(|place| place.fail_fast()), Ok);
        let result = match opened {
            Ok(opened) => copy_ledger(&privacy, place.insert(opened), &mut copier).await,
            Err(error) => Err(error),
        };
        pause = if result.is_ok() {
            interval
        } else {
            interval.min(RETRY_PAUSE)
        };
        update_alarm(&privacy, result.as_ref().err());
        if log_repaired_entries(&mut copier) {
            // The location's content may have changed since the last check, for example after a
            // late mount.
            examined = None;
        }
        let (Some(place), Ok(())) = (&place, result) else {
            continue;
        };
        if let Err(error) =
            check_erasures_of_related_clusters(&privacy, place, &stages, &mut predecessors).await
        {
            tracing::warn!(%error, "the ledgers of the clusters before this one cannot be checked");
        }
        if config.backup.is_some()
            && stages.clean > 0
            && is_due(
                examined,
                stages.clean,
                interval * LEDGER_INTERVALS_PER_BACKUP_CHECK,
            )
        {
            examined = Some((Instant::now(), stages.clean));
            let why = mark_erasures_final(&privacy, place, &stages).await.err();
            privacy.set_erasure_blocker(
                Stage::Final,
                why.map(|why| format!("no more erasures become final: {why}")),
            );
        }
    }
}

/// Raises or clears the alarm that the erasure ledger cannot be copied to the backup location.
fn update_alarm(privacy: &Privacy, error: Option<&BackupError>) {
    let is_behind = |view: &dyn View| Ok(ledger::last(view)? > ledger::stages(view)?.value.recorded);
    let why = match error {
        None => None,
        Some(
            error @ (BackupError::Erasures(_)
            | BackupError::OtherBootstrap { .. }
            | BackupError::OfOriginal { .. }),
        ) => Some(error.to_string()),
        Some(error) if privacy.shard.read_applied(is_behind).unwrap_or(true) => Some(format!(
            "the ledger of erasures cannot be written, so a restore would undo the newest ones: {error}"
        )),
        // The alarm BACKUP_FAILS reports a lasting outage of the same location.
        Some(error) if privacy.shard.node.config.backup.is_some() => {
            return tracing::warn!(%error, "the ledger of erasures cannot be checked");
        }
        Some(error) => Some(format!("the ledger of erasures cannot be checked: {error}")),
    };
    privacy.set_erasure_blocker(Stage::Recorded, why);
}

async fn copy_ledger(privacy: &Privacy, place: &Place, copier: &mut LedgerCopier) -> Result<(), BackupError> {
    let shard = &privacy.shard;
    let key = shard.node.config.ledger_key_file().map(read_key).transpose()?;
    let is_reserved = shard.check_backup_location(place).await?;
    // Read the log clock first, so that the view is at least as new as that time.
    let (log_clock, view) = (shard.group.state().stamp.millis(), shard.group.view());
    let ledger = Ledger::new(place, &shard.node.cluster_id().to_string());
    let copied = copier.copy(&ledger, &*view, log_clock, key.as_ref()).await;
    drop(view);
    if copied.is_ok() {
        crash_point!("erasure.ledger-stored").await;
    }
    let noted = update_erasure_stages(&privacy.writer, |stages| {
        if let Ok(last) = copied {
            stages.recorded = stages.recorded.max(last);
            stages.is_kept = true;
        } else if let Some(lost) = copier.first_missing_entry() {
            // The backup location has lost ledger entries. Erasure receipts must not report them as
            // recorded until they are copied again.
            stages.recorded = stages.recorded.min(lost - 1);
        }
    });
    // If this write fails, the next copy records the progress.
    drop(noted.await);
    copied?;
    // With scheduled backups, the log archiver reserves the backup location instead, after it has
    // compared the archive with this node's log.
    if !is_reserved && shard.node.config.backup.is_none() {
        shard.reserve_backup_location(place).await?;
    }
    Ok(())
}

/// Copies the erasure ledger a last time when a node shuts down, whether it leads or not.
pub(crate) async fn copy_final_ledger(shard: &Shard, place: &Place) -> Result<(), BackupError> {
    let config = &shard.node.config;
    shard.check_backup_location(place).await?;
    let key = config.ledger_key_file().map(read_key).transpose()?;
    let (log_clock, view) = (shard.group.state().stamp.millis(), shard.group.view());
    let ledger = Ledger::new(place, &shard.node.cluster_id().to_string());
    let copier = LedgerCopier::new(config.ledger_interval());
    copier.finish(&ledger, &*view, log_clock, key.as_ref()).await
}

/// Logs the entries of the erasure ledger that the last copy has repaired in the backup location.
/// Returns whether there were any.
fn log_repaired_entries(copier: &mut LedgerCopier) -> bool {
    let repaired = copier.take_repaired_ranges();
    for (first, last) in &repaired {
        tracing::warn!(
            first,
            last,
            "entries of the ledger of erasures were lost or damaged, and were written again"
        );
    }
    !repaired.is_empty()
}

/// Raises an alarm if a related cluster, such as the one that this cluster was restored from, has
/// erased accounts or changed deletions, holds or merges since the restore.
async fn check_erasures_of_related_clusters(
    privacy: &Privacy,
    place: &Place,
    stages: &Stages,
    predecessors: &mut RelatedLedgerCursors,
) -> Result<(), BackupError> {
    let config = &privacy.shard.node.config;
    let key = config.ledger_key_file().map(read_key).transpose()?;
    let keys = Keys {
        keys: Vec::from_iter(key),
        allow_unencrypted: true,
    };
    let why = predecessors.find_cluster_with_missed_erasures(place, stages, &keys).await?.map(|old| {
        format!(
            "cluster {old} has erased people, or changed deletions, holds or merges, after this cluster was restored. \
             This cluster lacks those changes. Stop both, and run `holdfast recover DATA_DIR --config NEW_FILE --replace \
             --erasures-of {old}` with the directory of this cluster's leader. A copy for tests needs a backup location of its own instead"
        )
    });
    privacy.set_erasure_blocker(Stage::Repeated, why);
    Ok(())
}

/// Marks erasures as final once no data file or backup has the erased data: all members have
/// compacted their files, and the backup location has nothing from before that compaction was
/// requested. Reverts the mark if an older backup has appeared.
async fn mark_erasures_final(privacy: &Privacy, place: &Place, stages: &Stages) -> Result<(), String> {
    let cluster_id = privacy.shard.node.cluster_id().to_string();
    let found = OldestBackupData::read(place, &cluster_id)
        .await
        .map_err(|error| error.to_string())?;
    let clean = stages.orders.iter().filter(|order| order.number <= stages.clean);
    let (past, open): (Vec<&Order>, Vec<&Order>) = clean.partition(|order| order.log_index <= found.oldest);
    let settled = past.last().map_or(0, |order| order.number);
    let is_contradicted = open.first().is_some_and(|order| order.number <= stages.settled);
    if is_contradicted {
        tracing::warn!(
            "the backup location may have data from before erasures that receipts have called final; they no longer do"
        );
    } else if settled > stages.settled && found.doubt.is_none() {
        reached!("erasure.final");
    } else {
        let is_waiting = stages.clean > stages.settled;
        return found.doubt.filter(|_| is_waiting).map_or(Ok(()), Err);
    }
    let stored = update_erasure_stages(&privacy.writer, |stages| stages.settled = settled).await;
    stored
        .map(drop)
        .map_err(|failure| Status::from(failure).message().to_owned())
}
