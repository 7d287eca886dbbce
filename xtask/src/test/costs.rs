//! What a run costs: the time and the CPU time of each step, and its slowest tests.

use std::fmt;
use std::time::Instant;

use super::tally::without_colours;
use crate::Failure;

/// The unit of the times in `/proc`, on all processors that Holdfast supports.
const TICKS_PER_S: f64 = 100.0;
/// Number of tests that the summary names.
const SLOWEST: usize = 10;

/// A line of the summary.
#[derive(Debug, PartialEq)]
pub(super) struct Cost {
    pub(super) step: String,
    time_s: f64,
    cpu_s: f64,
    /// How the step has ended.
    pub(super) word: String,
}

impl Cost {
    pub(super) const HEAD: &str = "            step       time   CPU time";

    /// Reads what [`fmt::Display`] writes for a step. `None`: it is another line.
    pub(super) fn of_line(line: &str) -> Option<Self> {
        let [step, time, "s", cpu, "s", word] = line.split_whitespace().collect::<Vec<_>>()[..] else {
            return None;
        };
        Some(Cost {
            step: step.to_owned(),
            time_s: time.parse().ok()?,
            cpu_s: cpu.parse().ok()?,
            word: word.to_owned(),
        })
    }
}

impl fmt::Display for Cost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Cost {
            step,
            time_s,
            cpu_s,
            word,
        } = self;
        write!(f, "{step:>16} {time_s:>8.1} s {cpu_s:>8.1} s  {word}")
    }
}

/// Measures time, and the CPU time of this process and of all that it has waited for.
pub(super) struct Stopwatch {
    began: Instant,
    cpu_s: f64,
}

impl Stopwatch {
    pub(super) fn start() -> Result<Self, Failure> {
        Ok(Stopwatch {
            began: Instant::now(),
            cpu_s: cpu_s()?,
        })
    }

    pub(super) fn cost(&self, step: &str, word: &str) -> Result<Cost, Failure> {
        Ok(Cost {
            step: step.to_owned(),
            time_s: self.began.elapsed().as_secs_f64(),
            cpu_s: cpu_s()? - self.cpu_s,
            word: word.to_owned(),
        })
    }
}

fn cpu_s() -> Result<f64, Failure> {
    let stat = std::fs::read_to_string("/proc/self/stat");
    let stat = stat.map_err(|why| format!("cannot read /proc/self/stat: {why}"))?;
    // The fields utime, stime, cutime and cstime. The program's name before them may have spaces.
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    let ticks: Result<f64, _> = fields.skip(11).take(4).map(str::parse::<f64>).sum();
    Ok(ticks.map_err(|why| format!("/proc/self/stat has no CPU time: {why}"))? / TICKS_PER_S)
}

/// The seconds and the name of each test so far. It prints the slowest.
#[derive(Debug, Default)]
pub(super) struct Slowest(Vec<(f64, String)>);

impl Slowest {
    pub(super) fn add(&mut self, other: Slowest) {
        self.0.extend(other.0);
    }

    /// Adds `line` if nextest or `go test -v` reports a passed test in it.
    ///
    /// ```text
    ///         PASS [   1.204s] ( 7/41) holdfast-node::node tls::a_stranger_is_refused
    /// --- PASS: TestHalfATransferIsRejected (0.01s)
    /// ```
    pub(super) fn read(&mut self, line: &str) {
        let line = without_colours(line);
        let of_nextest = || {
            let (time, rest) = line.trim().strip_prefix("PASS [")?.split_once("s] ")?;
            Some((time, rest.split_once(") ").map_or(rest, |(_, name)| name)))
        };
        let of_go = || {
            let (name, time) = line
                .strip_prefix("--- PASS: ")?
                .trim()
                .strip_suffix("s)")?
                .split_once(" (")?;
            Some((time, name))
        };
        let found = of_nextest().or_else(of_go);
        self.0
            .extend(found.and_then(|(time, name)| Some((time.trim().parse().ok()?, name.to_owned()))));
    }

    /// Adds the tests of a JUnit report.
    pub(super) fn read_junit(&mut self, report: &str) {
        for case in report.split("<testcase").skip(1) {
            let value = |name: &str| case.split_once(&format!(" {name}=\""))?.1.split('"').next();
            let name = format!(
                "{} {}",
                value("classname").unwrap_or_default(),
                value("name").unwrap_or_default()
            );
            self.0
                .extend(value("time").and_then(|time| Some((time.parse().ok()?, name))));
        }
    }
}

impl fmt::Display for Slowest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut tests: Vec<_> = self.0.iter().collect();
        tests.sort_by(|a, b| b.0.total_cmp(&a.0));
        if !tests.is_empty() {
            writeln!(f, "\n==> the slowest tests")?;
        }
        tests
            .iter()
            .take(SLOWEST)
            .try_for_each(|(time_s, name)| writeln!(f, "{time_s:>8.1} s  {name}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cpu_time_of_a_child_counts_and_its_sleep_does_not() {
        let cost_of = |script: &str| {
            let watch = Stopwatch::start().unwrap();
            std::process::Command::new("bash")
                .args(["-c", script])
                .status()
                .unwrap();
            watch.cost("step", "ok").unwrap()
        };
        // The loop ends by its own CPU time, however busy the machine is.
        let busy = "until read -ra stat </proc/$$/stat; ((stat[13] + stat[14] > 50)); do :; done";
        assert!(cost_of(busy).cpu_s >= 0.5);
        let asleep = cost_of("sleep 1");
        assert!(asleep.time_s >= 1.0 && asleep.cpu_s < 0.9, "{asleep}");
    }

    #[test]
    fn the_cost_of_a_step_is_read_back_and_no_other_line() {
        let cost = |word: &str| Cost {
            step: "seeds".into(),
            time_s: 12.5,
            cpu_s: 3.0,
            word: word.into(),
        };
        assert_eq!(Cost::of_line(&cost("ok").to_string()), Some(cost("ok")));
        assert_eq!(Cost::of_line(&cost("").to_string()), None);
        assert_eq!(Cost::of_line(Cost::HEAD), None);
    }

    #[test]
    fn the_ten_slowest_tests_of_all_runners_are_named() {
        let mut slowest = Slowest::default();
        slowest.read("        PASS [  31.204s] (  7/410) holdfast-node::node tls::a\n");
        slowest.read("--- PASS: TestB (50.00s)\n");
        slowest.read("        SLOW [> 60.000s] (───) holdfast-node::node tls::a\n");
        slowest.read_junit(r#"<testsuite time="99"><testcase classname="C" name="c" time="40.0"/>"#);
        for _ in 0..20 {
            slowest.read("        PASS [   0.004s] xtask quick\n");
        }
        let text = slowest.to_string();
        let lines: Vec<&str> = text.lines().skip(2).map(str::trim).collect();
        assert_eq!(
            lines[..4],
            [
                "50.0 s  TestB",
                "40.0 s  C c",
                "31.2 s  holdfast-node::node tls::a",
                "0.0 s  xtask quick"
            ]
        );
        assert_eq!(lines.len(), 10);
    }
}
