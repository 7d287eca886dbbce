//! Archives the entries that only a stopped node's data directory has, as a clean shutdown would
//! have done.

use std::sync::Arc;

use holdfast_backup::{
    BackupError, Keys, Ledger, Liveness, LogArchive, LogContent, LogFile, Place, RefusalKind, StopRecord,
    StopRecords,
};
use holdfast_consensus::{AmendableState, LogPosition, Survivor, archived_command, stored_entries};
use holdfast_machine::{Body, State};
use holdfast_storage::engine::{Engine, View};

use crate::support::{SHARD, local_error};

/// A file ends once it has this many bytes, before compression.
const LOG_FILE_TARGET_BYTES: usize = 32 << 20;

/// Archives the log entries that only a stopped node has, and confirms the node's shutdown record
/// for the restore named `restore`. `copy` is a copy of the node's data directory. Returns whether
/// enough nodes have confirmed that the backup location has every acknowledged write.
///
/// The last entries of the log may not be committed. So the cluster must not run again, unless it
/// had shut down cleanly, in which case nothing is archived.
///
/// # Errors
/// If the location fails, has nothing of this cluster, or has another history.
pub async fn archive_log_of_stopped_node(
    place: &Place,
    survivor: &Survivor,
    copy: Arc<dyn Engine>,
    keys: &Keys,
    restore: &str,
) -> Result<bool, BackupError> {
    let (id, places) = (survivor.cluster_id.to_string(), std::slice::from_ref(place));
    let (stops, life) = (StopRecords::new(place, &id), Liveness::find(places, &id).await?);
    let last = life.as_ref().and_then(Liveness::stop);
    // A standby node writes no shutdown record. So compare its data directory with the voters' last
    // record, which the standby can only show to be stale.
    let as_standby = last
        .filter(|last| !last.voter_sets.concat().contains(&survivor.node_id))
        .map(|last| StopRecord {
            is_whole_log: false,
            ..last.clone()
        });
    let own = stops.read(survivor.node_id).await?.or(as_standby);
    let is_stale = own
        .as_ref()
        .is_some_and(|own| has_run_since_shutdown(survivor, own));
    if is_stale {
        // This node restarted without withdrawing its shutdown record, so other voters may have
        // done the same.
        stops
            .withdraw_records_before(survivor.applied_index, restore)
            .await?;
    }
    let mut own = match own.filter(|_| !is_stale && last.is_some()) {
        Some(own) => own,
        None => Box::pin(archive_remaining_ledger_and_log(place, survivor, copy, keys)).await?,
    };
    own.confirmed_for = Some(restore.to_owned());
    stops.record(survivor.node_id, &own).await?;
    stops.grant_folder_owner_access().await?;
    match Liveness::find(places, &id)
        .await?
        .as_ref()
        .and_then(Liveness::stop)
    {
        Some(last) => stops.is_confirmed(last, restore).await,
        None => Ok(false),
    }
}

/// Archives the rest of a stopped node's ledger and log, and returns its shutdown record.
async fn archive_remaining_ledger_and_log(
    place: &Place,
    survivor: &Survivor,
    copy: Arc<dyn Engine>,
    keys: &Keys,
) -> Result<StopRecord, BackupError> {
    let id = survivor.cluster_id.to_string();
    let archive = LogArchive::new(place, &id);
    let life = Liveness::find(std::slice::from_ref(place), &id).await?;
    let (Some(life), Some(end)) = (life, archive.newest(None, 0).await?) else {
        return Err(RefusalKind::Input.because(
            format!("{} has no archived log of cluster {id}", place.shown()),
            "name the location in that node's [backup]; without one, use `holdfast recover`",
        ));
    };
    life.require_key(keys)?;
    archive.require_key(&end, keys).await?;
    let whole = AmendableState::of_survivor(copy, SHARD)
        .await
        .map_err(local_error)?;
    let (view, state, ledger) = (whole.view(), whole.state(), Ledger::new(place, &id));
    ledger
        .append_uncopied_entries(&*view, state.stamp.millis(), keys)
        .await?;
    archive_remaining_log(&archive, &*view, state, keys).await?;
    let end = archive.newest(Some(&end), 0).await?.unwrap_or(end);
    let last = survivor.last_log;
    if (end.last_term, end.last) < (last.term, last.index) || !ledger.has_all_entries_of_state(&*view).await?
    {
        return Err(RefusalKind::State.because(
            format!(
                "{} ends with other entries than node {} has",
                place.shown(),
                survivor.node_id
            ),
            "use `holdfast recover` on this directory",
        ));
    }
    Ok(StopRecord {
        // A later leader may have replaced the entries after the archive's end.
        log_index: last.index.min(end.last),
        log_time: state.stamp.millis(),
        is_whole_log: true,
        voter_sets: survivor.voter_sets.clone(),
        confirmed_for: None,
    })
}

/// Whether the node's data directory has a log entry that is newer than its shutdown record `stop`.
fn has_run_since_shutdown(survivor: &Survivor, stop: &StopRecord) -> bool {
    survivor.applied_index > stop.log_index || stop.is_whole_log && survivor.last_log.index > stop.log_index
}

/// Appends the rest of a surviving node's Raft log to the log archive. Does nothing if the archive
/// is empty.
pub(crate) async fn archive_remaining_log(
    archive: &LogArchive,
    view: &dyn View,
    state: &State,
    keys: &Keys,
) -> Result<(), BackupError> {
    let Some(mut end) = archive.newest(None, 0).await? else {
        return Ok(());
    };
    let own = archive.encryption(&end).await.ok().flatten();
    let own = own.and_then(|one| keys.with_fingerprint(&one.key_fingerprint?));
    let key = own.or(keys.keys.first());
    while let Some((file, mut content)) = build_next_log_file(view, &end)? {
        let is_last = stored_entries(view, SHARD, file.last + 1).next().is_none();
        content.state_digest = is_last.then_some(state.digest);
        archive.write(&file, &content, key).await?;
        end = file;
    }
    archive.grant_folder_owner_access().await
}

/// Builds the archive file that follows `end` from the node's Raft log. If the node has already
/// purged the next entries, the archive gets a gap.
fn build_next_log_file(view: &dyn View, end: &LogFile) -> Result<Option<(LogFile, LogContent)>, BackupError> {
    let (mut file, mut entries, mut bytes) = (end.clone(), Vec::new(), 0);
    for stored in stored_entries(view, SHARD, end.last) {
        let stored = stored?;
        let (LogPosition { term, index }, command) = archived_command(&stored)?;
        if index == end.last {
            if term == end.last_term {
                continue;
            }
            // A later leader has overwritten the survivor's last entries, so they were never
            // committed.
            return Ok(None);
        }
        // An entry that sets the clock gets a file of its own, so that a restore finds it by the
        // file's name.
        let sets_clock = command
            .as_ref()
            .is_some_and(|one| matches!(one.body, Body::SetClock { .. }));
        if term < end.last_term || (sets_clock && !entries.is_empty()) {
            break;
        }
        if entries.is_empty() {
            file.first = index;
        }
        (file.last, file.last_term) = (index, term);
        file.time = command.map_or(file.time, |command| command.wall);
        bytes += stored.len();
        entries.push(stored);
        if sets_clock || bytes >= LOG_FILE_TARGET_BYTES {
            break;
        }
    }
    let content = LogContent {
        previous_term: end.last_term,
        state_digest: None,
        entries,
    };
    Ok((!content.entries.is_empty()).then_some((file, content)))
}
