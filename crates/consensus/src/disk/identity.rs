//! The identity of this node's data directory, and of the directories its peers use.
//!
//! The identity is written at the first start and checked at every later one, so that a directory
//! stays with its node and keeps the node's promises. A node that has lost its directory has also
//! forgotten its vote and its log, so it must not take part under its old id (Alagappan et al.,
//! *Protocol-Aware Recovery for Consensus-Based Storage*, FAST'18). Therefore each directory gets a
//! random ID. A node that returns with a different directory than before is refused and told why.
//! The other nodes know these IDs as follows:
//!
//! - The directories of the initial members (*founders*) are known to every node that has any part
//!   of the log. Each founder stores them durably with the initial membership. Every message
//!   between nodes carries their IDs, so a node learns them before it stores any part of the log.
//! - The directory of a member that joined later is part of the membership.
//! - In addition, each node stores the directory with which it first met each other node.
//!
//! The IDs alone do not stop every node that has lost its directory. Such a node has forgotten its
//! last vote and its log, but a candidate that has never contacted it before would accept its vote.
//! So a node without data ignores any sender that does not already know the ID of its directory.
//! All legitimate senders know it.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_markers::{crash_point, reached};
use holdfast_storage::engine::{Batch, Direction, Engine, EngineError};
use holdfast_types::{ClusterId, Family, NodeId, ShardId};
use holdfast_wire::internal as wire;
use parking_lot::{Mutex, MutexGuard};
use uuid::Uuid;

use crate::config::Directory;
use crate::disk::bootstrap::{BootstrapId, ConflictingClusters};
use crate::disk::codec::{self, DirectoryIdentity};
use crate::disk::keys;
use crate::error::StartError;

/// The format of everything in the directory. This release reads and writes only this one.
pub(crate) const FORMAT: u32 = 1;

/// The format of a directory into which a backup is being restored. No release starts a node with
/// it.
pub(crate) const FORMAT_UNFINISHED_RESTORE: u32 = u32::MAX;

/// Checks that the data directory belongs to this node and cluster, and returns its random ID. An
/// empty directory is first given an identity, durably.
pub(crate) async fn check_or_create(
    engine: &dyn Engine,
    cluster_id: ClusterId,
    node_id: NodeId,
) -> Result<Directory, StartError> {
    let stored = engine.view().get(Family::RaftMeta, &keys::identity_key())?;
    let Some(stored) = stored else {
        return create(engine, cluster_id, node_id).await;
    };
    let found: DirectoryIdentity =
        codec::decode(&stored).map_err(|error| StartError::Damaged(error.to_string()))?;
    if found.format == FORMAT_UNFINISHED_RESTORE {
        return Err(StartError::NotRestored);
    }
    if found.format > FORMAT {
        return Err(StartError::NewerFormat {
            found: found.format,
            known: FORMAT,
        });
    }
    if found.cluster_id != *cluster_id.0.as_bytes() {
        reached!("identity.other-cluster");
        return Err(StartError::OtherCluster {
            found: Uuid::from_bytes(found.cluster_id).to_string(),
            configured: cluster_id.to_string(),
        });
    }
    if found.node_id != node_id {
        reached!("identity.other-node");
        return Err(StartError::OtherNode {
            found: found.node_id,
            configured: node_id,
        });
    }
    Ok(found.directory)
}

/// Durably gives the data directory an identity with a new random ID.
async fn create(
    engine: &dyn Engine,
    cluster_id: ClusterId,
    node_id: NodeId,
) -> Result<Directory, StartError> {
    let identity = DirectoryIdentity {
        cluster_id: *cluster_id.0.as_bytes(),
        node_id,
        directory: *Uuid::now_v7().as_bytes(),
        format: FORMAT,
    };
    let mut batch = Batch::default();
    batch.put(Family::RaftMeta, keys::identity_key(), codec::encode(&identity));
    engine.write(batch)?;
    crash_point!("start.identity-not-synced").await;
    engine.sync().await?;
    crash_point!("start.identity-written").await;
    Ok(identity.directory)
}

/// The node that a data directory belongs to, as read before the node starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Owner {
    /// The node's ID and the directory's random ID. `None`: the directory has never been used.
    pub identity: Option<(NodeId, Directory)>,
    /// Whether the directory has no vote, no log and no state, so its node has never voted or
    /// acknowledged an entry.
    pub is_empty: bool,
}

impl Owner {
    /// Reads the owner. `None`: this release cannot use the directory for this cluster, and
    /// [`Group::start`](crate::Group::start) will say why.
    pub fn of(engine: &dyn Engine, cluster_id: ClusterId) -> Result<Option<Owner>, StartError> {
        let view = engine.view();
        let identity = match view.get(Family::RaftMeta, &keys::identity_key())? {
            Some(stored) => match codec::decode::<DirectoryIdentity>(&stored) {
                Ok(found) if found.format == FORMAT && found.cluster_id == *cluster_id.0.as_bytes() => {
                    Some((found.node_id, found.directory))
                }
                _ => return Ok(None),
            },
            None => None,
        };
        let mut is_empty = view.get(Family::RaftMeta, &keys::vote_key(ShardId(0)))?.is_none();
        for family in [Family::RaftLog, Family::Meta] {
            let mut rows = view.scan(family, Bound::Unbounded, Bound::Unbounded, Direction::Forward);
            is_empty = is_empty && rows.next().transpose()?.is_none();
        }
        Ok(Some(Owner { identity, is_empty }))
    }

    /// Assigns an empty data directory to this node ID, and gives the directory a new random ID.
    /// Does nothing if the directory is not empty.
    pub async fn assign_empty_directory(
        self,
        engine: &dyn Engine,
        cluster_id: ClusterId,
        node_id: NodeId,
    ) -> Result<(), StartError> {
        if self.is_empty {
            create(engine, cluster_id, node_id).await?;
        }
        Ok(())
    }
}

/// A node has returned with a different data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DirectoryMismatch;

/// Why the list of initial members in a peer's message was not accepted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FounderListError {
    /// A directory ID in the list is malformed.
    #[error("the data directory ID of an initial member is malformed")]
    Unreadable,
    /// The list could not be stored.
    #[error(transparent)]
    Engine(#[from] EngineError),
}

/// The IDs of this node's data directory and of those of the other nodes.
pub(crate) struct DataDirectoryIds {
    /// The ID of this node's own data directory.
    pub(crate) own: Directory,
    pub(crate) other_clusters: ConflictingClusters,
    engine: Arc<dyn Engine>,
    known: Mutex<KnownDirectoryIds>,
    /// Held while a peer's directory ID is written, so that other callers wait for the write. The
    /// lock on `known` cannot serve for this: every message takes it, and the engine may block a
    /// write for seconds.
    writing: Mutex<()>,
}

#[derive(Default)]
struct KnownDirectoryIds {
    /// The data directory IDs of the cluster's initial members, if this node is one or has learned
    /// them.
    founders: BTreeMap<NodeId, Directory>,
    /// The initial members' data directory IDs, in the wire format that every message carries.
    told: Vec<wire::Founder>,
    bootstrap: Option<BootstrapId>,
    /// The data directory ID that each other node presented at its first contact with this node.
    met: BTreeMap<NodeId, Directory>,
}

impl KnownDirectoryIds {
    fn set_founders(&mut self, founders: BTreeMap<NodeId, Directory>) {
        self.told = founders
            .iter()
            .map(|(node, directory)| wire::Founder {
                node: *node,
                directory: Bytes::copy_from_slice(directory),
            })
            .collect();
        self.bootstrap = BootstrapId::from_founders(&self.told);
        self.founders = founders;
    }

    fn directory_of(&self, node: NodeId) -> Option<Directory> {
        self.founders.get(&node).or_else(|| self.met.get(&node)).copied()
    }
}

impl DataDirectoryIds {
    pub(crate) fn open(own: Directory, engine: Arc<dyn Engine>) -> Result<Self, StartError> {
        let view = engine.view();
        let stored = |key: fn(NodeId) -> Bytes| {
            let (from, to) = (key(0), key(NodeId::MAX));
            let rows = view.scan(
                Family::RaftMeta,
                Bound::Included(&from[..]),
                Bound::Included(&to[..]),
                Direction::Forward,
            );
            rows.map(|row| {
                let (key, value) = row?;
                match (keys::parse_node_id(&key), Directory::try_from(&value[..])) {
                    (Some(node), Ok(directory)) => Ok((node, directory)),
                    _ => Err(StartError::Damaged("a peer's directory is not readable".into())),
                }
            })
            .collect::<Result<BTreeMap<_, _>, StartError>>()
        };
        let mut known = KnownDirectoryIds {
            met: stored(keys::peer_directory_key)?,
            ..KnownDirectoryIds::default()
        };
        known.set_founders(stored(keys::founder_key)?);
        drop(view);
        Ok(DataDirectoryIds {
            own,
            other_clusters: ConflictingClusters::open(engine.clone())?,
            engine,
            known: Mutex::new(known),
            writing: Mutex::default(),
        })
    }

    /// The ID of the data directory of `node`, if it is known.
    pub(crate) fn directory_of(&self, node: NodeId) -> Option<Directory> {
        self.lock().directory_of(node)
    }

    /// The bootstrap ID, computed from the data directory IDs of the initial members.
    pub(crate) fn bootstrap_id(&self) -> Option<BootstrapId> {
        self.lock().bootstrap
    }

    /// The initial members' data directory IDs, in the wire format that every message carries.
    pub(crate) fn founders_to_wire(&self) -> Vec<wire::Founder> {
        self.lock().told.clone()
    }

    /// Stores a peer's data directory ID at the first contact. Returns an error if the peer later
    /// presents a different one.
    ///
    /// The row is written but not synced. If it is lost, the next message counts as the first.
    pub(crate) fn check_peer(
        &self,
        node: NodeId,
        directory: Directory,
    ) -> Result<Result<(), DirectoryMismatch>, EngineError> {
        let compare = |before: Directory| {
            if before == directory {
                Ok(())
            } else {
                Err(DirectoryMismatch)
            }
        };
        if let Some(before) = self.directory_of(node) {
            return Ok(compare(before));
        }
        let _writing = self.writing.lock();
        if let Some(before) = self.directory_of(node) {
            return Ok(compare(before));
        }
        let mut batch = Batch::default();
        batch.put(
            Family::RaftMeta,
            keys::peer_directory_key(node),
            directory.to_vec(),
        );
        self.engine.write(batch)?;
        self.lock().met.insert(node, directory);
        Ok(Ok(()))
    }

    /// Durably stores the data directory IDs of the cluster's initial members.
    pub(crate) async fn store_founders(
        &self,
        founders: BTreeMap<NodeId, Directory>,
    ) -> Result<(), EngineError> {
        {
            let _writing = self.writing.lock();
            self.write_founders(founders)?;
        }
        self.engine.sync().await.map(drop)
    }

    /// Stores the list of initial members from a peer's message. If this node has `joined` a
    /// working cluster, it keeps the list that it has. Otherwise it replaces that list, which may
    /// be from a bootstrap that never completed.
    ///
    /// The rows are written but not synced. They are durable before any part of the log is, because
    /// both are in one write-ahead log.
    pub(crate) fn learn_founders(
        &self,
        told: &[wire::Founder],
        joined: bool,
    ) -> Result<(), FounderListError> {
        let nothing_new = || {
            let known = self.lock();
            told.is_empty() || known.told == told || (joined && !known.founders.is_empty())
        };
        if nothing_new() {
            return Ok(());
        }
        let _writing = self.writing.lock();
        if nothing_new() {
            return Ok(());
        }
        let founders = told
            .iter()
            .map(|founder| Some((founder.node, Directory::try_from(&founder.directory[..]).ok()?)))
            .collect::<Option<_>>()
            .ok_or(FounderListError::Unreadable)?;
        reached!("identity.founders-learned");
        Ok(self.write_founders(founders)?)
    }

    fn write_founders(&self, founders: BTreeMap<NodeId, Directory>) -> Result<(), EngineError> {
        let mut batch = Batch::default();
        for node in self.lock().founders.keys() {
            batch.delete(Family::RaftMeta, keys::founder_key(*node));
        }
        for (node, directory) in &founders {
            batch.put(Family::RaftMeta, keys::founder_key(*node), directory.to_vec());
        }
        self.engine.write(batch)?;
        self.lock().set_founders(founders);
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, KnownDirectoryIds> {
        self.known.lock()
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use holdfast_storage_testing::faulty::FaultyDisk;

    use super::*;

    #[tokio::test]
    async fn a_directory_is_remembered_over_restarts_and_another_is_refused() {
        let disk = FaultyDisk::new(1);
        let open = || DataDirectoryIds::open([1; 16], Arc::new(disk.open().unwrap())).unwrap();
        let directories = open();
        assert_eq!(directories.directory_of(2), None);
        assert_eq!(directories.check_peer(2, [2; 16]).unwrap(), Ok(()));
        // A peer's directory from before the bootstrap is ignored. What founders store is durable.
        let founders = [(2, [22; 16]), (3, [3; 16])];
        directories.store_founders(founders.into()).await.unwrap();
        disk.crash();

        let directories = open();
        assert_eq!(
            directories.check_peer(2, [2; 16]).unwrap(),
            Err(DirectoryMismatch)
        );
        assert_eq!(directories.check_peer(2, [22; 16]).unwrap(), Ok(()));
        assert_eq!(directories.directory_of(3), Some([3; 16]));
    }

    #[tokio::test]
    async fn founders_are_learned_once_and_again_by_a_node_that_has_not_joined() {
        let open = || {
            let engine = FaultyDisk::new(1).open().unwrap();
            DataDirectoryIds::open([1; 16], Arc::new(engine)).unwrap()
        };
        let (first, other) = (open(), open());
        first.store_founders([(2, [2; 16])].into()).await.unwrap();
        other
            .store_founders([(2, [22; 16]), (3, [3; 16])].into())
            .await
            .unwrap();

        let learner = open();
        learner.learn_founders(&first.founders_to_wire(), true).unwrap();
        learner.learn_founders(&other.founders_to_wire(), true).unwrap();
        assert_eq!(
            (learner.directory_of(2), learner.directory_of(3)),
            (Some([2; 16]), None)
        );
        learner.learn_founders(&[], false).unwrap();
        let mut broken = other.founders_to_wire();
        broken[0].directory.truncate(3);
        assert!(matches!(
            learner.learn_founders(&broken, false),
            Err(FounderListError::Unreadable)
        ));
        assert_eq!(learner.founders_to_wire(), first.founders_to_wire());
        learner.learn_founders(&other.founders_to_wire(), false).unwrap();
        assert_eq!(learner.founders_to_wire(), other.founders_to_wire());
    }
}
