//! Starts the background tasks of a node. Each is a separate loop that ends with the node.
//!
//! Rust compiles an `async fn` in the crate that polls it. So this crate compiles all these tasks
//! in parallel with the handlers, and a change to a handler does not rebuild them.
#![forbid(unsafe_code)]

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use holdfast_node_base::budget::{self, Conditions, Lane, Steering};
use holdfast_node_base::failure::Failure;
use holdfast_node_base::lifecycle::Phase;
use holdfast_node_base::metric_definitions::BULK_WIDTH;
use holdfast_node_calls::audit;
use holdfast_node_duties::runner::RunsOn::{EveryNode, Leader, UnfencedLeader};
use holdfast_node_duties::runner::{Duty, RunsOn};
use holdfast_node_duties::{
    TICK, backups, certificates, due, expiry, fence, founding, indexing, log_clock, privacy, realms,
    retention, scrubbing, stopping, upgrades,
};
use holdfast_node_members::{
    applying, comparison, contacts, numbering, rebuilding, removal, roster, spares, zones,
};
use holdfast_node_observe::{Observer, health, logs, measuring};
use holdfast_node_shard::{Shard, lookups};
use holdfast_node_transport::Health;
use holdfast_node_write::{feature_level, sequencer};
use tokio::task::JoinHandle;

/// Pause between two sweeps for due purges and restrictions.
const DUE_INTERVAL: Duration = Duration::from_secs(5);
/// Pause between two trims of history.
const TRIM_INTERVAL: Duration = Duration::from_secs(30);
/// The pause between rounds of the tasks that requests wait for.
const SHORT_INTERVAL: Duration = Duration::from_millis(100);

/// One round of a background task.
type Round = for<'a> fn(&'a Observer, &'a Duty) -> BoxFuture<'a, Result<(), Failure>>;
/// A background task: its name in status and metrics, the nodes that run it, the pause after a
/// round, the lane of its steps, and the round.
type DutySpec = (&'static str, RunsOn, Duration, fn() -> Lane, Round);

#[rustfmt::skip]
const DUTIES: &[DutySpec] = &[
    ("default_realm", Leader, SHORT_INTERVAL, Lane::deferrable,
        |_, duty| founding::create_default_realm(&duty.writer).boxed()),
    ("log_clock", Leader, SHORT_INTERVAL, Lane::deferrable,
        |_, duty| log_clock::keep(&duty.writer).boxed()),
    ("due_changes", UnfencedLeader, DUE_INTERVAL, Lane::with_deadline,
        |parts, duty| due::make_due(&parts.calls, duty).boxed()),
    ("session_expiry", UnfencedLeader, DUE_INTERVAL, Lane::with_deadline,
        |parts, duty| due::expire_sessions(&parts.calls, duty).boxed()),
    ("realm_purges", UnfencedLeader, DUE_INTERVAL, Lane::with_deadline,
        |_, duty| realms::purge_due(duty).boxed()),
    ("retention", UnfencedLeader, DUE_INTERVAL, Lane::with_deadline,
        |_, duty| privacy::retaining::lead(duty).boxed()),
    ("search_indexes", Leader, TICK, Lane::deferrable,
        |_, duty| indexing::sweep(duty).boxed()),
    ("request_expiry", Leader, expiry::EXPIRE_INTERVAL, Lane::with_deadline,
        |_, duty| expiry::expire(duty).boxed()),
    ("change_log_trim", Leader, TRIM_INTERVAL, Lane::with_deadline,
        |_, duty| retention::trim(duty).boxed()),
    ("audit_log_trim", Leader, TRIM_INTERVAL, Lane::with_deadline,
        |_, duty| retention::trim_audit_log(duty).boxed()),
    ("roster", Leader, TICK, Lane::deferrable,
        |parts, _| roster::keep(&parts.members).boxed()),
    ("leader_zone", Leader, TICK, Lane::deferrable,
        |parts, _| zones::prefer(&parts.members).boxed()),
    ("leader_handover", Leader, TICK, Lane::deferrable,
        |parts, _| contacts::hand_over_if_unreachable(&parts.members).boxed()),
    ("rebuilt_nodes", Leader, TICK, Lane::deferrable,
        |parts, _| rebuilding::reintegrate(&parts.members).boxed()),
    ("upgrade", Leader, DUE_INTERVAL, Lane::deferrable,
        |_, duty| feature_level::finalize_in_time(&duty.writer).boxed()),
    ("upgrade_counts", Leader, DUE_INTERVAL, Lane::deferrable,
        |_, duty| upgrades::count_accounts(duty).boxed()),
    ("upgrade_passkeys", Leader, TICK, Lane::deferrable,
        |_, duty| upgrades::claim_passkeys(duty).boxed()),
    ("keys", Leader, TICK, Lane::with_deadline,
        |parts, duty| privacy::keys::lead(&parts.privacy, duty).boxed()),
    ("sealing", Leader, TICK, Lane::with_deadline,
        |parts, duty| privacy::visit::lead(&parts.privacy, duty).boxed()),
    ("log_redaction", Leader, TICK, Lane::with_deadline,
        |parts, duty| privacy::rounds::order(&parts.privacy, duty).boxed()),
    ("pass_confirmation", Leader, TICK, Lane::deferrable,
        |parts, _| privacy::rounds::confirm(&parts.privacy).boxed()),
    ("pass", EveryNode, TICK, Lane::with_long_steps,
        |parts, duty| privacy::pass::round(&parts.privacy, duty).boxed()),
    ("log_reach", EveryNode, DUE_INTERVAL, Lane::deferrable,
        |parts, duty| logs::measure(parts, duty).boxed()),
    ("scrubbing", EveryNode, TICK, Lane::deferrable,
        |_, duty| scrubbing::round(duty).boxed()),
];

/// Starts all background tasks. A panic in one is fatal, because the node would slowly degrade
/// without it.
pub fn start(parts: &Arc<Observer>, health: &Health) -> Vec<JoinHandle<()>> {
    let Observer {
        node,
        shard,
        writer,
        calls,
        members,
        backups,
        ..
    } = &**parts;
    let mut tasks = Vec::new();
    let mut spawn =
        |what, task: BoxFuture<'static, ()>| tasks.push(tokio::spawn(node.fatal.clone().guard(what, task)));
    for &(name, runs_on, pause, lane, round) in DUTIES {
        let (parts, duty) = (parts.clone(), parts.duties.add(name, runs_on, lane(), writer));
        spawn(
            name,
            async move { duty.repeat(pause, || round(&parts, &duty)).await }.boxed(),
        );
    }
    spawn("the number of voters", spares::keep(calls.clone()).boxed());
    spawn("the sequencer", sequencer::run(writer.clone()).boxed());
    spawn("the budget", steer(shard.clone()).boxed());
    spawn("the cache of lookups", lookups::expire(shard.clone()).boxed());
    spawn("recovering", recover(shard.clone()).boxed());
    spawn("measuring", measuring::measure(parts.clone()).boxed());
    spawn(
        "telling its health",
        health::keep_up_to_date(parts.clone(), health.clone()).boxed(),
    );
    spawn("comparing members", comparison::repeat(members.clone()).boxed());
    spawn(
        "checking its id",
        numbering::ask_until_added(shard.clone()).boxed(),
    );
    spawn("asking to join", applying::apply(shard.clone()).boxed());
    spawn(
        "asking about its removal",
        removal::ask_while_cut_off(shard.clone()).boxed(),
    );
    spawn("the audit log", audit::keep(calls.clone()).boxed());
    spawn(
        "opening keys",
        privacy::root_key::keep_open(shard.clone()).boxed(),
    );
    spawn("tokens", privacy::root_key::keep_tokens(shard.clone()).boxed());
    if node.config.ledger_place().is_some() {
        spawn("the ledger", privacy::ledger::keep(parts.privacy.clone()).boxed());
        spawn("the fence", fence::watch(writer.clone()).boxed());
        spawn(
            "the note of the last stop",
            stopping::keep_withdrawn(shard.clone()).boxed(),
        );
    }
    if node.tls.is_some() {
        spawn(
            "reading certificates",
            certificates::keep_up_to_date(shard.clone()).boxed(),
        );
    }
    if node.config.backup.is_some() {
        spawn("archiving the log", backups::archive_log(backups.clone()).boxed());
        spawn(
            "making backups",
            backups::make_full_backups(backups.clone()).boxed(),
        );
    }
    tasks
}

/// Waits until this node has reapplied everything that was acknowledged before it started. It needs
/// a leader for this, because its own log does not show which of the last entries were committed.
async fn recover(shard: Arc<Shard>) {
    if shard.group.recovered().await {
        shard.node.lifecycle.advance(Phase::Serving);
    }
}

/// Adjusts the budget for bulk work once per period.
async fn steer(shard: Arc<Shard>) {
    let mut steering = Steering::default();
    loop {
        let applied = shard.group.applied_index();
        tokio::time::sleep(budget::PERIOD).await;
        let conditions = Conditions {
            backlog: shard.engine.backlog(),
            // Even an idle cluster has a few entries, for its clock and its audit log.
            follows_changes: !shard.leadership().is_me && shard.group.applied_index() > applied + 2,
        };
        steering.steer(&shard.node.budget, conditions);
        metrics::gauge!(BULK_WIDTH).set(shard.node.budget.width());
    }
}
