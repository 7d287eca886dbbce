//! Unconfirmed forward jumps of the log clock (the replicated time), and the corrections that have
//! set it back. Key: shard 0 (4 bytes), `z`, in the meta family.

use holdfast_accounts::{ItemKey, Row, RowKey, Versioned};
use holdfast_machine::{Body, Mutation, Write};
use holdfast_types::{Correction, Corrections, Item, Millis, Realm, RowKind, Stamp};

use super::{Record, SHARD, decode_message, row, session};
use crate::engine::{EngineError, View};
use crate::proto;
pub use crate::proto::Clock;

const KIND: RowKind = RowKind::Clock;

/// Reads the row with the log clock's unconfirmed jumps and its corrections.
pub fn read(view: &dyn View) -> Result<Record<Clock>, EngineError> {
    Record::read_singleton(view, KIND)
}

/// Reads the recorded corrections of the log clock (the replicated time).
pub fn corrections(view: &dyn View) -> Result<Corrections, EngineError> {
    // This runs for every item read, so it avoids the key copy that `read` makes.
    let decode = |record| decode_message::<Clock>(KIND.family(), record);
    let found = row::get(view, KIND, &KIND.prefix(SHARD), decode)?;
    Ok(found.map_or(Corrections(Vec::new()), |row| row.value.corrections()))
}

/// The corrections of the log clock (the replicated time) as they are after the command `body`.
/// `None` if the command does not set the clock.
pub fn corrections_after_command(body: &Body) -> Result<Option<Corrections>, EngineError> {
    let Body::SetClock { record, .. } = body else {
        return Ok(None);
    };
    let Some(Write::Put { body, .. }) = record.writes.first() else {
        return Ok(None);
    };
    Ok(Some(
        decode_message::<Clock>(KIND.family(), body.clone())?.corrections(),
    ))
}

impl Clock {
    /// The recorded corrections.
    pub fn corrections(&self) -> Corrections {
        let read = |one: &proto::ClockCorrection| Correction {
            from: Stamp(one.from_stamp),
            by_ms: one.by_ms,
            next: Stamp(one.next_stamp),
        };
        Corrections(self.corrections.iter().map(read).collect())
    }

    /// Confirms the log clock's forward jumps, so that its time is trusted again.
    pub fn confirm(&mut self) {
        (self.unconfirmed_ms, self.since_stamp, self.confirm_time_ms) = (0, 0, 0);
    }
}

impl Record<Clock> {
    /// The mutation that stores the clock's row without preconditions. A log entry advances the log
    /// clock even if its preconditions fail, so the write that records a clock jump must never
    /// fail.
    pub fn overwrite(&self) -> Mutation {
        Mutation {
            guards: Vec::new(),
            ..self.mutation()
        }
    }

    /// The command that corrects the log clock (the replicated time) and records the correction. It
    /// also lowers the request floor to `request_floor`. Request IDs created before that floor are
    /// refused.
    pub fn set_clock(mut self, correction: Correction, request_floor: Millis) -> Body {
        self.value.corrections.push(proto::ClockCorrection {
            from_stamp: correction.from.0,
            by_ms: correction.by_ms,
            next_stamp: correction.next.0,
        });
        Body::SetClock {
            era: correction.next.era(),
            request_floor,
            record: self.overwrite(),
        }
    }
}

/// Corrects the expiries in a row that were computed from a wrong clock.
pub(super) fn correct_expiries(
    view: &dyn View,
    realm: &Realm,
    name: &RowKey,
    row: &mut Versioned<Row>,
) -> Result<(), EngineError> {
    match (name, &mut row.value) {
        (RowKey::Item(key), Row::Item(item)) => correct_item_expiry(view, realm, key, row.stamp, item)?,
        (_, Row::Inventory(inventory)) => {
            let corrections = corrections(view)?;
            inventory.soonest = inventory
                .soonest
                .map(|time| corrections.corrected_expiry(row.stamp, time));
        }
        (_, Row::VerificationCodes(codes)) => {
            let corrections = corrections(view)?;
            for code in codes {
                code.expire_time = corrections.corrected_expiry(row.stamp, code.expire_time);
            }
        }
        _ => {}
    }
    Ok(())
}

/// Corrects the expiry of an item whose row has `stamp`, if it was computed from a wrong clock. If
/// the item is a session, also fills in its session data.
pub(super) fn correct_item_expiry(
    view: &dyn View,
    realm: &Realm,
    key: &ItemKey,
    stamp: Stamp,
    item: &mut Item,
) -> Result<(), EngineError> {
    let Some(end) = item.expire_time else {
        return Ok(());
    };
    let corrections = corrections(view)?;
    if let Some(start) = item.counted_from {
        let corrected = corrections.corrected(start);
        let error_ms = start.millis().0 - corrected.millis().0;
        if error_ms > 0 {
            (item.expire_time, item.counted_from) = (Some(end.minus(error_ms)), Some(corrected));
        }
    } else if corrections.was_clock_ahead_and_trusted(stamp) && !key.place.is_internal() {
        // The item does not record whether its expiry was computed from the wrong clock. Assume so,
        // because a session must not outlive its `ttl`.
        item.expire_time = Some(corrections.corrected_expiry(stamp, end));
    }
    session::fill_session_data(realm, &corrections, (key, stamp), item);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory_store::MemoryStore;

    #[test]
    fn the_stored_bytes_stay_the_same() {
        let mut record = read(&*MemoryStore::default().view()).unwrap();
        (record.value.unconfirmed_ms, record.value.since_stamp) = (1, 2);
        record.value.confirm_time_ms = 3;
        let correction = Correction {
            from: Stamp(4),
            by_ms: 5,
            next: Stamp(6),
        };
        let body = record.set_clock(correction, Millis(0));
        assert_eq!(
            corrections_after_command(&body).unwrap(),
            Some(Corrections(vec![correction]))
        );
        let Body::SetClock { record, .. } = body else {
            panic!("it sets the clock")
        };
        let [Write::Put { key, body, .. }] = &record.writes[..] else {
            panic!("it writes one row")
        };
        assert_eq!(&key[..], b"\0\0\0\0z");
        assert_eq!(&body[..], [8, 1, 16, 2, 24, 3, 34, 6, 8, 4, 16, 5, 24, 6]);
    }
}
