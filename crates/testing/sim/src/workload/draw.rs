//! Draws the mix of actions for a run, as in swarm testing (Groce et al., *Swarm Testing*, 2012).
//! Each run omits some actions and does others very often. Together, the runs reach states that an
//! even mix would not.

use std::collections::BTreeMap;

use holdfast_types::SplitMix64;

use crate::config::{Action, RealmRules, Workload};

/// The minimum number of calls per second in a run. It is a little above 30, because the simulator
/// fails a batch of runs that averages fewer than 30 calls per second.
const CALLS_PER_SECOND_MIN: u32 = 32;

/// The number of consumers in every run.
const CONSUMER_COUNT: u32 = 3;

/// An action's default weight and cost, from which each run's random mix of actions is derived.
struct ActionProfile {
    action: Action,
    /// The action's relative frequency before each run's random variation.
    weight: u32,
    /// Approximately how many calls the action makes.
    calls: u64,
    /// How long the action takes without faults, in milliseconds.
    ms: u64,
}

const fn action_profile(action: Action, weight: u32, calls: u64, ms: u64) -> ActionProfile {
    ActionProfile {
        action,
        weight,
        calls,
        ms,
    }
}

/// All actions. Actions with many calls have a lower weight.
const ACTION_PROFILES: [ActionProfile; 21] = [
    action_profile(Action::Create, 12, 1, 25),
    action_profile(Action::Update, 16, 1, 30),
    action_profile(Action::UpdateChecked, 12, 2, 60),
    action_profile(Action::ChangeIdentifiers, 14, 1, 30),
    action_profile(Action::MoveIdentifier, 8, 2, 50),
    action_profile(Action::TransferIdentifier, 6, 3, 70),
    action_profile(Action::VerifyIdentifier, 3, 7, 160),
    action_profile(Action::Delete, 5, 1, 25),
    action_profile(Action::Undelete, 5, 2, 40),
    action_profile(Action::Get, 16, 1, 20),
    action_profile(Action::BatchGet, 5, 1, 20),
    action_profile(Action::Lookup, 12, 1, 20),
    action_profile(Action::GetStale, 8, 1, 15),
    action_profile(Action::GetWithToken, 8, 1, 15),
    action_profile(Action::List, 2, 5, 100),
    action_profile(Action::Import, 2, 16, 300),
    action_profile(Action::RetryStorm, 3, 7, 150),
    action_profile(Action::LateDuplicate, 5, 3, 80),
    action_profile(Action::Export, 1, 1, 20),
    action_profile(Action::Lifecycle, 6, 1, 30),
    action_profile(Action::MergeAccounts, 3, 6, 130),
];

/// Draws what clients do, and the rules of their realm.
pub fn draw(choices: &mut SplitMix64) -> (Workload, RealmRules) {
    let clients = between(choices, 12, 20);
    // Aim well above the minimum call rate, because faults make clients wait.
    let calls_per_second = between(choices, 110, 260);
    let weights = draw_weights(choices);
    let workload = Workload {
        clients: clients as u32,
        pause_ms: pause_ms_for_rate(&weights, clients, calls_per_second),
        hot_accounts: between(choices, 2, 8) as u32,
        tail_accounts: one_of(choices, &[0, 10, 40, 150]) as u32,
        hot_share: one_of(choices, &[30, 60, 80, 95]) as f64 / 100.0,
        identifiers: between(choices, 3, 12) as u32,
        deadline_ms: one_of(choices, &[500, 1_000, 2_000, 3_000, 5_000, 10_000]),
        calls_per_second_min: Some(CALLS_PER_SECOND_MIN),
        calls_max: None,
        consumers: CONSUMER_COUNT,
        roles: one_of(choices, &[0, 1]) == 1,
        logins: false,
        sessions: false,
        takeovers: false,
        items: false,
        privacy: false,
        weights,
    };
    let rules = RealmRules {
        quarantine_ms: one_of(choices, &[0, 300, 1_000, 2_500, 6_000, 12_000]),
        deletion_grace_ms: one_of(choices, &[0, 500, 2_000, 5_000, 10_000]),
        // The service remembers request ids for at least a minute. Some request ids are created
        // with an old timestamp, so they expire within the run.
        request_window_ms: one_of(choices, &[60_000, 60_000, 75_000, 120_000]),
        login_failures_max: 0,
        search: one_of(choices, &[0, 1, 1]) == 1,
    };
    (workload, rules)
}

/// The pause between a client's actions at which all clients together make `calls_per_second` calls
/// without faults.
fn pause_ms_for_rate(weights: &BTreeMap<Action, u32>, clients: u64, calls_per_second: u64) -> u64 {
    let weight = |usual: &ActionProfile| u64::from(weights.get(&usual.action).copied().unwrap_or_default());
    let sum = |of: fn(&ActionProfile) -> u64| -> u64 {
        ACTION_PROFILES
            .iter()
            .map(|usual| weight(usual) * of(usual))
            .sum()
    };
    let total = sum(|_| 1).max(1);
    let between_two_ms = clients * 1_000 * sum(|usual| usual.calls) / calls_per_second / total;
    between_two_ms
        .saturating_sub(sum(|usual| usual.ms) / total)
        .max(1)
}

/// Draws a random subset of the actions, with random weights.
fn draw_weights(choices: &mut SplitMix64) -> BTreeMap<Action, u32> {
    let mut actions: Vec<&ActionProfile> = ACTION_PROFILES.iter().collect();
    for last in (1..actions.len()).rev() {
        actions.swap(last, choices.below(last as u64 + 1) as usize);
    }
    let kept = match choices.below(5) {
        0 => between(choices, 2, 4),
        1 => actions.len() as u64,
        _ => between(choices, 5, 12),
    };
    let (kept, left_out) = actions.split_at(kept as usize);
    let mut weights = BTreeMap::new();
    for usual in kept {
        weights.insert(usual.action, usual.weight * one_of(choices, &[1, 1, 2, 6]) as u32);
    }
    // The judges learn nothing from writes that are never read, or from reads of data that never
    // changes. So each mix contains both reads and writes.
    for needed in [is_read_action as fn(Action) -> bool, is_write_action] {
        if !kept.iter().any(|usual| needed(usual.action)) {
            let missing = left_out.iter().find(|usual| needed(usual.action));
            weights.extend(missing.map(|usual| (usual.action, usual.weight)));
        }
    }
    weights
}

/// Whether the action makes linearizable reads.
fn is_read_action(action: Action) -> bool {
    matches!(
        action,
        Action::Get
            | Action::BatchGet
            | Action::Lookup
            | Action::List
            | Action::Export
            | Action::UpdateChecked
    )
}

/// Whether the action changes existing accounts.
fn is_write_action(action: Action) -> bool {
    matches!(
        action,
        Action::Update
            | Action::UpdateChecked
            | Action::ChangeIdentifiers
            | Action::MoveIdentifier
            | Action::TransferIdentifier
            | Action::Import
            | Action::RetryStorm
            | Action::LateDuplicate
    )
}

fn between(choices: &mut SplitMix64, least: u64, most: u64) -> u64 {
    least + choices.below(most - least + 1)
}

fn one_of(choices: &mut SplitMix64, values: &[u64]) -> u64 {
    values[choices.below(values.len() as u64) as usize]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_mix_reads_and_writes_and_all_actions_are_drawn() {
        let mut drawn = BTreeMap::new();
        let mut small = 0;
        for seed in 0..500 {
            let (workload, rules) = draw(&mut SplitMix64::new(seed));
            let weights = &workload.weights;
            assert!(
                weights.keys().any(|action| is_read_action(*action)),
                "seed {seed}"
            );
            assert!(
                weights.keys().any(|action| is_write_action(*action)),
                "seed {seed}"
            );
            assert!(rules.request_window_ms >= 60_000, "the service refuses less");
            assert!(workload.pause_ms < 2_500, "seed {seed}: {workload:?}");
            small += u32::from(weights.len() <= 4);
            for action in weights.keys() {
                *drawn.entry(*action).or_insert(0) += 1;
            }
        }
        assert_eq!(drawn.len(), ACTION_PROFILES.len());
        assert!(drawn.values().all(|times| *times > 100), "{drawn:?}");
        assert!(small > 50, "only {small} of the mixes were small");
    }
}
