//! Shows the stages of a load: a bar on a terminal, and elsewhere a line each minute.

use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_import::ReportDisplay;
use holdfast_load::{Observer, Stage};
use holdfast_types::approximate_duration_text;
use indicatif::ProgressBar;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::terminal::output::{self, Format};
use crate::terminal::progress::{bar, is_visible};

const PRINT_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct StageProgress {
    has_bar: bool,
    has_lines: bool,
    shown: Mutex<DisplayState>,
}

struct DisplayState {
    bar: ProgressBar,
    stage: Option<String>,
    last_line: Instant,
    /// The name and the duration of each completed stage.
    ended: Vec<Value>,
}

impl DisplayState {
    fn end_stage(&mut self) {
        let elapsed_ms = self.bar.elapsed().as_millis() as u64;
        self.ended.extend(
            self.stage
                .take()
                .map(|name| json!({ "name": name, "elapsed_ms": elapsed_ms })),
        );
        self.bar.finish_and_clear();
    }
}

impl StageProgress {
    pub(super) fn new(format: Format, no_progress: bool) -> Self {
        let has_bar = is_visible(format, no_progress);
        StageProgress {
            has_bar,
            has_lines: !has_bar && !no_progress && format == Format::Human,
            shown: Mutex::new(DisplayState {
                bar: ProgressBar::hidden(),
                stage: None,
                last_line: Instant::now(),
                ended: Vec::new(),
            }),
        }
    }

    /// Removes the bar, and returns the time of each stage.
    pub(super) fn finish(&self) -> Value {
        let mut shown = self.shown.lock();
        shown.end_stage();
        json!(shown.ended)
    }
}

impl Observer for StageProgress {
    fn begin(&self, stage: Stage, done: u64, total: Option<u64>) {
        let (mut shown, name) = (self.shown.lock(), format!("{stage:?}").to_lowercase());
        shown.end_stage();
        let template = match total {
            Some(_) => "{msg}  {bar:32} {percent:>3}%  {elapsed} elapsed, {eta} left",
            None => "{msg}  {spinner} {bytes}  {elapsed} elapsed",
        };
        shown.bar = bar(total, template, self.has_bar);
        shown.bar.set_message(match stage {
            Stage::Surveying => format!("{name} (before 4 stages)"),
            _ => format!("{name} ({} of 4)", stage as u8),
        });
        shown.bar.set_position(done);
        shown.bar.reset_eta();
        shown.stage = Some(name);
    }

    fn advance(&self, units: u64) {
        let DisplayState { bar, last_line, .. } = &mut *self.shown.lock();
        bar.inc(units);
        if self.has_lines && last_line.elapsed() >= PRINT_INTERVAL {
            *last_line = Instant::now();
            let (done, left) = (
                bar.position(),
                approximate_duration_text(bar.eta().as_millis() as u64),
            );
            match bar.length() {
                Some(total) if done > total => {
                    note!("{}: {done}, which is more than estimated", bar.message())
                }
                Some(total) => note!(
                    "{}: {} %, about {left} left",
                    bar.message(),
                    100 * done / total.max(1)
                ),
                None => note!("{}: {}", bar.message(), output::format_bytes(done)),
            }
        }
    }

    fn say(&self, text: &str) {
        self.shown.lock().bar.suspend(|| note!("{text}"));
    }
}

/// Prints the import report's messages above the progress bar.
pub(super) struct ReportMessagePrinter(pub(super) Arc<dyn Observer>);

impl ReportDisplay for ReportMessagePrinter {
    fn say(&self, text: &str) {
        self.0.say(text);
    }

    fn table(&self, head: &[&str], rows: Vec<Vec<String>>) -> String {
        output::format_table(head, rows)
    }
}
