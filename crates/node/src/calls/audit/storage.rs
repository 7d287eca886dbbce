//! The leader's part of the audit log: stores what nodes have recorded, and deletes old records.

use std::sync::Arc;

use holdfast_storage::schema;
use holdfast_types::{AuditKind, AuditPlace, Millis};
use holdfast_wire::internal::{AuditPart, AuditReply, AuditStep};
use holdfast_wire::status::Reason;

use crate::base::admission::{Permit, Work};
use crate::base::failure::Failure;
use crate::base::metric_definitions::AUDIT_OLDEST_RECORD_AGE_SECONDS;
use crate::calls::call::Call;
use crate::calls::router::Mutation;
use crate::core::Core;
use crate::write::feature_level;
use crate::write::write_path::{self, ProposalOutcome, proposal_outcome, propose};

const DAY_MS: u64 = 86_400_000;
/// Maximum number of rows of each kind that are deleted at once.
const DELETES_MAX: usize = 500;

impl Mutation for AuditStep {
    type Response = AuditReply;
    /// A repeated step replaces its rows with equal ones.
    const REPEATABLE: bool = true;
    /// Needs no permit, because each node sends one step at a time.
    const WORK: Option<Work> = None;

    async fn run(
        self,
        core: &Arc<Core>,
        call: &Call,
        _permit: Option<Arc<Permit>>,
    ) -> Result<AuditReply, Failure> {
        let level = self.parts.iter().filter_map(kind_of).map(super::level_of).max();
        feature_level::ensure_level(core, level.unwrap_or(feature_level::AUDIT), call.deadline).await?;
        let term = write_path::leading(core)?;
        let mutation = rows(core, &self)?;
        match proposal_outcome(propose(core, mutation, term, ()).await)? {
            ProposalOutcome::Applied { .. } => Ok(AuditReply {}),
            ProposalOutcome::LookAgain => Err(Failure::new(
                Reason::Contention,
                "the shard changed while records of the audit log were being stored",
            )),
        }
    }
}

fn kind_of(part: &AuditPart) -> Option<AuditKind> {
    u8::try_from(part.kind).ok().and_then(AuditKind::from_u8)
}

/// The rows of a step.
fn rows(core: &Core, step: &AuditStep) -> Result<holdfast_machine::Mutation, Failure> {
    let view = core.group.view();
    let mut mutation = holdfast_machine::Mutation::default();
    for part in &step.parts {
        let readable = schema::audit::check(&part.records).is_ok();
        let Some(kind) = kind_of(part).filter(|_| readable) else {
            let why = format!("node {} sent records that cannot be read", step.node_id);
            return Err(Failure::new(Reason::Internal, why));
        };
        let place = AuditPlace {
            time: Millis(step.time_ms),
            node: step.node_id,
            kind,
        };
        let write = schema::audit::append(&*view, place, &part.records);
        let write = write.map_err(|error| core.stop_on_unreadable_row(&error))?;
        mutation.writes.push(write);
    }
    Ok(mutation)
}

/// Deletes records that are no longer kept. A duty of the leader.
pub(crate) async fn trim(core: &Core) {
    let now = core.group.state().stamp.millis();
    let mut mutation = holdfast_machine::Mutation::default();
    for kind in AuditKind::ALL {
        let (days, mib) = core.config.audit.limits(kind);
        let oldest = now.minus(days * DAY_MS);
        let view = core.group.view();
        match schema::audit::expired(&*view, kind, oldest, mib << 20, DELETES_MAX) {
            Ok(deletes) => mutation.writes.extend(deletes),
            Err(error) => return drop(core.stop_on_unreadable_row(&error)),
        }
    }
    if mutation.writes.is_empty() {
        return;
    }
    if let Ok(term) = write_path::leading(core) {
        // What is not deleted now will be deleted the next time.
        drop(propose(core, mutation, term, ()).await);
    }
}

/// Sets the gauges that show how far back the log reaches.
pub(super) fn measure(core: &Core) {
    let (view, now) = (core.group.view(), core.clock.now());
    for kind in AuditKind::ALL {
        let age_ms = match schema::audit::oldest(&*view, kind) {
            Ok(oldest) => oldest.map_or(0, |oldest| now.0.saturating_sub(oldest.0)),
            Err(error) => return drop(core.stop_on_unreadable_row(&error)),
        };
        let kind = kind.name().to_ascii_lowercase();
        metrics::gauge!(AUDIT_OLDEST_RECORD_AGE_SECONDS, "kind" => kind).set(age_ms as f64 / 1_000.0);
    }
}
