//! Checks that a sequenced command does what its requests asked for.
//!
//! A sequenced command has no guards. So if the leader has evaluated a request on wrong rows, all
//! replicas store the result without noticing. In simulated builds and in tests, the leader adds
//! the changes that the command was made of, with their guards. Each replica then applies them in
//! sequence, like ordinary mutations, and compares the result with the command's rows.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_types::Family;

use super::{ApplyError, Reply, apply_mutation};
use crate::{SequencedWrites, State, Tables};

/// A log index above all real ones, so that new events sort after any stored events that the
/// command replaces.
const FAKE_LOG_INDEX_BASE: u64 = 1 << 62;

/// Buffered row writes by key. `None`: the row is deleted.
type RowWrites = BTreeMap<(Family, Bytes), Option<Bytes>>;

/// An overlay that buffers writes without changing the underlying tables.
struct TablesOverlay<'t, T> {
    tables: &'t T,
    rows: RowWrites,
}

impl<'t, T> TablesOverlay<'t, T> {
    fn on(tables: &'t T) -> Self {
        TablesOverlay {
            tables,
            rows: RowWrites::new(),
        }
    }

    /// The rows, and the change events in order. The keys of events are left out, because they
    /// depend on the log index.
    fn into_parts(self) -> (RowWrites, Vec<Option<Bytes>>) {
        let (events, rows): (RowWrites, RowWrites) = self
            .rows
            .into_iter()
            .partition(|((family, _), _)| *family == Family::Change);
        (rows, events.into_values().collect())
    }
}

impl<T: Tables> Tables for TablesOverlay<'_, T> {
    type Error = T::Error;

    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, T::Error> {
        match self.rows.get(&(family, Bytes::copy_from_slice(key))) {
            Some(row) => Ok(row.clone()),
            None => self.tables.get(family, key),
        }
    }

    fn put(&mut self, family: Family, key: Bytes, value: Bytes) {
        self.rows.insert((family, key), Some(value));
    }

    fn delete(&mut self, family: Family, key: Bytes) {
        self.rows.insert((family, key), None);
    }

    fn delete_range(&mut self, _family: Family, _from: Bytes, _to: Bytes) {
        unreachable!("a mutation deletes only single rows");
    }
}

/// Replays a sequenced command's original changes on this state, and asserts that they produce the
/// command's rows.
///
/// # Panics
/// If a change was evaluated on rows that differ from the current ones, or if the command's rows do
/// not match its changes.
pub(crate) fn assert_rows_match_changes<T: Tables>(
    sequenced: &SequencedWrites,
    state: &State,
    tables: &T,
) -> Result<(), ApplyError<T::Error>> {
    let mut one_by_one = TablesOverlay::on(tables);
    // Each change gets an increasing fake log index, so that the change events keep their order.
    for (number, change) in (1..).zip(&sequenced.evaluated) {
        let reply = apply_mutation(
            state,
            &mut one_by_one,
            FAKE_LOG_INDEX_BASE + number,
            change.stamp,
            &change.mutation,
        )?;
        assert!(
            matches!(reply, Reply::Applied { .. }),
            "change {number} of a sequenced command was evaluated on other rows: {reply:?}, {:?}",
            change.mutation.guards
        );
    }
    let mut at_once = TablesOverlay::on(tables);
    sequenced.write_rows(state.shard, &mut at_once, FAKE_LOG_INDEX_BASE)?;
    assert!(
        one_by_one.into_parts() == at_once.into_parts(),
        "the rows of a sequenced command are not those of its changes"
    );
    Ok(())
}
