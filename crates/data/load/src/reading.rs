//! The stage `reading`: evaluates each input line on the empty state, and writes what later stages
//! need to temporary files.
//!
//! The threads work in rounds. Between two rounds, the files contain exactly the lines read so far.
//! They are synced during the next round, and only then are their lengths stored in the checkpoint.

use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use holdfast_accounts::Versioned;
use holdfast_client::v1;
use holdfast_storage::engine::{Direction, EngineError, Row, View};
use holdfast_storage::schema;
use holdfast_types::{Family, Realm, RealmNumber, thousands};
use parking_lot::Mutex;
use prost::Message;
use xxhash_rust::xxh3::xxh3_64;

use crate::initial_state::InitialState;
use crate::journal::{self, Entry};
use crate::load::{InputPosition, Load};
use crate::spill::JOURNAL_FILE_NUMBER;
use crate::workers::map_in_order;
use crate::{Error, Result, Stage};

/// The maximum duration of a round, the work between two checkpoints. A crash loses up to two.
const CHECKPOINT_INTERVAL_MAX: Duration = Duration::from_secs(30);

/// A line of the input.
pub(crate) struct Line {
    /// The line's index, ascending from 1.
    pub(crate) index: u64,
    /// `None`: the line was rejected before evaluation.
    pub(crate) item: Option<v1::ImportItem>,
    /// Data that the input format needs to report the line's result.
    pub(crate) note: Vec<u8>,
}

/// A batch of raw input lines, not yet converted to import items.
pub(crate) struct Batch<T> {
    pub(crate) lines: T,
    /// `units` and `bookmark` are the [`InputPosition`] after the last line.
    pub(crate) units: u64,
    pub(crate) bookmark: Vec<u8>,
    /// Whether a resumed load has yet to confirm that its input equals the interrupted run's. Until
    /// then, no checkpoint may include this batch.
    pub(crate) is_unverified: bool,
}

/// A view of the empty state that records which claims (rows that reserve unique identifiers) are
/// read. That covers writes too, because a line reads each claim before it writes it.
struct ClaimTrackingView {
    state: Arc<InitialState>,
    hashes: Mutex<Vec<u64>>,
}

impl View for ClaimTrackingView {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        if family == Family::Claim {
            self.hashes.lock().push(xxh3_64(key));
        }
        self.state.get(family, key)
    }

    fn scan<'v>(
        &'v self,
        family: Family,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        direction: Direction,
    ) -> Box<dyn Iterator<Item = Result<Row, EngineError>> + Send + 'v> {
        self.state.scan(family, from, to, direction)
    }
}

/// The hash of an account ID, used to detect lines that access the same account. `None` for an
/// empty ID, because generated IDs are unique.
fn account_hash(id: &str) -> Option<u64> {
    (!id.is_empty()).then(|| {
        uuid::Uuid::try_parse(id).map_or_else(|_| xxh3_64(id.as_bytes()), |uuid| xxh3_64(uuid.as_bytes()))
    })
}

pub(crate) fn read_realm(
    view: &dyn View,
    number: RealmNumber,
    known: Option<&Arc<Versioned<Realm>>>,
) -> Result<Arc<Versioned<Realm>>> {
    schema::realm::read_if_changed(view, number, known)?.ok_or_else(|| Error::damaged("its realm is missing"))
}

impl Load<'_> {
    /// Evaluates the input after the last checkpoint, and writes the results to the temporary
    /// files. `total` is the input's approximate size, in bytes or users.
    pub(crate) fn evaluate_input<T>(
        &self,
        total: Option<u64>,
        mut batches: impl Iterator<Item = Result<Batch<T>>> + Send,
        convert: impl Fn(T) -> Result<Vec<Line>> + Sync,
    ) -> Result<()> {
        let (limits, observer) = (self.params.limits, &self.params.observer);
        let (state, mut read, mut is_read) = {
            let checkpoint = self.checkpoint.lock();
            (
                Arc::new(checkpoint.initial_state.clone()),
                checkpoint.read.clone(),
                checkpoint.is_read,
            )
        };
        if is_read {
            return batches
                .next()
                .transpose()?
                .map_or(Ok(()), |_| Err(Error::Changed("the input".into())));
        }
        observer.begin(Stage::Reading, read.units, total);
        let work = |batch: Batch<T>| {
            let entries = self.evaluate_lines(&state, convert(batch.lines)?)?;
            let read = InputPosition {
                index: entries.last().map_or(0, |last| last.index),
                units: batch.units,
                bookmark: Some(batch.bookmark),
            };
            Ok((read, journal::compress_entries(entries)))
        };
        let (began, mut unsynced) = (Instant::now(), None);
        while !is_read {
            let end = Instant::now()
                + (began.elapsed() / 4)
                    .min(CHECKPOINT_INTERVAL_MAX)
                    .max(limits.round);
            let (is_first, is_synced, mut is_over) = (unsynced.is_none(), AtomicBool::new(false), false);
            let round = std::iter::from_fn(|| {
                let next = (!is_over).then(|| batches.next())?;
                is_read = next.is_none();
                is_over = matches!(&next, Some(Ok(batch)) if !batch.is_unverified)
                    && Instant::now() >= end
                    && is_synced.load(Ordering::Relaxed);
                next
            });
            std::thread::scope(|scope| {
                let syncing = scope.spawn(|| {
                    let synced = unsynced
                        .take()
                        .map_or(Ok(()), |round| self.sync_spill_and_checkpoint(round));
                    is_synced.store(true, Ordering::Relaxed);
                    synced
                });
                let done = map_in_order(
                    limits.threads,
                    4 * limits.threads,
                    round,
                    work,
                    |(next, packed)| {
                        observer.advance(next.units.saturating_sub(read.units));
                        read = InputPosition {
                            index: next.index.max(read.index),
                            ..next
                        };
                        self.spill.add(JOURNAL_FILE_NUMBER, b"", &packed)
                    },
                );
                syncing.join().expect("syncing does not panic").and(done)
            })?;
            let lengths = self.spill.flush()?;
            let total = if is_read { Some(read.units) } else { total };
            self.check_disk_space(&lengths, &read, total, is_first)?;
            unsynced = Some((lengths, read.clone(), is_read));
        }
        unsynced.map_or(Ok(()), |round| self.sync_spill_and_checkpoint(round))
    }

    fn sync_spill_and_checkpoint(&self, round: (Vec<u64>, InputPosition, bool)) -> Result<()> {
        self.spill.sync()?;
        self.update_checkpoint(|checkpoint| (checkpoint.lengths, checkpoint.read, checkpoint.is_read) = round)
    }

    /// Estimates the disk space for the whole input from the lines so far, and fails if too little
    /// is free.
    fn check_disk_space(
        &self,
        lengths: &[u64],
        read: &InputPosition,
        total: Option<u64>,
        reports_estimate: bool,
    ) -> Result<()> {
        // The sorted tables replace the temporary row files. While a file is being sorted, its
        // sorted runs and its tables need space too, so count the largest files twice more.
        let mut rows = lengths[self.layout.row_files()].to_vec();
        rows.sort_unstable();
        let spilled: u64 = lengths.iter().sum();
        let peak = spilled
            + 2 * rows
                .iter()
                .rev()
                .take(self.params.limits.sort_threads())
                .sum::<u64>();
        let scaled =
            |to: u64, from: u64| (u128::from(peak) * u128::from(to) / u128::from(from.max(1))) as u64;
        let needed = total.map_or(0, |total| scaled(total, read.units)).max(peak);
        if reports_estimate {
            let mib = |bytes: u64| thousands(bytes.div_ceil(1 << 20));
            self.params.observer.say(&match total {
                Some(_) => format!("the load needs about {} MiB of the disk", mib(needed)),
                None => format!(
                    "the load needs about {} MiB of the disk for a million lines",
                    mib(scaled(1_000_000, read.index))
                ),
            });
        }
        let needed_bytes = needed - spilled;
        match self.params.engine.usage()?.disk_free_bytes {
            Some(free_bytes) if free_bytes < needed_bytes => Err(Error::NoRoom {
                needed_bytes,
                free_bytes,
            }),
            _ => Ok(()),
        }
    }

    fn evaluate_lines(&self, state: &Arc<InitialState>, lines: Vec<Line>) -> Result<Vec<Entry>> {
        let realm = read_realm(&**state, state.realm, None)?;
        let view = Arc::new(ClaimTrackingView {
            state: state.clone(),
            hashes: Mutex::default(),
        });
        lines
            .into_iter()
            .map(|line| self.evaluate_line(&view, &realm, line))
            .collect()
    }

    fn evaluate_line(
        &self,
        view: &Arc<ClaimTrackingView>,
        realm: &Arc<Versioned<Realm>>,
        line: Line,
    ) -> Result<Entry> {
        let Line { index, item, note } = line;
        let mut entry = Entry {
            index,
            note: note.into(),
            ..Entry::default()
        };
        let Some(item) = item else { return Ok(entry) };
        entry.item = Some(item.encode_to_vec().into());
        view.hashes.lock().extend(account_hash(&item.account_id));
        let outcome = self.evaluator.evaluate_item(view.clone(), realm, item)?;
        for hash in view.hashes.lock().drain(..) {
            let touch = u128::from(hash) << 64 | u128::from(index);
            self.spill
                .add(self.layout.file_for_touched_key(hash), &touch.to_be_bytes(), b"")?;
        }
        // `Meta` rows, such as the erasure ledger's last number, are shared by all lines. So a line
        // that writes one is evaluated later, in input order.
        if outcome.writes.iter().any(|write| write.row().0 == Family::Meta) {
            return Ok(entry);
        }
        for write in &outcome.writes {
            let (family, key) = write.row();
            if let Some(value) = write.value(self.evaluator.stamp_for_line(index)) {
                self.spill.add(
                    self.layout.file_for_row(family, key),
                    &[&[family as u8], &key[..]].concat(),
                    &value,
                )?;
            }
        }
        entry.set_outcome(outcome);
        Ok(entry)
    }
}
