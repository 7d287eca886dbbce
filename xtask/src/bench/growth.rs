//! `cargo xtask bench growth`: how Holdfast behaves with more clients and more accounts.
//!
//! The command has five parts. Each result is a line of JSON, from which `benches/scenarios` makes the
//! tables and plots:
//!
//! - `clients`: closed loops of 1 to 1,024 clients on few accounts;
//! - `accounts`: clusters with ten thousand accounts and more. Measures a node's memory and disk,
//!   how long a node needs to catch up after a stop and after `kill -9`, and the clients'
//!   latencies. Each size starts with empty directories, so that results do not depend on earlier
//!   measurements;
//! - `new-node`: a fourth node joins the largest cluster with an empty directory, under half the
//!   load that the cluster can handle;
//! - `restart`: all three nodes of the largest cluster are stopped or killed, and started again.
//!   Measures the time until a read and a write succeed;
//! - `restore`: all accounts of the largest cluster are exported, and imported into an empty
//!   cluster.

mod request;

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use self::request::{Part, Request};
use super::calls::{append, finish_load, output_of, per_second, report_of, start_load, take_lines};
use super::cluster::{self, Cluster};
use super::install::{self, Tools};
use super::points::FEW_ACCOUNTS;
use super::results::Results;
use super::store::Store;
use crate::Failure;

const USAGE: &str = "\
cargo xtask bench growth [OPTION ...]

  --only PART        run only this part; may be repeated: clients, accounts, new-node, restart,
                     restore
  --accounts-max N   number of accounts in the largest cluster [default: 1000000]
  --seconds S        length of each measurement [default: 10]
  --debug-build      build Holdfast like `cargo xtask up`, to try the command; results are too slow
  --programs DIR     do not build; use holdfast and holdfast-bench-peers from DIR
";

/// Numbers of clients in the part `clients`.
const CLIENTS: [u32; 6] = [1, 4, 16, 64, 256, 1_024];
/// Workloads in the part `clients`. Updates need accounts that have never been updated, so each
/// measurement of them gets new accounts.
const CLIENTS_DO: [&str; 3] = ["get", "update", "create"];
/// Workloads in the part `accounts`. Creates come last, because they add accounts.
const MANY_DO: [&str; 3] = ["get", "update", "create"];
/// Number of clients in the part `accounts`.
const MANY_CLIENTS: u32 = 64;

/// First seed of the accounts that are created for a single measurement.
const FIRST_FRESH_SEED: u32 = 1_000;
/// Time for background work before a node's memory and disk are measured.
const BACKGROUND_WORK: Duration = Duration::from_secs(15);
/// Time between the end and the start of a node. It is long enough for the leader to notice.
const AWAY: Duration = Duration::from_secs(2);
/// Time limit for a node to start or to catch up.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(3_600);
/// Clients of an open loop, enough for all concurrent operations.
const OPEN_CLIENTS: u32 = 512;
/// Time between the start of the load and the start of a new node.
const BEFORE_NEWCOMER: Duration = Duration::from_secs(4);
/// Workload while a new node catches up.
const MEANWHILE: &str = "mix";

/// How nodes end.
#[derive(Debug, Clone, Copy)]
enum End {
    /// They are asked to stop.
    Stopped,
    /// `kill -9`.
    Killed,
}

impl End {
    const ALL: [End; 2] = [End::Stopped, End::Killed];

    fn name(self) -> &'static str {
        match self {
            End::Stopped => "stopped",
            End::Killed => "killed",
        }
    }

    /// Stops or kills these nodes.
    fn of(self, cluster: &mut Cluster<'_>, places: &[usize]) -> Result<(), Failure> {
        match self {
            End::Stopped => cluster.terminate_all(places),
            End::Killed => places.iter().try_for_each(|place| cluster.kill(*place)),
        }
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
    let run = Run {
        results: Results::create(&home, "Growth", "growth", args, &request.programs)?,
        data: home.join("data"),
        request,
        tools,
    };
    let began = Instant::now();
    run.measure()?;
    println!("\nMeasured in {:.0} s.", began.elapsed().as_secs_f64());
    run.report()?;
    Ok(Some(run.results))
}

/// One run of the command.
struct Run {
    request: Request,
    tools: Tools,
    data: PathBuf,
    results: Results,
}

impl Run {
    fn measure(&self) -> Result<(), Failure> {
        if self.request.wants(Part::Clients) {
            println!("\n==> clients");
            let cluster = self.cluster()?;
            self.clients(&cluster)?;
            cluster.stop()?;
        }
        for accounts in self.request.sizes() {
            println!("\n==> {accounts} accounts");
            let mut cluster = self.cluster()?;
            let filling = self.fill(&cluster, Part::Accounts, accounts, 1)?;
            if self.request.wants(Part::Accounts) {
                self.many(&mut cluster, accounts)?;
            }
            if accounts == self.request.accounts_max {
                // The restarts come first, because they are measured with three nodes, and the next
                // part adds a fourth.
                if self.request.wants(Part::Restart) {
                    End::ALL
                        .into_iter()
                        .try_for_each(|end| self.restart(&mut cluster, accounts, end))?;
                }
                if self.request.wants(Part::NewNode) {
                    self.newcomer(&mut cluster, accounts, filling)?;
                }
                if self.request.wants(Part::Restore) {
                    self.restore(cluster)?;
                    continue;
                }
            }
            cluster.stop()?;
        }
        Ok(())
    }

    fn cluster(&self) -> Result<Cluster<'_>, Failure> {
        Cluster::start(Store::Holdfast, &self.tools, &self.data)
    }

    /// Measures the part `clients`.
    fn clients(&self, cluster: &Cluster<'_>) -> Result<(), Failure> {
        self.fill(cluster, Part::Clients, FEW_ACCOUNTS, 1)?;
        let mut fresh_seed = FIRST_FRESH_SEED;
        for workload in CLIENTS_DO {
            for clients in CLIENTS {
                let mut seed = 1;
                if workload == "update" {
                    seed = fresh_seed;
                    fresh_seed += 1;
                    self.fill(cluster, Part::Clients, FEW_ACCOUNTS, seed)?;
                }
                let mut load = self.load(cluster, workload, clients, FEW_ACCOUNTS)?;
                load.args(["--seed", &seed.to_string()]);
                self.point(
                    Part::Clients,
                    FEW_ACCOUNTS,
                    &format!("{workload}, {clients} clients"),
                    load,
                )?;
            }
        }
        Ok(())
    }

    /// Measures the part `accounts` for one size.
    fn many(&self, cluster: &mut Cluster<'_>, accounts: u64) -> Result<(), Failure> {
        cluster.wait_for_background_work(BACKGROUND_WORK);
        self.measured(Part::Accounts, accounts, "at rest", cluster.rest(accounts))?;
        for end in End::ALL {
            self.node_starts(cluster, accounts, end)?;
        }
        for workload in MANY_DO {
            let load = self.load(cluster, workload, MANY_CLIENTS, accounts)?;
            self.point(
                Part::Accounts,
                accounts,
                &format!("{workload}, {MANY_CLIENTS} clients"),
                load,
            )?;
        }
        Ok(())
    }

    /// Measures how long a follower needs to catch up after it ended.
    fn node_starts(&self, cluster: &mut Cluster<'_>, accounts: u64, end: End) -> Result<(), Failure> {
        let follower = cluster.follower()?;
        end.of(cluster, &[follower])?;
        std::thread::sleep(AWAY);
        let began = Instant::now();
        cluster.start_node(follower)?;
        cluster.wait_for_member(follower, "voter", CATCH_UP_LIMIT)?;
        let seconds = began.elapsed().as_secs_f64();
        println!("    a node that was {}: caught up in {seconds:.2} s", end.name());
        self.keep(&format!(
            "{{\"node_start\":{{\"accounts\":{accounts},\"end\":\"{}\",\"seconds\":{seconds:.3}}}}}",
            end.name()
        ))
    }

    /// Measures how long a cluster needs to respond after all its nodes ended.
    fn restart(&self, cluster: &mut Cluster<'_>, accounts: u64, end: End) -> Result<(), Failure> {
        let places: Vec<usize> = cluster.store.places().collect();
        let began = Instant::now();
        end.of(cluster, &places)?;
        let down = began.elapsed().as_secs_f64();
        let began = Instant::now();
        for place in places {
            cluster.start_node(place)?;
        }
        let mut seconds = [0.0; 2];
        for (what, seconds) in ["read", "write"].into_iter().zip(&mut seconds) {
            let mut answers = cluster.peers("answers");
            answers.args(["--to", what, "--limit", &CATCH_UP_LIMIT.as_secs().to_string()]);
            output_of("waiting for the restarted cluster", answers.output())?;
            *seconds = began.elapsed().as_secs_f64();
        }
        let [read, write] = seconds;
        println!(
            "    a cluster that was {}: down in {down:.2} s, a read after {read:.2} s, a write after {write:.2} s",
            end.name()
        );
        self.keep(&format!(
            "{{\"cluster_start\":{{\"accounts\":{accounts},\"end\":\"{}\",\"down_seconds\":{down:.3},\
             \"read_seconds\":{read:.3},\"write_seconds\":{write:.3}}}}}",
            end.name()
        ))
    }

    /// Measures how long it takes to export all accounts, as a backup, and to import them into an
    /// empty cluster.
    fn restore(&self, cluster: Cluster<'_>) -> Result<(), Failure> {
        let backup = self.results.file("backup.jsonl");
        let file = backup.display().to_string();
        let took = |what: &str, cluster: &Cluster<'_>, subcommand: &str| {
            let began = Instant::now();
            output_of(
                what,
                cluster.holdfast(&[subcommand, "--no-progress", &file]).output(),
            )?;
            Ok::<_, Failure>(began.elapsed().as_secs_f64())
        };
        let export = took("the export", &cluster, "export")?;
        cluster.stop()?;
        let (accounts, bytes) = counted(&backup)?;
        println!("    {accounts} accounts exported in {export:.1} s, {bytes} bytes");
        let empty = self.cluster()?;
        let import = took("the import", &empty, "import")?;
        empty.stop()?;
        println!("    imported into an empty cluster in {import:.1} s");
        fs::remove_file(&backup).map_err(|why| format!("cannot remove {file}: {why}"))?;
        self.keep(&format!(
            "{{\"restore\":{{\"accounts\":{accounts},\"bytes\":{bytes},\"export_seconds\":{export:.3},\
             \"import_seconds\":{import:.3}}}}}"
        ))
    }

    /// Measures how long a new node needs to catch up, and the clients' latencies during that time.
    /// The load runs longer than it took to fill the cluster, so that it does not end before the
    /// node has caught up. The report uses only the seconds in which the node caught up.
    fn newcomer(&self, cluster: &mut Cluster<'_>, accounts: u64, filling: Duration) -> Result<(), Failure> {
        let closed = self.load(cluster, MEANWHILE, MANY_CLIENTS, accounts)?;
        let saturation = self.point(
            Part::NewNode,
            accounts,
            &format!("{MEANWHILE}, closed loop"),
            closed,
        )?;
        let rate = (saturation / 2.0).max(1.0);
        let mut load = self.load(cluster, MEANWHILE, OPEN_CLIENTS, accounts)?;
        let seconds =
            (filling.as_secs_f64() * 1.5).clamp(20.0, 1_800.0).ceil() + BEFORE_NEWCOMER.as_secs_f64();
        load.args(["--rate", &rate.to_string(), "--share", "50"])
            .args(["--seconds", &seconds.to_string()]);
        load.arg("--out").arg(self.scratch());
        let load = start_load(load, Stdio::null())?;
        let began = load.began;
        std::thread::sleep(BEFORE_NEWCOMER);
        let joined = began.elapsed().as_secs_f64();
        let place = cluster.start_newcomer()?;
        output_of("add-learner", cluster.add_learner(place).output())?;
        let added = began.elapsed().as_secs_f64();
        cluster.wait_for_member(place, "learner", CATCH_UP_LIMIT)?;
        let caught_up = began.elapsed().as_secs_f64();
        println!(
            "    a new node, at {rate:.0} operations per second: caught up in {:.1} s",
            caught_up - joined
        );
        finish_load(load)?;
        let line = take_lines(&self.scratch())?.pop();
        let line = line.ok_or("the load wrote no results")?;
        self.keep(&format!(
            "{{\"new_node\":{{\"accounts\":{accounts},\"saturation\":{saturation:.1},\"started_at\":{joined:.3},\
             \"added_at\":{added:.3},\"caught_up_at\":{caught_up:.3},\"outcome\":{line}}}}}"
        ))
    }

    /// Creates these accounts unless they exist, and returns how long it took.
    fn fill(&self, cluster: &Cluster<'_>, part: Part, accounts: u64, seed: u32) -> Result<Duration, Failure> {
        let mut fill = cluster.load()?;
        fill.args(["--prepare", &accounts.to_string(), "--seed", &seed.to_string()]);
        let began = Instant::now();
        let what = format!("{accounts} accounts");
        self.measured(part, accounts, &what, fill)?;
        Ok(began.elapsed())
    }

    /// A load on these accounts.
    fn load(
        &self,
        cluster: &Cluster<'_>,
        workload: &str,
        clients: u32,
        accounts: u64,
    ) -> Result<Command, Failure> {
        let mut load = cluster.load()?;
        load.args(["--workload", workload, "--clients", &clients.to_string()])
            .args(["--accounts", &accounts.to_string(), "--warm-up", "1"]);
        Ok(load)
    }

    /// Runs a load, or measures the nodes at rest, and saves the results. Returns its output.
    fn measured(&self, part: Part, accounts: u64, what: &str, mut call: Command) -> Result<String, Failure> {
        call.arg("--out").arg(self.scratch());
        let said = output_of(what, call.output())?;
        println!("    {what}: {}", said.trim().replace('\n', "; "));
        for line in take_lines(&self.scratch())? {
            self.keep(&format!(
                "{{\"measured\":{{\"part\":\"{}\",\"accounts\":{accounts},\"outcome\":{line}}}}}",
                part.name()
            ))?;
        }
        Ok(said)
    }

    /// Runs a load for `--seconds`, and returns its throughput in operations per second.
    fn point(&self, part: Part, accounts: u64, what: &str, mut load: Command) -> Result<f64, Failure> {
        load.args(["--seconds", &self.request.seconds.to_string()]);
        per_second(&self.measured(part, accounts, what, load)?)
    }

    fn scratch(&self) -> PathBuf {
        self.results.file("one.jsonl")
    }

    fn lines(&self) -> PathBuf {
        self.results.file("growth.jsonl")
    }

    fn keep(&self, line: &str) -> Result<(), Failure> {
        append(&self.lines(), line)
    }

    fn report(&self) -> Result<(), Failure> {
        report_of(
            &self.tools.peers,
            "growth",
            &self.lines(),
            &self.results,
            "growth.md, the plots, growth.jsonl",
        )
    }
}

/// Number of lines and bytes of a file.
fn counted(path: &Path) -> Result<(u64, u64), Failure> {
    let problem = |why: std::io::Error| format!("cannot read {}: {why}", path.display());
    let mut file = BufReader::new(fs::File::open(path).map_err(problem)?);
    let (mut lines, mut bytes) = (0, 0);
    loop {
        let block = file.fill_buf().map_err(problem)?;
        if block.is_empty() {
            return Ok((lines, bytes));
        }
        let read = block.len();
        lines += block.iter().filter(|byte| **byte == b'\n').count() as u64;
        bytes += read as u64;
        file.consume(read);
    }
}
