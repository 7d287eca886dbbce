//! Makes `docs/reference/commands.md` from what `holdfast --help` prints for each command.
//!
//! The program is the one that `cargo xtask up` and the tests use, so CI builds nothing more for
//! this page. The variable `HOLDFAST_BIN` names another one.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{Failure, prerequisites, workspace};

const HEAD: &str = "\
<!-- Made by `cargo xtask pages` from the help of the program, which is in crates/cli. -->
# Commands

This is the help of every command of `holdfast`. All of them take the [common options](#common-options), and have the same [exit codes](#exit-codes).
";

/// The sections that clap repeats in the help of every command.
const COMMON: [&str; 2] = ["Connection", "Output"];

/// Clap indents the description of an option by this many spaces.
const DESCRIPTION_INDENT: &str = "          ";

/// What the program says about one command.
#[derive(Debug, Default)]
struct Help {
    about: String,
    usage: String,
    entries: Vec<Entry>,
}

/// An argument, an option, a subcommand or an exit code.
#[derive(Debug)]
struct Entry {
    section: String,
    name: String,
    lines: Vec<String>,
}

/// The text of the page.
pub(crate) fn page() -> Result<String, Failure> {
    let program = match std::env::var_os("HOLDFAST_BIN") {
        Some(program) => PathBuf::from(program),
        None => {
            prerequisites::ensure()?;
            workspace::build_holdfast()?
        }
    };
    let top = help(&program, &[])?;
    let mut page = format!("{HEAD}{}", subcommands(&top, &[]));
    page += "\n## Common options\n";
    page += &table("option", top.entries_of(|section| COMMON.contains(&section)));
    page += "\n## Exit codes\n";
    page += &table("code", top.entries_of(|section| section == "Exit codes"));
    for entry in top.commands() {
        page += &section(&program, &[&entry.name])?;
    }
    Ok(page)
}

/// The section of a command, followed by those of its subcommands.
fn section(program: &Path, words: &[&str]) -> Result<String, Failure> {
    let help = help(program, words)?;
    let level = "#".repeat(words.len() + 1);
    let mut text = format!("\n{level} holdfast {}\n\n{}\n", words.join(" "), help.about);
    if help.commands().next().is_none() {
        text += &format!("\n```text\n{}\n```\n", help.usage);
        text += &table("argument", help.entries_of(|section| !COMMON.contains(&section)));
    }
    text += &subcommands(&help, words);
    for entry in help.commands() {
        text += &section(program, &[words, &[entry.name.as_str()]].concat())?;
    }
    Ok(text)
}

fn subcommands(help: &Help, words: &[&str]) -> String {
    let rows = help.commands().map(|entry| {
        let anchor = [&["holdfast"], words, &[entry.name.as_str()]].concat().join("-");
        format!("| [{}](#{anchor}) | {} |\n", entry.name, cell(entry))
    });
    with_header("command", &rows.collect::<String>())
}

fn table<'h>(title: &str, entries: impl Iterator<Item = &'h Entry>) -> String {
    let rows = entries.map(|entry| format!("| `{}` | {} |\n", entry.name.replace('|', "\\|"), cell(entry)));
    with_header(title, &rows.collect::<String>())
}

fn with_header(title: &str, rows: &str) -> String {
    if rows.is_empty() {
        return String::new();
    }
    format!("\n| {title} | meaning |\n|---|---|\n{rows}")
}

fn cell(entry: &Entry) -> String {
    // Clap prints the value of a variable after its name, and the environment here is empty.
    entry.lines.join("<br>").replace("=]", "]").replace('|', "\\|")
}

fn help(program: &Path, words: &[&str]) -> Result<Help, Failure> {
    let output = Command::new(program)
        .args(words)
        .arg("--help")
        .env_clear()
        .output();
    let what = format!("holdfast {} --help", words.join(" "));
    Help::parse(&workspace::output_of(&what, output)?).ok_or_else(|| format!("{what} has no usage"))
}

impl Help {
    fn parse(text: &str) -> Option<Self> {
        let (about, rest) = text.split_once("\n\nUsage: ")?;
        let (usage, rest) = rest.split_once("\n\n")?;
        let mut help = Help {
            about: about.to_owned(),
            usage: format!("Usage: {usage}"),
            entries: Vec::new(),
        };
        let mut section = "";
        for line in rest.lines().filter(|line| !line.trim().is_empty()) {
            if line.starts_with(DESCRIPTION_INDENT) {
                help.entries.last_mut()?.lines.push(line.trim().to_owned());
            } else if line.starts_with(' ') {
                let mut parts = line.trim().splitn(2, "  ").map(|part| part.trim().to_owned());
                help.entries.push(Entry {
                    section: section.to_owned(),
                    name: parts.next()?,
                    lines: parts.collect(),
                });
            } else {
                section = line.trim_end_matches(':');
            }
        }
        help.entries
            .retain(|entry| !["help", "-h, --help"].contains(&entry.name.as_str()));
        Some(help)
    }

    fn entries_of(&self, is_wanted: impl Fn(&str) -> bool) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(move |entry| is_wanted(&entry.section))
    }

    fn commands(&self) -> impl Iterator<Item = &Entry> {
        self.entries_of(|section| section == "Commands")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HELP: &str = "Do it.\n\nMore.\n\nUsage: holdfast it [OPTIONS]\n\nCommands:\n  now   At once\n  help  Print\n\n\
                        Options:\n      --to <A>\n          Where | to\n          \n          [env: TO=]\n\n  -h, --help\n          Print\n";

    #[test]
    fn help_becomes_tables() {
        let help = Help::parse(HELP).unwrap();
        assert_eq!(help.about, "Do it.\n\nMore.");
        assert!(subcommands(&help, &["it"]).ends_with("---|\n| [now](#holdfast-it-now) | At once |\n"));
        let options = table("argument", help.entries_of(|section| section == "Options"));
        assert!(options.ends_with("---|\n| `--to <A>` | Where \\| to<br>[env: TO] |\n"));
    }
}
