//! Delete: requests the account's purge after the grace period. Until then the account keeps its
//! identifiers, so that no other account can take them before an undelete.

use holdfast_types::Deletion;

use crate::draft::{AccountEffect, OpResult, PlanDraft};
use crate::{ChangeKind, View};

pub(crate) fn delete<V: View>(
    draft: &mut PlanDraft<'_, V>,
    etag: Option<&str>,
) -> OpResult<AccountEffect, V> {
    draft.check.finish()?;
    let before = super::read_account_to_change(draft, etag)?;
    let now = draft.ctx.now;
    let purge_time = now.plus(draft.ctx.realm.config.deletion_grace_ms);
    let mut after = before.clone();
    after.deletion = Some(Deletion {
        request_time: now,
        purge_time,
        purged: false,
    });
    Ok(AccountEffect::new(
        ChangeKind::DeletionRequested,
        Some(before),
        after,
    ))
}
