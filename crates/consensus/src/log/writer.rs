//! Writes the logs of a node. There is only one writer per node.
//!
//! Appends, votes, truncations and purges of all groups go through one queue, in order. The writer
//! takes everything in the queue (up to a number of bytes), writes it as one unsynced batch, syncs
//! once, and only then reports. So a slow disk makes batches larger instead of queues longer.
//! Between the write and the sync, entries count as *written*, which is enough for applying them;
//! see [`LogWriter::wait_written`].
//!
//! If the engine has stopped writes, as RocksDB does while compaction is behind, a write would
//! block its thread and everything else that runs on it. So the writer first waits until the engine
//! accepts writes. That wait counts as part of the sync, and a leader whose sync takes too long
//! hands over leadership. A stall that begins between this check and the write still blocks one
//! thread.
//!
//! After the first failure, nothing is ever reported as done again. Waiting callers get an error,
//! and the node is told to stop.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use holdfast_markers::{crash_point, planted, reached};
use holdfast_metrics::handle;
use holdfast_storage::engine::{Batch, Engine, EngineError, Op, WriteStallState};
use openraft::storage::IOFlushed;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::fatal::FatalSink;
use crate::metric_definitions::{LOG_BATCH_ENTRIES, LOG_SYNC_SECONDS, RAFT_LOG_QUEUE_BYTES};
use crate::runtime::yield_to_others;
use crate::type_config::TypeConfig;

/// Maximum number of bytes in one sync.
const SYNC_BYTES_MAX: usize = 4 << 20;
/// Maximum number of bytes in the queue, as a multiple of the maximum in one sync.
const WAITING_BATCHES_MAX: usize = 4;
/// How often to check whether an engine that has stopped writes accepts them again.
const STALL_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Waits while the engine has stopped writes.
pub(crate) async fn wait_for_stall_end(engine: &dyn Engine) {
    while engine.stall() == WriteStallState::Stopped {
        tokio::time::sleep(STALL_POLL_INTERVAL).await;
    }
}

/// Where to report that a request is durable.
pub(crate) enum WriteCompletion {
    /// No caller waits for this write, so it does not trigger a sync.
    NotAwaited,
    /// Reports to openraft that appended entries are durable.
    Flushed(IOFlushed<TypeConfig>),
    /// Replies to a task that waits for a vote to be durable.
    Reply(oneshot::Sender<io::Result<()>>),
}

impl WriteCompletion {
    fn report(self, result: io::Result<()>) {
        match self {
            WriteCompletion::NotAwaited => {}
            WriteCompletion::Flushed(callback) => callback.io_completed(result),
            // The waiting task may have been dropped, so a failure to send is ignored.
            WriteCompletion::Reply(sender) => drop(sender.send(result)),
        }
    }
}

struct WriteRequest {
    ticket: u64,
    ops: Vec<Op>,
    entries: usize,
    bytes: usize,
    done: WriteCompletion,
    _room: OwnedSemaphorePermit,
}

/// The progress of the writer.
#[derive(Debug, Clone)]
struct WriterProgress {
    /// The number of the last request that is in the engine, synced or not.
    written: u64,
    failed: Option<String>,
}

/// Reserved space in the queue. Space is reserved before the request is enqueued, so waiting for
/// space never reorders requests.
pub(crate) struct QueuePermit {
    permit: OwnedSemaphorePermit,
    bytes: usize,
}

/// A handle to the writer, shared by all groups of a node. The writer ends when the last handle is
/// dropped.
#[derive(Clone)]
pub struct LogWriter {
    queue: mpsc::UnboundedSender<WriteRequest>,
    room: Arc<Semaphore>,
    room_max: usize,
    next_ticket: Arc<Mutex<u64>>,
    progress: watch::Receiver<WriterProgress>,
    busy_since: Arc<Mutex<Option<Instant>>>,
}

impl LogWriter {
    /// Starts the writer of the logs on `engine`.
    pub fn start(engine: Arc<dyn Engine>, fatal: FatalSink) -> Self {
        Self::start_with_sync_limit(engine, fatal, SYNC_BYTES_MAX)
    }

    /// Like [`start`](Self::start), with another maximum of bytes in one sync.
    pub(crate) fn start_with_sync_limit(
        engine: Arc<dyn Engine>,
        fatal: FatalSink,
        sync_bytes_max: usize,
    ) -> Self {
        let (queue, requests) = mpsc::unbounded_channel();
        let (progress_sender, progress) = watch::channel(WriterProgress {
            written: 0,
            failed: None,
        });
        let room_max = sync_bytes_max
            .saturating_mul(WAITING_BATCHES_MAX)
            .min(Semaphore::MAX_PERMITS);
        let busy_since = Arc::new(Mutex::new(None));
        let task = WriterTask {
            engine,
            fatal: fatal.clone(),
            requests,
            progress: progress_sender,
            busy_since: busy_since.clone(),
            sync_bytes_max,
        };
        tokio::spawn(fatal.guard("the log writer", task.run()));
        LogWriter {
            queue,
            room: Arc::new(Semaphore::new(room_max)),
            room_max,
            next_ticket: Arc::new(Mutex::new(1)),
            progress,
            busy_since,
        }
    }

    /// A writer that refuses every request. A replay uses it, because its entries are not written
    /// to a log.
    pub(crate) fn closed() -> Self {
        let progress = WriterProgress {
            written: 0,
            failed: None,
        };
        LogWriter {
            queue: mpsc::unbounded_channel().0,
            room: Arc::new(Semaphore::new(1)),
            room_max: 1,
            next_ticket: Arc::new(Mutex::new(1)),
            progress: watch::channel(progress).1,
            busy_since: Arc::default(),
        }
    }

    /// Waits until there is space for `bytes` in the queue.
    pub(crate) async fn reserve(&self, bytes: usize) -> io::Result<QueuePermit> {
        let permits = u32::try_from(bytes.clamp(1, self.room_max)).unwrap_or(u32::MAX);
        let permit = self
            .room
            .clone()
            .acquire_many_owned(permits)
            .await
            .map_err(|_| stopped_error())?;
        Ok(QueuePermit { permit, bytes })
    }

    /// Queues a request and returns its ticket, a number by which callers can wait for it. Requests
    /// are executed in the order of the calls.
    pub(crate) fn enqueue(
        &self,
        room: QueuePermit,
        ops: Vec<Op>,
        entries: usize,
        done: WriteCompletion,
    ) -> io::Result<u64> {
        let mut next = self.next_ticket.lock();
        let ticket = *next;
        let request = WriteRequest {
            ticket,
            ops,
            entries,
            bytes: room.bytes,
            done,
            _room: room.permit,
        };
        match self.queue.send(request) {
            Ok(()) => {
                *next += 1;
                let waiting = self.room_max - self.room.available_permits();
                handle!(gauge RAFT_LOG_QUEUE_BYTES).set(waiting as f64);
                Ok(ticket)
            }
            Err(refused) => {
                refused.0.done.report(Err(stopped_error()));
                Err(stopped_error())
            }
        }
    }

    /// The ticket (queue sequence number) of the last request written to the engine, synced or not.
    pub(crate) fn last_written_ticket(&self) -> u64 {
        self.progress.borrow().written
    }

    /// Number of requests that are not written yet.
    pub(crate) fn pending_requests(&self) -> u64 {
        self.last_enqueued_ticket()
            .saturating_sub(self.last_written_ticket())
    }

    /// The ticket (queue sequence number) of the last request that was enqueued.
    pub(crate) fn last_enqueued_ticket(&self) -> u64 {
        *self.next_ticket.lock() - 1
    }

    /// Waits until the request with this ticket (queue sequence number) is written to the engine,
    /// synced or not.
    pub(crate) async fn wait_written(&self, ticket: u64) -> io::Result<()> {
        let mut progress = self.progress.clone();
        loop {
            {
                let seen = progress.borrow_and_update();
                if let Some(why) = &seen.failed {
                    return Err(io::Error::other(why.clone()));
                }
                if seen.written >= ticket {
                    return Ok(());
                }
            }
            progress.changed().await.map_err(|_| stopped_error())?;
        }
    }

    /// Duration of the running write and sync so far, including the wait for a stalled engine.
    pub(crate) fn current_sync_duration(&self) -> Option<Duration> {
        self.busy_since.lock().map(|started| started.elapsed())
    }
}

/// A guard that marks the disk as busy until it is dropped.
struct DiskBusyGuard<'a>(&'a Mutex<Option<Instant>>);

impl<'a> DiskBusyGuard<'a> {
    fn begin(since: &'a Mutex<Option<Instant>>) -> Self {
        *since.lock() = Some(Instant::now());
        DiskBusyGuard(since)
    }
}

impl Drop for DiskBusyGuard<'_> {
    fn drop(&mut self) {
        *self.0.lock() = None;
    }
}

impl std::fmt::Debug for LogWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LogWriter").finish_non_exhaustive()
    }
}

struct WriterTask {
    engine: Arc<dyn Engine>,
    fatal: FatalSink,
    requests: mpsc::UnboundedReceiver<WriteRequest>,
    progress: watch::Sender<WriterProgress>,
    busy_since: Arc<Mutex<Option<Instant>>>,
    sync_bytes_max: usize,
}

impl WriterTask {
    async fn run(mut self) {
        while let Some(first) = self.requests.recv().await {
            yield_to_others().await;
            let mut bytes = first.bytes;
            let mut group = vec![first];
            while bytes < self.sync_bytes_max {
                let Ok(next) = self.requests.try_recv() else { break };
                bytes += next.bytes;
                group.push(next);
            }
            if let Err(why) = self.write_requests(&mut group).await {
                self.fatal.report(why.clone());
                self.progress
                    .send_modify(|progress| progress.failed = Some(why.clone()));
                return self.fail_requests(group, why).await;
            }
            for request in group {
                request.done.report(Ok(()));
            }
        }
    }

    /// Writes a group of requests. Syncs it if a caller waits for one of them.
    async fn write_requests(&self, group: &mut [WriteRequest]) -> Result<(), String> {
        let entries: usize = group.iter().map(|request| request.entries).sum();
        let batch = Batch {
            ops: group
                .iter_mut()
                .flat_map(|request| std::mem::take(&mut request.ops))
                .collect(),
        };
        let explain = |error: EngineError| format!("writing the Raft log failed: {error}");
        // Another part of the node may have failed meanwhile. Then the log writer must not write
        // either.
        if let Some(reason) = self.fatal.reason() {
            reached!("log.silent-after-failure");
            return Err(reason);
        }
        let _busy = DiskBusyGuard::begin(&self.busy_since);
        wait_for_stall_end(&*self.engine).await;
        let (progress, ticket) = (self.progress.clone(), group.last().map_or(0, |last| last.ticket));
        let awaited = group
            .iter()
            .any(|request| !matches!(request.done, WriteCompletion::NotAwaited));
        let too_early: Vec<WriteCompletion> = group
            .iter_mut()
            .filter(|request| {
                matches!(request.done, WriteCompletion::Flushed(_)) && planted!("flush-reported-before-sync")
            })
            .map(|request| std::mem::replace(&mut request.done, WriteCompletion::NotAwaited))
            .collect();
        let written = move || {
            progress.send_modify(|progress| progress.written = ticket);
            too_early.into_iter().for_each(|done| done.report(Ok(())));
        };
        if !awaited {
            self.engine.write(batch).map_err(explain)?;
            written();
        } else {
            let started = Instant::now();
            let mut synced = self.engine.write_and_sync(batch, Box::new(written)).await;
            if synced.is_err() && planted!("retry-after-failed-sync") {
                synced = self.engine.sync().await;
            }
            synced.map_err(|error| {
                reached!("log.sync-failed");
                explain(error)
            })?;
            handle!(histogram LOG_SYNC_SECONDS).record(started.elapsed().as_secs_f64());
            handle!(histogram LOG_BATCH_ENTRIES).record(entries as f64);
        }
        if let Some(reason) = self.fatal.reason() {
            reached!("log.failed-elsewhere-during-sync");
            return Err(reason);
        }
        if awaited {
            crash_point!("log.synced-not-acknowledged").await;
        }
        Ok(())
    }

    /// Answers all requests with the failure until there are no more callers.
    async fn fail_requests(mut self, group: Vec<WriteRequest>, why: String) {
        for request in group {
            request.done.report(Err(io::Error::other(why.clone())));
        }
        while let Some(request) = self.requests.recv().await {
            reached!("log.refused-after-failure");
            request.done.report(Err(io::Error::other(why.clone())));
        }
    }
}

fn stopped_error() -> io::Error {
    io::Error::other("the log writer has stopped")
}
