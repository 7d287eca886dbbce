//! How far a backup has come, so that another process can continue it.
//!
//! The writer stores this in the backup's directory from time to time. It is the manifest so far,
//! the name under which a node keeps the state, and a bookmark after the last stored row. The
//! bookmark contains personal data, so the file is encrypted like the others. A file that cannot be
//! used does no harm: the backup begins again.

use std::time::Duration;

use bytes::Bytes;
use holdfast_consensus::RowStreamBookmark;
use serde::{Deserialize, Serialize};

use crate::key::{Key, Keys};
use crate::manifest::{Encryption, Manifest, digest_text};
use crate::place::{PROGRESS_FILE, Place};
use crate::write::Source;
use crate::{BackupError, format, frames};

/// A typical speed of a backup, in bytes of rows per second.
const TYPICAL_BACKUP_BYTES_PER_SECOND: u64 = 50_000_000;
/// The maximum time to wait for the node that holds the snapshot of an interrupted backup.
const RESUME_TIMEOUT_MAX: Duration = Duration::from_secs(1_800);

/// The stored progress of an incomplete backup.
#[derive(Debug, Clone)]
pub struct Progress {
    /// The manifest so far. It has one shard, with the files that are already stored.
    pub(crate) manifest: Manifest,
    pub(crate) kept_state: Option<String>,
    pub(crate) bookmark: RowStreamBookmark,
}

#[derive(Serialize, Deserialize)]
struct Header {
    encryption: Option<Encryption>,
    /// BLAKE3 of the rest of the file.
    blake3: String,
}

impl Progress {
    /// The backup's name.
    pub fn name(&self) -> &str {
        &self.manifest.name
    }

    /// When the backup was begun, as RFC 3339.
    pub fn create_time(&self) -> &str {
        &self.manifest.create_time
    }

    /// The node that the state is read from.
    pub fn node_id(&self) -> u64 {
        self.manifest.node_id
    }

    /// The name of the snapshot that the source node keeps for this backup. `None`: the backup
    /// cannot be resumed, or has stored no rows yet.
    pub fn kept_state(&self) -> Option<&str> {
        self.kept_state.as_deref().filter(|_| self.bookmark.bytes() > 0)
    }

    /// The position after the last stored row.
    pub fn bookmark(&self) -> &RowStreamBookmark {
        &self.bookmark
    }

    /// Whether `source` is the state that this backup began with, so that it can be resumed.
    pub fn is_of(&self, source: &Source) -> bool {
        let (manifest, shard) = (&self.manifest, &self.manifest.shards[0]);
        self.kept_state().is_some()
            && self.kept_state == source.kept_state
            && (&manifest.cluster_id, manifest.node_id) == (&source.cluster_id, source.node_id)
            && (shard.log_term, shard.log_index) == (source.log_term, source.log_index)
            && shard.state_digest == digest_text(source.state_digest)
    }

    /// How long to wait for the source node before starting over: about as long as it would take to
    /// copy the stored rows again.
    pub fn resume_timeout(&self) -> Duration {
        Duration::from_secs(self.bookmark.bytes() / TYPICAL_BACKUP_BYTES_PER_SECOND).min(RESUME_TIMEOUT_MAX)
    }

    /// Encodes the progress file, encrypted if there is a key.
    pub(crate) fn encode(&self, key: Option<&Key>) -> Vec<u8> {
        let mut rest = Vec::new();
        let json = serde_json::to_vec(&(&self.manifest, &self.kept_state));
        frames::push_part(&mut rest, &json.expect("a manifest is valid JSON"));
        rest.extend(self.bookmark.stored());
        let encryption = key.map(Encryption::new);
        if let Some((key, encryption)) = key.zip(encryption.as_ref()) {
            let cipher = key.cipher(encryption, associated_data(self.name()));
            cipher.encrypt(0, 0, &mut rest);
        }
        let blake3 = hex::encode(blake3::hash(&rest).as_bytes());
        let header = serde_json::to_vec(&Header { encryption, blake3 });
        let mut file = Vec::new();
        frames::push_part(&mut file, &header.expect("a header is valid JSON"));
        file.extend(rest);
        file
    }

    fn decode(name: &str, mut file: Bytes, key: Option<&Key>) -> Option<Self> {
        let header: Header = serde_json::from_slice(&frames::take_part(&mut file)?).ok()?;
        if hex::encode(blake3::hash(&file).as_bytes()) != header.blake3 {
            return None;
        }
        let keys = key.cloned().map(Keys::from).unwrap_or_default();
        let decryptor = keys.decryptor(String::new(), header.encryption.as_ref(), &associated_data(name));
        let mut rest = decryptor.ok()?.decrypt(0, 0, file).ok()?;
        let (manifest, kept_state): (Manifest, _) =
            serde_json::from_slice(&frames::take_part(&mut rest)?).ok()?;
        let fits = manifest.name == name
            && manifest.format == format::FORMAT_VERSION_MAX
            && manifest.shards.len() == 1;
        fits.then_some(Progress {
            manifest,
            kept_state,
            bookmark: RowStreamBookmark::from_stored(&rest)?,
        })
    }
}

fn associated_data(name: &str) -> String {
    format!("{name}/{PROGRESS_FILE}")
}

impl Place {
    /// How far the incomplete backup with this name has come. `None`: it cannot be continued with
    /// this key, or some of its files are gone.
    pub async fn progress(&self, name: &str, key: Option<&Key>) -> Result<Option<Progress>, BackupError> {
        let file = match self.store.read_newest(name, PROGRESS_FILE).await {
            Err(error) if error.is_limited_to_one_backup() => None,
            other => other?,
        };
        let (name, key) = (name.to_owned(), key.cloned());
        let decode = move || Progress::decode(&name, file?.0, key.as_ref());
        let Some(progress) = self.workers.run(decode).await else {
            return Ok(None);
        };
        let is_whole = self.find_missing_file(&progress.manifest).await.is_none();
        Ok(is_whole.then_some(progress))
    }
}
