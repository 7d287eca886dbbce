//! Background work of a group: it publishes the current leader, purges the log, hands over
//! leadership when this node's disk does not respond, completes membership changes that a failed
//! leader left half done, and detects that Raft has failed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use holdfast_markers::{crash_point, reached};
use holdfast_storage::engine::Usage;
use holdfast_types::NodeId;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use openraft::metrics::RaftServerMetrics;
use openraft::{ChangeMembers, Precondition, RaftMetrics};
use tokio::sync::watch;
use tokio::time::Instant;

use super::absence::DownMemberLogRetention;
use super::erasure::{ErasureState, LogPurgeBlocker};
use crate::apply::Raft;
use crate::config::ConsensusConfig;
use crate::fatal::FatalSink;
use crate::log::change_count::ChangeCountsByIndex;
use crate::log::store::LogStore;
use crate::log::writer::LogWriter;
use crate::members::quorum::{is_majority, members_heard_since, probe_with_empty_entry};
use crate::members::{best_successor, caught_up_members, quorum_timeout};
use crate::metric_definitions::{
    LEADER_CHANGES_TOTAL, RAFT_IS_LEADER, RAFT_SLOW_DISK_HANDOVERS_TOTAL, RAFT_TERM,
};
use crate::network::peers::Peers;
use crate::reads::barrier::Barrier;
use crate::runtime::{WatchRx, spawn_detached};
use crate::snapshot::schedule::SnapshotSchedule;
use crate::status::Leadership;
use crate::type_config::{LogId, TypeConfig};

/// How long the group may stay in joint consensus before the leader completes the change.
const JOINT_CONSENSUS_TIMEOUT: Duration = Duration::from_secs(5);

/// The minimum timeout of a staleness probe. The leader may be on another continent.
const STALENESS_PROBE_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// When disk space is short, at most this multiple of `log_entries_kept_max` changes is kept for
/// members that are catching up.
const CATCH_UP_RETENTION_FACTOR: u64 = 4;
/// How often the free disk space is checked.
const DISK_SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum time between two log messages about missing disk space.
const LOW_SPACE_WARNING_INTERVAL: Duration = Duration::from_secs(600);
/// How often the rollback guard stores how much of the log each member holds.
const MEMBER_POSITIONS_SAVE_INTERVAL: Duration = Duration::from_secs(5);

/// Keeps [`Leadership`] up to date. A leader is `ready` once a read barrier (a ReadIndex round) has
/// succeeded in its term.
pub(crate) async fn watch_leadership(
    raft: Raft,
    barrier: Barrier,
    sender: Arc<watch::Sender<Leadership>>,
    peers: Arc<Peers>,
    barrier_ttl: Duration,
) {
    let mut receiver = raft.metrics();
    // Most metrics change several times per log entry. The server metrics change only with the
    // leader, the vote and the members, and on a follower with each message from the leader.
    let mut server = raft.server_metrics();
    // The term stored before this node started. Its leader may have been elected long ago, so
    // discovering that leader does not count as recent contact with a quorum.
    let remembered = receiver.borrow_and_update().current_term;
    loop {
        let Some((term, leader, is_me)) = current_leader(&mut receiver, &mut server).await else {
            return;
        };
        peers.restraint.note_term(term);
        let changed = sender.send_if_modified(|current| {
            let ready = is_me && current.ready && current.term == term;
            let next = Leadership {
                term,
                leader,
                is_me,
                ready,
            };
            let changed = *current != next;
            *current = next;
            changed
        });
        if changed {
            metrics::counter!(LEADER_CHANGES_TOTAL).increment(1);
            metrics::gauge!(RAFT_TERM).set(term as f64);
            if leader.is_some() && term > remembered {
                // A majority has just elected the leader.
                peers.confirmed.record(Instant::now());
            }
            tracing::info!(term, leader, is_me, "leadership changed");
            crash_point!("leadership.changed").await;
        }
        if is_me && !sender.borrow().ready {
            if let Ok(point) = barrier.wait(Instant::now() + barrier_ttl).await
                && point.term == Some(term)
            {
                sender.send_if_modified(|current| {
                    let still = current.is_me && current.term == term;
                    current.ready = still;
                    still
                });
            }
            // Retry if this node is still not `ready`: the read barrier failed, or the term has
            // ended meanwhile.
            if !sender.borrow().ready {
                reached!("leadership.own-barrier-missed");
                tokio::time::sleep(Duration::from_millis(5)).await;
                continue;
            }
        }
        if server.changed().await.is_err() {
            return;
        }
    }
}

/// The term, the leader, and whether that is this node. `None`: Raft has stopped.
///
/// openraft updates the server metrics (`server`) first and the full metrics a moment later, so
/// this waits until both agree. Otherwise it might miss the newest leader, because only a change of
/// `server` wakes the caller.
async fn current_leader(
    metrics: &mut WatchRx<RaftMetrics<TypeConfig>>,
    server: &mut WatchRx<RaftServerMetrics<TypeConfig>>,
) -> Option<(u64, Option<NodeId>, bool)> {
    loop {
        let (present, known) = {
            let now = metrics.borrow_and_update();
            let is_me = now.current_leader == Some(now.id);
            let present = (now.current_term, now.current_leader, is_me);
            (present, (now.current_leader, now.vote))
        };
        let newest = {
            let now = server.borrow_and_update();
            (now.current_leader, now.vote)
        };
        if newest == known {
            return Some(present);
        }
        metrics.changed().await.ok()?;
    }
}

/// Waits until the log with which this node started is either committed and reapplied, or
/// truncated.
///
/// openraft's own `wait_for_recovery` compares with the growing log, so under steady load the
/// commit index of a follower never reaches it.
pub(crate) async fn watch_log_reapplied(raft: Raft, tail: Option<u64>, recovered: watch::Sender<bool>) {
    let mut receiver = raft.metrics();
    loop {
        let done = {
            let metrics = receiver.borrow_and_update();
            let index = |id: Option<LogId>| id.map(|id| id.index);
            // A leader may have truncated the end of the log.
            let target = tail.min(metrics.last_log_index);
            let committed = index(metrics.cluster_committed);
            committed.is_some() && committed >= target && index(metrics.last_applied) >= target
        };
        if done {
            recovered.send_replace(true);
            return;
        }
        reached!("recovery.waited");
        if receiver.changed().await.is_err() {
            return;
        }
    }
}

/// Runs a read barrier periodically, so that an idle node still has a recent bound on the staleness
/// of its state.
pub(crate) async fn refresh_staleness_bound(barrier: Barrier, every: Duration) {
    loop {
        tokio::time::sleep(every).await;
        if barrier.staleness().is_none_or(|age| age >= every) {
            // An error is ignored: without a leader the staleness bound grows, which is correct.
            drop(
                barrier
                    .wait(Instant::now() + every.max(STALENESS_PROBE_TIMEOUT_MIN))
                    .await,
            );
        }
    }
}

/// Stops Raft after a failure, whichever module reported it, so that a failed node does not vote,
/// lead or send heartbeats.
pub(crate) async fn stop_when_fatal(raft: Raft, fatal: FatalSink) {
    fatal.wait().await;
    reached!("raft.stopped-by-failure");
    if let Err(error) = raft.try_shutdown().await {
        tracing::warn!(%error, "Raft did not stop cleanly");
    }
}

/// The group's periodic background task.
pub(crate) struct Maintenance {
    pub(crate) config: Arc<ConsensusConfig>,
    pub(crate) raft: Raft,
    pub(crate) log: LogStore,
    pub(crate) writer: LogWriter,
    pub(crate) peers: Arc<Peers>,
    pub(crate) fatal: FatalSink,
    pub(crate) cleaning: Arc<ErasureState>,
    pub(crate) stopping: watch::Receiver<bool>,
}

/// The state that [`Maintenance::snapshot_and_purge_log`] keeps between two calls.
#[derive(Default)]
struct PurgeState {
    turns: SnapshotSchedule,
    room: CachedDiskSpaceCheck,
    absence: DownMemberLogRetention,
    snapshot_asked_at: Option<u64>,
    purge_asked_at: Option<u64>,
}

impl Maintenance {
    pub(crate) async fn run(self) {
        let every = Duration::from_millis(self.config.heartbeat_interval_ms);
        let mut purges = PurgeState::default();
        let mut handed_over_at: Option<Instant> = None;
        let mut joint_since: Option<(u64, Instant)> = None;
        let mut stored_at = Instant::now();
        let applied = &self.peers.applied;
        // Delete outdated staged snapshot files now. That lists a directory, which could fail
        // later, once connections have taken all file descriptors.
        applied.incoming.discard_outdated(applied.next_index());
        let mut membership = None;
        loop {
            tokio::time::sleep(every).await;
            let metrics = self.raft.metrics().borrow_watched().clone();
            let newest = *metrics.membership_config.log_id();
            if membership != newest {
                membership = newest;
                self.peers.set_member_addresses(metrics.membership_config.nodes());
            }
            if let Err(error) = &metrics.running_state {
                if !*self.stopping.borrow() {
                    self.fatal.report(fatal_message(error));
                }
                return;
            }
            *self.peers.caught_up.lock() = caught_up_members(&metrics, quorum_timeout(&self.peers));
            self.snapshot_and_purge_log(&metrics, &mut purges).await;
            applied.close_shared_view();
            self.note_own_log_position(&metrics);
            self.note_quorum_contact(&metrics);
            if stored_at.elapsed() >= MEMBER_POSITIONS_SAVE_INTERVAL && self.fatal.reason().is_none() {
                stored_at = Instant::now();
                self.store_member_log_positions();
                applied.incoming.discard_outdated(applied.next_index());
            }
            if metrics.current_leader != Some(metrics.id) {
                joint_since = None;
                continue;
            }
            self.hand_over_if_disk_stalls(&metrics, &mut handed_over_at).await;
            self.finish_joint_consensus(&metrics, &mut joint_since);
        }
    }

    /// Takes a snapshot and purges the log, if either is due or an erasure compaction waits for it.
    async fn snapshot_and_purge_log(&self, metrics: &RaftMetrics<TypeConfig>, purges: &mut PurgeState) {
        let (applied, config) = (&self.peers.applied, &*self.config);
        let usage = || applied.usage();
        let mut at = self.log_positions(metrics);
        let lacking = at.catch_up_lag_changes(&applied.change_counts());
        let kept = purges.room.retained_changes_max(&at, lacking, config, usage);
        // Ignore members that need a snapshot anyway, so that the log is kept for the slowest
        // member that can still catch up from it.
        let matched = metrics.replication.iter().flat_map(|all| all.values());
        let matched = matched.map(|id| id.map_or(0, |id| id.index));
        let oldest = matched.filter(|index| *index >= at.purged).min();
        at.awaited = purges
            .absence
            .log_retention_index(oldest, at.purged, config, usage);
        // Keep the whole log while this node's state is unconfirmed or disputed, because a voter
        // that was down may need the log to verify that state.
        let is_trusted = applied.is_trusted();
        let needed = match is_trusted {
            true => log_retention_point(&at, config, kept, &applied.change_counts()),
            false => Some((0, LogPurgeBlocker::Untrusted)),
        };
        let wanted = self.cleaning.allowed_purge_index(needed);
        let wanted = wanted.filter(|wanted| at.purged < *wanted && *wanted <= at.applied);

        let due = {
            let changes = applied.change_counts();
            let average = || self.log.average_change_bytes(&changes);
            purges.turns.is_due(metrics, config, &changes, average)
        };
        if (due || wanted > Some(at.snapshot)) && purges.snapshot_asked_at != Some(at.snapshot) {
            purges.snapshot_asked_at = Some(at.snapshot);
            drop(self.fatal.unless_failed(self.raft.trigger().snapshot()).await);
        }
        let usual = log_purge_index(&at, config, kept, &applied.change_counts());
        let upto = usual.max(wanted.filter(|wanted| *wanted <= at.snapshot));
        if let Some(upto) = upto.filter(|_| is_trusted)
            && purges.purge_asked_at != Some(upto)
        {
            if Some(upto) != usual {
                reached!("log.purged-for-a-pass");
            }
            purges.purge_asked_at = Some(upto);
            drop(
                self.fatal
                    .unless_failed(self.raft.trigger().purge_log(upto))
                    .await,
            );
        }
    }

    /// Collects the log indexes of the members that decide how far the log may be purged.
    fn log_positions(&self, metrics: &RaftMetrics<TypeConfig>) -> LogPositions {
        let index = |id: Option<LogId>| id.map_or(0, |id| id.index);
        let matched = metrics.replication.as_ref();
        let matched_by = |node| matched.and_then(|matched| matched.get(&node).copied().flatten());
        let purged = index(metrics.purged);
        let applied = index(metrics.last_applied);
        let recent = self
            .peers
            .applied
            .change_counts()
            .index_before_newest(self.config.log_entries_kept, applied);
        let patience = Duration::from_millis(self.config.snapshot_install_ms_max);
        let replicated = |node| matched?.get(&node).map(|id| index(*id));
        let mut catching_up = self
            .peers
            .deliveries
            .log_retention_points(replicated, recent, patience);
        let lately = Duration::from_millis(self.config.election_timeout_ms_max) * 4;
        if let Some(since) = Instant::now().checked_sub(lately).filter(|_| matched.is_some()) {
            // A member that needs entries which are already purged will get a snapshot, so no log
            // is kept for it.
            let followers = members_heard_since(metrics, since)
                .into_iter()
                .map(|node| (node, index(matched_by(node))))
                .filter(|(_, matched)| *matched >= purged);
            for (node, matched) in followers {
                catching_up.entry(node).or_insert(matched);
            }
        }
        let last = matched.and_then(|matched| matched.iter().min_by_key(|(_, id)| index(**id)));
        LogPositions {
            snapshot: index(metrics.snapshot),
            applied,
            purged,
            needed: last.map(|(_, id)| index(*id)),
            furthest_behind: last.map_or(metrics.id, |(node, _)| *node),
            catching_up: catching_up.into_iter().min_by_key(|(_, index)| *index),
            awaited: None,
            archived: self.log.archived_index(),
        }
    }

    /// Records when a quorum last confirmed this leader, for its heartbeats, health and metrics.
    fn note_quorum_contact(&self, metrics: &RaftMetrics<TypeConfig>) {
        if let Some(acknowledged) = &metrics.last_quorum_acked {
            self.peers.confirmed.record(acknowledged.0);
        }
        let is_leader = metrics.current_leader == Some(metrics.id);
        let needs_others = metrics.membership_config.voter_ids().any(|id| id != metrics.id);
        let acknowledged = metrics.last_quorum_acked.as_ref().map(|at| at.0);
        let standing = (is_leader && needs_others).then_some((metrics.current_term, acknowledged));
        self.peers.quiet.tick(standing);
        let leads = is_leader && self.peers.confirmed.is_recent();
        metrics::gauge!(RAFT_IS_LEADER).set(f64::from(u8::from(leads)));
    }

    /// Stores how much of the log each member holds. This runs on a separate thread, because the
    /// engine may block a write for a long time if it has stopped writes or is ingesting rows. If
    /// writes are stopped, this is skipped until the next time.
    fn store_member_log_positions(&self) {
        if self.peers.applied.writes_stopped() {
            return;
        }
        let (peers, fatal) = (self.peers.clone(), self.fatal.clone());
        spawn_detached(move || {
            if let Err(error) = peers.rollback_guard.store() {
                fatal.report(format!(
                    "storing how much of the log the members hold failed: {error}"
                ));
            }
        });
    }

    /// Records the leader's own log position in the rollback guard, because the leader counts
    /// toward quorums too. The followers' positions are recorded when their answers arrive.
    fn note_own_log_position(&self, metrics: &RaftMetrics<TypeConfig>) {
        if metrics.current_leader != Some(metrics.id) {
            return;
        }
        let term = metrics.current_term;
        if let Some(committed) = metrics.cluster_committed {
            self.peers.rollback_guard.note_committed(term, committed.index);
        }
        let own = metrics
            .replication
            .as_ref()
            .and_then(|replication| replication.get(&metrics.id).copied().flatten());
        if let Some(own) = own {
            self.peers
                .rollback_guard
                .note_matched(term, metrics.id, own.index);
        }
    }

    /// Hands over leadership if this node's disk does not respond. Heartbeats need no disk, so the
    /// node would otherwise remain the leader and commit nothing.
    async fn hand_over_if_disk_stalls(
        &self,
        metrics: &RaftMetrics<TypeConfig>,
        handed_over_at: &mut Option<Instant>,
    ) {
        let limit = Duration::from_millis(self.config.election_timeout_ms_max);
        let stuck = self.writer.current_sync_duration().is_some_and(|age| age > limit);
        let recently = handed_over_at.is_some_and(|at| at.elapsed() < limit);
        if !stuck || recently {
            return;
        }
        // The other members stop following this node whether or not the new leader is available, so
        // the new leader must have answered recently.
        let heard = Instant::now()
            .checked_sub(limit)
            .map(|since| members_heard_since(metrics, since));
        let answers = |node: &NodeId| heard.as_ref().is_none_or(|heard| heard.contains(node));
        let Some(to) = best_successor(metrics, &[]).filter(answers) else {
            return;
        };
        reached!("leadership.handed-over-for-slow-disk");
        tracing::warn!(
            to,
            "the disk has not finished a write or a sync for {limit:?}; handing leadership over"
        );
        metrics::counter!(RAFT_SLOW_DISK_HANDOVERS_TOTAL).increment(1);
        *handed_over_at = Some(Instant::now());
        drop(
            self.fatal
                .unless_failed(self.raft.trigger().transfer_leader(to))
                .await,
        );
    }

    /// Completes a membership change that a failed leader left in joint consensus.
    fn finish_joint_consensus(&self, metrics: &RaftMetrics<TypeConfig>, since: &mut Option<(u64, Instant)>) {
        let membership = &metrics.membership_config;
        let committed = membership.log_id() == metrics.committed_membership_config.log_id();
        // A leader that is no longer a member soon steps down. It must not begin another change
        // until then.
        let is_member = membership.get_node(&metrics.id).is_some();
        let Some(id) = membership
            .log_id()
            .filter(|_| membership.get_joint_config().len() > 1 && committed && is_member)
            .filter(|_| !self.peers.stand_ins.is_active())
        else {
            *since = None;
            return;
        };
        match since {
            Some((index, began)) if *index == id.index => {
                if began.elapsed() < JOINT_CONSENSUS_TIMEOUT {
                    return;
                }
                *began = Instant::now();
                reached!("membership.half-done-change-finished");
                tracing::info!("finishing a half-done membership change");
                let (raft, fatal) = (self.raft.clone(), self.fatal.clone());
                let after = membership.get_joint_config().last().cloned().unwrap_or_default();
                // Propose only if the joint membership is still in force. If another request has
                // ended it, openraft rejects this proposal.
                let precondition = Precondition::LastMembershipLogId {
                    last_membership_log_id: Some(id),
                };
                tokio::spawn(async move {
                    // Leaving joint consensus cannot be reverted, so first check that a majority of
                    // the new voters answers.
                    let enough = |holders: &BTreeSet<NodeId>| is_majority(&after, holders);
                    if probe_with_empty_entry(&raft, &fatal, JOINT_CONSENSUS_TIMEOUT / 2, enough)
                        .await
                        .is_err()
                    {
                        tracing::warn!(
                            voters = ?after,
                            "a half-done membership change cannot finish, because no majority of its new voters answers; \
                             start them again, or revert the change with the opposite request"
                        );
                        return;
                    }
                    let nothing = ChangeMembers::<NodeId, _>::AddVoterIds(Default::default());
                    let changed = raft.change_membership_if(nothing, false, [precondition]).await;
                    if let Err(error) = changed {
                        tracing::warn!(%error, "could not finish a half-done membership change yet");
                    }
                });
            }
            _ => *since = Some((id.index, Instant::now())),
        }
    }
}

fn fatal_message(error: &Fatal<TypeConfig>) -> String {
    match error {
        Fatal::Stopped => "Raft stopped unexpectedly".into(),
        error => format!("Raft failed: {error}"),
    }
}

/// The log indexes that decide how far the log may be purged.
#[derive(Debug, Default)]
struct LogPositions {
    snapshot: u64,
    applied: u64,
    purged: u64,
    /// The last log index of the member that is furthest behind, if this node leads.
    needed: Option<u64>,
    /// The member that is furthest behind.
    furthest_behind: NodeId,
    /// Among the members that answer or are receiving a snapshot, the one that is furthest behind,
    /// and the index after which it needs the log.
    catching_up: Option<(NodeId, u64)>,
    /// The index after which the log is kept for a member that is down: see
    /// [`DownMemberLogRetention`].
    awaited: Option<u64>,
    /// The index up to which the log is archived. `None`: there is no archive.
    archived: Option<u64>,
}

impl LogPositions {
    /// Number of changes that the member in `catching_up` or the archive lacks, whichever lacks
    /// more.
    fn catch_up_lag_changes(&self, changes: &ChangeCountsByIndex) -> u64 {
        let of_member = self.catching_up.map(|(_, index)| index);
        let has = of_member.into_iter().chain(self.archived).min();
        let has = changes.changes_up_to(has.unwrap_or(self.applied));
        changes.changes_up_to(self.applied).saturating_sub(has)
    }
}

/// The index after which other members or the log archive still need the log, and which of them
/// needs it. Members that do not answer and are too far behind are ignored; they get a snapshot. At
/// most `kept` changes are retained for the archive, and for members that are catching up, who need
/// the log that follows their snapshot.
fn log_retention_point(
    at: &LogPositions,
    config: &ConsensusConfig,
    kept: u64,
    changes: &ChangeCountsByIndex,
) -> Option<(u64, LogPurgeBlocker)> {
    let at_most = |count, index: u64| index.max(changes.index_before_newest(count, at.applied));
    let for_last = LogPurgeBlocker::ForMember(at.furthest_behind);
    let needs = [
        at.archived
            .map(|index| (at_most(kept, index), LogPurgeBlocker::ForArchive)),
        at.needed
            .map(|index| (at_most(config.log_entries_kept_max, index), for_last)),
        at.catching_up
            .map(|(node, index)| (at_most(kept, index), LogPurgeBlocker::ForMember(node))),
        at.awaited.map(|index| (index, for_last)),
    ];
    needs.into_iter().flatten().min_by_key(|(index, _)| *index)
}

/// The index up to which the log may be purged now. `None` if the purge would remove too few
/// changes to be worth a write. The log keeps the entries that [members or the archive
/// need](log_retention_point), and the newest `log_entries_kept` changes.
fn log_purge_index(
    at: &LogPositions,
    config: &ConsensusConfig,
    kept: u64,
    changes: &ChangeCountsByIndex,
) -> Option<u64> {
    let index_before_newest = |count| changes.index_before_newest(count, at.applied);
    if at
        .needed
        .is_some_and(|needed| needed < index_before_newest(config.log_entries_kept_max))
    {
        reached!("log.purged-past-a-laggard");
    }
    let needed = log_retention_point(at, config, kept, changes).map_or(u64::MAX, |(index, _)| index);
    let upto = index_before_newest(config.log_entries_kept)
        .min(needed)
        .min(at.snapshot);
    // Purge only once a tenth of `log_entries_kept` can be removed, so that purges are rare.
    let purged = changes.changes_up_to(at.purged) + config.log_entries_kept / 10;
    (changes.changes_up_to(upto) > purged).then_some(upto)
}

/// A cached check of whether the disk has enough free space to keep more of the log than usual.
#[derive(Default)]
struct CachedDiskSpaceCheck {
    looked_at: Option<Instant>,
    is_there: bool,
    told_at: Option<Instant>,
}

impl CachedDiskSpaceCheck {
    /// The number of changes that the log may retain for members that are catching up and for the
    /// archive. With enough disk space there is no limit. `lacking`: see
    /// [`LogPositions::catch_up_lag_changes`]. `usage` is called at most once per
    /// [`DISK_SPACE_CHECK_INTERVAL`], and only if `lacking` exceeds what is retained regardless of
    /// disk space.
    fn retained_changes_max(
        &mut self,
        at: &LogPositions,
        lacking: u64,
        config: &ConsensusConfig,
        usage: impl FnOnce() -> Usage,
    ) -> u64 {
        let reserve = config
            .log_entries_kept_max
            .saturating_mul(CATCH_UP_RETENTION_FACTOR);
        if lacking <= reserve {
            return reserve;
        }
        if self
            .looked_at
            .is_none_or(|at| at.elapsed() >= DISK_SPACE_CHECK_INTERVAL)
        {
            self.looked_at = Some(Instant::now());
            let free = usage().disk_free_bytes;
            self.is_there = free.is_none_or(|free| free >= config.log_disk_free_bytes_min);
        }
        if self.is_there {
            return u64::MAX;
        }
        if self
            .told_at
            .is_none_or(|at| at.elapsed() >= LOW_SPACE_WARNING_INTERVAL)
        {
            self.told_at = Some(Instant::now());
            reached!("log.no-room-for-a-receiver");
            let node = at.catching_up.map(|(node, _)| node);
            let free_mib_min = config.log_disk_free_bytes_min >> 20;
            tracing::warn!(
                node,
                free_mib_min,
                entries = reserve,
                "the disk is too full to keep more of the log for a member that is catching up or for the log archive, so the \
                 member may need another snapshot, or the archive may miss entries; free some space on this disk, or raise \
                 history.log_entries"
            );
        }
        reserve
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::ClusterId;
    use uuid::Uuid;

    use super::*;

    #[test]
    fn the_log_keeps_a_reserve_and_what_a_silent_member_lacks() {
        let config = ConsensusConfig {
            log_entries_kept: 10,
            log_entries_kept_max: 100,
            ..ConsensusConfig::new(ClusterId(Uuid::nil()), 1)
        };
        let purge = |needed, snapshot| {
            let at = LogPositions {
                snapshot,
                applied: 1_000,
                needed,
                ..LogPositions::default()
            };
            log_purge_index(&at, &config, 0, &ChangeCountsByIndex::default())
        };
        let awaited = LogPositions {
            snapshot: 1_000,
            applied: 1_000,
            awaited: Some(300),
            ..LogPositions::default()
        };
        assert_eq!(
            log_purge_index(&awaited, &config, 400, &ChangeCountsByIndex::default()),
            Some(300)
        );
        assert_eq!(purge(None, 1_000), Some(990), "a follower");
        assert_eq!(purge(Some(1_000), 1_000), Some(990), "no member lags");
        assert_eq!(purge(Some(950), 1_000), Some(950), "it lacks 50 entries");
        assert_eq!(purge(Some(5), 1_000), Some(900), "it lacks too many");
        assert_eq!(purge(None, 500), Some(500), "the rest is not flushed yet");
    }

    #[test]
    fn the_log_behind_a_snapshot_is_kept_for_its_receiver() {
        let config = ConsensusConfig {
            log_entries_kept: 10,
            log_entries_kept_max: 100,
            ..ConsensusConfig::new(ClusterId(Uuid::nil()), 1)
        };
        let mut at = LogPositions {
            snapshot: 1_000,
            applied: 1_000,
            needed: Some(5),
            ..LogPositions::default()
        };
        let mut room = CachedDiskSpaceCheck::default();
        let mut purge = |at: &LogPositions, free: Option<u64>| {
            room.looked_at = None;
            let usage = || Usage {
                disk_free_bytes: free,
                ..Usage::default()
            };
            let one_each = ChangeCountsByIndex::default();
            let kept = room.retained_changes_max(at, at.catch_up_lag_changes(&one_each), &config, usage);
            log_purge_index(at, &config, kept, &one_each)
        };
        assert_eq!(purge(&at, None), Some(900), "past the hopeless");
        at.catching_up = Some((4, 700));
        assert_eq!(purge(&at, None), Some(700));
        at.catching_up = Some((4, 5));
        assert_eq!(purge(&at, None), Some(5), "for as long as it takes");
        assert_eq!(purge(&at, Some(config.log_disk_free_bytes_min)), Some(5));
        assert_eq!(purge(&at, Some(1 << 20)), Some(600), "not on a full disk");
        at.purged = 600;
        assert_eq!(purge(&at, Some(1 << 20)), None);
    }

    #[test]
    fn the_log_is_kept_until_it_is_archived() {
        let config = ConsensusConfig {
            log_entries_kept: 10,
            log_entries_kept_max: 100,
            ..ConsensusConfig::new(ClusterId(Uuid::nil()), 1)
        };
        let purge = |archived, free_bytes| {
            let at = LogPositions {
                snapshot: 1_000,
                applied: 1_000,
                archived,
                ..LogPositions::default()
            };
            let usage = || Usage {
                disk_free_bytes: Some(free_bytes),
                ..Usage::default()
            };
            let one_each = ChangeCountsByIndex::default();
            let kept = CachedDiskSpaceCheck::default().retained_changes_max(
                &at,
                at.catch_up_lag_changes(&one_each),
                &config,
                usage,
            );
            log_purge_index(&at, &config, kept, &one_each)
        };
        let enough = config.log_disk_free_bytes_min;
        assert_eq!(purge(None, enough), Some(990), "there is no archive");
        assert_eq!(purge(Some(0), enough), None, "nothing is archived yet");
        assert_eq!(purge(Some(300), enough), Some(300));
        assert_eq!(purge(Some(300), 1 << 20), Some(600), "the disk is full");
        assert_eq!(
            purge(Some(2_000), enough),
            Some(990),
            "another node has archived more"
        );
    }
}
