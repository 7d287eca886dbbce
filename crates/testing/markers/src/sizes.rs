//! The sizes and times that are smaller in a simulation.
//!
//! A simulated run is short, and has few accounts and clients. With the real values, it would never
//! need a second step, file or entry.

use std::time::Duration;

const fn real_or_simulated<T: Copy>(real: T, simulated: T) -> T {
    if cfg!(madsim) { simulated } else { real }
}

/// Maximum number of items in one step of a scan or of expiry. It is small, because other writes
/// wait for the step.
pub const STEP_ITEMS_MAX: usize = real_or_simulated(128, 2);

/// Maximum number of rows that one step of a realm's purge reads.
pub const PURGE_ROWS_MAX: usize = real_or_simulated(512, 8);

/// Maximum number of rows that one step of a redaction reads.
pub const REDACTION_ROWS_MAX: usize = real_or_simulated(512, 64);

/// Maximum number of rows that one step of the re-encryption scan reads.
pub const VISIT_ROWS_MAX: usize = real_or_simulated(4_096, 32);

/// Maximum number of rows that one step of the re-encryption scan writes.
pub const VISIT_WRITES_MAX: usize = real_or_simulated(128, 4);

/// Number of write-tracking slots in the cache of hot rows. Each takes 8 bytes. The simulation has
/// few, so that keys share them.
pub const HOT_ROW_MARKS: usize = real_or_simulated(1 << 18, 1 << 8);

/// The size from which a state counts as large. A snapshot of a smaller state takes only seconds.
pub const LARGE_STATE_BYTES: u64 = real_or_simulated(1 << 30, 0);

/// Maximum number of entries in a file of the erasure ledger. Copying the ledger also checks about
/// this many at most.
pub const LEDGER_FILE_ENTRIES: u64 = real_or_simulated(50_000, 2);

/// How many accounts a step of bulk work writes when the CPU budget allows one concurrent step, and
/// the minimum and maximum at other budgets.
pub const STEP_ACCOUNTS: (f64, [usize; 2]) = real_or_simulated((96.0, [16, 256]), (6.0, [2, 256]));

/// While other log entries are in progress, a new entry is proposed only once it has this many
/// requests. An entry's fixed cost on all members is about that of ten requests.
pub const ROUND_REQUESTS: usize = real_or_simulated(32, 1);

/// Maximum number of items in one job of an import.
pub const IMPORT_JOB_ITEMS_MAX: usize = real_or_simulated(256, 4);

/// Maximum number of scheduled changes, such as purges, that are read at once.
pub const DUE_MAX: usize = real_or_simulated(10_000, 4);

/// How long a forward jump of the wall clock is ignored while a node runs.
pub const LEAP_IGNORED: Duration = Duration::from_secs(real_or_simulated(300, 30));

/// How long NTP gets to correct the clocks after a start, in milliseconds.
pub const TIME_SERVER_WAIT_MS: u64 = real_or_simulated(900_000, 60_000);

/// The progress of the scan of the archived log is saved after this many files.
pub const EXAMINED_FILES: usize = real_or_simulated(1_000, 2);

/// Sliding a session records its account's activity for retention, if the last record is this old,
/// in milliseconds.
pub const ACCOUNT_USE_RESOLUTION_MS: u64 = real_or_simulated(3_600_000, 1_000);

/// The shortest time after which retention may delete an unused account, in milliseconds.
pub const INACTIVE_MS_MIN: u64 = real_or_simulated(86_400_000, 4_000);
