//! Dispatches the operations of [`Lifecycle`] to their modules.

use super::{legal_hold, merge, purge, restriction, secure};
use crate::draft::{AccountEffect, OpResult, PlanDraft};
use crate::{ChangeKind, Lifecycle, View};

pub(crate) fn run_lifecycle_change<V: View>(
    draft: &mut PlanDraft<'_, V>,
    change: &Lifecycle,
) -> OpResult<AccountEffect, V> {
    match change {
        Lifecycle::AddRestriction(new) => restriction::restrict_account(draft, new),
        Lifecycle::RemoveRestriction { code, etag } => {
            restriction::remove_restriction(draft, code, etag.as_deref())
        }
        Lifecycle::EndRestrictions { deadline } => restriction::remove_expired_restrictions(draft, *deadline),
        Lifecycle::EndSessions { .. } => end_sessions(draft),
        Lifecycle::Secure(takeover) => secure::secure(draft, takeover),
        Lifecycle::PlaceLegalHold { case_reference } => legal_hold::place_hold(draft, case_reference),
        Lifecycle::LiftLegalHold { case_reference } => legal_hold::lift_hold(draft, case_reference),
        Lifecycle::PurgeNow { etag } => purge::purge_now(draft, etag.as_deref()),
        Lifecycle::MergeAccount {
            merged,
            key_seed,
            keep_survivor_values,
            shared_items,
        } => merge::merge(
            draft,
            merged,
            key_seed.as_ref(),
            *keep_survivor_values,
            shared_items.as_ref(),
        ),
        Lifecycle::UndoMerge => merge::undo_merge(draft),
        Lifecycle::EndMerge { deadline } => merge::finalize_merge(draft, *deadline),
    }
}

fn end_sessions<V: View>(draft: &mut PlanDraft<'_, V>) -> OpResult<AccountEffect, V> {
    draft.check.finish()?;
    let account = super::read_existing_account(draft)?;
    draft.end_sessions(&account.id);
    Ok(AccountEffect::new(
        ChangeKind::Updated,
        Some(account.clone()),
        account,
    ))
}
