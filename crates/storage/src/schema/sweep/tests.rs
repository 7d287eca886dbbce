//! Indexes that are built, dropped and built again while accounts change.

use std::sync::Arc;

use holdfast_accounts::{Outcome, Plan, Row, RowKey, Search, SearchPredicate, View as _};
use holdfast_machine::{Body, Command, Reply, State, apply};
use holdfast_types::{Account, AccountState, Deletion, Millis, SearchField, ShardEpoch, ShardId};

use super::*;
use crate::engine::{self, Direction};
use crate::memory_store::MemoryStore;
use crate::overlay::StagedWrites;
use crate::schema::arbitrary::{self, hex};
use crate::schema::{RowView, encode_plan, index};

const REALM: RealmNumber = RealmNumber(1);

/// One replica.
struct Replica {
    engine: MemoryStore,
    state: State,
}

impl Replica {
    fn new() -> Self {
        let mut replica = Replica {
            engine: MemoryStore::default(),
            state: State::new(ShardId(0)),
        };
        assert!(replica.apply(realm::mutation(&arbitrary::realm(1), ExpectedRowState::Absent)));
        replica
    }

    /// Whether the mutation took effect.
    fn apply(&mut self, mutation: Mutation) -> bool {
        let command = Command {
            era: holdfast_types::Era::FIRST,
            epoch: ShardEpoch(1),
            wall: Millis(1),
            body: Body::Mutate(mutation),
        };
        let view = self.engine.view();
        let mut staged = StagedWrites::new(&*view);
        let reply = apply(&mut self.state, &mut staged, 1, &command).unwrap();
        self.engine.write(staged.into_batch());
        matches!(reply, Reply::Applied { .. })
    }

    fn view(&self) -> Arc<dyn engine::View> {
        Arc::from(self.engine.view())
    }

    fn realm(&self) -> Versioned<Realm> {
        realm::read(&*self.view(), REALM).unwrap().unwrap()
    }

    fn declare_indexes(&mut self, fields: &[&str]) {
        let before = self.realm();
        let mut after = before.value.clone();
        let fields = fields.iter().map(|name| SearchField::named(name).unwrap());
        after.config.search.declare(fields.collect());
        assert!(self.apply(realm::change(&before, &after)));
    }

    /// The plan that stores the account as it is.
    fn plan(&self, account: &Account) -> Mutation {
        let rows = RowView::new(self.view(), Arc::new(self.realm()));
        let name = RowKey::Account(account.id.clone());
        let stored = rows.account(&account.id).unwrap();
        let expect = stored.map_or(ExpectedRowState::Absent, |row| ExpectedRowState::Stamp(row.stamp));
        let plan = Plan {
            credentials_ignored: 0,
            guards: vec![(name.clone(), expect)],
            writes: vec![(name, Some(Row::Account(account.clone())))],
            events: Vec::new(),
            outcome: Outcome::Done {
                account: account.id.clone(),
                revision: 2,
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
        encode_plan(&rows, &plan).unwrap()
    }

    fn store(&mut self, account: &Account) {
        let mutation = self.plan(account);
        assert!(self.apply(mutation));
    }

    /// The next round of index building, with only one batch of accounts.
    fn round(&self) -> Option<IndexSweepBatch> {
        list_next_batches(&*self.view(), REALM, 1).unwrap()
    }

    /// The mutation that indexes the next batch of accounts.
    fn step(&self) -> Option<Mutation> {
        let round = self.round()?;
        let step = step(&*self.view(), &round.realm, &round.portions[0]).unwrap()?;
        Some(step.mutation)
    }

    /// Applies the round's steps in reverse order, and then the mutation that ends the round.
    fn run_round(&mut self, round: IndexSweepBatch) {
        for portion in round.portions.iter().rev() {
            let mut rest = &portion[..];
            while !rest.is_empty() {
                let step = step(&*self.view(), &round.realm, rest).unwrap().unwrap();
                assert!(self.apply(step.mutation));
                rest = &rest[step.visited..];
            }
        }
        assert!(self.apply(round.end));
    }

    fn sweep(&mut self) {
        while let Some(round) = round(&*self.view(), REALM).unwrap() {
            self.run_round(round);
        }
    }

    fn sweep_percent(&self) -> u32 {
        percent(&*self.view(), &self.realm().value).unwrap()
    }

    /// The number of rows in the family of the indexes.
    fn rows(&self) -> usize {
        let all = std::ops::Bound::Unbounded;
        self.view()
            .scan(Family::Search, all, all, Direction::Forward)
            .count()
    }

    fn search_ids(&self, prefix: &str) -> Vec<String> {
        let search = Search {
            field: SearchField::DisplayName,
            states: [AccountState::Active, AccountState::PendingDeletion].into(),
            wanted: SearchPredicate::Prefix(prefix.into()),
        };
        let view = self.view();
        let found = index::find(&*view, REALM, &search, None);
        found
            .map(|row| row.unwrap().account.as_str().to_owned())
            .collect()
    }
}

fn named_account(id: &str, name: &str) -> Account {
    Account {
        revision: 2,
        display_name: name.into(),
        ..arbitrary::minimal_account(id)
    }
}

fn purged_account(id: &str) -> Account {
    let deletion = Deletion {
        request_time: Millis(1),
        purge_time: Millis(2),
        purged: true,
    };
    Account {
        deletion: Some(deletion),
        ..named_account(id, "")
    }
}

fn guarded_accounts(step: &Mutation) -> usize {
    let guards = step.guards.iter();
    guards.filter(|guard| guard.family == Family::Account).count()
}

#[test]
fn golden_bytes() {
    assert_eq!(hex(&key(RealmNumber(7))), "000000007800000007");
    let last = AccountId::new("ann").unwrap();
    assert_eq!(hex(&encode(&last)), "0a03616e6e");
    assert_eq!(decode(encode(&last)), Ok(last.clone()));
    assert!(decode(Bytes::new()).is_err());
    assert_eq!(
        hex(&indexed::key(RealmNumber(7), &last)),
        "000000006100000007616e6e"
    );
    let entries = [Bytes::from_static(b"a"), Bytes::from_static(b"b")].into();
    assert_eq!(hex(&indexed::encode(&entries)), "0a01610a0162");
    assert_eq!(indexed::decode(indexed::encode(&entries)), Ok(entries));
}

#[test]
fn an_account_costs_one_write_if_there_is_no_index() {
    let replica = Replica::new();
    let plan = replica.plan(&named_account("a", "Ann"));
    assert_eq!((plan.writes.len(), plan.guards.len()), (1, 2));
}

#[test]
fn an_index_is_built_while_accounts_change() {
    let mut replica = Replica::new();
    for id in ["a", "b", "c"] {
        replica.store(&named_account(id, "Ann"));
    }
    replica.declare_indexes(&["display_name"]);
    let outdated = replica.step().unwrap();
    assert_eq!(guarded_accounts(&outdated), 3);
    replica.store(&named_account("b", "Bob"));
    replica.store(&named_account("d", "Ann"));
    assert!(!replica.apply(outdated), "it would bring back the old name");

    let next = replica.step().unwrap();
    assert_eq!(guarded_accounts(&next), 2, "b and d have their rows already");
    let twin = next.clone();
    assert!(replica.apply(next));
    assert!(!replica.apply(twin), "another leader has made this step");
    assert!(replica.realm().value.config.search.ready.is_empty());
    replica.sweep();
    assert_eq!(replica.realm().value.config.search.ready.len(), 1);
    assert_eq!(replica.realm().value.revision, 1);
    assert_eq!(replica.search_ids("ann"), ["a", "c", "d"]);
    assert_eq!(replica.search_ids("b"), ["b"]);
    replica.store(&named_account("a", "Bea"));
    assert_eq!(replica.search_ids("b"), ["a", "b"]);
}

#[test]
fn nothing_of_a_purged_account_remains() {
    let mut replica = Replica::new();
    replica.store(&named_account("a", "Ann Lee"));
    replica.store(&named_account("b", "Bob"));
    replica.declare_indexes(&["display_name"]);
    let late = replica.step().unwrap();
    replica.store(&purged_account("b"));
    assert!(!replica.apply(late));
    replica.sweep();
    assert_eq!(replica.rows(), 3, "two words and their list");
    replica.store(&purged_account("a"));
    assert_eq!(replica.rows(), 0);
}

#[test]
fn a_dropped_index_leaves_no_rows_and_can_be_declared_again() {
    let mut replica = Replica::new();
    replica.declare_indexes(&["display_name", "create_time"]);
    replica.sweep();
    for id in ["a", "b", "c"] {
        replica.store(&named_account(id, "Ann"));
    }
    assert_eq!(replica.rows(), 9);
    replica.declare_indexes(&["create_time"]);
    // An account that changes before the sweep loses its rows of the dropped index at once.
    replica.store(&named_account("a", "Bea"));
    replica.declare_indexes(&["create_time", "display_name"]);
    assert_eq!(replica.realm().value.config.search.ready.len(), 1);
    replica.sweep();
    assert_eq!(replica.search_ids(""), ["b", "c", "a"]);

    replica.declare_indexes(&[]);
    replica.store(&named_account("d", "Dan"));
    replica.store(&purged_account("c"));
    replica.sweep();
    assert_eq!(replica.rows(), 0);
    assert!(replica.realm().value.config.search.is_unused());
}

#[test]
fn a_sweep_begins_again_when_the_indexes_change() {
    let mut replica = Replica::new();
    for number in 0..BATCH_ACCOUNTS_MAX + 10 {
        replica.store(&named_account(&format!("a{number}"), "Ann"));
    }
    replica.declare_indexes(&["display_name"]);
    assert_eq!(replica.sweep_percent(), 0);
    let step = replica.step().unwrap();
    assert_eq!(guarded_accounts(&step), BATCH_ACCOUNTS_MAX);
    let (first, twin) = (replica.round().unwrap(), replica.round().unwrap());
    replica.run_round(first);
    assert!(!replica.apply(twin.end), "another leader has ended this round");
    let outdated = replica.round().unwrap();
    let done = replica.sweep_percent();
    assert!((80..100).contains(&done), "{done}");
    replica.declare_indexes(&["create_time"]);
    let late = super::step(&*replica.view(), &outdated.realm, &outdated.portions[0]);
    assert!(late.unwrap().is_none());
    assert!(!replica.apply(outdated.end));
    assert_eq!(guarded_accounts(&replica.step().unwrap()), BATCH_ACCOUNTS_MAX);
    replica.sweep();
    assert_eq!(replica.rows(), 2 * (BATCH_ACCOUNTS_MAX + 10));
}
