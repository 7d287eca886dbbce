//! One run of the load generator with the driver of any store. It also reads what the nodes have
//! used at the start and at the end of the measurement.

use std::cell::Cell;
use std::sync::mpsc::Sender;
use std::time::Duration;

use anyhow::{Result, ensure};
use holdfast_bench::{Ended, Measurement, Options, Progress, Stage, Store};

use super::opened::Opened;
use super::short_timeout::ShortTimeout;
use crate::cluster::Site;
use crate::items::{AsAccounts, Driver, Items};
use crate::regions::Region;
use crate::task::{Signals, block_on};
use crate::usage::{Meter, Used};

/// Whether the nodes' issuer has signed a bearer token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Token {
    Good,
    Forged,
}

/// A load, or the creation of accounts if the options have no workload. With `prepare`, the job
/// records the first logins of that many accounts instead. With a `session_lifetime`, it gives the
/// accounts their dormant sessions.
pub(crate) struct Job<'a> {
    pub(super) site: &'a Site,
    /// Whether Holdfast's clients read from all voters.
    pub(crate) spreads_reads: bool,
    /// Whether each client has connections of its own, and so shares no batch with another.
    pub(crate) is_fleet: bool,
    pub(super) options: Options,
    /// Number of accounts that need not be created.
    pub(super) existing: u64,
    /// After this time, clients give up on a call.
    pub(super) timeout: Option<Duration>,
    /// Whether nodes may fail during the load, so that its clients must know all of them.
    pub(crate) has_events: bool,
    /// The items that the job is about, instead of accounts.
    pub(crate) items: Option<Items>,
    /// The clients' share, in requests per second.
    pub(crate) limit: Option<u32>,
    /// The region of the clients.
    pub(crate) region: Option<Region>,
    /// How old the state may be that reads see.
    pub(crate) staleness: Option<Duration>,
    /// What the clients have instead of a certificate.
    pub(crate) token: Option<Token>,
    /// Where each operation is reported.
    pub(super) trace: Option<Sender<Ended>>,
    pub(super) meter: Meter,
    pub(super) signals: &'a Signals,
}

/// How a job has ended.
pub(crate) enum Done {
    /// The accounts exist.
    Filled { took: Duration },
    /// The load has run to its end.
    Measured {
        measurement: Box<Measurement>,
        used: Used,
    },
    /// The load was stopped early, after this many failed operations.
    Stopped { errors: u64 },
}

impl Job<'_> {
    /// Number of concurrent clients.
    pub(crate) fn clients(&self) -> usize {
        self.options.clients as usize
    }

    /// Runs the job on this thread, with the driver that `connect` returns.
    pub(crate) fn run<S: Store>(self, connect: impl AsyncFnOnce() -> Result<S>) -> Result<Done> {
        ensure!(self.items.is_none(), "its driver has no items");
        block_on(async {
            let store = connect().await?;
            match self.timeout {
                Some(limit) => self.drive(&ShortTimeout { store, limit }).await,
                None if self.region.is_some() => self.drive(&Opened::new(store, self.clients()).await?).await,
                None => self.drive(&store).await,
            }
        })
    }

    /// Like [`Job::run`], for a job with items.
    pub(crate) fn run_items<D: Driver>(
        mut self,
        items: Items,
        connect: impl AsyncFnOnce() -> Result<D>,
    ) -> Result<Done> {
        self.items = None;
        self.run(async || Ok(AsAccounts::new(connect().await?, items)))
    }

    async fn drive(&self, store: &impl Store) -> Result<Done> {
        // Reading takes milliseconds, so it runs on another thread and does not delay the clients.
        let read = || {
            let meter = self.meter.clone();
            tokio::task::spawn_blocking(move || anyhow::Ok((meter.read()?, meter.switches()?)))
        };
        let Some(plan) = self.options.plan() else {
            let numbers = self.existing..self.options.accounts.unwrap_or(0);
            let prepared = match self.options.prepare {
                _ if self.options.session_lifetime.is_some() => {
                    holdfast_bench::prepare_sessions(store, &self.options, 0..numbers.end).await?
                }
                Some(count) => holdfast_bench::prepare_logins(store, &self.options, 0..count, |_| {}).await?,
                None => holdfast_bench::prepare(store, &self.options, numbers, |_| {}).await?,
            };
            let took = Duration::from_secs_f64(prepared.seconds);
            return Ok(Done::Filled { took });
        };
        let (mut first, mut last, errors) = (None, None, Cell::new(0));
        let mut sessions = None;
        // The generator reports each second, at the end of the warm-up, and at the end.
        let watch = |progress: Progress| {
            errors.set(progress.errors);
            if progress.stage == Stage::WarmingUp && progress.done >= plan.warm_up.as_secs() {
                first = Some(read());
                self.signals.begin();
            } else if progress.is_last {
                last = Some(read());
                let site = self.site.clone();
                let count = move || site.system.stored_sessions(&site);
                sessions = plan.session_lifetime.map(|_| tokio::task::spawn_blocking(count));
            }
        };
        let run = holdfast_bench::run_traced(store, &plan, watch, self.trace.clone(), || {
            self.signals.is_enough()
        });
        let measurement = tokio::select! {
            measurement = run => Box::new(measurement?),
            () = self.signals.stopped() => return Ok(Done::Stopped { errors: errors.get() }),
        };
        let (Some(first), Some(last)) = (first, last) else {
            anyhow::bail!("the load generator has not reported its start and its end");
        };
        let ((first, first_switches), (last, switches)) = (first.await??, last.await??);
        let used = Used {
            switches: Some(switches.since(&first_switches)),
            memory_bytes: Some(self.meter.memory_bytes()?),
            sessions: match sessions {
                Some(count) => Some(count.await??),
                None => None,
            },
            ..Used::between(&first, &last)
        };
        Ok(Done::Measured { measurement, used })
    }
}
