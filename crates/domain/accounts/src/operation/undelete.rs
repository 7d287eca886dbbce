//! Undelete: undoes a deletion, as long as its purge is not due.

use holdfast_markers::reached;
use holdfast_types::{Account, Millis, Refusal};

use crate::draft::{AccountEffect, OpResult, PlanDraft};
use crate::{ChangeKind, View};

pub(crate) fn undelete<V: View>(
    draft: &mut PlanDraft<'_, V>,
    etag: Option<&str>,
) -> OpResult<AccountEffect, V> {
    draft.check.finish()?;
    let before = super::read_existing_account(draft)?;
    require_reversible_deletion(&before, draft.ctx.safe_time())?;
    super::check_etag::<V>(before.revision, etag)?;
    let mut after = before.clone();
    after.deletion = None;
    Ok(AccountEffect::new(ChangeKind::Undeleted, Some(before), after))
}

/// Once the purge is due, it may happen at any time. So a deletion can be undone only before then.
pub(super) fn require_reversible_deletion(account: &Account, safe_time: Millis) -> Result<(), Refusal> {
    match account.deletion {
        Some(deletion) if safe_time < deletion.purge_time => return Ok(()),
        Some(_) => reached!("account.undelete-too-late"),
        None => {}
    }
    Err(Refusal::StateForbids {
        state: account.state(),
    })
}
