//! The report of a failed run: one file that can be understood without running the program.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use crate::config::Configuration;
use crate::history::History;
use crate::summary::Summary;

/// The maximum number of lines from the trace, and from the messages, around the failure.
const CONTEXT_LINES_MAX: usize = 600;
/// The maximum number of operations that are shown.
const SHOWN_OPERATIONS_MAX: usize = 200;
/// The upper limit for how much time the report shows before and after each moment of the failure,
/// in nanoseconds.
const CONTEXT_AROUND_FAILURE_NS_MAX: u64 = 1_000_000_000;
/// The lower limit for how much time the report shows before and after each moment of the failure,
/// in nanoseconds.
const CONTEXT_AROUND_FAILURE_NS_MIN: u64 = 1_000_000;

/// Events in the trace that show what was done to the cluster, and how it reacted.
const TIMELINE_EVENTS: [&str; 27] = [
    "chapter",
    "machine",
    "prepared",
    "fault",
    "target",
    "fault_over",
    "cut",
    "mended",
    "reset",
    "stranger",
    "kill",
    "cut_power",
    "disk_fails",
    "disk_failed",
    "stop",
    "stopped",
    "pause",
    "resume",
    "wipe",
    "restart",
    "start_failed",
    "fatal",
    "operator",
    "retire",
    "leads",
    "heal",
    "violation",
];

/// The report of a run: the violations, the command that replays it, what was done to the cluster,
/// what clients saw, and the trace and messages around the failure.
pub fn render(
    configuration: &Configuration,
    summary: &Summary,
    history: &History,
    trace: &[String],
    messages: &[String],
) -> String {
    let mut text = String::new();
    // Writing to a string does not fail.
    let _ = write_report(&mut text, configuration, summary, history, trace, messages);
    text
}

fn write_report(
    text: &mut String,
    configuration: &Configuration,
    summary: &Summary,
    history: &History,
    trace: &[String],
    messages: &[String],
) -> std::fmt::Result {
    writeln!(text, "# {summary}\n")?;
    writeln!(text, "replay: {}\n", summary.replay)?;
    for violation in &summary.violations {
        writeln!(text, "VIOLATION {}: {}", violation.judge, violation.message)?;
        writeln!(text, "          operations {:?}", violation.operations)?;
    }
    writeln!(text, "\n## Planned faults\n")?;
    for fault in &configuration.faults {
        writeln!(
            text,
            "{:>7} ms, for {:>6} ms: {:?}",
            fault.at_ms, fault.for_ms, fault.fault
        )?;
    }
    if let Some(crash) = &configuration.founding {
        writeln!(text, "while the cluster is created: {crash:?}")?;
    }
    writeln!(text, "ending: {:?}", configuration.ending)?;
    writeln!(
        text,
        "\n## Faults and reactions of the cluster (simulated nanoseconds)\n"
    )?;
    for line in trace
        .iter()
        .filter(|line| TIMELINE_EVENTS.contains(&event_of_trace_line(line)))
    {
        writeln!(text, "{line}")?;
    }

    let named: BTreeSet<u64> = summary
        .violations
        .iter()
        .flat_map(|violation| violation.operations.iter().copied())
        .collect();
    writeln!(text, "\n## Operations that show the violation\n")?;
    for operation in history
        .operations
        .iter()
        .filter(|operation| named.contains(&operation.id))
        .take(SHOWN_OPERATIONS_MAX)
    {
        let line = serde_json::to_string(operation).unwrap_or_else(|why| why.to_string());
        writeln!(text, "{line}")?;
    }
    if named.len() > SHOWN_OPERATIONS_MAX {
        writeln!(text, "… {} in total", named.len())?;
    }

    let moments = failure_times(history, &named, trace);
    writeln!(text, "\n## Trace around the violation\n")?;
    write_lines_around(text, &moments, trace)?;
    writeln!(
        text,
        "\n## Messages around the violation (machines have the simulator's numbers)\n"
    )?;
    write_lines_around(text, &moments, messages)?;
    writeln!(text, "\n## Configuration\n")?;
    match toml::to_string_pretty(configuration) {
        Ok(toml) => writeln!(text, "{toml}"),
        Err(why) => writeln!(text, "{why}"),
    }
}

/// The time at the start of a line.
fn time_of_trace_line(line: &str) -> u64 {
    let first = line.split_whitespace().next();
    first.and_then(|word| word.parse().ok()).unwrap_or(0)
}

/// The event that a line reports.
fn event_of_trace_line(line: &str) -> &str {
    line.split_whitespace().nth(1).unwrap_or_default()
}

/// The moments that the report focuses on: the start and end of each operation in `named`, and each
/// time a violation was reported. If there are none, the end of the run.
fn failure_times(history: &History, named: &BTreeSet<u64>, trace: &[String]) -> BTreeSet<u64> {
    let named = history
        .operations
        .iter()
        .filter(|operation| named.contains(&operation.id));
    let mut moments: BTreeSet<u64> = named
        .flat_map(|operation| [Some(operation.invoked), operation.returned])
        .flatten()
        .collect();
    let violations = trace
        .iter()
        .filter(|line| event_of_trace_line(line) == "violation");
    moments.extend(violations.map(|line| time_of_trace_line(line)));
    if moments.is_empty() {
        moments.extend(trace.last().map(|line| time_of_trace_line(line)));
    }
    moments
}

/// Writes the lines around these times: one second before and after each, or less if that would be
/// too many lines.
fn write_lines_around(text: &mut String, moments: &BTreeSet<u64>, lines: &[String]) -> std::fmt::Result {
    let mut within = CONTEXT_AROUND_FAILURE_NS_MAX;
    let near = |line: &&String, within: u64| {
        let at = time_of_trace_line(line);
        let range = at.saturating_sub(within)..=at.saturating_add(within);
        moments.range(range).next().is_some()
    };
    let count = |within: u64| lines.iter().filter(|line| near(line, within)).count();
    while within > CONTEXT_AROUND_FAILURE_NS_MIN && count(within) > CONTEXT_LINES_MAX {
        within /= 2;
    }
    writeln!(text, "({} ms before and after each moment)", within / 1_000_000)?;
    let shown = lines.iter().filter(|line| near(line, within));
    for line in shown.take(CONTEXT_LINES_MAX) {
        writeln!(text, "{line}")?;
    }
    let more = count(within).saturating_sub(CONTEXT_LINES_MAX);
    if more > 0 {
        writeln!(text, "… and {more} more lines")?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Consistency, Input, Operation, Outcome};

    fn operation(id: u64, invoked: u64) -> Operation {
        Operation {
            id,
            client: 1,
            invoked,
            returned: Some(invoked + 5_000_000),
            request_id: None,
            input: Input::Get {
                account: "a".into(),
                consistency: Consistency::Linearizable,
            },
            outcome: Outcome::Unknown,
        }
    }

    #[test]
    fn a_long_trace_is_cut_to_the_lines_around_the_operations() {
        let history = History {
            operations: vec![operation(1, 4_000_000_000), operation(2, 9_000_000_000)],
            ..History::default()
        };
        let trace: Vec<String> = (0..20_000_u64)
            .map(|n| format!("{:>14} call n={n}", n * 1_000_000))
            .collect();
        let named = BTreeSet::from([1, 2]);
        let moments = failure_times(&history, &named, &trace);
        let mut text = String::new();
        write_lines_around(&mut text, &moments, &trace).unwrap();
        assert!(text.lines().count() <= CONTEXT_LINES_MAX + 2);
        assert!(
            text.contains("n=4000\n") && text.contains("n=9005\n"),
            "the lines around both operations are shown"
        );
        assert!(!text.contains("n=6000\n"), "the lines between them are not shown");
    }

    #[test]
    fn without_operations_the_violation_in_the_trace_gives_the_moment() {
        let trace = ["    1000 call x".to_owned(), "    2000 violation y".to_owned()];
        let found = failure_times(&History::default(), &BTreeSet::new(), &trace);
        assert_eq!(found, BTreeSet::from([2000]));
    }
}
