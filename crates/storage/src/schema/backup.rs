//! The newest complete backup of the cluster, so that its age can be monitored. Key: shard 0 (4
//! bytes), `b`, in the meta family.
//!
//! The command or the node that makes a backup reports it, because it knows when the copy is
//! complete. The row is part of the state, so every member knows it, and it survives restarts.

use bytes::Bytes;
use holdfast_accounts::Versioned;
use holdfast_machine::{ExpectedRowState, Mutation};
use holdfast_types::{Family, Millis, RowKind};

use super::{Damaged, SHARD, decode_message, encode_message, row};
use crate::engine::{EngineError, View};
use crate::proto;

const KIND: RowKind = RowKind::Backup;
const FAMILY: Family = KIND.family();
const KEY: [u8; 5] = KIND.prefix(SHARD);

/// A complete backup.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Backup {
    /// The backup's name in the folder or bucket.
    pub name: String,
    /// The time of the state in the backup, by the log clock (the replicated time).
    pub state_time: Millis,
    /// The backup's size, bytes.
    pub size_bytes: u64,
}

/// The key of the row.
pub fn key() -> Bytes {
    Bytes::from_static(&KEY)
}

/// The newest backup, or `None` if none has been reported.
pub fn read(view: &dyn View) -> Result<Option<Versioned<Backup>>, EngineError> {
    row::get(view, KIND, &KEY, decode)
}

/// The mutation that records a backup. `expect` is the row's state when it was read.
pub fn mutation(backup: &Backup, expect: ExpectedRowState) -> Mutation {
    row::put_if(KIND, key(), expect, encode(backup))
}

/// Encodes the record.
pub fn encode(backup: &Backup) -> Bytes {
    encode_message(&proto::Backup {
        name: backup.name.clone(),
        state_time_ms: backup.state_time.0,
        size_bytes: backup.size_bytes,
    })
}

/// Decodes the record.
pub fn decode(record: Bytes) -> Result<Backup, Damaged> {
    let backup: proto::Backup = decode_message(FAMILY, record)?;
    Ok(Backup {
        name: backup.name,
        state_time: Millis(backup.state_time_ms),
        size_bytes: backup.size_bytes,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::arbitrary::hex;

    #[test]
    fn golden_bytes() {
        assert_eq!(hex(&key()), "0000000062");
        let backup = Backup {
            name: "a".into(),
            state_time: Millis(300),
            size_bytes: 5,
        };
        let record = encode(&backup);
        assert_eq!(hex(&record), "0a016110ac021805");
        assert_eq!(decode(record), Ok(backup));
        assert!(decode(Bytes::from_static(&[8])).is_err());
    }
}
