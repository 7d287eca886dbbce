//! Converts SearchAccounts. The page token encodes the position of the last row that was read.

use std::collections::BTreeSet;

use holdfast_accounts::{Search, SearchPredicate, normalize_search_text, search_field};
use holdfast_types::{AccountState, RealmId, Rejection, SearchField};

use super::accounts::read_states;
use super::check::Check;
use super::read_mask::{ReadMask, read_mask};
use super::reads::{Freshness, read_freshness, read_page_size};
use super::{opaque, time};
use crate::v1;
use crate::v1::search_accounts_request::Query;

/// A parsed SearchAccounts request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SearchAccounts {
    /// The realm that the request addresses.
    pub realm: RealmId,
    /// The condition that the accounts must match.
    pub search: Search,
    /// The maximum number of accounts in the response.
    pub page_size: usize,
    /// The position of the last row of the previous page. `None` for the first page. It comes from
    /// the client, so it may lie outside the search.
    pub after: Option<Vec<u8>>,
    /// How fresh the response must be.
    pub freshness: Freshness,
    /// The account fields to return.
    pub mask: ReadMask,
}

impl SearchAccounts {
    /// The token of the page that begins after this position.
    pub fn token_after(&self, position: &[u8]) -> String {
        opaque::to_page_token(search_digest(&self.realm, &self.search), position)
    }
}

/// Parses and validates a SearchAccounts request.
pub fn search_accounts(message: v1::SearchAccountsRequest) -> Result<SearchAccounts, Rejection> {
    let mut check = Check::new();
    let realm = check.realm_name("parent", &message.parent);
    let field = search_field(&message.field)
        .map_err(|why| check.wrong("field", why))
        .ok();
    let wanted = field
        .as_ref()
        .and_then(|field| read_query(&mut check, field, message.query));
    let states = read_search_states(&mut check, &message.states);
    let search = field.zip(wanted).map(|(field, wanted)| Search {
        field,
        states,
        wanted,
    });
    let page_size = read_page_size(&mut check, message.page_size);
    let selected = realm.zip(search);
    let mut after = None;
    if let (Some((realm, search)), false) = (&selected, message.page_token.is_empty()) {
        match decode_token(realm, search, &message.page_token) {
            Ok(position) => after = Some(position),
            Err(problem) => check.wrong("page_token", problem),
        }
    }
    let freshness = read_freshness(&mut check, message.consistency);
    let mask = read_mask(&mut check, message.read_mask);
    check.finish(selected.map(|(realm, search)| SearchAccounts {
        realm,
        search,
        page_size,
        after,
        freshness,
        mask,
    }))
}

fn read_query(check: &mut Check, field: &SearchField, query: Option<Query>) -> Option<SearchPredicate> {
    match query {
        None => Some(SearchPredicate::All),
        Some(Query::Prefix(typed)) => {
            read_search_text(check, field, "prefix", &typed).map(SearchPredicate::Prefix)
        }
        Some(Query::Value(typed)) => {
            read_search_text(check, field, "value", &typed).map(SearchPredicate::Text)
        }
        Some(Query::Time(range)) => read_time_range(check, field, range),
    }
}

fn read_search_text(check: &mut Check, field: &SearchField, name: &str, typed: &str) -> Option<String> {
    let text = normalize_search_text(field, typed)
        .map_err(|why| check.wrong(name, why))
        .ok()?;
    if text.is_empty() {
        check.wrong(name, "must not be empty; leave it out to find every value");
    }
    Some(text)
}

fn read_time_range(check: &mut Check, field: &SearchField, range: v1::TimeRange) -> Option<SearchPredicate> {
    let has_times = matches!(
        field,
        SearchField::CreateTime | SearchField::UpdateTime | SearchField::Attribute(_)
    );
    if !has_times {
        check.wrong(
            "time",
            "can be used only with create_time, update_time and attributes",
        );
        return None;
    }
    let mut ms = |name: &str, time: Option<prost_types::Timestamp>| match time {
        None => Some(None),
        Some(time) => {
            let (seconds, nanos) = time::read_seconds_and_nanos(check, name, time)?;
            Some(Some(seconds * 1_000 + i64::from(nanos / 1_000_000)))
        }
    };
    let from = ms("time.start_time", range.start_time);
    let until = ms("time.end_time", range.end_time);
    let (from, until) = from.zip(until)?;
    if from.zip(until).is_some_and(|(from, until)| from >= until) {
        check.wrong("time.end_time", "must be after start_time");
    }
    Some(SearchPredicate::Times { from, until })
}

/// The requested states. Purged accounts are in no index, so they cannot be requested.
fn read_search_states(check: &mut Check, requested: &[i32]) -> BTreeSet<AccountState> {
    let states = read_states(check, "states", requested);
    if states.contains(&AccountState::Deleted) {
        check.wrong(
            "states",
            "must not contain DELETED, because nothing of a purged account is left to search; use ListAccounts",
        );
    }
    states
}

/// Hashes the realm and the search. A page token contains this digest, so it is valid only for the
/// same realm and search.
fn search_digest(realm: &RealmId, search: &Search) -> [u8; 8] {
    let mut hasher = blake3::Hasher::new();
    let mut part = |bytes: &[u8]| {
        hasher.update(&(bytes.len() as u64).to_be_bytes());
        hasher.update(bytes);
    };
    part(realm.as_str().as_bytes());
    part(search.field.to_string().as_bytes());
    for state in &search.states {
        part(state.name().as_bytes());
    }
    match &search.wanted {
        SearchPredicate::All => part(b"all"),
        SearchPredicate::Prefix(text) => {
            part(b"prefix");
            part(text.as_bytes());
        }
        SearchPredicate::Text(text) => {
            part(b"text");
            part(text.as_bytes());
        }
        SearchPredicate::Times { from, until } => {
            part(b"times");
            for time in [from, until] {
                part(&time.map(i64::to_be_bytes).unwrap_or_default());
                part(&[u8::from(time.is_some())]);
            }
        }
    }
    opaque::digest(&hasher.finalize())
}

/// Decodes the end of the previous page. The error says what is wrong with the token.
fn decode_token(realm: &RealmId, search: &Search, token: &str) -> Result<Vec<u8>, &'static str> {
    const WRONG_SEARCH_ERROR: &str =
        "belongs to another search; the other fields must be the same as for the previous page";
    opaque::from_page_token(search_digest(realm, search), token, WRONG_SEARCH_ERROR)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(field: &str, query: Option<Query>) -> v1::SearchAccountsRequest {
        v1::SearchAccountsRequest {
            parent: "realms/default".into(),
            field: field.into(),
            query,
            ..v1::SearchAccountsRequest::default()
        }
    }

    fn prefix(text: &str) -> Option<Query> {
        Some(Query::Prefix(text.into()))
    }

    fn time_range(start: i64, end: i64) -> Option<Query> {
        let time = |seconds| Some(prost_types::Timestamp { seconds, nanos: 0 });
        Some(Query::Time(v1::TimeRange {
            start_time: time(start),
            end_time: time(end),
        }))
    }

    /// The paths of the request's invalid fields.
    fn wrong_fields(request: v1::SearchAccountsRequest) -> Vec<String> {
        match search_accounts(request) {
            Ok(_) => Vec::new(),
            Err(Rejection::Invalid(violations)) => {
                violations.into_iter().map(|violation| violation.field).collect()
            }
            Err(other) => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_search_is_read_as_its_index_is_written() {
        let read = search_accounts(request("display_name", prefix(" MÜL"))).unwrap();
        assert_eq!(read.search.wanted, SearchPredicate::Prefix("mul".into()));
        assert_eq!(read.search.states.len(), 4);
        assert_eq!(read.page_size, 50);
        let read = search_accounts(request("create_time", time_range(-1, 2))).unwrap();
        let wanted = SearchPredicate::Times {
            from: Some(-1_000),
            until: Some(2_000),
        };
        assert_eq!(read.search.wanted, wanted);
        assert_eq!(
            search_accounts(request("email", None)).unwrap().search.wanted,
            SearchPredicate::All
        );
    }

    #[test]
    fn what_cannot_match_is_refused() {
        assert_eq!(wrong_fields(request("nickname", prefix("a"))), ["field"]);
        assert_eq!(wrong_fields(request("phone", prefix("ann"))), ["prefix"]);
        assert_eq!(wrong_fields(request("create_time", prefix("2026"))), ["prefix"]);
        assert_eq!(
            wrong_fields(request("email", Some(Query::Value(" ".into())))),
            ["value"]
        );
        for empty in ["", " "] {
            assert_eq!(wrong_fields(request("email", prefix(empty))), ["prefix"]);
        }
        assert_eq!(wrong_fields(request("email", time_range(1, 2))), ["time"]);
        assert_eq!(
            wrong_fields(request("update_time", time_range(2, 2))),
            ["time.end_time"]
        );
        let purged = v1::SearchAccountsRequest {
            states: vec![v1::AccountState::Deleted.into()],
            page_size: -1,
            read_mask: Some(prost_types::FieldMask {
                paths: vec!["fax".into()],
            }),
            ..request("email", None)
        };
        assert_eq!(
            wrong_fields(purged),
            ["states", "page_size", "read_mask.paths[0]"]
        );
    }

    #[test]
    fn tokens_come_back_and_belong_to_one_search() {
        let first = search_accounts(request("email", prefix("ann"))).unwrap();
        let next = |field: &str, prefix| {
            let token = first.token_after(b"\x01position");
            search_accounts(v1::SearchAccountsRequest {
                page_token: token,
                ..request(field, prefix)
            })
        };
        let second = next("email", prefix("ann")).unwrap();
        assert_eq!(second.after.as_deref(), Some(&b"\x01position"[..]));
        for (field, query) in [
            ("email", prefix("an")),
            ("username", prefix("ann")),
            ("email", None),
        ] {
            assert!(next(field, query).is_err());
        }
        for bad in ["x", "AAAA", "ü"] {
            let request = v1::SearchAccountsRequest {
                page_token: bad.into(),
                ..request("email", prefix("ann"))
            };
            assert_eq!(wrong_fields(request), ["page_token"]);
        }
    }
}
