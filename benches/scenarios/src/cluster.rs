//! The running nodes of one store. They share one disk. They listen on loopback, unless the part
//! has [regions](crate::regions).

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use holdfast_local::{Layout, LocalNode, Processes, free_base_port_from, wait_until};
use serde::Deserialize;

use crate::regions::{Network, Region};
use crate::scenario::{Part, Tuning};
use crate::slow_disk::SlowDisk;
use crate::stores::System;
use crate::task::POLL;
use crate::usage::Meter;

/// Time limit for a node to stop when it is asked to.
pub(crate) const STOP_LIMIT: Duration = Duration::from_secs(15);
/// Time limit for a new cluster to respond, and for an election.
pub(crate) const START_LIMIT: Duration = Duration::from_secs(120);
/// Time limit for work that grows with the data: catching up, or a command of `holdfast`.
pub(crate) const WORK_LIMIT: Duration = Duration::from_secs(6 * 3_600);

/// Far from the ports of `cargo xtask up` and of an installed store.
const FIRST_BASE_PORT: u16 = 18_600;

/// Where a cluster is. Other threads reach it with a copy of this.
#[derive(Debug, Clone)]
pub(crate) struct Site {
    pub(crate) system: &'static dyn System,
    /// The program of the store's server.
    pub(crate) program: PathBuf,
    /// The directory with all files of the cluster.
    pub(crate) home: PathBuf,
    pub(crate) layout: Layout,
    pub(crate) tuning: Tuning,
    pub(crate) network: Option<Arc<Network>>,
    /// The region of each read replica.
    pub(crate) replicas: BTreeMap<u64, Region>,
}

impl Site {
    pub(crate) fn node(&self, id: u64) -> LocalNode {
        LocalNode::new(id, &self.home)
    }

    pub(crate) fn network(&self) -> Result<&Network> {
        self.network
            .as_deref()
            .context("regions need a part with a step `replica`")
    }

    pub(crate) fn region_of(&self, id: u64) -> Region {
        self.replicas.get(&id).copied().unwrap_or(Region::Voters)
    }

    pub(crate) fn replicas_in(&self, region: Region) -> Vec<u64> {
        let ids = self.replicas.keys().copied();
        ids.filter(|id| self.region_of(*id) == region).collect()
    }

    /// The layout that has the addresses of this node.
    pub(crate) fn layout_of(&self, id: u64) -> Layout {
        Layout {
            host: self
                .replicas
                .get(&id)
                .map_or(self.layout.host, |region| region.host()),
            ..self.layout.clone()
        }
    }
}

/// The nodes that a step is about.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Nodes {
    Leader,
    /// The node after the leader.
    Follower,
    All,
    #[serde(untagged)]
    Id(u64),
}

/// A running store. Dropping it ends its processes.
pub(crate) struct Cluster {
    pub(crate) site: Site,
    pub(crate) processes: Processes,
    /// Number of nodes, running or not. Their ids start at 1.
    nodes: u64,
    pub(crate) slow_disk: Option<SlowDisk>,
    /// The last seed of accounts that a load has used.
    pub(crate) last_seed: u32,
    /// Number of accounts that the step `fill` has created.
    pub(crate) filled: u64,
    /// Number of accounts that have had their first login.
    pub(crate) logged_in: u64,
    /// Number of sessions that outlast all loads.
    pub(crate) dormant_sessions: u64,
    /// How long a new session lasts, once that is short.
    pub(crate) session_lifetime: Option<Duration>,
}

impl Cluster {
    /// Starts an empty cluster in a new folder of `directory`, and waits until it responds.
    pub(crate) fn start(
        system: &'static dyn System,
        part: &Part,
        holdfast: &Path,
        directory: &Path,
    ) -> Result<Self> {
        Self::start_nodes(system, part.tuning.nodes, part, holdfast, directory)
    }

    /// The same with another number of nodes than the part's.
    pub(crate) fn start_nodes(
        system: &'static dyn System,
        nodes: u64,
        part: &Part,
        holdfast: &Path,
        directory: &Path,
    ) -> Result<Self> {
        let home = directory.join(system.name());
        fs::create_dir(&home).with_context(|| format!("cannot create {}", home.display()))?;
        let base_port = free_base_port_from(FIRST_BASE_PORT).context("there are no free ports")?;
        let mut layout = Layout::new(base_port, &uuid::Uuid::now_v7().to_string());
        layout.founders = nodes;
        let mut network = None;
        if part.needs_regions() {
            network = Some(Arc::new(Network::new(&home)?));
            layout.host = Region::Voters.host();
        }
        let mut cluster = Cluster {
            slow_disk: part.needs_slow_disk().then(|| SlowDisk::new(&home)).transpose()?,
            site: Site {
                system,
                program: system.program(holdfast)?,
                home,
                layout,
                network,
                replicas: BTreeMap::new(),
                tuning: part.tuning,
            },
            processes: Processes::default(),
            nodes: 0,
            last_seed: 1,
            filled: 0,
            logged_in: 0,
            dormant_sessions: 0,
            session_lifetime: None,
        };
        cluster.found()?;
        Ok(cluster)
    }

    fn found(&mut self) -> Result<()> {
        for _ in self.site.layout.initial_member_ids() {
            self.add_node()?;
        }
        self.site.system.introduce_nodes(&self.site)?;
        for id in self.site.layout.initial_member_ids() {
            self.wait_for(id, START_LIMIT)?;
        }
        self.site.system.create_schema(&self.site)
    }

    /// Replaces all nodes with those of an empty cluster. Other files in the home stay.
    pub(crate) fn renew(&mut self) -> Result<()> {
        self.clear()?;
        self.found()
    }

    /// Ends all nodes, and removes their data. Their configurations stay.
    pub(crate) fn clear(&mut self) -> Result<()> {
        self.end();
        self.filled = 0;
        (self.logged_in, self.dormant_sessions, self.session_lifetime) = (0, 0, None);
        self.site.replicas.clear();
        for id in 1..=std::mem::take(&mut self.nodes) {
            fs::remove_dir_all(self.site.node(id).data_dir())?;
        }
        Ok(())
    }

    /// Starts one more node with an empty directory, and returns its id.
    pub(crate) fn add_node(&mut self) -> Result<u64> {
        self.nodes += 1;
        self.site
            .system
            .lay_out(&self.site, &self.site.node(self.nodes))?;
        self.spawn(self.nodes)?;
        Ok(self.nodes)
    }

    /// Starts an empty read replica, which joins by itself. Returns its id.
    pub(crate) fn add_replica(&mut self, region: Region) -> Result<u64> {
        self.site.replicas.insert(self.nodes + 1, region);
        self.add_node()
    }

    /// Starts the nodes that are not running, and waits until they have caught up.
    pub(crate) fn restart(&mut self) -> Result<()> {
        let running = self.processes.running();
        let away: Vec<u64> = (1..=self.nodes).filter(|id| !running.contains(id)).collect();
        away.iter().try_for_each(|id| self.spawn(*id))?;
        away.iter().try_for_each(|id| self.wait_for(*id, WORK_LIMIT))
    }

    pub(crate) fn spawn(&mut self, id: u64) -> Result<()> {
        let node = self.site.node(id);
        let mut command = self.site.system.server(&self.site, &node);
        if let Some(network) = &self.site.network {
            command = network.inside(self.site.region_of(id), &command);
        }
        node.log_output(&mut command)?;
        if let Some(slow_disk) = &self.slow_disk {
            slow_disk.preload(id, &mut command)?;
        }
        Ok(self.processes.spawn(id, command)?)
    }

    /// Waits until a node has caught up. This checks often, so that the caller can time it.
    pub(crate) fn wait_for(&mut self, id: u64, limit: Duration) -> Result<()> {
        let end = Instant::now() + limit;
        while let Err(why) = self.site.system.check_node(&self.site, id) {
            self.check_processes()?;
            if Instant::now() >= end {
                let log = self.site.node(id).last_lines();
                bail!("node {id} is not ready after {limit:?}: {why:#}. The end of its log:\n\n{log}");
            }
            std::thread::sleep(POLL);
        }
        Ok(())
    }

    /// Fails if a node has ended by itself.
    pub(crate) fn check_processes(&mut self) -> Result<()> {
        for id in self.processes.running() {
            if self.processes.wait(id, Duration::ZERO).is_some() {
                return Err(self.site.node(id).ended().into());
            }
        }
        Ok(())
    }

    pub(crate) fn ids(&self, nodes: Nodes) -> Result<Vec<u64>> {
        Ok(match nodes {
            Nodes::Leader => vec![self.leader()?],
            Nodes::Follower => vec![self.leader()? % self.site.layout.founders + 1],
            Nodes::All => self.processes.running(),
            Nodes::Id(id) => vec![id],
        })
    }

    fn leader(&self) -> Result<u64> {
        let mut leader = Ok(0);
        wait_until(START_LIMIT, || {
            leader = self.site.system.leader(&self.site);
            leader.is_ok()
        });
        leader
    }

    /// A meter for the nodes that are running now.
    pub(crate) fn meter(&self) -> Result<Meter> {
        let with_pid = |id| Ok((id, self.processes.pid(id)?));
        Ok(Meter {
            pids: self
                .processes
                .running()
                .into_iter()
                .map(with_pid)
                .collect::<Result<_>>()?,
            slow_disk: self.slow_disk.clone(),
        })
    }

    /// Ends the nodes, and removes all files.
    pub(crate) fn remove(mut self) -> Result<()> {
        self.end();
        fs::remove_dir_all(&self.site.home)?;
        // Writes the remaining dirty pages now, so that they do not slow down the next cluster.
        rustix::fs::sync();
        Ok(())
    }

    /// Ends a node as a crash would.
    pub(crate) fn kill(&mut self, id: u64) -> Result<()> {
        match self.site.system.crash_signal() {
            Some(signal) => self.processes.stop(id, signal, STOP_LIMIT).map(drop)?,
            None => self.processes.kill(id)?,
        }
        Ok(())
    }

    fn end(&mut self) {
        for id in self.processes.running() {
            let _ = self.kill(id);
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.end();
    }
}
