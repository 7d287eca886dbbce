//! Time in Holdfast: wall-clock milliseconds, the stamp of a change, and the trait that reads a
//! clock.

use serde::{Deserialize, Serialize};

/// Milliseconds since the Unix epoch, UTC.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Millis(pub u64);

impl Millis {
    /// This instant moved `ms` milliseconds into the future, saturating.
    pub fn plus(self, ms: u64) -> Self {
        Millis(self.0.saturating_add(ms))
    }

    /// This instant moved `ms` milliseconds into the past, saturating at the epoch.
    pub fn minus(self, ms: u64) -> Self {
        Millis(self.0.saturating_sub(ms))
    }
}

/// The hybrid logical time of one change: an *era* in the high 6 bits, then 42 bits of
/// milliseconds, and a counter in the low 16.
///
/// Stamps are unique and strictly increasing within a shard. The time in the newest one is the *log
/// clock*, which decides when records expire. Stamps also serve as versions of rows: a row that was
/// deleted and created again has another stamp than before. Source: Kulkarni et al., *Logical
/// Physical Clocks*, 2014.
///
/// A log clock that is ahead is set back by beginning the next era. So stamps rise even then.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Stamp(pub u64);

/// The period between two corrections that set the log clock back. Each correction begins a new
/// era, so that stamps keep increasing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Era(u8);

impl Era {
    /// The era of a log clock that was never set back.
    pub const FIRST: Era = Era(0);
    /// The last era that a stamp can hold.
    pub const LAST: Era = Era(63);

    /// The era with this stored number, if there is one.
    pub fn numbered(number: u32) -> Option<Era> {
        u8::try_from(number).ok().map(Era).filter(|era| *era <= Era::LAST)
    }

    /// The era's number, as it is stored.
    pub fn number(self) -> u32 {
        self.0.into()
    }

    /// The era that begins when the log clock is next set back. `None`: this is the last era, so
    /// the clock cannot be set back again.
    pub fn next(self) -> Option<Era> {
        Era::numbered(self.number() + 1)
    }

    /// The previous era, saturating at the first.
    pub fn previous(self) -> Era {
        Era(self.0.saturating_sub(1))
    }

    /// The earliest possible stamp of this millisecond in this era.
    pub fn at(self, time: Millis) -> Stamp {
        Stamp((u64::from(self.0) << TIME_BITS | time.0) << COUNTER_BITS)
    }
}

const COUNTER_BITS: u32 = 16;
const TIME_BITS: u32 = 42;

impl Stamp {
    /// The latest time that a leader puts in a stamp: the beginning of the year 2109.
    pub const TIME_MAX: Millis = Millis(4_386_441_600_000);

    /// The stamp for the next change, at the leader's wall-clock time `wall`. It is greater than
    /// `self`, even if the wall clock is behind.
    pub fn next(self, wall: Millis) -> Self {
        Stamp(self.0 + 1).max(self.era().at(wall))
    }

    /// The earliest possible stamp of this millisecond in the first era.
    pub fn earliest_in_first_era(time: Millis) -> Self {
        Era::FIRST.at(time)
    }

    /// The era.
    pub fn era(self) -> Era {
        Era((self.0 >> (COUNTER_BITS + TIME_BITS)) as u8)
    }

    /// The wall-clock part.
    pub fn millis(self) -> Millis {
        Millis((self.0 >> COUNTER_BITS) & ((1 << TIME_BITS) - 1))
    }
}

/// The leader's uncertainty about the cluster's time. The margins are zero while the clocks are
/// right.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ClockUncertainty {
    /// How far the log clock may be ahead of the true time. Irreversible actions wait this much
    /// longer.
    pub unconfirmed_ms: u64,
    /// How far the wall clocks have jumped ahead without the log clock following. The clocks of
    /// clients may have jumped, too.
    pub ignored_ms: u64,
    /// The era of the log clock.
    pub era: Era,
}

/// One correction that set the log clock back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Correction {
    /// From this stamp to the end of its era, the log clock was ahead.
    pub from: Stamp,
    /// How far the log clock was ahead, in milliseconds.
    pub by_ms: u64,
    /// The first stamp of the next era.
    pub next: Stamp,
}

/// All corrections of a log clock, oldest first. They convert between stamps and true times.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Corrections(pub Vec<Correction>);

impl Correction {
    fn applies_to(&self, stamp: Stamp) -> bool {
        // Also include stamps before `from` whose time is later than the corrected clock, because a
        // leader of an earlier release may have written wrong times before `from`.
        stamp.era() == self.from.era() && (stamp >= self.from || stamp.millis() > self.next.millis())
    }
}

impl Corrections {
    /// Converts a stamp to the newest era, and subtracts the clock errors that affected it. One
    /// error may have been corrected in several steps.
    pub fn corrected(&self, stamp: Stamp) -> Stamp {
        self.0.iter().fold(stamp, |stamp, one| {
            let by_ms = if one.applies_to(stamp) { one.by_ms } else { 0 };
            stamp.era().max(one.next.era()).at(stamp.millis().minus(by_ms))
        })
    }

    /// The time of a stamp, corrected for any error that the log clock had then.
    pub fn time_of(&self, stamp: Stamp) -> Millis {
        self.corrected(stamp).millis()
    }

    /// Corrects the expiry `end` of a row that was written at stamp `row`, when the log clock may
    /// have been ahead. The expiry is moved back by the clock's error. The exception is an expiry
    /// far earlier than the wrong time: it was computed before the clock jumped, and is left
    /// unchanged.
    pub fn corrected_expiry(&self, row: Stamp, end: Millis) -> Millis {
        let error_ms = row.millis().0 - self.time_of(row).0;
        let near = row.millis().minus(error_ms / 2);
        match self.first_correction_of(row) {
            Some((one, _)) if end >= one.from.millis().min(near) => end.minus(error_ms),
            _ => end,
        }
    }

    /// Whether the log clock was ahead at this stamp, and the leader trusted it: an operator had
    /// confirmed the time, or the leader ran an earlier release.
    pub fn was_clock_ahead_and_trusted(&self, stamp: Stamp) -> bool {
        self.first_correction_of(stamp)
            .is_some_and(|(one, stamp)| stamp <= one.from)
    }

    /// The first correction that changes the time of a stamp, and the stamp converted to that
    /// correction's era. The conversion is needed because a restore can begin an era without
    /// changing the time.
    fn first_correction_of(&self, mut stamp: Stamp) -> Option<(&Correction, Stamp)> {
        for one in &self.0 {
            if one.by_ms > 0 && one.applies_to(stamp) {
                return Some((one, stamp));
            }
            stamp = stamp.max(one.next.era().at(stamp.millis()));
        }
        None
    }

    /// The earliest stamp that a change can have if it happened at the real (corrected) time
    /// `time`.
    pub fn stamp_at(&self, time: Millis) -> Stamp {
        let Some(end) = self.0.iter().find(|one| time < one.next.millis()) else {
            return self.0.last().map_or(Era::FIRST, |one| one.next.era()).at(time);
        };
        let shown = Some(time.plus(end.by_ms)).filter(|shown| *shown >= end.from.millis());
        end.from.era().at(shown.unwrap_or(time))
    }
}

/// The state of a row when a request was evaluated. If the row has changed by the time the result
/// is applied, nothing is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExpectedRowState {
    /// The row does not exist.
    Absent,
    /// The row exists, and was last written with this stamp.
    Stamp(Stamp),
}

/// A wall clock. Production reads the system's clock. A simulation gives each node a clock with its
/// own skew.
pub trait Clock: Send + Sync + 'static {
    /// The wall-clock time now. It may jump in both directions, so no code may rely on it being
    /// monotonic.
    fn now(&self) -> Millis;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stamps_rise_even_when_the_clock_goes_back() {
        let first = Stamp::default().next(Millis(1_000));
        let second = first.next(Millis(10));
        assert!(second > first);
        assert_eq!(second.millis(), Millis(1_000));
        assert_eq!(second.next(Millis(2_000)).millis(), Millis(2_000));
    }

    #[test]
    fn a_later_era_has_later_stamps_with_their_own_times() {
        let (ahead, set_back) = (
            Stamp::earliest_in_first_era(Stamp::TIME_MAX),
            Era(1).at(Millis(5)),
        );
        assert!(set_back > ahead.next(Millis(0)));
        let next = set_back.next(Millis(9));
        assert_eq!(
            (ahead.era(), next.era(), next.millis()),
            (Era(0), Era(1), Millis(9))
        );
        assert_eq!(Era::LAST.at(Stamp::TIME_MAX).era(), Era::LAST);
    }

    #[test]
    fn corrections_convert_between_stamps_and_true_times() {
        // From the true time 200 to 300, the log clock was ahead by 5,000.
        let corrections = Corrections(vec![Correction {
            from: Stamp::earliest_in_first_era(Millis(5_200)),
            by_ms: 5_000,
            next: Era(1).at(Millis(300)),
        }]);
        for (time, era, shown) in [(100, 0, 100), (250, 0, 5_250), (300, 1, 300), (5_250, 1, 5_250)] {
            let stamp = Era(era).at(Millis(shown));
            assert_eq!(corrections.stamp_at(Millis(time)), stamp);
            assert_eq!(corrections.time_of(stamp), Millis(time));
        }
        let ends = [900, 5_900].map(|end| {
            corrections.corrected_expiry(Stamp::earliest_in_first_era(Millis(5_250)), Millis(end))
        });
        assert_eq!(
            ends,
            [Millis(900); 2],
            "only the second was counted from the wrong time"
        );
    }

    #[test]
    fn a_restore_may_begin_an_era_within_the_error() {
        let step = |era, by_ms: u64| Correction {
            from: Era(era).at(Millis(5_300)),
            by_ms,
            next: Era(era + 1).at(Millis(5_300 - by_ms)),
        };
        let corrections = Corrections(vec![step(0, 0), step(1, 5_000)]);
        let row = Stamp::earliest_in_first_era(Millis(5_200));
        assert!(
            corrections.was_clock_ahead_and_trusted(row)
                && !corrections.was_clock_ahead_and_trusted(Stamp::earliest_in_first_era(Millis(100)))
        );
        assert_eq!(corrections.corrected_expiry(row, Millis(5_260)), Millis(260));
    }

    #[test]
    fn an_error_may_be_corrected_in_two_steps() {
        let step = |era, from, to| Correction {
            from: Era(era).at(Millis(from)),
            by_ms: 5_000,
            next: Era(era + 1).at(Millis(to)),
        };
        let corrections = Corrections(vec![step(0, 10_100, 5_300), step(1, 5_300, 400)]);
        assert_eq!(
            corrections.time_of(Stamp::earliest_in_first_era(Millis(10_200))),
            Millis(200)
        );
        assert_eq!(
            corrections.time_of(Stamp::earliest_in_first_era(Millis(50))),
            Millis(50)
        );
    }
}
