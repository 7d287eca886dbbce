//! Deletes the changes and audit records that are no longer kept, and the progress of imports that
//! have stopped.

use holdfast_machine::{Body, Mutation};
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::SHARD;
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema;
use holdfast_storage::schema::change::ChangeLog;
use holdfast_types::{AuditKind, Millis};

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

/// Deletes changes that are no longer kept, and the progress of imports that have stopped.
pub(crate) async fn trim_changes(task: &Task) -> Result<(), Failure> {
    let shard = &task.shard;
    let by_entries = match shard.node.config.history.change_entries {
        0 => 0,
        limit => shard.group.index_before_newest(limit),
    };
    let (view, applied) = shard
        .group
        .view_at()
        .map_err(|error| shard.stop_on_unreadable_row(&error))?;
    if let Some(index) = task
        .read(move |input| first_retained_index(&*view, applied, by_entries, input.safe_time))
        .await?
    {
        let trim = propose(shard, Body::TrimChanges { index });
        task.writer.with_sequencer_paused(trim).await?;
    }
    task.scan((), |input, ()| {
        let before = input.safe_time.minus(IMPORT_IDLE_MS);
        Ok(schema::import::forget(&*input.view, before, IMPORTS_DELETED_PER_STEP_MAX)?.map(ScanStep::write))
    })
    .await
}

/// The first log index that the change log must keep, or `None` if there is too little to delete.
/// All realms share one change log, so the longest retention time and the largest size limit apply.
/// This node's limit on the number of changes also allows deleting those before the index
/// `by_entries`. `view` includes the log up to `applied`.
fn first_retained_index(
    view: &dyn View,
    applied: u64,
    by_entries: u64,
    safe_time: Millis,
) -> Result<Option<u64>, EngineError> {
    let log = ChangeLog::open(view, SHARD, applied)?;
    let (mut retention_ms, mut bytes_max) = (0, 0);
    for realm in schema::realm::all(view) {
        let config = realm?.value.config;
        retention_ms = config.change_retention_ms.max(retention_ms);
        bytes_max = config.change_log_bytes_max.max(bytes_max);
    }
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
    // even in an idle cluster.
    let kept = log.kept();
    let step = (kept.end - kept.start) / 100;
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
        };
        let change = schema::change::encode(realm.number, &change);
        for hour in 1..=hours {
            let stamp = Stamp::earliest_in_first_era(Millis(hour * HOUR_MS));
            let key = layout::change_key(SHARD, hour * 10, 0);
            batch.put(Family::Change, key, envelope::encode(0, stamp, &change));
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
        first_retained_index(&*engine.view(), hours * 10, by_entries, Millis(hours * HOUR_MS)).unwrap()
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
}
