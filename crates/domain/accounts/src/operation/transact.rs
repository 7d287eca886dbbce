//! Transact: checks conditions, then changes items and accounts, all or nothing.
//!
//! A condition that fails is a refusal, and so is recorded. Unlike the etag of an account, it could
//! hold later: an absent item can be created, and an existing one can expire.
//!
//! Each account in the transaction is an [`AccountPart`]. All parts complete a stage before any
//! starts the next, and their rows are written in one plan.

mod sessions;
mod steps;

use holdfast_markers::{planted, reached};
use holdfast_types::{
    Account, AccountId, AccountState, Feature, FieldViolation, ItemObstacle, Refusal, Rejection,
};

use self::steps::TransactionProgress;
use crate::draft::{AccountEffect, OpResult, OperationError, PlanDraft};
use crate::evaluate::check_account_limits;
use crate::items::{is_inactive, require_usable_account};
use crate::{
    AccountPartResult, ChangeKind, ItemAction, ItemCondition, ItemKey, ItemStep, Transaction, View,
    record_bytes,
};

/// The maximum bytes that one transaction may replace or delete under a legal hold. The copies are
/// part of its log entry, which delays all other writes.
const LEGAL_HOLD_COPY_BYTES_MAX: usize = 2 * 1024 * 1024;
/// The maximum bytes that one transaction may rewrite, because a large log entry delays all other
/// writes. This counts the values that the transaction takes (reads and deletes) or whose expiry it
/// changes, and the account records that it updates.
const TRANSACTION_REWRITE_BYTES_MAX: usize = 1024 * 1024;

pub(crate) fn transact<'a, V: View>(
    draft: &mut PlanDraft<'a, V>,
    transaction: &'a Transaction,
) -> OpResult<AccountEffect, V> {
    let identifiers = draft
        .check
        .validate_transaction(transaction, draft.request.account.is_realm());
    draft.check.finish()?;
    let parties = resolve_account_parts(draft, transaction)?;
    let mut progress = TransactionProgress::default();
    // Read all rows before anything can be refused, so that disk reads are batched.
    for_each_part(&parties, |party| party.load_items_and_inventory(draft))?;
    for_each_part(&parties, |party| party.check_preconditions(draft))?;
    // Deletes and takes come first, so that a unique key can go from one account to another.
    for deletes in [true, false] {
        for_each_part(&parties, |party| party.run_steps(draft, deletes, &mut progress))?;
    }
    for key in std::mem::take(&mut progress.logins) {
        draft.evict_sessions_to_make_room_for(&key)?;
    }
    super::check_count_limit(
        LEGAL_HOLD_COPY_BYTES_MAX,
        "held_bytes",
        draft.legal_hold_copy_bytes() as usize,
    )?;
    // Limits are checked after all steps, so that a transaction may add one item and delete
    // another.
    for_each_part(&parties, |party| {
        party
            .steps()
            .try_for_each(|(_, step, key)| steps::check_collection_item_limit(draft, step, key))
    })?;
    if !transaction.parts.is_empty() {
        reached!("items.transaction-with-parts");
        for_each_part(&parties, |party| {
            party.update_account_fields(draft, &mut progress)
        })?;
    }
    super::check_count_limit(
        TRANSACTION_REWRITE_BYTES_MAX,
        "rewritten_bytes",
        progress.rewritten_bytes as usize,
    )?;
    progress.done.revision = draft.inventory(&parties[0].id).revision;
    progress.done.is_all_announced =
        parties.iter().any(|party| party.id.is_realm()) && has_only_writes_with_feed(draft, transaction);
    let creation = parties
        .iter()
        .find_map(|party| Some((party, party.transaction.create.as_deref()?)));
    // Create the account last, so that a request with an invalid invitation item fails before it
    // can learn which identifiers are in use.
    let effect = if let Some((party, new)) = creation {
        super::create(draft, new).map_err(|stop| party.add_part_to_refusal(stop))?
    } else if transaction.changes_account() {
        let before = match transaction.stores_only_restrictions() {
            true => super::read_existing_account(draft)?,
            false => super::read_account_to_change(draft, None)?,
        };
        let mut after = before.clone();
        let mut kind = ChangeKind::Updated;
        if let Some(update) = &transaction.update {
            super::update::apply_field_updates(draft, update, &mut after);
        }
        if let Some(changes) = identifiers {
            after.identifiers = super::change_identifiers::apply_identifier_changes(draft, changes, &before)?;
            kind = ChangeKind::IdentifiersChanged;
        }
        AccountEffect::new(kind, Some(before), after)
    } else {
        AccountEffect::unchanged_account(parties[0].account_before_transaction(draft)?.clone())
    };
    Ok(AccountEffect {
        items: Some(progress.done),
        refusal: progress.refusal,
        ..effect
    })
}

/// Whether each write of the transaction appears in the change feed.
fn has_only_writes_with_feed<V: View>(draft: &PlanDraft<'_, V>, transaction: &Transaction) -> bool {
    let has_feed = |step: &ItemStep| draft.ctx.realm.config.collections[&step.place.collection].feed;
    transaction
        .all_steps()
        .all(|step| step.action == ItemAction::Keep || has_feed(step))
}

/// Splits a transaction into one part for each of its accounts. There is at least one.
fn resolve_account_parts<'t, V: View>(
    draft: &mut PlanDraft<'_, V>,
    transaction: &'t Transaction,
) -> OpResult<Vec<AccountPart<'t>>, V> {
    if transaction.parts.is_empty() {
        let id = match transaction.steps.first().filter(|_| transaction.by_key) {
            Some(step) => find_item_owner(draft, step)?,
            None => draft.request.account.clone(),
        };
        return Ok(vec![AccountPart::new(None, id, transaction)]);
    }
    let mut parties: Vec<AccountPart<'_>> = Vec::with_capacity(transaction.parts.len());
    for (at, part) in (0..).zip(&transaction.parts) {
        // Compare the ids as they are stored, because two spellings of a UUID may name the same
        // account.
        let id = draft.stored_spelling_of_id(part.account.as_ref().unwrap_or(&draft.request.account))?;
        if let Some(first) = parties.iter().position(|party| party.id == id) {
            let why = format!("is the account of parts[{first}]; give each account one part");
            let violation = FieldViolation::new(format!("parts[{at}].name"), why);
            return Err(Rejection::Invalid(vec![violation]).into());
        }
        parties.push(AccountPart::new(Some(at), id, &part.transaction));
    }
    Ok(parties)
}

/// Finds the owner of an item that is addressed without an account: the realm, or the account that
/// holds the item's unique key.
fn find_item_owner<V: View>(draft: &mut PlanDraft<'_, V>, step: &ItemStep) -> OpResult<AccountId, V> {
    let rules = draft.ctx.realm.config.collections.get(&step.place.collection);
    if rules.is_some_and(|rules| rules.of_realm.is_some()) {
        return Ok(AccountId::realm());
    }
    if let Some(owner) = draft.unique_key_owner(&step.place)? {
        draft.require_no_item_move(&owner)?;
        let is_barred = draft.load_account_inventory(&owner)?.is_some_and(is_inactive)
            && draft.has_feature(Feature::HiddenTokens);
        let is_visible = !is_barred
            && !draft.inventory(&owner).is_set_aside
            && draft.live_item(&ItemKey::new(&owner, &step.place))?.is_some();
        // A delete also applies to an item that is currently hidden, because lifting a ban,
        // undoing a merge or setting the log clock back would make it visible again.
        if is_visible || step.action == ItemAction::Delete {
            return Ok(owner);
        }
    }
    if let Some(owner) = sessions::owner_of_reused_key(draft, step)? {
        return Ok(owner);
    }
    let (index, obstacle) = (0, ItemObstacle::Absent);
    Err(Refusal::Item { index, obstacle }.into())
}

/// Runs one stage for all parts of the transaction. A refusal names the part that caused it.
fn for_each_part<E>(
    parties: &[AccountPart<'_>],
    mut stage: impl FnMut(&AccountPart<'_>) -> Result<(), OperationError<E>>,
) -> Result<(), OperationError<E>> {
    parties
        .iter()
        .try_for_each(|party| stage(party).map_err(|stop| party.add_part_to_refusal(stop)))
}

/// The part of a transaction that applies to one account.
struct AccountPart<'t> {
    /// The position of this account's part, if the transaction has parts.
    part: Option<u32>,
    /// The account's id in its stored spelling.
    id: AccountId,
    transaction: &'t Transaction,
    /// The key of each step's item, in step order.
    keys: Vec<ItemKey>,
}

impl<'t> AccountPart<'t> {
    fn new(part: Option<u32>, id: AccountId, transaction: &'t Transaction) -> Self {
        let keys = transaction
            .steps
            .iter()
            .map(|step| ItemKey::new(&id, &step.place))
            .collect();
        AccountPart {
            part,
            id,
            transaction,
            keys,
        }
    }

    /// Adds this part's position to a refusal.
    fn add_part_to_refusal<E>(&self, stop: OperationError<E>) -> OperationError<E> {
        match (stop, self.part) {
            (OperationError::Refused(refusal), Some(part)) => {
                let refusal = Box::new(refusal);
                Refusal::InPart { part, refusal }.into()
            }
            (stop, _) => stop,
        }
    }

    fn steps(&self) -> impl Iterator<Item = (u32, &ItemStep, &ItemKey)> {
        let steps = (0..).zip(&self.transaction.steps).zip(&self.keys);
        steps.map(|((index, step), key)| (index, step, key))
    }

    fn load_items_and_inventory<V: View>(&self, draft: &mut PlanDraft<'_, V>) -> OpResult<(), V> {
        for key in self.keys.iter().filter(|key| !key.place.key.is_empty()) {
            draft.item_row_even_if_expired(key)?;
        }
        draft.load_account_inventory(&self.id).map(drop)
    }

    /// The account as stored before the transaction. Its personal data may not have been loaded.
    fn account_before_transaction<'d, V: View>(
        &self,
        draft: &'d mut PlanDraft<'_, V>,
    ) -> OpResult<&'d Account, V> {
        Ok(draft
            .load_account_inventory(&self.id)?
            .ok_or(Refusal::AccountNotFound)?)
    }

    /// Checks the account's state, its etag and the conditions.
    fn check_preconditions<V: View>(&self, draft: &mut PlanDraft<'_, V>) -> OpResult<(), V> {
        if self.transaction.create.is_some() {
            return draft
                .load_account_inventory(&self.id)?
                .map_or(Ok(()), |_| Err(Refusal::AccountExists.into()));
        }
        let collections = &draft.ctx.realm.config.collections;
        let (standing, transaction) = (self.account_before_transaction(draft)?, self.transaction);
        let state = standing.state();
        // A merged account is accepted only for deleting, by its unique key, an item that the merge
        // has hidden.
        if !(transaction.by_key && state == AccountState::Merged) {
            require_usable_account(Some(state))?;
        }
        let stores_a_token = |step: &ItemStep| {
            let rules = collections.get(&step.place.collection);
            step.writes() && rules.is_some_and(|rules| rules.has_tokens() || rules.is_undecided())
        };
        if (transaction.needs_active && state != AccountState::Active)
            || (crate::side_effects::is_being_secured(standing)
                && transaction.steps.iter().any(stores_a_token))
        {
            return Err(Refusal::StateForbids { state }.into());
        }
        let is_restored = |step: &ItemStep| {
            matches!(
                step.action,
                ItemAction::Put {
                    restored: Some(_),
                    ..
                }
            )
        };
        if state == AccountState::PendingDeletion
            && !transaction.steps.iter().any(is_restored)
            && transaction.adds_data()
            && !transaction.stores_only_restrictions()
        {
            super::require_changeable(standing)?;
        }
        let current = standing.revision;
        draft.require_no_item_move(&self.id)?;
        match super::check_etag::<V>(current, transaction.etag.as_deref()) {
            // Report a stale etag as a `Refusal`, because a `Rejection` cannot say which part of
            // the transaction failed. Callers see the same error either way.
            Err(_) if self.part.is_some() => return Err(Refusal::EtagAhead { current }.into()),
            checked => checked?,
        }
        for (index, step, key) in self.steps() {
            if step.condition != ItemCondition::Any {
                // A logout must also delete a session that looks expired, because the log clock may
                // be ahead and be set back later.
                let item = match (&step.action, &step.condition) {
                    (ItemAction::Delete, ItemCondition::Present | ItemCondition::Etag(_)) => {
                        draft.item_unless_surely_expired(key)?
                    }
                    _ => draft.live_item(key)?,
                };
                steps::check_condition(&step.condition, item.as_ref())
                    .map_err(|obstacle| Refusal::Item { index, obstacle })?;
            }
        }
        Ok(())
    }

    /// Runs the deletes and takes if `deletes` is set, otherwise all other steps.
    fn run_steps<V: View>(
        &self,
        draft: &mut PlanDraft<'_, V>,
        deletes: bool,
        progress: &mut TransactionProgress,
    ) -> OpResult<(), V> {
        for step @ (_, ItemStep { action, .. }, key) in self.steps() {
            if matches!(action, ItemAction::Delete | ItemAction::Take) != deletes {
                continue;
            }
            let session = sessions::authorize_session_write(draft, step, progress)?;
            if planted!("half-a-transfer") && self.part == Some(1) && matches!(action, ItemAction::Add { .. })
            {
                let before = draft.live_item(key)?;
                steps::run_step(draft, step, session, progress)?;
                draft.replace_item_without_hold_copy(key, before)?;
            } else {
                steps::run_step(draft, step, session, progress)?;
            }
        }
        Ok(())
    }

    /// Changes the fields of a part's account, and records the part's result.
    fn update_account_fields<V: View>(
        &self,
        draft: &mut PlanDraft<'_, V>,
        progress: &mut TransactionProgress,
    ) -> OpResult<(), V> {
        // At this point, an account is absent only if the transaction creates it.
        let mut revision = draft
            .load_account_inventory(&self.id)?
            .map_or(1, |account| account.revision);
        if let Some(update) = &self.transaction.update {
            let before = draft.account_by_id(&self.id)?.ok_or(Refusal::AccountNotFound)?;
            let mut after = before.clone();
            super::update::apply_field_updates(draft, update, &mut after);
            check_account_limits(Some(&before), &after, draft.record_bytes_max())?;
            // Count the account's record as rewritten bytes. Use the larger of the old and new
            // sizes, because a legal hold may store a copy of the old record.
            progress.rewritten_bytes += record_bytes(&before).max(record_bytes(&after));
            draft.change_other_account(ChangeKind::Updated, before, after);
            revision += 1;
        }
        let item_revision = draft.inventory(&self.id).revision;
        progress.done.parts.push(AccountPartResult {
            revision,
            item_revision,
        });
        Ok(())
    }
}
