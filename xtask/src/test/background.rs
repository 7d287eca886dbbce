//! Runs steps in a second process, beside the others.
//!
//! Tests with real processes and the commands of the pages often wait, while the simulations and
//! their build need only CPU time. So they run at the same time, with a lower priority.

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use super::tally::Tally;
use crate::{Failure, workspace};

/// Runs its arguments with `nice`. It ends all that they have started as soon as its input is
/// closed, so they do not outlive this process, however that ends.
const SCRIPT: &str = r#"exec 3<&0; { read -r line <&3; kill 0; } & exec nice "$@" </dev/null"#;

/// Steps that are running. Dropping this ends them.
pub(super) struct Background {
    child: Child,
    log: PathBuf,
}

impl Background {
    /// Starts `cargo xtask test` with these steps. `niceness` goes up to 19, the lowest priority.
    pub(super) fn start(steps: &[&str], niceness: u8) -> Result<Self, Failure> {
        let log = workspace::target_dir()?.join(format!("holdfast-test-{}.log", steps.join("-")));
        let failed = |why| format!("cannot start the steps {}: {why}", steps.join(", "));
        let output = File::create(&log).map_err(failed)?;
        let child = Command::new("sh")
            .args(["-c", SCRIPT, "sh", "-n", &niceness.to_string()])
            .arg(std::env::current_exe().map_err(failed)?)
            .arg("test")
            .args(steps)
            .stdin(Stdio::piped())
            .stderr(output.try_clone().map_err(failed)?)
            .stdout(output)
            .process_group(0)
            .spawn()
            .map_err(failed)?;
        println!(
            "\n==> {}: in the background, see {}",
            steps.join(", "),
            log.display()
        );
        Ok(Background { child, log })
    }

    /// Waits for the steps, prints their output, and adds their results to `tally`. Returns whether
    /// all have passed.
    pub(super) fn finish(mut self, tally: &mut Tally) -> Result<bool, Failure> {
        // `wait` would close the input first.
        let _input = self.child.stdin.take();
        let status = self.child.wait();
        let status = status.map_err(|why| format!("cannot wait for the steps: {why}"))?;
        let output = fs::read(&self.log);
        let output = output.map_err(|why| format!("cannot read {}: {why}", self.log.display()))?;
        let mut is_counted = false;
        for line in String::from_utf8_lossy(&output).lines() {
            match Tally::of_last_line(line) {
                Some(theirs) => {
                    tally.add(&theirs);
                    is_counted = true;
                }
                None => println!("{line}"),
            }
        }
        Ok(status.success() && is_counted)
    }
}
