//! Measures the node once per second: its disk, its alarms and its gauges.

use std::sync::Arc;
use std::time::Duration;

use crate::{backups, certificates, fence, log_clock};
use holdfast_node_base::alarms::Condition;
use holdfast_node_base::lifecycle::Phase;
use holdfast_node_calls::access;
use holdfast_node_calls::members::{bootstrap, divergence, floor, rebuilding, roster, zones};
use holdfast_storage::engine::WriteStallState;
use holdfast_wire::v1;

use crate::observe::Observer;
use crate::observe::events::{self, Events};
use crate::observe::gauges::{self, Gauges};
use crate::observe::process::ProcessUsage;
use crate::observe::realms::RealmMeasurements;
use crate::observe::stragglers::Stragglers;

/// Pause between two measurements of this node.
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);

/// The measurements that only the cluster overview (the console and `holdfast top`) uses.
#[derive(Default)]
pub struct OverviewData {
    pub(super) process: ProcessUsage,
    pub(super) events: Events,
    pub(super) realms: Vec<v1::RealmOverview>,
    pub(super) realm_count: u64,
}

fn measure_for_overview(observer: &Observer, realms: &RealmMeasurements) {
    let now = observer.node.clock.now();
    observer.calls.writers.advance_rate_window(now);
    // A read error can be ignored here, because it has already stopped the node.
    let Ok(facts) = events::current_facts(observer) else {
        return;
    };
    let mut measured = observer.measured.lock();
    measured.events.update(now, facts);
    measured.process = measured.process.measure();
    measured.realms.clone_from(&realms.listed);
    measured.realm_count = realms.count;
}

/// Measures the disk, and keeps alarms and gauges up to date.
pub(crate) async fn measure_periodically(observer: Arc<Observer>) {
    let mut gauges = Gauges::default();
    let mut stragglers = Stragglers::default();
    let mut realms = RealmMeasurements::default();
    loop {
        roster::load_locations(&observer.shard, None);
        match observer.shard.engine.usage() {
            Ok(usage) => observer.node.disk.record_usage(&usage),
            Err(error) => observer.node.fatal.report(error.to_string()),
        }
        let mut found = alarm_conditions(&observer, &mut stragglers);
        found.extend(realms.alarm_conditions(&observer.shard));
        observer.alarms.update(observer.node.clock.now(), found);
        gauges.record(&observer);
        observer.calls.load.take_snapshot();
        measure_for_overview(&observer, &realms);
        let staleness = observer.shard.group.staleness();
        observer.calls.load.sample(observer.node.clock.now(), staleness);
        observer.calls.slow_requests.advance_rate_window();
        observer
            .streams
            .watchers
            .record(observer.shard.group.state().stamp.millis());
        certificates::update_gauges(&observer.node);
        backups::update_digest_and_gauges(&observer.backups);
        tokio::select! {
            biased;
            () = observer.node.lifecycle.reached(Phase::Stopping) => return,
            () = tokio::time::sleep(MEASURE_INTERVAL) => {}
        }
    }
}

/// The current alarm conditions of this node.
fn alarm_conditions(observer: &Observer, stragglers: &mut Stragglers) -> Vec<Condition> {
    let mut found = Vec::new();
    let mut raise = |kind, member, what| found.push(Condition { kind, member, what });
    let status = observer.shard.group.status();
    if let Some(message) = observer.node.disk.alarm() {
        raise(v1::AlarmKind::DiskFull, None, message);
    }
    let is_new =
        observer.node.started.elapsed() < Duration::from_millis(gauges::member_timeout_ms(&observer.node));
    let slow_sync_ms = status
        .sync_age_ms
        .filter(|age_ms| *age_ms > observer.node.config.raft.election_timeout_ms_max);
    if observer.shard.group.confirmed_leader().is_none() && !status.members.is_empty() && !is_new {
        let what = match slow_sync_ms {
            Some(_) => "this node cannot follow a leader, because its own disk does not respond".to_owned(),
            None => observer.members.contacts.explain_missing_leader(&status),
        };
        raise(v1::AlarmKind::NoLeader, None, what);
    }
    let guard = &observer.node.clock_guard;
    let is_judged = guard.is_confirmed_by_quorum()
        || !guard.is_offset_tolerable()
        || observer.shard.leadership().is_me && !is_new;
    if let Some(fault) = observer.shard.clock_fault().filter(|_| is_judged) {
        let what = format!("this node does not lead, because {fault}; check time synchronisation");
        raise(v1::AlarmKind::ClockSkew, None, what);
    }
    if let Some(age_ms) = slow_sync_ms {
        let what = format!("a disk sync has been running for {age_ms} ms");
        raise(v1::AlarmKind::DiskSlow, None, what);
    }
    if observer.shard.engine.stall() != WriteStallState::None {
        let what = "the storage engine is delaying writes";
        raise(v1::AlarmKind::WriteStall, None, what.to_owned());
    }
    found.extend(divergence::alarm_conditions(&observer.members));
    let lagging = stragglers.alarm_conditions(&observer.node, &status);
    // A deposed leader that has not noticed yet would report the healthy members as lagging.
    if !observer.members.contacts.has_later_term(status.term) {
        found.extend(lagging);
    }
    found.extend(floor::alarm_condition(&observer.members));
    found.extend(log_clock::alarm_condition(&observer.shard));
    found.extend(fence::alarm_condition(&observer.shard));
    found.extend(certificates::alarm_conditions(&observer.node));
    // Below the floor, this node does not look at the backup location.
    if !observer.shard.awaits_raise() {
        found.extend(backups::alarm_condition(&observer.backups));
    }
    found.extend(observer.privacy.alarm_conditions());
    found.extend(observer.duties.alarm_condition());
    found.extend(access::unenforced_roles_alarm(&observer.shard));
    found.extend(bootstrap::alarm_conditions(&observer.members, &status));
    found.extend(rebuilding::alarm_condition(&observer.members));
    found.extend(zones::alarm_condition(
        &status,
        &observer.node.config.automation.leader_zones,
    ));
    found
}
