//! What happens inside Holdfast's nodes during a load: compactions, batches, log entries and reads.
//!
//! Compactions of level 0 are minutes apart, and a load's rate depends on how many it meets. So a
//! part can let each load go on until it has met some.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::Result;

use super::Turn;
use super::job::Done;
use crate::cluster::Site;
use crate::sample::Figure;
use crate::stores::holdfast::manifest::level_0;
use crate::stores::holdfast::metrics::Counts;
use crate::task::{POLL, Signals, Task};

/// The column family of sessions and logins. Those of deadlines and of the Raft log are compacted
/// far more often, and at less cost.
const FAMILY: &str = "activity";
/// Time between two readings of a node's tables.
const PAUSE: Duration = Duration::from_millis(500);

/// Watches the nodes from the start of a measurement.
pub(super) struct Observer {
    site: Site,
    began: Instant,
    first: Vec<(u64, Counts)>,
    wanted: u64,
    /// The fewest compactions that any node has finished.
    compactions: Arc<AtomicU64>,
    counter: Task<()>,
}

/// What an [`Observer`] has seen.
pub(super) struct Inside {
    compactions: u64,
    nodes: Vec<Counts>,
}

impl Turn<'_> {
    /// How long a load may last that would otherwise have this length.
    pub(super) fn length_max(&self, length: Duration) -> Duration {
        match self.part.compactions > 0 && self.cluster.site.system.is_holdfast() {
            true => length.max(Duration::from_secs(self.part.seconds_max.into())),
            false => length,
        }
    }

    fn looks_inside(&self) -> bool {
        self.part.compactions > 0 || self.part.show.iter().any(|figure| figure.is_only_of_holdfast())
    }

    /// Begins to watch the nodes, if they are Holdfast's and the part needs that.
    pub(super) fn observe(&self) -> Result<Option<Observer>> {
        let (site, began) = (self.cluster.site.clone(), Instant::now());
        if !self.looks_inside() || !site.system.is_holdfast() {
            return Ok(None);
        }
        let nodes = self.cluster.processes.running();
        let with_counts = |id: &u64| Ok((*id, Counts::read(&site, *id)?));
        let first = nodes.iter().map(with_counts).collect::<Result<_>>()?;
        let databases = Vec::from_iter(nodes.iter().map(|id| site.node(*id).data_dir().join("db")));
        let compactions = Arc::new(AtomicU64::new(0));
        let fewest = compactions.clone();
        Ok(Some(Observer {
            site,
            began,
            first,
            wanted: self.part.compactions,
            compactions,
            counter: Task::start(move |signals| count_compactions(&databases, &fewest, signals)),
        }))
    }

    pub(super) fn report_inside(&mut self, row: &str, seconds: f64, inside: Option<Inside>) -> Result<()> {
        let length = (Figure::Seconds, seconds);
        let Some(Inside {
            compactions,
            mut nodes,
        }) = inside
        else {
            return match self.looks_inside() {
                true => self.report(row, &[length]),
                false => Ok(()),
            };
        };
        let sum = |count: fn(&Counts) -> f64| nodes.iter().map(count).sum::<f64>();
        let (reads, writes) = (sum(|node| node.reads), sum(|node| node.writes));
        let missing = self.part.compactions.saturating_sub(compactions);
        let figures = [
            length,
            (Figure::Compactions, compactions as f64),
            (Figure::CompactionsMissing, missing as f64),
            (Figure::CallsPerBatch, (reads + writes) / sum(|node| node.batches)),
            (Figure::WritesPerEntry, writes / sum(|node| node.entries)),
        ];
        self.report(row, &figures)?;
        // Any node may lead, so ids would not be comparable between rounds.
        nodes.sort_by(|one, other| other.reads.total_cmp(&one.reads));
        let (leaders, followers): (Vec<_>, Vec<_>) = nodes.iter().partition(|node| node.is_leader);
        let leaders = leaders.into_iter().map(|node| ("leader".to_owned(), node));
        let followers = (1..).map(|rank| format!("follower {rank}")).zip(followers);
        for (name, node) in leaders.chain(followers) {
            let share = (Figure::ReadShare, 100.0 * node.reads / reads);
            self.report(&format!("{row}: {name}"), &[share])?;
        }
        Ok(())
    }
}

impl Observer {
    /// Ends the load once it has had its compactions, but not before `length_min`.
    pub(super) fn wait_for_compactions(&self, load: &Task<Done>, length_min: Duration) {
        // A load that is cut short still finishes its current second.
        let earliest = self.began + Duration::from_secs_f64(length_min.as_secs_f64().ceil() - 0.5);
        let is_enough =
            || Instant::now() >= earliest && self.compactions.load(Ordering::Relaxed) >= self.wanted;
        // The counter ends only with an error, which `finish` returns.
        while !load.has_ended() && !self.counter.has_ended() && !is_enough() {
            sleep(10 * POLL);
        }
        load.cut_short();
    }

    pub(super) fn finish(self) -> Result<Inside> {
        let compactions = self.compactions.load(Ordering::Relaxed);
        let since = |(id, first): &(u64, Counts)| Ok(Counts::read(&self.site, *id)?.since(first));
        let nodes = self.first.iter().map(since).collect::<Result<_>>()?;
        self.counter.stop()?;
        Ok(Inside { compactions, nodes })
    }
}

/// Only a compaction takes tables out of level 0.
fn count_compactions(databases: &[PathBuf], fewest: &AtomicU64, signals: &Signals) -> Result<()> {
    let mut nodes = vec![(BTreeSet::new(), 0); databases.len()];
    signals.begin();
    while !signals.must_stop() {
        for (database, (before, count)) in databases.iter().zip(&mut nodes) {
            if let Some(tables) = level_0(database, FAMILY)? {
                *count += u64::from(!tables.is_superset(before));
                *before = tables;
            }
        }
        let counts = nodes.iter().map(|(_, count)| *count);
        fewest.store(counts.min().unwrap_or(0), Ordering::Relaxed);
        sleep(PAUSE);
    }
    Ok(())
}
