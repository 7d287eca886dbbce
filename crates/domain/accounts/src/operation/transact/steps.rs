//! The condition and the action of one step of a transaction.

use std::mem::discriminant;
use std::ops::RangeInclusive;

use holdfast_markers::{planted, reached};
use holdfast_types::{Collection, Item, ItemObstacle, ItemPlace, ItemValue, Millis, Refusal, Session, Stamp};

use super::sessions;
use crate::draft::{OpResult, PlanDraft};
use crate::{
    Expiry, ItemAction, ItemCondition, ItemKey, ItemStep, ItemStepResults, RequiredRight, StepPath, View,
};

/// What a transaction's steps have done so far.
#[derive(Default)]
pub(super) struct TransactionProgress {
    pub(super) done: ItemStepResults,
    /// The stored bytes that the transaction writes again although the request does not contain
    /// them, such as a value whose expiry changes.
    pub(super) rewritten_bytes: u64,
    pub(super) removed_sessions: sessions::RemovedSessions,
    /// The sessions that logins have created, which may evict others.
    pub(super) logins: Vec<ItemKey>,
    /// The answer, if the request fails although its writes take effect.
    pub(super) refusal: Option<Refusal>,
}

pub(super) fn check_condition(condition: &ItemCondition, item: Option<&Item>) -> Result<(), ItemObstacle> {
    match (condition, item) {
        (ItemCondition::Absent, Some(_)) => Err(ItemObstacle::Exists),
        (ItemCondition::Present | ItemCondition::Etag(_) | ItemCondition::Value(_), None) => {
            Err(ItemObstacle::Absent)
        }
        (ItemCondition::Etag(etag), Some(item)) if *etag != item.revision.to_string() => {
            Err(ItemObstacle::Revision(item.revision))
        }
        (ItemCondition::Value(value), Some(item)) if !is_same_value(value, &item.value) => {
            Err(ItemObstacle::OtherValue)
        }
        _ => Ok(()),
    }
}

/// Compares two values in constant time through their hashes, because a value may be a secret code.
fn is_same_value(one: &ItemValue, other: &ItemValue) -> bool {
    discriminant(one) == discriminant(other) && blake3::hash(one.as_bytes()) == blake3::hash(other.as_bytes())
}

/// Runs the step at this position. `session` is the session data to write, if the item is a
/// session.
pub(super) fn run_step<V: View>(
    draft: &mut PlanDraft<'_, V>,
    (index, step, key): (u32, &ItemStep, &ItemKey),
    session: Option<Session>,
    progress: &mut TransactionProgress,
) -> OpResult<(), V> {
    let (refused, done) = (|obstacle| Refusal::Item { index, obstacle }, &mut progress.done);
    if may_claim_unique_key(draft, step)
        && draft.item_unless_surely_expired(key)?.is_none()
        && draft.unique_key_owner(&key.place)?.is_some()
    {
        reached!("items.key-unavailable");
        return Err(refused(ItemObstacle::KeyUnavailable).into());
    }
    match &step.action {
        ItemAction::Keep => {}
        ItemAction::Put {
            value,
            expiry,
            restored,
            ..
        } => {
            let end = ItemExpiry::of(draft, &key.place, expiry.effective_for_put(*restored));
            done.expire_time = end.time;
            put_item(draft, key, value.clone(), (end, session), *restored)?;
        }
        ItemAction::Update { value, expiry } => {
            let old = draft.live_item(key)?.ok_or(refused(ItemObstacle::Absent))?;
            let end = match expiry {
                Expiry::Default => ItemExpiry::after_value_update(draft, &key.place, &old),
                _ => ItemExpiry::of(draft, &key.place, *expiry),
            };
            done.expire_time = end.time;
            if let Some(value) = value {
                put_item(draft, key, value.clone(), (end, session), None)?;
            } else {
                progress.rewritten_bytes += old.value.as_bytes().len() as u64;
                set_expiry(draft, key, Item { session, ..old }, end)?;
            }
        }
        ItemAction::Add {
            delta,
            bounds,
            expiry,
        } => {
            let old = draft.live_item(key)?;
            done.number = add_to_counter(old.as_ref(), *delta, bounds.as_ref()).map_err(refused)?;
            if step.path != StepPath::Alone {
                done.counters.push(done.number);
            }
            let kept = old.map(|old| ItemExpiry::after_value_update(draft, &key.place, &old));
            let end = kept.unwrap_or_else(|| ItemExpiry::of(draft, &key.place, *expiry));
            done.expire_time = end.time;
            put_item(
                draft,
                key,
                ItemValue::Json(done.number.to_string()),
                (end, session),
                None,
            )?;
        }
        ItemAction::Delete => delete_item(draft, key)?,
        ItemAction::Take => {
            let item = draft.live_item(key)?.ok_or(refused(ItemObstacle::Absent))?;
            (done.expire_time, done.number) = (item.expire_time, item.revision.cast_signed());
            progress.rewritten_bytes += item.value.as_bytes().len() as u64;
            take_item(draft, key, item, step.path)?;
        }
        ItemAction::Session(action) => sessions::run_session_action(draft, (index, key), action, progress)?,
        ItemAction::Clear => crate::items::empty_collection(draft, key)?,
    }
    progress.done.expire_time =
        sessions::effective_expiry(draft, &key.place, session, progress.done.expire_time);
    Ok(())
}

fn delete_item<V: View>(draft: &mut PlanDraft<'_, V>, key: &ItemKey) -> OpResult<(), V> {
    if draft.item_unless_surely_expired(key)?.is_some() {
        draft.set_item(key, None)?;
        draft.add_item_event(key, true);
    }
    Ok(())
}

/// Whether a step may create an item with a unique key.
fn may_claim_unique_key<V: View>(draft: &PlanDraft<'_, V>, step: &ItemStep) -> bool {
    matches!(step.action, ItemAction::Put { .. } | ItemAction::Add { .. })
        && has_unique_keys(draft, &step.place)
}

fn has_unique_keys<V: View>(draft: &PlanDraft<'_, V>, place: &ItemPlace) -> bool {
    let rules = draft.ctx.realm.config.collections.get(&place.collection);
    rules.is_some_and(|rules| rules.unique_keys)
}

fn add_to_counter(
    counter: Option<&Item>,
    delta: i64,
    bounds: Option<&RangeInclusive<i64>>,
) -> Result<i64, ItemObstacle> {
    let number = match counter.map(|counter| &counter.value) {
        None => Some(0),
        Some(ItemValue::Json(text)) => text.trim().parse::<i64>().ok(),
        Some(ItemValue::Data(_)) => None,
    };
    match (number.and_then(|number| number.checked_add(delta)), bounds) {
        (None, _) => Err(ItemObstacle::NoCounter),
        (Some(sum), Some(bounds)) if sum < *bounds.start() => Err(ItemObstacle::BelowMinimum),
        (Some(sum), Some(bounds)) if sum > *bounds.end() => Err(ItemObstacle::AboveMaximum),
        (Some(sum), _) => Ok(sum),
    }
}

/// Changes an item's expiry. The value is unchanged, so no copy is kept for a legal hold.
fn set_expiry<V: View>(
    draft: &mut PlanDraft<'_, V>,
    key: &ItemKey,
    mut item: Item,
    end: ItemExpiry,
) -> OpResult<(), V> {
    (item.update_time, item.expire_time, item.counted_from) = (draft.ctx.now, end.time, end.counted_from);
    draft.replace_item_without_hold_copy(key, Some(item))?;
    draft.add_item_event(key, false);
    Ok(())
}

/// The end of an item's lifetime.
#[derive(Clone, Copy)]
struct ItemExpiry {
    time: Option<Millis>,
    counted_from: Option<Stamp>,
}

impl ItemExpiry {
    fn of<V: View>(draft: &PlanDraft<'_, V>, place: &ItemPlace, expiry: Expiry) -> Self {
        let rules = draft.ctx.realm.config.collections.get(&place.collection);
        let ttl_ms = match expiry {
            Expiry::At(time) => {
                return ItemExpiry {
                    time: Some(time),
                    counted_from: None,
                };
            }
            Expiry::After(ms) => Some(ms),
            Expiry::Default => rules.and_then(|rules| rules.effective_default_ttl_ms()),
            Expiry::Never => None,
        };
        ItemExpiry {
            time: ttl_ms.map(|ms| draft.ctx.now.plus(ms)),
            counted_from: ttl_ms.and(draft.ctx.unconfirmed_clock_stamp()),
        }
    }

    /// The expiry of an item after an update of its value: the old expiry, capped at the
    /// collection's maximum lifetime from now.
    fn after_value_update<V: View>(draft: &PlanDraft<'_, V>, place: &ItemPlace, item: &Item) -> Self {
        let rules = draft.ctx.realm.config.collections.get(&place.collection);
        if let Some(ms) = rules.and_then(Collection::ttl_max_ms)
            && item.expire_time.is_none_or(|time| time > draft.ctx.now.plus(ms))
        {
            return ItemExpiry::of(draft, place, Expiry::After(ms));
        }
        ItemExpiry {
            time: item.expire_time,
            counted_from: item.counted_from,
        }
    }
}

fn put_item<V: View>(
    draft: &mut PlanDraft<'_, V>,
    key: &ItemKey,
    value: ItemValue,
    (end, session): (ItemExpiry, Option<Session>),
    restored: Option<Millis>,
) -> OpResult<(), V> {
    let item = Item {
        value,
        revision: 0,
        update_time: restored.unwrap_or(draft.ctx.now),
        expire_time: end.time,
        counted_from: end.counted_from,
        origin: draft.live_item(key)?.and_then(|old| old.origin),
        payer: caller_charged_for_quota(draft),
        is_claimed: has_unique_keys(draft, &key.place),
        session,
    };
    draft.set_item(key, Some(item))?;
    draft.add_item_event(key, false);
    Ok(())
}

/// The request's caller, if its values count against a quota.
pub(super) fn caller_charged_for_quota<V: View>(draft: &PlanDraft<'_, V>) -> Option<String> {
    let caller = draft.request.caller.as_str();
    let has_limit = draft.ctx.realm.config.limits_of_caller(caller).stored_bytes_max > 0;
    has_limit.then(|| caller.to_owned())
}

/// Deletes an item, and keeps a copy for as long as the request may be retried. The copy cannot go
/// in the request record, because a purge would not find it there.
fn take_item<V: View>(
    draft: &mut PlanDraft<'_, V>,
    key: &ItemKey,
    item: Item,
    path: StepPath,
) -> OpResult<(), V> {
    reached!("items.taken");
    if !planted!("take-succeeds-twice") {
        draft.set_item(key, None)?;
    }
    draft.add_item_event(key, true);
    let window_ms = draft.ctx.realm.config.request_window_ms;
    let birth = draft.request.request_id.map_or(draft.ctx.now, |id| id.birth());
    let copy = Item {
        expire_time: Some(birth.plus(window_ms + window_ms / 10)),
        counted_from: None,
        origin: None,
        ..item.clone()
    };
    let place = ItemPlace::for_taken_copy(draft.inventory(&key.account).revision, path.index_in_writes());
    draft.add_internal_item(&key.account, &place, copy);
    draft.taken.push((key.clone(), item));
    Ok(())
}

/// Refuses a new item in a full collection. A collection that is over its limit, after a merge or
/// because the limit was lowered, may still change and shrink. Its exported items can be restored.
pub(super) fn check_collection_item_limit<V: View>(
    draft: &mut PlanDraft<'_, V>,
    step: &ItemStep,
    key: &ItemKey,
) -> OpResult<(), V> {
    let name = &key.place.collection;
    let Some(rules) = draft.ctx.realm.config.collections.get(name) else {
        return Ok(());
    };
    let (before, after) = draft.item_counts_before_and_after(&key.account, name);
    // While the log clock may be ahead, the removal of expired sessions is delayed. That must not
    // block new sessions, so the limit is doubled meanwhile.
    let room =
        1 + u64::from(rules.default_ttl_ms.is_some() && draft.is_cleanup_delayed_by_clock(&key.account));
    if let ItemAction::Put {
        value,
        restored: Some(_),
        expiry,
        ..
    } = &step.action
    {
        if let (Expiry::At(time), Some(limit)) = (expiry, rules.ttl_max_ms())
            && *time > draft.ctx.now.plus(limit)
        {
            draft.add_required_right(RequiredRight::Exceed {
                what: "ttl_ms",
                limit,
                actual: time.0 - draft.ctx.now.0,
            });
        }
        let (limit, actual) = (u64::from(rules.value_bytes_max), value.as_bytes().len() as u64);
        if actual > limit {
            draft.add_required_right(RequiredRight::Exceed {
                what: "value_bytes",
                limit,
                actual,
            });
        }
        if after > before.max(rules.items_max) {
            draft.add_required_right(RequiredRight::Exceed {
                what: "items",
                limit: rules.items_max,
                actual: after,
            });
        }
    } else if matches!(step.action, ItemAction::Put { .. } | ItemAction::Add { .. })
        && after > before.max(rules.items_max.saturating_mul(room))
    {
        if matches!(step.action, ItemAction::Put { stamp: Some(_), .. }) {
            draft.require_trimmed_sessions()?;
        }
        return Err(Refusal::LimitExceeded {
            what: "items".into(),
            limit: rules.items_max,
            actual: after,
        }
        .into());
    }
    Ok(())
}
