//! The leader's part of the audit log: stores what nodes have recorded.

use std::sync::Arc;

use holdfast_node_base::admission::Permit;
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::Shard;
use holdfast_node_shard::write::change::{ReadFreshness, WriteDecision};
use holdfast_storage::engine::View;
use holdfast_storage::schema;
use holdfast_types::{AuditKind, AuditPosition, Millis};
use holdfast_wire::internal::{AuditPart, AuditReply, AuditStep};
use holdfast_wire::status::Reason;

use crate::Calls;
use crate::call::Call;
use crate::router::ExecuteOnLeader;

impl ExecuteOnLeader<Calls> for AuditStep {
    async fn run(
        self,
        calls: &Calls,
        _call: &Call,
        _permit: Option<Arc<Permit>>,
    ) -> Result<AuditReply, Failure> {
        let stored = calls
            .writer
            .change("the audit log", ReadFreshness::Applied, |view| {
                Ok(WriteDecision::write(
                    batch_mutation(&calls.shard, view, &self)?,
                    AuditReply {},
                ))
            });
        Ok(stored.await?.value)
    }
}

fn kind_of(part: &AuditPart) -> Option<AuditKind> {
    u8::try_from(part.kind).ok().and_then(AuditKind::from_u8)
}

/// The mutation that stores a batch of records.
fn batch_mutation(
    shard: &Shard,
    view: &Arc<dyn View>,
    step: &AuditStep,
) -> Result<holdfast_machine::Mutation, Failure> {
    let mut mutation = holdfast_machine::Mutation::default();
    for part in &step.parts {
        let readable = schema::audit::check(&part.records).is_ok();
        let Some(kind) = kind_of(part).filter(|_| readable) else {
            let why = format!("node {} sent records that cannot be read", step.node_id);
            return Err(Failure::new(Reason::Internal, why));
        };
        let place = AuditPosition {
            time: Millis(step.time_ms),
            node: step.node_id,
            kind,
        };
        let unreadable = |error| shard.stop_on_unreadable_row(&error);
        let (records, guards) =
            schema::redaction::redact_new_records(view, kind, &part.records).map_err(unreadable)?;
        mutation.guards = guards;
        mutation
            .writes
            .push(schema::audit::append(&**view, place, &records).map_err(unreadable)?);
    }
    Ok(mutation)
}
