//! Finds and compacts the tables that may contain deleted or overwritten (*dead*) rows.
//!
//! Sequence numbers show this. When compaction writes the last level, it drops tombstones and older
//! versions, and sets each remaining row's sequence number to 0, unless a view is older than the
//! row. So a family is clean once every row from before the erasure compaction is in the last level
//! with number 0.

use holdfast_storage::engine::EngineError;
use holdfast_types::Family;
use rocksdb::{BottommostLevelCompaction, CompactOptions, properties};

use super::OPERATION_NAME;
use crate::database::SharedDatabase;
use crate::errors::rocks_error;

/// A table that is in use.
pub(super) struct Table {
    pub(super) number: u64,
    bytes: u64,
    is_in_last_level: bool,
    sequence_min: u64,
    sequence_max: u64,
    pub(super) first_key: Vec<u8>,
    pub(super) last_key: Vec<u8>,
    /// The number of the oldest blob file that holds one of this table's values.
    pub(super) oldest_blob: Option<u64>,
}

impl Table {
    /// Whether the table may contain or shadow a row that was already deleted or overwritten at the
    /// sequence number `began`. Tables numbered `first_settled` or higher retain no rows for views
    /// that are older than `began`.
    pub(super) fn may_have_dead_rows(&self, began: u64, first_settled: u64) -> bool {
        match (self.is_in_last_level, self.sequence_min, self.sequence_max) {
            (true, 0, 0) => false,
            (true, 0, _) => self.number < first_settled,
            _ => self.sequence_min <= began,
        }
    }
}

/// The tables of a family.
pub(super) fn list_tables(core: &SharedDatabase, family: Family) -> Result<Vec<Table>, EngineError> {
    let listing = core
        .db
        .property_value_cf(&core.handle(family), properties::SSTABLES);
    let listing = listing.map_err(|error| rocks_error(OPERATION_NAME, &error))?;
    listing
        .as_deref()
        .and_then(parse_table_listing)
        .ok_or_else(|| EngineError::Io {
            operation: OPERATION_NAME,
            message: "RocksDB lists its tables in a form that this release does not know".into(),
        })
}

/// Reads RocksDB's listing of a family's files. No other interface has their sequence numbers.
fn parse_table_listing(listing: &str) -> Option<Vec<Table>> {
    let of_tables = listing.split("--- blob files").next()?;
    let levels: Vec<_> = of_tables
        .strip_prefix("--- level ")?
        .split("--- level ")
        .collect();
    let mut tables = Vec::new();
    for (level, text) in levels.iter().enumerate() {
        for line in text.lines().skip(1) {
            tables.push(parse_table(line, level + 1 == levels.len())?);
        }
    }
    Some(tables)
}

/// Reads a line such as ` 17:123[1 .. 9]['61' seq:1, type:1 .. '7A' seq:9, type:1] blob_file:8(0)`.
fn parse_table(line: &str, is_in_last_level: bool) -> Option<Table> {
    let [head, first_key, _, last_key, tail] = line.split('\'').collect::<Vec<_>>()[..] else {
        return None;
    };
    let numbers = |text: &str| -> Vec<u64> {
        let words = text.split(|sign: char| !sign.is_ascii_digit());
        words.filter_map(|word| word.parse().ok()).collect()
    };
    let [number, bytes, sequence_min, sequence_max] = numbers(head)[..] else {
        return None;
    };
    let oldest_blob = match tail.split_once("blob_file:") {
        Some((_, rest)) => Some(*numbers(rest).first()?),
        None => None,
    };
    Some(Table {
        number,
        bytes,
        is_in_last_level,
        sequence_min,
        sequence_max,
        first_key: hex::decode(first_key).ok()?,
        last_key: hex::decode(last_key).ok()?,
        oldest_blob,
    })
}

/// The size of the tables that end at or after this key.
pub(super) fn table_bytes_from_key(tables: &[Table], key: &[u8]) -> u64 {
    let later = tables.iter().filter(|table| *table.last_key >= *key);
    later.map(|table| table.bytes).sum()
}

/// Compacts the tables with keys from `first` to `last`, level by level, and rewrites those of the
/// last level. If `alone` is set, it first waits for all running compactions to end. A failure is
/// not reported to the caller.
pub(super) fn compact(core: &SharedDatabase, family: Family, first: &[u8], last: &[u8], alone: bool) {
    let mut options = CompactOptions::default();
    options.set_exclusive_manual_compaction(alone);
    options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
    core.db
        .compact_range_cf_opt(&core.handle(family), Some(first), Some(last), &options);
}

/// Runs `work` with blob garbage collection on, so that its compactions copy live blobs to new
/// files. The option is not reloaded at startup, so a crash resets it.
pub(super) fn with_blob_gc(
    core: &SharedDatabase,
    family: Family,
    work: impl FnOnce(),
) -> Result<(), EngineError> {
    let collect = |is_on| {
        let options = [
            ("enable_blob_garbage_collection", is_on),
            ("blob_garbage_collection_age_cutoff", "1.0"),
        ];
        let set = core.db.set_options_cf(&core.handle(family), &options);
        set.map_err(|error| rocks_error(OPERATION_NAME, &error))
    };
    collect("true")?;
    work();
    collect("false")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tables_with_earlier_rows_are_stale() {
        let keys = "['' seq:1, type:1 .. '7AFF' seq:9, type:1]";
        let listing = format!(
            "--- level 0 --- version# 3 ---\n 31:10[101 .. 120]{keys}(0)\n 30:10[100 .. 120]{keys} blob_file:8(0)\n\
             --- level 1 --- version# 3 ---\n 10:10[0 .. 0]{keys}(0)\n 11:10[0 .. 90]{keys}(0)\n \
             21:10[0 .. 110]{keys}(0)\n 22:10[90 .. 110]{keys}(0)\n\
             --- blob files --- version# 3 ---\nblob_file_number: 8 total_blob_count: 3\n"
        );
        let tables = parse_table_listing(&listing).unwrap();
        let stale = tables.iter().filter(|table| table.may_have_dead_rows(100, 20));
        assert_eq!(stale.map(|table| table.number).collect::<Vec<_>>(), [30, 11, 22]);
        assert_eq!((tables[0].oldest_blob, tables[1].oldest_blob), (None, Some(8)));
        assert_eq!(tables[0].last_key, b"z\xff");
        assert!(parse_table_listing("--- level 0 ---\n 31:10 in another form\n").is_none());
    }
}
