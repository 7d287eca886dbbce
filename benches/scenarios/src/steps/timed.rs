//! Work on a whole store, such as a backup or a new member: its time, and what it uses per account.

use std::fs;
use std::process::Command;
use std::time::Instant;

use anyhow::Result;

use super::load::per_operation;
use super::{Beside, Step, Turn};
use crate::cluster::{Nodes, START_LIMIT};
use crate::sample::Figure;
use crate::slow_disk::evict;
use crate::stores::output_of;
use crate::usage::Used;

impl Turn<'_> {
    /// Does `work`, and returns its time and what nodes and commands have used for it. The usage
    /// includes the background work that it leaves behind, such as compaction.
    pub(super) fn timed(&mut self, work: impl FnOnce(&mut Self) -> Result<()>) -> Result<Vec<(Figure, f64)>> {
        let (first, began) = (Used::by_children()?, Instant::now());
        work(self)?;
        let mut figures = vec![(Figure::Seconds, began.elapsed().as_secs_f64())];
        self.wait_until_idle()?;
        let used = Used::between(&[first], &[Used::by_children()?]);
        figures.extend(per_operation(used, self.accounts() as f64));
        Ok(figures)
    }

    pub(super) fn time(&mut self, row: &str, steps: &[Step], beside: Option<&Beside>) -> Result<()> {
        let figures = self.with(beside, row, |turn| {
            if matches!(beside, None | Some(Beside::Size {})) {
                return turn.timed(|turn| turn.take_all(steps));
            }
            // The nodes do not become idle, and their usage would include the work beside.
            let began = Instant::now();
            turn.take_all(steps)?;
            Ok(vec![(Figure::Seconds, began.elapsed().as_secs_f64())])
        })?;
        self.report(row, &figures)
    }

    /// Leaves all files out of the page cache, so that the next step reads the disk too.
    pub(super) fn copy(&mut self, row: &str) -> Result<()> {
        let site = self.cluster.site.clone();
        let node = self.cluster.ids(Nodes::Follower)?[0];
        let (from, to) = (site.node(node).data_dir(), site.home.join("copy"));
        // A compaction would delete files during the copy.
        self.cluster.processes.signal(node, "STOP")?;
        evict(&site.home)?;
        let figures = self.timed(|_| {
            output_of(
                Command::new("cp")
                    .args(["-r", "--reflink=never"])
                    .args([&from, &to]),
            )?;
            // This syncs each file.
            evict(&to)
        })?;
        fs::remove_dir_all(&to)?;
        evict(&site.home)?;
        self.cluster.processes.signal(node, "CONT")?;
        self.cluster.wait_for(node, START_LIMIT)?;
        self.report(row, &figures)
    }
}
