//! Finds the items that a request has taken (read and deleted), from the copies kept for retries.

use holdfast_types::{AccountId, Item, ItemPlace};

use crate::lookup::stored_spelling_of_id;
use crate::{ItemAction, ItemKey, ItemStepResults, StepPath, Transaction, View, kind};

/// The items that a transaction has taken (read and deleted). `None`: one of the copies kept for
/// retries no longer exists.
type TakenItems = Option<Vec<(ItemKey, Item)>>;

/// The items that a transaction has taken (read and deleted). `account` and `done` come from its
/// request record. The original etag and expiry are returned only if the take was the whole
/// request.
///
/// # Errors
/// If a row cannot be read.
pub fn read_taken_items<V: View>(
    view: &V,
    transaction: &Transaction,
    account: &AccountId,
    done: &ItemStepResults,
) -> Result<TakenItems, V::Error> {
    let parts = transaction.parts.iter().zip(&done.parts);
    let parts = parts.map(|(part, done)| {
        (
            part.account.as_ref().unwrap_or(account),
            &part.transaction,
            done.item_revision,
        )
    });
    let mut taken = Vec::new();
    for (owner, part, revision) in parts.chain([(account, transaction, done.revision)]) {
        for step in part.steps.iter().filter(|step| step.action == ItemAction::Take) {
            let owner = stored_spelling_of_id(view, owner)?.unwrap_or_else(|| owner.clone());
            let key = ItemKey::new(
                &owner,
                &ItemPlace::for_taken_copy(revision, step.path.index_in_writes()),
            );
            let inventory = view
                .get::<kind::Inventory>(&owner)?
                .map(|row| row.value)
                .unwrap_or_default();
            let copy = view.get::<kind::Item>(&key)?.map(|row| row.value);
            let Some(mut item) = copy.filter(|copy| !inventory.has_deleted(&key.place.collection, copy))
            else {
                return Ok(None);
            };
            if step.path == StepPath::Alone {
                (item.revision, item.expire_time) = (done.number.cast_unsigned(), done.expire_time);
            }
            taken.push((ItemKey::new(&owner, &step.place), item));
        }
    }
    Ok(Some(taken))
}
