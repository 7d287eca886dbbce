//! Imports of deleted accounts, with and without `restore`, and contradictions in restored
//! accounts.

use std::collections::BTreeMap;

use holdfast_accounts::{Operation, RestoredAccountHistory, RestrictionTerms};
use holdfast_types::{Deletion, LegalHold, Millis, Rejection};
use holdfast_wire::convert::import;
use holdfast_wire::convert::time::timestamp;
use holdfast_wire::v1;
use holdfast_wire::v1::{AccountState, ImportMode};

use crate::support::wrong_fields;

fn options(mode: ImportMode, restore: bool) -> Result<import::ImportOptions, Rejection> {
    import::options(v1::ImportOptions {
        parent: "realms/default".into(),
        import_id: "01980000-0000-7000-8000-000000000001".into(),
        mode: mode.into(),
        restore,
        ..v1::ImportOptions::default()
    })
}

fn read_item(restore: bool, account: v1::Account) -> Result<Operation, Rejection> {
    let item = v1::ImportItem {
        index: 1,
        account_id: "ann".into(),
        account: Some(account),
        ..v1::ImportItem::default()
    };
    let options = options(ImportMode::Skip, restore).unwrap();
    import::item(&options, Millis(5), item).map(|mutation| mutation.operation)
}

fn in_state(state: AccountState) -> v1::Account {
    v1::Account {
        state: state.into(),
        ..v1::Account::default()
    }
}

fn fraud_restrictions() -> Vec<v1::Restriction> {
    vec![v1::Restriction {
        code: "fraud".into(),
        ..v1::Restriction::default()
    }]
}

#[test]
fn an_ordinary_import_never_ends_a_suspension() {
    let suspended = in_state(AccountState::Suspended);
    assert_eq!(wrong_fields(read_item(false, suspended)), ["account.state"]);
    for state in [AccountState::Active, AccountState::Suspended] {
        let restricted = v1::Account {
            restrictions: fraud_restrictions(),
            ..in_state(state)
        };
        assert!(matches!(
            read_item(false, restricted),
            Ok(Operation::Import { .. })
        ));
    }
}

#[test]
fn an_ordinary_import_never_ends_a_legal_hold() {
    let held = v1::Account {
        legal_holds: vec![v1::LegalHold::default()],
        ..v1::Account::default()
    };
    assert_eq!(wrong_fields(read_item(false, held)), ["account.legal_holds"]);
}

#[test]
fn an_ordinary_import_never_undoes_a_deletion() {
    for state in [AccountState::Unspecified, AccountState::Active] {
        assert!(matches!(
            read_item(false, in_state(state)),
            Ok(Operation::Import { .. })
        ));
    }
    for state in [
        AccountState::PendingDeletion,
        AccountState::Deleted,
        AccountState::Merged,
    ] {
        assert_eq!(wrong_fields(read_item(false, in_state(state))), ["account.state"]);
    }
    // An account state that only a later release knows.
    let unknown = v1::Account {
        state: 99,
        ..v1::Account::default()
    };
    assert_eq!(wrong_fields(read_item(false, unknown.clone())), ["account.state"]);
    assert_eq!(wrong_fields(read_item(true, unknown)), ["account.state"]);
}

/// An account whose deletion is pending, with everything that the service sets.
fn deleted_account() -> v1::Account {
    let at = |ms| Some(timestamp(Millis(ms)));
    v1::Account {
        // Current time zone databases no longer contain this name.
        time_zone: "US/Pacific-New".into(),
        create_time: at(1),
        delete_time: at(8),
        purge_time: at(9),
        identifiers: vec![
            v1::Identifier {
                kind: v1::IdentifierKind::Email.into(),
                value: "a@example.com".into(),
                create_time: at(2),
                ..v1::Identifier::default()
            },
            v1::Identifier {
                kind: v1::IdentifierKind::Username.into(),
                value: "ann".into(),
                ..v1::Identifier::default()
            },
        ],
        attributes: BTreeMap::from([(
            "age".into(),
            v1::Attribute {
                value: Some(v1::attribute::Value::Int64Value(7)),
                update_time: at(3),
                ..v1::Attribute::default()
            },
        )]),
        restrictions: vec![v1::Restriction {
            code: "fraud".into(),
            create_time: at(4),
            expire_time: at(10),
            case_reference: "4711".into(),
            actor: "clerk".into(),
        }],
        legal_holds: vec![v1::LegalHold {
            case_reference: "4712".into(),
            actor: "counsel".into(),
            create_time: at(5),
        }],
        ..in_state(AccountState::PendingDeletion)
    }
}

#[test]
fn a_restore_reads_what_other_requests_ignore() {
    let Ok(Operation::Restore {
        skip_existing: true,
        account,
        past,
    }) = read_item(true, deleted_account())
    else {
        panic!("it is a restore");
    };
    assert_eq!(account.time_zone, "US/Pacific-New");
    let terms = RestrictionTerms {
        expire_time: Some(Millis(10)),
        case_reference: "4711".into(),
    };
    assert_eq!(
        account.restriction_terms,
        BTreeMap::from([("fraud".into(), terms)])
    );
    let expected = RestoredAccountHistory {
        create_time: Some(Millis(1)),
        deletion: Some(Deletion {
            request_time: Millis(8),
            purge_time: Millis(9),
            purged: false,
        }),
        identifier_times: vec![Some(Millis(2)), None],
        attribute_times: BTreeMap::from([("age".into(), Millis(3))]),
        restriction_times: BTreeMap::from([("fraud".into(), Millis(4))]),
        restriction_actors: BTreeMap::from([("fraud".into(), "clerk".into())]),
        legal_holds: vec![LegalHold {
            case_reference: "4712".into(),
            actor: "counsel".into(),
            create_time: Millis(5),
            kept_revision: None,
        }],
        merged_into: None,
        secure_time: None,
    };
    assert_eq!(past, expected);
}

#[test]
fn a_merged_account_still_leads_to_its_survivor() {
    let merged_into = |name: &str, state| {
        let account = v1::Account {
            merged_into: name.into(),
            ..in_state(state)
        };
        read_item(true, account)
    };
    let survivor = "realms/default/accounts/bob";
    let Ok(Operation::Restore { past, .. }) = merged_into(survivor, AccountState::Merged) else {
        panic!("it is a restore");
    };
    assert_eq!(past.merged_into.unwrap().as_str(), "bob");
    for (name, state) in [("", AccountState::Merged), (survivor, AccountState::Active)] {
        assert_eq!(wrong_fields(merged_into(name, state)), ["account.merged_into"]);
    }
}

#[test]
fn contradictions_are_refused_with_their_field() {
    let restored = |account| wrong_fields(read_item(true, account));
    let some = Some(timestamp(Millis(1)));
    assert_eq!(restored(in_state(AccountState::Suspended)), ["account.state"]);
    assert_eq!(
        restored(v1::Account {
            restrictions: fraud_restrictions(),
            ..in_state(AccountState::Active)
        }),
        ["account.state"]
    );
    assert_eq!(
        restored(v1::Account {
            delete_time: some,
            purge_time: some,
            ..v1::Account::default()
        }),
        ["account.delete_time", "account.purge_time"]
    );
    assert_eq!(
        restored(in_state(AccountState::Deleted)),
        ["account.delete_time", "account.purge_time"]
    );
    let before_1970 = Some(prost_types::Timestamp {
        seconds: -1,
        nanos: 0,
    });
    assert_eq!(
        restored(v1::Account {
            create_time: before_1970,
            delete_time: before_1970,
            purge_time: some,
            ..in_state(AccountState::Deleted)
        }),
        ["account.delete_time", "account.create_time"]
    );
}

#[test]
fn a_restore_needs_the_ids_and_leaves_existing_accounts_alone() {
    assert_eq!(
        wrong_fields(options(ImportMode::Upsert, true)),
        ["options.restore"]
    );
    let item = v1::ImportItem {
        index: 1,
        account: Some(v1::Account::default()),
        ..v1::ImportItem::default()
    };
    let create = options(ImportMode::Create, true).unwrap();
    assert_eq!(
        wrong_fields(import::item(&create, Millis(5), item)),
        ["account_id"]
    );
    assert!(import::require_unchanged_restore_flag(None, Some(true)).is_ok());
    assert!(import::require_unchanged_restore_flag(Some(true), Some(true)).is_ok());
    assert_eq!(
        wrong_fields(import::require_unchanged_restore_flag(Some(false), Some(true))),
        ["options.restore"]
    );
}
