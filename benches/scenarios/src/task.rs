//! Work that runs beside the steps, such as a load during which a node is killed.
//!
//! Steps run one after the other on the main thread, and may block. Each load has a thread and a
//! runtime of its own, so that no step delays its clients.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Result, anyhow};

/// Pause between two checks of another thread or process.
pub(crate) const POLL: Duration = Duration::from_millis(10);

/// Runs a future on this thread alone, as `holdfast bench` runs its clients. That avoids handing
/// work between threads.
pub(crate) fn block_on<T>(future: impl Future<Output = Result<T>>) -> Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(future)
}

/// What a task and its owner tell each other.
#[derive(Debug, Default)]
pub(crate) struct Signals {
    has_begun: AtomicBool,
    is_enough: AtomicBool,
    must_stop: AtomicBool,
}

impl Signals {
    /// Tells the owner that the work is at its full strength.
    pub(crate) fn begin(&self) {
        self.has_begun.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_enough(&self) -> bool {
        self.is_enough.load(Ordering::Relaxed)
    }

    pub(crate) fn must_stop(&self) -> bool {
        self.must_stop.load(Ordering::Relaxed)
    }

    /// Waits until the owner stops the task.
    pub(crate) async fn stopped(&self) {
        while !self.must_stop() {
            tokio::time::sleep(10 * POLL).await;
        }
    }
}

/// Work on another thread. Dropping the task stops the work, and waits for it.
pub(crate) struct Task<T> {
    thread: Option<JoinHandle<Result<T>>>,
    signals: Arc<Signals>,
}

impl<T: Send + 'static> Task<T> {
    /// Starts the work, and waits until it has [begun](Signals::begin) or ended.
    pub(crate) fn start(work: impl FnOnce(&Signals) -> Result<T> + Send + 'static) -> Self {
        let signals = Arc::new(Signals::default());
        let shared = signals.clone();
        let thread = Some(thread::spawn(move || work(&shared)));
        let task = Task { thread, signals };
        while !task.signals.has_begun.load(Ordering::Relaxed) && !task.has_ended() {
            thread::sleep(POLL);
        }
        task
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.thread.as_ref().is_none_or(JoinHandle::is_finished)
    }

    /// Lets a load end early, with the result that it has by then.
    pub(crate) fn cut_short(&self) {
        self.signals.is_enough.store(true, Ordering::Relaxed);
    }

    /// Waits until the work ends by itself.
    pub(crate) fn finish(mut self) -> Result<T> {
        let ended = self.thread.take().and_then(|thread| thread.join().ok());
        ended.ok_or_else(|| anyhow!("a thread has panicked"))?
    }

    /// Asks the work to stop, and waits until it has.
    pub(crate) fn stop(self) -> Result<T> {
        self.signals.must_stop.store(true, Ordering::Relaxed);
        self.finish()
    }
}

impl<T> Drop for Task<T> {
    fn drop(&mut self) {
        self.signals.must_stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Lowers the priority of this thread, and of the threads and processes that it starts. This is for
/// work that in practice runs on other machines. Nodes read for such work with an even lower
/// priority (10), so the result still shows what they can do.
pub(crate) fn as_if_remote() -> Result<()> {
    rustix::process::nice(5)?;
    Ok(())
}

/// Does `work` for each item on a thread of its own, and waits for all.
pub(crate) fn at_once<T: Sync>(items: &[T], work: impl Fn(&T) -> Result<()> + Sync) -> Result<()> {
    let work = &work;
    thread::scope(|scope| {
        let threads: Vec<_> = items.iter().map(|item| scope.spawn(move || work(item))).collect();
        for thread in threads {
            thread.join().map_err(|_| anyhow!("a thread has panicked"))??;
        }
        Ok(())
    })
}

/// Divides the numbers below `count` evenly among the cores. No range is empty.
pub(crate) fn per_core(count: u64) -> Result<Vec<Range<u64>>> {
    let cores = count.min(thread::available_parallelism()?.get() as u64);
    let start = |core: u64| count * core / cores;
    Ok((0..cores).map(|core| start(core)..start(core + 1)).collect())
}
