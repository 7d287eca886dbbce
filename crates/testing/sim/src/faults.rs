//! Injects faults and undoes them.
//!
//! [`draw`] derives a timeline from a seed, and [`run`] executes it. Each fault begins at its time,
//! affects the node that its target stands for at that moment, lasts as long as drawn, and is
//! undone. A node that two faults keep down starts again only when both have ended. [`heal`] ends
//! all remaining faults.
//!
//! Each class of faults has its own file. A fault is a function that begins it, waits and undoes
//! it. To add one, add a variant to [`Fault`], a line to `draw` and an arm to
//! [`FaultContext::inject`].

mod clock;
mod crash_points;
mod disk;
mod draw;
mod mistakes;
mod network;
mod operators;
mod process;
mod regions;
mod stories;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdfast_types::{NodeId, SplitMix64};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::sleep;

use crate::cluster::Cluster;
use crate::config::{BootstrapCrash, Configuration, Fault, PermanentFault, ScheduledFault, Target};
use crate::judges::Violation;
use crate::{trace, workload};

pub(crate) use crash_points::{ArmedFaults, install_crash_hook};
pub use draw::{
    draw, draw_bootstrap_crash, draw_crash_during_raise, draw_multi_step_fault, draw_regions,
    fault_report_labels,
};
pub(crate) use network::{Links, NetworkSlowdowns};
pub(crate) use operators::add_voter;

/// How long the power cut fault during the bootstrap lasts. An initial member that reaches the
/// chosen crash point in this time loses its power, and gets it back when the fault ends.
const BOOTSTRAP_FAULT_DURATION: Duration = Duration::from_millis(1_500);

/// The cluster and the shared results that a fault uses while it is injected.
struct FaultContext {
    cluster: Arc<Cluster>,
    seed: u64,
    happened: Mutex<FaultResults>,
}

/// The faults that happened in a run, and the violations that they detected.
#[derive(Debug, Default, Clone)]
pub struct FaultResults {
    /// The number of faults of each kind.
    pub counts: BTreeMap<String, u64>,
    /// The violations that multi-step faults have detected.
    pub violations: Vec<Violation>,
}

/// Cuts the power of an initial member during the bootstrap, if the configuration says so. Returns
/// the fault that happened.
pub async fn crash_during_bootstrap(cluster: Arc<Cluster>, configuration: &Configuration) -> Option<String> {
    let BootstrapCrash { point, passes } = configuration.founding.as_ref()?;
    let run = FaultContext {
        cluster,
        seed: configuration.seed,
        happened: Mutex::default(),
    };
    trace::event(
        "fault",
        &format!("kind=founding-crash point={point} passes={passes}"),
    );
    let happened = crash_points::cut_power_at(&run, point, *passes, BOOTSTRAP_FAULT_DURATION).await;
    happened.then(|| format!("founding-crash {point}"))
}

/// Executes the timeline of a run, and returns when the last fault has been undone.
pub async fn run(cluster: Arc<Cluster>, configuration: &Configuration) -> FaultResults {
    let run = Arc::new(FaultContext {
        cluster,
        seed: configuration.seed,
        happened: Mutex::default(),
    });
    let tasks: Vec<_> = configuration
        .faults
        .iter()
        .cloned()
        .enumerate()
        .map(|(number, scheduled)| {
            let run = Arc::clone(&run);
            madsim::task::spawn(async move {
                sleep(Duration::from_millis(scheduled.at_ms)).await;
                run.run_scheduled_fault(number as u64, &scheduled).await;
            })
        })
        .collect();
    for task in tasks {
        // Ignore the join error: after a panic, the panic hook has already ended the process.
        let _ = task.await;
    }
    run.results().clone()
}

/// Undoes all remaining faults, and replaces nodes that cannot be repaired. Then it injects the
/// run's `PermanentFault`, a fault that stays in effect. After that, all members must converge,
/// except those that [`AllowedLaggingMembers`] allows to stay behind.
pub async fn heal(cluster: &Arc<Cluster>, configuration: &Configuration) -> AllowedLaggingMembers {
    trace::event("heal", &format!("ending={:?}", configuration.ending));
    crash_points::clear_armed_faults(cluster);
    cluster.links().uncut_all();
    cluster.network_slowdowns().reset();
    for id in cluster.all_node_ids() {
        disk::clear_disk_faults(cluster, id);
        clock::reset_clock(cluster, id);
        cluster.clear_process_faults(id);
    }
    operators::finish_pending_changes(cluster).await;
    if configuration.realm.search
        && let Err(why) = workload::prepare(cluster, configuration).await
    {
        trace::event("heal", &format!("the search indexes are not complete: {why}"));
    }
    let voters = cluster.voters();
    let behind = match configuration.ending {
        PermanentFault::Healed => Vec::new(),
        PermanentFault::MinorityDown => {
            let down: BTreeSet<_> = voters
                .iter()
                .rev()
                .take(voters.len().saturating_sub(1) / 2)
                .copied()
                .collect();
            for id in &down {
                cluster.block_restart(*id);
                cluster.kill(*id);
            }
            vec![down]
        }
        PermanentFault::OneWayLink => match voters[..] {
            [.., one, other] => {
                cluster
                    .links()
                    .cut(cluster.machine_id(one), cluster.machine_id(other));
                // Either end of the cut link may lag. If one end is the leader, the other end may
                // be unable to follow it, and no third node has a reason to start an election.
                vec![BTreeSet::from([one]), BTreeSet::from([other])]
            }
            _ => Vec::new(),
        },
    };
    AllowedLaggingMembers { behind }
}

/// The members that may still lag after [`heal`], because one fault (the run's `PermanentFault`)
/// stays in effect.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct AllowedLaggingMembers {
    /// Alternative sets of members that may lag. All members outside one of these sets must
    /// converge. If the list is empty, all members must converge.
    pub behind: Vec<BTreeSet<NodeId>>,
}

/// Undoes the one fault that [`heal`] left in effect, so that all members can answer the final
/// reads.
pub fn heal_permanent_fault(cluster: &Arc<Cluster>) {
    cluster.links().uncut_all();
    for id in cluster.all_node_ids() {
        cluster.clear_process_faults(id);
    }
}

impl FaultContext {
    fn results(&self) -> MutexGuard<'_, FaultResults> {
        self.happened.lock()
    }

    fn report_violation(&self, judge: &str, message: String) {
        trace::event("violation", &message);
        self.results().violations.push(Violation::new(judge, message));
    }

    async fn run_scheduled_fault(&self, number: u64, scheduled: &ScheduledFault) {
        let duration = Duration::from_millis(scheduled.for_ms);
        let kind = scheduled.fault.kind();
        trace::event(
            "fault",
            &format!("number={number} kind={kind} for_ms={}", scheduled.for_ms),
        );
        let mut choices = SplitMix64::new(self.seed ^ (number + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let happened = self.inject(&scheduled.fault, duration, &mut choices).await;
        if happened {
            *self
                .results()
                .counts
                .entry(scheduled.fault.report_label())
                .or_default() += 1;
        }
        trace::event(
            "fault_over",
            &format!("number={number} kind={kind} happened={happened}"),
        );
    }

    /// Begins a fault, waits and undoes it. Returns whether it happened.
    #[allow(clippy::too_many_lines, reason = "one arm for each fault")]
    async fn inject(&self, fault: &Fault, duration: Duration, choices: &mut SplitMix64) -> bool {
        match fault {
            Fault::Partition { side, one_way } => network::partition(self, side, *one_way, duration).await,
            Fault::Isolate { target, heard, hears } => {
                network::isolate(self, *target, *heard, *hears, duration).await
            }
            Fault::Bridge { over, side } => network::partition_with_bridge(self, *over, side, duration).await,
            Fault::RandomClogs { every_ms } => {
                network::cut_random_links(self, *every_ms, duration, choices).await
            }
            Fault::Slow { factor } => network::slow_down_links(self, *factor, duration).await,
            Fault::Lossy { loss } => network::make_links_lossy(*loss, duration).await,
            Fault::Duplicates { share } => network::duplicate_requests(*share, duration).await,
            Fault::LoseAnswers { target } => {
                network::drop_responses_to_clients(self, *target, duration).await
            }
            Fault::LoseRequests { target } => network::lose_requests(self, *target, duration).await,
            Fault::PoorLink {
                from,
                to,
                latency_ms,
                loss,
            } => {
                let latency = Duration::from_millis(*latency_ms);
                network::degrade_link(self, *from, *to, latency, *loss, duration).await
            }
            Fault::ResetAt { point, passes } => {
                crash_points::reset_connections_at(self, point, *passes, duration).await
            }
            Fault::ResetStreams { target, every_ms } => {
                network::reset_streams(self, *target, *every_ms, duration).await
            }
            Fault::Kill { target } => process::kill(self, *target, duration).await,
            Fault::CutPower { target } => process::cut_power(self, *target, duration).await,
            Fault::CutPowerAt { point, passes } => {
                crash_points::cut_power_at(self, point, *passes, duration).await
            }
            Fault::Stop { target } => process::stop(self, *target, duration).await,
            Fault::RestartStorm { target, every_ms } => {
                process::kill_after_each_start(self, *target, *every_ms, duration).await
            }
            Fault::Pause { target } => process::pause(self, *target, duration).await,
            Fault::Blackout => process::power_off_all(self, duration).await,
            Fault::LongAbsence { target } => process::stop_until_log_purged(self, *target, duration).await,
            Fault::SlowSyncs { target, delay_ms } => {
                disk::slow_down_syncs(self, *target, *delay_ms, duration).await
            }
            Fault::StalledSyncs { target } => disk::stall_syncs(self, *target, duration).await,
            Fault::StoppedWrites { target } => disk::block_writes(self, *target, duration).await,
            Fault::FailedSync { target } => disk::inject_sync_failure(self, *target, duration).await,
            Fault::ReadErrors { target } => disk::inject_read_errors(self, *target, duration).await,
            Fault::BitFlip { target, part } => disk::inject_bit_flip(self, *target, *part, duration).await,
            Fault::BitRot { target } => disk::inject_bit_rot(self, *target, duration).await,
            Fault::Full { target } => disk::fill_disk(self, *target, duration, choices).await,
            Fault::DiskFailsAt { point, passes, how } => {
                crash_points::fail_disk_at(self, point, *passes, *how, duration).await
            }
            Fault::Wipe { target, told } => disk::wipe_disk(self, *target, *told, duration).await,
            Fault::ClockOffset { target, offset_ms } => {
                clock::offset_clock(self, *target, *offset_ms, duration).await
            }
            Fault::ClockDrift { target, ppm } => clock::drift_clock(self, *target, *ppm, duration).await,
            Fault::AddNode => operators::add_node(self, duration).await,
            Fault::RemoveNode { target } => operators::remove_node(self, *target, duration).await,
            Fault::ReplaceNode { target } => operators::replace_node(self, *target, duration).await,
            Fault::Move { target } => operators::change_node_address(self, *target, duration).await,
            Fault::SpareTakesOver { target } => {
                operators::fail_over_to_standby(self, *target, duration).await
            }
            Fault::TransferLeadership => operators::transfer_leadership(self, duration).await,
            Fault::Drain { target } => operators::drain(self, *target, duration).await,
            Fault::TriggerSnapshot { target } => operators::trigger_snapshot(self, *target, duration).await,
            Fault::Reindex => operators::reindex(self, duration).await,
            Fault::Reconfigure { target } => {
                operators::restart_with_other_settings(self, *target, duration).await
            }
            Fault::Misname { target, what } => {
                mistakes::restart_with_wrong_id(self, *target, *what, duration).await
            }
            Fault::Stranger => mistakes::start_foreign_node(self, duration).await,
            Fault::WrongState { target, restart } => {
                stories::corrupt_state(self, *target, *restart, duration).await
            }
            Fault::SnapshotPause => stories::pause_snapshot_transfer(self, duration).await,
            Fault::AddReplica { region } => regions::add_replica(self, *region),
            Fault::PromoteReplica => operators::promote_replica(self).await,
            Fault::LoseZone { target } => regions::lose_zone(self, *target, duration).await,
            Fault::LoseRegion { region } => regions::lose_region(self, *region, duration).await,
            Fault::IsolateRegion { region } => regions::isolate_region(self, *region, duration).await,
            Fault::Failover => regions::kill_leader_and_check_failover(self, duration).await,
            Fault::EmptyDisk { target, told, times } => {
                regions::wipe_disk_and_rejoin(self, *target, *told, *times).await
            }
            Fault::EmptyMajority { told } => regions::wipe_disks_of_majority(self, *told, duration).await,
        }
    }

    /// The node that `target` currently refers to. `None` if there is no such node, or if it has
    /// left the cluster permanently.
    fn resolve_target(&self, target: Target) -> Option<NodeId> {
        let leader = self.cluster.leader();
        let found = match target {
            Target::Node(id) => self.cluster.all_node_ids().contains(&id).then_some(id),
            Target::Leader => leader,
            Target::Replica => self.cluster.read_replica_ids().first().copied(),
            Target::Follower => {
                let running = |id: &NodeId| Some(*id) != leader && self.cluster.node(*id).is_some();
                self.cluster.voters().into_iter().find(running)
            }
        };
        let found = found.filter(|id| !self.cluster.is_retired(*id));
        trace::event("target", &format!("wanted={target:?} found={found:?}"));
        found
    }
}
