//! The audit log. Key: shard 0 (4 bytes), `u`, kind (1), time (8), node (8), in the audit
//! family. It exists only at feature level 2 and above.
//!
//! A row has the records that one node has collected within about a second. Each kind has its own
//! range of keys and its own limits, so that frequent records do not displace rare ones.
//!
//! A row also has the total size of all earlier rows of its kind, including deleted ones. So the
//! size of the rows that are left can be computed from the first and the newest of them.

use std::ops::Bound;

use bytes::{BufMut, Bytes, BytesMut};
use holdfast_machine::Write;
use holdfast_types::{
    AuditEntry, AuditGroup, AuditKind, AuditPosition, AuditedCall, Family, Millis, RowKind,
};

use super::{Damaged, SHARD, decode_message, encode_message, row};
use crate::engine::{Direction, EngineError, Row, View};
use crate::proto;

const KIND: RowKind = RowKind::Audit;
const FAMILY: Family = KIND.family();
const PREFIX: [u8; 5] = KIND.prefix(SHARD);
/// Length of a key.
const KEY_LEN: usize = 22;
/// Number of newest rows to search for the one that was stored last. That row may have an earlier
/// time than others, because node clocks differ, and some rows are stored late.
const LAST_APPEND_SEARCH_ROWS: usize = 16;

/// The key of an audit log row.
pub fn key(place: AuditPosition) -> Bytes {
    let mut key = BytesMut::with_capacity(KEY_LEN);
    key.put_slice(&PREFIX);
    key.put_u8(place.kind as u8);
    key.put_u64(place.time.0);
    key.put_u64(place.node);
    key.freeze()
}

fn decode_key(key: &[u8]) -> Option<AuditPosition> {
    let (kind, rest) = key.strip_prefix(&PREFIX)?.split_first()?;
    let (time, rest) = rest.split_first_chunk::<8>()?;
    let node: [u8; 8] = rest.try_into().ok()?;
    Some(AuditPosition {
        time: Millis(u64::from_be_bytes(*time)),
        node: u64::from_be_bytes(node),
        kind: AuditKind::from_u8(*kind)?,
    })
}

/// The write that appends a node's audit records, which that node has already [encoded](encode).
///
/// # Errors
/// If a stored row cannot be read.
pub fn append(view: &dyn View, place: AuditPosition, records: &Bytes) -> Result<Write, EngineError> {
    let size = encode_message(&proto::AuditRecords {
        bytes_before: total_bytes_written(view, place.kind)?,
        ..proto::AuditRecords::default()
    });
    // Concatenating two encoded protobuf messages merges their fields. So `bytes_before` is added
    // without decoding the records, which also preserves fields that only a later release knows.
    let record = [&records[..], &size[..]].concat();
    Ok(row::put(KIND, key(place), record.into()))
}

/// The writes that delete up to `limit` of the oldest audit rows of a kind. A row is deleted if it
/// is older than `oldest`, or if it and all newer rows of its kind together exceed `bytes_max`
/// bytes.
///
/// # Errors
/// If a stored row cannot be read.
pub fn expired(
    view: &dyn View,
    kind: AuditKind,
    oldest: Millis,
    bytes_max: u64,
    limit: usize,
) -> Result<Vec<Write>, EngineError> {
    let end = total_bytes_written(view, kind)?;
    let mut deletes = Vec::new();
    for row in scan_kind(view, kind, Direction::Forward).take(limit) {
        let row = row?;
        let (place, RunningSize { bytes_before }) = decode_row(&row)?;
        if place.time >= oldest && end.saturating_sub(bytes_before) <= bytes_max {
            break;
        }
        deletes.push(row::delete(KIND, row.0));
    }
    Ok(deletes)
}

/// Scans the audit log's rows of the kind `from.kind`, newest first, starting at `from`.
pub fn newest_first(
    view: &dyn View,
    from: AuditPosition,
) -> impl Iterator<Item = Result<(AuditPosition, Vec<AuditGroup>), EngineError>> + Send {
    let (first, last) = (kind_prefix(from.kind), key(from));
    let (first, last) = (Bound::Included(&first[..]), Bound::Included(&last[..]));
    let rows = view.scan(FAMILY, first, last, Direction::Backward);
    rows.map(|row| {
        let (place, records) = decode_row(&row?)?;
        Ok((place, decode_groups(place, records)))
    })
}

/// The time of the oldest row of a kind, if there is one.
///
/// # Errors
/// If the row cannot be read.
pub fn oldest(view: &dyn View, kind: AuditKind) -> Result<Option<Millis>, EngineError> {
    let Some(row) = scan_kind(view, kind, Direction::Forward).next() else {
        return Ok(None);
    };
    Ok(Some(decode_row::<RunningSize>(&row?)?.0.time))
}

/// All rows of a kind.
fn scan_kind<'v>(
    view: &'v dyn View,
    kind: AuditKind,
    direction: Direction,
) -> Box<dyn Iterator<Item = Result<Row, EngineError>> + Send + 'v> {
    let (first, mut end) = (kind_prefix(kind), kind_prefix(kind));
    if let Some(kind) = end.last_mut() {
        *kind += 1;
    }
    let (first, end) = (Bound::Included(&first[..]), Bound::Excluded(&end[..]));
    view.scan(FAMILY, first, end, direction)
}

/// The key prefix of all audit rows of a kind.
fn kind_prefix(kind: AuditKind) -> Vec<u8> {
    [&PREFIX[..], &[kind as u8]].concat()
}

/// The size of all rows of a kind, including those that were deleted.
fn total_bytes_written(view: &dyn View, kind: AuditKind) -> Result<u64, EngineError> {
    let mut stored: u64 = 0;
    for row in scan_kind(view, kind, Direction::Backward).take(LAST_APPEND_SEARCH_ROWS) {
        let row = row?;
        let (_, RunningSize { bytes_before }) = decode_row(&row)?;
        stored = stored.max(bytes_before + (row.0.len() + row.1.len()) as u64);
    }
    Ok(stored)
}

/// A [`proto::AuditRecords`] of which only `bytes_before`, the total size of earlier rows, is
/// decoded. Each append reads that field from several rows. Decoding their records too would cost
/// more than the audited calls.
#[derive(prost::Message)]
struct RunningSize {
    #[prost(uint64, tag = "2")]
    bytes_before: u64,
}

fn decode_row<M: prost::Message + Default>((key, value): &Row) -> Result<(AuditPosition, M), Damaged> {
    let place = decode_key(key).ok_or_else(|| Damaged::new(FAMILY, "its key has the wrong format"))?;
    let records = row::open(KIND, key, value, |record| decode_message(FAMILY, record))?;
    Ok((place, records.value))
}

/// Encodes the records of a row. `time` and `kind` are those in the row's key.
pub fn encode(time: Millis, kind: AuditKind, groups: &[AuditGroup]) -> Bytes {
    let entry = |entry: &AuditEntry| {
        let (subject, account) = match kind {
            // For credential reads, older releases expect the account in the `subject` field.
            AuditKind::CredentialRead => (entry.account.clone(), String::new()),
            _ => (entry.request.clone(), entry.account.clone()),
        };
        proto::AuditEntry {
            age_ms: time.0.saturating_sub(entry.time.0),
            subject,
            repetitions: entry.count.saturating_sub(1),
            account,
            accounts_read: entry.accounts_read,
        }
    };
    let groups = groups
        .iter()
        .map(|AuditGroup { call, entries }| proto::AuditGroup {
            caller: call.caller.clone(),
            certificate: call.certificate.clone(),
            address: call.address.clone(),
            method: call.method.clone(),
            error: call.error.clone(),
            actor: call.actor.clone(),
            reason: call.reason.clone(),
            entries: entries.iter().map(entry).collect(),
        });
    encode_message(&proto::AuditRecords {
        groups: groups.collect(),
        bytes_before: 0,
    })
}

/// Checks that audit records received from another node can be decoded.
///
/// # Errors
/// If the records cannot be decoded.
pub fn check(records: &Bytes) -> Result<(), Damaged> {
    decode_message::<proto::AuditRecords>(FAMILY, records.clone()).map(drop)
}

fn decode_groups(place: AuditPosition, records: proto::AuditRecords) -> Vec<AuditGroup> {
    let entry = |entry: proto::AuditEntry| {
        let (request, account) = match place.kind {
            AuditKind::CredentialRead => (String::new(), entry.subject),
            _ => (entry.subject, entry.account),
        };
        AuditEntry {
            time: Millis(place.time.0.saturating_sub(entry.age_ms)),
            request,
            account,
            count: entry.repetitions.saturating_add(1),
            accounts_read: entry.accounts_read,
        }
    };
    let groups = records.groups.into_iter();
    groups
        .map(|group| AuditGroup {
            call: AuditedCall {
                caller: group.caller,
                certificate: group.certificate,
                address: group.address,
                method: group.method,
                error: group.error,
                actor: group.actor,
                reason: group.reason,
            },
            entries: group.entries.into_iter().map(entry).collect(),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use holdfast_machine::envelope;
    use holdfast_types::Stamp;
    use proptest::prelude::*;

    use super::*;
    use crate::engine::Batch;
    use crate::memory_store::MemoryStore;
    use crate::schema::arbitrary::hex;

    fn audit_position(time: u64, kind: AuditKind) -> AuditPosition {
        AuditPosition {
            time: Millis(time),
            node: 2,
            kind,
        }
    }

    /// Sample records: reads of one account's credentials, two consecutive ones and a separate one.
    fn records() -> Vec<AuditGroup> {
        let entry = |time, count| AuditEntry {
            time: Millis(time),
            account: "a".into(),
            count,
            ..AuditEntry::default()
        };
        vec![AuditGroup {
            call: AuditedCall {
                caller: "c".into(),
                certificate: String::new(),
                address: "::1".into(),
                method: "m".into(),
                error: "E".into(),
                actor: "x".into(),
                reason: "y".into(),
            },
            entries: vec![entry(90, 2), entry(100, 1)],
        }]
    }

    fn store(engine: &MemoryStore, place: AuditPosition, records: &Bytes) {
        let Write::Put { key, body, .. } = append(&*engine.view(), place, records).unwrap() else {
            panic!("records are stored")
        };
        let mut batch = Batch::default();
        batch.put(FAMILY, key, envelope::encode(0, Stamp(1), &body));
        engine.write(batch);
    }

    proptest! {
        #[test]
        fn damage_never_panics(key in any::<Vec<u8>>(), record in any::<Vec<u8>>()) {
            let _ = decode_row::<proto::AuditRecords>(&(key.into(), record.clone().into()));
            let _ = check(&record.into());
        }
    }

    #[test]
    fn golden_bytes() {
        let place = audit_position(258, AuditKind::CredentialRead);
        assert_eq!(hex(&key(place)), "00000000750300000000000001020000000000000002");
        assert_eq!(super::decode_key(&key(place)), Some(place));
        assert_eq!(
            hex(&encode(Millis(100), AuditKind::CredentialRead, &records())),
            concat!(
                "0a22",               // a group
                "0a0163",             // caller
                "12033a3a31",         // address
                "1a016d220145",       // method, error
                "2a0178320179",       // actor, reason
                "3a07080a1201611801", // ten milliseconds earlier, and once more
                "3a03120161",         // at the end
            )
        );
    }

    #[test]
    fn rows_come_back_newest_first() {
        let engine = MemoryStore::default();
        let stored = encode(Millis(100), AuditKind::Export, &records());
        for time in [100, 300, 200] {
            store(&engine, audit_position(time, AuditKind::Export), &stored);
        }
        store(&engine, audit_position(250, AuditKind::Act), &stored);
        let view = engine.view();
        let from = |time| {
            let rows = newest_first(&*view, audit_position(time, AuditKind::Export));
            rows.map(|row| row.unwrap().0.time.0).collect::<Vec<_>>()
        };
        assert_eq!(from(u64::MAX), [300, 200, 100]);
        assert_eq!(from(200), [200, 100]);
        let (_, found) = newest_first(&*view, audit_position(100, AuditKind::Export))
            .next()
            .unwrap()
            .unwrap();
        assert_eq!(found, records());
        assert_eq!(oldest(&*view, AuditKind::Export).unwrap(), Some(Millis(100)));
        assert_eq!(oldest(&*view, AuditKind::Read).unwrap(), None);
    }

    #[test]
    fn old_rows_expire_by_time_and_by_size() {
        let engine = MemoryStore::default();
        let stored = encode(Millis(100), AuditKind::Export, &records());
        for time in 0..100 {
            store(&engine, audit_position(time, AuditKind::Refusal), &stored);
        }
        store(&engine, audit_position(0, AuditKind::Act), &stored);
        let view = engine.view();
        let expired = |oldest, bytes_max, limit| {
            let deletes = expired(&*view, AuditKind::Refusal, Millis(oldest), bytes_max, limit);
            deletes.unwrap().len()
        };
        assert_eq!(expired(0, u64::MAX, 1_000), 0);
        assert_eq!(expired(30, u64::MAX, 1_000), 30);
        assert_eq!(expired(30, u64::MAX, 7), 7);
        let row = scan_kind(&*view, AuditKind::Refusal, Direction::Backward).next();
        let row = row.unwrap().unwrap();
        let size = (row.0.len() + row.1.len()) as u64;
        assert_eq!(expired(0, size * 10, 1_000), 90);
        assert_eq!(expired(0, 0, 1_000), 100);
    }

    #[test]
    fn rows_of_a_node_whose_clock_is_behind_count_too() {
        let engine = MemoryStore::default();
        let stored = encode(Millis(100), AuditKind::Export, &records());
        for time in 0..20 {
            let behind = audit_position(time, AuditKind::Act);
            let ahead = AuditPosition {
                node: 3,
                ..audit_position(time + 5, AuditKind::Act)
            };
            store(&engine, ahead, &stored);
            store(&engine, behind, &stored);
        }
        let view = engine.view();
        let rows = scan_kind(&*view, AuditKind::Act, Direction::Forward).map(Result::unwrap);
        let size: usize = rows.map(|(key, value)| key.len() + value.len()).sum();
        assert_eq!(total_bytes_written(&*view, AuditKind::Act).unwrap(), size as u64);
    }

    #[test]
    fn golden_bytes_of_a_certificate_and_an_account() {
        let read = vec![AuditGroup {
            call: AuditedCall {
                certificate: "4f".into(),
                ..AuditedCall::default()
            },
            entries: vec![AuditEntry {
                time: Millis(100),
                request: "r".into(),
                account: "a".into(),
                count: 1,
                accounts_read: 7,
            }],
        }];
        let stored = encode(Millis(100), AuditKind::Read, &read);
        assert_eq!(hex(&stored), "0a0e3a08120172220161280742023466");
        let stored = decode_message(FAMILY, stored).unwrap();
        assert_eq!(decode_groups(audit_position(100, AuditKind::Read), stored), read);
    }
}
