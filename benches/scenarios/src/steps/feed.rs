//! Consumers that catch up with the changes of all accounts. Each has a client of its own, as if it
//! were another process.

use std::convert::Infallible;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use anyhow::{Result, ensure};
use holdfast_client::v1::watch_accounts_request::Start;
use holdfast_client::{CallOptions, Client, v1};
use serde::Deserialize;
use tokio::task::JoinSet;

use super::Turn;
use crate::cluster::{START_LIMIT, Site};
use crate::sample::Figure;
use crate::stores::holdfast;
use crate::task::{POLL, Signals, Task, as_if_remote};

/// Consumers that read the changes of the step `fill`, again and again.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Consumers {
    count: NonZeroU32,
    /// Whether each change comes with its account.
    #[serde(default)]
    with_accounts: bool,
}

impl Turn<'_> {
    pub(super) fn consume(&mut self, row: &str, consumers: Consumers) -> Result<()> {
        let (site, accounts) = (self.cluster.site.clone(), self.part.accounts);
        let task = Task::start(move |signals| consumers.run(&site, accounts, signals));
        std::thread::sleep(self.part.length());
        self.report(row, &[(Figure::PerSecond, task.stop()?)])
    }
}

impl Consumers {
    /// Runs until it is stopped, and returns the changes per second of all consumers together. The
    /// step `fill` has made one change for each of the `accounts`.
    pub(super) fn run(self, site: &Site, accounts: u64, signals: &Signals) -> Result<f64> {
        as_if_remote()?;
        // Several threads, because in practice each consumer is a process of its own.
        tokio::runtime::Runtime::new()?.block_on(async {
            let received = Arc::new(AtomicU64::new(0));
            let mut consumers = JoinSet::new();
            for _ in 0..self.count.get() {
                consumers.spawn(self.consume(holdfast::client(site)?, accounts, received.clone()));
            }
            let measuring = async {
                // The time until the first change is that of connecting.
                let limit = Instant::now() + START_LIMIT;
                while received.swap(0, Ordering::Relaxed) == 0 {
                    ensure!(
                        Instant::now() < limit,
                        "there are no changes; a `fill` must come first"
                    );
                    tokio::time::sleep(POLL).await;
                }
                let began = Instant::now();
                signals.begin();
                signals.stopped().await;
                Ok(received.load(Ordering::Relaxed) as f64 / began.elapsed().as_secs_f64())
            };
            tokio::select! {
                Some(ended) = consumers.join_next() => ended?.map(|never| match never {}),
                per_second = measuring => per_second,
            }
        })
    }

    /// One consumer. It ends only if it fails.
    async fn consume(self, client: Client, changes: u64, received: Arc<AtomicU64>) -> Result<Infallible> {
        let request = v1::WatchAccountsRequest {
            parent: "realms/default".to_owned(),
            // 1970, so the oldest change is the first one.
            start: Some(Start::StartTime(Default::default())),
            include_accounts: self.with_accounts,
            ..v1::WatchAccountsRequest::default()
        };
        loop {
            let mut stream = client
                .watch_accounts(request.clone(), &CallOptions::default())
                .await?;
            let mut read = 0;
            while read < changes {
                let count = stream.next().await?.changes.len() as u64;
                received.fetch_add(count, Ordering::Relaxed);
                read += count;
            }
        }
    }
}
