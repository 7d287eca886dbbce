//! Process faults: processes that are killed, stopped or paused, and machines that lose power.

use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};

use super::FaultContext;
use crate::config::{Node, Target};

/// How long a supervisor waits for a process to stop before killing it.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(20);
/// How often a fault checks the condition that it waits for.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Kills the process. Everything written is kept.
pub(super) async fn kill(run: &FaultContext, target: Target, duration: Duration) -> bool {
    let Some(id) = run.resolve_target(target) else {
        return false;
    };
    run.cluster.block_restart(id);
    run.cluster.kill(id);
    sleep(duration).await;
    run.cluster.unblock_restart(id);
    true
}

/// Cuts the power. The process ends at once, and a random part of the unsynced writes is lost.
pub(super) async fn cut_power(run: &FaultContext, target: Target, duration: Duration) -> bool {
    let Some(id) = run.resolve_target(target) else {
        return false;
    };
    run.cluster.block_restart(id);
    run.cluster.cut_power(id);
    sleep(duration).await;
    run.cluster.unblock_restart(id);
    true
}

/// Asks the process to stop, kills it if it takes too long, and restarts it when the fault ends.
pub(super) async fn stop(run: &FaultContext, target: Target, duration: Duration) -> bool {
    let Some(id) = run.resolve_target(target) else {
        return false;
    };
    let began = Instant::now();
    run.cluster.block_restart(id);
    run.cluster.stop(id);
    while run.cluster.node(id).is_some() && began.elapsed() < SHUTDOWN_TIMEOUT {
        sleep(POLL_INTERVAL).await;
    }
    if run.cluster.node(id).is_some() {
        run.cluster.kill(id);
    }
    sleep_until(began + duration).await;
    run.cluster.unblock_restart(id);
    true
}

/// Kills the process repeatedly, each time shortly after its start.
pub(super) async fn kill_after_each_start(
    run: &FaultContext,
    target: Target,
    every_ms: u64,
    duration: Duration,
) -> bool {
    let Some(id) = run.resolve_target(target) else {
        return false;
    };
    let until = Instant::now() + duration;
    while Instant::now() < until {
        run.cluster.kill(id);
        run.cluster.restart(id);
        sleep(Duration::from_millis(every_ms.max(1))).await;
    }
    true
}

/// Pauses the process for a while.
pub(super) async fn pause(run: &FaultContext, target: Target, duration: Duration) -> bool {
    let Some(id) = run.resolve_target(target) else {
        return false;
    };
    run.cluster.pause(id);
    sleep(duration).await;
    run.cluster.resume(id);
    true
}

/// All nodes lose power at the same moment.
pub(super) async fn power_off_all(run: &FaultContext, duration: Duration) -> bool {
    power_off(run, |_| true, duration).await
}

/// The chosen nodes lose power at the same moment.
pub(super) async fn power_off(run: &FaultContext, chosen: impl Fn(Node) -> bool, duration: Duration) -> bool {
    let mut ids = run.cluster.all_node_ids();
    ids.retain(|id| !run.cluster.is_retired(*id) && chosen(*id));
    for id in &ids {
        run.cluster.block_restart(*id);
        run.cluster.cut_power(*id);
    }
    sleep(duration).await;
    for id in &ids {
        run.cluster.unblock_restart(*id);
    }
    !ids.is_empty()
}

/// Keeps the node down until the leader has purged the next log entry that the node needs, or until
/// `duration` has passed.
pub(super) async fn stop_until_log_purged(run: &FaultContext, target: Target, duration: Duration) -> bool {
    let Some(id) = run.resolve_target(target) else {
        return false;
    };
    let last = run
        .cluster
        .node(id)
        .and_then(|node| node.group().status().last_log);
    let until = Instant::now() + duration;
    run.cluster.block_restart(id);
    run.cluster.kill(id);
    let mut purged_it = false;
    while Instant::now() < until && !purged_it {
        let leader = run.cluster.leader().and_then(|id| run.cluster.node(id));
        let purged = leader.and_then(|node| node.group().status().purged);
        purged_it = purged.map(|log| log.index) > last.map(|log| log.index);
        sleep(POLL_INTERVAL).await;
    }
    run.cluster.unblock_restart(id);
    purged_it
}
