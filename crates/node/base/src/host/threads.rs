//! The threads on which bulk work computes, so that it holds up no thread that serves calls.
//!
//! Most have a lower priority than those. If requests need all CPUs, the kernel gives these threads
//! only a small share. This also holds between several nodes on one machine, unless the kernel
//! divides the CPUs among services or sessions first.
//!
//! A thread with a low priority must not delay requests by holding a lock for long. So there are
//! two rules:
//!
//! - Callers open the views, and close them after the last piece. Both take locks that the writer
//!   needs.
//! - A thread lets others run after each piece and in [`give_way`], when it holds no lock. So it is
//!   rarely interrupted while it has one of RocksDB's short locks.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::oneshot;

use crate::budget::Priority;
use crate::lifecycle::Tasks;

/// By how much the nice value of threads with a low priority is higher. With 10, such a thread gets
/// a tenth of the CPU time of any other one if both always have work.
const NICE: i32 = 10;

/// A piece gives way only for this long. Otherwise it would hardly advance while all CPUs are busy.
const PATIENCE: Duration = Duration::from_millis(20);

thread_local! {
    /// When this thread began its piece. `None`: it does not have a low priority.
    static BEGAN: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// On a thread with a low priority, lets other threads use the CPU now. The kernel would make them
/// wait for its next tick. The caller must hold no lock.
pub fn give_way() {
    if BEGAN.get().is_some_and(|began| began.elapsed() < PATIENCE) {
        thread::yield_now();
    }
}

/// A piece of a step.
type Piece = Box<dyn FnOnce() + Send>;

/// They end when this is dropped.
pub struct Threads {
    low: mpsc::Sender<Piece>,
    normal: mpsc::Sender<Piece>,
    tasks: Tasks,
}

impl Threads {
    pub(crate) fn start(cores: usize, tasks: Tasks) -> Self {
        Threads {
            low: start_threads("holdfast-low", cores, NICE),
            normal: start_threads("holdfast-bulk", cores, 0),
            tasks,
        }
    }

    /// Lends `state` to a thread that reads a piece. Returns the state and the result.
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
        // Such a runtime may have simulated time, which would race ahead of another thread.
        if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
            let read = read(&mut state);
            tokio::task::yield_now().await;
            return (state, read);
        }
        let (sender, result) = oneshot::channel();
        let running = self.tasks.enter();
        let piece: Piece = Box::new(move || {
            let read = read(&mut state);
            // This fails if the caller no longer waits.
            let _ = sender.send((state, read));
            drop(running);
        });
        let threads = match priority {
            Priority::Lowest | Priority::Scheduled | Priority::Low => &self.low,
            Priority::Normal => &self.normal,
        };
        if let Err(mpsc::SendError(piece)) = threads.send(piece) {
            // No thread could be started.
            piece();
        }
        result.await.expect("a step of bulk work has panicked")
    }
}

/// Starts threads that carry out the pieces sent to them.
fn start_threads(name: &str, threads: usize, nice: i32) -> mpsc::Sender<Piece> {
    let (sender, pieces) = mpsc::channel();
    let pieces = Arc::new(Mutex::new(pieces));
    for _ in 0..threads {
        let pieces = pieces.clone();
        let started = thread::Builder::new().name(name.to_owned()).spawn(move || {
            // On Linux, this changes only the calling thread.
            if nice > 0
                && let Err(error) = rustix::process::nice(nice)
            {
                tracing::warn!(%error, "bulk work cannot get a lower priority than requests");
            }
            carry_out(&pieces, nice > 0);
        });
        if let Err(error) = started {
            tracing::warn!(%error, "cannot start a thread for bulk work");
        }
    }
    sender
}

fn carry_out(pieces: &Mutex<mpsc::Receiver<Piece>>, is_low: bool) {
    loop {
        let next = pieces.lock().recv();
        let Ok(piece) = next else { return };
        BEGAN.set(is_low.then(Instant::now));
        // After a panic, the caller gets no result and panics as well.
        drop(catch_unwind(AssertUnwindSafe(piece)));
        // A thread that yields loses the rest of its time slice, so urgent steps would fall behind.
        if is_low {
            thread::yield_now();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deadline::Deadline;

    fn nice() -> i32 {
        rustix::process::getpriority_process(None).unwrap()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn only_reads_that_can_wait_have_a_low_priority() {
        let reads = Threads::start(1, Tasks::default());
        let own = nice();
        let (state, low) = reads.run(Priority::Low, 1, add_one).await;
        assert_eq!((state, low), (2, (own + NICE).min(19)));
        let (state, normal) = reads.run(Priority::Normal, state, add_one).await;
        assert_eq!((state, normal), (3, own));
        assert_eq!(nice(), own, "the caller keeps its priority");
    }

    /// Changes the state, and returns the nice value of the thread.
    fn add_one(state: &mut i32) -> i32 {
        *state += 1;
        nice()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_panic_ends_only_its_own_stream() {
        let reads = Arc::new(Threads::start(1, Tasks::default()));
        let stream = {
            let reads = reads.clone();
            tokio::spawn(async move {
                let read = |state: &mut i32| -> i32 { panic!("a bug in the state {state}") };
                reads.run(Priority::Low, 1, read).await
            })
        };
        assert!(stream.await.unwrap_err().is_panic());
        assert_eq!(reads.run(Priority::Low, 1, add_one).await.0, 2);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_stop_waits_for_a_piece_whose_caller_has_left() {
        let tasks = Tasks::default();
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
