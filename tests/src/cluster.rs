//! Clusters of real `holdfast` processes. `holdfast-local` starts and ends them. This module gives
//! each test its own addresses, waits for leaders, and keeps the files of a test that has failed.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use holdfast_client::{Client, ClientConfig};
pub use holdfast_local::wait_exit;
use holdfast_local::{BASE_PORT_DEFAULT, Endpoint, Layout, LocalNode, Processes};
use holdfast_wire::v1;

use crate::{api, pause};

/// Time limit for electing a leader that answers. An election takes a second or two. The rest is
/// margin for a machine that is compiling at the same time.
pub const LEADER_LIMIT: Duration = Duration::from_secs(40);

/// The content of each cluster's `root.key`. All have the same, so that each can restore the
/// backups of the others.
pub const ROOT_KEY: &str = "1 7e577e577e577e577e577e577e577e577e577e577e577e577e577e577e577e57\n";

/// Settings of a test cluster.
#[derive(Clone)]
pub struct Options {
    /// Number of founding nodes. Their ids start at 1.
    pub nodes: u64,
    /// TOML that is added to every node's configuration.
    pub extra: String,
    /// Whether the nodes get [`ROOT_KEY`], unless `extra` names a key.
    pub has_root_key: bool,
    /// The cluster's id, or `None` for a random one.
    pub cluster_id: Option<uuid::Uuid>,
    /// The address to listen on, or `None` for a fresh one. Two clusters may share an address if
    /// their node ids differ, because a node's ports are derived from its id.
    pub address: Option<Ipv4Addr>,
}

impl Options {
    /// One node with the default settings.
    pub fn one_node() -> Self {
        Self {
            nodes: 1,
            ..Self::default()
        }
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            nodes: 3,
            extra: String::new(),
            has_root_key: true,
            cluster_id: None,
            address: None,
        }
    }
}

/// A cluster of real processes. Dropping it kills them. If the test is panicking, this also prints
/// the ends of their logs.
pub struct Cluster {
    directory: Option<tempfile::TempDir>,
    /// The loopback address that all its nodes listen on.
    pub address: Ipv4Addr,
    /// The cluster id in the nodes' configurations.
    pub cluster_id: uuid::Uuid,
    options: Options,
    processes: Processes,
}

impl Cluster {
    /// Starts three nodes and waits for a leader that answers.
    pub async fn start() -> Self {
        Self::start_with(Options::default()).await
    }

    /// Starts one node and waits until it answers.
    pub async fn single() -> Self {
        Self::start_with(Options::one_node()).await
    }

    /// Starts the nodes that `options` describe and waits for a leader that answers.
    pub async fn start_with(options: Options) -> Self {
        let mut cluster = Self::lay_out(options);
        for id in cluster.founders() {
            cluster.spawn(id);
        }
        cluster.leader().await;
        cluster
    }

    /// Creates the directory and the configurations, but starts no process.
    pub fn lay_out(options: Options) -> Self {
        let directory = tempfile::Builder::new()
            .prefix("holdfast-e2e-")
            .tempdir()
            .unwrap();
        let cluster = Self {
            directory: Some(directory),
            address: options.address.unwrap_or_else(fresh_address),
            cluster_id: options.cluster_id.unwrap_or_else(uuid::Uuid::now_v7),
            options,
            processes: Processes::default(),
        };
        fs::write(cluster.root_key_path(), ROOT_KEY).unwrap();
        for id in cluster.founders() {
            cluster.write_config(id, true, &cluster.data_dir(id));
        }
        cluster
    }

    /// Ids of the nodes that the cluster was created with.
    pub fn founders(&self) -> Vec<u64> {
        (1..=self.options.nodes).collect()
    }

    /// The directory of this cluster: configurations, logs and data.
    pub fn path(&self) -> &Path {
        self.directory.as_ref().unwrap().path()
    }

    /// The file with the root key of all nodes.
    pub fn root_key_path(&self) -> PathBuf {
        self.path().join("root.key")
    }

    fn layout(&self) -> Layout {
        Layout {
            host: self.address,
            base_port: BASE_PORT_DEFAULT,
            cluster_id: self.cluster_id.to_string(),
            founders: self.options.nodes,
        }
    }

    fn node(&self, id: u64) -> LocalNode {
        LocalNode::new(id, self.path())
    }

    /// The data directory of node `id`.
    pub fn data_dir(&self, id: u64) -> PathBuf {
        self.node(id).data_dir()
    }

    /// The configuration file of node `id`.
    pub fn config_path(&self, id: u64) -> PathBuf {
        self.node(id).config()
    }

    /// Everything that node `id` has printed, including earlier processes.
    pub fn log(&self, id: u64) -> String {
        fs::read_to_string(self.node(id).log()).unwrap_or_default()
    }

    /// `host:port` of a node's client port.
    pub fn client_address(&self, id: u64) -> String {
        self.layout().address(Endpoint::Client, id)
    }

    /// `host:port` of a node's admin port.
    pub fn admin_address(&self, id: u64) -> String {
        self.layout().address(Endpoint::Admin, id)
    }

    /// `host:port` of a node's peer port.
    pub fn peer_address(&self, id: u64) -> String {
        self.layout().address(Endpoint::Peer, id)
    }

    /// `host:port` of a node's metrics port.
    pub fn metrics_address(&self, id: u64) -> String {
        self.layout().address(Endpoint::Metrics, id)
    }

    /// Writes the configuration of node `id` with data directory `data`. Only a founder's
    /// configuration lists the initial members.
    pub fn write_config(&self, id: u64, founder: bool, data: &Path) {
        let mut text = self.layout().configuration(id, data, founder);
        // The default reserve is meant for servers. On a test machine with a nearly full disk, the
        // node would refuse creates.
        if !self.options.extra.contains("[disk]") {
            text.push_str("\n[disk]\nreserve_mib = 16\nballast_mib = 1\n");
        }
        if !self.options.extra.contains("[limits]") {
            text.push_str("\n[limits]\nmemory_budget_mib = 256\n");
        }
        if self.options.has_root_key && !self.options.extra.contains("[root_key]") {
            text.push_str(&format!(
                "\n[root_key]\nfile = \"{}\"\n",
                self.root_key_path().display()
            ));
        }
        fs::write(self.config_path(id), format!("{text}\n{}\n", self.options.extra)).unwrap();
    }

    /// The command that runs node `id`. Its output goes to the node's log.
    pub fn serve_command(&self, id: u64) -> Command {
        let mut command = self.node(id).serve_command(&binary());
        self.log_output(id, &mut command);
        command
    }

    /// Redirects the output of `command` to the log of node `id`.
    pub fn log_output(&self, id: u64, command: &mut Command) {
        self.node(id).log_output(command).unwrap();
    }

    /// Starts the process of node `id`.
    pub fn spawn(&mut self, id: u64) {
        let command = self.serve_command(id);
        self.spawn_command(id, command);
    }

    /// Starts `command` as the process of node `id`.
    pub fn spawn_command(&mut self, id: u64, command: Command) {
        self.processes.spawn(id, command).unwrap();
    }

    /// Starts node `id` and expects it to fail. Returns its exit status and what it printed this
    /// time.
    pub fn expect_refusal(&self, id: u64) -> (ExitStatus, String) {
        let before = self.log(id).len();
        let mut child = self.serve_command(id).spawn().unwrap();
        let status = wait_exit(&mut child, Duration::from_secs(30)).unwrap_or_else(|| {
            panic!(
                "node {id} was expected to fail at start, but it still runs:\n{}",
                &self.log(id)[before..]
            )
        });
        let output = self.log(id)[before..].to_owned();
        assert!(!status.success(), "node {id} ended without an error:\n{output}");
        (status, output)
    }

    /// The process id of node `id`.
    pub fn pid(&self, id: u64) -> u32 {
        self.processes.pid(id).unwrap()
    }

    /// Ids of the nodes that have a process.
    pub fn running(&self) -> Vec<u64> {
        self.processes.running()
    }

    /// Sends SIGKILL and waits until the process has ended.
    pub fn kill(&mut self, id: u64) {
        self.processes.kill(id).unwrap();
    }

    /// Sends SIGKILL to all nodes at once.
    pub fn kill_all(&mut self) {
        self.processes.kill_all();
    }

    /// Sends SIGTERM and waits for the graceful stop.
    pub fn terminate(&mut self, id: u64, limit: Duration) -> ExitStatus {
        self.processes.stop(id, "TERM", limit).unwrap()
    }

    /// Sends SIGSTOP: the process still exists, but does not run.
    pub fn freeze(&self, id: u64) {
        self.processes.signal(id, "STOP").unwrap();
    }

    /// Sends SIGCONT, which ends a [`freeze`](Self::freeze).
    pub fn thaw(&self, id: u64) {
        self.processes.signal(id, "CONT").unwrap();
    }

    /// Sends SIGHUP: the node reads its certificates again.
    pub fn hang_up(&self, id: u64) {
        self.processes.signal(id, "HUP").unwrap();
    }

    /// Waits until the process of node `id` ends by itself. Returns `None` if it still runs after
    /// `limit`.
    pub fn wait_stopped(&mut self, id: u64, limit: Duration) -> Option<ExitStatus> {
        self.processes.wait(id, limit)
    }

    /// Deletes the data directory of node `id`.
    pub fn wipe(&self, id: u64) {
        assert!(!self.running().contains(&id), "node {id} is running");
        fs::remove_dir_all(self.data_dir(id)).unwrap();
    }

    /// A client with the addresses of all running nodes.
    pub fn client(&self) -> Client {
        self.client_of(&self.running())
    }

    /// A client with the addresses of `nodes` only.
    pub fn client_of(&self, nodes: &[u64]) -> Client {
        Client::connect(ClientConfig {
            endpoints: nodes.iter().map(|id| self.client_address(*id)).collect(),
            admin_endpoints: nodes.iter().map(|id| self.admin_address(*id)).collect(),
            caller: "stories".to_owned(),
            ..ClientConfig::default()
        })
        .unwrap()
    }

    /// The cluster's status as node `id` sees it, or `None` if the node does not answer.
    pub async fn status(&self, id: u64) -> Option<v1::GetStatusResponse> {
        let mut client = api::cluster_service(&self.admin_address(id)).await.ok()?;
        let request = client.get_status(v1::GetStatusRequest {});
        Some(
            tokio::time::timeout(Duration::from_secs(2), request)
                .await
                .ok()?
                .ok()?
                .into_inner(),
        )
    }

    /// Shard 0 as node `id` sees it.
    pub async fn shard(&self, id: u64) -> Option<v1::ShardStatus> {
        self.status(id).await?.shards.into_iter().next()
    }

    /// Waits for a leader that answers a linearizable read, and returns its id.
    pub async fn leader(&self) -> u64 {
        self.leader_other_than(0).await
    }

    /// Waits for a leader that is not `old`.
    pub async fn leader_other_than(&self, old: u64) -> u64 {
        let end = Instant::now() + LEADER_LIMIT;
        loop {
            for id in self.running().into_iter().filter(|id| *id != old) {
                let Some(shard) = self.shard(id).await else {
                    continue;
                };
                if shard.role() == v1::ReplicaRole::Leader && api::answers(&self.client_address(id)).await {
                    return id;
                }
            }
            assert!(Instant::now() < end, "no leader within {LEADER_LIMIT:?}");
            pause().await;
        }
    }

    /// A running node that is not the leader.
    pub async fn follower(&self) -> u64 {
        let leader = self.leader().await;
        self.running().into_iter().find(|id| *id != leader).unwrap()
    }

    /// Waits until all running nodes have applied what the leader had committed at the time of this
    /// call.
    pub async fn converge(&self) {
        let leader = self.leader().await;
        let goal = self.shard(leader).await.map_or(0, |shard| shard.committed_index);
        for id in self.running() {
            self.applied(id, goal).await;
        }
    }

    /// Waits until node `id` has applied log index `goal`.
    pub async fn applied(&self, id: u64, goal: u64) {
        let end = Instant::now() + LEADER_LIMIT;
        loop {
            let applied = self.shard(id).await.map_or(0, |shard| shard.applied_index);
            if applied >= goal {
                return;
            }
            assert!(
                Instant::now() < end,
                "node {id} has applied index {applied} instead of {goal} after {LEADER_LIMIT:?}"
            );
            pause().await;
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.kill_all();
        if !std::thread::panicking() {
            return;
        }
        if let Some(directory) = self.directory.take() {
            let path = directory.keep();
            eprintln!("\nkept for inspection: {}", path.display());
            for id in 1..10 {
                let log = fs::read_to_string(path.join(format!("node{id}.log"))).unwrap_or_default();
                if !log.is_empty() {
                    let lines: Vec<&str> = log.lines().collect();
                    let tail = &lines[lines.len().saturating_sub(25)..];
                    eprintln!(
                        "\n--- node{id}.log, last {} lines\n{}",
                        tail.len(),
                        tail.join("\n")
                    );
                }
            }
        }
    }
}

/// The `holdfast` binary under test: `HOLDFAST_BIN`, or the one in the target directory of this
/// test.
pub fn binary() -> PathBuf {
    if let Some(path) = std::env::var_os("HOLDFAST_BIN") {
        return path.into();
    }
    let test = std::env::current_exe().unwrap();
    // The test is somewhere below the profile's directory, such as target/debug.
    let mut candidates = test.ancestors().map(|directory| directory.join("holdfast"));
    candidates
        .find(|path| path.is_file())
        .expect("build the binary first: cargo build --bin holdfast")
}

/// A loopback address that no other running test uses. It is made from the process id and a
/// counter, and lies in 127.16.0.0 and above.
pub fn fresh_address() -> Ipv4Addr {
    static COUNTER: AtomicU32 = AtomicU32::new(0);
    let pid = std::process::id();
    let round = COUNTER.fetch_add(1, Ordering::Relaxed) % 200;
    Ipv4Addr::new(127, 16 + round as u8, (pid >> 8) as u8, pid as u8)
}
