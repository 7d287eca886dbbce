//! The leader copies the ledger of erasures out of the cluster, and looks whether the backups still
//! have what was erased.

use std::sync::Arc;
use std::time::Duration;

use holdfast_backup::{BackupError, Ledger, Place, oldest_copy};
use holdfast_markers::{crash_point, reached};
use holdfast_storage::schema::ledger::{self, Stages};
use tokio::time::Instant;

use super::{Privacy, Stage, advance};
use crate::duties::TICK;
use crate::duties::backups::present_key;
use crate::write::proposal;

/// The pause between two copies in a cluster without scheduled backups, seconds.
const INTERVAL_S: u64 = 60;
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
    let mut place = None;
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
        if proposal::leading(&privacy.shard).is_err()
            || !privacy.has_level()
            || !is_due(copied, stages.asked, interval)
        {
            continue;
        }
        copied = Some((Instant::now(), stages.asked));
        let opened = place
            .take()
            .map_or_else(|| Place::open(name).map(|place| place.briefly()), Ok);
        let result = match opened {
            Ok(opened) => copy(&privacy, place.insert(opened)).await,
            Err(error) => Err(error),
        };
        let is_behind = privacy
            .shard
            .look(ledger::last)
            .is_ok_and(|last| last > stages.recorded);
        let why = result.as_ref().err().filter(|_| is_behind);
        privacy.note(Stage::Recorded, why.map(|error| format!("the ledger of erasures cannot be written, so a restore would undo the newest ones: {error}")));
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

async fn copy(privacy: &Privacy, place: &Place) -> Result<(), BackupError> {
    let shard = &privacy.shard;
    let key = shard
        .node
        .config
        .backup
        .as_ref()
        .map(present_key)
        .transpose()?
        .flatten();
    // The view is at least as new as this time.
    let (log_clock, view) = (shard.group.state().stamp.millis(), shard.group.view());
    let ledger = Ledger::new(place, &shard.node.cluster_id().to_string());
    let last = ledger.continue_from(&*view, log_clock, key.as_ref()).await?;
    drop(view);
    crash_point!("erasure.ledger-stored").await;
    // If this fails, the next copy records it.
    drop(
        advance(&privacy.writer, |stages| {
            stages.recorded = stages.recorded.max(last)
        })
        .await,
    );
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
