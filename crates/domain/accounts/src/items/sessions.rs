//! Sessions: items that exist only while their collection's entry in the inventory has the
//! account's [`SessionStamp`].
//!
//! Every reader of an inventory first calls [`Inventory::end_sessions`]. Ended sessions then look
//! like the items of a deleted collection, so other code needs no special case.

use holdfast_markers::{planted, reached};
use holdfast_types::{
    Account, AccountId, Inventory, ItemObstacle, KeptSession, Realm, Refusal, SessionStamp,
};

use crate::draft::{OpResult, PlanDraft};
use crate::{ItemKey, View};

/// Returns the inventory with ended sessions marked as deleted. Reads the account only if there are
/// sessions.
///
/// # Errors
/// If a row cannot be read.
pub fn end_stale_sessions<V: View>(
    view: &V,
    realm: &Realm,
    id: &AccountId,
    mut inventory: Inventory,
) -> Result<Inventory, V::Error> {
    if inventory.has_sessions() {
        let account = view.account_header(id)?.map(|row| row.value);
        inventory.end_sessions(realm, account.as_ref());
    }
    Ok(inventory)
}

/// Refuses the request if the session that it requires is no longer valid.
pub(crate) fn require_session<V: View>(draft: &mut PlanDraft<'_, V>, id: &AccountId) -> OpResult<(), V> {
    let Some(place) = draft.request.operation.required_session() else {
        return Ok(());
    };
    draft.load_account_inventory(id)?;
    if draft.live_item(&ItemKey::new(id, place))?.is_none() && !planted!("ended-session-changes-credentials")
    {
        reached!("sessions.required-has-ended");
        let (index, obstacle) = (0, ItemObstacle::Absent);
        return Err(Refusal::Item { index, obstacle }.into());
    }
    Ok(())
}

/// Keeps the request's `kept_session` valid across the account change that produced `after`.
pub(crate) fn keep_requested_session_valid<V: View>(
    draft: &mut PlanDraft<'_, V>,
    after: &Account,
) -> OpResult<(), V> {
    let Some(KeptSession { place, .. }) = draft.request.operation.kept_session() else {
        return Ok(());
    };
    let (realm, key) = (draft.ctx.realm, ItemKey::new(&after.id, place));
    let before = draft
        .load_account_inventory(&after.id)?
        .map(|one| SessionStamp::of(realm, one));
    if before == Some(SessionStamp::of(realm, after)) {
        return Ok(());
    }
    if let Some(session) = draft.live_item(&key)? {
        reached!("sessions.kept");
        draft.require_no_item_move(&after.id)?;
        draft.recheck_ended_sessions(after);
        draft.replace_item_without_hold_copy(&key, Some(session))?;
    }
    Ok(())
}
