//! Read replicas in other regions: how they catch up, and what they cost the leader.

use std::collections::VecDeque;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use holdfast_local::wait_until;

use super::Turn;
use crate::cluster::{Nodes, WORK_LIMIT};
use crate::regions::Region;
use crate::sample::{Figure, mib};
use crate::stores::{holdfast, output_of};
use crate::task::{POLL, Task};
use crate::usage::{Meter, Used, allocated, memory_bytes};

/// Time limit for the leader to shorten its log after a snapshot.
const PURGE_LIMIT: Duration = Duration::from_secs(20);

/// The leader, and the replicas of a load's region.
pub(super) struct Watched {
    leader: Meter,
    replicas: Meter,
}

/// What the [`Watched`] nodes have used per second.
pub(super) struct Rates {
    leader_cores: f64,
    /// `None` if the region has no replica.
    replica_cores: Option<f64>,
    sent_bytes: f64,
}

impl Rates {
    /// The figures of a load with this many operations per second.
    pub(super) fn figures(&self, per_second: f64) -> Vec<(Figure, f64)> {
        let mut figures = vec![
            (Figure::LeaderBusy, 100.0 * self.leader_cores),
            (Figure::LeaderCpuTime, self.leader_cores * 1e6 / per_second),
            (Figure::BytesSent, self.sent_bytes / per_second),
        ];
        if let Some(cores) = self.replica_cores {
            figures.push((Figure::ReplicaCpuTime, cores * 1e6 / per_second));
            figures.push((Figure::ReplicaToLeader, cores / self.leader_cores));
        }
        figures
    }
}

impl Turn<'_> {
    pub(super) fn watched(&self, region: Region) -> Result<Watched> {
        let meter = |ids: Vec<u64>| -> Result<Meter> {
            let mut meter = self.cluster.meter()?;
            meter.pids.retain(|(id, _)| ids.contains(id));
            Ok(meter)
        };
        Ok(Watched {
            leader: meter(self.cluster.ids(Nodes::Leader)?)?,
            replicas: meter(self.cluster.site.replicas_in(region))?,
        })
    }

    /// Watches the nodes for the length of a load.
    pub(super) fn rates(&self, watched: &Watched) -> Result<Rates> {
        let network = self.cluster.site.network()?;
        let (began, sent) = (Instant::now(), network.sent_bytes()?);
        let (leader, replicas) = (watched.leader.read()?, watched.replicas.read()?);
        sleep(self.part.length().saturating_sub(began.elapsed()));
        let (seconds, sent) = (began.elapsed().as_secs_f64(), network.sent_bytes()? - sent);
        let leader = Used::between(&leader, &watched.leader.read()?);
        let used = Used::between(&replicas, &watched.replicas.read()?);
        Ok(Rates {
            leader_cores: leader.cpu_seconds / seconds,
            replica_cores: (!replicas.is_empty()).then_some(used.cpu_seconds / seconds),
            sent_bytes: sent as f64 / seconds,
        })
    }

    pub(super) fn idle_leader(&mut self, row: &str) -> Result<()> {
        let rates = self.rates(&self.watched(Region::Voters)?)?;
        self.report(row, &[(Figure::LeaderBusy, 100.0 * rates.leader_cores)])
    }

    pub(super) fn leader_size(&mut self, row: &str) -> Result<()> {
        let (id, shard) = holdfast::status_of_leader(&self.cluster.site)?;
        let data = self.cluster.site.node(id).data_dir();
        let entries = shard.last_log_index.saturating_sub(shard.purged_index);
        let figures = [
            (
                Figure::Memory,
                mib(memory_bytes(self.cluster.processes.pid(id)?)?),
            ),
            (Figure::Disk, mib(allocated(&data)?)),
            (Figure::LogDisk, mib(holdfast::log_bytes(&self.cluster.site, id)?)),
            (Figure::LogEntries, entries as f64),
        ];
        self.report(row, &figures)
    }

    pub(super) fn shorten_log(&mut self) -> Result<()> {
        let site = &self.cluster.site;
        output_of(&mut holdfast::command(site, "cluster snapshot"))?;
        let is_short = || holdfast::status_of_leader(site).is_ok_and(|(_, shard)| shard.purged_index > 0);
        wait_until(PURGE_LIMIT, is_short);
        ensure!(
            is_short(),
            "the leader keeps its whole log, so it would send no snapshot; give it more --accounts"
        );
        self.wait_until_idle()
    }

    pub(super) fn add_replica(&mut self, region: Region, row: Option<&str>) -> Result<()> {
        let id = self.cluster.add_replica(region)?;
        match row {
            Some(row) => self.catch_up(id, row),
            None => self.cluster.wait_for(id, WORK_LIMIT),
        }
    }

    pub(super) fn bring_back(&mut self, id: u64, row: &str) -> Result<()> {
        self.cluster.spawn(id)?;
        self.catch_up(id, row)
    }

    /// Measures a node that has just been started, until it has caught up.
    fn catch_up(&mut self, id: u64, row: &str) -> Result<()> {
        let network = self.cluster.site.network()?;
        let (began, sent) = (Instant::now(), network.sent_bytes()?);
        let best_second = self.watch_best_second();
        self.cluster.wait_for(id, WORK_LIMIT)?;
        let seconds = began.elapsed().as_secs_f64();
        let figures = [
            (Figure::Seconds, seconds),
            (Figure::PerSecond, self.accounts() as f64 / seconds),
            (
                Figure::Sent,
                mib(self.cluster.site.network()?.sent_bytes()? - sent),
            ),
            (Figure::SentInBestSecond, mib(best_second.stop()?)),
        ];
        self.report(row, &figures)?;
        self.wait_until_idle()
    }

    /// Finds the most bytes that leave the voters' region within one second.
    fn watch_best_second(&self) -> Task<u64> {
        let site = self.cluster.site.clone();
        Task::start(move |signals| {
            let (mut last_second, mut most) = (VecDeque::new(), 0);
            signals.begin();
            while !signals.must_stop() {
                let (now, sent) = (Instant::now(), site.network()?.sent_bytes()?);
                last_second.push_back((now, sent));
                last_second.retain(|(then, _)| now - *then <= Duration::from_secs(1));
                most = most.max(sent - last_second[0].1);
                sleep(2 * POLL);
            }
            Ok(most)
        })
    }
}
