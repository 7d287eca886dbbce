//! The clock of a machine. The simulator itself gives all machines the same time.

use holdfast_types::{Clock, Millis};
use parking_lot::Mutex;

/// A clock that can have an offset, and can run too fast or too slow.
#[derive(Debug, Default)]
pub struct SkewedClock {
    state: Mutex<ClockSkew>,
}

#[derive(Debug, Default, Clone, Copy)]
struct ClockSkew {
    /// The difference from true time at `since_ms`.
    offset_ms: i64,
    /// How much too fast the clock runs, in parts per million.
    drift_ppm: i64,
    /// The true time at which the offset and the drift were set.
    since_ms: u64,
}

impl SkewedClock {
    /// Sets the clock's difference from true simulated time. Negative means behind.
    pub fn set_offset_ms(&self, offset_ms: i64) {
        let mut state = self.lock();
        *state = ClockSkew {
            offset_ms,
            since_ms: true_time_ms(),
            ..*state
        };
    }

    /// Sets how much too fast the clock runs from now on, in parts per million. Negative means too
    /// slow.
    pub fn set_drift_ppm(&self, drift_ppm: i64) {
        let mut state = self.lock();
        let now = true_time_ms();
        *state = ClockSkew {
            offset_ms: state.offset_at(now),
            drift_ppm,
            since_ms: now,
        };
    }

    /// The clock's difference from true time now.
    pub fn offset_ms(&self) -> i64 {
        self.lock().offset_at(true_time_ms())
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, ClockSkew> {
        self.state.lock()
    }
}

impl ClockSkew {
    fn offset_at(&self, now_ms: u64) -> i64 {
        let passed = now_ms.saturating_sub(self.since_ms) as i64;
        self.offset_ms + passed * self.drift_ppm / 1_000_000
    }
}

impl Clock for SkewedClock {
    fn now(&self) -> Millis {
        let now = true_time_ms();
        Millis(now.saturating_add_signed(self.lock().offset_at(now)))
    }
}

/// Simulated time since 1970, in milliseconds.
fn true_time_ms() -> u64 {
    std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .map_or(0, |elapsed| elapsed.as_millis() as u64)
}
