//! Encodes a plan (the typed rows that a request writes) as the keys and bytes of a Raft log entry.

use bytes::Bytes;
use holdfast_accounts::{Plan, Row, RowKey};
use holdfast_machine::{ExpectedRowState, Guard, Mutation, Write};
use holdfast_types::{CanonicalIdentifier, RowKind};

use super::{RowView, account, change, claim, encode, indexed, inhabited, realm, row};
use crate::engine::EngineError;
use crate::proto;

/// The mutation to propose for a plan that was evaluated on this view.
///
/// A claim can be stored under more than one key (see [`claim`]). So an absent claim is guarded
/// under every claim key, and an existing one where it was read. Writing a claim deletes it under
/// older keys.
///
/// Three things are added that the account rules need not know about. A guard ensures that the
/// realm's rules and keys have not changed. A realm's first account is recorded (see
/// [`inhabited`]). And the index rows of the written accounts are updated (see [`indexed`]).
pub fn encode_plan(view: &RowView, plan: &Plan) -> Result<Mutation, EngineError> {
    let mut guards = Vec::with_capacity(plan.guards.len() + 1);
    for (row, expect) in &plan.guards {
        match row {
            RowKey::Claim(identifier) => {
                let (_, newest) = view.key(row);
                add_claim_guards(view, identifier, newest, *expect, &mut guards);
            }
            name => guards.push(row::guard(name.kind(), view.key(name).1, *expect)),
        }
    }
    guards.push(realm::guard(view.versioned_realm()));
    let changes = build_mutation(view, plan, &mut guards)?;
    Ok(Mutation { guards, ..changes })
}

/// Encodes the writes of a plan, without guards (preconditions). It is for the leader's sequencer,
/// whose commands need no guards: each takes effect only on the state that it was evaluated on.
pub fn encode_plan_without_guards(view: &RowView, plan: &Plan) -> Result<Mutation, EngineError> {
    build_mutation(view, plan, &mut Vec::new())
}

/// The mutation of a plan, without guards. The guards of search index rows are added to `guards`.
fn build_mutation(view: &RowView, plan: &Plan, guards: &mut Vec<Guard>) -> Result<Mutation, EngineError> {
    let realm = view.realm();
    let creations = view.creation_records();
    let creation = creations.and_then(|creations| creations.creation_to_embed(view, plan));
    let mut writes = Vec::with_capacity(plan.writes.len() + 1);
    for (row, value) in &plan.writes {
        if creation.is_some() && matches!(row, RowKey::Request(_)) {
            continue;
        }
        let (_, key) = view.key(row);
        writes.push(match value {
            Some(value) => row::put(row.kind(), key, encode_row(view, row, value, creation.as_ref())),
            None => row::delete(row.kind(), key),
        });
        if let RowKey::Claim(identifier) = row {
            let older = claim::older_storage_keys(realm, identifier);
            writes.extend(older.map(|key| row::delete(RowKind::Claim, key)));
        }
    }
    if creates_account(plan) && !view.realm_has_had_account()? {
        writes.push(inhabited::write(realm.number));
    }
    if !realm.config.search.is_unused() {
        add_index_rows(view, plan, guards, &mut writes)?;
    }
    let events = plan.events.iter();
    Ok(Mutation {
        request_birth: plan.request_birth,
        guards: Vec::new(),
        writes,
        events: events.map(|event| change::encode(realm.number, event)).collect(),
    })
}

/// Adds the index rows of every account that the plan writes.
fn add_index_rows(
    view: &RowView,
    plan: &Plan,
    guards: &mut Vec<Guard>,
    writes: &mut Vec<Write>,
) -> Result<(), EngineError> {
    for (row, value) in &plan.writes {
        let RowKey::Account(id) = row else { continue };
        let account = match value {
            Some(Row::Account(account)) => Some(account),
            _ => None,
        };
        let changes = indexed::changes(view.stored(), view.realm(), id, account)?;
        guards.push(changes.guard);
        writes.extend(changes.writes);
    }
    Ok(())
}

/// Whether the plan creates an account. Only new accounts have revision 1.
fn creates_account(plan: &Plan) -> bool {
    plan.writes
        .iter()
        .any(|(_, row)| matches!(row, Some(Row::Account(account)) if account.revision == 1))
}

/// Adds the guards (preconditions) for an identifier's claim. `newest` is the key under which the
/// claim would be written.
fn add_claim_guards(
    view: &RowView,
    identifier: &CanonicalIdentifier,
    newest: Bytes,
    expect: ExpectedRowState,
    guards: &mut Vec<Guard>,
) {
    let guard = |key| row::guard(RowKind::Claim, key, expect);
    match expect {
        ExpectedRowState::Absent => {
            guards.push(guard(newest));
            guards.extend(claim::older_storage_keys(view.realm(), identifier).map(guard));
        }
        ExpectedRowState::Stamp(_) => {
            guards.push(guard(view.older_claim_storage_key(identifier).unwrap_or(newest)))
        }
    }
}

/// Encodes a row, and asserts that it is of the same kind as its key. `creation` is the record of
/// the request that created the account, if it is to be embedded in the account's row.
fn encode_row(view: &RowView, name: &RowKey, row: &Row, creation: Option<&proto::Creation>) -> Bytes {
    let fits = match (name, row) {
        (RowKey::Account(id), Row::Account(account)) => *id == account.id,
        (RowKey::Realm(number), Row::Realm(realm)) => *number == realm.number,
        _ => name.kind() == row.kind(),
    };
    assert!(fits, "a plan writes a row under the key of another kind of row");
    let (Row::Account(written), Some(creations)) = (row, view.creation_records()) else {
        return encode(row);
    };
    let creation = match written.revision {
        1 => creation.cloned(),
        _ => creations.retained_creation_record(&written.id),
    };
    account::encode_with_creation_record(written, creation)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use holdfast_accounts::{
        Claim, ClaimState, ImportAction, Outcome, RequestKey, RequestRecord, Versioned, View as _, kind,
    };
    use holdfast_machine::{Body, Command, Reply, State, apply};
    use holdfast_types::{
        Account, AccountId, Caller, ClaimKey, Family, IdentifierKind, Millis, Realm, RealmNumber, RequestId,
        ShardEpoch, ShardId,
    };

    use super::*;
    use crate::engine;
    use crate::memory_store::MemoryStore;
    use crate::overlay::StagedWrites;
    use crate::schema::arbitrary;

    /// The rows of realm 1, whose own row exists.
    fn view(engine: &MemoryStore) -> RowView {
        view_in(engine, &State::new(ShardId(0)))
    }

    fn view_in(engine: &MemoryStore, state: &State) -> RowView {
        let view: Arc<dyn engine::View> = Arc::from(engine.view());
        let realm = realm::read(&*view, RealmNumber(1)).unwrap().unwrap();
        RowView::new(view, Arc::new(realm)).for_write_evaluation(state, 0)
    }

    /// An engine with one realm.
    fn bootstrapped_store() -> (MemoryStore, State) {
        let engine = MemoryStore::default();
        let mut state = State::new(ShardId(0));
        let founded = realm::mutation(&arbitrary::realm(1), ExpectedRowState::Absent);
        assert!(matches!(
            apply_mutation(&engine, &mut state, founded),
            Reply::Applied { .. }
        ));
        (engine, state)
    }

    /// Encodes a plan on this view and applies it.
    fn apply_plan(engine: &MemoryStore, state: &mut State, view: &RowView, plan: &Plan) -> Reply {
        apply_mutation(engine, state, encode_plan(view, plan).unwrap())
    }

    fn apply_mutation(engine: &MemoryStore, state: &mut State, mutation: Mutation) -> Reply {
        let command = Command {
            era: holdfast_types::Era::FIRST,
            epoch: ShardEpoch(1),
            wall: Millis(1),
            body: Body::Mutate(mutation),
        };
        let view = engine.view();
        let mut staged = StagedWrites::new(&*view);
        let reply = apply(state, &mut staged, 1, &command).unwrap();
        engine.write(staged.into_batch());
        reply
    }

    fn plan(guards: Vec<(RowKey, ExpectedRowState)>, writes: Vec<(RowKey, Option<Row>)>) -> Plan {
        let account = AccountId::new("ann").unwrap();
        Plan {
            credentials_ignored: 0,
            guards,
            writes,
            events: Vec::new(),
            outcome: Outcome::Done {
                account,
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
        }
    }

    fn identifier() -> CanonicalIdentifier {
        CanonicalIdentifier {
            kind: IdentifierKind::Email,
            issuer: String::new(),
            text: "a@x".into(),
            normalizer: 1,
        }
    }

    fn claim_row(verified: bool) -> Claim {
        Claim {
            owner: AccountId::new("ann").unwrap(),
            state: ClaimState::Held { verified },
        }
    }

    #[test]
    fn what_a_plan_writes_is_read_back() {
        let (engine, mut state) = bootstrapped_store();
        let mut account = arbitrary::minimal_account("ann");
        // At revision 1, the request's record would be embedded, and have no row of its own.
        account.revision = 2;
        let request = RequestKey {
            home: account.id.clone(),
            request: RequestId::from_parts(Millis(5), [0; 10]),
            caller: Caller::new("c"),
        };
        let outcome = Outcome::Done {
            account: account.id.clone(),
            revision: 1,
            action: None,
        };
        let record = RequestRecord {
            digest: [1; 32],
            outcome,
        };
        let names = [
            RowKey::Account(account.id.clone()),
            RowKey::Claim(identifier()),
            RowKey::Request(request.clone()),
        ];
        let rows = [
            Row::Account(account.clone()),
            Row::Claim(claim_row(true)),
            Row::Request(record.clone()),
        ];
        let create = plan(
            names.clone().map(|name| (name, ExpectedRowState::Absent)).into(),
            names.clone().into_iter().zip(rows.map(Some)).collect(),
        );
        let empty = view(&engine);
        let reply = apply_plan(&engine, &mut state, &empty, &create);
        let Reply::Applied { stamp } = reply else {
            panic!("{reply:?}")
        };
        // The second time, the guards detect that the account exists.
        let again = apply_plan(&engine, &mut state, &empty, &create);
        assert_eq!(again, Reply::GuardFailed { guard: 0 });

        let rows = view(&engine);
        let found = rows.account(&account.id).unwrap().unwrap();
        assert_eq!((found.value, found.stamp), (account.clone(), stamp));
        assert!(rows.has_account(&account.id).unwrap());
        assert_eq!(rows.claim(&identifier()).unwrap().unwrap().value, claim_row(true));
        assert_eq!(
            rows.get::<kind::Request>(&request).unwrap().unwrap().value,
            record
        );
        let stranger = AccountId::new("bob").unwrap();
        let both = rows.accounts(&[stranger, account.id.clone()]).unwrap();
        let value = account.clone();
        assert_eq!(both, [None, Some(Versioned { value, stamp })]);

        let delete = plan(
            names
                .clone()
                .map(|name| (name, ExpectedRowState::Stamp(stamp)))
                .into(),
            names.map(|name| (name, None)).into(),
        );
        let deleted = apply_plan(&engine, &mut state, &rows, &delete);
        assert!(matches!(deleted, Reply::Applied { .. }), "{deleted:?}");
        let rows = view(&engine);
        assert_eq!(rows.account(&account.id).unwrap(), None);
        assert!(!rows.has_account(&account.id).unwrap());
        assert_eq!(rows.claim(&identifier()).unwrap(), None);
        assert_eq!(rows.get::<kind::Request>(&request).unwrap(), None);
    }

    /// A new account contains the record of its request, and keeps it through changes until
    /// requests of that age are refused.
    #[test]
    fn a_retry_finds_the_account_that_it_created() {
        let (engine, mut state) = bootstrapped_store();
        let account = arbitrary::minimal_account("ann");
        let request = RequestKey {
            home: account.id.clone(),
            request: RequestId::from_parts(Millis(5), [0; 10]),
            caller: Caller::new("c"),
        };
        let record = RequestRecord {
            digest: [1; 32],
            outcome: Outcome::Done {
                account: account.id.clone(),
                revision: 1,
                action: Some(ImportAction::Created),
            },
        };
        let write = |account: &Account| {
            let name = RowKey::Account(account.id.clone());
            (name, Some(Row::Account(account.clone())))
        };
        let created = plan(
            vec![(RowKey::Account(account.id.clone()), ExpectedRowState::Absent)],
            vec![
                write(&account),
                (
                    RowKey::Request(request.clone()),
                    Some(Row::Request(record.clone())),
                ),
            ],
        );
        let empty = view_in(&engine, &state);
        let reply = apply_plan(&engine, &mut state, &empty, &created);
        assert!(matches!(reply, Reply::Applied { .. }), "{reply:?}");
        let (family, key) = view(&engine).key(&RowKey::Request(request.clone()));
        assert_eq!(engine.view().get(family, &key).unwrap(), None, "it has no row");

        let found = |state: &State, request: &RequestKey| {
            let found = view_in(&engine, state).get::<kind::Request>(request).unwrap();
            found.map(|found| found.value)
        };
        let other = RequestKey {
            caller: Caller::new("d"),
            ..request.clone()
        };
        let changed = Account {
            revision: 2,
            ..account.clone()
        };
        let update = plan(vec![], vec![write(&changed)]);
        let change = |state: &mut State| {
            let rows = view_in(&engine, state);
            assert!(rows.account(&account.id).unwrap().is_some());
            let reply = apply_plan(&engine, state, &rows, &update);
            assert!(matches!(reply, Reply::Applied { .. }), "{reply:?}");
        };
        for _ in 0..2 {
            assert_eq!(found(&state, &request), Some(record.clone()));
            assert_eq!(found(&state, &other), None, "another caller's request");
            change(&mut state);
        }
        state.request_floor = Millis(6);
        change(&mut state);
        assert_eq!(found(&state, &request), None);
    }

    /// A claim written before its key was rotated is found, is guarded under its old key, and moves
    /// when it is written.
    #[test]
    fn claims_outlive_a_rotation_of_their_key() {
        let (engine, mut state) = bootstrapped_store();
        let name = || RowKey::Claim(identifier());
        let put = |expect, verified| {
            plan(
                vec![(name(), expect)],
                vec![(name(), Some(Row::Claim(claim_row(verified))))],
            )
        };
        let under_the_old = view(&engine);
        let first = apply_plan(
            &engine,
            &mut state,
            &under_the_old,
            &put(ExpectedRowState::Absent, false),
        );
        assert!(matches!(first, Reply::Applied { .. }), "{first:?}");
        let old = claim::key(
            under_the_old.realm(),
            claim::newest_hmac_key(under_the_old.realm()),
            &identifier(),
        );

        let before = under_the_old.versioned_realm();
        let mut rotated = before.value.clone();
        rotated.claim_keys.push(ClaimKey { id: 2, key: [8; 32] });
        let changed = apply_mutation(&engine, &mut state, realm::change(before, &rotated));
        assert!(matches!(changed, Reply::Applied { .. }), "{changed:?}");
        let rows = view(&engine);
        // `Absent` means absent under every claim key.
        let refused = apply_plan(&engine, &mut state, &rows, &put(ExpectedRowState::Absent, true));
        assert_eq!(refused, Reply::GuardFailed { guard: 1 });

        let stamp = rows.claim(&identifier()).unwrap().unwrap().stamp;
        let moved = apply_plan(
            &engine,
            &mut state,
            &rows,
            &put(ExpectedRowState::Stamp(stamp), true),
        );
        assert!(matches!(moved, Reply::Applied { .. }), "{moved:?}");
        let rows = view(&engine);
        assert_eq!(engine.view().get(Family::Claim, &old).unwrap(), None);
        let found = rows.claim(&identifier()).unwrap().unwrap();
        assert_eq!(found.value, claim_row(true));

        let delete = plan(
            vec![(name(), ExpectedRowState::Stamp(found.stamp))],
            vec![(name(), None)],
        );
        let deleted = apply_plan(&engine, &mut state, &rows, &delete);
        assert!(matches!(deleted, Reply::Applied { .. }), "{deleted:?}");
        assert_eq!(view(&engine).claim(&identifier()).unwrap(), None);
    }

    fn create(id: &str) -> Plan {
        let account = arbitrary::minimal_account(id);
        let name = || RowKey::Account(account.id.clone());
        plan(
            vec![(name(), ExpectedRowState::Absent)],
            vec![(name(), Some(Row::Account(account.clone())))],
        )
    }

    /// The same realm with another rule for emails.
    fn with_other_email_rule(realm: &Realm) -> Realm {
        let mut realm = realm.clone();
        realm.revision += 1;
        let folded = &mut realm.config.email_local_part_case_insensitive;
        *folded = !*folded;
        realm
    }

    #[test]
    fn what_was_evaluated_under_other_rules_has_no_effect() {
        let (engine, mut state) = bootstrapped_store();
        let evaluated = view(&engine);
        let before = evaluated.versioned_realm();
        let changed = apply_mutation(
            &engine,
            &mut state,
            realm::change(before, &with_other_email_rule(&before.value)),
        );
        assert!(matches!(changed, Reply::Applied { .. }), "{changed:?}");
        let late = apply_plan(&engine, &mut state, &evaluated, &create("ann"));
        assert_eq!(late, Reply::GuardFailed { guard: 1 });
        let again = apply_plan(&engine, &mut state, &view(&engine), &create("ann"));
        assert!(matches!(again, Reply::Applied { .. }), "{again:?}");
    }

    /// Both the change of a rule that affects claim keys and the first create were evaluated on an
    /// empty realm. The create is applied first.
    #[test]
    fn claims_are_not_renamed_once_there_was_an_account() {
        let (engine, mut state) = bootstrapped_store();
        let evaluated = view(&engine);
        let before = evaluated.versioned_realm();
        // Two concurrent first creates do not conflict.
        for id in ["ann", "bob"] {
            let created = apply_plan(&engine, &mut state, &evaluated, &create(id));
            assert!(matches!(created, Reply::Applied { .. }), "{created:?}");
        }
        let renames = realm::change(before, &with_other_email_rule(&before.value));
        assert_eq!(
            apply_mutation(&engine, &mut state, renames),
            Reply::GuardFailed { guard: 1 }
        );
        // Other rules may still change, and a later create does not record the realm again.
        let rows = view(&engine);
        let mut longer = rows.realm().clone();
        longer.config.quarantine_ms += 1;
        let changed = apply_mutation(
            &engine,
            &mut state,
            realm::change(rows.versioned_realm(), &longer),
        );
        assert!(matches!(changed, Reply::Applied { .. }), "{changed:?}");
        assert_eq!(
            encode_plan(&view(&engine), &create("cid")).unwrap().writes.len(),
            1
        );
    }
}
