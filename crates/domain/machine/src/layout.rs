//! The keys that the state machine builds itself. All other keys arrive in commands, and the
//! storage schema defines them.

use bytes::{BufMut, Bytes, BytesMut};
use holdfast_types::{Bucket, Millis, RowKind, ShardId};

/// The first byte of a login event's key, so that these keys follow those of all changes.
const LOGIN_EVENT_PREFIX: u8 = 0xff;

/// A change event: shard, log index, sequence within the entry.
pub fn change_key(shard: ShardId, index: u64, sequence: u32) -> Bytes {
    let mut key = BytesMut::with_capacity(16);
    key.put_u32(shard.0);
    key.put_u64(index);
    key.put_u32(sequence);
    key.freeze()
}

/// A login event: a prefix, and then the same parts as for a change.
pub fn login_event_key(shard: ShardId, index: u64, sequence: u32) -> Bytes {
    let mut key = BytesMut::with_capacity(17);
    key.put_u8(LOGIN_EVENT_PREFIX);
    key.put_u32(shard.0);
    key.put_u64(index);
    key.put_u32(sequence);
    key.freeze()
}

/// Decodes the key of an event in either log.
pub fn decode_event_key(key: &[u8]) -> Option<(ShardId, u64, u32)> {
    decode_change_key(key).or_else(|| decode_change_key(key.strip_prefix(&[LOGIN_EVENT_PREFIX])?))
}

/// Decodes a change event's key. `None` for any other key, also that of a login event.
pub fn decode_change_key(key: &[u8]) -> Option<(ShardId, u64, u32)> {
    let (shard, rest) = key.split_first_chunk::<4>()?;
    let (index, rest) = rest.split_first_chunk::<8>()?;
    let sequence: [u8; 4] = rest.try_into().ok()?;
    Some((
        ShardId(u32::from_be_bytes(*shard)),
        u64::from_be_bytes(*index),
        u32::from_be_bytes(sequence),
    ))
}

/// The first possible key of a bucket's request records created at `birth` or later. The key of a
/// request record begins with the bucket and the request id, a UUIDv7 whose first 48 bits are its
/// creation time.
pub fn first_request_key_since(bucket: Bucket, birth: Millis) -> Bytes {
    let mut key = BytesMut::with_capacity(8);
    key.put_u16(bucket.0);
    key.put_slice(&birth.0.to_be_bytes()[2..]);
    key.freeze()
}

/// The key of a shard's [`State`](crate::State), in the meta family.
pub fn state_key(shard: ShardId) -> Bytes {
    Bytes::copy_from_slice(&RowKind::State.prefix(shard))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_keys_round_trip_and_sort() {
        let key = change_key(ShardId(1), 2, 3);
        assert_eq!(decode_change_key(&key), Some((ShardId(1), 2, 3)));
        assert!(change_key(ShardId(1), 2, 4) > key);
        assert!(change_key(ShardId(1), 3, 0) > change_key(ShardId(1), 2, u32::MAX));
        assert_eq!(decode_change_key(b"short"), None);
    }

    #[test]
    fn login_events_follow_all_changes_and_never_pass_for_one() {
        let key = login_event_key(ShardId(0), 2, 3);
        assert_eq!(decode_event_key(&key), Some((ShardId(0), 2, 3)));
        assert_eq!(decode_change_key(&key), None);
        assert!(key > change_key(ShardId(1), u64::MAX, u32::MAX));
    }
}
