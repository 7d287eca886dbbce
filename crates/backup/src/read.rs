//! Reads the chunks of a backup.

use bytes::Bytes;

use crate::key::{Keys, Opener};
use crate::manifest::{Manifest, ShardCopy, hex};
use crate::place::Place;
use crate::{BackupError, frames};

/// Reads the chunks of a backup. Each file is compared with its hash in the manifest.
pub struct Reader<'p> {
    place: &'p Place,
    name: &'p str,
    shard: &'p ShardCopy,
    opener: Opener,
    next_file: usize,
    content: Bytes,
}

impl<'p> Reader<'p> {
    /// Begins to read a backup.
    ///
    /// # Errors
    /// If the backup is encrypted and its key is missing, or if there are keys and it is not.
    pub fn new(place: &'p Place, manifest: &'p Manifest, keys: &Keys) -> Result<Self, BackupError> {
        let shard = manifest.shard()?;
        let what = format!("backup {}", manifest.name);
        let opener = keys.opener(what, manifest.encryption.as_ref(), &shard.authenticated())?;
        Ok(Reader {
            place,
            name: &manifest.name,
            shard,
            opener,
            next_file: 0,
            content: Bytes::new(),
        })
    }

    /// The next chunk. `None` after the last one.
    pub async fn next_chunk(&mut self) -> Result<Option<Bytes>, BackupError> {
        while self.content.is_empty() {
            if self.next_file == self.shard.files.len() {
                return Ok(None);
            }
            self.content = self.next_content().await?;
        }
        match frames::take(&mut self.content) {
            Some(chunk) => Ok(Some(chunk)),
            None => Err(self.damaged("a file ends in the middle of a chunk".into())),
        }
    }

    async fn next_content(&mut self) -> Result<Bytes, BackupError> {
        let number = self.next_file;
        self.next_file += 1;
        let file = &self.shard.files[number];
        let Some(content) = self.place.store.read(self.name, &file.name, None).await? else {
            return Err(self.damaged(format!("the file {} is missing", file.name)));
        };
        if hex(blake3::hash(&content).as_bytes()) != file.blake3 {
            return Err(self.damaged(format!("the content of {} has changed", file.name)));
        }
        self.opener.open(number as u32, content)
    }

    fn damaged(&self, what: String) -> BackupError {
        BackupError::Damaged {
            name: self.name.to_owned(),
            what,
        }
    }
}
