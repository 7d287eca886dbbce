//! The slow clock of the counted nodes. The preloaded library and this program share this file.
//!
//! Callgrind makes a node fifty times slower. With a normal clock, heartbeats and background tasks
//! would take fifty times their real share, and the counts would follow the speed of the machine.

use std::ffi::CStr;
use std::time::Duration;

/// The clock runs this many times slower. With more, elections and expiry would take minutes.
pub(crate) const SLOWDOWN: u32 = 10;
/// The environment variable with the Unix time at which the clock became slow, in milliseconds.
pub(crate) const ORIGIN_VARIABLE: &CStr = c"HOLDFAST_SLOW_CLOCK_ORIGIN";

/// The slow clock's time at the real time `now`. All three times count from the Unix epoch.
pub(crate) fn slow_time(origin: Duration, now: Duration) -> Duration {
    origin + now.saturating_sub(origin) / SLOWDOWN
}
