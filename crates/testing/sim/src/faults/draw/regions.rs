//! Draws the regions of a run, its read replicas and their faults.

use holdfast_types::SplitMix64;

use super::{FaultKind, WARM_UP_MS, draw_target, fault_kind, is_client_link_fault, schedule_fault};
use crate::cluster::ZONES;
use crate::config::{Configuration, Fault, Regions, ScheduledFault, Target};

/// The faults that only a run with regions has. The first region always has a replica.
pub(super) const KINDS: &[FaultKind] = &[
    fault_kind(
        |c, n| Fault::LoseZone {
            target: draw_target(c, n),
        },
        (500, 8_000),
        2,
    ),
    fault_kind(|_, _| Fault::LoseRegion { region: 0 }, (500, 8_000), 2),
    fault_kind(|_, _| Fault::IsolateRegion { region: 0 }, (2_000, 10_000), 3),
    fault_kind(draw_replica_fault, (500, 8_000), 3),
    fault_kind(|_, _| Fault::PromoteReplica, (100, 100), 2),
];

/// The multi-step faults for runs with regions.
pub(super) const MULTI_STEP_FAULTS: &[FaultKind] = &[
    fault_kind(|_, _| Fault::Failover, (2_000, 4_000), 1),
    fault_kind(draw_empty_disk_fault, (8_000, 12_000), 1),
    fault_kind(
        |c, _| Fault::EmptyMajority {
            told: c.below(2) == 0,
        },
        (14_000, 14_000),
        1,
    ),
];

/// Turns one in four of the runs without a multi-step fault into a multi-region run. In a third of
/// the multi-region runs, a multi-step fault replaces the random faults.
pub fn draw_regions(choices: &mut SplitMix64, run: &mut Configuration) {
    let is_story =
        |one: &ScheduledFault| matches!(one.fault, Fault::WrongState { .. } | Fault::SnapshotPause);
    if choices.below(4) > 0 || run.faults.iter().any(is_story) {
        return;
    }
    let far = 1 + choices.below(2);
    let zones = ZONES.iter().cycle().skip(choices.below(3) as usize);
    let leader_zones = zones.take(1 + choices.below(2) as usize);
    run.regions = Some(Regions {
        leader_zones: leader_zones.map(|zone| (*zone).to_owned()).collect(),
        latencies_ms: (0..far).map(|_| 20 + choices.below(56)).collect(),
    });
    if choices.below(3) == 0 {
        run.faults.retain(is_client_link_fault);
        run.network.loss = 0.0;
        let story = &MULTI_STEP_FAULTS[choices.below(MULTI_STEP_FAULTS.len() as u64) as usize];
        run.faults
            .extend(schedule_fault(choices, story, run.nodes, run.safety_ms));
    } else {
        for kind in KINDS {
            for _ in 0..choices.below(kind.times_max + 1) {
                run.faults
                    .extend(schedule_fault(choices, kind, run.nodes, run.safety_ms));
            }
        }
    }
    let at = |at_ms, fault| ScheduledFault {
        at_ms,
        for_ms: 0,
        fault,
    };
    run.faults.push(at(0, Fault::AddReplica { region: 0 }));
    for _ in 0..choices.below(3) {
        // A replica that is added late needs a snapshot, because the leader has purged the start of
        // its log by then.
        let at_ms = WARM_UP_MS + choices.below(run.safety_ms / 2);
        let (target, region) = (Target::Leader, choices.below(far) as usize);
        run.faults.push(at(at_ms, Fault::TriggerSnapshot { target }));
        run.faults.push(at(at_ms + 1_000, Fault::AddReplica { region }));
    }
    run.faults.sort_by_key(|scheduled| scheduled.at_ms);
}

fn draw_replica_fault(choices: &mut SplitMix64, _nodes: u64) -> Fault {
    let target = Target::Replica;
    match choices.below(4) {
        0 => Fault::Kill { target },
        1 => Fault::Pause { target },
        2 => Fault::StalledSyncs { target },
        _ => Fault::Isolate {
            target,
            heard: choices.below(2) == 0,
            hears: false,
        },
    }
}

fn draw_empty_disk_fault(choices: &mut SplitMix64, nodes: u64) -> Fault {
    Fault::EmptyDisk {
        target: [draw_target(choices, nodes), Target::Replica][usize::from(choices.below(4) == 0)],
        told: choices.below(3) > 0,
        times: 1 + choices.below(2),
    }
}
