//! Rows in a sorted map, for unit tests that only write batches and read views.

use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds};

use bytes::Bytes;
use holdfast_types::Family;
use parking_lot::Mutex;

use crate::engine::{Batch, Direction, EngineError, Op, Row, View};

type Rows = BTreeMap<(Family, Bytes), Bytes>;

/// Stands in for an engine, and never fails.
#[derive(Default)]
pub(crate) struct MemoryStore(Mutex<Rows>);

impl MemoryStore {
    pub(crate) fn write(&self, batch: Batch) {
        let mut rows = self.0.lock();
        for op in batch.ops {
            match op {
                Op::Put(family, key, value) => drop(rows.insert((family, key), value)),
                Op::Delete(family, key) => drop(rows.remove(&(family, key))),
                Op::DeleteRange(family, from, to) => {
                    let deleted = (family, from)..(family, to);
                    rows.retain(|key, _| !deleted.contains(key));
                }
            }
        }
    }

    pub(crate) fn view(&self) -> Box<dyn View> {
        Box::new(MemoryView(self.0.lock().clone()))
    }
}

struct MemoryView(Rows);

impl View for MemoryView {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        Ok(self.0.get(&(family, Bytes::copy_from_slice(key))).cloned())
    }

    fn scan<'v>(
        &'v self,
        family: Family,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        direction: Direction,
    ) -> Box<dyn Iterator<Item = Result<Row, EngineError>> + Send + 'v> {
        let range = (from.map(Bytes::copy_from_slice), to.map(Bytes::copy_from_slice));
        let rows = self
            .0
            .iter()
            .filter(move |((row_family, key), _)| *row_family == family && range.contains(key))
            .map(|((_, key), value)| Ok((key.clone(), value.clone())));
        match direction {
            Direction::Forward => Box::new(rows),
            Direction::Backward => Box::new(rows.rev()),
        }
    }
}
