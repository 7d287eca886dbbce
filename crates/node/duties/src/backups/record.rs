//! Records backups. The command or the node that makes a backup reports it, because it knows when
//! the copy is complete.

use std::sync::Arc;

use holdfast_machine::ExpectedRowState;
use holdfast_node_base::admission::Permit;
use holdfast_node_base::failure::Failure;
use holdfast_node_calls::Calls;
use holdfast_node_calls::call::{Call, internal_context};
use holdfast_node_calls::router::ExecuteOnLeader;
use holdfast_node_shard::write::change::{ReadFreshness, WriteDecision};
use holdfast_storage::schema::backup::{self as row, Backup};
use holdfast_types::{FieldViolation, Rejection};
use holdfast_wire::convert::{members, time};
use holdfast_wire::internal::BackupStep;
use holdfast_wire::v1;

use super::Backups;

impl ExecuteOnLeader<Backups> for v1::RecordBackupRequest {
    async fn run(
        self,
        calls: &Calls,
        _call: &Call,
        _permit: Option<Arc<Permit>>,
    ) -> Result<v1::RecordBackupResponse, Failure> {
        let (complete, actor) = members::record_backup(self)?;
        let backup = Backup {
            name: complete.name,
            state_time: complete.state_time,
            size_bytes: complete.size_bytes,
        };
        let change = calls.writer.change(
            "the record of the newest backup",
            ReadFreshness::Applied,
            |view| {
                // A backup dated in the future would stay the newest one, and hide the backups that
                // are made after it.
                let log_clock = calls.shard.group.state().stamp.millis();
                if backup.state_time > log_clock {
                    let violation =
                        FieldViolation::new("backup.state_time", "is later than the cluster's time");
                    return Err(Rejection::Invalid(vec![violation]).into());
                }
                let found = row::read(&**view).map_err(|error| calls.shard.stop_on_unreadable_row(&error))?;
                let expect = match found {
                    Some(found) if (backup.state_time..=log_clock).contains(&found.value.state_time) => {
                        return Ok(WriteDecision::keep(found.value));
                    }
                    Some(found) => ExpectedRowState::Stamp(found.stamp),
                    None => ExpectedRowState::Absent,
                };
                Ok(WriteDecision::write(
                    row::mutation(&backup, expect),
                    backup.clone(),
                ))
            },
        );
        let newest = change.await?;
        if newest.is_written {
            tracing::info!(
                backup = backup.name,
                size_bytes = backup.size_bytes,
                actor = actor.actor,
                reason = actor.reason,
                "a backup is complete"
            );
        }
        Ok(v1::RecordBackupResponse {
            last_backup: Some(backup_message(newest.value)),
        })
    }
}

impl ExecuteOnLeader<Backups> for BackupStep {
    async fn run(
        self,
        calls: &Calls,
        call: &Call,
        permit: Option<Arc<Permit>>,
    ) -> Result<v1::RecordBackupResponse, Failure> {
        let request = v1::RecordBackupRequest {
            backup: self.backup,
            context: Some(internal_context("it was scheduled")),
        };
        request.run(calls, call, permit).await
    }
}

/// A backup as the API describes it.
pub(crate) fn backup_message(backup: Backup) -> v1::Backup {
    v1::Backup {
        name: backup.name,
        state_time: Some(time::timestamp(backup.state_time)),
        size_bytes: backup.size_bytes,
    }
}
