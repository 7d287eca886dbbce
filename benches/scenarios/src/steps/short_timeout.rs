//! Clients with a short timeout, to measure outages.
//!
//! When a node dies, requests sent through another node may wait for a response that will never
//! come. How long they wait is a setting of the client, not a property of the store. With the same
//! short timeout for all stores, the longest time without a write depends only on the store.

use std::collections::BTreeMap;
use std::future::Future;
use std::time::Duration;

use holdfast_bench::{Change, Class, ExistingAccountPolicy, Failure, Found, Record, Session, Store, Updated};

/// A store whose clients give up on each call after `limit`.
pub(crate) struct ShortTimeout<S> {
    pub(crate) store: S,
    pub(crate) limit: Duration,
}

impl<S: Store> Store for ShortTimeout<S> {
    type Session = ShortTimeoutSession<S::Session>;

    fn name(&self) -> &str {
        self.store.name()
    }

    fn settings(&self) -> BTreeMap<String, String> {
        let mut settings = self.store.settings();
        settings.insert("gives_up_after_ms".into(), self.limit.as_millis().to_string());
        settings
    }

    /// Opens a session. It retries, because a store may need a moment after a failure.
    async fn session(&self, client: usize) -> Result<Self::Session, Failure> {
        let limit = self.limit;
        let mut attempts_left = SESSION_ATTEMPTS;
        loop {
            attempts_left -= 1;
            match self.store.session(client).await {
                Ok(session) => return Ok(ShortTimeoutSession { session, limit }),
                Err(why) if attempts_left == 0 => return Err(why),
                Err(_) => tokio::time::sleep(limit).await,
            }
        }
    }
}

/// Maximum number of attempts to open a session.
const SESSION_ATTEMPTS: u32 = 20;

pub(crate) struct ShortTimeoutSession<S> {
    session: S,
    limit: Duration,
}

async fn within<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, Failure>> + Send,
) -> Result<T, Failure> {
    match tokio::time::timeout(limit, call).await {
        Ok(result) => {
            if result.is_err() {
                // After a refusal, the client pauses before its next call.
                tokio::time::sleep(PAUSE).await;
            }
            result
        }
        Err(_elapsed) => Err(Failure::new(
            Class::Unknown,
            format!("no response within {} ms", limit.as_millis()),
        )),
    }
}

/// The pause of a client after a refused call. It is short compared with the outage, and long
/// compared with a refused call.
const PAUSE: Duration = Duration::from_millis(10);

impl<S: Session> Session for ShortTimeoutSession<S> {
    async fn create(&mut self, record: Record) -> Result<u64, Failure> {
        within(self.limit, self.session.create(record)).await
    }

    async fn update(&mut self, change: Change<'_>) -> Result<Updated, Failure> {
        within(self.limit, self.session.update(change)).await
    }

    async fn overwrite(&mut self, id: &str, payload: Vec<u8>) -> Result<(), Failure> {
        within(self.limit, self.session.overwrite(id, payload)).await
    }

    async fn get(&mut self, id: &str) -> Result<Option<Found>, Failure> {
        within(self.limit, self.session.get(id)).await
    }

    async fn lookup(&mut self, email: &str) -> Result<Option<Found>, Failure> {
        within(self.limit, self.session.lookup(email)).await
    }

    async fn import(&mut self, records: Vec<Record>, existing: ExistingAccountPolicy) -> Result<(), Failure> {
        within(self.limit, self.session.import(records, existing)).await
    }
}
