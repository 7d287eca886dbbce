//! Decides which steps may write a session, and runs the steps that apply only to sessions.

use holdfast_markers::{planted, reached};
use holdfast_types::{
    AccountId, AccountState, Collection, Feature, IdleTimeout, Item, ItemObstacle, ItemPlace, ItemValue,
    Millis, Refusal, Rejection, Session, SessionId, SessionStamp,
};

use super::steps::{self, TransactionProgress};
use crate::draft::{OpResult, PlanDraft};
use crate::operation::second_factor;
use crate::{
    Expiry, ItemAction, ItemKey, ItemStep, RequiredRight, SessionAction, SessionEndCause, StepPath, View,
};

/// The live sessions that a transaction has deleted so far, with their former keys. For each of
/// them, the transaction may create one replacement session without presenting the account's
/// session stamp.
#[derive(Default)]
pub(super) struct RemovedSessions(Vec<(ItemKey, Option<Session>)>);

/// Refuses a step that would create a session without authorisation or without an expiry. Returns
/// the session that the step writes.
pub(super) fn authorize_session_write<V: View>(
    draft: &mut PlanDraft<'_, V>,
    (index, step, key): (u32, &ItemStep, &ItemKey),
    progress: &mut TransactionProgress,
) -> OpResult<Option<Session>, V> {
    let realm = draft.ctx.realm;
    if !realm.config.is_session_collection(&key.place.collection) {
        return Ok(None);
    }
    let refuse = |obstacle| Err(Refusal::Item { index, obstacle }.into());
    let (stamp, expiry) = match &step.action {
        ItemAction::Keep | ItemAction::Clear | ItemAction::Session(_) => return Ok(None),
        ItemAction::Delete | ItemAction::Take => {
            progress
                .removed_sessions
                .0
                .extend(draft.live_item(key)?.map(|item| (key.clone(), item.session)));
            return Ok(None);
        }
        ItemAction::Update { expiry, .. } if *expiry != Expiry::Never => {
            let session = draft.live_item(key)?.and_then(|item| item.session);
            let is_kept = *expiry == Expiry::Default;
            return Ok(session.map(|one| if is_kept { one } else { with_expiry(one, *expiry) }));
        }
        ItemAction::Update { expiry, .. } | ItemAction::Add { expiry, .. } => (None, *expiry),
        ItemAction::Put {
            expiry,
            restored,
            stamp,
            ..
        } => (*stamp, expiry.effective_for_put(*restored)),
    };
    if expiry == Expiry::Never {
        return refuse(ItemObstacle::LifetimeMissing);
    }
    let old = draft.live_item(key)?;
    // Creating a session needs the right `LetIn`, because the caller chooses the key and so knows
    // the token. Overwriting a session needs it too, if the request has a session stamp and the
    // collection has session rules. Such a write resets the start time, which bypasses the absolute
    // timeout and the eviction order.
    let rules = &collection_rules(draft, &key.place).session_rules;
    let has_limits = rules.lifetime_max_ms.is_some() || rules.evicts || rules.raise.is_some();
    if old.is_none() || (stamp.is_some() && has_limits) {
        draft.add_required_right(RequiredRight::LetIn);
    }
    let session = if let Some(stamp) = stamp {
        let account = draft
            .load_account_inventory(&key.account)?
            .ok_or(Refusal::AccountNotFound)?;
        let state = account.state();
        if state != AccountState::Active {
            return Err(Refusal::StateForbids { state }.into());
        }
        if stamp != SessionStamp::of(realm, account) && !planted!("old-stamp-makes-a-session") {
            reached!("sessions.stamp-outdated");
            return refuse(ItemObstacle::StampOutdated);
        }
        // A login has checked its factors itself.
        if step.path != StepPath::Session && matches!(step.action, ItemAction::Put { waiver: None, .. }) {
            second_factor::require_none(draft, &key.account)?;
        }
        let is_login =
            step.path == StepPath::Session || matches!(step.action, ItemAction::Put { is_login: true, .. });
        progress.logins.extend(is_login.then(|| key.clone()));
        Some(new_session(draft, key, is_login))
    } else if let Some(old) = old {
        // Incrementing an existing counter does not change its expiry.
        if matches!(step.action, ItemAction::Add { .. }) {
            return Ok(old.session);
        }
        old.session
    } else if planted!("unstamped-put-makes-a-session") {
        Some(new_session(draft, key, false))
    } else {
        replace_removed_session(draft, (index, key), &mut progress.removed_sessions)?
    };
    Ok(session.map(|session| with_expiry(session, expiry)))
}

/// Gives the key `to` to a session that the transaction has deleted from the same collection.
fn replace_removed_session<V: View>(
    draft: &mut PlanDraft<'_, V>,
    (index, to): (u32, &ItemKey),
    RemovedSessions(removed): &mut RemovedSessions,
) -> OpResult<Option<Session>, V> {
    let is_sibling = |one: &ItemKey| one.account == to.account && one.place.collection == to.place.collection;
    let Some(at) = removed.iter().position(|(one, _)| is_sibling(one)) else {
        let obstacle = ItemObstacle::StampMissing;
        return Err(Refusal::Item { index, obstacle }.into());
    };
    reached!("sessions.rotated");
    let (from, mut session) = removed.remove(at);
    if let Some(session) = &mut session {
        draft.record_rotation(session, (&from, &to.place.key), None)?;
    }
    Ok(session)
}

/// A session that begins now.
fn new_session<V: View>(draft: &PlanDraft<'_, V>, key: &ItemKey, is_login: bool) -> Session {
    let revision = draft.inventory(&key.account).revision;
    Session {
        id: SessionId::derive(draft.ctx.realm, &key.account, &key.place, revision),
        start: draft.ctx.doubt.era.at(draft.ctx.now),
        idle: IdleTimeout::OfCollection,
        is_login,
        is_rotated: false,
        due: None,
    }
}

/// Returns the session with the idle timeout that `expiry` implies.
fn with_expiry(session: Session, expiry: Expiry) -> Session {
    let idle = match expiry {
        Expiry::Default => IdleTimeout::OfCollection,
        Expiry::After(ms) => IdleTimeout::Own(ms),
        Expiry::At(_) | Expiry::Never => IdleTimeout::Never,
    };
    Session { idle, ..session }
}

/// The expiry that readers see: the stored `expiry`, capped by the session's absolute timeout.
pub(super) fn effective_expiry<V: View>(
    draft: &PlanDraft<'_, V>,
    place: &ItemPlace,
    session: Option<Session>,
    expiry: Option<Millis>,
) -> Option<Millis> {
    expiry.map(|time| session.map_or(time, |session| session.end(collection_rules(draft, place), time)))
}

/// The rules of a step's collection. The step must have been validated, so that the collection is
/// declared.
fn collection_rules<'a, V: View>(draft: &PlanDraft<'a, V>, place: &ItemPlace) -> &'a Collection {
    &draft.ctx.realm.config.collections[&place.collection]
}

/// Runs a step that applies only to sessions.
pub(super) fn run_session_action<V: View>(
    draft: &mut PlanDraft<'_, V>,
    (index, key): (u32, &ItemKey),
    action: &SessionAction,
    progress: &mut TransactionProgress,
) -> OpResult<(), V> {
    let refused = |obstacle| Refusal::Item { index, obstacle };
    let new = match action {
        SessionAction::End { id, key: found } => {
            if let Some((id, found)) = id.zip(found.as_ref()) {
                progress.done.number = end_session(draft, &with_key(key, found), id)?.into();
            }
            return Ok(());
        }
        SessionAction::Trim { keys, evict_through } => {
            return keys
                .iter()
                .try_for_each(|one| draft.trim_session(&with_key(key, one), evict_through.as_ref()));
        }
        SessionAction::Slide(time) => {
            let old = draft.live_item(key)?.ok_or(refused(ItemObstacle::Absent))?;
            let time = if planted!("late-slide-counts-from-now") {
                draft.ctx.now
            } else {
                *time
            };
            let new = extend_session(draft, &key.place, old.clone(), time.min(draft.ctx.now));
            if (new.update_time, new.expire_time) != (old.update_time, old.expire_time) {
                reached!("sessions.slid");
                draft.write_extended_session(key, &old, new.clone());
            }
            new
        }
        SessionAction::Rotate {
            key: new_key,
            first_key,
            value,
        } => {
            let (to, first_key) = (with_key(key, new_key), first_key.as_deref());
            let Some(mut old) = draft.live_item(key)? else {
                let current = draft.session_of_reused_key(key, first_key)?;
                let current = current.ok_or(refused(ItemObstacle::Absent))?;
                reached!("sessions.token-reused");
                progress.refusal = Some(Refusal::SessionTokenReused);
                return draft.end_session(&current, SessionEndCause::TokenReuse);
            };
            if draft.item_unless_surely_expired(&to)?.is_some()
                || draft.unique_key_owner(&to.place)?.is_some()
            {
                return Err(refused(ItemObstacle::KeyUnavailable).into());
            }
            if let Some(session) = &mut old.session {
                draft.record_rotation(session, (key, new_key), first_key)?;
            }
            rotate_session_key(draft, [key, &to], old, value.as_ref())?
        }
    };
    progress.done.expire_time = effective_expiry(draft, &key.place, new.session, new.expire_time);
    Ok(())
}

/// Another key in the same account and collection.
fn with_key(item: &ItemKey, key: &str) -> ItemKey {
    ItemKey::new(&item.account, &ItemPlace::new(&item.place.collection, key))
}

/// The account whose session must end because `step` rotates a key that the session has left.
pub(super) fn owner_of_reused_key<V: View>(
    draft: &mut PlanDraft<'_, V>,
    step: &ItemStep,
) -> OpResult<Option<AccountId>, V> {
    let ItemAction::Session(SessionAction::Rotate { first_key, .. }) = &step.action else {
        return Ok(None);
    };
    let Some(owner) = draft.owner_of_family(&step.place, first_key.as_deref())? else {
        return Ok(None);
    };
    let current = draft.session_of_reused_key(&ItemKey::new(&owner, &step.place), first_key.as_deref())?;
    Ok(current.map(|key| key.account))
}

/// Extends a session that was used at `time`. Its times never move backwards, so extensions are
/// idempotent and may be reordered.
fn extend_session<V: View>(
    draft: &PlanDraft<'_, V>,
    place: &ItemPlace,
    mut item: Item,
    time: Millis,
) -> Item {
    item.update_time = item.update_time.max(time);
    let idle_ms = item
        .session
        .and_then(|session| session.idle_ms(collection_rules(draft, place)));
    let expiry = idle_ms.map(|ms| time.plus(ms));
    // A session that is already capped by its absolute timeout cannot be extended.
    if effective_expiry(draft, place, item.session, expiry) > item.expire_time {
        item.expire_time = expiry;
        item.counted_from = draft.ctx.unconfirmed_clock_stamp().map(|now| now.era().at(time));
    }
    item
}

/// Moves a session from the first key to the second, and returns it.
fn rotate_session_key<V: View>(
    draft: &mut PlanDraft<'_, V>,
    [from, to]: [&ItemKey; 2],
    old: Item,
    value: Option<&ItemValue>,
) -> OpResult<Item, V> {
    reached!("sessions.rotated-by-one-call");
    // Rotation needs the right to grant access, because the caller chooses the new key and so knows
    // the session's token.
    draft.add_required_right(RequiredRight::LetIn);
    let mut new = extend_session(draft, &to.place, old, draft.ctx.now);
    if let Some(value) = value {
        (new.value, new.payer) = (value.clone(), steps::caller_charged_for_quota(draft));
    }
    if planted!("rotation-starts-anew") {
        let start = draft.ctx.doubt.era.at(draft.ctx.now);
        new.session = new.session.map(|session| Session { start, ..session });
    }
    draft.set_item(from, None)?;
    draft.set_item(to, Some(new.clone()))?;
    Ok(new)
}

/// Ends the session `id`, and returns whether it was live. An earlier scan found it at `scanned`.
fn end_session<V: View>(draft: &mut PlanDraft<'_, V>, scanned: &ItemKey, id: SessionId) -> OpResult<bool, V> {
    let mut key = scanned.clone();
    if !draft.is_row_of_session(&key, id)? && !planted!("rotation-escapes-an-end") {
        reached!("sessions.scan-outdated");
        // Until the upgrade is final, rotations leave no trail, so the scan must be repeated.
        if !draft.has_feature(Feature::TokenReuse) {
            return Err(Rejection::ScanOutdated.into());
        }
        key = draft.key_after_rotations(scanned, id)?.unwrap_or(key);
    }
    // A logout must also delete a session that looks expired, because the log clock may be ahead
    // and be set back later.
    let is_live = draft.is_row_of_session(&key, id)? && draft.item_unless_surely_expired(&key)?.is_some();
    if is_live {
        draft.end_session(&key, SessionEndCause::Request)?;
    }
    Ok(is_live)
}
