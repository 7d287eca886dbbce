//! Runs the workload on clusters without faults. Clients must make enough calls, every kind of
//! action must succeed, no client may hang, and no judge may report a violation.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::{Command, Output};
use std::time::Instant;

use holdfast_sim::config::{Action, Configuration, PermanentFault};
use holdfast_sim::draw::draw_run_without_cluster_loss;
use holdfast_sim::runner::regressions::StoredRun;

/// Together, these seeds include every action. The first ones are usually enough.
const SEEDS: std::ops::RangeInclusive<u64> = 1..=24;
const SAFETY_MS: u64 = 20_000;
/// The judge of logins sees only successes. Each of these parts of the trace shows one kind.
const LOGIN_TRACE_PATTERNS: [&str; 8] = [
    "$argon2id",
    "passkey-",
    "authenticator-",
    "_LOG_IN",
    "_SET_PASSWORD",
    "PasswordChanged",
    "Restricted",
    "Merged",
];

/// The seed's configuration without faults.
fn fault_free_config(seed: u64) -> Configuration {
    Configuration {
        scenario: "calm".into(),
        safety_ms: SAFETY_MS,
        faults: Vec::new(),
        founding: None,
        regions: None,
        ending: PermanentFault::Healed,
        ..draw_run_without_cluster_loss(seed)
    }
}

/// Executes a configuration in its own process, like all runs.
fn run_configuration(configuration: &Configuration) -> Output {
    let file = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("calm-{}.toml", configuration.seed));
    let stored = StoredRun {
        story: "Nothing happens.".into(),
        configuration: configuration.clone(),
    };
    std::fs::write(&file, toml::to_string(&stored).unwrap()).unwrap();
    Command::new(env!("CARGO_BIN_EXE_holdfast-sim"))
        .args(["run", "--logs", "error", "--configuration"])
        .arg(&file)
        .output()
        .expect("the simulation's program starts")
}

/// The trace events with this name: their times, and their facts by key.
fn trace_events<'t>(trace: &'t str, name: &str) -> Vec<(u64, BTreeMap<&'t str, &'t str>)> {
    let event = |line: &'t str| {
        let mut words = line.split_whitespace();
        let at = words.next()?.parse().ok()?;
        (words.next()? == name).then(|| (at, words.filter_map(|word| word.split_once('=')).collect()))
    };
    trace.lines().filter_map(event).collect()
}

#[test]
fn a_healthy_cluster_completes_every_kind_of_action() {
    let mut succeeded: BTreeMap<Action, u64> = BTreeMap::new();
    let mut logins = BTreeSet::new();
    for seed in SEEDS {
        let configuration = fault_free_config(seed);
        let began = Instant::now();
        let output = run_configuration(&configuration);
        let wall = began.elapsed();
        let trace = String::from_utf8_lossy(&output.stdout);
        let tail: Vec<_> = trace.lines().rev().take(20).collect();
        assert!(
            output.status.success(),
            "seed {seed}: {}\n{}",
            tail.into_iter().rev().collect::<Vec<_>>().join("\n"),
            String::from_utf8_lossy(&output.stderr)
        );
        let prepared = trace_events(&trace, "prepared")[0].0;
        let until = prepared + SAFETY_MS * 1_000_000;
        let calls = trace_events(&trace, "call");
        let in_time = calls
            .iter()
            .filter(|(at, _)| (prepared..until).contains(at))
            .count();
        println!(
            "seed {seed}: {in_time} calls in {SAFETY_MS} ms, {} in all, {} ms of wall time",
            calls.len(),
            wall.as_millis()
        );
        assert!(
            in_time as u64 * 1_000 >= 30 * SAFETY_MS,
            "seed {seed}: only {in_time} calls: {:?}",
            configuration.workload
        );
        let received = trace_events(&trace, "feed");
        assert!(
            received.iter().any(|(_, facts)| facts["changes"] != "0"),
            "seed {seed}: no consumer received a change"
        );
        for (_, facts) in trace_events(&trace, "action") {
            let action: Action = serde_json::from_str(facts["kind"]).unwrap();
            *succeeded.entry(action).or_default() += facts["done"].parse::<u64>().unwrap();
        }
        let lines = trace.lines().filter(|line| line.contains(" login account="));
        logins.extend(lines.flat_map(|line| {
            LOGIN_TRACE_PATTERNS
                .into_iter()
                .filter(move |part| line.contains(part))
        }));
        if logins.len() == LOGIN_TRACE_PATTERNS.len()
            && succeeded.len() == 21
            && succeeded.values().all(|times| *times > 0)
        {
            return;
        }
    }
    panic!("some actions never succeeded: {succeeded:?}, and of logins only {logins:?}");
}
