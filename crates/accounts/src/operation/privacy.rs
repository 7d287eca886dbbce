//! The operations of [`Privacy`].

use super::{consent, delete, purge, reinstate};
use crate::draft::{Draft, Effect, Stop};
use crate::retention::{self, Expired};
use crate::{ChangeKind, Privacy, RowKey, Versioned, View, kind};

pub(crate) fn privacy<V: View>(draft: &mut Draft<'_, V>, change: &Privacy) -> Result<Effect, Stop<V::Error>> {
    match change {
        Privacy::Consent(new) => consent::record(draft, new),
        Privacy::GiveUp(lost) => super::give_up::give_up(draft, *lost),
        Privacy::Retain => retain(draft),
        Privacy::PurgeAgain => purge::purge_again(draft),
        Privacy::WithdrawAgain(key) => consent::withdraw_again(draft, *key),
        Privacy::Reinstate(later) => reinstate::reinstate(draft, later),
    }
}

/// A scan has chosen the account on an earlier state, so it is judged again here.
fn retain<V: View>(draft: &mut Draft<'_, V>) -> Result<Effect, Stop<V::Error>> {
    let (value, ctx, id) = (super::existing(draft)?, draft.ctx, &draft.request.account);
    let stamp = draft
        .stamp_as_read(&RowKey::Account(id.clone()))
        .unwrap_or_default();
    let before = Versioned { value, stamp };
    let expired = retention::decide(&ctx.realm.config.retention, &before, ctx.log_clock, || {
        let login = draft.as_stored::<kind::Activity>(id)?.last_success;
        draft.find::<kind::Inventory>(id)?;
        let items = draft.stamp_as_read(&RowKey::Inventory(id.clone()));
        Ok::<_, Stop<V::Error>>(
            login
                .map(|login| login.time)
                .max(items.map(|stamp| stamp.millis())),
        )
    });
    Ok(match expired? {
        None => Effect::none(before.value),
        Some(Expired::Account(_)) => delete(draft, None)?.because("the account was inactive for too long"),
        Some(Expired::Attributes(names)) => {
            let mut after = before.value.clone();
            after.attributes.retain(|name, _| !names.contains(name));
            Effect::new(ChangeKind::Updated, Some(before.value), after).because("the attributes have expired")
        }
    })
}
