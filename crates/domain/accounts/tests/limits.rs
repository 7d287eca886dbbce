//! Limits of the record. The errors are the same for new and for existing accounts.

use std::collections::BTreeMap;

use holdfast_accounts::limits::{
    ACTOR_BYTES_MAX, ATTRIBUTES_MAX, IDENTIFIERS_MAX, LABELS_MAX, RESTRICTIONS_MAX,
};
use holdfast_accounts::testing::MemoryView;
use holdfast_accounts::{
    Context, EvaluateError, Evaluation, ImportMode, NewAccount, NewAttribute, NewIdentifier, Operation,
    Outcome, Plan, Request, RestoredAccountHistory, Update, evaluate,
};
use holdfast_types::{
    AccountId, Actor, AttributeValue, Caller, IdentifierKind, Millis, Realm, RealmConfig, RealmId,
    RealmNumber, Refusal, Rejection, RequestId,
};

const NOW: Millis = Millis(1_800_000_000_000);

fn evaluate_operation(
    view: &MemoryView,
    operation: Operation,
) -> Result<Evaluation, EvaluateError<std::convert::Infallible>> {
    let realm = Realm {
        id: RealmId::default_realm(),
        number: RealmNumber(1),
        slot_key: [1; 32],
        claim_keys: vec![],
        config: RealmConfig::default(),
        revision: 1,
        oldest_normalizer: 1,
        deletion: None,
        session_seed: [0; 16],
        code_generation: 0,
    };
    let ctx = Context {
        realm: &realm,
        now: NOW.max(view.log_clock()),
        log_clock: view.log_clock(),
        doubt: Default::default(),
    };
    let request = Request {
        realm: realm.number,
        caller: Caller::new("test"),
        actor: Actor::default(),
        request_id: Some(RequestId::from_parts(NOW, [view.records().count() as u8; 10])),
        account: AccountId::new("ann").unwrap(),
        operation,
    };
    evaluate(view, &ctx, &request)
}

fn plan(view: &MemoryView, operation: Operation) -> Plan {
    match evaluate_operation(view, operation) {
        Ok(Evaluation::Propose(plan)) => *plan,
        other => panic!("{other:?}"),
    }
}

/// The exceeded limit and its value.
fn exceeded_limit(plan: Plan) -> (String, u64) {
    match plan.outcome {
        Outcome::Refused {
            refusal: Refusal::LimitExceeded { what, limit, .. },
            ..
        } => (what, limit),
        other => panic!("{other:?}"),
    }
}

fn attributes(count: usize, bytes: usize) -> BTreeMap<String, NewAttribute> {
    let attribute = |at: usize| {
        let new = NewAttribute {
            value: AttributeValue::String("x".repeat(bytes)),
            source: String::new(),
        };
        (format!("a{at}"), new)
    };
    (0..count).map(attribute).collect()
}

fn email(at: usize) -> NewIdentifier {
    NewIdentifier {
        kind: IdentifierKind::Email,
        issuer: String::new(),
        value: format!("{at}@example.com"),
        primary: None,
        login_enabled: None,
        verification: None,
        canonical: None,
    }
}

#[test]
fn a_new_account_beyond_a_limit_is_refused_like_a_change() {
    let mut empty = MemoryView::default();
    empty.tick(NOW);
    let with_attributes = |count, bytes| NewAccount {
        attributes: attributes(count, bytes),
        ..NewAccount::default()
    };
    let with_identifiers = NewAccount {
        identifiers: (0..=IDENTIFIERS_MAX).map(email).collect(),
        ..NewAccount::default()
    };
    let record_bytes_max = u64::from(RealmConfig::default().max_record_bytes);
    for (account, what, limit) in [
        (with_identifiers, "identifiers", IDENTIFIERS_MAX as u64),
        (
            with_attributes(ATTRIBUTES_MAX + 1, 1),
            "attributes",
            ATTRIBUTES_MAX as u64,
        ),
        (with_attributes(1, 300 * 1024), "record_bytes", record_bytes_max),
    ] {
        let import = Operation::Import {
            mode: ImportMode::Upsert,
            account: account.clone(),
            edit: Default::default(),
        };
        for operation in [Operation::Create(account), import] {
            assert_eq!(exceeded_limit(plan(&empty, operation)), (what.to_owned(), limit));
        }
    }

    let created = plan(&empty, Operation::Create(NewAccount::default()));
    let mut with_account = empty;
    with_account.apply(&created, NOW).unwrap();
    for (count, bytes, what) in [
        (ATTRIBUTES_MAX + 1, 1, "attributes"),
        (1, 300 * 1024, "record_bytes"),
    ] {
        let update = Operation::Update(Update {
            set_attributes: attributes(count, bytes),
            ..Update::default()
        });
        assert_eq!(exceeded_limit(plan(&with_account, update)).0, what);
    }
}

/// Both items of the import are within the limits, but the account would exceed them after the
/// second one.
#[test]
fn a_patch_after_which_an_account_would_have_too_much_is_refused() {
    let labels = |first: usize| NewAccount {
        labels: (first..first + 20)
            .map(|at| (format!("l{at}"), String::new()))
            .collect(),
        ..NewAccount::default()
    };
    let restrictions = |first: usize| NewAccount {
        restrictions: (first..first + 20).map(|at| format!("r{at}")).collect(),
        ..NewAccount::default()
    };
    for (what, limit, account, item) in [
        ("labels", LABELS_MAX, labels(0), labels(20)),
        (
            "restrictions",
            RESTRICTIONS_MAX,
            restrictions(0),
            restrictions(20),
        ),
    ] {
        let mut view = MemoryView::default();
        view.tick(NOW);
        let created = plan(&view, Operation::Create(account));
        view.apply(&created, NOW).unwrap();
        let patch = Operation::Import {
            mode: ImportMode::Patch,
            account: item,
            edit: Default::default(),
        };
        assert_eq!(
            exceeded_limit(plan(&view, patch)),
            (what.to_owned(), limit as u64),
            "{what}"
        );
    }
}

#[test]
fn the_actor_of_a_restored_restriction_has_the_limit_of_any_actor() {
    let restore = |bytes| Operation::Restore {
        skip_existing: false,
        account: NewAccount {
            restrictions: ["fraud".to_owned()].into(),
            ..NewAccount::default()
        },
        past: RestoredAccountHistory {
            restriction_actors: [("fraud".to_owned(), "x".repeat(bytes))].into(),
            ..RestoredAccountHistory::default()
        },
    };
    let mut view = MemoryView::default();
    view.tick(NOW);
    plan(&view, restore(ACTOR_BYTES_MAX));
    match evaluate_operation(&view, restore(ACTOR_BYTES_MAX + 1)) {
        Err(EvaluateError::Rejected(Rejection::Invalid(violations))) => {
            assert_eq!(violations.len(), 1);
            assert_eq!(violations[0].field, "account.restrictions.actor");
        }
        other => panic!("{other:?}"),
    }
}
