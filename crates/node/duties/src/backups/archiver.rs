//! Copies committed log entries to the backup location. [`ArchiveTurn`] decides which node does
//! this.

use std::sync::Arc;
use std::time::Duration;

use holdfast_backup::{BackupError, Keys, LogArchive, LogContent, LogFile, Place, RateLimiter};
use holdfast_consensus::{AppliedLog, GroupStatus, LogPart, MemberRole};
use holdfast_markers::{crash_point, unlucky};
use holdfast_node_base::budget::Priority;
use holdfast_node_base::config::BackupSection;
use holdfast_storage::schema::ledger;
use holdfast_types::NodeId;
use tokio::time::Instant;

use super::turn::ArchiveTurn;
use super::{Problem, current_key, open_backup_location};
use crate::LOG_CLOCK_TICK;
use crate::backups::Backups;

/// A file of the log archive is closed once it has this many bytes, before compression.
const LOG_FILE_BYTES: usize = 32 << 20;
/// If this node's log lacks the next entry to archive, the node waits this many archiving intervals
/// for another node to archive that entry. Then it leaves a gap in the archive.
const INTERVALS_BEFORE_SKIPPING_ENTRIES: u32 = 10;
/// The pause between two checks of the log archive while a new file is due, but no node has written
/// it.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// How long this node waits to catch up if the log archive has entries that it has not applied yet.
const READ_BARRIER_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest time that a new cluster waits for its erasure ledger to exist before it archives its
/// log.
const LEDGER_CREATION_TIMEOUT: Duration = Duration::from_secs(5);

/// Archives the log when it is this node's turn.
pub(crate) async fn archive_log(backups: Arc<Backups>) {
    let Some(section) = &backups.node.config.backup else {
        return;
    };
    // Requests to the backup location fail fast, because the next check resumes where the last one
    // failed. Archiving runs at normal priority, or it would fall behind on a busy node.
    let place = open_backup_location(&backups, section, Priority::Normal)
        .await
        .fail_fast();
    let mut archiver = Archiver::new(&backups, section, place);
    loop {
        archiver.track_voters();
        if archiver.is_poll_due() {
            let polled = archiver.poll_archive().await;
            backups.archive.record_archiving_problem(polled.err());
        }
        tokio::time::sleep(LOG_CLOCK_TICK).await;
    }
}

/// Archives all log entries that a stopping node has applied, without waiting for the node's turn
/// and without a rate limit.
pub(crate) async fn archive_final_log(backups: &Backups, place: &Place) -> Result<(), Problem> {
    let Some(section) = &backups.node.config.backup else {
        return Ok(());
    };
    let mut archiver = Archiver::new(backups, section, place.clone());
    {
        let state = backups.archive.lock();
        if let Some(Problem::OtherHistory(index)) = state.log_problem {
            return Err(Problem::OtherHistory(index));
        }
        (archiver.is_same_history, archiver.end) = (state.end.is_some(), state.end.clone());
    }
    let applied = backups.shard.group.applied_index();
    if archiver.is_entry_archived(applied).await? {
        return Ok(());
    }
    let mut continued = Ok(());
    if archiver.find_archive_end(Duration::ZERO).await? {
        continued = archiver.continue_archive(RateLimiter::new(f64::INFINITY)).await;
    }
    // A bucket with object lock refuses the write if another node has just stored the same file. So
    // ignore an error if the entry is archived.
    match archiver.is_entry_archived(applied).await? {
        true => Ok(()),
        false => continued.and(Err(Problem::NotCaughtUp)),
    }
}

struct Archiver<'c> {
    backups: &'c Backups,
    section: &'c BackupSection,
    log: AppliedLog,
    archive: LogArchive,
    place: Place,
    /// Whether the archive was compared with this node's log. Once is enough, because only a
    /// restart can replace this node's log with a different one.
    is_same_history: bool,
    /// The file with the newest archived entry.
    end: Option<LogFile>,
    /// Whether this node has written the newest archive file, `end`.
    is_mine: bool,
    /// For how long this node has seen no new file in the log archive. Time during which it could
    /// not check the archive does not count, because the other nodes probably could not write it
    /// either.
    stalled: Duration,
    /// When `stalled` was last updated. `None`: the last check of the archive has failed.
    stalled_updated: Option<Instant>,
    /// When the last check began.
    last_poll: Option<Instant>,
    /// The IDs of the voters, refreshed every second.
    voters: Vec<NodeId>,
    /// Whether this node must archive the log now, without waiting for the other nodes, because the
    /// voters have changed.
    is_urgent: bool,
    /// How many consecutive new archive files were encrypted with a key other than this node's.
    files_with_other_key: u32,
}

impl<'c> Archiver<'c> {
    fn new(backups: &'c Backups, section: &'c BackupSection, place: Place) -> Self {
        Archiver {
            backups,
            section,
            log: backups.shard.group.applied_log(),
            archive: LogArchive::new(&place, &backups.node.cluster_id().to_string()),
            place,
            is_same_history: false,
            end: None,
            is_mine: false,
            stalled: Duration::ZERO,
            stalled_updated: None,
            last_poll: None,
            voters: Vec::new(),
            is_urgent: false,
            files_with_other_key: 0,
        }
    }

    /// Whether any node has archived this entry.
    async fn is_entry_archived(&self, index: u64) -> Result<bool, BackupError> {
        let newest = self.archive.newest(self.end.as_ref(), index).await?;
        Ok(newest.is_some_and(|end| end.last >= index))
    }

    /// Waits for the leader to create the erasure ledger in the backup location. If a restore finds
    /// the location reserved for this cluster but without a ledger, it assumes that the ledger is
    /// lost.
    async fn wait_for_erasure_ledger(&self, at_most: Duration) {
        let (shard, began) = (&self.backups.shard, Instant::now());
        let is_awaited = || {
            shard
                .read_applied(ledger::stages)
                .is_ok_and(|stages| !stages.value.is_kept)
        };
        while is_awaited() && began.elapsed() < at_most {
            tokio::time::sleep(LOG_CLOCK_TICK / 10).await;
        }
    }

    fn interval(&self) -> Duration {
        Duration::from_secs(self.section.log_interval_seconds)
    }

    /// After a change of voters, the old voters archive their logs at once. A new voter lacks the
    /// entries before its snapshot, and the nodes that have them may be removed next.
    fn track_voters(&mut self) {
        let status = self.backups.shard.group.status();
        let old = std::mem::replace(&mut self.voters, voters(&status));
        if old != self.voters && old.contains(&status.node_id) {
            (self.is_urgent, self.last_poll) = (true, None);
        }
    }

    fn archive_turn(&self) -> ArchiveTurn {
        let status = self.backups.shard.group.status();
        ArchiveTurn::new(status.node_id, status.leader, &self.voters, self.interval())
    }

    /// The age of the newest archived log entry, if later entries wait to be archived. An empty
    /// archive counts as infinitely old, so that it is written at once.
    fn backlog_age(&self) -> Option<Duration> {
        let age = self.backups.backlog_age()?;
        Some(if self.end.is_some() { age } else { Duration::MAX })
    }

    /// A node checks the log archive when its turn to write it begins, and at least once per
    /// archiving interval.
    fn is_poll_due(&self) -> bool {
        let since = self.last_poll.map_or(Duration::MAX, |last| last.elapsed());
        if since >= self.interval() {
            return true;
        }
        let state = self.backups.archive.lock();
        let is_hopeless = state.log_problem.as_ref().is_some_and(Problem::needs_operator);
        drop(state);
        let is_due = |age| self.is_urgent || self.archive_turn().has_begun(age, self.stalled + since);
        since >= RETRY_PAUSE && !is_hopeless && self.backlog_age().is_some_and(is_due)
    }

    /// Checks how far the log is archived, and continues the archive if it is this node's turn.
    async fn poll_archive(&mut self) -> Result<(), Problem> {
        self.last_poll = Some(Instant::now());
        if unlucky!("backup.place-out-of-reach") || !self.find_archive_end(LEDGER_CREATION_TIMEOUT).await? {
            return Ok(());
        }
        let age = self.backlog_age().unwrap_or_default();
        if self.is_urgent || self.archive_turn().allows_writing(age, self.stalled) {
            let pace = RateLimiter::new(self.section.rate_mb_max as f64);
            self.continue_archive(pace).await?;
            self.is_urgent = false;
        }
        Ok(())
    }

    /// Finds the end of the log archive, and checks that this node may continue it. Returns `false`
    /// if that cannot be decided yet. If the archive is new, this waits up to `first_ledger` for
    /// the erasure ledger to exist.
    async fn find_archive_end(&mut self, first_ledger: Duration) -> Result<bool, Problem> {
        let stalled_updated = self.stalled_updated.take();
        if self.backups.shard.group.bootstrap_id().is_none() {
            return Ok(false);
        }
        let is_reserved = self.backups.shard.check_backup_location(&self.place).await?;
        if !is_reserved {
            // Another folder may have been mounted at the backup location, so forget where the
            // archive ended.
            (self.is_same_history, self.end, self.is_mine) = (false, None, false);
        }
        let applied = self.backups.shard.group.applied_index();
        let end = self.archive.newest(self.end.as_ref(), applied).await?;
        self.backups.archive.record_newest_archive_file(end.as_ref());
        if let Some(end) = end.as_ref().filter(|_| !self.is_same_history)
            && !self.verify_last_archived_entry(end, is_reserved).await?
        {
            return Ok(false);
        }
        self.is_same_history = true;
        if !is_reserved {
            self.wait_for_erasure_ledger(first_ledger).await;
            self.backups.shard.reserve_backup_location(&self.place).await?;
        }
        let is_new = end != self.end;
        if is_new {
            (self.end, self.is_mine, self.stalled) = (end, false, Duration::ZERO);
        } else {
            self.stalled += stalled_updated.map_or(Duration::ZERO, |time| time.elapsed());
        }
        self.stalled_updated = Some(Instant::now());
        self.record_archive_end();
        self.check_encryption_key(is_new).await?;
        Ok(true)
    }

    /// Checks that the last archived entry is the one in this node's log. Equal Raft terms do not
    /// prove that, because the log of another cluster has the same term numbers. `false`: this node
    /// cannot tell yet.
    async fn verify_last_archived_entry(&self, end: &LogFile, is_reserved: bool) -> Result<bool, Problem> {
        let group = &self.backups.shard.group;
        if group.applied_index() < end.last {
            if group
                .read_barrier(Instant::now() + READ_BARRIER_TIMEOUT)
                .await
                .is_err()
            {
                return Ok(false);
            }
            // Only committed entries are archived, and after the read barrier this node has all of
            // them. So an archive that is still ahead belongs to another log.
            if group.applied_index() < end.last {
                return Err(Problem::OtherHistory(end.last));
            }
        }
        let Some(own) = self.log.read(end.last, 1).await? else {
            return Ok(false);
        };
        // Fallback for entries that cannot be compared: an archive that ends before this cluster's
        // bootstrap belongs to an earlier cluster with the same ID.
        let is_earlier = group
            .bootstrap_id()
            .is_some_and(|founding| (1..founding.time.0).contains(&end.time.0));
        let by_time = match is_earlier && !is_reserved {
            true => Err(Problem::OtherHistory(end.last)),
            false => Ok(true),
        };
        // The entry cannot be compared: it was purged from the log, or it is the first entry, which
        // each initial member writes for itself.
        if own.first() > end.last || end.last == 0 {
            return by_time;
        }
        let keys = Keys {
            keys: Vec::from_iter(current_key(self.section)?),
            allow_unencrypted: true,
        };
        match self.archive.read(end.clone(), &keys).await {
            Ok(archived) if archived.entries.last() == own.stored().next().as_ref() => Ok(true),
            Ok(_) => Err(Problem::OtherHistory(end.last)),
            // The file may be damaged, or encrypted with a former key. That must not block all
            // further backups.
            Err(error)
                if matches!(error, BackupError::Key(_) | BackupError::DamagedLog { .. })
                    || error.is_limited_to_one_backup() =>
            {
                tracing::warn!(%error, "the end of the archive is compared with the log only by its term and time");
                by_time
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Checks that this node has the encryption key needed to continue the log archive, even if
    /// another node is writing it now. `is_new` is set if the newest archive file was written since
    /// the previous check.
    async fn check_encryption_key(&mut self, is_new: bool) -> Result<(), Problem> {
        let key = current_key(self.section)?;
        let encryption = match self.end.as_ref().filter(|_| !self.is_mine) {
            None => None,
            Some(end) => match self.archive.encryption(end).await {
                // A damaged archive file is no error here, because it is deleted once a full backup
                // covers its entries.
                Err(BackupError::DamagedLog { .. }) => None,
                Err(error) if error.is_limited_to_one_backup() => None,
                read => read?,
            },
        };
        let Some(key) = key else {
            return encryption.map_or(Ok(()), |_| Err(Problem::NoKey));
        };
        let fingerprint = encryption.and_then(|one| one.key_fingerprint);
        self.files_with_other_key = match fingerprint.is_some_and(|one| one != key.fingerprint()) {
            true => self.files_with_other_key + u32::from(is_new),
            false => 0,
        };
        // A single archive file encrypted with another key is normal right after the backup key has
        // changed.
        self.backups.archive.lock().has_other_key = self.files_with_other_key > 1;
        Ok(())
    }

    fn record_archive_end(&self) {
        if let Some(end) = &self.end {
            self.log.set_archived(end.last);
            self.backups.archive.record_archived_through(end, self.is_mine);
        }
    }

    /// Archives what this node has applied since the end of the archive.
    async fn continue_archive(&mut self, mut pace: RateLimiter) -> Result<(), Problem> {
        let (applied, state) = self.backups.shard.group.applied();
        self.backups.archive.remember_state_digest(applied, state.digest);
        while !self.backups.node.fatal.has_failed() {
            let next = self.end.as_ref().map_or(0, |end| end.last + 1);
            let Some(mut part) = self.log.read(next, LOG_FILE_BYTES).await? else {
                break;
            };
            self.check_continuity(&part, next)?;
            // A log entry that sets the cluster's clock gets an archive file of its own, so that a
            // restore finds it by the file's name.
            let clock_setting = part.clock_setting();
            if let Some(index) = clock_setting {
                part.end_at(index.saturating_sub(1).max(part.first()));
            }
            let has_more = part.bytes() >= LOG_FILE_BYTES || clock_setting.is_some();
            let digest = self
                .backups
                .archive
                .last_state_digest_between(part.first(), part.last().index);
            match digest {
                // The file ends at the last entry whose digest is known. A restore compares the
                // restored state with that digest.
                Some((index, _)) => part.end_at(index),
                // This node records a state digest every second. So if no digest falls within a
                // full-size archive file, its entries predate this process, and it is stored
                // without one.
                None if has_more => {}
                None => break,
            }
            self.store_log_part(&part, digest.map(|(_, digest)| digest))
                .await?;
            crash_point!("backup.log-stored").await;
            self.record_archive_end();
            pace.copied(part.bytes()).await;
            if !has_more {
                break;
            }
        }
        Ok(())
    }

    /// Checks that these entries continue the archive, whose next entry is `next`.
    fn check_continuity(&self, part: &LogPart, next: u64) -> Result<(), Problem> {
        let Some(end) = &self.end else { return Ok(()) };
        if part.first() > next {
            if self.stalled < self.interval() * INTERVALS_BEFORE_SKIPPING_ENTRIES {
                return Err(Problem::Purged(next));
            }
            tracing::error!(
                first = next,
                last = part.first() - 1,
                "these log entries cannot be archived, because no node has them any more; a full backup follows"
            );
        } else if part.previous_term() != end.last_term {
            return Err(Problem::OtherHistory(end.last));
        }
        Ok(())
    }

    async fn store_log_part(
        &mut self,
        part: &LogPart,
        state_digest: Option<[u8; 16]>,
    ) -> Result<(), Problem> {
        let last = part.last();
        let time = part.time().or(self.end.as_ref().map(|end| end.time));
        let file = LogFile {
            first: part.first(),
            last: last.index,
            last_term: last.term,
            time: time.unwrap_or_default(),
        };
        let content = LogContent {
            previous_term: part.previous_term(),
            state_digest,
            entries: part.stored().collect(),
        };
        let key = current_key(self.section)?;
        self.archive.write(&file, &content, key.as_ref()).await?;
        self.end = Some(file);
        self.is_mine = true;
        (self.stalled, self.stalled_updated) = (Duration::ZERO, Some(Instant::now()));
        Ok(())
    }
}

fn voters(status: &GroupStatus) -> Vec<NodeId> {
    let members = status.members.iter();
    let voters = members.filter(|member| member.role == MemberRole::Voter);
    voters.map(|member| member.id).collect()
}
