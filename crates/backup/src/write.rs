//! Writes a backup: files of bounded size, then the manifest.

use holdfast_consensus::StateChecks;

use crate::key::{Cipher, Key};
use crate::manifest::{Encryption, FORMAT, Kind, Manifest, ShardCopy, StoredFile, digest_text, hex};
use crate::place::{Place, ROWS};
use crate::reserved::Reserved;
use crate::{BackupError, frames};

/// Once the waiting chunks have this many bytes, they are written as a file.
const FILE_BYTES: usize = 16 << 20;

/// What the node said about the state that it is sending.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Source {
    /// The time now, as RFC 3339.
    pub create_time: String,
    /// The cluster's id.
    pub cluster_id: String,
    /// Id of the node.
    pub node_id: u64,
    /// Release of the node.
    pub release: String,
    /// The shard's number.
    pub shard: u32,
    /// The last log index that the state includes.
    pub log_index: u64,
    /// The Raft term of that log entry.
    pub log_term: u64,
    /// The log clock at that index, as RFC 3339.
    pub log_time: String,
    /// The feature level that a release must support to restore the state.
    pub feature_level: u32,
    /// The digest of everything applied up to `log_index`.
    pub state_digest: [u8; 16],
}

/// A backup that is being written. It is complete only after [`Writer::finish`] has succeeded. If
/// writing fails, use [`Reserved`] for another attempt, or discard it.
pub struct Writer<'p> {
    place: &'p Place,
    manifest: Manifest,
    shard: ShardCopy,
    cipher: Option<Cipher>,
    checks: StateChecks,
    waiting: Vec<u8>,
}

impl<'p> Writer<'p> {
    /// Begins to write the backup with this name.
    pub fn begin(reserved: &Reserved<'p>, source: Source, key: Option<&Key>) -> Self {
        let shard = ShardCopy {
            shard: source.shard,
            log_index: source.log_index,
            log_term: source.log_term,
            log_time: source.log_time,
            feature_level: source.feature_level,
            state_digest: digest_text(source.state_digest),
            rows: 0,
            rows_digest: String::new(),
            files: Vec::new(),
        };
        let encryption = key.map(Encryption::new);
        let cipher = key.zip(encryption.as_ref());
        let cipher = cipher.map(|(key, encryption)| key.cipher(encryption, shard.authenticated()));
        Writer {
            place: reserved.place,
            manifest: Manifest {
                format: FORMAT,
                kind: Kind::Full,
                name: reserved.name.clone(),
                create_time: source.create_time,
                cluster_id: source.cluster_id,
                node_id: source.node_id,
                release: source.release,
                encryption,
                shards: Vec::new(),
            },
            shard,
            cipher,
            checks: StateChecks::default(),
            waiting: Vec::new(),
        }
    }

    /// Adds the next chunk that the node has sent.
    pub async fn add(&mut self, chunk: bytes::Bytes) -> Result<(), BackupError> {
        self.checks.add(chunk.clone())?;
        frames::push(&mut self.waiting, &chunk);
        if self.waiting.len() >= FILE_BYTES {
            self.store().await?;
        }
        Ok(())
    }

    async fn store(&mut self) -> Result<(), BackupError> {
        let mut content = std::mem::take(&mut self.waiting);
        let number = self.shard.files.len() as u32;
        if let Some(cipher) = &self.cipher {
            cipher.encrypt(number, &mut content);
        }
        let file = StoredFile {
            name: format!("{ROWS}{number:05}"),
            bytes: content.len() as u64,
            blake3: hex(blake3::hash(&content).as_bytes()),
        };
        self.place
            .store
            .write(&self.manifest.name, &file.name, content.into())
            .await?;
        self.shard.files.push(file);
        Ok(())
    }

    /// Stores the remaining chunks, and then the manifest, which completes the backup.
    ///
    /// # Errors
    /// Also if the node has not sent the whole state.
    pub async fn finish(mut self) -> Result<Manifest, BackupError> {
        let summary = self.checks.finish()?;
        self.store().await?;
        self.shard.rows = summary.rows;
        self.shard.rows_digest = hex(&summary.digest);
        self.manifest.shards.push(self.shard);
        self.place.complete(&self.manifest).await?;
        Ok(self.manifest)
    }
}
