//! Loads from YCSB's own program, with the bindings in `benches/ycsb`.
//!
//! YCSB has no warm-up, so its totals include the time in which the JVM compiles. The results
//! therefore come from a status line, which covers only the interval since the line before.

mod output;

use std::io::{BufRead, BufReader, PipeReader};
use std::num::NonZeroU64;
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use holdfast_local::{Endpoint, client_command};
use serde::Deserialize;

use self::output::Status;
use super::Turn;
use super::load::per_operation;
use crate::cluster::Site;
use crate::sample::Figure;
use crate::usage::{Meter, Used};

/// YCSB needs a number of operations, although the time ends its run.
const OPERATIONS_MAX: i32 = i32::MAX;

/// One run of YCSB.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Ycsb {
    workload: Workload,
    /// Number of threads.
    clients: NonZeroU64,
}

/// The core workloads that need neither scans nor new records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Workload {
    /// Inserts as many records as the part has accounts. This is not measured.
    Load,
    A,
    B,
    C,
    F,
}

/// A status line, and what the processes had used when it came.
struct Reading {
    status: Status,
    nodes: Vec<Used>,
    ycsb: Vec<Used>,
    taken: Instant,
}

impl Ycsb {
    pub(super) fn row(&self) -> Option<String> {
        let Ycsb { workload, clients } = self;
        (*workload != Workload::Load).then(|| format!("{workload:?}, {clients} threads"))
    }

    fn command(&self, site: &Site, records: u64) -> Result<Command> {
        let jar = std::env::var_os("YCSB_JAR").context(
            "YCSB_JAR must be the path of benches/ycsb/target/ycsb.jar, which `cargo xtask bench ycsb` builds",
        )?;
        let (phase, [read, update, both]) = match self.workload {
            Workload::Load => ("-load", [0.0; 3]),
            Workload::A => ("-t", [0.5, 0.5, 0.0]),
            Workload::B => ("-t", [0.95, 0.05, 0.0]),
            Workload::C => ("-t", [1.0, 0.0, 0.0]),
            Workload::F => ("-t", [0.5, 0.0, 0.5]),
        };
        let words = format!(
            "{phase} {} -threads {} -p workload=site.ycsb.workloads.CoreWorkload -p recordcount={records} \
             -p operationcount={OPERATIONS_MAX} -p requestdistribution=zipfian -p readproportion={read} \
             -p updateproportion={update} -p readmodifywriteproportion={both}",
            binding(site)?,
            self.clients,
        );
        let [endpoints, admin] = [Endpoint::Client, Endpoint::Admin].map(|port| site.layout.addresses(port));
        let mut command = client_command("java".as_ref(), &endpoints, &admin);
        // YCSB prints numbers as the locale does.
        command.args(["-Duser.language=en", "-Duser.country=US"]);
        command.args(["-XX:+UseSerialGC", "-Xms1g", "-Xmx1g", "-jar"]);
        command.arg(jar).args(words.split(' ')).stdin(Stdio::null());
        Ok(command)
    }
}

/// The options of the store's binding.
fn binding(site: &Site) -> Result<String> {
    match site.system.name() {
        _ if site.system.is_holdfast() => {
            Ok("-db dev.holdfast.ycsb.HoldfastBinding -p table=default".to_owned())
        }
        "postgres-bare" => {
            let primary = site.layout.address(Endpoint::Client, site.system.leader(site)?);
            let url = format!("jdbc:postgresql://{primary}/postgres?user=postgres");
            Ok(format!("-db dev.holdfast.ycsb.PostgresBinding -p db.url={url}"))
        }
        _ => bail!("YCSB runs only with holdfast and postgres-bare"),
    }
}

impl Turn<'_> {
    pub(super) fn ycsb(&mut self, ycsb: &Ycsb) -> Result<()> {
        ensure!(self.part.seconds.fract() == 0.0, "YCSB needs whole `seconds`");
        let mut command = ycsb.command(&self.cluster.site, self.part.accounts)?;
        let Some(row) = ycsb.row() else {
            return self.run_ycsb(command, ycsb, 0).map(drop);
        };
        let seconds = self.part.length().as_secs();
        let intervals = self.part.warm_up_seconds.div_ceil(seconds) + 1;
        command.args(["-s", "-p", &format!("status.interval={seconds}")]);
        // All threads must still be working at the last reading, which can be seconds late.
        command.args(["-p", &format!("maxexecutiontime={}", intervals * seconds + 5)]);
        self.wait_until_idle()?;
        // The first status line comes at the start.
        let readings = self.run_ycsb(command, ycsb, usize::try_from(intervals)? + 1)?;
        let [first, last] = readings.last_chunk().context("YCSB has printed no status")?;
        let between = (last.taken - first.taken).as_secs_f64();
        let has_ended = last
            .status
            .p99_ms
            .iter()
            .any(|(operation, _)| operation == "cleanup");
        ensure!(
            !has_ended && (0.75..1.25).contains(&(between / self.part.seconds)),
            "YCSB's status came too late, because the machine is busy; try more `--seconds`"
        );
        // A reading comes a little after its line, so YCSB's own count is for another time.
        let operations = last.status.per_second * between;
        ensure!(operations > 0.0, "YCSB has finished no operation in {seconds} s");
        let mut figures = vec![(Figure::PerSecond, last.status.per_second)];
        figures.extend(per_operation(
            Used::between(&first.nodes, &last.nodes),
            operations,
        ));
        self.report(&row, &figures)?;
        for (operation, ms) in &last.status.p99_ms {
            self.report(&format!("{row}: {operation}"), &[(Figure::P99, *ms)])?;
        }
        let own_us = Used::between(&first.ycsb, &last.ycsb).cpu_seconds * 1e6 / operations;
        self.report(
            &format!("{row}: YCSB and the library"),
            &[(Figure::CpuTime, own_us)],
        )
    }

    /// Runs YCSB to its end, and returns a reading for each of its first `count` status lines.
    fn run_ycsb(&self, mut command: Command, ycsb: &Ycsb, count: usize) -> Result<Vec<Reading>> {
        let (lines, writer) = std::io::pipe()?;
        command.stdout(writer.try_clone()?).stderr(writer);
        let mut child = command.spawn().context("cannot run `java`; YCSB needs Java 25")?;
        // The command would keep the pipe open.
        drop(command);
        let followed = self.follow_ycsb(lines, child.id(), count);
        if followed.is_err() {
            child.kill()?;
        }
        let (status, (readings, text)) = (child.wait()?, followed?);
        ensure!(
            status.success() && readings.len() == count && output::is_clean(&text, ycsb.clients.get()),
            "not all threads and operations of YCSB have succeeded ({status}):\n{text}"
        );
        Ok(readings)
    }

    fn follow_ycsb(&self, lines: PipeReader, pid: u32, count: usize) -> Result<(Vec<Reading>, String)> {
        let nodes = self.cluster.meter()?;
        let ycsb = Meter {
            pids: vec![(0, pid)],
            slow_disk: None,
        };
        let (mut readings, mut text) = (Vec::new(), String::new());
        for line in BufReader::new(lines).lines() {
            let line = line?;
            if let Some(status) = Status::of(&line).filter(|_| readings.len() < count) {
                // This shows whether the warm-up was long enough.
                if !readings.is_empty() {
                    eprintln!("{:>22}{:.0} per second", "", status.per_second);
                }
                readings.push(Reading {
                    status,
                    nodes: nodes.read()?,
                    ycsb: ycsb.read()?,
                    taken: Instant::now(),
                });
            }
            text.extend([line.as_str(), "\n"]);
        }
        Ok((readings, text))
    }
}
