//! The runtime for openraft: tasks, time, channels and randomness of the workspace's `tokio`. In a
//! normal build that is the real one, and under `--cfg madsim` the simulator's.
//!
//! openraft's own adapter uses the real tokio, so it cannot run in a simulation. The adapter here
//! passes openraft-rt's test suite, and differs from openraft's own in three ways:
//!
//! - `spawn_blocking` runs the function in place instead of on another thread. openraft itself
//!   never calls it.
//! - `timeout` is implemented here, because the simulator has no `timeout_at`.
//! - A panic in a task that openraft starts inside [`report_panics`], directly or indirectly, stops
//!   the node. With openraft's own adapter only the task would end, and the node would continue to
//!   answer health checks and stale reads.

use std::fmt;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_wire::internal::peer_service_server::PeerServiceServer;
use openraft_rt::{
    AsyncRuntime, Instant, Mpsc, MpscReceiver, MpscSender, MpscWeakSender, Mutex, Oneshot, OneshotSender,
    OptionalSend, OptionalSync, TryRecvError, Watch, WatchReceiver, WatchSender, mpsc, watch,
};
use pin_project_lite::pin_project;
use tokio::sync as tokio_sync;
use tracing::Instrument;

use crate::fatal::FatalSink;

/// The generated server around a service on the peer port.
#[cfg(not(madsim))]
pub(crate) type PeerServerOf<S> = PeerServiceServer<S>;
/// The generated peer server in simulations, where its type has an interceptor parameter too.
#[cfg(madsim)]
pub(crate) type PeerServerOf<S> = PeerServiceServer<S, tonic::codegen::IdentityInterceptor>;

tokio::task_local! {
    /// Receives a report if the current task panics.
    static PANIC_SINK: FatalSink;
}

/// Runs a future that starts openraft's tasks, so that their panics are reported.
pub(crate) async fn report_panics<F: Future>(fatal: &FatalSink, future: F) -> F::Output {
    PANIC_SINK.scope(fatal.clone(), future).await
}

/// Lets all other tasks that are ready run first.
///
/// A task that is woken by a message runs before all others on its thread, and would find only that
/// one message in its queue. A task that works in batches calls this, so that others can send more
/// first.
pub(crate) async fn yield_to_others() {
    tokio::task::yield_now().await;
}

/// Runs work that may block, without blocking a thread of the runtime. A simulation has only one
/// thread, and runs the work in place.
pub(crate) fn spawn_detached(work: impl FnOnce() + Send + 'static) {
    #[cfg(not(madsim))]
    drop(tokio::task::spawn_blocking(work));
    #[cfg(madsim)]
    work();
}

/// Like [`spawn_detached`], for work with a result. The work begins at once.
pub(crate) fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> BoxFuture<'static, T> {
    #[cfg(madsim)]
    return Box::pin(std::future::ready(work()));
    #[cfg(not(madsim))]
    {
        let running = tokio::task::spawn_blocking(work);
        Box::pin(async {
            match running.await.map_err(tokio::task::JoinError::try_into_panic) {
                Ok(result) => result,
                Err(Ok(panic)) => std::panic::resume_unwind(panic),
                // The runtime is shutting down.
                Err(Err(_)) => std::future::pending().await,
            }
        })
    }
}

/// A queue shared by several consumer tasks. One consumer at a time drains all waiting items.
pub(crate) struct SharedQueue<T>(Arc<tokio_sync::Mutex<tokio_sync::mpsc::UnboundedReceiver<T>>>);

impl<T> Clone for SharedQueue<T> {
    fn clone(&self) -> Self {
        SharedQueue(Arc::clone(&self.0))
    }
}

impl<T> SharedQueue<T> {
    pub(crate) fn new(queue: tokio_sync::mpsc::UnboundedReceiver<T>) -> Self {
        SharedQueue(Arc::new(tokio_sync::Mutex::new(queue)))
    }

    /// Takes everything that is waiting, at least one item. `None` if the queue is closed.
    pub(crate) async fn take(&self) -> Option<Vec<T>> {
        let mut queue = self.0.lock().await;
        let first = queue.recv().await?;
        Some(collect_with_queued(first, &mut queue))
    }

    /// Like [`take`](Self::take), but lets other tasks run after the first item has arrived, so
    /// that they can add more. The queue stays locked until then, because another consumer would
    /// take the new items.
    pub(crate) async fn take_after_yield(&self) -> Option<Vec<T>> {
        let mut queue = self.0.lock().await;
        let first = queue.recv().await?;
        yield_to_others().await;
        Some(collect_with_queued(first, &mut queue))
    }

    /// Takes what is waiting now, if anything. Returns nothing while another consumer is taking
    /// items.
    pub(crate) fn take_waiting(&self) -> Vec<T> {
        match self.0.try_lock() {
            Ok(mut queue) => drain_queue(&mut queue).collect(),
            Err(_) => Vec::new(),
        }
    }
}

fn collect_with_queued<T>(first: T, queue: &mut tokio_sync::mpsc::UnboundedReceiver<T>) -> Vec<T> {
    std::iter::once(first).chain(drain_queue(queue)).collect()
}

fn drain_queue<T>(queue: &mut tokio_sync::mpsc::UnboundedReceiver<T>) -> impl Iterator<Item = T> {
    std::iter::from_fn(|| queue.try_recv().ok())
}

/// Waits until the node is stopping or has been dropped.
pub(crate) async fn wait_until_stopping(mut stopping: tokio_sync::watch::Receiver<bool>) {
    let _ = stopping.wait_for(|stopping| *stopping).await;
}

/// Runs `future` until `deadline`. (The simulator's `time` has no `timeout_at`.)
pub(crate) async fn timeout_at<F: Future>(
    deadline: tokio::time::Instant,
    future: F,
) -> Result<F::Output, Elapsed> {
    Timeout {
        future,
        sleep: tokio::time::sleep_until(deadline),
    }
    .await
}

/// Runs `future` for at most `duration`.
pub(crate) async fn timeout<F: Future>(duration: Duration, future: F) -> Result<F::Output, Elapsed> {
    timeout_at(tokio::time::Instant::now() + duration, future).await
}

/// The deadline passed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the deadline has elapsed")]
pub(crate) struct Elapsed;

pin_project! {
    /// A future with a deadline.
    pub(crate) struct Timeout<F> {
        #[pin]
        future: F,
        #[pin]
        sleep: tokio::time::Sleep,
    }
}

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        if let Poll::Ready(output) = this.future.poll(cx) {
            return Poll::Ready(Ok(output));
        }
        this.sleep.poll(cx).map(|()| Err(Elapsed))
    }
}

/// The adapter between openraft and tokio. Only tests create a runtime with it. All other code runs
/// in a runtime that exists already.
pub(crate) struct Runtime {
    #[cfg(not(madsim))]
    inner: tokio::runtime::Runtime,
    #[cfg(madsim)]
    inner: madsim::runtime::Runtime,
}

impl fmt::Debug for Runtime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Runtime")
    }
}

/// A point in monotonic time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RaftInstant(pub(crate) tokio::time::Instant);

impl std::ops::Add<Duration> for RaftInstant {
    type Output = Self;
    fn add(self, other: Duration) -> Self {
        RaftInstant(self.0 + other)
    }
}

impl std::ops::AddAssign<Duration> for RaftInstant {
    fn add_assign(&mut self, other: Duration) {
        self.0 += other;
    }
}

impl std::ops::Sub<Duration> for RaftInstant {
    type Output = Self;
    fn sub(self, other: Duration) -> Self {
        RaftInstant(self.0 - other)
    }
}

impl std::ops::Sub<RaftInstant> for RaftInstant {
    type Output = Duration;
    fn sub(self, other: RaftInstant) -> Duration {
        self.0 - other.0
    }
}

impl std::ops::SubAssign<Duration> for RaftInstant {
    fn sub_assign(&mut self, other: Duration) {
        self.0 -= other;
    }
}

impl Instant for RaftInstant {
    fn now() -> Self {
        RaftInstant(tokio::time::Instant::now())
    }

    fn checked_add(&self, duration: Duration) -> Option<Self> {
        self.0.checked_add(duration).map(RaftInstant)
    }

    fn checked_sub(&self, duration: Duration) -> Option<Self> {
        self.0.checked_sub(duration).map(RaftInstant)
    }
}

impl AsyncRuntime for Runtime {
    type JoinError = tokio::task::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = tokio::task::JoinHandle<T>;
    type Sleep = tokio::time::Sleep;
    type Instant = RaftInstant;
    type TimeoutError = Elapsed;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = Timeout<T>;
    type ThreadLocalRng = rand::rngs::ThreadRng;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        // Box the future, so that the code that runs a task is compiled once, and not for each of
        // openraft's future types.
        let future: BoxFuture<'static, T::Output> = Box::pin(future);
        match PANIC_SINK.try_with(FatalSink::clone) {
            Ok(fatal) => {
                let guarded = fatal.clone().guard("raft", future);
                tokio::spawn(PANIC_SINK.scope(fatal, guarded).in_current_span())
            }
            Err(_) => tokio::spawn(future),
        }
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        tokio::time::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        tokio::time::sleep_until(deadline.0)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        Timeout {
            future,
            sleep: tokio::time::sleep(duration),
        }
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        Timeout {
            future,
            sleep: tokio::time::sleep_until(deadline.0),
        }
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        join_error.is_panic()
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        rand::rng()
    }

    type Mpsc = Channels;
    type Watch = Channels;
    type Oneshot = Channels;
    type Mutex<T: OptionalSend + 'static> = AsyncMutex<T>;

    #[cfg(not(madsim))]
    fn new(threads: usize) -> Self {
        let inner = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(threads)
            .enable_all()
            .build()
            .expect("only tests make a runtime, and they can");
        Runtime { inner }
    }

    #[cfg(madsim)]
    fn new(_threads: usize) -> Self {
        Runtime {
            inner: madsim::runtime::Runtime::new(),
        }
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.inner.block_on(future)
    }

    async fn spawn_blocking<F, T>(f: F) -> Result<T, io::Error>
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        Ok(f())
    }
}

/// tokio's channels under openraft's names. (Simulations, too, use the real channels of
/// `tokio::sync`.)
pub(crate) struct Channels;

pub(crate) struct Sender<T>(tokio_sync::mpsc::Sender<T>);
pub(crate) struct WeakSender<T>(tokio_sync::mpsc::WeakSender<T>);
pub(crate) struct Receiver<T>(tokio_sync::mpsc::Receiver<T>);

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        Sender(self.0.clone())
    }
}

impl<T> Clone for WeakSender<T> {
    fn clone(&self) -> Self {
        WeakSender(self.0.clone())
    }
}

impl Mpsc for Channels {
    type Sender<T: OptionalSend> = Sender<T>;
    type Receiver<T: OptionalSend> = Receiver<T>;
    type WeakSender<T: OptionalSend> = WeakSender<T>;

    fn channel<T: OptionalSend>(buffer: usize) -> (Sender<T>, Receiver<T>) {
        let (sender, receiver) = tokio_sync::mpsc::channel(buffer);
        (Sender(sender), Receiver(receiver))
    }

    fn buffer_size_range() -> std::ops::RangeInclusive<usize> {
        1..=tokio_sync::Semaphore::MAX_PERMITS
    }
}

impl<T: OptionalSend> MpscSender<Channels, T> for Sender<T> {
    async fn send(&self, msg: T) -> Result<(), mpsc::SendError<T>> {
        self.0.send(msg).await.map_err(|error| mpsc::SendError(error.0))
    }

    fn downgrade(&self) -> WeakSender<T> {
        WeakSender(self.0.downgrade())
    }
}

impl<T: OptionalSend> MpscWeakSender<Channels, T> for WeakSender<T> {
    fn upgrade(&self) -> Option<Sender<T>> {
        self.0.upgrade().map(Sender)
    }
}

impl<T: OptionalSend> MpscReceiver<T> for Receiver<T> {
    async fn recv(&mut self) -> Option<T> {
        self.0.recv().await
    }

    fn try_recv(&mut self) -> Result<T, TryRecvError> {
        self.0.try_recv().map_err(|error| match error {
            tokio_sync::mpsc::error::TryRecvError::Empty => TryRecvError::Empty,
            tokio_sync::mpsc::error::TryRecvError::Disconnected => TryRecvError::Disconnected,
        })
    }
}

pub(crate) struct OnceSender<T>(tokio_sync::oneshot::Sender<T>);

impl Oneshot for Channels {
    type Sender<T: OptionalSend> = OnceSender<T>;
    type Receiver<T: OptionalSend> = tokio_sync::oneshot::Receiver<T>;
    type ReceiverError = tokio_sync::oneshot::error::RecvError;

    fn channel<T: OptionalSend>() -> (OnceSender<T>, tokio_sync::oneshot::Receiver<T>) {
        let (sender, receiver) = tokio_sync::oneshot::channel();
        (OnceSender(sender), receiver)
    }
}

impl<T: OptionalSend> OneshotSender<T> for OnceSender<T> {
    fn send(self, t: T) -> Result<(), T> {
        self.0.send(t)
    }
}

pub(crate) struct WatchTx<T>(tokio_sync::watch::Sender<T>);
pub(crate) struct WatchRx<T>(tokio_sync::watch::Receiver<T>);

impl<T> Clone for WatchTx<T> {
    fn clone(&self) -> Self {
        WatchTx(self.0.clone())
    }
}

impl<T> Clone for WatchRx<T> {
    fn clone(&self) -> Self {
        WatchRx(self.0.clone())
    }
}

impl Watch for Channels {
    type Sender<T: OptionalSend + OptionalSync> = WatchTx<T>;
    type Receiver<T: OptionalSend + OptionalSync> = WatchRx<T>;
    type Ref<'a, T: OptionalSend + 'a> = tokio_sync::watch::Ref<'a, T>;

    fn channel<T: OptionalSend + OptionalSync>(init: T) -> (WatchTx<T>, WatchRx<T>) {
        let (sender, receiver) = tokio_sync::watch::channel(init);
        (WatchTx(sender), WatchRx(receiver))
    }
}

impl<T: OptionalSend + OptionalSync> WatchSender<Channels, T> for WatchTx<T> {
    fn send(&self, value: T) -> Result<(), watch::SendError<T>> {
        self.0.send(value).map_err(|error| watch::SendError(error.0))
    }

    fn send_if_modified<F>(&self, modify: F) -> bool
    where
        F: FnOnce(&mut T) -> bool,
    {
        self.0.send_if_modified(modify)
    }

    fn borrow_watched(&self) -> tokio_sync::watch::Ref<'_, T> {
        self.0.borrow()
    }

    fn subscribe(&self) -> WatchRx<T> {
        WatchRx(self.0.subscribe())
    }
}

impl<T: OptionalSend + OptionalSync> WatchReceiver<Channels, T> for WatchRx<T> {
    async fn changed(&mut self) -> Result<(), watch::RecvError> {
        self.0.changed().await.map_err(|_| watch::RecvError(()))
    }

    fn borrow_watched(&self) -> tokio_sync::watch::Ref<'_, T> {
        self.0.borrow()
    }

    fn borrow_and_update(&mut self) -> tokio_sync::watch::Ref<'_, T> {
        self.0.borrow_and_update()
    }
}

pub(crate) struct AsyncMutex<T>(tokio_sync::Mutex<T>);

impl<T: OptionalSend + 'static> Mutex<T> for AsyncMutex<T> {
    type Guard<'a> = tokio_sync::MutexGuard<'a, T>;

    fn new(value: T) -> Self {
        AsyncMutex(tokio_sync::Mutex::new(value))
    }

    async fn lock(&self) -> tokio_sync::MutexGuard<'_, T> {
        self.0.lock().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passes_the_suite_of_openraft_rt() {
        openraft_rt::testing::Suite::<Runtime>::test_all();
    }

    #[cfg(not(madsim))]
    #[tokio::test]
    async fn servers_take_from_a_queue_in_turns() {
        let (queue, waiting) = tokio_sync::mpsc::unbounded_channel();
        let shared = SharedQueue::new(waiting);
        let put = |item| queue.send(item).unwrap();
        put(1);
        put(2);
        assert_eq!(shared.take().await, Some(vec![1, 2]));
        // A waiting consumer gets all items that arrive next, and other consumers get none of them.
        let second = tokio::spawn({
            let shared = shared.clone();
            async move { shared.take_after_yield().await }
        });
        tokio::task::yield_now().await;
        put(3);
        assert!(shared.take_waiting().is_empty(), "another server waits for them");
        put(4);
        assert_eq!(second.await.unwrap(), Some(vec![3, 4]));
        // A waiting consumer that is dropped does not block the others.
        let gone = tokio::spawn({
            let shared = shared.clone();
            async move { shared.take().await }
        });
        tokio::task::yield_now().await;
        gone.abort();
        assert!(gone.await.is_err());
        put(5);
        assert_eq!(shared.take_waiting(), vec![5]);
        drop(queue);
        assert_eq!(shared.take().await, None);
    }

    #[cfg(not(madsim))]
    #[tokio::test]
    async fn a_panic_in_a_task_of_a_task_is_reported() {
        let fatal = FatalSink::new();
        let starts = async {
            let inner = Runtime::spawn(async { Runtime::spawn(async { panic!("oh") }).await });
            inner.await.unwrap()
        };
        let ended: Result<(), _> = report_panics(&fatal, starts).await;
        assert!(ended.unwrap_err().is_panic());
        assert!(fatal.reason().unwrap().contains("raft panicked (oh)"));
    }
}
