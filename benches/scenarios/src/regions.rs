//! Regions on one machine, with real delay between them.
//!
//! Each region is a network namespace. A small program (`distance.c`) forwards their IP packets
//! between TUN devices, each after half a round trip. So TCP sees the real round trip. The links
//! lose nothing, and have no limit on their bandwidth unless a step [sets one](Network::limit).
//!
//! The benchmark has a namespace of its own, with a direct link to each region. It uses these to
//! watch the nodes. For a load, it [moves](Network::move_to) into one region, and reaches the
//! others only through that one.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::Ipv4Addr;
use std::num::NonZeroU32;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

use crate::stores::output_of;

/// Is set for the benchmark that [`isolate`] starts.
const IS_ISOLATED: &str = "BENCHMARK_IS_ISOLATED";
/// As in `distance.c`.
const FIRST_NAMESPACE_FD: u8 = 100;
const NEEDS: &str = "regions need `unshare`, `nsenter`, `ip`, `gcc`, access to /dev/net/tun, \
                     and either root or the permission to create user namespaces";

/// A region. All but the first are named after their round trip to the voters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub(crate) enum Region {
    #[serde(rename = "voters")]
    Voters,
    /// Its packets pass the forwarder too, so it differs from the next two only in the delay.
    #[serde(rename = "0ms")]
    Adjacent,
    #[serde(rename = "80ms")]
    Far,
    #[serde(rename = "150ms")]
    Farthest,
}

impl Region {
    const ALL: [Region; 4] = [Region::Voters, Region::Adjacent, Region::Far, Region::Farthest];

    fn round_trip_ms(self) -> u32 {
        match self {
            Region::Voters | Region::Adjacent => 0,
            Region::Far => 80,
            Region::Farthest => 150,
        }
    }

    /// The name of the region, of its only zone, and of the benchmark's link to it.
    pub(crate) fn name(self) -> String {
        format!("region{}", self as u8)
    }

    /// The address of all its nodes.
    pub(crate) fn host(self) -> Ipv4Addr {
        Ipv4Addr::new(10, 42, self as u8, 1)
    }
}

/// Replaces this process with the same command in new namespaces, unless that has happened. There
/// it is process 1. So however it ends, the kernel ends all nodes and removes the network.
pub(crate) fn isolate() -> Result<()> {
    if std::process::id() == 1 && std::env::var_os(IS_ISOLATED).is_some() {
        return ip("link set lo up");
    }
    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(["--net", "--pid", "--kill-child", "--mount-proc"]);
        if !rustix::process::geteuid().is_root() {
            command.arg("--map-root-user");
        }
        command
    };
    output_of(unshare().arg("true")).context(NEEDS)?;
    let mut again = unshare();
    again
        .arg(std::env::current_exe()?)
        .args(std::env::args_os().skip(1));
    Err(again.env(IS_ISOLATED, "1").exec()).context(NEEDS)
}

/// The regions of one cluster.
#[derive(Debug)]
pub(crate) struct Network {
    forwarder: Child,
    counters: PathBuf,
}

impl Network {
    /// Compiles the forwarder into the cluster's home, and starts it. [`isolate`] comes first.
    pub(crate) fn new(home: &Path) -> Result<Network> {
        let (source, program) = (home.join("distance.c"), home.join("distance"));
        fs::write(&source, include_str!("../distance.c"))?;
        let options = ["-std=c23", "-O2", "-Wall", "-Werror", "-o"];
        output_of(Command::new("gcc").args(options).args([&program, &source])).context(NEEDS)?;
        let counters = home.join("distance.counters");
        let forwarder = Command::new(program)
            .arg(&counters)
            .args(Region::ALL.map(|region| region.round_trip_ms().to_string()))
            .stdout(Stdio::piped())
            .spawn()?;
        let mut network = Network { forwarder, counters };
        let output = network.forwarder.stdout.take().context("there is no pipe")?;
        ensure!(BufReader::new(output).lines().next().is_some(), NEEDS);
        for region in Region::ALL {
            network.connect(region).context(NEEDS)?;
        }
        Ok(network)
    }

    fn connect(&self, region: Region) -> Result<()> {
        let (link, host, benchmark) = (region.name(), region.host(), std::process::id());
        let script = format!(
            "echo 1 > /proc/sys/net/ipv4/ip_forward
             ip link set lo up
             ip link add name lan type veth peer name {link} netns {benchmark}
             ip address add {host}/24 dev lan
             ip link set dev lan up
             ip link set dev wan up txqueuelen 10000
             ip route add 10.42.0.0/16 dev wan src {host}"
        );
        output_of(&mut self.inside(region, Command::new("sh").args(["-ec", &script])))?;
        ip(&format!("address add 10.42.{}.2/24 dev {link}", region as u8))?;
        ip(&format!("link set {link} up"))
    }

    /// The same command in a region. It keeps the id of its process.
    pub(crate) fn inside(&self, region: Region, command: &Command) -> Command {
        let (pid, fd) = (self.forwarder.id(), FIRST_NAMESPACE_FD + region as u8);
        let mut inside = Command::new("nsenter");
        inside.arg(format!("--net=/proc/{pid}/fd/{fd}"));
        inside.arg(command.get_program()).args(command.get_args());
        for (name, value) in command.get_envs() {
            match value {
                Some(value) => inside.env(name, value),
                None => inside.env_remove(name),
            };
        }
        inside
    }

    /// Puts the benchmark into a region. With `None`, it reaches all regions without delay again.
    pub(crate) fn move_to(&self, region: Option<Region>) -> Result<()> {
        for other in Region::ALL {
            let (host, through) = (other.host(), region.unwrap_or(other));
            let (link, router) = (through.name(), through.host());
            let via = if through == other {
                String::new()
            } else {
                format!("via {router}")
            };
            ip(&format!("route replace {host}/32 {via} dev {link}"))?;
        }
        Ok(())
    }

    /// Limits what leaves the voters' region. Packets that would wait for over 200 ms are lost.
    pub(crate) fn limit(&self, kbit_per_second: NonZeroU32) -> Result<()> {
        let words =
            format!("qdisc replace dev wan root tbf rate {kbit_per_second}kbit burst 16k latency 200ms");
        let mut tc = self.inside(Region::Voters, Command::new("tc").args(words.split(' ')));
        output_of(&mut tc)
            .map(drop)
            .context("a bandwidth needs `tc`, and `tbf` in the kernel")
    }

    /// The bytes of all IP packets that have left the voters' region.
    pub(crate) fn sent_bytes(&self) -> Result<u64> {
        let counters = fs::read(&self.counters)?;
        let voters = counters.first_chunk().context("there are no counters")?;
        Ok(u64::from_ne_bytes(*voters))
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        // The kernel would remove the links too, but perhaps after the next cluster has started.
        for region in Region::ALL {
            let _ = ip(&format!("link delete {}", region.name()));
        }
        let _ = self.forwarder.kill();
        let _ = self.forwarder.wait();
    }
}

fn ip(words: &str) -> Result<()> {
    output_of(Command::new("ip").args(words.split_whitespace())).map(drop)
}
