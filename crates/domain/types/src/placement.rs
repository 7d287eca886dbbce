//! Where a row is stored. A keyed hash gives the row's slot, and a shard is a contiguous range of
//! slots of one placement.
//!
//! A cluster has one shard today. A later release could split it without copying rows, at a
//! multiple of [`SLOTS_PER_BUCKET`].

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

/// The number of slots in a bucket. A shard can be split only at a multiple of this number.
pub const SLOTS_PER_BUCKET: u16 = 16;

/// The id of a geographic region in which data must be stored. Only 0 exists today.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Placement(pub u16);

/// The first 16 bits of a keyed hash of an account id or an identifier.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Slot(pub u16);

impl Slot {
    /// The slot for caller-chosen `bytes`. The hash uses the realm's secret `key`, so that callers
    /// cannot target a slot.
    pub fn keyed(key: &[u8; 32], bytes: &[u8]) -> Self {
        let hash = blake3::keyed_hash(key, bytes);
        Slot(u16::from_be_bytes([hash.as_bytes()[0], hash.as_bytes()[1]]))
    }

    /// The bucket that contains this slot.
    pub fn bucket(self) -> Bucket {
        Bucket(self.0 / SLOTS_PER_BUCKET)
    }
}

/// Sixteen neighbouring slots. Request records are stored and expire by bucket, so a shard can be
/// split only between buckets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Bucket(pub u16);

impl Bucket {
    /// How many buckets there are.
    pub const COUNT: u16 = (u16::MAX / SLOTS_PER_BUCKET) + 1;

    /// The slots of this bucket.
    pub fn slots(self) -> RangeInclusive<u16> {
        let first = self.0 * SLOTS_PER_BUCKET;
        first..=first + (SLOTS_PER_BUCKET - 1)
    }
}

/// A shard: a range of slots, served by one Raft group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct ShardId(pub u32);

/// A number that grows whenever a shard's range or placement changes. A command that was proposed
/// in another epoch is not applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct ShardEpoch(pub u64);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_tile_the_slots() {
        assert_eq!(Bucket::COUNT, 4096);
        assert_eq!(Slot(0).bucket(), Bucket(0));
        assert_eq!(Slot(u16::MAX).bucket(), Bucket(4095));
        assert_eq!(Bucket(4095).slots(), 65520..=65535);
    }

    #[test]
    fn slots_depend_on_the_key() {
        assert_ne!(Slot::keyed(&[1; 32], b"a"), Slot::keyed(&[2; 32], b"a"));
    }
}
