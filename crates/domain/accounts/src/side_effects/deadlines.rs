//! The deadlines of an account. They follow from its record: whenever the record changes, the rows
//! of deadlines that it no longer has are deleted, and those of new ones are written.

use std::collections::BTreeSet;

use holdfast_types::Account;

use crate::draft::PlanDraft;
use crate::{DueAction, DueKey, Row, RowKey, View};

/// Writes and deletes the rows of deadlines for a change of an account's record.
pub(super) fn update_deadline_rows<V: View>(
    draft: &mut PlanDraft<'_, V>,
    before: Option<&Account>,
    after: &Account,
) {
    let had = before.map(deadlines_of).unwrap_or_default();
    let has = deadlines_of(after);
    for gone in had.difference(&has) {
        draft.delete(RowKey::Due(gone.clone()));
    }
    for new in has.difference(&had) {
        draft.put(RowKey::Due(new.clone()), Row::Due(new.action));
    }
}

fn deadlines_of(account: &Account) -> BTreeSet<DueKey> {
    // An account with a legal hold has no deadline for its purge, so it is not purged.
    let purge = account
        .deletion
        .filter(|deletion| !deletion.purged && account.legal_holds.is_empty())
        .map(|deletion| (deletion.purge_time, DueAction::PurgeAccount));
    let ends = account.restrictions.iter().filter_map(|one| one.expire_time);
    let restrictions = ends.min().map(|end| (end, DueAction::EndRestrictions));
    let key = |(deadline, action)| DueKey {
        deadline,
        subject: account.id.clone(),
        action,
    };
    let undo_time = account.merge.as_ref().and_then(|merge| merge.undo_time);
    let merge = undo_time.map(|time| (time, DueAction::EndMerge));
    [purge, restrictions, merge]
        .into_iter()
        .flatten()
        .map(key)
        .collect()
}
