//! Which accounts of a restored state a later withdrawal of consent is about.
//!
//! An entry names the accounts that have had its key. But a key that its cluster had lost has left
//! no such list. So a withdrawal also covers the accounts that were merged into these at its time.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_markers::planted;
use holdfast_storage::schema::ledger::Entry;
use holdfast_types::{AccountId, Erasure, Millis};

use super::in_realm::Step;

/// The withdrawals among these entries of one realm, with their times.
pub(super) fn steps<'e>(entries: impl Iterator<Item = &'e Entry>) -> Vec<(Millis, Step)> {
    let mut survivors: BTreeMap<&AccountId, &AccountId> = BTreeMap::new();
    let mut parts: BTreeMap<&AccountId, BTreeSet<&AccountId>> = BTreeMap::new();
    let mut steps = Vec::new();
    for entry in entries {
        match &entry.erasure {
            Erasure::Merged { account, survivor } => {
                survivors.insert(account, survivor);
                parts.entry(survivor).or_default().insert(account);
            }
            Erasure::MergeUndone(account) => {
                if let Some(survivor) = survivors.remove(account) {
                    parts.entry(survivor).or_default().remove(account);
                }
            }
            Erasure::Withdrawn { accounts, key } if !planted!("withdrawn-key-returns") => {
                let (mut waiting, mut seen) = (Vec::from_iter(accounts), BTreeSet::new());
                while let Some(account) = waiting.pop() {
                    if seen.insert(account) {
                        steps.push((entry.stamp.millis(), Step::Withdraw(account.clone(), *key)));
                        waiting.extend(parts.get(account).into_iter().flatten());
                    }
                }
            }
            _ => {}
        }
    }
    steps
}
