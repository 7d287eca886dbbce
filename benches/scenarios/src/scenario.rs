//! Scenarios: what is measured, as data. The files in `scenarios/` are built into the program.
//!
//! A file has a `title`, a table `[defaults]`, and one table `[[part]]` for each [`Part`]. A part
//! takes the settings that it lacks from the defaults. The command line can override some of them.

use std::fmt::Write;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::{Args, value_parser};
use serde::Deserialize;

use crate::sample::Figure;
use crate::steps::Step;
use crate::stores::{self, System};

/// The scenarios that can be chosen by name.
const BUILT_IN: [(&str, &str); 4] = [
    ("peers", include_str!("../scenarios/peers.toml")),
    ("days", include_str!("../scenarios/days.toml")),
    ("growth", include_str!("../scenarios/growth.toml")),
    ("features", include_str!("../scenarios/features.toml")),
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
    /// Length of each load.
    pub(crate) seconds: f64,
    /// How long each load runs before it is measured.
    pub(crate) warm_up_seconds: u64,
    #[serde(default)]
    pub(crate) tuning: Tuning,
    /// The figures in the tables.
    pub(crate) show: Vec<Figure>,
    pub(crate) steps: Vec<Step>,
}

/// The settings of the stores that depend on the scenario. `settings/` has the others.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Tuning {
    /// Holdfast's memory budget, and PostgreSQL's shared buffers. etcd has no limit.
    pub(crate) memory_mib: u64,
    /// Number of PostgreSQL's connections that may read concurrently. The default is the fastest on
    /// two cores with all data in memory. A slow disk needs more.
    pub(crate) readers: usize,
}

impl Default for Tuning {
    fn default() -> Self {
        Tuning {
            memory_mib: 1024,
            readers: 8,
        }
    }
}

/// What the command line changes in a scenario.
#[derive(Debug, Default, Args)]
pub(crate) struct Choices {
    /// Run only this part. May be repeated.
    #[arg(long, value_name = "PART")]
    only: Vec<String>,
    /// Measure only this store. May be repeated.
    #[arg(long, value_parser = stores::named)]
    store: Vec<&'static dyn System>,
    /// Number of accounts [default: that of each part].
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..))]
    accounts: Option<u64>,
    /// Length of each load [default: that of each part].
    #[arg(long, value_name = "S")]
    seconds: Option<f64>,
    /// How often each part runs [default: that of each part].
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    rounds: Option<u32>,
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
            let exists = self.parts.iter().any(|part| part.name == *name);
            ensure!(exists, "there is no part `{name}`; the parts are {names}");
        }
        for part in &mut self.parts {
            part.accounts = choices.accounts.unwrap_or(part.accounts);
            part.seconds = choices.seconds.unwrap_or(part.seconds);
            part.rounds = choices.rounds.unwrap_or(part.rounds);
            part.stores
                .retain(|store| choices.store.is_empty() || choices.store.contains(store));
            part.check().with_context(|| format!("part `{}`", part.name))?;
        }
        let is_wanted = |part: &Part| match choices.only.as_slice() {
            [] => !part.on_request,
            only => only.contains(&part.name),
        };
        self.parts
            .retain(|part| is_wanted(part) && !part.stores.is_empty());
        ensure!(!self.parts.is_empty(), "no chosen part measures a chosen store");
        Ok(self)
    }

    fn part_names(&self) -> String {
        let names: Vec<&str> = self.parts.iter().map(|part| part.name.as_str()).collect();
        names.join(", ")
    }
}

impl Part {
    /// Length of each load.
    pub(crate) fn length(&self) -> Duration {
        Duration::from_secs_f64(self.seconds)
    }

    /// Whether the nodes need the library that slows down and counts their use of the disk.
    pub(crate) fn needs_slow_disk(&self) -> bool {
        let mut steps = self.steps.iter().flat_map(Step::with_inner_steps);
        self.show.contains(&Figure::FileReads) || steps.any(|step| matches!(step, Step::SlowDisk { .. }))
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
        let mut steps = self.steps.iter().flat_map(Step::with_inner_steps);
        steps.try_for_each(Step::check)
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
        for part in named.filter_map(|rest| rest.split(['`', ' ', '\n']).next()) {
            assert!(
                part == "PART" || parts.split(", ").any(|name| name == part),
                "{part}"
            );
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
