//! Purge: deletes the personal data and the credentials, and leaves a tombstone so that the id is
//! never reused. The claims on the account's identifiers are quarantined.
//!
//! Holdfast itself sends a purge when the deadline of the deletion has passed. The purge reads the
//! row of that deadline, which is deleted with it, so a purge is idempotent. A caller can also
//! purge an account at once. Neither happens while there is a legal hold.

use holdfast_markers::reached;
use holdfast_types::{Account, AccountState, Deletion, Millis, Refusal};

use crate::draft::{AccountEffect, OpResult, OperationError, PlanDraft};
use crate::identifiers::IdentifierList;
use crate::operation::create::create_account;
use crate::{ChangeKind, DueAction, DueKey, NewAccount, RowKey, View, kind};

/// Purges an account whose grace period is over.
pub(crate) fn purge<V: View>(draft: &mut PlanDraft<'_, V>, deadline: Millis) -> OpResult<AccountEffect, V> {
    draft.check.finish()?;
    let before = super::read_existing_account(draft)?;
    let due = DueKey {
        deadline,
        subject: before.id.clone(),
        action: DueAction::PurgeAccount,
    };
    let planned = draft.find_row::<kind::Due>(&due)?.is_some();
    if !planned || draft.ctx.safe_time() < deadline {
        reached!("account.purge-not-due-any-more");
        return Err(OperationError::Refused(Refusal::StateForbids {
            state: before.state(),
        }));
    }
    if before.state() != AccountState::PendingDeletion {
        return Err(OperationError::Inconsistent(format!(
            "account {} is due for its purge, but its deletion is not pending",
            before.id
        )));
    }
    let deletion = before.deletion.map(|deletion| Deletion {
        purged: true,
        ..deletion
    });
    erase_account_data(draft, before, deletion)
}

/// Purges an account without a grace period.
pub(super) fn purge_now<V: View>(
    draft: &mut PlanDraft<'_, V>,
    etag: Option<&str>,
) -> OpResult<AccountEffect, V> {
    draft.check.require_reason(&draft.request.actor.reason);
    draft.check.finish()?;
    let before = super::read_existing_account(draft)?;
    super::check_etag::<V>(before.revision, etag)?;
    if !before.legal_holds.is_empty() {
        reached!("account.purge-blocked-by-a-hold");
        return Err(OperationError::Refused(Refusal::LegalHold));
    }
    let now = draft.ctx.now;
    let requested = before.deletion.map(|deletion| deletion.request_time);
    let deletion = Deletion {
        // Cap the time of the deletion request at now, because the leader that recorded it may have
        // had a fast clock.
        request_time: requested.map_or(now, |time| time.min(now)),
        purge_time: now,
        purged: true,
    };
    erase_account_data(draft, before, Some(deletion))
}

/// Re-applies a purge after a restore. A merged account is purged with its survivor.
pub(super) fn reapply_purge<V: View>(draft: &mut PlanDraft<'_, V>) -> OpResult<AccountEffect, V> {
    let now = draft.ctx.now;
    let deletion = Some(Deletion {
        request_time: now,
        purge_time: now,
        purged: true,
    });
    match draft.account()? {
        Some(gone) if matches!(gone.state(), AccountState::Deleted | AccountState::Merged) => {
            Ok(AccountEffect::unchanged_account(gone))
        }
        Some(before) => erase_account_data(draft, before, deletion),
        None => {
            let after = create_account(draft, &NewAccount::default(), Vec::new())?.after;
            Ok(AccountEffect::new(
                ChangeKind::Purged,
                None,
                Account { deletion, ..after },
            ))
        }
    }
}

/// Deletes everything but the id, the times and the deletion.
fn erase_account_data<V: View>(
    draft: &mut PlanDraft<'_, V>,
    before: Account,
    deletion: Option<Deletion>,
) -> OpResult<AccountEffect, V> {
    let after = Account {
        identifiers: IdentifierList::default().finish_and_update_claims(draft, &before.identifiers)?,
        deletion,
        ..before.to_empty_account()
    };
    // Reading the credentials makes `side_effects` delete the claims on the account's passkeys.
    draft.credentials()?;
    // These rows are deleted even if they do not exist now: a login could be recorded before this
    // plan is applied, and must not outlive the account.
    RowKey::auxiliary_keys(&before.id).for_each(|row| draft.delete(row));
    Ok(AccountEffect::new(ChangeKind::Purged, Some(before), after))
}
