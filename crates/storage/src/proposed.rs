//! The state as it will be once everything proposed so far is applied.
//!
//! A leader may evaluate a request on rows that are proposed but not applied yet. [`ProposedView`]
//! overlays them on the applied rows. It is for evaluation only: a proposed entry may still be
//! lost, so nothing read here may be returned or cached before the entry is applied.

use std::cmp::Ordering;
use std::collections::{BTreeMap, HashMap};
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use foldhash::fast::RandomState;
use holdfast_types::Family;
use parking_lot::RwLock;

use crate::engine::{Direction, EngineError, NonBlockingRead, Row, View};

/// Values by key. `None`: there is no row.
type ValuesByKey = HashMap<Bytes, Option<Bytes>, RandomState>;

/// The changes of one log entry: for each row, the new value as it will be stored, or `None` if the
/// entry deletes the row.
#[derive(Default)]
pub struct Written(BTreeMap<Family, ValuesByKey>);

impl Written {
    fn get(&self, family: Family, key: &[u8]) -> Option<&Option<Bytes>> {
        self.0.get(&family)?.get(key)
    }

    /// Calls `add` for each row, in the order of families and keys. The engine inserts neighbouring
    /// keys fastest.
    pub fn for_each(&self, mut add: impl FnMut(Family, &Bytes, Option<&Bytes>)) {
        for (family, rows) in &self.0 {
            let mut rows: Vec<_> = rows.iter().collect();
            rows.sort_unstable_by_key(|(one, _)| *one);
            for (key, value) in rows {
                add(*family, key, value.as_ref());
            }
        }
    }
}

/// A view of the applied rows, overlaid with the writes of log entries that are proposed but not
/// yet applied, and of the entry that is being built.
pub struct ProposedView {
    applied: Arc<dyn View>,
    /// The writes of proposed log entries that may not be applied yet, oldest first. The view
    /// `applied` may already include some of them.
    earlier: Vec<Arc<Written>>,
    current: RwLock<Written>,
}

/// A key's previous value in the current entry, for rolling back a write.
pub struct RollbackValue {
    family: Family,
    key: Bytes,
    row: Option<Option<Bytes>>,
}

impl ProposedView {
    /// Overlays the writes of the `earlier` log entries on `applied`, and starts a new entry
    /// without writes.
    pub fn new(applied: Arc<dyn View>, earlier: Vec<Arc<Written>>) -> Self {
        ProposedView {
            applied,
            earlier,
            current: RwLock::default(),
        }
    }

    /// Adds a write to the log entry that is being built. A `value` of `None` deletes the row.
    pub fn write(&self, family: Family, key: Bytes, value: Option<Bytes>) -> RollbackValue {
        let mut current = self.current.write();
        let row = current.0.entry(family).or_default().insert(key.clone(), value);
        RollbackValue { family, key, row }
    }

    /// Rolls back the last writes, which are given in their original order.
    pub fn roll_back(&self, writes: Vec<RollbackValue>) {
        let mut current = self.current.write();
        for RollbackValue { family, key, row } in writes.into_iter().rev() {
            let rows = current.0.entry(family).or_default();
            match row {
                Some(row) => rows.insert(key, row),
                None => rows.remove(&key),
            };
        }
    }

    /// Removes and returns the rows that the current log entry writes.
    pub fn take(&self) -> Written {
        std::mem::take(&mut *self.current.write())
    }

    /// The row's value as written by the proposed log entries. Returns `None` if no entry writes
    /// the row, and `Some(None)` if it is deleted.
    pub fn proposed(&self, family: Family, key: &[u8]) -> Option<Option<Bytes>> {
        let current = self.current.read();
        let earlier = self.earlier.iter().rev().map(|entry| &**entry);
        let found = std::iter::once(&*current)
            .chain(earlier)
            .find_map(|entry| entry.get(family, key));
        found.cloned()
    }
}

#[async_trait]
impl View for ProposedView {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        match self.proposed(family, key) {
            Some(row) => Ok(row),
            None => self.applied.get(family, key),
        }
    }

    fn get_non_blocking(&self, family: Family, key: &[u8]) -> Result<NonBlockingRead, EngineError> {
        match self.proposed(family, key) {
            Some(row) => Ok(NonBlockingRead::Known(row)),
            None => self.applied.get_non_blocking(family, key),
        }
    }

    async fn fetch(&self, rows: &[(Family, Bytes)]) -> Result<Vec<Option<Bytes>>, EngineError> {
        let applied = self.applied.fetch(rows).await?;
        let newest = |((family, key), applied): (&(Family, Bytes), Option<Bytes>)| {
            self.proposed(*family, key).unwrap_or(applied)
        };
        Ok(rows.iter().zip(applied).map(newest).collect())
    }

    fn version(&self, family: Family, key: &[u8]) -> Option<u64> {
        let is_applied = self.proposed(family, key).is_none();
        self.applied.version(family, key).filter(|_| is_applied)
    }

    fn scan<'v>(
        &'v self,
        family: Family,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        direction: Direction,
    ) -> Box<dyn Iterator<Item = Result<Row, EngineError>> + Send + 'v> {
        let mut proposed: BTreeMap<Bytes, Option<Bytes>> = BTreeMap::new();
        {
            let current = self.current.read();
            let oldest_first = self.earlier.iter().map(|entry| &**entry).chain([&*current]);
            let rows = oldest_first.filter_map(|entry| entry.0.get(&family)).flatten();
            let inside = rows.filter(|(key, _)| RangeBounds::<[u8]>::contains(&(from, to), &key[..]));
            proposed.extend(inside.map(|(key, value)| (key.clone(), value.clone())));
        }
        let mut proposed: Vec<_> = proposed.into_iter().collect();
        if direction == Direction::Backward {
            proposed.reverse();
        }
        let mut proposed = proposed.into_iter().peekable();
        let mut applied = self.applied.scan(family, from, to, direction).peekable();
        Box::new(std::iter::from_fn(move || {
            loop {
                let order = match (proposed.peek(), applied.peek()) {
                    (Some((one, _)), Some(Ok((other, _)))) if direction == Direction::Forward => {
                        one.cmp(other)
                    }
                    (Some((one, _)), Some(Ok((other, _)))) => other.cmp(one),
                    (Some(_), None) => Ordering::Less,
                    (None, _) | (_, Some(Err(_))) => return applied.next(),
                };
                match order {
                    Ordering::Greater => return applied.next(),
                    // The proposed row replaces the applied one.
                    Ordering::Equal => drop(applied.next()),
                    Ordering::Less => {}
                }
                if let (key, Some(value)) = proposed.next()? {
                    return Some(Ok((key, value)));
                }
            }
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::Batch;
    use crate::memory_store::MemoryStore;

    const FAMILY: Family = Family::Account;

    fn written(rows: &[(&'static str, Option<&'static str>)]) -> Arc<Written> {
        let rows = rows
            .iter()
            .map(|(key, value)| (Bytes::from(*key), value.map(Bytes::from)));
        Arc::new(Written(BTreeMap::from([(FAMILY, rows.collect())])))
    }

    fn all(view: &ProposedView, direction: Direction) -> Vec<(Bytes, Bytes)> {
        let rows = view.scan(FAMILY, Bound::Included(b"a"), Bound::Excluded(b"x"), direction);
        rows.collect::<Result<_, _>>().unwrap()
    }

    #[test]
    fn the_newest_entry_decides_what_a_row_is() {
        let engine = MemoryStore::default();
        let mut batch = Batch::default();
        for key in ["a", "b", "c", "d"] {
            batch.put(FAMILY, key, "applied");
        }
        engine.write(batch);
        let earlier = vec![
            written(&[("b", Some("first")), ("c", Some("first"))]),
            written(&[("c", None), ("e", Some("second")), ("x", Some("outside"))]),
        ];
        let view = ProposedView::new(Arc::from(engine.view()), earlier);
        view.write(FAMILY, Bytes::from("d"), None);
        view.write(FAMILY, Bytes::from("bb"), Some(Bytes::from("current")));

        let get = |key: &str| view.get(FAMILY, key.as_bytes()).unwrap();
        assert_eq!(get("a").unwrap(), "applied");
        assert_eq!(get("b").unwrap(), "first");
        assert_eq!(get("bb").unwrap(), "current");
        assert_eq!((get("c"), get("d")), (None, None));

        let rows = [
            ("a", "applied"),
            ("b", "first"),
            ("bb", "current"),
            ("e", "second"),
        ];
        let mut rows = rows.map(|(key, value)| (Bytes::from(key), Bytes::from(value)));
        assert_eq!(all(&view, Direction::Forward), rows);
        rows.reverse();
        assert_eq!(all(&view, Direction::Backward), rows);

        let mut current = Vec::new();
        view.take()
            .for_each(|_, key, value| current.push((key.clone(), value.cloned())));
        let expected = [("bb", Some("current")), ("d", None)];
        assert_eq!(
            current,
            expected.map(|(key, value)| (Bytes::from(key), value.map(Bytes::from)))
        );
        assert_eq!(get("d").unwrap(), "applied");
    }

    #[test]
    fn writes_that_are_taken_back_leave_nothing() {
        let engine = MemoryStore::default();
        let view = ProposedView::new(Arc::from(engine.view()), vec![written(&[("b", Some("first"))])]);
        let write = |key: &'static str, value: Option<&'static str>| {
            view.write(FAMILY, Bytes::from(key), value.map(Bytes::from))
        };
        write("a", Some("kept"));
        let before = all(&view, Direction::Forward);
        view.roll_back(vec![
            write("a", Some("1")),
            write("b", None),
            write("c", Some("1")),
            write("a", Some("2")),
        ]);
        assert_eq!(all(&view, Direction::Forward), before);
        let mut rows = 0;
        view.take().for_each(|_, _, _| rows += 1);
        assert_eq!(rows, 1);
    }
}
