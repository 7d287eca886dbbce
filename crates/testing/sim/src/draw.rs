//! Derives the configuration of a run from its seed.
//!
//! Any change here changes the meaning of every seed. Stored runs are not affected, because they
//! keep their configuration.

use holdfast_types::SplitMix64;

use crate::config::{Configuration, Disk, Life, Network};
use crate::{faults, life, workload};

/// Generates the random configuration of the run with this seed.
pub fn draw(seed: u64) -> Configuration {
    let run = draw_run_without_cluster_loss(seed);
    if Life::is_long_life_seed(seed) {
        life::draw(run)
    } else {
        run
    }
}

/// Generates the configuration of an ordinary run, whose cluster is never lost and restored.
pub fn draw_run_without_cluster_loss(seed: u64) -> Configuration {
    // XOR the seed with a constant. The simulator and the disks use the same seed, and would
    // otherwise get the same random numbers as this function.
    let mut choices = SplitMix64::new(seed ^ 0x686f_6c64_6661_7374);
    let nodes = [3, 3, 3, 4, 5, 5][choices.below(6) as usize];
    let safety_ms = 15_000 + choices.below(30_000);
    let network = draw_network(&mut choices);
    let disk = Disk {
        sync_min_us: 50 + choices.below(3_000),
        sync_jitter_us: 1 + choices.below(8_000),
        // Derive this value from the seed directly, so that it consumes no random number and leaves
        // the other random choices unchanged.
        cold_percent: [50, 0, 20][(seed % 3) as usize],
    };
    let (mut workload, mut realm) = workload::draw(&mut choices);
    let (mut faults, ending) = faults::draw(&mut choices, nodes, safety_ms);
    let founding = faults::draw_bootstrap_crash(&mut choices);
    let upgrade_final_after_s = draw_upgrade_delay(&mut choices);
    let upgrades_from_last = upgrade_final_after_s.is_some() && choices.below(3) > 0;
    faults::draw_multi_step_fault(&mut choices, &mut faults, nodes, safety_ms);
    workload.logins = choices.below(3) > 0;
    workload.sessions = workload.logins;
    workload.takeovers = workload.logins;
    if workload.logins {
        realm.login_failures_max = workload::LOGIN_FAILURES_MAX;
    }
    workload.items = choices.below(2) == 0;
    let root_key = choices.below(4) > 0;
    workload.privacy = root_key && choices.below(3) > 0;
    let mut run = Configuration {
        seed,
        scenario: "swarm".to_owned(),
        nodes,
        safety_ms,
        network,
        disk,
        realm,
        upgrade_final_after_s,
        upgrades_from_last,
        root_key,
        regions: None,
        workload,
        founding,
        faults,
        ending,
        life: None,
        planted: None,
    };
    faults::draw_regions(&mut choices, &mut run);
    if run.starts_below_floor() && run.founding.is_none() {
        run.founding = faults::draw_crash_during_raise(&mut choices);
    }
    run
}

/// See [`Configuration::upgrade_final_after_s`]. In a third of the runs, an earlier release created
/// the cluster. In half of these, the upgrade becomes final during the run, unless nodes restart
/// too often.
fn draw_upgrade_delay(choices: &mut SplitMix64) -> Option<u64> {
    let soon = 6 + choices.below(20);
    [None, None, None, None, Some(0), Some(soon)][choices.below(6) as usize]
}

fn draw_network(choices: &mut SplitMix64) -> Network {
    let latency_min_us = 50 + choices.below(2_000);
    Network {
        latency_min_us,
        latency_max_us: latency_min_us + 100 + choices.below(10_000),
        loss: [0.0, 0.0, 0.001, 0.01][choices.below(4) as usize],
        kbit_per_s: None,
        silent: [0.0, 0.5, 1.0][choices.below(3) as usize],
    }
}
