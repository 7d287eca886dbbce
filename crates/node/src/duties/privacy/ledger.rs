//! The leader copies the ledger of erasures out of the cluster, and keeps that copy whole. It also
//! looks whether the backups still have what was erased.

use std::sync::Arc;
use std::time::Duration;

use holdfast_accounts::HISTORY_LEVEL;
use holdfast_backup::{BackupError, Keeper, Ledger, Place, oldest_copy};
use holdfast_markers::{crash_point, reached};
use holdfast_storage::engine::View;
use holdfast_storage::schema::ledger::{self, Stages};
use holdfast_storage::schema::realm;
use tokio::time::Instant;

use super::{Privacy, Stage, advance};
use crate::duties::TICK;
use crate::duties::backups::read_key;
use crate::shard::realms;
use crate::write::proposal;

/// The pause between two copies in a cluster without scheduled backups, seconds.
const INTERVAL_S: u64 = 60;
/// The longest pause after a copy that has failed.
const RETRY: Duration = Duration::from_secs(10);
/// The backups are examined once in this many intervals, and whenever more has become clean.
const INTERVALS_PER_LOOK: u32 = 20;

/// Runs while the node does, if there is a place for the ledger.
pub(crate) async fn keep(privacy: Arc<Privacy>) {
    let config = &privacy.shard.node.config;
    let Some(name) = config.ledger_place() else { return };
    let interval = Duration::from_secs(
        config
            .backup
            .as_ref()
            .map_or(INTERVAL_S, |backup| backup.log_interval_seconds),
    );
    let (mut place, mut keeper, mut pause) = (None, Keeper::default(), interval);
    // When the ledger was copied last, and the number that was asked for then.
    let mut copied: Option<(Instant, u64)> = None;
    // The same for the backups and the number that was clean.
    let mut examined: Option<(Instant, u64)> = None;
    let is_due = |last: Option<(Instant, u64)>, number, pause| {
        last.is_none_or(|(at, then)| then != number || at.elapsed() >= pause)
    };
    loop {
        tokio::time::sleep(TICK).await;
        let Ok(stages) = privacy.stages() else { return };
        let is_founded = matches!(
            privacy.shard.look(|view| realm::read(view, realms::DEFAULT)),
            Ok(Some(_))
        );
        if proposal::leading(&privacy.shard).is_err() || !privacy.has_level() || !is_founded {
            (copied, keeper) = (None, Keeper::default());
            continue;
        }
        if !is_due(copied, stages.asked, pause) {
            continue;
        }
        copied = Some((Instant::now(), stages.asked));
        let opened = place
            .take()
            .map_or_else(|| Place::open(name).map(|place| place.briefly()), Ok);
        let result = match opened {
            Ok(opened) => copy(&privacy, place.insert(opened), &mut keeper).await,
            Err(error) => Err(error),
        };
        pause = if result.is_ok() {
            interval
        } else {
            interval.min(RETRY)
        };
        report(&privacy, result.as_ref().err());
        if let (Some(place), Ok(()), Some(_)) = (&place, result, &config.backup)
            && stages.clean > stages.settled
            && is_due(examined, stages.clean, interval * INTERVALS_PER_LOOK)
        {
            examined = Some((Instant::now(), stages.clean));
            let why = settle(&privacy, place, &stages).await.err();
            privacy.note(
                Stage::Final,
                why.map(|why| format!("no more erasures become final: {why}")),
            );
        }
    }
}

/// Raises or ends the alarm about the ledger.
fn report(privacy: &Privacy, error: Option<&BackupError>) {
    let is_behind = |view: &dyn View| Ok(ledger::last(view)? > ledger::stages(view)?.value.recorded);
    let why = match error {
        None => None,
        Some(error @ (BackupError::Erasures(_) | BackupError::OtherFounding { .. })) => {
            Some(error.to_string())
        }
        Some(error) if privacy.shard.look(is_behind).unwrap_or(true) => Some(format!(
            "the ledger of erasures cannot be written, so a restore would undo the newest ones: {error}"
        )),
        // BACKUP_FAILS reports an outage of the same place, if it lasts.
        Some(error) if privacy.shard.node.config.backup.is_some() => {
            return tracing::warn!(%error, "the ledger of erasures cannot be checked");
        }
        Some(error) => Some(format!("the ledger of erasures cannot be checked: {error}")),
    };
    privacy.note(Stage::Recorded, why);
}

async fn copy(privacy: &Privacy, place: &Place, keeper: &mut Keeper) -> Result<(), BackupError> {
    let shard = &privacy.shard;
    let key = shard.node.config.ledger_key_file().map(read_key).transpose()?;
    let is_reserved = shard.check_place(place).await?;
    // The view is at least as new as this time.
    let (log_clock, view) = (shard.group.state().stamp.millis(), shard.group.view());
    let ledger = Ledger::new(place, &shard.node.cluster_id().to_string());
    let copied = keeper.copy(&ledger, &*view, log_clock, key.as_ref()).await;
    drop(view);
    for (first, last) in keeper.take_repaired() {
        tracing::warn!(
            first,
            last,
            "entries of the ledger of erasures were lost or damaged, and were written again"
        );
    }
    if copied.is_ok() {
        crash_point!("erasure.ledger-stored").await;
    }
    let has_level = shard.group.state().feature_level >= HISTORY_LEVEL;
    let noted = advance(&privacy.writer, |stages| {
        if let Ok(last) = copied {
            stages.recorded = stages.recorded.max(last);
            stages.is_kept |= has_level;
        } else if let Some(lost) = keeper.first_lost() {
            // No receipt may call these entries recorded until they are back.
            stages.recorded = stages.recorded.min(lost - 1);
        }
    });
    // If this fails, the next copy records it.
    drop(noted.await);
    copied?;
    // With scheduled backups, the archiver reserves the place after it has compared the log.
    if !is_reserved && shard.node.config.backup.is_none() {
        shard.reserve_place(place).await?;
    }
    Ok(())
}

/// Makes the clean erasures final whose orders are older than all that the place has.
async fn settle(privacy: &Privacy, place: &Place, stages: &Stages) -> Result<(), String> {
    let cluster_id = privacy.shard.node.cluster_id().to_string();
    let oldest = oldest_copy(place, &cluster_id)
        .await
        .map_err(|error| error.to_string())??;
    let settled = stages
        .orders
        .iter()
        .rfind(|order| order.number <= stages.clean && order.log_index <= oldest);
    if let Some(order) = settled {
        reached!("erasure.final");
        drop(
            advance(&privacy.writer, |stages| {
                stages.settled = stages.settled.max(order.number)
            })
            .await,
        );
    }
    Ok(())
}
