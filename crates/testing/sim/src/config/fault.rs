//! The kinds of faults.

use serde::{Deserialize, Serialize};

use super::Node;

/// The node that a fault affects, chosen when the fault begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Target {
    /// The node with this number.
    Node(Node),
    /// The leader when the fault begins.
    Leader,
    /// The first running voter that is not the leader.
    Follower,
    /// The first read replica.
    Replica,
}

/// The faults. A fault that destroys a copy of the data is skipped if more than a minority of the
/// voters would then have lost their copy.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "kind")]
pub enum Fault {
    /// Network: two groups cannot reach each other.
    Partition {
        /// The nodes on one side of the partition. All other nodes are on the other side.
        side: Vec<Node>,
        /// Whether only messages that leave `side` are lost.
        one_way: bool,
    },
    /// Network: a node and the other nodes cannot reach each other, or only one direction works.
    Isolate {
        /// The isolated node.
        target: Target,
        /// Whether the other nodes still receive the isolated node's messages.
        heard: bool,
        /// Whether the isolated node still receives messages from the other nodes.
        hears: bool,
    },
    /// Network: two groups can reach each other only through one node.
    Bridge {
        /// The node that reaches all others.
        over: Node,
        /// The nodes on one side of the partition, without the bridge node `over`. The remaining
        /// nodes are on the other side.
        side: Vec<Node>,
    },
    /// Network: random links fail and recover, each in one direction.
    RandomClogs {
        /// Mean time between two changes, in milliseconds.
        every_ms: u64,
    },
    /// Network: all links are slow.
    Slow {
        /// The factor by which latencies are multiplied.
        factor: u64,
    },
    /// Network: all links lose messages.
    Lossy {
        /// The fraction of messages that are lost and retransmitted.
        loss: f64,
    },
    /// Network: some requests arrive twice.
    Duplicates {
        /// The fraction of requests that arrive twice.
        share: f64,
    },
    /// Network: a node's answers do not reach clients, although it executes their requests.
    LoseAnswers {
        /// The node that the fault affects.
        target: Target,
    },
    /// Network: a node receives no requests from clients, but still communicates with the other
    /// nodes.
    LoseRequests {
        /// The node that the fault affects.
        target: Target,
    },
    /// Network: one directed link is slow and lossy.
    PoorLink {
        /// The node at the sending end of the link.
        from: Node,
        /// The node at the receiving end of the link.
        to: Node,
        /// Additional latency of each message, in milliseconds.
        latency_ms: u64,
        /// The additional fraction of messages that are lost and retransmitted.
        loss: f64,
    },
    /// Network: all connections of a node break when it passes a named crash point.
    ResetAt {
        /// The name of the crash point.
        point: String,
        /// How many times nodes pass the crash point before the connections break, counted from the
        /// start of the fault.
        passes: u64,
    },
    /// Network: all streams of a node break at once, and again at regular intervals.
    ResetStreams {
        /// The node that the fault affects.
        target: Target,
        /// Time between two resets, in milliseconds.
        every_ms: u64,
    },
    /// Process: the node is killed. Everything written is kept, because the machine stays on.
    Kill {
        /// The node that the fault affects.
        target: Target,
    },
    /// Process and disk: power cut. The process ends at once, and a random part of the unsynced
    /// writes is lost.
    CutPower {
        /// The node that the fault affects.
        target: Target,
    },
    /// Process and disk: power cut when a node passes a named crash point.
    CutPowerAt {
        /// The name of the crash point.
        point: String,
        /// How many times nodes pass the crash point before the power is cut, counted from the
        /// fault's start.
        passes: u64,
    },
    /// Process: clean shutdown.
    Stop {
        /// The node that the fault affects.
        target: Target,
    },
    /// Process: the node is killed repeatedly.
    RestartStorm {
        /// The node that the fault affects.
        target: Target,
        /// Time between two kills, in milliseconds.
        every_ms: u64,
    },
    /// Process: the node is paused for a while, then resumed.
    Pause {
        /// The node that the fault affects.
        target: Target,
    },
    /// Process and disk: all nodes lose power at the same moment.
    Blackout,
    /// Process: the node stays down until the others have purged the log entries that it needs, so
    /// that it must get a snapshot.
    LongAbsence {
        /// The node that the fault affects.
        target: Target,
    },
    /// Disk: syncs take longer.
    SlowSyncs {
        /// The node that the fault affects.
        target: Target,
        /// How long each sync takes at least, in milliseconds.
        delay_ms: u64,
    },
    /// Disk: syncs do not return.
    StalledSyncs {
        /// The node that the fault affects.
        target: Target,
    },
    /// Disk: the engine accepts no writes, as RocksDB does while compaction is behind. A write
    /// blocks its thread, and therefore the whole node.
    StoppedWrites {
        /// The node that the fault affects.
        target: Target,
    },
    /// Disk: a sync fails, and unsynced data is undefined afterwards.
    FailedSync {
        /// The node that the fault affects.
        target: Target,
    },
    /// Disk: reads fail.
    ReadErrors {
        /// The node that the fault affects.
        target: Target,
    },
    /// Disk: power cut, and one bit of the synced data has changed.
    BitFlip {
        /// The node that the fault affects.
        target: Target,
        /// Which data has changed.
        part: DamagedPart,
    },
    /// Disk: a bit of an account changes while the node runs. A new node is added at once, because
    /// the damage may be found only when a snapshot is sent. Then the damaged node is replaced.
    BitRot {
        /// The node that the fault affects.
        target: Target,
    },
    /// Disk: the node's disk is full until the fault ends.
    Full {
        /// The node that the fault affects.
        target: Target,
    },
    /// Disk: fails when a node passes a named crash point.
    DiskFailsAt {
        /// The name of the crash point.
        point: String,
        /// How many times nodes pass the crash point before the disk fails, counted from the start
        /// of the fault.
        passes: u64,
        /// Which disk operations fail.
        how: DiskFailure,
    },
    /// Disk: all data is lost, and the node is restarted under its old id. Then it is replaced.
    Wipe {
        /// The node that the fault affects.
        target: Target,
        /// Whether the wiped node can reach the other nodes when it starts. If so, they tell it
        /// that its ID is already in use.
        told: bool,
    },
    /// Clock: the node's clock jumps by an offset, and jumps back when the fault ends.
    ClockOffset {
        /// The node that the fault affects.
        target: Target,
        /// The clock's offset in milliseconds. Negative: the clock is behind.
        offset_ms: i64,
    },
    /// Clock: runs too fast or too slow.
    ClockDrift {
        /// The node that the fault affects.
        target: Target,
        /// The clock's drift in parts per million. Negative: the clock is too slow.
        ppm: i64,
    },
    /// Operator: a new node joins as a learner and becomes a voter.
    AddNode,
    /// Operator: a voter is removed permanently.
    RemoveNode {
        /// The node that the fault affects.
        target: Target,
    },
    /// Operator: a voter is replaced by a new node.
    ReplaceNode {
        /// The node that the fault affects.
        target: Target,
    },
    /// Operator: a node restarts at another peer address, and the cluster is told.
    Move {
        /// The node that the fault affects.
        target: Target,
    },
    /// Operator: a standby is added, and a voter stays down until the standby has taken over its
    /// vote. In runs with this fault, the nodes may change the voters by themselves.
    SpareTakesOver {
        /// The voter that stays down.
        target: Target,
    },
    /// Operator: leadership is transferred.
    TransferLeadership,
    /// Operator: the node gives up leadership and accepts none until the fault ends.
    Drain {
        /// The node that the fault affects.
        target: Target,
    },
    /// Operator: the node takes a snapshot and purges its log up to it.
    TriggerSnapshot {
        /// The node that the fault affects.
        target: Target,
    },
    /// Operator: the search indexes are dropped, and declared again when the fault ends.
    Reindex,
    /// Operator: a node restarts with different timings and limits.
    Reconfigure {
        /// The node that the fault affects.
        target: Target,
    },
    /// Operator: a node restarts with a wrong identity that does not match its data directory, and
    /// with the right one when the fault ends.
    Misname {
        /// The node that the fault affects.
        target: Target,
        /// Which part of the identity is wrong.
        what: IdentityPart,
    },
    /// Operator: a node of another cluster is started with members of this cluster among its
    /// initial members.
    Stranger,
    /// Multi-step fault: a node's data is corrupted in a way that checksums cannot detect, while a
    /// minority of the voters is down. Those voters return when the fault ends.
    WrongState {
        /// The damaged node.
        target: Target,
        /// Whether the running nodes also lose power before the absent voters return, so that there
        /// is no leader.
        restart: bool,
    },
    /// Multi-step fault: the link to a new node pauses while that node receives a snapshot.
    SnapshotPause,
    /// Regions: a read replica starts, and joins by itself.
    AddReplica {
        /// The number of its region, from 0.
        region: usize,
    },
    /// Regions: an operator asks to give a read replica a vote.
    PromoteReplica,
    /// Regions: all machines of a zone lose power.
    LoseZone {
        /// A node in the zone that loses power.
        target: Target,
    },
    /// Regions: all nodes of a far region lose power.
    LoseRegion {
        /// The number of the region, from 0.
        region: usize,
    },
    /// Regions: the nodes and clients of a far region reach only each other.
    IsolateRegion {
        /// The number of the region, from 0.
        region: usize,
    },
    /// Multi-step fault: the leader is killed, and must be replaced before the election timeout.
    Failover,
    /// Multi-step fault: a node loses its disk, and must rejoin automatically under a new id.
    EmptyDisk {
        /// The node that the fault affects.
        target: Target,
        /// Whether the node can reach the other nodes at its start.
        told: bool,
        /// How many times in a row the node loses its disk.
        times: u64,
    },
    /// Multi-step fault: a majority of the voters lose their disks, and get them back when the
    /// fault ends.
    EmptyMajority {
        /// Whether the emptied voters can reach the other nodes at their start.
        told: bool,
    },
}

impl Fault {
    /// The kind's name in reports and stored configurations.
    pub fn kind(&self) -> &'static str {
        match self {
            Fault::Partition { .. } => "partition",
            Fault::Isolate { .. } => "isolate",
            Fault::Bridge { .. } => "bridge",
            Fault::RandomClogs { .. } => "random-clogs",
            Fault::Slow { .. } => "slow",
            Fault::Lossy { .. } => "lossy",
            Fault::Duplicates { .. } => "duplicates",
            Fault::LoseAnswers { .. } => "lose-answers",
            Fault::LoseRequests { .. } => "lose-requests",
            Fault::PoorLink { .. } => "poor-link",
            Fault::ResetAt { .. } => "reset-at",
            Fault::ResetStreams { .. } => "reset-streams",
            Fault::Kill { .. } => "kill",
            Fault::CutPower { .. } => "cut-power",
            Fault::CutPowerAt { .. } => "cut-power-at",
            Fault::Stop { .. } => "stop",
            Fault::RestartStorm { .. } => "restart-storm",
            Fault::Pause { .. } => "pause",
            Fault::Blackout => "blackout",
            Fault::LongAbsence { .. } => "long-absence",
            Fault::SlowSyncs { .. } => "slow-syncs",
            Fault::StalledSyncs { .. } => "stalled-syncs",
            Fault::StoppedWrites { .. } => "stopped-writes",
            Fault::FailedSync { .. } => "failed-sync",
            Fault::ReadErrors { .. } => "read-errors",
            Fault::BitFlip { .. } => "bit-flip",
            Fault::BitRot { .. } => "bit-rot",
            Fault::Full { .. } => "full",
            Fault::DiskFailsAt { .. } => "disk-fails-at",
            Fault::Wipe { .. } => "wipe",
            Fault::ClockOffset { .. } => "clock-offset",
            Fault::ClockDrift { .. } => "clock-drift",
            Fault::AddNode => "add-node",
            Fault::RemoveNode { .. } => "remove-node",
            Fault::ReplaceNode { .. } => "replace-node",
            Fault::Move { .. } => "move",
            Fault::SpareTakesOver { .. } => "spare-takes-over",
            Fault::TransferLeadership => "transfer-leadership",
            Fault::Drain { .. } => "drain",
            Fault::TriggerSnapshot { .. } => "trigger-snapshot",
            Fault::Reindex => "reindex",
            Fault::Reconfigure { .. } => "reconfigure",
            Fault::Misname { .. } => "misname",
            Fault::Stranger => "stranger",
            Fault::WrongState { .. } => "wrong-state",
            Fault::SnapshotPause => "snapshot-pause",
            Fault::AddReplica { .. } => "add-replica",
            Fault::PromoteReplica => "promote-replica",
            Fault::LoseZone { .. } => "lose-zone",
            Fault::LoseRegion { .. } => "lose-region",
            Fault::IsolateRegion { .. } => "isolate-region",
            Fault::Failover => "failover",
            Fault::EmptyDisk { .. } => "empty-disk",
            Fault::EmptyMajority { .. } => "empty-majority",
        }
    }
}

impl Fault {
    /// The name of the fault's kind, plus details such as the crash point. Reports count faults by
    /// this name.
    pub fn report_label(&self) -> String {
        let kind = self.kind();
        match self {
            Fault::CutPowerAt { point, .. } | Fault::ResetAt { point, .. } => format!("{kind} {point}"),
            Fault::DiskFailsAt { point, how, .. } => format!("{kind} {point} {how:?}").to_lowercase(),
            Fault::BitFlip { part, .. } => format!("{kind} {part:?}").to_lowercase(),
            _ => kind.to_owned(),
        }
    }
}

/// What fails on a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DiskFailure {
    /// The next sync fails.
    Sync,
    /// All reads fail for a while.
    Reads,
}

/// The part of a node's identity that is wrong in its configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum IdentityPart {
    /// The cluster id.
    Cluster,
    /// The node id.
    Node,
}

/// The data in which a bit changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DamagedPart {
    /// The synced part of the storage engine's write-ahead log. The engine finds the damage when it
    /// is opened.
    Mark,
    /// An entry of the Raft log.
    Log,
    /// The vote, the node's identity or other Raft metadata.
    Vote,
    /// An account.
    State,
    /// A claim, which records the account that holds an identifier.
    Claim,
    /// The record of a request's outcome.
    Request,
    /// An entry of the change log.
    Change,
    /// The last applied log id, the membership or the realms.
    Meta,
}

impl DamagedPart {
    /// All parts.
    pub const ALL: [DamagedPart; 8] = [
        DamagedPart::Mark,
        DamagedPart::Log,
        DamagedPart::Vote,
        DamagedPart::State,
        DamagedPart::Claim,
        DamagedPart::Request,
        DamagedPart::Change,
        DamagedPart::Meta,
    ];
}
