//! Reads the chunks of a backup. A few files are fetched ahead, and a few chunks are decompressed
//! ahead, each by a task of its own.

use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use holdfast_consensus::first_row;

use crate::format::{CONCURRENT_PARTS_MAX, Format};
use crate::key::{Decryptor, Keys};
use crate::manifest::{Manifest, StoredFile};
use crate::place::Place;
use crate::workers::spawn_eager;
use crate::{BackupError, frames};

/// Number of files that are fetched at the same time.
const CONCURRENT_FILE_READS: usize = 4;

/// Reads the chunks of a backup. Each file is compared with its hash in the manifest.
#[derive(Clone)]
pub struct Reader(Arc<BackupFiles>);

struct BackupFiles {
    place: Place,
    name: String,
    format: Format,
    files: Vec<StoredFile>,
    decryptor: Decryptor,
}

impl Reader {
    /// Prepares to read a backup.
    ///
    /// # Errors
    /// If the backup is encrypted and its key is missing, or if there are keys and it is not.
    pub fn new(place: &Place, manifest: &Manifest, keys: &Keys) -> Result<Self, BackupError> {
        let shard = manifest.shard()?;
        let what = format!("backup {}", manifest.name);
        Ok(Reader(Arc::new(BackupFiles {
            place: place.clone(),
            name: manifest.name.clone(),
            format: Format::from_number(manifest.format),
            files: shard.files.clone(),
            decryptor: keys.decryptor(what, manifest.encryption.as_ref(), &shard.associated_data())?,
        })))
    }

    /// Streams the backup's chunks, starting at the file with the number `first`. Each chunk comes
    /// with its stored size in bytes.
    pub fn chunks(&self, first: usize) -> BoxStream<'static, Result<(Bytes, u64), BackupError>> {
        let (fetcher, unpacker) = (self.clone(), self.clone());
        let files = stream::iter(first..self.0.files.len());
        let files = files.map(move |number| spawn_eager(fetcher.clone().read_parts(number)));
        let parts = files.buffered(CONCURRENT_FILE_READS);
        let parts = parts.map_ok(|parts| stream::iter(parts).map(Ok)).try_flatten();
        let unpack = move |part: Result<Bytes, BackupError>| {
            let reader = unpacker.clone();
            spawn_eager(async move {
                let part = part?;
                let stored_bytes = part.len() as u64;
                Ok((reader.decompress_chunk(part).await?, stored_bytes))
            })
        };
        parts.map(unpack).buffered(CONCURRENT_PARTS_MAX).boxed()
    }

    /// The number of the last file whose first row is not after `row`. Rows are sorted, so a binary
    /// search reads only about 15 files of a terabyte-sized backup.
    pub async fn find_file_with_row(&self, row: &Bytes) -> Result<usize, BackupError> {
        let (mut found, mut behind) = (0, self.0.files.len());
        while behind - found > 1 {
            let middle = found.midpoint(behind);
            let first = match self.clone().read_parts(middle).await?.into_iter().next() {
                Some(part) => first_row(self.decompress_chunk(part).await?)?,
                None => None,
            };
            if first.is_some_and(|first| first <= *row) {
                found = middle;
            } else {
                behind = middle;
            }
        }
        Ok(found)
    }

    /// The chunks of a file, in their stored form. `number` is its position in the manifest.
    pub(crate) async fn read_parts(self, number: usize) -> Result<Vec<Bytes>, BackupError> {
        let (place, file) = (&self.0.place, &self.0.files[number]);
        let Some(content) = place.store.read(&self.0.name, &file.name, None).await? else {
            return Err(self.damage_error(format!("the file {} is missing", file.name)));
        };
        let reader = self.clone();
        place
            .workers
            .run(move || reader.verify_and_decrypt(number, content))
            .await
    }

    fn verify_and_decrypt(&self, number: usize, content: Bytes) -> Result<Vec<Bytes>, BackupError> {
        let file = &self.0.files[number];
        if hex::encode(blake3::hash(&content).as_bytes()) != file.blake3 {
            return Err(self.damage_error(format!("the content of {} has changed", file.name)));
        }
        let content = self
            .0
            .decryptor
            .decrypt(number as u32, file.nonce.unwrap_or(0), content)?;
        frames::split_parts(content)
            .ok_or_else(|| self.damage_error("a file ends in the middle of a chunk".into()))
    }

    /// Decompresses a stored chunk.
    pub(crate) async fn decompress_chunk(&self, part: Bytes) -> Result<Bytes, BackupError> {
        let format = self.0.format;
        let chunk = self.0.place.workers.run(move || format.decompress(&[part])).await;
        chunk.map_err(|why| self.damage_error(why))
    }

    fn damage_error(&self, what: String) -> BackupError {
        BackupError::Damaged {
            name: self.0.name.clone(),
            what,
        }
    }
}
