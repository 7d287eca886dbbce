//! ExpireSession: checks one session at its deadline. It reads no other item.
//!
//! A slide does not move the deadline, so it writes only one row. This check moves the deadline to
//! the new expiry instead. So a session in steady use is checked about once per idle timeout.

use holdfast_markers::{planted, reached};
use holdfast_types::{Account, ItemPlace, Millis};

use crate::draft::{AccountEffect, OpResult, PlanDraft};
use crate::{ItemKey, View};

pub(crate) fn expire_session<V: View>(
    draft: &mut PlanDraft<'_, V>,
    place: &ItemPlace,
    deadline: Millis,
) -> OpResult<AccountEffect, V> {
    draft.check.finish()?;
    let key = ItemKey::new(&draft.request.account, place);
    let row = draft.item_row_even_if_expired(&key)?;
    let account = draft.load_account_inventory(&key.account)?.cloned();
    draft.require_no_item_move(&key.account)?;
    match row.filter(|item| item.due() == Some(deadline)) {
        // The session was ended or shortened after the scan.
        None => draft.move_session_deadline(&key, [Some(deadline), None]),
        Some(item) => {
            let inventory = draft.inventory(&key.account);
            if inventory.has(&place.collection, &item, draft.ctx.safe_time())
                && !planted!("deadline-ends-a-session-that-slid")
            {
                reached!("sessions.deadline-moved");
                draft.postpone_session_deadline(&key, item);
            } else {
                reached!("sessions.removed-at-its-deadline");
                draft.set_item(&key, None)?;
            }
        }
    }
    Ok(AccountEffect::unchanged_account(
        account.unwrap_or_else(Account::of_realm),
    ))
}
