//! The end of a run: prints its trace, its summary and its result, and writes a report if it
//! failed.
//!
//! If a run panics, its results are printed at once. The judges can no longer check it, but the
//! trace so far and what clients saw are available.

use std::backtrace::Backtrace;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::config::Configuration;
use crate::history::History;
use crate::judges::Violation;
use crate::report;
use crate::runner::ErrorMessage;
use crate::stopwatch::Stopwatch;
use crate::summary::Summary;
use crate::workload::Recorder;
use crate::{message_log, trace};

/// Prints the results of a run and writes its report, also if the run panics or hangs.
pub(crate) struct RunReporter {
    pub(crate) configuration: Configuration,
    /// The command that replays the run.
    pub(crate) replay: String,
    /// Records what clients see during the run.
    pub(crate) recorder: Recorder,
    /// Whether to omit the configuration and the trace.
    pub(crate) quiet: bool,
    /// The directory for the report of a failed run.
    pub(crate) reports: Option<PathBuf>,
}

impl RunReporter {
    /// Prints the results and writes the report. Returns whether the run passed.
    ///
    /// # Errors
    /// If the report cannot be written.
    pub(crate) fn report(&self, summary: &Summary, history: &History) -> Result<bool, ErrorMessage> {
        self.report_with_backtrace(summary, history, None)
    }

    fn report_with_backtrace(
        &self,
        summary: &Summary,
        history: &History,
        panicked: Option<&Backtrace>,
    ) -> Result<bool, ErrorMessage> {
        let lines = trace::take_lines();
        if !self.quiet {
            let configuration = toml::to_string(&self.configuration);
            println!("{}", configuration.map_err(|why| why.to_string())?);
            for line in &lines {
                println!("{line}");
            }
        }
        for violation in &summary.violations {
            println!("VIOLATION {}: {}", violation.judge, violation.message);
        }
        println!("{summary}");
        println!("{}", summary.to_line().map_err(|why| why.to_string())?);
        let passed = summary.violations.is_empty();
        if let (false, Some(directory)) = (passed, &self.reports) {
            let path = directory.join(format!("{}.txt", self.report_name()));
            let mut text = report::render(
                &self.configuration,
                summary,
                history,
                &lines,
                &message_log::take_lines(),
            );
            if let Some(backtrace) = panicked {
                text.push_str(&format!("\n## Where it panicked\n\n{backtrace}"));
            }
            std::fs::write(&path, text).map_err(|why| format!("cannot write {}: {why}", path.display()))?;
            println!("report: {}", path.display());
        }
        Ok(passed)
    }

    /// The name of the report's file.
    fn report_name(&self) -> String {
        let run = &self.configuration;
        let mut name = match run.scenario.as_str() {
            "swarm" => format!("seed-{}", run.seed),
            scenario => format!("{scenario}-{}", run.seed),
        };
        if let Some(bug) = &run.planted {
            name.push('-');
            name.push_str(bug);
        }
        name
    }

    /// Ends the run if it takes longer than `timeout` in real time, and reports what it was doing.
    pub(crate) fn report_on_hang(self: &Arc<Self>, timeout: Duration) {
        let run = Arc::clone(self);
        // This needs a thread of its own, because a simulation that hangs never yields the thread
        // that it runs on.
        std::thread::spawn(move || {
            let mut stopwatch = Stopwatch::start(std::process::id());
            while stopwatch.elapsed_without_cpu_wait() < timeout {
                std::thread::sleep(Duration::from_millis(500));
            }
            let message = format!("the run did not end within {} s of real time", timeout.as_secs());
            let summary = run.aborted_summary(message);
            let history = run.recorder.history_if_unlocked().unwrap_or_default();
            if let Err(why) = run.report_with_backtrace(&summary, &history, None) {
                eprintln!("{why}");
            }
            std::process::exit(1);
        });
    }

    /// From now on, the first panic in any thread writes the report and ends the process.
    ///
    /// The panic hook writes the report, because it runs before the destructors. A destructor could
    /// panic again, and then there would be no report at all.
    pub(crate) fn report_on_panic(self: &Arc<Self>) {
        let run = Arc::clone(self);
        let began = AtomicBool::new(false);
        let as_usual = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            as_usual(panic);
            if began.swap(true, Ordering::SeqCst) {
                // Writing the report has itself panicked, so abort.
                std::process::abort();
            }
            let message = panic.to_string().replace('\n', " ");
            tracing::error!("{message}");
            let summary = run.aborted_summary(message);
            let history = run.recorder.history_if_unlocked().unwrap_or_default();
            if let Err(why) = run.report_with_backtrace(&summary, &history, Some(&Backtrace::force_capture()))
            {
                eprintln!("{why}");
            }
            std::process::exit(1);
        }));
    }

    /// The summary of a run that did not finish.
    fn aborted_summary(&self, message: String) -> Summary {
        let history = self.recorder.history_if_unlocked().unwrap_or_default();
        Summary {
            seed: self.configuration.seed,
            scenario: self.configuration.scenario.clone(),
            configuration: self.configuration.hash(),
            replay: self.replay.clone(),
            simulated_ms: trace::now_ms(),
            operations: history.outcome_counts(),
            reached: coverage_mark_counts(),
            violations: vec![Violation::new("process", message)],
            ..Summary::default()
        }
    }
}

/// How often each coverage mark (such as `reached!`) in production code was passed.
pub(crate) fn coverage_mark_counts() -> std::collections::BTreeMap<String, u64> {
    holdfast_markers::simulated::counts()
        .into_iter()
        .map(|(name, count)| (name.to_owned(), count))
        .collect()
}
