//! Rebuilds a node whose data is damaged, if `automation.rebuild_damaged` allows it.
//!
//! The node may have lost votes and log entries that it acknowledged, so it must not rejoin under
//! its old ID. It moves its data aside, and restarts empty under an ID that no node has had. The
//! leader then makes it a voter in place of its old ID (`rebuilding` in the crate
//! `holdfast-node-calls`). Its configuration keeps the original ID.
//!
//! A node that finds damage while it runs stops, and is rebuilt at its next start. If the data is
//! damaged again before an operator has deleted the first damaged copy, the disk or the memory is
//! probably faulty, and the node is not rebuilt.

use std::sync::Weak;
use std::time::Duration;

use holdfast_node::{Config, DamagedData, NodeHandle};
use holdfast_storage::engine::EngineError;
use holdfast_storage_rocksdb::{QuarantinedData, RocksEngine, strip_replacement_advice};
use holdfast_types::{NodeId, REBUILD_ID_INCREMENT};

use super::{cannot_continue_failure, engine_options};
use crate::terminal::exit::{Exit, Failure};

/// How often the size of the damaged data is measured.
const DAMAGED_DATA_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// An open data directory.
#[derive(Debug)]
pub(super) struct OpenedDataDir {
    pub(super) engine: RocksEngine,
    /// The configuration, with the node's current ID.
    pub(super) config: Config,
    /// The node's IDs before each rebuild, oldest first.
    pub(super) former_ids: Vec<NodeId>,
}

/// Whether a node may be rebuilt, and where it moves its damaged data.
#[derive(Debug, Clone)]
pub(super) struct RebuildPolicy {
    is_allowed: bool,
    aside: QuarantinedData,
}

impl RebuildPolicy {
    pub(super) fn new(config: &Config) -> Self {
        RebuildPolicy {
            is_allowed: config.automation.rebuild_damaged,
            aside: QuarantinedData::of(&config.node.data_dir),
        }
    }

    /// Opens the data directory. If its data is damaged and a rebuild is allowed, the directory is
    /// empty afterwards, and the node has a new ID.
    pub(super) fn open(&self, mut config: Config) -> Result<OpenedDataDir, Failure> {
        let failed = |error: EngineError| cannot_continue_failure(error.to_string());
        let stored = self.aside.new_id().map_err(failed)?;
        let mut former_ids = apply_rebuilt_node_id(&mut config, stored.as_deref());
        let engine = match RocksEngine::open(engine_options(&config)) {
            Err(EngineError::Damaged { message }) if self.is_allowed && !self.aside.exists() => {
                let stored = self.move_damaged_data_aside(&config, &message).map_err(failed)?;
                former_ids = apply_rebuilt_node_id(&mut config, Some(&stored));
                RocksEngine::open(engine_options(&config)).map_err(failed)?
            }
            Err(error @ EngineError::Damaged { .. }) if self.is_allowed => {
                return Err(failed(error).hint(self.repeated_damage_hint()));
            }
            opened => opened.map_err(failed)?,
        };
        Ok(OpenedDataDir {
            engine,
            config,
            former_ids,
        })
    }

    /// Moves the damaged data aside. Stores and returns the text `CLUSTER_ID NEW_NODE_ID`.
    fn move_damaged_data_aside(&self, config: &Config, message: &str) -> Result<String, EngineError> {
        let new_id = config.node.id.saturating_add(REBUILD_ID_INCREMENT);
        let stored = format!("{} {new_id}", config.cluster.id);
        let why = strip_replacement_advice(message);
        self.aside.begin(&stored, why)?;
        let directory = self.aside.directory();
        let damaged_bytes = self.aside.bytes()?;
        tracing::warn!(
            why,
            old_id = config.node.id,
            new_id,
            damaged_data = %directory.display(),
            damaged_bytes,
            "the data of this node is damaged. automation.rebuild_damaged allows a rebuild, so the node \
             takes a new id and gets the state from the other nodes"
        );
        Ok(stored)
    }

    /// If the node failed because of damaged data, adds a hint about what its next start will do.
    pub(super) fn add_restart_hint(&self, failure: Failure) -> Failure {
        let found = strip_replacement_advice(&failure.message);
        let is_damage = found.len() < failure.message.len() || self.aside.is_damage_recorded();
        if !self.is_allowed || !is_damage || failure.exit != Exit::Fatal {
            return failure;
        }
        if self.aside.exists() {
            return failure.hint(self.repeated_damage_hint());
        }
        Failure::new(Exit::Unavailable, found).hint(
            "restart this node: it is then rebuilt without data and gets the state from the other nodes, because \
             automation.rebuild_damaged allows it",
        )
    }

    /// The hint for a node whose data is damaged again after a rebuild.
    fn repeated_damage_hint(&self) -> String {
        format!(
            "this node was rebuilt before, and its data is damaged again, so its disk or memory is probably faulty. Once \
             they are repaired, delete {} and restart the node: it is then rebuilt again",
            self.aside.directory().display()
        )
    }

    /// Periodically reports the size of the damaged data to the running node. Deletes the damaged
    /// rows if the disk has less than `free_bytes_min` free, but only after the node's new
    /// membership is committed. Until then, the rows may be needed to restore the cluster.
    pub(super) async fn monitor_damaged_data(self, node: Weak<NodeHandle>, free_bytes_min: u64) {
        while let Some(running) = node.upgrade() {
            let status = running.group().status();
            let is_member = status.members.iter().any(|member| member.id == status.node_id);
            let free_bytes_min = match is_member && status.membership_committed {
                true => free_bytes_min,
                false => 0,
            };
            let aside = self.aside.clone();
            let measuring =
                tokio::task::spawn_blocking(move || delete_damaged_data_if_disk_low(&aside, free_bytes_min));
            match measuring.await {
                Ok(Ok(damaged)) => running.report_damaged_data(damaged),
                Ok(Err(error)) => tracing::warn!(%error, "cannot measure or delete the damaged data"),
                // The process is ending.
                Err(_) => return,
            }
            drop(running);
            tokio::time::sleep(DAMAGED_DATA_POLL_INTERVAL).await;
        }
    }
}

fn delete_damaged_data_if_disk_low(
    aside: &QuarantinedData,
    free_bytes_min: u64,
) -> Result<Option<DamagedData>, EngineError> {
    if aside.make_room(free_bytes_min)? {
        tracing::warn!("the damaged data was deleted, because the disk is nearly full");
    }
    if !aside.exists() {
        return Ok(None);
    }
    Ok(Some(DamagedData {
        directory: aside.directory(),
        bytes: aside.bytes()?,
    }))
}

/// If the node was rebuilt under a new ID and `config` still has an old one, sets the new ID in
/// `config`. Returns the old IDs. `stored` is the text from
/// [`RebuildPolicy::move_damaged_data_aside`].
fn apply_rebuilt_node_id(config: &mut Config, stored: Option<&str>) -> Vec<NodeId> {
    let present = stored.and_then(|stored| {
        let (cluster, id) = stored.split_once(' ')?;
        // Ignore an ID that was stored for another cluster. A restore may have reused this
        // directory.
        let is_same = cluster == config.cluster.id.to_string();
        id.parse::<NodeId>().ok().filter(|_| is_same)
    });
    let Some(present) = present else { return Vec::new() };
    let former_ids = holdfast_types::former_ids(present);
    if former_ids.contains(&config.node.id) {
        tracing::info!(
            configured_id = config.node.id,
            id = present,
            "this node was rebuilt after its data was damaged, so it has another id than in its configuration"
        );
        config.change_node_id(present);
    }
    former_ids
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use holdfast_node::config::InitialMember;

    use super::*;

    /// The configuration of node 3, with `automation.rebuild_damaged` enabled.
    fn config(data_dir: &Path) -> Config {
        let mut config = Config::default();
        config.node.id = 3;
        config.node.data_dir = data_dir.to_owned();
        config.cluster.id = uuid::Uuid::from_u128(7);
        config.cluster.initial_members = vec![InitialMember {
            id: 3,
            peer: "hf3:7300".into(),
            client: "hf3:7100".into(),
            admin: "hf3:7200".into(),
        }];
        config.disk.ballast_mib = 0;
        config.automation.rebuild_damaged = true;
        config
    }

    fn open(config: &Config) -> Result<OpenedDataDir, Failure> {
        RebuildPolicy::new(config).open(config.clone())
    }

    fn corrupt_data_dir(data_dir: &Path) {
        std::fs::write(data_dir.join("db/CURRENT"), "damaged").unwrap();
    }

    #[test]
    fn a_node_begins_again_under_a_new_id_and_only_once() {
        let root = tempfile::tempdir().unwrap();
        let config = config(root.path());
        assert!(open(&config).unwrap().former_ids.is_empty());
        corrupt_data_dir(root.path());
        // The first start rebuilds the node, and the second is an ordinary one.
        for _ in 0..2 {
            let opened = open(&config).unwrap();
            assert_eq!((opened.config.node.id, opened.former_ids), (1_000_003, vec![3]));
            assert_eq!(opened.config.validate(), Ok(()));
            assert_eq!(opened.config.listen_peer().port(), 7303);
        }

        corrupt_data_dir(root.path());
        let refused = open(&config).unwrap_err();
        assert_eq!(refused.exit, Exit::Fatal);
        assert!(refused.hint.unwrap().contains("damaged again"));
        std::fs::remove_dir_all(root.path().join("damaged")).unwrap();
        let opened = open(&config).unwrap();
        assert_eq!(opened.config.node.id, 2_000_003);
        assert_eq!(opened.former_ids, [3, 1_000_003]);
    }

    #[test]
    fn without_permission_the_damaged_data_stays_where_it_is() {
        let root = tempfile::tempdir().unwrap();
        let mut config = config(root.path());
        config.automation.rebuild_damaged = false;
        drop(open(&config).unwrap());
        corrupt_data_dir(root.path());
        let refused = open(&config).unwrap_err();
        assert_eq!((refused.exit, refused.hint), (Exit::Fatal, None));
        assert!(root.path().join("db/CURRENT").exists());
    }

    #[test]
    fn a_node_that_may_begin_again_asks_for_a_restart() {
        let root = tempfile::tempdir().unwrap();
        let mut config = config(root.path());
        drop(open(&config).unwrap());
        corrupt_data_dir(root.path());
        config.automation.rebuild_damaged = false;
        let open_failure = || open(&config).unwrap_err();
        let explained = RebuildPolicy::new(&config).add_restart_hint(open_failure());
        assert_eq!(explained.exit, Exit::Fatal, "a rebuild is not allowed");

        let allowed = RebuildPolicy {
            is_allowed: true,
            ..RebuildPolicy::new(&config)
        };
        let explained = allowed.add_restart_hint(open_failure());
        assert_eq!(explained.exit, Exit::Unavailable);
        assert!(!explained.message.contains("new id"), "{}", explained.message);
        let other = allowed.add_restart_hint(Failure::new(Exit::Fatal, "it was removed"));
        assert_eq!((other.exit, other.hint), (Exit::Fatal, None));
    }

    #[test]
    fn the_id_of_another_cluster_is_ignored() {
        let mut config = config(Path::new("data"));
        let stored = format!("{} 1000003", uuid::Uuid::from_u128(8));
        assert!(apply_rebuilt_node_id(&mut config, Some(&stored)).is_empty());
        assert_eq!((config.node.id, config.cluster.initial_members.len()), (3, 1));
    }
}
