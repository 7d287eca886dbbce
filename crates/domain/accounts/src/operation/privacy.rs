//! The operations of [`Privacy`].

use super::{consent, delete, purge, reinstate};
use crate::draft::{Draft, Effect, Stop};
use crate::{ChangeKind, Privacy, View, retention};

pub(crate) fn privacy<V: View>(draft: &mut Draft<'_, V>, change: &Privacy) -> Result<Effect, Stop<V::Error>> {
    match change {
        Privacy::Consent(new) => consent::record(draft, new),
        Privacy::GiveUp(lost) => super::give_up::give_up(draft, *lost),
        Privacy::Retain => retain(draft, true),
        Privacy::ExpireAttributes => retain(draft, false),
        Privacy::PurgeAgain => purge::purge_again(draft),
        Privacy::WithdrawAgain(key) => consent::withdraw_again(draft, *key),
        Privacy::Reinstate(later) => reinstate::reinstate(draft, later),
    }
}

/// A scan of an earlier state selected the account, so it is checked again here.
fn retain<V: View>(draft: &mut Draft<'_, V>, may_delete: bool) -> Result<Effect, Stop<V::Error>> {
    let (before, ctx) = (super::existing(draft)?, draft.ctx);
    let rules = &ctx.realm.config.retention;
    if may_delete && retention::is_inactive(draft, &before)? {
        return Ok(delete(draft, None)?.because("the account was inactive for too long"));
    }
    let names = retention::expired_attributes(rules, &before, ctx.sure_time());
    if names.is_empty() {
        return Ok(Effect::none(before));
    }
    let mut after = before.clone();
    after.attributes.retain(|name, _| !names.contains(name));
    Ok(Effect::new(ChangeKind::Updated, Some(before), after).because("the attributes have expired"))
}
