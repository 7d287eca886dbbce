//! The ids of all present and past members. Key: shard 0 (4 bytes), `n`, node id (8), in the meta
//! family.
//!
//! A node id is never reused. A node that has lost its log and votes and rejoins under its old id
//! could undo decisions of a quorum. Raft's membership does not contain nodes that have left, so
//! these rows record them.

use bytes::{BufMut, Bytes, BytesMut};
use holdfast_accounts::Versioned;
use holdfast_machine::{ExpectedRowState, Mutation};
use holdfast_types::{Family, Location, NodeId, RowKind};

use super::{Damaged, SHARD, decode_message, encode_message, row};
use crate::engine::{EngineError, View};
use crate::proto;

const KIND: RowKind = RowKind::Member;
const FAMILY: Family = KIND.family();
const PREFIX: [u8; 5] = KIND.prefix(SHARD);

/// What is recorded about a node id.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Member {
    /// Whether the node has stored part of the Raft log. If so, a node that joins with this ID and
    /// no data has lost its data, and is refused.
    pub joined: bool,
    /// The node was removed. This is permanent.
    pub retired: bool,
    /// The node's location, as last reported from its configuration file.
    pub location: Location,
}

/// The key of a node id.
pub fn key(node: NodeId) -> Bytes {
    let mut key = BytesMut::with_capacity(13);
    key.put_slice(&PREFIX);
    key.put_u64(node);
    key.freeze()
}

/// The key range of all member rows: the inclusive start and the exclusive end.
pub fn range() -> (Bytes, Bytes) {
    let end = KIND.prefix_end(SHARD);
    (Bytes::from_static(&PREFIX), Bytes::copy_from_slice(&end))
}

/// What is recorded about a node id, or `None` if it never belonged to a member.
pub fn read(view: &dyn View, node: NodeId) -> Result<Option<Versioned<Member>>, EngineError> {
    row::get(view, KIND, &key(node), decode)
}

/// The mutation that records a node id. `expect` is the row's state when it was read.
pub fn mutation(node: NodeId, member: Member, expect: ExpectedRowState) -> Mutation {
    row::put_if(KIND, key(node), expect, encode(member))
}

/// Encodes the record of a node id.
pub fn encode(member: Member) -> Bytes {
    encode_message(&proto::Member {
        joined: member.joined,
        retired: member.retired,
        zone: member.location.zone,
        region: member.location.region,
        read_replica: member.location.read_replica,
    })
}

/// Decodes the record of a node id.
pub fn decode(record: Bytes) -> Result<Member, Damaged> {
    let member: proto::Member = decode_message(FAMILY, record)?;
    Ok(Member {
        joined: member.joined,
        retired: member.retired,
        location: Location {
            zone: member.zone,
            region: member.region,
            read_replica: member.read_replica,
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes() {
        assert_eq!(&key(258)[..], &[0, 0, 0, 0, b'n', 0, 0, 0, 0, 0, 0, 1, 2]);
        let (from, to) = range();
        assert!(from <= key(0) && key(NodeId::MAX) < to);
        for (member, golden) in [
            (
                Member {
                    joined: true,
                    retired: true,
                    ..Member::default()
                },
                &[8, 1, 16, 1][..],
            ),
            (
                Member {
                    joined: true,
                    retired: false,
                    location: Location {
                        zone: "a".into(),
                        region: "e".into(),
                        read_replica: true,
                    },
                },
                &[8, 1, 26, 1, b'a', 34, 1, b'e', 40, 1],
            ),
            (Member::default(), &[]),
        ] {
            assert_eq!(&encode(member.clone())[..], golden);
            assert_eq!(decode(encode(member.clone())), Ok(member));
        }
        assert!(decode(Bytes::from_static(&[8])).is_err());
    }
}
