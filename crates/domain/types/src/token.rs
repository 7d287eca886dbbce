//! The opaque consistency token. A client passes it from a response to a later read on any node, so
//! that the read is at least as recent as the response.

use bytes::{BufMut, Bytes, BytesMut};

use crate::{Placement, RealmNumber, ShardEpoch, ShardId};

/// How much of a shard's log the client has seen. A node answers a read with this token once it has
/// applied the log up to [`index`](Self::index).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConsistencyToken {
    /// The first 8 bytes of the cluster's id. A token from another cluster is refused.
    pub cluster: [u8; 8],
    /// The realm of the response.
    pub realm: RealmNumber,
    /// The placement of the shard.
    pub placement: Placement,
    /// The shard whose log `index` refers to.
    pub shard: ShardId,
    /// The shard's epoch when the token was issued.
    pub epoch: ShardEpoch,
    /// The log index that must be applied before the read.
    pub index: u64,
}

/// The bytes are not a valid consistency token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not a valid consistency token; pass the token of an earlier response unchanged")]
pub struct InvalidToken;

const FORMAT: u8 = 1;
const TOKEN_BYTES: usize = 1 + 8 + 4 + 2 + 4 + 8 + 8 + 4;

impl ConsistencyToken {
    /// Encodes the token as fixed-width big-endian fields, followed by their CRC-32.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(TOKEN_BYTES);
        out.put_u8(FORMAT);
        out.put_slice(&self.cluster);
        out.put_u32(self.realm.0);
        out.put_u16(self.placement.0);
        out.put_u32(self.shard.0);
        out.put_u64(self.epoch.0);
        out.put_u64(self.index);
        let crc = crc32fast::hash(&out);
        out.put_u32(crc);
        out.freeze()
    }

    /// Decodes a token.
    pub fn decode(bytes: &[u8]) -> Result<Self, InvalidToken> {
        let (body, crc) = bytes.split_last_chunk::<4>().ok_or(InvalidToken)?;
        if bytes.len() != TOKEN_BYTES
            || body[0] != FORMAT
            || crc32fast::hash(body) != u32::from_be_bytes(*crc)
        {
            return Err(InvalidToken);
        }
        Ok(ConsistencyToken {
            cluster: to_array(&body[1..9]),
            realm: RealmNumber(u32::from_be_bytes(to_array(&body[9..13]))),
            placement: Placement(u16::from_be_bytes(to_array(&body[13..15]))),
            shard: ShardId(u32::from_be_bytes(to_array(&body[15..19]))),
            epoch: ShardEpoch(u64::from_be_bytes(to_array(&body[19..27]))),
            index: u64::from_be_bytes(to_array(&body[27..35])),
        })
    }
}

fn to_array<const N: usize>(slice: &[u8]) -> [u8; N] {
    let mut out = [0; N];
    out.copy_from_slice(slice);
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trips_and_refuses_damage() {
        let token = ConsistencyToken {
            cluster: [9; 8],
            realm: RealmNumber(1),
            placement: Placement(0),
            shard: ShardId(3),
            epoch: ShardEpoch(4),
            index: 55,
        };
        let bytes = token.encode();
        assert_eq!(ConsistencyToken::decode(&bytes), Ok(token));
        for at in 0..bytes.len() {
            let mut bad = bytes.to_vec();
            bad[at] ^= 1;
            assert!(ConsistencyToken::decode(&bad).is_err(), "flip at {at}");
        }
        assert!(ConsistencyToken::decode(b"").is_err());
    }
}
