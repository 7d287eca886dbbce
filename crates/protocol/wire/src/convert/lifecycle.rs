//! Converts the requests of LifecycleService, and restrictions, legal holds and merges in both
//! directions.

use std::collections::BTreeMap;
use std::fmt;

use holdfast_accounts::{Lifecycle, NewRestriction, Operation, RestrictionEnd, RestrictionTerms, Takeover};
use holdfast_types::{AccountId, LegalHold, Merge, RealmId, Rejection, Restriction};

use super::accounts::{read_identifier_ref, read_required_time};
use super::check::{Check, optional_etag};
use super::mutations::{WriteRequest, build_request_with_read_mask};
use super::reads::{Freshness, read_freshness};
use super::time;
use crate::v1;

/// Parses and validates an AddRestriction request.
pub fn add_restriction(message: v1::AddRestrictionRequest) -> Result<WriteRequest, Rejection> {
    use v1::add_restriction_request::End;
    let mut check = Check::new();
    let name = check.account_name("name", &message.name);
    let end = match message.end {
        None => Some(None),
        Some(End::ExpireTime(time)) => time::read_timestamp_ms(&mut check, "expire_time", time)
            .map(|time| Some(RestrictionEnd::At(time))),
        Some(End::Duration(duration)) => {
            read_whole_ms(&mut check, "duration", duration).map(|ms| Some(RestrictionEnd::After(ms)))
        }
    };
    let request_id = check.request_id("request_id", &message.request_id);
    let actor = check.actor(message.context);
    let change = end.map(|end| {
        Lifecycle::AddRestriction(NewRestriction {
            code: message.code,
            end,
            case_reference: message.case_reference,
            etag: optional_etag(message.etag),
            shorten: message.shorten,
            clear_case: message.clear_case_reference,
        })
    });
    build_request_with_read_mask(
        check,
        name,
        request_id,
        actor,
        change.map(Operation::Lifecycle),
        message.read_mask,
    )
}

/// Parses and validates a RemoveRestriction request.
pub fn remove_restriction(message: v1::RemoveRestrictionRequest) -> Result<WriteRequest, Rejection> {
    let change = Lifecycle::RemoveRestriction {
        code: message.code,
        etag: optional_etag(message.etag),
    };
    build_lifecycle_request(
        &message.name,
        &message.request_id,
        message.context,
        message.read_mask,
        change,
    )
}

/// Parses and validates a PlaceLegalHold request.
pub fn place_legal_hold(message: v1::PlaceLegalHoldRequest) -> Result<WriteRequest, Rejection> {
    let change = Lifecycle::PlaceLegalHold {
        case_reference: message.case_reference,
    };
    build_lifecycle_request(
        &message.name,
        &message.request_id,
        message.context,
        message.read_mask,
        change,
    )
}

/// A parsed GetHeldAccount request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GetHeldAccount {
    /// The realm that the request addresses.
    pub realm: RealmId,
    /// The account that the request addresses.
    pub account: AccountId,
    /// The case reference of the legal hold.
    pub case_reference: String,
    /// How fresh the response must be.
    pub freshness: Freshness,
}

/// Parses and validates a GetHeldAccount request.
pub fn get_held_account(message: v1::GetHeldAccountRequest) -> Result<GetHeldAccount, Rejection> {
    let mut check = Check::new();
    let name = check.account_name("name", &message.name);
    if message.case_reference.trim().is_empty() {
        check.wrong("case_reference", "must name the case");
    }
    check.actor(message.context);
    let freshness = read_freshness(&mut check, message.consistency);
    check.finish(name.map(|(realm, account)| GetHeldAccount {
        realm,
        account,
        case_reference: message.case_reference,
        freshness,
    }))
}

/// Parses and validates a LiftLegalHold request.
pub fn lift_legal_hold(message: v1::LiftLegalHoldRequest) -> Result<WriteRequest, Rejection> {
    let change = Lifecycle::LiftLegalHold {
        case_reference: message.case_reference,
    };
    build_lifecycle_request(
        &message.name,
        &message.request_id,
        message.context,
        message.read_mask,
        change,
    )
}

/// Parses and validates a PurgeAccount request.
pub fn purge_account(message: v1::PurgeAccountRequest) -> Result<WriteRequest, Rejection> {
    let change = Lifecycle::PurgeNow {
        etag: optional_etag(message.etag),
    };
    build_lifecycle_request(
        &message.name,
        &message.request_id,
        message.context,
        message.read_mask,
        change,
    )
}

/// Parses and validates an EndSessions request.
pub fn end_sessions(message: v1::EndSessionsRequest) -> Result<WriteRequest, Rejection> {
    let mut check = Check::new();
    let name = check.account_name("name", &message.name);
    let request_id = check.request_id("request_id", &message.request_id);
    let actor = check.actor(message.context);
    let kept_session = super::credentials::read_kept_session(&mut check, message.kept_session);
    let operation = Operation::Lifecycle(Lifecycle::EndSessions { kept_session });
    super::mutations::build_request(check, name, request_id, actor, Some(operation))
}

/// Converts to protobuf the result of ending an account's sessions: the collections in which
/// sessions were ended, and those in which they were not.
pub fn session_reach_to_message(reach: holdfast_types::SessionStampScope) -> v1::SessionReach {
    v1::SessionReach {
        reached_collections: reach.reached,
        unreached_collections: reach.unreached,
    }
}

/// Parses and validates a SecureAccount request.
pub fn secure_account(message: v1::SecureAccountRequest) -> Result<WriteRequest, Rejection> {
    let mut check = Check::new();
    let name = check.account_name("name", &message.name);
    let since = read_required_time(&mut check, "since_time", message.since_time);
    let owners = message.owner_identifiers.into_iter().enumerate();
    let owner_identifiers = owners
        .filter_map(|(at, one)| read_identifier_ref(&mut check, &format!("owner_identifiers[{at}]"), one))
        .collect();
    let request_id = check.request_id("request_id", &message.request_id);
    let actor = check.actor(message.context);
    let change = since.map(|since| {
        Operation::Lifecycle(Lifecycle::Secure(Takeover {
            since,
            owner_identifiers,
            empty_collections: message.empty_collections.into_iter().collect(),
            keep_collections: message.keep_collections.into_iter().collect(),
            case_reference: message.case_reference,
        }))
    });
    build_request_with_read_mask(check, name, request_id, actor, change, message.read_mask)
}

/// Parses and validates a MergeAccounts request.
pub fn merge_accounts(message: v1::MergeAccountsRequest) -> Result<WriteRequest, Rejection> {
    const MERGED_ACCOUNT_FIELD: &str = "merged_account";
    let mut check = Check::new();
    let name = check.account_name("name", &message.name);
    let merged = check.account_name(MERGED_ACCOUNT_FIELD, &message.merged_account);
    if let (Some((realm, _)), Some((other, _))) = (&name, &merged)
        && realm != other
    {
        check.wrong(MERGED_ACCOUNT_FIELD, "must be in the realm of the survivor");
    }
    let request_id = check.request_id("request_id", &message.request_id);
    let actor = check.actor(message.context);
    let change = merged.map(|(_, merged)| {
        Operation::Lifecycle(Lifecycle::MergeAccount {
            merged,
            key_seed: None,
            keep_survivor_values: message.keep_survivor_values,
            shared_items: None,
        })
    });
    build_request_with_read_mask(check, name, request_id, actor, change, message.read_mask)
}

/// Parses and validates an UndoMerge request.
pub fn undo_merge(message: v1::UndoMergeRequest) -> Result<WriteRequest, Rejection> {
    build_lifecycle_request(
        &message.name,
        &message.request_id,
        message.context,
        message.read_mask,
        Lifecycle::UndoMerge,
    )
}

fn build_lifecycle_request(
    name: &str,
    request_id: &str,
    context: Option<v1::RequestContext>,
    mask: Option<prost_types::FieldMask>,
    change: Lifecycle,
) -> Result<WriteRequest, Rejection> {
    let mut check = Check::new();
    let name = check.account_name("name", name);
    let request_id = check.request_id("request_id", request_id);
    let actor = check.actor(context);
    build_request_with_read_mask(
        check,
        name,
        request_id,
        actor,
        Some(Operation::Lifecycle(change)),
        mask,
    )
}

fn read_whole_ms(check: &mut Check, field: &str, duration: prost_types::Duration) -> Option<u64> {
    let duration = time::read_non_negative_duration(check, field, duration)?;
    let ms = u64::try_from(duration.as_millis()).ok();
    if ms.is_none() || !duration.subsec_nanos().is_multiple_of(1_000_000) {
        check.wrong(field, "must be in whole milliseconds");
        return None;
    }
    ms
}

/// Parses the expiry and case reference of each restriction, for a request that sets an account's
/// whole list of restrictions.
pub(super) fn read_restriction_terms(
    check: &mut Check,
    path: fmt::Arguments<'_>,
    restrictions: &[v1::Restriction],
) -> BTreeMap<String, RestrictionTerms> {
    let mut terms = BTreeMap::new();
    for (at, restriction) in restrictions.iter().enumerate() {
        let expire_time = match restriction.expire_time {
            Some(time) => time::read_timestamp_ms(check, &format!("{path}[{at}].expire_time"), time),
            None => None,
        };
        let case_reference = restriction.case_reference.clone();
        if expire_time.is_some() || !case_reference.is_empty() {
            let its_terms = RestrictionTerms {
                expire_time,
                case_reference,
            };
            terms.insert(restriction.code.clone(), its_terms);
        }
    }
    terms
}

/// Reads from a server's response whether the account was merged into another, and the details of
/// that merge.
pub(super) fn read_merge(check: &mut Check, account: &v1::Account) -> Option<Merge> {
    if account.merged_into.is_empty() {
        return None;
    }
    let (_, survivor) = check.account_name("merged_into", &account.merged_into)?;
    let undo_time = account.merge_undo_time;
    Some(Merge {
        survivor,
        undo_time: undo_time.and_then(|time| time::read_timestamp_ms(check, "merge_undo_time", time)),
    })
}

/// Reads the legal holds of an account, sorted by case.
pub(super) fn read_legal_holds(check: &mut Check, path: &str, holds: &[v1::LegalHold]) -> Vec<LegalHold> {
    let mut read = Vec::with_capacity(holds.len());
    for (at, hold) in holds.iter().enumerate() {
        let field = format!("{path}[{at}].create_time");
        if let Some(create_time) = read_required_time(check, &field, hold.create_time) {
            read.push(LegalHold {
                case_reference: hold.case_reference.clone(),
                actor: hold.actor.clone(),
                create_time,
                kept_revision: None,
            });
        }
    }
    read.sort_by(|one, other| one.case_reference.cmp(&other.case_reference));
    read
}

/// Reads a restriction from a server's response.
pub(super) fn read_restriction(
    check: &mut Check,
    path: &str,
    restriction: v1::Restriction,
) -> Option<Restriction> {
    let create_time = read_required_time(check, &format!("{path}.create_time"), restriction.create_time)?;
    let expire_time = match restriction.expire_time {
        Some(time) => Some(time::read_timestamp_ms(
            check,
            &format!("{path}.expire_time"),
            time,
        )?),
        None => None,
    };
    Some(Restriction {
        code: restriction.code,
        create_time,
        expire_time,
        actor: restriction.actor,
        case_reference: restriction.case_reference,
    })
}

/// Converts a restriction for a response.
pub(super) fn restriction_to_message(restriction: Restriction) -> v1::Restriction {
    v1::Restriction {
        code: restriction.code,
        create_time: Some(time::timestamp(restriction.create_time)),
        expire_time: restriction.expire_time.map(time::timestamp),
        case_reference: restriction.case_reference,
        actor: restriction.actor,
    }
}

/// Converts a legal hold for a response.
pub(super) fn legal_hold_to_message(hold: LegalHold) -> v1::LegalHold {
    v1::LegalHold {
        case_reference: hold.case_reference,
        actor: hold.actor,
        create_time: Some(time::timestamp(hold.create_time)),
    }
}
