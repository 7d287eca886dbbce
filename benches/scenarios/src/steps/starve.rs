//! The step `starve`: all nodes are short of CPU time together, as under one quota. Signals do that
//! without the rights that a control group needs.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process};

use super::Turn;

const PERIOD: Duration = Duration::from_millis(100);

impl Turn<'_> {
    pub(super) fn starve(&self, run: Duration, until: f64) -> Result<()> {
        let began = self
            .load_began
            .context("`starve` belongs in the `during` of a load")?;
        let pids = self
            .cluster
            .meter()?
            .pids
            .into_iter()
            .map(|(_, pid)| Pid::from_raw(pid.try_into().ok()?));
        let pids: Vec<Pid> = pids.collect::<Option<_>>().context("a node has no process")?;
        let signal = |signal| pids.iter().try_for_each(|pid| kill_process(*pid, signal));
        while began.elapsed() < self.part.length().mul_f64(until) {
            signal(Signal::STOP)?;
            sleep(PERIOD.saturating_sub(run));
            signal(Signal::CONT)?;
            sleep(run);
        }
        Ok(())
    }
}
