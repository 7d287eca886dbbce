//! Expire: removes the realm's items that the expiry index lists as due. The entries come from a
//! scan of an earlier state, so each item is checked again here.

use holdfast_markers::{planted, reached};
use holdfast_types::{Account, AccountId};

use crate::draft::{AccountEffect, OpResult, PlanDraft};
use crate::{ItemExpiryBatch, ItemKey, View};

pub(crate) fn expire_realm_items<V: View>(
    draft: &mut PlanDraft<'_, V>,
    step: &ItemExpiryBatch,
) -> OpResult<AccountEffect, V> {
    draft.check.finish()?;
    let (realm, safe_time) = (AccountId::realm(), draft.ctx.safe_time());
    draft.load_account_inventory(&realm)?;
    draft.record_earliest_expiry(step.revision, step.first);
    for entry in &step.entries {
        let key = ItemKey::new(&realm, &entry.place);
        draft.remove_expiry_index_entry(entry.clone());
        match draft.item_row_even_if_expired(&key)? {
            Some(_) if planted!("expiry-forgets-its-item") => {}
            Some(item) if item.has_expired(safe_time) => {
                reached!("items.expired-by-index");
                if !draft.inventory(&realm).has_deleted(&key.place.collection, &item) {
                    draft.add_item_event(&key, true);
                }
                draft.set_item(&key, None)?;
            }
            item => draft.update_expiry_index(&key.place, None, item.as_ref()),
        }
    }
    Ok(AccountEffect::unchanged_account(Account::of_realm()))
}
