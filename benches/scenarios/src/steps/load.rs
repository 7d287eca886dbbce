//! The steps `fill`, `fill-items`, `first-logins` and `load`, and the figures that they report.

use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use holdfast_bench::{Distribution, Ended, Measurement, Options, Workload};
use serde::Deserialize;

use super::inside::Observer;
use super::job::{Done, Job, Token};
use super::{Beside, Step, Turn};
use crate::cluster::Nodes;
use crate::items::{Items, VALUE_BYTES};
use crate::profile::{self, Recording};
use crate::regions::Region;
use crate::run::in_order;
use crate::sample::{Figure, mib};
use crate::stores::System;
use crate::task::{Signals, Task};
use crate::usage::Used;

/// Accounts per batch, in imports and in `fill`.
const BATCH: u32 = 500;
/// Items per batch, which is the most that a transaction may write.
const ITEM_BATCH: u32 = 100;
/// Clients of a closed loop, unless the load has another number.
const CLIENTS: u32 = 64;
/// Clients of an open loop, enough for all concurrent operations.
pub(super) const OPEN_CLIENTS: u32 = 512;
/// Maximum length of the closed loop that finds the rate of an open loop.
const SATURATION_MAX: Duration = Duration::from_secs(5);
/// Length of one run of an endless load. Its memory grows with this.
const ENDLESS_RUN: Duration = Duration::from_secs(600);

/// What clients do.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Load {
    /// The default is the workload with its number of clients.
    row: Option<String>,
    workload: Workload,
    clients: Option<u32>,
    #[serde(default)]
    distribution: Distribution,
    /// The load lasts only this share of the part's `seconds`.
    length: Option<f64>,
    /// Use at most this many of the part's accounts.
    accounts: Option<u64>,
    /// Create new accounts for this load. Clients assume that an account has its first version, so
    /// their first update of an account that earlier loads have updated would be a conflict.
    #[serde(default)]
    fresh: bool,
    /// Start operations at a fixed rate (an open loop), which is this share of what a closed loop
    /// has reached just before. Latency then counts from when an operation was due.
    share: Option<f64>,
    /// The share is of what a store has reached in an earlier row. If that store is not measured,
    /// each takes its own.
    of: Option<Reached>,
    /// Holdfast's clients spread their reads over all voters.
    #[serde(default)]
    spread: bool,
    /// Each client has connections of its own, as on a fleet of application servers.
    #[serde(default)]
    fleet: bool,
    /// An open loop with this many operations per second.
    rate: Option<u32>,
    /// Holdfast gives the clients a share of this many requests per second. They never retry, and
    /// run with a lower priority.
    limit: Option<u32>,
    /// Work on these items instead of accounts.
    items: Option<Items>,
    /// Clients give up on a call after this time.
    timeout_ms: Option<u64>,
    /// The clients run in this region, and read from its replicas if it has any.
    pub(super) region: Option<Region>,
    /// Holdfast's reads accept a state of this age.
    stale_ms: Option<u64>,
    /// Call with a token instead of a certificate. This needs `tuning.tls`.
    token: Option<Token>,
    /// The stores that cannot do this.
    #[serde(default)]
    pub(super) except: Vec<&'static dyn System>,
    /// Steps that run while the load is measured.
    #[serde(default)]
    pub(super) during: Vec<Step>,
    pub(super) beside: Option<Beside>,
    /// A second load. The two take turns at being first, and this one reports their ratio.
    pub(super) against: Option<Box<Load>>,
}

/// The rate of a store in an earlier row.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Reached {
    store: &'static dyn System,
    row: String,
}

impl Load {
    pub(super) fn check(&self, earlier_rows: &[String]) -> Result<()> {
        let is_share = |share| (0.01..=100.0).contains(&share);
        ensure!(
            self.share.is_none_or(is_share),
            "`share` must be between 0.01 and 100"
        );
        let is_length = |length| (0.01..=1.0).contains(&length) && self.during.is_empty();
        ensure!(
            self.length.is_none_or(is_length),
            "`length` must be between 0.01 and 1, in a load without `during`"
        );
        let has_third = self
            .against
            .as_ref()
            .is_some_and(|second| second.against.is_some());
        ensure!(!has_third, "the load in `against` cannot have `against` itself");
        let counts = [
            self.clients.map(u64::from),
            self.accounts,
            self.timeout_ms,
            self.rate.map(u64::from),
            self.limit.map(u64::from),
        ];
        ensure!(
            !counts.contains(&Some(0)),
            "`clients`, `accounts`, `timeout_ms`, `rate` and `limit` must be at least 1"
        );
        ensure!(
            self.share.is_none() || self.rate.is_none(),
            "a load cannot have both `share` and `rate`"
        );
        ensure!(self.of.is_none() || self.share.is_some(), "`of` needs `share`");
        if let Some(Reached { row, .. }) = &self.of {
            ensure!(earlier_rows.contains(row), "no earlier step has the row `{row}`");
        }
        ensure!(
            self.region.is_none()
                || (self.during.is_empty() && self.beside.is_none() && self.share.is_none()),
            "a load with `region` cannot have `during`, `beside` or `share`"
        );
        Ok(())
    }

    /// Whether this load or the one beside it has a share.
    pub(super) fn has_limit(&self) -> bool {
        self.limit.is_some() || matches!(&self.beside, Some(Beside::Load(load)) if load.has_limit())
    }

    pub(super) fn row(&self) -> String {
        let (workload, clients) = (self.workload.name(), self.clients.unwrap_or(CLIENTS));
        let usual = || {
            format!(
                "{workload}, {clients} client{}",
                if clients == 1 { "" } else { "s" }
            )
        };
        self.row.clone().unwrap_or_else(usual)
    }
}

impl Turn<'_> {
    pub(super) fn fill(&mut self, row: Option<&str>, share: f64) -> Result<()> {
        let accounts = ((self.part.accounts as f64 * share).ceil() as u64).max(self.cluster.filled);
        self.measure_fill(
            row,
            accounts - self.cluster.filled,
            self.options(accounts, 1),
            None,
        )?;
        self.cluster.filled = accounts;
        Ok(())
    }

    pub(super) fn fill_items(&mut self, row: Option<&str>, items: Items) -> Result<()> {
        self.cluster.site.system.declare_items(&self.cluster.site)?;
        self.measure_fill(
            row,
            items.count.get(),
            self.options(items.count.get(), 1),
            Some(items),
        )
    }

    pub(super) fn first_logins(&mut self, row: Option<&str>, share: f64) -> Result<()> {
        let accounts = (self.accounts() as f64 * share).ceil() as u64;
        let options = Options {
            prepare: Some(accounts),
            ..self.options(accounts, 1)
        };
        self.cluster.logged_in = accounts;
        self.measure_fill(row, accounts, options, None)
    }

    fn measure_fill(
        &mut self,
        row: Option<&str>,
        new: u64,
        options: Options,
        items: Option<Items>,
    ) -> Result<()> {
        let meter = self.cluster.meter()?;
        let first = meter.read()?;
        let recording = row.map(|_| self.record()).transpose()?.flatten();
        let (took, mut figures) = self.with_strain(|| self.create(options, items))?;
        self.wait_until_idle()?;
        let used = Used::between(&first, &meter.read()?);
        self.add_profile(row.unwrap_or_default(), recording)?;
        let (new, seconds) = (new as f64, took.as_secs_f64());
        figures.extend([(Figure::Seconds, seconds), (Figure::PerSecond, new / seconds)]);
        figures.extend(per_operation(used, new));
        row.map_or(Ok(()), |row| self.report(row, &figures))
    }

    /// Returns how long that took.
    pub(super) fn create(&self, options: Options, items: Option<Items>) -> Result<Duration> {
        let Done::Filled { took } = self.start(options, items, None)?.finish()? else {
            bail!("the accounts were not created");
        };
        Ok(took)
    }

    pub(super) fn load(&mut self, load: &Load) -> Result<()> {
        let Some(against) = &load.against else {
            return self.measure(load).map(drop);
        };
        let mut per_second = [0.0; 2];
        for (side, load) in in_order(vec![(0, load), (1, against)], self.round) {
            per_second[side] = self.measure(load)?;
        }
        self.report(&load.row(), &[(Figure::Ratio, per_second[0] / per_second[1])])
    }

    /// Runs one load, and returns its operations per second.
    fn measure(&mut self, load: &Load) -> Result<f64> {
        let (mut options, row) = (self.prepare(load)?, load.row());
        let length_min = options.seconds;
        options.seconds = self.length_max(length_min);
        let nodes = self.cluster.meter()?.pids;
        let (due, term) = (options.rate, self.term(load)?);
        let (mut rates, mut recording, mut inside) = (None, None, None);
        let (measurement, used) = self.with(load.beside.as_ref(), &row, |turn| {
            if let Some(region) = load.region {
                let (watched, network) = (turn.watched(region)?, turn.cluster.site.network()?);
                network.move_to(Some(region))?;
                let task = turn.start(options, load.items, Some(load))?;
                recording = turn.record()?;
                rates = Some(turn.rates(&watched)?);
                let done = measured(task);
                return network.move_to(None).and(done);
            }
            let task = turn.start(options, load.items, Some(load))?;
            recording = turn.record()?;
            let observer = turn.observe()?;
            if !task.has_ended() {
                turn.during(&load.during)?;
            }
            if let Some(observer) = &observer {
                observer.wait_for_compactions(&task, length_min);
            }
            let done = measured(task)?;
            inside = observer.map(Observer::finish).transpose()?;
            Ok(done)
        })?;
        for (class, errors) in &measurement.errors_by_class {
            eprintln!(
                "{:>22}{} x {class}, for example: {}",
                "", errors.count, errors.first
            );
        }
        let mut figures = of_clients(&measurement);
        figures.extend(
            rates
                .iter()
                .flat_map(|rates| rates.figures(measurement.throughput)),
        );
        figures.extend(due.map(|due| (Figure::Due, due)));
        if let Some((first, last)) = term.zip(self.term(load)?) {
            figures.push((Figure::Elections, last.saturating_sub(first) as f64));
        }
        // The counters of a process end with it, and they include the work beside the load.
        if nodes == self.cluster.meter()?.pids && matches!(load.beside, None | Some(Beside::Expiry {})) {
            figures.extend(per_operation(used, measurement.throughput * measurement.seconds));
        }
        self.add_profile(&row, recording)?;
        self.report(&row, &figures)?;
        self.report_inside(&row, measurement.seconds, inside)?;
        self.judge_expiry(&row, &measurement, used.sessions)?;
        self.wait_until_idle()?;
        Ok(measurement.throughput)
    }

    /// Begins to record the stacks of the nodes, if a profile is asked for.
    fn record(&self) -> Result<Option<Recording>> {
        if self.samples.profiles.is_none() || self.cluster.site.system.name() != profile::STORE {
            return Ok(None);
        }
        let pids = self.cluster.meter()?.pids.into_iter().map(|(_, pid)| pid);
        Recording::begin(pids, &self.cluster.site.home).map(Some)
    }

    fn add_profile(&mut self, row: &str, recording: Option<Recording>) -> Result<()> {
        match self.samples.profiles.as_mut().zip(recording) {
            Some((profiles, recording)) => profiles.add(&self.part.name, row, recording),
            None => Ok(()),
        }
    }

    /// The leader's term, if the tables show elections and this load may cause some.
    fn term(&self, load: &Load) -> Result<Option<u64>> {
        if load.during.is_empty() || !self.part.show.contains(&Figure::Elections) {
            return Ok(None);
        }
        // This waits until there is a leader.
        self.cluster.ids(Nodes::Leader)?;
        self.cluster.site.system.term(&self.cluster.site)
    }

    /// Runs the steps of a load whose measurement has just begun.
    fn during(&mut self, steps: &[Step]) -> Result<()> {
        let began = Instant::now();
        self.load_began = Some(began);
        self.take_all(steps)?;
        self.load_began = None;
        let took = began.elapsed();
        ensure!(
            took <= self.part.length(),
            "the load ended before its steps, which took {took:.1?}; give it more --seconds"
        );
        Ok(())
    }

    /// Starts a load that runs until it is stopped, and then returns the number of its errors.
    pub(super) fn endless_load(&mut self, load: &Load) -> Result<Task<u64>> {
        let options = Options {
            seconds: ENDLESS_RUN,
            ..self.prepare(load)?
        };
        let drive = self.driver(options, load.items, Some(load), None)?;
        Ok(Task::start(move |signals| {
            let mut all_errors = 0;
            loop {
                match drive(signals)? {
                    Done::Measured { measurement, .. } => all_errors += measurement.errors,
                    Done::Stopped { errors } => return Ok(all_errors + errors),
                    Done::Filled { .. } => bail!("the load has no workload"),
                }
            }
        }))
    }

    /// Creates the load's accounts and finds its rate, if it needs that. Returns its options.
    fn prepare(&mut self, load: &Load) -> Result<Options> {
        let existing = match load.items {
            Some(items) => items.count.get(),
            None => self.accounts_for(load.workload)?,
        };
        let accounts = existing.min(load.accounts.unwrap_or(u64::MAX));
        let mut options = Options {
            workload: Some(load.workload),
            clients: load.clients.unwrap_or(CLIENTS),
            distribution: load.distribution,
            session_lifetime: self
                .cluster
                .session_lifetime
                .filter(|_| load.workload.needs_logins()),
            seconds: self.part.length().mul_f64(load.length.unwrap_or(1.0)),
            ..self.options(accounts, 1)
        };
        if load.fresh {
            self.cluster.last_seed += 1;
            options.seed = self.cluster.last_seed;
            self.create(self.options(accounts, options.seed), load.items)?;
            self.wait_until_idle()?;
        }
        if let Some((share, of)) = load.share.zip(load.of.as_ref()) {
            options.rate = Some((self.reached(of)? * share).max(1.0));
        } else if let Some(share) = load.share {
            let closed = Options {
                seconds: options.seconds.min(SATURATION_MAX),
                ..options.clone()
            };
            let (reached, _) = measured(self.start(closed, load.items, None)?)?;
            options.rate = Some((reached.throughput * share).max(1.0));
        }
        options.rate = options.rate.or(load.rate.map(f64::from));
        if options.rate.is_some() {
            options.clients = OPEN_CLIENTS;
        }
        Ok(options)
    }

    fn reached(&self, of: &Reached) -> Result<f64> {
        let store = match self.part.stores.contains(&of.store) {
            true => of.store,
            false => self.cluster.site.system,
        };
        let at = (&*self.part.name, self.round);
        let found = self.samples.last(at, store.name(), &of.row, Figure::PerSecond);
        found.with_context(|| format!("{} has no row `{}` yet", store.name(), of.row))
    }

    /// Number of accounts that a workload can use.
    pub(super) fn accounts_for(&self, workload: Workload) -> Result<u64> {
        if !workload.needs_logins() {
            return Ok(self.accounts());
        }
        ensure!(
            self.cluster.logged_in > 0,
            "whole logins need the step `first-logins`"
        );
        Ok(self.cluster.logged_in)
    }

    /// The options that all loads share. Without a workload, they create the accounts.
    pub(super) fn options(&self, accounts: u64, seed: u32) -> Options {
        Options {
            workload: None,
            clients: CLIENTS,
            rate: None,
            seconds: self.part.length(),
            warm_up: Duration::from_secs(self.part.warm_up_seconds),
            accounts: Some(accounts),
            distribution: Distribution::Uniform,
            prepare: None,
            shape: self.part.shape,
            record_bytes: None,
            batch: BATCH,
            seed,
            first_new: None,
            session_lifetime: None,
        }
    }

    /// Starts the load generator, and waits until its measurement begins.
    pub(super) fn start(
        &self,
        options: Options,
        items: Option<Items>,
        load: Option<&Load>,
    ) -> Result<Task<Done>> {
        Ok(Task::start(self.driver(options, items, load, None)?))
    }

    /// A function that runs the load generator against this cluster, on any thread.
    pub(super) fn driver(
        &self,
        mut options: Options,
        items: Option<Items>,
        load: Option<&Load>,
        trace: Option<Sender<Ended>>,
    ) -> Result<impl Fn(&Signals) -> Result<Done> + use<>> {
        let (site, meter) = (self.cluster.site.clone(), self.cluster.meter()?);
        let timeout = load.and_then(|load| load.timeout_ms).map(Duration::from_millis);
        // Only `fill` goes on where it has stopped. The accounts of other seeds are all new.
        let existing = if options.seed == 1 && items.is_none() {
            self.cluster.filled
        } else {
            0
        };
        if items.is_some() {
            (options.record_bytes, options.batch) = (Some(VALUE_BYTES), ITEM_BATCH);
        }
        let limit = load.and_then(|load| load.limit);
        let region = load.and_then(|load| load.region);
        let staleness = load.and_then(|load| load.stale_ms).map(Duration::from_millis);
        let token = load.and_then(|load| load.token);
        let has_events = load.is_some_and(|load| !load.during.is_empty());
        let spreads_reads = load.is_some_and(|load| load.spread);
        let is_fleet = load.is_some_and(|load| load.fleet);
        Ok(move |signals: &Signals| {
            let job = Job {
                site: &site,
                spreads_reads,
                is_fleet,
                options: options.clone(),
                existing,
                timeout,
                has_events,
                items,
                limit,
                region,
                staleness,
                token,
                trace: trace.clone(),
                meter: meter.clone(),
                signals,
            };
            site.system.drive(&site, job)
        })
    }
}

/// Waits for the end of a load.
pub(super) fn measured(task: Task<Done>) -> Result<(Box<Measurement>, Used)> {
    match task.finish()? {
        Done::Measured { measurement, used } => Ok((measurement, used)),
        Done::Filled { .. } | Done::Stopped { .. } => bail!("the load was not measured"),
    }
}

/// What the clients have seen.
fn of_clients(measurement: &Measurement) -> Vec<(Figure, f64)> {
    let ms = |us: u64| us as f64 / 1e3;
    let generator_busy = measurement.generator.cpu_seconds / measurement.seconds;
    let mut figures = vec![
        (Figure::PerSecond, measurement.throughput),
        (Figure::P50, ms(measurement.all.p50_us)),
        (Figure::P99, ms(measurement.all.p99_us)),
        (Figure::Slowest, ms(measurement.all.max_us)),
        (
            Figure::Errors,
            (measurement.errors + measurement.never_begun) as f64,
        ),
        (Figure::GeneratorBusy, 100.0 * generator_busy),
    ];
    let checks = measurement.operations.get("check");
    figures.extend(checks.map(|checks| (Figure::P99OfChecks, ms(checks.p99_us))));
    figures.extend(
        measurement
            .longest_without_write_ms
            .map(|gap| (Figure::WriteGap, gap as f64)),
    );
    figures
}

/// What the nodes have used for each of these operations.
pub(super) fn per_operation(used: Used, operations: f64) -> Vec<(Figure, f64)> {
    let mut figures = vec![
        (Figure::PerCore, operations / used.busiest_cpu_seconds),
        (Figure::CpuTime, used.cpu_seconds * 1e6 / operations),
        (Figure::BytesWritten, used.written_bytes as f64 / operations),
        (Figure::BytesRead, used.read_bytes as f64 / operations),
    ];
    figures.extend(
        used.file_reads
            .map(|reads| (Figure::FileReads, reads as f64 / operations)),
    );
    figures.extend(
        used.switches
            .map(|count| (Figure::Switches, count as f64 / operations)),
    );
    figures.extend(used.memory_bytes.map(|bytes| (Figure::Memory, mib(bytes))));
    figures
}
