//! The entries of the ledger of erasures. They follow from the change of an account's record, so an
//! imported tombstone or merge has one, too.

use holdfast_types::{Account, AccountState, Erasure};

use crate::draft::{Draft, Stop};
use crate::{View, kind};

pub(super) fn settle<V: View>(
    draft: &mut Draft<'_, V>,
    before: Option<&Account>,
    after: &Account,
) -> Result<(), Stop<V::Error>> {
    let was = before.map(Account::state);
    if was == Some(after.state()) || !draft.has_safeguards() {
        return Ok(());
    }
    let account = || after.id.clone();
    if let Some(merge) = &after.merge {
        let (account, survivor) = (account(), merge.survivor.clone());
        draft.note(Erasure::Merged { account, survivor });
    } else if was == Some(AccountState::Merged) {
        draft.note(Erasure::MergeUndone(account()));
    } else if after.state() == AccountState::Deleted {
        let remains = draft.as_stored::<kind::Remains>(&after.id)?.into_iter();
        let (account, merged) = (account(), remains.map(|remains| remains.account.id).collect());
        draft.note(Erasure::Purged { account, merged });
    }
    Ok(())
}
