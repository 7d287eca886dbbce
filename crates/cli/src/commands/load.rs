//! `holdfast load`: makes a new cluster from a file. The work is in the crate `holdfast-load`.

mod new_node;
mod progress;
mod rules;

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use holdfast_formats::text::{self, NamedEncoding};
use holdfast_import::{InputOptions, Mode, SourceFormatArgs};

pub(super) use self::new_node::NewNode;
use self::progress::ReportMessagePrinter;
use super::export::position_file_path;
use super::import::{hint_for_rejects, require_no_rejects};
use crate::terminal::args::Global;
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::output::Format;

/// Bulk-load a file of accounts into the first node of a new cluster, offline.
///
/// This reads the same files as `import`, and gives the same accounts and rejected lines. It is
/// much faster, because it sorts the rows on all cores and needs no running cluster.
///
/// Write the node's configuration with a new `cluster.id` and an empty data directory. This command
/// fills the directory. Then start the node, and add the others with `holdfast cluster add-learner`
/// and `holdfast cluster promote`. If the command is interrupted, run it again: it continues.
#[derive(Debug, Args)]
pub(crate) struct Load {
    /// File to load (`-`: standard input).
    #[arg(value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    node: NewNode,
    /// What to do with a line whose `account_id` an earlier line has.
    #[arg(long, value_enum, default_value_t)]
    mode: DuplicateMode,
    /// Let the rows of a table replace whole accounts. `--mode upsert` needs this.
    #[arg(long)]
    replace: bool,
    /// Restore accounts exactly as they were exported, including creation times and deletions.
    /// The realm gets the rules of the export, except for those in --rules.
    #[arg(long)]
    restore: bool,
    /// Encoding of a file without a byte order mark, such as windows-1252 or utf-16le. By default,
    /// it is UTF-8.
    #[arg(long, value_name = "NAME", value_parser = text::encoding)]
    encoding: Option<NamedEncoding>,
    /// Write rejected lines to this file, as `import` does. They are written in the last stage.
    #[arg(long, value_name = "FILE")]
    rejects: Option<PathBuf>,
    #[command(flatten)]
    foreign: SourceFormatArgs,
}

/// The modes of an import that make sense without earlier accounts.
#[derive(Debug, Clone, Copy, Default, ValueEnum)]
enum DuplicateMode {
    /// Reject the line.
    #[default]
    Create,
    /// Replace the account with the line.
    Upsert,
    /// Leave the account unchanged.
    Skip,
}

/// Runs the command.
pub(crate) async fn run(load: &Load, global: &Global) -> Result<(), Failure> {
    let mode = match load.mode {
        DuplicateMode::Upsert if load.restore => {
            return Err(Failure::usage("--restore cannot be combined with --mode upsert"));
        }
        DuplicateMode::Create => Mode::Create,
        DuplicateMode::Upsert => Mode::Upsert,
        DuplicateMode::Skip => Mode::Skip,
    };
    let reading = InputOptions {
        file: load.file.clone(),
        encoding: load.encoding,
        mode,
        replace: load.replace,
        restore: load.restore,
        rejects: load.rejects.clone(),
        foreign: load.foreign.clone(),
        ..InputOptions::default()
    };
    let exported = Some(position_file_path(&load.file)).filter(|path| path.exists());
    match &exported {
        _ if load.node.rules.is_some() => {}
        None if load.restore => {
            note!("warning: no rules are stored beside the input, so the realm gets the default rules")
        }
        Some(path) if !load.restore => note!(
            "the realm gets the default rules; for those of the export, add --rules {}",
            path.display()
        ),
        _ => {}
    }
    let realm = load
        .node
        .realm(global, exported.as_deref().filter(|_| load.restore))?;
    let (read, is_human) = (reading.clone(), global.output == Format::Human);
    let loaded = load.node.run_load(global, realm, move |order| {
        holdfast_load::from_file(
            &order,
            &read,
            Box::new(ReportMessagePrinter(order.observer.clone())),
            is_human,
        )
    });
    let rejected = loaded.await.map_err(|mut failure| {
        if failure.exit == Exit::Usage && failure.hint.is_none() {
            failure.hint = hint_for_rejects(&reading);
        }
        failure
    })?;
    require_no_rejects(rejected, &reading)
}
