//! Ensures that deleted and overwritten rows eventually leave the tables, even on a node that runs
//! no [erasure compaction](crate::rewriting).
//!
//! RocksDB compacts rows older than [`PERIODIC_COMPACTION_AGE`] into the last level, which removes
//! their older versions. But it does not compact a family that has only a few tables in level 0,
//! however old they are. This module triggers that compaction.

use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};

use holdfast_types::Family;
use rocksdb::{BottommostLevelCompaction, CompactOptions, LiveFile};

use crate::families::Db;

/// Rows older than this are compacted into the last level, which removes their older versions.
pub(crate) const PERIODIC_COMPACTION_AGE: Duration = Duration::from_secs(7 * 86_400);

/// Merges the tables of each family that has tables only in level 0, if one of them is too old.
/// `path` is the directory of `db`. Blocks until they are merged.
pub(crate) fn compact_level_0(db: &Db, path: &Path, now: SystemTime) -> Result<(), rocksdb::Error> {
    let files = db.live_files()?;
    for family in Family::ALL {
        let of_family = files
            .iter()
            .filter(|table| table.column_family_name == family.name());
        let tables: Vec<_> = of_family.collect();
        let are_first = tables.iter().all(|table| table.level == 0);
        let is_old = |table: &LiveFile| {
            let file = path.join(table.name.trim_start_matches('/'));
            is_file_older_than(&file, PERIODIC_COMPACTION_AGE, now)
        };
        let is_due = are_first && tables.iter().any(|table| is_old(table));
        if is_due && let Some(handle) = db.cf_handle(family.name()) {
            let mut options = CompactOptions::default();
            options.set_exclusive_manual_compaction(false);
            // Otherwise RocksDB may move tables to the last level without rewriting them, keeping
            // old versions.
            options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
            db.compact_range_cf_opt(&handle, None::<&[u8]>, None::<&[u8]>, &options);
        }
    }
    Ok(())
}

/// Whether a file was last written more than `than` ago. False for a file that compaction has just
/// deleted.
fn is_file_older_than(file: &Path, than: Duration, now: SystemTime) -> bool {
    let written = fs::metadata(file).and_then(|metadata| metadata.modified());
    written.is_ok_and(|written| now.duration_since(written).is_ok_and(|age| age > than))
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;
    use crate::tuning::Tuning;

    /// Whether a table contains this text.
    fn tables_contain(path: &Path, text: &str) -> bool {
        let files = fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path());
        let mut files = files.filter(|file| file.extension().is_some_and(|is| is == "sst"));
        files.any(|file| {
            let bytes = fs::read(file).unwrap_or_default();
            bytes.windows(text.len()).any(|part| part == text.as_bytes())
        })
    }

    #[test]
    fn an_erased_account_leaves_the_files_of_a_small_store() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        let tuning = Tuning::new(0);
        let options = tuning.database_options(true).unwrap();
        let db = Db::open_cf_descriptors(&options, path, tuning.families()).unwrap();
        let accounts = &db.cf_handle(Family::Account.name()).unwrap();
        db.put_cf(accounts, "ada", "lovelace".repeat(100)).unwrap();
        db.put_cf(accounts, "bob", "marley".repeat(100)).unwrap();
        db.flush_cf(accounts).unwrap();
        db.delete_cf(accounts, "ada").unwrap();
        db.flush_cf(accounts).unwrap();

        let now = SystemTime::now();
        compact_level_0(&db, path, now).unwrap();
        assert!(tables_contain(path, "lovelace"), "nothing is too old yet");
        compact_level_0(&db, path, now + 2 * PERIODIC_COMPACTION_AGE).unwrap();
        // RocksDB deletes the files with its next flush or compaction, and a moment later.
        for _ in 0..100 {
            if !tables_contain(path, "lovelace") {
                break;
            }
            db.put_cf(accounts, "eve", "").unwrap();
            db.flush_cf(accounts).unwrap();
            thread::sleep(Duration::from_millis(100));
        }
        assert!(!tables_contain(path, "lovelace"));
        assert!(tables_contain(path, "marley"));
        assert!(db.get_cf(accounts, "bob").unwrap().is_some());
    }
}
