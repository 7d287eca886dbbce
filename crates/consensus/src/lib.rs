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
//! 2. `log::store` keeps the entry in memory and queues it for `log::writer`. A node has one log
//!    writer, which combines everything in the queue into one batch and one sync.
//! 3. `network` streams the entry to the followers. Their `group::peer_service` passes it to Raft,
//!    which appends it to their logs.
//! 4. Once a quorum has synced the entry, `apply` executes it by the machine's rules, in one atomic
//!    batch. Then the proposer gets the reply.
//!
//! Each folder depends only on those listed above it:
//!
//! | folder | what it does |
//! |---|---|
//! | `disk` | the stored bytes, and the identity of the data directory |
//! | `log` | Raft's log and the vote |
//! | `snapshot` | brings the whole state to members that are too far behind for the log |
//! | `apply` | the state machine, the applied state, and whether that may be trusted |
//! | `network` | connections, and messages to other members |
//! | `reads` | one quorum round for all waiting reads |
//! | `members` | changes of members, and transfers of leadership |
//! | `restore` | the state and the log for backups, and a new cluster from a backup or a survivor |
//! | `group` | puts all of this together, serves the peers, and does the background work |
//!
//! The top-level files are shared by all folders. `runtime` is where the simulator replaces tokio,
//! and `trace` lets a request be traced through the logs of all members.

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
pub use apply::suspicion::DivergentVoters;
pub use config::{ConsensusConfig, Directory, PeerAddresses, PeerTls};
pub use disk::bootstrap::{BootstrapId, ClusterIdConflict};
pub use disk::identity::Owner;
pub use error::{
    BarrierError, FlushError, InitializeError, MembershipError, ProposeError, StartError, Timeout,
};
pub use fail_stop::FailStop;
pub use fatal::FatalSink;
pub use group::peer_service::PeerService;
pub use group::{DryRunError, Group, LogPurgeBlocker, PeerServer};
pub use log::writer::LogWriter;
pub use metric_definitions::describe_metrics;
pub use restore::amend::AmendableState;
pub use restore::applied_log::{AppliedLog, LogPart};
pub use restore::bookmark::{RowStreamBookmark, RowsSummary};
pub use restore::from_backup::{BackupRestore, NeededChunks, RestoreError, RestoredBackupState};
pub use restore::from_tables::BulkLoadTarget;
pub use restore::new_cluster::NewCluster;
pub use restore::recovery::{FormerMember, Survivor, bootstrap_from_survivor, stored_entries};
pub use restore::replay::{PointInTime, Replay, ReplayError, ReplayOutcome, archived_command};
pub use restore::state_export::{DamagedChunk, ExportVerifier, StateExport, chunk_rows, first_row};
pub use snapshot::staging::NotEnoughDiskSpace;
pub use status::{
    Committed, GroupStatus, Leadership, LogPosition, MemberRole, MemberStatus, ReadPoint, Role,
    SnapshotStatus, SnapshotStep,
};
pub use trace::with_trace_parent;
pub use type_config::EncodedCommand;
