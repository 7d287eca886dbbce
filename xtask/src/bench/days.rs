//! `cargo xtask bench days`: what clients experience on bad days, at half the throughput that the
//! cluster can reach.
//!
//! Each day starts with a new cluster and a load with a fixed rate of operations (an open loop).
//! Latency counts from when an operation was due. During the load, something happens: a leader
//! dies, nodes are restarted one after the other, or an export runs. The results of each day are a
//! line of JSON, from which `benches/scenarios` makes the table and the plots.
//!
//! The soak is also a day. It lasts an hour, and nothing happens. It shows whether memory and
//! latency stay stable.

use super::calls::{append, report_of};
use super::cluster::{self, Cluster};
use super::day_run::DayRun;
use super::install::{self, Programs};
use super::peers::{named, number};
use super::results::Results;
use super::slow_syncs;
use super::store::Store;
use crate::Failure;

const USAGE: &str = "\
cargo xtask bench days [OPTION ...]

  --only DAY         run only this day; may be repeated. The days are calm, leader-killed,
                     leadership-transferred, rolling-restart, follower-away, slow-follower,
                     node-joins, snapshot-and-export, compaction, expirations and twice-the-load.
                     The day soak runs only if it is named here
  --seconds S        length of each day [default: 24; soak: 3600]. Some days need more and take it
  --workload NAME    get, lookup, update, create, mix (95 % gets, 5 % updates), login-storm or
                     sign-up-storm [default: mix]
  --client NAME      sdk, or plain: a gRPC client that uses only the service config [default: sdk]
  --debug-build      build Holdfast like `cargo xtask up`, to try the command; results are too slow
  --programs DIR     do not build; use holdfast and holdfast-bench-peers from DIR
";

/// The workloads that `--workload` accepts.
const WORKLOADS: [&str; 7] = [
    "mix",
    "get",
    "lookup",
    "update",
    "create",
    "login-storm",
    "sign-up-storm",
];

/// The days, each named after its event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Day {
    Calm,
    LeaderKilled,
    LeadershipTransferred,
    RollingRestart,
    FollowerAway,
    SlowFollower,
    NodeJoins,
    SnapshotAndExport,
    Compaction,
    Expirations,
    TwiceTheLoad,
    Soak,
}

impl Day {
    const ALL: [Day; 12] = [
        Day::Calm,
        Day::LeaderKilled,
        Day::LeadershipTransferred,
        Day::RollingRestart,
        Day::FollowerAway,
        Day::SlowFollower,
        Day::NodeJoins,
        Day::SnapshotAndExport,
        Day::Compaction,
        Day::Expirations,
        Day::TwiceTheLoad,
        Day::Soak,
    ];

    /// The days that run by default.
    fn usual() -> Vec<Day> {
        Day::ALL.into_iter().filter(|day| *day != Day::Soak).collect()
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Day::Calm => "calm",
            Day::LeaderKilled => "leader-killed",
            Day::LeadershipTransferred => "leadership-transferred",
            Day::RollingRestart => "rolling-restart",
            Day::FollowerAway => "follower-away",
            Day::SlowFollower => "slow-follower",
            Day::NodeJoins => "node-joins",
            Day::SnapshotAndExport => "snapshot-and-export",
            Day::Compaction => "compaction",
            Day::Expirations => "expirations",
            Day::TwiceTheLoad => "twice-the-load",
            Day::Soak => "soak",
        }
    }

    /// Default length in seconds.
    fn seconds_usual(self) -> f64 {
        if self == Day::Soak { 3_600.0 } else { 24.0 }
    }

    /// Minimum length in seconds, so that all events fit in.
    fn seconds_min(self) -> f64 {
        match self {
            Day::RollingRestart => 26.0,
            // Time for a dozen flushes, and for the compactions that they cause.
            Day::Compaction => 36.0,
            // Each sweep purges a thousand accounts, and a sixteenth of the request records
            // expires every four seconds.
            Day::Expirations => 48.0,
            // The report compares the latencies of different minutes, so there must be at least
            // two.
            Day::Soak => 120.0,
            _ => 0.0,
        }
    }

    /// The rate of the load, as a share of what the cluster can reach.
    pub(super) fn share(self) -> f64 {
        if self == Day::TwiceTheLoad { 2.0 } else { 0.5 }
    }
}

/// The kind of client that the load uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Client {
    Sdk,
    Plain,
}

impl Client {
    const ALL: [Client; 2] = [Client::Sdk, Client::Plain];

    pub(super) fn name(self) -> &'static str {
        match self {
            Client::Sdk => "sdk",
            Client::Plain => "plain",
        }
    }

    /// The load generator's name for this client.
    pub(super) fn driver(self) -> &'static str {
        match self {
            Client::Sdk => "holdfast",
            Client::Plain => "holdfast-plain",
        }
    }
}

struct Request {
    days: Vec<Day>,
    seconds: Option<f64>,
    workload: &'static str,
    client: Client,
    programs: Programs,
}

impl Request {
    fn parse(args: &[String]) -> Result<Request, Failure> {
        let mut request = Request {
            days: Vec::new(),
            seconds: None,
            workload: WORKLOADS[0],
            client: Client::Sdk,
            programs: Programs::Release,
        };
        let mut args = args.iter();
        while let Some(arg) = args.next() {
            let mut value = || args.next().ok_or_else(|| format!("{arg} needs a value"));
            match arg.as_str() {
                "--debug-build" => request.programs = Programs::Debug,
                "--programs" => request.programs = Programs::In(value()?.into()),
                "--seconds" => request.seconds = Some(number(arg, value()?)?),
                "--workload" => {
                    request.workload = named("workload", &WORKLOADS, |name| name, value()?)?;
                }
                "--client" => {
                    request.client = named("client", &Client::ALL, Client::name, value()?)?;
                }
                "--only" => {
                    request.days.push(named("day", &Day::ALL, Day::name, value()?)?);
                }
                _ => return Err(format!("unknown option `{arg}`")),
            }
        }
        if request.days.is_empty() {
            request.days = Day::usual();
        }
        let allowed = 8.0..=86_400.0;
        if request.seconds.is_some_and(|seconds| !allowed.contains(&seconds)) {
            return Err("--seconds must be between 8 and 86400".to_owned());
        }
        Ok(request)
    }

    /// Title of the page.
    fn title(&self) -> &'static str {
        match (self.days.as_slice(), self.client) {
            ([Day::Soak], _) => "Soak",
            (_, Client::Sdk) => "Bad days",
            (_, Client::Plain) => "Bad days, with a plain gRPC client",
        }
    }

    /// Length of this day in seconds.
    fn length(&self, day: Day) -> f64 {
        let asked = self.seconds.unwrap_or(day.seconds_usual());
        asked.max(day.seconds_min())
    }
}

/// Runs the command. Returns the results, or `None` if it only printed help.
pub(super) fn run(args: &[String]) -> Result<Option<Results>, Failure> {
    if args.iter().any(|arg| arg == "--help" || arg == "-h") {
        print!("{USAGE}");
        return Ok(None);
    }
    let request = Request::parse(args).map_err(|why| format!("{why}\n\n{USAGE}"))?;
    let tools = install::tools(&[Store::Holdfast], &request.programs)?;
    let home = cluster::home()?;
    let results = Results::create(&home, request.title(), "days", args, &request.programs)?;
    let lines = results.file("days.jsonl");
    for &day in &request.days {
        println!("==> {}", day.name());
        let slow_syncs = match day {
            Day::SlowFollower => Some(slow_syncs::library(&home)?),
            _ => None,
        };
        let cluster = Cluster::start_with(Store::Holdfast, &tools, &home.join("data"), slow_syncs)?;
        let mut day_run = DayRun::new(
            (day, request.length(day)),
            (request.client, request.workload),
            cluster,
            results.file("one.jsonl"),
        );
        let line = day_run.run()?;
        day_run.cluster.stop()?;
        append(&lines, &line)?;
    }
    report_of(
        &tools.peers,
        "days",
        &lines,
        &results,
        "one page, one plot per day, days.jsonl",
    )?;
    Ok(Some(results))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_parsed() {
        let parse =
            |args: &str| Request::parse(&args.split_whitespace().map(str::to_owned).collect::<Vec<_>>());
        let all = parse("").expect("no option is needed");
        assert_eq!((all.days.len(), all.client), (Day::ALL.len() - 1, Client::Sdk));
        assert!(!all.days.contains(&Day::Soak));
        assert_eq!(
            (all.length(Day::Calm), all.length(Day::RollingRestart)),
            (24.0, 26.0)
        );
        let one =
            parse("--only calm --seconds 10 --workload update --client plain").expect("these are options");
        assert_eq!(
            (one.days.as_slice(), one.workload),
            ([Day::Calm].as_slice(), "update")
        );
        assert_eq!((one.length(Day::Calm), one.client), (10.0, Client::Plain));
        let soak = parse("--only soak").expect("it is a day");
        assert_eq!(
            (soak.days.as_slice(), soak.length(Day::Soak)),
            ([Day::Soak].as_slice(), 3_600.0)
        );
        for nonsense in [
            "--only sunday",
            "--seconds 1",
            "--seconds",
            "--client telnet",
            "--fast",
        ] {
            assert!(parse(nonsense).is_err(), "{nonsense}");
        }
    }
}
