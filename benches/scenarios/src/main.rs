//! The program behind `cargo xtask bench peers`: drivers for etcd, PostgreSQL and an echo server,
//! and the tables and plots of the results.
//!
//! `cargo xtask bench` starts and stops the stores, and calls this program for everything else. One
//! process is one run: [`load`] puts a store under load and appends a line of JSON to a file.
//! [`outcome`] defines these lines. [`report`] reads them all, calculates medians, prints tables
//! and, with `--check`, compares the results with the [`margins`].
//!
//! The other reports are about Holdfast alone: [`days`] and [`growth`] with plots, [`profile`]
//! about CPU time, and [`features`]. [`waiting`] tells `cargo xtask bench` when a node or cluster
//! is available again after a start, or at rest. [`idle`] waits for the background work of any
//! store. [`consume`] follows the changes of accounts, as a pipeline would.
//!
//! All stores get the same load generator as `holdfast bench`, with the same keys, clocks and
//! histograms. Each driver ([`etcd`], [`postgres`], [`echo`], [`holdfast`], [`plain`]) does what an
//! application would do with that store.
#![forbid(unsafe_code)]

mod consume;
mod credentials;
mod days;
mod deletions;
mod each_account;
mod echo;
#[path = "stores/etcd/driver.rs"]
mod etcd;
mod features;
#[path = "stores/etcd/generated.rs"]
mod generated;
mod growth;
mod holdfast;
mod idle;
mod load;
mod margins;
#[cfg(test)]
mod measured_functions;
mod outcome;
mod page;
mod plain;
mod plot;
#[path = "stores/postgres/driver.rs"]
mod postgres;
#[path = "usage.rs"]
mod processes;
mod profile;
mod report;
mod service_config;
#[path = "steps/short_timeout.rs"]
mod short_timeout;
mod statistics;
#[path = "stores/etcd/status.rs"]
mod status;
mod subchannel;
mod table;
#[cfg(test)]
mod testing;
mod waiting;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, ValueEnum};

/// The allocator of `holdfast bench`, so that all drivers and the echo server benefit equally.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Drivers for the stores that Holdfast is compared with.
#[derive(Debug, Parser)]
#[command(name = "holdfast-bench-peers")]
struct Program {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Put a store under load, and append the results to a file.
    Load(Box<load::LoadArgs>),
    /// Append the memory and disk of nodes at rest to a file.
    Rest(load::RestArgs),
    /// Wait until the store responds, and create its tables if it has any.
    Ready(TargetArgs),
    /// Print the position of the leader, from 1.
    Leader(TargetArgs),
    /// Run the echo server until it is stopped.
    EchoServer {
        /// Address to listen on.
        #[arg(long)]
        listen: SocketAddr,
        /// Size of a response, in bytes.
        #[arg(long, default_value_t = 1024)]
        record_bytes: usize,
    },
    /// Print the tables of all results.
    Report(report::ReportArgs),
    /// Print the table of bad days, and draw the plots.
    Days(page::PageArgs),
    /// Print the tables of growth, and draw the plots.
    Growth(page::PageArgs),
    /// Print the table of where nodes spend CPU time.
    Profile(page::PageArgs),
    /// Wait until a node of a Holdfast cluster has caught up.
    Member(waiting::MemberArgs),
    /// Wait until a Holdfast cluster responds.
    Answers(waiting::AnswersArgs),
    /// Delete accounts that --prepare created, or count those that are purged.
    Delete(deletions::DeleteArgs),
    /// Print the table of what single features cost.
    Features(page::PageArgs),
    /// Follow the changes of a Holdfast cluster until standard input is closed.
    Consume(consume::ConsumeArgs),
    /// Give accounts that --prepare created a password hash.
    Credentials(credentials::CredentialsArgs),
    /// Wait until a Holdfast cluster has no background work that it writes to its log.
    Calm(waiting::CalmArgs),
    /// Wait until the nodes of a store use almost no CPU time and write almost nothing.
    Idle(idle::IdleArgs),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
enum Target {
    Holdfast,
    HoldfastPlain,
    Etcd,
    PostgresBare,
    PostgresEquivalent,
    Echo,
}

/// Which store to use, and how to reach it.
#[derive(Debug, Clone, Args)]
struct TargetArgs {
    #[arg(long, value_enum)]
    target: Target,
    /// `host:port` of each node's client port. For PostgreSQL, only the primary's.
    #[arg(long = "endpoint", required = true)]
    endpoints: Vec<String>,
    /// `host:port` of each node's admin port, if it has one.
    #[arg(long = "admin-endpoint")]
    admin_endpoints: Vec<String>,
    /// Connections of the load [default: the fastest of those tried].
    #[arg(long)]
    connections: Option<usize>,
    /// PostgreSQL: number of connections that may read concurrently.
    #[arg(long, default_value_t = 8)]
    readers: usize,
    /// PostgreSQL: number of connections that gathered reads and creates share.
    #[arg(long, default_value_t = 8)]
    shared_connections: usize,
}

/// How a driver reaches its store.
#[derive(Debug, Clone)]
struct Setup {
    endpoints: Vec<String>,
    admin_endpoints: Vec<String>,
    connections: usize,
    readers: usize,
    shared_connections: usize,
}

impl TargetArgs {
    /// The setup for this many clients, with the store's defaults.
    fn setup(&self, clients: usize) -> Setup {
        let most = match self.target {
            Target::PostgresBare | Target::PostgresEquivalent => POSTGRES_CONNECTIONS_MAX,
            Target::Etcd | Target::Echo => GRPC_CONNECTIONS_MAX,
            Target::Holdfast => HOLDFAST_CLIENTS_MAX,
            Target::HoldfastPlain => 1,
        };
        Setup {
            endpoints: self.endpoints.clone(),
            admin_endpoints: self.admin_endpoints.clone(),
            connections: self.connections.unwrap_or(clients.clamp(1, most)),
            readers: self.readers,
            shared_connections: self.shared_connections,
        }
    }
}

/// Maximum size of the connection pool. With more connections, the cost of the server's additional
/// processes outweighs the gain from larger group commits.
const POSTGRES_CONNECTIONS_MAX: usize = 64;
/// Maximum number of HTTP/2 connections. Each carries many concurrent calls.
const GRPC_CONNECTIONS_MAX: usize = 4;
/// Maximum number of SDK clients. Each has one connection to the leader.
const HOLDFAST_CLIENTS_MAX: usize = 2;

impl Setup {
    /// The settings to include in the results.
    fn describe(&self) -> BTreeMap<String, String> {
        BTreeMap::from([
            ("endpoints".to_owned(), self.endpoints.join(",")),
            ("connections".to_owned(), self.connections.to_string()),
        ])
    }
}

/// The line that `--announce` prints.
const ANNOUNCEMENT: &str = "measuring";

/// Time limit for a store to respond after its start.
const READY_LIMIT: Duration = Duration::from_secs(60);

fn main() -> ExitCode {
    let command = Program::parse().command;
    // The clients run on one thread, as with `holdfast bench`, which avoids handing work between
    // threads. The echo server uses several, like any server. So do consumers, because in practice
    // each is a process of its own.
    let mut runtime = match command {
        Command::EchoServer { .. } | Command::Consume(_) => tokio::runtime::Builder::new_multi_thread(),
        _ => tokio::runtime::Builder::new_current_thread(),
    };
    let result = runtime
        .enable_all()
        .build()
        .map_err(|why| format!("cannot start the async runtime: {why}"))
        .and_then(|runtime| runtime.block_on(run(command)));
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("{why}");
            ExitCode::FAILURE
        }
    }
}

async fn run(command: Command) -> Result<(), String> {
    match command {
        Command::Load(args) => load::run(*args).await,
        Command::Rest(args) => load::rest(&args),
        Command::Ready(args) => load::ready(&args, READY_LIMIT).await,
        Command::Leader(args) => load::print_leader(&args).await,
        Command::EchoServer { listen, record_bytes } => echo::serve(listen, record_bytes)
            .await
            .map_err(|why| format!("cannot serve on {listen}: {why}")),
        Command::Report(args) => report::run(&args),
        Command::Days(args) => days::run(&args),
        Command::Growth(args) => growth::run(&args),
        Command::Profile(args) => profile::run(&args),
        Command::Member(args) => waiting::member(&args).await,
        Command::Answers(args) => waiting::answers(&args).await,
        Command::Delete(args) => deletions::run(&args).await,
        Command::Features(args) => features::run(&args),
        Command::Consume(args) => consume::run(&args).await,
        Command::Credentials(args) => credentials::run(&args).await,
        Command::Calm(args) => waiting::calm(&args).await,
        Command::Idle(args) => idle::run(&args),
    }
}

/// Appends one line to a file in a single write.
fn append(path: &PathBuf, line: &str) -> Result<(), String> {
    use std::io::Write;
    let problem = |why: std::io::Error| format!("cannot write {}: {why}", path.display());
    let mut file = std::fs::File::options()
        .create(true)
        .append(true)
        .open(path)
        .map_err(problem)?;
    file.write_all(format!("{line}\n").as_bytes()).map_err(problem)
}
