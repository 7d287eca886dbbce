//! Collects the writes of many commands into one atomic batch.
//!
//! Many commands are applied before anything is written, and each must see the writes of the
//! earlier ones on top of the stored rows. [`StagedWrites`] provides this view. It produces the net
//! effect (one operation per key), not the history.
//!
//! Commands that read no rows need no view. [`WriteOnlyOverlay`] puts their writes into the batch
//! as they come.

use std::collections::{BTreeMap, HashMap};
use std::ops::Bound;

use bytes::Bytes;
use holdfast_machine::Tables;
use holdfast_types::Family;

use crate::engine::{Batch, EngineError, View};

/// Staged writes on top of a frozen view.
pub struct StagedWrites<'v> {
    view: &'v dyn View,
    families: BTreeMap<Family, FamilyWrites>,
}

/// One family's staged writes. Invariant: a row in `rows` is newer than any range that covers it,
/// because a range delete removes the rows it covers. So a read checks `rows`, then `ranges`, then
/// `fetched`, then the view.
#[derive(Default)]
struct FamilyWrites {
    /// Rows that were read from the view in advance.
    fetched: HashMap<Bytes, Option<Bytes>>,
    /// Rows that were written, or deleted (`None`). The map is unordered, and `drain` sorts the
    /// rows.
    rows: HashMap<Bytes, Option<Bytes>>,
    /// Deleted ranges, start to end (exclusive); disjoint and not touching.
    ranges: BTreeMap<Bytes, Bytes>,
}

impl<'v> StagedWrites<'v> {
    /// Creates an overlay on `view` with no staged writes.
    pub fn new(view: &'v dyn View) -> Self {
        StagedWrites {
            view,
            families: BTreeMap::new(),
        }
    }

    /// Reads rows from the view before commands need them, in one batch and without duplicates.
    pub fn fetch(&mut self, rows: impl IntoIterator<Item = (Family, Bytes)>) -> Result<(), EngineError> {
        let mut wanted: BTreeMap<Family, Vec<Bytes>> = BTreeMap::new();
        for (family, key) in rows {
            wanted.entry(family).or_default().push(key);
        }
        for (family, mut keys) in wanted {
            keys.sort_unstable();
            keys.dedup();
            let borrowed: Vec<&[u8]> = keys.iter().map(|key| &key[..]).collect();
            let values = self.view.multi_get(family, &borrowed)?;
            let stage = self.families.entry(family).or_default();
            stage.fetched.extend(keys.into_iter().zip(values));
        }
        Ok(())
    }

    /// Whether nothing has been staged.
    pub fn is_empty(&self) -> bool {
        self.families
            .values()
            .all(|stage| stage.rows.is_empty() && stage.ranges.is_empty())
    }

    /// Adds the net effect to `batch`.
    pub fn drain(self, batch: &mut Batch) {
        for (family, stage) in self.families {
            // Delete the ranges first, because every write in `rows` is newer than a range covering
            // it.
            for (from, to) in stage.ranges {
                batch.delete_range(family, from, to);
            }
            // Sorted, because the engine inserts neighbouring keys fastest.
            let mut rows: Vec<_> = stage.rows.into_iter().collect();
            rows.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
            for (key, value) in rows {
                match value {
                    Some(value) => batch.put(family, key, value),
                    None => batch.delete(family, key),
                }
            }
        }
    }

    /// The net effect as a new batch.
    #[cfg(test)]
    pub(crate) fn into_batch(self) -> Batch {
        let mut batch = Batch::default();
        self.drain(&mut batch);
        batch
    }
}

/// Collects the writes of commands that read no rows. If a row is written more than once, the last
/// write wins, because the operations of a batch take effect in order.
#[derive(Default)]
pub struct WriteOnlyOverlay(Batch);

impl WriteOnlyOverlay {
    /// Adds the writes to `batch`.
    pub fn drain(mut self, batch: &mut Batch) {
        batch.ops.append(&mut self.0.ops);
    }
}

impl Tables for WriteOnlyOverlay {
    type Error = EngineError;

    fn get(&self, _family: Family, _key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        unreachable!("these commands read no rows")
    }

    fn put(&mut self, family: Family, key: Bytes, value: Bytes) {
        self.0.put(family, key, value);
    }

    fn delete(&mut self, family: Family, key: Bytes) {
        self.0.delete(family, key);
    }

    fn delete_range(&mut self, family: Family, from: Bytes, to: Bytes) {
        self.0.delete_range(family, from, to);
    }
}

impl FamilyWrites {
    fn is_in_deleted_range(&self, key: &[u8]) -> bool {
        let below = self
            .ranges
            .range::<[u8], _>((Bound::Unbounded, Bound::Included(key)))
            .next_back();
        below.is_some_and(|(_, to)| key < &to[..])
    }

    fn delete_range(&mut self, from: Bytes, to: Bytes) {
        if from >= to {
            return;
        }
        self.rows.retain(|key, _| *key < from || *key >= to);
        // Merge the new range with every range that overlaps or touches it. Stored ranges are
        // disjoint, so only the last ones that start at or before its end can do so.
        let (mut from, mut to) = (from, to);
        while let Some((first, last)) = self.ranges.range(..=to.clone()).next_back() {
            if *last < from {
                break;
            }
            let (first, last) = (first.clone(), last.clone());
            self.ranges.remove(&first);
            from = from.min(first);
            to = to.max(last);
        }
        self.ranges.insert(from, to);
    }
}

impl Tables for StagedWrites<'_> {
    type Error = EngineError;

    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        if let Some(stage) = self.families.get(&family) {
            if let Some(staged) = stage.rows.get(key) {
                return Ok(staged.clone());
            }
            if stage.is_in_deleted_range(key) {
                return Ok(None);
            }
            if let Some(fetched) = stage.fetched.get(key) {
                return Ok(fetched.clone());
            }
        }
        self.view.get(family, key)
    }

    fn put(&mut self, family: Family, key: Bytes, value: Bytes) {
        self.families
            .entry(family)
            .or_default()
            .rows
            .insert(key, Some(value));
    }

    fn delete(&mut self, family: Family, key: Bytes) {
        self.families.entry(family).or_default().rows.insert(key, None);
    }

    fn delete_range(&mut self, family: Family, from: Bytes, to: Bytes) {
        self.families.entry(family).or_default().delete_range(from, to);
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::engine::{Direction, Op, Row};

    type Model = BTreeMap<Bytes, Bytes>;

    /// A view of a plain map, which ignores the family.
    struct MapView(Model);

    impl View for MapView {
        fn get(&self, _: Family, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
            Ok(self.0.get(key).cloned())
        }

        fn scan<'v>(
            &'v self,
            _: Family,
            _: Bound<&[u8]>,
            _: Bound<&[u8]>,
            _: Direction,
        ) -> Box<dyn Iterator<Item = Result<Row, EngineError>> + Send + 'v> {
            Box::new(self.0.iter().map(|(key, value)| Ok((key.clone(), value.clone()))))
        }
    }

    fn key() -> impl Strategy<Value = Bytes> {
        vec(0..3_u8, 1..3).prop_map(Bytes::from)
    }

    fn op() -> impl Strategy<Value = Op> {
        prop_oneof![
            (key(), any::<u8>()).prop_map(|(key, value)| Op::Put(
                Family::Account,
                key,
                Bytes::from(vec![value])
            )),
            key().prop_map(|key| Op::Delete(Family::Account, key)),
            (key(), key()).prop_map(|(from, to)| Op::DeleteRange(Family::Account, from, to)),
        ]
    }

    fn apply(model: &mut Model, op: Op) {
        match op {
            Op::Put(_, key, value) => {
                model.insert(key, value);
            }
            Op::Delete(_, key) => {
                model.remove(&key);
            }
            Op::DeleteRange(_, from, to) => model.retain(|key, _| !(from <= *key && *key < to)),
        }
    }

    fn write(tables: &mut impl Tables, op: Op) {
        match op {
            Op::Put(family, key, value) => tables.put(family, key, value),
            Op::Delete(family, key) => tables.delete(family, key),
            Op::DeleteRange(family, from, to) => tables.delete_range(family, from, to),
        }
    }

    fn rows_after_batch(rows: &Model, batch: Batch) -> Model {
        let mut rows = rows.clone();
        for op in batch.ops {
            apply(&mut rows, op);
        }
        rows
    }

    proptest! {
        /// Reads see all staged writes over any stored rows, and the batch produces the same rows.
        /// So does one whose writes were not staged.
        #[test]
        fn agrees_with_a_map(
            stored in vec(op(), 0..20),
            staged in vec(op(), 0..30),
            probes in vec(key(), 10),
            fetched in vec(key(), 0..4),
        ) {
            let mut model = Model::new();
            for op in stored {
                apply(&mut model, op);
            }
            let view = MapView(model.clone());
            let mut tables = StagedWrites::new(&view);
            tables.fetch(fetched.into_iter().map(|key| (Family::Account, key))).unwrap();
            let mut in_order = WriteOnlyOverlay::default();
            for op in staged {
                apply(&mut model, op.clone());
                write(&mut in_order, op.clone());
                write(&mut tables, op);
                for probe in &probes {
                    prop_assert_eq!(tables.get(Family::Account, probe).unwrap(), model.get(probe).cloned());
                }
                prop_assert_eq!(tables.get(Family::Claim, b"elsewhere").unwrap(), None);
            }
            prop_assert_eq!(rows_after_batch(&view.0, tables.into_batch()), model.clone());
            let mut batch = Batch::default();
            in_order.drain(&mut batch);
            prop_assert_eq!(rows_after_batch(&view.0, batch), model);
        }
    }
}
