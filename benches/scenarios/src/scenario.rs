//! Scenarios: what is measured, as data. The files in `scenarios/` are built into the program.
//!
//! A file has a `title`, a table `[defaults]`, and one table `[[part]]` for each [`Part`]. A part
//! takes the settings that it lacks from the defaults. The command line can override some of them.
//!
//! Filling a large store takes long, so a part can have several tables `[[part.section]]`. They use
//! the same clusters one after the other, and the command line can choose among them.

use std::fmt::Write;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::{Args, value_parser};
use holdfast_bench::Shape;
use serde::Deserialize;

use crate::sample::Figure;
use crate::steps::Step;
use crate::stores::holdfast::Holdfast;
use crate::stores::{self, System};

/// The scenarios that can be chosen by name.
const BUILT_IN: [(&str, &str); 15] = [
    ("peers", include_str!("../scenarios/peers.toml")),
    ("days", include_str!("../scenarios/days.toml")),
    ("growth", include_str!("../scenarios/growth.toml")),
    ("features", include_str!("../scenarios/features.toml")),
    ("large", include_str!("../scenarios/large.toml")),
    ("items", include_str!("../scenarios/items.toml")),
    ("privacy", include_str!("../scenarios/privacy.toml")),
    ("move", include_str!("../scenarios/move.toml")),
    ("load", include_str!("../scenarios/load.toml")),
    ("regions", include_str!("../scenarios/regions.toml")),
    ("restore", include_str!("../scenarios/restore.toml")),
    ("undo", include_str!("../scenarios/undo.toml")),
    ("ycsb", include_str!("../scenarios/ycsb.toml")),
    ("day", include_str!("../scenarios/day.toml")),
    ("training", include_str!("../scenarios/training.toml")),
];

/// The measurements of one command.
#[derive(Debug)]
pub(crate) struct Scenario {
    pub(crate) title: String,
    pub(crate) parts: Vec<Part>,
}

/// Steps that begin with empty clusters, so that no part depends on another.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Part {
    /// The name for `--only`.
    pub(crate) name: String,
    /// Whether the part runs only if `--only` names it.
    #[serde(default)]
    pub(crate) on_request: bool,
    pub(crate) stores: Vec<&'static dyn System>,
    /// Whether only one store runs at a time, because they do not fit into memory together.
    #[serde(default)]
    pub(crate) one_at_a_time: bool,
    pub(crate) rounds: u32,
    /// Number of accounts that the step `fill` creates.
    pub(crate) accounts: u64,
    #[serde(default)]
    pub(crate) shape: Shape,
    /// Length of each load.
    pub(crate) seconds: f64,
    /// Holdfast's loads go on until each node has compacted level 0 this often.
    #[serde(default)]
    pub(crate) compactions: u64,
    /// A load that lacks compactions ends after this time, and the tables say so.
    #[serde(default = "an_hour")]
    pub(crate) seconds_max: u16,
    /// How long each load runs before it is measured.
    pub(crate) warm_up_seconds: u64,
    #[serde(default)]
    pub(crate) tuning: Tuning,
    /// The figures in the tables.
    pub(crate) show: Vec<Figure>,
    pub(crate) steps: Vec<Step>,
    /// [`Scenario::with`] appends the steps of the chosen sections to those of the part.
    #[serde(default, rename = "section")]
    sections: Vec<Section>,
}

fn an_hour() -> u16 {
    3_600
}

/// Steps that need only those of their part before them.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Section {
    /// The name for `--only`.
    name: String,
    steps: Vec<Step>,
}

/// The settings of the stores that depend on the scenario. `settings/` has the others.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Tuning {
    /// Number of nodes.
    pub(crate) nodes: u64,
    /// Holdfast's memory budget, and PostgreSQL's shared buffers. etcd has no limit.
    pub(crate) memory_mib: u64,
    /// The share of that memory which PostgreSQL gets as shared buffers.
    pub(crate) buffers_percent: u64,
    /// Size of PostgreSQL's pool, unless there are more readers. With more than the default, the
    /// cost of the server's processes outweighs the gain from larger group commits.
    pub(crate) connections: usize,
    /// Number of PostgreSQL's connections that may read concurrently. The default is the fastest on
    /// two cores with all data in memory. A slow disk needs more.
    pub(crate) readers: usize,
    /// Whether Holdfast has a root key, and so seals secrets.
    pub(crate) root_key: bool,
    /// Whether Holdfast compresses what it sends to other regions.
    pub(crate) compress: bool,
    /// Whether Holdfast has TLS, roles and an issuer of tokens.
    pub(crate) tls: bool,
}

impl Default for Tuning {
    fn default() -> Self {
        Tuning {
            nodes: 3,
            memory_mib: 1024,
            buffers_percent: 100,
            connections: 64,
            readers: 8,
            root_key: true,
            compress: true,
            tls: false,
        }
    }
}

/// What the command line changes in a scenario.
#[derive(Debug, Default, Args)]
pub(crate) struct Choices {
    /// Run only these parts, or these sections of a part. May be repeated.
    #[arg(long, value_name = "PART", value_delimiter = ',')]
    only: Vec<String>,
    /// Measure only this store. May be repeated.
    #[arg(long, value_parser = stores::named)]
    store: Vec<&'static dyn System>,
    /// Also measure this program of Holdfast, in turns with the other stores.
    #[arg(long, value_name = "FILE")]
    pub(crate) baseline: Option<PathBuf>,
    /// Number of accounts [default: that of each part].
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..))]
    accounts: Option<u64>,
    /// Length of each load [default: that of each part].
    #[arg(long, value_name = "S")]
    seconds: Option<f64>,
    /// Compactions of level 0 that each load of Holdfast waits for [default: that of each part].
    #[arg(long, value_name = "N")]
    compactions: Option<u64>,
    /// How often each part runs [default: that of each part].
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    rounds: Option<u32>,
    /// Memory of each node [default: that of each part].
    #[arg(long, value_name = "MIB", value_parser = value_parser!(u64).range(64..))]
    memory_mib: Option<u64>,
    /// Number of nodes, 1 or 3 [default: that of each part].
    #[arg(long, value_name = "N")]
    nodes: Option<u64>,
}

impl Scenario {
    /// The built-in scenario with this name, or the one in the file with this path.
    pub(crate) fn find(name: &str) -> Result<Scenario> {
        let text = match BUILT_IN.iter().find(|(built_in, _)| *built_in == name) {
            Some((_, text)) => (*text).to_owned(),
            None => std::fs::read_to_string(name).with_context(|| {
                let names = BUILT_IN.map(|(name, _)| name).join(", ");
                format!("`{name}` is neither a scenario ({names}) nor a file")
            })?,
        };
        Scenario::parse(&text).with_context(|| format!("`{name}` is not a valid scenario"))
    }

    pub(crate) fn parse(text: &str) -> Result<Scenario> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct File {
            title: String,
            #[serde(default)]
            defaults: toml::Table,
            part: Vec<toml::Table>,
        }
        let file: File = toml::from_str(text)?;
        let mut parts = Vec::new();
        for (own, number) in file.part.into_iter().zip(1..) {
            let mut settings = file.defaults.clone();
            settings.extend(own);
            parts.push(settings.try_into().with_context(|| format!("part {number}"))?);
        }
        let title = file.title;
        Ok(Scenario { title, parts })
    }

    /// The scenario as the command line wants it.
    pub(crate) fn with(mut self, choices: &Choices) -> Result<Scenario> {
        let names = self.part_names();
        for name in &choices.only {
            let exists = self.parts.iter().flat_map(Part::names).any(|other| other == name);
            ensure!(exists, "there is no part `{name}`; the parts are {names}");
        }
        for part in &mut self.parts {
            part.accounts = choices.accounts.unwrap_or(part.accounts);
            part.seconds = choices.seconds.unwrap_or(part.seconds);
            part.compactions = choices.compactions.unwrap_or(part.compactions);
            part.rounds = choices.rounds.unwrap_or(part.rounds);
            part.tuning.memory_mib = choices.memory_mib.unwrap_or(part.tuning.memory_mib);
            part.tuning.nodes = choices.nodes.unwrap_or(part.tuning.nodes);
            let is_whole = choices.only.is_empty() || choices.only.contains(&part.name);
            for section in &mut part.sections {
                if is_whole || choices.only.contains(&section.name) {
                    part.steps.append(&mut section.steps);
                }
            }
            part.stores
                .retain(|store| choices.store.is_empty() || choices.store.contains(store));
            if choices.baseline.is_some() {
                part.add_baseline();
            }
            part.check().with_context(|| format!("part `{}`", part.name))?;
        }
        let is_wanted = |part: &Part| match choices.only.as_slice() {
            [] => !part.on_request,
            only => part.names().any(|name| only.contains(name)),
        };
        self.parts
            .retain(|part| is_wanted(part) && !part.stores.is_empty());
        ensure!(!self.parts.is_empty(), "no chosen part measures a chosen store");
        Ok(self)
    }

    fn part_names(&self) -> String {
        let names: Vec<&str> = self
            .parts
            .iter()
            .flat_map(Part::names)
            .map(String::as_str)
            .collect();
        names.join(", ")
    }
}

impl Part {
    /// Its name, and those of its sections.
    fn names(&self) -> impl Iterator<Item = &String> {
        [&self.name]
            .into_iter()
            .chain(self.sections.iter().map(|section| &section.name))
    }

    fn add_baseline(&mut self) {
        if let Some(at) = self.stores.iter().position(|store| store.is_holdfast()) {
            self.stores.insert(at + 1, &Holdfast::Baseline);
            // The regions have addresses for only one cluster.
            self.one_at_a_time |= self.needs_regions();
        }
    }

    /// Length of each load.
    pub(crate) fn length(&self) -> Duration {
        Duration::from_secs_f64(self.seconds)
    }

    /// Whether the nodes need the library that slows down and counts their use of the disk.
    pub(crate) fn needs_slow_disk(&self) -> bool {
        let mut steps = self.steps.iter().flat_map(Step::with_inner_steps);
        self.show.contains(&Figure::FileReads)
            || steps.any(|step| matches!(step, Step::SlowDisk { .. } | Step::Uncache {}))
    }

    /// Whether the nodes run in [regions](crate::regions).
    pub(crate) fn needs_regions(&self) -> bool {
        let mut steps = self.steps.iter().flat_map(Step::with_inner_steps);
        steps.any(|step| matches!(step, Step::Replica { .. }))
    }

    fn check(&self) -> Result<()> {
        ensure!(
            (0.1..=86_400.0).contains(&self.seconds),
            "`seconds` must be between 0.1 and 86400"
        );
        // The readings of a load begin with the last report of its warm-up.
        ensure!(
            self.accounts > 0 && self.rounds > 0 && self.warm_up_seconds > 0,
            "`accounts`, `rounds` and `warm_up_seconds` must be at least 1"
        );
        ensure!(
            [1, 3, 5].contains(&self.tuning.nodes),
            "`nodes` must be 1, 3 or 5"
        );
        ensure!(
            self.compactions == 0 || !self.needs_regions(),
            "a part with replicas cannot wait for compactions"
        );
        ensure!(
            !self.needs_regions() || self.stores.iter().all(|store| store.is_holdfast()),
            "only Holdfast can have replicas"
        );
        for store in &self.stores {
            let can = self.shape == Shape::Plain || store.has_realistic_accounts();
            ensure!(can, "the driver of {} has no realistic accounts", store.name());
        }
        let mut rows = Vec::new();
        for step in self.steps.iter().flat_map(Step::with_inner_steps) {
            step.check(&rows)?;
            rows.extend(step.rows());
        }
        Ok(())
    }
}

/// The built-in scenarios and their parts, for `--help`.
pub(crate) fn overview() -> String {
    let mut text = "Scenarios:".to_owned();
    for (name, file) in BUILT_IN {
        let scenario = Scenario::parse(file).expect("a test parses the built-in scenarios");
        let (title, parts) = (&scenario.title, scenario.part_names());
        let _ = write!(text, "\n  {name:<10}{title}. Parts: {parts}");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(name: &str, choices: &Choices) -> Result<Scenario> {
        Scenario::find(name)?.with(choices)
    }

    fn only(part: &str) -> Choices {
        Choices {
            only: vec![part.to_owned()],
            ..Choices::default()
        }
    }

    #[test]
    fn the_pages_name_only_scenarios_and_parts_that_exist() {
        let pages = [
            include_str!("../../../docs/performance.md"),
            include_str!("../../README.md"),
        ]
        .concat();
        let mut parts = String::new();
        for (name, _) in BUILT_IN {
            chosen(name, &Choices::default()).unwrap();
            assert!(pages.contains(&format!("cargo xtask bench {name}")), "{name}");
            parts += &format!("{}, ", Scenario::find(name).unwrap().part_names());
        }
        let named = pages.split("--only ").skip(1);
        let lists = named.filter_map(|rest| rest.split(['`', ' ', '\n']).next());
        for part in lists.flat_map(|list| list.split(',')) {
            assert!(
                part == "PART" || parts.split(", ").any(|name| name == part),
                "{part}"
            );
        }
    }

    #[test]
    fn the_readme_repeats_the_published_figures() {
        let page = include_str!("../../../docs/performance.md");
        let (_, rest) = include_str!("../../../README.md")
            .split_once("## Performance")
            .unwrap();
        let (_, table) = rest.split_once("--:|\n").unwrap();
        for row in table.split_once("\n\n").unwrap().0.lines() {
            // The README has its own labels and fewer columns.
            let figures = row.split('|').skip(2).map(str::trim);
            let figures: Vec<_> = figures.filter(|cell| !cell.is_empty()).collect();
            let has_all = |line: &str| {
                let mut cells = line.split('|').map(str::trim);
                figures.iter().all(|figure| cells.any(|cell| cell == *figure))
            };
            assert!(figures.len() >= 2 && page.lines().any(has_all), "{row}");
        }
    }

    #[test]
    fn the_example_of_the_page_is_a_scenario() {
        let (_, rest) = include_str!("../../README.md").split_once("```toml").unwrap();
        let scenario = Scenario::parse(rest.split_once("```").unwrap().0).unwrap();
        assert!(scenario.with(&Choices::default()).unwrap().parts[0].needs_slow_disk());
    }

    #[test]
    fn the_command_line_overrides_a_part_and_a_part_the_defaults() {
        let usual = chosen("days", &Choices::default()).unwrap();
        assert_eq!(usual.parts[0].seconds, 24.0);
        assert!(!usual.part_names().contains("soak"));
        assert_eq!(chosen("days", &only("soak")).unwrap().parts[0].seconds, 3600.0);
        let short = Choices {
            seconds: Some(9.0),
            ..only("soak")
        };
        assert_eq!(chosen("days", &short).unwrap().parts[0].seconds, 9.0);
    }

    #[test]
    fn a_section_runs_after_the_steps_of_its_part_and_without_the_other_sections() {
        let rows = |name| {
            let parts = chosen("large", &only(name)).unwrap().parts;
            assert_eq!(parts.len(), 1);
            parts[0].steps.iter().flat_map(Step::rows).collect::<Vec<_>>()
        };
        assert_eq!(rows("backup"), ["fill", "a node", "back up", "restore"]);
        assert!(rows("on-disk").starts_with(&rows("backup")));
        assert!(rows("on-disk").contains(&"a new member".to_owned()));
    }

    #[test]
    fn a_baseline_is_measured_wherever_holdfast_is() {
        let stores = |store: &[&str]| {
            let choices = Choices {
                baseline: Some("earlier".into()),
                store: store.iter().map(|name| stores::named(name).unwrap()).collect(),
                ..Choices::default()
            };
            let part = chosen("day", &choices).unwrap().parts.remove(0);
            Vec::from_iter(part.stores.iter().map(|store| store.name()))
        };
        assert_eq!(stores(&[]), ["holdfast", "baseline", "postgres-equivalent"]);
        assert_eq!(stores(&["holdfast"]), ["holdfast", "baseline"]);
        assert_eq!(stores(&["postgres-equivalent"]), ["postgres-equivalent"]);
    }

    #[test]
    fn a_share_of_a_rate_needs_the_row_of_that_rate() {
        let why = chosen("day", &only("half-rate")).unwrap_err();
        assert!(format!("{why:#}").contains("no earlier step has the row `highest rate`"));
    }

    #[test]
    fn a_quotient_needs_rows_that_are_measured_before_it() {
        let text = BUILT_IN[4].1.replace("by = \"a plain copy\"", "by = \"a copy\"");
        let why = Scenario::parse(&text)
            .unwrap()
            .with(&Choices::default())
            .unwrap_err();
        assert!(format!("{why:#}").contains("no earlier step has the row `a copy`"));
    }

    #[test]
    fn mistakes_are_found_before_anything_is_measured() {
        let why = |result: Result<Scenario>| format!("{:#}", result.unwrap_err());
        assert!(why(chosen("days", &only("rain"))).contains("the parts are calm, "));
        let etcd = Choices {
            store: vec![stores::named("etcd").unwrap()],
            ..Choices::default()
        };
        assert!(why(chosen("days", &etcd)).contains("no chosen part"));
        for (right, wrong, expected) in [
            ("workload =", "work_load =", "unknown field `work_load`"),
            ("[\"holdfast\"]", "[\"mysql\"]", "there is no store `mysql`"),
            ("until = 0.25", "until = 25", "`until` must be"),
            ("share = 0.5", "share = -1", "`share` must be"),
            ("seconds = 24", "seconds = nan", "`seconds` must be"),
        ] {
            let scenario = Scenario::parse(&BUILT_IN[1].1.replace(right, wrong));
            let why = why(scenario.and_then(|scenario| scenario.with(&Choices::default())));
            assert!(why.contains(expected), "{why}");
        }
    }
}
