//! Counts what a call costs. `cargo xtask bench costs` builds and starts this program.
//!
//! Timing varies by a third on shared machines, which hides most gains and regressions. Counts
//! vary far less. So three real nodes run under Callgrind, get fixed calls in fixed batches, and
//! are counted from the bytes of a request to the bytes of its response.
//!
//! | module | what it does |
//! |---|---|
//! | `cluster` | starts the nodes, with and without Callgrind |
//! | `clock`, `lib.rs` | slow down the clock of the counted nodes |
//! | `callgrind` | controls Callgrind, and reads its dumps |
//! | `calls` | sends requests alone or in batches of a fixed size |
//! | `people` | the accounts and their sessions |
//! | `cases` | what is counted |
//! | `table` | prints the counts, stores them, and compares them with the stored ones |
#![forbid(unsafe_code)]

mod callgrind;
mod calls;
mod cases;
mod clock;
mod cluster;
mod people;
mod table;

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use clap::Parser;

use crate::cases::Case;
use crate::cluster::Cluster;
use crate::table::Table;

/// How often a case is counted again before its growth is believed.
const RECOUNTS: usize = 2;

/// Counts instructions, allocations, engine reads, written rows and thread hand-overs per call.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask bench costs")]
struct Options {
    /// The program to count.
    #[arg(long)]
    holdfast: PathBuf,
    /// The stored counts. The command fails if a count has grown by more than 5 %.
    #[arg(long)]
    stored: PathBuf,
    /// Replace the stored counts, instead of comparing with them.
    #[arg(long, conflicts_with = "only")]
    record: bool,
    /// Count only the cases whose names contain one of these texts.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Keep Callgrind's profile of each row in this directory, for `callgrind_annotate`.
    #[arg(long)]
    profiles: Option<PathBuf>,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let options = Options::parse();
    let is_chosen =
        |name: &str| options.only.is_empty() || options.only.iter().any(|text| name.contains(text));
    let mut chosen: Vec<_> = cases::ALL
        .into_iter()
        .filter(|case| is_chosen(case.name()))
        .collect();
    ensure!(!chosen.is_empty(), "no case has a name with {:?}", options.only);

    let mut table = Table::default();
    count(&options, &chosen, &mut table).await?;
    let path = options.stored.display();
    if options.record {
        print!("{}", table.beside(&Table::default()));
        return fs::write(&options.stored, table.to_csv()).with_context(|| format!("cannot write {path}"));
    }
    let stored = fs::read_to_string(&options.stored).with_context(|| format!("cannot read {path}"))?;
    let stored = Table::from_csv(&stored).with_context(|| format!("cannot read {path}"))?;
    // Chance only adds to a count, so a case that seems to have grown gets more tries.
    for _ in 0..RECOUNTS {
        let grown = table.grown_since(&stored);
        chosen.retain(|case| grown.iter().any(|text| text.starts_with(case.name())));
        if !chosen.is_empty() {
            count(&options, &chosen, &mut table).await?;
        }
    }
    print!("{}", table.beside(&stored));
    let grown = table.grown_since(&stored);
    ensure!(
        grown.is_empty(),
        "these counts have grown by more than 5 %:\n  {}\nA slow or busy machine adds to the counts. \
         If the growth is intended, run this command with --record.",
        grown.join("\n  ")
    );
    Ok(())
}

/// Counts these cases on a new cluster.
async fn count(options: &Options, cases: &[Case], table: &mut Table) -> Result<()> {
    let mut cluster = Cluster::start(&options.holdfast).await?;
    eprintln!("Storing {} accounts, each with a session ...", people::ACCOUNTS);
    people::store(&cluster.client()?).await?;
    eprintln!("Restarting the nodes under Callgrind ...");
    cluster.restart_under_callgrind().await?;
    for case in cases {
        eprintln!("Counting: {} ...", case.name());
        for (label, profile) in case.count(&cluster).await? {
            if let Some(directory) = &options.profiles {
                profile.keep(directory, &label)?;
            }
            table.add(label, profile.counts());
        }
    }
    Ok(())
}
