//! Tests the judges: the mock service runs with each of its bugs, and the judges listed for the bug
//! must detect it.

use super::all;
use super::mock_service::{Bug, RULES, Run, run_with_bug};

/// The number of runs within which each judge listed for a bug must detect it.
const RUNS_TO_DETECT_BUG_MAX: u64 = 60;
/// The number of calls in a run.
const CALLS_PER_RUN: usize = 100;

/// The names of all judges that report a violation in a run.
fn judges_reporting_violations(run: &Run) -> Vec<String> {
    let verdict = all(&run.history, std::slice::from_ref(&run.end), &RULES);
    let violations = verdict.violations.into_iter();
    let mut names: Vec<String> = violations.map(|violation| violation.judge).collect();
    names.sort();
    names.dedup();
    names
}

#[test]
fn each_bug_is_found_by_the_judges_listed_for_it() {
    let table: &[(Bug, &[&str])] = &[
        (
            Bug::StaleRead,
            &["linearizability", "order", "serializability", "durability"],
        ),
        (Bug::BoundIgnored, &["freshness"]),
        (Bug::TokenIgnored, &["freshness"]),
        (
            Bug::TornAnswer,
            &["linearizability", "order", "serializability", "uniqueness"],
        ),
        (
            Bug::LostWrite,
            &["linearizability", "order", "exactly_once", "durability"],
        ),
        (Bug::DoubleEffect, &["linearizability", "exactly_once"]),
        (Bug::RefusalForgotten, &["exactly_once"]),
        (Bug::NoButDone, &["linearizability", "exactly_once"]),
        (Bug::EtagIgnored, &["linearizability", "order"]),
        (Bug::IdentifierShared, &["linearizability", "order", "uniqueness"]),
        (Bug::QuarantineSkipped, &["uniqueness"]),
        (Bug::ClaimKept, &["linearizability", "uniqueness"]),
        (Bug::TokenAhead, &["order"]),
        (Bug::EndForgotten, &["durability"]),
    ];
    for (bug, judges) in table {
        let mut missing: Vec<&str> = judges.to_vec();
        for seed in 0..RUNS_TO_DETECT_BUG_MAX {
            let found = judges_reporting_violations(&run_with_bug(Some(*bug), seed, CALLS_PER_RUN));
            missing.retain(|judge| !found.iter().any(|name| name == judge));
            if missing.is_empty() {
                break;
            }
        }
        assert!(
            missing.is_empty(),
            "{missing:?} did not find {bug:?} in {RUNS_TO_DETECT_BUG_MAX} runs"
        );
    }
}

#[test]
fn no_judge_reports_a_violation_of_the_correct_service() {
    for seed in 0..RUNS_TO_DETECT_BUG_MAX {
        let found = judges_reporting_violations(&run_with_bug(None, seed, CALLS_PER_RUN));
        assert!(found.is_empty(), "seed {seed}: {found:?}");
    }
}
