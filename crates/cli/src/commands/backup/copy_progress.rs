//! Shows the progress of a backup or restore, and parses its rate limit.

use holdfast_restore::RestoreStep;
use indicatif::ProgressBar;

use crate::terminal::{output, progress};

/// The lowest rate limit, in MB per second. With a lower one, the node's stream could time out
/// while it waits for its data to be read.
const RATE_MB_PER_S_MIN: f64 = 0.1;

/// Parses a rate in MB per second.
pub(super) fn parse_rate(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(rate) if rate.is_finite() && rate >= RATE_MB_PER_S_MIN => Ok(rate),
        _ => Err(format!(
            "must be a number of MB per second, at least {RATE_MB_PER_S_MIN}"
        )),
    }
}

/// A copy in progress, shown on a terminal.
pub(super) struct CopyProgress {
    bar: ProgressBar,
    visible: bool,
    /// The log index at 0% of the bar. Set when the bar switches to showing the replay of the
    /// archived log.
    replay_start_index: Option<u64>,
}

impl CopyProgress {
    /// Starts the progress display. `bytes_total` may be approximate.
    pub(super) fn new(bytes_total: u64, visible: bool) -> Self {
        let template = "{bar:32} {percent:>3}%  {bytes}  {bytes_per_sec}  {elapsed} elapsed, {eta} left";
        CopyProgress {
            bar: progress::bar(Some(bytes_total), template, visible),
            visible,
            replay_start_index: None,
        }
    }

    /// Advances the bar by bytes that an earlier attempt has copied. They do not count towards the
    /// speed.
    pub(super) fn resume_at(&self, bytes: u64) {
        self.bar.set_position(bytes);
        self.bar.reset_eta();
    }

    /// Shows a step of a restore.
    pub(super) fn show_step(&mut self, step: RestoreStep) {
        match step {
            RestoreStep::Found(bytes) => {
                let found = output::format_bytes(bytes);
                self.bar
                    .suspend(|| note!("continuing an interrupted restore after {found} of the backup"));
                self.resume_at(bytes);
            }
            RestoreStep::Loaded(bytes) => self.add_copied_bytes(bytes),
            RestoreStep::Applied { index, last } => {
                let first = *self.replay_start_index.get_or_insert_with(|| {
                    let template =
                        "{bar:32} {percent:>3}% of the archived log  {elapsed} elapsed, {eta} left";
                    self.bar.finish_and_clear();
                    self.bar = progress::bar(Some(last - index), template, self.visible);
                    index
                });
                self.bar.set_position(index - first);
            }
        }
    }

    /// Advances the bar by bytes that were just copied.
    pub(super) fn add_copied_bytes(&self, bytes: u64) {
        self.bar.inc(bytes);
    }
}

impl Drop for CopyProgress {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_a_positive_number() {
        assert_eq!(parse_rate("2.5"), Ok(2.5));
        for wrong in ["0", "-1", "inf", "fast", "10MB"] {
            assert!(parse_rate(wrong).is_err(), "{wrong}");
        }
    }
}
