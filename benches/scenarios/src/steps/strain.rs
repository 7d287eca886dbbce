//! What heavy work does to Holdfast's nodes: their most memory, and how long their engine stalls.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use holdfast_client::{CallOptions, v1};
use holdfast_local::Endpoint;

use super::Turn;
use crate::cluster::Site;
use crate::sample::{Figure, mib};
use crate::stores::holdfast::{CALL_LIMIT, client};
use crate::task::{Signals, Task, block_on};
use crate::usage::{peak_memory_bytes, reset_peak_memory};

/// Time between two readings. A node checks its alarms once per second.
const PAUSE: Duration = Duration::from_millis(500);

impl Turn<'_> {
    /// Does `work`. The nodes are watched only if they are Holdfast's and the tables show a result.
    pub(super) fn with_strain<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<(T, Vec<(Figure, f64)>)> {
        let site = self.cluster.site.clone();
        let is_shown =
            self.part.show.contains(&Figure::Stalled) || self.part.show.contains(&Figure::MemoryPeak);
        if !is_shown || !site.system.is_holdfast() {
            return Ok((work()?, Vec::new()));
        }
        let (nodes, pids): (Vec<u64>, Vec<u32>) = self.cluster.meter()?.pids.into_iter().unzip();
        pids.iter().copied().try_for_each(reset_peak_memory)?;
        let watcher = Task::start(move |signals| block_on(stalled_share(&site, &nodes, signals)));
        let done = work()?;
        let peak = pids.into_iter().filter_map(peak_memory_bytes).max();
        let figures = vec![
            (Figure::MemoryPeak, mib(peak.context("no node is running")?)),
            (Figure::Stalled, 100.0 * watcher.stop()?),
        ];
        Ok((done, figures))
    }
}

async fn stalled_share(site: &Site, nodes: &[u64], signals: &Signals) -> Result<f64> {
    let (client, options) = (client(site)?, CallOptions::deadline(CALL_LIMIT));
    let (began, mut stalled) = (Instant::now(), Duration::ZERO);
    signals.begin();
    while !signals.must_stop() {
        let (asked, mut is_stalled) = (Instant::now(), false);
        for node in nodes {
            let address = site.layout_of(*node).address(Endpoint::Admin, *node);
            let status = client.get_status_of(&address, &options).await?;
            let alarms = status.node.context("the status has no node")?.alarms;
            is_stalled |= alarms
                .iter()
                .any(|alarm| alarm.kind() == v1::AlarmKind::WriteStall);
        }
        tokio::time::sleep(PAUSE).await;
        if is_stalled {
            stalled += asked.elapsed();
        }
    }
    Ok(stalled.div_duration_f64(began.elapsed()))
}
