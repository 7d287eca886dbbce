//! Waiting for a destination that does not work at the moment.

use std::future::Future;
use std::time::{Duration, Instant};

use crate::exit::{Exit, Failure};

const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// Time between two messages about the same outage.
const REMINDER: Duration = Duration::from_secs(300);

/// Why an attempt failed.
#[derive(Debug)]
pub(super) enum Trouble {
    /// A later attempt may succeed.
    Passing(String),
    /// Only a person can solve it.
    Lasting(Failure),
}

/// The pauses between failed attempts. Each is twice as long as the one before, up to
/// [`PAUSE_MAX`].
#[derive(Debug, Default)]
pub(super) struct Outage {
    pause: Duration,
    /// When a failure was last printed.
    printed: Option<Instant>,
}

impl Outage {
    /// Waits before the next attempt. Prints the first failure, and then one every few minutes.
    pub(super) async fn wait(&mut self, why: &str) {
        if self.printed.is_none_or(|printed| printed.elapsed() >= REMINDER) {
            note!("{why}; trying again");
            self.printed = Some(Instant::now());
        }
        self.pause = (self.pause * 2).clamp(PAUSE_MIN, PAUSE_MAX);
        tokio::time::sleep(self.pause).await;
    }

    /// Records that an attempt succeeded.
    pub(super) fn over(&mut self) {
        *self = Outage::default();
    }
}

/// Repeats the first attempt to use a destination until it succeeds. After `patience`, a passing
/// trouble is a failure too: the address may be wrong.
pub(super) async fn first<T, F>(name: &str, patience: Duration, attempt: impl Fn() -> F) -> Result<T, Failure>
where
    F: Future<Output = Result<T, Trouble>>,
{
    let end = Instant::now() + patience;
    let mut outage = Outage::default();
    loop {
        let why = match attempt().await {
            Ok(found) => return Ok(found),
            Err(Trouble::Lasting(failure)) => return Err(of(name, failure)),
            Err(Trouble::Passing(why)) => format!("{name}: {why}"),
        };
        if Instant::now() >= end {
            let hint = "check --to; if it is right, the same command may succeed later";
            return Err(Failure::new(Exit::Unavailable, why).hint(hint));
        }
        outage.wait(&why).await;
    }
}

/// Adds the destination's name to the message of a failure.
pub(super) fn of(name: &str, mut failure: Failure) -> Failure {
    failure.message = format!("{name}: {}", failure.message);
    failure
}
