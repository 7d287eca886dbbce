//! Commands of `holdfast`: their time, their memory, and the size of what they write.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Stdio;
use std::thread::sleep;
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use serde::Deserialize;

use super::Turn;
use crate::cluster::{Site, WORK_LIMIT};
use crate::sample::{Figure, mib};
use crate::stores::holdfast;
use crate::task::{POLL, Task, as_if_remote};
use crate::usage::{allocated, peak_memory_bytes};

/// A command of `holdfast`. Its paths are relative to the cluster's home.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Call {
    pub(super) row: Option<String>,
    /// The words after `holdfast`.
    pub(super) command: String,
    /// Repeat the command until its output contains this text.
    pub(super) until: Option<String>,
    /// It must fail, and say this.
    pub(super) refusal: Option<String>,
    /// The file or folder that it writes.
    pub(super) writes: Option<PathBuf>,
}

/// A command that has ended, or was stopped.
pub(super) struct Ended {
    pub(super) output: String,
    /// `None` if it ended before the first reading.
    pub(super) peak_memory_bytes: Option<u64>,
}

impl Turn<'_> {
    pub(super) fn call(&mut self, call: &Call) -> Result<()> {
        let Some(row) = &call.row else {
            return call.run(&self.cluster.site).map(drop);
        };
        let mut peak = None;
        let mut figures = self.timed(|turn| {
            peak = call.run(&turn.cluster.site)?.peak_memory_bytes;
            Ok(())
        })?;
        figures.extend(peak.map(|bytes| (Figure::Memory, mib(bytes))));
        if let Some(path) = call.writes.as_ref().map(|path| self.cluster.site.home.join(path)) {
            ensure!(path.exists(), "the command has not written {}", path.display());
            figures.extend(self.disk_figures(allocated(&path)?));
        }
        self.report(row, &figures)
    }
}

impl Call {
    fn run(&self, site: &Site) -> Result<Ended> {
        if let Some(refusal) = &self.refusal {
            return match run(site, &self.command, &|| false) {
                Ok(_) => bail!("`holdfast {}` was not refused", self.command),
                Err(error) if error.to_string().contains(refusal) => Ok(Ended {
                    output: error.to_string(),
                    peak_memory_bytes: None,
                }),
                Err(error) => Err(error),
            };
        }
        let began = Instant::now();
        loop {
            let ended = run(site, &self.command, &|| false)?;
            if self.until.as_ref().is_none_or(|text| ended.output.contains(text)) {
                return Ok(ended);
            }
            ensure!(
                began.elapsed() < WORK_LIMIT,
                "the output is still: {}",
                ended.output
            );
            sleep(10 * POLL);
        }
    }
}

/// Repeats a command until the task is stopped. The task fails if the command does.
pub(super) fn again_and_again(site: Site, words: String) -> Task<u64> {
    Task::start(move |signals| {
        as_if_remote()?;
        signals.begin();
        for number in (1_u64..).take_while(|_| !signals.must_stop()) {
            run(&site, &words.replace("{n}", &number.to_string()), &|| {
                signals.must_stop()
            })?;
        }
        Ok(0)
    })
}

/// Runs a command that in practice runs on another machine.
pub(super) fn remotely(site: Site, words: String) -> Result<()> {
    let task = Task::start(move |signals| {
        as_if_remote()?;
        signals.begin();
        run(&site, &words, &|| false).map(drop)
    });
    task.finish()
}

/// Runs a command to its end. It is killed as soon as `must_stop` returns `true`.
pub(super) fn run(site: &Site, words: &str, must_stop: &dyn Fn() -> bool) -> Result<Ended> {
    // A pipe would block the command once it is full.
    let output = tempfile::NamedTempFile::new_in(&site.home)?;
    let file = || File::options().append(true).open(&output);
    let mut child = holdfast::command(site, words)
        .stdin(Stdio::null())
        .stdout(file()?)
        .stderr(file()?)
        .spawn()
        .with_context(|| format!("cannot run `holdfast {words}`"))?;
    let (began, mut peak) = (Instant::now(), None);
    let status = loop {
        if let Some(status) = child.try_wait()? {
            break Some(status);
        }
        // The kernel reports the peak only while the process exists.
        peak = peak.max(peak_memory_bytes(child.id()));
        if must_stop() || began.elapsed() > WORK_LIMIT {
            child.kill()?;
            child.wait()?;
            ensure!(must_stop(), "`holdfast {words}` took longer than {WORK_LIMIT:?}");
            break None;
        }
        sleep(POLL);
    };
    let output = String::from_utf8_lossy(&fs::read(&output)?).into_owned();
    if let Some(status) = status.filter(|status| !status.success()) {
        bail!("`holdfast {words}` ended with {status}: {}", output.trim());
    }
    Ok(Ended {
        output,
        peak_memory_bytes: peak,
    })
}
