//! Opens the table files that serve point reads after a start, and reports when all of them are
//! open.
//!
//! RocksDB opens a new table as soon as it has written it, but an older table only at the first
//! read. While one thread opens a table, the table's other readers wait for a lock. So runtime
//! threads may read the [page cache](crate::page_cache) only once all tables are open.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use holdfast_types::Family;
use rocksdb::ReadOptions;

use crate::database::SharedDatabase;
use crate::open_files::open_tables_max;

/// The families whose rows requests read by key.
const POINT_READ_FAMILIES: [Family; 6] = [
    Family::Account,
    Family::Credential,
    Family::Activity,
    Family::Claim,
    Family::Request,
    Family::Meta,
];
/// The time limit for one step of opening tables. The housekeeping thread, which runs the steps,
/// has other work too.
const STEP_TIME_MAX: Duration = Duration::from_millis(100);

/// Whether the tables of [`POINT_READ_FAMILIES`] are open.
#[derive(Default)]
pub(crate) struct TablesOpenFlag(AtomicBool);

impl TablesOpenFlag {
    /// Whether all tables of this family are open, so that a read does not have to open a file.
    pub(crate) fn are_all_open(&self, family: Family) -> bool {
        self.0.load(Ordering::Relaxed) && POINT_READ_FAMILIES.contains(&family)
    }
}

/// Opens the tables, in steps.
#[derive(Default)]
pub(crate) struct TableOpener {
    /// The first key of each table that is not open yet. `None` until the tables have been listed.
    remaining: Option<Vec<(Family, Vec<u8>)>>,
    has_failed: bool,
}

impl TableOpener {
    /// Opens some more tables. `files` is the store's number of tables and blob files. A failure
    /// ends the opening, but does not stop the engine: a request or the scrubber will also find a
    /// damaged table, and report it.
    pub(crate) fn step(&mut self, core: &SharedDatabase, files: u64) {
        if self.has_failed {
            return;
        }
        let are_open = self.open_more_tables(core, files).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot open a table, so uncached reads cost more until a restart");
            self.has_failed = true;
            false
        });
        core.open_tables.0.store(are_open, Ordering::Relaxed);
    }

    /// Opens tables for up to [`STEP_TIME_MAX`]. Returns whether all tables are now open and will
    /// stay open.
    fn open_more_tables(&mut self, core: &SharedDatabase, files: u64) -> Result<bool, rocksdb::Error> {
        // RocksDB opens ingested tables right away only while it uses at most a quarter of its
        // open-file limit.
        if files > u64::from(open_tables_max().unsigned_abs() / 4) {
            self.remaining = None;
            return Ok(false);
        }
        let remaining = match &mut self.remaining {
            Some(remaining) => remaining,
            None if has_account_blobs(core)? => return Ok(false),
            None => self.remaining.insert(first_key_of_each_table(core)?),
        };
        let began = Instant::now();
        while began.elapsed() < STEP_TIME_MAX
            && let Some((family, key)) = remaining.pop()
        {
            open_tables_covering_key(core, family, &key)?;
        }
        Ok(remaining.is_empty())
    }
}

/// Whether accounts are still in blob files, which RocksDB always opens at their first read.
fn has_account_blobs(core: &SharedDatabase) -> Result<bool, rocksdb::Error> {
    let accounts = core.handle(Family::Account);
    let files = core
        .db
        .property_int_value_cf(&accounts, "rocksdb.num-blob-files")?;
    Ok(files != Some(0))
}

fn first_key_of_each_table(core: &SharedDatabase) -> Result<Vec<(Family, Vec<u8>)>, rocksdb::Error> {
    let tables = core.db.live_files()?.into_iter().filter_map(|table| {
        let family = POINT_READ_FAMILIES
            .into_iter()
            .find(|one| one.name() == table.column_family_name)?;
        Some((family, table.start_key.unwrap_or_default()))
    });
    Ok(tables.collect())
}

/// Opens all tables whose key range includes `key`, by seeking an iterator to it. A point lookup
/// would stop at the newest table that has the key.
fn open_tables_covering_key(core: &SharedDatabase, family: Family, key: &[u8]) -> Result<(), rocksdb::Error> {
    let mut options = ReadOptions::default();
    options.set_iterate_upper_bound([key, b"\0"].concat());
    let handle = core.handle(family);
    let mut rows = core.db.raw_iterator_cf_opt(&handle, options);
    rows.seek(key);
    rows.status()
}
