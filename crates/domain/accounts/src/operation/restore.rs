//! Restore: brings an account back as an export contains it, including its deletion.
//!
//! An account that waited for its purge keeps its purge time. If that time has passed, the account
//! is purged soon after the restore. A purged account comes back as a tombstone, so its id is not
//! used again. A merged account also comes back without data, and still names the account that it
//! was merged into.

use std::collections::BTreeMap;
use std::fmt;

use holdfast_markers::reached;
use holdfast_types::{Account, AccountId, AccountState, Deletion, Merge, Millis, Refusal};

use crate::check::{Check, IdentifierToAdd};
use crate::draft::{AccountEffect, OpResult, OperationError, PlanDraft};
use crate::limits::{CLOCK_SKEW_MS_MAX, DELETION_GRACE_MS_MAX};
use crate::operation::create::create_account;
use crate::{ChangeKind, ImportedSecrets, NewAccount, RestoredAccountHistory, View};

pub(crate) fn restore<'a, V: View>(
    draft: &mut PlanDraft<'a, V>,
    skip_existing: bool,
    new: &'a NewAccount,
    past: &RestoredAccountHistory,
) -> OpResult<AccountEffect, V> {
    let now = draft.ctx.now;
    let identifiers = draft.check.validate_restored_account(new);
    // Attribute names are valid from here on, so they can be part of a violation's path.
    draft.check.finish()?;
    check_no_future_times(&mut draft.check, now, past);
    draft.check.validate_legal_holds(&past.legal_holds);
    draft.check.validate_restriction_actors(&past.restriction_actors);
    if let Some(deletion) = &past.deletion {
        check_deletion(&mut draft.check, past, deletion);
    }
    check_tombstone(&mut draft.check, &draft.request.account, new, past);
    draft.check.finish()?;
    let purged = past.deletion.is_some_and(|deletion| deletion.purged);
    if let Some(found) = draft.account()? {
        return match found.state() {
            _ if !skip_existing => Err(OperationError::Refused(Refusal::AccountExists)),
            AccountState::Deleted if !purged => Err(OperationError::Refused(Refusal::AccountPurged)),
            _ => Ok(AccountEffect::unchanged_account(found)),
        };
    }
    let mut effect = create_account(draft, new, identifiers.clone())?;
    let account = &mut effect.after;
    account.deletion = past.deletion;
    account.secure_time = past.secure_time;
    account.create_time = match (past.create_time, past.deletion) {
        (Some(time), _) => time,
        (None, Some(deletion)) => deletion.request_time.min(now),
        (None, None) => now,
    };
    restore_times_and_actors(account, &identifiers, past);
    account.legal_holds.clone_from(&past.legal_holds);
    account.merge = past.merged_into.clone().map(|survivor| Merge {
        survivor,
        undo_time: None,
    });
    match past.deletion {
        Some(_) if purged => effect.kind = Some(ChangeKind::Purged),
        Some(_) => reached!("account.restored-with-its-deletion"),
        None if past.merged_into.is_some() => effect.kind = Some(ChangeKind::Merged),
        None => {}
    }
    Ok(effect)
}

/// Sets the times and actors of identifiers, attributes and restrictions from `past`.
pub(super) fn restore_times_and_actors(
    account: &mut Account,
    identifiers: &[IdentifierToAdd<'_>],
    past: &RestoredAccountHistory,
) {
    let identifier_times: BTreeMap<Vec<u8>, Millis> = identifiers
        .iter()
        .filter_map(|wanted| {
            let time = past.identifier_times.get(wanted.index as usize)?;
            Some((wanted.named.canonical.claim_bytes(), (*time)?))
        })
        .collect();
    for identifier in &mut account.identifiers {
        if let Some(time) = identifier_times.get(&identifier.canonical.claim_bytes()) {
            identifier.create_time = *time;
        }
    }
    for (name, attribute) in &mut account.attributes {
        if let Some(time) = past.attribute_times.get(name) {
            attribute.update_time = *time;
        }
    }
    for restriction in &mut account.restrictions {
        if let Some(time) = past.restriction_times.get(&restriction.code) {
            restriction.create_time = *time;
        }
        if let Some(actor) = past.restriction_actors.get(&restriction.code) {
            restriction.actor.clone_from(actor);
        }
    }
}

/// Checks that no time is in the future.
pub(super) fn check_no_future_times(check: &mut Check<'_>, now: Millis, past: &RestoredAccountHistory) {
    let latest = now.plus(CLOCK_SKEW_MS_MAX);
    let mut happened = |field: fmt::Arguments<'_>, time: Millis| {
        check.require(time <= latest, field, "is in the future");
    };
    if let Some(time) = past.create_time {
        happened(format_args!("account.create_time"), time);
    }
    if let Some(time) = past.secure_time {
        happened(format_args!("account.secure_time"), time);
    }
    for (at, time) in past.identifier_times.iter().enumerate() {
        if let Some(time) = time {
            happened(format_args!("account.identifiers[{at}].create_time"), *time);
        }
    }
    for (name, time) in &past.attribute_times {
        happened(format_args!("account.attributes[\"{name}\"].update_time"), *time);
    }
    for time in past.restriction_times.values() {
        happened(format_args!("account.restrictions.create_time"), *time);
    }
    for hold in &past.legal_holds {
        happened(format_args!("account.legal_holds.create_time"), hold.create_time);
    }
    if let Some(deletion) = &past.deletion {
        happened(format_args!("account.delete_time"), deletion.request_time);
        if deletion.purged {
            happened(format_args!("account.purge_time"), deletion.purge_time);
        }
    }
}

/// Checks that a deletion's times are consistent with the account's. The times may come from
/// different leaders, whose clocks differ. So the deletion may be slightly older than the account.
fn check_deletion(check: &mut Check<'_>, past: &RestoredAccountHistory, deletion: &Deletion) {
    let Deletion {
        request_time,
        purge_time,
        ..
    } = *deletion;
    check.require(
        past.create_time
            .is_none_or(|created| created <= request_time.plus(CLOCK_SKEW_MS_MAX)),
        "account.delete_time",
        "is before create_time",
    );
    check.require(
        purge_time >= request_time,
        "account.purge_time",
        "is before delete_time",
    );
    check.require(
        purge_time <= request_time.plus(DELETION_GRACE_MS_MAX),
        "account.purge_time",
        "is more than 3,650 days after delete_time, the longest grace period allowed",
    );
}

/// Checks that an account that was purged or merged has no data.
fn check_tombstone(
    check: &mut Check<'_>,
    account: &AccountId,
    new: &NewAccount,
    past: &RestoredAccountHistory,
) {
    let state = match (&past.deletion, &past.merged_into) {
        (deletion, Some(survivor)) => {
            let field = "account.merged_into";
            check.require(survivor != account, field, "is the account itself");
            check.require(deletion.is_none(), field, "is set, but the account was deleted");
            AccountState::Merged
        }
        (Some(deletion), None) if deletion.purged => AccountState::Deleted,
        _ => return,
    };
    let kept = [
        ("account.display_name", !new.display_name.is_empty()),
        ("account.locale", !new.locale.is_empty()),
        ("account.time_zone", !new.time_zone.is_empty()),
        ("account.identifiers", !new.identifiers.is_empty()),
        ("account.attributes", !new.attributes.is_empty()),
        ("account.labels", !new.labels.is_empty()),
        ("account.restrictions", !new.restrictions.is_empty()),
        ("account.legal_holds", !past.legal_holds.is_empty()),
        ("credentials", !new.credentials.is_empty()),
        (
            "secrets",
            new.secrets
                .as_ref()
                .is_some_and(|secrets| **secrets != ImportedSecrets::default()),
        ),
    ];
    for (field, kept) in kept {
        check.require(
            !kept,
            field,
            format_args!(
                "must be empty, because only the id of a {} account is kept",
                state.name()
            ),
        );
    }
}
