//! A snapshot that a release up to 0.2.0 had received, but not installed completely.
//!
//! Those releases staged its rows in the family `RaftMeta`, under the prefix of
//! [`RowKind::Staged`], the row's family (1 byte) and the row's key. The node installs them if it
//! finds their install marker, and deletes them in any case.

use std::ops::Bound;

use bytes::Bytes;
use holdfast_types::{Family, RowKind, ShardId};

use crate::engine::{Batch, Engine, EngineError, Row, View};
use crate::schema::Damaged;
use crate::schema::cursor::Cursor;

/// The key range of the staged rows, with an exclusive end.
fn range(shard: ShardId) -> (Bytes, Bytes) {
    (
        Bytes::copy_from_slice(&RowKind::Staged.prefix(shard)),
        Bytes::copy_from_slice(&RowKind::Staged.prefix_end(shard)),
    )
}

/// The staged rows, each with the family and the key that it has in the state.
pub fn rows(view: &dyn View, shard: ShardId) -> impl Iterator<Item = Result<(Family, Row), EngineError>> {
    let (from, to) = range(shard);
    let prefix_bytes = from.len();
    Cursor::new(view, Family::RaftMeta, Bound::Included(from), Bound::Excluded(to)).map(move |row| {
        let (key, value) = row?;
        let family = key.get(prefix_bytes).copied().and_then(Family::from_u8);
        let family = family
            .ok_or_else(|| Damaged::new(Family::RaftMeta, "a staged snapshot row has an invalid key"))?;
        Ok((family, (key.slice(prefix_bytes + 1..), value)))
    })
}

/// Deletes the staged rows, if there are any.
pub fn delete(engine: &dyn Engine, shard: ShardId) -> Result<(), EngineError> {
    if rows(&*engine.view(), shard).next().transpose()?.is_some() {
        let (mut batch, (from, to)) = (Batch::default(), range(shard));
        batch.delete_range(Family::RaftMeta, from, to);
        engine.write(batch)?;
    }
    Ok(())
}
