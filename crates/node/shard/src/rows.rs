//! The rows of one realm, for the calls that read them.
//!
//! A call that finds its rows in memory is answered at once. Otherwise the rows are fetched on
//! other threads, many at a time ([`holdfast_storage::reading`]). Before a call waits for anything,
//! it reserves memory for its partial response, as a [`ResponseReservation`].

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use holdfast_accounts::Versioned;
use holdfast_node_base::admission::ResponseReservation;
use holdfast_node_base::deadline::Deadline;
use holdfast_node_base::failure::Failure;
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::reading::{self, Reading, RowExpectation};
use holdfast_storage::schema::RowView;
use holdfast_storage::schema::account::AccountDecodeLevel;
use holdfast_types::{Account, Feature, Item, ItemPlace, Millis, Realm, RealmId, SessionStamp, Stamp};
use holdfast_wire::convert::items;
use holdfast_wire::convert::read_mask::ReadMask;
use holdfast_wire::convert::reads::{Freshness, ReadMode};
use holdfast_wire::status::{OutcomeView, Problem};
use holdfast_wire::v1;
use parking_lot::Mutex;

use crate::reads::{FreshView, fresh_view};
use crate::{Shard, realms};

/// The most row data that one response retains, in bytes.
const RETAINED_ROW_BYTES_MAX: usize = 4 << 20;

/// A realm's rows, as fresh as a call requires.
pub struct FreshRows<'s> {
    pub(super) shard: &'s Shard,
    pub(super) deadline: Deadline,
    /// Whether the call is a stale read.
    pub(super) is_stale: bool,
    realm: Arc<Versioned<Realm>>,
    /// The underlying snapshot, for scans.
    pub view: Arc<dyn View>,
    /// The index of the last log entry that the rows reflect.
    pub index: u64,
    /// How much of each account is decoded.
    detail: AccountDecodeLevel,
    /// An upper bound on the row data that the call has retained, in bytes.
    kept: AtomicUsize,
    draft: Mutex<ResponseReservation>,
}

/// Waits until this node's state is as fresh as required, and finds the realm in it.
pub async fn fresh_rows<'s>(
    shard: &'s Shard,
    realm: &RealmId,
    freshness: &Freshness,
    deadline: Deadline,
) -> Result<FreshRows<'s>, Failure> {
    let FreshView { view, index } = fresh_view(shard, freshness, deadline).await?;
    Ok(FreshRows {
        shard,
        deadline,
        is_stale: matches!(freshness.mode, ReadMode::Stale(_)),
        realm: realms::by_name(shard, &view, realm)?,
        view,
        index,
        detail: AccountDecodeLevel::Whole,
        kept: AtomicUsize::new(0),
        draft: Mutex::default(),
    })
}

fn decode_level_for_mask(mask: Option<&ReadMask>) -> AccountDecodeLevel {
    match mask.is_some_and(ReadMask::selects_attributes) {
        true => AccountDecodeLevel::Whole,
        false => AccountDecodeLevel::WithoutAttributes,
    }
}

impl FreshRows<'_> {
    /// Sets the read mask of the response, so that attributes are decoded only if it selects them.
    /// `None`: the response has no accounts.
    pub fn with_read_mask(self, mask: Option<&ReadMask>) -> Self {
        let detail = decode_level_for_mask(mask);
        FreshRows { detail, ..self }
    }

    /// The stamp of the realm's row, which changes whenever the realm's rules do.
    pub(super) fn realm_row_stamp(&self) -> Stamp {
        self.realm.stamp
    }

    /// The realm, as of these rows.
    pub fn realm(&self) -> &Realm {
        &self.realm.value
    }

    /// The consistency token of an answer from these rows.
    pub fn token(&self) -> Bytes {
        self.shard.token(self.realm().number, self.index)
    }

    /// The log clock of these rows.
    pub fn log_clock(&self) -> Result<Millis, Failure> {
        Ok(self.shard.machine_state_in(&*self.view)?.stamp.millis())
    }

    /// Whether unique keys do not lead to banned and deleted accounts. That begins once the
    /// upgrade is final, because only then does every node honour `include_inactive`.
    pub fn hides_inactive_owners(&self) -> bool {
        Feature::HiddenTokens.is_available_at(self.shard.group.state().feature_level)
    }

    /// The session stamp of an account.
    pub fn session_stamp(&self, account: &Account) -> String {
        SessionStamp::of(self.realm(), account).to_string()
    }

    /// Converts an item that was read from these rows into its response message.
    pub fn item_message(&self, name: String, place: &ItemPlace, item: Item) -> v1::Item {
        let rules = || self.realm().config.collections.get(&place.collection);
        let session = item
            .session
            .and_then(|_| items::session_to_message(rules()?, &item));
        v1::Item {
            session,
            ..items::to_message(name, item)
        }
    }

    /// The rows of this realm in a view.
    pub fn realm_rows_in(&self, view: Arc<dyn View>) -> RowView {
        self.shard
            .rows(view, self.realm.clone())
            .with_account_decode_level(self.detail)
    }

    /// Like [`Self::realm_rows_in`], for a response with this read mask. See
    /// [`Self::with_read_mask`].
    pub fn rows_for(&self, view: Arc<dyn View>, mask: Option<&ReadMask>) -> RowView {
        self.shard
            .rows(view, self.realm.clone())
            .with_account_decode_level(decode_level_for_mask(mask))
    }

    /// Runs `read`, fetching rows from disk as needed. `read` may run several times, and early runs
    /// see uncached rows as absent, so it must have no side effects.
    pub async fn read<T>(&self, read: impl Fn(&RowView) -> Result<T, EngineError>) -> Result<T, Failure> {
        let mut readings = [Reading::for_read_request(RowExpectation::Present)];
        self.run_reads_with_fetch(&mut readings, |_, rows| read(rows))
            .await?;
        self.take_result(&mut readings[0])
    }

    /// The result of [`read`](Self::read) for each item. Callers pass up to
    /// [`reading::READINGS_PER_FETCH`] items at a time, because each result may have a MiB.
    pub async fn read_each<I, T>(
        &self,
        items: &[I],
        read: impl Fn(&RowView, &I) -> Result<T, EngineError>,
    ) -> Result<Vec<T>, Failure> {
        let mut readings: Vec<_> = items
            .iter()
            .map(|_| Reading::for_read_request(RowExpectation::Present))
            .collect();
        self.run_reads_with_fetch(&mut readings, |at, rows| read(rows, &items[at]))
            .await?;
        readings
            .iter_mut()
            .map(|reading| self.take_result(reading))
            .collect()
    }

    /// Yields to other tasks during a scan whose response has `bytes` so far.
    ///
    /// # Errors
    /// If no memory can be reserved for these bytes.
    pub async fn yield_now(&self, bytes: usize) -> Result<(), Failure> {
        self.kept.store(bytes, Ordering::Relaxed);
        self.reserve_response_memory(0)?;
        tokio::task::yield_now().await;
        Ok(())
    }

    /// Reserves memory for the retained rows plus `more` bytes, before the call waits.
    pub(super) fn reserve_response_memory(&self, more: usize) -> Result<(), Failure> {
        let bytes = self.kept.load(Ordering::Relaxed).min(RETAINED_ROW_BYTES_MAX) + more;
        self.shard
            .node
            .admission
            .grow_reservation(&mut self.draft.lock(), bytes)
    }

    async fn run_reads_with_fetch<T>(
        &self,
        readings: &mut [Reading<T>],
        read: impl Fn(usize, &RowView) -> T,
    ) -> Result<(), Failure> {
        let read = |at, view| read(at, &self.realm_rows_in(view));
        for (at, reading) in readings.iter_mut().enumerate() {
            reading.compute(&self.view, |rows| read(at, rows));
        }
        let bytes = |readings: &[Reading<T>]| readings.iter().map(Reading::bytes).sum();
        // Yield after a full batch that was served from the OS page cache. Unlike a disk fetch,
        // such reads do not yield by themselves, and more batches may follow.
        let must_yield = readings.len() == reading::READINGS_PER_FETCH
            && !readings.iter().all(Reading::found_all_rows_in_cache)
            && !readings.iter().any(Reading::has_unfetched_rows);
        self.fetch(readings, bytes(readings), read).await?;
        let kept = self.kept.fetch_add(bytes(readings), Ordering::Relaxed) + bytes(readings);
        if must_yield {
            self.yield_now(kept).await?;
        }
        Ok(())
    }

    /// Completes reads whose first run missed the cache, by fetching their missing rows in one
    /// batch. `read` reruns the read at the given position. `bytes` of memory are reserved during
    /// the wait.
    pub async fn fetch<T>(
        &self,
        readings: &mut [Reading<T>],
        bytes: usize,
        read: impl Fn(usize, Arc<dyn View>) -> T,
    ) -> Result<(), Failure> {
        let missing = readings
            .iter()
            .filter(|reading| reading.has_unfetched_rows())
            .count();
        if missing > 0 {
            self.reserve_response_memory(bytes)?;
            let completed = async {
                let _permit = self.shard.node.admission.acquire_fetch_permit(missing).await;
                reading::fetch(&*self.view, readings).await?;
                reading::complete(&self.view, readings, read).await
            };
            // Boxed, because every read copies this future several times.
            let completed = Box::pin(tokio::time::timeout(self.deadline.remaining(), completed)).await;
            let completed = completed.map_err(|_| Problem::deadline(OutcomeView::NotApplied))?;
            completed.map_err(|error| self.shard.stop_on_unreadable_row(&error))?;
        }
        Ok(())
    }

    fn take_result<T>(&self, reading: &mut Reading<Result<T, EngineError>>) -> Result<T, Failure> {
        let result = reading.take().expect("the reading is complete");
        result.map_err(|error| self.shard.stop_on_unreadable_row(&error))
    }
}
