//! Holds rows of one column family in memory, so that the storage schema can decode them.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use holdfast_storage::engine::{Direction, EngineError, Row, View};
use holdfast_types::Family;

/// An in-memory [`View`] that ignores the column family.
#[derive(Clone, Default)]
pub struct Rows(BTreeMap<Bytes, Bytes>);

impl Rows {
    /// Sets or deletes a row. Copies the bytes, because a slice of a file would keep the whole file
    /// in memory.
    pub fn set(&mut self, key: &[u8], value: Option<&[u8]>) {
        match value {
            Some(value) => self
                .0
                .insert(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)),
            None => self.0.remove(key),
        };
    }
}

impl View for Rows {
    fn get(&self, _: Family, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        Ok(self.0.get(key).cloned())
    }

    fn scan<'v>(
        &'v self,
        _: Family,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        direction: Direction,
    ) -> Box<dyn Iterator<Item = Result<Row, EngineError>> + Send + 'v> {
        let rows = self
            .0
            .range::<[u8], _>((from, to))
            .map(|(key, value)| Ok((key.clone(), value.clone())));
        match direction {
            Direction::Forward => Box::new(rows),
            Direction::Backward => Box::new(rows.rev()),
        }
    }
}
