//! Raft's metadata on disk: votes, log ids, memberships, marks and identity.
//!
//! The stored form is a format byte, then bincode 2 in its standard configuration over the structs
//! of this file. These structs are separate from openraft's types, so a new version of openraft
//! does not change the stored bytes. bincode is unmaintained (RUSTSEC-2025-0141), so only this
//! module names it. A new encoding gets a new format byte.

use std::collections::{BTreeMap, BTreeSet};

use bincode::config::{Configuration, standard};
use bincode::{Decode, Encode};
use bytes::Bytes;
use holdfast_types::counted;

use crate::config::{Directory, PeerAddresses};
use crate::type_config::{LogId, Membership, StoredMembership, Vote, log_id};

/// The only format so far.
const FORMAT: u8 = 1;

/// The bytes are not what this build writes. They are damaged, or a newer release wrote them. The
/// node must stop.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CodecError {
    /// The format byte is missing or unknown.
    #[error("{what} has format {found:?}; this release knows format {FORMAT}")]
    Format { what: &'static str, found: Option<u8> },
    /// The bytes after the format byte do not decode.
    #[error("{what} does not decode: {why}")]
    Body { what: &'static str, why: String },
}

/// A value that can be encoded for storage on disk.
pub(crate) trait Stored: Sized {
    /// The type's name in error messages.
    const DESCRIPTION: &'static str;
    /// The struct that is encoded.
    type Record: Encode + Decode<()>;

    fn to_record(&self) -> Self::Record;
    fn from_record(record: Self::Record) -> Result<Self, String>;
}

/// Encodes a value for storage: the format byte, then the record.
pub(crate) fn encode<T: Stored>(value: &T) -> Bytes {
    let mut out = vec![FORMAT];
    bincode::encode_into_std_write(value.to_record(), &mut out, standard())
        .expect("a vector takes every byte and these records always encode");
    out.into()
}

/// Decodes a stored value. Trailing bytes are an error.
pub(crate) fn decode<T: Stored>(bytes: &[u8]) -> Result<T, CodecError> {
    let body = |why: String| CodecError::Body {
        what: T::DESCRIPTION,
        why,
    };
    match bytes.split_first() {
        Some((&FORMAT, rest)) => {
            let (record, used) = bincode::decode_from_slice::<T::Record, Configuration>(rest, standard())
                .map_err(|error| body(error.to_string()))?;
            if used != rest.len() {
                let left = counted(rest.len() - used, "byte is", "bytes are");
                return Err(body(format!("{left} left over")));
            }
            T::from_record(record).map_err(body)
        }
        other => Err(CodecError::Format {
            what: T::DESCRIPTION,
            found: other.map(|(byte, _)| *byte),
        }),
    }
}

#[derive(Encode, Decode)]
pub(crate) struct VoteRecord {
    term: u64,
    node_id: u64,
    committed: bool,
}

impl Stored for Vote {
    const DESCRIPTION: &'static str = "the stored vote";
    type Record = VoteRecord;

    fn to_record(&self) -> VoteRecord {
        VoteRecord {
            term: self.leader_id.term,
            node_id: self.leader_id.voted_for,
            committed: self.committed,
        }
    }

    fn from_record(record: VoteRecord) -> Result<Self, String> {
        Ok(if record.committed {
            Vote::new_committed(record.term, record.node_id)
        } else {
            Vote::new(record.term, record.node_id)
        })
    }
}

#[derive(Encode, Decode)]
pub(crate) struct LogIdRecord {
    term: u64,
    index: u64,
}

impl From<LogId> for LogIdRecord {
    fn from(id: LogId) -> Self {
        LogIdRecord {
            term: id.leader_id.term,
            index: id.index,
        }
    }
}

impl Stored for LogId {
    const DESCRIPTION: &'static str = "a stored log id";
    type Record = LogIdRecord;

    fn to_record(&self) -> LogIdRecord {
        (*self).into()
    }

    fn from_record(record: LogIdRecord) -> Result<Self, String> {
        Ok(log_id(record.term, record.index))
    }
}

#[derive(Encode, Decode)]
pub(crate) struct NodeRecord {
    id: u64,
    peer: String,
    client: String,
    admin: String,
    directory: Option<[u8; 16]>,
}

#[derive(Encode, Decode)]
pub(crate) struct MembershipRecord {
    configs: Vec<Vec<u64>>,
    nodes: Vec<NodeRecord>,
}

impl Stored for Membership {
    const DESCRIPTION: &'static str = "a stored membership";
    type Record = MembershipRecord;

    fn to_record(&self) -> MembershipRecord {
        MembershipRecord {
            configs: self
                .get_joint_config()
                .iter()
                .map(|ids| ids.iter().copied().collect())
                .collect(),
            nodes: self
                .nodes()
                .map(|(id, node)| NodeRecord {
                    id: *id,
                    peer: node.peer.clone(),
                    client: node.client.clone(),
                    admin: node.admin.clone(),
                    directory: node.directory,
                })
                .collect(),
        }
    }

    fn from_record(record: MembershipRecord) -> Result<Self, String> {
        let configs: Vec<BTreeSet<u64>> = record
            .configs
            .into_iter()
            .map(|ids| ids.into_iter().collect())
            .collect();
        let nodes: BTreeMap<u64, PeerAddresses> = record
            .nodes
            .into_iter()
            .map(|node| {
                (
                    node.id,
                    PeerAddresses {
                        peer: node.peer,
                        client: node.client,
                        admin: node.admin,
                        directory: node.directory,
                    },
                )
            })
            .collect();
        if configs.is_empty() && nodes.is_empty() {
            return Ok(Membership::default());
        }
        Membership::new(configs, nodes).map_err(|error| error.to_string())
    }
}

#[derive(Encode, Decode)]
pub(crate) struct StoredMembershipRecord {
    log_id: Option<LogIdRecord>,
    membership: MembershipRecord,
}

impl Stored for StoredMembership {
    const DESCRIPTION: &'static str = "the stored membership in force";
    type Record = StoredMembershipRecord;

    fn to_record(&self) -> StoredMembershipRecord {
        StoredMembershipRecord {
            log_id: self.log_id().map(Into::into),
            membership: self.membership().to_record(),
        }
    }

    fn from_record(record: StoredMembershipRecord) -> Result<Self, String> {
        let membership = Membership::from_record(record.membership)?;
        Ok(StoredMembership::new(
            record.log_id.map(|id| log_id(id.term, id.index)),
            membership,
        ))
    }
}

/// A snapshot that is being installed. Releases up to 0.2.0 stored this as the install marker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LegacyInstallMarker {
    /// The last log entry that the snapshot includes.
    pub(crate) last_log_id: Option<LogId>,
    /// The membership as of the snapshot's last entry.
    pub(crate) membership: StoredMembership,
}

#[derive(Encode, Decode)]
pub(crate) struct InstallMarkerRecord {
    last_log_id: Option<LogIdRecord>,
    membership: StoredMembershipRecord,
}

impl Stored for LegacyInstallMarker {
    const DESCRIPTION: &'static str = "the mark of a snapshot being installed";
    type Record = InstallMarkerRecord;

    fn to_record(&self) -> InstallMarkerRecord {
        InstallMarkerRecord {
            last_log_id: self.last_log_id.map(Into::into),
            membership: self.membership.to_record(),
        }
    }

    fn from_record(record: InstallMarkerRecord) -> Result<Self, String> {
        Ok(LegacyInstallMarker {
            last_log_id: record.last_log_id.map(|id| log_id(id.term, id.index)),
            membership: StoredMembership::from_record(record.membership)?,
        })
    }
}

/// The marker of a snapshot that is being installed. All its rows are in staged tables.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SnapshotInstallMarker {
    pub(crate) snapshot: LegacyInstallMarker,
    /// The number of staged table files that hold the snapshot.
    pub(crate) tables: u64,
}

impl Stored for SnapshotInstallMarker {
    const DESCRIPTION: &'static str = LegacyInstallMarker::DESCRIPTION;
    type Record = (InstallMarkerRecord, u64);

    fn to_record(&self) -> Self::Record {
        (self.snapshot.to_record(), self.tables)
    }

    fn from_record((snapshot, tables): Self::Record) -> Result<Self, String> {
        let snapshot = LegacyInstallMarker::from_record(snapshot)?;
        Ok(SnapshotInstallMarker { snapshot, tables })
    }
}

/// The metadata stored with a staged table.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct StagedTableMetadata {
    /// Identifies the snapshot or the backup that the rows come from.
    pub(crate) source: String,
    /// The number of rows in this table and those before it.
    pub(crate) rows: u64,
    /// The key of the table's last row.
    pub(crate) last_key: Vec<u8>,
}

impl Stored for StagedTableMetadata {
    const DESCRIPTION: &'static str = "the note of a staged table";
    type Record = Self;

    fn to_record(&self) -> Self {
        self.clone()
    }

    fn from_record(record: Self) -> Result<Self, String> {
        Ok(record)
    }
}

/// The identity of a data directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DirectoryIdentity {
    /// The ID of the cluster that the directory belongs to.
    pub(crate) cluster_id: [u8; 16],
    /// The ID of the node that owns the directory.
    pub(crate) node_id: u64,
    /// The directory's random ID.
    pub(crate) directory: Directory,
    /// The version of the layout of everything in the directory.
    pub(crate) format: u32,
}

#[derive(Encode, Decode)]
pub(crate) struct IdentityRecord {
    cluster_id: [u8; 16],
    node_id: u64,
    directory: [u8; 16],
    format: u32,
}

impl Stored for DirectoryIdentity {
    const DESCRIPTION: &'static str = "the directory's identity";
    type Record = IdentityRecord;

    fn to_record(&self) -> IdentityRecord {
        IdentityRecord {
            cluster_id: self.cluster_id,
            node_id: self.node_id,
            directory: self.directory,
            format: self.format,
        }
    }

    fn from_record(record: IdentityRecord) -> Result<Self, String> {
        Ok(DirectoryIdentity {
            cluster_id: record.cluster_id,
            node_id: record.node_id,
            directory: record.directory,
            format: record.format,
        })
    }
}

/// The sequence number of the last erasure whose rows this node has compacted out of its files.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct LastCompactedErasure(pub(crate) u64);

impl Stored for LastCompactedErasure {
    const DESCRIPTION: &'static str = "the mark of the last erasure compaction";
    type Record = u64;

    fn to_record(&self) -> u64 {
        self.0
    }

    fn from_record(record: u64) -> Result<Self, String> {
        Ok(LastCompactedErasure(record))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_stored_form<T: Stored + PartialEq + std::fmt::Debug>(value: T, bytes: &[u8]) {
        assert_eq!(
            &encode(&value)[..],
            bytes,
            "the stored form of {} changed",
            T::DESCRIPTION
        );
        assert_eq!(decode::<T>(bytes), Ok(value));
    }

    fn membership() -> Membership {
        let node = |id: u64| PeerAddresses {
            peer: format!("p{id}"),
            client: "c".into(),
            admin: String::new(),
            directory: (id == 2).then_some([8; 16]),
        };
        Membership::new(
            vec![BTreeSet::from([1, 2]), BTreeSet::from([2])],
            BTreeMap::from([(1, node(1)), (2, node(2))]),
        )
        .unwrap()
    }

    #[test]
    fn golden_bytes() {
        assert_stored_form(Vote::new_committed(300, 2), &[1, 251, 44, 1, 2, 1]);
        assert_stored_form(Vote::new(1, 7), &[1, 1, 7, 0]);
        assert_stored_form(log_id(3, 1_000), &[1, 3, 251, 232, 3]);
        assert_stored_form(LastCompactedErasure(300), &[1, 251, 44, 1]);
        let members = [
            2, 2, 1, 2, 1, 2, 2, 1, 2, b'p', b'1', 1, b'c', 0, 0, 2, 2, b'p', b'2', 1, b'c', 0, 1, 8, 8, 8,
            8, 8, 8, 8, 8, 8, 8, 8, 8, 8, 8, 8, 8,
        ];
        assert_stored_form(membership(), &[&[1][..], &members].concat());
        assert_stored_form(
            StoredMembership::new(Some(log_id(3, 4)), membership()),
            &[&[1, 1, 3, 4][..], &members].concat(),
        );
        let snapshot = LegacyInstallMarker {
            last_log_id: None,
            membership: StoredMembership::default(),
        };
        assert_stored_form(snapshot.clone(), &[1, 0, 0, 0, 0]);
        assert_stored_form(SnapshotInstallMarker { snapshot, tables: 9 }, &[1, 0, 0, 0, 0, 9]);
        assert!(
            decode::<LegacyInstallMarker>(&[1, 0, 0, 0, 0, 9]).is_err(),
            "earlier releases refuse it"
        );
        let note = StagedTableMetadata {
            source: "s".into(),
            rows: 5,
            last_key: vec![7, 8],
        };
        assert_stored_form(note, &[1, 1, b's', 5, 2, 7, 8]);
        let mut identity = vec![1];
        identity.extend([9; 16]);
        identity.push(5);
        identity.extend([8; 16]);
        identity.push(1);
        assert_stored_form(
            DirectoryIdentity {
                cluster_id: [9; 16],
                node_id: 5,
                directory: [8; 16],
                format: 1,
            },
            &identity,
        );
    }

    #[test]
    fn anything_else_is_an_error() {
        assert_eq!(
            decode::<Vote>(&[]),
            Err(CodecError::Format {
                what: Vote::DESCRIPTION,
                found: None
            })
        );
        assert_eq!(
            decode::<Vote>(&[2, 0, 0, 0]),
            Err(CodecError::Format {
                what: Vote::DESCRIPTION,
                found: Some(2)
            })
        );
        assert!(matches!(decode::<Vote>(&[1, 1, 7]), Err(CodecError::Body { .. })));
        assert!(matches!(
            decode::<Vote>(&[1, 1, 7, 0, 0]),
            Err(CodecError::Body { .. })
        ));
        // A membership that has a voter but not the voter's addresses.
        assert!(matches!(
            decode::<Membership>(&[1, 1, 1, 9, 0]),
            Err(CodecError::Body { .. })
        ));
    }
}
