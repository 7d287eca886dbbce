//! Measures how far back the change log and the audit log reach. Each has a size limit, which may
//! delete records long before their retention time.

use std::time::Duration;

use crate::runner::{StepInput, Task};
use holdfast_node_base::failure::Failure;
use holdfast_node_base::metric_definitions::{AUDIT_OLDEST_RECORD_AGE_SECONDS, CHANGE_LOG_REACH_SECONDS};
use holdfast_node_shard::SHARD;
use holdfast_storage::engine::EngineError;
use holdfast_storage::schema::change::ChangeLog;
use holdfast_storage::schema::{audit, realm};
use holdfast_types::{AuditKind, Millis};
use holdfast_wire::convert::time;
use holdfast_wire::v1;

use super::Observer;

/// Measures how far back the logs reach, and sets the gauges. The result is cached, so that status
/// requests need not wait for the disk.
pub(crate) async fn measure_log_ages(observer: &Observer, duty: &Task) -> Result<(), Failure> {
    let logs = duty.read(|input| {
        let mut logs = Vec::from_iter(measure_change_log_age(input)?);
        for kind in AuditKind::ALL {
            logs.extend(measure_audit_log_age(input, kind)?);
        }
        Ok(logs)
    });
    *observer.logs.lock() = logs.await?;
    Ok(())
}

fn measure_change_log_age(input: &StepInput) -> Result<Option<v1::LogReach>, EngineError> {
    let log = ChangeLog::open(&*input.view, SHARD, input.shard.group.applied_index())?;
    let floor = log.state.change_floor;
    let oldest = log
        .first_from(floor)?
        .map(|place| age_of_record(input, place.stamp.millis()));
    metrics::gauge!(CHANGE_LOG_REACH_SECONDS).set(oldest.unwrap_or_default());
    let (mut retention_ms, mut bytes_max) = (0, 0);
    for realm in realm::all(&*input.view) {
        let config = realm?.value.config;
        retention_ms = config.change_retention_ms.max(retention_ms);
        bytes_max = config.change_log_bytes_max.max(bytes_max);
    }
    let entries_max = input.shard.node.config.history.change_entries;
    let has_all_entries =
        entries_max > 0 && input.shard.group.change_count_after(floor) >= log_full_threshold(entries_max);
    let is_full = floor > 0
        && (has_all_entries || log.oldest_index_within_bytes(log_full_threshold(bytes_max))? > floor);
    Ok(oldest.map(|oldest| retained_history_message("changes".to_owned(), oldest, retention_ms, is_full)))
}

fn measure_audit_log_age(input: &StepInput, kind: AuditKind) -> Result<Option<v1::LogReach>, EngineError> {
    let name = kind.name().to_ascii_lowercase();
    let oldest = audit::oldest(&*input.view, kind)?.map(|oldest| age_of_record(input, oldest));
    metrics::gauge!(AUDIT_OLDEST_RECORD_AGE_SECONDS, "kind" => name.clone()).set(oldest.unwrap_or_default());
    let (days, mib) = input.shard.node.config.audit.limits(kind);
    let is_full =
        !audit::expired(&*input.view, kind, Millis(0), log_full_threshold(mib << 20), 1)?.is_empty();
    Ok(oldest
        .map(|oldest| retained_history_message(format!("audit.{name}"), oldest, days * 86_400_000, is_full)))
}

/// The size from which a change log or audit log counts as full. It is below `limit`, because
/// trimming leaves a full log slightly smaller than that.
fn log_full_threshold(limit: u64) -> u64 {
    limit / 10 * 9
}

fn age_of_record(input: &StepInput, time: Millis) -> Duration {
    Duration::from_millis(input.shard.steady_now().0.saturating_sub(time.0))
}

fn retained_history_message(log: String, reach: Duration, retention_ms: u64, is_full: bool) -> v1::LogReach {
    let retention = Duration::from_millis(retention_ms);
    v1::LogReach {
        log,
        reach: Some(time::duration(reach)),
        retention: Some(time::duration(retention)),
        limited_by_size: is_full && reach < retention,
    }
}
