//! Reads ListAuditRecords, and converts records of the audit log for its responses.
//!
//! A page token encodes the position of a row in the audit log (time, node and kind: 8, 8 and 1
//! bytes), and the number of the row's records on earlier pages (4 bytes).

use std::collections::BTreeSet;

use holdfast_types::{AccountId, AuditEntry, AuditKind, AuditPosition, AuditedCall, Millis, Rejection};

use super::accounts::account_name;
use super::check::Check;
use super::opaque::{self, INVALID_TOKEN, take_bytes};
use super::reads::{Freshness, read_freshness, read_page_size};
use super::time;
use crate::v1;

/// A parsed ListAuditRecords request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListAuditRecords {
    /// Which records to list. Page tokens are valid only for the same filter.
    pub filter: Filter,
    /// The maximum number of records in the response.
    pub page_size: usize,
    /// Where the page begins. `None`: with the newest record.
    pub start: Option<Start>,
    /// How fresh the response must be.
    pub freshness: Freshness,
}

/// Selects the audit records to list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Filter {
    /// Kinds of record; at least one.
    pub kinds: BTreeSet<AuditKind>,
    /// Only records of this caller match. Empty: any caller.
    pub caller: String,
    /// The name of the account that the records are about. Empty: any.
    pub account: String,
    /// Only records at or after this time match.
    pub since: Millis,
    /// Only records before this time match.
    pub until: Millis,
}

impl Filter {
    /// Whether a record matches the filter.
    pub fn has(&self, call: &AuditedCall, entry: &AuditEntry) -> bool {
        (self.since..self.until).contains(&entry.time)
            && (self.caller.is_empty() || self.caller == call.caller)
            && (self.account.is_empty() || self.matches_account(&entry.account))
    }

    /// Whether `name` is the wanted account. UUIDs match case-insensitively, because a record keeps
    /// the caller's spelling.
    fn matches_account(&self, name: &str) -> bool {
        let is_uuid = |name: &str| {
            let id = name.rsplit('/').next().and_then(|id| AccountId::new(id).ok());
            id.is_some_and(|id| !id.other_spellings().is_empty())
        };
        let wanted = self.account.as_str();
        wanted == name || (wanted.eq_ignore_ascii_case(name) && (is_uuid(name) || is_uuid(wanted)))
    }

    fn digest(&self) -> [u8; 8] {
        let mut hasher = blake3::Hasher::new();
        for kind in &self.kinds {
            hasher.update(&[*kind as u8]);
        }
        for text in [&self.caller, &self.account] {
            hasher
                .update(&(text.len() as u64).to_be_bytes())
                .update(text.as_bytes());
        }
        hasher
            .update(&self.since.0.to_be_bytes())
            .update(&self.until.0.to_be_bytes());
        opaque::digest(&hasher.finalize())
    }
}

/// Where a page begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Start {
    /// The position of the audit log row that holds the page's first record.
    pub place: AuditPosition,
    /// The number of this row's records that earlier pages returned.
    pub skipped: u32,
}

impl Start {
    /// Encodes the page token for this position and filter.
    pub fn encode(&self, filter: &Filter) -> String {
        let mut bytes = self.place.time.0.to_be_bytes().to_vec();
        bytes.extend_from_slice(&self.place.node.to_be_bytes());
        bytes.push(self.place.kind as u8);
        bytes.extend_from_slice(&self.skipped.to_be_bytes());
        opaque::to_page_token(filter.digest(), &bytes)
    }

    fn decode(filter: &Filter, token: &str) -> Result<Self, &'static str> {
        const WRONG_LIST_ERROR: &str =
            "belongs to another list; the other fields must be the same as for the previous page";
        let position = opaque::from_page_token(filter.digest(), token, WRONG_LIST_ERROR)?;
        decode_start(&position).ok_or(INVALID_TOKEN)
    }
}

fn decode_start(mut rest: &[u8]) -> Option<Start> {
    let time = Millis(u64::from_be_bytes(take_bytes(&mut rest)?));
    let node = u64::from_be_bytes(take_bytes(&mut rest)?);
    let [kind] = take_bytes(&mut rest)?;
    let kind = AuditKind::from_u8(kind)?;
    let skipped = u32::from_be_bytes(take_bytes(&mut rest)?);
    let place = AuditPosition { time, node, kind };
    rest.is_empty().then_some(Start { place, skipped })
}

/// Parses and validates a ListAuditRecords request.
pub fn list_audit_records(message: v1::ListAuditRecordsRequest) -> Result<ListAuditRecords, Rejection> {
    let mut check = Check::new();
    let page_size = read_page_size(&mut check, message.page_size);
    let kinds = read_kinds(&mut check, &message.kinds);
    let mut account = String::new();
    if !message.account.is_empty()
        && let Some((realm, id)) = check.account_name("account", &message.account)
    {
        account = account_name(&realm, &id);
    }
    let since = message.start_time;
    let since = since.and_then(|since| time::read_timestamp_ms(&mut check, "start_time", since));
    let until = message.end_time;
    let until = until.and_then(|until| time::read_timestamp_ms(&mut check, "end_time", until));
    let filter = Filter {
        kinds,
        caller: message.caller,
        account,
        since: since.unwrap_or(Millis(0)),
        until: until.unwrap_or(Millis(u64::MAX)),
    };
    let mut start = None;
    if !message.page_token.is_empty() {
        match Start::decode(&filter, &message.page_token) {
            Ok(found) => start = Some(found),
            Err(problem) => check.wrong("page_token", problem),
        }
    }
    let freshness = read_freshness(&mut check, message.consistency);
    check.finish(Some(ListAuditRecords {
        filter,
        page_size,
        start,
        freshness,
    }))
}

fn read_kinds(check: &mut Check, kinds: &[i32]) -> BTreeSet<AuditKind> {
    if kinds.is_empty() {
        return AuditKind::ALL.into_iter().collect();
    }
    let mut read = BTreeSet::new();
    for (at, kind) in kinds.iter().enumerate() {
        let kind = match v1::AuditKind::try_from(*kind) {
            Ok(v1::AuditKind::Act) => AuditKind::Act,
            Ok(v1::AuditKind::Export) => AuditKind::Export,
            Ok(v1::AuditKind::CredentialRead) => AuditKind::CredentialRead,
            Ok(v1::AuditKind::Refusal) => AuditKind::Refusal,
            Ok(v1::AuditKind::Read) => AuditKind::Read,
            Ok(v1::AuditKind::Purge) => AuditKind::Purge,
            Ok(v1::AuditKind::Unspecified) | Err(_) => {
                let known = "must be ACT, EXPORT, CREDENTIAL_READ, REFUSAL, READ or PURGE";
                check.wrong(format!("kinds[{at}]"), known);
                continue;
            }
        };
        read.insert(kind);
    }
    read
}

/// Converts a record for a response.
pub fn to_message(place: AuditPosition, call: &AuditedCall, entry: AuditEntry) -> v1::AuditRecord {
    let kind = match place.kind {
        AuditKind::Act => v1::AuditKind::Act,
        AuditKind::Export => v1::AuditKind::Export,
        AuditKind::CredentialRead => v1::AuditKind::CredentialRead,
        AuditKind::Refusal => v1::AuditKind::Refusal,
        AuditKind::Read => v1::AuditKind::Read,
        AuditKind::Purge => v1::AuditKind::Purge,
    };
    v1::AuditRecord {
        kind: kind.into(),
        call_time: Some(time::timestamp(entry.time)),
        caller: call.caller.clone(),
        caller_address: call.address.clone(),
        node_id: place.node,
        method: call.method.clone(),
        error: call.error.clone(),
        context: Some(v1::RequestContext {
            actor: call.actor.clone(),
            reason: call.reason.clone(),
            ..v1::RequestContext::default()
        }),
        request: entry.request,
        account: entry.account,
        count: entry.count,
        certificate_serial_number: call.certificate.clone(),
        accounts_read: entry.accounts_read,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_tokens_come_back_and_belong_to_one_list() {
        let first = v1::ListAuditRecordsRequest {
            caller: "ops".into(),
            kinds: vec![v1::AuditKind::Act.into()],
            ..v1::ListAuditRecordsRequest::default()
        };
        let list = list_audit_records(first.clone()).unwrap();
        let start = Start {
            place: AuditPosition {
                time: Millis(77),
                node: 3,
                kind: AuditKind::Act,
            },
            skipped: 5,
        };
        let next = v1::ListAuditRecordsRequest {
            page_token: start.encode(&list.filter),
            ..first
        };
        assert_eq!(list_audit_records(next.clone()).unwrap().start, Some(start));
        let other = v1::ListAuditRecordsRequest {
            caller: "ann".into(),
            ..next.clone()
        };
        let damaged = v1::ListAuditRecordsRequest {
            page_token: next.page_token[1..].to_owned(),
            ..next
        };
        for (request, why) in [(other, "another list"), (damaged, "not a valid")] {
            let Err(Rejection::Invalid(violations)) = list_audit_records(request) else {
                panic!("the token is refused")
            };
            assert_eq!(violations[0].field, "page_token");
            assert!(violations[0].description.contains(why), "{violations:?}");
        }
    }

    #[test]
    fn a_filter_by_account_finds_its_records_of_all_kinds() {
        let list = list_audit_records(v1::ListAuditRecordsRequest {
            account: "realms/default/accounts/ann".into(),
            end_time: Some(time::timestamp(Millis(10))),
            ..v1::ListAuditRecordsRequest::default()
        });
        let filter = list.unwrap().filter;
        assert_eq!(filter.kinds, BTreeSet::from(AuditKind::ALL));
        let has = |account: &str, time| {
            let entry = AuditEntry {
                time: Millis(time),
                account: format!("realms/default/accounts/{account}"),
                ..AuditEntry::default()
            };
            filter.has(&AuditedCall::default(), &entry)
        };
        assert!(has("ann", 9) && !has("ann", 10) && !has("bob", 9) && !has("ANN", 9));
        let uuid = "realms/default/accounts/0199c0de-7a3b-7c4d-8e5f-0a1b2c3d4e5f";
        let filter = Filter {
            account: uuid.into(),
            ..filter.clone()
        };
        assert!(filter.matches_account("realms/default/accounts/0199C0DE-7A3B-7C4D-8E5F-0A1B2C3D4E5F"));
    }
}
