//! `cargo xtask down`: stops the local nodes.

use std::fs;

use clap::{ArgMatches, Command, arg};

use crate::{Failure, local};

pub(crate) fn command() -> Command {
    Command::new("down")
        .about("Stop the nodes")
        .arg(arg!(--wipe "Also delete their data"))
}

pub(crate) fn run(given: &ArgMatches) -> Result<(), Failure> {
    stop(given.get_flag("wipe"))
}

pub(crate) fn stop(wipe: bool) -> Result<(), Failure> {
    let stopped = local::cluster()?.stop(&|| false)?;
    for node in stopped.killed {
        println!("Node {node} did not stop in time, so it was killed.");
    }
    match stopped.running {
        0 => println!("Nothing was running."),
        1 => println!("Stopped 1 node."),
        count => println!("Stopped {count} nodes."),
    }
    if wipe {
        let home = local::home();
        if home.exists() {
            fs::remove_dir_all(&home).map_err(|why| format!("cannot remove {}: {why}", home.display()))?;
        }
        println!("Removed .holdfast/ with all data.");
    }
    Ok(())
}
