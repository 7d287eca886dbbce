//! Decides what may change while another database takes the writes.
//!
//! Every plan depends on its realm's row, so this holds in the order of the log: once the mirror
//! has changed, no earlier request takes effect by the old rule.

use holdfast_markers::{planted, reached};
use holdfast_types::{RealmConfig, Refusal, Rejection};

use crate::draft::Stop;
use crate::{Lifecycle, Mirroring, Operation, Privacy, Request};

pub(crate) fn admit<E>(config: &RealmConfig, request: &Request) -> Result<(), Stop<E>> {
    let mirror = config.mirrored();
    let is_allowed = match &request.operation {
        Operation::Mirror(Mirroring { generation: None, .. }) => true,
        Operation::Mirror(Mirroring {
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
        // Deadlines, and what a restore repeats.
        _ => request.request_id.is_none(),
    };
    if is_allowed {
        return Ok(());
    }
    reached!("mirror.refused");
    // A service now writes to the other database. The refusal is recorded, so that a late copy of
    // its request has no effect after the switch. An import only ends, and can be resumed.
    Err(match request.operation.imports() {
        true => Rejection::NotTheMirror.into(),
        false => Refusal::RealmMirrored.into(),
    })
}
