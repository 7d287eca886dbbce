//! Records backups. The command or the node that makes a backup reports it, because it knows when
//! the copy is complete.

use std::sync::Arc;

use holdfast_machine::Expect;
use holdfast_storage::schema::backup::{self as row, Backup};
use holdfast_types::{FieldViolation, Rejection};
use holdfast_wire::convert::members;
use holdfast_wire::internal::BackupStep;
use holdfast_wire::status::Reason;
use holdfast_wire::v1;

use crate::base::admission::{Permit, Work};
use crate::base::failure::Failure;
use crate::calls::call::{Call, context_of_the_cluster};
use crate::calls::router::Mutation;
use crate::core::Core;
use crate::observe::overview::backup_message;
use crate::write::write_path::{self, ProposalOutcome, proposal_outcome, propose};

/// How many times the change of the row is attempted while other requests change it, too.
const ATTEMPTS: u32 = 3;

impl Mutation for v1::RecordBackupRequest {
    type Response = v1::RecordBackupResponse;
    const REPEATABLE: bool = true;
    const WORK: Option<Work> = None;

    async fn run(
        self,
        core: &Arc<Core>,
        _call: &Call,
        _permit: Option<Arc<Permit>>,
    ) -> Result<v1::RecordBackupResponse, Failure> {
        let (complete, actor) = members::record_backup(self)?;
        let backup = Backup {
            name: complete.name,
            state_time: complete.state_time,
            size_bytes: complete.size_bytes,
        };
        for _ in 0..ATTEMPTS {
            let term = write_path::leading(core)?;
            // A time in the future would hide all later backups.
            if backup.state_time > core.group.state().stamp.millis() {
                let violation = FieldViolation::new("backup.state_time", "is later than the cluster's time");
                return Err(Rejection::Invalid(vec![violation]).into());
            }
            let found =
                row::read(&*core.group.view()).map_err(|error| core.stop_on_unreadable_row(&error))?;
            let expect = match found {
                Some(found) if found.value.state_time >= backup.state_time => return Ok(answer(found.value)),
                Some(found) => Expect::Stamp(found.stamp),
                None => Expect::Absent,
            };
            let proposal = propose(core, row::mutation(&backup, expect), term, ());
            if let ProposalOutcome::Applied { .. } = proposal_outcome(proposal.await)? {
                tracing::info!(
                    backup = backup.name,
                    size_bytes = backup.size_bytes,
                    actor = actor.actor,
                    reason = actor.reason,
                    "a backup is complete"
                );
                return Ok(answer(backup));
            }
        }
        Err(Failure::new(
            Reason::Contention,
            "other requests keep changing the record of the newest backup",
        ))
    }
}

impl Mutation for BackupStep {
    type Response = v1::RecordBackupResponse;
    const REPEATABLE: bool = true;
    const WORK: Option<Work> = None;

    async fn run(
        self,
        core: &Arc<Core>,
        call: &Call,
        permit: Option<Arc<Permit>>,
    ) -> Result<v1::RecordBackupResponse, Failure> {
        let request = v1::RecordBackupRequest {
            backup: self.backup,
            context: Some(context_of_the_cluster("it was scheduled")),
        };
        request.run(core, call, permit).await
    }
}

fn answer(newest: Backup) -> v1::RecordBackupResponse {
    v1::RecordBackupResponse {
        last_backup: Some(backup_message(newest)),
    }
}
