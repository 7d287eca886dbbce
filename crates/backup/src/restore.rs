//! Restores a backup, and then the state of a later moment by applying the archived log.

use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, stream};
use holdfast_consensus::{Moment, Replay, Replayed, Restoration, Restored};
use holdfast_storage::engine::Engine;
use holdfast_types::ShardId;

use crate::BackupError;
use crate::key::Keys;
use crate::log_archive::{Continuation, LogArchive};
use crate::manifest::{Manifest, ShardCopy, digest_text};
use crate::place::Place;
use crate::read::Reader;
use crate::time::time_text;

/// Number of log files that are read at the same time.
const READS: usize = 4;

/// Restores a backup into an empty engine, and compares the result with the manifest. With `until`,
/// it then applies the archived log up to that moment, which must not be before the backup.
/// `progress` gets the number of bytes that were added.
///
/// No node can start with the result until it has founded a cluster, see
/// [`Restored::found`](holdfast_consensus::Restored::found).
///
/// # Errors
/// Also if the archived log has a gap before the moment, or ends before it.
pub async fn restore(
    place: &Place,
    manifest: &Manifest,
    until: Option<Moment>,
    keys: &Keys,
    engine: Arc<dyn Engine>,
    mut progress: impl FnMut(u64),
) -> Result<Replayed, BackupError> {
    let shard = manifest.shard()?;
    let position = shard.position();
    let archive = LogArchive::new(place, &manifest.cluster_id);
    let log = match until {
        Some(until) => {
            let log = Continuation::after(position.index, &archive.files().await?);
            check(&log, until, manifest, shard)?;
            Some((until, log))
        }
        None => None,
    };
    let restored = load(place, manifest, keys, engine, &mut progress).await?;
    let Some((until, log)) = log else {
        return Ok(Replayed {
            restored,
            position,
            is_complete: true,
            is_proven: true,
        });
    };
    let mut replay = Replay::begin(restored, position, until)?;
    let reads = log.files.into_iter().map(|file| archive.read(file, keys));
    let mut contents = pin!(stream::iter(reads).buffered(READS));
    while !replay.is_done() {
        let Some(content) = contents.next().await else {
            break;
        };
        let content = content?;
        let bytes: usize = content.entries.iter().map(Bytes::len).sum();
        replay
            .add(content.previous_term, content.entries, content.state_digest)
            .await?;
        progress(bytes as u64);
    }
    let replayed = replay.finish();
    match log.gap {
        _ if replayed.is_complete => Ok(replayed),
        Some(gap) => Err(lacks(gap, manifest)),
        None => Err(BackupError::LogEnds {
            index: replayed.position.index,
            time: time_text(replayed.restored.state().stamp.millis()),
        }),
    }
}

/// Loads the rows of a backup, and compares them with its manifest.
async fn load(
    place: &Place,
    manifest: &Manifest,
    keys: &Keys,
    engine: Arc<dyn Engine>,
    progress: &mut impl FnMut(u64),
) -> Result<Restored, BackupError> {
    let shard = manifest.shard()?;
    let damaged = |what: &str| BackupError::Damaged {
        name: manifest.name.clone(),
        what: what.to_owned(),
    };
    let expected = shard
        .summary()
        .ok_or_else(|| damaged("its manifest has no digest of the rows"))?;
    let mut reader = Reader::new(place, manifest, keys)?;
    let mut restoration = Restoration::begin(engine, ShardId(shard.shard)).await?;
    while let Some(chunk) = reader.next_chunk().await? {
        let bytes = chunk.len() as u64;
        restoration.add(chunk).await?;
        progress(bytes);
    }
    let restored = restoration.finish(&expected).await?;
    if digest_text(restored.state().digest) != shard.state_digest {
        return Err(damaged("its state has another digest than the manifest says"));
    }
    Ok(restored)
}

/// Returns an error if the archive certainly ends before the wanted moment. This saves loading the
/// backup in vain.
fn check(
    log: &Continuation,
    until: Moment,
    manifest: &Manifest,
    shard: &ShardCopy,
) -> Result<(), BackupError> {
    let last = log.files.last();
    let last_index = last.map_or(shard.log_index, |last| last.last);
    let is_reached = match until {
        Moment::Index(index) => index <= last_index,
        // The exact times are in the entries, which have not been read yet.
        Moment::Time(_) => true,
        Moment::Newest => log.gap.is_none(),
    };
    match log.gap {
        _ if is_reached => Ok(()),
        Some(gap) => Err(lacks(gap, manifest)),
        None => Err(BackupError::LogEnds {
            index: last_index,
            time: last.map_or_else(|| shard.log_time.clone(), |last| time_text(last.time)),
        }),
    }
}

fn lacks((first, last): (u64, u64), manifest: &Manifest) -> BackupError {
    BackupError::LogGap {
        name: manifest.name.clone(),
        first,
        last,
    }
}
