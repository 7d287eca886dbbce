//! Timers with microsecond precision.
//!
//! Tokio's timers tick in milliseconds, so operations would start up to a millisecond late. Many
//! operations take less than that. The kernel's timers are more precise, and Tokio can wait for
//! them as for any file descriptor. They exist only on Linux, which Holdfast needs anyway.

use std::io;
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

pub(crate) struct Timer {
    timer: AsyncFd<OwnedFd>,
}

impl Timer {
    /// Creates a timer that is not set.
    #[allow(
        deprecated,
        reason = "deprecated for types whose descriptor can change or close, which an OwnedFd's cannot; the replacement is unsafe"
    )]
    pub(crate) fn new() -> io::Result<Self> {
        let timer = timerfd_create(
            TimerfdClockId::Monotonic,
            TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC,
        )?;
        Ok(Timer {
            timer: AsyncFd::with_interest(timer, Interest::READABLE)?,
        })
    }

    /// Waits until `when`. Returns at once if that has passed.
    pub(crate) async fn wait_until(&mut self, when: Instant) -> io::Result<()> {
        let wait = when.saturating_duration_since(Instant::now());
        if wait.is_zero() {
            return Ok(());
        }
        let once = Itimerspec {
            it_interval: timespec(Duration::ZERO),
            it_value: timespec(wait),
        };
        timerfd_settime(self.timer.get_ref(), TimerfdTimerFlags::empty(), &once)?;
        loop {
            let mut ready = self.timer.readable().await?;
            let rang = ready.try_io(|timer| Ok(rustix::io::read(timer.get_ref(), &mut [0; 8])?));
            match rang {
                Ok(Ok(_)) => return Ok(()),
                Ok(Err(error)) => return Err(error),
                Err(_would_block) => {}
            }
        }
    }
}

fn timespec(duration: Duration) -> Timespec {
    Timespec {
        tv_sec: duration.as_secs() as i64,
        tv_nsec: duration.subsec_nanos().into(),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn it_never_fires_early_and_can_be_set_again() {
        let mut timer = Timer::new().unwrap();
        let start = Instant::now();
        for step in 1..=20 {
            let when = start + Duration::from_micros(700) * step;
            timer.wait_until(when).await.unwrap();
            assert!(Instant::now() >= when, "the timer fired early");
        }
        timer.wait_until(start).await.unwrap();
        assert!(
            start.elapsed() < Duration::from_secs(5),
            "a time in the past is not waited for"
        );
    }
}
