//! Results of `cargo xtask bench days`: a table of all scenarios (*days*), and a plot of each. The
//! *soak* is a day of an hour without events, which shows whether memory and latency stay stable.

use holdfast_bench::Measurement;
use serde::Deserialize;

use crate::outcome::Outcome;
use crate::page::{PageArgs, shown};
use crate::plot::{Line, Panel, Plot};
use crate::processes::Occupied;
use crate::statistics::Trend;
use crate::table::{markdown, millis, thousands};

/// A line of the results file.
#[derive(Debug, Deserialize)]
struct DayLine {
    day: String,
    client: String,
    saturation: f64,
    events: Vec<Event>,
    samples: Vec<Sample>,
    outcome: Outcome,
}

#[derive(Debug)]
struct Day {
    day: String,
    /// The client that the load used: `sdk` or `plain`.
    client: String,
    /// Operations per second of a closed loop just before the day.
    saturation: f64,
    events: Vec<Event>,
    /// Memory and disk of the nodes over time. Only the soak has samples.
    samples: Vec<Sample>,
    measurement: Measurement,
}

/// Memory and disk of the nodes at one moment.
#[derive(Debug, Deserialize)]
struct Sample {
    /// Seconds from the start.
    at: f64,
    outcome: Outcome,
}

/// An event during the day.
#[derive(Debug, Deserialize)]
struct Event {
    /// Seconds from the start.
    at: f64,
    what: String,
}

/// Writes the table and the plots, and prints the table.
pub(crate) fn run(args: &PageArgs) -> Result<(), String> {
    let days: Vec<Day> = args.lines()?.lines().map(Day::read).collect::<Result<_, _>>()?;
    let mut text = table(&days);
    text.extend(days.iter().filter_map(Day::trends));
    text.extend(days.iter().map(Day::shown));
    args.write(page_name(&days), &text)?;
    for day in &days {
        if day.samples.is_empty() {
            args.draw(&day.file(), &day.plot())?;
        } else {
            args.draw(&day.trend_file(), &day.trend_plot())?;
        }
    }
    Ok(())
}

/// The page for these days. The soak and the days with the plain client have their own pages, so
/// that they do not overwrite the others.
fn page_name(days: &[Day]) -> &'static str {
    let only = |client: &str| days.iter().all(|day| day.client == client);
    match days {
        [one] if !one.samples.is_empty() => "soak.md",
        _ if only("plain") => "days-plain.md",
        _ => "days.md",
    }
}

const HOUR: f64 = 3_600.0;

impl Day {
    fn read(line: &str) -> Result<Day, String> {
        let line: DayLine =
            serde_json::from_str(line).map_err(|why| format!("a line is not a valid day: {why}"))?;
        let Outcome::Load(load) = line.outcome else {
            return Err(format!("{} has no load", line.day));
        };
        Ok(Day {
            day: line.day,
            client: line.client,
            saturation: line.saturation,
            events: line.events,
            samples: line.samples,
            measurement: load.measurement,
        })
    }

    /// `before` and the name of the client, or an empty text for the default client.
    fn another_client(&self, before: &str) -> String {
        match self.client.as_str() {
            "sdk" => String::new(),
            client => format!("{before}{client}"),
        }
    }

    /// Name of the day's files.
    fn file(&self) -> String {
        format!("{}{}", self.day, self.another_client("-"))
    }

    fn trend_file(&self) -> String {
        format!("{}-trend", self.file())
    }

    /// The day's plot, as Markdown.
    fn shown(&self) -> String {
        let client = self.another_client(" --client ");
        // The soak can last for hours, which is too long to plot every second.
        let plot = if self.samples.is_empty() {
            self.file()
        } else {
            self.trend_file()
        };
        format!("\n{}", shown(&plot, &format!("days --only {}{client}", self.day)))
    }

    /// One line for each node, in MiB.
    fn nodes(&self, value: fn(&Occupied) -> u64) -> Vec<Line> {
        let mut lines: Vec<Line> = Vec::new();
        for sample in &self.samples {
            let Outcome::Rest(rest) = &sample.outcome else {
                continue;
            };
            for (node, place) in rest.nodes.iter().zip(0..) {
                if lines.len() == place {
                    lines.push(Line {
                        name: format!("node {}", place + 1),
                        points: Vec::new(),
                    });
                }
                let mib = value(node) as f64 / f64::from(1 << 20);
                lines[place].points.push((sample.at, mib));
            }
        }
        lines
    }

    /// The 99th percentile of each minute, in milliseconds.
    fn minutes(&self) -> Line {
        let at = (0..).map(|minute| f64::from(minute) * 60.0 + 30.0);
        let p99 = self.measurement.minutes_p99_us.iter().map(|us| *us as f64 / 1e3);
        Line {
            name: "p99 per minute".to_owned(),
            points: at.zip(p99).collect(),
        }
    }

    /// A table that says whether memory, disk and latency stay stable. `None` for days without
    /// samples.
    fn trends(&self) -> Option<String> {
        if self.samples.is_empty() {
            return None;
        }
        let memory = self.nodes(|node| node.memory_bytes).into_iter();
        let memory = memory.map(|line| (format!("memory of {}, MiB", line.name), line));
        let disk = self.nodes(|node| node.disk_bytes).into_iter();
        let disk = disk.map(|line| (format!("disk of {}, MiB", line.name), line));
        let latency = [("p99 per minute, ms".to_owned(), self.minutes())];
        let first = self.measurement.seconds / 4.0;
        let rows: Vec<Vec<String>> = memory
            .chain(disk)
            .chain(latency)
            .map(|(name, line)| {
                let later: Vec<(f64, f64)> = line
                    .points
                    .iter()
                    .filter(|(at, _)| *at >= first)
                    .map(|(at, value)| (at / HOUR, *value))
                    .collect();
                match Trend::of(&later) {
                    None => vec![name, "-".into(), "-".into(), "-".into(), "too short".into()],
                    Some(trend) => vec![
                        name,
                        format!("{:.1}", trend.mean),
                        format!("{:+.2}", trend.slope),
                        format!("{:.2}", trend.error),
                        trend.verdict().to_owned(),
                    ],
                }
            })
            .collect();
        let head = ["what", "mean", "per hour", "standard error", "verdict"];
        Some(format!(
            "\n## {}: {:.0} minutes\n\n{}\nThe first quarter is left out, because caches fill in it. Flat: the value changes by less than 5 % of \
             the mean per hour, with 95 % confidence. No trend seen: the change is less than twice its standard error.\n",
            self.file(),
            self.measurement.seconds / 60.0,
            markdown(&head, &rows)
        ))
    }

    /// Throughput and highest latency of each second, with the events.
    fn plot(&self) -> Plot {
        let measured = &self.measurement;
        let panel = |name, value| Panel::of_seconds(name, &measured.windows, value);
        let client = self.another_client(", client: ");
        let seconds = measured.windows.len() as f64;
        let events = self.events.iter().filter(|event| event.at < seconds);
        Plot {
            title: format!(
                "{}{client}: open loop at {} {} operations per second; 64 clients in a closed loop reached {}",
                self.day,
                thousands(due(measured)),
                measured.workload.name(),
                thousands(self.saturation)
            ),
            axis: "seconds",
            factor: None,
            panels: vec![
                panel("completed per second", |window| window.done as f64),
                panel("slowest, ms", |window| window.slowest_us as f64 / 1_000.0),
            ],
            marks: events.map(|event| (event.at, event.what.clone())).collect(),
        }
    }

    fn trend_plot(&self) -> Plot {
        Plot {
            title: format!(
                "Holdfast, {}: {} {} operations per second",
                self.day,
                thousands(due(&self.measurement)),
                self.measurement.workload.name()
            ),
            axis: "seconds",
            factor: None,
            panels: vec![
                Panel::linear("memory (PSS), MiB", self.nodes(|node| node.memory_bytes)),
                Panel::linear("disk, MiB", self.nodes(|node| node.disk_bytes)),
                Panel::linear("p99 per minute, ms", vec![self.minutes()]),
            ],
            marks: Vec::new(),
        }
    }
}

fn table(days: &[Day]) -> String {
    let head = [
        "day",
        "client",
        "due /s",
        "done /s",
        "share",
        "worst second",
        "errors",
        "p50 ms",
        "p99 ms",
        "max ms",
        "write gap ms",
        "read gap ms",
    ];
    let silence = |ms: Option<u64>| ms.map_or_else(|| "-".to_owned(), |ms| thousands(ms as f64));
    let rows: Vec<Vec<String>> = days
        .iter()
        .map(|day| {
            let measured = &day.measurement;
            let due = due(measured);
            vec![
                day.day.clone(),
                day.client.clone(),
                thousands(due),
                thousands(measured.throughput),
                format!("{:.1} %", measured.throughput * 100.0 / due.max(1.0)),
                silence(measured.worst_window),
                thousands((measured.errors + measured.never_begun) as f64),
                millis(measured.all.p50_us as f64),
                millis(measured.all.p99_us as f64),
                millis(measured.all.max_us as f64),
                silence(measured.longest_without_write_ms),
                silence(measured.longest_without_read_ms),
            ]
        })
        .collect();
    let mut text = markdown(&head, &rows);
    text.push_str(
        "\nDone: operations per second that completed, including some that were due in the warm-up, and their share of those due. \
         Worst second: operations completed in the worst second. Errors: failed operations, and operations that were due but never \
         started. Write gap, read gap: the longest time without a successful write or read.\n",
    );
    for day in days {
        for (class, errors) in &day.measurement.errors_by_class {
            text.push_str(&format!(
                "\n- {}: {} x {class}, for example: {}",
                day.day, errors.count, errors.first
            ));
        }
    }
    text.push('\n');
    text
}

/// Operations per second that were due.
fn due(measured: &Measurement) -> f64 {
    match measured.load {
        holdfast_bench::Load::Open { per_second } => per_second,
        holdfast_bench::Load::Closed => measured.throughput,
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use holdfast_bench::{Window, Workload};

    use super::*;
    use crate::testing;

    fn day() -> Day {
        let mut measurement = testing::measurement("holdfast", Workload::Mix, 64, 100.0, 10);
        measurement.windows = vec![Window::default(); 3];
        Day {
            day: "leader-killed".to_owned(),
            client: "sdk".to_owned(),
            saturation: 200.0,
            events: vec![Event {
                at: 1.2,
                what: "kill -9 of node 2".to_owned(),
            }],
            samples: Vec::new(),
            measurement,
        }
    }

    #[test]
    fn a_day_becomes_a_row_and_a_plot() {
        let mut day = day();
        let table = table(std::slice::from_ref(&day));
        assert!(table.contains("| leader-killed |"), "{table}");
        assert_eq!(day.trends(), None);
        let directory = std::env::temp_dir().join(format!("holdfast-days-{}", std::process::id()));
        fs::create_dir_all(&directory).unwrap();
        let path = directory.join("leader-killed.svg");
        assert!(day.plot().draw(&path).unwrap());
        let svg = fs::read_to_string(&path).unwrap();
        fs::remove_dir_all(&directory).unwrap();
        assert!(svg.contains("<svg") && svg.contains("kill -9 of node 2"), "{svg}");
        assert!(svg.contains("<polyline"));
        assert_eq!(day.file(), "leader-killed");
        assert_eq!(page_name(std::slice::from_ref(&day)), "days.md");
        assert!(day.shown().contains("](leader-killed.svg)"), "{}", day.shown());
        day.client = "plain".to_owned();
        assert_eq!(day.file(), "leader-killed-plain");
        assert_eq!(page_name(std::slice::from_ref(&day)), "days-plain.md");
        assert!(
            day.shown()
                .ends_with("`cargo xtask bench days --only leader-killed --client plain`\n")
        );
    }

    #[test]
    fn lines_written_by_the_command_can_be_read() {
        let load = testing::load("holdfast", Workload::Mix, 64, 100.0, 10);
        let rest = testing::rest("holdfast", 20_000, 1 << 30, 1 << 20);
        let line = format!(
            r#"{{"day":"soak","client":"sdk","saturation":7.5,"events":[{{"at":1.5,"what":"it"}}],
                "samples":[{{"at":0.1,"outcome":{}}}],"outcome":{}}}"#,
            rest.line().unwrap(),
            load.line().unwrap()
        );
        let day = Day::read(&line).unwrap();
        assert_eq!(
            (
                day.saturation,
                day.samples.len(),
                day.nodes(|node| node.disk_bytes).len()
            ),
            (7.5, 1, 3)
        );
    }

    #[test]
    fn a_soak_shows_whether_values_stay_stable() {
        let mut day = day();
        day.measurement.seconds = 600.0;
        day.measurement.minutes_p99_us = vec![
            9_000, 5_000, 5_001, 5_002, 5_001, 5_000, 5_001, 5_001, 5_002, 5_000,
        ];
        day.samples = (0..60)
            .map(|number: u32| Sample {
                at: f64::from(number) * 10.0,
                outcome: testing::rest(
                    "holdfast",
                    20_000,
                    (1 << 30) + u64::from(number) * (1 << 22),
                    1 << 30,
                ),
            })
            .collect();
        let text = day.trends().unwrap();
        let verdict = |what: &str| {
            let row = text.lines().find(|line| line.contains(what)).unwrap_or_default();
            row.trim_end_matches([' ', '|'])
                .rsplit('|')
                .next()
                .unwrap()
                .trim()
                .to_owned()
        };
        assert_eq!(verdict("memory of node 2"), "RISES", "{text}");
        assert_eq!(verdict("disk of node 3"), "flat", "{text}");
        assert_eq!(verdict("p99 per minute"), "flat", "{text}");
        assert_eq!(day.trend_plot().panels[0].lines.len(), 3);
        assert_eq!(page_name(std::slice::from_ref(&day)), "soak.md");
        assert!(day.shown().contains("](leader-killed-trend.svg)"));
    }
}
