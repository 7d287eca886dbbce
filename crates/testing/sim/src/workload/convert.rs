//! Converts the service's answers to the form used in histories.

use std::collections::BTreeMap;

use holdfast_client::{ClientError, v1};
use holdfast_types::ConsistencyToken;

use super::request::fingerprint_of;
use crate::history::{
    AccountView, ChangeKind, FeedChange, Outcome, Output, Reason, SUPPORT_RESTRICTION_CODE, State,
};

/// The identifiers in one element of a request's list of identifier changes. An error response
/// names only the element's index, so this maps that index back to the identifier.
#[derive(Debug, Clone, Default)]
pub(super) struct IdentifierEdit {
    /// The identifier to add.
    pub(super) add: Option<String>,
    /// The identifier to remove.
    pub(super) remove: Option<String>,
}

/// Whether the account was merged into another one. The checks treat such an account as purged.
pub(super) fn is_merged(account: &v1::Account) -> bool {
    account.state() == v1::AccountState::Merged
}

/// Converts an account to the form used in the history. Returns `None` if it is invalid, or if it
/// mixes fields that different requests wrote.
pub(super) fn account_view(account: &v1::Account) -> Option<AccountView> {
    let state = match account.state() {
        v1::AccountState::Active => State::Active,
        v1::AccountState::Suspended => State::Suspended,
        v1::AccountState::PendingDeletion => State::PendingDeletion,
        v1::AccountState::Deleted | v1::AccountState::Merged => State::Deleted,
        v1::AccountState::Unspecified => return None,
    };
    let mut identifiers: Vec<String> = account
        .identifiers
        .iter()
        .map(|identifier| identifier.canonical_value.clone())
        .collect();
    identifiers.sort();
    Some(AccountView {
        account: account.account_id.clone(),
        revision: account.revision,
        fingerprint: fingerprint_of(account)?.to_owned(),
        identifiers,
        state,
        update_time_ms: account.update_time.as_ref().map_or(0, millis),
        purge_time_ms: account.purge_time.as_ref().map(millis),
        restricted: account
            .restrictions
            .iter()
            .any(|one| one.code == SUPPORT_RESTRICTION_CODE),
        held: !account.legal_holds.is_empty(),
    })
}

/// Converts an entry of the change feed. Returns `None` if its kind or its account is invalid.
pub(super) fn feed_change(change: &v1::AccountChange) -> Option<FeedChange> {
    let kind = match change.kind() {
        v1::ChangeKind::Created => Some(ChangeKind::Created),
        v1::ChangeKind::Updated => Some(ChangeKind::Updated),
        v1::ChangeKind::IdentifiersChanged => Some(ChangeKind::IdentifiersChanged),
        v1::ChangeKind::DeletionRequested => Some(ChangeKind::DeletionRequested),
        v1::ChangeKind::Undeleted => Some(ChangeKind::Undeleted),
        v1::ChangeKind::Purged => Some(ChangeKind::Purged),
        v1::ChangeKind::CredentialsChanged => Some(ChangeKind::CredentialsChanged),
        v1::ChangeKind::IdentifierDisplaced => Some(ChangeKind::IdentifierDisplaced),
        v1::ChangeKind::IdentifierReleased => Some(ChangeKind::IdentifierReleased),
        v1::ChangeKind::VerificationRequested => Some(ChangeKind::VerificationRequested),
        v1::ChangeKind::Merged => Some(ChangeKind::Merged),
        v1::ChangeKind::MergeUndone => Some(ChangeKind::MergeUndone),
        v1::ChangeKind::Snapshot => None,
        // No consumer asks for the changes of items, or for events about logins.
        v1::ChangeKind::Unspecified
        | v1::ChangeKind::ItemsChanged
        | v1::ChangeKind::LoggedIn
        | v1::ChangeKind::LoginFailed
        | v1::ChangeKind::SessionEnded
        | v1::ChangeKind::SessionsEnded => return None,
    };
    let context = change.context.as_ref();
    Some(FeedChange {
        revision: change.revision,
        kind,
        has_reason: context.is_some_and(|context| !context.reason.is_empty()),
        image: change.account.as_ref().and_then(account_view)?,
    })
}

/// Milliseconds since the Unix epoch.
pub(super) fn millis(time: &prost_types::Timestamp) -> u64 {
    time.seconds as u64 * 1_000 + time.nanos as u64 / 1_000_000
}

/// A duration of this many milliseconds.
pub(crate) fn duration(ms: u64) -> prost_types::Duration {
    prost_types::Duration {
        seconds: (ms / 1_000) as i64,
        nanos: (ms % 1_000) as i32 * 1_000_000,
    }
}

/// The log index in a consistency token, or `None` if the token is invalid.
pub(crate) fn token_log_index(token: &[u8]) -> Option<u64> {
    ConsistencyToken::decode(token).ok().map(|token| token.index)
}

/// The outcome of a mutation that failed. The client has already combined its attempts: it reports
/// "not applied" only if no attempt can have had an effect.
pub(super) fn failed_mutation_outcome(error: &ClientError, edits: &[IdentifierEdit]) -> Outcome {
    // `had_no_effect` describes only the current call, even if an earlier call with the same
    // request ID had an effect. The workload reuses request IDs on purpose, and the judges combine
    // all calls with the same ID.
    if error.had_no_effect() {
        Outcome::DefinitelyNot(parse_reason(&reason_name(error), &error.metadata, edits))
    } else {
        Outcome::Unknown
    }
}

/// The outcome of a read that returned no account.
pub(super) fn failed_read_outcome(error: &ClientError) -> Outcome {
    let output = match error.reason.as_str() {
        "ACCOUNT_NOT_FOUND" | "IDENTIFIER_NOT_FOUND" => Output::NotFound,
        "ACCOUNT_PURGED" => Output::Purged,
        _ => return Outcome::DefinitelyNot(Reason::Other(reason_name(error))),
    };
    Outcome::Ok {
        output,
        position: None,
    }
}

/// Why a call failed: the API's name for the reason, or the gRPC code if the error has no reason.
fn reason_name(error: &ClientError) -> String {
    match error.reason.as_str() {
        "" => format!("{:?}", error.code),
        reason => reason.to_owned(),
    }
}

/// Builds a [`Reason`] from an error's reason name and metadata.
pub(super) fn parse_reason(name: &str, facts: &BTreeMap<String, String>, edits: &[IdentifierEdit]) -> Reason {
    let edit = facts
        .get("index")
        .and_then(|index| index.parse::<usize>().ok())
        .and_then(|index| edits.get(index));
    match name {
        "ACCOUNT_EXISTS" => Reason::AccountExists,
        "ACCOUNT_NOT_FOUND" => Reason::AccountNotFound,
        "ACCOUNT_PURGED" => Reason::AccountPurged,
        "STATE_FORBIDS" => Reason::StateForbids {
            state: facts.get("state").and_then(|state| match state.as_str() {
                "ACTIVE" => Some(State::Active),
                "SUSPENDED" => Some(State::Suspended),
                "PENDING_DELETION" => Some(State::PendingDeletion),
                "DELETED" => Some(State::Deleted),
                _ => None,
            }),
        },
        "IDENTIFIER_UNAVAILABLE" => Reason::IdentifierUnavailable {
            identifier: edit.and_then(|edit| edit.add.clone()),
        },
        "IDENTIFIER_NOT_FOUND" => Reason::IdentifierNotFound {
            identifier: edit.and_then(|edit| edit.remove.clone()),
        },
        "LIMIT_EXCEEDED" => Reason::LimitExceeded,
        "RESTRICTION_NOT_FOUND" => Reason::RestrictionNotFound,
        "LEGAL_HOLD_NOT_FOUND" => Reason::LegalHoldNotFound,
        "LEGAL_HOLD" => Reason::LegalHold,
        "ETAG_MISMATCH" => Reason::EtagMismatch {
            current: facts.get("current_etag").and_then(|etag| etag.parse().ok()),
        },
        "REQUEST_ID_REUSED" => Reason::RequestIdReused,
        "REQUEST_ID_EXPIRED" => Reason::RequestIdExpired,
        "REQUEST_ID_FROM_FUTURE" => Reason::RequestIdFromFuture,
        other => Reason::Other(other.to_owned()),
    }
}
