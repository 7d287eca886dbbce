//! The nodes of one store, and how to start, stop and kill them.
//!
//! All nodes run on loopback and share one disk, where each has its own directory. They stay in the
//! terminal's process group, so Ctrl-C ends them too. If the command fails, it kills the nodes it
//! started.

use std::fs::{self, File};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use super::install::Tools;
use super::store::{Store, loopback};
use super::{etcd, holdfast, postgres};
use crate::{Failure, local, prerequisites, workspace};

/// Time limit for a node to stop when asked to.
const STOP_LIMIT: Duration = Duration::from_secs(15);

/// Time limit for a node to start listening.
const START_LIMIT: Duration = Duration::from_secs(120);

/// Time for a restarted node to catch up with the few entries it missed.
const REJOIN: Duration = Duration::from_secs(3);

/// Size of the payload that a load writes to each account, in bytes.
pub(crate) const RECORD_BYTES: &str = "1024";

/// A running store.
pub(crate) struct Cluster<'a> {
    pub(crate) store: Store,
    tools: &'a Tools,
    home: PathBuf,
    /// The library that can delay the nodes' syncs.
    slow_syncs: Option<PathBuf>,
    /// The process of each node. `None` if the node was killed or stopped.
    children: Vec<Option<Child>>,
}

impl<'a> Cluster<'a> {
    /// Starts a new, empty cluster, and waits until it responds.
    pub(crate) fn start(store: Store, tools: &'a Tools, home: &Path) -> Result<Self, Failure> {
        Cluster::start_with(store, tools, home, None)
    }

    /// Like [`Cluster::start`]. If a library is given, the nodes' syncs can be delayed.
    pub(crate) fn start_with(
        store: Store,
        tools: &'a Tools,
        home: &Path,
        slow_syncs: Option<PathBuf>,
    ) -> Result<Self, Failure> {
        let mut cluster = Cluster {
            store,
            tools,
            home: home.join(store.name()),
            slow_syncs,
            children: Vec::new(),
        };
        cluster.wipe()?;
        for place in store.places() {
            let data = cluster.data(place);
            fs::create_dir_all(&data).map_err(|why| format!("cannot create {}: {why}", data.display()))?;
            cluster.lay_out(place)?;
            let child = cluster.spawn(place)?;
            cluster.children.push(Some(child));
            if store.is_postgres() {
                postgres::wait_for(&tools.postgres, store, place)
                    .map_err(|why| cluster.explain(place, why))?;
            }
        }
        cluster.wait_until_it_answers()?;
        Ok(cluster)
    }

    fn wait_until_it_answers(&self) -> Result<(), Failure> {
        match self.peers("ready").status() {
            Ok(status) if status.success() => Ok(()),
            _ => Err(self.explain(1, format!("{} does not respond", self.store.name()))),
        }
    }

    /// A node's data directory.
    pub(crate) fn data(&self, place: usize) -> PathBuf {
        self.home.join(format!("node{place}"))
    }

    fn log(&self, place: usize) -> PathBuf {
        self.home.join(format!("node{place}.log"))
    }

    fn configuration(&self, place: usize) -> PathBuf {
        self.home.join(format!("node{place}.conf"))
    }

    fn sync_delay(&self, place: usize) -> PathBuf {
        self.home.join(format!("node{place}.sync-delay-ms"))
    }

    /// Makes each sync of a node take this much longer from now on.
    pub(crate) fn delay_syncs(&self, place: usize, ms: u32) -> Result<(), Failure> {
        let path = self.sync_delay(place);
        fs::write(&path, format!("{ms}\n")).map_err(|why| format!("cannot write {}: {why}", path.display()))
    }

    fn lay_out(&self, place: usize) -> Result<(), Failure> {
        let data = self.data(place);
        let configuration = match self.store {
            Store::Echo => return Ok(()),
            Store::PostgresBare | Store::PostgresEquivalent => {
                postgres::own(&data)?;
                return if place == 1 {
                    postgres::lay_out_primary(&self.tools.postgres, &data)
                } else {
                    postgres::lay_out_standby(&self.tools.postgres, &data, self.store)
                };
            }
            Store::Etcd => etcd::configuration(place, &data),
            Store::Holdfast if place > self.store.nodes() => holdfast::newcomer(place, &data),
            Store::Holdfast => holdfast::configuration(place, &data),
        };
        let path = self.configuration(place);
        fs::write(&path, configuration).map_err(|why| format!("cannot write {}: {why}", path.display()))
    }

    fn spawn(&self, place: usize) -> Result<Child, Failure> {
        let mut command = match self.store {
            Store::Holdfast => {
                let mut command = Command::new(&self.tools.holdfast);
                command
                    .arg("serve")
                    .arg("--config")
                    .arg(self.configuration(place));
                command
            }
            Store::Etcd => {
                let mut command = Command::new(&self.tools.etcd);
                command.arg("--config-file").arg(self.configuration(place));
                command
            }
            Store::PostgresBare | Store::PostgresEquivalent => {
                postgres::server(&self.tools.postgres, &self.data(place), self.store, place)
            }
            Store::Echo => {
                let mut command = Command::new(&self.tools.peers);
                command
                    .args(["echo-server", "--record-bytes", RECORD_BYTES, "--listen"])
                    .arg(loopback(self.store.client_port(place)));
                command
            }
        };
        if let Some(library) = &self.slow_syncs {
            command
                .env("LD_PRELOAD", library)
                .env("HOLDFAST_SLOW_SYNCS", self.sync_delay(place));
        }
        let problem = |why: std::io::Error| format!("node {place} of {}: {why}", self.store.name());
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.log(place))
            .map_err(problem)?;
        let errors = log.try_clone().map_err(problem)?;
        command
            .current_dir(&self.home)
            .stdin(Stdio::null())
            .stdout(log)
            .stderr(errors)
            .spawn()
            .map_err(problem)
    }

    /// A call of `holdfast-bench-peers` with the addresses of this store.
    pub(crate) fn peers(&self, subcommand: &str) -> Command {
        self.peers_at(subcommand, self.store.name(), self.store.places())
    }

    fn peers_at(&self, subcommand: &str, target: &str, places: impl IntoIterator<Item = usize>) -> Command {
        let mut command = Command::new(&self.tools.peers);
        command
            .arg(subcommand)
            .args(["--target", target])
            .stdin(Stdio::null());
        for place in places {
            // Standbys serve no load.
            if self.store.is_postgres() && place > 1 {
                continue;
            }
            command.args(["--endpoint", &loopback(self.store.client_port(place))]);
            if self.store == Store::Holdfast {
                command.args(["--admin-endpoint", &loopback(self.store.admin_port(place))]);
            }
        }
        command
    }

    /// A load that also measures the resources of the nodes. For etcd it uses only the leader's
    /// address, because that gives etcd its best results. Holdfast's SDK finds the leader by
    /// itself.
    pub(crate) fn load(&self) -> Result<Command, Failure> {
        self.load_by(self.store.name())
    }

    /// Like [`Cluster::load`], but with this driver.
    pub(crate) fn load_by(&self, driver: &str) -> Result<Command, Failure> {
        let mut command = match self.store {
            Store::Etcd => self.peers_at("load", driver, [self.leader()?]),
            _ => self.peers_at("load", driver, self.store.places()),
        };
        command.args(["--record-bytes", RECORD_BYTES]);
        for pid in self.pids() {
            command.args(["--node-pid", &pid]);
        }
        Ok(command)
    }

    /// A call that measures the memory and the disk of the nodes, which store this many accounts.
    pub(crate) fn rest(&self, accounts: u64) -> Command {
        let mut command = Command::new(&self.tools.peers);
        command
            .args(["rest", "--store", self.store.name()])
            .args(["--accounts", &accounts.to_string()]);
        for (pid, place) in self.pids().iter().zip(self.store.places()) {
            command.args(["--node-pid", pid]);
            command.arg("--node-dir").arg(self.data(place));
        }
        command
    }

    /// A call that waits until the nodes are idle.
    pub(crate) fn idle(&self) -> Command {
        let mut command = Command::new(&self.tools.peers);
        command.arg("idle");
        for pid in self.pids() {
            command.args(["--node-pid", &pid]);
        }
        command
    }

    pub(crate) fn pids(&self) -> Vec<String> {
        let living = self.children.iter().flatten();
        living.map(|child| child.id().to_string()).collect()
    }

    /// Number of the leader's node.
    pub(crate) fn leader(&self) -> Result<usize, Failure> {
        let mut last = None;
        local::wait_until(Duration::from_secs(10), || {
            let output = self.peers("leader").output();
            last = output.ok().and_then(|output| place_in(&output));
            last.is_some()
        });
        last.ok_or_else(|| format!("{} has no leader", self.store.name()))
    }

    /// Number of a node that is not the leader.
    pub(crate) fn follower(&self) -> Result<usize, Failure> {
        Ok(self.leader()? % self.store.nodes() + 1)
    }

    /// Kills a node with `kill -9`.
    pub(crate) fn kill(&mut self, place: usize) -> Result<(), Failure> {
        let child = self.children.get_mut(place - 1).and_then(Option::take);
        let mut child = child.ok_or_else(|| format!("node {place} is not running"))?;
        child
            .kill()
            .and_then(|()| child.wait())
            .map_err(|why| format!("cannot kill node {place}: {why}"))?;
        Ok(())
    }

    /// Asks a node to stop, and waits until it has.
    pub(crate) fn terminate(&mut self, place: usize) -> Result<(), Failure> {
        self.terminate_all(&[place])
    }

    /// Asks these nodes to stop at the same time, and waits until they have.
    pub(crate) fn terminate_all(&mut self, places: &[usize]) -> Result<(), Failure> {
        let mut stopping = Vec::new();
        for &place in places {
            let child = self.children.get_mut(place - 1).and_then(Option::take);
            let child = child.ok_or_else(|| format!("node {place} is not running"))?;
            // Every shell has a built-in `kill`, but the program may not be installed.
            let _ = Command::new("sh")
                .args(["-c", &format!("kill -TERM {}", child.id())])
                .status();
            stopping.push((place, child));
        }
        let mut late = Vec::new();
        for (place, mut child) in stopping {
            let ended = || child.try_wait().is_ok_and(|status| status.is_some());
            if !local::wait_until(STOP_LIMIT, ended) {
                let _ = child.kill();
                let _ = child.wait();
                late.push(place.to_string());
            }
        }
        if late.is_empty() {
            return Ok(());
        }
        Err(format!(
            "node {} did not stop within {} s",
            late.join(" and node "),
            STOP_LIMIT.as_secs()
        ))
    }

    /// Client addresses of the nodes, as a list for the command line.
    pub(crate) fn client_addresses(&self) -> String {
        let ports = self.store.places().map(|place| self.store.client_port(place));
        ports.map(loopback).collect::<Vec<_>>().join(",")
    }

    /// Admin addresses of the nodes, as a list for the command line.
    pub(crate) fn admin_addresses(&self) -> String {
        let ports = self.store.places().map(|place| self.store.admin_port(place));
        ports.map(loopback).collect::<Vec<_>>().join(",")
    }

    /// A call of `holdfast` for this cluster.
    pub(crate) fn holdfast(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.tools.holdfast);
        command
            .args(args)
            .args(["--output", "json"])
            .env("HOLDFAST_ENDPOINTS", self.client_addresses())
            .env("HOLDFAST_ADMIN_ENDPOINTS", self.admin_addresses())
            .stdin(Stdio::null());
        command
    }

    /// Starts a node that is not running, with its existing data, and does not wait for it.
    pub(crate) fn start_node(&mut self, place: usize) -> Result<(), Failure> {
        self.children[place - 1] = Some(self.spawn(place)?);
        Ok(())
    }

    /// Starts another node with an empty directory, and returns its number. The node then waits to
    /// be added to the cluster.
    pub(crate) fn start_newcomer(&mut self) -> Result<usize, Failure> {
        let place = self.children.len() + 1;
        let data = self.data(place);
        fs::create_dir_all(&data).map_err(|why| format!("cannot create {}: {why}", data.display()))?;
        self.lay_out(place)?;
        let child = self.spawn(place)?;
        self.children.push(Some(child));
        Ok(place)
    }

    /// A call of `holdfast cluster add-learner` for a new node.
    pub(crate) fn add_learner(&self, place: usize) -> Command {
        let [peer, client, admin] = [
            self.store.peer_port(place),
            self.store.client_port(place),
            self.store.admin_port(place),
        ]
        .map(loopback);
        let place = place.to_string();
        self.holdfast(&[
            "cluster",
            "add-learner",
            &place,
            "--peer",
            &peer,
            "--client",
            &client,
            "--admin",
            &admin,
        ])
    }

    /// Waits until the node serves requests and the leader reports that it has all committed
    /// entries. This checks every few milliseconds, so that the caller can measure how long it
    /// took.
    pub(crate) fn wait_for_member(&self, place: usize, role: &str, limit: Duration) -> Result<(), Failure> {
        let mut command = self.peers("member");
        command.args(["--node", &place.to_string(), "--role", role]);
        command.args(["--admin-of-node", &loopback(self.store.admin_port(place))]);
        command.args(["--limit", &limit.as_secs().to_string()]);
        match command.status() {
            Ok(status) if status.success() => Ok(()),
            _ => Err(self.explain(place, format!("node {place} did not catch up"))),
        }
    }

    /// Starts a node again with its existing data, and gives it time to catch up.
    pub(crate) fn restart(&mut self, place: usize) -> Result<(), Failure> {
        self.start_node(place)?;
        // Starting can take a while, because etcd reads its whole log before it listens.
        let address = loopback(self.store.client_port(place));
        if !local::wait_until(START_LIMIT, || TcpStream::connect(&address).is_ok()) {
            return Err(self.explain(place, format!("node {place} is not listening")));
        }
        std::thread::sleep(REJOIN);
        self.wait_until_it_answers()
    }

    /// Asks the store to write its memory to disk, if it has a command for that, and then gives it
    /// time for background work.
    pub(crate) fn wait_for_background_work(&self, time: Duration) {
        if self.store.is_postgres() {
            postgres::checkpoint(&self.tools.postgres, self.store);
        }
        std::thread::sleep(time);
    }

    /// Stops the store and removes its data.
    pub(crate) fn stop(mut self) -> Result<(), Failure> {
        self.end();
        self.wipe()?;
        // Writes the remaining dirty pages now, so that they do not slow down the next store.
        let _ = Command::new("sync").status();
        Ok(())
    }

    /// Ends all processes. The data is no longer needed, so `kill -9` is enough. PostgreSQL is
    /// asked to stop instead: if its first process is killed, the others run on for a while.
    fn end(&mut self) {
        for child in self.children.iter_mut().flatten() {
            if self.store.is_postgres() {
                // Immediate shutdown. Every shell has a built-in `kill`, but the program may not be
                // installed.
                let signalled = Command::new("sh")
                    .args(["-c", &format!("kill -QUIT {}", child.id())])
                    .stderr(Stdio::null())
                    .status();
                let ended = || child.try_wait().is_ok_and(|status| status.is_some());
                if signalled.is_ok_and(|status| status.success()) && local::wait_until(STOP_LIMIT, ended) {
                    continue;
                }
            }
            let _ = child.kill();
            let _ = child.wait();
        }
        self.children.clear();
    }

    fn wipe(&self) -> Result<(), Failure> {
        match fs::remove_dir_all(&self.home) {
            Err(why) if why.kind() != std::io::ErrorKind::NotFound => {
                Err(format!("cannot remove {}: {why}", self.home.display()))
            }
            _ => Ok(()),
        }
    }

    /// An error message with the end of the node's log.
    fn explain(&self, place: usize, why: Failure) -> Failure {
        let text = fs::read_to_string(self.log(place)).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        let tail = lines[lines.len().saturating_sub(15)..].join("\n");
        format!("{why}. The end of {}:\n\n{tail}", self.log(place).display())
    }
}

impl Drop for Cluster<'_> {
    fn drop(&mut self) {
        self.end();
    }
}

fn place_in(output: &Output) -> Option<usize> {
    String::from_utf8_lossy(&output.stdout).trim().parse().ok()
}

/// The directory for the data of all stores. It is in the target directory, unless the user
/// `postgres` cannot access that. All stores use the same place, because the comparison is about
/// stores and not about disks.
pub(crate) fn home() -> Result<PathBuf, Failure> {
    let usual = workspace::target_dir()?.join("bench-peers");
    fs::create_dir_all(&usual).map_err(|why| format!("cannot create {}: {why}", usual.display()))?;
    let home = if prerequisites::is_root() && !is_accessible_to_all(&usual) {
        PathBuf::from("/var/tmp/holdfast-bench-peers")
    } else {
        usual
    };
    let data = home.join("data");
    fs::create_dir_all(&data).map_err(|why| format!("cannot create {}: {why}", data.display()))?;
    Ok(home)
}

fn is_accessible_to_all(path: &Path) -> bool {
    use std::os::unix::fs::PermissionsExt;
    path.ancestors()
        .all(|dir| fs::metadata(dir).is_ok_and(|meta| meta.permissions().mode() & 0o001 != 0))
}
