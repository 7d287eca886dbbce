//! Adds up the results in the closing lines of test runners.

use std::fmt;

/// Number of tests by result.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    pub(crate) passed: u64,
    pub(crate) failed: u64,
    pub(crate) skipped: u64,
    /// The skipped tests and steps that should have run, with the reasons. The others are ignored
    /// on purpose.
    pub(crate) not_run: Vec<String>,
}

/// The last line of `cargo xtask test`.
impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} passed, {} failed, {} skipped",
            self.passed, self.failed, self.skipped
        )
    }
}

impl Tally {
    /// Reads what [`fmt::Display`] writes. `None`: it is another line.
    pub(crate) fn of_last_line(line: &str) -> Option<Self> {
        let (passed, rest) = line.split_once(" passed, ")?;
        let (failed, skipped) = rest.strip_suffix(" skipped")?.split_once(" failed, ")?;
        Some(Tally {
            passed: passed.parse().ok()?,
            failed: failed.parse().ok()?,
            skipped: skipped.parse().ok()?,
            not_run: Vec::new(),
        })
    }

    pub(crate) fn add(&mut self, other: Tally) {
        self.passed += other.passed;
        self.failed += other.failed;
        self.skipped += other.skipped;
        self.not_run.extend(other.not_run);
    }

    /// Adds a test or a step that could not run.
    pub(crate) fn skip(&mut self, what: &str) {
        self.skipped += 1;
        self.not_run.push(what.to_owned());
    }

    /// Adds the tests of a JUnit report, which the runners of all other languages can write.
    pub(crate) fn read_junit(&mut self, report: &str) {
        for case in report.split("<testcase ").skip(1) {
            if case.contains("<failure") || case.contains("<error") {
                self.failed += 1;
            } else if case.contains("<skipped") {
                self.skip(case.split_once('>').map_or(case, |(names, _)| names));
            } else {
                self.passed += 1;
            }
        }
    }

    /// Adds `line` if it is a closing line of `cargo test` or nextest, or a result of `go test -v`.
    ///
    /// ```text
    /// test result: ok. 12 passed; 0 failed; 1 ignored; 0 measured; 0 filtered out; finished in 0.02s
    ///      Summary [   0.713s] 41 tests run: 40 passed (1 slow), 1 failed, 2 skipped
    /// ```
    pub(crate) fn read(&mut self, line: &str) {
        let line = without_colours(line);
        // The line is not trimmed, because nextest prints the output of failed tests indented, and
        // that can contain the closing line of another test run.
        let counts = if let Some(rest) = line.strip_prefix("test result: ") {
            rest
        } else if line.starts_with("--- PASS: ") {
            "1 passed"
        } else if line.starts_with("--- FAIL: ") {
            "1 failed"
        } else if line.trim_start().starts_with("Summary [") && line.contains(" run: ") {
            line.split_once(" run: ").map_or("", |(_, rest)| rest)
        } else {
            return;
        };
        for part in counts.split([';', ',', '.', '(']) {
            let mut words = part.split_whitespace();
            let (Some(Ok(number)), Some(what)) = (words.next().map(str::parse::<u64>), words.next()) else {
                continue;
            };
            match what {
                "passed" => self.passed += number,
                "failed" | "timed" | "exec" => self.failed += number,
                "ignored" | "skipped" => self.skipped += number,
                _ => {}
            }
        }
    }
}

/// `line` without terminal escape sequences.
pub(super) fn without_colours(line: &str) -> String {
    let mut plain = String::with_capacity(line.len());
    let mut chars = line.chars();
    while let Some(c) = chars.next() {
        if c == '\u{1b}' {
            for escaped in chars.by_ref() {
                if escaped.is_ascii_alphabetic() {
                    break;
                }
            }
        } else {
            plain.push(c);
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::Tally;

    fn tally(lines: &[&str]) -> (u64, u64, u64) {
        let mut tally = Tally::default();
        for line in lines {
            tally.read(line);
        }
        (tally.passed, tally.failed, tally.skipped)
    }

    #[test]
    fn the_last_line_is_read_back_and_no_other() {
        let tally = Tally {
            passed: 12,
            failed: 1,
            skipped: 3,
            not_run: Vec::new(),
        };
        assert_eq!(Tally::of_last_line(&tally.to_string()), Some(tally));
        let runner = "     Summary [   0.713s] 41 tests run: 38 passed, 1 failed, 2 skipped";
        assert_eq!(Tally::of_last_line(runner), None);
    }

    #[test]
    fn closing_lines_of_both_runners_add_up() {
        assert_eq!(
            tally(&[
                "test result: ok. 12 passed; 0 failed; 1 ignored; 0 measured; 3 filtered out; finished in 0.02s\n",
                "     Summary [   0.713s] 41 tests run: 38 passed (2 slow), 1 failed, 2 timed out, 2 skipped\n",
            ]),
            (50, 3, 3)
        );
    }

    #[test]
    fn each_test_of_go_counts_once() {
        let lines = ["--- PASS: TestA (1.20s)", "--- FAIL: TestB (0.00s)", "FAIL"];
        assert_eq!(tally(&lines), (1, 1, 0));
    }

    #[test]
    fn closing_lines_with_colours_are_read() {
        assert_eq!(
            tally(&[
                "\u{1b}[32;1m     Summary\u{1b}[0m [   0.1s] \u{1b}[1m5\u{1b}[0m tests run: \u{1b}[1m5\u{1b}[0m \u{1b}[32;1mpassed\u{1b}[0m, 0 skipped"
            ]),
            (5, 0, 0)
        );
    }

    #[test]
    fn the_cases_of_a_junit_report_add_up() {
        let mut tally = Tally::default();
        tally.read_junit(
            r#"<testsuite errors="1"><testcase name="a"/><testcase name="b"><failure/></testcase>
            <testcase name="c"><error/></testcase><testcase name="d"><skipped/></testcase></testsuite>"#,
        );
        assert_eq!(tally.to_string(), "1 passed, 2 failed, 1 skipped");
        assert_eq!(tally.not_run, [r#"name="d""#]);
    }

    #[test]
    fn other_lines_are_ignored() {
        assert_eq!(
            tally(&[
                "running 3 tests",
                "    test result: FAILED. 0 passed; 1 failed; 0 ignored",
                "test a ... ok",
                "3 passed, 4 failed"
            ]),
            (0, 0, 0)
        );
    }
}
