//! The rows of one realm, for the calls that read them.
//!
//! A call that finds its rows in memory is answered at once. Otherwise the rows are fetched on
//! other threads, many at a time ([`holdfast_storage::reading`]).

use std::sync::Arc;

use bytes::Bytes;
use holdfast_accounts::Versioned;
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::reading::{self, Likely, Reading};
use holdfast_storage::schema::RowView;
use holdfast_types::{Millis, Realm, RealmId};
use holdfast_wire::convert::reads::{Freshness, ReadMode};
use holdfast_wire::status::{OutcomeView, Problem};

use crate::base::deadline::Deadline;
use crate::base::failure::Failure;
use crate::shard::reads::{FreshView, fresh_view};
use crate::shard::{Shard, realms};

/// A realm's rows, as fresh as a call requires.
pub(crate) struct FreshRows<'s> {
    pub(super) shard: &'s Shard,
    pub(super) deadline: Deadline,
    /// Whether the call accepts old rows.
    pub(super) is_stale: bool,
    realm: Arc<Versioned<Realm>>,
    /// For scans.
    pub(crate) view: Arc<dyn View>,
    /// The index of the last log entry that the rows reflect.
    pub(crate) index: u64,
}

/// Waits until this node's state is as fresh as required, and finds the realm in it.
pub(crate) async fn fresh_rows<'s>(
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
    })
}

impl FreshRows<'_> {
    pub(crate) fn realm(&self) -> &Realm {
        &self.realm.value
    }

    /// The consistency token of an answer from these rows.
    pub(crate) fn token(&self) -> Bytes {
        self.shard.token(self.realm().number, self.index)
    }

    /// The log clock of these rows.
    pub(crate) fn log_clock(&self) -> Result<Millis, Failure> {
        Ok(self.shard.state_in(&*self.view)?.stamp.millis())
    }

    /// The rows of this realm in a view.
    pub(crate) fn rows_in(&self, view: Arc<dyn View>) -> RowView {
        self.shard.rows(view, self.realm.clone())
    }

    /// The result of `read`. It may be called more than once, and may find rows missing that exist,
    /// so it must have no effects.
    pub(crate) async fn read<T>(
        &self,
        read: impl Fn(&RowView) -> Result<T, EngineError>,
    ) -> Result<T, Failure> {
        self.read_expecting(Likely::Present, read).await
    }

    /// Like [`Self::read`]. With [`Likely::Absent`], rows of one family are fetched together.
    pub(crate) async fn read_expecting<T>(
        &self,
        likely: Likely,
        read: impl Fn(&RowView) -> Result<T, EngineError>,
    ) -> Result<T, Failure> {
        let mut readings = [Reading::new(likely)];
        self.complete(&mut readings, |_, rows| read(rows)).await?;
        self.result(&mut readings[0])
    }

    /// The result of [`read`](Self::read) for each item. Callers pass up to [`reading::TOGETHER`]
    /// items at a time, because each result may have a MiB.
    pub(crate) async fn read_each<I, T>(
        &self,
        items: &[I],
        read: impl Fn(&RowView, &I) -> Result<T, EngineError>,
    ) -> Result<Vec<T>, Failure> {
        let mut readings: Vec<_> = items.iter().map(|_| Reading::new(Likely::Present)).collect();
        self.complete(&mut readings, |at, rows| read(rows, &items[at]))
            .await?;
        readings.iter_mut().map(|reading| self.result(reading)).collect()
    }

    async fn complete<T>(
        &self,
        readings: &mut [Reading<T>],
        read: impl Fn(usize, &RowView) -> T,
    ) -> Result<(), Failure> {
        let read = |at, view| read(at, &self.rows_in(view));
        let completed = reading::complete(&self.view, readings, read);
        let completed = tokio::time::timeout(self.deadline.left(), completed).await;
        let completed = completed.map_err(|_| Problem::deadline(OutcomeView::NotApplied))?;
        completed.map_err(|error| self.shard.stop_on_unreadable_row(&error))
    }

    fn result<T>(&self, reading: &mut Reading<Result<T, EngineError>>) -> Result<T, Failure> {
        let result = reading.take().expect("the reading is complete");
        result.map_err(|error| self.shard.stop_on_unreadable_row(&error))
    }
}
