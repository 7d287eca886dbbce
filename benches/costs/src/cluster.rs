//! Three nodes of the counted program.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::{Context, Result, bail, ensure};
use holdfast_client::{CallOptions, Client, ClientConfig, new_request_id, v1};
use holdfast_local::{
    Endpoint, Layout, LocalNode, Processes, ROOT_KEY_TABLE, ensure_root_key, free_base_port_from,
};
use tempfile::TempDir;

use crate::callgrind::Callgrind;
use crate::calls::Connection;
use crate::clock::ORIGIN_VARIABLE;

/// One worker thread, because idle workers steal and spin by chance. Rare heartbeats, because
/// Callgrind makes a node fifty times slower. So much memory and log that no snapshot is due.
/// Each node would flush at another entry, and so have other tables.
const SETTINGS: &str = "
[limits]
memory_budget_mib = 8192
worker_threads = 1

[history]
log_entries = 10000000

[disk]
ballast_mib = 0

[raft]
heartbeat_ms = 500
election_timeout_ms_min = 1500
election_timeout_ms_max = 2000
";

/// How long nodes may take to start or stop.
const PATIENCE: Duration = Duration::from_secs(180);

/// A node under Callgrind.
pub(crate) struct Node {
    pub(crate) callgrind: Callgrind,
    pub(crate) connection: Connection,
    pub(crate) admin: Connection,
}

pub(crate) struct Cluster {
    /// The leader comes first. Empty until the nodes run under Callgrind.
    pub(crate) nodes: Vec<Node>,
    program: PathBuf,
    layout: Layout,
    // The processes must end before their files are removed.
    processes: Processes,
    home: TempDir,
}

impl Cluster {
    /// Starts a new cluster at full speed.
    pub(crate) async fn start(program: &Path) -> Result<Self> {
        let base_port = free_base_port_from(21_600).context("there are no free ports")?;
        let mut cluster = Cluster {
            nodes: Vec::new(),
            program: program.canonicalize().context("cannot find the program")?,
            layout: Layout::new(base_port, &new_request_id().to_string()),
            processes: Processes::default(),
            home: tempfile::tempdir()?,
        };
        ensure_root_key(cluster.home.path())?;
        for node in cluster.local_nodes() {
            let own = cluster.layout.configuration(node.id, &node.data_dir(), true);
            fs::write(node.config(), format!("{own}{SETTINGS}\n{ROOT_KEY_TABLE}"))?;
        }
        cluster.restart().await?;
        Ok(cluster)
    }

    /// Starts the nodes at full speed, and waits until RocksDB has nothing left to do.
    async fn restart(&mut self) -> Result<()> {
        self.processes.kill_all();
        for node in self.local_nodes() {
            let mut command = node.serve_command(&self.program);
            node.log_output(&mut command)?;
            self.processes.spawn(node.id, command)?;
        }
        self.leader().await?;
        let (began, mut busy) = (Instant::now(), Instant::now());
        while busy.elapsed() < Duration::from_secs(2) {
            ensure!(began.elapsed() < PATIENCE, "the nodes keep compacting");
            for node in self.layout.initial_member_ids() {
                if is_compacting(self.processes.pid(node)?)? {
                    busy = Instant::now();
                }
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    }

    /// Afterwards all rows are in files, and all caches are empty.
    pub(crate) async fn restart_under_callgrind(&mut self) -> Result<()> {
        // A start flushes the log. The compaction that follows must not run into the counts.
        self.restart().await?;
        self.processes.kill_all();
        let library = std::env::current_exe()?.with_file_name("libholdfast_slow_clock.so");
        // The loader only warns of a missing library.
        ensure!(library.exists(), "{} is not built", library.display());
        let origin = Duration::from_millis(UNIX_EPOCH.elapsed()?.as_millis().try_into()?);
        for node in self.local_nodes() {
            let directory = self.home.path().join(format!("dumps{}", node.id));
            fs::create_dir(&directory)?;
            let mut command = Callgrind::wrap(&node.serve_command(&self.program), &directory);
            command.env("LD_PRELOAD", &library);
            command.env(ORIGIN_VARIABLE.to_str()?, origin.as_millis().to_string());
            node.log_output(&mut command)?;
            self.processes.spawn(node.id, command)?;
            let pid = self.processes.pid(node.id)?;
            self.nodes.push(Node {
                callgrind: Callgrind { pid, directory },
                connection: Connection::to(&self.layout.address(Endpoint::Client, node.id), origin)?,
                admin: Connection::to(&self.layout.address(Endpoint::Admin, node.id), origin)?,
            });
        }
        let leader = self.leader().await?;
        self.nodes.swap(0, usize::try_from(leader)? - 1);
        self.tell_all("instrumentation on")
    }

    /// Sends a monitor command to each Callgrind.
    pub(crate) fn tell_all(&self, command: &str) -> Result<()> {
        let callgrinds: Vec<&Callgrind> = self.nodes.iter().map(|node| &node.callgrind).collect();
        Callgrind::tell(&callgrinds, command)
    }

    /// Reads all tables into the page cache, because some kernels evict idle pages within minutes.
    /// A call that misses the page cache is computed twice.
    pub(crate) fn warm_page_cache(&self) -> Result<()> {
        for node in self.local_nodes() {
            for file in fs::read_dir(node.data_dir().join("db"))? {
                let path = file?.path();
                if path.extension().is_some_and(|extension| extension == "sst") {
                    fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
                }
            }
        }
        Ok(())
    }

    /// Fails if another node leads now, because calls were then forwarded.
    pub(crate) async fn check_leader(&self) -> Result<()> {
        let pid = self.processes.pid(self.leader().await?)?;
        ensure!(
            pid == self.nodes[0].callgrind.pid,
            "the leader has changed; run this again"
        );
        Ok(())
    }

    pub(crate) fn client(&self) -> Result<Client> {
        Ok(Client::connect(ClientConfig {
            endpoints: self.layout.addresses(Endpoint::Client),
            admin_endpoints: self.layout.addresses(Endpoint::Admin),
            ..ClientConfig::default()
        })?)
    }

    fn local_nodes(&self) -> Vec<LocalNode> {
        let node = |id| LocalNode::new(id, self.home.path());
        self.layout.initial_member_ids().map(node).collect()
    }

    /// Waits until all nodes serve, and returns the leader's id.
    async fn leader(&self) -> Result<u64> {
        let (client, began) = (self.client()?, Instant::now());
        loop {
            match self.leader_now(&client).await {
                Ok(leader) => return Ok(leader),
                Err(error) if began.elapsed() > PATIENCE => {
                    let log = self.local_nodes()[0].last_lines();
                    bail!("the nodes are not ready: {error}. The log of node 1 ends with:\n{log}");
                }
                Err(_) => tokio::time::sleep(Duration::from_millis(500)).await,
            }
        }
    }

    async fn leader_now(&self, client: &Client) -> Result<u64> {
        let mut leader = None;
        for node in self.layout.initial_member_ids() {
            let address = self.layout.address(Endpoint::Admin, node);
            let status = client.get_status_of(&address, &CallOptions::default()).await?;
            let serves = |node: v1::NodeStatus| node.serving() == v1::ServingState::Serving;
            ensure!(status.node.is_some_and(serves), "node {node} does not serve");
            if status
                .shards
                .iter()
                .any(|shard| shard.role() == v1::ReplicaRole::Leader)
            {
                leader = Some(node);
            }
        }
        leader.context("there is no leader")
    }
}

/// Whether one of RocksDB's threads in this process is not asleep.
fn is_compacting(pid: u32) -> Result<bool> {
    for task in fs::read_dir(format!("/proc/{pid}/task"))? {
        // Threads that read files end at any time.
        let stat = fs::read_to_string(task?.path().join("stat")).unwrap_or_default();
        if stat.contains("(rocksdb:") && !stat.contains(") S ") {
            return Ok(true);
        }
    }
    Ok(false)
}
