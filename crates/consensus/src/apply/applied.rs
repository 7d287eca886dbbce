//! The applied state as the rest of the crate reads it: views of the rows, the last applied index,
//! and the digests that members compare.
//!
//! Only the state machine changes it. Readers share one view until the next batch is written, and
//! keep the old one while a snapshot is being installed.

use std::io;
use std::sync::{Arc, OnceLock};

use holdfast_machine::{ApplyError, FEATURE_LEVEL, State, layout};
use holdfast_markers::{crash_point, planted};
use holdfast_metrics::handle;
use holdfast_storage::engine::{Batch, Engine, EngineError, Usage, View, WriteStallState};
use holdfast_types::{Family, Millis, ShardId};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard, RwLock};
use tokio::sync::watch;

use crate::apply::catch_up::CatchUpWaitGuard;
use crate::apply::doubts::StateConfirmation;
use crate::apply::hot_rows::{HotRows, RowCacheView};
use crate::apply::recent_digests::{RecentDigests, StateDigest};
use crate::apply::suspicion::StateDisputes;
use crate::disk::codec::{self};
use crate::disk::keys;
use crate::log::change_count::{ChangeCountsByIndex, RetentionChangeCount};
use crate::metric_definitions::RAFT_APPLIED_INDEX;
use crate::snapshot::incoming::IncomingSnapshot;
use crate::type_config::{LogId, StoredMembership};

/// The state machine's applied state, shared with everything that reads it.
pub(crate) struct AppliedState {
    pub(super) engine: Arc<dyn Engine>,
    shard: ShardId,
    /// The last applied index, plus one; 0 before the first.
    next_index: watch::Sender<u64>,
    state: RwLock<State>,
    view: RwLock<SharedView>,
    hot: Arc<HotRows>,
    /// The digests that the state had after recent entries.
    pub(super) digests: Mutex<RecentDigests>,
    /// The state digests from the last dry run of unapplied entries. They are sent to other members
    /// too, because states can be compared only at the same log index, and a member may lack the
    /// entries to reach that index.
    rehearsed: Mutex<Vec<StateDigest>>,
    events: Mutex<ChangeCountsByIndex>,
    log_count: Mutex<RetentionChangeCount>,
    /// The last log entry whose writes are flushed to table files.
    flushed: Mutex<Option<LogId>>,
    pub(crate) doubts: StateConfirmation,
    pub(crate) suspicion: StateDisputes,
    pub(crate) incoming: IncomingSnapshot,
}

/// A view and the index of the last entry that it includes.
#[derive(Clone)]
struct IndexedView {
    view: Arc<dyn View>,
    /// The index of the view's last entry. It is read from the view on first use.
    index: Arc<OnceLock<u64>>,
}

/// The view of the state that readers share.
#[derive(Default)]
struct SharedView {
    /// The current view, until the next batch is applied. Readers share it, because opening a view
    /// of the engine costs more than most reads.
    last: Option<IndexedView>,
    /// True while a snapshot is being installed. Until it is complete, readers get the state from
    /// before the installation.
    frozen: bool,
    /// The write generation: incremented by each write that becomes visible. A new view records it,
    /// so that [`HotRows`] can tell which cached rows are valid for the view.
    generation: u64,
}

impl AppliedState {
    /// Creates the applied state from what is stored at startup.
    pub(super) fn open(
        engine: Arc<dyn Engine>,
        shard: ShardId,
        stored: &StoredState,
        hot_rows_bytes: usize,
    ) -> io::Result<Self> {
        let last = stored.last.map(|last| last.index);
        let applied = AppliedState {
            suspicion: StateDisputes::open(engine.clone(), shard)?,
            incoming: IncomingSnapshot::new(engine.clone()),
            engine,
            shard,
            next_index: watch::channel(0).0,
            state: RwLock::new(stored.state.clone()),
            view: RwLock::default(),
            hot: Arc::new(HotRows::new(hot_rows_bytes)),
            digests: Mutex::default(),
            rehearsed: Mutex::default(),
            events: Mutex::default(),
            log_count: Mutex::default(),
            // The engine flushes the writes that it recovers at startup.
            flushed: Mutex::new(stored.last),
            doubts: StateConfirmation::default(),
        };
        applied.publish_state(&stored.state, stored.last);
        if let Some(last) = last
            && !planted!("state-used-without-confirmation")
        {
            applied.doubts.mark_unconfirmed(last);
        }
        Ok(applied)
    }

    /// A consistent view of the applied state.
    pub(crate) fn view(&self) -> Arc<dyn View> {
        self.indexed_view().view
    }

    /// A consistent view of the applied state, and the index of the last entry that it includes.
    /// The view includes all entries up to this index, and none after it.
    ///
    /// The index is read from the view itself. An index that is read separately
    /// ([`AppliedState::next_index`]) may be older, because a batch becomes visible a moment before
    /// its index is published.
    pub(crate) fn view_at(&self) -> Result<(Arc<dyn View>, u64), EngineError> {
        let IndexedView { view, index } = self.indexed_view();
        if let Some(index) = index.get() {
            return Ok((view, *index));
        }
        let applied = view.get(Family::Meta, &keys::last_applied_key(self.shard))?;
        let applied = applied.map(|bytes| codec::decode::<LogId>(&bytes)).transpose();
        let applied = applied.map_err(|error| EngineError::Damaged {
            message: error.to_string(),
        })?;
        let read = applied.map_or(0, |id| id.index);
        Ok((view, *index.get_or_init(|| read)))
    }

    fn indexed_view(&self) -> IndexedView {
        if let Some(picture) = &self.read_lock_view().last {
            return picture.clone();
        }
        // Open the view under the lock. Then the view includes the write that invalidated the
        // previous view, and no snapshot install can begin in between.
        let mut shared = self.write_lock_view();
        let generation = shared.generation;
        let picture = shared.last.get_or_insert_with(|| self.open_view(generation));
        picture.clone()
    }

    /// Sizes of the stored data and the free disk space; empty if the engine cannot tell.
    pub(crate) fn usage(&self) -> Usage {
        self.engine.usage().unwrap_or_default()
    }

    /// Flushes the memtables, which include everything up to `snapshot`.
    pub(crate) async fn flush(&self, snapshot: Option<LogId>) -> Result<(), EngineError> {
        crash_point!("snapshot.not-flushed").await;
        self.engine.flush().await?;
        crash_point!("snapshot.flushed").await;
        self.note_flushed(snapshot);
        Ok(())
    }

    /// The last log entry whose writes are flushed to table files.
    pub(crate) fn last_flushed(&self) -> Option<LogId> {
        *self.flushed.lock()
    }

    pub(super) fn note_flushed(&self, last: Option<LogId>) {
        let mut flushed = self.flushed.lock();
        *flushed = last.max(*flushed);
    }

    /// Whether the engine has stopped writes.
    pub(crate) fn writes_stopped(&self) -> bool {
        self.engine.stall() == WriteStallState::Stopped
    }

    fn open_view(&self, generation: u64) -> IndexedView {
        let view = RowCacheView {
            view: self.engine.view(),
            hot: self.hot.clone(),
            generation,
        };
        IndexedView {
            view: Arc::new(view),
            index: Arc::default(),
        }
    }

    /// Updates [`HotRows`] with the rows that `batch` changes. Call it before the batch is written.
    pub(super) fn update_row_cache(&self, batch: &Batch) {
        let generation = self.read_lock_view().generation + 1;
        self.hot.before_write(batch, generation);
        self.log_count.lock().add_rows(batch.ops.len() as u64);
    }

    /// Makes the last write visible to new readers.
    pub(super) fn expire_shared_view(&self) {
        let mut shared = self.write_lock_view();
        shared.generation += 1;
        if !shared.frozen {
            shared.last = None;
        }
    }

    /// Closes the shared view once its readers are done. On an idle node, the view would otherwise
    /// stay open forever and block erasure compaction.
    pub(crate) fn close_shared_view(&self) {
        let mut shared = self.write_lock_view();
        if !shared.frozen {
            shared.last = None;
        }
    }

    fn read_lock_view(&self) -> parking_lot::RwLockReadGuard<'_, SharedView> {
        self.view.read()
    }

    fn write_lock_view(&self) -> parking_lot::RwLockWriteGuard<'_, SharedView> {
        self.view.write()
    }

    /// The state machine's own [`State`]: the log clock, the digest and so on, but no rows.
    pub(crate) fn state(&self) -> State {
        self.state.read().clone()
    }

    /// The state machine's own [`State`], and the index after the last entry that it includes.
    pub(crate) fn state_and_next_index(&self) -> (State, u64) {
        let state = self.state.read();
        (state.clone(), self.next_index())
    }

    /// The index after the last applied one.
    pub(crate) fn next_index(&self) -> u64 {
        *self.next_index.borrow()
    }

    /// The digest of the state after the entry at `index`. `None`: the entry is not applied yet, or
    /// it was applied long ago.
    pub(crate) fn digest_after(&self, index: u64) -> Option<[u8; 16]> {
        self.digests.lock().digest_after(index)
    }

    /// A sample of the state digests after recent entries, for other members to compare. It
    /// includes digests from a dry run of entries that are not applied yet.
    pub(crate) fn digest_sample(&self) -> Vec<StateDigest> {
        let next_index = self.next_index();
        let mut rehearsed = self.rehearsed.lock();
        rehearsed.retain(|digest| digest.index >= next_index);
        [self.digests.lock().digest_sample(), rehearsed.clone()].concat()
    }

    /// Keeps the digests from a dry run of committed entries that are not applied yet.
    pub(crate) fn store_dry_run_digests(&self, digests: Vec<StateDigest>) {
        *self.rehearsed.lock() = digests;
    }

    /// Whether another member has confirmed this replica's state, and no voter's state differs from
    /// it.
    pub(crate) fn is_trusted(&self) -> bool {
        self.doubts.is_current_state_confirmed() && !self.suspicion.is_disputed()
    }

    /// Locks the map from log indexes to change counts, which log retention uses. No entry is
    /// applied until the guard is dropped.
    pub(crate) fn change_counts(&self) -> MappedMutexGuard<'_, ChangeCountsByIndex> {
        MutexGuard::map(self.log_count.lock(), |log| &mut log.count)
    }

    /// Like [`Self::change_counts`], but each entry counts as its number of change log events, and
    /// at least as one.
    pub(crate) fn event_counts(&self) -> MutexGuard<'_, ChangeCountsByIndex> {
        self.events.lock()
    }

    /// Waits until the entry at `index` is applied.
    pub(crate) async fn wait_applied(&self, index: u64) {
        let mut next = self.next_index.subscribe();
        let _waiting = CatchUpWaitGuard::begin();
        while *next.borrow_and_update() <= index {
            if next.changed().await.is_err() {
                // Waiting cannot fail, because `self` holds the channel's sender.
                std::future::pending::<()>().await;
            }
        }
    }

    /// Waits until the log clock has reached `time`.
    pub(crate) async fn wait_log_clock(&self, time: Millis) {
        let mut next = self.next_index.subscribe();
        let _waiting = CatchUpWaitGuard::begin();
        while self.state().stamp.millis() < time && next.changed().await.is_ok() {}
    }

    /// The state of a node that has applied nothing.
    #[cfg(test)]
    pub(crate) fn empty() -> Arc<AppliedState> {
        let engine: Arc<dyn Engine> = Arc::new(
            holdfast_storage_testing::faulty::FaultyDisk::new(1)
                .open()
                .unwrap(),
        );
        let stored = StoredState::load(&*engine.view(), ShardId(0)).unwrap();
        Arc::new(AppliedState::open(engine, ShardId(0), &stored, 1 << 20).unwrap())
    }

    /// Pretends that everything up to `index` is applied.
    #[cfg(test)]
    pub(crate) fn advance_to(&self, index: u64) {
        self.publish_state(&self.state(), Some(crate::type_config::log_id(1, index)));
    }

    pub(super) fn freeze_view(&self) {
        let mut shared = self.write_lock_view();
        shared.last = Some(self.open_view(shared.generation));
        shared.frozen = true;
    }

    pub(super) fn publish_state(&self, state: &State, last: Option<LogId>) {
        if let Some(last) = last {
            let mut digests = self.digests.lock();
            // After a start or a snapshot install, no digest is recorded for this entry yet.
            if digests.digest_after(last.index).is_none() {
                digests.add(last.index, state.digest);
            }
            let changes = last.index + state.extra_changes;
            self.events.lock().advance(last.index, changes);
            self.log_count.lock().advance(last.index, changes);
        }
        let mut shared = self.state.write();
        *shared = state.clone();
        // The state is still locked, so [`AppliedState::state_and_next_index`] returns a state and
        // an index that match.
        self.next_index.send_replace(last.map_or(0, |id| id.index + 1));
        drop(shared);
        handle!(gauge RAFT_APPLIED_INDEX).set(last.map_or(0, |id| id.index) as f64);
    }

    pub(super) fn unfreeze_view(&self) {
        let mut shared = self.write_lock_view();
        let generation = shared.generation + 1;
        self.hot.evict_families(&Family::ALL, generation);
        *shared = SharedView {
            generation,
            ..SharedView::default()
        };
    }
}

/// The stored metadata of the applied state.
pub(crate) struct StoredState {
    pub(crate) state: State,
    /// The last applied entry.
    pub(crate) last: Option<LogId>,
    pub(crate) membership: StoredMembership,
}

impl StoredState {
    /// Reads the shard's [`State`], even if this release does not support its feature level.
    pub(crate) fn state(view: &dyn View, shard: ShardId) -> io::Result<State> {
        let stored = view.get(Family::Meta, &layout::state_key(shard));
        match stored.map_err(io::Error::other)? {
            Some(bytes) => State::decode(&bytes).map_err(io::Error::other),
            None => Ok(State::new(shard)),
        }
    }

    /// Reads the state, the last applied entry and the membership. Fails if this release does not
    /// support the feature level.
    pub(crate) fn load(view: &dyn View, shard: ShardId) -> io::Result<Self> {
        let read = |key: &[u8]| view.get(Family::Meta, key).map_err(io::Error::other);
        let state = Self::state(view, shard)?;
        if state.feature_level > FEATURE_LEVEL {
            let level = state.feature_level;
            return Err(io::Error::other(ApplyError::<EngineError>::FeatureLevel {
                level,
            }));
        }
        let last = read(&keys::last_applied_key(shard))?
            .map(|bytes| codec::decode::<LogId>(&bytes))
            .transpose()
            .map_err(io::Error::other)?;
        let membership = read(&keys::membership_key(shard))?
            .map(|bytes| codec::decode::<StoredMembership>(&bytes))
            .transpose()
            .map_err(io::Error::other)?
            .unwrap_or_default();
        Ok(StoredState {
            state,
            last,
            membership,
        })
    }
}
