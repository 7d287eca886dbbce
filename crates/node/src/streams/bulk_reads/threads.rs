//! The threads that read for streams.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Instant;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::Priority;
use super::allowance::Allowance;
use crate::base::lifecycle::Tasks;

/// By how much the nice value of threads with a low priority is higher. With 10, such a thread gets
/// a tenth of the CPU time of any other one if both always have work.
const NICE: i32 = 10;

/// A piece of a read.
type Piece = Box<dyn FnOnce() + Send>;

/// The threads that read for streams. They end when this is dropped.
pub(crate) struct BulkReads {
    low: mpsc::Sender<Piece>,
    normal: mpsc::Sender<Piece>,
    allowance: Allowance,
    tasks: Tasks,
}

impl BulkReads {
    /// Starts the threads. `worker_threads` is the setting with this name. Pieces in progress count
    /// as `tasks`, so that a stop of the node waits for them. `applied` returns the log index of
    /// the last applied entry.
    pub(crate) fn start(
        worker_threads: usize,
        tasks: Tasks,
        applied: impl Fn() -> u64 + Send + Sync + 'static,
    ) -> Self {
        let cores = match worker_threads {
            0 => thread::available_parallelism().map_or(1, usize::from),
            threads => threads,
        };
        let threads = cores.div_ceil(2);
        BulkReads {
            low: start_threads("holdfast-low", threads, NICE),
            normal: start_threads("holdfast-bulk", threads, 0),
            allowance: Allowance::new(cores, applied),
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
        let (sender, result) = oneshot::channel();
        let running = self.tasks.enter();
        let piece: Piece = Box::new(move || {
            let begun = Instant::now();
            let read = read(&mut state);
            // This fails if the caller no longer waits.
            let _ = sender.send((state, read, begun.elapsed()));
            drop(running);
        });
        let threads = match priority {
            Priority::Lowest | Priority::Low => &self.low,
            Priority::Normal => &self.normal,
        };
        if let Err(mpsc::SendError(piece)) = threads.send(piece) {
            // No thread could be started.
            piece();
        }
        let (state, read, took) = result.await.expect("a read for a stream has panicked");
        if priority == Priority::Lowest {
            let rest = self.allowance.rest(Instant::now(), took);
            if !rest.is_zero() {
                tokio::time::sleep(rest).await;
            }
        }
        (state, read)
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
                tracing::warn!(%error, "reads for streams cannot get a lower priority than requests");
            }
            carry_out(&pieces);
        });
        if let Err(error) = started {
            tracing::warn!(%error, "cannot start a thread for streams");
        }
    }
    sender
}

fn carry_out(pieces: &Mutex<mpsc::Receiver<Piece>>) {
    loop {
        let next = pieces.lock().recv();
        let Ok(piece) = next else { return };
        // After a panic, the caller gets no result and panics as well.
        drop(catch_unwind(AssertUnwindSafe(piece)));
        thread::yield_now();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::base::deadline::Deadline;

    fn nice() -> i32 {
        rustix::process::getpriority_process(None).unwrap()
    }

    #[tokio::test]
    async fn only_reads_that_can_wait_have_a_low_priority() {
        let reads = BulkReads::start(1, Tasks::new(), || 0);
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

    #[tokio::test]
    async fn a_panic_ends_only_its_own_stream() {
        let reads = Arc::new(BulkReads::start(1, Tasks::new(), || 0));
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

    #[tokio::test]
    async fn a_stop_waits_for_a_piece_whose_caller_has_left() {
        let tasks = Tasks::new();
        let reads = BulkReads::start(1, tasks.clone(), || 0);
        let (finish, finished) = mpsc::channel::<()>();
        let read = reads.run(Priority::Low, finished, |finished| finished.recv().is_ok());
        let pause = Duration::from_millis(20);
        assert!(tokio::time::timeout(pause, read).await.is_err());
        assert_eq!(tasks.idle(Deadline::after(pause)).await, 1);
        finish.send(()).unwrap();
        assert_eq!(tasks.idle(Deadline::after(Duration::from_secs(5))).await, 0);
    }
}
