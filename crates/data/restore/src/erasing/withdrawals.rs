//! Which accounts of a restored state a later withdrawal of consent is about.
//!
//! An entry names the accounts that have had its key. But a key that its cluster had lost has left
//! no such list. So a withdrawal also covers the accounts that were merged into these at its time.

use std::collections::BTreeSet;

use holdfast_backup::Later;
use holdfast_markers::planted;
use holdfast_types::{Erasure, Millis, Realm};

use super::in_realm::Step;
use super::merges::Merges;

/// The later withdrawals in one realm, with their times.
pub(super) fn steps(later: &Later, realm: &Realm, merges: &Merges) -> Vec<(Millis, Step)> {
    let mut steps = Vec::new();
    for entry in later.entries.iter().filter(|entry| entry.is_of(realm)) {
        if let Erasure::Withdrawn { accounts, key } = &entry.erasure
            && !planted!("withdrawn-key-returns")
        {
            let parts = accounts
                .iter()
                .flat_map(|one| merges.parts(later.history_of(entry), one, entry.stamp));
            let covered: BTreeSet<_> = parts.chain(accounts.iter().cloned()).collect();
            steps.extend(
                covered
                    .into_iter()
                    .map(|one| (entry.stamp.millis(), Step::Withdraw(one, *key))),
            );
        }
    }
    steps
}
