//! Mirror: makes an account equal to its row in the source database.
//!
//! The operation is idempotent, so a user can be copied any number of times. A comparison builds
//! the same plan, and only reports what it would change. So copying and comparing always agree.

mod parts;

use holdfast_markers::reached;
use holdfast_types::{
    Account, AccountState, Credential, CredentialValue, Deletion, Identifier, Millis, Refusal, Rejection,
    Restriction,
};

use super::create::{build_account, check_id_spellings_unused};
use super::restore::{check_no_future_times, restore_times_and_actors};
use crate::check::IdentifierToAdd;
use crate::draft::{AccountEffect, OpResult, OperationError, PlanDraft};
use crate::identifiers::IdentifierList;
use crate::{
    ChangeKind, MirrorRequest, NewAccount, NewVerification, RestoredAccountHistory, Row, RowKey, SourceRow,
    View, event, kind,
};

/// The restriction code for an account whose source row cannot be imported.
const SOURCE_UNREADABLE_RESTRICTION: &str = "source_unreadable";
/// The restriction code for an account that was deleted in the source.
const SOURCE_DELETED_RESTRICTION: &str = "source_deleted";

pub(crate) fn mirror<'a, V: View>(
    draft: &mut PlanDraft<'a, V>,
    mirroring: &'a MirrorRequest,
) -> OpResult<AccountEffect, V> {
    let found = draft.account()?;
    let compares = mirroring.generation.is_none();
    let (after, refusal) = match (&mirroring.row, &found) {
        (SourceRow::Present(row), _) => copy_source_row(draft, found.as_ref(), &row.0, &row.1)?,
        (_, None) => return Err(Refusal::AccountNotFound.into()),
        (row, Some(found)) => match (row, found.state()) {
            (_, AccountState::Deleted | AccountState::Merged) => (found.clone(), None),
            (SourceRow::Absent, AccountState::PendingDeletion) if compares => (found.clone(), None),
            (SourceRow::Absent, _) => (mirror_deletion(draft, found)?, None),
            _ => (mirror_unreadable_row(draft, found)?, None),
        },
    };
    draft.check.finish()?;
    let beside = draft.changed_auxiliary_fields(&after.id);
    if compares {
        let lacks_a_use = match &mirroring.row {
            SourceRow::Present(row) => source_accepts_used_recovery_code(&draft.credentials()?, &row.0),
            _ => false,
        };
        // Ignore expired restrictions, because either database may keep them for a while.
        let in_force = |account: &Account| {
            let mut account = account.clone();
            account.restrictions.retain(|one| one.is_in_force(draft.ctx.now));
            account
        };
        let (own, of_source) = (found.as_ref().map(in_force), in_force(&after));
        reject_if_source_differs(draft, own.as_ref(), &of_source, lacks_a_use)?;
        return Ok(AccountEffect {
            refusal,
            ..AccountEffect::unchanged_account(found.unwrap_or(after))
        });
    }
    let kind = match &found {
        None => ChangeKind::Created,
        Some(found) if *found == after && beside.is_empty() => {
            return Ok(AccountEffect {
                refusal,
                ..AccountEffect::unchanged_account(after)
            });
        }
        Some(found) if found.deletion != after.deletion => after
            .deletion
            .map_or(ChangeKind::Undeleted, |_| ChangeKind::DeletionRequested),
        Some(found) if *found == after && beside == ["credentials"] => ChangeKind::CredentialsChanged,
        Some(_) => ChangeKind::Updated,
    };
    reached!("mirror.changed");
    Ok(AccountEffect {
        refusal,
        ..AccountEffect::new(kind, found, after)
    })
}

/// Whether the source database would still accept a recovery code that was already used in
/// Holdfast. Mirroring cannot fix that.
fn source_accepts_used_recovery_code(stored: &[Credential], new: &NewAccount) -> bool {
    let used = |value: &CredentialValue| match value {
        CredentialValue::RecoveryCodes(codes) => codes.iter().filter_map(|code| code.use_time).count(),
        _ => 0,
    };
    let mut there = new.credentials.iter().map(|one| &one.new.value);
    let there = there.find(|value| matches!(value, CredentialValue::RecoveryCodes(_)));
    there.is_some_and(|there| stored.iter().any(|one| used(&one.value) > used(there)))
}

/// Finishes a comparison: rejects the request with the differing fields, if there are any.
fn reject_if_source_differs<V: View>(
    draft: &mut PlanDraft<'_, V>,
    found: Option<&Account>,
    after: &Account,
    lacks_a_use: bool,
) -> OpResult<(), V> {
    let found = found.ok_or_else(|| Rejection::Differs(vec!["account".into()]))?;
    let mut beside = draft.changed_auxiliary_fields(&after.id);
    let activity = draft.pending_write(&RowKey::Activity(after.id.clone()));
    beside.extend(activity.map(|_| "activity"));
    beside.extend((found.create_time != after.create_time).then_some("create_time"));
    let mut paths = Vec::from_iter(lacks_a_use.then(|| "credentials".to_owned()));
    for field in event::changed_fields(&beside, Some(found), after) {
        match differing_subfields(draft, &field, found, after)? {
            parts if parts.is_empty() => paths.push(field),
            parts => paths.extend(parts.into_iter().map(str::to_owned)),
        }
    }
    draft.discard_writes();
    paths.sort();
    paths.dedup();
    match paths.is_empty() && found == after {
        true => Ok(()),
        false => Err(Rejection::Differs(paths).into()),
    }
}

/// The subfields of `field` that the plan would change. Empty if differences in this field are
/// reported only for the field as a whole.
fn differing_subfields<V: View>(
    draft: &mut PlanDraft<'_, V>,
    field: &str,
    found: &Account,
    after: &Account,
) -> OpResult<Vec<&'static str>, V> {
    let id = &after.id;
    Ok(match field {
        "credentials" => {
            let stored = draft.credentials()?;
            match draft.pending_write(&RowKey::Credentials(id.clone())) {
                Some(Some(Row::Credentials(source))) => parts::diff_credentials(&stored, source),
                _ => parts::diff_credentials(&stored, &[]),
            }
        }
        "consents" => {
            let stored = draft.read_or_default::<kind::Consents>(id)?.decisions;
            match draft.pending_write(&RowKey::Consents(id.clone())) {
                Some(Some(Row::Consents(source))) => parts::diff_consents(&stored, &source.decisions),
                _ => parts::diff_consents(&stored, &[]),
            }
        }
        "identifiers" => parts::diff_identifiers(&found.identifiers, &after.identifiers),
        "restrictions" => parts::diff_restrictions(&found.restrictions, &after.restrictions),
        _ => Vec::new(),
    })
}

/// A result, and the refusal if one of the imported identifiers had to be left out.
type WithOptionalRefusal<T> = (T, Option<Refusal>);

fn copy_source_row<'a, V: View>(
    draft: &mut PlanDraft<'a, V>,
    found: Option<&Account>,
    new: &'a NewAccount,
    past: &RestoredAccountHistory,
) -> OpResult<WithOptionalRefusal<Account>, V> {
    let wanted = draft.check.validate_restored_account(new);
    // Attribute names are valid from here on, so they can be part of a violation's path.
    draft.check.finish()?;
    check_no_future_times(&mut draft.check, draft.ctx.now, past);
    draft.check.validate_restriction_actors(&past.restriction_actors);
    let is_held = found.is_some_and(|found| !found.legal_holds.is_empty());
    let otherwise = "are set, but a mirror places none. Use PlaceLegalHold, or import with `restore`";
    draft.check.require(
        is_held || past.legal_holds.is_empty(),
        "account.legal_holds",
        otherwise,
    );
    draft.check.finish()?;
    match found.map(Account::state) {
        None => check_id_spellings_unused(draft)?,
        Some(AccountState::Deleted) => return Err(Refusal::AccountPurged.into()),
        Some(state @ AccountState::Merged) => return Err(Refusal::StateForbids { state }.into()),
        Some(_) => {}
    }
    let had = found.map_or(&[][..], |found| &found.identifiers);
    let (identifiers, refusal) = claim_available_identifiers(draft, had, &wanted)?;
    let mut after = build_account(draft, new, identifiers);
    // The source database may keep an expired restriction. Drop it, or each sync would add it
    // again.
    after
        .restrictions
        .retain(|one| one.is_in_force(draft.ctx.log_clock));
    if let Some(found) = found {
        keep_metadata_of_unchanged_fields(found, &mut after, &wanted);
    }
    after.create_time = past.create_time.unwrap_or(after.create_time);
    restore_times_and_actors(&mut after, &wanted, past);
    super::imported_secrets::store_imported_secrets(draft, new, found.is_none())?;
    Ok((after, refusal))
}

/// Claims the wanted identifiers that no other account has. The plan must have no other writes yet,
/// because each unavailable identifier makes this function discard the writes and start again.
fn claim_available_identifiers<V: View>(
    draft: &mut PlanDraft<'_, V>,
    had: &[Identifier],
    wanted: &[IdentifierToAdd<'_>],
) -> OpResult<WithOptionalRefusal<Vec<Identifier>>, V> {
    let (mut taken, mut first) = (Vec::new(), None);
    loop {
        let mut list = IdentifierList::default();
        for one in wanted.iter().filter(|one| !taken.contains(&one.index)) {
            list.push(one.clone(), None, draft.ctx.now);
        }
        match list.finish_and_update_claims(draft, had) {
            Err(OperationError::Refused(refusal @ Refusal::IdentifierUnavailable { index, .. })) => {
                draft.discard_writes();
                taken.push(index);
                first.get_or_insert(refusal);
            }
            finished => return Ok((finished?, first)),
        }
    }
}

/// Keeps the stored metadata of unchanged fields, such as their times, because the source database
/// usually lacks it.
fn keep_metadata_of_unchanged_fields(found: &Account, after: &mut Account, wanted: &[IdentifierToAdd<'_>]) {
    (after.revision, after.create_time, after.update_time) =
        (found.revision, found.create_time, found.update_time);
    after.legal_holds.clone_from(&found.legal_holds);
    after.sessions_ended_ms = found.sessions_ended_ms;
    after.secure_time = found.secure_time;
    after.is_unclaimed = found.is_unclaimed;
    for one in &mut after.identifiers {
        let claim = one.canonical.claim_bytes();
        let Some(old) = found
            .identifiers
            .iter()
            .find(|old| old.canonical.claim_bytes() == claim)
        else {
            continue;
        };
        let is_undated = |wanted: &IdentifierToAdd<'_>| {
            wanted.named.canonical == one.canonical
                && matches!(
                    wanted.new.verification,
                    Some(NewVerification::Verified { time: None, .. })
                )
        };
        if old.verification.is_some() && wanted.iter().any(is_undated) {
            one.verification.clone_from(&old.verification);
        }
        (one.create_time, one.origin) = (old.create_time, old.origin);
    }
    for (name, one) in &mut after.attributes {
        if let Some(old) = found.attributes.get(name).filter(|old| old.value == one.value) {
            one.clone_from(old);
        }
    }
    for one in &mut after.restrictions {
        if let Some(old) = found.restrictions.iter().find(|old| old.code == one.code) {
            one.create_time = old.create_time;
            one.actor.clone_from(&old.actor);
            if one.case_reference.is_empty() {
                one.case_reference.clone_from(&old.case_reference);
            }
        }
    }
}

/// Handles a user that the source database has deleted. The account loses its identifiers and
/// passkeys, because the source may reassign them at once. It also gets a restriction, so that
/// undeleting it does not make it active: the source may have banned the user before the deletion.
fn mirror_deletion<V: View>(draft: &mut PlanDraft<'_, V>, found: &Account) -> OpResult<Account, V> {
    revoke_credentials(draft, found)?;
    let deletion = Deletion {
        request_time: draft.ctx.now,
        purge_time: draft.ctx.now.plus(draft.ctx.realm.config.deletion_grace_ms),
        purged: false,
    };
    let after = Account {
        identifiers: IdentifierList::default().finish_and_update_claims(draft, &found.identifiers)?,
        deletion: found.deletion.or(Some(deletion)),
        ..found.clone()
    };
    Ok(add_restriction(after, SOURCE_DELETED_RESTRICTION, draft.ctx.now))
}

/// Handles a source row that cannot be imported. The user still exists there, so a pending deletion
/// must not lead to a purge.
fn mirror_unreadable_row<V: View>(draft: &mut PlanDraft<'_, V>, found: &Account) -> OpResult<Account, V> {
    revoke_credentials(draft, found)?;
    let after = Account {
        deletion: None,
        ..found.clone()
    };
    Ok(add_restriction(
        after,
        SOURCE_UNREADABLE_RESTRICTION,
        draft.ctx.now,
    ))
}

fn add_restriction(mut account: Account, code: &str, now: Millis) -> Account {
    let restriction = Restriction {
        code: code.into(),
        create_time: now,
        ..Restriction::default()
    };
    super::restriction::add_or_extend_restriction(&mut account, restriction);
    account
}

fn revoke_credentials<V: View>(draft: &mut PlanDraft<'_, V>, found: &Account) -> OpResult<(), V> {
    if !draft.credentials()?.is_empty() {
        super::store_credentials(draft, &found.id, Vec::new());
    }
    Ok(())
}
