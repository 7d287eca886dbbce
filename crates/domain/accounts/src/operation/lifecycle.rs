//! Dispatches the operations of [`Lifecycle`] to their modules.

use super::{legal_hold, merge, purge, restriction};
use crate::draft::{Draft, Effect, Stop};
use crate::{ChangeKind, Lifecycle, View};

pub(crate) fn lifecycle<V: View>(
    draft: &mut Draft<'_, V>,
    change: &Lifecycle,
) -> Result<Effect, Stop<V::Error>> {
    match change {
        Lifecycle::AddRestriction(new) => restriction::add(draft, new),
        Lifecycle::RemoveRestriction { code, etag } => restriction::remove(draft, code, etag.as_deref()),
        Lifecycle::EndRestrictions { deadline } => restriction::end(draft, *deadline),
        Lifecycle::EndSessions { .. } => end_sessions(draft),
        Lifecycle::PlaceLegalHold { case_reference } => legal_hold::place(draft, case_reference),
        Lifecycle::LiftLegalHold { case_reference } => legal_hold::lift(draft, case_reference),
        Lifecycle::PurgeNow { etag } => purge::purge_now(draft, etag.as_deref()),
        Lifecycle::MergeAccount { merged, key_seed } => merge::merge(draft, merged, key_seed.as_ref()),
        Lifecycle::UndoMerge => merge::undo(draft),
        Lifecycle::EndMerge { deadline } => merge::end(draft, *deadline),
    }
}

fn end_sessions<V: View>(draft: &mut Draft<'_, V>) -> Result<Effect, Stop<V::Error>> {
    draft.check.finish()?;
    let account = super::existing(draft)?;
    draft.end_sessions(&account.id);
    Ok(Effect::new(ChangeKind::Updated, Some(account.clone()), account))
}
