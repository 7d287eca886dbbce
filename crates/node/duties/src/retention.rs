//! Deletes the changes, login events and audit records that are no longer kept, and the progress of
//! imports that have stopped.

use holdfast_machine::{Body, EventLog, Mutation};
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::SHARD;
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema;
use holdfast_storage::schema::change::ChangeLog;
use holdfast_types::{AuditKind, Millis, RealmConfig};

use super::propose;
use super::runner::{ScanStep, Task};

const DAY_MS: u64 = 86_400_000;

/// The progress row of an import is deleted if it has not changed for this long.
const IMPORT_IDLE_MS: u64 = 30 * DAY_MS;

/// Maximum number of imports deleted in one step.
const IMPORTS_DELETED_PER_STEP_MAX: usize = 200;

/// Maximum number of rows of the audit log deleted in one step.
const AUDIT_ROWS_DELETED_PER_STEP_MAX: usize = 500;

/// Deletes the audit records that are too old, or that exceed the size limit of their kind.
pub(crate) async fn trim_audit_log(task: &Task) -> Result<(), Failure> {
    for kind in AuditKind::ALL {
        let (days, mib) = task.shard.node.config.audit.limits(kind);
        // Stop after a step that deleted less than the maximum, because a busy audit log always has
        // a little more to delete.
        let trimmed = task.scan(false, move |input, is_done| {
            if *is_done {
                return Ok(None);
            }
            let oldest = input.safe_time.minus(days * DAY_MS);
            let writes = schema::audit::expired(
                &*input.view,
                kind,
                oldest,
                mib << 20,
                AUDIT_ROWS_DELETED_PER_STEP_MAX,
            )?;
            *is_done = writes.len() < AUDIT_ROWS_DELETED_PER_STEP_MAX;
            Ok((!writes.is_empty()).then(|| {
                ScanStep::write(Mutation {
                    writes,
                    ..Mutation::default()
                })
            }))
        });
        trimmed.await?;
    }
    Ok(())
}

/// Deletes events that are no longer kept, and the progress of imports that have stopped.
pub(crate) async fn trim_changes(task: &Task) -> Result<(), Failure> {
    let shard = &task.shard;
    let by_entries = match shard.node.config.history.change_entries {
        0 => 0,
        limit => shard.group.index_before_newest(limit),
    };
    for (log, by_entries) in [(EventLog::Changes, by_entries), (EventLog::Logins, 0)] {
        let (view, applied) = shard
            .group
            .view_at()
            .map_err(|error| shard.stop_on_unreadable_row(&error))?;
        let first =
            task.read(move |input| first_retained_index(&*view, log, applied, by_entries, input.safe_time));
        if let Some(index) = first.await? {
            let body = match log {
                EventLog::Changes => Body::TrimChanges { index },
                EventLog::Logins => Body::TrimLogins { index },
            };
            task.writer.with_sequencer_paused(propose(shard, body)).await?;
        }
    }
    task.scan((), |input, ()| {
        let before = input.safe_time.minus(IMPORT_IDLE_MS);
        Ok(schema::import::forget(&*input.view, before, IMPORTS_DELETED_PER_STEP_MAX)?.map(ScanStep::write))
    })
    .await
}

/// How long a log's events are kept in milliseconds, and how many bytes of them. All realms share
/// each log, so the largest limits apply.
fn limits(view: &dyn View, log: EventLog) -> Result<(u64, u64), EngineError> {
    let realms = schema::realm::all(view).map(|realm| Ok(realm?.value.config));
    let mut configs = realms.collect::<Result<Vec<_>, EngineError>>()?;
    // The defaults of a realm without login events must not outweigh the choice of one with them.
    if log == EventLog::Logins && configs.iter().any(RealmConfig::records_login_events) {
        configs.retain(RealmConfig::records_login_events);
    }
    let each = configs.iter().map(|config| match log {
        EventLog::Changes => (config.change_retention_ms, config.change_log_bytes_max),
        EventLog::Logins => (config.login_event_retention_ms, config.login_event_bytes_max),
    });
    Ok(each.fold((0, 0), |(ms, bytes), one| (one.0.max(ms), one.1.max(bytes))))
}

/// The first log index that a log must keep, or `None` if there is too little to delete. This
/// node's limit on the number of changes also allows deleting those before the index `by_entries`.
/// `view` includes the Raft log up to `applied`.
fn first_retained_index(
    view: &dyn View,
    which: EventLog,
    applied: u64,
    by_entries: u64,
    safe_time: Millis,
) -> Result<Option<u64>, EngineError> {
    let log = ChangeLog::open(view, SHARD, applied)?.select(which);
    let (retention_ms, bytes_max) = limits(view, which)?;
    let oldest = schema::clock::corrections(view)?.stamp_at(safe_time.minus(retention_ms));
    let by_time = log.first_change_since_stamp(oldest)?;
    let by_time = by_time.map_or(applied + 1, |place| place.index);
    let by_size = log.oldest_index_within_bytes(bytes_max)?;
    // Also keep the newest expired change. It proves that no later change was deleted, so the
    // change log is known to cover the whole retention period, even if nothing changed in that
    // period.
    let Some(last) = log.last_change_before_index(by_time.max(by_size).max(by_entries))? else {
        return Ok(None);
    };
    // Changes are deleted only in large steps, because each deletion adds an entry to the Raft log,
    // even in an idle cluster. But once login events are turned off, no large step may ever come.
    let kept = log.occupied()?;
    let is_last_step = which == EventLog::Logins && by_time > applied;
    let step = if is_last_step {
        0
    } else {
        (kept.end - kept.start) / 100
    };
    Ok((last.index > kept.start + step).then_some(last.index))
}

#[cfg(test)]
mod tests {
    use holdfast_accounts::{ChangeEvent, ChangeKind};
    use holdfast_machine::{State, envelope, layout};
    use holdfast_storage::engine::{Batch, Engine};
    use holdfast_storage_testing::faulty::FaultyDisk;
    use holdfast_types::{AccountId, Actor, Family, Realm, RealmConfig, RealmId, RealmNumber, Stamp};

    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    /// A log with one change each hour, at the log indexes 10, 20 and so on.
    fn retained_index(hours: u64, rules: RealmConfig, entries_max: u64) -> Option<u64> {
        retained_index_of(EventLog::Changes, hours, rules, entries_max)
    }

    /// The same for either log. Both have an event at each of those indexes.
    fn retained_index_of(log: EventLog, hours: u64, rules: RealmConfig, entries_max: u64) -> Option<u64> {
        let engine = FaultyDisk::new(0).open().unwrap();
        let mut batch = Batch::default();
        let realm = Realm {
            id: RealmId::default_realm(),
            number: RealmNumber(1),
            slot_key: [1; 32],
            claim_keys: vec![holdfast_types::ClaimKey { id: 1, key: [1; 32] }],
            config: rules,
            revision: 1,
            oldest_normalizer: 1,
            deletion: None,
            session_seed: [0; 16],
            code_generation: 0,
        };
        let value = envelope::encode(0, Stamp(1), &schema::realm::encode(&realm));
        batch.put(Family::Meta, schema::realm::key(realm.number), value);
        let change = ChangeEvent {
            kind: ChangeKind::Updated,
            account: AccountId::new("ann").unwrap(),
            revision: 1,
            fields: Vec::new(),
            identifier_kinds: Vec::new(),
            actor: Actor::default(),
            request_id: None,
            previous: None,
            other_account: None,
            caller: None,
            items: Vec::new(),
            login: None,
        };
        let change = schema::change::encode(realm.number, &change);
        for hour in 1..=hours {
            let stamp = Stamp::earliest_in_first_era(Millis(hour * HOUR_MS));
            for key in [
                EventLog::Changes.key(SHARD, hour * 10, 0),
                EventLog::Logins.key(SHARD, hour * 10, 1),
            ] {
                batch.put(Family::Change, key, envelope::encode(0, stamp, &change));
            }
        }
        let state = State {
            stamp: Stamp::earliest_in_first_era(Millis(hours * HOUR_MS)),
            ..State::new(SHARD)
        };
        batch.put(Family::Meta, layout::state_key(SHARD), state.encode());
        engine.write(batch).unwrap();
        let by_entries = match entries_max {
            0 => 0,
            _ => hours * 10 - entries_max,
        };
        first_retained_index(
            &*engine.view(),
            log,
            hours * 10,
            by_entries,
            Millis(hours * HOUR_MS),
        )
        .unwrap()
    }

    #[test]
    fn changes_are_kept_by_time_by_size_and_by_the_nodes_limit() {
        let rules = || RealmConfig {
            change_retention_ms: 24 * HOUR_MS,
            ..RealmConfig::default()
        };
        assert_eq!(retained_index(20, rules(), 0), None);
        // The last 24 hours begin with the change of hour 76, and one older change stays.
        assert_eq!(retained_index(100, rules(), 0), Some(750));
        assert_eq!(retained_index(100, rules(), 100), Some(890));
        let small = RealmConfig {
            change_log_bytes_max: 0,
            ..rules()
        };
        assert_eq!(retained_index(100, small, 0), Some(1_000));
    }

    #[test]
    fn login_events_have_their_own_limits() {
        let both = |rules: RealmConfig| {
            [EventLog::Changes, EventLog::Logins].map(|log| retained_index_of(log, 100, rules.clone(), 0))
        };
        let short = RealmConfig {
            login_event_retention_ms: 24 * HOUR_MS,
            ..RealmConfig::default()
        };
        assert_eq!(both(short), [None, Some(750)]);
        let small = RealmConfig {
            login_event_bytes_max: 0,
            ..RealmConfig::default()
        };
        assert_eq!(both(small), [None, Some(1_000)]);
    }
}
