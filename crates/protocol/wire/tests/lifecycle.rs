//! Checks requests about restrictions, legal holds, immediate purges and merges.

use holdfast_accounts::{Lifecycle, NewRestriction, Operation, RestrictionEnd, RestrictionTerms};
use holdfast_types::{AccountId, Millis};
use holdfast_wire::convert::{lifecycle, mutations};
use holdfast_wire::v1;
use holdfast_wire::v1::add_restriction_request::End;

use crate::support::wrong_fields;

const ACCOUNT_NAME: &str = "realms/default/accounts/ann";
const REQUEST_ID: &str = "01890a5d-ac96-774b-bcce-b302099a8057";

fn restriction(end: Option<End>) -> v1::AddRestrictionRequest {
    v1::AddRestrictionRequest {
        name: ACCOUNT_NAME.into(),
        code: "fraud".into(),
        end,
        case_reference: "4711".into(),
        request_id: REQUEST_ID.into(),
        context: None,
        read_mask: None,
        etag: String::new(),
        shorten: false,
        clear_case_reference: false,
    }
}

#[test]
fn a_restriction_ends_at_a_time_or_after_one_or_never() {
    let time = prost_types::Timestamp { seconds: 7, nanos: 0 };
    let duration = prost_types::Duration {
        seconds: 90,
        nanos: 0,
    };
    for (asked, end) in [
        (None, None),
        (
            Some(End::ExpireTime(time)),
            Some(RestrictionEnd::At(Millis(7_000))),
        ),
        (Some(End::Duration(duration)), Some(RestrictionEnd::After(90_000))),
    ] {
        let mutation = lifecycle::add_restriction(restriction(asked)).unwrap();
        let expected = Lifecycle::AddRestriction(NewRestriction {
            code: "fraud".into(),
            end,
            case_reference: "4711".into(),
            etag: None,
            shorten: false,
            clear_case: false,
        });
        assert_eq!(mutation.operation, Operation::Lifecycle(expected));
    }
}

#[test]
fn wrong_fields_are_named() {
    for nanos in [-1, 1] {
        let duration = prost_types::Duration { seconds: 0, nanos };
        let request = restriction(Some(End::Duration(duration)));
        assert_eq!(wrong_fields(lifecycle::add_restriction(request)), ["duration"]);
    }
    let time = prost_types::Timestamp {
        seconds: -1,
        nanos: 0,
    };
    let request = restriction(Some(End::ExpireTime(time)));
    assert_eq!(wrong_fields(lifecycle::add_restriction(request)), ["expire_time"]);
    let empty = v1::PurgeAccountRequest::default();
    assert_eq!(
        wrong_fields(lifecycle::purge_account(empty)),
        ["name", "request_id"]
    );
}

#[test]
fn both_accounts_of_a_merge_are_in_one_realm() {
    let merge = |merged_account: &str| {
        lifecycle::merge_accounts(v1::MergeAccountsRequest {
            name: ACCOUNT_NAME.into(),
            merged_account: merged_account.into(),
            request_id: REQUEST_ID.into(),
            context: None,
            read_mask: None,
            keep_survivor_values: false,
        })
    };
    let merged = AccountId::new("bob").unwrap();
    let expected = Operation::Lifecycle(Lifecycle::MergeAccount {
        merged,
        key_seed: None,
        keep_survivor_values: false,
        shared_items: None,
    });
    assert_eq!(merge("realms/default/accounts/bob").unwrap().operation, expected);
    for name in ["realms/other/accounts/bob", "bob", ""] {
        assert_eq!(wrong_fields(merge(name)), ["merged_account"]);
    }
}

/// A program that reads an account, changes its list of restrictions and writes it back does not
/// make a temporary restriction permanent.
#[test]
fn an_update_keeps_the_terms_that_it_names() {
    let request = v1::UpdateAccountRequest {
        account: Some(v1::Account {
            name: ACCOUNT_NAME.into(),
            restrictions: vec![
                v1::Restriction {
                    code: "fraud".into(),
                    expire_time: Some(prost_types::Timestamp { seconds: 7, nanos: 0 }),
                    ..v1::Restriction::default()
                },
                v1::Restriction {
                    code: "unpaid".into(),
                    ..v1::Restriction::default()
                },
            ],
            ..v1::Account::default()
        }),
        update_mask: Some(prost_types::FieldMask {
            paths: vec!["restrictions".into()],
        }),
        request_id: REQUEST_ID.into(),
        ..v1::UpdateAccountRequest::default()
    };
    let mutation = mutations::update_account(request).unwrap();
    let Operation::Update(update) = mutation.operation else {
        panic!("not an update")
    };
    assert_eq!(update.restrictions.unwrap().len(), 2);
    let terms = RestrictionTerms {
        expire_time: Some(Millis(7_000)),
        case_reference: String::new(),
    };
    assert_eq!(update.restriction_terms, [("fraud".to_owned(), terms)].into());
}
