//! `cargo xtask month`: what operators do in a month, one task after the other, with the time of
//! each.
//!
//! `tests/month/story.sh` has the tasks. It types the commands of the program `holdfast`, as an
//! operator would. The table with the times goes to standard output, everything else to standard
//! error.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use crate::{Failure, generate, prerequisites, workspace};

/// Programs that `story.sh` needs besides `holdfast`.
const TOOLS: [&str; 4] = ["bash", "cc", "jq", "unshare"];

pub(crate) fn run(args: &[String]) -> Result<(), Failure> {
    let mut accounts = "100000".to_owned();
    let mut programs = None;
    let mut rest = args.iter();
    while let Some(arg) = rest.next() {
        let value = rest.next();
        match arg.as_str() {
            "--accounts" => accounts = value.ok_or("--accounts needs a number")?.clone(),
            "--programs" => programs = Some(PathBuf::from(value.ok_or("--programs needs a directory")?)),
            _ => {
                return Err(format!(
                    "unknown argument `{arg}`; there are --accounts and --programs"
                ));
            }
        }
    }
    if let Some(missing) = TOOLS.iter().find(|tool| !workspace::installed(tool)) {
        return Err(format!("{missing} is not installed"));
    }
    let programs = match programs {
        Some(programs) => fs::canonicalize(&programs)
            .map_err(|why| format!("no programs in {}: {why}", programs.display()))?,
        None => {
            prerequisites::ensure()?;
            let mut binary = workspace::build("holdfast-cli", "holdfast", true)?;
            binary.pop();
            binary
        }
    };
    let file = workspace::target_dir()?.join("month.jsonl");
    let out = file.display().to_string();
    generate::run(&[accounts, "--clean".to_owned(), "--out".to_owned(), out])?;
    let status = Command::new("bash")
        .arg(workspace::root().join("tests/month/story.sh"))
        .arg(&file)
        .env("PATH", workspace::path_with(&programs)?)
        .status()
        .map_err(|why| format!("cannot run bash: {why}"))?;
    if status.success() {
        Ok(())
    } else {
        Err("a task failed".to_owned())
    }
}
