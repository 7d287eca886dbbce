//! How long a failed request is repeated.
//!
//! A large backup is tens of thousands of requests, which all must succeed. So a single request
//! outlasts an outage of the bucket, and what was copied before it is kept.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::Instant;

use crate::BackupError;
use crate::error::Trouble;

/// The limit for the requests of a backup or a restore.
const LONG: Duration = Duration::from_secs(900);
/// The limit if giving up loses nothing.
const BRIEF: Duration = Duration::from_secs(10);
/// The limit if the address may be wrong.
const UNREACHABLE: Duration = Duration::from_secs(5);
/// The first pause. Each further one is twice as long.
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(20);
/// Time between two reports about the same request.
const REPORTS: Duration = Duration::from_secs(60);
/// Time limit of one attempt, unless `AWS_TIMEOUT` has another. It allows for a slow line.
pub(super) const ATTEMPT: Duration = Duration::from_secs(300);

/// The time that passes between attempts. Tests skip it.
pub trait Clock: Send + Sync {
    /// The time now.
    fn now(&self) -> Instant;
    /// Waits.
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

/// How long a failed request is repeated: 15 minutes by default.
#[derive(Clone)]
pub struct Patience {
    limit: Duration,
    clock: Arc<dyn Clock>,
    report: Arc<dyn Fn(&BackupError) + Send + Sync>,
}

impl Default for Patience {
    fn default() -> Self {
        Patience {
            limit: LONG,
            clock: Arc::new(RuntimeClock),
            report: Arc::new(|_| {}),
        }
    }
}

impl Patience {
    /// The longest time until a request has succeeded or is given up. One attempt may begin just
    /// before the limit, and one after it.
    pub const LONGEST: Duration =
        Duration::from_secs(LONG.as_secs() + 2 * ATTEMPT.as_secs() + PAUSE_MAX.as_secs());

    /// Gives up after some seconds.
    pub fn brief(self) -> Self {
        Patience { limit: BRIEF, ..self }
    }

    /// Calls `report` when a request is first repeated, and then every minute.
    pub fn reporting(self, report: impl Fn(&BackupError) + Send + Sync + 'static) -> Self {
        Patience {
            report: Arc::new(report),
            ..self
        }
    }

    /// Uses another clock than the runtime's.
    pub fn with_clock(self, clock: Arc<dyn Clock>) -> Self {
        Patience { clock, ..self }
    }

    /// Begins the first attempt of a request.
    pub(super) fn begin(&self) -> Attempts<'_> {
        Attempts {
            patience: self,
            first: self.clock.now(),
            last: Duration::ZERO,
            next_report: Duration::ZERO,
            pause: PAUSE_MIN,
        }
    }
}

/// The attempts of one request.
pub(super) struct Attempts<'p> {
    patience: &'p Patience,
    /// When the first one began. The other times count from here.
    first: Instant,
    /// When the last one began.
    last: Duration,
    next_report: Duration,
    pause: Duration,
}

impl Attempts<'_> {
    /// Waits before the next attempt. `false`: there is none.
    pub(super) async fn wait(&mut self, error: &BackupError) -> bool {
        let Patience { limit, clock, report } = self.patience;
        let limit = match error.trouble() {
            Some(Trouble::Passing) => *limit,
            Some(Trouble::Unreachable) => UNREACHABLE,
            _ => return false,
        };
        // The beginning counts, because an attempt may hang until long after the outage.
        if self.last >= limit {
            return false;
        }
        if self.last >= self.next_report {
            report(error);
            self.next_report = self.last + REPORTS;
        }
        clock.sleep(self.pause).await;
        self.pause = PAUSE_MAX.min(self.pause * 2);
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

    struct Skipping(Mutex<Instant>);

    impl Clock for Skipping {
        fn now(&self) -> Instant {
            *self.0.lock().unwrap()
        }

        fn sleep(&self, pause: Duration) -> BoxFuture<'static, ()> {
            *self.0.lock().unwrap() += pause;
            Box::pin(async {})
        }
    }

    /// When the last attempt begins and ends, if each fails after `each`.
    async fn last_attempt(patience: Patience, trouble: Trouble, each: Duration) -> (Duration, Duration) {
        let start = Instant::now();
        let clock = Arc::new(Skipping(Mutex::new(start)));
        let patience = patience.with_clock(clock.clone());
        let error = BackupError::Store {
            what: String::new(),
            source: StoreError::new(trouble, ""),
        };
        let mut attempts = patience.begin();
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
            let (began, ended) = last_attempt(Patience::default(), Trouble::Passing, each).await;
            assert!(began >= LONG && ended <= Patience::LONGEST, "{each:?}: {ended:?}");
        }
    }

    #[tokio::test]
    async fn a_refusal_ends_at_once_and_a_wrong_address_soon() {
        let end = async |patience, trouble| last_attempt(patience, trouble, Duration::ZERO).await.1;
        for lasting in [Trouble::Denied, Trouble::Refused, Trouble::Cold, Trouble::Folder] {
            assert_eq!(end(Patience::default(), lasting).await, Duration::ZERO);
        }
        assert!(end(Patience::default(), Trouble::Unreachable).await < BRIEF);
        assert!(end(Patience::default().brief(), Trouble::Passing).await < 2 * BRIEF);
    }
}
