//! Retries with exponential backoff while a destination is unavailable.

use std::future::Future;
use std::time::{Duration, Instant};

use holdfast_client::ClientError;

use crate::sink::Notify;
use crate::{Error, ErrorKind};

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

/// Retries the first connection to a destination until it succeeds. After `connect_timeout`, a
/// transient error is returned too, because the address may be wrong.
pub(crate) async fn retry_first_connect<T, F>(
    name: &str,
    connect_timeout: Duration,
    notify: Notify,
    attempt: impl Fn() -> F,
) -> Result<T, Error>
where
    F: Future<Output = Result<T, AttemptError>>,
{
    let end = Instant::now() + connect_timeout;
    let mut outage = Outage::new(notify);
    loop {
        let why = match attempt().await {
            Ok(found) => return Ok(found),
            Err(AttemptError::Lasting(failure)) => return Err(add_destination_name(name, failure)),
            Err(AttemptError::Passing(why)) => format!("{name}: {why}"),
        };
        if Instant::now() >= end {
            let hint = "check --to; if it is right, the same command may succeed later";
            return Err(Error::new(ErrorKind::Unavailable, why).hint(hint));
        }
        outage.wait(&why).await;
    }
}

/// Adds the destination's name to the message of a failure.
pub(crate) fn add_destination_name(name: &str, mut failure: Error) -> Error {
    failure.message = format!("{name}: {}", failure.message);
    failure
}
