//! Records the accounts and realms whose erasure the operator has excluded (spared) in the restore
//! plan.
//!
//! Sparing a line removes entries from those that this restore re-applies. The old ledger still has
//! them, so the new ledger must overrule them. Otherwise the next restore would erase those people.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_accounts::View as _;
use holdfast_backup::LaterErasures;
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema::RowView;
use holdfast_types::{AccountState, Deletion, Erasure, RealmNumber};

use super::final_states::{ErasureSubject, FinalErasureStates, resource_name};
use super::losses::has_personal_data;
use super::unpurged_realms;

/// An account or a realm whose purge or deletion the operator has excluded in the restore plan.
pub(crate) struct Exemption {
    pub(crate) name: String,
    realm: RealmNumber,
    subject: ErasureSubject,
    /// Whether the operator has excluded the account's merge, so that the account stays separate.
    is_separated: bool,
    /// The account that this one ends up merged into, or else `subject` itself.
    person: ErasureSubject,
    /// The pending deletion that `person` still gets from the ledger entries that were not
    /// excluded.
    deletion: Option<Deletion>,
}

/// Each realm's erasure states as they would be if the operator had excluded nothing in the restore
/// plan.
pub(crate) struct ErasureStatesBeforeSparing(Vec<(RowView, FinalErasureStates)>);

impl ErasureStatesBeforeSparing {
    pub(crate) fn read(view: &Arc<dyn View>, later: &LaterErasures) -> Result<Self, EngineError> {
        let mut all = Vec::new();
        for realm in unpurged_realms(&**view)? {
            let final_states = FinalErasureStates::read(&**view, &realm.value, later, Vec::new())?;
            all.push((RowView::new(view.clone(), realm), final_states));
        }
        Ok(ErasureStatesBeforeSparing(all))
    }

    /// The accounts and realms that the operator's exclusions save: the remaining ledger entries in
    /// `amended` no longer erase them, or delete them without a purge.
    pub(crate) fn exemptions(self, amended: &LaterErasures) -> Result<Vec<Exemption>, EngineError> {
        let mut found = Vec::new();
        for (rows, before) in self.0 {
            let after = FinalErasureStates::read(rows.stored(), rows.realm(), amended, Vec::new())?;
            let still = erased_subjects(&after);
            for (subject, is_purged) in erased_subjects(&before) {
                let person = subject
                    .as_ref()
                    .map(|one| after.final_merge_survivor(one).clone());
                if still.get(&subject) >= Some(&is_purged) || !has_personal_data(&rows, &after, &person)? {
                    continue;
                }
                let changed = after
                    .all
                    .get(&person)
                    .and_then(|final_state| final_state.change.deletion);
                let was_merged = subject
                    .as_ref()
                    .is_some_and(|one| before.survivors.contains_key(one));
                found.push(Exemption {
                    name: resource_name(rows.realm(), &subject),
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

/// All accounts and realms that end up purged or pending deletion. The value is `true` for a purge.
fn erased_subjects(final_states: &FinalErasureStates) -> BTreeMap<ErasureSubject, bool> {
    let mut all = BTreeMap::new();
    for (subject, final_state) in final_states
        .all
        .iter()
        .filter(|(_, final_state)| final_state.is_erased())
    {
        let parts = subject
            .iter()
            .flat_map(|account| final_states.merged_accounts(account));
        for one in parts.map(Some).chain([subject.clone()]) {
            *all.entry(one).or_insert(false) |= final_state.purged.is_some();
        }
    }
    all
}

/// Builds the ledger entries that tell later restores which erasures in this realm the operator has
/// excluded.
pub(super) fn exemption_ledger_entries(
    exemptions: &[Exemption],
    rows: &RowView,
) -> Result<Vec<Erasure>, EngineError> {
    let (mut entries, mut deletions) = (Vec::new(), Vec::new());
    for one in exemptions.iter().filter(|one| one.realm == rows.realm().number) {
        let deletion = match &one.subject {
            None => rows.realm().deletion,
            Some(account) => match holdfast_accounts::find_final_survivor(rows, account)? {
                // An account that is merged here shares the final state of its survivor.
                Some(found) if found.id != *account || found.state() == AccountState::Deleted => continue,
                Some(found) => found.deletion,
                None => {
                    let survivor = rows.account_header(one.person.as_ref().unwrap_or(account))?;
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
        deletions.extend(deletion.map(|_| Erasure::of_deletion_change(one.subject.clone(), deletion, false)));
    }
    // A `Spared` entry also ends a deletion, even that of a merged account, so the deletion entries
    // come last.
    Ok([entries, deletions].concat())
}
