//! The operations of [`Privacy`].

use super::{consent, delete, purge, reinstate};
use crate::draft::{AccountEffect, OpResult, PlanDraft};
use crate::{ChangeKind, Privacy, View, retention};

pub(crate) fn run_privacy_change<V: View>(
    draft: &mut PlanDraft<'_, V>,
    change: &Privacy,
) -> OpResult<AccountEffect, V> {
    match change {
        Privacy::Consent(new) => consent::record_consent_decision(draft, new),
        Privacy::GiveUp(lost) => super::discard_secrets::discard_undecryptable(draft, *lost),
        Privacy::Retain => apply_retention(draft, true),
        Privacy::ExpireAttributes => apply_retention(draft, false),
        Privacy::PurgeAgain => purge::reapply_purge(draft),
        Privacy::WithdrawAgain(key) => consent::reapply_withdrawal(draft, *key),
        Privacy::Reinstate(later) => reinstate::reapply_later_changes(draft, later),
    }
}

/// Applies the retention rules. A scan of an earlier state selected the account, so it is checked
/// again here.
fn apply_retention<V: View>(draft: &mut PlanDraft<'_, V>, may_delete: bool) -> OpResult<AccountEffect, V> {
    let (before, ctx) = (super::read_existing_account(draft)?, draft.ctx);
    let rules = &ctx.realm.config.retention;
    if may_delete && retention::is_inactive(draft, &before)? {
        return Ok(delete(draft, None)?.with_reason("the account was inactive for too long"));
    }
    let names = retention::expired_attributes(rules, &before, ctx.safe_time());
    if names.is_empty() {
        return Ok(AccountEffect::unchanged_account(before));
    }
    let mut after = before.clone();
    after.attributes.retain(|name, _| !names.contains(name));
    Ok(AccountEffect::new(ChangeKind::Updated, Some(before), after)
        .with_reason("the attributes have expired"))
}
