//! The time of the tests, real or simulated.
//!
//! A test with `#[tokio::test(start_paused = true)]` runs in simulated time. All its nodes share
//! one thread, and time passes only while all their tasks wait. So a busy machine cannot make an
//! answer late, and waiting costs next to nothing.
//!
//! A test needs real time if it waits for another thread, because simulated time would race ahead.
//! Backups write their files on such threads. Certificates expire in real time, too.
//! A test of a race needs several threads, and so also has real time.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use holdfast_node::SystemClock;
use holdfast_types::{Clock, Millis};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::time::{Instant, sleep};

/// A wall clock that follows the time of the test.
#[derive(Debug)]
pub(crate) struct TestClock;

impl Clock for TestClock {
    fn now(&self) -> Millis {
        static ORIGIN: LazyLock<(Millis, std::time::Instant)> =
            LazyLock::new(|| (SystemClock.now(), std::time::Instant::now()));
        let (wall, then) = *ORIGIN;
        // Simulated time begins at the real time, and may have fallen behind it.
        let now = Instant::now().into_std();
        let millis = |span: Duration| span.as_millis() as u64;
        wall.plus(millis(now.saturating_duration_since(then)))
            .minus(millis(then.saturating_duration_since(now)))
    }
}

/// The test's clock, with an offset that the test sets.
#[derive(Debug, Default)]
pub(crate) struct WrongClock(AtomicI64);

impl WrongClock {
    pub(crate) fn set_error_ms(&self, ms: i64) {
        self.0.store(ms, Ordering::Relaxed);
    }
}

impl Clock for WrongClock {
    fn now(&self) -> Millis {
        Millis(
            TestClock
                .now()
                .0
                .saturating_add_signed(self.0.load(Ordering::Relaxed)),
        )
    }
}

/// Lets simulated time pass in steps of a millisecond.
///
/// Tokio jumps to its next timer whenever it polls the sockets, even if a message has arrived.
/// Without a timer that is always near, each message would take until the next timeout.
pub(super) fn tick_every_ms() {
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        tokio::spawn(async {
            loop {
                sleep(Duration::from_millis(1)).await;
            }
        });
    }
}
