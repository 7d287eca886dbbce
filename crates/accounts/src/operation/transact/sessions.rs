//! Which steps may write a session.

use holdfast_markers::{planted, reached};
use holdfast_types::{AccountId, AccountState, ItemObstacle, Refusal, SessionStamp};

use crate::draft::{Draft, Stop};
use crate::{Expiry, ItemAction, ItemKey, ItemStep, Right, View};

/// The live sessions that a transaction has removed so far, by account and collection. Each lets it
/// make one without a stamp.
#[derive(Default)]
pub(super) struct Removed(Vec<(AccountId, String)>);

/// Refuses a step that would make a session without a right to it, or one that never ends.
pub(super) fn admit<V: View>(
    draft: &mut Draft<'_, V>,
    (index, step, key): (u32, &ItemStep, &ItemKey),
    removed: &mut Removed,
) -> Result<(), Stop<V::Error>> {
    let realm = draft.ctx.realm;
    if !realm.config.has_sessions_in(&key.place.collection) {
        return Ok(());
    }
    let refuse = |obstacle| Err(Refusal::Item { index, obstacle }.into());
    let group = (key.account.clone(), key.place.collection.clone());
    let (stamp, expiry) = match &step.action {
        ItemAction::Keep | ItemAction::Clear => return Ok(()),
        ItemAction::Delete | ItemAction::Take => {
            removed.0.extend(draft.item(key)?.map(|_| group));
            return Ok(());
        }
        ItemAction::Update { expiry, .. } if *expiry != Expiry::Never => return Ok(()),
        ItemAction::Update { expiry, .. } | ItemAction::Add { expiry, .. } => (None, *expiry),
        ItemAction::Put {
            expiry,
            restored,
            stamp,
            ..
        } => (*stamp, expiry.of_put(*restored)),
    };
    if expiry == Expiry::Never {
        return refuse(ItemObstacle::LifetimeMissing);
    }
    let is_new = draft.item(key)?.is_none();
    if is_new {
        // The caller chooses the key, so it knows the token. That is also true of a rotation.
        draft.need(Right::LetIn);
    }
    if let Some(stamp) = stamp {
        let account = draft.open_items(&key.account)?.ok_or(Refusal::AccountNotFound)?;
        let state = account.state();
        if state != AccountState::Active {
            return Err(Refusal::StateForbids { state }.into());
        }
        if stamp != SessionStamp::of(realm, account) && !planted!("old-stamp-makes-a-session") {
            reached!("sessions.stamp-outdated");
            return refuse(ItemObstacle::StampOutdated);
        }
    } else if is_new && !planted!("unstamped-put-makes-a-session") {
        let Some(at) = removed.0.iter().position(|one| *one == group) else {
            return refuse(ItemObstacle::StampMissing);
        };
        reached!("sessions.rotated");
        removed.0.swap_remove(at);
    }
    Ok(())
}
