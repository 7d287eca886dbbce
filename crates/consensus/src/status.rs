//! The status of a group.

use holdfast_types::{Location, NodeId};
use serde::Serialize;

use crate::config::PeerAddresses;
use crate::type_config::LogId;

/// The current leader, as far as this node knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Leadership {
    /// The newest term seen.
    pub term: u64,
    /// The leader of the newest term, if known.
    pub leader: Option<NodeId>,
    /// Whether this node is the leader. It may have been deposed without knowing it yet.
    pub is_me: bool,
    /// Whether this node leads and has passed a read barrier of this term, so everything that
    /// earlier leaders acknowledged is applied here. Evaluate and propose only if this is true.
    pub ready: bool,
}

/// A point at which a read is linearizable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadPoint {
    /// A log index that is applied here, so a view taken now includes it.
    pub index: u64,
    /// The term in which this node leads, or `None` if it does not lead. A command that was
    /// evaluated on such a view can be proposed only in this term.
    pub term: Option<u64>,
}

/// A command that a quorum accepted and this node applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committed {
    /// The log index of the command.
    pub index: u64,
    /// The result of applying it.
    pub reply: holdfast_machine::Reply,
}

/// The position of a log entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct LogPosition {
    /// The leader's term.
    pub term: u64,
    /// The log index.
    pub index: u64,
}

impl GroupStatus {
    /// Whether a membership change is in joint consensus: two sets of voters are in force.
    pub fn membership_changing(&self) -> bool {
        self.voter_sets.len() > 1
    }

    /// Number of log entries that a member does not have yet, as far as this node knows. Only the
    /// leader knows the members' positions. Other nodes return the length of the whole log.
    pub fn lag_entries(&self, member: &MemberStatus) -> u64 {
        let last = self.last_log.map_or(0, |position| position.index);
        last.saturating_sub(member.matched.unwrap_or(0))
    }
}

impl LogPosition {
    pub(crate) fn of(id: &LogId) -> Self {
        LogPosition {
            term: id.leader_id.term,
            index: id.index,
        }
    }
}

/// A membership id as text: "term-index", or empty before the first.
pub(crate) fn format_membership_id(id: Option<&LogId>) -> String {
    id.map_or_else(String::new, |id| LogPosition::of(id).to_string())
}

impl std::fmt::Display for LogPosition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}", self.term, self.index)
    }
}

/// What a node is doing in its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Receives the log and has no vote.
    Learner,
    /// Follows a leader.
    Follower,
    /// Stands for election.
    Candidate,
    /// Is the leader.
    Leader,
    /// Stopped or stopping.
    Stopped,
}

/// Whether a member's vote counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberRole {
    /// Counts towards quorums.
    Voter,
    /// Receives the log, but does not count towards quorums.
    Learner,
}

/// One member, as this node knows it.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct MemberStatus {
    /// The member's node ID.
    pub id: NodeId,
    /// Whether the member's vote counts.
    pub role: MemberRole,
    /// The member's addresses.
    pub addresses: PeerAddresses,
    /// The member's location.
    pub location: Location,
    /// The last log index that the member is known to have stored. Known only to the leader.
    pub matched: Option<u64>,
    /// Time since the member's last answer, milliseconds. Known only to the leader.
    pub last_heard_ms: Option<u64>,
    /// The snapshot being sent to the member, if it needs one. Known only to the leader.
    pub snapshot: Option<SnapshotStatus>,
}

/// The two steps of bringing a snapshot to a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum SnapshotStep {
    /// The leader is sending the snapshot.
    Sending,
    /// The member has received the whole snapshot and is replacing its state with it.
    Installing,
}

/// The progress of a snapshot for a member.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct SnapshotStatus {
    /// The current step.
    pub step: SnapshotStep,
    /// Bytes of rows sent.
    pub sent_bytes: u64,
    /// Approximate fraction of this step that is done, from 0 to 1.
    pub share: f64,
    /// Estimated time until this step is done, milliseconds. `None` if it is too early for an
    /// estimate.
    pub left_ms: Option<u64>,
}

/// The status of a group on one node.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct GroupStatus {
    /// This node.
    pub node_id: NodeId,
    /// This node's Raft role.
    pub role: Role,
    /// The newest term that this node has seen.
    pub term: u64,
    /// The node that this node voted for in the newest term, and whether that node won.
    pub vote: String,
    /// The leader, if known.
    pub leader: Option<NodeId>,
    /// The newest log entry here.
    pub last_log: Option<LogPosition>,
    /// The newest entry known to be committed.
    pub committed: Option<LogPosition>,
    /// The newest entry applied here.
    pub applied: Option<LogPosition>,
    /// The last log entry that flushed state includes.
    pub snapshot: Option<LogPosition>,
    /// The last entry that was purged from the log, with all entries before it.
    pub purged: Option<LogPosition>,
    /// Time since a quorum last confirmed this leader, milliseconds.
    pub quorum_age_ms: Option<u64>,
    /// All members.
    pub members: Vec<MemberStatus>,
    /// The id of the membership, as "term-index"; empty before the first.
    pub membership_id: String,
    /// Whether the membership is known to be committed, so that no new leader can undo it.
    pub membership_committed: bool,
    /// The sets of voters. A majority of each must agree. There is one set, or two during joint
    /// consensus.
    pub voter_sets: Vec<Vec<NodeId>>,
    /// Duration of the running sync so far, milliseconds.
    pub sync_age_ms: Option<u64>,
    /// Number of requests to the log writer that are not written yet.
    pub log_requests: u64,
    /// Number of reads that wait for their barrier.
    pub readers: u64,
    /// Whether the node has reapplied the log with which it started.
    pub recovered: bool,
    /// The failure that forces the node to stop, if there is one.
    pub fatal: Option<String>,
}
