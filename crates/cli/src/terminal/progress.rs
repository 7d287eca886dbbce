//! Progress bars, shown only on a terminal.

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use holdfast_types::singular_or_plural;
pub(crate) use holdfast_types::thousands;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::terminal::output::{self, Format};

/// Whether to show progress: only with human-readable output, on a terminal, and without
/// `--no-progress`.
pub(crate) fn is_visible(format: Format, no_progress: bool) -> bool {
    format == Format::Human && !no_progress && std::io::stderr().is_terminal()
}

/// A bar on standard error, or a spinner if the total is not known. Nothing is shown if `visible`
/// is false.
pub(crate) fn bar(total: Option<u64>, template: &str, visible: bool) -> ProgressBar {
    let bar = match total {
        Some(total) => ProgressBar::new(total),
        None => ProgressBar::new_spinner(),
    };
    if let Ok(style) = ProgressStyle::with_template(template) {
        bar.set_style(style.progress_chars("━━ "));
    }
    bar.set_draw_target(if visible {
        ProgressDrawTarget::stderr_with_hz(8)
    } else {
        ProgressDrawTarget::hidden()
    });
    bar.enable_steady_tick(Duration::from_millis(250));
    bar
}

/// Progress through a stream of accounts, measured in bytes if the file size is known.
pub(crate) struct Progress {
    bar: ProgressBar,
    started: Instant,
    accounts: u64,
    rejected: u64,
}

impl Progress {
    /// `bytes_total` is needed to estimate the remaining time. Without it, a spinner is shown.
    /// Nothing is shown if `visible` is false.
    pub(crate) fn new(bytes_total: Option<u64>, visible: bool) -> Self {
        let template = match bytes_total {
            Some(_) => "{bar:32} {percent:>3}%  {msg}  {elapsed} elapsed, {eta} left",
            None => "{spinner} {msg}  {elapsed} elapsed",
        };
        Progress {
            bar: bar(bytes_total, template, visible),
            started: Instant::now(),
            accounts: 0,
            rejected: 0,
        }
    }

    /// Advances the bar past the input of an earlier run, without counting it towards the rate.
    pub(crate) fn resume_at(&self, bytes: u64) {
        self.bar.set_position(bytes);
        self.bar.reset_eta();
    }

    /// Counts an account that was accepted or rejected. `bytes` is the input offset after that
    /// account.
    pub(crate) fn add_result(&mut self, accepted: bool, bytes: u64) {
        self.accounts += 1;
        self.rejected += u64::from(!accepted);
        self.bar.set_position(bytes);
        // Formatting a message for every account would cost more than sending the account.
        if self.accounts.is_multiple_of(64) {
            self.update_message();
        }
    }

    /// Accounts per second since the start.
    pub(crate) fn accounts_per_second(&self) -> f64 {
        self.accounts as f64 / self.started.elapsed().as_secs_f64().max(0.001)
    }

    /// Prints a line above the bar, or just prints it if there is no bar.
    pub(crate) fn say(&self, text: &str) {
        if self.bar.is_hidden() {
            note!("{text}");
        } else {
            self.bar.suspend(|| note!("{text}"));
        }
    }

    /// Removes the bar.
    pub(crate) fn finish(&self) {
        self.bar.finish_and_clear();
    }

    fn update_message(&self) {
        let accounts = singular_or_plural(self.accounts, "account", "accounts");
        let mut message = format!(
            "{} {accounts}, {:.0}/s",
            thousands(self.accounts),
            self.accounts_per_second()
        );
        if self.rejected > 0 {
            message.push_str(&format!(", {} rejected", thousands(self.rejected)));
        }
        self.bar.set_message(message);
    }
}

impl holdfast_import::ReportDisplay for Progress {
    fn say(&self, text: &str) {
        self.say(text);
    }

    fn table(&self, head: &[&str], rows: Vec<Vec<String>>) -> String {
        output::format_table(head, rows)
    }

    fn resume_at(&self, bytes: u64) {
        self.resume_at(bytes);
    }

    fn add_result(&mut self, accepted: bool, bytes: u64) {
        self.add_result(accepted, bytes);
    }

    fn finish(&self) {
        self.finish();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_counted_without_a_terminal() {
        let mut progress = Progress::new(Some(100), false);
        progress.add_result(true, 10);
        progress.add_result(false, 20);
        assert_eq!((progress.accounts, progress.rejected), (2, 1));
        assert!(progress.accounts_per_second() > 0.0);
    }
}
