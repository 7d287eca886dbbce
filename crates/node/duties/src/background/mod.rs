//! Starts the background tasks of a node. Each is a separate loop that ends with the node.

use std::sync::Arc;
use std::time::Duration;

use crate::observe::{Observer, health, logs, measuring};
use crate::runner::RunsOn::{EveryNode, Leader, UnfencedLeader};
use crate::runner::{RunsOn, Task};
use crate::{
    LOG_CLOCK_TICK, backups, bootstrap, certificates, due, expiry, fence, indexing, log_clock, migrations,
    privacy, realms, retention, scrubbing, stopping,
};
use futures::FutureExt;
use futures::future::BoxFuture;
use holdfast_node_base::budget::{self, Controller, ControllerInputs, Throttle};
use holdfast_node_base::failure::Failure;
use holdfast_node_base::lifecycle::Phase;
use holdfast_node_base::metric_definitions::BULK_WIDTH;
use holdfast_node_base::transport::Health;
use holdfast_node_calls::audit;
use holdfast_node_calls::members::{
    auto_join, floor, node_id, polling, reachability, rebuilding, removal, roster, standbys, zones,
};
use holdfast_node_shard::write::{feature_level, sequencer};
use holdfast_node_shard::{Shard, lookup_cache};
use tokio::task::JoinHandle;

/// The pause between two rounds of routine background tasks, such as the scan for purges that are
/// due and for account restrictions that have ended.
const ROUTINE_TASK_INTERVAL: Duration = Duration::from_secs(5);
/// The pause between two trims of the change log, and of the audit log.
const HISTORY_TRIM_INTERVAL: Duration = Duration::from_secs(30);
/// The pause between two rounds of the background tasks that client requests may be waiting for.
const URGENT_TASK_INTERVAL: Duration = Duration::from_millis(100);

/// The function that runs one round (iteration) of a background task.
type TaskRoundFn = for<'a> fn(&'a Observer, &'a Task) -> BoxFuture<'a, Result<(), Failure>>;
/// A background task: its name in status and metrics, the nodes that run it, the pause after a
/// round, the throttle of its steps, and the round.
type TaskSpec = (&'static str, RunsOn, Duration, fn() -> Throttle, TaskRoundFn);

/// The tasks that bring a new or an old cluster to the floor. All others wait for it.
#[rustfmt::skip]
const TASKS_BELOW_FLOOR: &[TaskSpec] = &[
    ("default_realm", Leader, URGENT_TASK_INTERVAL, Throttle::deferrable,
        |_, task| bootstrap::create_default_realm(&task.writer).boxed()),
    // `Leader` would wait for a trusted clock, which the raise does not need.
    ("upgrade_floor", EveryNode, URGENT_TASK_INTERVAL, Throttle::deferrable,
        |parts, _| floor::raise_if_safe(&parts.members).boxed()),
];

#[rustfmt::skip]
const TASKS: &[TaskSpec] = &[
    ("log_clock", Leader, URGENT_TASK_INTERVAL, Throttle::deferrable,
        |_, task| log_clock::advance(&task.writer).boxed()),
    ("due_changes", UnfencedLeader, ROUTINE_TASK_INTERVAL, Throttle::with_deadline,
        |parts, task| due::execute_all_due_changes(&parts.calls, task).boxed()),
    ("session_expiry", UnfencedLeader, ROUTINE_TASK_INTERVAL, Throttle::with_deadline,
        |parts, task| due::expire_sessions(&parts.calls, task).boxed()),
    ("realm_purges", UnfencedLeader, ROUTINE_TASK_INTERVAL, Throttle::with_deadline,
        |_, task| realms::purge_due_realms(task).boxed()),
    ("retention", UnfencedLeader, ROUTINE_TASK_INTERVAL, Throttle::with_deadline,
        |_, task| privacy::retaining::apply_rules(task).boxed()),
    ("search_indexes", Leader, LOG_CLOCK_TICK, Throttle::deferrable,
        |_, task| indexing::build_indexes(task).boxed()),
    ("request_expiry", Leader, expiry::EXPIRE_INTERVAL, Throttle::with_deadline,
        |_, task| expiry::delete_expired_records(task).boxed()),
    ("change_log_trim", Leader, HISTORY_TRIM_INTERVAL, Throttle::with_deadline,
        |_, task| retention::trim_changes(task).boxed()),
    ("audit_log_trim", Leader, HISTORY_TRIM_INTERVAL, Throttle::with_deadline,
        |_, task| retention::trim_audit_log(task).boxed()),
    ("roster", Leader, LOG_CLOCK_TICK, Throttle::deferrable,
        |parts, _| roster::record_members(&parts.members).boxed()),
    ("leader_zone", Leader, LOG_CLOCK_TICK, Throttle::deferrable,
        |parts, _| zones::transfer_to_preferred_zone(&parts.members).boxed()),
    ("leader_handover", Leader, LOG_CLOCK_TICK, Throttle::deferrable,
        |parts, _| reachability::hand_over_if_unreachable(&parts.members).boxed()),
    ("rebuilt_nodes", Leader, LOG_CLOCK_TICK, Throttle::deferrable,
        |parts, _| rebuilding::reintegrate_rebuilt_nodes(&parts.members).boxed()),
    ("upgrade", Leader, ROUTINE_TASK_INTERVAL, Throttle::deferrable,
        |_, task| feature_level::finalize_if_due(&task.writer).boxed()),
    ("upgrade_counts", Leader, ROUTINE_TASK_INTERVAL, Throttle::deferrable,
        |_, task| migrations::backfill_storage_usage(task).boxed()),
    ("upgrade_passkeys", Leader, LOG_CLOCK_TICK, Throttle::deferrable,
        |_, task| migrations::backfill_passkey_lookups(task).boxed()),
    ("keys", Leader, LOG_CLOCK_TICK, Throttle::with_deadline,
        |parts, task| privacy::keys::advance_rotation(&parts.privacy, task).boxed()),
    ("sealing", Leader, LOG_CLOCK_TICK, Throttle::with_deadline,
        |_, task| privacy::visit::scan_rows(task).boxed()),
    ("log_redaction", Leader, LOG_CLOCK_TICK, Throttle::with_deadline,
        |parts, task| privacy::rounds::order_erasure_compaction_if_due(&parts.privacy, task).boxed()),
    ("pass_confirmation", Leader, LOG_CLOCK_TICK, Throttle::deferrable,
        |parts, _| privacy::rounds::mark_compacted_erasures(&parts.privacy).boxed()),
    ("pass", EveryNode, LOG_CLOCK_TICK, Throttle::with_long_steps,
        |parts, task| privacy::compaction::run(&parts.privacy, task).boxed()),
    ("log_reach", EveryNode, ROUTINE_TASK_INTERVAL, Throttle::deferrable,
        |parts, task| logs::measure_log_ages(parts, task).boxed()),
    ("scrubbing", EveryNode, LOG_CLOCK_TICK, Throttle::deferrable,
        |_, task| scrubbing::scrub(task).boxed()),
];

/// Starts all background tasks. A panic in one is fatal, because the node would slowly degrade
/// without it.
pub fn start(parts: &Arc<Observer>, health: &Health) -> Vec<JoinHandle<()>> {
    let (node, shard, writer) = (&parts.node, &parts.shard, &parts.writer);
    let (calls, members) = (&parts.calls, &parts.members);
    let mut tasks = Vec::new();
    let mut spawn =
        |what, task: BoxFuture<'static, ()>| tasks.push(tokio::spawn(node.fatal.clone().guard(what, task)));
    let repeat = |&(name, runs_on, pause, throttle, round): &TaskSpec| {
        let (parts, task) = (parts.clone(), parts.duties.add(name, runs_on, throttle(), writer));
        async move { task.repeat(pause, || round(&parts, &task)).await }.boxed()
    };
    for task in TASKS_BELOW_FLOOR {
        spawn(task.0, repeat(task));
    }
    let changing = TASKS.iter().map(|task| (task.0, repeat(task)));
    for (what, task) in changing.chain(loops_that_write(parts)) {
        let shard = shard.clone();
        let at_floor = async move {
            shard.wait_for_floor().await;
            task.await;
        };
        spawn(what, at_floor.boxed());
    }
    spawn("the sequencer", sequencer::run(writer.clone()).boxed());
    spawn("the budget", adjust_bulk_concurrency(shard.clone()).boxed());
    spawn(
        "the cache of lookups",
        lookup_cache::clear_periodically(shard.clone()).boxed(),
    );
    spawn("recovering", wait_for_log_reapplied(shard.clone()).boxed());
    let measure = measuring::measure_periodically(parts.clone());
    spawn("measuring", measure.boxed());
    spawn(
        "telling its health",
        health::update_periodically(parts.clone(), health.clone()).boxed(),
    );
    spawn(
        "comparing members",
        polling::poll_periodically(members.clone()).boxed(),
    );
    let check_id = node_id::stop_if_node_id_was_used(shard.clone());
    spawn("checking its id", check_id.boxed());
    spawn("asking to join", auto_join::join_via_seeds(shard.clone()).boxed());
    spawn(
        "asking about its removal",
        removal::poll_while_isolated(shard.clone()).boxed(),
    );
    spawn("the audit log", audit::flush_periodically(calls.clone()).boxed());
    let unwrapping = privacy::root_key::unwrap_keys(shard.clone());
    spawn("opening keys", unwrapping.boxed());
    spawn("tokens", privacy::root_key::renew_tokens(shard.clone()).boxed());
    if node.config.ledger_place().is_some() {
        spawn("the fence", fence::poll_for_fence(writer.clone()).boxed());
        spawn(
            "the note of the last stop",
            stopping::withdraw_stop_record_periodically(shard.clone()).boxed(),
        );
    }
    if node.tls.is_some() {
        spawn(
            "reading certificates",
            certificates::reload_periodically(shard.clone()).boxed(),
        );
    }
    tasks
}

/// The tasks with a loop of their own that change the membership or the backup location.
fn loops_that_write(parts: &Observer) -> Vec<(&'static str, BoxFuture<'static, ()>)> {
    let voters = standbys::maintain_voter_count(parts.calls.clone());
    let mut loops = vec![("the number of voters", voters.boxed())];
    if parts.node.config.ledger_place().is_some() {
        let copying = privacy::ledger::copy_periodically(parts.privacy.clone());
        loops.push(("the ledger", copying.boxed()));
    }
    if parts.node.config.backup.is_some() {
        loops.push((
            "archiving the log",
            backups::archive_log(parts.backups.clone()).boxed(),
        ));
        loops.push((
            "making backups",
            backups::make_full_backups(parts.backups.clone()).boxed(),
        ));
    }
    loops
}

/// Waits until this node has reapplied all writes that were acknowledged before it started. This
/// needs a leader, because the node's own log does not show which of its last entries were
/// committed.
async fn wait_for_log_reapplied(shard: Arc<Shard>) {
    if shard.group.wait_log_reapplied().await {
        shard.node.lifecycle.advance(Phase::Serving);
    }
}

/// Adjusts the concurrency limit for bulk work once per controller period.
async fn adjust_bulk_concurrency(shard: Arc<Shard>) {
    let mut controller = Controller::default();
    loop {
        let applied = shard.group.applied_index();
        tokio::time::sleep(budget::CONTROL_PERIOD).await;
        let conditions = ControllerInputs {
            backlog: shard.engine.backlog(),
            // Up to two applied log entries per period do not count as write load. Even an idle
            // cluster appends entries, for its clock and its audit log.
            follows_changes: !shard.leadership().is_me && shard.group.applied_index() > applied + 2,
        };
        controller.adjust_concurrency(&shard.node.budget, conditions);
        metrics::gauge!(BULK_WIDTH).set(shard.node.budget.concurrency());
    }
}
