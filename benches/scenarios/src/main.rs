//! The program behind `cargo xtask bench`. It measures whole clusters: Holdfast alone, and beside
//! other stores.
//!
//! A [`scenario`] is a TOML file with parts, and a part is a list of [`steps`]. For each round of
//! a part, [`run`] starts a new [`cluster`] of each of the [`stores`]. The clusters then take turns
//! at each step. Every step reports what it has measured as a [`sample`], and [`tables`] turns the
//! samples into Markdown.
//!
//! All stores get the load generator of `holdfast bench`, with the same keys, clocks and
//! histograms. The tables go to standard output, and the progress to standard error.
#![forbid(unsafe_code)]

mod chart;
mod cluster;
mod items;
#[cfg(test)]
mod measured_functions;
mod preface;
mod profile;
mod regions;
mod run;
mod sample;
mod scenario;
mod slow_disk;
mod steps;
mod stores;
mod tables;
mod task;
mod usage;

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::Parser;
use tempfile::TempDir;

use crate::profile::Profiles;
use crate::sample::Samples;
use crate::scenario::{Choices, Part, Scenario};
use crate::stores::Programs;

/// The allocator of `holdfast bench`, so that all drivers benefit equally.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Measures clusters on this machine, and prints the results as Markdown. Nothing else should be
/// running.
#[derive(Debug, Parser)]
#[command(bin_name = "cargo xtask bench", after_help = scenario::overview())]
struct Program {
    /// The name of a scenario, or the path of your own TOML file.
    scenario: String,
    #[command(flatten)]
    choices: Choices,
    /// The program to measure. Without this option, `cargo xtask bench` builds it.
    #[arg(long, value_name = "FILE")]
    holdfast: PathBuf,
    /// A directory on the disk to measure. The data of the nodes is removed from it at the end.
    #[arg(long, value_name = "DIR", default_value = "/var/tmp")]
    disk: PathBuf,
    /// Also write every sample to this file, as JSON Lines.
    #[arg(long, value_name = "FILE")]
    samples: Option<PathBuf>,
    /// Also print where the CPU time of Holdfast's nodes goes in each load and fill, by kind of
    /// work, by stage and by thread. This needs `perf`, and makes the nodes slower.
    #[arg(long)]
    profile: bool,
}

fn main() -> ExitCode {
    let mut arguments = std::env::args_os().skip(1).peekable();
    let ended = match arguments.peek() {
        Some(first) if first == "chart" => chart::Chart::parse_from(arguments).print(),
        _ => measure(&Program::parse()),
    };
    match ended {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("error: {why:#}");
            ExitCode::FAILURE
        }
    }
}

fn measure(program: &Program) -> Result<()> {
    let scenario = Scenario::find(&program.scenario)?.with(&program.choices)?;
    if scenario.parts.iter().any(Part::needs_regions) {
        regions::isolate()?;
    }
    let find =
        |path: &Path| fs::canonicalize(path).with_context(|| format!("cannot find {}", path.display()));
    let programs = Programs {
        measured: find(&program.holdfast)?,
        baseline: program.choices.baseline.as_deref().map(find).transpose()?,
    };
    // This also finds a missing store before anything is measured.
    let preface = preface::of(&scenario, &programs)?;
    let mut samples = Samples::new(program.samples.as_deref())?;
    let directory = directory_in(&program.disk)?;
    if program.profile {
        profile::require_perf(directory.path())?;
        samples.profiles = Some(Profiles::default());
    }
    let measured = run::scenario(&scenario, &programs, directory.path(), &mut samples);
    // What was measured before a failure may have taken hours, so it is printed too.
    print!("{preface}{}", tables::of(&scenario.parts, samples.all()));
    if let Some(profiles) = &samples.profiles {
        print!("{}", profiles.tables(samples.all()));
    }
    measured
}

/// A new directory for all clusters. It is removed when it is dropped, and after Ctrl-C.
fn directory_in(disk: &Path) -> Result<TempDir> {
    let directory = tempfile::Builder::new()
        .prefix("holdfast-bench-")
        .tempdir_in(disk)
        .with_context(|| format!("cannot create a directory in {}", disk.display()))?;
    // PostgreSQL may run as another user.
    fs::set_permissions(&directory, Permissions::from_mode(0o755))?;
    let path = directory.path().to_owned();
    std::thread::spawn(move || {
        if task::block_on(async { Ok(tokio::signal::ctrl_c().await?) }).is_ok() {
            // The nodes got the signal too, and may write files until they have stopped.
            holdfast_local::wait_until(cluster::STOP_LIMIT, || {
                fs::remove_dir_all(&path).is_ok() || !path.exists()
            });
            std::process::exit(130);
        }
    });
    Ok(directory)
}
