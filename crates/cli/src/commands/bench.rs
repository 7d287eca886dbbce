//! `holdfast bench`: measures a cluster under load.
//!
//! The load generator is the crate `holdfast-bench`, which also measures other databases. This
//! module connects it to the command line.

use clap::Args;
use holdfast_bench::{Class, Holdfast, Measurement, Options, Prepared, Progress, Stage};
use holdfast_types::{counted, singular_or_plural};
use indicatif::ProgressBar;

use crate::terminal::args::Global;
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::output::{self, Format};
use crate::terminal::progress::{self, is_visible, thousands};

/// Benchmark the cluster.
///
/// Creates accounts in the realm, with IDs that begin with `bench-`, and does not delete them. Do
/// not run it against a production cluster. The same options repeat the same operations on the same
/// accounts.
#[derive(Debug, Args)]
pub(crate) struct Bench {
    #[command(flatten)]
    options: Options,
    /// Threads that run the clients. One is enough while the result reports spare CPU time, and is
    /// cheaper than two because no work moves between threads.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=256))]
    threads: u16,
    /// Connections to each node, shared by all clients.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    connections: u16,
    /// Hide the progress bar. It is shown only if standard error is a terminal.
    #[arg(long)]
    no_progress: bool,
}

/// The Tokio runtime for the benchmark's clients.
pub(crate) fn runtime_builder(bench: &Bench) -> tokio::runtime::Builder {
    let mut builder = match bench.threads {
        1 => tokio::runtime::Builder::new_current_thread(),
        _ => tokio::runtime::Builder::new_multi_thread(),
    };
    builder.worker_threads(bench.threads.into());
    builder
}

/// Runs the command.
pub(crate) async fn run(bench: &Bench, global: &Global) -> Result<(), Failure> {
    let clients = (0..bench.connections)
        .map(|_| global.client())
        .collect::<Result<Vec<_>, _>>()?;
    let store = Holdfast::new(clients, &global.realm, global.call_options());
    let visible = is_visible(global.output, bench.no_progress);
    let bar = BenchProgressBar::new(visible);
    let show = |progress: Progress| bar.show(progress);

    if let Some(accounts) = bench.options.prepare {
        let prepared = holdfast_bench::prepare(&store, &bench.options, 0..accounts, show).await?;
        bar.clear();
        print_preparation_result(global.output, prepared)?;
    }
    let Some(plan) = bench.options.plan() else {
        return Ok(());
    };
    let measurement = holdfast_bench::run(&store, &plan, show).await?;
    bar.clear();
    print_measurement(global.output, &measurement)?;
    if measurement.errors > 0 {
        let operations = counted(measurement.errors, "operation", "operations");
        let what = format!("{operations} did not succeed");
        return Err(Failure::new(Exit::PartlyRejected, what));
    }
    Ok(())
}

fn print_preparation_result(format: Format, prepared: Prepared) -> Result<(), Failure> {
    output::print_result(format, &to_json(&prepared)?, || {
        format!(
            "{} {} ready after {:.1} s ({:.0}/s)",
            thousands(prepared.prepared),
            singular_or_plural(prepared.prepared, "account is", "accounts are"),
            prepared.seconds,
            prepared.prepared as f64 / prepared.seconds
        )
    })
}

fn print_measurement(format: Format, measurement: &Measurement) -> Result<(), Failure> {
    output::print_result(format, &to_json(measurement)?, || measurement.table())
}

fn to_json(result: &impl serde::Serialize) -> Result<serde_json::Value, Failure> {
    serde_json::to_value(result).map_err(|error| Failure::new(Exit::Internal, error.to_string()))
}

impl From<holdfast_bench::Failure> for Failure {
    fn from(failure: holdfast_bench::Failure) -> Self {
        let exit = match failure.class {
            Class::Refused | Class::Contended => Exit::Conflict,
            Class::Missing => Exit::NotFound,
            Class::Overloaded | Class::Unavailable => Exit::Unavailable,
            Class::Unknown => Exit::UnknownOutcome,
            Class::Unsupported => Exit::Usage,
            Class::WrongAnswer | Class::Other => Exit::Internal,
        };
        Failure::new(exit, failure.message)
    }
}

/// The progress bar.
struct BenchProgressBar(ProgressBar);

impl BenchProgressBar {
    fn new(visible: bool) -> Self {
        BenchProgressBar(progress::bar(Some(1), "{bar:32} {percent:>3}%  {msg}", visible))
    }

    fn show(&self, progress: Progress) {
        let stage = match progress.stage {
            Stage::Preparing => "preparing",
            Stage::WarmingUp => "warming up",
            Stage::Measuring => "measuring",
        };
        self.0.set_length(progress.of.max(1));
        self.0.set_position(progress.done);
        let errors = match progress.errors {
            0 => String::new(),
            errors => format!(
                ", {} {}",
                thousands(errors),
                singular_or_plural(errors, "error", "errors")
            ),
        };
        self.0
            .set_message(format!("{stage}, {}/s{errors}", thousands(progress.rate as u64)));
    }

    fn clear(&self) {
        self.0.finish_and_clear();
    }
}
