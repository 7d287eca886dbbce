//! The plots. Each title explains its plot without the text of the page.

use holdfast_bench::Measurement;

use super::{End, Growth, NewNode};
use crate::outcome::RestOutcome;
use crate::plot::{Line, Panel, Plot};
use crate::processes::Occupied;
use crate::table::thousands;

impl Growth {
    /// All plots with their file names. A plot without data is not drawn.
    pub(super) fn plots(&self) -> Vec<(&'static str, Plot)> {
        let mut plots = vec![
            ("growth-clients", self.loads_by_clients()),
            ("growth-accounts", self.loads_by_accounts()),
            ("growth-nodes", self.memory_and_disk()),
            ("growth-start", self.restarts()),
        ];
        let newest = self.new_nodes.last();
        plots.extend(newest.map(|(new, measured)| ("growth-new-node", new.plot(measured))));
        plots
    }

    fn loads_by_clients(&self) -> Plot {
        let loads: Vec<(f64, &Measurement)> = self
            .clients
            .iter()
            .map(|load| (load.measurement.clients as f64, &load.measurement))
            .collect();
        Plot {
            title: "Holdfast, three nodes, closed loop".to_owned(),
            axis: "clients",
            factor: Some(4.0),
            panels: load_panels(&loads),
            marks: Vec::new(),
        }
    }

    fn loads_by_accounts(&self) -> Plot {
        let loads: Vec<(f64, &Measurement)> = self
            .accounts
            .iter()
            .map(|(accounts, load)| (*accounts as f64, &load.measurement))
            .collect();
        Plot {
            title: format!(
                "Holdfast, three nodes: {} clients, by number of accounts",
                clients_of(&loads)
            ),
            axis: "accounts",
            factor: Some(10.0),
            panels: load_panels(&loads),
            marks: Vec::new(),
        }
    }

    fn memory_and_disk(&self) -> Plot {
        let line = |name: &str, value: fn(&Occupied) -> u64| {
            let mib = |rest: &RestOutcome| rest.mean(value) / f64::from(1 << 20);
            let points = self.rests.iter().map(|rest| (rest.accounts as f64, mib(rest)));
            Line {
                name: name.to_owned(),
                points: points.collect(),
            }
        };
        Plot {
            title: "Holdfast: memory and disk of one node at rest, by number of accounts".to_owned(),
            axis: "accounts",
            factor: Some(10.0),
            panels: vec![
                Panel::linear(
                    "memory, MiB",
                    vec![
                        line("PSS", |node| node.memory_bytes),
                        line("anonymous part", |node| node.anonymous_bytes),
                    ],
                ),
                Panel {
                    name: "disk, MiB",
                    factors: true,
                    lines: vec![line("allocated", |node| node.disk_bytes)],
                },
            ],
            marks: Vec::new(),
        }
    }

    fn restarts(&self) -> Plot {
        let line = |end: End| Line {
            name: end.name().to_owned(),
            points: self
                .node_starts
                .iter()
                .filter(|start| start.end == end)
                .map(|start| (start.accounts as f64, start.seconds))
                .collect(),
        };
        Plot {
            title: "Holdfast: time until a restarted node has caught up".to_owned(),
            axis: "accounts",
            factor: Some(10.0),
            panels: vec![Panel::linear(
                "seconds",
                vec![line(End::Stopped), line(End::Killed)],
            )],
            marks: Vec::new(),
        }
    }
}

impl NewNode {
    fn plot(&self, measured: &Measurement) -> Plot {
        let panel = |name, value| Panel::of_seconds(name, &measured.windows, value);
        let marks = [
            (self.started_at, "a fourth node is started on an empty directory"),
            (self.added_at, "the node is added to the cluster"),
            (self.caught_up_at, "the node has caught up"),
        ];
        let marks = marks.into_iter().filter(|(at, _)| *at < measured.seconds);
        Plot {
            title: format!(
                "Holdfast, {} accounts: a new node catches up; open loop at {} {} operations per second, closed loop reached {}",
                thousands(self.accounts as f64),
                thousands(self.due()),
                measured.workload.name(),
                thousands(self.saturation)
            ),
            axis: "seconds",
            factor: None,
            panels: vec![
                panel("completed per second", |window| window.done as f64),
                panel("p99, ms", |window| window.p99_us as f64 / 1e3),
                panel("slowest, ms", |window| window.slowest_us as f64 / 1e3),
            ],
            marks: marks.map(|(at, what)| (at, what.to_owned())).collect(),
        }
    }
}

/// Throughput and 99th percentile, with a line for each workload.
fn load_panels(points: &[(f64, &Measurement)]) -> Vec<Panel> {
    let mut names: Vec<&str> = Vec::new();
    for (_, measured) in points {
        let name = measured.workload.name();
        if !names.contains(&name) {
            names.push(name);
        }
    }
    let lines = |value: fn(&Measurement) -> f64| -> Vec<Line> {
        let of = |name: &&str| Line {
            name: (*name).to_owned(),
            points: points
                .iter()
                .filter(|(_, measured)| measured.workload.name() == *name)
                .map(|(at, measured)| (*at, value(measured)))
                .collect(),
        };
        names.iter().map(of).collect()
    };
    vec![
        Panel::linear("operations per second", lines(|measured| measured.throughput)),
        Panel {
            name: "p99, ms",
            factors: true,
            lines: lines(|measured| measured.all.p99_us as f64 / 1e3),
        },
    ]
}

/// The highest number of clients of these loads.
fn clients_of(points: &[(f64, &Measurement)]) -> String {
    let most = points.iter().map(|(_, measured)| measured.clients).max();
    thousands(most.unwrap_or(0) as f64)
}
