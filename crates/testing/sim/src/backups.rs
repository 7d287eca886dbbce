//! Judges the scheduled backups. All nodes archive the log in one backup location, which survives
//! them.
//!
//! At the end of a run, the newest state is restored from there. The restore checks that state
//! against the cluster's recorded digests, and detects missing log entries. The disk of the restore
//! loses power several times, so each attempt continues the one before.

use std::sync::Arc;
use std::time::Duration;

use holdfast_backup::{Keys, Place};
use holdfast_consensus::PointInTime;
use holdfast_node::config::BackupSection;
use holdfast_restore::restore;
use holdfast_storage_testing::faulty::FaultyDisk;

/// The name of the backup location, which is in memory.
pub(crate) const BACKUP_LOCATION: &str = "backups";

/// The backup settings of every node.
pub(crate) fn backup_settings() -> BackupSection {
    BackupSection {
        place: BACKUP_LOCATION.into(),
        log_interval_seconds: 1,
        ..BackupSection::default()
    }
}

/// Restores the newest state, which must include the log index `applied`.
///
/// # Errors
/// What is wrong with the backups.
pub(crate) async fn check_restore(applied: u64) -> Result<(), String> {
    let place = Place::open(BACKUP_LOCATION).map_err(|error| error.to_string())?;
    let mut backups = place.list().await.map_err(|error| error.to_string())?;
    if let Some(problem) = backups.iter().find_map(|backup| backup.problem.clone()) {
        return Err(problem);
    }
    // Having no full backup is not a violation, because faults may have interrupted every backup
    // attempt.
    let Some(manifest) = backups.pop().and_then(|backup| backup.manifest) else {
        return Ok(());
    };
    let disk = FaultyDisk::new(applied);
    disk.configure(|faults| faults.sync_jitter = Duration::from_millis(2));
    let keys = Keys::default();
    // Each restore attempt gets more time before its power cut than the previous one, so eventually
    // one completes.
    let mut limit = Duration::from_millis(1 + applied % 8);
    let restored = loop {
        let engine = Arc::new(disk.open().map_err(|error| error.to_string())?);
        let attempt = restore(
            &place,
            &manifest,
            Some(PointInTime::Newest),
            &keys,
            engine,
            |_| {},
        );
        match tokio::time::timeout(limit, attempt).await {
            Ok(restored) => break restored.map_err(|error| error.to_string())?,
            Err(_) => limit = limit * 3 / 2,
        }
        disk.crash();
    };
    if restored.position.index < applied {
        let archived = restored.position.index;
        return Err(format!(
            "the log is archived until entry {archived}, although entry {applied} was applied long before"
        ));
    }
    if !restored.is_proven {
        return Err("no digest proves the restored state".into());
    }
    Ok(())
}
