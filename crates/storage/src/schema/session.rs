//! Sessions: the session fields of an item's record, and session deadlines.
//!
//! The key of a deadline is the prefix, realm (4 bytes), time (8), account id, `/`, collection, `/`
//! and the session's key. These keys have their own range, sorted by realm and time. So a scan for
//! a realm's expired sessions reads adjacent rows, and none that are due later.

use std::ops::Bound;

use bytes::Bytes;
use holdfast_accounts::{ItemKey, SessionDueKey};
use holdfast_markers::planted;
use holdfast_types::{
    AccountId, Corrections, Family, IdleTimeout, Item, ItemPlace, Millis, Realm, RealmNumber, RowKind,
    Session, SessionId, Stamp,
};

use super::cursor::Cursor;
use super::{Damaged, SHARD, decode_message, encode_message, to_array};
use crate::engine::{EngineError, View};
use crate::proto;

const KIND: RowKind = RowKind::SessionDue;
const FAMILY: Family = KIND.family();
/// The keys of all deadlines of sessions begin with this.
pub(super) const PREFIX: [u8; 5] = KIND.prefix(SHARD);

pub(super) fn to_proto(session: Session) -> proto::Session {
    proto::Session {
        id: Bytes::copy_from_slice(&session.id.0),
        start_stamp: session.start.0,
        idle_ms: match session.idle {
            IdleTimeout::OfCollection => None,
            IdleTimeout::Own(ms) => Some(ms),
            IdleTimeout::Never => Some(0),
        },
        is_login: session.is_login,
        is_rotated: session.is_rotated,
        due_ms: session.due.map(|time| time.0),
    }
}

pub(super) fn from_proto(stored: proto::Session) -> Result<Session, Damaged> {
    Ok(Session {
        id: SessionId(to_array(RowKind::Item.family(), "a session's ID", &stored.id)?),
        start: Stamp(stored.start_stamp),
        idle: match stored.idle_ms {
            None => IdleTimeout::OfCollection,
            Some(0) => IdleTimeout::Never,
            Some(ms) => IdleTimeout::Own(ms),
        },
        is_login: stored.is_login,
        is_rotated: stored.is_rotated,
        due: stored.due_ms.map(Millis),
    })
}

/// Fills in the session data of an item, and caps its expiry at the session's absolute timeout.
/// `row` is the stamp of the item's row. Every read calls this function, so no write can bypass the
/// cap.
pub(super) fn fill_session_data(
    realm: &Realm,
    corrections: &Corrections,
    (key, row): (&ItemKey, Stamp),
    item: &mut Item,
) {
    let rules = realm.config.collections.get(&key.place.collection);
    let Some((rules, expiry)) = rules.filter(|rules| rules.sessions).zip(item.expire_time) else {
        return;
    };
    let written = row.era().at(item.update_time);
    // Correct the time of last use: if a wrong clock left it in the future, session checks would
    // not extend the session.
    item.update_time = corrections.time_of(written);
    // Release 0.6.0 stored no session data, so it is derived here. The next write stores it.
    let session = item.session.get_or_insert_with(|| Session {
        id: SessionId::derive(realm, &key.account, &key.place, 0),
        start: written,
        idle: match expiry.minus(item.update_time.0).0 {
            // The idle timeout is inferred from the time between the last update and the expiry.
            // Writing only the item's value shortens that time, because it does not move the
            // expiry. So a time below the collection's default `ttl` is taken to be that default.
            ms if Some(ms) <= rules.default_ttl_ms => IdleTimeout::OfCollection,
            ms => IdleTimeout::Own(ms),
        },
        is_login: true,
        is_rotated: false,
        due: None,
    });
    let raise = rules
        .session_rules
        .raise
        .filter(|raise| session.start <= raise.stamp);
    // A session's start has no counter, so only its row's stamp tells whether it began before a
    // declaration in the same millisecond.
    let is_before = |declared: Stamp| row <= declared || session.start < declared.era().at(declared.millis());
    let is_dropped = rules.session_rules.declared.is_some_and(is_before);
    session.start = corrections.corrected(session.start);
    if is_dropped {
        item.expire_time = Some(Millis(0));
    } else if raise.is_some_and(|raise| session.start.millis() <= raise.ended_through) {
        item.expire_time = Some(session.start.millis());
    } else if !planted!("session-outlives-its-absolute-timeout") {
        item.expire_time = Some(session.end(rules, expiry));
    }
}

/// The key of the row that schedules a session's expiry.
pub fn deadline_key(realm: &Realm, due: &SessionDueKey) -> Bytes {
    let ItemKey { account, place } = &due.item;
    let parts: [&[u8]; 8] = [
        &PREFIX,
        &realm.number.0.to_be_bytes(),
        &due.deadline.0.to_be_bytes(),
        account.as_str().as_bytes(),
        b"/",
        place.collection.as_bytes(),
        b"/",
        place.key.as_bytes(),
    ];
    parts.concat().into()
}

fn decode_due_key(key: &[u8]) -> Option<(RealmNumber, SessionDueKey)> {
    let (realm, rest) = key.strip_prefix(&PREFIX)?.split_first_chunk::<4>()?;
    let (deadline, rest) = rest.split_first_chunk::<8>()?;
    let (account, rest) = std::str::from_utf8(rest).ok()?.split_once('/')?;
    let (collection, name) = rest.split_once('/')?;
    let due = SessionDueKey {
        deadline: Millis(u64::from_be_bytes(*deadline)),
        item: ItemKey {
            account: AccountId::new(account).ok()?,
            place: ItemPlace::new(collection, name),
        },
    };
    Some((RealmNumber(u32::from_be_bytes(*realm)), due))
}

/// Encodes the record of a deadline.
pub fn encode_deadline() -> Bytes {
    encode_message(&proto::SessionDue {})
}

/// Decodes the record of a deadline.
pub fn decode_deadline(record: Bytes) -> Result<(), Damaged> {
    decode_message::<proto::SessionDue>(FAMILY, record).map(drop)
}

/// A stored deadline of a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DueSession {
    /// The realm of the session.
    pub realm: RealmNumber,
    /// Identifies the session and the time of its deadline.
    pub key: SessionDueKey,
    /// A later scan can continue after this key.
    pub position: Bytes,
}

/// Up to `count` deadlines that have passed at `now`, realm by realm and oldest first. The scan
/// begins after the [position](DueSession::position) `after`.
pub fn session_deadlines_due_at(
    view: &dyn View,
    now: Millis,
    after: Option<Bytes>,
    count: usize,
) -> Result<Vec<DueSession>, EngineError> {
    let from = after.map_or(Bound::Included(Bytes::from_static(&PREFIX)), Bound::Excluded);
    let (mut rows, mut due) = (Cursor::new(view, FAMILY, from, Bound::Unbounded), Vec::new());
    while due.len() < count
        && let Some((position, _)) = rows.next().transpose()?
    {
        let bad = || Damaged::new(FAMILY, "its key has the wrong format");
        let (realm, key) = decode_due_key(&position).ok_or_else(bad)?;
        if key.deadline <= now {
            due.push(DueSession { realm, key, position });
        } else {
            rows.seek(&[&PREFIX[..], &(realm.0 + 1).to_be_bytes()].concat());
        }
    }
    Ok(due)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::arbitrary::{self, hex};

    #[test]
    fn golden_bytes_of_a_session_and_its_deadline() {
        let (realm, ann) = (arbitrary::realm(7), AccountId::new("ann").unwrap());
        let item = ItemKey::new(&ann, &ItemPlace::new("s", "k/1"));
        let id = SessionId::derive(&realm, &ann, &item.place, 0);
        assert_eq!(id.to_string(), "66c0959c0ba8ed8efe4c16a9");
        let session = Session {
            id: SessionId([1; 12]),
            start: Stamp(2),
            idle: IdleTimeout::Never,
            is_login: true,
            is_rotated: false,
            due: Some(Millis(3)),
        };
        assert_eq!(
            hex(&encode_message(&to_proto(session))),
            "0a0c010101010101010101010101110200000000000000180020012803"
        );
        for idle in [IdleTimeout::Never, IdleTimeout::OfCollection, IdleTimeout::Own(1)] {
            let session = Session { idle, ..session };
            assert_eq!(from_proto(to_proto(session)), Ok(session));
        }
        let due = SessionDueKey {
            deadline: Millis(3),
            item,
        };
        let key = deadline_key(&realm, &due);
        assert_eq!(hex(&key), "ff00000000000000070000000000000003616e6e2f732f6b2f31");
        assert_eq!(decode_due_key(&key), Some((realm.number, due)));
    }
}
