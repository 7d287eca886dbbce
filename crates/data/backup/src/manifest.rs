//! The manifest of a backup, which says what the backup contains. It has no personal data.

use holdfast_consensus::{LogPosition, PointInTime, RowsSummary};
use holdfast_types::Millis;
use serde::{Deserialize, Serialize};

use crate::BackupError;
use crate::key::Key;
use crate::time::parse_time;

/// What a backup contains.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// The number of the backup's format: 1 is uncompressed, and 2 is compressed.
    pub format: u32,
    /// Which part of the state the backup has.
    pub kind: Kind,
    /// Name of the backup and of its directory.
    pub name: String,
    /// When the backup was begun, as RFC 3339.
    pub create_time: String,
    /// Id of the cluster whose state was copied.
    pub cluster_id: String,
    /// The node that the state was read from.
    pub node_id: u64,
    /// The Holdfast release of the node that the state was read from.
    pub release: String,
    /// How the backup's files are encrypted. `None` if they are not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<Encryption>,
    /// The copies of the cluster's shards.
    pub shards: Vec<ShardCopy>,
}

/// Which part of the state a backup has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// The whole state.
    Full,
}

/// How the files of a backup are encrypted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Encryption {
    /// The cipher: always `AES-256-GCM`.
    pub cipher: String,
    /// Random digits from which the backup's own key is derived.
    pub salt: String,
    /// The [fingerprint](Key::fingerprint) of the key. `None` in files of release 0.2.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_fingerprint: Option<String>,
}

impl Encryption {
    /// Generates a random salt for this key.
    pub(crate) fn new(key: &Key) -> Self {
        Encryption {
            cipher: "AES-256-GCM".into(),
            salt: random_hex_token(),
            key_fingerprint: Some(key.fingerprint()),
        }
    }

    /// Whether `encryption` is known to use `key`. Also true if both are `None`.
    pub fn uses_key(encryption: Option<&Self>, key: Option<&Key>) -> bool {
        match (encryption, key) {
            (Some(encryption), Some(key)) => encryption.key_fingerprint == Some(key.fingerprint()),
            (encryption, key) => encryption.is_none() && key.is_none(),
        }
    }
}

/// The copy of one shard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardCopy {
    /// The shard's number.
    pub shard: u32,
    /// The last log index that the copy includes. A restore applies the archived log from the next
    /// index.
    pub log_index: u64,
    /// The Raft term of that log entry.
    pub log_term: u64,
    /// The log clock at that index, as RFC 3339.
    pub log_time: String,
    /// The feature level that a release must support to restore the copy.
    pub feature_level: u32,
    /// The digest of everything applied up to `log_index`, as 32 hexadecimal digits. All replicas
    /// have the same digest at the same index.
    pub state_digest: String,
    /// The number of rows.
    pub rows: u64,
    /// The digest of all rows, 64 hexadecimal digits. See [`RowsSummary::digest`].
    pub rows_digest: String,
    /// The approximate size of the state on its node's disk. `None` in backups of release 0.2.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_bytes: Option<u64>,
    /// The name of the root key that is needed to decrypt the secrets. Empty: they are not
    /// encrypted. `None` in backups of releases before 0.4.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub root_key: Option<String>,
    /// The files with the rows, in order.
    pub files: Vec<StoredFile>,
}

/// A file of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredFile {
    /// Name in the backup's directory.
    pub name: String,
    /// Size of the file.
    pub bytes: u64,
    /// BLAKE3 of the file's content, as 64 hexadecimal digits.
    pub blake3: String,
    /// The random part of the nonce. `None` if the file is not encrypted, or has format 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nonce: Option<u64>,
}

impl Manifest {
    /// The total size of the files.
    pub fn bytes(&self) -> u64 {
        let files = self.shards.iter().flat_map(|shard| &shard.files);
        files.map(|file| file.bytes).sum()
    }

    /// Whether the backup's state is not later than this point in time. Only then can a restore to
    /// that point begin with this backup.
    pub fn is_at_or_before(&self, moment: PointInTime) -> bool {
        self.shards.iter().all(|shard| match moment {
            PointInTime::Index(index) => shard.log_index <= index,
            PointInTime::Time(time) => shard.time().is_some_and(|state_time| state_time <= time),
            PointInTime::Newest => true,
        })
    }

    /// The copy of the only shard. Clusters have one shard today.
    ///
    /// # Errors
    /// If there is another number of shards.
    pub fn shard(&self) -> Result<&ShardCopy, BackupError> {
        match &self.shards[..] {
            [shard] => Ok(shard),
            shards => Err(BackupError::Damaged {
                name: self.name.clone(),
                what: format!(
                    "its manifest has {} shards, and this release restores clusters of one",
                    shards.len()
                ),
            }),
        }
    }
}

impl ShardCopy {
    /// The last log entry that the copy includes.
    pub fn position(&self) -> LogPosition {
        LogPosition {
            term: self.log_term,
            index: self.log_index,
        }
    }

    /// The log clock of the state. `None` if the manifest has an invalid time.
    pub fn time(&self) -> Option<Millis> {
        parse_time(&self.log_time)
    }

    /// The expected number and digest of the restored rows. `None` if the manifest has an invalid
    /// digest.
    pub fn summary(&self) -> Option<RowsSummary> {
        let digest = blake3::Hash::from_hex(&self.rows_digest).ok()?;
        Some(RowsSummary {
            rows: self.rows,
            digest: *digest.as_bytes(),
        })
    }

    /// The log position and digest of the state, as the associated data that is authenticated with
    /// each encrypted file.
    pub fn associated_data(&self) -> String {
        format!("{}/{}/{}", self.shard, self.position(), self.state_digest)
    }
}

/// The digest of a state as 32 hexadecimal digits.
pub fn digest_text(digest: [u8; 16]) -> String {
    hex::encode(digest)
}

/// 64 random hexadecimal digits.
pub(crate) fn random_hex_token() -> String {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).expect("the operating system provides random bytes");
    hex::encode(bytes)
}

/// A random number below 2^53, which every JSON parser reads exactly.
pub(crate) fn random_json_safe_u64() -> u64 {
    getrandom::u64().expect("the operating system provides random bytes") >> 11
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A manifest in the first format, which later releases must be able to read.
    const FORMAT_1_MANIFEST: &str = r#"{
        "format": 1, "kind": "full", "name": "monday", "create_time": "2026-03-02T01:00:00Z",
        "cluster_id": "0198f0c2-0000-7000-8000-000000000001", "node_id": 2, "release": "0.1.0",
        "shards": [{
            "shard": 0, "log_index": 40, "log_term": 3, "log_time": "2026-03-02T00:59:59.5Z",
            "feature_level": 1, "state_digest": "00112233445566778899aabbccddeeff",
            "rows": 6, "rows_digest": "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa",
            "files": [{"name": "rows-00000", "bytes": 9, "blake3": "b"}]
        }],
        "a_later_field": true
    }"#;

    #[test]
    fn the_first_format_is_read_and_unknown_fields_are_ignored() {
        let manifest: Manifest = serde_json::from_str(FORMAT_1_MANIFEST).unwrap();
        assert_eq!((manifest.bytes(), manifest.encryption.as_ref()), (9, None));
        let shard = manifest.shard().unwrap();
        assert_eq!(shard.position(), LogPosition { term: 3, index: 40 });
        assert_eq!(shard.summary().unwrap().digest, [0xaa; 32]);
        assert_eq!(shard.associated_data(), "0/3-40/00112233445566778899aabbccddeeff");
        assert_eq!(shard.time(), Some(Millis(1_772_413_199_500)));
        for (moment, is_at_or_before) in [
            (PointInTime::Newest, true),
            (PointInTime::Index(40), true),
            (PointInTime::Index(39), false),
            (PointInTime::Time(Millis(1_772_413_199_500)), true),
            (PointInTime::Time(Millis(1_772_413_199_499)), false),
        ] {
            assert_eq!(manifest.is_at_or_before(moment), is_at_or_before, "{moment:?}");
        }
        let text = serde_json::to_string(&manifest).unwrap();
        assert_eq!(serde_json::from_str::<Manifest>(&text).unwrap(), manifest);
    }
}
