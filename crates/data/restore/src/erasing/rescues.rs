//! Records whom spared lines of a plan have saved from an erasure.
//!
//! Sparing a line takes entries out of what this restore repeats. The old ledger still has them, so
//! the new ledger must overrule them. Otherwise the next restore would erase those people.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_accounts::View as _;
use holdfast_backup::Later;
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema::RowView;
use holdfast_types::{AccountState, Deletion, Erasure, RealmNumber};

use super::fates::{Fates, Subject, name_of};
use super::losses::has_data;
use super::realms;

/// An account or a realm that has escaped a purge or a deletion.
pub(crate) struct Rescue {
    pub(crate) name: String,
    realm: RealmNumber,
    subject: Subject,
    /// Whether its merge was spared.
    is_separated: bool,
    /// Its last survivor, or else itself.
    person: Subject,
    /// The deletion that the entries still give that person.
    deletion: Option<Deletion>,
}

/// The fates in each realm.
pub(crate) struct Outlook(Vec<(RowView, Fates)>);

impl Outlook {
    pub(crate) fn of(view: &Arc<dyn View>, later: &Later) -> Result<Self, EngineError> {
        let mut all = Vec::new();
        for realm in realms(&**view)? {
            let fates = Fates::read(&**view, &realm.value, later, Vec::new())?;
            all.push((RowView::new(view.clone(), realm), fates));
        }
        Ok(Outlook(all))
    }

    /// The accounts that lose less with the `amended` entries.
    pub(crate) fn rescues(self, amended: &Later) -> Result<Vec<Rescue>, EngineError> {
        let mut found = Vec::new();
        for (rows, before) in self.0 {
            let after = Fates::read(rows.stored(), rows.realm(), amended, Vec::new())?;
            let still = erased(&after);
            for (subject, is_purged) in erased(&before) {
                let person = subject.as_ref().map(|one| after.last_survivor(one).clone());
                if still.get(&subject) >= Some(&is_purged) || !has_data(&rows, &after, &person)? {
                    continue;
                }
                let changed = after.all.get(&person).and_then(|fate| fate.change.deletion);
                let was_merged = subject
                    .as_ref()
                    .is_some_and(|one| before.survivors.contains_key(one));
                found.push(Rescue {
                    name: name_of(rows.realm(), &subject),
                    realm: rows.realm().number,
                    is_separated: was_merged && person == subject,
                    deletion: changed.flatten(),
                    person,
                    subject,
                });
            }
        }
        Ok(found)
    }
}

/// All that the entries erase, each with whether it is purged.
fn erased(fates: &Fates) -> BTreeMap<Subject, bool> {
    let mut all = BTreeMap::new();
    for (subject, fate) in fates.all.iter().filter(|(_, fate)| fate.is_erased()) {
        let parts = subject.iter().flat_map(|account| fates.person(account));
        for one in parts.map(Some).chain([subject.clone()]) {
            *all.entry(one).or_insert(false) |= fate.purged.is_some();
        }
    }
    all
}

/// The entries for one realm of the new cluster.
pub(super) fn entries(rescues: &[Rescue], rows: &RowView) -> Result<Vec<Erasure>, EngineError> {
    let (mut entries, mut deletions) = (Vec::new(), Vec::new());
    for one in rescues.iter().filter(|one| one.realm == rows.realm().number) {
        let deletion = match &one.subject {
            None => rows.realm().deletion,
            Some(account) => match holdfast_accounts::find_person(rows, account)? {
                // An account that is merged here has the fate of its survivor.
                Some(found) if found.id != *account || found.state() == AccountState::Deleted => continue,
                Some(found) => found.deletion,
                None => {
                    let survivor = rows.standing(one.person.as_ref().unwrap_or(account))?;
                    survivor.map_or(one.deletion, |row| row.value.deletion)
                }
            },
        };
        entries.extend(
            one.subject
                .clone()
                .filter(|_| one.is_separated)
                .map(Erasure::MergeUndone),
        );
        entries.push(Erasure::Spared(one.subject.clone()));
        deletions.extend(deletion.map(|_| Erasure::of_deletion(one.subject.clone(), deletion, false)));
    }
    // Sparing also ends a deletion, even that of a merged account, so these come last.
    Ok([entries, deletions].concat())
}
