//! Starts the tasks of a node besides requests. Each is a loop of its own that ends with the node.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::task::JoinHandle;

use crate::base::budget::{self, Conditions, Steering};
use crate::base::lifecycle::Phase;
use crate::calls::audit;
use crate::duties::{
    self, TICK, backups, certificates, due, expiry, founding, indexing, privacy, realms, retention, scrubbing,
};
use crate::members::{applying, comparison, contacts, numbering, rebuilding, removal, roster, spares, zones};
use crate::metric_definitions::BULK_WIDTH;
use crate::observe::{Observer, health, measuring};
use crate::shard::Shard;
use crate::transport::Health;
use crate::write::{feature_level, sequencer};

/// Pause between two sweeps for due purges and restrictions.
const SWEEP: Duration = Duration::from_secs(5);
/// Pause between two trims of history.
const TRIM: Duration = Duration::from_secs(30);

/// One round of a duty.
type Round = fn(&Observer) -> BoxFuture<'_, ()>;

/// The rounds that the leader repeats, each with its name and the pause after it.
const LEADER_ROUNDS: [(&str, Duration, Round); 18] = [
    ("founding the realm", Duration::from_millis(100), |parts| {
        founding::found_realm(&parts.writer).boxed()
    }),
    ("the log clock", Duration::from_millis(100), |parts| {
        duties::tick(&parts.writer).boxed()
    }),
    ("due changes of accounts", SWEEP, |parts| {
        due::make_due(&parts.calls, &parts.streams.node.budget).boxed()
    }),
    ("purging realms", SWEEP, |parts| {
        realms::purge_due(&parts.writer, &parts.streams.node.budget).boxed()
    }),
    ("counting older accounts", SWEEP, |parts| {
        realms::count_older(&parts.writer, &parts.streams.node.budget).boxed()
    }),
    ("trimming history", TRIM, |parts| {
        retention::trim(&parts.writer).boxed()
    }),
    ("building search indexes", TICK, |parts| {
        indexing::sweep(&parts.writer, &parts.streams.node.budget).boxed()
    }),
    ("the roster", TICK, |parts| roster::keep(&parts.members).boxed()),
    ("the leader's zone", TICK, |parts| {
        zones::prefer(&parts.members).boxed()
    }),
    ("the way to the leader", TICK, |parts| {
        contacts::hand_over_if_unreachable(&parts.members).boxed()
    }),
    ("finishing upgrades", SWEEP, |parts| {
        feature_level::finalize_in_time(&parts.writer).boxed()
    }),
    ("bringing rebuilt nodes back", TICK, |parts| {
        rebuilding::bring_back(&parts.members).boxed()
    }),
    ("trimming the audit log", TRIM, |parts| {
        audit::trim(&parts.writer).boxed()
    }),
    // After a failure, the next round of each of these continues.
    ("the keys", TICK, |parts| {
        privacy::keys::lead(&parts.privacy).map(drop).boxed()
    }),
    ("visiting all rows", TICK, |parts| {
        privacy::visit::lead(&parts.privacy).map(drop).boxed()
    }),
    ("ordering passes", TICK, |parts| {
        privacy::rounds::order(&parts.privacy).map(drop).boxed()
    }),
    ("confirming passes", TICK, |parts| {
        privacy::rounds::confirm(&parts.privacy).map(drop).boxed()
    }),
    ("retention", SWEEP, |parts| {
        privacy::retaining::lead(&parts.privacy).map(drop).boxed()
    }),
];

/// Starts all duties. A panic in one is fatal, because the node would slowly degrade without it.
pub(super) fn start(parts: &Arc<Observer>, health: &Health) -> Vec<JoinHandle<()>> {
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
    for (what, pause, round) in LEADER_ROUNDS {
        spawn(what, lead(parts.clone(), pause, round).boxed());
    }
    spawn("the number of voters", spares::keep(calls.clone()).boxed());
    spawn("expiring requests", expiry::expire(shard.clone()).boxed());
    spawn("the sequencer", sequencer::run(writer.clone()).boxed());
    spawn("the budget", steer(shard.clone()).boxed());
    spawn("recovering", recover(shard.clone()).boxed());
    spawn("measuring", measuring::measure(parts.clone()).boxed());
    spawn(
        "telling its health",
        health::keep_up_to_date(parts.clone(), health.clone()).boxed(),
    );
    spawn("comparing members", comparison::repeat(members.clone()).boxed());
    spawn("looking for damage", scrubbing::repeat(shard.clone()).boxed());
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
    spawn("passes", privacy::pass::repeat(parts.privacy.clone()).boxed());
    if node.config.ledger_place().is_some() {
        spawn("the ledger", privacy::ledger::keep(parts.privacy.clone()).boxed());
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

/// Repeats a round while this node leads and its clock can be trusted.
async fn lead(parts: Arc<Observer>, pause: Duration, round: Round) {
    let mut leadership = parts.shard.group.leadership();
    while leadership.wait_for(|now| now.is_me && now.ready).await.is_ok() {
        if parts.node.clock_guard.trusted() {
            round(&parts).await;
        }
        tokio::time::sleep(pause).await;
    }
}

/// Waits until this node has reapplied everything that was acknowledged before it started. It needs
/// a leader for this, because its own log does not show which of the last entries were committed.
async fn recover(shard: Arc<Shard>) {
    if shard.group.recovered().await {
        shard.node.lifecycle.advance(Phase::Serving);
    }
}

/// Keeps the budget for bulk work up to date.
async fn steer(shard: Arc<Shard>) {
    let mut steering = Steering::new();
    loop {
        let applied = shard.group.applied_index();
        tokio::time::sleep(budget::PERIOD).await;
        let conditions = Conditions {
            backlog: shard.engine.backlog(),
            // An idle cluster has entries for its clock and its audit log.
            follows_changes: !shard.leadership().is_me && shard.group.applied_index() > applied + 2,
        };
        steering.steer(&shard.node.budget, conditions);
        metrics::gauge!(BULK_WIDTH).set(shard.node.budget.width());
    }
}
