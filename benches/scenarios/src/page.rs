//! A page with tables and plots, made from a results file of `cargo xtask bench`.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;

use crate::plot::Plot;

/// Input and output files.
#[derive(Debug, Args)]
pub(crate) struct PageArgs {
    /// The results file.
    #[arg(long)]
    results: PathBuf,
    /// A text to put above the tables, such as a description of the machine.
    #[arg(long)]
    preface: Option<PathBuf>,
    /// The directory for the page and its plots.
    #[arg(long)]
    into: PathBuf,
}

impl PageArgs {
    /// The whole results file.
    pub(crate) fn lines(&self) -> Result<String, String> {
        read(&self.results)
    }

    /// Prints the tables, and writes them to the page with this name.
    pub(crate) fn write(&self, name: &str, tables: &str) -> Result<(), String> {
        println!("\n{tables}");
        let preface = preface(self.preface.as_deref())?;
        let path = self.into.join(name);
        fs::write(&path, preface + tables).map_err(|why| format!("cannot write {}: {why}", path.display()))
    }

    /// Draws a plot to the file with this name, without extension. Draws nothing if there is no
    /// data.
    pub(crate) fn draw(&self, name: &str, plot: &Plot) -> Result<bool, String> {
        plot.draw(&self.into.join(format!("{name}.svg")))
    }
}

/// The text above the tables.
pub(crate) fn preface(path: Option<&Path>) -> Result<String, String> {
    path.map_or_else(|| Ok(String::new()), read)
}

fn read(path: &Path) -> Result<String, String> {
    fs::read_to_string(path).map_err(|why| format!("cannot read {}: {why}", path.display()))
}

/// Markdown that shows a plot and the command that draws it.
pub(crate) fn shown(plot: &str, command: &str) -> String {
    format!("![{plot}]({plot}.svg)\n\n`cargo xtask bench {command}`\n")
}
