//! The duties of a node besides requests. Each is a loop of its own that ends with the node.
//!
//! Duties of the leader only:
//! - create the default realm once
//! - advance the log clock while there are no writes. The log clock is the time that the log has
//!   reached. It decides when records expire and when accounts are purged
//! - expire request records, one range of buckets at a time
//! - purge accounts after their grace period, and end restrictions whose time is over
//! - trim the change log, and delete the progress of imports that have stopped
//! - build search indexes (`indexing`)
//! - record which nodes have joined
//! - delete old records of the audit log
//! - finish an upgrade in time (`feature_level`), give votes to spares (`spares`), and bring back
//!   nodes whose data was damaged (`rebuilding`)
//!
//! These duties change data only through the log, and only in the term in which this node leads. So
//! a deposed node that still believes that it leads does no harm.
//!
//! Duties of every node: measure the disk, compare clocks and states with its peers, look for
//! damage (`scrubbing`), keep alarms up to date, read certificates again (`certificates`), take
//! part in backups (`backups`), tell clients whether to use this node (`health`), and store the
//! records for the audit log (`audit`).

use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_accounts::normalize::NORMALIZER_VERSION;
use holdfast_accounts::{DueAction, DueKey, Lifecycle, Operation, Request};
use holdfast_consensus::EncodedCommand;
use holdfast_machine::{Body, Command, FEATURE_LEVEL, Reply, layout};
use holdfast_markers::{reached, unlucky};
use holdfast_storage::engine::{Direction, EngineError, Stall, View};
use holdfast_storage::{command, schema};
use holdfast_types::{Actor, Bucket, Caller, Family, Millis};
use holdfast_wire::status::Reason;
use holdfast_wire::v1;
use tokio::time::Instant;

use crate::base::alarms::Condition;
use crate::base::deadline::Deadline;
use crate::base::lifecycle::Phase;
use crate::base::metric_definitions::{PURGED_ACCOUNTS_TOTAL, PURGES_FAILED_TOTAL};
use crate::calls::access;
use crate::calls::audit;
use crate::calls::call::{Call, THE_CLUSTER};
use crate::core::Core;
use crate::duties::backups;
use crate::duties::certificates;
use crate::duties::indexing;
use crate::duties::retention;
use crate::duties::scrubbing;
use crate::members::comparison;
use crate::members::joining;
use crate::members::rebuilding;
use crate::members::replicas;
use crate::members::roster;
use crate::members::spares;
use crate::observe::gauges::{self, Gauges};
use crate::observe::health;
use crate::observe::stragglers::Stragglers;
use crate::shard::realms;
use crate::transport::Health;
use crate::write::feature_level;
use crate::write::sequencer;
use crate::write::write_path;

/// How long one proposal of a duty may take.
const DUTY_PROPOSAL_TIMEOUT: Duration = Duration::from_secs(30);
/// The log clock advances at least this often.
const TICK: Duration = Duration::from_secs(1);
/// Pause between two sweeps for due purges and restrictions, and between two updates of the roster.
const SWEEP: Duration = Duration::from_secs(5);
/// Maximum number of due changes in one sweep.
const DUE_MAX: usize = 1_000;
/// Pause between two steps of expiry. All buckets are visited once in `EXPIRE * EXPIRE_STEPS`.
const EXPIRE: Duration = Duration::from_secs(4);
/// Number of steps in which all buckets are visited.
const EXPIRE_STEPS: u16 = 16;
/// Pause between two trims of history.
const TRIM: Duration = Duration::from_secs(30);
/// The progress of an import is deleted if it has not changed for this long.
const IMPORT_REST_MS: u64 = 30 * 86_400_000;
/// Maximum number of imports deleted in one step.
const IMPORTS_MAX: usize = 200;
/// Pause between two measurements of this node.
const MEASURE: Duration = Duration::from_secs(1);

/// Starts all duties.
pub(crate) fn start(core: &Arc<Core>, health: &Health) -> Vec<tokio::task::JoinHandle<()>> {
    let mut duties = leader_duties(core);
    duties.extend([
        duty(core, "the sequencer", sequencer::run(core.clone())),
        duty(core, "recovering", recover(core.clone())),
        duty(core, "measuring", measure(core.clone())),
        duty(
            core,
            "telling its health",
            health::keep_up_to_date(core.clone(), health.clone()),
        ),
        duty(core, "comparing members", comparison::repeat(core.clone())),
        duty(core, "looking for damage", scrubbing::repeat(core.clone())),
        duty(core, "joining", joining::until_joined(core.clone())),
        duty(core, "the audit log", audit::keep(core.clone())),
    ]);
    if core.tls.is_some() {
        let reading = certificates::keep_up_to_date(core.clone());
        duties.push(duty(core, "reading certificates", reading));
    }
    if core.config.backup.is_some() {
        duties.push(duty(
            core,
            "archiving the log",
            backups::archive_log(core.clone()),
        ));
        let making = backups::make_full_backups(core.clone());
        duties.push(duty(core, "making backups", making));
    }
    duties
}

/// Starts the duties of the leader only. They do nothing while another node leads.
fn leader_duties(core: &Arc<Core>) -> Vec<tokio::task::JoinHandle<()>> {
    vec![
        duty(core, "founding the realm", {
            lead(core.clone(), TICK, |core| async move { found_realm(&core).await })
        }),
        duty(core, "the log clock", {
            lead(core.clone(), TICK, |core| async move { tick(&core).await })
        }),
        duty(core, "due changes of accounts", {
            lead(core.clone(), SWEEP, |core| async move { make_due(&core).await })
        }),
        duty(core, "trimming history", {
            lead(core.clone(), TRIM, |core| async move { trim(&core).await })
        }),
        duty(core, "building search indexes", {
            lead(
                core.clone(),
                TICK,
                |core| async move { indexing::sweep(&core).await },
            )
        }),
        duty(core, "the roster", {
            lead(
                core.clone(),
                SWEEP,
                |core| async move { roster::keep(&core).await },
            )
        }),
        duty(core, "finishing upgrades", {
            lead(core.clone(), SWEEP, |core| async move {
                feature_level::finalize_in_time(&core).await
            })
        }),
        duty(core, "the number of voters", spares::keep(core.clone())),
        duty(core, "bringing rebuilt nodes back", {
            lead(core.clone(), TICK, |core| async move {
                rebuilding::bring_back(&core).await
            })
        }),
        duty(core, "expiring requests", expire(core.clone())),
        duty(core, "trimming the audit log", {
            lead(core.clone(), TRIM, |core| async move { audit::trim(&core).await })
        }),
    ]
}

/// Starts a duty. A panic in it is fatal, because the node would slowly degrade without the duty.
fn duty(
    core: &Core,
    what: &'static str,
    task: impl Future<Output = ()> + Send + 'static,
) -> tokio::task::JoinHandle<()> {
    // Boxed. Otherwise the code that runs a task would be compiled for each duty.
    let task: BoxFuture<'static, ()> = Box::pin(task);
    tokio::spawn(core.fatal.clone().guard(what, task))
}

/// Repeats a duty while this node leads and its clock can be trusted.
async fn lead<F, W>(core: Arc<Core>, every: Duration, duty: F)
where
    F: Fn(Arc<Core>) -> W,
    W: Future<Output = ()>,
{
    let mut leadership = core.group.leadership();
    loop {
        if leadership.wait_for(|now| now.is_me && now.ready).await.is_err() {
            return;
        }
        if core.clock_guard.trusted() {
            duty(core.clone()).await;
        }
        tokio::time::sleep(every).await;
    }
}

/// Proposes a change that needs no answer. Returns whether it took effect.
async fn propose(core: &Core, body: Body) -> bool {
    let Ok(term) = write_path::leading(core) else {
        return false;
    };
    let outcome = match body {
        Body::Mutate(mutation) => write_path::propose(core, mutation, term, ()).await,
        body => {
            let command = Command {
                epoch: core.group.state().epoch,
                wall: core.wall(),
                body,
            };
            let encoded = EncodedCommand(command::encode(&command));
            let deadline = Instant::now() + DUTY_PROPOSAL_TIMEOUT;
            core.group.propose(encoded, term, deadline).await
        }
    };
    match outcome {
        Ok(committed) => matches!(committed.reply, Reply::Applied { .. }),
        Err(error) => {
            reached!("background.proposal-failed");
            tracing::debug!(%error, "a background proposal failed");
            false
        }
    }
}

async fn found_realm(core: &Core) {
    match schema::realm::read(&*core.group.view(), realms::DEFAULT) {
        Ok(Some(_)) => return,
        Ok(None) => {}
        Err(error) => return drop(core.stop_on_unreadable_row(&error)),
    }
    let founding = if unlucky!("founding.by-the-first-release") {
        // The simulation imitates clusters whose upgrade from that release is unfinished.
        realms::found_default(1, 1)
    } else {
        // A new cluster has no earlier release to go back to. With the level of this release, no
        // member stores identifiers by the rules of the first one.
        let deadline = Deadline::after(DUTY_PROPOSAL_TIMEOUT);
        let oldest_normalizer = match feature_level::finalize(core, deadline).await {
            Ok(_) => NORMALIZER_VERSION,
            // A founder runs the first release, or has not been started yet.
            Err(failure) if failure.reason() == Reason::UpgradeUnfinished => 1,
            // This duty, or that of the next leader, tries again.
            Err(_) => return,
        };
        realms::found_default(oldest_normalizer, FEATURE_LEVEL)
    };
    match founding {
        Ok(mutation) => {
            if propose(core, Body::Mutate(mutation)).await {
                tracing::info!("the default realm was created");
            }
        }
        Err(error) => core.fatal.report(format!(
            "the operating system provides no random numbers: {error}"
        )),
    }
}

/// Advances the log clock if no write has done so.
async fn tick(core: &Core) {
    let behind = core
        .clock
        .now()
        .0
        .saturating_sub(core.group.state().stamp.millis().0);
    if Duration::from_millis(behind) >= TICK {
        propose(core, Body::Tick).await;
    }
}

/// Purges accounts whose grace period is over, and ends restrictions whose time is over.
async fn make_due(core: &Arc<Core>) {
    let now = core.group.state().stamp.millis();
    let view = core.group.view();
    let due: Result<Vec<_>, _> = schema::due::dues_until(&*view, now).take(DUE_MAX).collect();
    drop(view);
    let due = match due {
        Ok(due) => due,
        Err(error) => return drop(core.stop_on_unreadable_row(&error)),
    };
    for row in due {
        let action = row.action.value;
        let (realm, account) = (row.realm, row.key.subject.clone());
        let request = due_request(row);
        let call = Call::of_the_cluster(DUTY_PROPOSAL_TIMEOUT);
        match write_path::run(core, request, &call, None).await {
            Ok(_) if action == DueAction::PurgeAccount => {
                reached!("background.purged");
                metrics::counter!(PURGED_ACCOUNTS_TOTAL).increment(1);
                audit::purged_in_time(core, &call, realm, &account);
            }
            Ok(_) => {}
            // The next leader makes the change, or this node does later.
            Err(failure) if failure.may_have_applied() || not_now(failure.reason()) => {
                reached!("background.purge-put-off");
                tracing::debug!(reason = ?failure.reason(), ?action, "a due change did not complete; the next sweep retries it");
                return;
            }
            // One account that cannot be changed must not block the others.
            Err(failure) => {
                if action == DueAction::PurgeAccount {
                    metrics::counter!(PURGES_FAILED_TOTAL).increment(1);
                }
                tracing::warn!(reason = ?failure.reason(), ?action, "a due change of an account failed; the next sweep retries it");
            }
        }
    }
}

/// The request that carries out a due change.
fn due_request(row: schema::due::DueRow) -> Request {
    let DueKey {
        deadline, subject, ..
    } = row.key;
    let (operation, reason) = match row.action.value {
        DueAction::PurgeAccount => (Operation::Purge { deadline }, "the grace period is over"),
        DueAction::EndRestrictions => (
            Operation::Lifecycle(Lifecycle::EndRestrictions { deadline }),
            "the time of the restriction is over",
        ),
        DueAction::EndMerge => (
            Operation::Lifecycle(Lifecycle::EndMerge { deadline }),
            "the time to undo the merge is over",
        ),
    };
    Request {
        realm: row.realm,
        caller: Caller::new(THE_CLUSTER),
        actor: Actor {
            reason: reason.into(),
            ..Actor::default()
        },
        request_id: None,
        account: subject,
        operation,
    }
}

/// Whether a failure concerns only the current state of this node, not the request.
fn not_now(reason: Reason) -> bool {
    matches!(
        reason,
        Reason::NotLeader
            | Reason::NoLeader
            | Reason::NodeNotServing
            | Reason::ClockSkew
            | Reason::Overloaded
            | Reason::DeadlineExceeded
    )
}

/// Expires request records, a range of buckets at a time.
async fn expire(core: Arc<Core>) {
    let mut step = 0;
    let width = Bucket::COUNT / EXPIRE_STEPS;
    let mut leadership = core.group.leadership();
    loop {
        if leadership.wait_for(|now| now.is_me && now.ready).await.is_err() {
            return;
        }
        if let Some(before) = request_horizon(&core) {
            let (first, last) = (Bucket(step * width), Bucket(step * width + width - 1));
            match any_request_before(&*core.group.view(), before, first, last) {
                Ok(true) => drop(propose(&core, Body::ExpireRequests { before, first, last }).await),
                Ok(false) => {}
                Err(error) => drop(core.stop_on_unreadable_row(&error)),
            }
            step = (step + 1) % EXPIRE_STEPS;
        }
        tokio::time::sleep(EXPIRE).await;
    }
}

/// Whether these buckets have the record of a request whose id was created before `before`. Without
/// such a record, the leader proposes no deletion. A deletion would also make replicas refuse all
/// requests of that age, which is necessary only if records were deleted.
fn any_request_before(
    view: &dyn View,
    before: Millis,
    first: Bucket,
    last: Bucket,
) -> Result<bool, EngineError> {
    for bucket in (first.0..=last.0).map(Bucket) {
        let from = layout::request_birth_key(bucket, Millis(0));
        let to = layout::request_birth_key(bucket, before);
        let (from, to) = (Bound::Included(&from[..]), Bound::Excluded(&to[..]));
        let oldest = view.scan(Family::Request, from, to, Direction::Forward).next();
        if oldest.transpose()?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Requests whose ids were created before this time are outside every realm's request window, so
/// their records can be deleted. Records are kept a little longer than promised, so that a retry at
/// the very end of the window still finds its record. `None`: there is no realm yet, or the log
/// clock has not passed the first request window.
fn request_horizon(core: &Core) -> Option<Millis> {
    let view = core.group.view();
    let mut window_ms = None;
    for realm in schema::realm::all(&*view) {
        match realm {
            Ok(realm) => window_ms = window_ms.max(Some(realm.value.config.request_window_ms)),
            Err(error) => {
                drop(core.stop_on_unreadable_row(&error));
                return None;
            }
        }
    }
    let window_ms = window_ms?;
    let horizon = core
        .group
        .state()
        .stamp
        .millis()
        .minus(window_ms + window_ms / 10);
    (horizon > Millis(0)).then_some(horizon)
}

/// Deletes changes that are no longer kept, and the progress of imports that have stopped.
async fn trim(core: &Core) {
    let by_entries = match core.config.history.change_entries {
        0 => 0,
        limit => core.group.index_before_newest(limit),
    };
    let view = core.group.view_at();
    let kept = view.and_then(|(view, applied)| retention::first_kept(&*view, applied, by_entries));
    match kept {
        Ok(Some(index)) => drop(propose(core, Body::TrimChanges { index }).await),
        Ok(None) => {}
        Err(error) => drop(core.stop_on_unreadable_row(&error)),
    }
    let before = core.group.state().stamp.millis().minus(IMPORT_REST_MS);
    match schema::import::forget(&*core.group.view(), before, IMPORTS_MAX) {
        Ok(Some(mutation)) => drop(propose(core, Body::Mutate(mutation)).await),
        Ok(None) => {}
        Err(error) => drop(core.stop_on_unreadable_row(&error)),
    }
}

/// Waits until this node has reapplied everything that was acknowledged before it started. It needs
/// a leader for this, because its own log does not show which of the last entries were committed.
async fn recover(core: Arc<Core>) {
    if core.group.recovered().await {
        core.lifecycle.advance(Phase::Serving);
    }
}

/// Measures the disk, and keeps alarms and gauges up to date.
async fn measure(core: Arc<Core>) {
    let mut gauges = Gauges::default();
    let mut stragglers = Stragglers::default();
    loop {
        match core.engine.usage() {
            Ok(usage) => core.disk.measured(&usage),
            Err(error) => core.fatal.report(error.to_string()),
        }
        core.alarms
            .update(core.clock.now(), conditions(&core, &mut stragglers));
        gauges.record(&core);
        core.load.copy();
        core.slow_requests.next_second();
        core.watchers.record(core.group.state().stamp.millis());
        certificates::record(&core);
        backups::record(&core);
        tokio::select! {
            biased;
            () = core.lifecycle.reached(Phase::Stopping) => return,
            () = tokio::time::sleep(MEASURE) => {}
        }
    }
}

/// The conditions that an operator should look at now.
fn conditions(core: &Core, stragglers: &mut Stragglers) -> Vec<Condition> {
    let mut found = Vec::new();
    let mut raise = |kind, member, what| found.push(Condition { kind, member, what });
    let status = core.group.status();
    if let Some(message) = core.disk.alarm() {
        raise(v1::AlarmKind::DiskFull, None, message);
    }
    let is_new = core.started.elapsed() < Duration::from_millis(gauges::patience_ms(core));
    if core.group.confirmed_leader().is_none() && !status.members.is_empty() && !is_new {
        let what = "no majority of the voters confirms a leader, so nothing can be written; check that more than half of them are running";
        raise(v1::AlarmKind::NoLeader, None, what.to_owned());
    }
    if !core.clock_guard.trusted() {
        let ahead = core.clock_guard.offset_ms();
        let what =
            format!("this node's clock is {ahead} ms ahead of its peers' clocks; check time synchronisation");
        raise(v1::AlarmKind::ClockSkew, None, what);
    }
    if let Some(age_ms) = status
        .sync_age_ms
        .filter(|age_ms| *age_ms > core.config.raft.election_timeout_ms_max)
    {
        let what = format!("a disk sync has been running for {age_ms} ms");
        raise(v1::AlarmKind::DiskSlow, None, what);
    }
    if core.engine.stall() != Stall::None {
        let what = "the storage engine is delaying writes";
        raise(v1::AlarmKind::WriteStall, None, what.to_owned());
    }
    found.extend(replicas::conditions(core));
    found.extend(stragglers.conditions(core, &status));
    found.extend(certificates::conditions(core));
    found.extend(backups::condition(core));
    found.extend(access::conditions(core));
    found.extend(rebuilding::condition(core));
    found
}

#[cfg(test)]
mod tests {
    use holdfast_storage::engine::{Batch, Engine};
    use holdfast_storage::faulty::FaultyDisk;

    use super::*;

    #[test]
    fn expiry_finds_old_requests_only_in_its_buckets() {
        let engine = FaultyDisk::new(1).open().unwrap();
        let (first, last) = (Bucket(16), Bucket(31));
        let any = |before| any_request_before(&*engine.view(), Millis(before), first, last).unwrap();
        assert!(!any(1_000));
        let mut batch = Batch::default();
        for (bucket, birth) in [(15, 1), (32, 1), (20, 500)] {
            let key = layout::request_birth_key(Bucket(bucket), Millis(birth));
            batch.put(Family::Request, key, vec![1]);
        }
        engine.write(batch).unwrap();
        assert!(!any(500), "the other buckets are not asked about");
        assert!(any(501));
    }
}
