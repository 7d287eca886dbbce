//! The feature level that the cluster was created with. Key: shard 0 (4 bytes), `f`, in the meta
//! family.
//!
//! The row is written together with the default realm, and never changes. Its stamp tells when the
//! cluster was created. A cluster of release 0.1.0 has none.

use bytes::Bytes;
use holdfast_accounts::normalize::NORMALIZER_VERSION;
use holdfast_machine::{ExpectedRowState, Mutation, Write};
use holdfast_types::{ClaimKey, Family, Realm, RealmConfig, RealmId, RealmNumber, RowKind, Stamp, Usage};

use super::{Damaged, SHARD, decode_message, encode_message, realm, row, usage};
use crate::engine::{EngineError, View};
use crate::proto;

const KIND: RowKind = RowKind::Founding;
const FAMILY: Family = KIND.family();
const KEY: [u8; 5] = KIND.prefix(SHARD);

/// The number of the realm that exists from the start.
pub const DEFAULT: RealmNumber = RealmNumber(1);

/// The Raft log index that is assigned to bulk-loaded rows. In a cluster that was not bulk-loaded,
/// all changes have higher indexes.
pub const BULK_LOAD_LOG_INDEX: u64 = 1;

/// The mutation that creates the default realm with new keys, and records the cluster's initial
/// feature level. It has no effect if the realm exists. For `oldest_normalizer`, see [`Realm`].
pub fn default_realm(oldest_normalizer: u32, feature_level: u32) -> Result<Mutation, getrandom::Error> {
    let realm = Realm {
        oldest_normalizer,
        ..realm_with_new_keys(RealmId::default_realm())?
    };
    let mut mutation = realm::mutation(&realm, ExpectedRowState::Absent);
    mutation.writes.push(write(feature_level));
    // The current normalizer version implies that all members run this release. They track storage
    // usage from the first account on, so the untracked base usage is zero.
    if oldest_normalizer == NORMALIZER_VERSION {
        mutation
            .writes
            .extend(usage::set_base_usage(DEFAULT, Usage::default()).writes);
    }
    Ok(mutation)
}

/// A realm with new keys and the default rules. It has the number of the default realm.
pub fn realm_with_new_keys(id: RealmId) -> Result<Realm, getrandom::Error> {
    let mut slot_key = [0; 32];
    let mut claim_key = [0; 32];
    getrandom::fill(&mut slot_key)?;
    getrandom::fill(&mut claim_key)?;
    Ok(Realm {
        id,
        number: DEFAULT,
        slot_key,
        claim_keys: vec![ClaimKey {
            id: 1,
            key: claim_key,
        }],
        config: RealmConfig::default(),
        revision: 1,
        oldest_normalizer: NORMALIZER_VERSION,
        deletion: None,
        session_seed: [0; 16],
        code_generation: 0,
    })
}

/// The write that records the feature level that the cluster was created with.
pub fn write(feature_level: u32) -> Write {
    let body = encode_message(&proto::Founding { feature_level });
    row::put(KIND, Bytes::from_static(&KEY), body)
}

/// Reads the feature level that the cluster was created with. A cluster created by release 0.1.0
/// has no such row.
pub fn read(view: &dyn View) -> Result<u32, EngineError> {
    let founding = row::get(view, KIND, &KEY, decode)?;
    Ok(founding.map_or(1, |founding| founding.value))
}

/// When the cluster was created, or its bulk load finished.
pub(super) fn bootstrap_stamp(view: &dyn View) -> Result<Option<Stamp>, EngineError> {
    Ok(row::get(view, KIND, &KEY, decode)?.map(|founding| founding.stamp))
}

fn decode(record: Bytes) -> Result<u32, Damaged> {
    let founding: proto::Founding = decode_message(FAMILY, record)?;
    Ok(founding.feature_level)
}

#[cfg(test)]
mod tests {
    use holdfast_machine::envelope;
    use holdfast_types::Stamp;

    use super::*;
    use crate::engine::Batch;
    use crate::memory_store::MemoryStore;

    #[test]
    fn a_cluster_without_the_row_has_level_1() {
        let engine = MemoryStore::default();
        assert_eq!(read(&*engine.view()).unwrap(), 1);
        let Write::Put {
            family, key, body, ..
        } = write(7)
        else {
            panic!("the row is stored")
        };
        assert_eq!((&key[..], &body[..]), (&b"\0\0\0\0f"[..], &[8, 7][..]));
        let mut batch = Batch::default();
        batch.put(family, key, envelope::encode(0, Stamp(9), &body));
        engine.write(batch);
        assert_eq!(read(&*engine.view()).unwrap(), 7);
    }
}
