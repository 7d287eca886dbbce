//! Tests of building an account.

use serde_json::json;

use super::*;
use crate::providers::Service;
use crate::providers::tests::{describe_result, read, read_with};

const BCRYPT: &str = "$2y$05$tAt6lpxaoyGLveI8iX1a1uCHfOnOlHV5Jsfnwy.lBiC3G3XHaGZO2";

fn changed_fields(rest: &ExtraRecordData) -> Vec<&str> {
    let changed = rest.remarks.iter().filter(|one| one.example.is_none());
    changed.map(|one| one.field.as_str()).collect()
}

#[test]
fn an_identifier_that_a_service_has_twice_is_added_once() {
    let mut draft = AccountDraft::default();
    draft.add_username("Ann@example.org");
    draft.add_email("ann@example.org", true);
    draft.add_username("ann");
    draft.add_username("Ann");
    let expected = json!([
        { "kind": "email", "value": "Ann@example.org", "verification": { "state": "VERIFIED", "method": "import" } },
        { "kind": "username", "value": "ann" },
    ]);
    assert_eq!(describe_result(draft.finish()).0["identifiers"], expected);
}

#[test]
fn an_id_that_is_not_allowed_becomes_an_identifier() {
    for (id, is_kept) in [
        ("auth0|64b7f0c2a9d1e30012ab3402", true),
        ("samlp|acme|ann@example.org", false),
        ("a/b", false),
    ] {
        let mut draft = AccountDraft::default();
        draft.set_id(Service::Auth0, id);
        let (account, _) = draft.finish();
        assert_eq!(account.account_id == id, is_kept, "{id}");
        assert_eq!(account.identifiers.is_empty(), is_kept, "{id}");
    }
}

#[test]
fn values_that_are_no_identifiers_become_attributes_and_are_counted() {
    let mut draft = AccountDraft::default();
    draft.add_email("root@localhost", true);
    draft.add_phone("0351 21 1234567", false, true);
    draft.add_username("Gamer 13579");
    draft.add_username("root");
    let (account, rest) = draft.finish();
    assert_eq!(account.identifiers.len(), 1);
    let demoted = ["email", "phone_number", "username"];
    assert_eq!(account.attributes.keys().collect::<Vec<_>>(), demoted);
    assert_eq!(changed_fields(&rest), demoted);
    assert!(rest.remarks[0].why.ends_with("cannot be used to log in"));
}

#[test]
fn an_only_identifier_stays_so_that_its_line_is_rejected() {
    let mut draft = AccountDraft::default();
    draft.add_email("root@localhost", true);
    assert_eq!(draft.finish().0.identifiers[0].value, "root@localhost");
}

#[test]
fn metadata_becomes_attributes_with_their_types() {
    let mut draft = AccountDraft::default();
    let metadata = json!({
        "plan": "gold", "visits": 12, "score": 1.5, "card": u64::MAX, "beta": false, "roles": ["a", "b"],
        "address": { "City": "Lisbon", "empty": null }, "devices": [{ "id": 1 }], "api_key": "x", "Plan": "b",
    });
    draft.add_field("app_metadata", metadata).unwrap();
    let (account, left_out) = describe_result(draft.finish());
    let expected = json!({
        "app_metadata.address.city": "Lisbon",
        "app_metadata.beta": false,
        "app_metadata.card": "18446744073709551615",
        "app_metadata.devices": "[{\"id\":1}]",
        "app_metadata.plan": "b",
        names::attribute_name_with_hash_suffix("app_metadata.plan"): "gold",
        "app_metadata.roles": ["a", "b"],
        "app_metadata.score": 1.5,
        "app_metadata.visits": 12,
    });
    assert_eq!(account["attributes"], expected);
    assert_eq!(left_out, ["app_metadata.api_key"]);
}

#[test]
fn secrets_are_found_inside_lists_objects_and_json() {
    let (account, rest) = read(
        Service::Auth0,
        json!({ "user_id": "a", "password_hash": BCRYPT, "data": {
            "links": [{ "to": "crm", "more": { "refreshToken": "hidden" } }],
            "pairs": [{ "name": "api_key", "value": "hidden" }],
            "text": r#"{"theme":"dark","secret":"hidden"}"#,
            "earlier": ["none", BCRYPT],
        } }),
    );
    let expected = json!({
        "data.earlier": ["none"], "data.links": r#"[{"more":{},"to":"crm"}]"#,
        "data.pairs": r#"[{"name":"api_key"}]"#, "data.text": r#"{"theme":"dark"}"#,
    });
    assert_eq!(account["attributes"], expected);
    assert_eq!(rest.len(), 5, "{rest:?}");
}

#[test]
fn a_doubt_about_metadata_is_settled_by_a_mapping() {
    let user = json!({ "user_id": "a", "app_metadata": { "teams": [{ "banned": true }], "legacy": BCRYPT } });
    let (_, rest) = read(Service::Auth0, user.clone());
    assert_eq!(
        rest[1..],
        ["doubt app_metadata.legacy", "doubt app_metadata.teams.banned"]
    );
    let maps = [
        "password_hash=app_metadata.legacy",
        "restrictions.banned=app_metadata.teams.banned",
    ];
    let (account, rest) = read_with(Service::Auth0, user, &maps);
    assert_eq!(rest, ["password (bcrypt)"]);
    assert_eq!(account["restrictions"], json!([{ "code": "banned" }]));
}

#[test]
fn a_display_name_is_made_up_if_there_is_none() {
    let mut draft = AccountDraft::default();
    draft.add_email("ann@example.org", false);
    draft.account.display_name = "ann@example.org".to_owned();
    draft.add_attribute("given_name", json!("Ann"));
    draft.add_attribute("family_name", json!("Smith"));
    assert_eq!(draft.finish().0.display_name, "Ann Smith");
}

#[test]
fn a_flaw_in_a_display_name_does_not_cost_the_account() {
    let (long, cut) = ("é".repeat(300), "é".repeat(256));
    for (name, expected) in [
        ("Kim\r\n\tRoe\0", "Kim Roe"),
        ("\u{202a}Kim\u{202c}", "Kim"),
        (&long, &cut),
    ] {
        let mut draft = AccountDraft::default();
        draft.account.display_name = name.to_owned();
        let (account, rest) = draft.finish();
        assert_eq!(
            (account.display_name.as_str(), changed_fields(&rest)),
            (expected, vec!["display_name"])
        );
    }
}
