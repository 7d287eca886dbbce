//! Judges that check the nodes during the run: Raft's invariants, equal replicas, and bounds.
//!
//! The monitor checks every node's status, log and disk each [`CHECK_INTERVAL`] of simulated time,
//! and a single node when it passes one of the [`CRASH_POINTS_THAT_TRIGGER_CHECK`]. It only
//! observes, and draws no random numbers, so a run is the same without it. It cannot see states
//! that come and go between two checks. So the invariants are stated such that a violation stays
//! visible: if a term had two leaders, two nodes remember leading it, and a lost entry stays lost.
//!
//! Source of the invariants: Ongaro, *Consensus: Bridging Theory and Practice*, 2014, figure 3.2.

mod stored;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_consensus::{GroupStatus, Role};
use holdfast_storage::engine::View;
use holdfast_types::{Family, LEVEL_MIN};
use parking_lot::{Mutex, MutexGuard};

use self::stored::{
    EntryId, decode_vote, durably_applied_index, durably_purged_index, has_accounts_below_floor,
    has_durable_entry, read_log_entries,
};
use crate::cluster::Cluster;
use crate::config::Node;
use crate::judges::Violation;
use crate::trace;

/// How often the monitor checks the nodes.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// The crash points at which the monitor checks a node at once, because each follows a change that
/// could break an invariant.
const CRASH_POINTS_THAT_TRIGGER_CHECK: [&str; 7] = [
    "apply.written-not-answered",
    "install.marked",
    "leadership.changed",
    "log.truncation-queued",
    "membership.change-ended",
    "snapshot.flushed",
    "vote.synced-not-sent",
];
/// The maximum number of log entries in one comparison. It applies to a node's unapplied entries,
/// and to the committed entries that a new leader must have.
const LOG_ENTRIES_PER_COMPARISON_MAX: u64 = 64;
/// The maximum number of violations of one kind that are kept.
const VIOLATIONS_MAX: usize = 5;
/// The maximum number of tasks alive at once: clients, nodes, and every call between them. Several
/// hundred runs had at most 1,100.
const TASKS_MAX: usize = 3_000;

/// The maximum length of a node's queue of log writes, and of its queue of reads that wait for
/// their read barrier. A node's clients and peers send fewer requests at once, so a longer queue
/// means that requests pile up.
const QUEUE_LENGTH_MAX: u64 = 500;

/// The monitor's state.
#[derive(Default)]
struct MonitorState {
    violations: Vec<Violation>,
    /// The leader of each term.
    leaders: BTreeMap<u64, Node>,
    /// The votes stored on the nodes' disks. Maps (node, number of disks that the node has had,
    /// term) to the candidate.
    votes: BTreeMap<(Node, usize, u64), Node>,
    /// Leaders elected by a quorum according to the nodes' disks: term → leader.
    elected: BTreeMap<u64, Node>,
    /// Applied entries: index → term and checksum.
    entries: BTreeMap<u64, EntryId>,
    /// The checksums of log entries that were seen before they were applied, by index and term.
    tails: BTreeMap<(u64, u64), u32>,
    /// The highest index that any node has applied.
    commit: u64,
    /// For each term, the highest index that a node applied during it. That entry was committed in
    /// the same term or an earlier one.
    applied: BTreeMap<u64, u64>,
    /// For each applied index, the digest of the state and the first node that reported it.
    digests: BTreeMap<u64, ([u8; 16], Node)>,
    nodes: BTreeMap<Node, NodeState>,
    /// The number of terms that had a leader in the earlier clusters of this run, which restores
    /// have replaced.
    earlier_elections: u64,
    checks: u64,
    most_tasks: usize,
    longest_queue: u64,
}

/// What the last check of a node found.
#[derive(Default)]
struct NodeState {
    /// The number of disks that the node has had. A node that lost its disk has also forgotten its
    /// votes.
    disks: usize,
    incarnation: u64,
    /// The highest term that the node had reported as durable.
    promised: u64,
    term: u64,
    applied: u64,
}

/// Checks a cluster until [`finish`](Self::finish) is called.
pub struct Monitor {
    seen: Arc<Mutex<MonitorState>>,
    task: madsim::task::JoinHandle<()>,
}

/// The results of a monitor.
#[derive(Debug, Default, Clone)]
pub struct MonitorResults {
    /// The violations found.
    pub violations: Vec<Violation>,
    /// The number of terms that had a leader.
    pub elections: u64,
    /// How often the monitor checked a node.
    pub checks: u64,
    /// The highest number of tasks that were alive at once in the whole simulation.
    pub most_tasks: usize,
    /// The longest queue seen on any node, either of requests waiting for the log writer or of
    /// reads waiting for their read barrier.
    pub longest_queue: u64,
}

impl Monitor {
    /// Starts the checks.
    pub fn start(cluster: Arc<Cluster>) -> Self {
        let seen = Arc::new(Mutex::new(MonitorState::default()));
        let stepping = Arc::clone(&seen);
        cluster.on_crash_point(move |cluster, id, point| {
            if CRASH_POINTS_THAT_TRIGGER_CHECK.contains(&point) {
                lock(&stepping).check_node(cluster, id);
            }
        });
        let watching = Arc::clone(&seen);
        let task = madsim::task::spawn(async move {
            loop {
                tokio::time::sleep(CHECK_INTERVAL).await;
                lock(&watching).check_cluster(&cluster);
            }
        });
        Monitor { seen, task }
    }

    /// Forgets the terms and the log of a cluster, because a restored cluster replaces it.
    pub(crate) fn reset_for_new_cluster(&self) {
        let mut seen = lock(&self.seen);
        *seen = MonitorState {
            violations: std::mem::take(&mut seen.violations),
            earlier_elections: seen.earlier_elections + seen.leaders.len() as u64,
            checks: seen.checks,
            most_tasks: seen.most_tasks,
            longest_queue: seen.longest_queue,
            ..MonitorState::default()
        };
    }

    /// Ends the checks and returns their results.
    pub fn finish(self) -> MonitorResults {
        self.task.abort();
        let seen = lock(&self.seen);
        MonitorResults {
            violations: seen.violations.clone(),
            elections: seen.earlier_elections + seen.leaders.len() as u64,
            checks: seen.checks,
            most_tasks: seen.most_tasks,
            longest_queue: seen.longest_queue,
        }
    }
}

impl MonitorState {
    fn check_cluster(&mut self, cluster: &Cluster) {
        self.checks += 1;
        let tasks = madsim::runtime::Handle::current().metrics().num_tasks();
        self.most_tasks = self.most_tasks.max(tasks);
        if tasks > TASKS_MAX {
            self.report_violation(
                "bounds",
                format!("{tasks} tasks are alive; no run needs more than {TASKS_MAX}"),
            );
        }
        cluster.fail_stop_judge().check_failed_processes_exit(cluster);
        cluster.divergence_judge().check_nodes(cluster);
        for id in cluster.all_node_ids() {
            self.check_node(cluster, id);
        }
    }

    fn check_node(&mut self, cluster: &Cluster, id: Node) {
        let Some(node) = cluster.node(id) else {
            return;
        };
        let incarnation = cluster.incarnation(id);
        let disks = cluster.all_disks_ever_used(id).len();
        let seen = self.nodes.entry(id).or_default();
        if seen.disks != disks {
            *seen = NodeState {
                disks,
                ..NodeState::default()
            };
        }
        let status = node.group().status();
        if status.fatal.is_some() || status.role == Role::Stopped {
            return;
        }
        self.check_queue_lengths(id, &status);
        self.check_replicas_are_not_voters(cluster, id, &status);
        let (applied, state) = node.group().applied();
        let seen_applied = self.nodes.get(&id).map_or(0, |seen| seen.applied);
        let durable = cluster.disk(id).durable();
        let promised = node.group().durable_vote_term();
        self.check_term_and_index_monotonic(id, incarnation, &status, promised, applied);
        self.check_log_purge(id, &*durable);
        // Use the term of the node's vote if it is higher, because the term in Raft's status may
        // lag slightly behind the applied entries.
        let term = status.term.max(node.group().voted_term());
        let most = self.applied.entry(term).or_default();
        *most = applied.max(*most);
        let written = cluster.disk(id).written();
        self.check_leader(id, &status, &*written);
        self.check_floor(id, state.feature_level, &*written);
        self.check_vote(id, disks, &*durable);
        if !cluster.divergence_judge().is_damaged(id) {
            self.check_digest(id, applied, state.digest);
        }
        // The last few entries that had already been applied are compared again, to find one that
        // was wrongly replaced. Purged entries are skipped: they may stay on disk for a while, but
        // are never read. They may even conflict with applied entries, if a snapshot made them
        // obsolete.
        let purged = status.purged.map_or(0, |purged| purged.index);
        let from = seen_applied.saturating_sub(4).max(purged + 1);
        self.check_applied_entries(id, from, applied, &*written);
        let last = status.last_log.map_or(0, |last| last.index);
        self.check_unapplied_entries(
            id,
            applied + 1,
            last.min(applied + LOG_ENTRIES_PER_COMPARISON_MAX),
            &*written,
        );
        self.check_durable_on_quorum(cluster, id, &status, applied);
    }

    /// Checks that no account is stored below the floor. The level on the disk may already be
    /// higher than the one that the node has published.
    fn check_floor(&mut self, id: Node, published_level: u32, disk: &dyn View) {
        if published_level < LEVEL_MIN && has_accounts_below_floor(disk) {
            self.report_violation(
                "floor",
                format!("node {id} has stored an account below the floor"),
            );
        }
    }

    /// Checks that no read replica is a voter.
    fn check_replicas_are_not_voters(&mut self, cluster: &Cluster, id: Node, status: &GroupStatus) {
        let mut voters = status.voter_sets.iter().flatten();
        if let Some(replica) = voters.find(|voter| cluster.is_read_replica(**voter)) {
            self.report_violation(
                "vote",
                format!("node {id} counts the read replica {replica} as a voter"),
            );
        }
    }

    /// The queues of a node must stay short: admission control limits the number of requests that
    /// can enter them.
    fn check_queue_lengths(&mut self, id: Node, status: &GroupStatus) {
        for (queue, length) in [
            ("requests wait for the log writer", status.log_requests),
            ("reads wait for their barrier", status.readers),
        ] {
            self.longest_queue = self.longest_queue.max(length);
            if length > QUEUE_LENGTH_MAX {
                self.report_violation("bounds", format!("node {id}: {length} {queue}"));
            }
        }
    }

    /// A term that a node has reported as durable survives every restart. The term and the applied
    /// index never decrease while a process runs. (What openraft calls committed may decrease: a
    /// new leader starts with what it can confirm itself.)
    fn check_term_and_index_monotonic(
        &mut self,
        id: Node,
        incarnation: u64,
        status: &GroupStatus,
        promised: u64,
        applied: u64,
    ) {
        let seen = self.nodes.entry(id).or_default();
        let mut wrong = Vec::new();
        if promised < seen.promised {
            wrong.push(format!(
                "the promised term went from {} to {promised}",
                seen.promised
            ));
        }
        if seen.incarnation == incarnation {
            if status.term < seen.term {
                wrong.push(format!("the term went from {} to {}", seen.term, status.term));
            }
            if applied < seen.applied {
                wrong.push(format!(
                    "the applied index went from {} to {applied}",
                    seen.applied
                ));
            }
        }
        seen.incarnation = incarnation;
        seen.promised = promised;
        seen.term = status.term;
        seen.applied = applied;
        let last = status.last_log.map_or(0, |last| last.index);
        let snapshot = status.snapshot.map_or(0, |snapshot| snapshot.index);
        if applied > last.max(snapshot) {
            wrong.push(format!(
                "entry {applied} is applied, but the log ends at {last} and the snapshot at {snapshot}"
            ));
        }
        for message in wrong {
            self.report_violation("monotonic", format!("node {id}: {message}"));
        }
    }

    /// Checks that the durable state includes every entry that is durably purged from the log.
    /// Otherwise a power cut would lose the entry.
    fn check_log_purge(&mut self, id: Node, durable: &dyn View) {
        let (purged, applied) = (durably_purged_index(durable), durably_applied_index(durable));
        if purged > applied && !stored::is_installing_snapshot(durable) {
            let message = format!(
                "node {id}: the log is durably purged up to {purged}, but the durable state ends with entry {applied}"
            );
            self.report_violation("monotonic", message);
        }
    }

    /// Each term has at most one leader, and a leader has every entry that was committed in earlier
    /// terms. (It may lack entries of later terms: a node that was elected but could not act for a
    /// while may find itself leader after others have led later terms.)
    fn check_leader(&mut self, id: Node, status: &GroupStatus, disk: &dyn View) {
        if status.role != Role::Leader {
            return;
        }
        match self.leaders.get(&status.term) {
            Some(other) if *other != id => {
                let message = format!("nodes {other} and {id} both lead term {}", status.term);
                self.report_violation("election-safety", message);
            }
            Some(_) => {}
            None => {
                self.leaders.insert(status.term, id);
                trace::event("leads", &format!("node={id} term={}", status.term));
                let last = status.last_log.map_or(0, |last| last.index);
                let earlier = self.applied.range(..status.term);
                let committed = earlier.map(|(_, applied)| *applied).max().unwrap_or_default();
                if last < committed {
                    let message = format!(
                        "node {id} leads term {} with a log up to entry {last}, but entry {committed} was applied in an earlier term",
                        status.term
                    );
                    self.report_violation("leader-completeness", message);
                }
                // The leader's entries must also equal the committed ones. This finds a different
                // entry at the same index.
                let purged = status.purged.map_or(0, |purged| purged.index);
                let from = committed
                    .saturating_sub(LOG_ENTRIES_PER_COMPARISON_MAX)
                    .max(purged + 1);
                self.check_applied_entries(id, from, committed, disk);
            }
        }
    }

    /// Checks that nodes which have applied the same index have the same state digest.
    fn check_digest(&mut self, id: Node, applied: u64, digest: [u8; 16]) {
        match self.digests.get(&applied) {
            Some((first, other)) if *first != digest => {
                let message =
                    format!("nodes {other} and {id} have different states after applying entry {applied}");
                self.report_violation("replicas", message);
            }
            Some(_) => {}
            None => {
                self.digests.insert(applied, (digest, id));
            }
        }
    }

    /// An applied entry is the same on every node that has it, now and later. (A follower may not
    /// yet have an entry that it was told is committed.)
    fn check_applied_entries(&mut self, id: Node, from: u64, applied: u64, disk: &dyn View) {
        for (index, entry) in read_log_entries(disk, from, applied) {
            match self.entries.get(&index) {
                Some(first) if *first != entry => {
                    let message = format!(
                        "node {id} has entry {index} of term {}, but a different entry of term {} was applied at that index",
                        entry.term, first.term
                    );
                    self.report_violation("log-matching", message);
                }
                Some(_) => {}
                None => {
                    self.entries.insert(index, entry);
                }
            }
        }
    }

    /// Checks that log entries with the same index and term are identical on all nodes, even before
    /// they are applied.
    fn check_unapplied_entries(&mut self, id: Node, from: u64, to: u64, disk: &dyn View) {
        for (index, entry) in read_log_entries(disk, from, to) {
            let known = self.tails.entry((index, entry.term)).or_insert(entry.checksum);
            if *known != entry.checksum {
                let message = format!(
                    "entry {index} of term {} on node {id} differs from that on another node",
                    entry.term
                );
                self.report_violation("log-matching", message);
            }
        }
    }

    /// An applied entry is durable on a majority of the voters that the node knows. During a
    /// membership change, a majority of the new voters is needed. A majority of the old voters is
    /// needed, too, as long as the leader uses both sets. Once the leader has written the entry
    /// that ends the joint configuration, it needs only the new voters, even for earlier entries.
    fn check_durable_on_quorum(&mut self, cluster: &Cluster, id: Node, status: &GroupStatus, applied: u64) {
        let Some(last) = status.applied.filter(|last| last.index == applied) else {
            return;
        };
        if applied <= self.commit {
            return;
        }
        self.commit = applied;
        // Check only entries from the current membership's log entry on, which need a majority of
        // its voters. For older entries, it is no longer known which majority they needed.
        let since = status
            .membership_id
            .split_once('-')
            .and_then(|(_, index)| index.parse().ok());
        if since.is_none_or(|since: u64| applied < since) {
            return;
        }
        let leader_agrees = || {
            cluster.all_node_ids().into_iter().any(|other| {
                let leader = cluster.node(other).map(|node| node.group().status());
                leader.is_some_and(|leader| {
                    leader.role == Role::Leader
                        && leader.term == status.term
                        && leader.membership_id == status.membership_id
                })
            })
        };
        let agreed = status.membership_changing() && leader_agrees();
        let sets = status.voter_sets.iter().rev();
        for voters in sets.take(if agreed { usize::MAX } else { 1 }) {
            let durable = voters
                .iter()
                .filter(|voter| has_durable_entry(cluster, **voter, last))
                .count();
            if durable * 2 <= voters.len() {
                let message = format!(
                    "node {id} applied {last}, but it is durable on only {durable} of the voters {voters:?}"
                );
                self.report_violation("quorum", message);
            }
        }
    }

    /// A node never votes for two candidates in one term, whatever happens in between, and at most
    /// one candidate is elected.
    ///
    /// The stored vote contains the format, the term, the node and whether a quorum granted it.
    /// (When a node learns of an elected leader, it replaces its own vote by the leader's. So a
    /// vote that no quorum has confirmed is one that the node *gave*.)
    fn check_vote(&mut self, id: Node, disks: usize, disk: &dyn View) {
        let key = [0, 0, 0, 0, b'v'];
        let Ok(Some(stored)) = disk.get(Family::RaftMeta, &key) else {
            return;
        };
        let Some((term, candidate, elected)) = decode_vote(&stored) else {
            self.report_violation("vote", format!("node {id} stored an unreadable vote: {stored:?}"));
            return;
        };
        let (known, what) = if elected {
            (self.elected.entry(term).or_insert(candidate), "the election of")
        } else {
            (
                self.votes.entry((id, disks, term)).or_insert(candidate),
                "a vote for",
            )
        };
        if *known != candidate {
            let message = format!(
                "in term {term}, node {id} stored {what} node {candidate}, but before that one of node {known} was stored"
            );
            self.report_violation("vote", message);
        }
    }

    fn report_violation(&mut self, invariant: &str, message: String) {
        let judge = match invariant {
            "bounds" => "bounds",
            "vote" => "votes",
            _ => "replicas",
        };
        let same = |violation: &&Violation| violation.message.starts_with(invariant);
        if self.violations.iter().filter(same).count() >= VIOLATIONS_MAX {
            return;
        }
        let message = format!("{invariant}: {message}");
        trace::event("violation", &message);
        self.violations.push(Violation::new(judge, message));
    }
}

fn lock(seen: &Mutex<MonitorState>) -> MutexGuard<'_, MonitorState> {
    seen.lock()
}
