//! Commands with the rows of many requests, each evaluated on the previous one's result.
//!
//! An ordinary mutation has a guard for each row that its evaluation read. A sequenced command has
//! a single guard: the state that it was evaluated on. If the shard still has that state, all the
//! command's rows are valid. Otherwise the command changes nothing. Neither does any command that
//! was evaluated on top of it, because its base state never occurs.
//!
//! A state is identified by its digest, a hash chain over everything applied so far. A stamp is not
//! enough: two commands proposed in the same millisecond on the same state get the same stamp. Nor
//! is a log index, because the leader learns it too late. The leader adds a random seed to the
//! digest, so a caller cannot choose rows that cause a collision.
//!
//! The proposer knows the stamps in advance. So it sends each value exactly as it will be stored,
//! and replicas need not encode it.

use std::fmt;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use holdfast_types::{Family, ShardId, Stamp};
use xxhash_rust::xxh3::Xxh3;

use crate::{EventLog, Mutation, Tables, envelope};

/// Rows that are written only if the shard is in the expected state.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct SequencedWrites {
    /// The digest of the state that the rows were evaluated on. The shard must still have this
    /// state.
    pub base: [u8; 16],
    /// A random number, the seed of [`SequencedWrites::digest`].
    pub seed: u64,
    /// The log clock once the rows are written. Not earlier than the stamp of any row.
    pub stamp: Stamp,
    /// The rows, as [`add_row`] encodes them.
    pub rows: Bytes,
    /// The original mutations behind `rows`, so that replicas can check the rows against them.
    /// Empty in release builds.
    pub evaluated: Vec<SequencedChange>,
}

/// One change of a sequenced command, as it was evaluated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SequencedChange {
    /// The stamp of the rows that this change writes.
    pub stamp: Stamp,
    /// The change, with the guards of the rows that were read.
    pub mutation: Mutation,
}

/// Leaves out the rows, which may contain secrets and personal data.
impl fmt::Debug for SequencedWrites {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sequenced")
            .field("base", &self.base)
            .field("stamp", &self.stamp)
            .field("bytes", &self.rows.len())
            .finish_non_exhaustive()
    }
}

/// Adds a row to [`SequencedWrites::rows`]. `value` includes its envelope; `None` deletes the row.
/// The key of a new change event is empty, because it depends on the log index.
pub fn add_row(rows: &mut BytesMut, family: Family, key: &[u8], value: Option<&Bytes>) {
    rows.put_u8(family as u8);
    rows.put_u32(key.len() as u32);
    rows.put_slice(key);
    rows.put_u8(u8::from(value.is_some()));
    if let Some(value) = value {
        rows.put_u32(value.len() as u32);
        rows.put_slice(value);
    }
}

/// A row of a sequenced command: its family, its key, and its value. `None` deletes the row.
pub type SequencedRow = (Family, Bytes, Option<Bytes>);

/// Decodes and consumes the next row. `None`: the bytes are not in the format of [`add_row`].
fn next_row(rows: &mut Bytes) -> Option<SequencedRow> {
    let family = Family::from_u8(rows.try_get_u8().ok()?)?;
    let key = take_length_prefixed_bytes(rows)?;
    let value = match rows.try_get_u8().ok()? {
        0 => None,
        1 => Some(take_length_prefixed_bytes(rows)?),
        _ => return None,
    };
    Some((family, key, value))
}

fn take_length_prefixed_bytes(rows: &mut Bytes) -> Option<Bytes> {
    let length = rows.try_get_u32().ok()? as usize;
    (length <= rows.len()).then(|| rows.split_to(length))
}

/// The rows of a sequenced command are damaged, or a newer release wrote them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the rows of a command cannot be read")]
pub struct UnreadableRows;

impl SequencedWrites {
    /// The state's digest after the rows are written, which is the `base` of the next command.
    pub fn digest(&self) -> [u8; 16] {
        let mut hasher = Xxh3::with_seed(self.seed);
        hasher.update(&self.base);
        hasher.update(&self.stamp.0.to_be_bytes());
        hasher.update(&self.rows);
        hasher.digest128().to_be_bytes()
    }

    /// The rows, in order. The keys of new change events are empty.
    pub fn decode_rows(&self) -> impl Iterator<Item = Result<SequencedRow, UnreadableRows>> + use<> {
        let mut rows = self.rows.clone();
        std::iter::from_fn(move || {
            if rows.is_empty() {
                return None;
            }
            let row = next_row(&mut rows).ok_or(UnreadableRows);
            if row.is_err() {
                rows.clear();
            }
            Some(row)
        })
    }

    /// Writes the rows to `tables`, with `index` as the log index of their events. Returns the
    /// number of events in the change log.
    pub(crate) fn write_rows<T: Tables>(
        &self,
        shard: ShardId,
        tables: &mut T,
        index: u64,
    ) -> Result<u32, UnreadableRows> {
        let (mut sequence, mut changes) = (0, 0);
        for row in self.decode_rows() {
            match row? {
                (Family::Change, key, Some(event)) if key.is_empty() => {
                    let log = envelope::decode(&event)
                        .map_or(EventLog::Changes, |stored| EventLog::of_record(&stored.body));
                    tables.put(Family::Change, log.key(shard, index, sequence), event);
                    sequence += 1;
                    changes += u32::from(log == EventLog::Changes);
                }
                (family, key, Some(value)) => tables.put(family, key, value),
                (family, key, None) => tables.delete(family, key),
            }
        }
        Ok(changes)
    }
}
