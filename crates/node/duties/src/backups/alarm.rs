//! The alarm BACKUP_FAILS.
//!
//! Each node judges the log archive by the age of its newest entry, so the alarm does not depend on
//! the cause, or on whose turn it is. The archived log is also useless without a full backup to
//! replay it on. Only the node that makes the full backups knows whether one is missing.

use std::time::Duration;

use holdfast_backup::time_text;
use holdfast_node_base::alarms::Condition;
use holdfast_wire::v1;
use tokio::time::Instant;

use super::{Backups, Problem};

/// The log archive is late once the age of its newest entry exceeds the archiving interval by this
/// much.
const LATENESS_MARGIN: Duration = Duration::from_secs(30);
/// The alarm is raised once the archive has been late for this long. A cluster that starts, or
/// regains its quorum, has an old archive and needs a moment to continue it.
const ALARM_DELAY: Duration = Duration::from_secs(30);

/// Records whether the archive is late. Called every second.
pub(super) fn track_archive_lateness(backups: &Backups, interval: Duration) {
    let is_late = backups
        .backlog_age()
        .is_some_and(|age| age > interval + LATENESS_MARGIN);
    let mut state = backups.archive.lock();
    state.late_since = is_late.then(|| state.late_since.unwrap_or_else(Instant::now));
}

/// Records whether the archived log waits for a full backup, without which it cannot be restored.
pub(super) fn track_need_for_full_backup(backups: &Backups, needs_backup: bool) {
    let since = &mut backups.archive.lock().unrestorable_since;
    *since = needs_backup.then(|| since.unwrap_or_else(Instant::now));
}

/// The alarm about backups.
pub fn alarm_condition(backups: &Backups) -> Option<Condition> {
    let state = backups.archive.lock();
    let mut found = Vec::new();
    if state
        .late_since
        .is_some_and(|since| since.elapsed() >= ALARM_DELAY)
    {
        let until = state.newest.as_ref().map(|file| time_text(file.time));
        let until = until.map_or("nothing of the log is archived".into(), |until| {
            format!("the log is archived only until {until}")
        });
        let why = state.log_problem.as_ref();
        let why = why.map_or("no node keeps up with the log".into(), Problem::to_string);
        found.push(format!("{until}: {why}"));
    } else if let Some(why) = state.log_problem.as_ref().filter(|why| why.needs_operator()) {
        // This error needs an operator, so report it even while other nodes keep the log archive up
        // to date.
        found.push(why.to_string());
    }
    if state
        .unrestorable_since
        .is_some_and(|since| since.elapsed() >= ALARM_DELAY)
    {
        found.push(
            "the archived log cannot be restored until the next full backup is complete; until then, new writes \
             survive only on the nodes' disks"
                .into(),
        );
    }
    if state.has_other_key {
        found.push(
            "another node archives the log with another backup.key_file, so no single key restores the cluster; \
             keep both keys, and give all nodes the same"
                .into(),
        );
    }
    if let Some(why) = &state.full_problem {
        found.push(format!("the last full backup failed: {why}"));
    }
    if let Some(why) = &state.deletion_problem {
        found.push(format!(
            "expired backups are still there, with the accounts that were purged since (if something else deletes \
             them, set backup.keep_days = 0): {why}"
        ));
    }
    (!found.is_empty()).then(|| Condition {
        kind: v1::AlarmKind::BackupFails,
        member: None,
        what: found.join("; "),
    })
}
