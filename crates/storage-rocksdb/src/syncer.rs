//! Makes data durable: one thread syncs the log, another syncs the synced-through mark.
//!
//! Callers that arrive during a sync wait for the next one, which serves all of them. It covers
//! their writes, because those had returned before the callers asked. The mark is raised before any
//! caller is answered, so it covers everything acknowledged.
//!
//! A caller may pass a batch, which the thread writes before the sync. The Raft log does so:
//! writing in its own task would cost another thread switch, because even a write can block on the
//! disk.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use holdfast_metrics::handle;
use holdfast_storage::engine::{Batch, EngineError, Seq, Written};
use tokio::sync::oneshot;

use crate::database::SharedDatabase;
use crate::metric_definitions::ENGINE_SYNC_SECONDS;
use crate::write::write;

/// The minimum time between two syncs of the file that records how far the write-ahead log is
/// durable.
const MARK_SYNC_INTERVAL: Duration = Duration::from_millis(50);

struct SyncRequest {
    write: Option<(Batch, Written)>,
    answer: oneshot::Sender<Result<Seq, EngineError>>,
}

/// The threads that sync the write-ahead log and the sync mark file, which records how far that log
/// is durable. Dropping this value waits for the sync in progress, and for a last sync of the mark
/// file.
pub(crate) struct WalSyncer {
    /// Callers that wait for a sync. The channel needs no bound, because each caller sends one
    /// waiter at a time. `None` only while dropping.
    waiters: Option<mpsc::Sender<SyncRequest>>,
    threads: Vec<JoinHandle<()>>,
    fail_next: Arc<AtomicBool>,
}

impl WalSyncer {
    /// Starts the threads.
    pub(crate) fn start(core: &Arc<SharedDatabase>) -> Result<Self, EngineError> {
        let (waiters, queue) = mpsc::channel();
        // This channel wakes the thread that syncs the mark file. It buffers one wake-up, so the
        // last update of the mark is always followed by a sync.
        let (nudge, nudges) = mpsc::sync_channel(1);
        let fail_next = Arc::new(AtomicBool::new(false));
        let log = {
            let (core, fail_next) = (core.clone(), fail_next.clone());
            spawn("holdfast-sync", move || {
                run_wal_syncer(&core, &queue, &nudge, &fail_next)
            })?
        };
        let mark = {
            let core = core.clone();
            spawn("holdfast-mark", move || run_mark_syncer(&core, &nudges))?
        };
        Ok(Self {
            waiters: Some(waiters),
            threads: vec![log, mark],
            fail_next,
        })
    }

    /// Writes the batch `write`, if given, and makes it and all earlier writes durable.
    pub(crate) async fn sync(
        &self,
        core: &SharedDatabase,
        write: Option<(Batch, Written)>,
    ) -> Result<Seq, EngineError> {
        core.failure_state.check()?;
        let (sender, answer) = oneshot::channel();
        let waiter = SyncRequest {
            write,
            answer: sender,
        };
        let sent = self
            .waiters
            .as_ref()
            .is_some_and(|waiters| waiters.send(waiter).is_ok());
        if sent && let Ok(result) = answer.await {
            return result;
        }
        core.failure_state.check()?;
        Err(core.failure_state.stop(EngineError::Io {
            operation: "sync",
            message: "the sync thread has ended".into(),
        }))
    }

    /// For tests: see [`crate::RocksEngine::fail_next_sync`].
    pub(crate) fn fail_next_sync(&self) {
        self.fail_next.store(true, Ordering::SeqCst);
    }
}

impl Drop for WalSyncer {
    fn drop(&mut self) {
        drop(self.waiters.take());
        for thread in self.threads.drain(..) {
            // If the thread panicked, its waiters have already reported that.
            let _ = thread.join();
        }
    }
}

/// Starts a named thread.
pub(crate) fn spawn(
    name: &'static str,
    body: impl FnOnce() + Send + 'static,
) -> Result<JoinHandle<()>, EngineError> {
    thread::Builder::new()
        .name(name.into())
        .spawn(body)
        .map_err(|error| EngineError::Io {
            operation: "starting a thread",
            message: format!("{name}: {error}"),
        })
}

fn run_wal_syncer(
    core: &SharedDatabase,
    queue: &mpsc::Receiver<SyncRequest>,
    nudge: &mpsc::SyncSender<()>,
    fail_next: &AtomicBool,
) {
    while let Ok(first) = queue.recv() {
        let mut waiters = vec![first];
        waiters.extend(queue.try_iter());
        // A failed write stops the engine, so it fails all waiters, as a failed sync does.
        let mut writes = waiters.iter_mut().filter_map(|waiter| waiter.write.take());
        let result = writes
            .try_for_each(|(batch, written)| write(core, &batch).map(|_| written()))
            .and_then(|()| sync_once(core, fail_next));
        if result.is_ok() {
            // A failed send is harmless. If the channel is full, a wake-up is already pending. If
            // it is closed, the thread that syncs the mark has already stopped the engine.
            let _ = nudge.try_send(());
        }
        for waiter in waiters {
            // The caller may have been cancelled, so a failure to send is ignored.
            let _ = waiter.answer.send(result.clone());
        }
    }
}

fn sync_once(core: &SharedDatabase, fail_next: &AtomicBool) -> Result<Seq, EngineError> {
    core.failure_state.check()?;
    // Read before the sync: writes that arrive during the sync may not be covered.
    let sequence = core.db.latest_sequence_number();
    let started = Instant::now();
    if fail_next.swap(false, Ordering::SeqCst) {
        return Err(core.failure_state.stop(EngineError::Io {
            operation: "sync",
            message: "a test requested this failure".into(),
        }));
    }
    core.db
        .flush_wal(true)
        .map_err(|error| stop_on_sync_error(core, &error))?;
    handle!(histogram ENGINE_SYNC_SECONDS).record(started.elapsed());
    core.mark
        .raise(sequence)
        .map_err(|error| core.failure_state.stop(error))?;
    Ok(Seq(sequence))
}

/// Stops the engine after a failed sync. If the sync error only refers to an earlier failed write,
/// this waits for the writing thread to report the cause. Operators need the cause, because a full
/// disk is no reason to replace the node.
fn stop_on_sync_error(core: &SharedDatabase, error: &rocksdb::Error) -> EngineError {
    if error.as_ref().contains("previous error") {
        for _ in 0..100 {
            if let Err(cause) = core.failure_state.check() {
                return cause;
            }
            thread::sleep(Duration::from_millis(1));
        }
    }
    core.failure_state.stop_on_rocks_error("sync", error)
}

fn run_mark_syncer(core: &SharedDatabase, nudges: &mpsc::Receiver<()>) {
    let sync = || {
        core.mark
            .sync()
            .map_err(|error| core.failure_state.stop(error))
            .is_ok()
    };
    while nudges.recv().is_ok() {
        if core.failure_state.check().is_err() || !sync() {
            return;
        }
        thread::sleep(MARK_SYNC_INTERVAL);
    }
    sync();
}
