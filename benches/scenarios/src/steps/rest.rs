//! Nodes at rest: waiting until they are idle, and what they occupy.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::Result;

use super::Turn;
use crate::cluster::{Nodes, START_LIMIT};
use crate::sample::{Figure, mib};
use crate::stores::{System, holdfast};
use crate::task::{POLL, Task};
use crate::usage::{Used, allocated};

/// Time between two readings. The kernel counts CPU time in steps of 10 ms.
const WINDOW: Duration = Duration::from_millis(400);
/// What all nodes together may use in a window and still be idle. Heartbeats and timers need less,
/// and a single compaction needs more.
const CPU_SECONDS_MAX: f64 = 0.08;
const WRITTEN_BYTES_MAX: u64 = 1 << 20;
/// The nodes may work off a load for this many times its length, and at most for the time below.
const PATIENCE: u32 = 20;
const PATIENCE_MAX: Duration = Duration::from_secs(600);

impl Turn<'_> {
    /// Waits until the nodes are idle, so that the next load is not charged for background work of
    /// this one. Nodes that stay busy are reported, but are no error.
    pub(super) fn wait_until_idle(&self) -> Result<()> {
        let (began, limit) = (Instant::now(), PATIENCE_MAX.min(PATIENCE * self.part.length()));
        // Each replica has heartbeats and probes of its own, and costs the leader some more.
        let allowance = 1.0 + self.cluster.site.replicas.len() as f64 / 2.0;
        let of_voters = |used: Used| Used {
            cpu_seconds: used.cpu_seconds / allowance,
            ..used
        };
        while !is_idle(of_voters(self.used_in(WINDOW)?)) {
            if began.elapsed() >= limit {
                eprintln!("{:>22}the nodes are still busy after {limit:?}", "");
                break;
            }
        }
        Ok(())
    }

    fn used_in(&self, time: Duration) -> Result<Used> {
        let meter = self.cluster.meter()?;
        let first = meter.read()?;
        sleep(time);
        Ok(Used::between(&first, &meter.read()?))
    }

    pub(super) fn settle(&mut self, row: Option<&str>) -> Result<()> {
        self.cluster.site.system.flush(&self.cluster.site)?;
        self.wait_until_idle()?;
        let Some(row) = row else { return Ok(()) };
        let cores = self.used_in(self.part.length())?.cpu_seconds / self.part.seconds;
        self.report(row, &[(Figure::IdleCpu, 100.0 * cores)])
    }

    pub(super) fn size(&mut self, row: &str) -> Result<()> {
        let (meter, site) = (self.cluster.meter()?, &self.cluster.site);
        let (mut disk, mut logs) = (0, None);
        for (id, _) in &meter.pids {
            disk += allocated(&site.node(*id).data_dir())?;
            if let Some(bytes) = site.system.log_files_bytes(&site.node(*id))? {
                *logs.get_or_insert(0) += bytes;
            }
        }
        let nodes = meter.pids.len().max(1) as u64;
        let mut figures = vec![(Figure::Memory, mib(meter.memory_bytes()?))];
        figures.extend(self.disk_figures(disk / nodes));
        if let Some(logs) = logs {
            let tables = disk.saturating_sub(logs) / nodes;
            figures.extend([
                (Figure::Tables, mib(tables)),
                (Figure::Logs, mib(logs / nodes)),
                (Figure::TablesPerAccount, tables as f64 / self.accounts() as f64),
            ]);
        }
        self.report(row, &figures)
    }

    /// A store's cache never shrinks, even if it has taken more memory than Holdfast.
    pub(super) fn match_memory(&mut self, row: &str) -> Result<()> {
        let site = self.cluster.site.clone();
        let memory_of = |store: &str| {
            let at = (&*self.part.name, self.round);
            Some(self.samples.last(at, store, row, Figure::Memory)? as u64)
        };
        let both = memory_of(holdfast::Holdfast::Measured.name()).zip(memory_of(site.system.name()));
        let Some((wanted, taken)) =
            both.filter(|(wanted, taken)| wanted > taken && !site.system.is_holdfast())
        else {
            return Ok(());
        };
        let cache_mib = site.tuning.memory_mib + wanted - taken;
        eprintln!(
            "{:>20}  restarts with a cache of {cache_mib} MiB",
            site.system.name()
        );
        for id in self.cluster.ids(Nodes::All)? {
            site.system.resize_cache(&site.node(id), cache_mib)?;
            self.cluster.processes.stop(id, "TERM", START_LIMIT)?;
        }
        self.cluster.restart()
    }

    pub(super) fn disk_figures(&self, bytes: u64) -> [(Figure, f64); 2] {
        let per_account = bytes as f64 / self.accounts() as f64;
        [(Figure::Disk, mib(bytes)), (Figure::DiskPerAccount, per_account)]
    }

    /// Starts a task that returns the most bytes that any of the running nodes has had on its disk.
    pub(super) fn watch_disk(&self) -> Result<Task<u64>> {
        let (site, nodes) = (self.cluster.site.clone(), self.cluster.ids(Nodes::All)?);
        Ok(Task::start(move |signals| {
            signals.begin();
            let mut most = 0;
            while !signals.must_stop() {
                for id in &nodes {
                    most = most.max(allocated(&site.node(*id).data_dir())?);
                }
                sleep(10 * POLL);
            }
            Ok(most)
        }))
    }
}

fn is_idle(in_window: Used) -> bool {
    in_window.cpu_seconds <= CPU_SECONDS_MAX && in_window.written_bytes <= WRITTEN_BYTES_MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_that_compute_or_write_are_not_idle() {
        let used = |cpu_seconds, written_bytes| Used {
            cpu_seconds,
            written_bytes,
            ..Used::default()
        };
        assert!(is_idle(used(0.02, 16 << 10)), "heartbeats");
        assert!(!is_idle(used(0.4, 0)), "one busy core");
        assert!(
            !is_idle(used(0.02, 20 << 20)),
            "a compaction that waits for the disk"
        );
    }
}
