//! Evaluates random requests, some of them on stale rows, and checks that the rules always hold.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_accounts::testing::{MemoryView, fake_password_hash};
use holdfast_accounts::*;
use holdfast_types::*;
use proptest::prelude::*;
use proptest::sample::{Index, select};

const ACCOUNTS: [&str; 4] = ["ann", "bob", "cid", "dee"];
/// Two spellings of each identifier.
const IDENTIFIERS: [(IdentifierKind, [&str; 2]); 7] = [
    (IdentifierKind::Email, ["a@example.com", "A@EXAMPLE.com"]),
    (IdentifierKind::Email, ["b@example.com", "B@EXAMPLE.com"]),
    (IdentifierKind::Email, ["c@example.com", "C@EXAMPLE.com"]),
    (IdentifierKind::Phone, ["+41446681800", "+41 44 668 18 00"]),
    (IdentifierKind::Phone, ["+41446681801", "+41 (0)44 668 18 01"]),
    (IdentifierKind::Username, ["ann", "ANN"]),
    (IdentifierKind::Username, ["bob", "ＢＯＢ"]),
];
const HOUR_MS: u64 = 3_600_000;
const START_TIME: Millis = Millis(1_800_000_000_000);

#[derive(Debug, Clone)]
struct RandomRequest {
    account: &'static str,
    operation: Operation,
    /// One of a few request ids, so that ids are reused.
    request: u8,
    /// How stale the view is on which the request is evaluated, as a number of applied plans.
    stale: usize,
    wait_hours: u64,
}

fn any_identifier_ref() -> impl Strategy<Value = IdentifierRef> {
    (select(&IDENTIFIERS[..]), 0..2_usize).prop_map(|((kind, spellings), spelling)| IdentifierRef {
        kind,
        issuer: String::new(),
        value: spellings[spelling].into(),
    })
}

fn identifier() -> impl Strategy<Value = NewIdentifier> {
    let verification = prop_oneof![
        2 => Just(None),
        1 => Just(Some(NewVerification::Unverified)),
        1 => Just(Some(NewVerification::Verified { method: "link".into(), time: None })),
    ];
    let primary = select(vec![None, None, Some(true), Some(false)]);
    (any_identifier_ref(), primary, any::<Option<bool>>(), verification).prop_map(
        |(IdentifierRef { kind, issuer, value }, primary, login_enabled, verification)| NewIdentifier {
            kind,
            issuer,
            value,
            primary,
            login_enabled,
            verification,
            canonical: None,
        },
    )
}

fn new_account() -> impl Strategy<Value = NewAccount> {
    ("[a-z]{0,3}", proptest::collection::vec(identifier(), 0..4)).prop_map(|(display_name, identifiers)| {
        NewAccount {
            display_name,
            identifiers,
            ..NewAccount::default()
        }
    })
}

fn change() -> impl Strategy<Value = IdentifierChange> {
    prop_oneof![
        identifier().prop_map(IdentifierChange::Add),
        any_identifier_ref().prop_map(IdentifierChange::Remove),
        (any_identifier_ref(), identifier()).prop_map(|(old, new)| IdentifierChange::Replace { old, new }),
        identifier().prop_map(|new| {
            let old = IdentifierRef {
                kind: new.kind,
                issuer: String::new(),
                value: new.value.clone(),
            };
            IdentifierChange::Replace { old, new }
        }),
        (select(&ACCOUNTS[..]), any_identifier_ref()).prop_map(|(from, identifier)| IdentifierChange::Move {
            from: AccountId::new(from).unwrap(),
            identifier,
        }),
    ]
}

fn operation() -> impl Strategy<Value = Operation> {
    let etag = prop_oneof![3 => Just(None), 1 => (1..6_u64).prop_map(|etag| Some(etag.to_string()))];
    let mode = select(vec![
        ImportMode::Create,
        ImportMode::Upsert,
        ImportMode::Skip,
        ImportMode::Patch,
    ]);
    let changes = proptest::collection::vec(change(), 1..4);
    prop_oneof![
        3 => new_account().prop_map(Operation::Create),
        3 => (mode, new_account(), imported_credentials()).prop_map(|(mode, account, credentials)| {
            Operation::Import { mode, account: NewAccount { credentials, ..account }, edit: Default::default() }
        }),
        2 => (any::<bool>(), new_account(), any::<Option<bool>>(), 0..80_u64).prop_map(restore_operation),
        2 => ("[a-z]{1,3}", etag.clone()).prop_map(|(name, etag)| {
            Operation::Update(Update { etag, display_name: Some(name), ..Update::default() })
        }),
        8 => (changes, etag.clone()).prop_map(|(changes, etag)| {
            Operation::ChangeIdentifiers(ChangeIdentifiers { etag, kept_session: None, changes })
        }),
        2 => etag.clone().prop_map(|etag| Operation::Delete { etag }),
        1 => etag.prop_map(|etag| Operation::Undelete { etag }),
        // The deadline is set when the operation is evaluated.
        2 => Just(Operation::Purge { deadline: Millis(0) }),
        6 => credential_operation(),
        6 => lifecycle_operation(),
        4 => identifier_operation().prop_map(Operation::Identifier),
    ]
}

/// An operation on one identifier. There are four possible codes, each named by the number of its
/// seed.
fn identifier_operation() -> impl Strategy<Value = IdentifierOperation> {
    prop_oneof![
        2 => any_identifier_ref().prop_map(IdentifierOperation::Release),
        1 => (0..4_u8, any_identifier_ref(), 1..40_u64).prop_map(|(seed, identifier, hours)| {
            IdentifierOperation::CreateCode(NewVerificationCode {
                seed: seed_of_code(seed),
                identifier,
                method: "link".into(),
                lifetime_ms: hours * HOUR_MS,
                purpose: purpose_of_code(seed),
                replaced: None,
            })
        }),
        1 => (0..4_u8).prop_map(|seed| IdentifierOperation::RedeemCode(Redemption {
            code: Secret(seed.to_string()),
            purpose: purpose_of_code(seed),
            password: None,
        })),
    ]
}

/// Restrictions, legal holds, immediate purges, and merges.
fn lifecycle_operation() -> impl Strategy<Value = Operation> {
    let code = || select(vec!["fraud", "unpaid"]).prop_map(str::to_owned);
    let case = || select(vec!["case 1", "case 2"]).prop_map(str::to_owned);
    let end = prop_oneof![
        Just(None),
        (1..50_u64).prop_map(|hours| Some(RestrictionEnd::After(hours * HOUR_MS))),
    ];
    let change = prop_oneof![
        4 => (code(), end, case()).prop_map(|(code, end, case_reference)| {
            Lifecycle::AddRestriction(NewRestriction { code, end, case_reference, shorten: true, ..NewRestriction::default() })
        }),
        1 => code().prop_map(|code| Lifecycle::RemoveRestriction { code, etag: None }),
        // The deadline is set when the operation is evaluated.
        2 => Just(Lifecycle::EndRestrictions { deadline: Millis(0) }),
        2 => case().prop_map(|case_reference| Lifecycle::PlaceLegalHold { case_reference }),
        2 => case().prop_map(|case_reference| Lifecycle::LiftLegalHold { case_reference }),
        1 => Just(Lifecycle::PurgeNow { etag: None }),
        3 => select(&ACCOUNTS[..]).prop_map(|id| Lifecycle::MergeAccount {
            merged: AccountId::new(id).unwrap(), key_seed: None, keep_survivor_values: true, shared_items: None,
        }),
        3 => Just(Lifecycle::UndoMerge),
        2 => Just(Lifecycle::EndMerge { deadline: Millis(0) }),
    ];
    change.prop_map(Operation::Lifecycle)
}

fn purpose_of_code(number: u8) -> CodePurpose {
    [CodePurpose::Verify, CodePurpose::NewIdentifier][usize::from(number % 2)]
}

fn seed_of_code(number: u8) -> Secret<RequestId> {
    Secret(RequestId::from_parts(START_TIME, [number; 10]))
}

fn credential() -> impl Strategy<Value = NewCredential> {
    let code = RecoveryCode {
        hash: Secret(fake_password_hash("code")),
        use_time: None,
    };
    let values = vec![
        CredentialValue::PasswordHash(Secret(fake_password_hash("password"))),
        CredentialValue::PasswordHash(Secret(fake_password_hash("other"))),
        CredentialValue::RecoveryCodes(vec![code]),
        CredentialValue::Passkey(Passkey {
            raw_id: vec![1],
            public_key: vec![0xa5],
            ..Passkey::default()
        }),
    ];
    select(values).prop_map(|value| NewCredential {
        display_name: String::new(),
        value,
    })
}

/// The credentials of an item of an import: none or one of a few.
fn imported_credentials() -> impl Strategy<Value = Vec<ImportedCredential>> {
    let imported = (4..8_u8, credential()).prop_map(|(id, new)| ImportedCredential {
        id: CredentialId::from_bytes([id; 16]),
        new,
    });
    proptest::collection::vec(imported, 0..2)
}

/// An operation on one of a few credentials, or a login.
fn credential_operation() -> impl Strategy<Value = Operation> {
    let id = || (0..4_u8).prop_map(|id| CredentialId::from_bytes([id; 16]));
    let what = ConsumedLoginProof::RecoveryCode { index: 0 };
    let login = |succeeded, used| {
        Operation::RecordLogin(Login {
            succeeded,
            method: "password".into(),
            used,
            ..Login::default()
        })
    };
    prop_oneof![
        (id(), credential()).prop_map(|(id, new)| Operation::AddCredential {
            id,
            new,
            etag: None,
            ends_sessions: false,
            kept_session: None
        }),
        id().prop_map(|id| Operation::RevokeCredential {
            id,
            etag: None,
            kept_session: None,
        }),
        any::<bool>().prop_map(move |succeeded| login(succeeded, None)),
        id().prop_map(move |id| login(true, Some(UsedCredential { id, etag: None, what }))),
    ]
}

/// Checks that the stored revisions are exactly those that legal holds refer to.
fn check_held_revisions(view: &MemoryView) {
    let named = view.accounts().flat_map(|account| {
        let revisions = account.legal_holds.iter().filter_map(|hold| hold.kept_revision);
        revisions.map(|revision| (&account.id, revision))
    });
    let kept = view
        .held_revisions()
        .map(|account| (&account.id, account.revision));
    assert_eq!(named.collect::<BTreeSet<_>>(), kept.collect());
}

/// Restores an account that is in use, waits for a purge that may already be due, or was purged.
fn restore_operation(
    (skip_existing, account, purged, purge_hour): (bool, NewAccount, Option<bool>, u64),
) -> Operation {
    let purged_account = purged == Some(true);
    let deletion = purged.map(|purged| Deletion {
        request_time: START_TIME.minus(HOUR_MS),
        purge_time: START_TIME.plus(if purged { 0 } else { purge_hour * HOUR_MS }),
        purged,
    });
    Operation::Restore {
        skip_existing,
        account: if purged_account {
            NewAccount::default()
        } else {
            account
        },
        past: RestoredAccountHistory {
            create_time: Some(START_TIME.minus(100 * HOUR_MS)),
            deletion,
            ..RestoredAccountHistory::default()
        },
    }
}

fn random_request() -> impl Strategy<Value = RandomRequest> {
    let stale = prop_oneof![4 => Just(0_usize), 1 => 1..4_usize];
    let wait = prop_oneof![3 => Just(0), 1 => 1..40_u64];
    (select(&ACCOUNTS[..]), operation(), any::<u8>(), stale, wait).prop_map(
        |(account, operation, request, stale, wait_hours)| RandomRequest {
            account,
            operation,
            request: request % 64,
            stale,
            wait_hours,
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 600, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn rules_hold(
        steps in proptest::collection::vec(random_request(), 1..60),
        quarantine_hours in select(vec![0, 20, 100]),
        displace_unverified: bool,
        pick in any::<Index>(),
    ) {
        let config = RealmConfig {
            quarantine_ms: quarantine_hours * HOUR_MS,
            deletion_grace_ms: 30 * HOUR_MS,
            request_window_ms: 1_000 * HOUR_MS,
            displace_unverified,
            ..RealmConfig::default()
        };
        let mut history = History::new(config);
        for step in steps {
            history.run(step);
        }
        history.check_random_retry(&pick);
    }
}

/// An account other than the request's own can only lose identifiers.
fn check_only_identifiers_lost(old: &Account, new: &Account) {
    let names = |account: &Account| -> BTreeSet<Vec<u8>> {
        let listed = account.identifiers.iter();
        listed
            .map(|identifier| identifier.canonical.claim_bytes())
            .collect()
    };
    assert!(names(new).len() < names(old).len() && names(new).is_subset(&names(old)));
    // Losing an identifier changes the account, so its legal holds start keeping the previous
    // revision.
    let placed = |hold: &LegalHold| LegalHold {
        kept_revision: None,
        ..hold.clone()
    };
    let rest = |account: &Account| Account {
        identifiers: Vec::new(),
        legal_holds: account.legal_holds.iter().map(placed).collect(),
        revision: 0,
        update_time: START_TIME,
        ..account.clone()
    };
    assert_eq!(rest(new), rest(old));
}

/// As long as a merge can be undone, data of the merged account is stored beside the survivor, and
/// a deadline says when it is deleted. If the survivor is purged, the data is deleted with it.
fn check_undo_data(view: &MemoryView) {
    let left: BTreeSet<(&AccountId, &AccountId)> = view
        .merge_undo_data()
        .flat_map(|(survivor, remains)| remains.iter().map(move |one| (survivor, &one.account.id)))
        .collect();
    let ends: Vec<&DueKey> = view
        .deadlines()
        .filter(|due| due.action == DueAction::EndMerge)
        .collect();
    for (survivor, id) in &left {
        let account = view.accounts().find(|account| account.id == **id).unwrap();
        assert_eq!(&account.merge.as_ref().unwrap().survivor, *survivor);
        assert_eq!(ends.iter().filter(|due| due.subject == **id).count(), 1);
    }
    for account in view.accounts() {
        let Some(merge) = &account.merge else { continue };
        let can_undo = merge.undo_time.is_some_and(|time| view.log_clock() < time);
        let survivor = view.accounts().find(|one| one.id == merge.survivor).unwrap();
        let is_purged = survivor.state() == AccountState::Deleted;
        assert!(!can_undo || is_purged || left.contains(&(&merge.survivor, &account.id)));
    }
}

/// The states and requests so far. The next plan is checked against them.
struct History {
    realm: Realm,
    /// The rows after each plan. The last entry is the current state.
    views: Vec<MemoryView>,
    wall: Millis,
    effects: BTreeMap<RequestId, u32>,
    applied: Vec<(Request, Outcome)>,
    /// Identifiers in quarantine, each with its former owner and the end of the quarantine. Until
    /// then, only the former owner may take the identifier.
    resting: BTreeMap<Vec<u8>, (AccountId, Millis)>,
}

impl History {
    fn new(config: RealmConfig) -> Self {
        let mut view = MemoryView::default();
        view.tick(START_TIME);
        History {
            realm: Realm {
                id: RealmId::default_realm(),
                number: RealmNumber(1),
                slot_key: [1; 32],
                claim_keys: vec![],
                config,
                revision: 1,
                oldest_normalizer: 1,
                deletion: None,
                session_seed: [0; 16],
                code_generation: 0,
            },
            views: vec![view],
            wall: START_TIME,
            effects: BTreeMap::new(),
            applied: Vec::new(),
            resting: BTreeMap::new(),
        }
    }

    fn current_view(&self) -> &MemoryView {
        self.views.last().expect("there is always a present")
    }

    fn run(&mut self, step: RandomRequest) {
        self.wall = self.wall.plus(step.wait_hours * HOUR_MS);
        let account = AccountId::new(step.account).unwrap();
        let request_id = RequestId::from_parts(START_TIME, [step.request; 10]);
        let (operation, request_id) = match step.operation {
            Operation::Purge { .. } => {
                let deadline = self.deadline(&account, DueAction::PurgeAccount);
                (Operation::Purge { deadline }, None)
            }
            Operation::Lifecycle(Lifecycle::EndRestrictions { .. }) => {
                let deadline = self.deadline(&account, DueAction::EndRestrictions);
                let end = Lifecycle::EndRestrictions { deadline };
                (Operation::Lifecycle(end), None)
            }
            Operation::Lifecycle(Lifecycle::EndMerge { .. }) => {
                let deadline = self.deadline(&account, DueAction::EndMerge);
                (Operation::Lifecycle(Lifecycle::EndMerge { deadline }), None)
            }
            Operation::Identifier(IdentifierOperation::RedeemCode(redemption)) => {
                let seed = seed_of_code(redemption.code.0.parse().unwrap());
                let code = verification_code(&self.realm, &Caller::new("test"), &account, &seed);
                let redeem = IdentifierOperation::RedeemCode(Redemption { code, ..redemption });
                (Operation::Identifier(redeem), Some(request_id))
            }
            operation => (operation, Some(request_id)),
        };
        let request = Request {
            realm: self.realm.number,
            caller: Caller::new("test"),
            actor: Actor {
                reason: "test".into(),
                ..Actor::default()
            },
            request_id,
            account,
            operation,
        };
        let at = self.views.len().saturating_sub(1 + step.stale);
        let evaluation = self.evaluate(&self.views[at], &request);
        let Ok(Evaluation::Propose(plan)) = evaluation else {
            assert!(
                !matches!(evaluation, Err(EvaluateError::Inconsistent(_))),
                "{evaluation:?}"
            );
            return;
        };
        let mut after = self.current_view().clone();
        let applied = after.apply(&plan, self.wall);
        if applied.is_ok() {
            self.check_step(&request, &plan, &after);
            self.applied.push((request, plan.outcome));
        } else {
            assert!(
                step.stale > 0,
                "a guard fails only if rows changed after they were read"
            );
        }
        self.views.push(after);
        self.check_invariants();
    }

    /// The account's deadline for this action, or now if there is none.
    fn deadline(&self, account: &AccountId, action: DueAction) -> Millis {
        let is_it = |due: &&DueKey| due.subject == *account && due.action == action;
        let due = self.current_view().deadlines().find(is_it);
        due.map_or(self.wall, |due| due.deadline)
    }

    fn evaluate(
        &self,
        view: &MemoryView,
        request: &Request,
    ) -> Result<Evaluation, EvaluateError<std::convert::Infallible>> {
        let log_clock = view.log_clock();
        let ctx = Context {
            realm: &self.realm,
            now: self.wall.max(log_clock),
            log_clock,
            doubt: Default::default(),
        };
        evaluate(view, &ctx, request)
    }

    /// Compares the rows before and after a plan.
    fn check_step(&mut self, request: &Request, plan: &Plan, after: &MemoryView) {
        if let Some(id) = request.request_id {
            let effects = self.effects.entry(id).or_default();
            *effects += u32::from(!plan.events.is_empty());
            // A request ID may have had an effect on several accounts, because each account
            // records it.
            assert!(*effects <= ACCOUNTS.len() as u32);
            let key = RequestKey::of(request).unwrap();
            assert!(
                !self.current_view().records().any(|(known, _)| *known == key),
                "a request ran twice"
            );
            assert!(
                after
                    .records()
                    .any(|(known, record)| *known == key && record.outcome == plan.outcome)
            );
        }
        let before = self.current_view();
        for old in before.accounts() {
            let new = after
                .accounts()
                .find(|new| new.id == old.id)
                .expect("accounts never vanish");
            if new == old {
                continue;
            }
            assert_eq!(new.revision, old.revision + 1);
            let is_purged = new.state() == AccountState::Deleted;
            assert!(!is_purged || old.legal_holds.is_empty(), "a held account is kept");
            assert!(new.update_time >= old.update_time);
            assert_eq!(new.create_time, old.create_time);
            let events = plan.events.iter().filter(|event| event.account == new.id);
            let [event] = events.collect::<Vec<_>>()[..] else {
                panic!("{} has not exactly one event", new.id);
            };
            assert_eq!(event.revision, new.revision);
            let is_merge = matches!(event.kind, ChangeKind::Merged | ChangeKind::MergeUndone);
            assert_eq!(event.other_account.is_some(), is_merge);
            if new.id != request.account && !is_merge {
                check_only_identifiers_lost(old, new);
            }
            if old.state() == AccountState::Deleted {
                assert_eq!(event.kind, ChangeKind::IdentifierReleased);
            }
        }
        if matches!(plan.outcome, Outcome::Refused { .. }) {
            assert!(before.accounts().eq(after.accounts()) && before.claims().eq(after.claims()));
        }
        // Quarantines are respected. The log clock decides when they end.
        let log_clock = before.log_clock();
        let mut kinds = plan.events.iter().map(|event| event.kind);
        if kinds.any(|kind| kind == ChangeKind::IdentifierReleased) {
            let is_left = |bytes: &[u8]| after.claims().any(|(claimed, _)| claimed == bytes);
            self.resting.retain(|bytes, _| is_left(bytes));
        }
        for (bytes, claim) in after.claims() {
            match claim.state {
                ClaimState::Quarantined { until } => {
                    self.resting.insert(bytes.to_vec(), (claim.owner.clone(), until));
                }
                ClaimState::Held { .. } => {
                    if let Some((owner, until)) = self.resting.remove(bytes) {
                        assert!(
                            owner == claim.owner || log_clock >= until,
                            "taken before its time"
                        );
                    }
                }
            }
        }
    }

    /// Checks the invariants of the current rows.
    fn check_invariants(&self) {
        let view = self.current_view();
        let mut listed: BTreeMap<Vec<u8>, (&AccountId, bool)> = BTreeMap::new();
        for account in view.accounts() {
            let mut primaries: BTreeMap<IdentifierKind, u32> = BTreeMap::new();
            for identifier in &account.identifiers {
                *primaries.entry(identifier.canonical.kind).or_default() += u32::from(identifier.primary);
                let bytes = identifier.canonical.claim_bytes();
                let other = listed.insert(bytes, (&account.id, identifier.verification.is_some()));
                assert_eq!(other, None, "an identifier belongs to one account");
            }
            assert!(
                primaries.values().all(|count| *count == 1),
                "one primary a kind: {primaries:?}"
            );
            let credentials = view.get::<kind::Credentials>(&account.id).unwrap();
            for passkey in passkey_claims(&credentials.map(|row| row.value).unwrap_or_default()) {
                let other = listed.insert(passkey.claim_bytes(), (&account.id, false));
                assert_eq!(other, None, "a passkey belongs to one account");
            }
            assert!(account.identifiers.is_sorted_by(|a, b| a.canonical < b.canonical));
            if matches!(account.state(), AccountState::Deleted | AccountState::Merged) {
                assert!(account.identifiers.is_empty() && account.display_name.is_empty());
                assert!(
                    view.accounts_with_auxiliary_rows().all(|id| *id != account.id),
                    "credentials and logins are purged"
                );
            }
        }
        let held: BTreeMap<Vec<u8>, (&AccountId, bool)> = view
            .claims()
            .filter_map(|(bytes, claim)| match claim.state {
                ClaimState::Held { verified } => Some((bytes.to_vec(), (&claim.owner, verified))),
                ClaimState::Quarantined { .. } => None,
            })
            .collect();
        assert_eq!(held, listed, "claims and accounts agree");
        let due: BTreeSet<DueKey> = view
            .deadlines()
            .filter(|due| due.action != DueAction::EndMerge)
            .cloned()
            .collect();
        let pending = view.accounts().filter(|account| {
            account.state() == AccountState::PendingDeletion && account.legal_holds.is_empty()
        });
        let purges = pending.map(|account| DueKey {
            deadline: account.deletion.unwrap().purge_time,
            subject: account.id.clone(),
            action: DueAction::PurgeAccount,
        });
        let ends = view.accounts().filter_map(|account| {
            let ends = account.restrictions.iter().filter_map(|one| one.expire_time);
            Some(DueKey {
                deadline: ends.min()?,
                subject: account.id.clone(),
                action: DueAction::EndRestrictions,
            })
        });
        assert_eq!(
            due,
            purges.chain(ends).collect(),
            "each deletion and each temporary restriction has its deadline, and no other is left"
        );
        check_undo_data(view);
        check_held_revisions(view);
    }

    /// A retry of any recorded request gets the same outcome and proposes nothing.
    fn check_random_retry(&self, pick: &Index) {
        let with_id: Vec<_> = self
            .applied
            .iter()
            .filter(|(request, _)| request.request_id.is_some())
            .collect();
        if with_id.is_empty() {
            return;
        }
        let (request, outcome) = with_id[pick.index(with_id.len())];
        match self.evaluate(self.current_view(), request) {
            Ok(Evaluation::Replay(record)) => assert_eq!(record.outcome, *outcome),
            other => panic!("a retry was not recognised: {other:?}"),
        }
    }
}
