//! Distinguishes two clusters that have the same ID.
//!
//! An operator chooses the cluster ID, so empty nodes can bootstrap a second cluster with the same
//! ID. But the data directory IDs of the initial members, the *founders*, are random, and nodes of
//! every release store them. A hash of these IDs identifies one bootstrap.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use holdfast_storage::engine::{Batch, Engine, EngineError};
use holdfast_types::{Family, Millis, NodeId};
use holdfast_wire::convert::time;
use holdfast_wire::internal as wire;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::disk::keys;
use crate::fatal::FatalSink;

/// How long contact with another cluster is remembered. Members call each other every two seconds.
const OTHER_CLUSTER_CONTACT_TTL: Duration = Duration::from_secs(30);

/// Identifies the bootstrap of a cluster. Values are ordered by time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct BootstrapId {
    /// When the newest of the initial members' data directories was created.
    pub time: Millis,
    /// The hash of the random IDs of the initial members' data directories.
    pub name: u64,
}

impl BootstrapId {
    /// Identifies the bootstrap by these initial members. Backup locations store the result, so the
    /// computation must never change.
    pub(crate) fn from_founders(founders: &[wire::Founder]) -> Option<Self> {
        let directories: Vec<&[u8]> = founders.iter().map(|founder| &founder.directory[..]).collect();
        // A directory's ID is a version 7 UUID, which begins with a 48-bit timestamp.
        let created = |name: &&[u8]| Some(u64::from_be_bytes(*name.first_chunk()?) >> 16);
        Some(BootstrapId {
            time: Millis(directories.iter().filter_map(created).max()?),
            name: xxhash_rust::xxh3::xxh3_64(&directories.concat()),
        })
    }
}

impl std::fmt::Display for BootstrapId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:016x} of {}", self.name, time::timestamp(self.time))
    }
}

/// A separately bootstrapped cluster has the same ID as this one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "two clusters have the same id: this node belongs to the bootstrap {own}, and has met the bootstrap {other}{}. \
     Delete no data directory. The later cluster refuses clients, because its nodes have probably started without \
     their volumes. Stop them, and check their mounts and node.data_dir. If the later cluster is the right one, \
     restart its nodes with cluster.keep_founding = \"{:016x}\"",
    .node.map(|node| format!(" at node {node}")).unwrap_or_default(),
    std::cmp::max(.own, .other).name
)]
pub struct ClusterIdConflict {
    /// Identifies the bootstrap that created this node's cluster.
    pub own: BootstrapId,
    /// A node of the other cluster, if there was recent contact with one.
    pub node: Option<NodeId>,
    /// Identifies the bootstrap that created the other cluster.
    pub other: BootstrapId,
}

/// The other clusters with the same ID that this node has been in contact with.
pub(crate) struct ConflictingClusters {
    engine: Arc<dyn Engine>,
    lately: Mutex<BTreeMap<BootstrapId, (Option<NodeId>, Instant)>>,
    /// A cluster that was bootstrapped before this node's. It is stored on disk, because it may
    /// still exist even if it is no longer heard from.
    earlier: OnceLock<BootstrapId>,
}

impl ConflictingClusters {
    pub(crate) fn open(engine: Arc<dyn Engine>) -> Result<Self, EngineError> {
        let stored = engine.view().get(Family::RaftMeta, &keys::older_cluster_key())?;
        // The row has the expected length, because `DataDirectoryIds::open` rejects any other.
        let earlier = stored.and_then(|stored| {
            Some(BootstrapId {
                time: Millis(u64::from_be_bytes(*stored.first_chunk()?)),
                name: u64::from_be_bytes(*stored.last_chunk()?),
            })
        });
        Ok(ConflictingClusters {
            engine,
            lately: Mutex::default(),
            earlier: earlier.map(OnceLock::from).unwrap_or_default(),
        })
    }

    /// Records contact with the cluster `other`. The first one that is older than `own` is also
    /// written to disk, and becomes durable with the next sync of the log.
    pub(crate) fn note_contact(
        &self,
        own: Option<BootstrapId>,
        node: Option<NodeId>,
        other: BootstrapId,
        fatal: &FatalSink,
    ) {
        self.lately.lock().insert(other, (node, Instant::now()));
        if Some(other) < own && self.earlier.set(other).is_ok() {
            let mut batch = Batch::default();
            let stored = [other.time.0, other.name].map(u64::to_be_bytes).concat();
            batch.put(Family::RaftMeta, keys::older_cluster_key(), stored);
            if let Err(error) = self.engine.write(batch) {
                fatal.report(format!(
                    "storing that another cluster has this id failed: {error}"
                ));
            }
        }
    }

    /// An older cluster with the same ID, if this node has ever been in contact with one.
    pub(crate) fn older_cluster(&self) -> Option<BootstrapId> {
        self.earlier.get().copied()
    }

    /// The oldest cluster other than `own` with which there was recent contact, and one of its
    /// members.
    pub(crate) fn recent_contact(&self, own: Option<BootstrapId>) -> Option<(Option<NodeId>, BootstrapId)> {
        let mut lately = self.lately.lock();
        lately.retain(|id, (_, at)| at.elapsed() < OTHER_CLUSTER_CONTACT_TTL && Some(*id) != own);
        let (id, (node, _)) = lately.first_key_value()?;
        Some((*node, *id))
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use holdfast_storage_testing::faulty::FaultyDisk;

    use super::*;

    #[test]
    fn only_an_earlier_founding_is_stored() {
        let engine: Arc<dyn Engine> = Arc::new(FaultyDisk::new(1).open().unwrap());
        let at = |time| BootstrapId {
            time: Millis(time),
            name: 7,
        };
        let others = ConflictingClusters::open(engine.clone()).unwrap();
        for (own, other) in [(None, at(1)), (Some(at(3)), at(4)), (Some(at(3)), at(2))] {
            others.note_contact(own, None, other, &FatalSink::new());
        }
        let stored = engine.view().get(Family::RaftMeta, &keys::older_cluster_key());
        assert_eq!(
            stored.unwrap().unwrap()[..],
            [0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 7]
        );
        assert_eq!(
            ConflictingClusters::open(engine).unwrap().older_cluster(),
            Some(at(2))
        );
    }

    #[test]
    fn the_name_of_a_founding_never_changes() {
        let founder = |node, name: u128| wire::Founder {
            node,
            directory: name.to_be_bytes().to_vec().into(),
        };
        let founders = [
            founder(1, 0x0198_f0c2_0005_7000_8000_0000_0000_0001),
            founder(2, 0x0198_f0c2_0000_7000_8000_0000_0000_0002),
        ];
        let id = BootstrapId::from_founders(&founders).unwrap();
        assert_eq!(
            (id.time, id.name),
            (Millis(0x0198_f0c2_0005), 0x87b5_26c0_ed31_41e1)
        );
        assert_eq!(BootstrapId::from_founders(&[]), None);
    }
}
