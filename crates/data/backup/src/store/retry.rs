//! The retry policy for requests to a backup location.
//!
//! A large backup is tens of thousands of requests, which all must succeed. So a request is retried
//! long enough to outlast an outage of the bucket, and what was copied before it is kept.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::Instant;

use crate::BackupError;
use crate::error::Fault;

/// How long the requests of a backup or a restore are retried.
const RETRY_TIMEOUT: Duration = Duration::from_secs(900);
/// How long a request is retried in fail-fast mode, which is for callers that lose no work by
/// giving up.
const FAIL_FAST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a request is retried if no connection has ever succeeded, so the address may be wrong.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The first backoff pause. Each further one is twice as long.
const BACKOFF_MIN: Duration = Duration::from_millis(200);
const BACKOFF_MAX: Duration = Duration::from_secs(20);
/// Time between two reports about the same request.
const RETRY_REPORT_INTERVAL: Duration = Duration::from_secs(60);
/// The timeout of one attempt, unless `AWS_TIMEOUT` sets another. It allows for a slow network.
pub(super) const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(300);

/// The clock for the pauses between retries. Tests use one that skips them.
pub trait Clock: Send + Sync {
    /// The time now.
    fn now(&self) -> Instant;
    /// Sleeps for this long.
    fn sleep(&self, pause: Duration) -> BoxFuture<'static, ()>;
}

struct RuntimeClock;

impl Clock for RuntimeClock {
    fn now(&self) -> Instant {
        Instant::now()
    }

    fn sleep(&self, pause: Duration) -> BoxFuture<'static, ()> {
        Box::pin(tokio::time::sleep(pause))
    }
}

/// How long a failed request is retried: 15 minutes by default.
#[derive(Clone)]
pub struct RetryPolicy {
    limit: Duration,
    clock: Arc<dyn Clock>,
    report: Arc<dyn Fn(&BackupError) + Send + Sync>,
}

impl Default for RetryPolicy {
    fn default() -> Self {
        RetryPolicy {
            limit: RETRY_TIMEOUT,
            clock: Arc::new(RuntimeClock),
            report: Arc::new(|_| {}),
        }
    }
}

impl RetryPolicy {
    /// The longest time until a request has succeeded or is given up. One attempt may begin just
    /// before the limit, and one after it.
    pub const DURATION_MAX: Duration =
        Duration::from_secs(RETRY_TIMEOUT.as_secs() + 2 * ATTEMPT_TIMEOUT.as_secs() + BACKOFF_MAX.as_secs());

    /// Shortens the retries to a few seconds.
    pub fn with_fail_fast_timeout(self) -> Self {
        RetryPolicy {
            limit: FAIL_FAST_TIMEOUT,
            ..self
        }
    }

    /// Calls `report` when a request is first retried, and then every minute.
    pub fn with_retry_callback(self, report: impl Fn(&BackupError) + Send + Sync + 'static) -> Self {
        RetryPolicy {
            report: Arc::new(report),
            ..self
        }
    }

    /// Uses another clock than the runtime's.
    pub fn with_clock(self, clock: Arc<dyn Clock>) -> Self {
        RetryPolicy { clock, ..self }
    }

    /// Begins the first attempt of a request.
    pub(super) fn begin(&self) -> Backoff<'_> {
        Backoff {
            retries: self,
            first: self.clock.now(),
            last: Duration::ZERO,
            next_report: Duration::ZERO,
            pause: BACKOFF_MIN,
        }
    }
}

/// The attempts of one request.
pub(super) struct Backoff<'p> {
    retries: &'p RetryPolicy,
    /// When the first attempt began. The other times are relative to this.
    first: Instant,
    /// When the last attempt began.
    last: Duration,
    next_report: Duration,
    pause: Duration,
}

impl Backoff<'_> {
    /// Sleeps before the next attempt. Returns `false` if the request is not retried.
    pub(super) async fn wait(&mut self, error: &BackupError) -> bool {
        let RetryPolicy { limit, clock, report } = self.retries;
        let limit = match error.fault() {
            Some(Fault::Transient) => *limit,
            Some(Fault::Unreachable) => CONNECT_TIMEOUT,
            _ => return false,
        };
        // Compare the limit with the start of the last attempt, not its end. An attempt may hang
        // until the outage is over, and a retry would then succeed.
        if self.last >= limit {
            return false;
        }
        if self.last >= self.next_report {
            report(error);
            self.next_report = self.last + RETRY_REPORT_INTERVAL;
        }
        clock.sleep(self.pause).await;
        self.pause = BACKOFF_MAX.min(self.pause * 2);
        self.last = clock.now().duration_since(self.first);
        true
    }
}

#[cfg(test)]
#[cfg(not(madsim))]
mod tests {
    use std::sync::Mutex;

    use super::*;
    use crate::error::StoreError;

    struct FakeClock(Mutex<Instant>);

    impl Clock for FakeClock {
        fn now(&self) -> Instant {
            *self.0.lock().unwrap()
        }

        fn sleep(&self, pause: Duration) -> BoxFuture<'static, ()> {
            *self.0.lock().unwrap() += pause;
            Box::pin(async {})
        }
    }

    /// When the last attempt of a request begins and ends, if every attempt fails after the
    /// duration `each`.
    async fn last_attempt(retries: RetryPolicy, fault: Fault, each: Duration) -> (Duration, Duration) {
        let start = Instant::now();
        let clock = Arc::new(FakeClock(Mutex::new(start)));
        let retries = retries.with_clock(clock.clone());
        let error = BackupError::Store {
            what: String::new(),
            source: StoreError::new(fault, ""),
        };
        let mut attempts = retries.begin();
        loop {
            let began = clock.now() - start;
            clock.sleep(each).await;
            if !attempts.wait(&error).await {
                return (began, clock.now() - start);
            }
        }
    }

    #[tokio::test]
    async fn a_request_outlasts_a_quarter_of_an_hour_and_then_ends() {
        for each in [0, 1, 170, 299, 300].map(Duration::from_secs) {
            let (began, ended) = last_attempt(RetryPolicy::default(), Fault::Transient, each).await;
            assert!(
                began >= RETRY_TIMEOUT && ended <= RetryPolicy::DURATION_MAX,
                "{each:?}: {ended:?}"
            );
        }
    }

    #[tokio::test]
    async fn a_refusal_ends_at_once_and_a_wrong_address_soon() {
        let end = async |retries, fault| last_attempt(retries, fault, Duration::ZERO).await.1;
        for lasting in [Fault::Denied, Fault::Refused, Fault::Cold, Fault::Folder] {
            assert_eq!(end(RetryPolicy::default(), lasting).await, Duration::ZERO);
        }
        assert!(end(RetryPolicy::default(), Fault::Unreachable).await < FAIL_FAST_TIMEOUT);
        assert!(
            end(RetryPolicy::default().with_fail_fast_timeout(), Fault::Transient).await
                < 2 * FAIL_FAST_TIMEOUT
        );
    }
}
