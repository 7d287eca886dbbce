//! Advances the log clock with the steady time, and handles jumps (*leaps*) of the wall clocks.
//!
//! | the wall clocks are | the leader |
//! |---|---|
//! | near the steady time | follows them |
//! | ahead, after a start of all nodes | follows at once, and records the leap as unconfirmed |
//! | ahead, after a leap that it saw | does the same after [`CLOCK_JUMP_IGNORED_FOR`], because a paused machine's monotonic clock stops |
//! | behind, within an unconfirmed leap | sets the log clock back |
//! | further behind | continues in steady time, and defers what the wall clocks have not reached |
//!
//! An operator can confirm the wall clocks in each case.

use std::time::Duration;

use holdfast_accounts::limits::CLOCK_SKEW_MS_MAX;
use holdfast_backup::time_text;
use holdfast_machine::Body;
use holdfast_markers::sizes::{CLOCK_JUMP_IGNORED_FOR, TIME_SERVER_WAIT_MS};
use holdfast_markers::{planted, reached};
use holdfast_node_base::alarms::Condition;
use holdfast_node_base::deadline::Deadline;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::steady_time::{FOLLOWED_CLOCK_STEP_MS_MAX, SteadyTimeReading};
use holdfast_node_shard::Shard;
use holdfast_node_shard::write::Writer;
use holdfast_node_shard::write::proposal::{self, ProposalOutcome, proposal_outcome};
use holdfast_storage::schema::{self, Record, clock::Clock};
use holdfast_types::{Correction, Millis, Stamp, approximate_duration_text};
use holdfast_wire::status::Reason;
use holdfast_wire::v1;

use super::{LOG_CLOCK_TICK, PROPOSAL_TIMEOUT, propose};

/// While writes are queued, the log clock may lag by this much before a tick is proposed.
const TICK_INTERVAL_UNDER_LOAD: Duration = Duration::from_secs(10);
/// The longest outage that is confirmed automatically, in milliseconds. A longer one needs an
/// operator.
const AUTO_CONFIRMED_OUTAGE_MS_MAX: u64 = 86_400_000;

/// The leader's current readings of the wall clock, the steady time and the log clock.
struct ClockReadings<'s> {
    shard: &'s Shard,
    log: Stamp,
    steady: SteadyTimeReading,
    record: Record<Clock>,
}

/// How the log clock changed when an operator confirmed that the wall clocks are right.
pub struct ConfirmedClockChange {
    /// The forward clock jump that the operator has confirmed, in milliseconds.
    pub leap_ms: u64,
    /// How far the log clock was set back, in milliseconds.
    pub set_back_ms: u64,
}

/// Keeps the log clock up to date. The leader calls this periodically.
pub async fn advance(writer: &Writer) -> Result<(), Failure> {
    let shard = &*writer.shard;
    if shard.time().is_after_outage() {
        // Update the node's estimate of the cluster's time (the steady time) now. In a restored
        // cluster, the bootstrap time confirms that estimate, and may have become known since the
        // clocks were last compared.
        shard.advance_time();
    }
    let now = ClockReadings::of(shard)?;
    let (steady, recorded) = (now.steady, &now.record.value);
    let (apart, _) = shard.node.steady_time.drift_duration_and_start(now.log);
    let has_lasted =
        steady.leap_ms() > 0 && apart >= CLOCK_JUMP_IGNORED_FOR && now.wall_time() <= Stamp::TIME_MAX;
    if steady.is_after_outage() || has_lasted {
        now.jump_forward(!steady.is_witnessed).await
    } else if now.can_set_log_clock_back() {
        now.set_log_clock_back(Millis(u64::MAX), false).await
    } else if (1..=now.log.millis().0).contains(&recorded.confirm_time_ms) && steady.apart_ms == 0 {
        now.confirm_jump().await
    } else {
        tick(writer, &now).await
    }
}

/// Advances the log clock if no write has done so.
///
/// A tick (a log entry that only advances the clock) invalidates the entry that the sequencer is
/// building. On an overloaded machine, where building takes seconds, ticks would keep all large
/// entries from taking effect. So ticks are rarer while writes are queued.
async fn tick(writer: &Writer, now: &ClockReadings<'_>) -> Result<(), Failure> {
    let is_busy = writer.waiting() > 0;
    let behind = now.steady.time.0.saturating_sub(now.log.millis().0);
    if Duration::from_millis(behind)
        >= if is_busy {
            TICK_INTERVAL_UNDER_LOAD
        } else {
            LOG_CLOCK_TICK
        }
    {
        propose(now.shard, Body::Tick).await?;
    }
    Ok(())
}

/// Adopts the wall clocks as the cluster's time, because an operator has confirmed them. This node
/// must lead.
pub async fn confirm_wall_clocks(writer: &Writer) -> Result<ConfirmedClockChange, Failure> {
    let shard = &*writer.shard;
    let mut now = ClockReadings::of(shard)?;
    let set_back_ms = now.steady.backward_jump_ms();
    if set_back_ms > 0 {
        // While the log clock was ahead, the deduplication records of requests up to this time may
        // have been deleted as expired. So older request IDs must be refused.
        let floor = now.wall_time().plus(CLOCK_SKEW_MS_MAX);
        now.set_log_clock_back(floor, true).await?;
        return Ok(ConfirmedClockChange {
            leap_ms: 0,
            set_back_ms,
        });
    }
    if now.steady.leap_ms() > 0 {
        now.jump_forward(false).await?;
        now = ClockReadings::of(shard)?;
    }
    let leap_ms = now.record.value.unconfirmed_ms;
    if leap_ms > 0 {
        now.confirm_jump().await?;
    }
    Ok(ConfirmedClockChange { leap_ms, set_back_ms })
}

impl<'s> ClockReadings<'s> {
    fn of(shard: &'s Shard) -> Result<Self, Failure> {
        let view = shard.group.view();
        let log = shard.machine_state_in(&*view)?.stamp;
        Ok(ClockReadings {
            shard,
            log,
            steady: shard.steady_time_at(log),
            record: schema::clock::read(&*view).map_err(|error| shard.stop_on_unreadable_row(&error))?,
        })
    }

    /// The current wall-clock time of the nodes.
    fn wall_time(&self) -> Millis {
        Millis(self.steady.time.0.saturating_add_signed(self.steady.apart_ms))
    }

    /// Whether the wall clocks were corrected after an unconfirmed forward jump, so that the log
    /// clock can be set back.
    fn can_set_log_clock_back(&self) -> bool {
        let unconfirmed_ms = self.record.value.unconfirmed_ms;
        unconfirmed_ms > 0
            && (1..=unconfirmed_ms + FOLLOWED_CLOCK_STEP_MS_MAX).contains(&self.steady.backward_jump_ms())
            && self.shard.quorum_confirmed_time().is_some()
            && self.log.era().next().is_some()
            && !planted!("clock-never-returns")
    }

    /// Advances the log clock to the wall clocks, and records the jump as unconfirmed. If
    /// `may_be_outage` is set, an outage may explain the jump, which may then be confirmed
    /// automatically later.
    async fn jump_forward(mut self, may_be_outage: bool) -> Result<(), Failure> {
        reached!("clock.leap-recorded");
        let (wall, leap_ms) = (self.wall_time(), self.steady.leap_ms());
        let record = &mut self.record.value;
        let waits_for_operator = record.unconfirmed_ms > 0 && record.confirm_time_ms == 0;
        if record.unconfirmed_ms == 0 {
            record.since_stamp = self.log.era().at(wall).0;
        }
        record.unconfirmed_ms += leap_ms;
        record.confirm_time_ms = match may_be_outage && !waits_for_operator {
            true => jump_auto_confirm_time_ms(record.unconfirmed_ms, wall),
            false => 0,
        };
        self.propose(Body::Mutate(self.record.overwrite()), wall).await?;
        tracing::warn!(
            leap_ms,
            "the cluster's time has followed a leap of the clocks, which is not confirmed"
        );
        Ok(())
    }

    /// Confirms that the recorded forward jump of the log clock is correct, so that deferred purges
    /// and deletions proceed.
    async fn confirm_jump(mut self) -> Result<(), Failure> {
        reached!("clock.leap-confirmed");
        let leap_ms = self.record.value.unconfirmed_ms;
        self.record.value.confirm();
        self.propose(Body::Mutate(self.record.mutation()), self.steady.time)
            .await?;
        tracing::info!(leap_ms, "a leap of the cluster's time is confirmed");
        Ok(())
    }

    /// Sets the log clock back to the wall clocks. `floor` becomes the earliest creation time that
    /// a request ID may have.
    async fn set_log_clock_back(self, floor: Millis, is_confirmed: bool) -> Result<(), Failure> {
        reached!("clock.set-back");
        let (era, wall, by_ms) = (self.log.era(), self.wall_time(), self.steady.backward_jump_ms());
        let Some(next) = era.next().map(|next| next.at(wall)) else {
            let times = era.number();
            let why = format!("the cluster's time has been set back {times} times, which is the limit");
            return Err(Failure::new(Reason::LimitExceeded, why));
        };
        let mut record = self.record.clone();
        let from = match record.value.unconfirmed_ms {
            0 => self.shard.node.steady_time.drift_duration_and_start(self.log).1,
            // A restore may have begun a new clock era since the jump, so convert the jump's
            // timestamp to the current era.
            _ => Stamp(record.value.since_stamp).max(era.at(Stamp(record.value.since_stamp).millis())),
        };
        // The remaining part of the clock jump may be a real outage, or a smaller clock error.
        match record.value.unconfirmed_ms.saturating_sub(by_ms) {
            rest_ms if rest_ms > FOLLOWED_CLOCK_STEP_MS_MAX && !is_confirmed => {
                (record.value.unconfirmed_ms, record.value.since_stamp) = (rest_ms, next.0);
                record.value.confirm_time_ms = jump_auto_confirm_time_ms(rest_ms, wall);
            }
            _ => record.value.confirm(),
        }
        self.propose(record.set_clock(Correction { from, by_ms, next }, floor), wall)
            .await?;
        tracing::warn!(
            by_ms,
            "the cluster's time was ahead of the clocks, and is set back"
        );
        Ok(())
    }

    async fn propose(&self, body: Body, time: Millis) -> Result<(), Failure> {
        let (term, deadline) = (
            proposal::leader_term_even_after_outage(self.shard)?,
            Deadline::after(PROPOSAL_TIMEOUT),
        );
        let time = self.log.era().at(time);
        let outcome = proposal_outcome(proposal::propose_at(self.shard, body, time, term, deadline).await)?;
        self.shard.advance_time();
        match outcome {
            ProposalOutcome::Applied { .. } => Ok(()),
            ProposalOutcome::Conflict => Err(Failure::new(
                Reason::Contention,
                "the cluster's time has just changed",
            )),
        }
    }
}

/// The time at which the clock jump after an outage of this length is confirmed automatically.
/// Returns 0 if only an operator can confirm it.
fn jump_auto_confirm_time_ms(outage_ms: u64, wall: Millis) -> u64 {
    match outage_ms <= AUTO_CONFIRMED_OUTAGE_MS_MAX {
        true => wall.plus(TIME_SERVER_WAIT_MS).0,
        false => 0,
    }
}

/// The alarm while the cluster's time is in doubt. Only the leader knows enough to raise it.
pub fn alarm_condition(shard: &Shard) -> Option<Condition> {
    const DEFERRED_WORK_TEXT: &str = "Purges, retention, the ends of quarantines and restrictions, and the deletion of old records \
                        and backups";
    const CONFIRM_HINT: &str = "run `holdfast cluster confirm-time`";
    let now = ClockReadings::of(shard)
        .ok()
        .filter(|_| shard.leadership().is_me)?;
    let (steady, record, floor) = (now.steady, &now.record.value, shard.group.state().request_floor);
    let what = if steady.backward_jump_ms() > 0 {
        format!(
            "the cluster's time is {} ahead of the nodes' wall clocks. {DEFERRED_WORK_TEXT} wait for the wall clocks. If these \
             are wrong, correct them. If they are right, {CONFIRM_HINT}",
            approximate_duration_text(steady.backward_jump_ms())
        )
    } else if steady.leap_ms() > 0 && steady.is_witnessed {
        format!(
            "the nodes' wall clocks have leapt {} ahead of their monotonic clocks. The cluster ignores that for {}, \
             so nothing expires or is purged early. If the wall clocks are wrong, correct them. If they are right, \
             {CONFIRM_HINT}",
            approximate_duration_text(steady.leap_ms()),
            approximate_duration_text(CLOCK_JUMP_IGNORED_FOR.as_millis() as u64)
        )
    } else if record.unconfirmed_ms > 0 {
        let or_wait = match record.confirm_time_ms {
            0 => String::new(),
            time => format!(", or wait until {}", time_text(Millis(time))),
        };
        format!(
            "the nodes' wall clocks have moved {} ahead, and no node has seen that time pass. {DEFERRED_WORK_TEXT} are held back \
             by that much. If the wall clocks are wrong, correct them. If they are right, {CONFIRM_HINT}{or_wait}",
            approximate_duration_text(record.unconfirmed_ms)
        )
    } else if floor > steady.time {
        format!(
            "the cluster's time was set back. Writes resume by themselves at {}",
            time_text(floor)
        )
    } else {
        return None;
    };
    Some(Condition {
        kind: v1::AlarmKind::ClockLeapt,
        member: None,
        what,
    })
}
