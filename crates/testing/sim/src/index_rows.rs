//! Compares the search indexes of a replica with its accounts, at the end of a run.

use std::collections::BTreeSet;
use std::ops::Bound;

use bytes::Bytes;
use holdfast_storage::engine::{Direction, EngineError, View};
use holdfast_storage::schema;
use holdfast_types::Family;

/// Describes each inconsistency of the search indexes in this view. Every account must have the
/// index rows that follow from its record, and there must be no other rows.
///
/// # Errors
/// If something stored cannot be read.
pub(crate) fn find_index_inconsistencies(view: &dyn View) -> Result<Vec<String>, EngineError> {
    let mut problems = Vec::new();
    let mut expected = BTreeSet::new();
    for realm in schema::realm::all(view) {
        let realm = realm?.value;
        if realm.config.search.sweeping {
            problems.push("the search indexes were not completed".to_owned());
        }
        for account in schema::account::accounts_after(view, &realm, None) {
            let account = account?.value;
            let id = &account.id;
            let changes = schema::indexed::changes(view, &realm, id, Some(&account))?;
            if !changes.writes.is_empty() {
                problems.push(format!("the index rows of account {id} are out of date"));
            }
            let Some(listed) = schema::indexed::read(view, realm.number, id)? else {
                continue;
            };
            expected.insert(schema::indexed::key(realm.number, id));
            let entries = listed.value.iter();
            expected.extend(entries.map(|entry| schema::index::key(realm.number, entry, id)));
        }
    }
    let all = Bound::Unbounded;
    let stored: BTreeSet<Bytes> = view
        .scan(Family::Search, all, all, Direction::Forward)
        .map(|row| Ok(row?.0))
        .collect::<Result<_, EngineError>>()?;
    let (lost, left) = (expected.difference(&stored), stored.difference(&expected));
    let (lost, left) = (lost.count(), left.count());
    if lost + left > 0 {
        problems.push(format!(
            "{lost} index rows are missing, and {left} belong to no account"
        ));
    }
    Ok(problems)
}
