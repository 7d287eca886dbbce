//! What a node has stored: its log, its vote, and how much it has applied.

use std::ops::Bound;

use bytes::Bytes;
use holdfast_consensus::LogPosition;
use holdfast_machine::{State, layout};
use holdfast_storage::engine::{Direction, View};
use holdfast_storage_testing::faulty::FaultyDisk;
use holdfast_types::{Family, LEVEL_MIN, ShardId};

use crate::cluster::{Cluster, machine_id_of_member};
use crate::config::Node;

/// Identifies a log entry by the term and checksum in its stored header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct EntryId {
    pub(super) term: u64,
    pub(super) checksum: u32,
}

/// Whether the entry would survive a power cut of the node, as part of its log or of its state.
pub(super) fn has_durable_entry(cluster: &Cluster, node: Node, entry: LogPosition) -> bool {
    // Include the disks that the node has lost, because they were part of the quorum when the entry
    // was committed.
    let holds = |disk: FaultyDisk| {
        let disk = disk.durable();
        match read_log_entries(&*disk, entry.index, entry.index).first() {
            Some((_, found)) => found.term == entry.term,
            None => durably_applied_index(&*disk) >= entry.index,
        }
    };
    cluster.all_node_ids().contains(&machine_id_of_member(node))
        && cluster.all_disks_ever_used(node).into_iter().any(holds)
}

/// Whether the disk has an account, although its state has a feature level below the floor.
pub(super) fn has_accounts_below_floor(disk: &dyn View) -> bool {
    let stored = disk.get(Family::Meta, &layout::state_key(ShardId(0)));
    let state = stored
        .ok()
        .flatten()
        .and_then(|stored| State::decode(&stored).ok());
    let mut accounts = disk.scan(
        Family::Account,
        Bound::Unbounded,
        Bound::Unbounded,
        Direction::Forward,
    );
    state.is_some_and(|state| state.feature_level < LEVEL_MIN) && accounts.next().is_some()
}

/// Reads the shard's log entries in this index range from a disk. A key consists of the shard and
/// the index. A value begins with the format, the checksum and the term. `holdfast_consensus`
/// documents both layouts.
pub(super) fn read_log_entries(disk: &dyn View, from: u64, to: u64) -> Vec<(u64, EntryId)> {
    let (from, to) = (log_key(from), log_key(to));
    disk.scan(
        Family::RaftLog,
        Bound::Included(&from),
        Bound::Included(&to),
        Direction::Forward,
    )
    .filter_map(|row| {
        let (key, value) = row.ok()?;
        let index = u64::from_be_bytes(key.get(4..12)?.try_into().ok()?);
        let checksum = u32::from_be_bytes(value.get(1..5)?.try_into().ok()?);
        let term = u64::from_be_bytes(value.get(5..13)?.try_into().ok()?);
        Some((index, EntryId { term, checksum }))
    })
    .collect()
}

/// The index of the last entry whose effect is durable on the disk, or 0.
pub(super) fn durably_applied_index(disk: &dyn View) -> u64 {
    read_index_of_stored_log_id(disk, Family::Meta, b'a')
}

/// The index up to which the log on the disk is durably purged, or 0.
pub(super) fn durably_purged_index(disk: &dyn View) -> u64 {
    read_index_of_stored_log_id(disk, Family::RaftMeta, b'p')
}

/// Whether a snapshot is replacing the state. After a restart, the node first finishes that
/// install.
pub(super) fn is_installing_snapshot(disk: &dyn View) -> bool {
    matches!(disk.get(Family::RaftMeta, &[0, 0, 0, 0, b'i']), Ok(Some(_)))
}

/// Reads the index from a stored log id, which consists of a format byte, a term and an index.
fn read_index_of_stored_log_id(disk: &dyn View, family: Family, tag: u8) -> u64 {
    let stored = disk.get(family, &[0, 0, 0, 0, tag]).ok().flatten();
    stored
        .as_ref()
        .and_then(|stored| decode_varint(decode_varint(stored.get(1..)?)?.1))
        .map_or(0, |(index, _)| index)
}

/// Decodes a vote: the term, the candidate, and whether it was elected.
pub(super) fn decode_vote(stored: &[u8]) -> Option<(u64, Node, bool)> {
    let (_format, rest) = stored.split_first()?;
    let (term, rest) = decode_varint(rest)?;
    let (candidate, rest) = decode_varint(rest)?;
    Some((term, candidate, *rest.first()? == 1))
}

/// Decodes a number in bincode's standard configuration. Returns it with the remaining bytes.
fn decode_varint(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let (first, rest) = bytes.split_first()?;
    let length = match first {
        251 => 2,
        252 => 4,
        253 => 8,
        small => return Some((u64::from(*small), rest)),
    };
    let (number, rest) = rest.split_at_checked(length)?;
    let mut padded = [0; 8];
    padded[..length].copy_from_slice(number);
    Some((u64::from_le_bytes(padded), rest))
}

fn log_key(index: u64) -> Bytes {
    let mut key = vec![0; 4];
    key.extend_from_slice(&index.to_be_bytes());
    key.into()
}
