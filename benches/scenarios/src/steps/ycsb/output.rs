//! Reads what YCSB prints.

/// A status line. It covers the time since the line before.
#[derive(Debug, PartialEq)]
pub(super) struct Status {
    pub(super) per_second: f64,
    /// For each kind of operation.
    pub(super) p99_ms: Vec<(String, f64)>,
}

impl Status {
    /// `None` for any other line.
    pub(super) fn of(line: &str) -> Option<Status> {
        let (_, rest) = line.split_once(" sec: ")?.1.split_once(" operations; ")?;
        // There is no rate before the first operation.
        let rate = rest.split_once(" current ops/sec").map_or("0", |(rate, _)| rate);
        let p99_ms = |group: &str| {
            let (operation, figures) = group.split_once(": ")?;
            let us = figures
                .split(", ")
                .find_map(|figure| figure.strip_prefix("99="))?;
            Some((operation.to_lowercase(), us.parse::<f64>().ok()? / 1e3))
        };
        Some(Status {
            per_second: rate.parse().ok()?,
            p99_ms: rest.split('[').skip(1).map(p99_ms).collect::<Option<_>>()?,
        })
    }
}

/// Whether all threads have run to their end, and all operations have succeeded. YCSB's exit status
/// is 0 either way, and its rates include failures.
pub(super) fn is_clean(output: &str, threads: u64) -> bool {
    let mut returns = output.split("], Return=").skip(1).peekable();
    output.contains(&format!("[CLEANUP], Operations, {threads}\n"))
        && returns.peek().is_some()
        && returns.all(|rest| rest.starts_with("OK,"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_line_has_the_rate_and_each_operations_percentile() {
        let line = "2026-01-01 12:00:10:000 10 sec: 900 operations; 100.4 current ops/sec; \
            [READ: Count=250, Max=9000, Min=90, Avg=700.5, 90=1000, 99=2500, 99.9=8000, 99.99=9000] \
            [UPDATE: Count=252, Max=9000, Min=90, Avg=900.5, 90=2000, 99=4000, 99.9=8000, 99.99=9000] ";
        let expected = Status {
            per_second: 100.4,
            p99_ms: vec![("read".to_owned(), 2.5), ("update".to_owned(), 4.0)],
        };
        assert_eq!(Status::of(line), Some(expected));
        let first = Status::of("2026-01-01 12:00:00:000 0 sec: 0 operations; est completion in 0 second ");
        assert_eq!(first.unwrap().per_second, 0.0);
        assert_eq!(Status::of("[OVERALL], RunTime(ms), 10"), None);
    }

    #[test]
    fn a_failed_operation_or_a_missing_thread_spoils_a_run() {
        let idle = "[CLEANUP], Operations, 64\n";
        let clean = format!("{idle}[READ], Return=OK, 900\n");
        assert!(is_clean(&clean, 64));
        assert!(!is_clean(&clean, 65));
        assert!(!is_clean(idle, 64));
        assert!(!is_clean(&format!("{clean}[READ], Return=NOT_FOUND, 1\n"), 64));
    }
}
