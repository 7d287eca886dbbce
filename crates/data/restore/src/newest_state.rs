//! Refuses to restore a state as the newest one if the backup locations show a later state.

use std::time::Duration;

use holdfast_backup::{
    BackupError, ChosenBackup, ClusterFamily, Liveness, RefusalKind, SCHEDULED_BACKUP_PREFIX, time_text,
};
use holdfast_consensus::PointInTime;

use crate::load::ReplayEstimate;

/// How far the archived log may lag behind the leader's last heartbeat in the backup location. The
/// limit is five heartbeat intervals if that is longer.
const TOLERATED_ARCHIVE_LAG_MIN: Duration = Duration::from_secs(30);

/// Fails if the newest state is wanted, but the backup locations show a later one.
///
/// # Errors
/// Also if a location is unreachable, or the archived log has a gap.
pub async fn require_newest_state(kin: &ClusterFamily, chosen: &ChosenBackup) -> Result<(), BackupError> {
    if chosen.until != Some(PointInTime::Newest) {
        return Ok(());
    }
    let reach = ReplayEstimate::estimate(chosen, &kin.keys).await?;
    require_no_successor(kin, chosen, &reach)?;
    require_no_later_activity(kin, chosen, &reach).await
}

pub(crate) fn require_no_successor(
    kin: &ClusterFamily,
    chosen: &ChosenBackup,
    reach: &ReplayEstimate,
) -> Result<(), BackupError> {
    match kin
        .successors
        .last()
        .filter(|_| chosen.until == Some(PointInTime::Newest))
    {
        None => Ok(()),
        Some(newest) => Err(not_newest_error(
            format!(
                "cluster {} was replaced, and {newest} is the newest generation",
                kin.lineage.cluster_id
            ),
            "leave out --cluster to get the newest generation",
            reach,
        )),
    }
}

/// Fails if a ledger shows that this cluster, or one restored from it, ran after the state. A
/// restore without `--replace` or `--copy` records no generation, so only the ledgers reveal it.
pub(crate) async fn require_no_later_activity(
    kin: &ClusterFamily,
    chosen: &ChosenBackup,
    reach: &ReplayEstimate,
) -> Result<(), BackupError> {
    let (id, all) = (&kin.lineage.cluster_id, Liveness::all(&kin.places).await?);
    let Some(own) = all.get(id).filter(|_| chosen.until == Some(PointInTime::Newest)) else {
        return Ok(());
    };
    let silent_at = own.log_clock().plus(own.heartbeat_timeout().as_millis() as u64);
    for (other, life) in &all {
        let counts = kin.lineage.relatives.get(other).or(kin.lineage.stored.get(other));
        let is_later = match counts {
            Some(counts) => *counts && life.log_clock() > own.log_clock(),
            None => life.log_clock() > silent_at,
        };
        if is_later && life.ancestors().contains(id) {
            return Err(not_newest_error(
                format!(
                    "cluster {other} was restored from {id}, and has run until {}",
                    time_text(life.log_clock())
                ),
                &format!("use --cluster {other}, or --not-erasures-of {other} if that was a test"),
                reach,
            ));
        }
    }
    let lag = match reach.has_log {
        true => TOLERATED_ARCHIVE_LAG_MIN.max(own.heartbeat_interval() * 5),
        false if chosen.manifest.name.starts_with(SCHEDULED_BACKUP_PREFIX) => own.heartbeat_timeout(),
        // Without a log archive, the operator expects only the state at the time of the backup.
        false => return Ok(()),
    };
    match reach.time.plus(lag.as_millis() as u64) < own.log_clock() {
        false => Ok(()),
        true => Err(not_newest_error(
            format!(
                "cluster {id} has run until {}, but its archived log is lost or ends early",
                time_text(own.log_clock())
            ),
            "if one of its nodes is left, start it or use `holdfast recover`",
            reach,
        )),
    }
}

fn not_newest_error(why: String, advice: &str, reach: &ReplayEstimate) -> BackupError {
    RefusalKind::State.because(
        format!("the state of {} is not the newest: {why}", time_text(reach.time)),
        format!(
            "{advice}; --to-index {} takes this state nevertheless",
            reach.index
        ),
    )
}
