//! The keys of the rows that consensus itself keeps. [`RowKind`] lists them, and `codec` and
//! `entry` have their values.

use bytes::{BufMut, Bytes, BytesMut};
use holdfast_types::{NodeId, RowKind, ShardId};

/// The placeholder shard in keys that apply to the whole data directory.
const DIRECTORY_WIDE_SHARD: ShardId = ShardId(u32::MAX);

/// The key of a log entry's row.
pub(crate) fn log_entry_key(shard: ShardId, index: u64) -> Bytes {
    let mut key = BytesMut::with_capacity(12);
    key.put_u32(shard.0);
    key.put_u64(index);
    key.freeze()
}

/// The index in a log row's key.
pub(crate) fn parse_log_index(key: &[u8]) -> Option<u64> {
    let (_, index) = key.split_first_chunk::<4>()?;
    Some(u64::from_be_bytes(index.try_into().ok()?))
}

fn shard_key(kind: RowKind, shard: ShardId) -> Bytes {
    Bytes::copy_from_slice(&kind.prefix(shard))
}

fn node_key(kind: RowKind, shard: ShardId, node: NodeId) -> Bytes {
    [&kind.prefix(shard)[..], &node.to_be_bytes()].concat().into()
}

fn row_kind_range(kind: RowKind, shard: ShardId) -> (Bytes, Bytes) {
    (
        shard_key(kind, shard),
        Bytes::copy_from_slice(&kind.prefix_end(shard)),
    )
}

/// The node id in the key of a row about a node.
pub(crate) fn parse_node_id(key: &[u8]) -> Option<NodeId> {
    Some(u64::from_be_bytes(key.get(5..)?.try_into().ok()?))
}

pub(crate) fn vote_key(shard: ShardId) -> Bytes {
    shard_key(RowKind::Vote, shard)
}

pub(crate) fn last_purged_key(shard: ShardId) -> Bytes {
    shard_key(RowKind::Purged, shard)
}

pub(crate) fn install_marker_key(shard: ShardId) -> Bytes {
    shard_key(RowKind::Installing, shard)
}

pub(crate) fn compacted_erasure_key(shard: ShardId) -> Bytes {
    shard_key(RowKind::Cleaned, shard)
}

/// The key of the row with the last committed log index that a member is known to have stored.
pub(crate) fn member_log_position_key(shard: ShardId, node: NodeId) -> Bytes {
    node_key(RowKind::HeldLog, shard, node)
}

/// The row that records that a voter's state differs from this node's.
pub(crate) fn dispute_key(shard: ShardId, node: NodeId) -> Bytes {
    node_key(RowKind::Dispute, shard, node)
}

/// The key range (end exclusive) of the rows that record state mismatches with other voters.
pub(crate) fn dispute_range(shard: ShardId) -> (Bytes, Bytes) {
    row_kind_range(RowKind::Dispute, shard)
}

pub(crate) fn identity_key() -> Bytes {
    shard_key(RowKind::Identity, DIRECTORY_WIDE_SHARD)
}

/// The key of the row that records the ID of another node's data directory.
pub(crate) fn peer_directory_key(node: NodeId) -> Bytes {
    node_key(RowKind::PeerDirectory, DIRECTORY_WIDE_SHARD, node)
}

/// The key of the row that records an older cluster with the same cluster ID. It is the directory
/// key of the unused node ID 0. So earlier releases ignore the row, and disaster recovery deletes
/// it together with the rows of the old members.
pub(crate) fn older_cluster_key() -> Bytes {
    peer_directory_key(0)
}

/// The key of the row that records the ID of an initial member's data directory.
pub(crate) fn founder_key(node: NodeId) -> Bytes {
    node_key(RowKind::Founder, DIRECTORY_WIDE_SHARD, node)
}

pub(crate) fn last_applied_key(shard: ShardId) -> Bytes {
    shard_key(RowKind::Applied, shard)
}

pub(crate) fn membership_key(shard: ShardId) -> Bytes {
    shard_key(RowKind::Membership, shard)
}

/// A key above every row of every family, because no row's key has this many `ff` bytes.
pub(crate) fn key_above_all() -> Bytes {
    Bytes::from_static(&[0xff; 64])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        let shard = ShardId(1);
        let keys: [(Bytes, &[u8]); 12] = [
            (vote_key(shard), b"\0\0\0\x01v"),
            (last_purged_key(shard), b"\0\0\0\x01p"),
            (install_marker_key(shard), b"\0\0\0\x01i"),
            (compacted_erasure_key(shard), b"\0\0\0\x01c"),
            (last_applied_key(shard), b"\0\0\0\x01a"),
            (membership_key(shard), b"\0\0\0\x01m"),
            (
                member_log_position_key(shard, 2),
                b"\0\0\0\x01k\0\0\0\0\0\0\0\x02",
            ),
            (dispute_key(shard, 2), b"\0\0\0\x01x\0\0\0\0\0\0\0\x02"),
            (dispute_range(shard).1, b"\0\0\0\x01y"),
            (identity_key(), b"\xff\xff\xff\xffn"),
            (peer_directory_key(2), b"\xff\xff\xff\xffd\0\0\0\0\0\0\0\x02"),
            (founder_key(2), b"\xff\xff\xff\xfff\0\0\0\0\0\0\0\x02"),
        ];
        for (key, golden) in keys {
            assert_eq!(key, golden);
        }
    }
}
