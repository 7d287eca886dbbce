//! The result of `cargo xtask bench features`: one table of the time and memory that single
//! features need, and of how much they slow down other requests.
//!
//! A row has the medians of all rounds. If two loads were compared, such as the same load with and
//! without the feature, the row also has the ratio of their results, calculated for each round.

mod row;

use std::collections::BTreeMap;
use std::fmt::Write;

use holdfast_bench::{Load, Measurement, Window};
use serde::Deserialize;

use self::row::{Row, Unit};
use crate::consume::Consumed;
use crate::outcome::{LoadOutcome, Outcome};
use crate::page::PageArgs;
use crate::statistics::Spread;
use crate::table::{texts, thousands};

/// A line of the results file.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Line {
    /// Number of accounts with which the cluster was filled.
    Accounts(u64),
    Job(Job),
    Load(Side),
    Turns(Turns),
    Consumed(Consumers),
}

/// A command that ran to its end, or background work.
#[derive(Debug, Deserialize)]
struct Job {
    part: String,
    what: String,
    round: u32,
    seconds: f64,
    /// Size of the files that the command wrote.
    bytes: Option<u64>,
    /// Peak memory of the command.
    memory_bytes: Option<u64>,
}

/// One of the two loads of a comparison.
#[derive(Debug, Deserialize)]
struct Side {
    part: String,
    what: String,
    /// Name of the second load in the table.
    beside: String,
    /// Whether this is the second load.
    is_beside: bool,
    round: u32,
    outcome: Outcome,
}

/// A load during which consumers of changes rested and read in turn. They rested first.
#[derive(Debug, Deserialize)]
struct Turns {
    part: String,
    what: String,
    /// Name of the turns without consumers in the table.
    beside: String,
    round: u32,
    /// Length of a turn.
    turn_seconds: usize,
    outcome: Outcome,
}

/// What consumers of changes received.
#[derive(Debug, Deserialize)]
struct Consumers {
    part: String,
    what: String,
    round: u32,
    /// Whether the writers ran at half their throughput, to measure latencies.
    at_half: bool,
    consumed: Consumed,
}

/// All results.
#[derive(Debug, Default)]
struct Features {
    accounts: u64,
    rounds: u32,
    /// In the order in which they were measured.
    rows: Vec<Row>,
    /// By the name of their row.
    seconds: BTreeMap<String, Seconds>,
}

/// The 99th percentile of each second of a load, in microseconds.
#[derive(Debug, Default)]
struct Seconds {
    /// While consumers of changes rested.
    resting: Vec<f64>,
    /// While they read.
    reading: Vec<f64>,
}

/// Writes the table, and prints it.
pub(crate) fn run(args: &PageArgs) -> Result<(), String> {
    args.write("features.md", &Features::read(&args.lines()?)?.table())
}

impl Features {
    fn read(text: &str) -> Result<Features, String> {
        let mut features = Features::default();
        for line in text.lines() {
            match serde_json::from_str(line).map_err(|why| format!("a line is not a valid result: {why}"))? {
                Line::Accounts(accounts) => features.accounts = accounts,
                Line::Job(job) => features.add_job(&job),
                Line::Consumed(consumers) => features.add_consumers(&consumers),
                Line::Load(side) => features.add_load(&side, load_of(&side.outcome, &side.what)?),
                Line::Turns(turns) => features.add_turns(&turns, load_of(&turns.outcome, &turns.what)?),
            }
        }
        features.add_seconds();
        Ok(features)
    }

    fn add_job(&mut self, job: &Job) {
        let row = self.row(&job.part, &job.what, job.round);
        row.add(Unit::Seconds, job.round, job.seconds);
        let sizes = [(Unit::Size, job.bytes), (Unit::Memory, job.memory_bytes)];
        for (unit, bytes) in sizes {
            if let Some(bytes) = bytes {
                row.add(unit, job.round, bytes as f64);
            }
        }
    }

    fn add_consumers(&mut self, consumers: &Consumers) {
        let Consumers { part, what, .. } = consumers;
        let (round, consumed) = (consumers.round, consumers.consumed);
        let row = self.row(part, what, round);
        match consumed.delay_p99_ms {
            Some(delay) if consumers.at_half => row.add(Unit::Delay, round, delay as f64),
            _ => row.add(Unit::PerSecond, round, consumed.changes as f64 / consumed.seconds),
        }
    }

    fn add_load(&mut self, side: &Side, load: &LoadOutcome) {
        let measured = &load.measurement;
        let row = self.row(&side.part, &side.what, side.round);
        row.beside.clone_from(&side.beside);
        row.errors += measured.errors;
        let mut add = |unit, value| match side.is_beside {
            true => row.add_beside(unit, side.round, value),
            false => row.add(unit, side.round, value),
        };
        match measured.load {
            Load::Closed => add(Unit::PerSecond, measured.throughput),
            Load::Open { .. } if measured.operations.len() > 1 => {
                for (operation, latency) in &measured.operations {
                    add(Unit::P99Of(operation.clone()), latency.p99_us as f64);
                }
            }
            Load::Open { .. } => add(Unit::P99, usual_p99_us(measured)),
        }
    }

    fn add_turns(&mut self, turns: &Turns, load: &LoadOutcome) {
        let row = self.row(&turns.part, &turns.what, turns.round);
        row.beside.clone_from(&turns.beside);
        row.errors += load.measurement.errors;
        let seconds = self.seconds.entry(turns.what.clone()).or_default();
        for (index, turn) in load.measurement.windows.chunks(turns.turn_seconds).enumerate() {
            let side = match index % 2 {
                0 => &mut seconds.resting,
                _ => &mut seconds.reading,
            };
            // In the first second, some requests are still from the turn before.
            side.extend(turn.iter().skip(1).map(p99_us));
        }
    }

    /// Adds the latencies with and without consumers to their rows. They are medians of all rounds
    /// together, because single turns differ several times as much as the two medians.
    fn add_seconds(&mut self) {
        for row in &mut self.rows {
            let Some(seconds) = self.seconds.remove(&row.what) else {
                continue;
            };
            if let Some(seconds) = Spread::of(seconds.reading) {
                row.add(Unit::P99, 1, seconds.median);
            }
            if let Some(seconds) = Spread::of(seconds.resting) {
                row.add_beside(Unit::P99, 1, seconds.median);
            }
        }
    }

    /// The row with this name.
    fn row(&mut self, part: &str, what: &str, round: u32) -> &mut Row {
        self.rounds = self.rounds.max(round);
        let known = self.rows.iter().position(|row| row.what == what);
        let at = known.unwrap_or_else(|| {
            self.rows.push(Row::new(part, what));
            self.rows.len() - 1
        });
        &mut self.rows[at]
    }

    fn table(&self) -> String {
        if self.rows.is_empty() {
            return String::new();
        }
        let first = format!("with {} accounts", thousands(self.accounts as f64));
        let head = [first.as_str(), "result", "beside it", "ratio", "option"];
        let mut text = texts(&head, self.rows.iter().map(Row::cells));
        // Writing to a string cannot fail.
        let _ = write!(
            text,
            "\nMedians of {} round(s), with the lowest and the highest value in brackets. Throughput is that of 64 clients. The 99th \
             percentile of latencies (p99) is that of a usual second, at half the throughput of the slower side. Beside other requests, consumers of \
             changes and backups had a lower priority, because in practice they run on other machines. Consumers that catch up \
             rested and read in turn during the same creates. Both latencies are medians of all these seconds.\n",
            self.rounds
        );
        for row in self.rows.iter().filter(|row| row.errors > 0) {
            let _ = write!(text, "\n{}: {} operations failed.\n", row.what, row.errors);
        }
        text
    }
}

fn load_of<'a>(outcome: &'a Outcome, what: &str) -> Result<&'a LoadOutcome, String> {
    match outcome {
        Outcome::Load(load) => Ok(load),
        _ => Err(format!("{what}: the result is not that of a load")),
    }
}

/// The 99th percentile latency of a usual second: the median of all seconds. A single pause of the
/// disk would decide the percentile of the whole measurement, and such a pause has nothing to do
/// with what runs beside the load.
fn usual_p99_us(measured: &Measurement) -> f64 {
    match Spread::of(measured.windows.iter().map(p99_us)) {
        Some(seconds) if measured.never_begun == 0 => seconds.median,
        // The latency of the whole measurement includes operations that never started.
        _ => measured.all.p99_us as f64,
    }
}

fn p99_us(second: &Window) -> f64 {
    second.p99_us as f64
}

#[cfg(test)]
mod tests {
    use holdfast_bench::{Latency, Workload};

    use super::*;
    use crate::testing;

    /// A line as `cargo xtask bench features` writes it.
    fn load(is_beside: bool, round: u32, outcome: &Outcome) -> String {
        format!(
            r#"{{"load":{{"part":"login","what":"`GetLoginRecord`","beside":"`GetAccount`","is_beside":{is_beside},"round":{round},"outcome":{}}}}}"#,
            outcome.line().unwrap()
        )
    }

    fn consumed(at_half: bool, changes: u64) -> String {
        let consumed = Consumed {
            consumers: 2,
            changes,
            seconds: 0.5,
            delay_p99_ms: Some(60),
        };
        format!(
            r#"{{"consumed":{{"part":"feed","what":"changes","round":1,"at_half":{at_half},"consumed":{}}}}}"#,
            serde_json::to_string(&consumed).unwrap()
        )
    }

    fn closed(per_second: f64) -> Outcome {
        testing::load("holdfast", Workload::Get, 64, per_second, 9)
    }

    /// An open loop with these 99th percentiles, in microseconds.
    fn open(p99_us: u64, by_operation: &[(&str, u64)]) -> Outcome {
        let mut measurement = testing::measurement("holdfast", Workload::Mix, 512, 100.0, p99_us);
        measurement.load = Load::Open { per_second: 100.0 };
        measurement.errors = 2;
        measurement.operations = by_operation
            .iter()
            .map(|(name, p99_us)| {
                let latency = Latency {
                    p99_us: *p99_us,
                    ..Latency::default()
                };
                ((*name).to_owned(), latency)
            })
            .collect();
        Outcome::Load(Box::new(LoadOutcome {
            round: 1,
            share: Some(50),
            nodes: 3,
            used: Default::default(),
            measurement,
        }))
    }

    #[test]
    fn a_row_has_medians_and_the_ratios_of_pairs() {
        let lines = [
            r#"{"accounts":1000000}"#.to_owned(),
            r#"{"job":{"part":"export","what":"an export","round":1,"seconds":6.0,"bytes":52428800,"memory_bytes":41943040}}"#
                .to_owned(),
            r#"{"job":{"part":"export","what":"an export","round":2,"seconds":7.0,"bytes":52428800,"memory_bytes":41943040}}"#
                .to_owned(),
            load(true, 1, &closed(1_000.0)),
            load(false, 1, &closed(900.0)),
            load(false, 2, &closed(2_000.0)),
            load(true, 2, &closed(2_000.0)),
            load(true, 1, &open(1_000, &[])),
            load(false, 1, &open(1_500, &[])),
            consumed(false, 900),
            consumed(true, 450),
        ];
        let table = Features::read(&lines.join("\n")).unwrap().table();
        let expected = "\
| with 1,000,000 accounts | result | beside it | ratio | option |
|---|---|---|---|---|
| an export | 6.5 s (6.0 to 7.0), 50 MiB, 40 MiB of memory |  |  | `--only export` |
| `GetLoginRecord` | 1,450 per second (900 to 2,000), p99 1.50 ms | `GetAccount`: 1,500 per second, p99 1.00 ms | \
0.95 (0.90 to 1.00), p99 1.50 | `--only login` |
| changes | 1,800 per second, p99 of the delay 60 ms |  |  | `--only feed` |

Medians of 2 round(s)";
        assert!(table.starts_with(expected), "{table}");
        assert!(
            table.ends_with("\n`GetLoginRecord`: 4 operations failed.\n"),
            "{table}"
        );
    }

    #[test]
    fn a_single_pause_does_not_decide_the_latency() {
        let second = |p99_us| Window {
            p99_us,
            ..Window::default()
        };
        let mut measured = testing::measurement("holdfast", Workload::Create, 512, 100.0, 900);
        assert_eq!(usual_p99_us(&measured), 900.0);
        measured.windows = [20, 700, 10].map(second).to_vec();
        assert_eq!(usual_p99_us(&measured), 20.0);
        measured.never_begun = 1;
        assert_eq!(usual_p99_us(&measured), 900.0);
    }

    #[test]
    fn turns_with_and_without_consumers_are_compared() {
        let mut outcome = open(9, &[]);
        if let Outcome::Load(load) = &mut outcome {
            let seconds = [9_000, 1_000, 1_000, 9_000, 1_200, 1_200, 9_000, 1_000, 1_000];
            load.measurement.windows = seconds
                .map(|p99_us| Window {
                    p99_us,
                    ..Window::default()
                })
                .to_vec();
        }
        let line = format!(
            r#"{{"turns":{{"part":"feed","what":"creates","beside":"without","round":1,"turn_seconds":3,"outcome":{}}}}}"#,
            outcome.line().unwrap()
        );
        let table = Features::read(&line).unwrap().table();
        assert!(
            table.contains("| creates | p99 1.20 ms | without: p99 1.00 ms | p99 1.20 |"),
            "{table}"
        );
    }

    #[test]
    fn reads_and_writes_of_one_load_have_their_own_latencies() {
        let outcome = open(9, &[("get", 1_000), ("update", 12_345)]);
        let table = Features::read(&load(false, 1, &outcome)).unwrap().table();
        assert!(
            table.contains("| p99 of get 1.00 ms, p99 of update 12.3 ms |"),
            "{table}"
        );
        assert!(Features::read("").unwrap().table().is_empty());
        assert!(Features::read("{}").is_err());
    }
}
