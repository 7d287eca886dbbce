//! When operations start: the closed and the open loop.
//!
//! *Closed loop*: each client starts its next operation when the last one ends. This finds the
//! highest throughput of a store, but hides bad latency. A store that stalls for a second delays
//! one operation per client, while independent users would have sent thousands.
//!
//! *Open loop*: operations are due at a fixed rate, no matter how fast the store responds. A free
//! client takes the next operation and starts it when it is due, or at once if it is already late.
//! Latency counts from when the operation was *due*, so a stall affects every operation that was
//! due during it. (This avoids what Gil Tene calls "coordinated omission".) Operations that were
//! due but had not started by the end count too, with the time they had waited.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::timer::Timer;

/// The start time, measurement start and end time of a run. The end time is shared between clones.
#[derive(Debug, Clone)]
pub(crate) struct RunWindow {
    /// Start of the first operation.
    pub(crate) start: Instant,
    /// Start of the measurement.
    pub(crate) measured: Instant,
    /// Nanoseconds from the start to the end.
    length_ns: Arc<AtomicU64>,
}

impl RunWindow {
    pub(crate) fn new(start: Instant, measured: Instant, end: Instant) -> Self {
        RunWindow {
            start,
            measured,
            length_ns: Arc::new(AtomicU64::new((end - start).as_nanos() as u64)),
        }
    }

    /// End of the run. No operation starts later.
    pub(crate) fn end(&self) -> Instant {
        self.start + Duration::from_nanos(self.length_ns.load(Ordering::Relaxed))
    }

    /// Moves the end to an earlier time.
    pub(crate) fn end_early_at(&self, end: Instant) {
        let length_ns = (end - self.start).as_nanos() as u64;
        self.length_ns.fetch_min(length_ns, Ordering::Relaxed);
    }

    /// Waits until `grace` after the end of the run, even if the end moves meanwhile.
    pub(crate) async fn wait_past_end(&self, grace: Duration) {
        while let Some(left) = (self.end() + grace).checked_duration_since(Instant::now()) {
            tokio::time::sleep(left.min(grace)).await;
        }
    }
}

/// Tells one client when to start its operations.
pub(crate) enum Pacer {
    Closed {
        span: RunWindow,
    },
    Open {
        schedule: Arc<OpenLoopSchedule>,
        timer: Timer,
    },
}

/// The start of one operation.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OperationStart {
    /// When the operation was due. Its latency counts from here.
    pub(crate) due: Instant,
    /// How late the generator started the operation although the client was free and waiting.
    /// `None` if the operation was already due when the client became free.
    pub(crate) late: Option<Duration>,
}

/// The start times of an open loop, shared by its clients.
pub(crate) struct OpenLoopSchedule {
    span: RunWindow,
    interval_ns: f64,
    next: AtomicU64,
}

impl OpenLoopSchedule {
    pub(crate) fn new(span: RunWindow, per_second: f64) -> Self {
        OpenLoopSchedule {
            span,
            interval_ns: 1e9 / per_second,
            next: AtomicU64::new(0),
        }
    }

    fn due_time(&self, arrival: u64) -> Instant {
        self.span.start + Duration::from_nanos((arrival as f64 * self.interval_ns) as u64)
    }

    /// The due times of the operations that should have started before the end but never did. Call
    /// this after the run.
    pub(crate) fn unstarted_due_times(&self) -> impl Iterator<Item = Instant> + '_ {
        let first = self.next.load(Ordering::Relaxed);
        (first..)
            .map(|arrival| self.due_time(arrival))
            .take_while(|due| *due < self.span.end())
    }
}

impl Pacer {
    pub(crate) fn closed_loop(span: RunWindow) -> Self {
        Pacer::Closed { span }
    }

    pub(crate) fn open_loop(schedule: Arc<OpenLoopSchedule>) -> io::Result<Self> {
        Ok(Pacer::Open {
            schedule,
            timer: Timer::new()?,
        })
    }

    /// Waits for the next start. `now` is when the client's last operation ended. Returns `None`
    /// once the run is over.
    pub(crate) async fn next(&mut self, now: Instant) -> io::Result<Option<OperationStart>> {
        match self {
            Pacer::Closed { span } => {
                Ok((now < span.end()).then_some(OperationStart { due: now, late: None }))
            }
            Pacer::Open { schedule, timer } => {
                if now >= schedule.span.end() {
                    return Ok(None);
                }
                let due = schedule.due_time(schedule.next.fetch_add(1, Ordering::Relaxed));
                if due >= schedule.span.end() {
                    return Ok(None);
                }
                if due <= now {
                    return Ok(Some(OperationStart { due, late: None }));
                }
                timer.wait_until(due).await?;
                let late = Some(due.elapsed());
                Ok(Some(OperationStart { due, late }))
            }
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn test_window() -> RunWindow {
        let start = Instant::now();
        RunWindow::new(start, start, start + Duration::from_millis(100))
    }

    #[tokio::test]
    async fn operations_that_start_late_keep_their_due_times() {
        let span = test_window();
        let schedule = Arc::new(OpenLoopSchedule::new(span.clone(), 1_000.0));
        let mut pace = Pacer::open_loop(schedule.clone()).unwrap();
        // No client was free for the first 50 operations.
        let late = span.start + Duration::from_millis(50);
        for arrival in 0..50 {
            let next = pace.next(late).await.unwrap().unwrap();
            assert_eq!(next.due, span.start + Duration::from_millis(arrival));
        }
        // The other 50 operations never start.
        assert!(pace.next(span.end()).await.unwrap().is_none());
        let left: Vec<Instant> = schedule.unstarted_due_times().collect();
        assert_eq!((left.len(), left[0]), (50, late));
    }
}
