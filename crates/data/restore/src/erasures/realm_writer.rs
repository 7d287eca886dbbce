//! Writes the erasures that a restore re-applies in one realm.

use std::collections::BTreeSet;
use std::sync::Arc;

use holdfast_accounts::{
    self as accounts, ChangesToReapply, Context, Evaluation, Lifecycle, Operation, Outcome, Privacy, Request,
    Versioned, View as _, kind,
};
use holdfast_consensus::AmendableState;
use holdfast_machine::Body;
use holdfast_storage::schema::{self, RowView, ledger, realm_purge, usage};
use holdfast_types::{
    AccountId, AccountState, Actor, Caller, CaseId, Deletion, Erasure, MergeObstacle, Millis, PurposeKeyId,
    Realm, Refusal, wildcard_purpose_key_id,
};

use super::final_states::FinalErasureStates;
use super::{ErasureReplay, RESTORE_CALLER_NAME, ReappliedErasures, ReplayFailure};

/// One change to an account or to the realm.
pub(super) enum Edit {
    Purge(AccountId),
    Withdraw(AccountId, PurposeKeyId),
    Reinstate(AccountId, ChangesToReapply),
    /// Sets the realm's deletion. If it is marked as purged, the realm's purge begins.
    Realm(Option<Deletion>),
    /// Only adds this entry to the ledger.
    Note(Erasure),
}

pub(super) struct RealmWriter<'r> {
    erasure_replay: &'r ErasureReplay<'r>,
    state: &'r mut AmendableState,
    realm: &'r Arc<Versioned<Realm>>,
}

impl<'r> RealmWriter<'r> {
    pub(super) fn new(
        erasure_replay: &'r ErasureReplay<'r>,
        state: &'r mut AmendableState,
        realm: &'r Arc<Versioned<Realm>>,
    ) -> Self {
        RealmWriter {
            erasure_replay,
            state,
            realm,
        }
    }

    fn rows(&self) -> RowView {
        let rows = RowView::new(self.state.view(), self.realm.clone());
        rows.with_decryption_keys(self.erasure_replay.ring)
            .for_write_evaluation(self.state.state(), 0)
    }

    /// Undoes the merges that were undone later, or that related clusters disagree about. Also
    /// separates the accounts of each person who is erased or under a legal hold from those of
    /// other people.
    pub(super) async fn undo_merges(
        mut self,
        final_states: &mut FinalErasureStates,
        repeated: &mut ReappliedErasures,
    ) -> Result<(), ReplayFailure> {
        let mut concerned = final_states.merges.disputed.clone();
        for (account, final_state) in final_states.account_states() {
            if final_state.is_erased() || final_state.change.holds.values().any(Option::is_some) {
                concerned.extend(final_states.merged_accounts(account));
            }
        }
        // An undone merge must be undone here too, or one person's password would open another's
        // account again.
        for account in &final_states.merges.undone {
            if let Some(survivor) = accounts::find_final_survivor(&self.rows(), account)?
                && (survivor.id != *account
                    || survivor.deletion.is_some()
                    || concerned.contains(&survivor.id))
            {
                concerned.insert(account.clone());
            }
        }
        for account in &concerned {
            self.finish_item_move(account).await?;
            let rows = self.rows();
            let own = rows
                .account_header(account)?
                .and_then(|row| row.value.merge)
                .map(|merge| (account.clone(), merge.survivor));
            let remains = rows
                .get::<kind::Remains>(account)?
                .into_iter()
                .flat_map(|row| row.value);
            let merges: Vec<_> = own
                .into_iter()
                .chain(remains.map(|one| (one.account.id, account.clone())))
                .collect();
            for (merged, survivor) in merges {
                // Keep a merge that is still in force at the end. But if it was undone and redone
                // in between, undo it, because the ledger entries of that period apply to the
                // separate accounts.
                let is_merged_in_the_end = final_states.survivors.get(&merged) == Some(&survivor);
                if is_merged_in_the_end && !final_states.merges.undone.contains(&merged) {
                    continue;
                }
                self.finish_item_move(&survivor).await?;
                self.finish_item_move(&merged).await?;
                if self
                    .execute(&merged, Operation::Lifecycle(Lifecycle::UndoMerge), Millis(0))
                    .await?
                {
                    self.finish_item_move(&merged).await?;
                    final_states.record_undone_merge(&merged, &survivor);
                    repeated.separated += 1;
                } else if !is_merged_in_the_end {
                    self.require_both_or_neither_erased(final_states, merged, survivor)?;
                }
            }
        }
        self.read_survivor_legal_holds(final_states)
    }

    /// For a merge that can no longer be undone: fails if only one of its two accounts is to be
    /// erased.
    fn require_both_or_neither_erased(
        &self,
        final_states: &FinalErasureStates,
        merged: AccountId,
        survivor: AccountId,
    ) -> Result<(), ReplayFailure> {
        let stored = accounts::find_final_survivor(&self.rows(), &merged)?.and_then(|one| one.deletion);
        let is_erased = |account: &AccountId, stored: Option<Deletion>| match final_states
            .all
            .get(&Some(account.clone()))
        {
            Some(final_state) => {
                final_state.purged.is_some() || final_state.change.deletion.unwrap_or(stored).is_some()
            }
            None => stored.is_some(),
        };
        let was_undone =
            final_states.merges.undone.contains(&merged) || final_states.merges.disputed.contains(&merged);
        let erased = match (is_erased(&merged, None), is_erased(&survivor, stored)) {
            (true, false) => merged.clone(),
            (false, true) if was_undone && stored.is_none_or(|one| !one.purged) => survivor.clone(),
            _ => return Ok(()),
        };
        Err(ReplayFailure::Merged {
            merged,
            survivor,
            erased,
        })
    }

    /// Reads the legal holds that merge survivors have in the restored state, because these holds
    /// also cover the accounts that were merged into them later.
    fn read_survivor_legal_holds(&self, final_states: &mut FinalErasureStates) -> Result<(), ReplayFailure> {
        let survivors: BTreeSet<&AccountId> = final_states.survivors.values().collect();
        for (subject, final_state) in &mut final_states.all {
            if let Some(account) = subject.as_ref().filter(|account| survivors.contains(account))
                && let Some(stored) = self.rows().account(account)?
            {
                for hold in stored.value.legal_holds {
                    final_state.stored_holds.push((
                        CaseId::of(&self.realm.value, &hold.case_reference),
                        Some(hold.create_time),
                    ));
                }
            }
        }
        Ok(())
    }

    /// Applies an edit as of `time`, and counts it in `repeated`.
    pub(super) async fn apply_edit(
        mut self,
        edit: Edit,
        time: Millis,
        repeated: &mut ReappliedErasures,
    ) -> Result<(), ReplayFailure> {
        match edit {
            Edit::Purge(account) => {
                let existed = self.rows().has_account(&account)?;
                let changed = self
                    .execute(&account, Operation::Privacy(Privacy::PurgeAgain), time)
                    .await?;
                repeated.accounts += u64::from(existed && changed);
            }
            Edit::Withdraw(account, key) => {
                if let Some(holder) = accounts::find_final_survivor(&self.rows(), &account)?
                    && !self.has_later_consent(&holder.id, key, time)?
                {
                    let operation = Operation::Privacy(Privacy::WithdrawAgain(key));
                    repeated.keys += u64::from(self.execute(&holder.id, operation, time).await?);
                }
            }
            Edit::Reinstate(account, mut change) => {
                let holder = accounts::find_final_survivor(&self.rows(), &account)?;
                let Some(before) = holder.filter(|one| one.state() != AccountState::Deleted) else {
                    return Ok(());
                };
                if before.id != account {
                    // The merged account's data is in the survivor, so only a hold on the survivor
                    // protects it.
                    change.deletion = None;
                    change.holds.retain(|_, placed| placed.is_some());
                }
                repeated.count_deletion_change(before.deletion, change.deletion.unwrap_or(before.deletion));
                let has_holds = !change.holds.is_empty();
                self.finish_item_move(&before.id).await?;
                let changed = self
                    .execute(&before.id, Operation::Privacy(Privacy::Reinstate(change)), time)
                    .await?;
                repeated.holds += u64::from(changed && has_holds);
            }
            Edit::Realm(Some(deletion)) if deletion.purged => {
                let begin = realm_purge::begin(&*self.state.view(), self.realm, deletion)?;
                self.state.apply(Body::Mutate(begin), time).await?;
                repeated.realms += 1;
            }
            Edit::Realm(deletion) => {
                let (after, mut mutation) = schema::realm::change_deletion_state(self.realm, deletion);
                let entry = Erasure::of_deletion_change(None, deletion, false);
                mutation.extend(ledger::append(&*self.state.view(), [(Some(&after), &entry)])?);
                self.state.apply(Body::Mutate(mutation), time).await?;
                repeated.count_deletion_change(self.realm.value.deletion, deletion);
            }
            Edit::Note(entry) => {
                // Skip an `Undeleted` entry for a merged account, because it would tell the next
                // restore that the account is not merged.
                if let Erasure::Undeleted(Some(account)) = &entry
                    && self
                        .rows()
                        .account_header(account)?
                        .is_some_and(|row| row.value.merge.is_some())
                {
                    return Ok(());
                }
                let mutation = ledger::append(&*self.state.view(), [(Some(&self.realm.value), &entry)])?;
                self.state.apply(Body::Mutate(mutation), time).await?;
            }
        }
        Ok(())
    }

    /// Whether `key` is the wildcard key ID of a purpose to which `holder` has consented after
    /// `time`.
    fn has_later_consent(
        &self,
        holder: &AccountId,
        key: PurposeKeyId,
        time: Millis,
    ) -> Result<bool, ReplayFailure> {
        let consents = self.rows().get::<kind::Consents>(holder)?;
        let mut decisions = consents.into_iter().flat_map(|row| row.value.decisions);
        let latest = decisions.rfind(|one| wildcard_purpose_key_id(&self.realm.value, &one.purpose) == key);
        Ok(latest.is_some_and(|one| one.is_granted && one.time > time))
    }

    /// Finishes moving an account's items after a merge. Until then, the account can be neither
    /// purged nor unmerged.
    async fn finish_item_move(&mut self, account: &AccountId) -> Result<(), ReplayFailure> {
        loop {
            let log_clock = self.state.state().stamp.millis();
            let Some((from, edit)) = schema::item::next_item_move_step(
                &self.rows(),
                self.erasure_replay.ring,
                account,
                log_clock,
            )?
            else {
                return Ok(());
            };
            if !self.execute(&from, Operation::Tidy(edit), log_clock).await? {
                return Err(ReplayFailure::Rules(from, "its items do not move".into()));
            }
        }
    }

    /// Evaluates and applies an operation, as the sequencer would. Returns whether anything has
    /// changed.
    async fn execute(
        &mut self,
        account: &AccountId,
        operation: Operation,
        time: Millis,
    ) -> Result<bool, ReplayFailure> {
        let (rows, realm, log_clock) = (self.rows(), &self.realm.value, self.state.state().stamp.millis());
        let request = Request {
            realm: realm.number,
            caller: Caller::new(RESTORE_CALLER_NAME),
            actor: Actor::default(),
            request_id: None,
            account: account.clone(),
            operation,
        };
        let refused = |why: String| ReplayFailure::Rules(account.clone(), why);
        let plan = match accounts::evaluate(
            &rows,
            &Context {
                realm,
                now: time.max(log_clock),
                log_clock,
                doubt: Default::default(),
            },
            &request,
        ) {
            Ok(Evaluation::Propose(plan)) => plan,
            other => return Err(refused(format!("{:?}", other.err()))),
        };
        match &plan.outcome {
            // The merge can no longer be undone. If another cluster has undone it, an earlier check
            // has already made the operator spare the account.
            Outcome::Refused {
                refusal: Refusal::MergeForbidden(MergeObstacle::Final),
                ..
            } => return Ok(false),
            Outcome::Refused { refusal, .. } => return Err(refused(format!("{refusal:?}"))),
            _ if plan.writes.is_empty() => return Ok(false),
            _ => {}
        }
        let (view, mut mutation) = (rows.stored(), schema::encode_plan_without_guards(&rows, &plan)?);
        for (payer, by) in &plan.growth {
            let sum = usage::usage_since_tracking_began(view, realm.number, payer)? + *by;
            mutation.writes.push(usage::write(realm.number, payer, sum));
        }
        mutation.extend(ledger::append(
            view,
            plan.erasures.iter().map(|one| (Some(realm), one)),
        )?);
        schema::keys::seal(
            &mut mutation.writes,
            schema::keys::read(view)?.value.current(),
            self.erasure_replay.ring,
        )?;
        self.state.apply(Body::Mutate(mutation), time).await?;
        Ok(true)
    }
}
