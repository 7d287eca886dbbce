//! The state as it will be once everything proposed so far is applied.
//!
//! A leader may evaluate a request on rows that are still on their way through the log.
//! [`ProposedView`] shows them over the applied ones. It is for evaluation only: a proposed entry
//! may still be lost, so nothing that is read here may be answered or remembered before the entry
//! is applied.

use std::cmp::Ordering;
use std::collections::{BTreeMap, HashMap};
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use bytes::Bytes;
use holdfast_types::Family;
use parking_lot::RwLock;

use crate::engine::{Direction, EngineError, Row, View};

/// Values by key. `None`: there is no row.
type Values = HashMap<Bytes, Option<Bytes>>;

/// The changes of one log entry: for each row, the new value as it will be stored, or `None` if the
/// entry deletes the row.
#[derive(Default)]
pub struct Written(BTreeMap<Family, Values>);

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

/// Applied rows, under those of the entries in progress and of the entry that is being built.
pub struct ProposedView {
    applied: Arc<dyn View>,
    /// Entries that may not be applied yet, oldest first. `applied` may already include some of
    /// them.
    earlier: Vec<Arc<Written>>,
    current: RwLock<Written>,
    /// Rows of `applied` that were read in advance.
    read_ahead: RwLock<BTreeMap<Family, Values>>,
}

impl ProposedView {
    /// A view in which the current entry has no rows yet.
    pub fn new(applied: Arc<dyn View>, earlier: Vec<Arc<Written>>) -> Self {
        ProposedView {
            applied,
            earlier,
            current: RwLock::default(),
            read_ahead: RwLock::default(),
        }
    }

    /// Reads applied rows that will be needed soon. The engine reads many rows at once faster than
    /// one by one. They are kept until the next call for the same family.
    pub fn read_ahead(&self, family: Family, mut keys: Vec<Bytes>) -> Result<(), EngineError> {
        keys.sort_unstable();
        keys.dedup();
        let borrowed: Vec<&[u8]> = keys.iter().map(|key| &key[..]).collect();
        let values = self.applied.multi_get(family, &borrowed)?;
        let values = keys.into_iter().zip(values).collect();
        let mut read_ahead = self.read_ahead.write();
        read_ahead.insert(family, values);
        Ok(())
    }

    /// The applied row, if it was read in advance; the outer `None` if it was not.
    fn known(&self, family: Family, key: &[u8]) -> Option<Option<Bytes>> {
        let read_ahead = self.read_ahead.read();
        read_ahead.get(&family)?.get(key).cloned()
    }

    /// Adds a row to the current entry. `None` deletes it.
    pub fn write(&self, family: Family, key: Bytes, value: Option<Bytes>) {
        let mut current = self.current.write();
        current.0.entry(family).or_default().insert(key, value);
    }

    /// The rows of the current entry. The view then no longer has them.
    pub fn take(&self) -> Written {
        std::mem::take(&mut *self.current.write())
    }

    /// The row as an entry in progress writes it; the outer `None` if none does.
    pub fn proposed(&self, family: Family, key: &[u8]) -> Option<Option<Bytes>> {
        let current = self.current.read();
        let earlier = self.earlier.iter().rev().map(|entry| &**entry);
        let found = std::iter::once(&*current)
            .chain(earlier)
            .find_map(|entry| entry.get(family, key));
        found.cloned()
    }
}

impl View for ProposedView {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        match self.proposed(family, key).or_else(|| self.known(family, key)) {
            Some(row) => Ok(row),
            None => self.applied.get(family, key),
        }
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
    use crate::engine::{Batch, Engine};
    use crate::faulty::FaultyDisk;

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
        let engine = FaultyDisk::new(1).open().unwrap();
        let mut batch = Batch::default();
        for key in ["a", "b", "c", "d"] {
            batch.put(FAMILY, key, "applied");
        }
        engine.write(batch).unwrap();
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
    fn rows_that_were_read_ahead_are_those_of_the_applied_state() {
        let engine = FaultyDisk::new(1).open().unwrap();
        let mut batch = Batch::default();
        batch.put(FAMILY, "a", "applied");
        batch.put(FAMILY, "b", "applied");
        engine.write(batch).unwrap();
        let view = ProposedView::new(Arc::from(engine.view()), vec![written(&[("b", Some("first"))])]);
        let get = |key: &str| view.get(FAMILY, key.as_bytes()).unwrap();
        for keys in [&["c", "a", "b", "a"][..], &["d"]] {
            let keys = keys.iter().map(|key| Bytes::from(*key)).collect();
            view.read_ahead(FAMILY, keys).unwrap();
            assert_eq!(get("a").unwrap(), "applied");
            assert_eq!(get("b").unwrap(), "first", "a proposed row is newer");
            assert_eq!((get("c"), get("d")), (None, None));
        }
        view.write(FAMILY, Bytes::from("d"), Some(Bytes::from("current")));
        assert_eq!(get("d").unwrap(), "current");
    }
}
