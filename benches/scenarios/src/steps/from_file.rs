//! The step `from-file`: the first accounts of a store come from a prepared file.
//!
//! They are the accounts of `fill`, so all workloads can follow. Each step writes and syncs its own
//! input before the clock starts, and deletes it afterwards.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use holdfast_bench::{Population, Record};
use holdfast_local::{Endpoint, client_command};
use parking_lot::Mutex;
use serde::Deserialize;

use super::Turn;
use crate::cluster::{Cluster, Site, WORK_LIMIT};
use crate::sample::{Figure, mib};
use crate::stores::holdfast;
use crate::stores::postgres::copy::{self, Indexes, Prepared};
use crate::task::{POLL, Task, at_once, per_core};
use crate::usage::peak_memory_bytes;

const INPUT: &str = "first-accounts";
/// How much a thread collects before it writes to the input.
const CHUNK_BYTES: usize = 1 << 20;
/// Time between two readings of PostgreSQL's memory. Each takes CPU time from the server.
const MEMORY_PAUSE: Duration = Duration::from_millis(500);

/// What reads the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Way {
    /// `holdfast load`. The node starts afterwards.
    Load,
    LoadOnOneCore,
    /// The same with only the ID, the email and the user name of each account, from JSON Lines.
    LeanLoad,
    /// The same from another program's CSV.
    LeanLoadOfCsv,
    /// `holdfast import`.
    Import,
    /// `COPY`, into a PostgreSQL that runs only for this step. Holdfast is empty afterwards.
    Copy(Indexes),
}

/// What both commands print.
#[derive(Default, Deserialize)]
struct Summary {
    created: u64,
    #[serde(default)]
    stages: Vec<Stage>,
}

#[derive(Deserialize)]
struct Stage {
    name: String,
    elapsed_ms: f64,
}

impl Turn<'_> {
    pub(super) fn fill_from_file(&mut self, row: &str, way: Way) -> Result<()> {
        ensure!(self.part.tuning.nodes == 1, "`from-file` needs `nodes = 1`");
        let accounts = self.part.accounts;
        let population = self.options(accounts, 1).population();
        // Only an import needs a node. Otherwise even an idle one would count in the usage.
        match way {
            Way::Import => self.cluster.renew()?,
            _ => self.cluster.clear()?,
        }
        self.cluster.filled = accounts;
        let site = &self.cluster.site;
        let import = format!("import {INPUT}");
        let load = format!("load {INPUT} --config node1.toml");
        let command = match way {
            Way::Copy(indexes) => return self.copy_to_postgres(row, population, indexes),
            Way::Import => holdfast::command(site, &import),
            Way::Load | Way::LeanLoad => holdfast::command(site, &load),
            Way::LeanLoadOfCsv => holdfast::command(site, &format!("{load} --from csv")),
            Way::LoadOnOneCore => on_one_core(site, &load)?,
        };
        let input = site.home.join(INPUT);
        write_lines(&input, population, accounts, way)?;
        self.measure_command(row, command)?;
        fs::remove_file(input)?;
        if way != Way::Import {
            let id = self.cluster.add_node()?;
            self.cluster.wait_for(id, WORK_LIMIT)?;
        }
        Ok(())
    }

    fn measure_command(&mut self, row: &str, command: Command) -> Result<()> {
        let (mut summary, mut peak) = (Summary::default(), 0);
        let figures = self.timed(|_| {
            (summary, peak) = run(command)?;
            Ok(())
        })?;
        let (created, accounts) = (summary.created, self.accounts());
        ensure!(
            created == accounts,
            "{created} of {accounts} accounts were created"
        );
        let nodes = self.cluster.meter()?.pids.into_iter();
        let of_nodes: u64 = nodes.filter_map(|(_, pid)| peak_memory_bytes(pid)).sum();
        self.report_with_rate(row, figures, peak + of_nodes)?;
        for Stage { name, elapsed_ms } in summary.stages {
            self.report(&format!("{row}: {name}"), &[(Figure::Seconds, elapsed_ms / 1e3)])?;
        }
        Ok(())
    }

    fn copy_to_postgres(&mut self, row: &str, population: Population, indexes: Indexes) -> Result<()> {
        let site = &self.cluster.site;
        let postgres = Cluster::start(copy::STORE, self.part, &site.program, &site.home)?;
        let prepared = Prepared::new(&postgres.site, population, self.accounts(), indexes)?;
        let meter = postgres.meter()?;
        let watcher = Task::start(move |signals| {
            signals.begin();
            let mut most = 0_u64;
            while !signals.must_stop() {
                most = most.max(meter.memory_bytes()?);
                sleep(MEMORY_PAUSE);
            }
            Ok(most)
        });
        let figures = self.timed(|_| prepared.copy())?;
        let peak = watcher.stop()?;
        prepared.check_count(self.accounts())?;
        self.report_with_rate(row, figures, peak)?;
        postgres.remove()?;
        self.cluster.renew()
    }

    fn report_with_rate(
        &mut self,
        row: &str,
        mut figures: Vec<(Figure, f64)>,
        peak_bytes: u64,
    ) -> Result<()> {
        let time = figures.iter().find(|(figure, _)| *figure == Figure::Seconds);
        let rate = self.accounts() as f64 / time.context("the time was not measured")?.1;
        figures.extend([(Figure::PerSecond, rate), (Figure::MemoryPeak, mib(peak_bytes))]);
        self.report(row, &figures)
    }
}

/// The order of the lines varies, which does not matter: all keys are scattered anyway.
fn write_lines(path: &Path, population: Population, accounts: u64, way: Way) -> Result<()> {
    let file = Mutex::new(File::create(path)?);
    if way == Way::LeanLoadOfCsv {
        file.lock().write_all(b"id,email,username\n")?;
    }
    at_once(&per_core(accounts)?, |numbers| {
        let mut chunk = String::new();
        for number in numbers.clone() {
            let line = line_of(&population.record(number), way);
            chunk.push_str(&line.context("`from-file` needs realistic accounts")?);
            if chunk.len() >= CHUNK_BYTES || number + 1 == numbers.end {
                file.lock().write_all(chunk.as_bytes())?;
                chunk.clear();
            }
        }
        Ok(())
    })?;
    Ok(file.into_inner().sync_all()?)
}

fn line_of(record: &Record, way: Way) -> Option<String> {
    let Record {
        id, email, username, ..
    } = record;
    let identifier = |kind, value| serde_json::json!({ "kind": kind, "value": value });
    match way {
        Way::LeanLoad => {
            let identifiers = [identifier("email", email), identifier("username", username)];
            Some(format!(
                "{}\n",
                serde_json::json!({ "account_id": id, "identifiers": identifiers })
            ))
        }
        Way::LeanLoadOfCsv => Some(format!("{id},{email},{username}\n")),
        _ => record.json_line(),
    }
}

/// A command of `holdfast` that may use only one core.
fn on_one_core(site: &Site, words: &str) -> Result<Command> {
    // A container may lack core 0.
    let status = fs::read_to_string("/proc/self/status")?;
    let cores = status
        .lines()
        .find_map(|line| line.strip_prefix("Cpus_allowed_list:"));
    let first = cores.and_then(|list| list.trim().split([',', '-']).next());
    let [endpoints, admin] = [Endpoint::Client, Endpoint::Admin].map(|one| site.layout.addresses(one));
    let mut command = client_command(Path::new("taskset"), &endpoints, &admin);
    command.args(["--cpu-list", first.context("the kernel names no cores")?]);
    command
        .arg(&site.program)
        .args(words.split(' '))
        .current_dir(&site.home);
    Ok(command)
}

/// Returns the command's summary, and the most memory that it has had, in bytes.
fn run(mut command: Command) -> Result<(Summary, u64)> {
    command.args(["--no-progress", "--output", "json"]);
    let child = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn();
    let child = child.with_context(|| format!("cannot run {command:?}"))?;
    let pid = child.id();
    // The kernel reports the peak only while the process exists.
    let watcher = Task::start(move |signals| {
        signals.begin();
        let mut most = 0_u64;
        while !signals.must_stop() {
            most = most.max(peak_memory_bytes(pid).unwrap_or(0));
            sleep(POLL);
        }
        Ok(most)
    });
    let output = child.wait_with_output()?;
    let (status, text) = (output.status, String::from_utf8_lossy(&output.stdout));
    ensure!(status.success(), "{command:?} ended with {status}: {text}");
    let summary: Summary =
        serde_json::from_str(&text).with_context(|| format!("this is no summary: {text}"))?;
    Ok((summary, watcher.stop()?))
}
