//! Finds the restored accounts to which a later withdrawal of consent applies.
//!
//! An entry names the accounts that held its purpose key. If the cluster had lost that key, there
//! is no such list. So a withdrawal also covers the accounts that were merged into the named ones
//! at that time.

use std::collections::BTreeSet;

use holdfast_backup::LaterErasures;
use holdfast_markers::planted;
use holdfast_types::{Erasure, Millis, Realm};

use super::merges::Merges;
use super::realm_writer::Edit;

/// The edits that re-apply the later withdrawals of consent in one realm, with their times.
pub(super) fn consent_withdrawal_edits(
    later: &LaterErasures,
    realm: &Realm,
    merges: &Merges,
) -> Vec<(Millis, Edit)> {
    let mut edits = Vec::new();
    for entry in later.entries.iter().filter(|entry| entry.is_of(realm)) {
        if let Erasure::Withdrawn { accounts, key } = &entry.erasure
            && !planted!("withdrawn-key-returns")
        {
            let parts = accounts
                .iter()
                .flat_map(|one| merges.accounts_merged_into(later.history_of(entry), one, entry.stamp));
            let covered: BTreeSet<_> = parts.chain(accounts.iter().cloned()).collect();
            edits.extend(
                covered
                    .into_iter()
                    .map(|one| (entry.stamp.millis(), Edit::Withdraw(one, *key))),
            );
        }
    }
    edits
}
