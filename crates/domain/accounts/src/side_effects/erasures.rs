//! Entries for the erasure ledger. They are derived from the change of an account's record, so
//! imported tombstones, merges, deletions and holds get entries, too.

use std::collections::BTreeMap;

use holdfast_types::{Account, AccountState, CaseId, Erasure, Millis};

use crate::draft::{OpResult, PlanDraft};
use crate::{Operation, Privacy, View, kind};

pub(super) fn add_ledger_entries<V: View>(
    draft: &mut PlanDraft<'_, V>,
    before: Option<&Account>,
    after: &Account,
) -> OpResult<(), V> {
    if !matches!(after.state(), AccountState::Deleted | AccountState::Merged) {
        log_deletions_and_holds(draft, before, after);
    }
    let was = before.map(Account::state);
    if was == Some(after.state()) {
        return Ok(());
    }
    let account = || after.id.clone();
    if let Some(merge) = &after.merge {
        let (account, survivor) = (account(), merge.survivor.clone());
        draft.log_erasure(Erasure::Merged { account, survivor });
    } else if was == Some(AccountState::Merged) {
        draft.log_erasure(Erasure::MergeUndone(account()));
    } else if after.state() == AccountState::Deleted {
        let remains = draft.read_or_default::<kind::Remains>(&after.id)?.into_iter();
        let (account, merged) = (account(), remains.map(|remains| remains.account.id).collect());
        draft.log_erasure(Erasure::Purged { account, merged });
    }
    Ok(())
}

/// Records the changes that decide whether the account will be purged: deletions and legal holds.
fn log_deletions_and_holds<V: View>(draft: &mut PlanDraft<'_, V>, before: Option<&Account>, after: &Account) {
    let (realm, account) = (draft.ctx.realm, || after.id.clone());
    if before.and_then(|before| before.deletion) != after.deletion {
        let is_by_rule = matches!(draft.request.operation, Operation::Privacy(Privacy::Retain));
        draft.log_erasure(Erasure::of_deletion_change(
            Some(account()),
            after.deletion,
            is_by_rule,
        ));
    }
    let cases = |account: &Account| -> BTreeMap<CaseId, Millis> {
        let holds = account.legal_holds.iter();
        holds
            .map(|hold| (CaseId::of(realm, &hold.case_reference), hold.create_time))
            .collect()
    };
    let mut had = before.map(cases).unwrap_or_default();
    for (case, time) in cases(after) {
        if had.remove(&case).is_none() {
            draft.log_erasure(Erasure::Held {
                account: account(),
                case,
                time,
            });
        }
    }
    for case in had.into_keys() {
        draft.log_erasure(Erasure::Lifted {
            account: account(),
            case,
        });
    }
}
