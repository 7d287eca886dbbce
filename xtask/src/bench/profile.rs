//! `cargo xtask bench profile`: where nodes spend CPU time.
//!
//! For each workload, this runs a closed loop against a new cluster while `perf` samples all nodes.
//! `benches/scenarios` assigns the samples to parts of the work, and makes the table.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::calls::{append, fill, finish_load, output_of, report_of, start_load, take_lines};
use super::cluster::{self, Cluster};
use super::install::{self, Programs, Tools};
use super::peers::{named, number};
use super::points::FEW_ACCOUNTS;
use super::results::Results;
use super::store::Store;
use crate::{Failure, prerequisites, workspace};

const USAGE: &str = "\
cargo xtask bench profile [OPTION ...]

  --workload NAME    run only this workload; may be repeated: create, update, import, get,
                     lookup, mix [default: all]
  --clients N        number of clients, 1 to 1024 [default: 16 for import, 64 for the others]
  --accounts N       accounts in the cluster before each workload, at least 1000 [default: 20000]
  --seconds S        how long perf takes samples, 1 to 60 [default: 6]
  --debug-build      build Holdfast like `cargo xtask up`, to try the command; results are too slow
  --programs DIR     do not build; use holdfast and holdfast-bench-peers from DIR
";

/// The workloads, and how many clients each has.
const WORKLOADS: [(&str, u32); 6] = [
    ("create", 64),
    ("update", 64),
    ("import", 16),
    ("get", 64),
    ("lookup", 64),
    ("mix", 64),
];
/// Time until the load is stable, in seconds.
const WARM_UP: &str = "5";
/// Samples per second and core. This gives some thousand samples, enough to tell 1 % from 2 %, with
/// little overhead for the nodes.
const FREQUENCY: &str = "499";
/// How perf finds out which function called another. RocksDB is built without frame pointers, so
/// perf uses debug information and a copy of the stack. With a copy of fewer bytes than this, it
/// often misses the handler that called RocksDB.
const CALL_GRAPH: &str = "dwarf,32768";

const PERF_BY_HAND: &str = "install perf, then run this again\n  Debian: apt-get install linux-perf\n  \
     Ubuntu: apt-get install linux-tools-generic\n  Fedora: dnf install perf";

struct Request {
    workloads: Vec<(&'static str, u32)>,
    accounts: u64,
    seconds: f64,
    programs: Programs,
}

impl Request {
    fn parse(args: &[String]) -> Result<Request, Failure> {
        let mut request = Request {
            workloads: Vec::new(),
            accounts: FEW_ACCOUNTS,
            seconds: 6.0,
            programs: Programs::Release,
        };
        let mut clients = None;
        let mut args = args.iter();
        while let Some(arg) = args.next() {
            let mut value = || args.next().ok_or_else(|| format!("{arg} needs a value"));
            match arg.as_str() {
                "--debug-build" => request.programs = Programs::Debug,
                "--workload" => {
                    let workload = named("workload", &WORKLOADS, |(name, _)| name, value()?)?;
                    // A workload that is named twice is measured once, because its samples go to
                    // one file.
                    if !request.workloads.contains(&workload) {
                        request.workloads.push(workload);
                    }
                }
                "--clients" => clients = Some(number(arg, value()?)?),
                "--accounts" => request.accounts = number(arg, value()?)?,
                "--seconds" => request.seconds = number(arg, value()?)?,
                "--programs" => request.programs = Programs::In(value()?.into()),
                _ => return Err(format!("unknown option `{arg}`")),
            }
        }
        if request.workloads.is_empty() {
            request.workloads = WORKLOADS.to_vec();
        }
        if let Some(clients) = clients {
            if !(1..=1024).contains(&clients) {
                return Err("--clients must be between 1 and 1024".to_owned());
            }
            for workload in &mut request.workloads {
                workload.1 = clients;
            }
        }
        if request.accounts < 1_000 {
            return Err("--accounts must be at least 1000".to_owned());
        }
        if !(1.0..=60.0).contains(&request.seconds) {
            return Err("--seconds must be between 1 and 60".to_owned());
        }
        Ok(request)
    }
}

/// Runs the command. Returns the results, or `None` if it only printed help.
pub(super) fn run(args: &[String]) -> Result<Option<Results>, Failure> {
    if args.iter().any(|arg| arg == "--help" || arg == "-h") {
        print!("{USAGE}");
        return Ok(None);
    }
    let request = Request::parse(args).map_err(|why| format!("{why}\n\n{USAGE}"))?;
    if !workspace::installed("perf") {
        println!("Missing: linux-perf, which samples the nodes.");
        prerequisites::install(&["linux-perf"], PERF_BY_HAND)?;
    }
    let tools = install::tools(&[Store::Holdfast], &request.programs)?;
    let addr2line = install::addr2line()?;
    let home = cluster::home()?;
    let results = Results::create(&home, "Where CPU time goes", "profile", args, &request.programs)?;
    let lines = results.file("profile.jsonl");
    for workload in &request.workloads {
        println!("==> {}", workload.0);
        let line = sample(
            &tools,
            &addr2line,
            &home,
            results.directory(),
            *workload,
            &request,
        )?;
        append(&lines, &line)?;
    }
    report_of(
        &tools.peers,
        "profile",
        &lines,
        &results,
        "profile.md, profile.jsonl, NAME.stacks",
    )?;
    Ok(Some(results))
}

/// Profiles one workload, and returns the line for the report.
fn sample(
    tools: &Tools,
    addr2line: &Path,
    home: &Path,
    results: &Path,
    (workload, clients): (&str, u32),
    request: &Request,
) -> Result<String, Failure> {
    let Request {
        accounts, seconds, ..
    } = *request;
    let cluster = Cluster::start(Store::Holdfast, tools, &home.join("data"))?;
    let scratch = results.join("one.jsonl");
    fill(&cluster, accounts, 1, &scratch)?;
    // Otherwise the samples would show the compaction that the filling has caused.
    output_of("waiting for background work", cluster.idle().output())?;
    let mut load = cluster.load()?;
    load.args(["--workload", workload, "--clients", &clients.to_string()])
        .args(["--accounts", &accounts.to_string()])
        .args(["--warm-up", WARM_UP, "--seconds", &seconds.to_string()]);
    load.arg("--out").arg(&scratch);
    let leader = cluster.leader()?;
    let pid = cluster
        .pids()
        .get(leader - 1)
        .cloned()
        .ok_or("the leader is not running")?;
    let load = start_load(load, Stdio::inherit())?;
    let samples = record(&cluster, &results.join(format!("{workload}.perf")), seconds);
    finish_load(load)?;
    let samples = samples?;
    if cluster.leader()? != leader {
        return Err(
            "the leader changed during the profile, so its share would be wrong; run the command again"
                .to_owned(),
        );
    }
    cluster.stop()?;
    let stacks = script(&samples, addr2line)?;
    let outcome = take_lines(&scratch)?.pop().ok_or("the load wrote no results")?;
    Ok(format!(
        "{{\"leader\":{pid},\"stacks\":{:?},\"outcome\":{outcome}}}",
        stacks.display().to_string()
    ))
}

fn record(cluster: &Cluster, into: &Path, seconds: f64) -> Result<PathBuf, Failure> {
    let mut perf = Command::new("perf");
    perf.args([
        "record",
        "--quiet",
        "--call-graph",
        CALL_GRAPH,
        "--freq",
        FREQUENCY,
    ])
    .args(["--pid", &cluster.pids().join(",")])
    .arg("--output")
    .arg(into)
    .args(["--", "sleep", &seconds.to_string()]);
    output_of("perf record", perf.output())?;
    Ok(into.to_owned())
}

/// Looks up the function names of the samples, with the `addr2line` in this directory.
fn script(samples: &Path, addr2line: &Path) -> Result<PathBuf, Failure> {
    let stacks = samples.with_extension("stacks");
    let file =
        fs::File::create(&stacks).map_err(|why| format!("cannot write {}: {why}", stacks.display()))?;
    println!("    looking up function names");
    let mut perf = Command::new("perf");
    // perf 6.1 has no option for the program, and takes the first one on the path.
    perf.env("PATH", workspace::path_with(addr2line)?);
    perf.args(["script", "--fields", "comm,pid,ip,sym", "--input"])
        .arg(samples)
        .stdout(Stdio::from(file));
    output_of("perf script", perf.output())?;
    fs::remove_file(samples).map_err(|why| format!("cannot remove {}: {why}", samples.display()))?;
    Ok(stacks)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_parsed() {
        let parse =
            |args: &str| Request::parse(&args.split_whitespace().map(str::to_owned).collect::<Vec<_>>());
        let all = parse("").expect("no option is needed");
        assert_eq!((all.workloads.len(), all.seconds), (6, 6.0));
        let one = parse("--workload mix --seconds 2").expect("these are options");
        assert_eq!((one.workloads, one.seconds), (vec![("mix", 64)], 2.0));
        let alone = parse("--clients 1 --workload create").expect("these are options");
        assert_eq!(alone.workloads, [("create", 1)]);
        let many = parse("--accounts 1000000").expect("this is an option");
        assert_eq!((all.accounts, many.accounts), (FEW_ACCOUNTS, 1_000_000));
        for nonsense in [
            "--accounts 999",
            "--clients 0",
            "--seconds 0",
            "--seconds",
            "--fast",
            "--workload sleep",
        ] {
            assert!(parse(nonsense).is_err(), "{nonsense}");
        }
    }
}
