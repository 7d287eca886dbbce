//! Scans of one realm in a family whose keys begin with placement (2 bytes), slot (2) and realm
//! (4). Realms are interleaved there, so a scan seeks past the rows of other realms.

use std::ops::Bound;

use bytes::Bytes;
use holdfast_types::{Family, RealmNumber, Slot};

use super::cursor::Cursor;
use super::{Damaged, PLACEMENT};
use crate::engine::{EngineError, Row, View};

/// A row that a scan has encountered.
pub(super) enum ScannedRow {
    /// A row of the realm.
    Own(Row),
    /// The key of another realm's row. The scan has skipped ahead with a seek, which may cost a
    /// disk read.
    Foreign(Bytes),
}

/// The beginning of all keys with this slot and realm.
pub(super) fn key_prefix(slot: Slot, realm: RealmNumber) -> [u8; 8] {
    (u64::from(PLACEMENT.0) << 48 | u64::from(slot.0) << 32 | u64::from(realm.0)).to_be_bytes()
}

/// The key that begins with this slot and realm.
pub(super) fn key(slot: Slot, realm: RealmNumber, rest: &[u8]) -> Bytes {
    [&key_prefix(slot, realm)[..], rest].concat().into()
}

/// The rows of a realm in key order, after this key. The scan ends after an error.
pub(super) fn scan<'v>(
    view: &'v dyn View,
    family: Family,
    realm: RealmNumber,
    after: Option<Bytes>,
) -> impl Iterator<Item = Result<ScannedRow, EngineError>> + Send + use<'v> {
    let from = after.map_or_else(|| Bound::Included(key(Slot(0), realm, b"")), Bound::Excluded);
    let end = Bound::Excluded(Bytes::copy_from_slice(&(PLACEMENT.0 + 1).to_be_bytes()));
    let mut rows = Cursor::new(view, family, from, end);
    std::iter::from_fn(move || {
        let met = rows
            .next()?
            .and_then(|row| classify_row(family, realm, row, &mut rows));
        if met.is_err() {
            rows.finish();
        }
        Some(met)
    })
}

/// Tells whether a row belongs to this realm. If not, seeks to the next position where this realm
/// can have a row.
fn classify_row(
    family: Family,
    realm: RealmNumber,
    row: Row,
    rows: &mut Cursor<'_>,
) -> Result<ScannedRow, EngineError> {
    let Some(&[_, _, s0, s1, r0, r1, r2, r3]) = row.0.first_chunk::<8>() else {
        return Err(Damaged::new(family, "its key has the wrong format").into());
    };
    let (slot, found) = (u16::from_be_bytes([s0, s1]), u32::from_be_bytes([r0, r1, r2, r3]));
    if found == realm.0 {
        return Ok(ScannedRow::Own(row));
    }
    match if found < realm.0 {
        Some(slot)
    } else {
        slot.checked_add(1)
    } {
        Some(slot) => rows.seek(&key(Slot(slot), realm, b"")),
        None => rows.finish(),
    }
    Ok(ScannedRow::Foreign(row.0))
}
