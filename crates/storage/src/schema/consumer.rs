//! The registered consumers of a realm's changes. Key: shard 0 (4 bytes), `c`, realm (4), name, in
//! the meta family.

use std::ops::Bound;

use holdfast_types::{RealmNumber, RowKind};

use super::cursor::Cursor;
use super::{Record, decode_message, realm_key, row};
use crate::engine::{EngineError, View};
pub use crate::proto::Consumer;

const KIND: RowKind = RowKind::Consumer;

/// The consumer with this name.
pub fn read(view: &dyn View, realm: RealmNumber, name: &str) -> Result<Record<Consumer>, EngineError> {
    Record::read(view, KIND, realm_key(KIND, realm, name))
}

/// All consumers of a realm, sorted by name.
pub fn all(view: &dyn View, realm: RealmNumber) -> Result<Vec<(String, Consumer)>, EngineError> {
    let (from, end) = (
        realm_key(KIND, realm, ""),
        realm_key(KIND, RealmNumber(realm.0 + 1), ""),
    );
    let name_at = from.len();
    let rows = Cursor::new(view, KIND.family(), Bound::Included(from), Bound::Excluded(end));
    let read = rows.map(|found| {
        let (key, value) = found?;
        let consumer = row::open(KIND, &key, &value, |record| decode_message(KIND.family(), record))?;
        Ok((
            String::from_utf8_lossy(&key[name_at..]).into_owned(),
            consumer.value,
        ))
    });
    read.collect()
}
