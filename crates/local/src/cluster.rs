//! The three nodes together: writing their configurations, waiting for them, and stopping them.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::Duration;

use crate::error::LocalError;
use crate::layout::Endpoint;
use crate::node::LocalNode;
use crate::{ROOT_KEY_TABLE, configuration, ensure_root_key, environment, wait_until};

/// The ID of a sample account, which is created and read to check that the cluster works.
pub const FIRST_ACCOUNT: &str = "first-account";

/// Time limit for the nodes to elect a leader and respond. An election takes about a second. The
/// rest is for slow disks and busy machines.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// The timeout of one `holdfast` command. It is short, because a wait can be interrupted only
/// between commands.
const CLI_COMMAND_TIMEOUT: &str = "3s";

/// Time limit for the last node to join the others, or to stop because they reject it.
const JOIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout of a clean shutdown, in which a node transfers leadership and finishes open calls.
/// After that the node is killed. This is safe, but clients see errors.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(20);

/// Time limit for a killed process to end.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// Three nodes on this machine, and the directory with their files.
#[derive(Debug, Clone)]
pub struct LocalCluster {
    home: PathBuf,
}

/// How the nodes stopped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stopped {
    /// Number of nodes that were running.
    pub running: usize,
    /// IDs of the nodes that had to be killed.
    pub killed: Vec<u64>,
}

impl LocalCluster {
    /// The cluster whose files are in `home`. The directory may not exist yet.
    pub fn new(home: &Path) -> Result<Self, LocalError> {
        let home = std::path::absolute(home)
            .map_err(|why| LocalError::io(format!("cannot find {}", home.display()), why))?;
        Ok(LocalCluster { home })
    }

    /// The directory with all files of the cluster.
    pub fn home(&self) -> &Path {
        &self.home
    }

    /// The cluster's nodes, whether they are running or not.
    pub fn nodes(&self) -> [LocalNode; 3] {
        [1, 2, 3].map(|id| LocalNode::new(id, &self.home))
    }

    /// The nodes that are running.
    pub fn running(&self) -> Vec<LocalNode> {
        let nodes = self.nodes().into_iter();
        nodes.filter(|node| node.pid().is_some()).collect()
    }

    /// The base port that was given to [`lay_out`](Self::lay_out), or `None` if the directory has
    /// no generated configuration.
    pub fn base_port(&self) -> Option<u16> {
        let text = fs::read_to_string(self.nodes()[0].config()).ok()?;
        if !configuration::is_generated(&text) {
            return None;
        }
        let (_, port) = configuration::find_address(&text, Endpoint::Client)?.rsplit_once(':')?;
        port.parse::<u16>().ok()?.checked_sub(1)
    }

    /// Creates the directory, the root key, and the configurations that are missing. Clients reach
    /// node N on port `base_port + N`. Its ports for operators, other nodes and metrics are 100,
    /// 200 and 300 higher.
    ///
    /// `cluster_id` is a UUID. The ports and the id must not change while the cluster has data.
    pub fn lay_out(&self, base_port: u16, cluster_id: &str) -> Result<(), LocalError> {
        fs::create_dir_all(&self.home)
            .map_err(|why| LocalError::io(format!("cannot create {}", self.home.display()), why))?;
        for node in self.nodes() {
            let path = node.config();
            if !path.exists() {
                fs::write(
                    &path,
                    configuration::render_node_config(node.id, base_port, cluster_id),
                )
                .map_err(|why| LocalError::io(format!("cannot write {}", path.display()), why))?;
            }
        }
        self.add_root_key()
    }

    /// Adds a root key to each configuration that does not mention one, not even in a comment, and
    /// creates the key file for it. A key that is configured but missing is not replaced.
    pub fn add_root_key(&self) -> Result<(), LocalError> {
        for path in self.nodes().map(|node| node.config()) {
            let failed = |why| LocalError::io(format!("cannot add the root key to {}", path.display()), why);
            if fs::read_to_string(&path).map_err(failed)?.contains("root_key") {
                continue;
            }
            ensure_root_key(&self.home)?;
            let table = format!("\n# The key that seals secrets.\n{ROOT_KEY_TABLE}");
            let file = fs::File::options().append(true).open(&path);
            file.and_then(|mut file| file.write_all(table.as_bytes()))
                .map_err(failed)?;
        }
        Ok(())
    }

    fn addresses(&self, endpoint: Endpoint) -> Result<Vec<String>, LocalError> {
        let address = |node: LocalNode| {
            let path = node.config();
            let text = fs::read_to_string(&path)
                .map_err(|why| LocalError::io(format!("cannot read {}", path.display()), why))?;
            configuration::find_address(&text, endpoint)
                .map(str::to_owned)
                .ok_or_else(|| {
                    let what = format!("cannot find the addresses in {}", path.display());
                    LocalError::io(what, std::io::ErrorKind::InvalidData.into())
                })
        };
        self.nodes().into_iter().map(address).collect()
    }

    /// `HOST:PORT` of each node for applications, as in `--endpoints`.
    pub fn endpoints(&self) -> Result<Vec<String>, LocalError> {
        self.addresses(Endpoint::Client)
    }

    /// `HOST:PORT` of each node for operators, as in `--admin-endpoints`.
    pub fn admin_endpoints(&self) -> Result<Vec<String>, LocalError> {
        self.addresses(Endpoint::Admin)
    }

    /// `HOST:PORT` of each node's metrics.
    pub fn metrics_endpoints(&self) -> Result<Vec<String>, LocalError> {
        self.addresses(Endpoint::Metrics)
    }

    /// Runs `holdfast` with these arguments against this cluster. Variables in the environment that
    /// name another cluster have no effect.
    pub fn run(&self, binary: &Path, arguments: &[&str]) -> Result<Output, LocalError> {
        environment::client_command(binary, &self.endpoints()?, &self.admin_endpoints()?)
            .args(arguments)
            .output()
            .map_err(|why| LocalError::io(format!("cannot run {}", binary.display()), why))
    }

    /// Waits until the cluster has answered a read of the [first account](FIRST_ACCOUNT), which is
    /// created if it does not exist. The read is linearizable, so it needs a leader that has passed
    /// a read barrier. Then gives the last node some time to join.
    ///
    /// Fails if a node exits. Also fails shortly after `interrupted` returns `true`.
    pub fn wait_until_ready(&self, binary: &Path, interrupted: &dyn Fn() -> bool) -> Result<(), LocalError> {
        let mut last = String::new();
        let answered = self.wait_while_nodes_run(READY_TIMEOUT, interrupted, || {
            match self.read_first_account(binary) {
                Ok(()) => true,
                Err(why) => {
                    last = why;
                    false
                }
            }
        })?;
        if !answered {
            return Err(LocalError::NoAnswer {
                limit: READY_TIMEOUT,
                why: last,
                home: self.home.clone(),
            });
        }
        // The cluster already responds with two of its three nodes. So also wait until the status
        // shows no alarm, which means that the third node has joined. A timeout is not an error,
        // because the user sees the alarm.
        self.wait_while_nodes_run(JOIN_TIMEOUT, interrupted, || {
            self.run(binary, &["cluster", "status", "--timeout", CLI_COMMAND_TIMEOUT])
                .is_ok_and(|status| !String::from_utf8_lossy(&status.stdout).contains("ALARM"))
        })?;
        Ok(())
    }

    /// Calls `done` until it returns `true`. Returns `false` if that takes longer than `limit`.
    fn wait_while_nodes_run(
        &self,
        limit: Duration,
        interrupted: &dyn Fn() -> bool,
        mut done: impl FnMut() -> bool,
    ) -> Result<bool, LocalError> {
        let (mut is_interrupted, mut ended) = (false, None);
        let was_done = wait_until(limit, || {
            is_interrupted = interrupted();
            ended = self.nodes().into_iter().find(|node| node.pid().is_none());
            is_interrupted || ended.is_some() || done()
        });
        if is_interrupted {
            return Err(LocalError::Interrupted);
        }
        match ended {
            Some(node) => Err(node.ended()),
            None => Ok(was_done),
        }
    }

    fn read_first_account(&self, binary: &Path) -> Result<(), String> {
        let read = ["account", "get", FIRST_ACCOUNT, "--timeout", CLI_COMMAND_TIMEOUT];
        if self.run(binary, &read)?.status.success() {
            return Ok(());
        }
        let create = [
            "account",
            "create",
            "--id",
            FIRST_ACCOUNT,
            "--display-name",
            "Ada Lovelace",
            "--email",
            "ada@example.com",
            "--timeout",
            CLI_COMMAND_TIMEOUT,
        ];
        let created = self.run(binary, &create)?;
        if created.status.success() {
            Ok(())
        } else {
            Err(String::from_utf8_lossy(&created.stderr).trim().to_owned())
        }
    }

    /// Runs a `holdfast` command. Returns the command line followed by its output, as a terminal
    /// shows them.
    pub fn transcript(&self, binary: &Path, arguments: &[&str]) -> Result<String, String> {
        let output = self.run(binary, arguments)?;
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr).trim().to_owned());
        }
        Ok(format!(
            "$ holdfast {}\n{}",
            arguments.join(" "),
            String::from_utf8_lossy(&output.stdout).trim_end()
        ))
    }

    /// Stops all nodes at once, and waits until they have ended. Nodes that take longer than 20 s
    /// are killed, or earlier if `in_a_hurry` returns `true`.
    pub fn stop(&self, in_a_hurry: &dyn Fn() -> bool) -> Result<Stopped, LocalError> {
        let running = self.running();
        for node in &running {
            node.signal("TERM");
        }
        let still_running = || running.iter().filter(|node| node.pid().is_some());
        wait_until(SHUTDOWN_TIMEOUT, || {
            in_a_hurry() || still_running().next().is_none()
        });
        let killed: Vec<&LocalNode> = still_running().collect();
        for node in &killed {
            node.signal("KILL");
        }
        if !wait_until(KILL_TIMEOUT, || still_running().next().is_none()) {
            return Err(LocalError::StillRunning);
        }
        for node in self.nodes() {
            node.remove_pid_file();
        }
        Ok(Stopped {
            running: running.len(),
            killed: killed.iter().map(|node| node.id).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_configuration_is_written_once() {
        let directory = tempfile::tempdir().unwrap();
        let cluster = LocalCluster::new(&directory.path().join("new")).unwrap();
        assert_eq!(cluster.base_port(), None);
        cluster.lay_out(8100, "first").unwrap();
        fs::remove_file(cluster.nodes()[2].config()).unwrap();
        cluster.lay_out(9100, "second").unwrap();
        assert_eq!(cluster.base_port(), Some(8100));
        assert_eq!(
            cluster.endpoints().unwrap(),
            ["127.0.0.1:8101", "127.0.0.1:8102", "127.0.0.1:9103"]
        );
        assert_eq!(cluster.admin_endpoints().unwrap()[0], "127.0.0.1:8201");
    }

    #[test]
    fn a_home_of_an_earlier_release_gets_one_root_key() {
        use std::os::unix::fs::PermissionsExt;
        let directory = tempfile::tempdir().unwrap();
        let (cluster, key) = (
            LocalCluster::new(directory.path()).unwrap(),
            directory.path().join("root.key"),
        );
        let earlier = configuration::render_node_config(1, 8100, "id");
        fs::write(cluster.nodes()[0].config(), &earlier).unwrap();
        cluster.lay_out(8100, "id").unwrap();
        let first = fs::read_to_string(&key).unwrap();
        assert_eq!(
            (first.len(), key.metadata().unwrap().permissions().mode() & 0o777),
            (67, 0o600)
        );
        fs::remove_file(cluster.nodes()[2].config()).unwrap();
        cluster.lay_out(8100, "id").unwrap();
        assert_eq!(fs::read_to_string(&key).unwrap(), first);
        let configs = cluster
            .nodes()
            .map(|node| fs::read_to_string(node.config()).unwrap());
        assert!(configs[0].starts_with(&earlier));
        assert!(
            configs
                .iter()
                .all(|text| text.matches(ROOT_KEY_TABLE).count() == 1)
        );
        // A missing key is not recreated, because a new one would only hide that the right one is
        // lost.
        fs::remove_file(&key).unwrap();
        cluster.lay_out(8100, "id").unwrap();
        assert!(!key.exists());
    }

    #[test]
    fn configurations_of_other_clusters_are_not_adopted() {
        let directory = tempfile::tempdir().unwrap();
        let cluster = LocalCluster::new(directory.path()).unwrap();
        let real = "[listen]\nclient = \"10.0.0.11:7100\"\n";
        fs::write(cluster.nodes()[0].config(), real).unwrap();
        assert_eq!(cluster.base_port(), None);
    }

    #[test]
    fn stopping_a_cluster_that_does_not_run_does_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let stopped = LocalCluster::new(directory.path()).unwrap().stop(&|| false);
        assert_eq!(
            stopped.unwrap(),
            Stopped {
                running: 0,
                killed: Vec::new()
            }
        );
    }
}
