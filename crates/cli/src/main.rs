//! The `holdfast` command: `serve` runs a node, `demo` runs a small cluster, `cert` creates
//! certificates, and most other commands talk to a cluster.
//!
//! Each command has a file under [`commands`], and a folder beside it for code that only it uses.
//! [`terminal`] has what all commands share: options, output and exit codes. [`serve`] is the
//! process around a node. The formats of files are in the crate `holdfast-formats`, and the
//! destinations of changes in `holdfast-sinks`. RocksDB is linked only here and in
//! `storage-rocksdb`.
#![deny(unsafe_code)]
// Use `note!` instead of `eprintln!`, which panics if standard error is closed.
#![warn(clippy::print_stderr)]

#[macro_use]
mod terminal;

mod commands;
#[cfg(test)]
mod page_examples;
mod serve;

use clap::{Parser, Subcommand};

use crate::commands::cert::Cert;
use crate::terminal::args;
use crate::terminal::exit::{self, Exit, Failure};

/// The allocator of the whole process. RocksDB uses it, too, because jemalloc replaces the C
/// library's `malloc`.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// jemalloc's options. Freed memory returns to the operating system after one second. With the
/// default of ten seconds or more, a node would exceed its memory budget whenever its cache is
/// refilled. The per-thread caches keep only small blocks, because hundreds of threads may read
/// files.
#[expect(unsafe_code, reason = "jemalloc reads a C string through this symbol")]
#[unsafe(export_name = "malloc_conf")]
static ALLOCATOR_OPTIONS: &[u8; 100] =
    b"background_thread:true,max_background_threads:1,dirty_decay_ms:1000,\
    narenas_ratio:1,tcache_max:8192\0";

/// A replicated database for customer accounts.
#[derive(Debug, Parser)]
#[command(name = "holdfast", version, about, after_help = exit::EXIT_CODES_HELP, arg_required_else_help = true)]
struct Cli {
    #[command(flatten)]
    global: args::Global,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Demo(commands::demo::Demo),
    Serve(commands::serve::Serve),
    TestNode(commands::test_node::TestNode),
    /// Create, show and change accounts.
    #[command(subcommand)]
    Account(Box<commands::account::Account>),
    /// Add, list and revoke credentials.
    #[command(subcommand)]
    Credential(Box<commands::credential::Credential>),
    /// Check, release and verify single identifiers.
    #[command(subcommand)]
    Identifier(Box<commands::identifier::Identifier>),
    /// Read, write, export and import the items that services keep under accounts.
    #[command(subcommand)]
    Item(Box<commands::item::Item>),
    /// List, check, rotate and end the sessions of accounts.
    #[command(subcommand)]
    Session(Box<commands::session::Session>),
    /// Declare the collections of items.
    #[command(subcommand)]
    Collection(Box<commands::collection::Collection>),
    /// Record and list consent, and read the keys of purposes.
    #[command(subcommand)]
    Consent(Box<commands::consent::Consent>),
    /// Declare the purposes to which people can consent.
    #[command(subcommand)]
    Purpose(Box<commands::purpose::Purpose>),
    /// Set and preview the retention rules, which delete old data.
    #[command(subcommand)]
    Retention(Box<commands::retention::Retention>),
    /// Get and verify signed erasure receipts (GDPR).
    #[command(subcommand)]
    Receipt(Box<commands::receipt::Receipt>),
    /// Manage the change feed consumers that erasure receipts track.
    #[command(subcommand)]
    Consumer(Box<commands::consumer::Consumer>),
    /// Create the root key, and rotate the keys that encrypt secrets at rest.
    #[command(subcommand)]
    Key(Box<commands::key::Key>),
    /// Show the cluster and change its membership.
    #[command(subcommand)]
    Cluster(commands::cluster::Cluster),
    Top(commands::top::Top),
    /// Create and delete realms, and show and change their rules.
    #[command(subcommand)]
    Realm(commands::realm::Realm),
    /// Manage roles (RBAC), and show the audit log.
    #[command(subcommand)]
    Access(Box<commands::access::Access>),
    /// Create and revoke certificates of nodes and clients.
    #[command(subcommand)]
    Cert(Cert),
    Import(commands::import::Import),
    Load(Box<commands::load::Load>),
    Export(commands::export::Export),
    Move(commands::move_users::MoveUsers),
    Watch(Box<commands::watch::Watch>),
    /// Back up the cluster, and restore it as a new one.
    #[command(subcommand)]
    Backup(Box<commands::backup::Backup>),
    Undo(Box<commands::undo::Undo>),
    Recover(commands::recover::Recover),
    Bench(Box<commands::bench::Bench>),
}

fn main() -> std::process::ExitCode {
    let cli = Cli::parse();
    let format = cli.global.output;
    let result = match &cli.command {
        Command::Demo(demo) => commands::demo::run(demo, format),
        Command::Serve(serve) => commands::serve::run(serve, format),
        Command::TestNode(_) => commands::test_node::run(),
        Command::Cert(Cert::Create(command)) => commands::cert::create(command, format),
        command => run_against_cluster(&cli.global, command),
    };
    match result {
        Ok(()) => std::process::ExitCode::SUCCESS,
        Err(failure) => {
            failure.report(format);
            std::process::ExitCode::from(failure.exit as u8)
        }
    }
}

fn run_against_cluster(global: &args::Global, command: &Command) -> Result<(), Failure> {
    let mut builder = match command {
        Command::Bench(bench) => commands::bench::runtime_builder(bench),
        Command::Move(command) if command.needs_all_cores() => tokio::runtime::Builder::new_multi_thread(),
        _ => tokio::runtime::Builder::new_current_thread(),
    };
    let runtime = builder
        .enable_all()
        .build()
        .map_err(|error| Failure::io("cannot start the runtime", &error))?;
    let result = runtime.block_on(async {
        let work = async {
            match command {
                Command::Account(command) => commands::account::run(command, global).await,
                Command::Credential(command) => commands::credential::run(command, global).await,
                Command::Identifier(command) => commands::identifier::run(command, global).await,
                Command::Session(command) => commands::session::run(command, global).await,
                Command::Item(command) => commands::item::run(command, global).await,
                Command::Collection(command) => commands::collection::run(command, global).await,
                Command::Consent(command) => commands::consent::run(command, global).await,
                Command::Purpose(command) => commands::purpose::run(command, global).await,
                Command::Retention(command) => commands::retention::run(command, global).await,
                Command::Receipt(command) => commands::receipt::run(command, global).await,
                Command::Consumer(command) => commands::consumer::run(command, global).await,
                Command::Key(command) => commands::key::run(command, global).await,
                Command::Cluster(command) => commands::cluster::run(command, global).await,
                Command::Top(command) => commands::top::run(command, global).await,
                Command::Realm(command) => commands::realm::run(command, global).await,
                Command::Access(command) => commands::access::run(command, global).await,
                Command::Import(command) => Box::pin(commands::import::run(command, global)).await,
                Command::Load(command) => Box::pin(commands::load::run(command, global)).await,
                Command::Export(command) => commands::export::run(command, global).await,
                Command::Move(command) => commands::move_users::run(command, global).await,
                Command::Watch(command) => commands::watch::run(command, global).await,
                Command::Backup(command) => commands::backup::run(command, global).await,
                Command::Undo(command) => commands::undo::run(command, global).await,
                Command::Recover(command) => commands::recover::run(command, global).await,
                Command::Bench(command) => commands::bench::run(command, global).await,
                Command::Cert(Cert::Revoke(command)) => commands::cert::revoke::run(command, global).await,
                Command::Demo(_)
                | Command::Serve(_)
                | Command::TestNode(_)
                | Command::Cert(Cert::Create(_)) => {
                    Err(Failure::new(Exit::Internal, "this command needs no cluster"))
                }
            }
        };
        let handles_signals = matches!(command, Command::Watch(watch) if watch.handles_signals());
        tokio::select! {
            biased;
            result = work => result,
            _ = tokio::signal::ctrl_c(), if !handles_signals => Err(Failure::interrupted()),
        }
    });
    // Do not wait for a thread that may be blocked reading standard input.
    runtime.shutdown_background();
    result
}
