//! Writes a backup: files of bounded size, then the manifest.
//!
//! Chunks go through a pipeline of four stages. They are verified in order, compressed on several
//! threads, and batched into files. Several files are then encrypted and stored at once. Each stage
//! holds only a few items, so a slow backup location slows the reading down. Files count as stored
//! in their order, so the [`Progress`] never has a hole.

use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt, TryStreamExt};
use holdfast_consensus::{ExportVerifier, RowStreamBookmark, RowsSummary};
use holdfast_markers::{crash_point, planted, reached, unlucky};

use crate::format::{CONCURRENT_PARTS_MAX, FORMAT_VERSION_MAX, compress};
use crate::key::{Cipher, Key};
use crate::manifest::{Encryption, Kind, Manifest, ShardCopy, StoredFile, digest_text, random_json_safe_u64};
use crate::place::PROGRESS_FILE;
use crate::progress::Progress;
use crate::reservation::Reservation;
use crate::workers::Workers;
use crate::{BackupError, frames};

/// The minimum and maximum size of a backup file. Within this range, a file ends at an eighth of
/// the total size of the files before it. So even a small backup loses only a small part if it is
/// interrupted.
const FILE_BYTES_RANGE: (u64, u64) = (64 << 10, 16 << 20);
/// Number of files that are stored at the same time.
const CONCURRENT_FILE_WRITES: usize = 4;
/// The progress file is rewritten once the new files make up `1 / PROGRESS_SAVE_DIVISOR` of all
/// files. It lists all files, so rewriting it after each one would be expensive.
const PROGRESS_SAVE_DIVISOR: usize = 100;

/// The source node's description of the state that it sends for a backup.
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
    /// The approximate size of the state on the node's disk.
    pub disk_bytes: u64,
    /// See [`ShardCopy::root_key`].
    pub root_key: Option<String>,
    /// The name of the snapshot that the node keeps for this backup. `None`: it keeps none, so the
    /// backup cannot be resumed.
    pub kept_state: Option<String>,
}

/// A backup that is being written. It is complete only after [`Writer::write`] has succeeded.
pub struct Writer<'r> {
    reserved: &'r Reservation<'r>,
    key: Option<Key>,
    progress: Progress,
}

/// A chunk or a file, with the bookmark or summary of the rows up to its end.
struct BookmarkedPiece<T> {
    content: T,
    end: PieceEnd,
}

enum PieceEnd {
    /// More rows may follow.
    At(RowStreamBookmark),
    /// The last piece of the backup, with the summary of all rows.
    Whole(RowsSummary),
}

type PieceStream<'s, T, E> = BoxStream<'s, Result<BookmarkedPiece<T>, E>>;

impl<'r> Writer<'r> {
    /// Begins to write the backup with this name.
    pub fn begin(reserved: &'r Reservation<'r>, source: Source, key: Option<&Key>) -> Self {
        let shard = ShardCopy {
            shard: source.shard,
            log_index: source.log_index,
            log_term: source.log_term,
            log_time: source.log_time,
            feature_level: source.feature_level,
            state_digest: digest_text(source.state_digest),
            rows: 0,
            rows_digest: String::new(),
            disk_bytes: Some(source.disk_bytes),
            root_key: source.root_key,
            files: Vec::new(),
        };
        let manifest = Manifest {
            format: FORMAT_VERSION_MAX,
            kind: Kind::Full,
            name: reserved.name.clone(),
            create_time: source.create_time,
            cluster_id: source.cluster_id,
            node_id: source.node_id,
            release: source.release,
            encryption: key.map(Encryption::new),
            shards: vec![shard],
        };
        let progress = Progress {
            manifest,
            kept_state: source.kept_state,
            bookmark: RowStreamBookmark::default(),
        };
        Writer {
            reserved,
            key: key.cloned(),
            progress,
        }
    }

    /// Continues a backup. `key` must be the one that `progress` was read with.
    pub fn resume(reserved: &'r Reservation<'r>, mut progress: Progress, key: Option<&Key>) -> Self {
        reached!("backup.resumed");
        if planted!("backup-resumed-with-a-hole") {
            progress.manifest.shards[0].files.pop();
        }
        Writer {
            reserved,
            key: key.cloned(),
            progress,
        }
    }

    /// The progress of the backup: the files that are stored so far.
    pub fn progress(&self) -> &Progress {
        &self.progress
    }

    /// Stores the chunks after the [bookmark](Progress::bookmark), and then the manifest, which
    /// completes the backup. If the stream fails, call this again with the remaining chunks of the
    /// same snapshot (see [`Progress::is_of`]).
    ///
    /// # Errors
    /// Also if the node has not sent the whole state.
    pub async fn write<E: From<BackupError> + Send>(
        &mut self,
        chunks: impl Stream<Item = Result<Bytes, E>> + Send,
    ) -> Result<Manifest, E> {
        let (reserved, manifest) = (self.reserved, &self.progress.manifest);
        let (workers, shard) = (&reserved.place.workers, &manifest.shards[0]);
        let cipher = self.key.as_ref().zip(manifest.encryption.as_ref());
        let cipher =
            cipher.map(|(key, encryption)| Arc::new(key.cipher(encryption, shard.associated_data())));
        let mut recorded = shard.files.len();

        let chunks = verify_chunks(chunks.boxed(), self.progress.bookmark.clone(), workers);
        let files = batch_chunks_into_files(compress_chunks(chunks, workers), manifest.bytes());
        let stored = files.zip(stream::iter(recorded..)).map(move |(file, number)| {
            let cipher = cipher.clone();
            async move {
                let BookmarkedPiece { content, end } = file?;
                let content = store_file(reserved, cipher, number, content).await?;
                Ok::<_, E>(BookmarkedPiece { content, end })
            }
        });
        let mut stored = stored.buffered(CONCURRENT_FILE_WRITES).boxed();
        loop {
            let file = stored.next().await.expect("the last file ends the loop")?;
            match file.end {
                PieceEnd::At(bookmark) => self.progress.bookmark = bookmark,
                PieceEnd::Whole(summary) => return Ok(self.write_manifest(file.content, summary).await?),
            }
            let files = &mut self.progress.manifest.shards[0].files;
            files.push(file.content);
            if self.progress.kept_state.is_some()
                && (files.len() - recorded) * PROGRESS_SAVE_DIVISOR >= files.len()
            {
                recorded = files.len();
                self.save_progress().await?;
            }
            crash_point!("backup.file-stored").await;
        }
    }

    /// Stores the progress.
    async fn save_progress(&self) -> Result<(), BackupError> {
        let Reservation { place, name, .. } = self.reserved;
        self.reserved.require_not_taken_over().await?;
        let (progress, key) = (self.progress.clone(), self.key.clone());
        let content = place.workers.run(move || progress.encode(key.as_ref())).await;
        // If this write fails, a resumed backup merely continues from an earlier file.
        let store = place.store.fail_fast();
        let _ = store.rewrite(name, PROGRESS_FILE, content.into()).await;
        Ok(())
    }

    /// Adds the file `last` to the manifest, and stores the manifest. The saved progress never
    /// includes the last file, because a resumed backup must not append files after it.
    async fn write_manifest(&self, last: StoredFile, summary: RowsSummary) -> Result<Manifest, BackupError> {
        let Reservation { place, name, .. } = self.reserved;
        let mut manifest = self.progress.manifest.clone();
        let shard = &mut manifest.shards[0];
        shard.files.push(last);
        (shard.rows, shard.rows_digest) = (summary.rows, hex::encode(summary.digest));
        self.reserved.require_not_taken_over().await?;
        if let Some(file) = place.find_missing_file(&manifest).await {
            return Err(BackupError::Damaged {
                name: name.clone(),
                what: format!("{file} was deleted while the backup was being written"),
            });
        }
        place.store_manifest(&manifest).await?;
        if self.progress.kept_state().is_some() {
            // The credentials may not allow deleting. The progress file is then deleted with the
            // backup.
            let _ = place
                .store
                .fail_fast()
                .delete(name, &[PROGRESS_FILE.into()])
                .await;
        }
        Ok(manifest)
    }
}

/// Verifies the chunks that follow a bookmark. The node's final chunk summarizes only these, so it
/// is replaced by one that summarizes the whole state. The stream ends with that chunk or with an
/// error.
fn verify_chunks<'s, E: From<BackupError> + Send + 's>(
    chunks: BoxStream<'s, Result<Bytes, E>>,
    after: RowStreamBookmark,
    workers: &'s Workers,
) -> PieceStream<'s, Bytes, E> {
    let begin = Some((chunks, ExportVerifier::after(after)));
    let pieces = stream::try_unfold(begin, move |state| async move {
        let Some((mut chunks, mut checks)) = state else {
            return Ok(None);
        };
        while let Some(content) = chunks.try_next().await? {
            let chunk = content.clone();
            let check = move || {
                (
                    checks.add(chunk).map(Option::<&RowStreamBookmark>::cloned),
                    checks,
                )
            };
            let found;
            (found, checks) = workers.run(check).await;
            if let Some(end) = found.map_err(BackupError::from)?.map(PieceEnd::At) {
                return Ok(Some((BookmarkedPiece { content, end }, Some((chunks, checks)))));
            }
        }
        let (summary, content) = checks.finish().map_err(BackupError::from)?;
        let end = PieceEnd::Whole(summary);
        Ok(Some((BookmarkedPiece { content, end }, None)))
    });
    pieces.boxed()
}

/// Compresses chunks. An error keeps its position in the stream, so the chunks before it are still
/// stored.
fn compress_chunks<'s, E: Send + 's>(
    chunks: PieceStream<'s, Bytes, E>,
    workers: &'s Workers,
) -> PieceStream<'s, Bytes, E> {
    let pack = move |chunk: Result<BookmarkedPiece<Bytes>, E>| async move {
        let BookmarkedPiece { content, end } = chunk?;
        let content = workers.run(move || compress(&content)).await;
        Ok(BookmarkedPiece { content, end })
    };
    chunks.map(pack).buffered(CONCURRENT_PARTS_MAX).boxed()
}

/// Batches chunks into files. `bytes` is the size of the files before them.
fn batch_chunks_into_files<'s, E: Send + 's>(
    chunks: PieceStream<'s, Bytes, E>,
    bytes: u64,
) -> PieceStream<'s, Vec<Bytes>, E> {
    let files = stream::try_unfold((chunks, bytes), |(mut chunks, mut bytes)| async move {
        let full = bytes + (bytes / 8).clamp(FILE_BYTES_RANGE.0, FILE_BYTES_RANGE.1);
        let mut content = Vec::new();
        while let Some(BookmarkedPiece { content: chunk, end }) = chunks.try_next().await? {
            bytes += chunk.len() as u64;
            content.push(chunk);
            if bytes >= full || matches!(end, PieceEnd::Whole(_)) || unlucky!("backup.file-ends-early") {
                return Ok(Some((BookmarkedPiece { content, end }, (chunks, bytes))));
            }
        }
        Ok(None)
    });
    files.boxed()
}

/// Encrypts and stores the file with this number.
async fn store_file(
    reserved: &Reservation<'_>,
    cipher: Option<Arc<Cipher>>,
    number: usize,
    chunks: Vec<Bytes>,
) -> Result<StoredFile, BackupError> {
    let name = reserved.file_name(number);
    // A resumed backup may write a file again, which must not reuse a nonce.
    let nonce = cipher.is_some().then(random_json_safe_u64);
    let seal = move || {
        let mut content = frames::join_parts(&chunks);
        drop(chunks);
        if let Some(cipher) = cipher {
            cipher.encrypt(number as u32, nonce.unwrap_or(0), &mut content);
        }
        let file = StoredFile {
            name,
            bytes: content.len() as u64,
            blake3: hex::encode(blake3::hash(&content).as_bytes()),
            nonce,
        };
        (file, content)
    };
    let Reservation { place, name, .. } = reserved;
    let (file, content) = place.workers.run(seal).await;
    place.store.write(name, &file.name, content.into()).await?;
    Ok(file)
}
