//! Differential tests: runs random histories against one or more stores, and compares them with a
//! model made of plain maps.
//!
//! There are only a few short keys, so that steps collide: overwrites, deletes of rows that a range
//! delete has just removed, and ingests over both. Views are kept and read again later, and
//! checkpoints are opened and read. After a crash the store must equal the model as of *some* batch
//! at or after the last synced one.
//!
//! A history is a list of [`Turn`]s that are drawn independently. So a failing history can be
//! shrunk by leaving turns out.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_types::{Family, SplitMix64};

use super::Subject;
use super::requirements::{ingest, scan, write};
use holdfast_storage::engine::{Batch, Direction, Engine, Op, Row, View};

/// The column families under test: enough to notice if an engine mixes them up. They cover each
/// usage pattern that engines treat differently: permanent rows, queues, logs and single rows.
const FAMILIES: [Family; 5] = [
    Family::Account,
    Family::Claim,
    Family::Due,
    Family::RaftLog,
    Family::RaftMeta,
];

/// The maximum number of views kept at once.
const OPEN_VIEWS_MAX: usize = 8;

type Model = BTreeMap<(Family, Bytes), Bytes>;

/// An operation on a store, in a random history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Write a batch.
    Write(Batch),
    /// Sync everything.
    Sync,
    /// Flush everything.
    Flush,
    /// Ingest sorted rows of some families.
    Ingest(Vec<(Family, Vec<Row>)>),
    /// Take a view (a read snapshot) and keep it open. If too many are open, the oldest is dropped.
    Pin,
    /// Read one of the kept views.
    Look(usize),
    /// Take a checkpoint, open it and read it.
    Checkpoint,
    /// Close the store and open it again.
    Reopen,
    /// Cut the power. If several stores are compared, everything is synced first, because otherwise
    /// each would keep a different prefix.
    Crash,
}

/// The reads after a step, in addition to reading everything.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadsToCompare {
    /// The column family to read.
    pub family: Family,
    /// The keys to look up, one by one and all at once.
    pub keys: Vec<Bytes>,
    /// The lower bound of scans in both directions.
    pub from: Bound<Bytes>,
    /// The upper bound.
    pub to: Bound<Bytes>,
    /// The row limit for a second run of the scans, which tests stopping early.
    pub enough: usize,
}

/// One operation on the store, and the reads that check its result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Turn {
    /// The operation on the store.
    pub step: Step,
    /// The reads that check the store after the operation.
    pub reads: ReadsToCompare,
}

impl Turn {
    /// Generates the next random turn.
    pub fn draw(random: &mut SplitMix64) -> Self {
        let step = match random.below(100) {
            0..58 => Step::Write(random_batch(random)),
            58..68 => Step::Sync,
            68..72 => Step::Flush,
            72..78 => Step::Ingest(random_rows(random)),
            78..86 => Step::Pin,
            86..90 => Step::Look(random.below(OPEN_VIEWS_MAX as u64) as usize),
            90..92 => Step::Checkpoint,
            92..96 => Step::Reopen,
            _ => Step::Crash,
        };
        let reads = ReadsToCompare {
            family: random_family(random),
            keys: (0..4).map(|_| random_key(random)).collect(),
            from: random_bound(random),
            to: random_bound(random),
            enough: random.below(4) as usize,
        };
        Turn { step, reads }
    }
}

/// Plays `steps` random turns from `seed` on an empty store.
///
/// # Panics
///
/// If the store differs from the model.
pub async fn run<S: Subject>(mut subject: S, seed: u64, steps: usize) {
    let mut random = SplitMix64::new(seed);
    let turns: Vec<Turn> = (0..steps).map(|_| Turn::draw(&mut random)).collect();
    play(&mut [&mut subject], &turns, &format!("seed {seed}")).await;
}

/// Plays the same turns on several empty stores, and compares each store with the model after each
/// turn.
///
/// # Panics
///
/// If a store differs from the model. The message contains `context` and the turn.
pub async fn play(subjects: &mut [&mut dyn Subject], turns: &[Turn], context: &str) {
    let alone = subjects.len() == 1;
    let mut histories: Vec<ExpectedState> = subjects.iter().map(|_| ExpectedState::default()).collect();
    for (number, turn) in turns.iter().enumerate() {
        for (at, (subject, history)) in subjects.iter_mut().zip(&mut histories).enumerate() {
            let context = format!("{context}, store {at}, turn {number}, {:?}", turn.step);
            if turn.step == Step::Crash && !alone {
                history.sync(&*subject.engine()).await;
            }
            history.play(*subject, turn, &context).await;
        }
    }
}

/// The state that a store should have.
#[derive(Default)]
struct ExpectedState {
    model: Model,
    /// The states that a crash may fall back to: the model after each batch since the last durable
    /// point, except the last batch.
    earlier: Vec<Model>,
    pinned: Vec<(Box<dyn View>, Model)>,
}

impl ExpectedState {
    async fn play(&mut self, subject: &mut dyn Subject, turn: &Turn, context: &str) {
        let engine = subject.engine();
        match &turn.step {
            Step::Write(batch) => {
                self.earlier.push(self.model.clone());
                apply(&mut self.model, batch);
                write(&*engine, batch.clone());
            }
            Step::Sync => self.sync(&*engine).await,
            Step::Flush => {
                engine.flush().await.expect("a healthy engine flushes");
                self.earlier.clear();
            }
            Step::Ingest(rows) => {
                // Sync first, because an ingest is durable at once but does not make earlier
                // batches durable.
                self.sync(&*engine).await;
                for (family, rows) in rows {
                    let rows = rows.iter().cloned();
                    self.model
                        .extend(rows.map(|(key, value)| ((*family, key), value)));
                }
                ingest(&*engine, rows.clone()).await;
            }
            Step::Pin => {
                if self.pinned.len() == OPEN_VIEWS_MAX {
                    self.pinned.remove(0);
                }
                self.pinned.push((engine.view(), self.model.clone()));
            }
            Step::Look(which) => {
                if let Some((view, model)) = self.pinned.get(*which) {
                    compare_with_model(&**view, model, &turn.reads, &format!("{context}, kept view"));
                }
            }
            Step::Checkpoint => self.check_checkpoint(subject, &engine, turn, context).await,
            Step::Reopen => {
                self.check_and_drop_views(turn, context);
                drop(engine);
                subject.reopen().await;
                self.earlier.clear();
            }
            Step::Crash => {
                self.check_and_drop_views(turn, context);
                drop(engine);
                if subject.crash().await {
                    self.resume_after_crash(read_all_rows(&*subject.engine().view()), context);
                }
            }
        }
        compare_with_model(&*subject.engine().view(), &self.model, &turn.reads, context);
    }

    async fn sync(&mut self, engine: &dyn Engine) {
        engine.sync().await.expect("a healthy engine syncs");
        self.earlier.clear();
    }

    async fn check_checkpoint(
        &self,
        subject: &dyn Subject,
        engine: &Arc<dyn Engine>,
        turn: &Turn,
        context: &str,
    ) {
        let Some(directory) = subject.checkpoint_directory() else {
            return;
        };
        let taken = engine.checkpoint(&directory).await;
        taken.expect("a healthy engine takes checkpoints");
        let copy = subject.open_checkpoint(&directory).await;
        let copy = copy.expect("checkpoints can be opened here");
        compare_with_model(
            &*copy.view(),
            &self.model,
            &turn.reads,
            &format!("{context}, its copy"),
        );
    }

    /// Reads all kept views one last time, and drops them.
    fn check_and_drop_views(&mut self, turn: &Turn, context: &str) {
        for (view, model) in self.pinned.drain(..) {
            compare_with_model(&*view, &model, &turn.reads, &format!("{context}, kept view"));
        }
    }

    /// Continues from the state that a crash has left.
    fn resume_after_crash(&mut self, found: Model, context: &str) {
        let known = self.model == found || self.earlier.contains(&found);
        assert!(
            known,
            "{context}: the state after the crash is not a state from before it"
        );
        self.model = found;
        self.earlier.clear();
    }
}

/// Compares all rows, some lookups and some scans.
fn compare_with_model(view: &dyn View, model: &Model, reads: &ReadsToCompare, context: &str) {
    assert!(
        read_all_rows(view) == *model,
        "{context}: the rows differ from the model"
    );
    let ReadsToCompare {
        family,
        keys,
        from,
        to,
        enough,
    } = reads;
    let slices: Vec<&[u8]> = keys.iter().map(|key| &key[..]).collect();
    let found = view.multi_get(*family, &slices).expect("a healthy engine reads");
    assert_eq!(found.len(), keys.len(), "{context}: multi_get");
    for (key, found) in keys.iter().zip(found) {
        let expected = model.get(&(*family, key.clone())).cloned();
        assert_eq!(found, expected, "{context}: multi_get of {key:?}");
        let alone = view.get(*family, key).expect("a healthy engine reads");
        assert_eq!(alone, expected, "{context}: get of {key:?}");
    }
    let mut expected: Vec<Row> = model
        .iter()
        .filter(|((its_family, key), _)| its_family == family && is_within_bounds(key, from, to))
        .map(|((_, key), value)| (key.clone(), value.clone()))
        .collect();
    let (lower, upper) = (as_slice(from), as_slice(to));
    for direction in [Direction::Forward, Direction::Backward] {
        let context = format!("{context}: scan of {family:?} from {from:?} to {to:?}, {direction:?}");
        assert_eq!(
            scan(view, *family, lower, upper, direction),
            expected,
            "{context}"
        );
        let begun: Vec<Row> = view
            .scan(*family, lower, upper, direction)
            .take(*enough)
            .map(|row| row.expect("a healthy engine reads"))
            .collect();
        assert_eq!(
            begun,
            expected[..expected.len().min(*enough)],
            "{context}, left early"
        );
        expected.reverse();
    }
}

fn read_all_rows(view: &dyn View) -> Model {
    let mut all = Model::new();
    for family in FAMILIES {
        let rows = scan(
            view,
            family,
            Bound::Unbounded,
            Bound::Unbounded,
            Direction::Forward,
        );
        all.extend(rows.into_iter().map(|(key, value)| ((family, key), value)));
    }
    all
}

fn apply(model: &mut Model, batch: &Batch) {
    for op in &batch.ops {
        match op {
            Op::Put(family, key, value) => {
                model.insert((*family, key.clone()), value.clone());
            }
            Op::Delete(family, key) => {
                model.remove(&(*family, key.clone()));
            }
            Op::DeleteRange(family, from, to) => {
                model.retain(|(its_family, key), _| its_family != family || !(from <= key && key < to));
            }
        }
    }
}

fn random_batch(random: &mut SplitMix64) -> Batch {
    let mut batch = Batch::default();
    for _ in 0..random.below(6) {
        match random.below(10) {
            0..6 => batch.put(random_family(random), random_key(random), random_value(random)),
            6..8 => batch.delete(random_family(random), random_key(random)),
            _ => batch.delete_range(random_family(random), random_key(random), random_key(random)),
        }
    }
    batch
}

/// Sorted rows for some families.
fn random_rows(random: &mut SplitMix64) -> Vec<(Family, Vec<Row>)> {
    let mut all = Vec::new();
    for family in FAMILIES {
        if random.below(2) == 0 {
            let rows: BTreeMap<Bytes, Bytes> = (0..random.below(5))
                .map(|_| (random_key(random), random_value(random)))
                .collect();
            all.push((family, rows.into_iter().collect()));
        }
    }
    all
}

fn random_family(random: &mut SplitMix64) -> Family {
    FAMILIES[random.below(FAMILIES.len() as u64) as usize]
}

/// Generates a random key. It is either one of 39 short keys, or one of three keys with a long
/// common prefix. A short key has one to three bytes, each from three values that an engine is
/// likely to order wrongly.
fn random_key(random: &mut SplitMix64) -> Bytes {
    let mut key = Vec::new();
    if random.below(10) == 0 {
        key.resize(40, 0x7f);
        key.push([0x00, 0x7f, 0xff][random.below(3) as usize]);
    } else {
        key.extend((0..=random.below(3)).map(|_| [0x00, 0x7f, 0xff][random.below(3) as usize]));
    }
    key.into()
}

/// Generates a random value. It is usually short and may be empty, but sometimes it fills a whole
/// block of a file.
fn random_value(random: &mut SplitMix64) -> Bytes {
    let length = if random.below(20) == 0 {
        6000
    } else {
        random.below(20)
    };
    vec![random.below(256) as u8; length as usize].into()
}

fn random_bound(random: &mut SplitMix64) -> Bound<Bytes> {
    match random.below(5) {
        0 => Bound::Unbounded,
        1 | 2 => Bound::Included(random_key(random)),
        _ => Bound::Excluded(random_key(random)),
    }
}

fn as_slice(bound: &Bound<Bytes>) -> Bound<&[u8]> {
    bound.as_ref().map(|key| &key[..])
}

fn is_within_bounds(key: &Bytes, from: &Bound<Bytes>, to: &Bound<Bytes>) -> bool {
    let above = match from {
        Bound::Included(from) => key >= from,
        Bound::Excluded(from) => key > from,
        Bound::Unbounded => true,
    };
    let below = match to {
        Bound::Included(to) => key <= to,
        Bound::Excluded(to) => key < to,
        Bound::Unbounded => true,
    };
    above && below
}
