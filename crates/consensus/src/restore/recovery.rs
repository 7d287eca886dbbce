//! Makes a new cluster from the data directory of one node, after a majority was lost for good.
//!
//! The node's log may have entries that it has not applied, because it did not know that they were
//! committed. Their writes may have been acknowledged. So the new cluster keeps all of them: its
//! first membership is appended to the log, and its leader commits everything before it.
//!
//! The new cluster may reuse the old node IDs, and has no backup yet. So another entry is appended,
//! which deletes the rows about both. They must not be deleted earlier, because entries that are
//! not applied yet have been evaluated on these rows.
//!
//! The log up to the applied state is purged. So nodes that join receive a snapshot, and never
//! replay the old cluster's log.

use std::collections::BTreeSet;
use std::io;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_machine::{Body, Command, Mutation, Write};
use holdfast_storage::command;
use holdfast_storage::engine::{Batch, Direction, Engine, EngineError, Row, View};
use holdfast_storage::schema::{backup, member};
use holdfast_types::{ClusterId, Family, Millis, NodeId, ShardEpoch, ShardId};
use openraft::entry::RaftEntry;
use uuid::Uuid;

use crate::apply::applied::StoredState;
use crate::config::PeerAddresses;
use crate::disk::codec::{self, DirectoryIdentity};
use crate::disk::identity::FORMAT;
use crate::disk::rollback_guard::RollbackGuard;
use crate::disk::{entry, keys};
use crate::restore::new_cluster::NewCluster;
use crate::snapshot::{IncomingSnapshotProgress, install};
use crate::status::LogPosition;
use crate::type_config::{EncodedCommand, LogEntry, LogId, Membership, Payload, Vote, log_id};

/// Another member of the old cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FormerMember {
    /// The member's node ID.
    pub id: NodeId,
    /// The member's addresses.
    pub addresses: PeerAddresses,
    /// The last committed log index that the member certainly had. `None`: unknown.
    pub held: Option<u64>,
}

/// What the data directory of a stopped node records about its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Survivor {
    /// The old cluster.
    pub cluster_id: ClusterId,
    /// The ID of the surviving node.
    pub node_id: NodeId,
    /// The last entry of the node's log.
    pub last_log: LogPosition,
    /// When the last log entry, or one shortly before it, was proposed.
    pub log_time: Millis,
    /// The last entry that the node has applied. All entries up to there are committed.
    pub applied_index: u64,
    /// The other members.
    pub others: Vec<FormerMember>,
    /// The sets of voters: one, or the old and the new set during joint consensus.
    pub voter_sets: Vec<Vec<NodeId>>,
}

impl Survivor {
    /// Reads the directory. Like a start, this completes a snapshot that was being installed.
    ///
    /// # Errors
    /// If the directory is damaged, or has never belonged to a working cluster.
    pub async fn read(engine: &Arc<dyn Engine>, shard: ShardId) -> io::Result<Self> {
        install::finish_install(engine, shard, &IncomingSnapshotProgress::default()).await?;
        let view = engine.view();
        let identity = view
            .get(Family::RaftMeta, &keys::identity_key())
            .map_err(io::Error::other)?
            .ok_or_else(|| io::Error::other("it does not belong to a node"))?;
        let identity: DirectoryIdentity = codec::decode(&identity).map_err(io::Error::other)?;
        if identity.format != FORMAT {
            return Err(io::Error::other(
                "its restore was not completed, or a newer release wrote it",
            ));
        }
        let log = LogTail::read(&*view, shard)?;
        let guard = RollbackGuard::open(engine.clone(), shard).map_err(io::Error::other)?;
        let others = log.membership.nodes().filter(|(id, _)| **id != identity.node_id);
        let others = others.map(|(id, addresses)| FormerMember {
            id: *id,
            addresses: addresses.clone(),
            held: guard.last_index_stored_by(*id),
        });
        let voter_sets = log.membership.get_joint_config().iter();
        Ok(Survivor {
            voter_sets: voter_sets
                .map(|voters| voters.iter().copied().collect())
                .collect(),
            cluster_id: ClusterId(Uuid::from_bytes(identity.cluster_id)),
            node_id: identity.node_id,
            last_log: LogPosition::of(&log.last),
            log_time: log.time,
            applied_index: log.applied.index,
            others: others.collect(),
        })
    }
}

/// The entries of a stopped node's log from this index on, in their stored form.
pub fn stored_entries(
    view: &dyn View,
    shard: ShardId,
    from: u64,
) -> impl Iterator<Item = Result<Bytes, EngineError>> {
    let (from, to) = (
        keys::log_entry_key(shard, from),
        keys::log_entry_key(shard, u64::MAX),
    );
    scan_rows(view, Family::RaftLog, &from, &to).map(|row| Ok(row?.1))
}

/// Bootstraps a new single-member cluster from the directory of a stopped node. Use it on a copy,
/// because the node can never return to its old cluster.
pub async fn bootstrap_from_survivor(
    engine: &dyn Engine,
    shard: ShardId,
    cluster: &NewCluster,
) -> io::Result<()> {
    let batch = new_cluster_batch(&*engine.view(), shard, cluster)?;
    engine.write(batch).map_err(io::Error::other)?;
    engine.sync().await.map(drop).map_err(io::Error::other)
}

fn new_cluster_batch(view: &dyn View, shard: ShardId, cluster: &NewCluster) -> io::Result<Batch> {
    let log = LogTail::read(view, shard)?;
    let vote = view
        .get(Family::RaftMeta, &keys::vote_key(shard))
        .map_err(io::Error::other)?;
    let vote = vote.map(|bytes| codec::decode::<Vote>(&bytes)).transpose();
    let voted = vote
        .map_err(io::Error::other)?
        .map_or(0, |vote| vote.leader_id.term);
    let term = voted.max(log.last.leader_id.term) + 1;
    let forget = EncodedCommand(command::encode(&log.old_cluster_cleanup_command()));
    let appended = [Payload::Normal(forget), Payload::Membership(cluster.membership())];

    let mut batch = Batch::default();
    // Delete the rows that describe the old cluster's members.
    let of_members = [
        (keys::peer_directory_key(0), keys::peer_directory_key(NodeId::MAX)),
        (keys::founder_key(0), keys::founder_key(NodeId::MAX)),
        (
            keys::member_log_position_key(shard, 0),
            keys::member_log_position_key(shard, NodeId::MAX),
        ),
        keys::dispute_range(shard),
    ];
    for (from, to) in of_members {
        batch.delete_range(Family::RaftMeta, from, to);
    }
    let (first, unapplied) = (
        keys::log_entry_key(shard, 0),
        keys::log_entry_key(shard, log.applied.index + 1),
    );
    batch.delete_range(Family::RaftLog, first, unapplied);
    batch.put(
        Family::RaftMeta,
        keys::last_purged_key(shard),
        codec::encode(&log.applied),
    );
    for (index, payload) in (log.last.index + 1..).zip(appended) {
        let entry = LogEntry::new(log_id(term, index), payload);
        batch.put(
            Family::RaftLog,
            keys::log_entry_key(shard, index),
            entry::encode(&entry),
        );
    }
    cluster.assign_directory(&mut batch, shard, term + 1);
    Ok(batch)
}

/// The end of a log.
struct LogTail {
    applied: LogId,
    last: LogId,
    time: Millis,
    epoch: ShardEpoch,
    /// The newest membership, committed or not.
    membership: Membership,
    /// Keys of all rows about node ids, including those that unapplied entries write.
    node_ids: BTreeSet<Bytes>,
}

impl LogTail {
    fn read(view: &dyn View, shard: ShardId) -> io::Result<Self> {
        let stored = StoredState::load(view, shard)?;
        let applied = stored.last.filter(|last| last.leader_id.term > 0);
        let applied = applied.ok_or_else(|| io::Error::other("its node has never joined a cluster"))?;
        let mut log = LogTail {
            applied,
            last: applied,
            time: stored.state.stamp.millis(),
            epoch: stored.state.epoch,
            membership: stored.membership.membership().clone(),
            node_ids: BTreeSet::new(),
        };
        let (from, to) = member::range();
        for row in scan_rows(view, Family::Meta, &from, &to) {
            log.node_ids.insert(row.map_err(io::Error::other)?.0);
        }
        let (from, to) = (
            keys::log_entry_key(shard, applied.index + 1),
            keys::log_entry_key(shard, u64::MAX),
        );
        for row in scan_rows(view, Family::RaftLog, &from, &to) {
            let (_, value) = row.map_err(io::Error::other)?;
            log.add(entry::decode(&value).map_err(io::Error::other)?)?;
        }
        Ok(log)
    }

    fn add(&mut self, entry: LogEntry) -> io::Result<()> {
        let next = self.last.index + 1;
        if entry.log_id.index != next {
            return Err(io::Error::other(format!(
                "its log is damaged: entry {next} is missing"
            )));
        }
        self.last = entry.log_id;
        match entry.payload {
            Payload::Blank => {}
            Payload::Normal(command) => {
                let command = command::decode(&command.0).map_err(io::Error::other)?;
                self.time = command.wall;
                match command.body {
                    Body::Mutate(mutation) => self.note_node_ids(mutation.writes.iter().map(Write::row)),
                    Body::Sequenced(sequenced) => {
                        let rows = sequenced.decode_rows().collect::<Result<Vec<_>, _>>();
                        let rows = rows.map_err(io::Error::other)?;
                        self.note_node_ids(rows.iter().map(|(family, key, _)| (*family, key)));
                    }
                    Body::Tick
                    | Body::SetClock { .. }
                    | Body::ExpireRequests { .. }
                    | Body::TrimChanges { .. }
                    | Body::TrimLogins { .. }
                    | Body::RaiseFeatureLevel { .. } => {}
                }
            }
            Payload::Membership(membership) => self.membership = membership,
        }
        Ok(())
    }

    /// Collects the keys of the rows that record the old cluster's node ids.
    fn note_node_ids<'k>(&mut self, keys: impl Iterator<Item = (Family, &'k Bytes)>) {
        let (from, to) = member::range();
        let about_node_ids = from..to;
        let keys = keys.filter(|(family, key)| *family == Family::Meta && about_node_ids.contains(*key));
        self.node_ids.extend(keys.map(|(_, key)| key.clone()));
    }

    /// The command that deletes the rows about the old cluster: its node ids and its backup.
    fn old_cluster_cleanup_command(&self) -> Command {
        let keys = self.node_ids.iter().cloned().chain([backup::key()]);
        let writes = keys.map(|key| Write::Delete {
            family: Family::Meta,
            key,
        });
        Command {
            era: holdfast_types::Era::FIRST,
            epoch: self.epoch,
            wall: self.time,
            body: Body::Mutate(Mutation {
                writes: writes.collect(),
                ..Mutation::default()
            }),
        }
    }
}

/// The rows of a family from `from` (inclusive) to `to` (exclusive).
fn scan_rows<'v>(
    view: &'v dyn View,
    family: Family,
    from: &Bytes,
    to: &Bytes,
) -> impl Iterator<Item = Result<Row, EngineError>> + use<'v> {
    let (from, to) = (Bound::Included(&from[..]), Bound::Excluded(&to[..]));
    view.scan(family, from, to, Direction::Forward)
}
