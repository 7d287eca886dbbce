//! Finds the accounts and realms that a restore would erase. The operator can exclude (spare) these
//! from erasure.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_accounts::View as _;
use holdfast_backup::LaterErasures;
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema::change::ChangeLog;
use holdfast_storage::schema::{RowView, merge};
use holdfast_types::{AccountId, AccountState, Erasure, Millis, RowKind, ShardId};

use super::final_states::{ErasureSubject, FinalErasureStates, parse_subjects, resource_name};
use super::{ErasureReplay, due_purges, unpurged_realms};

/// A later erasure of an account or a realm that the restored state still has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ErasureToReapply {
    /// Whether the account or realm was purged. Otherwise its deletion is pending.
    pub is_purged: bool,
    /// When the erasure was requested, as far as the ledger and the state know.
    pub request_time: Millis,
    /// Whether a retention rule is known to have requested the erasure.
    pub is_by_rule: bool,
}

/// The accounts and realms that are purged or pending deletion after a restore of this state, by
/// name.
///
/// # Errors
/// If the state cannot be read.
pub fn losses(
    view: &Arc<dyn View>,
    later: &LaterErasures,
) -> Result<BTreeMap<String, ErasureToReapply>, EngineError> {
    let (mut losses, mut pending) = (BTreeMap::new(), due_purges(&**view, Millis(u64::MAX))?);
    for realm in unpurged_realms(&**view)? {
        let accounts = pending
            .remove(&realm.value.number)
            .into_iter()
            .flatten()
            .map(Some);
        let others = accounts.chain(realm.value.deletion.map(|_| None));
        let final_states = FinalErasureStates::read(&**view, &realm.value, later, others.collect())?;
        let rows = RowView::new(view.clone(), realm.clone());
        for subject in final_states.all.keys() {
            losses.extend(
                erasure_to_reapply(&rows, &final_states, subject)?
                    .map(|loss| (resource_name(&realm.value, subject), loss)),
            );
        }
    }
    Ok(losses)
}

fn erasure_to_reapply(
    rows: &RowView,
    final_states: &FinalErasureStates,
    subject: &ErasureSubject,
) -> Result<Option<ErasureToReapply>, EngineError> {
    let Some(final_state) = final_states.all.get(subject) else {
        return Ok(None);
    };
    let stored = match subject {
        None => rows.realm().deletion,
        Some(_) if !has_personal_data(rows, final_states, subject)? => return Ok(None),
        Some(account) => rows.account_header(account)?.and_then(|row| row.value.deletion),
    };
    let pending = final_state.change.deletion.unwrap_or(stored);
    let time = pending
        .map(|deletion| deletion.request_time)
        .or(final_state.purged);
    Ok(time.map(|request_time| ErasureToReapply {
        is_purged: final_state.purged.is_some(),
        request_time,
        is_by_rule: final_state.is_by_rule,
    }))
}

/// Whether the restored state still has data of this person, and not only a tombstone. Always
/// `true` for a realm.
pub(super) fn has_personal_data(
    rows: &RowView,
    final_states: &FinalErasureStates,
    subject: &ErasureSubject,
) -> Result<bool, EngineError> {
    for account in subject
        .iter()
        .flat_map(|account| final_states.merged_accounts(account))
    {
        if holdfast_accounts::find_final_survivor(rows, &account)?
            .is_some_and(|one| one.state() != AccountState::Deleted)
        {
            return Ok(true);
        }
    }
    Ok(subject.is_none())
}

/// Whether the account should end up unmerged, but its merge in the restored state can no longer be
/// undone.
fn has_irreversible_merge(
    rows: &RowView,
    final_states: &FinalErasureStates,
    account: &AccountId,
) -> Result<bool, EngineError> {
    let Some(stored) = rows.account_header(account)?.and_then(|row| row.value.merge) else {
        return Ok(false);
    };
    let is_purged = |one: &AccountId| {
        final_states
            .all
            .get(&Some(one.clone()))
            .is_some_and(|final_state| final_state.purged.is_some())
    };
    if final_states.survivors.get(account) == Some(&stored.survivor)
        || (is_purged(account) && is_purged(&stored.survivor))
    {
        return Ok(false);
    }
    let log_clock = ChangeLog::open(rows.stored(), ShardId(0), 0)?
        .state
        .stamp
        .millis();
    // Undoing a merge needs this row, which `--give-up-secrets` deletes.
    let remains = merge::key(rows.realm(), &stored.survivor);
    Ok(stored.undo_time.is_none_or(|time| time <= log_clock)
        || rows.stored().get(RowKind::Remains.family(), &remains)?.is_none())
}

/// The accounts and realms on whose erasure two clusters disagree, each with the reason. The
/// operator must spare them.
fn conflicting_erasures(
    rows: &RowView,
    final_states: &FinalErasureStates,
    later: &LaterErasures,
) -> Result<BTreeMap<ErasureSubject, &'static str>, EngineError> {
    const CONTESTED_PURGE_HINT: &str = "was spared, undeleted or held in one cluster, and purged by another that may not have \
                             known that; spare it, and purge it in the new cluster if that was asked for";
    const FINAL_MERGE_HINT: &str = "was separated from its survivor in another cluster, but that merge is final in this state; \
                         restore an earlier point in time, or spare it, and remove that person's credentials and data from \
                         the survivor before clients connect";
    let mut found = BTreeMap::new();
    for (subject, _) in final_states
        .all
        .iter()
        .filter(|(_, final_state)| final_state.purged.is_some())
    {
        let mut covered = vec![subject.clone()];
        for account in subject
            .iter()
            .flat_map(|account| final_states.merged_accounts(account))
        {
            let holder = holdfast_accounts::find_final_survivor(rows, &account)?;
            covered.extend(holder.map(|one| Some(one.id)));
            covered.push(Some(account));
        }
        if final_states.contested_purges.is_contested(subject, &covered) {
            found.insert(subject.clone(), CONTESTED_PURGE_HINT);
        }
    }
    for entry in &later.entries {
        if let Erasure::MergeUndone(account) = &entry.erasure
            && entry.is_of(rows.realm())
            && has_irreversible_merge(rows, final_states, account)?
        {
            found.insert(Some(account.clone()), FINAL_MERGE_HINT);
        }
    }
    Ok(found)
}

impl ErasureReplay<'_> {
    /// Checks the operator's list of accounts and realms to spare from erasure. Returns, each with
    /// the reason, the listed names that sparing would not affect, and the missing names that must
    /// be spared because two clusters disagree.
    ///
    /// # Errors
    /// If the state cannot be read.
    pub(crate) fn check_spared_names(
        &self,
        view: &Arc<dyn View>,
    ) -> Result<BTreeMap<String, &'static str>, EngineError> {
        const NOT_FOUND_HINT: &str = "does not exist at the restored point in time; check the name, and choose a time before the purge";
        const NOT_ERASED_HINT: &str =
            "is not deleted, and the ledger has no purge of it after the restored point in time";
        const MERGED_HINT: &str = "was merged; name the survivor of the merge";
        const REALM_DELETED_HINT: &str = "is in a realm that was deleted; spare the realm, too";
        let mut wrong: BTreeMap<_, _> = self
            .spared
            .iter()
            .map(|name| (name.clone(), NOT_FOUND_HINT))
            .collect();
        for realm in unpurged_realms(&**view)? {
            let spared = parse_subjects(&realm.value, self.spared);
            if spared.is_empty() && !self.later.entries.iter().any(|entry| entry.is_of(&realm.value)) {
                continue;
            }
            let final_states =
                FinalErasureStates::read(&**view, &realm.value, self.later, [&spared[..], &[None]].concat())?;
            let rows = RowView::new(view.clone(), realm.clone());
            let loses_realm =
                !spared.contains(&None) && erasure_to_reapply(&rows, &final_states, &None)?.is_some();
            let conflicts = conflicting_erasures(&rows, &final_states, self.later)?;
            for (subject, why) in &conflicts {
                if (!loses_realm || subject.is_none()) && has_personal_data(&rows, &final_states, subject)? {
                    wrong.insert(resource_name(&realm.value, subject), *why);
                }
            }
            for subject in &spared {
                let name = resource_name(&realm.value, subject);
                // An earlier restore may have spared the subject, or someone has undone its
                // deletion.
                let was_deleted = final_states
                    .all
                    .get(subject)
                    .is_some_and(|final_state| final_state.change.deletion.is_some());
                match subject {
                    _ if !has_personal_data(&rows, &final_states, subject)? => None,
                    _ if loses_realm => wrong.insert(name, REALM_DELETED_HINT),
                    _ if conflicts.contains_key(subject) => wrong.remove(&name),
                    Some(account) if final_states.survivors.contains_key(account) => {
                        wrong.insert(name, MERGED_HINT)
                    }
                    _ if was_deleted || erasure_to_reapply(&rows, &final_states, subject)?.is_some() => {
                        wrong.remove(&name)
                    }
                    _ => wrong.insert(name, NOT_ERASED_HINT),
                };
            }
        }
        Ok(wrong)
    }
}
