//! What a restore would take out of a state, and so what an operator can spare.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_accounts::View as _;
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema::RowView;
use holdfast_types::{AccountState, Millis};

use super::fates::{Fates, Subject, name_of, subjects};
use super::{Erasing, due_purges, realms};
use crate::Later;

/// The end of an account or a realm that a state still has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Loss {
    /// Whether it was purged. Otherwise its deletion is pending.
    pub is_purged: bool,
    /// When that was requested, as far as the ledger and the state know.
    pub request_time: Millis,
    /// Whether a rule for retention is known to have requested it.
    pub is_by_rule: bool,
}

/// What is purged or waits for its purge after a restore of this state, by name.
///
/// # Errors
/// If the state cannot be read.
pub fn losses(view: &Arc<dyn View>, later: &Later) -> Result<BTreeMap<String, Loss>, EngineError> {
    let (mut losses, mut pending) = (BTreeMap::new(), due_purges(&**view, Millis(u64::MAX))?);
    for realm in realms(&**view)? {
        let accounts = pending
            .remove(&realm.value.number)
            .into_iter()
            .flatten()
            .map(Some);
        let others = accounts.chain(realm.value.deletion.map(|_| None));
        let fates = Fates::read(&**view, &realm.value, later, others.collect())?;
        let rows = RowView::new(view.clone(), realm.clone());
        for subject in fates.all.keys() {
            losses.extend(loss(&rows, &fates, subject)?.map(|loss| (name_of(&realm.value, subject), loss)));
        }
    }
    Ok(losses)
}

fn loss(rows: &RowView, fates: &Fates, subject: &Subject) -> Result<Option<Loss>, EngineError> {
    let Some(fate) = fates.all.get(subject) else {
        return Ok(None);
    };
    let stored = match subject {
        None => rows.realm().deletion,
        Some(_) if !has_data(rows, fates, subject)? => return Ok(None),
        Some(account) => rows.standing(account)?.and_then(|row| row.value.deletion),
    };
    let pending = fate.change.deletion.unwrap_or(stored);
    let time = pending.map(|deletion| deletion.request_time).or(fate.purged);
    Ok(time.map(|request_time| Loss {
        is_purged: fate.purged.is_some(),
        request_time,
        is_by_rule: fate.is_by_rule,
    }))
}

/// Whether the state has more than a tombstone of this person.
fn has_data(rows: &RowView, fates: &Fates, subject: &Subject) -> Result<bool, EngineError> {
    for account in subject.iter().flat_map(|account| fates.person(account)) {
        if holdfast_accounts::find_person(rows, &account)?
            .is_some_and(|one| one.state() != AccountState::Deleted)
        {
            return Ok(true);
        }
    }
    Ok(subject.is_none())
}

impl Erasing<'_> {
    /// The spared names for which sparing would do nothing, and those that must be spared again,
    /// each with the reason.
    ///
    /// # Errors
    /// If the state cannot be read.
    pub fn wrongly_spared(
        &self,
        view: &Arc<dyn View>,
    ) -> Result<BTreeMap<String, &'static str>, EngineError> {
        const ABSENT: &str =
            "does not exist at the restored moment; check the name, and choose a moment before the purge";
        const KEPT: &str = "is not deleted, and the ledger has no purge of it after the restored moment";
        const MERGED: &str = "was merged; name the survivor of the merge";
        const IN_REALM: &str = "is in a realm that was deleted; spare the realm, too";
        const CONTESTED: &str = "was spared by an earlier restore, and then purged by a cluster that did not know that; \
                                 spare it again, and purge it in the new cluster if that was asked for";
        let mut wrong: BTreeMap<_, _> = self.spared.iter().map(|name| (name.clone(), ABSENT)).collect();
        for realm in realms(&**view)? {
            let spared = subjects(&realm.value, self.spared);
            if spared.is_empty() && !self.later.entries.iter().any(|entry| entry.is_of(&realm.value)) {
                continue;
            }
            let fates = Fates::read(&**view, &realm.value, self.later, [&spared[..], &[None]].concat())?;
            let rows = RowView::new(view.clone(), realm.clone());
            let loses_realm = !spared.contains(&None) && loss(&rows, &fates, &None)?.is_some();
            for (subject, _) in fates.all.iter().filter(|(_, fate)| fate.is_contested) {
                if (!loses_realm || subject.is_none()) && has_data(&rows, &fates, subject)? {
                    wrong.insert(name_of(&realm.value, subject), CONTESTED);
                }
            }
            for subject in &spared {
                let name = name_of(&realm.value, subject);
                // An earlier restore may have spared it, or someone has undone the deletion.
                let was_deleted = fates
                    .all
                    .get(subject)
                    .is_some_and(|fate| fate.change.deletion.is_some());
                match subject {
                    _ if !has_data(&rows, &fates, subject)? => None,
                    _ if loses_realm => wrong.insert(name, IN_REALM),
                    Some(account) if fates.survivors.contains_key(account) => wrong.insert(name, MERGED),
                    _ if was_deleted || loss(&rows, &fates, subject)?.is_some() => wrong.remove(&name),
                    _ => wrong.insert(name, KEPT),
                };
            }
        }
        Ok(wrong)
    }
}
