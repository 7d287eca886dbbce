//! Corrects the log clock of a restored state if the old cluster's clocks were ahead.

use holdfast_accounts::limits::CLOCK_SKEW_MS_MAX;
use holdfast_consensus::AmendableState;
use holdfast_storage::schema::{self, Record, clock::Clock};
use holdfast_types::{Correction, Millis, Stamp};

use super::{ErasureReplay, ReplayFailure};

impl ErasureReplay<'_> {
    /// The latest time that a correct clock can show.
    fn latest_plausible_time(&self) -> Millis {
        self.now.plus(CLOCK_SKEW_MS_MAX)
    }

    /// Replaces a time in the future with the present, so that it does not move the log clock
    /// forward.
    pub(super) fn clamp_future_time(&self, time: Millis) -> Millis {
        if time > self.latest_plausible_time() {
            self.now
        } else {
            time
        }
    }

    /// Undoes an unconfirmed forward jump of the log clock that has moved the state into the
    /// future. Otherwise the new cluster would set its clock back only to the present, which would
    /// revive sessions that have expired since.
    pub(super) async fn undo_unconfirmed_clock_jump(
        &self,
        state: &mut AmendableState,
    ) -> Result<(), ReplayFailure> {
        let (own, mut record) = (state.state().stamp, schema::clock::read(&*state.view())?);
        let (by_ms, since) = (record.value.unconfirmed_ms, Stamp(record.value.since_stamp));
        let time = own.millis().minus(by_ms);
        let is_wrong = own.millis() > self.latest_plausible_time() && time <= self.latest_plausible_time();
        let Some(next) = own.era().next().filter(|_| is_wrong) else {
            return Ok(());
        };
        record.value.confirm();
        let correction = Correction {
            from: since.max(own.era().at(since.millis())),
            by_ms,
            next: next.at(time),
        };
        set_clock(state, record, correction).await
    }

    /// Begins a new era of the log clock if a ledger entry's timestamp is ahead of the new
    /// cluster's clock. The cluster's own entries must sort after the re-applied ones.
    pub(super) async fn advance_clock_past_ledger(
        &self,
        state: &mut AmendableState,
    ) -> Result<(), ReplayFailure> {
        let own = state.state().stamp;
        let newest = self.later.entries.iter().map(|entry| entry.stamp).max();
        let Some(newest) = newest.filter(|newest| *newest > own.next(self.latest_plausible_time())) else {
            return Ok(());
        };
        let correction = Correction {
            from: own,
            by_ms: 0,
            next: newest.era().next().unwrap_or(newest.era()).at(own.millis()),
        };
        let record = schema::clock::read(&*state.view())?;
        set_clock(state, record, correction).await
    }
}

async fn set_clock(
    state: &mut AmendableState,
    record: Record<Clock>,
    correction: Correction,
) -> Result<(), ReplayFailure> {
    let time = correction.next.millis();
    let body = record.set_clock(correction, Millis(u64::MAX));
    Ok(state.apply(body, time).await?)
}
