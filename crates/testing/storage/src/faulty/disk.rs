//! The simulated disk: its contents, its faults, and what a crash leaves of it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use holdfast_types::{Family, SplitMix64};
use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::Notify;

use super::FaultyEngine;
use super::engine::FaultyView;
use super::image::Image;
use super::kept::KeptViewMap;
use super::remnants::{ObsoleteRowTracker, row_contains};
use super::staging::StoredTable;
use holdfast_storage::engine::{Batch, EngineError, Op, Row, Seq, View, WriteStallState};

/// The current faults of a disk. The default is a healthy disk. [`FaultyDisk::configure`] changes
/// the faults while the disk is in use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Faults {
    /// Duration of a sync, of a flush, or of a step on one staged table.
    pub sync_delay: Duration,
    /// The maximum random addition to `sync_delay`.
    pub sync_jitter: Duration,
    /// Current and new syncs do not complete until this is reset.
    pub sync_stalled: bool,
    /// The next sync fails and resets this flag. The engine that requested the sync stops, and the
    /// state of unsynced data is undefined.
    pub fail_next_sync: bool,
    /// Reads through views fail.
    pub fail_reads: bool,
    /// The probability, in percent, that an existing row is not in memory.
    pub cold_percent: u8,
    /// Duration of fetching rows that are not in memory. `sync_jitter` is added.
    pub read_delay: Duration,
    /// Current and new fetches do not complete until this is reset.
    pub reads_stalled: bool,
    /// The size of the file system. A write that does not fit fails and stops the engine.
    pub capacity_bytes: Option<u64>,
    /// The value of [`holdfast_storage::engine::Engine::stall`]. While writes are stopped, a write
    /// blocks its caller's thread, as in RocksDB.
    pub stall: WriteStallState,
}

impl Default for Faults {
    fn default() -> Self {
        Faults {
            sync_delay: Duration::ZERO,
            sync_jitter: Duration::ZERO,
            sync_stalled: false,
            fail_next_sync: false,
            fail_reads: false,
            cold_percent: 0,
            read_delay: Duration::ZERO,
            reads_stalled: false,
            capacity_bytes: None,
            stall: WriteStallState::None,
        }
    }
}

/// A disk that outlives the engines opened on it. Clones refer to the same disk.
#[derive(Clone)]
pub struct FaultyDisk {
    shared: Arc<SharedDiskState>,
}

/// The state shared by a disk and its engines and views.
pub(super) struct SharedDiskState {
    disk: Mutex<Disk>,
    /// A copy of `Faults::fail_reads`, so that reads need no lock.
    fail_reads: AtomicBool,
    /// Notified when the faults change, the power fails or another engine is opened.
    pub(super) changed: Notify,
    /// Notified on the same events as `changed`, for blocked threads.
    woken: Condvar,
    /// Called for each failure that an engine or a view reports.
    witness: OnceLock<FailureCallback>,
    /// Called instead of blocking the thread if a write has to wait.
    holder: OnceLock<StallCallback>,
}

/// Receives the reported failures.
type FailureCallback = Box<dyn Fn(&EngineError) + Send + Sync>;

/// Pauses the caller of a stalled write, in place of blocking its thread.
type StallCallback = Box<dyn Fn() + Send + Sync>;

/// The state of a simulated disk: two images of the data, and the write-ahead log between them.
/// Applying every record of `log` to `durable`, in order, gives `current`.
pub(super) struct Disk {
    /// The data that survives any failure.
    durable: Image,
    /// Everything written after `durable`, oldest first.
    log: VecDeque<WalRecord>,
    /// The number of records that have been removed from the start of the log.
    log_start: u64,
    /// The data that views see.
    pub(super) current: Image,
    /// The sequence of the last batch.
    last: Seq,
    /// The sequence number of the last batch that `durable` includes.
    synced: Seq,
    /// Bytes of write-ahead log since the last flush.
    pub(super) wal_bytes: u64,
    pub(super) faults: Faults,
    /// The number of writes that are blocked because writes are stopped.
    held_up: usize,
    /// A counter that increases whenever an engine is opened or the power fails. Engines that were
    /// opened at an earlier value can no longer use the disk.
    pub(super) generation: u64,
    /// Whether a sync has failed. If so, even a restart without power failure may lose unsynced
    /// data.
    pub(super) unsynced_undefined: bool,
    pub(super) checkpoints: BTreeMap<PathBuf, Image>,
    pub(super) kept: KeptViewMap,
    pub(super) remnants: ObsoleteRowTracker,
    /// The staged tables, by their numbers. They are durable.
    pub(super) staged: BTreeMap<u64, StoredTable>,
    /// Some synced data was damaged.
    damaged: bool,
    /// The first damage that an engine or a view reported.
    known_damage: Option<String>,
    /// Damaged rows. Reading one fails, as if its checksum were wrong.
    pub(super) flipped: BitFlippedRows,
    choices: RandomSource,
}

/// Rows with a flipped bit.
pub(super) type BitFlippedRows = Arc<BTreeSet<(Family, Bytes)>>;

/// The position in the log that a sync will make durable.
pub(super) struct SyncPoint {
    image: Image,
    pub(super) seq: Seq,
    log_end: u64,
    pub(super) wal_bytes: u64,
}

/// The source of random decisions.
type RandomSource = Box<dyn FnMut() -> u64 + Send>;

/// One entry of the write-ahead log.
enum WalRecord {
    /// A batch. It survives a crash only if all earlier batches do.
    Batch(Seq, Batch),
    /// Rows ingested into a family. They have their own files, so they always survive.
    Ingest(Family, Vec<Row>),
    /// A family was cleared. This survives every crash, as an ingest does.
    Clear(Family),
}

impl fmt::Debug for FaultyDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let disk = self.lock();
        f.debug_struct("FaultyDisk")
            .field("last", &disk.last)
            .field("synced", &disk.synced)
            .field("faults", &disk.faults)
            .finish_non_exhaustive()
    }
}

impl FaultyDisk {
    /// An empty healthy disk. Its random choices are derived from `seed`.
    pub fn new(seed: u64) -> Self {
        let mut stream = SplitMix64::new(seed);
        Self::with_random_source(move || stream.next_u64())
    }

    /// An empty healthy disk that takes its random choices from `choices`.
    pub fn with_random_source(choices: impl FnMut() -> u64 + Send + 'static) -> Self {
        Self::from_image(Image::new(), Box::new(choices))
    }

    fn from_image(image: Image, choices: RandomSource) -> Self {
        let disk = Disk {
            durable: image.clone(),
            log: VecDeque::new(),
            log_start: 0,
            current: image,
            last: Seq(0),
            synced: Seq(0),
            wal_bytes: 0,
            faults: Faults::default(),
            held_up: 0,
            generation: 0,
            unsynced_undefined: false,
            checkpoints: BTreeMap::new(),
            kept: KeptViewMap::default(),
            remnants: ObsoleteRowTracker::default(),
            staged: BTreeMap::new(),
            damaged: false,
            known_damage: None,
            flipped: BitFlippedRows::default(),
            choices,
        };
        FaultyDisk {
            shared: Arc::new(SharedDiskState {
                disk: Mutex::new(disk),
                fail_reads: AtomicBool::new(false),
                changed: Notify::new(),
                woken: Condvar::new(),
                witness: OnceLock::new(),
                holder: OnceLock::new(),
            }),
        }
    }

    /// Opens the disk. An engine that was open before stops working. After a restart without power
    /// failure, everything written is still there. Everything found is durable when this returns,
    /// as after RocksDB's recovery.
    pub fn open(&self) -> Result<FaultyEngine, EngineError> {
        let generation = {
            let mut disk = self.lock();
            if let Some(damage) = &disk.known_damage {
                let message = format!("an earlier process found damage: {damage}");
                return Err(EngineError::Damaged { message });
            }
            if disk.unsynced_undefined {
                let keep = disk.draw_last_seq_surviving_crash();
                disk.lose_power(keep);
            }
            if disk.damaged {
                return Err(EngineError::Damaged {
                    message: format!("some data synced up to sequence {} is missing", disk.synced.0),
                });
            }
            disk.generation += 1;
            disk.remnants.forget_open_views();
            disk.make_all_durable();
            disk.generation
        };
        self.shared.wake_waiters();
        Ok(FaultyEngine::new(Arc::clone(&self.shared), generation))
    }

    /// Cuts the power. A random prefix of the unsynced batches survives. The open engine is dead.
    /// Returns the last surviving sequence.
    pub fn crash(&self) -> Seq {
        let keep = self.lock().draw_last_seq_surviving_crash();
        self.crash_keeping_up_to(keep)
    }

    /// Cuts the power, and keeps the batches up to the sequence number `keep`. Synced batches
    /// always survive, and `keep` may exceed the last batch.
    pub fn crash_keeping_up_to(&self, keep: Seq) -> Seq {
        let kept = self.lock().lose_power(keep);
        self.shared.wake_waiters();
        kept
    }

    /// Flips a bit in the synced data. The damage is found when the disk is opened the next time.
    pub fn flip_bit(&self) {
        self.lock().damaged = true;
    }

    /// Flips a bit in a random durable row of `family`. The damage is found when the row is read,
    /// and is gone once the row is written again. Returns `false` if there is no row.
    pub fn flip_bit_in(&self, family: Family) -> bool {
        let mut disk = self.lock();
        let rows = disk.durable.table(family).rows.size() as u64;
        if rows == 0 {
            return false;
        }
        let chosen = disk.random_below(rows) as usize;
        let row = disk.durable.table(family).rows.keys().nth(chosen).cloned();
        if let Some(key) = row {
            Arc::make_mut(&mut disk.flipped).insert((family, key));
        }
        true
    }

    /// Clears the record of reported damage, as an operator does after repairing it or ruling it
    /// out.
    pub fn clear_damage_report(&self) {
        self.lock().known_damage = None;
    }

    /// Sets a function that is called for each failure at the moment an engine or a view of this
    /// disk reports it. The checkers of a simulation use it to check that the node stops. Only the
    /// first call of this method has an effect.
    pub fn set_failure_callback(&self, witness: impl Fn(&EngineError) + Send + Sync + 'static) {
        let _ = self.shared.witness.set(Box::new(witness));
    }

    /// Sets the callback that pauses the caller of a stalled write. By default such a write blocks
    /// its thread, but a simulation has only one thread. The write itself takes effect at once,
    /// which nothing can observe before its caller continues. Only the first call of this method
    /// has an effect.
    pub fn set_stall_callback(&self, holder: impl Fn() + Send + Sync + 'static) {
        let _ = self.shared.holder.set(Box::new(holder));
    }

    /// The number of writes that are blocked because writes are stopped.
    pub fn blocked_write_count(&self) -> usize {
        self.lock().held_up
    }

    /// Flips a bit in this durable row, like [`FaultyDisk::flip_bit_in`]. Returns `false` if the
    /// row does not exist.
    pub fn flip_bit_at(&self, family: Family, key: &[u8]) -> bool {
        let mut disk = self.lock();
        let row = disk.durable.table(family).rows.get_key_value(key);
        let Some(key) = row.map(|(key, _)| key.clone()) else {
            return false;
        };
        Arc::make_mut(&mut disk.flipped).insert((family, key));
        true
    }

    /// Changes the faults.
    pub fn configure(&self, change: impl FnOnce(&mut Faults)) {
        {
            let mut disk = self.lock();
            change(&mut disk.faults);
            self.shared
                .fail_reads
                .store(disk.faults.fail_reads, Ordering::SeqCst);
        }
        self.shared.wake_waiters();
    }

    /// The sequence up to which everything is durable.
    pub fn synced(&self) -> Seq {
        self.lock().synced
    }

    /// The sequence of the last batch written.
    pub fn last(&self) -> Seq {
        self.lock().last
    }

    /// The number of bytes in use.
    pub fn used_bytes(&self) -> u64 {
        self.lock().used_bytes()
    }

    /// The data that would certainly survive a power failure now, readable regardless of faults.
    /// For the checkers of a simulation.
    pub fn durable(&self) -> Box<dyn View> {
        Box::new(FaultyView::without_faults(self.lock().durable.clone()))
    }

    /// The data that a restart without power failure would find, readable regardless of faults. For
    /// the checkers of a simulation.
    pub fn written(&self) -> Box<dyn View> {
        Box::new(FaultyView::without_faults(self.lock().current.clone()))
    }

    /// From now on, rows whose key or value contains this text stay on the disk until an erasure
    /// compaction removes them, as in real files. That includes rows that are replaced, deleted,
    /// cleared, or lost in a power cut. Other rows cost no memory.
    pub fn retain_deleted_rows_containing(&self, text: &'static [u8]) {
        let disk = &mut *self.lock();
        disk.remnants.track_rows_containing(text, &disk.current);
    }

    /// Describes where the disk has these bytes: in a row of any family, a deleted row that is not
    /// yet compacted, a kept view or a staged table. `None`: nowhere.
    pub fn find(&self, bytes: &[u8]) -> Option<String> {
        let disk = self.lock();
        let live = disk.current.rows().map(|row| ("a row", row));
        let remnants = disk.remnants.versions();
        let remnants = remnants.map(|(family, key, value)| ("a remnant", (*family, key, value)));
        let mut rows = live.chain(remnants);
        if let Some((what, (family, ..))) = rows.find(|(_, (_, key, value))| row_contains(key, value, bytes))
        {
            return Some(format!("{what} of the family {family:?}"));
        }
        if let Some(name) = disk.kept.view_containing(bytes) {
            return Some(format!("the kept view {name}"));
        }
        let staged = disk.staged.iter().find(|(_, table)| table.contains(bytes));
        staged.map(|(number, _)| format!("the staged table {number}"))
    }

    /// A new disk with the contents of the checkpoint in `directory`, if there is one.
    pub fn restore_checkpoint(&self, directory: &Path, seed: u64) -> Option<FaultyDisk> {
        let image = self.lock().checkpoints.get(directory)?.clone();
        let mut stream = SplitMix64::new(seed);
        Some(Self::from_image(image, Box::new(move || stream.next_u64())))
    }

    fn lock(&self) -> MutexGuard<'_, Disk> {
        self.shared.lock()
    }
}

impl SharedDiskState {
    /// Locks the disk's contents. They stay valid if a thread panics, because every change is made
    /// in one step.
    pub(super) fn lock(&self) -> MutexGuard<'_, Disk> {
        self.disk.lock()
    }

    /// Wakes all waiting tasks and threads after a change.
    fn wake_waiters(&self) {
        self.changed.notify_waiters();
        self.woken.notify_all();
    }

    /// Blocks the caller's thread while writes are stopped.
    pub(super) fn wait_for_stall_end(&self, mut disk: MutexGuard<'_, Disk>) {
        if let Some(hold) = self.holder.get() {
            drop(disk);
            return hold();
        }
        let generation = disk.generation;
        disk.held_up += 1;
        while disk.faults.stall == WriteStallState::Stopped && disk.generation == generation {
            self.woken.wait(&mut disk);
        }
        disk.held_up -= 1;
    }

    /// Passes a failure to the `witness` callback, and remembers damage. The caller must not hold
    /// the lock on the contents, because this function takes it.
    pub(super) fn report_error(&self, error: EngineError) -> EngineError {
        if let EngineError::Damaged { message } = &error {
            self.lock().known_damage.get_or_insert_with(|| message.clone());
        }
        if let Some(witness) = self.witness.get() {
            witness(&error);
        }
        error
    }

    pub(super) fn fail_reads(&self) -> bool {
        self.fail_reads.load(Ordering::SeqCst)
    }
}

impl Disk {
    /// A random number below `bound`.
    pub(super) fn random_below(&mut self, bound: u64) -> u64 {
        (self.choices)() % bound
    }

    /// The duration of the next sync.
    pub(super) fn draw_sync_delay(&mut self) -> Duration {
        let jitter_us = u64::try_from(self.faults.sync_jitter.as_micros()).unwrap_or(u64::MAX - 1);
        if jitter_us == 0 {
            return self.faults.sync_delay;
        }
        self.faults.sync_delay + Duration::from_micros(self.random_below(jitter_us + 1))
    }

    /// The position that a sync started now will make durable.
    pub(super) fn sync_point(&self) -> SyncPoint {
        SyncPoint {
            image: self.current.clone(),
            seq: self.last,
            log_end: self.log_start + self.log.len() as u64,
            wal_bytes: self.wal_bytes,
        }
    }

    /// Makes everything up to this point durable.
    pub(super) fn sync_to(&mut self, mark: SyncPoint) {
        if mark.log_end <= self.log_start {
            // A sync that started later has already completed.
            return;
        }
        self.log.drain(..(mark.log_end - self.log_start) as usize);
        self.log_start = mark.log_end;
        self.durable = mark.image;
        self.synced = mark.seq;
    }

    /// The size of the store and of the staged tables.
    pub(super) fn used_bytes(&self) -> u64 {
        self.current.bytes()
            + self
                .staged
                .values()
                .map(StoredTable::extra_disk_bytes)
                .sum::<u64>()
    }

    /// Fails if this many more bytes do not fit.
    pub(super) fn check_free_space(&self, bytes: u64) -> Result<(), EngineError> {
        match self.faults.capacity_bytes {
            Some(capacity) if self.used_bytes().saturating_add(bytes) > capacity => Err(EngineError::Io {
                operation: "write",
                message: "no space left on device".into(),
            }),
            _ => Ok(()),
        }
    }

    /// Writes a batch, if there is enough space.
    pub(super) fn write(&mut self, batch: Batch) -> Result<Seq, EngineError> {
        let bytes = batch.byte_len() as u64;
        self.check_free_space(bytes)?;
        self.last.0 += 1;
        self.wal_bytes += bytes;
        self.clear_bit_flips_of_overwritten_rows(&batch);
        self.remnants.track_batch(&batch);
        self.current.apply(&batch);
        self.log.push_back(WalRecord::Batch(self.last, batch));
        Ok(self.last)
    }

    /// Rows that are written again are no longer damaged.
    fn clear_bit_flips_of_overwritten_rows(&mut self, batch: &Batch) {
        if self.flipped.is_empty() {
            return;
        }
        let flipped = Arc::make_mut(&mut self.flipped);
        for op in &batch.ops {
            match op {
                Op::Put(family, key, _) | Op::Delete(family, key) => {
                    flipped.remove(&(*family, key.clone()));
                }
                Op::DeleteRange(family, from, to) => {
                    flipped.retain(|(other, key)| other != family || key < from || key >= to);
                }
            }
        }
    }

    /// Loads rows into one family.
    pub(super) fn ingest(&mut self, family: Family, rows: Vec<Row>) {
        for (key, value) in &rows {
            self.remnants.track_row(family, key, value);
        }
        self.current.ingest(family, &rows);
        self.log.push_back(WalRecord::Ingest(family, rows));
    }

    /// Deletes all rows of a family, the damaged ones too.
    pub(super) fn clear(&mut self, family: Family) {
        Arc::make_mut(&mut self.flipped).retain(|(other, _)| *other != family);
        self.current.clear(family);
        self.log.push_back(WalRecord::Clear(family));
    }

    fn draw_last_seq_surviving_crash(&mut self) -> Seq {
        let unsynced = self.last.0 - self.synced.0;
        Seq(self.synced.0 + self.random_below(unsynced + 1))
    }

    fn lose_power(&mut self, keep: Seq) -> Seq {
        let keep = keep.clamp(self.synced, self.last);
        self.log_start += self.log.len() as u64;
        for record in std::mem::take(&mut self.log) {
            match record {
                WalRecord::Batch(seq, batch) if seq <= keep => self.durable.apply(&batch),
                WalRecord::Batch(..) => {}
                WalRecord::Ingest(family, rows) => self.durable.ingest(family, &rows),
                WalRecord::Clear(family) => self.durable.clear(family),
            }
        }
        self.current = self.durable.clone();
        self.last = keep;
        self.synced = keep;
        self.wal_bytes = 0;
        self.unsynced_undefined = false;
        self.generation += 1;
        keep
    }

    /// Makes everything written durable.
    fn make_all_durable(&mut self) {
        let mark = self.sync_point();
        self.sync_to(mark);
        self.wal_bytes = 0;
    }
}
