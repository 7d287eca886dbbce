//! The thread pools for bulk work, which keep it off the threads that serve calls.
//!
//! One pool has a lower OS priority. If requests need all CPUs, the kernel gives its threads only a
//! small share. This also holds between several nodes on one machine, unless the kernel divides the
//! CPUs among services or sessions first.
//!
//! A low-priority thread that holds a lock can delay requests (priority inversion). So there are
//! two rules:
//!
//! - Callers open and close storage views on their own threads. Both operations take locks that the
//!   writer needs.
//! - A thread yields after each job and in [`yield_cpu`], when it holds no lock. So it is rarely
//!   preempted while it holds one of RocksDB's short locks.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::oneshot;

use crate::budget::Priority;
use crate::lifecycle::TaskTracker;

/// The nice increment of low-priority threads. With 10, such a thread gets a tenth of the CPU time
/// of a normal one if both are always runnable.
const NICE_INCREMENT: i32 = 10;

/// A job yields the CPU voluntarily only within this time after its start. A job that kept yielding
/// would starve while all CPUs are busy.
const YIELD_PERIOD_AFTER_JOB_START: Duration = Duration::from_millis(20);

thread_local! {
    /// When this thread began its current job. `None`: it is not a low-priority thread.
    static JOB_STARTED_AT: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// On a low-priority thread, yields the CPU now. Otherwise other threads would wait for the
/// kernel's next tick. The caller must hold no lock.
pub fn yield_cpu() {
    if JOB_STARTED_AT
        .get()
        .is_some_and(|began| began.elapsed() < YIELD_PERIOD_AFTER_JOB_START)
    {
        thread::yield_now();
    }
}

/// One short computation of bulk work, to run on a pool thread.
type Job = Box<dyn FnOnce() + Send>;

/// The two thread pools. The threads exit when this is dropped.
pub struct Threads {
    low: mpsc::Sender<Job>,
    normal: mpsc::Sender<Job>,
    tasks: TaskTracker,
}

impl Threads {
    pub(crate) fn start(cores: usize, tasks: TaskTracker) -> Self {
        Threads {
            low: start_threads("holdfast-low", cores, NICE_INCREMENT),
            normal: start_threads("holdfast-bulk", cores, 0),
            tasks,
        }
    }

    /// Runs `read` on a pool thread, and returns the state and the result.
    pub(crate) async fn run<S, T>(
        &self,
        priority: Priority,
        mut state: S,
        read: impl FnOnce(&mut S) -> T + Send + 'static,
    ) -> (S, T)
    where
        S: Send + 'static,
        T: Send + 'static,
    {
        // Run inline on a single-threaded runtime. Tests may have paused its clock, which would
        // skip ahead while a pool thread works.
        if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
            let read = read(&mut state);
            tokio::task::yield_now().await;
            return (state, read);
        }
        let (sender, result) = oneshot::channel();
        let running = self.tasks.enter();
        let job: Job = Box::new(move || {
            let read = read(&mut state);
            // Sending fails if the caller no longer waits for the result.
            let _ = sender.send((state, read));
            drop(running);
        });
        let threads = match priority {
            Priority::Lowest | Priority::Scheduled | Priority::Low => &self.low,
            Priority::Normal => &self.normal,
        };
        if let Err(mpsc::SendError(job)) = threads.send(job) {
            // No pool thread could be started, so the job runs on the caller's thread.
            job();
        }
        result.await.expect("a step of bulk work has panicked")
    }
}

/// Starts a pool of threads that run the jobs sent to the returned channel.
fn start_threads(name: &str, threads: usize, nice: i32) -> mpsc::Sender<Job> {
    let (sender, jobs) = mpsc::channel();
    let jobs = Arc::new(Mutex::new(jobs));
    for _ in 0..threads {
        let jobs = jobs.clone();
        let started = thread::Builder::new().name(name.to_owned()).spawn(move || {
            // On Linux, this changes the priority of the calling thread only, not of the process.
            if nice > 0
                && let Err(error) = rustix::process::nice(nice)
            {
                tracing::warn!(%error, "bulk work cannot get a lower priority than requests");
            }
            run_jobs(&jobs, nice > 0);
        });
        if let Err(error) = started {
            tracing::warn!(%error, "cannot start a thread for bulk work");
        }
    }
    sender
}

fn run_jobs(jobs: &Mutex<mpsc::Receiver<Job>>, is_low: bool) {
    loop {
        let next = jobs.lock().recv();
        let Ok(job) = next else { return };
        JOB_STARTED_AT.set(is_low.then(Instant::now));
        // After a panic, the caller gets no result and panics as well.
        drop(catch_unwind(AssertUnwindSafe(job)));
        // Only low-priority threads yield: losing the time slice would slow down urgent steps.
        if is_low {
            thread::yield_now();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deadline::Deadline;

    fn thread_niceness() -> i32 {
        rustix::process::getpriority_process(None).unwrap()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn only_reads_that_can_wait_have_a_low_priority() {
        let reads = Threads::start(1, TaskTracker::default());
        let own = thread_niceness();
        let (state, low) = reads.run(Priority::Low, 1, increment_state).await;
        assert_eq!((state, low), (2, (own + NICE_INCREMENT).min(19)));
        let (state, normal) = reads.run(Priority::Normal, state, increment_state).await;
        assert_eq!((state, normal), (3, own));
        assert_eq!(thread_niceness(), own, "the caller keeps its priority");
    }

    /// Changes the state, and returns the nice value of the thread.
    fn increment_state(state: &mut i32) -> i32 {
        *state += 1;
        thread_niceness()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_panic_ends_only_its_own_stream() {
        let reads = Arc::new(Threads::start(1, TaskTracker::default()));
        let stream = {
            let reads = reads.clone();
            tokio::spawn(async move {
                let read = |state: &mut i32| -> i32 { panic!("a bug in the state {state}") };
                reads.run(Priority::Low, 1, read).await
            })
        };
        assert!(stream.await.unwrap_err().is_panic());
        assert_eq!(reads.run(Priority::Low, 1, increment_state).await.0, 2);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_stop_waits_for_a_piece_whose_caller_has_left() {
        let tasks = TaskTracker::default();
        let reads = Threads::start(1, tasks.clone());
        let (finish, finished) = mpsc::channel::<()>();
        let read = reads.run(Priority::Low, finished, |finished| finished.recv().is_ok());
        let pause = Duration::from_millis(20);
        assert!(tokio::time::timeout(pause, read).await.is_err());
        assert_eq!(tasks.idle(Deadline::after(pause)).await, 1);
        finish.send(()).unwrap();
        assert_eq!(tasks.idle(Deadline::after(Duration::from_secs(5))).await, 0);
    }
}
