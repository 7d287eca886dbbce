//! Transact: checks conditions, then changes items and the account, all or nothing.
//!
//! A condition that fails is a refusal, and so is recorded. Unlike the etag of an account, it could
//! hold later: an absent item can be created, and an existing one can expire.

use holdfast_markers::{planted, reached};
use holdfast_types::{Account, AccountState, Item, ItemObstacle, ItemPlace, ItemValue, Millis, Refusal};

use crate::draft::{Draft, Effect, Stop};
use crate::items::require_usable;
use crate::{
    ChangeKind, Expiry, ItemAction, ItemCondition, ItemKey, ItemStep, ItemsDone, Right, Transaction, View,
};

/// The most that one transaction may replace or delete under a legal hold. The copies are part of
/// its log entry, for which all other writes wait.
const HELD_BYTES_MAX: u64 = 2 * 1024 * 1024;

pub(crate) fn transact<'a, V: View>(
    draft: &mut Draft<'a, V>,
    transaction: &'a Transaction,
) -> Result<Effect, Stop<V::Error>> {
    let identifiers = draft.check.transaction(transaction);
    draft.check.finish()?;
    let (id, steps) = (&draft.request.account, &transaction.steps);
    let keys: Vec<ItemKey> = steps.iter().map(|step| ItemKey::new(id, &step.place)).collect();
    // Before anything can be refused, so that the rows that need files are fetched together.
    for key in keys.iter().filter(|key| !key.place.key.is_empty()) {
        draft.item_row(key)?;
    }
    let standing = draft.open_items(id)?.cloned();
    require_usable(standing.as_ref().map(Account::state))?;
    let standing = standing.ok_or(Refusal::AccountNotFound)?;
    let is_restored = |step: &ItemStep| {
        matches!(
            step.action,
            ItemAction::Put {
                restored: Some(_),
                ..
            }
        )
    };
    if standing.state() == AccountState::PendingDeletion
        && !steps.iter().any(is_restored)
        && transaction.adds_data()
    {
        super::require_changeable(&standing)?;
    }
    draft.require_items_at_rest(id)?;
    super::check_etag(draft, standing.revision, transaction.etag.as_deref())?;
    for (index, (step, key)) in (0..).zip(steps.iter().zip(&keys)) {
        if step.condition != ItemCondition::Any {
            let item = draft.item(key)?;
            require(&step.condition, item.as_ref()).map_err(|obstacle| Refusal::Item { index, obstacle })?;
        }
    }
    let mut done = ItemsDone {
        revision: draft.inventory(id).revision,
        ..ItemsDone::default()
    };
    for (index, (step, key)) in (0..).zip(steps.iter().zip(&keys)) {
        act(draft, (index, &step.action), key, &mut done)?;
    }
    check_held(draft.held_item_bytes())?;
    // After all steps, so that a transaction may add one item and delete another.
    for (step, key) in steps.iter().zip(&keys) {
        check_limits(draft, step, key)?;
    }
    let effect = if transaction.changes_account() {
        let before = super::changeable(draft, None)?;
        let mut after = before.clone();
        let mut kind = ChangeKind::Updated;
        if let Some(update) = &transaction.update {
            super::update::apply(draft, update, &mut after);
        }
        if let Some(changes) = identifiers {
            after.identifiers = super::change_identifiers::changed(draft, changes, &before)?;
            kind = ChangeKind::IdentifiersChanged;
        }
        Effect::new(kind, Some(before), after)
    } else {
        Effect::none(standing)
    };
    Ok(Effect {
        items: Some(done),
        ..effect
    })
}

fn require(condition: &ItemCondition, item: Option<&Item>) -> Result<(), ItemObstacle> {
    match (condition, item) {
        (ItemCondition::Absent, Some(_)) => Err(ItemObstacle::Exists),
        (ItemCondition::Present | ItemCondition::Etag(_), None) => Err(ItemObstacle::Absent),
        (ItemCondition::Etag(etag), Some(item)) if *etag != item.revision.to_string() => {
            Err(ItemObstacle::Revision(item.revision))
        }
        _ => Ok(()),
    }
}

fn act<V: View>(
    draft: &mut Draft<'_, V>,
    (index, action): (u32, &ItemAction),
    key: &ItemKey,
    done: &mut ItemsDone,
) -> Result<(), Stop<V::Error>> {
    let refused = |obstacle| Refusal::Item { index, obstacle };
    match action {
        ItemAction::Keep => {}
        ItemAction::Put {
            value,
            expiry,
            restored,
        } => {
            done.expire_time = match expiry {
                Expiry::Default if restored.is_some() => None,
                _ => expire_time(draft, &key.place, *expiry),
            };
            put(draft, key, value.clone(), done.expire_time, *restored)?;
        }
        ItemAction::Add { delta, expiry } => {
            let old = draft.item(key)?;
            let number = match old.as_ref().map(|old| &old.value) {
                None => Some(0),
                Some(ItemValue::Json(text)) => text.trim().parse::<i64>().ok(),
                Some(ItemValue::Data(_)) => None,
            };
            let sum = number.and_then(|number| number.checked_add(*delta));
            done.number = sum.ok_or(refused(ItemObstacle::NoCounter))?;
            done.expire_time =
                old.map_or_else(|| expire_time(draft, &key.place, *expiry), |old| old.expire_time);
            put(
                draft,
                key,
                ItemValue::Json(done.number.to_string()),
                done.expire_time,
                None,
            )?;
        }
        ItemAction::Delete => {
            if draft.item(key)?.is_some() {
                draft.set_item(key, None)?;
                draft.announce(key, true);
            }
        }
        ItemAction::Take => {
            let item = draft.item(key)?.ok_or(refused(ItemObstacle::Absent))?;
            (done.expire_time, done.number) = (item.expire_time, item.revision.cast_signed());
            take(draft, key, item)?;
        }
        ItemAction::Clear => {
            if draft.clear_items(&key.account, |collection| collection == key.place.collection) {
                reached!("items.collection-deleted");
                draft.announce(key, true);
            }
        }
    }
    Ok(())
}

fn expire_time<V: View>(draft: &Draft<'_, V>, place: &ItemPlace, expiry: Expiry) -> Option<Millis> {
    let ttl_ms = match expiry {
        Expiry::At(time) => return Some(time),
        Expiry::After(ms) => ms,
        Expiry::Default => {
            draft
                .ctx
                .realm
                .config
                .collections
                .get(&place.collection)?
                .default_ttl_ms?
        }
    };
    Some(draft.ctx.now.plus(ttl_ms))
}

fn put<V: View>(
    draft: &mut Draft<'_, V>,
    key: &ItemKey,
    value: ItemValue,
    expire_time: Option<Millis>,
    restored: Option<Millis>,
) -> Result<(), Stop<V::Error>> {
    let caller = draft.request.caller.as_str();
    let has_limit = draft.ctx.realm.config.share_of(caller).stored_bytes_max > 0;
    let item = Item {
        value,
        revision: 0,
        update_time: restored.unwrap_or(draft.ctx.now),
        expire_time,
        origin: draft.item(key)?.and_then(|old| old.origin),
        payer: has_limit.then(|| caller.to_owned()),
    };
    draft.set_item(key, Some(item))?;
    draft.announce(key, false);
    Ok(())
}

/// Deletes an item, and keeps its value for as long as the request may be sent again. The request's
/// record cannot have it, because a purge would not find it there.
fn take<V: View>(draft: &mut Draft<'_, V>, key: &ItemKey, item: Item) -> Result<(), Stop<V::Error>> {
    reached!("items.taken");
    if !planted!("take-succeeds-twice") {
        draft.set_item(key, None)?;
    }
    draft.announce(key, true);
    let window_ms = draft.ctx.realm.config.request_window_ms;
    let birth = draft.request.request_id.map_or(draft.ctx.now, |id| id.birth());
    let copy = Item {
        expire_time: Some(birth.plus(window_ms + window_ms / 10)),
        origin: None,
        ..item.clone()
    };
    let place = ItemPlace::of_taken(draft.inventory(&key.account).revision);
    draft.add_internal_item(&key.account, &place, copy);
    draft.taken = Some(item);
    Ok(())
}

fn check_held(actual: u64) -> Result<(), Refusal> {
    if actual <= HELD_BYTES_MAX {
        return Ok(());
    }
    Err(Refusal::LimitExceeded {
        what: "held_bytes".into(),
        limit: HELD_BYTES_MAX,
        actual,
    })
}

/// Refuses a new item in a full collection. One that is too full, because its limit was lowered or
/// because of a merge, may still change and shrink. What was exported from it can be restored.
fn check_limits<V: View>(draft: &mut Draft<'_, V>, step: &ItemStep, key: &ItemKey) -> Result<(), Refusal> {
    let name = &key.place.collection;
    let Some(rules) = draft.ctx.realm.config.collections.get(name) else {
        return Ok(());
    };
    let (before, after) = draft.item_counts(&key.account, name);
    if let ItemAction::Put {
        value,
        restored: Some(_),
        ..
    } = &step.action
    {
        let (limit, actual) = (u64::from(rules.value_bytes_max), value.as_bytes().len() as u64);
        if actual > limit {
            draft.need(Right::Exceed {
                what: "value_bytes",
                limit,
                actual,
            });
        }
        if after > before.max(rules.items_max) {
            draft.need(Right::Exceed {
                what: "items",
                limit: rules.items_max,
                actual: after,
            });
        }
    } else if matches!(step.action, ItemAction::Put { .. } | ItemAction::Add { .. })
        && after > before.max(rules.items_max)
    {
        return Err(Refusal::LimitExceeded {
            what: "items".into(),
            limit: rules.items_max,
            actual: after,
        });
    }
    Ok(())
}
