//! Flushes the engine's memtables.
//!
//! A flush follows each snapshot, but not immediately. The part of the log that the snapshot covers
//! is purged first. Entries that are purged while still in a memtable never reach a table file, so
//! most of the log is written only once: to the write-ahead log.
//!
//! Purging the log before the state is flushed is safe, because both are in one write-ahead log. If
//! the purge survives a crash, so does the state that was written before it.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;

use crate::apply::Raft;
use crate::error::FlushError;
use crate::network::peers::Peers;
use crate::runtime::timeout;
use crate::type_config::LogId;

/// How long to wait for a requested snapshot before requesting it again.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Flushes the memtables `pause` after each snapshot. `pause` must be long enough for the log purge
/// that follows a snapshot.
pub(crate) async fn flush_after_snapshots(raft: Raft, peers: Arc<Peers>, pause: Duration) {
    let metrics = raft.metrics();
    let mut before = None;
    loop {
        tokio::time::sleep(pause).await;
        let snapshot = metrics.borrow_watched().snapshot;
        if snapshot == before
            && snapshot > peers.applied.last_flushed()
            && flush_snapshot(&peers, snapshot).await.is_err()
        {
            return;
        }
        before = snapshot;
    }
}

/// Flushes everything up to the entry `wanted`, and returns the last entry that the flush covers.
/// First there must be a snapshot that covers the entry, because the log is purged up to a
/// snapshot. The request for one is repeated, because openraft ignores it while it is taking
/// another one, which may be of an older state.
pub(crate) async fn flush_up_to(raft: &Raft, peers: &Peers, wanted: Option<u64>) -> Result<u64, FlushError> {
    let stopped = |why: String| FlushError::Stopped { why };
    let mut receiver = raft.metrics();
    let mut asked: Option<(Option<LogId>, Instant)> = None;
    loop {
        let (snapshot, ended) = {
            let metrics = receiver.borrow_and_update();
            let ended = metrics.running_state.as_ref().err().map(ToString::to_string);
            (metrics.snapshot, ended)
        };
        let covered = snapshot.map(|id| id.index);
        if covered >= wanted {
            if snapshot > peers.applied.last_flushed() {
                flush_snapshot(peers, snapshot).await.map_err(stopped)?;
            }
            return Ok(covered.unwrap_or(0));
        }
        if let Some(why) = ended {
            return Err(stopped(why));
        }
        if asked.is_none_or(|(before, at)| before != snapshot || at.elapsed() >= RETRY_INTERVAL) {
            asked = Some((snapshot, Instant::now()));
            let triggered = raft.trigger().snapshot().await;
            triggered.map_err(|error| stopped(error.to_string()))?;
        }
        if let Ok(Err(_)) = timeout(RETRY_INTERVAL, receiver.changed()).await {
            return Err(stopped("its metrics ended".into()));
        }
    }
}

/// Flushes everything that the snapshot covers. A failure stops the node.
async fn flush_snapshot(peers: &Peers, snapshot: Option<LogId>) -> Result<(), String> {
    peers.applied.flush(snapshot).await.map_err(|error| {
        let why = format!("flushing the state failed: {error}");
        peers.fatal.report(why.clone());
        why
    })
}
