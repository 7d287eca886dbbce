//! The progress of imports. Key: shard 0 (4 bytes), `i`, realm (4), import id (16), keyed hash of
//! the caller (8), in the meta family.
//!
//! Items have their own request records. This row records which items need not be sent again, and
//! the creation times from which their request ids are derived. So an import may take longer than
//! the request window.

use std::ops::Bound;

use bytes::{BufMut, Bytes, BytesMut};
use holdfast_accounts::{ImportMode, Versioned};
use holdfast_machine::{ExpectedRowState, Mutation};
use holdfast_types::{Caller, Family, Millis, Realm, RequestId, RowKind};

use super::cursor::Cursor;
use super::{Damaged, SHARD, decode_message, encode_message, request, row};
use crate::engine::{EngineError, View};
use crate::proto;

const KIND: RowKind = RowKind::Import;
const FAMILY: Family = KIND.family();
const PREFIX: [u8; 5] = KIND.prefix(SHARD);
const PREFIX_END: [u8; 5] = KIND.prefix_end(SHARD);

/// The progress of an import.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImportProgress {
    /// Every item up to this index has its final result.
    pub resume_after_index: u64,
    /// Items above this index have not been tried. Those between `resume_after_index` and this
    /// index may have been imported.
    pub reserved_through_index: u64,
    /// The runs of items whose request IDs share a creation time. There is at least one, and they
    /// are sorted by `from_index`.
    pub segments: Vec<ImportSegment>,
    /// When the import last advanced.
    pub update_time: Millis,
    /// How the import treats accounts that exist. `None`: not recorded.
    pub mode: Option<ImportMode>,
    /// Whether the import restores accounts. `None`: not recorded.
    pub restore: Option<bool>,
}

/// Consecutive items of an import whose request ids have the same creation time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ImportSegment {
    /// The first item of the segment; it ends where the next one begins.
    pub from_index: u64,
    /// Creation time of the items' request ids.
    pub birth: Millis,
}

/// The key of an import.
pub fn key(realm: &Realm, import: RequestId, caller: &Caller) -> Bytes {
    let mut key = BytesMut::with_capacity(33);
    key.put_slice(&PREFIX);
    key.put_u32(realm.number.0);
    key.put_slice(import.as_bytes());
    key.put_slice(&request::caller_hash(realm, caller));
    key.freeze()
}

/// The progress of an import, or `None` if it has not begun.
pub fn read(
    view: &dyn View,
    realm: &Realm,
    import: RequestId,
    caller: &Caller,
) -> Result<Option<Versioned<ImportProgress>>, EngineError> {
    row::get(view, KIND, &key(realm, import, caller), decode)
}

/// The mutation that stores an import's progress. `expect` is the row's state when it was read.
pub fn mutation(
    realm: &Realm,
    import: RequestId,
    caller: &Caller,
    progress: &ImportProgress,
    expect: ExpectedRowState,
) -> Mutation {
    row::put_if(KIND, key(realm, import, caller), expect, encode(progress))
}

/// The mutation that deletes the progress rows of up to `limit` imports that have not advanced
/// since `before`. `None` if there are no such imports.
pub fn forget(view: &dyn View, before: Millis, limit: usize) -> Result<Option<Mutation>, EngineError> {
    let from = Bound::Included(Bytes::from_static(&PREFIX));
    let end = Bound::Excluded(Bytes::from_static(&PREFIX_END));
    let mut mutation = Mutation::default();
    for row in Cursor::new(view, FAMILY, from, end) {
        let (key, value) = row?;
        let progress = row::open(KIND, &key, &value, decode)?;
        if progress.value.update_time < before {
            let expect = ExpectedRowState::Stamp(progress.stamp);
            mutation.guards.push(row::guard(KIND, key.clone(), expect));
            mutation.writes.push(row::delete(KIND, key));
        }
        if mutation.writes.len() >= limit {
            break;
        }
    }
    Ok((!mutation.writes.is_empty()).then_some(mutation))
}

/// Encodes the record of an import.
pub fn encode(progress: &ImportProgress) -> Bytes {
    encode_message(&proto::ImportProgress {
        resume_after_index: progress.resume_after_index,
        reserved_through_index: progress.reserved_through_index,
        segments: progress
            .segments
            .iter()
            .map(|segment| proto::ImportSegment {
                from_index: segment.from_index,
                birth_ms: segment.birth.0,
            })
            .collect(),
        update_time_ms: progress.update_time.0,
        mode: match progress.mode {
            None => proto::ImportMode::Unspecified,
            Some(ImportMode::Create) => proto::ImportMode::Create,
            Some(ImportMode::Upsert) => proto::ImportMode::Upsert,
            Some(ImportMode::Skip) => proto::ImportMode::Skip,
            Some(ImportMode::Patch) => proto::ImportMode::Patch,
            Some(ImportMode::Mirror) => proto::ImportMode::Mirror,
            Some(ImportMode::Compare) => proto::ImportMode::Compare,
        }
        .into(),
        restore: progress.restore,
    })
}

/// Decodes the record of an import.
pub fn decode(record: Bytes) -> Result<ImportProgress, Damaged> {
    let progress: proto::ImportProgress = decode_message(FAMILY, record)?;
    let mode = match proto::ImportMode::try_from(progress.mode) {
        Ok(proto::ImportMode::Unspecified) => None,
        Ok(proto::ImportMode::Create) => Some(ImportMode::Create),
        Ok(proto::ImportMode::Upsert) => Some(ImportMode::Upsert),
        Ok(proto::ImportMode::Skip) => Some(ImportMode::Skip),
        Ok(proto::ImportMode::Patch) => Some(ImportMode::Patch),
        Ok(proto::ImportMode::Mirror) => Some(ImportMode::Mirror),
        Ok(proto::ImportMode::Compare) => Some(ImportMode::Compare),
        Err(_) => return Err(Damaged::new(FAMILY, "an import's mode is unknown")),
    };
    let segments: Vec<ImportSegment> = progress
        .segments
        .into_iter()
        .map(|segment| ImportSegment {
            from_index: segment.from_index,
            birth: Millis(segment.birth_ms),
        })
        .collect();
    if segments.is_empty() || !segments.is_sorted_by(|a, b| a.from_index < b.from_index) {
        return Err(Damaged::new(
            FAMILY,
            "an import's segments are missing or out of order",
        ));
    }
    Ok(ImportProgress {
        resume_after_index: progress.resume_after_index,
        reserved_through_index: progress.reserved_through_index,
        segments,
        update_time: Millis(progress.update_time_ms),
        mode,
        restore: progress.restore,
    })
}

#[cfg(test)]
mod tests {
    use holdfast_machine::envelope;
    use holdfast_types::Stamp;
    use proptest::prelude::*;

    use super::*;
    use crate::engine::Batch;
    use crate::memory_store::MemoryStore;
    use crate::schema::arbitrary;

    fn progress(resume_after_index: u64, update_time: u64) -> ImportProgress {
        ImportProgress {
            resume_after_index,
            reserved_through_index: 6,
            segments: vec![
                ImportSegment {
                    from_index: 1,
                    birth: Millis(7),
                },
                ImportSegment {
                    from_index: 4,
                    birth: Millis(9),
                },
            ],
            update_time: Millis(update_time),
            mode: Some(ImportMode::Upsert),
            restore: None,
        }
    }

    proptest! {
        #[test]
        fn round_trips(index: u64, time: u64) {
            prop_assert_eq!(decode(encode(&progress(index, time))), Ok(progress(index, time)));
        }

        #[test]
        fn damage_never_panics(record in any::<Vec<u8>>()) {
            let _ = decode(record.into());
        }
    }

    #[test]
    fn golden_bytes() {
        let golden: &[u8] = &[8, 3, 16, 6, 26, 4, 8, 1, 16, 7, 26, 4, 8, 4, 16, 9, 32, 5, 40, 2];
        assert_eq!(&encode(&progress(3, 5))[..], golden);
        let restore = ImportProgress {
            restore: Some(true),
            ..progress(3, 5)
        };
        assert_eq!(&encode(&restore)[..], [golden, &[48, 1]].concat());
        assert_eq!(decode(encode(&restore)), Ok(restore));
        let patch = ImportProgress {
            mode: Some(ImportMode::Patch),
            ..progress(3, 5)
        };
        assert_eq!(&encode(&patch)[..], [&golden[..golden.len() - 1], &[4]].concat());
        assert_eq!(decode(encode(&patch)), Ok(patch));
        let import = RequestId::from_parts(Millis(1), [0; 10]);
        let key = key(&arbitrary::realm(7), import, &Caller::new("importer"));
        assert_eq!(&key[..9], &[0, 0, 0, 0, b'i', 0, 0, 0, 7]);
        assert_eq!(&key[9..25], import.as_bytes());
        assert_eq!(key.len(), 33);
        assert!(
            decode(Bytes::new()).is_err(),
            "an import has at least one segment"
        );
    }

    #[test]
    fn only_imports_at_rest_are_forgotten() {
        let engine = MemoryStore::default();
        let realm = arbitrary::realm(1);
        let mut batch = Batch::default();
        for number in 0..10_u64 {
            let import = RequestId::from_parts(Millis(number), [0; 10]);
            let value = envelope::encode(0, Stamp(number), &encode(&progress(1, number)));
            batch.put(FAMILY, key(&realm, import, &Caller::new("a")), value);
        }
        engine.write(batch);
        let writes = |before, limit| {
            let found = forget(&*engine.view(), Millis(before), limit).unwrap();
            found.map_or(0, |mutation| mutation.writes.len())
        };
        assert_eq!([writes(0, 99), writes(4, 99), writes(99, 3)], [0, 4, 3]);
    }
}
