//! Consensus: one Raft group per shard. A [`Group`] proposes commands, confirms reads and changes
//! members.
//!
//! This is the only crate that names openraft. Other crates see [`Group`], its status, and its
//! errors, which say what the caller may conclude.
//!
//! The path of a proposal:
//!
//! 1. [`Group::propose`] gives the encoded command to Raft, which accepts it only if this node
//!    still leads in the term in which the command was evaluated.
//! 2. `log_store` keeps the entry in memory and queues it for `log_writer`. A node has one log
//!    writer, which combines everything in the queue into one batch and one sync.
//! 3. `network` streams the entry to the followers. Their `peer_service` passes it to Raft, which
//!    appends it to their logs.
//! 4. Once a quorum has synced the entry, `apply` executes it by the machine's rules, in one atomic
//!    batch. Then the proposer gets the reply.
//!
//! | module | what it does |
//! |---|---|
//! | `barrier`, `leader_rounds` | one quorum round for all waiting reads |
//! | `catch_up` | shows that a read waits for this node, not for the leader |
//! | `commit_notices` | lets the news of a commit travel with the next entry |
//! | `hot_rows` | keeps recently read rows in memory |
//! | `recent_digests` | tells whether two members have the same state |
//! | `doubts`, `suspicion`, `rehearsal` | keep a state out of use until another member has confirmed it, or while it differs from another; let a voter judge without a leader |
//! | `snapshot`, `snapshot_stream`, `snapshot_deliveries` | bring the whole state to members that are too far behind for the log: the rows, their form on the network, and the progress |
//! | `membership`, `quorum`, `half_done` | changes of members, whether a majority answers, and ending a change that lost its majority |
//! | `change_count` | counts the changes in the log, by which history is limited |
//! | `maintenance`, `snapshot_turns`, `flushes` | background work: purging the log, finishing changes, handing over leadership; when to take a snapshot and flush |
//! | `codec`, `entry`, `keys` | the stored bytes |
//! | `identity`, `rollback_guard` | detect data directories that were swapped, lost or restored from an older copy |
//! | `state_export`, `restore`, `new_cluster` | backups: the state as a stream, and a new cluster made from it |
//! | `applied_log`, `replay` | backups: log entries for an archive, and the state of a later moment made from them |
//! | `recovery` | a new cluster from one node, after a majority was lost for good |
//! | `runtime` | the seam at which the simulator replaces tokio |
//! | `trace` | finds a request in the logs of all members |

mod apply;
mod config;
mod disk;
mod error;
mod fail_stop;
mod fatal;
mod group;
mod group_parts;
mod log;
mod members;
mod metric_definitions;
mod network;
mod reads;
mod restore;
mod runtime;
mod snapshot;
mod status;
mod trace;
mod type_config;

#[cfg(any(test, feature = "testing"))]
pub mod testing;

pub use apply::catch_up::CatchUp;
pub use apply::recent_digests::StateDigest;
pub use apply::suspicion::Disputes;
pub use config::{ConsensusConfig, Directory, PeerAddresses, PeerTls};
pub use error::{
    BarrierError, FlushError, InitializeError, MembershipError, ProposeError, StartError, Timeout,
};
pub use fail_stop::FailStop;
pub use fatal::FatalSink;
pub use group::peer_service::PeerService;
pub use group::{Group, NotRehearsed, PeerServer};
pub use log::writer::LogWriter;
pub use metric_definitions::describe_metrics;
pub use restore::applied_log::{AppliedLog, LogPart};
pub use restore::from_backup::{Restoration, RestoreError, Restored};
pub use restore::new_cluster::NewCluster;
pub use restore::recovery::{FormerMember, Survivor, found_from_survivor};
pub use restore::replay::{Moment, Replay, ReplayError, Replayed};
pub use restore::state_export::{DamagedChunk, RowsSummary, StateChecks, StateExport};
pub use status::{
    Committed, GroupStatus, Leadership, LogPosition, MemberRole, MemberStatus, ReadPoint, Role,
    SnapshotStatus, SnapshotStep,
};
pub use trace::traced;
pub use type_config::EncodedCommand;
