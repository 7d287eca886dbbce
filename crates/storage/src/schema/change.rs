//! The change log. Key: shard (4 bytes), log index (8), sequence within the entry (4). The key is
//! built by [`holdfast_machine::layout::change_key`], because it contains the index of the entry
//! that is being applied.
//!
//! A change has the same stamp as the account's row that was written with it. [`ChangeLog`] finds
//! changes by stamp.
//!
//! Login events have the same record, after a marker byte, in a [log of their own](EventLog).

mod log;
mod login;

use std::ops::Bound;

use bytes::Bytes;
use holdfast_accounts::{
    ChangeEvent, ChangeKind, ItemChange, SessionEndCause, Versioned, realm_sessions_ended,
};
use holdfast_machine::{EventLog, layout};
use holdfast_types::{
    AccountId, Actor, Caller, Family, ItemPlace, Realm, RealmNumber, RequestId, RowKind, ShardId, Stamp,
};
use prost::Message;
use uuid::Uuid;

use super::cursor::Cursor;
use super::{Damaged, decode_identifier_kind, decode_message, encode_message, row, to_array};
use crate::engine::{EngineError, Row, View};
use crate::proto;

pub use self::log::{ChangeLog, Found, Place};

const KIND: RowKind = RowKind::Change;
const FAMILY: Family = KIND.family();

/// A change, as read from the change log.
#[derive(Debug, Clone, PartialEq)]
pub struct ChangeRow {
    /// The log index of the entry that made the change.
    pub index: u64,
    /// The change's position within the entry, from 0.
    pub sequence: u32,
    /// The account's realm.
    pub realm: RealmNumber,
    /// The change event. Its stamp (a hybrid logical timestamp) says when it happened.
    pub event: Versioned<ChangeEvent>,
}

/// Encodes the record of a change.
pub fn encode(realm: RealmNumber, event: &ChangeEvent) -> Bytes {
    let message = proto::ChangeEvent {
        login: event.login.as_deref().map(login::to_proto),
        realm: realm.0,
        kind: kind_to_proto(event.kind).into(),
        account: event.account.as_str().to_owned(),
        revision: event.revision,
        fields: event.fields.clone(),
        items: event
            .items
            .iter()
            .map(|change| proto::ItemChange {
                collection: change.place.collection.clone(),
                key: change.place.key.clone(),
                deleted: change.deleted,
            })
            .collect(),
        identifier_kinds: event.identifier_kinds.iter().map(|kind| *kind as i32).collect(),
        actor: Some(proto::Actor {
            actor: event.actor.actor.clone(),
            reason: event.actor.reason.clone(),
            trace_id: event.actor.trace_id.clone(),
            import_id: encode_request_id(event.actor.import),
        }),
        request_id: encode_request_id(event.request_id),
        previous_stamp: event.previous.map(|stamp| stamp.0),
        caller: event
            .caller
            .as_ref()
            .map_or_else(String::new, |caller| caller.as_str().to_owned()),
        other_account: event
            .other_account
            .as_ref()
            .map_or_else(String::new, |id| id.as_str().to_owned()),
    };
    if event.login.is_none() {
        return encode_message(&message);
    }
    let mut record = Vec::with_capacity(1 + message.encoded_len());
    record.push(EventLog::LOGIN_MARKER);
    message.encode(&mut record).expect("a vector grows as needed");
    record.into()
}

/// The records that report the end of all sessions of a realm. See [`realm_sessions_ended`].
pub fn encode_realm_sessions_ended(
    realm: &Realm,
    cause: SessionEndCause,
    actor: &Actor,
    caller: Option<&Caller>,
) -> Vec<Bytes> {
    let events = realm_sessions_ended(realm, cause, actor, caller);
    events.map(|event| encode(realm.number, &event)).collect()
}

/// Decodes the record of a change.
pub fn decode(record: Bytes) -> Result<(RealmNumber, ChangeEvent), Damaged> {
    let start = usize::from(EventLog::of_record(&record) == EventLog::Logins);
    let event: proto::ChangeEvent = decode_message(FAMILY, record.slice(start..))?;
    let kinds = event
        .identifier_kinds
        .into_iter()
        .map(|kind| decode_identifier_kind(FAMILY, kind));
    let actor = event.actor.unwrap_or_default();
    let account_id = |id: String| AccountId::of_owner(id).map_err(|error| Damaged::new(FAMILY, error.reason));
    let other_account = Some(event.other_account).filter(|id| !id.is_empty());
    let decoded = ChangeEvent {
        kind: kind_from_proto(event.kind)?,
        account: account_id(event.account)?,
        revision: event.revision,
        fields: event.fields,
        items: event
            .items
            .into_iter()
            .map(|change| ItemChange {
                place: ItemPlace::new(change.collection, change.key),
                deleted: change.deleted,
            })
            .collect(),
        identifier_kinds: kinds.collect::<Result<_, _>>()?,
        actor: Actor {
            actor: actor.actor,
            reason: actor.reason,
            trace_id: actor.trace_id,
            import: decode_request_id(&actor.import_id)?,
        },
        request_id: decode_request_id(&event.request_id)?,
        previous: event.previous_stamp.map(Stamp),
        caller: Some(event.caller)
            .filter(|name| !name.is_empty())
            .map(Caller::new),
        other_account: other_account.map(account_id).transpose()?,
        login: event.login.map(login::from_proto).transpose()?.map(Box::new),
    };
    Ok((RealmNumber(event.realm), decoded))
}

fn encode_request_id(id: Option<RequestId>) -> Bytes {
    id.map_or_else(Bytes::new, |id| Bytes::copy_from_slice(id.as_bytes()))
}

fn decode_request_id(id: &[u8]) -> Result<Option<RequestId>, Damaged> {
    if id.is_empty() {
        return Ok(None);
    }
    let id = Uuid::from_bytes(to_array(FAMILY, "the request id", id)?);
    RequestId::from_uuid(id)
        .map(Some)
        .map_err(|error| Damaged::new(FAMILY, error.reason))
}

fn kind_to_proto(kind: ChangeKind) -> proto::ChangeKind {
    match kind {
        ChangeKind::Created => proto::ChangeKind::Created,
        ChangeKind::Updated => proto::ChangeKind::Updated,
        ChangeKind::IdentifiersChanged => proto::ChangeKind::IdentifiersChanged,
        ChangeKind::DeletionRequested => proto::ChangeKind::DeletionRequested,
        ChangeKind::Undeleted => proto::ChangeKind::Undeleted,
        ChangeKind::Purged => proto::ChangeKind::Purged,
        ChangeKind::CredentialsChanged => proto::ChangeKind::CredentialsChanged,
        ChangeKind::IdentifierDisplaced => proto::ChangeKind::IdentifierDisplaced,
        ChangeKind::IdentifierReleased => proto::ChangeKind::IdentifierReleased,
        ChangeKind::VerificationRequested => proto::ChangeKind::VerificationRequested,
        ChangeKind::Merged => proto::ChangeKind::Merged,
        ChangeKind::MergeUndone => proto::ChangeKind::MergeUndone,
        ChangeKind::ItemsChanged => proto::ChangeKind::ItemsChanged,
        ChangeKind::LoggedIn => proto::ChangeKind::LoggedIn,
        ChangeKind::LoginFailed => proto::ChangeKind::LoginFailed,
        ChangeKind::SessionEnded => proto::ChangeKind::SessionEnded,
        ChangeKind::SessionsEnded => proto::ChangeKind::SessionsEnded,
    }
}

fn kind_from_proto(number: i32) -> Result<ChangeKind, Damaged> {
    match proto::ChangeKind::try_from(number) {
        Ok(proto::ChangeKind::Created) => Ok(ChangeKind::Created),
        Ok(proto::ChangeKind::Updated) => Ok(ChangeKind::Updated),
        Ok(proto::ChangeKind::IdentifiersChanged) => Ok(ChangeKind::IdentifiersChanged),
        Ok(proto::ChangeKind::DeletionRequested) => Ok(ChangeKind::DeletionRequested),
        Ok(proto::ChangeKind::Undeleted) => Ok(ChangeKind::Undeleted),
        Ok(proto::ChangeKind::Purged) => Ok(ChangeKind::Purged),
        Ok(proto::ChangeKind::CredentialsChanged) => Ok(ChangeKind::CredentialsChanged),
        Ok(proto::ChangeKind::IdentifierDisplaced) => Ok(ChangeKind::IdentifierDisplaced),
        Ok(proto::ChangeKind::IdentifierReleased) => Ok(ChangeKind::IdentifierReleased),
        Ok(proto::ChangeKind::VerificationRequested) => Ok(ChangeKind::VerificationRequested),
        Ok(proto::ChangeKind::Merged) => Ok(ChangeKind::Merged),
        Ok(proto::ChangeKind::MergeUndone) => Ok(ChangeKind::MergeUndone),
        Ok(proto::ChangeKind::ItemsChanged) => Ok(ChangeKind::ItemsChanged),
        Ok(proto::ChangeKind::LoggedIn) => Ok(ChangeKind::LoggedIn),
        Ok(proto::ChangeKind::LoginFailed) => Ok(ChangeKind::LoginFailed),
        Ok(proto::ChangeKind::SessionEnded) => Ok(ChangeKind::SessionEnded),
        Ok(proto::ChangeKind::SessionsEnded) => Ok(ChangeKind::SessionsEnded),
        Ok(proto::ChangeKind::Unspecified) | Err(_) => {
            Err(Damaged::new(FAMILY, format!("{number} is not a kind of change")))
        }
    }
}

/// Scans a shard's changes in log order, starting at the change `sequence` of the log entry
/// `index`.
pub fn changes_from<'v>(
    view: &'v dyn View,
    shard: ShardId,
    index: u64,
    sequence: u32,
) -> impl Iterator<Item = Result<ChangeRow, EngineError>> + Send + use<'v> {
    events_from(view, EventLog::Changes, shard, index, sequence)
}

fn events_from<'v>(
    view: &'v dyn View,
    log: EventLog,
    shard: ShardId,
    index: u64,
    sequence: u32,
) -> impl Iterator<Item = Result<ChangeRow, EngineError>> + Send + use<'v> {
    let from = Bound::Included(log.key(shard, index, sequence));
    let end = Bound::Included(log.key(shard, u64::MAX, u32::MAX));
    Cursor::new(view, FAMILY, from, end).map(|row| read_row(&row?).map_err(EngineError::from))
}

pub(super) fn read_row((key, value): &Row) -> Result<ChangeRow, Damaged> {
    let (_, index, sequence) =
        layout::decode_event_key(key).ok_or_else(|| Damaged::new(FAMILY, "its key has the wrong format"))?;
    let Versioned {
        value: (realm, event),
        stamp,
    } = row::open(KIND, key, value, decode)?;
    Ok(ChangeRow {
        index,
        sequence,
        realm,
        event: Versioned { value: event, stamp },
    })
}

#[cfg(test)]
mod tests {
    use holdfast_machine::envelope;
    use holdfast_types::{IdentifierKind, Millis};
    use proptest::prelude::*;

    use super::*;
    use crate::engine::Batch;
    use crate::memory_store::MemoryStore;
    use crate::schema::arbitrary::{change_event, hex};

    proptest! {
        #[test]
        fn records_round_trip(realm: u32, event in change_event()) {
            let realm = RealmNumber(realm);
            prop_assert_eq!(decode(encode(realm, &event)), Ok((realm, event)));
        }

        #[test]
        fn damage_never_panics(record in any::<Vec<u8>>()) {
            let _ = decode(record.into());
        }
    }

    fn event() -> ChangeEvent {
        ChangeEvent {
            kind: ChangeKind::IdentifiersChanged,
            account: AccountId::new("ann").unwrap(),
            revision: 2,
            fields: vec!["identifiers".into()],
            identifier_kinds: vec![IdentifierKind::Email, IdentifierKind::Phone],
            actor: Actor {
                actor: "op".into(),
                reason: "why".into(),
                trace_id: String::new(),
                import: None,
            },
            request_id: Some(RequestId::from_parts(Millis(5), [0xaa; 10])),
            previous: Some(Stamp(5)),
            other_account: None,
            caller: None,
            items: Vec::new(),
            login: None,
        }
    }

    #[test]
    fn golden_bytes() {
        assert_eq!(
            hex(&encode(RealmNumber(7), &event())),
            concat!(
                "08071003",                             // realm, kind
                "1a03616e6e2002",                       // account, revision
                "2a0b6964656e7469666965727332020102",   // fields, kinds
                "3a090a026f701203776879",               // actor
                "42100000000000057aaaaaaaaaaaaaaaaaaa", // request id
                "4805",                                 // previous stamp
            )
        );
    }

    #[test]
    fn a_login_event_has_a_marker_and_keeps_its_cause() {
        for cause in holdfast_accounts::SessionEndCause::ALL {
            let details = holdfast_accounts::LoginDetails {
                collection: "s".into(),
                session: Some(holdfast_types::SessionId([0xbb; 12])),
                cause: Some(cause),
                ..Default::default()
            };
            let ended = ChangeEvent {
                kind: ChangeKind::SessionEnded,
                login: Some(Box::new(details)),
                ..event()
            };
            let record = encode(RealmNumber(7), &ended);
            let end = format!("6a132201732a0c{}38{:02x}", "bb".repeat(12), cause as u8);
            assert!(hex(&record).starts_with("0008071010") && hex(&record).ends_with(&end));
            assert_eq!(decode(record), Ok((RealmNumber(7), ended)));
        }
    }

    #[test]
    fn golden_bytes_of_an_import() {
        let mut imported = event();
        imported.actor.import = Some(RequestId::from_parts(Millis(4), [0xaa; 10]));
        let record = encode(RealmNumber(7), &imported);
        assert!(hex(&record).contains("3a1b0a026f70120377687922100000000000047aaaaaaaaaaaaaaaaaaa42"));
        assert_eq!(decode(record), Ok((RealmNumber(7), imported)));
    }

    #[test]
    fn golden_bytes_of_later_kinds() {
        for (kind, number) in [
            (ChangeKind::IdentifierDisplaced, "08"),
            (ChangeKind::IdentifierReleased, "09"),
            (ChangeKind::VerificationRequested, "0a"),
            (ChangeKind::Merged, "0b"),
            (ChangeKind::MergeUndone, "0c"),
        ] {
            let record = hex(&encode(RealmNumber(7), &ChangeEvent { kind, ..event() }));
            assert!(record.starts_with(&format!("080710{number}1a")), "{record}");
        }
        let merged = ChangeEvent {
            other_account: Some(AccountId::new("bob").unwrap()),
            ..event()
        };
        let record = hex(&encode(RealmNumber(7), &merged));
        assert!(record.ends_with("48055203626f62"), "{record}");
    }

    #[test]
    fn the_log_is_read_from_any_place_and_one_shard_at_a_time() {
        let engine = MemoryStore::default();
        let mut batch = Batch::default();
        for (shard, index, sequence) in [(0, 1, 0), (0, 2, 0), (0, 2, 1), (0, 9, 0), (1, 1, 0)] {
            let value = envelope::encode(0, Stamp(index), &encode(RealmNumber(1), &event()));
            batch.put(FAMILY, layout::change_key(ShardId(shard), index, sequence), value);
        }
        engine.write(batch);
        let view = engine.view();
        let places = |index, sequence| -> Vec<(u64, u32)> {
            let rows = changes_from(&*view, ShardId(0), index, sequence).map(Result::unwrap);
            rows.map(|row| (row.index, row.sequence)).collect()
        };
        assert_eq!(places(0, 0), [(1, 0), (2, 0), (2, 1), (9, 0)]);
        assert_eq!(places(2, 1), [(2, 1), (9, 0)]);
        assert_eq!(places(10, 0), []);
        let first = changes_from(&*view, ShardId(1), 0, 0).next().unwrap().unwrap();
        assert_eq!(
            first.event,
            Versioned {
                value: event(),
                stamp: Stamp(1)
            }
        );
    }
}
