//! Opens the tables of point reads after a start, and says when all of them are open.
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
const FAMILIES: [Family; 6] = [
    Family::Account,
    Family::Credential,
    Family::Activity,
    Family::Claim,
    Family::Request,
    Family::Meta,
];
/// How long one step may continue to open tables. Its thread has other work, too.
const STEP_TIME: Duration = Duration::from_millis(100);

/// Whether the tables of [`FAMILIES`] are open.
#[derive(Default)]
pub(crate) struct OpenTables(AtomicBool);

impl OpenTables {
    /// Whether a read of this family needs to open no file.
    pub(crate) fn cover(&self, family: Family) -> bool {
        self.0.load(Ordering::Relaxed) && FAMILIES.contains(&family)
    }
}

/// Opens the tables, in steps.
#[derive(Default)]
pub(crate) struct TableOpener {
    /// The first key of each table that is left to open. `None`: the tables are not listed.
    remaining: Option<Vec<(Family, Vec<u8>)>>,
    has_failed: bool,
}

impl TableOpener {
    /// Takes the next step in a store that has this many files. A failure ends all steps, but does
    /// not stop the engine: a request or the scrubbing finds a damaged table too, and reports it.
    pub(crate) fn step(&mut self, core: &SharedDatabase, files: u64) {
        if self.has_failed {
            return;
        }
        let are_open = self.open_more(core, files).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot open a table, so uncached reads cost more until a restart");
            self.has_failed = true;
            false
        });
        core.open_tables.0.store(are_open, Ordering::Relaxed);
    }

    /// Returns whether all tables are open now, and will stay so.
    fn open_more(&mut self, core: &SharedDatabase, files: u64) -> Result<bool, rocksdb::Error> {
        // RocksDB opens ingested tables only while three quarters of its limit are free.
        if files > u64::from(open_tables_max().unsigned_abs() / 4) {
            self.remaining = None;
            return Ok(false);
        }
        let remaining = match &mut self.remaining {
            Some(remaining) => remaining,
            None if has_account_blobs(core)? => return Ok(false),
            None => self.remaining.insert(first_keys(core)?),
        };
        let began = Instant::now();
        while began.elapsed() < STEP_TIME
            && let Some((family, key)) = remaining.pop()
        {
            open_tables_at(core, family, &key)?;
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

fn first_keys(core: &SharedDatabase) -> Result<Vec<(Family, Vec<u8>)>, rocksdb::Error> {
    let tables = core.db.live_files()?.into_iter().filter_map(|table| {
        let family = FAMILIES
            .into_iter()
            .find(|one| one.name() == table.column_family_name)?;
        Some((family, table.start_key.unwrap_or_default()))
    });
    Ok(tables.collect())
}

/// Opens all tables whose range includes this key. A get would stop at the newest that has it.
fn open_tables_at(core: &SharedDatabase, family: Family, key: &[u8]) -> Result<(), rocksdb::Error> {
    let mut options = ReadOptions::default();
    options.set_iterate_upper_bound([key, b"\0"].concat());
    let handle = core.handle(family);
    let mut rows = core.db.raw_iterator_cf_opt(&handle, options);
    rows.seek(key);
    rows.status()
}
