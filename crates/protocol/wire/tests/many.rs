//! Requests for many accounts at once: batches, and imports that patch.

use std::time::Duration;

use holdfast_types::{FieldViolation, Rejection};
use holdfast_wire::convert::batch::{self, BATCH_ITEMS_MAX};
use holdfast_wire::convert::import;
use holdfast_wire::status::{ErrorView, MESSAGE, OutcomeView, Problem, Reason, VIOLATIONS_BYTES_MAX};
use holdfast_wire::v1;

use crate::support::wrong_fields;

const REQUEST_ID: &str = "01890a5d-ac96-774b-bcce-b302099a8057";

fn email(value: &str) -> v1::IdentifierReference {
    v1::IdentifierReference {
        kind: v1::IdentifierKind::Email.into(),
        value: value.into(),
        ..v1::IdentifierReference::default()
    }
}

fn lookup_request(identifiers: Vec<v1::IdentifierReference>) -> v1::BatchLookupAccountsRequest {
    v1::BatchLookupAccountsRequest {
        parent: "realms/default".into(),
        identifiers,
        ..v1::BatchLookupAccountsRequest::default()
    }
}

fn delete_change(name: &str) -> v1::BatchedChange {
    let delete = v1::DeleteAccountRequest {
        name: name.into(),
        request_id: REQUEST_ID.into(),
        ..v1::DeleteAccountRequest::default()
    };
    v1::BatchedChange {
        change: Some(v1::batched_change::Change::Delete(delete)),
    }
}

fn change_request(changes: Vec<v1::BatchedChange>) -> v1::BatchChangeAccountsRequest {
    v1::BatchChangeAccountsRequest {
        parent: "realms/default".into(),
        changes,
    }
}

#[test]
fn a_malformed_item_does_not_refuse_the_others() {
    let twice = vec![email("a@b.example"), email("a@b.example")];
    let mut identifiers = twice.clone();
    identifiers.push(v1::IdentifierReference::default());
    let read = batch::parse_batch_lookup(lookup_request(identifiers)).unwrap();
    assert!(
        read.identifiers[..2].iter().all(Result::is_ok),
        "duplicates are kept"
    );
    assert_eq!(wrong_fields(read.identifiers[2].clone()), ["identifier.kind"]);

    let changes = batch::changes(change_request(vec![
        delete_change("realms/default/accounts/ann"),
        delete_change("realms/other/accounts/ann"),
        delete_change("ann"),
        v1::BatchedChange::default(),
    ]));
    let changes = changes.unwrap();
    assert!(changes[0].is_ok());
    let others = changes[1..].iter().map(|change| wrong_fields(change.clone()));
    assert_eq!(others.collect::<Vec<_>>(), [[MESSAGE], ["name"], [MESSAGE]]);
}

#[test]
fn a_batch_is_refused_as_a_whole_if_it_is_empty_or_too_long() {
    for count in [0, BATCH_ITEMS_MAX + 1] {
        let read = batch::parse_batch_lookup(lookup_request(vec![email("a@b.example"); count]));
        assert_eq!(wrong_fields(read), ["identifiers"]);
        let changes = vec![delete_change("realms/default/accounts/ann"); count];
        let Err(Rejection::Invalid(wrong)) = batch::changes(change_request(changes)) else {
            panic!("{count} changes")
        };
        assert_eq!(wrong[0].field, "changes");
        assert!(wrong[0].description.contains(&count.to_string()), "{wrong:?}");
    }
    let nothing = batch::changes(v1::BatchChangeAccountsRequest::default());
    assert_eq!(wrong_fields(nothing), ["parent", "changes"]);
}

#[test]
fn a_client_reads_the_error_of_an_item_like_that_of_a_call() {
    let problem = Problem::new(Reason::EtagMismatch, "it has changed")
        .fact("current_etag", 7)
        .violation("etag", "is old")
        .retry_after(Duration::from_millis(20));
    for problem in [problem.clone(), problem.outcome(OutcomeView::Unknown)] {
        let of_call = ErrorView::of(&problem.to_status()).unwrap();
        assert_eq!(ErrorView::of_item(batch::error(&problem)), of_call);
    }
}

#[test]
fn the_error_of_an_item_has_its_facts_and_a_limited_size() {
    let etag = Rejection::EtagMismatch { current: "7".into() };
    let error = batch::error(&Problem::rejected(&etag));
    assert_eq!(
        (error.code, error.reason.as_str()),
        (tonic::Code::Aborted as i32, "ETAG_MISMATCH")
    );
    assert_eq!(error.metadata["current_etag"], "7");
    let many = (0..1_000).map(|at| FieldViolation::new(format!("labels[{at}]"), "is wrong"));
    let error = batch::error(&Problem::invalid(many.collect()));
    let bytes = error
        .violations
        .iter()
        .map(|one| one.field.len() + one.description.len());
    let bytes: usize = bytes.sum();
    assert!((1..=VIOLATIONS_BYTES_MAX).contains(&bytes), "{bytes}");
}

fn options(mode: v1::ImportMode, restore: bool) -> Result<import::ImportOptions, Rejection> {
    import::options(v1::ImportOptions {
        parent: "realms/default".into(),
        import_id: REQUEST_ID.into(),
        mode: mode.into(),
        restore,
        ..v1::ImportOptions::default()
    })
}

#[test]
fn a_patch_names_its_account_and_restores_nothing() {
    assert_eq!(
        wrong_fields(options(v1::ImportMode::Patch, true)),
        ["options.restore"]
    );
    let options = options(v1::ImportMode::Patch, false).unwrap();
    let item = |account_id: &str, account: v1::Account| {
        let item = v1::ImportItem {
            index: 1,
            account_id: account_id.into(),
            account: Some(account),
            ..v1::ImportItem::default()
        };
        import::item(&options, holdfast_types::Millis(5), item)
    };
    let in_state = |state: v1::AccountState| v1::Account {
        state: state.into(),
        ..v1::Account::default()
    };
    let active = in_state(v1::AccountState::Active);
    assert!(item("a", active.clone()).is_ok());
    assert_eq!(wrong_fields(item("", active.clone())), ["account_id"]);
    use v1::AccountState::{Deleted, Merged, Suspended};
    for state in [Suspended, Deleted, Merged] {
        assert_eq!(
            wrong_fields(item("a", in_state(state))),
            ["account.state"],
            "{state:?}"
        );
    }
    let held = v1::Account {
        legal_holds: vec![v1::LegalHold::default()],
        ..active
    };
    assert_eq!(wrong_fields(item("a", held)), ["account.legal_holds"]);
}
