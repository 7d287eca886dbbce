//! Shows the progress of a copy, and reads the limit to its rate.

use indicatif::ProgressBar;

use crate::terminal::progress;

/// The lowest limit of the rate, in MB per second. With a lower one, the node could give up,
/// because it waits only for some time until its data is read.
const RATE_MIN: f64 = 0.1;

/// Parses a rate in MB per second.
pub(super) fn rate(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(rate) if rate.is_finite() && rate >= RATE_MIN => Ok(rate),
        _ => Err(format!("must be a number of MB per second, at least {RATE_MIN}")),
    }
}

/// A copy in progress, shown on a terminal.
pub(super) struct CopyProgress {
    bar: ProgressBar,
}

impl CopyProgress {
    /// `bytes_total` may be approximate.
    pub(super) fn new(bytes_total: u64, visible: bool) -> Self {
        let template = "{bar:32} {percent:>3}%  {bytes}  {bytes_per_sec}  {elapsed} elapsed, {eta} left";
        CopyProgress {
            bar: progress::bar(Some(bytes_total), template, visible),
        }
    }

    /// Counts bytes that were copied.
    pub(super) fn copied(&self, bytes: u64) {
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
        assert_eq!(rate("2.5"), Ok(2.5));
        for wrong in ["0", "-1", "inf", "fast", "10MB"] {
            assert!(rate(wrong).is_err(), "{wrong}");
        }
    }
}
