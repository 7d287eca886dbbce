//! Draws the faults of a run from its seed.
//!
//! This is swarm testing (Groce et al., 2012). Each run omits most kinds of faults. So it tests the
//! remaining ones more deeply, and no fault hides what another would have shown. Some runs have no
//! faults, and some have exactly one kind.

mod regions;

use std::collections::BTreeSet;

use holdfast_types::SplitMix64;

pub use self::regions::draw_regions;
use crate::config::{
    BootstrapCrash, DamagedPart, Fault, IdentityPart, Node, PermanentFault, ScheduledFault, Target,
};

/// No faults happen in this time at the start, so that there is data to lose.
const WARM_UP_MS: u64 = 3_000;
/// The interval between the extra faults that are injected to make a node reach a crash point, in
/// milliseconds.
const CRASH_POINT_TRIGGER_INTERVAL_MS: u64 = 600;

/// Creates a fault of one kind. The second argument is the number of initial members.
type FaultGenerator = fn(&mut SplitMix64, u64) -> Fault;

/// A kind of fault: how it is drawn, how long it lasts, and the maximum number of times per run.
struct FaultKind {
    make: FaultGenerator,
    lasts_ms: (u64, u64),
    times_max: u64,
}

const fn fault_kind(make: FaultGenerator, lasts_ms: (u64, u64), times_max: u64) -> FaultKind {
    FaultKind {
        make,
        lasts_ms,
        times_max,
    }
}

const KINDS: &[FaultKind] = &[
    fault_kind(draw_partition, (500, 8_000), 4),
    fault_kind(draw_isolation, (500, 8_000), 4),
    fault_kind(draw_bridged_partition, (500, 8_000), 3),
    fault_kind(draw_random_link_cuts, (4_000, 15_000), 2),
    fault_kind(
        |c, _| Fault::Slow {
            factor: 2 + c.below(30),
        },
        (2_000, 10_000),
        3,
    ),
    fault_kind(
        |c, _| Fault::Lossy {
            loss: (1 + c.below(25)) as f64 / 100.0,
        },
        (2_000, 10_000),
        3,
    ),
    fault_kind(
        |c, _| Fault::Duplicates {
            share: (1 + c.below(30)) as f64 / 100.0,
        },
        (2_000, 15_000),
        3,
    ),
    fault_kind(
        |c, n| Fault::LoseAnswers {
            target: draw_target(c, n),
        },
        (1_000, 6_000),
        4,
    ),
    fault_kind(
        |c, n| Fault::LoseRequests {
            target: draw_target(c, n),
        },
        (1_000, 6_000),
        3,
    ),
    fault_kind(draw_degraded_link, (3_000, 20_000), 4),
    fault_kind(draw_connection_reset, (4_000, 15_000), 4),
    fault_kind(
        |c, n| Fault::ResetStreams {
            target: draw_target(c, n),
            every_ms: 50 + c.below(2_000),
        },
        (2_000, 10_000),
        3,
    ),
    fault_kind(
        |c, n| Fault::Kill {
            target: draw_target(c, n),
        },
        (100, 6_000),
        6,
    ),
    fault_kind(
        |c, n| Fault::CutPower {
            target: draw_target(c, n),
        },
        (100, 6_000),
        6,
    ),
    fault_kind(draw_crash_point_power_cut, (6_000, 15_000), 6),
    fault_kind(
        |c, n| Fault::Stop {
            target: draw_target(c, n),
        },
        (500, 8_000),
        4,
    ),
    fault_kind(
        |c, n| Fault::RestartStorm {
            target: draw_target(c, n),
            every_ms: 30 + c.below(1_500),
        },
        (2_000, 8_000),
        2,
    ),
    fault_kind(
        |c, n| Fault::Pause {
            target: draw_target(c, n),
        },
        (300, 6_000),
        5,
    ),
    fault_kind(|_, _| Fault::Blackout, (10, 2_000), 3),
    fault_kind(
        |c, n| Fault::LongAbsence {
            target: draw_target(c, n),
        },
        (15_000, 30_000),
        1,
    ),
    fault_kind(
        |c, n| Fault::SlowSyncs {
            target: draw_target(c, n),
            delay_ms: 20 + c.below(400),
        },
        (2_000, 10_000),
        4,
    ),
    fault_kind(
        |c, n| Fault::StalledSyncs {
            target: draw_target(c, n),
        },
        (500, 30_000),
        3,
    ),
    fault_kind(
        |c, n| Fault::StoppedWrites {
            target: draw_target(c, n),
        },
        (500, 10_000),
        3,
    ),
    fault_kind(
        |c, n| Fault::FailedSync {
            target: draw_target(c, n),
        },
        (500, 3_000),
        3,
    ),
    fault_kind(
        |c, n| Fault::ReadErrors {
            target: draw_target(c, n),
        },
        (20, 2_000),
        2,
    ),
    fault_kind(draw_bit_flip, (8_000, 18_000), 2),
    fault_kind(
        |c, n| Fault::BitRot {
            target: draw_target(c, n),
        },
        (8_000, 18_000),
        1,
    ),
    fault_kind(draw_crash_point_disk_failure, (6_000, 15_000), 4),
    fault_kind(
        |c, n| Fault::Wipe {
            target: draw_target(c, n),
            told: c.below(2) == 0,
        },
        (8_000, 18_000),
        1,
    ),
    fault_kind(
        |c, n| Fault::Full {
            target: draw_target(c, n),
        },
        (2_000, 10_000),
        3,
    ),
    fault_kind(draw_clock_offset, (1_000, 12_000), 5),
    fault_kind(draw_clock_drift, (4_000, 20_000), 3),
    fault_kind(|_, _| Fault::AddNode, (6_000, 15_000), 2),
    fault_kind(
        |c, n| Fault::RemoveNode {
            target: draw_target(c, n),
        },
        (3_000, 8_000),
        2,
    ),
    fault_kind(
        |c, n| Fault::ReplaceNode {
            target: draw_target(c, n),
        },
        (6_000, 15_000),
        2,
    ),
    fault_kind(
        |c, n| Fault::Move {
            target: draw_target(c, n),
        },
        (3_000, 10_000),
        2,
    ),
    fault_kind(
        |c, n| Fault::SpareTakesOver {
            target: draw_target(c, n),
        },
        (15_000, 25_000),
        1,
    ),
    fault_kind(|_, _| Fault::TransferLeadership, (500, 3_000), 6),
    fault_kind(
        |c, n| Fault::Drain {
            target: draw_target(c, n),
        },
        (2_000, 8_000),
        3,
    ),
    fault_kind(
        |c, n| Fault::TriggerSnapshot {
            target: draw_target(c, n),
        },
        (100, 1_000),
        6,
    ),
    fault_kind(|_, _| Fault::Reindex, (300, 6_000), 4),
    fault_kind(
        |c, n| Fault::Reconfigure {
            target: draw_target(c, n),
        },
        (3_000, 10_000),
        2,
    ),
    fault_kind(
        |c, n| Fault::Misname {
            target: draw_target(c, n),
            what: [IdentityPart::Cluster, IdentityPart::Node][c.below(2) as usize],
        },
        (1_000, 5_000),
        2,
    ),
    fault_kind(|_, _| Fault::Stranger, (4_000, 8_000), 2),
];

/// The faults that consist of several steps. A run with one of them omits most other faults.
const MULTI_STEP_FAULTS: &[FaultKind] = &[
    fault_kind(
        |c, n| Fault::WrongState {
            target: draw_target(c, n),
            restart: c.below(3) > 0,
        },
        (6_000, 10_000),
        1,
    ),
    fault_kind(|_, _| Fault::SnapshotPause, (2_500, 4_500), 1),
];

/// The names under which reports count faults (see `Fault::report_label`), for every fault that can
/// be drawn.
pub fn fault_report_labels() -> BTreeSet<String> {
    let points = super::crash_points::POWER_CUT_POINTS
        .iter()
        .map(|point| Fault::CutPowerAt {
            point: (*point).to_owned(),
            passes: 0,
        });
    let disk_points = super::crash_points::DISK_FAILURE_POINTS
        .iter()
        .map(|(point, how)| Fault::DiskFailsAt {
            point: (*point).to_owned(),
            passes: 0,
            how: *how,
        });
    let resets = super::crash_points::CONNECTION_RESET_POINTS
        .iter()
        .map(|point| Fault::ResetAt {
            point: (*point).to_owned(),
            passes: 0,
        });
    let flips = DamagedPart::ALL.iter().map(|part| Fault::BitFlip {
        target: Target::Leader,
        part: *part,
    });
    let mut choices = SplitMix64::new(1);
    let kinds = KINDS
        .iter()
        .chain(MULTI_STEP_FAULTS)
        .chain(regions::KINDS)
        .chain(regions::MULTI_STEP_FAULTS)
        .map(|kind| (kind.make)(&mut choices, 5));
    let founding = super::crash_points::BOOTSTRAP_CRASH_POINTS.iter();
    let raising = super::crash_points::RAISE_CRASH_POINTS.iter();
    let founding = founding
        .chain(raising.map(|(point, _)| point))
        .map(|point| format!("founding-crash {point}"));
    let named = points.chain(disk_points).chain(resets).chain(flips);
    let unnamed = kinds.filter(|fault| fault.report_label() == fault.kind());
    let drawn = named.chain(unnamed).map(|fault| fault.report_label());
    drawn.chain(founding).collect()
}

/// Draws whether the power of an initial member is cut during the bootstrap, and at which crash
/// point.
pub fn draw_bootstrap_crash(choices: &mut SplitMix64) -> Option<BootstrapCrash> {
    let points = super::crash_points::BOOTSTRAP_CRASH_POINTS;
    let point = points[choices.below(points.len() as u64) as usize];
    let passes = choices.below(3);
    (choices.below(8) == 0).then(|| BootstrapCrash {
        point: point.to_owned(),
        passes,
    })
}

/// Draws whether the power of a member is cut while the cluster is raised to the floor, and where.
pub fn draw_crash_during_raise(choices: &mut SplitMix64) -> Option<BootstrapCrash> {
    let points = super::crash_points::RAISE_CRASH_POINTS;
    let (point, passes) = points.get(choices.below(points.len() as u64 + 1) as usize)?;
    Some(BootstrapCrash {
        point: (*point).to_owned(),
        passes: passes.start + choices.below(passes.end - passes.start),
    })
}

/// The faults of a run with `nodes` initial members, ordered by time, and the fault that stays in
/// effect after them.
pub fn draw(choices: &mut SplitMix64, nodes: u64, safety_ms: u64) -> (Vec<ScheduledFault>, PermanentFault) {
    let chosen: Vec<&FaultKind> = match choices.below(16) {
        0 => Vec::new(),
        1 | 2 => vec![&KINDS[choices.below(KINDS.len() as u64) as usize]],
        _ => {
            // Each run enables a random percentage of the fault kinds, so that some runs have many
            // kinds of faults, and others few.
            let share = 10 + choices.below(45);
            KINDS.iter().filter(|_| choices.below(100) < share).collect()
        }
    };
    // The fault intensity of the run: from a few faults that do not overlap, to many at the same
    // time.
    let intensity = 1 + choices.below(3);
    let mut faults = Vec::new();
    for kind in chosen {
        let times = 1 + choices
            .below(kind.times_max * intensity / 2 + 1)
            .min(kind.times_max);
        for _ in 0..times {
            faults.extend(schedule_fault(choices, kind, nodes, safety_ms));
        }
    }
    add_crash_point_triggers(choices, &mut faults, nodes);
    faults.sort_by_key(|scheduled| scheduled.at_ms);
    let ending = match choices.below(6) {
        0 => PermanentFault::MinorityDown,
        1 => PermanentFault::OneWayLink,
        _ => PermanentFault::Healed,
    };
    (faults, ending)
}

/// In one of twelve runs, replaces the scheduled faults by one multi-step fault. Faults of the
/// links between clients and nodes are kept.
pub fn draw_multi_step_fault(
    choices: &mut SplitMix64,
    faults: &mut Vec<ScheduledFault>,
    nodes: u64,
    safety_ms: u64,
) {
    if choices.below(12) > 0 {
        return;
    }
    faults.retain(is_client_link_fault);
    // The first multi-step fault has more variants, so it is chosen more often.
    let story = &MULTI_STEP_FAULTS[usize::from(choices.below(4) == 0)];
    faults.extend(schedule_fault(choices, story, nodes, safety_ms));
    faults.sort_by_key(|scheduled| scheduled.at_ms);
}

/// Whether a fault affects only the links between clients and nodes.
fn is_client_link_fault(scheduled: &ScheduledFault) -> bool {
    matches!(
        scheduled.fault,
        Fault::LoseAnswers { .. } | Fault::LoseRequests { .. }
    )
}

/// Schedules extra faults that drive nodes to the crash points at which other faults wait, shortly
/// after each wait begins. Otherwise a fault at a crash point happens only if a node passes that
/// point by chance.
fn add_crash_point_triggers(choices: &mut SplitMix64, faults: &mut Vec<ScheduledFault>, nodes: u64) {
    let mut provocations = Vec::new();
    for scheduled in &*faults {
        if let Fault::CutPowerAt { point, .. }
        | Fault::DiskFailsAt { point, .. }
        | Fault::ResetAt { point, .. } = &scheduled.fault
        {
            for (number, fault) in faults_reaching_crash_point(point, choices, nodes)
                .into_iter()
                .enumerate()
            {
                let after_ms = 200 + CRASH_POINT_TRIGGER_INTERVAL_MS * number as u64;
                provocations.push(ScheduledFault {
                    at_ms: scheduled.at_ms + after_ms,
                    for_ms: scheduled.for_ms.saturating_sub(after_ms),
                    fault,
                });
            }
        }
    }
    faults.extend(provocations);
}

/// Schedules a fault at a random time such that it ends within `safety_ms`, the period in which
/// faults are injected. Returns `None` if it does not fit.
fn schedule_fault(
    choices: &mut SplitMix64,
    kind: &FaultKind,
    nodes: u64,
    safety_ms: u64,
) -> Option<ScheduledFault> {
    let room = safety_ms.checked_sub(WARM_UP_MS)?;
    let (least, most) = kind.lasts_ms;
    let most = most.min(room);
    if most < least {
        return None;
    }
    let for_ms = least + choices.below(most - least + 1);
    Some(ScheduledFault {
        at_ms: WARM_UP_MS + choices.below(room - for_ms + 1),
        for_ms,
        fault: (kind.make)(choices, nodes),
    })
}

fn draw_target(choices: &mut SplitMix64, nodes: u64) -> Target {
    match choices.below(4) {
        0 | 1 => Target::Leader,
        2 => Target::Follower,
        _ => Target::Node(1 + choices.below(nodes)),
    }
}

fn draw_partition(choices: &mut SplitMix64, nodes: u64) -> Fault {
    Fault::Partition {
        side: draw_partition_side(choices, nodes),
        one_way: choices.below(3) == 0,
    }
}

fn draw_isolation(choices: &mut SplitMix64, nodes: u64) -> Fault {
    let (heard, hears) = [(false, false), (false, true), (true, false)][choices.below(3) as usize];
    Fault::Isolate {
        target: draw_target(choices, nodes),
        heard,
        hears,
    }
}

fn draw_bridged_partition(choices: &mut SplitMix64, nodes: u64) -> Fault {
    Fault::Bridge {
        over: 1 + choices.below(nodes),
        side: draw_partition_side(choices, nodes),
    }
}

/// Draws one side of a partition: some of the nodes, but not all.
fn draw_partition_side(choices: &mut SplitMix64, nodes: u64) -> Vec<Node> {
    let size = 1 + choices.below(nodes - 1);
    let mut left: Vec<Node> = (1..=nodes).collect();
    let mut side: Vec<Node> = (0..size)
        .map(|_| left.swap_remove(choices.below(left.len() as u64) as usize))
        .collect();
    side.sort_unstable();
    side
}

fn draw_random_link_cuts(choices: &mut SplitMix64, _nodes: u64) -> Fault {
    Fault::RandomClogs {
        every_ms: 50 + choices.below(1_500),
    }
}

fn draw_crash_point_power_cut(choices: &mut SplitMix64, _nodes: u64) -> Fault {
    let points = super::crash_points::POWER_CUT_POINTS;
    let point = points[choices.below(points.len() as u64) as usize];
    let passes_max = match point.split('.').next() {
        // Only a former leader that was partitioned passes this crash point, so it is rare.
        Some("log") if point.ends_with("truncation-queued") => 1,
        // Every write passes these crash points.
        Some("log" | "apply") => 300,
        Some("import" | "export") => 3,
        // These crash points are seldom passed more than once during the fault.
        Some("install" | "membership" | "start" | "stop") => 1,
        // The other crash points are passed a few times in a run.
        _ => 3,
    };
    Fault::CutPowerAt {
        point: point.to_owned(),
        passes: choices.below(passes_max),
    }
}

fn draw_degraded_link(choices: &mut SplitMix64, nodes: u64) -> Fault {
    let from = 1 + choices.below(nodes);
    Fault::PoorLink {
        from,
        to: 1 + (from + choices.below(nodes - 1)) % nodes,
        latency_ms: [0, 20, 100, 400][choices.below(4) as usize],
        loss: [0.02, 0.1, 0.3, 0.6][choices.below(4) as usize],
    }
}

fn draw_connection_reset(choices: &mut SplitMix64, _nodes: u64) -> Fault {
    let points = super::crash_points::CONNECTION_RESET_POINTS;
    Fault::ResetAt {
        point: points[choices.below(points.len() as u64) as usize].to_owned(),
        passes: choices.below(4),
    }
}

fn draw_crash_point_disk_failure(choices: &mut SplitMix64, _nodes: u64) -> Fault {
    let points = super::crash_points::DISK_FAILURE_POINTS;
    let (point, how) = points[choices.below(points.len() as u64) as usize];
    Fault::DiskFailsAt {
        point: point.to_owned(),
        passes: choices.below(if point.starts_with("log.") { 200 } else { 2 }),
        how,
    }
}

/// Faults that make it likely that a crash point is passed, in order.
fn faults_reaching_crash_point(point: &str, choices: &mut SplitMix64, nodes: u64) -> Vec<Fault> {
    let target = draw_target(choices, nodes);
    match point.split('.').next() {
        // A new node gets a snapshot only if the start of the log has been purged.
        Some("install") => vec![
            Fault::TriggerSnapshot {
                target: Target::Leader,
            },
            Fault::AddNode,
        ],
        Some("start") => vec![Fault::AddNode],
        Some("log") if point.ends_with("truncation-queued") => vec![Fault::Isolate {
            target: Target::Leader,
            heard: false,
            hears: false,
        }],
        Some("membership") if point.ends_with("not-removed") => vec![Fault::RemoveNode { target }],
        Some("membership") if choices.below(2) == 0 => vec![Fault::AddNode],
        Some("membership") => vec![Fault::ReplaceNode { target }],
        Some("snapshot") if choices.below(2) == 0 => vec![Fault::AddNode],
        Some("snapshot") => vec![Fault::TriggerSnapshot { target }],
        Some("stop") => vec![Fault::Stop { target }],
        Some("leadership" | "vote") => vec![Fault::TransferLeadership],
        _ => Vec::new(),
    }
}

fn draw_bit_flip(choices: &mut SplitMix64, nodes: u64) -> Fault {
    Fault::BitFlip {
        target: draw_target(choices, nodes),
        part: DamagedPart::ALL[choices.below(DamagedPart::ALL.len() as u64) as usize],
    }
}

fn draw_clock_offset(choices: &mut SplitMix64, nodes: u64) -> Fault {
    // The offset is within the skew that nodes tolerate, slightly above it, or absurdly large.
    let size = match choices.below(3) {
        0 => choices.below(400),
        1 => 400 + choices.below(2_000),
        _ => choices.below(3_600_000),
    } as i64;
    Fault::ClockOffset {
        target: draw_target(choices, nodes),
        offset_ms: if choices.below(2) == 0 { size } else { -size },
    }
}

fn draw_clock_drift(choices: &mut SplitMix64, nodes: u64) -> Fault {
    let size = (1 + choices.below(100_000)) as i64;
    Fault::ClockDrift {
        target: draw_target(choices, nodes),
        ppm: if choices.below(2) == 0 { size } else { -size },
    }
}
