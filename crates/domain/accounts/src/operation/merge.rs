//! Merge: one account, the *survivor*, takes over another one. A merge can be undone for some time.
//!
//! The survivor gets all identifiers of the other account, and those of its credentials, attributes
//! and restrictions that the survivor lacks. The rest of the other account is stored beside the
//! survivor until the merge is final. If both have a value for one attribute or item, the request
//! must say that the survivor's stays.
//!
//! If the merge is undone, everything that moved goes back in its current state, unless the
//! survivor has lost it. The survivor's legal holds then apply to both accounts, and so do the
//! restrictions that were set during the merge.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_markers::{planted, reached};
use holdfast_types::{
    Account, AccountId, AccountState, Credential, Feature, FieldViolation, Identifier, LoginActivity, Merge,
    MergeObstacle, Millis, Refusal, Rejection, Restriction, Secret,
};

use super::{check_count_limit, consent, credentials, restriction};
use crate::draft::{AccountEffect, OpResult, OperationError, PlanDraft};
use crate::identifiers::IdentifierList;
use crate::limits::{CREDENTIALS_MAX, RESTRICTIONS_MAX, UNDOABLE_MERGES_MAX};
use crate::secrets::is_retired;
use crate::{
    ChangeKind, DueAction, DueKey, MovedByMerge, Remains, Row, RowKey, SharedItems, View, items, kind,
};

/// If the survivor has a legal hold when the merge becomes final, the undo data is kept. The hold
/// is checked again after this many milliseconds.
const LEGAL_HOLD_RECHECK_MS: u64 = 86_400_000;

pub(super) fn merge<V: View>(
    draft: &mut PlanDraft<'_, V>,
    merged: &AccountId,
    key_seed: Option<&Secret<[u8; 32]>>,
    keep_survivor_values: bool,
    shared_items: Option<&SharedItems>,
) -> OpResult<AccountEffect, V> {
    draft.check.finish()?;
    let merged = draft.stored_spelling_of_id(merged)?;
    if merged == draft.request.account {
        let otherwise = "is the account itself; name the account that it takes over";
        let violation = FieldViolation::new("merged_account", otherwise);
        return Err(OperationError::Rejected(Rejection::Invalid(vec![violation])));
    }
    let survivor = super::read_account_to_change(draft, None)?;
    let other = read_account_to_merge(draft, &merged)?;
    let mut all_remains = draft.read_or_default::<kind::Remains>(&survivor.id)?;
    check_count_limit(UNDOABLE_MERGES_MAX, "merges", all_remains.len() + 1)?;
    if !keep_survivor_values && draft.has_feature(Feature::MergeConflicts) && !planted!("merge-drops-values")
    {
        refuse_attribute_conflicts(&other, &survivor)?;
        items::refuse_item_conflicts(draft, [&other.id, &survivor.id], shared_items)?;
    }
    items::merge_items(draft, &other.id, &survivor.id)?;
    consent::merge_consents(draft, &other.id, &survivor.id, key_seed)?;
    let mut after = survivor.clone();
    let mut remains = Remains {
        account: other.clone(),
        credentials: Vec::new(),
        activity: draft.read_with_pending_writes::<kind::Activity>(&other.id)?,
        moved: MovedByMerge::default(),
    };
    move_credentials(draft, &survivor.id, &mut remains)?;
    move_attributes_and_restrictions(&mut after, &mut remains);
    let own = restriction_codes(&survivor.restrictions);
    for earlier in &mut all_remains {
        // In the earlier merge's undo data, drop the moved restrictions that were lifted since. A
        // new restriction with the same code must not move back when that merge is undone.
        earlier.moved.restrictions.retain(|code| own.contains(code));
        record_moved_restrictions(
            &mut earlier.moved.restrictions_as_moved,
            &survivor.restrictions,
            &after.restrictions,
        );
    }
    check_count_limit(RESTRICTIONS_MAX, "restrictions", after.restrictions.len())?;
    let mut emptied = other.to_empty_account();
    emptied.merge = Some(Merge {
        survivor: survivor.id.clone(),
        undo_time: Some(draft.ctx.now.plus(draft.ctx.realm.config.deletion_grace_ms)),
    });
    let identifiers = join_identifiers(&survivor.identifiers, &other.identifiers);
    draft.change_other_account(ChangeKind::Merged, other, emptied);
    after.identifiers =
        IdentifierList::of(&identifiers).finish_and_update_claims(draft, &survivor.identifiers)?;
    draft.delete(RowKey::Activity(merged.clone()));
    draft.delete(RowKey::VerificationCodes(merged));
    all_remains.push(remains);
    draft.put(RowKey::Remains(survivor.id.clone()), Row::Remains(all_remains));
    reached!("account.merged");
    Ok(AccountEffect::new(ChangeKind::Merged, Some(survivor), after))
}

/// Reads the account to merge into the survivor, and refuses if it cannot be merged.
fn read_account_to_merge<V: View>(draft: &mut PlanDraft<'_, V>, id: &AccountId) -> OpResult<Account, V> {
    let forbidden = |obstacle| Err(OperationError::Refused(Refusal::MergeForbidden(obstacle)));
    let Some(account) = draft.account_by_id(id)? else {
        return forbidden(MergeObstacle::NotFound);
    };
    match account.state() {
        AccountState::Active | AccountState::Suspended => {}
        AccountState::PendingDeletion | AccountState::Deleted => return forbidden(MergeObstacle::Deleted),
        AccountState::Merged => return forbidden(MergeObstacle::Merged),
    }
    if !account.legal_holds.is_empty() {
        return forbidden(MergeObstacle::LegalHold);
    }
    // Other accounts were merged into this one, and their undo data would have to move, too.
    if !draft.read_or_default::<kind::Remains>(id)?.is_empty() {
        return forbidden(MergeObstacle::HasMerges);
    }
    Ok(account)
}

/// Refuses a merge that would drop the value of one of the other account's attributes.
fn refuse_attribute_conflicts(other: &Account, survivor: &Account) -> Result<(), Refusal> {
    for (name, attribute) in &other.attributes {
        if survivor
            .attributes
            .get(name)
            .is_some_and(|own| own.value != attribute.value)
        {
            reached!("merge.attribute-conflict");
            let field = format!("attributes.{name}");
            return Err(Refusal::MergeConflict { field });
        }
    }
    Ok(())
}

/// Moves to the survivor those credentials that do not conflict with its own.
fn move_credentials<V: View>(
    draft: &mut PlanDraft<'_, V>,
    survivor: &AccountId,
    remains: &mut Remains,
) -> OpResult<(), V> {
    let other = &remains.account.id;
    let mut credentials = draft.credentials()?;
    let all = draft.credentials_of(other)?;
    let had_any = !all.is_empty();
    let clashes = |one: &Credential| {
        credentials
            .iter()
            .any(|own| own.id == one.id || own.value.excludes(&one.value))
    };
    let (kept, moved): (Vec<_>, Vec<_>) = all.into_iter().partition(clashes);
    if had_any {
        draft.delete(RowKey::Credentials(other.clone()));
    }
    if !moved.is_empty() {
        remains.moved.credentials = moved.iter().map(|credential| credential.id).collect();
        credentials.extend(moved);
        check_count_limit(CREDENTIALS_MAX, "credentials", credentials.len())?;
        store_sorted_credentials(draft, survivor, credentials);
    }
    remains.credentials = kept;
    Ok(())
}

/// Moves the attributes and restrictions that the survivor lacks. If both accounts have the same
/// restriction, the survivor gets the later expiry.
fn move_attributes_and_restrictions(survivor: &mut Account, remains: &mut Remains) {
    let other = &mut remains.account;
    let all = std::mem::take(&mut other.attributes).into_iter();
    let (kept, moved): (BTreeMap<_, _>, BTreeMap<_, _>) =
        all.partition(|(name, _)| survivor.attributes.contains_key(name));
    other.attributes = kept;
    remains.moved.attributes = moved.keys().cloned().collect();
    survivor.attributes.extend(moved);

    let own = restriction_codes(&survivor.restrictions);
    let all = std::mem::take(&mut other.restrictions).into_iter();
    let (kept, moved): (Vec<_>, Vec<_>) = all.partition(|one| own.contains(&one.code));
    other.restrictions = kept;
    remains.moved.restrictions = restriction_codes(&moved);
    for one in moved.into_iter().chain(other.restrictions.clone()) {
        restriction::add_or_extend_restriction(survivor, one);
    }
    remains
        .moved
        .restrictions_as_moved
        .clone_from(&survivor.restrictions);
}

/// Adds the restrictions that a later merge moved to the survivor to `noted`, an earlier merge's
/// list of the survivor's restrictions. Otherwise undoing the earlier merge would mistake them for
/// restrictions that callers have set since, and copy them.
fn record_moved_restrictions(noted: &mut Vec<Restriction>, before: &[Restriction], after: &[Restriction]) {
    for new in after.iter().filter(|new| !before.contains(new)) {
        let old = before.iter().find(|old| old.code == new.code);
        if old.is_none_or(|old| noted.contains(old)) {
            noted.retain(|one| one.code != new.code);
            noted.push(new.clone());
        }
    }
}

/// The identifiers of both accounts. The survivor's primary ones stay primary.
fn join_identifiers(survivor: &[Identifier], other: &[Identifier]) -> Vec<Identifier> {
    let is_new = |one: &Identifier| {
        let mut own = survivor.iter();
        own.all(|own| own.canonical.kind != one.canonical.kind)
    };
    let moved = other.iter().map(|one| Identifier {
        primary: one.primary && is_new(one),
        ..one.clone()
    });
    survivor.iter().cloned().chain(moved).collect()
}

pub(super) fn undo_merge<V: View>(draft: &mut PlanDraft<'_, V>) -> OpResult<AccountEffect, V> {
    draft.check.finish()?;
    let forbidden = |obstacle| Err(OperationError::Refused(Refusal::MergeForbidden(obstacle)));
    let before = draft.account()?.ok_or(Refusal::AccountNotFound)?;
    let Some(merge) = &before.merge else {
        return forbidden(MergeObstacle::NotMerged);
    };
    if merge.undo_time.is_none_or(|time| draft.ctx.safe_time() >= time) {
        return forbidden(MergeObstacle::Final);
    }
    let mut all_remains = draft.read_or_default::<kind::Remains>(&merge.survivor)?;
    let at = all_remains
        .iter()
        .position(|remains| remains.account.id == before.id);
    let (Some(at), Some(survivor)) = (at, draft.account_by_id(&merge.survivor)?) else {
        // The survivor was purged, and the undo data with it.
        return forbidden(MergeObstacle::Final);
    };
    items::unmerge_items(draft, &before.id, &survivor.id)?;
    consent::unmerge_consents(draft, &before.id, &survivor.id)?;
    let remains = all_remains.remove(at);
    if remains.activity != LoginActivity::default() {
        let activity = Row::Activity(remains.activity.clone());
        draft.put(RowKey::Activity(before.id.clone()), activity);
    }
    move_credentials_back(draft, &survivor.id, &remains)?;
    let mut rest = survivor.clone();
    let mut after = split_merged_account(&mut rest, remains, &mut all_remains, before.update_time);
    store_undo_data(draft, &survivor.id, all_remains);
    // The survivor's legal holds also covered the data that returns to the separated account. Copy
    // them, or that data could now be purged.
    after.legal_holds.clone_from(&rest.legal_holds);
    draft.change_other_account(ChangeKind::MergeUndone, survivor, rest);
    after.identifiers = IdentifierList::of(&after.identifiers).finish_and_update_claims(draft, &[])?;
    Ok(AccountEffect::new(ChangeKind::MergeUndone, Some(before), after))
}

/// Returns the moved credentials to the account, if the survivor still has them.
fn move_credentials_back<V: View>(
    draft: &mut PlanDraft<'_, V>,
    survivor: &AccountId,
    remains: &Remains,
) -> OpResult<(), V> {
    let is_moved = |one: &Credential| remains.moved.credentials.contains(&one.id);
    let retired = draft.read_or_default::<kind::Retired>(survivor)?;
    // Do not bring back a secret that the survivor also had, and has since replaced or revoked.
    let is_current = |one: &&Credential| !is_retired(draft.ctx.realm, &one.value, &retired);
    let mut credentials: Vec<Credential> = remains.credentials.iter().filter(is_current).cloned().collect();
    let all = draft.credentials_of(survivor)?.into_iter();
    let (back, kept): (Vec<_>, Vec<_>) = all.partition(is_moved);
    if !back.is_empty() {
        store_sorted_credentials(draft, survivor, kept);
    }
    credentials.extend(back);
    // The merged account has no credentials. Read them anyway, because only accounts whose
    // credentials were read inherit the survivor's list of replaced and revoked secrets.
    draft.credentials()?;
    if !credentials.is_empty() {
        store_sorted_credentials(draft, &remains.account.id, credentials);
    }
    Ok(())
}

/// Returns the account as it is after the undo, and removes its data from the survivor. `others`
/// are the accounts that stay merged into the survivor.
fn split_merged_account(
    survivor: &mut Account,
    remains: Remains,
    others: &mut [Remains],
    merge_time: Millis,
) -> Account {
    let Remains {
        mut account, moved, ..
    } = remains;
    // A takeover that was handled during the merge was that of both accounts.
    account.secure_time = account
        .secure_time
        .max(survivor.secure_time.filter(|time| *time >= merge_time));
    let had = std::mem::take(&mut account.identifiers);
    for then in had {
        let claim = then.canonical.claim_bytes();
        let own = &mut survivor.identifiers;
        if let Some(at) = own.iter().position(|one| one.canonical.claim_bytes() == claim) {
            let mut back = own.remove(at);
            back.primary = then.primary;
            if !crate::side_effects::grants_more_access(&then, &back) {
                back.set_gain_time(then.gain_time());
            }
            account.identifiers.push(back);
        }
    }
    for name in moved.attributes {
        if let Some(attribute) = survivor.attributes.remove(&name) {
            account.attributes.insert(name, attribute);
        }
    }
    for one in std::mem::take(&mut survivor.restrictions) {
        let goes_back = moved.restrictions.contains(&one.code);
        let mut as_moved = moved.restrictions_as_moved.iter();
        // Whether a caller set this restriction after the merge. Earlier releases did not record
        // the survivor's own restrictions, so fall back to the creation time.
        let is_set_anew = match as_moved.find(|then| then.code == one.code) {
            Some(then) => *then != one,
            None => !goes_back && one.create_time >= merge_time,
        };
        let has_code =
            |other: &&mut Remains| restriction_codes(&other.account.restrictions).contains(&one.code);
        if !goes_back || is_set_anew {
            survivor.restrictions.push(one.clone());
        } else if let Some(other) = others.iter_mut().find(has_code) {
            // Another merged account has a restriction with the same code. Keep the restriction on
            // the survivor, and record it as moved by that account's merge, so that undoing that
            // merge moves it back.
            other.moved.restrictions.insert(one.code.clone());
            survivor.restrictions.push(one.clone());
        }
        // A restriction that was set while the accounts were merged applies to both of them.
        if goes_back || is_set_anew {
            restriction::add_or_extend_restriction(&mut account, one);
        }
    }
    account
}

/// Deletes the undo data of a merge once its deadline has passed. The account itself does not
/// change.
pub(super) fn finalize_merge<V: View>(
    draft: &mut PlanDraft<'_, V>,
    deadline: Millis,
) -> OpResult<AccountEffect, V> {
    draft.check.finish()?;
    let account = draft.account()?.ok_or(Refusal::AccountNotFound)?;
    let due = |deadline| DueKey {
        deadline,
        subject: account.id.clone(),
        action: DueAction::EndMerge,
    };
    let is_due = draft.find_row::<kind::Due>(&due(deadline))?.is_some() && draft.ctx.safe_time() >= deadline;
    let (true, Some(merge)) = (is_due, &account.merge) else {
        return Err(OperationError::Refused(Refusal::StateForbids {
            state: account.state(),
        }));
    };
    draft.delete(RowKey::Due(due(deadline)));
    let survivor = draft.account_by_id(&merge.survivor)?;
    if survivor.is_some_and(|survivor| !survivor.legal_holds.is_empty()) {
        let later = due(draft.ctx.now.plus(LEGAL_HOLD_RECHECK_MS));
        draft.put(RowKey::Due(later), Row::Due(DueAction::EndMerge));
    } else {
        let mut all_remains = draft.read_or_default::<kind::Remains>(&merge.survivor)?;
        all_remains.retain(|remains| remains.account.id != account.id);
        store_undo_data(draft, &merge.survivor, all_remains);
        items::delete_items_of_merged_account(draft, &account.id)?;
    }
    Ok(AccountEffect::unchanged_account(account))
}

fn restriction_codes(restrictions: &[Restriction]) -> BTreeSet<String> {
    restrictions.iter().map(|one| one.code.clone()).collect()
}

fn store_sorted_credentials<V: View>(
    draft: &mut PlanDraft<'_, V>,
    account: &AccountId,
    mut credentials: Vec<Credential>,
) {
    credentials.sort_by_key(|credential| credential.create_time);
    credentials::store_credentials(draft, account, credentials);
}

fn store_undo_data<V: View>(draft: &mut PlanDraft<'_, V>, survivor: &AccountId, remains: Vec<Remains>) {
    let key = RowKey::Remains(survivor.clone());
    if remains.is_empty() {
        draft.delete(key);
    } else {
        draft.put(key, Row::Remains(remains));
    }
}
