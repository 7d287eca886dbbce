//! Reads the output-only fields of an account to restore. Other requests ignore them.
//!
//! An import without `restore` reads only the state and the legal holds, and refuses an account
//! whose deletion, suspension or holds would be lost.

use holdfast_accounts::RestoredAccountHistory;
use holdfast_types::{AccountId, Deletion, Millis};
use prost_types::Timestamp;

use super::check::{Check, map_entry_path};
use super::lifecycle::read_legal_holds;
use super::time;
use crate::v1;
use crate::v1::AccountState as State;

/// Rejects an account that is unusable in its given state, if an import without `restore` would
/// make it usable. An `ACTIVE` account with restrictions is accepted, because a client may read an
/// account, add a restriction and import it. The account then becomes `SUSPENDED`.
pub(super) fn reject_state_lost_on_import(check: &mut Check, path: &str, account: &v1::Account) {
    if !account.legal_holds.is_empty() {
        let otherwise = "are set, and this import would end them. To keep them, import with `restore`. To import the \
                         account without them, leave them out";
        check.wrong(format!("{path}.legal_holds"), otherwise);
    }
    let otherwise = match State::try_from(account.state) {
        Ok(State::Suspended) if account.restrictions.is_empty() => {
            "is SUSPENDED, but there are no restrictions, so this import would end the suspension. To keep it, add a \
             restriction. To import an account that can be used, leave `state` out"
                .to_owned()
        }
        Ok(State::Unspecified | State::Active | State::Suspended) => return,
        Ok(state @ (State::PendingDeletion | State::Deleted)) => format!(
            "is {}, and this import would undo the deletion. To keep the deletion, import with `restore`. To import \
             an account that can be used, leave `state` out",
            state_name(state)
        ),
        Ok(State::Merged) => {
            "is MERGED, and this import would create it again. To keep the merge, import with `restore`".to_owned()
        }
        Err(_) => UNKNOWN_STATE_ERROR.to_owned(),
    };
    check.wrong(format!("{path}.state"), otherwise);
}

/// Rejects a patch that marks the account as suspended, deleted, merged or under legal hold, if the
/// import would not apply that state. Otherwise the caller would wrongly assume that the state was
/// applied.
pub(super) fn reject_state_ignored_by_patch(check: &mut Check, path: &str, account: &v1::Account) {
    if !account.legal_holds.is_empty() {
        let otherwise = "are set, but an import places none. Use PlaceLegalHold, or leave them out";
        check.wrong(format!("{path}.legal_holds"), otherwise);
    }
    let otherwise = match State::try_from(account.state) {
        Ok(State::Suspended) if account.restrictions.is_empty() => {
            "is SUSPENDED, but there are no restrictions, and only these suspend an account. Add a restriction, or \
             leave `state` out"
        }
        Ok(State::Unspecified | State::Active | State::Suspended) => return,
        Ok(State::PendingDeletion | State::Deleted) => {
            "says that the account is deleted, but an import deletes none. Use DeleteAccount, or leave `state` out"
        }
        Ok(State::Merged) => {
            "says that the account was merged, but an import merges none. Use MergeAccounts, or leave `state` out"
        }
        Err(_) => UNKNOWN_STATE_ERROR,
    };
    check.wrong(format!("{path}.state"), otherwise);
}

/// Reads the account's times and its deletion.
pub(super) fn read_account_history(
    check: &mut Check,
    path: &str,
    account: &v1::Account,
) -> RestoredAccountHistory {
    let deletion = read_deletion(check, path, account);
    let mut since = |field: String, timestamp: Option<Timestamp>| {
        let timestamp = timestamp?;
        time::read_timestamp_ms(check, &format!("{path}.{field}"), timestamp)
    };
    let create_time = since("create_time".into(), account.create_time);
    let secure_time = since("secure_time".into(), account.secure_time);
    let identifiers = account.identifiers.iter().enumerate();
    let identifier_times = identifiers
        .map(|(at, identifier)| since(format!("identifiers[{at}].create_time"), identifier.create_time))
        .collect();
    let attributes = account.attributes.iter();
    let attribute_times = attributes
        .filter_map(|(name, attribute)| {
            let field = format!("{}.update_time", map_entry_path("attributes", name));
            Some((name.clone(), since(field, attribute.update_time)?))
        })
        .collect();
    let restrictions = account.restrictions.iter().enumerate();
    let restriction_times = restrictions
        .filter_map(|(at, restriction)| {
            let field = format!("restrictions[{at}].create_time");
            Some((restriction.code.clone(), since(field, restriction.create_time)?))
        })
        .collect();
    let restriction_actors = account
        .restrictions
        .iter()
        .filter(|restriction| !restriction.actor.is_empty())
        .map(|restriction| (restriction.code.clone(), restriction.actor.clone()))
        .collect();
    RestoredAccountHistory {
        create_time,
        deletion,
        identifier_times,
        attribute_times,
        restriction_times,
        restriction_actors,
        legal_holds: read_legal_holds(check, &format!("{path}.legal_holds"), &account.legal_holds),
        merged_into: read_merged_into(check, path, account),
        secure_time,
    }
}

/// Parses `merged_into`, the account that this one was merged into, if the state is `MERGED`. Both
/// accounts are in the same realm.
fn read_merged_into(check: &mut Check, path: &str, account: &v1::Account) -> Option<AccountId> {
    let field = format!("{path}.merged_into");
    if account.state() == State::Merged {
        let survivor = check.account_name(&field, &account.merged_into);
        return survivor.map(|(_, survivor)| survivor);
    }
    if !account.merged_into.is_empty() {
        check.wrong(field, "is set, but `state` is not MERGED");
    }
    None
}

/// Parses the account's deletion, if its state implies one. The restrictions and timestamps must
/// agree with the state. Otherwise an account whose record is incomplete could become usable again.
fn read_deletion(check: &mut Check, path: &str, account: &v1::Account) -> Option<Deletion> {
    let state = State::try_from(account.state);
    let restricted = !account.restrictions.is_empty();
    match state {
        Ok(State::PendingDeletion | State::Deleted) => {
            let mut time = |field: &str, timestamp: Option<Timestamp>| -> Option<Millis> {
                let field = format!("{path}.{field}");
                let timestamp = check.required(&field, timestamp)?;
                time::read_timestamp_ms(check, &field, timestamp)
            };
            let request_time = time("delete_time", account.delete_time);
            let purge_time = time("purge_time", account.purge_time);
            return Some(Deletion {
                request_time: request_time?,
                purge_time: purge_time?,
                purged: state == Ok(State::Deleted),
            });
        }
        Ok(State::Active) if restricted => {
            check.wrong(format!("{path}.state"), "is ACTIVE, but there are restrictions");
        }
        Ok(State::Suspended) if !restricted => {
            check.wrong(
                format!("{path}.state"),
                "is SUSPENDED, but there are no restrictions",
            );
        }
        Ok(State::Unspecified | State::Active | State::Suspended | State::Merged) => {}
        Err(_) => check.wrong(format!("{path}.state"), UNKNOWN_STATE_ERROR),
    }
    for (field, time) in [
        ("delete_time", account.delete_time),
        ("purge_time", account.purge_time),
    ] {
        if time.is_some() {
            let otherwise = "is set, but `state` is neither PENDING_DELETION nor DELETED";
            check.wrong(format!("{path}.{field}"), otherwise);
        }
    }
    None
}

const UNKNOWN_STATE_ERROR: &str = "must be ACTIVE, SUSPENDED, PENDING_DELETION, DELETED or MERGED; this release cannot import any other state";

/// A state's name without its prefix.
fn state_name(state: State) -> &'static str {
    let name = state.as_str_name();
    name.strip_prefix("ACCOUNT_STATE_").unwrap_or(name)
}
