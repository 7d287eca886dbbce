//! Keeps the async runtime's threads free while RocksDB waits for the disk.
//!
//! Rows that requests need from the disk are read on dedicated threads ([`ReaderPool`]). Any other
//! call that may block first moves its thread's tasks to another thread. Otherwise a slow disk
//! would also delay Raft, and requests that can be served from memory.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::thread::available_parallelism;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::{Builder, Handle, Runtime, RuntimeFlavor};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::Instant;

/// The maximum number of disk reads in flight. At a millisecond per read, this allows more IOPS
/// than a cloud disk delivers.
const READS_IN_FLIGHT_MAX: usize = 256;
/// Each reader thread is given reads that take about this long in total, because waking a thread
/// costs more than one read from the page cache.
const READ_TIME_PER_THREAD: Duration = Duration::from_micros(500);
/// The approximate CPU time of one read, including its share of the request's work. If reads take
/// ten times this long, they mostly wait for the disk, so one core can serve ten reader threads.
/// More threads would only use memory.
const READ_CPU_TIME: Duration = Duration::from_micros(40);
/// If no read completes for this long, the pool assumes that the disk is stalled and the CPU cores
/// are idle.
const DISK_STALL_TIMEOUT: Duration = Duration::from_millis(20);

/// Whether this thread may block on disk I/O. It may if it runs no async tasks, like the threads
/// for bulk work.
pub(crate) fn thread_may_block() -> bool {
    Handle::try_current().is_err()
}

/// Runs a function that may block, after handing this thread's other tasks to another thread.
pub(crate) fn run_blocking<T>(work: impl FnOnce() -> T) -> T {
    let flavor = Handle::try_current().map(|runtime| runtime.runtime_flavor());
    match flavor {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        // This is a single-threaded runtime, or no runtime at all.
        _ => work(),
    }
}

/// The runtime whose blocking threads read rows for callers on `caller`.
///
/// It is a separate runtime, because [`run_blocking`] makes each blocking thread of the caller's
/// runtime a worker in turn. So none of those threads would ever exit, and each would keep a deep
/// stack and a full allocator cache: a megabyte for every read that was once in flight.
fn reader_runtime(caller: &Handle) -> &Handle {
    static READER_RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
        let built = Builder::new_current_thread().thread_name("holdfast-read").build();
        built.expect("a runtime without drivers needs no resource")
    });
    match caller.runtime_flavor() {
        RuntimeFlavor::MultiThread => READER_RUNTIME.handle(),
        // Use the caller's runtime, because a test may have paused its clock. A paused clock waits
        // only for the blocking threads of its own runtime.
        _ => caller,
    }
}

/// The thread pool that reads rows from files. All requests share it: a thread takes the next reads
/// from a queue, and another thread is woken only if there is enough work and CPU time for it.
///
/// All runnable calls queue their reads before any thread is woken, and get their rows together. So
/// the cache misses of a batch cost one thread switch, not one per call.
pub(crate) struct ReaderPool {
    places: Arc<Semaphore>,
    /// How long recent reads took on average, nanoseconds.
    read_nanos: Arc<AtomicU64>,
    cores: usize,
    queue: Arc<Mutex<ReadQueue>>,
}

/// Reads some rows, and returns a closure that delivers them to the caller.
type ReadJob = Box<dyn FnOnce() -> ResultCallback + Send>;
type ResultCallback = Box<dyn FnOnce() + Send>;

#[derive(Default)]
struct ReadQueue {
    /// The queued read jobs, each with its number of reads.
    parts: VecDeque<(ReadJob, usize)>,
    /// The number of reads that are queued or in progress.
    unfinished: usize,
    threads: usize,
    /// When a read job last completed, or when the first reader thread started if none has.
    progress: Option<Instant>,
    /// Results that await delivery. They are kept in the shared queue, so that another thread can
    /// deliver them if the thread that read them blocks on its next read.
    finished: Vec<ResultCallback>,
}

fn deliver_results(queue: &mut MutexGuard<'_, ReadQueue>) {
    let finished = std::mem::take(&mut queue.finished);
    if !finished.is_empty() {
        MutexGuard::unlocked(queue, || finished.into_iter().for_each(|give| give()));
    }
}

/// Reads until the queue is empty.
fn run_read_jobs(queue: &Mutex<ReadQueue>) {
    let mut queue = queue.lock();
    let mut since = Instant::now();
    while let Some((part, reads)) = queue.parts.pop_front() {
        // If the job panics, its caller gets no result, but this thread continues.
        let delivery = MutexGuard::unlocked(&mut queue, || catch_unwind(AssertUnwindSafe(part)));
        queue.finished.extend(delivery);
        queue.unfinished -= reads;
        let now = *queue.progress.insert(Instant::now());
        if queue.parts.is_empty() || now - since >= READ_TIME_PER_THREAD {
            deliver_results(&mut queue);
            since = Instant::now();
        }
    }
    queue.threads -= 1;
}

/// Wakes the reader threads when dropped, so that no read job is left in the queue if its caller is
/// cancelled.
struct WakeReadersOnDrop<'r>(&'r ReaderPool);

impl Drop for WakeReadersOnDrop<'_> {
    fn drop(&mut self) {
        self.0.start_threads();
    }
}

impl ReaderPool {
    pub(crate) fn new() -> Self {
        ReaderPool {
            places: Arc::new(Semaphore::new(READS_IN_FLIGHT_MAX)),
            read_nanos: Arc::new(AtomicU64::new(as_nanos_u64(READ_TIME_PER_THREAD))),
            cores: available_parallelism().map_or(2, usize::from),
            queue: Arc::default(),
        }
    }

    /// Starts as many threads as the queued reads justify.
    fn start_threads(&self) {
        // If there is no runtime, it is shutting down, and no caller waits for a read any more.
        let Ok(runtime) = Handle::try_current() else {
            return;
        };
        let mut queue = self.queue.lock();
        deliver_results(&mut queue);
        let now = Instant::now();
        if queue.threads == 0 {
            queue.progress = Some(now);
        }
        let mut wanted = queue.unfinished.div_ceil(self.reads_per_thread());
        if queue
            .progress
            .is_some_and(|progress| now - progress < DISK_STALL_TIMEOUT)
        {
            wanted = wanted.min(self.threads_max());
        }
        let more = wanted.saturating_sub(queue.threads).min(queue.parts.len());
        queue.threads += more;
        drop(queue);
        for _ in 0..more {
            let queue = self.queue.clone();
            reader_runtime(&runtime).spawn_blocking(move || run_read_jobs(&queue));
        }
    }

    /// Calls `read` for each item on other threads. Returns the results in the order of the items,
    /// or `None` if the runtime is shutting down.
    pub(crate) async fn read_all<I, T>(
        &self,
        items: &[I],
        read: impl Fn(&I) -> T + Clone + Send + 'static,
    ) -> Option<Vec<T>>
    where
        I: Clone + Send + 'static,
        T: Send + 'static,
    {
        let (wake, mut threads) = (WakeReadersOnDrop(self), Vec::new());
        for part in items.chunks(self.reads_per_thread()) {
            let place = match self.places.clone().try_acquire_owned() {
                Ok(place) => place,
                Err(_) => {
                    self.start_threads();
                    self.places.clone().acquire_owned().await.ok()?
                }
            };
            let (part, read, average) = (part.to_vec(), read.clone(), self.read_nanos.clone());
            let (sender, results) = oneshot::channel();
            threads.push(results);
            let reads = part.len();
            let part: ReadJob = Box::new(move || {
                let began = Instant::now();
                let results: Vec<T> = part.iter().map(read).collect();
                let each = as_nanos_u64(began.elapsed()) / reads as u64;
                average.update(Ordering::Relaxed, Ordering::Relaxed, |old| {
                    old - old / 8 + each / 8
                });
                drop(place);
                // The caller may have been cancelled.
                Box::new(move || drop(sender.send(results)))
            });
            let mut queue = self.queue.lock();
            queue.parts.push_back((part, reads));
            queue.unfinished += reads;
        }
        tokio::task::yield_now().await;
        drop(wake);
        let mut results = Vec::with_capacity(items.len());
        for thread in threads {
            results.extend(thread.await.ok()?);
        }
        Some(results)
    }

    /// The number of reader threads that is needed to keep all CPU cores busy.
    fn threads_max(&self) -> usize {
        let per_core = self
            .read_nanos
            .load(Ordering::Relaxed)
            .div_ceil(as_nanos_u64(READ_CPU_TIME));
        usize::try_from(per_core).map_or(READS_IN_FLIGHT_MAX, |per_core| {
            per_core.max(1).saturating_mul(self.cores)
        })
    }

    fn reads_per_thread(&self) -> usize {
        let reads = as_nanos_u64(READ_TIME_PER_THREAD) / self.read_nanos.load(Ordering::Relaxed).max(1);
        usize::try_from(reads).unwrap_or(usize::MAX).max(1)
    }
}

fn as_nanos_u64(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::sync::{Barrier, mpsc};
    use std::task::Poll;

    use super::*;

    fn two_core_readers(read_nanos: u64) -> ReaderPool {
        ReaderPool {
            read_nanos: Arc::new(read_nanos.into()),
            cores: 2,
            ..ReaderPool::new()
        }
    }

    #[test]
    fn other_tasks_run_while_a_thread_waits_for_the_disk() {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).build().unwrap();
        let (sender, receiver) = mpsc::channel();
        let wait = move || receiver.recv_timeout(Duration::from_secs(20));
        let waiting = runtime.spawn(async move { run_blocking(wait) });
        runtime.spawn(async move { sender.send("the other task has run") });
        let received = runtime.block_on(waiting).unwrap();
        assert_eq!(received, Ok("the other task has run"));
    }

    #[tokio::test]
    async fn slow_reads_are_in_flight_together() {
        let items: Vec<usize> = (0..32).collect();
        // No read ends before all have begun.
        let all_begun = Arc::new(Barrier::new(items.len()));
        let read = move |item: &usize| {
            all_begun.wait();
            *item
        };
        assert_eq!(
            two_core_readers(1_000_000).read_all(&items, read).await.unwrap(),
            items
        );
    }

    #[test]
    fn reads_add_no_thread_to_the_runtime_of_their_callers() {
        let started = Arc::new(AtomicU64::new(0));
        let counter = started.clone();
        let mut runtime = Builder::new_multi_thread();
        runtime.worker_threads(1).on_thread_start(move || {
            counter.fetch_add(1, Ordering::Relaxed);
        });
        let (runtime, all_begun) = (runtime.build().unwrap(), Arc::new(Barrier::new(8)));
        let read = move |(): &()| all_begun.wait().is_leader();
        let results = runtime.block_on(two_core_readers(1_000_000).read_all(&[(); 8], read));
        assert_eq!(results.unwrap().len(), 8);
        drop(runtime);
        assert_eq!(started.load(Ordering::Relaxed), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_backlog_of_quick_reads_gets_one_thread_for_each_core() {
        let readers = two_core_readers(20_000);
        let threads = readers.read_all(&[(); 4_000], |()| std::thread::current().id());
        let threads = std::collections::HashSet::<_>::from_iter(threads.await.unwrap());
        assert!(threads.len() <= 2, "{}", threads.len());
    }

    #[tokio::test]
    async fn quick_reads_go_on_while_all_threads_are_stalled() {
        let (readers, disk) = (two_core_readers(20_000), Arc::new(tokio::sync::RwLock::new(())));
        let stall = disk.clone().write_owned().await;
        let stalled = readers.read_all(&[(); 50], move |()| drop(disk.blocking_read()));
        let quick = async {
            tokio::time::sleep(2 * DISK_STALL_TIMEOUT).await;
            let quick = tokio::time::timeout(Duration::from_secs(20), readers.read_all(&[()], |()| ()));
            let read = quick.await;
            drop(stall);
            read
        };
        assert_eq!(tokio::join!(stalled, quick).1, Ok(Some(vec![()])));
    }

    #[tokio::test]
    async fn quick_reads_of_several_requests_share_a_thread() {
        let readers = ReaderPool::new();
        readers.read_nanos.store(1_000, Ordering::Relaxed);
        let thread = |_: &()| std::thread::current().id();
        let (first, second) = tokio::join!(readers.read_all(&[()], thread), readers.read_all(&[()], thread));
        assert_eq!(first.unwrap(), second.unwrap());
    }

    #[tokio::test]
    async fn the_reads_of_a_caller_that_leaves_do_not_stay_in_the_queue() {
        let (readers, (sender, done)) = (ReaderPool::new(), mpsc::channel());
        let mut reading = Box::pin(readers.read_all(&[()], move |()| sender.send("read")));
        let polled = std::future::poll_fn(|context| Poll::Ready(reading.as_mut().poll(context))).await;
        assert!(polled.is_pending());
        assert_eq!(
            readers.queue.lock().threads,
            0,
            "others may still add their reads"
        );
        drop(reading);
        assert_eq!(done.recv_timeout(Duration::from_secs(20)), Ok("read"));
    }

    #[tokio::test]
    async fn a_caller_may_have_more_reads_than_there_are_places() {
        let items: Vec<usize> = (0..2 * READS_IN_FLIGHT_MAX).collect();
        assert_eq!(
            ReaderPool::new().read_all(&items, |item| *item).await.unwrap(),
            items
        );
    }

    #[tokio::test]
    async fn quick_reads_share_a_thread() {
        let readers = ReaderPool::new();
        readers.read_nanos.store(1_000, Ordering::Relaxed);
        let threads = readers.read_all(&[(); 32], |()| std::thread::current().id());
        let threads = threads.await.unwrap();
        assert_eq!(threads, [threads[0]; 32]);
    }
}
