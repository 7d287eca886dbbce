//! Tests random jobs of transfers, mixed with other callers, against a model of the balances. The
//! code under test finds the tied changes, builds the atomic groups and orders them. The model then
//! applies each atomic group, as one transaction would.

use holdfast_accounts::{ChangeEvent, ChangeKind};
use holdfast_storage::schema::bootstrap::realm_with_new_keys;
use holdfast_types::{AccountId, Actor, Millis, RealmId, RequestId, Stamp};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::blame::JobChangeTracker;
use crate::survey::{BackupRowsToRead, Event};
use crate::ties::RevertDependencies;
use crate::timeline::Entry;
use crate::{Change, Edit, Field, Job, atomic_groups};

const ACCOUNT_COUNT: usize = 5;
const JOB_ACTOR: &str = "job";
const BALANCE: Field = Field::Text("display_name");

type Balances = [i64; ACCOUNT_COUNT];

/// One request in a log entry of its own. Without `from`, it is a deposit.
#[derive(Debug, Clone, Copy)]
struct Payment {
    is_of_job: bool,
    from: Option<usize>,
    to: usize,
    amount: i64,
}

/// The requests so far, each with its actor and the balances that it left.
#[derive(Clone)]
struct Log(Vec<(&'static str, Balances)>);

fn value(balance: i64) -> Option<Value> {
    Some(Value::Text(balance.to_string()))
}

fn balance(value: Option<&Value>) -> i64 {
    let Some(Value::Text(text)) = value else {
        panic!("a balance is a text");
    };
    text.parse().unwrap()
}

impl Log {
    fn from_payments(payments: &[Payment]) -> Self {
        let mut log = Log(vec![("bank", [0; ACCOUNT_COUNT])]);
        for payment in payments {
            let mut after = log.balances();
            after[payment.to] += payment.amount;
            if let Some(from) = payment.from {
                after[from] -= payment.amount;
            }
            log.0
                .push((if payment.is_of_job { JOB_ACTOR } else { "shop" }, after));
        }
        log
    }

    fn balances(&self) -> Balances {
        self.0.last().unwrap().1
    }

    /// The request at this index, as the timeline of each account that it has changed shows it.
    fn entries(&self, index: usize) -> Vec<(usize, Entry)> {
        let ((_, before), (actor, after)) = (self.0[index - 1], self.0[index]);
        let time = Millis(index as u64);
        let event = |account: usize| ChangeEvent {
            kind: ChangeKind::Updated,
            account: AccountId::new(format!("a{account}")).unwrap(),
            revision: time.0,
            fields: vec![BALANCE.name_in_change_events()],
            identifier_kinds: Vec::new(),
            actor: Actor {
                actor: actor.into(),
                ..Actor::default()
            },
            caller: None,
            request_id: Some(RequestId::from_parts(time, [0; 10])),
            previous: None,
            other_account: None,
            items: Vec::new(),
            login: None,
        };
        let entry = |account: usize| Entry {
            index: time.0,
            events: vec![Event {
                value: event(account),
                stamp: Stamp::earliest_in_first_era(time),
            }],
            changes: vec![Change::planned(
                BALANCE,
                value(before[account]),
                value(after[account]),
            )],
            ..Entry::default()
        };
        let changed = (0..ACCOUNT_COUNT).filter(|account| before[*account] != after[*account]);
        changed.map(|account| (account, entry(account))).collect()
    }

    fn plans(&self) -> Vec<Plan> {
        let realm = realm_with_new_keys(RealmId::default_realm()).unwrap();
        let job = Job {
            actor: Some(JOB_ACTOR.into()),
            ..Job::default()
        };
        let requests = Vec::from_iter((1..self.0.len()).map(|index| self.entries(index)));
        let (mut ties, mut wanted) = (RevertDependencies::default(), BackupRowsToRead::default());
        for request in &requests {
            let events = Vec::from_iter(request.iter().map(|(_, entry)| entry.events[0].clone()));
            ties.record_atomic_requests((&realm, &job), &events, &[], &mut wanted)
                .unwrap();
        }
        let plan = |account: usize| {
            let mut blame = JobChangeTracker::new(&job, &realm, &ties, format!("a{account}"), Millis(1_000));
            let own = requests.iter().flatten().filter(|(of, _)| *of == account);
            own.for_each(|(_, entry)| blame.add_entry(entry));
            let now = BTreeMap::from([(BALANCE, value(self.balances()[account]).unwrap())]);
            Plan {
                edit: Edit {
                    account: format!("a{account}"),
                    changes: blame.build_reverting_changes(now),
                    ..Edit::default()
                },
                account: Default::default(),
                last_item_event: None,
                is_new: false,
                last_event: Millis(0),
                tied_sets: blame.tied_sets,
            }
        };
        (0..ACCOUNT_COUNT).map(plan).collect()
    }

    /// Undoes the job, and is killed after this many requests. Returns whether it saw a conflict.
    fn undo(&mut self, requests_max: usize) -> bool {
        let mut plans = self.plans();
        let atomic_groups = atomic_groups::build_atomic_groups(&mut plans);
        let (mut run, end) = (
            RevertScheduler::new(&mut plans, &atomic_groups),
            self.0.len() + requests_max,
        );
        while let Some((_, number)) = run.ready.pop().filter(|_| self.0.len() < end) {
            let outcome = run.find_conflict(number).map_or(Outcome::Done, Outcome::Left);
            if outcome == Outcome::Done {
                let mut after = self.balances();
                for (account, positions) in &run.open[&number].0 {
                    for change in positions.iter().map(|at| &run.plans[*account].edit.changes[*at]) {
                        assert_eq!(balance(change.from.as_ref()), after[*account], "a stale step");
                        after[*account] = balance(change.to.as_ref());
                    }
                }
                self.0.push(("undo", after));
            }
            run.record_outcome(number, &outcome, &BTreeMap::new());
        }
        let mut changes = plans.iter().flat_map(|plan| &plan.edit.changes);
        changes.any(|change| change.outcome != Outcome::Done)
    }
}

/// The job only transfers. Others also make deposits. The amounts are so small that balances often
/// return to earlier values by chance.
fn payments() -> impl Strategy<Value = Vec<Payment>> {
    let payment = (
        prop::bool::weighted(0.8),
        0..ACCOUNT_COUNT,
        0..ACCOUNT_COUNT,
        1..4_i64,
    );
    let payment = payment.prop_map(|(is_of_job, from, to, amount)| Payment {
        is_of_job: is_of_job && from != to,
        from: Some(from).filter(|from| *from != to),
        to,
        amount,
    });
    prop::collection::vec(payment, 1..12)
}

/// The same payments with powers of two as amounts, so that no sum of others equals an amount.
fn with_distinct_amounts(payments: Vec<Payment>) -> Vec<Payment> {
    let with_amount = |(at, payment): (usize, Payment)| Payment {
        amount: 1 << at,
        ..payment
    };
    payments.into_iter().enumerate().map(with_amount).collect()
}

const UNLIMITED_REQUESTS: usize = 100;

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 500,
        failure_persistence: None,
        rng_seed: RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn every_request_of_an_undo_keeps_the_sum(payments in payments(), killed_after in 0..4_usize) {
        let mut log = Log::from_payments(&payments);
        let (sum, known) = (log.balances().iter().sum::<i64>(), log.0.len());
        log.undo(killed_after);
        log.undo(UNLIMITED_REQUESTS);
        for (_, balances) in &log.0[known..] {
            prop_assert_eq!(balances.iter().sum::<i64>(), sum);
        }
    }

    #[test]
    fn a_job_that_ran_alone_goes_back_whole(payments in payments().prop_map(with_distinct_amounts)) {
        let mut log = Log::from_payments(&Vec::from_iter(payments.into_iter().filter(|one| one.is_of_job)));
        prop_assert!(!log.undo(UNLIMITED_REQUESTS));
        prop_assert_eq!(log.balances(), [0; ACCOUNT_COUNT]);
    }

    #[test]
    fn only_whole_transfers_of_the_job_go_back(payments in payments().prop_map(with_distinct_amounts)) {
        let mut log = Log::from_payments(&payments);
        let known = log.0.len();
        let has_conflict = log.undo(UNLIMITED_REQUESTS);
        let mut left = payments;
        for pair in log.0[known - 1..].windows(2) {
            let is_reversed = |one: &Payment| {
                let change = Log::from_payments(&[*one]).balances();
                one.is_of_job && (0..ACCOUNT_COUNT).all(|at| pair[0].1[at] - pair[1].1[at] == change[at])
            };
            left.remove(left.iter().position(is_reversed).expect("it reverses one transfer"));
        }
        prop_assert_eq!(has_conflict, left.iter().any(|one| one.is_of_job));
    }

    #[test]
    fn a_killed_undo_ends_the_same_when_repeated(
        payments in payments().prop_map(with_distinct_amounts),
        killed_after in 0..4_usize,
    ) {
        let mut whole = Log::from_payments(&payments);
        let mut killed = whole.clone();
        killed.undo(killed_after);
        prop_assert_eq!(killed.undo(UNLIMITED_REQUESTS), whole.undo(UNLIMITED_REQUESTS));
        prop_assert_eq!((killed.balances(), killed.0.len()), (whole.balances(), whole.0.len()));
    }
}
