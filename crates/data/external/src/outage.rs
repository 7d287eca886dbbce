//! Retries with exponential backoff while a system is unavailable.

use std::time::{Duration, Instant};

use holdfast_client::ClientError;

use crate::{Error, ErrorKind, Notify};

const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// Time between two messages about the same outage.
const OUTAGE_REMINDER_INTERVAL: Duration = Duration::from_secs(300);

/// Why an attempt failed.
#[derive(Debug)]
pub enum AttemptError {
    /// A transient failure: a retry may succeed.
    Passing(String),
    /// A permanent failure, which an operator must fix.
    Lasting(Error),
}

impl From<Error> for AttemptError {
    fn from(error: Error) -> Self {
        match error.kind {
            ErrorKind::Cluster(cause) if cause.is_retryable() => {
                AttemptError::Passing(format!("Holdfast: {cause}"))
            }
            _ => AttemptError::Lasting(error),
        }
    }
}

impl From<ClientError> for AttemptError {
    fn from(error: ClientError) -> Self {
        let message = error.to_string();
        Error::new(ErrorKind::Cluster(Box::new(error)), message).into()
    }
}

/// The exponential backoff between failed attempts, up to five seconds.
#[derive(Debug)]
pub struct Outage {
    notify: Notify,
    pause: Duration,
    /// When a failure was last reported.
    reported: Option<Instant>,
}

impl Outage {
    /// Starts with no failure recorded.
    pub fn new(notify: Notify) -> Self {
        Outage {
            notify,
            pause: Duration::ZERO,
            reported: None,
        }
    }

    /// Waits before the next attempt. Reports the first failure, and then one every few minutes.
    pub async fn wait(&mut self, why: &str) {
        if self
            .reported
            .is_none_or(|reported| reported.elapsed() >= OUTAGE_REMINDER_INTERVAL)
        {
            (self.notify)(&format!("{why}; trying again"));
            self.reported = Some(Instant::now());
        }
        self.pause = (self.pause * 2).clamp(BACKOFF_MIN, BACKOFF_MAX);
        tokio::time::sleep(self.pause).await;
    }

    /// Records that an attempt succeeded.
    pub fn over(&mut self) {
        *self = Outage::new(self.notify);
    }
}
