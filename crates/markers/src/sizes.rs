//! The sizes and times that are smaller in a simulation.
//!
//! A simulated run is short, and has few accounts and clients. With the production values, it would
//! never reach a limit, so the code that continues past one would go untested.

use std::time::Duration;

const fn real_or_simulated<T: Copy>(real: T, simulated: T) -> T {
    if cfg!(madsim) { simulated } else { real }
}

/// Maximum number of items that a background scan or expiry handles in one step. It is small,
/// because other writes wait for the step.
pub const ITEMS_PER_BACKGROUND_STEP_MAX: usize = real_or_simulated(128, 2);

/// Maximum number of rows that one step of a realm's purge reads.
pub const PURGE_ROWS_MAX: usize = real_or_simulated(512, 8);

/// Maximum number of rows read in one step of redaction, which deletes free text about erased
/// people from the change log and the audit log.
pub const REDACTION_ROWS_MAX: usize = real_or_simulated(512, 64);

/// Maximum number of rows that one step of the re-encryption scan reads.
pub const VISIT_ROWS_MAX: usize = real_or_simulated(4_096, 32);

/// Maximum number of rows that one step of the re-encryption scan writes.
pub const VISIT_WRITES_MAX: usize = real_or_simulated(128, 4);

/// Maximum number of hash slots that the cache of hot rows uses to track writes. Each slot takes 8
/// bytes. The simulation has few slots, so that keys collide.
pub const HOT_ROW_GENERATION_SLOTS_MAX: usize = real_or_simulated(1 << 24, 1 << 8);

/// The size above which a node's stored data counts as large. A snapshot of smaller data takes only
/// seconds to send.
pub const LARGE_STATE_BYTES: u64 = real_or_simulated(1 << 30, 0);

/// Maximum number of entries in one file of the erasure ledger (the record of erasures). This also
/// roughly limits how many entries are verified each time the ledger is copied.
pub const LEDGER_FILE_ENTRIES: u64 = real_or_simulated(50_000, 2);

/// The number of accounts that one step of a background job writes, as `(base, [min, max])`. `base`
/// is scaled by the number of concurrent steps that the CPU budget allows, then clamped.
pub const STEP_ACCOUNTS: (f64, [usize; 2]) = real_or_simulated((96.0, [16, 256]), (6.0, [2, 256]));

/// The minimum number of requests in a new log entry while earlier entries are still in progress.
/// Small entries are wasteful: an entry's fixed cost on all members is about that of ten requests.
pub const PIPELINED_ENTRY_REQUESTS_MIN: usize = real_or_simulated(32, 1);

/// Maximum number of items that an import commits as one batch (a job).
pub const IMPORT_JOB_ITEMS_MAX: usize = real_or_simulated(256, 4);

/// Maximum number of scheduled changes, such as purges, that are read at once.
pub const DUE_ACTIONS_PER_READ_MAX: usize = real_or_simulated(10_000, 4);

/// How long a forward jump of the wall clock is ignored while a node runs.
pub const CLOCK_JUMP_IGNORED_FOR: Duration = Duration::from_secs(real_or_simulated(300, 30));

/// How long NTP gets to correct the clocks after a start, in milliseconds.
pub const TIME_SERVER_WAIT_MS: u64 = real_or_simulated(900_000, 60_000);

/// A scan of the archived log saves its progress each time it has read this many files.
pub const EXAMINED_FILES: usize = real_or_simulated(1_000, 2);

/// When a session's idle timeout is renewed, the account's last-use time (for retention rules) is
/// updated only if it is at least this old, in milliseconds.
pub const ACCOUNT_LAST_USE_RESOLUTION_MS: u64 = real_or_simulated(3_600_000, 1_000);

/// The shortest time after which retention may delete an unused account, in milliseconds.
pub const RETENTION_INACTIVITY_MS_MIN: u64 = real_or_simulated(86_400_000, 4_000);
