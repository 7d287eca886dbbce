//! `cargo xtask bench features`: the time and memory that single features need, and how much they
//! slow down other requests.
//!
//! One cluster is filled with accounts once, and is used for all parts. Parts that add accounts
//! come last:
//!
//! - `export`: exports as Parquet and CSV;
//! - `backup`: creating, verifying and restoring a backup, and how much this slows down clients;
//! - `login`: `GetLoginRecord` compared with `GetAccount`;
//! - `search`: building an index, and `SearchAccounts` compared with `LookupAccount`;
//! - `index`: writes with and without a search index;
//! - `feed`: sending changes to one and to many consumers, and writes with and without consumers.
//!
//! Each result is a line of JSON, from which `benches/scenarios` makes one table.

mod comparison;
mod feed;
mod files;
mod job;
mod logins;
mod search;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use self::job::Needed;
use super::calls::{append, fill, report_of};
use super::cluster::{self, Cluster};
use super::install::{self, Programs, Tools};
use super::peers::{named, number};
use super::points::FEW_ACCOUNTS;
use super::results::Results;
use super::store::Store;
use crate::Failure;

const USAGE: &str = "\
cargo xtask bench features [OPTION ...]

  --only PART        run only this part; may be repeated:
                       export   exports as Parquet and CSV: time, size, memory
                       backup   creating, verifying and restoring a backup: time, size, memory, and the
                                latencies of reads and writes while backups are made
                       login    GetLoginRecord beside GetAccount
                       search   building a search index, and SearchAccounts beside LookupAccount
                       index    creates and updates with and without a search index
                       feed     changes per second to one and to twenty consumers, and creates with and
                                without them
  --accounts N       number of accounts [default: 20000]. For results to publish, use 1000000
  --rounds N         how often everything is measured [default: 3]
  --seconds S        length of each measurement [default: 5]
  --debug-build      build Holdfast like `cargo xtask up`, to try the command; results are too slow
  --programs DIR     do not build; use holdfast and holdfast-bench-peers from DIR

Prints one table in Markdown with the medians, below the command and the machine. With the defaults, the
loads take twelve minutes. Nothing else should be running. The disk needs space for the data of five nodes.
In practice, consumers of changes and backups run on other machines. So they get a lower priority here
(`nice`) than the nodes and the load.
`cargo xtask bench figures DIRECTORY` copies the table to benches/scenarios/figures.
";

/// Time for background work, such as compactions and deleting files, before each part.
const BACKGROUND_WORK: Duration = Duration::from_secs(5);

/// A part of the command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Part {
    Export,
    Backup,
    Login,
    Search,
    Index,
    Feed,
}

impl Part {
    /// In the order in which they are measured.
    const ALL: [Part; 6] = [
        Part::Export,
        Part::Backup,
        Part::Login,
        Part::Search,
        Part::Index,
        Part::Feed,
    ];

    fn name(self) -> &'static str {
        match self {
            Part::Export => "export",
            Part::Backup => "backup",
            Part::Login => "login",
            Part::Search => "search",
            Part::Index => "index",
            Part::Feed => "feed",
        }
    }
}

/// The options of the command.
#[derive(Debug, PartialEq)]
struct Request {
    parts: Vec<Part>,
    accounts: u64,
    rounds: u32,
    seconds: f64,
    programs: Programs,
}

impl Request {
    fn parse(args: &[String]) -> Result<Request, Failure> {
        let mut request = Request {
            parts: Vec::new(),
            accounts: FEW_ACCOUNTS,
            rounds: 3,
            seconds: 5.0,
            programs: Programs::Release,
        };
        let mut args = args.iter();
        while let Some(arg) = args.next() {
            let mut value = || args.next().ok_or_else(|| format!("{arg} needs a value"));
            match arg.as_str() {
                "--debug-build" => request.programs = Programs::Debug,
                "--programs" => request.programs = Programs::In(value()?.into()),
                "--accounts" => request.accounts = number(arg, value()?)?,
                "--rounds" => request.rounds = number(arg, value()?)?,
                "--seconds" => request.seconds = number(arg, value()?)?,
                "--only" => {
                    request
                        .parts
                        .push(named("part", &Part::ALL, Part::name, value()?)?);
                }
                _ => return Err(format!("unknown option `{arg}`")),
            }
        }
        if request.parts.is_empty() {
            request.parts = Part::ALL.to_vec();
        }
        if request.accounts == 0 || request.rounds == 0 || !(1.0..=3_600.0).contains(&request.seconds) {
            return Err(
                "--accounts and --rounds must be at least 1, and --seconds between 1 and 3600".to_owned(),
            );
        }
        Ok(request)
    }

    fn wants(&self, part: Part) -> bool {
        self.parts.contains(&part)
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
        results: Results::create(&home, "Features", "features", args, &request.programs)?,
        data: home.join("data"),
        request,
        tools,
    };
    let began = Instant::now();
    run.measure()?;
    println!("\nMeasured in {:.0} s.", began.elapsed().as_secs_f64());
    let files = "features.md, features.jsonl";
    report_of(&run.tools.peers, "features", &run.lines(), &run.results, files)?;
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
        let cluster = Cluster::start(Store::Holdfast, &self.tools, &self.data)?;
        let accounts = self.request.accounts;
        if self.request.wants(Part::Feed) {
            self.keep_all_changes(&cluster)?;
        }
        let began = Instant::now();
        fill(&cluster, accounts, 1, &self.scratch())?;
        println!(
            "{accounts} accounts imported in {:.1} s",
            began.elapsed().as_secs_f64()
        );
        self.keep(&format!("{{\"accounts\":{accounts}}}"))?;
        for part in Part::ALL.into_iter().filter(|part| self.request.wants(*part)) {
            println!("\n==> {}", part.name());
            cluster.wait_for_background_work(BACKGROUND_WORK);
            match part {
                Part::Export => self.exports(&cluster)?,
                Part::Backup => self.backups(&cluster)?,
                Part::Login => self.logins(&cluster)?,
                Part::Search => self.searches(&cluster)?,
                Part::Index => self.index_costs(&cluster)?,
                Part::Feed => self.feed(&cluster)?,
            }
        }
        cluster.stop()
    }

    /// Saves the time and memory that a command needed, or the time until something was done.
    /// `written` is the file or folder that the command wrote. Its size is saved too.
    fn keep_job(
        &self,
        (part, what, round): (Part, &str, u32),
        needed: &Needed,
        written: Option<&Path>,
    ) -> Result<(), Failure> {
        let bytes = written.map(size).transpose()?;
        println!("    {what}: {:.1} s", needed.seconds);
        let or_null = |bytes: Option<u64>| bytes.map_or_else(|| "null".to_owned(), |bytes| bytes.to_string());
        self.keep(&format!(
            "{{\"job\":{{\"part\":\"{}\",\"what\":{what:?},\"round\":{round},\"seconds\":{:.3},\"bytes\":{},\
             \"memory_bytes\":{}}}}}",
            part.name(),
            needed.seconds,
            or_null(bytes),
            or_null(needed.memory_bytes),
        ))
    }

    /// The file for the results of a single call.
    fn scratch(&self) -> PathBuf {
        self.results.file("one.jsonl")
    }

    fn lines(&self) -> PathBuf {
        self.results.file("features.jsonl")
    }

    fn keep(&self, line: &str) -> Result<(), Failure> {
        append(&self.lines(), line)
    }
}

/// Size of a file, or of all files in a folder.
fn size(path: &Path) -> Result<u64, Failure> {
    let problem = |why: std::io::Error| format!("cannot read {}: {why}", path.display());
    let meta = fs::metadata(path).map_err(problem)?;
    if !meta.is_dir() {
        return Ok(meta.len());
    }
    let mut bytes = 0;
    for entry in fs::read_dir(path).map_err(problem)? {
        bytes += size(&entry.map_err(problem)?.path())?;
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(args: &str) -> Result<Request, Failure> {
        let args: Vec<String> = args.split_whitespace().map(str::to_owned).collect();
        Request::parse(&args)
    }

    #[test]
    fn options_are_parsed() {
        let all = parse("").expect("no option is needed");
        assert_eq!((all.parts.len(), all.accounts, all.rounds), (6, 20_000, 3));
        let some = parse("--only feed --only login --accounts 1000000 --rounds 5 --seconds 10")
            .expect("these are options");
        assert_eq!(some.parts, [Part::Feed, Part::Login]);
        assert!(some.wants(Part::Login) && !some.wants(Part::Export));
        assert_eq!((some.accounts, some.rounds, some.seconds), (1_000_000, 5, 10.0));
    }

    #[test]
    fn invalid_options_are_rejected() {
        for args in [
            "--only everything",
            "--accounts 0",
            "--accounts many",
            "--rounds 0",
            "--seconds 0.5",
            "--seconds",
            "--fast",
        ] {
            assert!(parse(args).is_err(), "{args}");
        }
    }

    #[test]
    fn the_help_explains_every_part() {
        for part in Part::ALL {
            assert!(USAGE.contains(&format!("\n                       {} ", part.name())));
        }
    }

    #[test]
    fn the_size_of_a_folder_is_that_of_its_files() {
        let folder = std::env::temp_dir().join(format!("holdfast-size-{}", std::process::id()));
        fs::create_dir_all(folder.join("inner")).unwrap();
        fs::write(folder.join("one"), "123").unwrap();
        fs::write(folder.join("inner/two"), "45").unwrap();
        assert_eq!(size(&folder), Ok(5));
        fs::remove_dir_all(&folder).unwrap();
        assert!(size(&folder).is_err());
    }
}
