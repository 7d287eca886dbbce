//! Re-applies [later erasures](LaterErasures) to a restored state before its cluster exists:
//! purges, withdrawals of consent, deletion requests, their undoing, and legal holds.
//! `final_states` computes what must change, and `realm_writer` changes it with the account rules.
//!
//! A person may have had other accounts at the restored point in time than at the purge, so merges
//! are handled first. An account that was later merged into the purged one is purged too. A merge
//! that was later undone is undone here, because the other account belongs to another person.
//!
//! The new cluster removes the rows of items and the text in its logs. The restore requests an
//! erasure compaction, which begins when the cluster starts.

mod clock;
mod contested_purges;
mod exemptions;
mod final_states;
mod losses;
mod merges;
mod realm_writer;
mod withdrawals;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_accounts::{ChangesToReapply, DueAction, Versioned, View as _};
use holdfast_backup::{BackupError, LaterErasures};
use holdfast_consensus::AmendableState;
use holdfast_keys::Keyring;
use holdfast_machine::{Body, Mutation};
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema::ledger::{self, Stages};
use holdfast_storage::schema::{self, RowView, audit, due};
use holdfast_types::{
    AccountId, Actor, AuditEntry, AuditGroup, AuditKind, AuditPosition, AuditedCall, Bucket, Deletion,
    Erasure, Millis, Realm, RealmNumber,
};

pub(crate) use self::exemptions::{ErasureStatesBeforeSparing, Exemption};
use self::final_states::{FinalErasureStates, parse_subjects, resource_name};
pub use self::losses::{ErasureToReapply, losses};
use self::realm_writer::{Edit, RealmWriter};

/// The maximum number of operator decisions in one audit log row, or in one ledger write.
const OPERATOR_DECISIONS_PER_WRITE: usize = 500;
/// The caller name under which a restore makes its changes.
const RESTORE_CALLER_NAME: &str = "holdfast";

/// The erasures to re-apply, and the operator's decisions about them.
pub(crate) struct ErasureReplay<'e> {
    /// The ID of the old cluster, whose state is restored.
    pub(crate) cluster_id: &'e str,
    /// The later ledger entries. The operator has accepted any gaps in them.
    pub(crate) later: &'e LaterErasures,
    /// The names of the accounts and realms that stay although they were deleted or purged.
    pub(crate) spared: &'e BTreeSet<String>,
    /// The accounts and realms whose erasure is missing from `later` because the operator excluded
    /// it in the restore plan.
    pub(crate) exemptions: &'e [Exemption],
    /// How long purges and retention rules are paused after the restore, in milliseconds.
    pub(crate) pause_ms: u64,
    /// The operator who has accepted ledger gaps or spared accounts from erasure, and the reason.
    pub(crate) actor: &'e Actor,
    /// The operator's other decisions, for the audit log.
    pub(crate) decisions: &'e [serde_json::Value],
    /// The clusters that the new cluster is a test copy of.
    pub(crate) copy_of: &'e [String],
    /// The data keys that decrypt the state's sealed rows.
    pub(crate) ring: &'e Arc<Keyring>,
    /// The time of the restore.
    pub(crate) now: Millis,
}

/// The erasures that a restore has re-applied.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReappliedErasures {
    /// The accounts that were purged.
    pub accounts: u64,
    /// The realms whose purge has begun.
    pub realms: u64,
    /// The purpose keys that were destroyed.
    pub keys: u64,
    /// The accounts and realms whose deletion is now pending.
    pub deletions: u64,
    /// The accounts and realms whose deletion was undone.
    pub undeletions: u64,
    /// The merges that were undone.
    pub separated: u64,
    /// The accounts whose legal holds were brought up to date.
    pub holds: u64,
    /// The accounts and realms whose purge is due when the cluster starts.
    pub due: u64,
    /// The accounts and realms whose purge was postponed to the end of the pause.
    pub postponed: u64,
    /// The accounts that inherit a deletion or a legal hold through a later merge, each with its
    /// merge survivor. The two are separate accounts in the new cluster, so an operator who undoes
    /// the deletion or the hold must do so for both.
    pub unmerged: BTreeMap<String, String>,
}

impl ReappliedErasures {
    fn count_deletion_change(&mut self, before: Option<Deletion>, after: Option<Deletion>) {
        self.deletions += u64::from(before.is_none() && after.is_some());
        self.undeletions += u64::from(before.is_some() && after.is_none());
    }
}

/// Why an erasure could not be re-applied.
#[derive(Debug, thiserror::Error)]
enum ReplayFailure {
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error(transparent)]
    Apply(#[from] std::io::Error),
    #[error("account {0} cannot be changed: {1}")]
    Rules(AccountId, String),
    #[error(
        "account {merged} cannot be separated from {survivor} in this state, but only {erased} was erased; spare \
         {erased}, and remove that person's data from {survivor} in the new cluster"
    )]
    Merged {
        merged: AccountId,
        survivor: AccountId,
        erased: AccountId,
    },
}

impl ErasureReplay<'_> {
    /// Re-applies the erasures, and resets the stored erasure progress (`Stages`) for the new
    /// cluster.
    ///
    /// # Errors
    /// If the disk fails, a key is missing, or the rules refuse a change. The state must then not
    /// be used.
    pub(crate) async fn apply(&self, state: &mut AmendableState) -> Result<ReappliedErasures, BackupError> {
        let applied = self.apply_erasures(state).await;
        applied
            .map_err(|error| BackupError::Erasures(format!("later erasures cannot be re-applied: {error}")))
    }

    /// Re-applies a restriction, a revocation or the removal of an identifier. Call it after
    /// [`ErasureReplay::apply`].
    pub(crate) async fn reapply_security_change(
        &self,
        state: &mut AmendableState,
        realm: &Arc<Versioned<Realm>>,
        account: &AccountId,
        change: ChangesToReapply,
    ) -> Result<(), BackupError> {
        let edit = Edit::Reinstate(account.clone(), change);
        let protected = RealmWriter::new(self, state, realm)
            .apply_edit(edit, Millis(0), &mut ReappliedErasures::default())
            .await;
        let failed = |error| {
            BackupError::Erasures(format!(
                "a later restriction or revocation cannot be re-applied: {error}"
            ))
        };
        protected.map_err(failed)
    }

    async fn apply_erasures(&self, state: &mut AmendableState) -> Result<ReappliedErasures, ReplayFailure> {
        self.undo_unconfirmed_clock_jump(state).await?;
        let (then, mut repeated) = (state.state().stamp.millis(), ReappliedErasures::default());
        let fork = (self.cluster_id.to_owned(), ledger::last(&*state.view())?);
        let (all, mut edits) = (unpurged_realms(&*state.view())?, Vec::new());
        // Undo the merges first. The other edits advance the log clock, possibly past the deadline
        // for undoing a merge.
        for realm in &all {
            let spared = parse_subjects(&realm.value, self.spared);
            let mut final_states =
                FinalErasureStates::read(&*state.view(), &realm.value, self.later, spared.clone())?;
            spared
                .into_iter()
                .for_each(|subject| final_states.spare(subject, self.now));
            RealmWriter::new(self, state, realm)
                .undo_merges(&mut final_states, &mut repeated)
                .await?;
            repeated.unmerged.extend(accounts_affected_by_later_merges(
                &RowView::new(state.view(), realm.clone()),
                &final_states,
            )?);
            edits.extend(
                self.edits_for_realm(&realm.value, &final_states)
                    .into_iter()
                    .map(|(time, edit)| (time, realm, edit)),
            );
        }
        edits.sort_by_key(|(time, ..)| *time);
        for (time, realm, edit) in edits {
            RealmWriter::new(self, state, realm)
                .apply_edit(edit, self.clamp_future_time(time), &mut repeated)
                .await?;
        }
        self.advance_clock_past_ledger(state).await?;
        self.postpone_purges(state, &mut repeated).await?;
        // Ledger entries up to this number count as inherited from the old cluster. The entries
        // that spare accounts from erasure follow as the new cluster's own, because related
        // clusters must learn of them.
        let inherited = ledger::last(&*state.view())?;
        self.record_exemptions_in_ledger(state).await?;
        let mut stages = ledger::stages(&*state.view())?;
        let paused_until = if self.pause_ms > 0 {
            self.now.plus(self.pause_ms).0
        } else {
            0
        };
        stages.value = Stages {
            ancestors: [&stages.value.ancestors[..], &[self.cluster_id.to_owned()]].concat(),
            inherited,
            // Request a compaction even if the old cluster had already compacted its erasures away,
            // because replaying the log has written older versions of rows.
            asked: ledger::last(&*state.view())?,
            repeated: self.later.repeated.clone(),
            forks: stages.value.forks.into_iter().chain([fork]).collect(),
            left_out: self.later.left_out.clone(),
            copy_of: self.copy_of.to_vec(),
            paused_until_ms: stages.value.paused_until_ms.max(paused_until),
            ..Stages::default()
        };
        state.apply(Body::Mutate(stages.mutation()), then).await?;
        self.write_decisions_to_audit_log(state).await?;
        Ok(repeated)
    }

    /// The edits that give a realm and its accounts their final states, each with its time.
    fn edits_for_realm(&self, realm: &Realm, final_states: &FinalErasureStates) -> Vec<(Millis, Edit)> {
        let mut edits = withdrawals::consent_withdrawal_edits(self.later, realm, &final_states.merges);
        // Copy the entries that cancelled a deletion into the new ledger, because no later restore
        // reads them from the related cluster's ledger again.
        edits.extend(
            final_states
                .cancelled_deletions()
                .map(|(time, entry)| (time, Edit::Note(entry))),
        );
        for (account, final_state) in final_states.account_states() {
            if let Some(time) = final_state.purged {
                edits.extend(
                    final_states
                        .merged_accounts(account)
                        .into_iter()
                        .map(|one| (time, Edit::Purge(one))),
                );
            }
        }
        let changes = final_states.deletion_and_hold_changes().into_iter();
        edits.extend(changes.map(|(account, (time, change))| (time, Edit::Reinstate(account, change))));
        let Some(final_state) = final_states.all.get(&None) else {
            return edits;
        };
        if let Some(time) = final_state.purged {
            // Nothing may be written to a realm once its purge has begun.
            edits.retain(|(at, _)| *at <= time);
            edits.push((
                time,
                Edit::Realm(Some(Deletion {
                    request_time: time,
                    purge_time: time,
                    purged: true,
                })),
            ));
        } else if let Some(deletion) = final_state.change.deletion.filter(|one| *one != realm.deletion) {
            edits.push((final_state.time, Edit::Realm(deletion)));
        }
        edits
    }

    /// Postpones the purges that would be due during the pause (`pause_ms`) to its end, so that
    /// each deletion can be undone until then. Without a pause, only counts the purges that are
    /// due.
    async fn postpone_purges(
        &self,
        state: &mut AmendableState,
        repeated: &mut ReappliedErasures,
    ) -> Result<(), ReplayFailure> {
        let purge_time = self.now.plus(self.pause_ms);
        let put_off = |deletion: Deletion| Deletion {
            purge_time,
            ..deletion
        };
        let mut due = due_purges(&*state.view(), purge_time)?;
        for realm in unpurged_realms(&*state.view())? {
            let accounts = due.remove(&realm.value.number).unwrap_or_default();
            let own = realm.value.deletion.filter(|one| one.purge_time <= purge_time);
            let count = accounts.len() as u64 + u64::from(own.is_some());
            if self.pause_ms == 0 {
                repeated.due += count;
                continue;
            }
            repeated.postponed += count;
            for account in accounts {
                let stored = RowView::new(state.view(), realm.clone()).account_header(&account)?;
                let change = ChangesToReapply {
                    deletion: stored.map(|row| row.value.deletion.map(put_off)),
                    ..ChangesToReapply::default()
                };
                RealmWriter::new(self, state, &realm)
                    .apply_edit(Edit::Reinstate(account, change), Millis(0), repeated)
                    .await?;
            }
            if own.is_some() {
                RealmWriter::new(self, state, &realm)
                    .apply_edit(Edit::Realm(own.map(put_off)), Millis(0), repeated)
                    .await?;
            }
        }
        Ok(())
    }

    async fn record_exemptions_in_ledger(&self, state: &mut AmendableState) -> Result<(), ReplayFailure> {
        // The ledger entries about spared accounts must sort after the erasures that they overrule,
        // even if this machine's clock is behind.
        let newest = self
            .later
            .entries
            .last()
            .map(|entry| self.clamp_future_time(entry.stamp.millis().plus(1)));
        let time = self.now.max(newest.unwrap_or_default());
        for realm in unpurged_realms(&*state.view())? {
            let mut spared: Vec<_> = parse_subjects(&realm.value, self.spared)
                .into_iter()
                .map(Erasure::Spared)
                .collect();
            spared.extend(exemptions::exemption_ledger_entries(
                self.exemptions,
                &RowView::new(state.view(), realm.clone()),
            )?);
            for some in spared.chunks(OPERATOR_DECISIONS_PER_WRITE) {
                let entries =
                    ledger::append(&*state.view(), some.iter().map(|one| (Some(&realm.value), one)))?;
                state.apply(Body::Mutate(entries), time).await?;
            }
        }
        Ok(())
    }

    /// Records the operator's decisions.
    async fn write_decisions_to_audit_log(&self, state: &mut AmendableState) -> Result<(), ReplayFailure> {
        let entry = |request: String, account: &str| AuditEntry {
            time: self.now,
            request,
            account: account.to_owned(),
            count: 1,
            accounts_read: 0,
        };
        let spared = self.spared.iter().map(|name| {
            let account = if name.contains("/accounts/") { name } else { "" };
            entry(serde_json::json!({ "spare": name }).to_string(), account)
        });
        let gaps = self
            .later
            .gaps
            .iter()
            .map(|gap| entry(serde_json::json!({ "accept": gap }).to_string(), ""));
        let pause = (self.pause_ms > 0)
            .then(|| entry(serde_json::json!({ "pause_ms": self.pause_ms }).to_string(), ""));
        let others = self.decisions.iter().map(|one| entry(one.to_string(), ""));
        let entries: Vec<AuditEntry> = spared.chain(gaps).chain(pause).chain(others).collect();
        for (row, entries) in (0..).zip(entries.chunks(OPERATOR_DECISIONS_PER_WRITE)) {
            let call = AuditedCall {
                caller: RESTORE_CALLER_NAME.into(),
                method: "restore".into(),
                actor: self.actor.actor.clone(),
                reason: self.actor.reason.clone(),
                ..AuditedCall::default()
            };
            let place = AuditPosition {
                time: self.now.plus(row),
                node: 0,
                kind: AuditKind::Act,
            };
            let records = audit::encode(
                place.time,
                place.kind,
                &[AuditGroup {
                    call,
                    entries: entries.to_vec(),
                }],
            );
            let mutation = Mutation {
                writes: vec![audit::append(&*state.view(), place, &records)?],
                ..Mutation::default()
            };
            state.apply(Body::Mutate(mutation), Millis(0)).await?;
        }
        Ok(())
    }
}

/// Finds the accounts that inherit a deletion or a hold through a later merge, for
/// [`ReappliedErasures::unmerged`].
fn accounts_affected_by_later_merges(
    rows: &RowView,
    final_states: &FinalErasureStates,
) -> Result<Vec<(String, String)>, EngineError> {
    let name = |account: &AccountId| resource_name(rows.realm(), &Some(account.clone()));
    let mut found = Vec::new();
    for (account, (_, change)) in final_states.deletion_and_hold_changes() {
        if let Some(survivor) = final_states
            .survivors
            .get(&account)
            .or(final_states.shared.get(&account))
            && (change.deletion.flatten().is_some() || change.holds.values().any(Option::is_some))
            && rows
                .account_header(&account)?
                .is_some_and(|row| row.value.merge.is_none())
        {
            found.push((name(&account), name(survivor)));
        }
    }
    Ok(found)
}

/// The realms whose purge has not begun.
fn unpurged_realms(view: &dyn View) -> Result<Vec<Arc<Versioned<Realm>>>, EngineError> {
    let mut all: Vec<_> = schema::realm::all(view).collect::<Result<_, _>>()?;
    all.retain(|realm| realm.value.deletion.is_none_or(|one| !one.purged));
    Ok(all.into_iter().map(Arc::new).collect())
}

/// The accounts whose purge is due at this time.
fn due_purges(view: &dyn View, time: Millis) -> Result<BTreeMap<RealmNumber, Vec<AccountId>>, EngineError> {
    let mut accounts: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for row in due::scheduled_actions_due_at(view, time, Bucket(0)) {
        let row = row?;
        if row.action.value == DueAction::PurgeAccount {
            accounts.entry(row.realm).or_default().push(row.key.subject);
        }
    }
    Ok(accounts)
}
