//! The side effects of a change, which are the same for all operations.
//!
//! An operation only states the new account and its credentials. These modules compare them with
//! the old state, and add the side effects to the plan: deadlines, ended codes and sessions, the
//! claims and usage of secrets, held revisions, ledger entries, and the rights that the caller
//! needs. So each rule holds for replacements, merges and imports alike, and a new operation cannot
//! bypass it.

mod codes;
mod deadlines;
mod erasures;
mod holds;
mod origins;
mod passkeys;
mod restrictions;
mod sessions;
mod takeovers;
mod usage;

use holdfast_types::{
    Account, AccountId, AccountState, Credential, CredentialValue, LoginActivity, Secret, UsageOwner,
};

use crate::draft::{AccountEffect, CredentialChange, OpResult, PlanDraft};
use crate::operation::LOCKED_OUT;
use crate::secrets::credential_secrets;
use crate::size::restriction_and_verification_bytes;
use crate::{ChangeKind, RequiredRight, Row, RowKey, View, items, kind, usage_of};

pub(crate) use codes::{invalidate_codes, store_codes};
pub(crate) use origins::grants_more_access;
pub(crate) use restrictions::refuse_unnamed_liftings;
pub(crate) use takeovers::{is_being_secured, refuse_new_ways_in};

/// Adds the side effects of the credentials that an operation has written.
pub(crate) fn add_credential_effects<V: View>(
    draft: &mut PlanDraft<'_, V>,
    effect: &AccountEffect,
) -> OpResult<(), V> {
    let changes = draft.credential_changes();
    if changes.iter().all(|change| change.before == change.after)
        && !effect.kind.is_some_and(ChangeKind::involves_two_accounts)
    {
        return Ok(());
    }
    passkeys::update_passkey_claims(draft, effect, &changes)?;
    if effect.after.state() == AccountState::Deleted {
        return Ok(());
    }
    // Undoing a merge needs no right to grant access, because it only returns an account's own
    // credentials to it.
    let is_undo = effect.kind == Some(ChangeKind::MergeUndone);
    for change in &changes {
        let had: Vec<_> = credential_secrets(&change.before).collect();
        if !is_undo && credential_secrets(&change.after).any(|secret| !had.contains(&secret)) {
            draft.add_required_right(RequiredRight::LetIn);
        }
        sessions::end_sessions_on_credential_change(draft, change);
        forget_guesses_at_lost_factors(draft, change)?;
        let is_new = effect.before.is_none() || (is_undo && change.account == effect.after.id);
        let old = find_password(&change.before);
        let is_rehash = |new: &Credential| change.before.iter().any(|old| new.is_rehash_of(old));
        if !is_new && old != find_password(&change.after) && !change.after.iter().any(is_rehash) {
            codes::invalidate_codes_on_password_change(
                draft,
                &change.account,
                old.is_none().then_some(&effect.after),
            )?;
            reset_login_failures(draft, &change.account)?;
        }
    }
    usage::propagate_replay_counters(draft, effect, changes)
}

/// Adds the side effects of a change of an account's record.
pub(crate) fn add_account_effects<V: View>(
    draft: &mut PlanDraft<'_, V>,
    kind: ChangeKind,
    before: Option<&Account>,
    after: &mut Account,
) -> OpResult<(), V> {
    sessions::update_sessions_ended_time(draft, kind, before, after);
    origins::record_identifier_origins(draft, kind, before, after);
    after.secure_time = after
        .secure_time
        .max(before.and_then(|before| before.secure_time));
    after.is_unclaimed = origins::is_unclaimed(draft, kind, before, after);
    deadlines::update_deadline_rows(draft, before, after);
    holds::preserve_held_revisions(draft, before, after);
    erasures::add_ledger_entries(draft, before, after)?;
    draft.add_usage(
        UsageOwner::Realm,
        usage_of(after) - before.map(usage_of).unwrap_or_default(),
    );
    let Some(before) = before else {
        return Ok(());
    };
    draft.protective_bytes += restriction_and_verification_bytes(after).cast_signed()
        - restriction_and_verification_bytes(before).cast_signed();
    draft.note_account_change(kind, before, after)?;
    items::update_items_on_account_change(draft, before, after)?;
    codes::invalidate_codes_on_account_change(draft, before, after)?;
    if before.sessions_ended_ms != after.sessions_ended_ms {
        crate::ways_in::end_with_sessions(draft, &after.id)?;
    }
    codes::record_stamp_of_redemption(draft, after)?;
    let is_locked = |account: &Account| account.restrictions.iter().any(|one| one.code == LOCKED_OUT);
    if is_locked(before) && !is_locked(after) {
        reset_login_failures(draft, &after.id)?;
    }
    Ok(())
}

fn find_password(credentials: &[Credential]) -> Option<&Secret<String>> {
    credentials.iter().find_map(|credential| match &credential.value {
        CredentialValue::PasswordHash(hash) => Some(hash),
        _ => None,
    })
}

/// Resets the count of failed second factors once none is left that could have been guessed at.
fn forget_guesses_at_lost_factors<V: View>(
    draft: &mut PlanDraft<'_, V>,
    change: &CredentialChange,
) -> OpResult<(), V> {
    let is_factor = |one: &Credential| !matches!(one.value, CredentialValue::PasswordHash(_));
    if !change.before.iter().any(is_factor) || change.after.iter().any(is_factor) {
        return Ok(());
    }
    let mut activity = draft.read_with_pending_writes::<kind::Activity>(&change.account)?;
    if std::mem::take(&mut activity.second_factor_failures) > 0 {
        draft.put(RowKey::Activity(change.account.clone()), Row::Activity(activity));
    }
    Ok(())
}

/// Resets the count of failed logins. Otherwise one typing error could lock the account again.
pub(crate) fn reset_login_failures<V: View>(
    draft: &mut PlanDraft<'_, V>,
    account: &AccountId,
) -> OpResult<(), V> {
    let activity = draft.read_with_pending_writes::<kind::Activity>(account)?;
    if activity.failures > 0 {
        let activity = LoginActivity {
            failures: 0,
            ..activity
        };
        draft.put(RowKey::Activity(account.clone()), Row::Activity(activity));
    }
    Ok(())
}
