//! Decides which requests are allowed while the realm mirrors another database that is the primary.
//!
//! Every plan has a guard on its realm's row, so the check holds in log order: once the mirror
//! setting has changed, no request that was checked against the old setting takes effect.

use holdfast_markers::{planted, reached};
use holdfast_types::{RealmConfig, Refusal, Rejection};

use crate::draft::OperationError;
use crate::{Lifecycle, MirrorRequest, Operation, Privacy, Request};

pub(crate) fn check_request_allowed_by_mirror_state<E>(
    config: &RealmConfig,
    request: &Request,
) -> Result<(), OperationError<E>> {
    let mirror = config.mirrored();
    let is_allowed = match &request.operation {
        Operation::Mirror(MirrorRequest { generation: None, .. }) => true,
        Operation::Mirror(MirrorRequest {
            generation: Some(generation),
            ..
        }) => mirror.is_some_and(|mirror| {
            mirror.caller == request.caller.as_str()
                && (mirror.generation == *generation || planted!("old-generation-mirrors"))
        }),
        _ if mirror.is_none() || planted!("mirrored-realm-takes-writes") => true,
        Operation::Transact(all) => {
            !all.changes_account() && all.parts.iter().all(|part| !part.transaction.changes_account())
        }
        Operation::Lifecycle(
            Lifecycle::EndSessions { .. }
            | Lifecycle::PlaceLegalHold { .. }
            | Lifecycle::LiftLegalHold { .. }
            | Lifecycle::PurgeNow { .. },
        ) => true,
        Operation::Privacy(Privacy::Retain | Privacy::ExpireAttributes) => false,
        // Holdfast's own operations, which have no request id, are allowed: actions at deadlines,
        // and the changes that a restore re-applies.
        _ => request.request_id.is_none(),
    };
    if is_allowed {
        return Ok(());
    }
    reached!("mirror.refused");
    // Until the cutover, services must write to the other database. The refusal is recorded, so
    // that a delayed duplicate of the request has no effect after the cutover. An import is only
    // rejected, so that it can be resumed.
    Err(match request.operation.imports() {
        true => Rejection::NotTheMirror.into(),
        false => Refusal::RealmMirrored.into(),
    })
}
