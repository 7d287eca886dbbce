//! Runs `perf`, and reads its samples.

use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::{fs, mem};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};

use super::Stack;
use crate::stores::output_of;

/// The clock works in virtual machines, too. A release build has no frame pointers, so each sample
/// copies the top of the stack. The rate is a prime number, so that it follows no timer.
const RECORD: &str =
    "record --quiet --no-buildid --no-buildid-cache --event cpu-clock --freq 199 --call-graph dwarf,32768";
/// The addresses of the kernel begin here.
const KERNEL: u64 = 1 << 63;

fn record(file: &Path) -> Command {
    let mut command = Command::new("perf");
    command.args(RECORD.split(' ')).arg("--output").arg(file);
    command
}

/// Fails if this user cannot record here, before anything is measured.
pub(crate) fn require_perf(directory: &Path) -> Result<()> {
    let recorded = output_of(record(&directory.join("perf.data")).arg("true"));
    recorded.map(drop).context(
        "--profile needs `perf` (in Debian: linux-perf), and root or kernel.perf_event_paranoid of at most 1",
    )
}

/// `perf` while it records. Dropping this ends it.
pub(crate) struct Recording {
    perf: Child,
    file: PathBuf,
}

impl Recording {
    /// Begins to record these processes into a file in `directory`.
    pub(crate) fn begin(pids: impl Iterator<Item = u32>, directory: &Path) -> Result<Self> {
        let file = directory.join("perf.data");
        let pids = Vec::from_iter(pids.map(|pid| pid.to_string())).join(",");
        let perf = record(&file).args(["--pid", &pids]).stdout(Stdio::null()).spawn();
        Ok(Recording {
            perf: perf.context("cannot start perf")?,
            file,
        })
    }

    /// Ends the recording, and gives `take` each sample.
    pub(super) fn finish(mut self, take: impl FnMut(&Stack)) -> Result<()> {
        // It has ended by itself if all nodes have.
        if self.perf.try_wait()?.is_none() {
            kill_process(Pid::from_child(&self.perf), Signal::INT)?;
            self.perf.wait()?;
        }
        let mut script = Command::new("perf");
        script.args(["script", "--no-inline", "--fields", "comm,ip,sym", "--input"]);
        self.perf = script.arg(&self.file).stdout(Stdio::piped()).spawn()?;
        let output = self.perf.stdout.take().context("perf has no output")?;
        parse(BufReader::new(output), take)?;
        let status = self.perf.wait()?;
        ensure!(status.success(), "perf cannot read its recording: {status}");
        Ok(fs::remove_file(&self.file)?)
    }
}

impl Drop for Recording {
    fn drop(&mut self) {
        // This fails only if it has ended already.
        drop(self.perf.kill().and_then(|()| self.perf.wait()));
    }
}

/// Reads the output of `perf script`: for each sample the thread, and then its frames behind tabs.
pub(super) fn parse(script: impl BufRead, mut take: impl FnMut(&Stack)) -> io::Result<()> {
    let mut stack = Stack::default();
    for line in script.lines().chain([Ok(String::new())]) {
        let line = line?;
        if let Some((address, function)) = line
            .strip_prefix('\t')
            .and_then(|frame| frame.trim().split_once(' '))
        {
            stack.is_in_kernel |= u64::from_str_radix(address, 16)
                .is_ok_and(|address| address >= KERNEL && address != u64::MAX);
            stack.functions.push(function.to_owned());
        } else if !line.is_empty() {
            line.trim().clone_into(&mut stack.thread);
        } else if stack != Stack::default() {
            take(&mem::take(&mut stack));
        }
    }
    Ok(())
}
