//! Generates the configuration of a long life (a run with restores) from a seed.

use std::num::NonZeroU64;

use crate::config::{
    Chapter, Configuration, Fault, Life, PermanentFault, RealmRules, Regions, Target, Workload,
};
use crate::workload::dice::Dice;

/// The id of this module's random number stream, which keeps its choices independent of other
/// modules.
const RNG_STREAM: u64 = 501;

/// Turns `run` into a run whose cluster is lost and restored twice. The seed, the latencies and the
/// disks are kept.
pub(crate) fn draw(mut run: Configuration) -> Configuration {
    let dice = &mut Dice::new(run.seed, RNG_STREAM);
    let mut chapters = vec![
        draw_fault(dice),
        draw_cluster_loss(dice),
        Chapter::EmptyFirstNode,
        Chapter::Outage {
            leader_stays: dice.percent_chance(50),
        },
        draw_fault(dice),
        draw_cluster_loss(dice),
    ];
    if dice.percent_chance(40) {
        chapters.push(Chapter::SlowLink {
            kbit_per_s: NonZeroU64::MIN.saturating_add(dice.between(3_000, 8_000)),
            is_new: dice.percent_chance(40),
        });
    }
    if dice.percent_chance(50)
        && let Chapter::Fault { fault, for_ms } = draw_fault(dice)
    {
        chapters.push(Chapter::Mirror { fault, for_ms });
    }
    if dice.percent_chance(50)
        && let Chapter::Fault { fault, for_ms } = draw_fault(dice)
    {
        chapters.push(Chapter::Repair { fault, for_ms });
    }
    if dice.percent_chance(60) {
        let size_ms = [600_000, 18_000_000, 3_456_000_000][dice.below(3) as usize];
        chapters.push(Chapter::WrongClocks {
            by_ms: if dice.percent_chance(70) {
                size_ms
            } else {
                -size_ms
            },
            for_ms: if dice.percent_chance(80) {
                dice.between(3_000, 10_000)
            } else {
                40_000
            },
            restarts: dice.percent_chance(50),
        });
    }
    if dice.percent_chance(50) {
        chapters.push(if dice.percent_chance(60) {
            Chapter::Fence
        } else {
            Chapter::Stop
        });
    }
    dice.shuffle(&mut chapters[2..]);
    run.network.kbit_per_s = NonZeroU64::new(dice.between(100, 1_000) * 1_000);
    // Cap the message loss, because the time limits for catching up assume few lost messages.
    run.network.loss = run.network.loss.min(0.001);
    Configuration {
        nodes: 3,
        safety_ms: 0,
        realm: RealmRules {
            deletion_grace_ms: dice.between(4_000, 10_000),
            ..RealmRules::default()
        },
        upgrade_final_after_s: None,
        upgrades_from_last: false,
        root_key: true,
        regions: Some(Regions {
            leader_zones: Vec::new(),
            latencies_ms: vec![dice.between(20, 75)],
        }),
        workload: Workload {
            clients: 4,
            pause_ms: dice.between(200, 600),
            deadline_ms: 2_000,
            sessions: true,
            takeovers: true,
            ..Workload::default()
        },
        founding: None,
        faults: Vec::new(),
        ending: PermanentFault::Healed,
        life: Some(Life {
            founds_on_command: dice.percent_chance(50),
            log_entries: if dice.percent_chance(50) { 1_000 } else { 200_000 },
            chapters,
        }),
        ..run
    }
}

fn draw_cluster_loss(dice: &mut Dice) -> Chapter {
    match dice.below(4) {
        0 => Chapter::Recover,
        1 => Chapter::Spare,
        _ => Chapter::Restore {
            back: dice.below(4) as usize,
        },
    }
}

fn draw_fault(dice: &mut Dice) -> Chapter {
    let target = if dice.percent_chance(60) {
        Target::Leader
    } else {
        Target::Follower
    };
    let fault = match dice.below(7) {
        0 => Fault::CutPower { target },
        1 => Fault::Pause { target },
        2 => Fault::Isolate {
            target,
            heard: false,
            hears: false,
        },
        3 => Fault::Blackout,
        4 => Fault::AddReplica { region: 0 },
        _ => Fault::EmptyDisk {
            target,
            told: true,
            times: 1,
        },
    };
    Chapter::Fault {
        fault,
        for_ms: dice.between(1_000, 4_000),
    }
}
