//! Accounts stored by release 0.1.0, with its canonical forms. Their owners must still find them,
//! and other accounts must not be able to take their identifiers.

use std::collections::BTreeMap;

use holdfast_accounts::testing::MemoryView;
use holdfast_accounts::*;
use holdfast_types::*;

use IdentifierKind::{Email, Phone, Username};

const NOW: Millis = Millis(1_800_000_000_000);

struct TestRealm {
    realm: Realm,
    view: MemoryView,
    requests: u8,
}

impl TestRealm {
    fn new(region: &str) -> Self {
        let mut view = MemoryView::default();
        view.tick(NOW);
        TestRealm {
            realm: Realm {
                id: RealmId::default_realm(),
                number: RealmNumber(1),
                slot_key: [7; 32],
                claim_keys: vec![],
                config: RealmConfig {
                    default_phone_region: region.into(),
                    ..RealmConfig::default()
                },
                revision: 1,
                oldest_normalizer: 1,
                deletion: None,
                session_seed: [0; 16],
                code_generation: 0,
            },
            view,
            requests: 0,
        }
    }

    /// Stores an account as release 0.1.0 did.
    fn store_old_account(&mut self, id: &str, kind: IdentifierKind, value: &str, canonical: &str) {
        let id = AccountId::new(id).unwrap();
        let canonical = CanonicalIdentifier {
            kind,
            issuer: String::new(),
            text: canonical.into(),
            normalizer: 1,
        };
        let account = Account {
            id: id.clone(),
            revision: 1,
            display_name: String::new(),
            locale: String::new(),
            time_zone: String::new(),
            identifiers: vec![Identifier {
                value: value.into(),
                canonical: canonical.clone(),
                primary: true,
                login_enabled: true,
                verification: None,
                create_time: NOW,
                origin: Default::default(),
            }],
            attributes: BTreeMap::new(),
            labels: BTreeMap::new(),
            restrictions: Vec::new(),
            legal_holds: Vec::new(),
            deletion: None,
            merge: None,
            create_time: NOW,
            update_time: NOW,
            sessions_ended_ms: 0,
            is_unclaimed: false,
            secure_time: None,
        };
        let claim = Claim {
            owner: id.clone(),
            state: ClaimState::Held { verified: false },
        };
        let plan = Plan {
            credentials_ignored: 0,
            guards: Vec::new(),
            writes: vec![
                (RowKey::Account(id.clone()), Some(Row::Account(account))),
                (RowKey::Claim(canonical), Some(Row::Claim(claim))),
            ],
            events: Vec::new(),
            outcome: Outcome::Done {
                account: id,
                revision: 1,
                action: None,
            },
            account_after: None,
            request_birth: None,
            rights: Default::default(),
            growth: Default::default(),
            protective_bytes: 0,
            taken: Vec::new(),
            valid_until: None,
            erasures: Default::default(),
        };
        self.view.apply(&plan, NOW).unwrap();
    }

    fn run(&mut self, id: &str, operation: Operation) -> Outcome {
        let plan = self.plan(id, operation);
        self.view.apply(&plan, self.view.log_clock()).unwrap();
        plan.outcome
    }

    /// Evaluates a request on the current rows.
    fn plan(&mut self, id: &str, operation: Operation) -> Plan {
        self.requests += 1;
        let log_clock = self.view.log_clock();
        let ctx = Context {
            realm: &self.realm,
            now: log_clock,
            log_clock,
            doubt: Default::default(),
        };
        let request = Request {
            realm: self.realm.number,
            caller: Caller::new("test"),
            actor: Actor::default(),
            request_id: Some(RequestId::from_parts(log_clock, [self.requests; 10])),
            account: AccountId::new(id).unwrap(),
            operation,
        };
        let Evaluation::Propose(plan) = evaluate(&self.view, &ctx, &request).unwrap() else {
            panic!("each request is sent once");
        };
        *plan
    }

    fn create(&mut self, id: &str, kind: IdentifierKind, value: &str) -> Outcome {
        self.run(
            id,
            Operation::Create(NewAccount {
                identifiers: vec![new(kind, value)],
                ..NewAccount::default()
            }),
        )
    }

    fn change(&mut self, id: &str, change: IdentifierChange) -> Outcome {
        let changes = vec![change];
        self.run(
            id,
            Operation::ChangeIdentifiers(ChangeIdentifiers {
                etag: None,
                kept_session: None,
                changes,
            }),
        )
    }

    fn look_up(&self, kind: IdentifierKind, value: &str) -> Option<String> {
        let typed = identifier_ref(kind, value);
        let recognized = normalize::canonicalize_for_lookup(&typed, &self.realm.config).ok()?;
        match look_up(&self.view, &self.view, &typed, &recognized, false, &self.realm).unwrap() {
            LookupResult::Found(account, matched) => {
                assert!(account.identifiers.contains(&matched));
                Some(account.id.to_string())
            }
            LookupResult::Nothing => None,
            LookupResult::Disagreement => panic!("claims and accounts agree"),
        }
    }

    fn identifier(&self, id: &str) -> Identifier {
        let id = AccountId::new(id).unwrap();
        let account = self.view.account(&id).unwrap().unwrap().value;
        account.identifiers[0].clone()
    }
}

fn new(kind: IdentifierKind, value: &str) -> NewIdentifier {
    NewIdentifier {
        kind,
        issuer: String::new(),
        value: value.into(),
        primary: None,
        login_enabled: None,
        verification: None,
        canonical: None,
    }
}

/// Restores an account whose identifiers have these spellings and old canonical forms.
fn restore_operation(kind: IdentifierKind, identifiers: &[(&str, &str)]) -> Operation {
    let identifier = |(value, text): &(&str, &str)| NewIdentifier {
        canonical: Some(ExportedCanonicalForm {
            text: (*text).into(),
            normalizer: 1,
        }),
        ..new(kind, value)
    };
    Operation::Restore {
        skip_existing: false,
        account: NewAccount {
            identifiers: identifiers.iter().map(identifier).collect(),
            ..NewAccount::default()
        },
        past: RestoredAccountHistory::default(),
    }
}

fn identifier_ref(kind: IdentifierKind, value: &str) -> IdentifierRef {
    IdentifierRef {
        kind,
        issuer: String::new(),
        value: value.into(),
    }
}

fn is_taken(outcome: &Outcome) -> bool {
    matches!(
        outcome,
        Outcome::Refused {
            refusal: Refusal::IdentifierUnavailable { .. },
            ..
        }
    )
}

#[test]
fn owners_find_their_accounts_and_no_other_account_takes_their_identifiers() {
    // Kind, spelling and canonical form at the time; then other spellings that the owner may type
    // today.
    let stored: [(IdentifierKind, &str, &str, &[&str]); 19] = [
        (Username, "νικος", "νικος", &["ΝΙΚΟΣ", "Νικος", "νικοσ"]),
        (Username, "Straße", "straße", &["STRASSE", "strasse"]),
        (Username, "ılker", "ılker", &["Ilker", "ILKER"]),
        (Username, "علی", "علی", &["علي"]),
        (Username, "مصطفى", "مصطفى", &["مصطفي"]),
        (Username, "علی۷", "علی۷", &["علي7", "علي٧"]),
        (Username, "сосо", "сосо", &["coco"]),
        (Username, "می\u{200c}خواهم", "می\u{200c}خواهم", &[]),
        (Username, "ɡooɡle", "ɡooɡle", &[]),
        (Username, "ștefan", "ștefan", &["ştefan", "ŞTEFAN"]),
        (Username, "ابراھیم", "ابراھیم", &["ابراهيم", "ابراهیم"]),
        (Username, "ابراہیم", "ابراہیم", &["ابراهيم"]),
        (Username, "മോഹന്\u{200d}", "മോഹന്\u{200d}", &["മോഹൻ"]),
        (
            Email,
            "ｔａｎａｋａ@example.jp",
            "ｔａｎａｋａ@example.jp",
            &["tanaka@example.jp", "TANAKA@example.jp"],
        ),
        // Today's rules reject this identifier, but a lookup still finds its account.
        (Email, "\u{430}nn@example.com", "\u{430}nn@example.com", &[]),
        (
            Phone,
            "+41 44 668 18 00",
            "+41446681800",
            &["044 668 18 00", "0041446681800"],
        ),
        (
            Phone,
            "0041 (0)44 668 18 00",
            "+41446681800",
            &["+41 44 668 18 00"],
        ),
        (
            Phone,
            "0039 347 123 45 67",
            "+393471234567",
            &["+39 347 1234567", "+393471234567"],
        ),
        (Email, "Ann@Example.com", "ann@example.com", &["ann@example.com"]),
    ];
    for (kind, typed, canonical, others) in stored {
        let mut world = TestRealm::new("CH");
        world.store_old_account("ann", kind, typed, canonical);
        for spelling in others.iter().chain([&typed]) {
            assert_eq!(
                world.look_up(kind, spelling).as_deref(),
                Some("ann"),
                "{spelling}"
            );
        }
        for (at, spelling) in others.iter().enumerate() {
            let outcome = world.create(&format!("bob-{at}"), kind, spelling);
            assert!(is_taken(&outcome), "{spelling}: {outcome:?}");
        }
    }
}

/// `011 49 1512 3456789`, typed in the USA, was stored as a number in Lower Saxony.
#[test]
fn a_number_that_was_taken_for_another_leads_to_its_owner_only() {
    let mut world = TestRealm::new("US");
    world.store_old_account("ann", Phone, "011 49 1512 3456789", "+495123456789");
    assert_eq!(
        world.look_up(Phone, "+49 5123 456789"),
        None,
        "this is the number of another person"
    );
    for own in ["011 49 1512 3456789", "+49 1512 3456789", "+4915123456789"] {
        assert_eq!(world.look_up(Phone, own).as_deref(), Some("ann"), "{own}");
    }
    assert!(is_taken(&world.create("bob", Phone, "+49 1512 3456789")));

    // A new spelling corrects the number. The wrong one is free after its quarantine.
    let outcome = world.change(
        "ann",
        IdentifierChange::Replace {
            old: identifier_ref(Phone, "+495123456789"),
            new: new(Phone, "+49 1512 3456789"),
        },
    );
    assert!(matches!(outcome, Outcome::Done { .. }), "{outcome:?}");
    assert_eq!(world.identifier("ann").canonical.text, "+4915123456789");
    assert_eq!(world.look_up(Phone, "+4915123456789").as_deref(), Some("ann"));
    let after = world.view.log_clock().plus(world.realm.config.quarantine_ms);
    world.view.tick(after);
    world.create("cid", Phone, "+49 5123 456789");
    assert_eq!(world.look_up(Phone, "+495123456789").as_deref(), Some("cid"));
}

/// Two old accounts have identifiers that are equal under today's rules. Each is found by the
/// spelling that its owner has always used.
#[test]
fn two_old_accounts_with_one_identifier_stay_apart() {
    let mut world = TestRealm::new("");
    world.store_old_account("ann", Username, "νικος", "νικος");
    world.store_old_account("bob", Username, "ΝΙΚΟΣ", "νικοσ");
    assert_eq!(world.look_up(Username, "νικος").as_deref(), Some("ann"));
    assert_eq!(world.look_up(Username, "ΝΙΚΟΣ").as_deref(), Some("bob"));
    assert!(is_taken(&world.create("cid", Username, "Νικοσ")));
}

/// Two old accounts with equal identifiers can be restored in either order. If a new account has
/// taken the identifier, that account keeps it.
#[test]
fn two_old_accounts_with_one_identifier_are_restored() {
    let old = [("ann", "νικος", "νικος"), ("bob", "ΝΙΚΟΣ", "νικοσ")];
    let restore = |world: &mut TestRealm, (id, value, text): (&str, &str, &str)| {
        world.run(id, restore_operation(Username, &[(value, text)]))
    };
    for order in [[0, 1], [1, 0]] {
        let mut world = TestRealm::new("");
        for at in order {
            let outcome = restore(&mut world, old[at]);
            assert!(matches!(outcome, Outcome::Done { .. }), "{outcome:?}");
        }
        for (id, value, text) in old {
            assert_eq!(world.look_up(Username, value).as_deref(), Some(id));
            assert_eq!(world.identifier(id).canonical.text, text);
        }
    }
    for account in old {
        let mut world = TestRealm::new("");
        world.create("cid", Username, "Νικοσ");
        assert!(is_taken(&restore(&mut world, account)));
    }
}

/// An account is restored with an identifier in its old form. Another one is created with today's
/// form at the same time, so each is evaluated before the other is applied.
#[test]
fn an_identifier_in_an_old_and_in_todays_form_has_one_owner() {
    for (kind, value, old, todays) in [
        (Username, "νικος", "νικος", "νικοσ"),
        (Phone, "011 49 1512 3456789", "+495123456789", "+4915123456789"),
    ] {
        for restored_first in [true, false] {
            let mut world = TestRealm::new("US");
            let restore = world.plan("ann", restore_operation(kind, &[(value, old)]));
            let create = Operation::Create(NewAccount {
                identifiers: vec![new(kind, todays)],
                ..NewAccount::default()
            });
            let create = world.plan("bob", create);
            for plan in [&restore, &create] {
                assert!(matches!(plan.outcome, Outcome::Done { .. }), "{plan:?}");
            }
            let (first, second, owner) = match restored_first {
                true => (restore, create, "ann"),
                false => (create, restore, "bob"),
            };
            world.view.apply(&first, NOW).unwrap();
            let late = world.view.apply(&second, NOW);
            assert!(matches!(late, Err(RowKey::Claim(_))), "{owner}: {late:?}");
            assert_eq!(world.look_up(kind, todays).as_deref(), Some(owner));
        }
    }
}

/// Under today's rules, all identifiers of this account are the same.
#[test]
fn an_account_with_several_old_forms_of_one_identifier_is_restored() {
    let forms = [("علی", "علی"), ("على", "على"), ("علي", "علي")];
    for forms in [&forms[..], &forms[..2]] {
        let mut world = TestRealm::new("");
        let outcome = world.run("ann", restore_operation(Username, forms));
        assert!(matches!(outcome, Outcome::Done { .. }), "{outcome:?}");
        for (value, _) in forms {
            assert_eq!(world.look_up(Username, value).as_deref(), Some("ann"), "{value}");
        }
        assert!(is_taken(&world.create("bob", Username, "علي")));
    }
}

/// The realm's region may have changed since the number was typed. The stored number stays.
#[test]
fn what_is_stored_is_not_read_again() {
    let mut world = TestRealm::new("CH");
    world.store_old_account("ann", Phone, "044 555 01 02", "+41445550102");
    world.create("eva", Phone, "044 555 01 03");
    world.realm.config.default_phone_region = "DE".into();
    for (id, value, e164) in [
        ("ann", "044 555 01 02", "+41445550102"),
        ("eva", "044 555 01 03", "+41445550103"),
    ] {
        assert_eq!(world.look_up(Phone, e164).as_deref(), Some(id));
        let verified = NewIdentifier {
            verification: Some(NewVerification::Verified {
                method: "sms_code".into(),
                time: None,
            }),
            ..new(Phone, value)
        };
        // The old identifier is named by its canonical value, as the command of release 0.1.0 does,
        // and by its spelling.
        for old in [e164, value] {
            let outcome = world.change(
                id,
                IdentifierChange::Replace {
                    old: identifier_ref(Phone, old),
                    new: verified.clone(),
                },
            );
            assert!(matches!(outcome, Outcome::Done { .. }), "{old}: {outcome:?}");
            let stored = world.identifier(id);
            assert_eq!(
                (stored.canonical.text.as_str(), stored.value.as_str()),
                (e164, value)
            );
            assert!(stored.verification.is_some());
        }
        let upsert = |identifier| Operation::Import {
            mode: ImportMode::Upsert,
            account: NewAccount {
                identifiers: vec![identifier],
                ..NewAccount::default()
            },
            edit: Default::default(),
        };
        world.run(id, upsert(new(Phone, value)));
        assert_eq!(world.identifier(id).canonical.text, e164, "as it was exported");
        assert!(world.identifier(id).verification.is_some());
    }
}

/// A number was typed while the realm's region was wrong. A change corrects the number if the
/// request says which number is meant, or changes nothing else.
#[test]
fn a_number_that_was_read_in_a_wrong_region_can_be_corrected() {
    const TYPED: &str = "078 000 62 66";
    let given = |text: &str| NewIdentifier {
        canonical: Some(ExportedCanonicalForm {
            text: text.into(),
            normalizer: 2,
        }),
        ..new(Phone, TYPED)
    };
    let upsert = |identifier| Operation::Import {
        mode: ImportMode::Upsert,
        account: NewAccount {
            identifiers: vec![identifier],
            ..NewAccount::default()
        },
        edit: Default::default(),
    };
    let replace = |old: &str, new| {
        let old = identifier_ref(Phone, old);
        Operation::ChangeIdentifiers(ChangeIdentifiers {
            etag: None,
            kept_session: None,
            changes: vec![IdentifierChange::Replace { old, new }],
        })
    };
    let primary = NewIdentifier {
        primary: Some(true),
        ..new(Phone, TYPED)
    };
    for (change, number) in [
        (replace(TYPED, new(Phone, TYPED)), "+41780006266"),
        (replace("+43780006266", new(Phone, TYPED)), "+41780006266"),
        (replace(TYPED, given("+41780006266")), "+41780006266"),
        (upsert(given("+41780006266")), "+41780006266"),
        (upsert(given("+43780006266")), "+43780006266"),
        (upsert(new(Phone, TYPED)), "+43780006266"),
        (replace(TYPED, primary), "+43780006266"),
    ] {
        let mut world = TestRealm::new("AT");
        world.create("ann", Phone, TYPED);
        assert_eq!(world.identifier("ann").canonical.text, "+43780006266");
        world.realm.config.default_phone_region = "CH".into();
        let outcome = world.run("ann", change.clone());
        assert!(matches!(outcome, Outcome::Done { .. }), "{change:?}: {outcome:?}");
        assert_eq!(world.identifier("ann").canonical.text, number, "{change:?}");
        assert_eq!(world.look_up(Phone, number).as_deref(), Some("ann"), "{change:?}");
    }
}

/// The command line sends back what it has read when it marks a number as verified.
#[test]
fn a_misread_number_stays_when_it_is_sent_back() {
    let mut world = TestRealm::new("US");
    world.store_old_account("ann", Phone, "011 49 1512 3456789", "+495123456789");
    let verified = NewIdentifier {
        verification: Some(NewVerification::Verified {
            method: "operator".into(),
            time: None,
        }),
        canonical: Some(ExportedCanonicalForm {
            text: "+495123456789".into(),
            normalizer: 1,
        }),
        ..new(Phone, "011 49 1512 3456789")
    };
    let outcome = world.change(
        "ann",
        IdentifierChange::Replace {
            old: identifier_ref(Phone, "+495123456789"),
            new: verified,
        },
    );
    assert!(matches!(outcome, Outcome::Done { .. }), "{outcome:?}");
    let stored = world.identifier("ann");
    assert_eq!(stored.canonical.text, "+495123456789");
    assert!(stored.verification.is_some());
}

/// An export contains the spelling and the canonical value of each identifier. So a cluster with
/// another default region knows which number is meant.
#[test]
fn an_exported_canonical_value_counts_if_the_spelling_can_mean_it() {
    let exported = |kind, value: &str, text: &str, normalizer| NewIdentifier {
        canonical: Some(ExportedCanonicalForm {
            text: text.into(),
            normalizer,
        }),
        ..new(kind, value)
    };
    for (kind, value, text, normalizer, kept) in [
        (Phone, "044 555 01 02", "+41445550102", 1, "+41445550102"),
        (Phone, "044 555 01 02", "+49445550102", 2, "+49445550102"),
        (Phone, "0041 44 555 01 02", "+41445550102", 2, "+41445550102"),
        (Phone, "011 41 (0)44 555 01 02", "+41445550102", 2, "+41445550102"),
        (Phone, "8 10 41 44 555 01 02", "+41445550102", 2, "+41445550102"),
        (
            Email,
            "ａｎｎ@example.com",
            "ａｎｎ@example.com",
            1,
            "ann@example.com",
        ),
        // Accepted by release 0.1.0 and rejected today. An exported account that has it can still
        // be created.
        (
            Email,
            "\u{430}nn@example.com",
            "\u{430}nn@example.com",
            1,
            "\u{430}nn@example.com",
        ),
        // A program has changed `value` and sent the old canonical value with it. `value` decides.
        (Email, "new@example.com", "old@example.com", 2, "new@example.com"),
        (Phone, "+41 44 555 01 03", "+41445550102", 2, "+41445550103"),
    ] {
        let mut world = TestRealm::new("DE");
        let account = NewAccount {
            identifiers: vec![exported(kind, value, text, normalizer)],
            ..NewAccount::default()
        };
        let outcome = world.run("ann", Operation::Create(account));
        assert!(matches!(outcome, Outcome::Done { .. }), "{value}: {outcome:?}");
        assert_eq!(world.identifier("ann").canonical.text, kept, "{value}");
    }
}

#[test]
fn an_exported_number_that_the_spelling_cannot_mean_is_refused() {
    let world = TestRealm::new("DE");
    let ctx = Context {
        realm: &world.realm,
        now: NOW,
        log_clock: NOW,
        doubt: Default::default(),
    };
    for text in ["+41445550199", "+495123456789", "044 555 01 02", "x"] {
        let identifier = NewIdentifier {
            canonical: Some(ExportedCanonicalForm {
                text: text.into(),
                normalizer: 1,
            }),
            ..new(Phone, "044 555 01 02")
        };
        let request = Request {
            realm: world.realm.number,
            caller: Caller::new("test"),
            actor: Actor::default(),
            request_id: None,
            account: AccountId::new("ann").unwrap(),
            operation: Operation::Create(NewAccount {
                identifiers: vec![identifier],
                ..NewAccount::default()
            }),
        };
        let Err(EvaluateError::Rejected(Rejection::Invalid(violations))) =
            evaluate(&world.view, &ctx, &request)
        else {
            panic!("{text} was accepted");
        };
        assert_eq!(
            violations[0].field, "account.identifiers[0].canonical_value",
            "{text}"
        );
    }
}

/// A new realm has no identifiers in old forms, so nothing looks for them. The first one comes with
/// a restored account. From then on, no other account can take that identifier.
#[test]
fn a_restored_identifier_makes_a_new_realm_look_for_old_forms() {
    let mut world = TestRealm::new("");
    world.realm.oldest_normalizer = normalize::NORMALIZER_VERSION;
    world.create("eva", Email, "eva@example.com");
    let plan = world.plan(
        "ann",
        restore_operation(Email, &[("ａｎｎ@example.com", "ａｎｎ@example.com")]),
    );
    world.view.apply(&plan, NOW).unwrap();
    let written = plan.writes.iter().find_map(|(_, row)| match row {
        Some(Row::Realm(realm)) => Some((**realm).clone()),
        _ => None,
    });
    world.realm = written.expect("the realm records the old form");
    assert_eq!(world.realm.oldest_normalizer, 1);
    assert_eq!(world.look_up(Email, "ann@example.com").as_deref(), Some("ann"));
    let outcome = world.create("bob", Email, "ann@example.com");
    assert!(matches!(outcome, Outcome::Refused { .. }), "{outcome:?}");

    // The realm is written only once.
    let plan = world.plan(
        "cid",
        restore_operation(Email, &[("ｃｉｄ@example.com", "ｃｉｄ@example.com")]),
    );
    let realms = plan
        .writes
        .iter()
        .filter(|(key, _)| matches!(key, RowKey::Realm(_)));
    assert_eq!(realms.count(), 0);
}
