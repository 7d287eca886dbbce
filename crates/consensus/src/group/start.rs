//! Opens what a node has stored of its Raft group, and starts Raft with it.

use std::sync::Arc;

use holdfast_machine::ApplyError;
use holdfast_markers::reached;
use holdfast_storage::engine::{Engine, EngineError};
use openraft::SnapshotPolicy;
use openraft::storage::RaftLogStorage;
use tracing::Instrument;

use crate::apply::Raft;
use crate::apply::StateMachine;
use crate::apply::applied::AppliedState;
use crate::config::ConsensusConfig;
use crate::disk::identity::{self, DataDirectoryIds};
use crate::disk::rollback_guard::RollbackGuard;
use crate::error::StartError;
use crate::fatal::FatalSink;
use crate::log::store::LogStore;
use crate::log::writer::LogWriter;
use crate::network::NetworkFactory;
use crate::network::peers::Peers;
use crate::runtime::report_panics;
use crate::snapshot::{IncomingSnapshotProgress, install};

/// The stored log, state and metadata of a node's group.
pub(crate) struct StoredGroup {
    pub(crate) directories: Arc<DataDirectoryIds>,
    pub(crate) rollback_guard: Arc<RollbackGuard>,
    pub(crate) log: LogStore,
    /// The last index that the log had when it was opened.
    pub(crate) tail: Option<u64>,
    pub(crate) machine: StateMachine,
    pub(crate) applied: Arc<AppliedState>,
}

impl StoredGroup {
    /// Checks the data directory's identity, completes a snapshot install that a crash interrupted,
    /// and reads the log and the state.
    pub(crate) async fn open(
        config: &ConsensusConfig,
        engine: &Arc<dyn Engine>,
        writer: &LogWriter,
        fatal: &FatalSink,
    ) -> Result<Self, StartError> {
        let directory = identity::check_or_create(&**engine, config.cluster_id, config.node_id).await?;
        let resumed = install::finish_install(engine, config.shard, &IncomingSnapshotProgress::default())
            .await
            .map_err(start_error_from_io)?;
        if resumed {
            reached!("snapshot.install-resumed-at-start");
        }
        // Some of the recovered data may never have been synced. Sync it now, because from here on
        // this node tells its peers that it has stored the data.
        engine.sync().await?;

        let directories = Arc::new(DataDirectoryIds::open(directory, engine.clone())?);
        let mut log = LogStore::open(
            engine.clone(),
            writer.clone(),
            config.shard,
            config.log_cache_bytes,
        )
        .map_err(start_error_from_io)?;
        if config.is_log_archived {
            log.set_archived(0);
        }
        let tail = log.last_log_id().map(|id| id.index);
        let (machine, applied) = StateMachine::open(
            engine.clone(),
            config.shard,
            log.clone(),
            config.hot_rows_bytes,
            fatal.clone(),
        )
        .map_err(start_error_from_io)?;
        // The log ends before the applied state if the node crashed after it had installed a
        // snapshot and before it had purged the entries that the snapshot covers.
        if let Some(last) = machine.last_applied()
            && log.last_log_id().is_some_and(|end| end.index < last.index)
        {
            reached!("log.shorter-than-the-state");
            log.purge(last).await.map_err(start_error_from_io)?;
        }
        let rollback_guard = Arc::new(RollbackGuard::open(engine.clone(), config.shard)?);
        Ok(StoredGroup {
            directories,
            rollback_guard,
            log,
            tail,
            machine,
            applied,
        })
    }
}

fn start_error_from_io(error: std::io::Error) -> StartError {
    match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(ApplyError::<EngineError>::FeatureLevel { .. }) => StartError::NewerLevel(error.to_string()),
        _ => StartError::Damaged(error.to_string()),
    }
}

/// Starts Raft. A panic in any of its tasks is reported.
pub(crate) async fn start_raft(
    config: Arc<openraft::Config>,
    peers: &Arc<Peers>,
    log: &LogStore,
    machine: StateMachine,
) -> Result<Raft, StartError> {
    let (node, shard) = (peers.config.node_id, peers.config.shard.0);
    let network = NetworkFactory {
        peers: peers.clone(),
        log: log.clone(),
    };
    let starting = Raft::new(node, config, network, log.clone(), machine);
    report_panics(&peers.fatal, starting)
        .instrument(tracing::info_span!("raft", node, shard))
        .await
        .map_err(|error| StartError::Raft(error.to_string()))
}

/// openraft's settings. Those that safety depends on are not configurable.
pub(crate) fn raft_config(
    config: &ConsensusConfig,
    stands_for_election: bool,
) -> Result<Arc<openraft::Config>, StartError> {
    let settings = openraft::Config {
        cluster_name: config.cluster_id.to_string(),
        heartbeat_interval: config.heartbeat_interval_ms,
        election_timeout_min: config.election_timeout_ms_min,
        election_timeout_max: config.election_timeout_ms_max,
        // This timeout has no effect: the `network` module limits the time without progress
        // instead.
        install_snapshot_timeout: config.snapshot_install_ms_max,
        max_payload_entries: config.append_entries_max,
        // `maintenance` takes snapshots and purges the log.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        replication_lag_threshold: config.log_entries_kept_max,
        api_channel_size: Some(4_096),
        enable_elect: stands_for_election,
        enable_pre_vote: Some(true),
        // `network::heartbeat_pause` handles a lost quorum instead, with a longer grace period.
        quorum_loss_probe_interval: None,
        // With this option on, a restarted leader would stand for election at once, without
        // checking whether it has a successor.
        enable_leader_restore: Some(false),
        // To leave a stuck joint consensus, `members::half_done` acknowledges entries on behalf of
        // a lost member. openraft then overestimates that member's log, and must accept that it
        // shrinks. It must accept this repeatedly, because a heartbeat can report a conflict that
        // replication has already resolved. No data loss is hidden: `disk::rollback_guard` stops a
        // member that lacks entries which it really acknowledged.
        allow_log_reversion: Some(true),
        backoff: Some("50ms 100ms 200ms ...1s".into()),
        ..openraft::Config::default()
    };
    settings
        .validate()
        .map(Arc::new)
        .map_err(|error| StartError::Config(error.to_string()))
}
