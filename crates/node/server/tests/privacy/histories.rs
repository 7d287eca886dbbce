//! Random histories of erasures, holds, merges, restores and copies. Only the first state comes
//! from a node. After that, the account rules work on the states directly, so a history takes
//! milliseconds. `HOLDFAST_HISTORIES` chooses how many there are.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use holdfast_accounts::{
    Context, Evaluation, Lifecycle, Operation, Outcome, Request, evaluate, find_final_survivor,
};
use holdfast_backup::{BackupError, Generations, Keys, Ledger, LedgerCopier, Place};
use holdfast_consensus::{AmendableState, NewCluster, PeerAddresses, Survivor};
use holdfast_machine::Body;
use holdfast_restore::{Origin, Preflight, Purpose, RestoreOptions};
use holdfast_storage::engine::Engine;
use holdfast_storage::schema::{self, RowView, ledger};
use holdfast_storage_testing::faulty::FaultyDisk;
use holdfast_types::{AccountId, AccountState, Actor, Caller, Clock, ClusterId, Millis, ShardId, SplitMix64};
use uuid::Uuid;

use super::ClockAhead;
use super::site::{LedgerCluster, account_name};

const PEOPLE: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];

/// How far the erasure of an account, or of its survivor, has progressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ErasureStage {
    Active,
    Pending,
    Gone,
}

/// A cluster, or its state at an earlier point in time.
#[derive(Clone)]
struct ClusterState {
    id: Uuid,
    disk: FaultyDisk,
    place: PathBuf,
}

impl ClusterState {
    fn engine(&self) -> Arc<dyn Engine> {
        Arc::new(self.disk.open().unwrap())
    }

    async fn open(&self) -> AmendableState {
        AmendableState::of_survivor(self.engine(), ShardId(0))
            .await
            .unwrap()
    }

    async fn checkpoint_copy(&self) -> ClusterState {
        let path = crate::common::new_uuid().to_string();
        self.engine().checkpoint(Path::new(&path)).await.unwrap();
        let disk = self.disk.restore_checkpoint(Path::new(&path), 1).unwrap();
        ClusterState { disk, ..self.clone() }
    }

    /// For each person: the erasure stage, and whether there is a legal hold.
    async fn erasure_stages(&self) -> Vec<(ErasureStage, bool)> {
        let rows = realm_rows(&self.open().await);
        let fate = |id: &str| {
            let holder = find_final_survivor(&rows, &AccountId::new(id).unwrap())
                .unwrap()
                .unwrap();
            let stage = match holder.state() {
                AccountState::Deleted => ErasureStage::Gone,
                AccountState::PendingDeletion => ErasureStage::Pending,
                _ => ErasureStage::Active,
            };
            (stage, !holder.legal_holds.is_empty())
        };
        PEOPLE.map(fate).into()
    }
}

fn realm_rows(state: &AmendableState) -> RowView {
    let realm = schema::realm::all(&*state.view()).next().unwrap().unwrap();
    RowView::new(state.view(), Arc::new(realm)).for_write_evaluation(state.state(), 0)
}

fn open_location(place: &Path) -> Place {
    Place::create(place.to_str().unwrap()).unwrap()
}

/// Evaluates and applies an operation as the sequencer does. Returns whether the account rules
/// allowed it.
async fn apply_operation(
    state: &mut AmendableState,
    account: &str,
    operation: Operation,
    now: Millis,
) -> bool {
    let rows = realm_rows(state);
    let request = Request {
        realm: rows.realm().number,
        caller: Caller::new("test"),
        actor: Actor {
            reason: "asked".into(),
            ..Actor::default()
        },
        request_id: None,
        account: AccountId::new(account).unwrap(),
        operation,
    };
    let context = Context {
        realm: rows.realm(),
        now,
        log_clock: state.state().stamp.millis(),
        doubt: Default::default(),
    };
    let Ok(Evaluation::Propose(plan)) = evaluate(&rows, &context, &request) else {
        return false;
    };
    if matches!(plan.outcome, Outcome::Refused { .. }) || plan.writes.is_empty() {
        return false;
    }
    let mut mutation = schema::encode_plan_without_guards(&rows, &plan).unwrap();
    mutation.extend(
        ledger::append(
            rows.stored(),
            plan.erasures.iter().map(|one| (Some(rows.realm()), one)),
        )
        .unwrap(),
    );
    state.apply(Body::Mutate(mutation), now).await.unwrap();
    true
}

/// A clock that stands still at this time.
struct FixedClock(Millis);

impl holdfast_restore::RestoreHost for FixedClock {
    fn now(&self) -> Millis {
        self.0
    }

    /// The restore computes the initial state of the new cluster in this engine.
    fn scratch(&mut self) -> Result<holdfast_restore::ScratchStore, BackupError> {
        Ok(holdfast_restore::ScratchStore {
            engine: Arc::new(FaultyDisk::new(0).open()?),
            guard: Box::new(()),
        })
    }
}

struct History {
    random: SplitMix64,
    folder: tempfile::TempDir,
    now: Millis,
    /// Whether a replaced cluster goes on serving for a while, as one of an earlier release would.
    is_side_by_side: bool,
    /// A log of the history, for the message of a failure.
    told: Vec<String>,
    /// The states of the clusters that have served.
    moments: Vec<ClusterState>,
    /// For each cluster: whether it has served.
    has_served: BTreeMap<String, bool>,
    /// The clusters whose role the operator has already stated in a restore, so no later restore
    /// may ask about them.
    answered: BTreeSet<String>,
    places: BTreeSet<PathBuf>,
    /// For each person, the representative of all people with whom a serving cluster has ever
    /// merged them.
    groups: Vec<usize>,
    /// The people for whom a serving cluster has received a deletion or purge request.
    erased: BTreeSet<usize>,
    purged: BTreeSet<usize>,
}

impl History {
    fn random_below(&mut self, bound: usize) -> usize {
        self.random.below(bound as u64) as usize
    }

    /// Makes some changes, and records them as the leader would.
    async fn make_changes(&mut self, cluster: &ClusterState, counts: bool) {
        let mut state = cluster.open().await;
        for _ in 0..self.random_below(5) {
            let (who, other, kind) = (
                self.random_below(PEOPLE.len()),
                self.random_below(4),
                self.random_below(10),
            );
            let case_reference = "case".to_owned();
            let operation = match kind {
                0 | 1 => Operation::Delete { etag: None },
                2 | 3 => Operation::Undelete { etag: None },
                4 => Operation::Lifecycle(Lifecycle::PurgeNow { etag: None }),
                5 => Operation::Lifecycle(Lifecycle::PlaceLegalHold { case_reference }),
                6 => Operation::Lifecycle(Lifecycle::LiftLegalHold { case_reference }),
                // Half of the people are never merged, so their expected state is known exactly.
                7 | 8 if who < 4 => Operation::Lifecycle(Lifecycle::MergeAccount {
                    merged: AccountId::new(PEOPLE[other]).unwrap(),
                    key_seed: None,
                    keep_survivor_values: true,
                    shared_items: None,
                }),
                _ => Operation::Lifecycle(Lifecycle::UndoMerge),
            };
            let (text, is_merge) = (format!("{operation:?}"), matches!(kind, 7 | 8) && who < 4);
            self.now = self.now.plus(1_000);
            if !apply_operation(&mut state, PEOPLE[who], operation, self.now).await {
                continue;
            }
            self.told.push(format!(
                "{}: {} {text}",
                cluster.id.as_u128() % 1_000,
                PEOPLE[who]
            ));
            if counts {
                self.erased.extend(matches!(kind, 0 | 1 | 4).then_some(who));
                self.purged.extend((kind == 4).then_some(who));
                let (from, to) = (self.groups[other], self.groups[who]);
                self.groups
                    .iter_mut()
                    .filter(|one| is_merge && **one == from)
                    .for_each(|one| *one = to);
            }
        }
        self.record_ledger(cluster, &mut state).await;
        drop(state);
        if counts {
            self.moments.push(cluster.checkpoint_copy().await);
            self.told.push(format!("moment {}", self.moments.len() - 1));
        }
    }

    async fn record_ledger(&self, cluster: &ClusterState, state: &mut AmendableState) {
        let ledger = Ledger::new(&open_location(&cluster.place), &cluster.id.to_string());
        let last = LedgerCopier::default()
            .copy(&ledger, &*state.view(), self.now, None)
            .await
            .unwrap();
        let mut stages = ledger::stages(&*state.view()).unwrap();
        (stages.value.recorded, stages.value.is_kept) = (last, true);
        state
            .apply(Body::Mutate(stages.mutation()), self.now)
            .await
            .unwrap();
        // No restore has to wait until the cluster counts as stopped.
        for ledger in fs::read_dir(&cluster.place).unwrap() {
            if let Ok(end) = File::open(ledger.unwrap().path().join("end.json")) {
                end.set_modified(SystemTime::UNIX_EPOCH).unwrap();
            }
        }
    }

    /// Restores a random earlier state, and answers each question truthfully. `None`: the operator
    /// would have to choose another point in time.
    async fn restore(
        &mut self,
        live: &ClusterState,
        purpose: Option<Purpose>,
        counts: bool,
    ) -> Option<ClusterState> {
        let (at, number) = (
            self.random_below(self.moments.len()),
            self.has_served.len() as u128,
        );
        let from = self.moments[at].clone();
        let is_new_place = purpose == Some(Purpose::Copy)
            || (purpose.is_some() && !self.is_side_by_side && self.random_below(2) == 0);
        let place = if is_new_place {
            self.folder.path().join(number.to_string())
        } else {
            live.place.clone()
        };
        let new = NewCluster {
            cluster_id: ClusterId(Uuid::from_u128(number)),
            node_id: 1,
            addresses: PeerAddresses::default(),
        };
        let mut order = RestoreOptions {
            purpose,
            new_place: Some(open_location(&place).shown().to_owned()),
            archives_with: Some(None),
            ..RestoreOptions::new(new)
        };
        self.told.push(format!(
            "{number} from moment {at}: {purpose:?}, serves: {counts}, new place: {is_new_place}"
        ));
        loop {
            self.now = self.now.plus(1_000);
            let made = ClusterState {
                id: order.new.cluster_id.0,
                place: place.clone(),
                ..from.checkpoint_copy().await
            };
            match Box::pin(self.try_restore(&order, &from, &made)).await {
                Ok(()) => {
                    self.record_restored(&order, &made, counts);
                    return Some(made);
                }
                Err(error) if self.resolve_refusal(&mut order, &error) => {}
                Err(_) => return None,
            }
        }
    }

    async fn try_restore(
        &mut self,
        order: &RestoreOptions,
        from: &ClusterState,
        made: &ClusterState,
    ) -> Result<(), BackupError> {
        // The backup locations of copies and earlier generations do no harm, but are not needed.
        let others = self
            .places
            .clone()
            .into_iter()
            .filter(|_| self.random_below(4) == 0);
        let places = [from.place.clone()]
            .into_iter()
            .chain(others)
            .map(|one| open_location(&one))
            .collect();
        let generations = Generations::read(places, Keys::default(), Some(made.id.to_string())).await?;
        let (engine, around) = (made.engine(), &mut FixedClock(self.now));
        let survivor = Survivor {
            cluster_id: ClusterId(from.id),
            ..Survivor::read(&engine, ShardId(0)).await.unwrap()
        };
        let asked = Box::pin(Preflight::check(
            order,
            Origin::of_survivor(survivor, &*engine),
            generations,
            around,
        ))
        .await?;
        let prepared = Box::pin(asked.prepare(around)).await?;
        Box::pin(prepared.execute_restore(engine, around)).await.map(drop)
    }

    fn record_restored(&mut self, order: &RestoreOptions, made: &ClusterState, counts: bool) {
        self.has_served.insert(made.id.to_string(), counts);
        self.places.insert(made.place.clone());
        if order.purpose.is_some() {
            self.answered.insert(made.id.to_string());
        }
        if counts {
            self.purged
                .retain(|who| !order.spared.contains(&account_name(PEOPLE[*who])));
        }
    }

    /// Changes the restore's options as its refusal asks. Fails the test if the refusal is
    /// unexpected.
    fn resolve_refusal(&mut self, order: &mut RestoreOptions, error: &BackupError) -> bool {
        let why = error.to_string();
        self.told.push(format!("refused: {why}"));
        let asked = self
            .has_served
            .iter()
            .find(|(id, _)| why.starts_with(&format!("cluster {id} is related")));
        if let Some((id, counts)) = asked {
            let is_stored = self.answered.contains(id) && !self.is_side_by_side;
            assert!(
                !is_stored && order.relatives.insert(id.clone(), *counts).is_none(),
                "{}",
                self.told.join("\n")
            );
            return true;
        }
        // An earlier state comes from a node's directory here, so the restore needs to be told that
        // the replaced cluster still runs.
        if let Some((_, rest)) = why.split_once("was replaced, and ") {
            return order.running.insert(rest.split(' ').next().unwrap().to_owned());
        }
        // Clusters that never ran at the same time cannot disagree.
        assert!(
            self.is_side_by_side && why.contains("spare"),
            "{}",
            self.told.join("\n")
        );
        let names = why
            .lines()
            .filter_map(|line| line.strip_prefix("--spare: ")?.split(' ').next());
        let before = order.spared.len();
        order.spared.extend(names.map(str::to_owned));
        order.spared.len() > before
    }

    /// Asserts that a restored cluster agrees with the last one that has served.
    fn check_restore(&self, before: &[(ErasureStage, bool)], after: &[(ErasureStage, bool)]) {
        for (who, (before, after)) in before.iter().zip(after).enumerate() {
            let group = || (0..PEOPLE.len()).filter(|other| self.groups[*other] == self.groups[who]);
            let wrong = if after.0 != ErasureStage::Active && !group().any(|one| self.erased.contains(&one)) {
                "is erased, although no one has asked for that"
            } else if self.is_side_by_side {
                if self.purged.contains(&who) && group().count() == 1 && after.0 != ErasureStage::Gone {
                    "is back"
                } else {
                    continue;
                }
            } else if after.0 < before.0 {
                "is back"
            } else if before.1 && !after.1 && after.0 != ErasureStage::Gone {
                "has lost a hold"
            } else if group().count() == 1 && before != after {
                "has another fate"
            } else {
                continue;
            };
            panic!(
                "{} {wrong}: {before:?}, then {after:?}\n{}",
                PEOPLE[who],
                self.told.join("\n")
            );
        }
    }

    /// Runs a random history. Returns the number of restores that were checked.
    async fn run_history(&mut self, mut live: ClusterState) -> usize {
        let mut judged = 0;
        for _ in 0..6 {
            self.make_changes(&live, true).await;
            let (purpose, counts) = match self.random_below(8) {
                0 => (Some(Purpose::Copy), false),
                1 => (None, false),
                2 | 3 => (None, true),
                _ => (Some(Purpose::Replace), true),
            };
            let Some(made) = Box::pin(self.restore(&live, purpose, counts)).await else {
                break;
            };
            if counts || !self.is_side_by_side {
                self.check_restore(&live.erasure_stages().await, &made.erasure_stages().await);
                judged += 1;
            }
            self.make_changes(&made, counts).await;
            if counts {
                let old = std::mem::replace(&mut live, made);
                if self.is_side_by_side {
                    self.make_changes(&old, true).await;
                }
            }
        }
        judged
    }
}

#[tokio::test]
async fn no_history_of_restores_brings_anyone_back_or_erases_anyone_else() {
    let mut site = LedgerCluster::with_accounts(&PEOPLE).await;
    let first = site.save_state().await;
    site.cluster.stop(1).await;
    let count = std::env::var("HOLDFAST_HISTORIES").map_or(120, |count| count.parse().unwrap());
    let mut judged = 0;
    for seed in 0..count {
        let folder = tempfile::tempdir().unwrap();
        let place = folder.path().join("first");
        let mut history = History {
            random: SplitMix64::new(seed),
            folder,
            now: ClockAhead(0).now(),
            is_side_by_side: seed % 3 == 0,
            told: vec![format!("seed {seed}")],
            moments: Vec::new(),
            has_served: [(site.id.to_string(), true)].into(),
            answered: BTreeSet::new(),
            places: BTreeSet::new(),
            groups: (0..PEOPLE.len()).collect(),
            erased: BTreeSet::new(),
            purged: BTreeSet::new(),
        };
        judged += Box::pin(history.run_history(ClusterState {
            id: site.id,
            disk: first.disk(),
            place,
        }))
        .await;
    }
    assert!(judged as u64 > count * 5, "only {judged} restores were judged");
}
