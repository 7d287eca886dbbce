//! The cluster's time, and the clock jumps in it that are not confirmed yet.

use holdfast_markers::planted;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::steady_time::SteadyTimeReading;
use holdfast_storage::engine::View;
use holdfast_storage::schema;
use holdfast_types::{ClockUncertainty, Millis, Stamp};

use super::Shard;

impl Shard {
    /// The steady time (the wall clock with large jumps filtered out), given that the log clock
    /// shows `log`.
    pub fn steady_time_at(&self, log: Stamp) -> SteadyTimeReading {
        let now = self.node.clock.now();
        let is_believed = self.node.clock_guard.may_timestamp_entry(now, log.millis());
        self.node.steady_time.read(is_believed.then_some(now), log)
    }

    /// The current steady time: the wall clock with large jumps filtered out.
    pub fn time(&self) -> SteadyTimeReading {
        self.steady_time_at(self.group.state().stamp)
    }

    /// The steady time, as used to evaluate and timestamp writes, and to compute their age.
    pub fn steady_now(&self) -> Millis {
        self.time().time
    }

    /// Why this node may not timestamp log entries. `None`: it may.
    pub fn clock_fault(&self) -> Option<String> {
        let log_clock = self.group.state().stamp.millis();
        self.node
            .clock_guard
            .reason_not_to_timestamp(self.node.clock.now(), log_clock)
    }

    /// This node's clock, if a quorum agrees with it.
    pub fn quorum_confirmed_time(&self) -> Option<Millis> {
        let (guard, now) = (&self.node.clock_guard, self.node.clock.now());
        (guard.is_confirmed_by_quorum() && guard.may_timestamp_entry(now, Millis(0))).then_some(now)
    }

    /// Advances the steady time (the wall clock with large jumps filtered out) after this node has
    /// compared its clock with its peers'.
    pub fn advance_time(&self) {
        let (wall, log) = (self.quorum_confirmed_time(), self.group.state().stamp);
        // The cluster's bootstrap time is a trusted lower bound on the current time. With it, a
        // restored cluster does not mistake the age of its backup for a clock jump.
        if let Some(founding) = self.group.bootstrap_id().filter(|one| Some(one.time) <= wall) {
            let founded = log.era().at(founding.time);
            self.node.steady_time.record_lower_bound(founded, false, log);
        }
        self.node.steady_time.advance(wall, log);
    }

    /// The total of the jumps in the cluster's time that are not confirmed yet, in milliseconds, as
    /// stored in this view.
    pub fn unconfirmed_ms(&self, view: &dyn View) -> Result<u64, Failure> {
        let record = schema::clock::read(view).map_err(|error| self.stop_on_unreadable_row(&error))?;
        Ok(record.value.unconfirmed_ms)
    }

    /// The cluster's time when the log clock shows `log`, and its uncertainty. `unconfirmed_ms` is
    /// the recorded sum of unconfirmed clock jumps.
    pub fn time_estimate(&self, log: Stamp, unconfirmed_ms: u64) -> (Millis, ClockUncertainty) {
        let reading = self.steady_time_at(log);
        let doubt = ClockUncertainty {
            unconfirmed_ms: match planted!("unconfirmed-time-destroys") {
                true => 0,
                false => unconfirmed_ms.max(reading.backward_jump_ms()),
            },
            ignored_ms: reading.leap_ms(),
            era: log.era(),
        };
        (reading.time, doubt)
    }

    /// A conservative time for irreversible actions: the view's log clock (the newest entry's
    /// timestamp), minus all clock jumps that are not confirmed yet.
    pub fn safe_time(&self, view: &dyn View) -> Result<Millis, Failure> {
        let log = self.machine_state_in(view)?.stamp;
        let (_, doubt) = self.time_estimate(log, self.unconfirmed_ms(view)?);
        Ok(log.millis().minus(doubt.unconfirmed_ms))
    }
}
