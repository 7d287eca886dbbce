//! The step `bulk`: what bulk work and requests cost each other.
//!
//! The work is done twice. Each time, an open loop first runs alone, so that both runs meet the
//! same caches and the same fresh rows. The first time, the loop ends before the work begins. The
//! second time it goes on, and the operations count that were due while the work ran.

mod trace;
mod work;

use std::num::NonZeroU32;
use std::sync::mpsc;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use holdfast_bench::{Ended, Options, Workload};
use serde::Deserialize;

use self::trace::{Trace, latencies};
use self::work::{Ran, Work};
use super::Turn;
use super::load::OPEN_CLIENTS;
use crate::sample::Figure;
use crate::task::Task;

/// Time limit for the work. The memory of the load generator grows with it.
const LIMIT: Duration = Duration::from_secs(3_600);

/// Bulk work, and the load beside it.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Bulk {
    /// The beginning of the names of its rows.
    row: String,
    work: Work,
    workload: Workload,
    /// Operations per second.
    rate: NonZeroU32,
}

impl Bulk {
    pub(super) fn rows(&self) -> [String; 3] {
        ["each alone", "together", "together ÷ alone"].map(|end| format!("{}: {end}", self.row))
    }

    pub(super) fn check(&self) -> Result<()> {
        if let Work::RealmPurge(share) | Work::ItemPurge(share) = self.work {
            ensure!(
                share > 0.0 && share <= 100.0,
                "the size of a purge must be more than 0, and at most 100"
            );
        }
        Ok(())
    }
}

impl Turn<'_> {
    pub(super) fn bulk(&mut self, bulk: &Bulk) -> Result<()> {
        if matches!(bulk.work, Work::Pass) {
            // The first pass also does the compactions that the fill has left undone.
            self.prepare_work(bulk.work)?;
            self.do_work(bulk.work)?;
        }
        let (trace, mut undisturbed) = self.lead_in(bulk)?;
        trace.stop()?;
        let (idle, mut alone) = self.with_strain(|| self.do_work(bulk.work))?;

        let (mut trace, more) = self.lead_in(bulk)?;
        undisturbed.extend(more);
        let (busy, mut together) = self.with_strain(|| self.do_work(bulk.work))?;
        let disturbed = trace.due_in(&busy.period)?;
        trace.stop()?;

        alone.extend(figures(&idle, &undisturbed));
        together.extend(figures(&busy, &disturbed));
        let quotient = |wanted: Figure| {
            let of = |row: &[(Figure, f64)]| Some(row.iter().find(|(figure, _)| *figure == wanted)?.1);
            Some((wanted, of(&together)? / of(&alone)?))
        };
        let compared = [Figure::P50, Figure::P99, Figure::PerSecond];
        let quotients = compared.into_iter().filter_map(quotient).collect();
        for (row, figures) in bulk.rows().iter().zip([alone, together, quotients]) {
            self.report(row, &figures)?;
        }
        self.wait_until_idle()
    }

    /// Prepares the work, and runs the load alone for half of the part's time. The load goes on.
    fn lead_in(&mut self, bulk: &Bulk) -> Result<(Trace, Vec<Ended>)> {
        self.prepare_work(bulk.work)?;
        self.wait_until_idle()?;
        let options = Options {
            workload: Some(bulk.workload),
            clients: OPEN_CLIENTS,
            rate: Some(bulk.rate.get().into()),
            seconds: LIMIT,
            ..self.options(self.accounts_for(bulk.workload)?, 1)
        };
        let (sender, receiver) = mpsc::channel();
        let load = Task::start(self.driver(options, None, None, Some(sender))?);
        let (mut trace, began) = (Trace::new(load, receiver, bulk.rate), Instant::now());
        sleep(self.part.length() / 2);
        let alone = trace.due_in(&(began..Instant::now()))?;
        Ok((trace, alone))
    }
}

/// The latencies are those of the load. The rate and the time are those of the work.
fn figures(ran: &Ran, operations: &[Ended]) -> Vec<(Figure, f64)> {
    let seconds = (ran.period.end - ran.period.start).as_secs_f64();
    let failed = operations.iter().filter(|operation| operation.failed).count() as u64;
    let mut figures = latencies(operations);
    figures.extend([
        (Figure::Operations, operations.len() as f64),
        (Figure::PerSecond, ran.units as f64 / seconds),
        (Figure::Seconds, seconds),
        (Figure::Errors, (failed + ran.errors) as f64),
    ]);
    figures
}
