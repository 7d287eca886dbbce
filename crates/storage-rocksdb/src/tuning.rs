//! RocksDB's options: one set for the database, one per kind of family.
//!
//! **One log, flushed for all families at once.** `atomic_flush` flushes all families at the same
//! sequence number. So the tables always contain a prefix of all batches, and the log contains the
//! rest. The recovered sequence number then says exactly how much was recovered, and can be
//! compared with the synced-through mark. If families were flushed separately, the log would have
//! to be compared with each of them.
//!
//! **Log files are recycled.** Overwriting and syncing costs a third of appending and syncing,
//! because an append also changes the file's size. Recycling needs point-in-time recovery and rules
//! out writes that skip the log; both hold here. It also forbids gaps in the sequence numbers
//! between two logs. Ingests avoid such gaps ([`crate::bulk_operations`]), so a gap means that data
//! was lost ([`crate::wal_gap`]). That module reads the logs and relies on these options:
//! recyclable logs, a single write queue, no compression, and recovered rows that are flushed
//! immediately.
//!
//! **No prefix extractors.** Scans here cross prefixes, and with an extractor RocksDB answers such
//! scans wrongly unless every iterator asks for total order. Point reads use whole-key filters
//! instead.
//!
//! **Compaction has low priority.** Its threads have the lowest CPU priority, so that it does not
//! delay requests. Flushes keep theirs, because writers wait for them.
//!
//! **Large log entries are in blob files**, beside the tables. A flush writes each of them once,
//! and compaction then copies only its position. Accounts are in the tables. Blobs are in the order
//! in which they were written, so exports, backups and new members, which read all accounts in the
//! order of their keys, would read the disk at random.
//!
//! **One memory budget**: the block cache. Memory tables, index and filter blocks are charged to
//! it.

use std::path::Path;
use std::thread::available_parallelism;

use holdfast_types::Family;
use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, ColumnFamilyDescriptor, DBCompressionType, DBRecoveryMode,
    Env, Options, WriteBufferManager,
};

use crate::erasure;

const MIB: usize = 1 << 20;

/// With less memory, memory tables would be so small that RocksDB would flush all the time.
const MEMORY_BUDGET_BYTES_MIN: usize = 64 * MIB;

/// How many tables collect in level 0 before they are merged into the next level. All families are
/// flushed together, so a table in level 0 is much smaller than a full memory table. With RocksDB's
/// default of 4, the next level would be rewritten for a few MiB; 12 reduces the cost of compaction
/// to a quarter. A read checks the filter of each table, which is in memory.
const LEVEL_0_TABLES: i32 = 12;

/// Log entries of this size and more are stored in blob files. Smaller ones are cheaper to copy
/// than to read from another file.
const BLOB_BYTES_MIN: u64 = 400;

/// The shared caches and the sizes derived from the memory budget.
pub(crate) struct Tuning {
    pub(crate) cache: Cache,
    buffers: WriteBufferManager,
    buffer_bytes: usize,
}

/// How a family is used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Long-lived rows of some kilobytes each, mostly read by whole key.
    Record,
    /// Like `Record`, but with many small rows.
    Index,
    /// Rows that come and go in large numbers. Most are inserted in the order of time and deleted
    /// by range. Those of a dropped search index are deleted one by one.
    Queue,
    /// Rows that are appended, read soon or never, and deleted by range.
    Log,
    /// A few rows.
    Small,
}

impl Kind {
    fn of(family: Family) -> Self {
        match family {
            Family::Account | Family::Credential => Kind::Record,
            Family::Activity | Family::Claim => Kind::Index,
            Family::Request | Family::Due | Family::Change | Family::Search | Family::Audit => Kind::Queue,
            Family::RaftLog => Kind::Log,
            Family::Meta | Family::RaftMeta => Kind::Small,
        }
    }
}

impl Tuning {
    /// Splits a memory budget. All of it is block cache, and memory tables may use up to a quarter.
    /// With an eighth, they would often be full before consensus requests the next flush, and
    /// RocksDB would flush them on all members at once. Consensus requests flushes at a different
    /// log entry on each member, so that the members are not all slow at the same time.
    pub(crate) fn new(memory_budget_bytes: u64) -> Self {
        let budget = usize::try_from(memory_budget_bytes)
            .unwrap_or(usize::MAX)
            .max(MEMORY_BUDGET_BYTES_MIN);
        let cache = Cache::new_lru_cache(budget);
        let buffer_bytes = budget / 4;
        Self {
            // Writers are never stalled because of this limit: RocksDB flushes before it is
            // reached, and has other triggers that slow writers down.
            buffers: WriteBufferManager::new_write_buffer_manager_with_cache(
                buffer_bytes,
                false,
                cache.clone(),
            ),
            cache,
            buffer_bytes,
        }
    }

    /// The database's options.
    pub(crate) fn database(&self, create: bool) -> Result<Options, rocksdb::Error> {
        let mut options = Options::default();
        // The process has one thread pool, so this sets the priority for all engines in it.
        let mut env = Env::new()?;
        env.lower_thread_pool_cpu_priority();
        options.set_env(&env);
        options.create_if_missing(create);
        // A store that an earlier release created may lack some families.
        options.create_missing_column_families(true);
        options.set_atomic_flush(true);
        options.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
        options.set_track_and_verify_wals_in_manifest(true);
        options.set_recycle_log_file_num(2);
        options.set_max_total_wal_size(2 * self.buffer_bytes as u64);
        options.set_write_buffer_manager(&self.buffers);

        let cpus = available_parallelism().map_or(2, usize::from);
        options.set_max_background_jobs(i32::try_from(cpus.clamp(2, 8)).unwrap_or(8));
        // Writes big tables to disk gradually, so that syncs of the log do not queue behind them.
        options.set_bytes_per_sync(MIB as u64);
        options.set_avoid_unnecessary_blocking_io(true);
        // Leaves file descriptors for connections under the usual limit of 1,024.
        options.set_max_open_files(512);

        options.set_max_log_file_size(16 * MIB);
        options.set_keep_log_file_num(4);
        Ok(options)
    }

    /// Every column family, including RocksDB's `default`, which stays empty.
    pub(crate) fn families(&self) -> Vec<ColumnFamilyDescriptor> {
        let mut families = vec![ColumnFamilyDescriptor::new(
            rocksdb::DEFAULT_COLUMN_FAMILY_NAME,
            self.kind(Kind::Small),
        )];
        families.extend(
            Family::ALL
                .into_iter()
                .map(|family| ColumnFamilyDescriptor::new(family.name(), self.family(family))),
        );
        families
    }

    /// The options of one family. Tables to ingest are built with the same options.
    pub(crate) fn family(&self, family: Family) -> Options {
        let mut options = self.kind(Kind::of(family));
        match family {
            Family::RaftLog => {
                options.set_enable_blob_files(true);
                options.set_min_blob_size(BLOB_BYTES_MIN);
            }
            // Some builds stored accounts in blob files. Compaction moves those into the tables.
            Family::Account => {
                options.set_enable_blob_gc(true);
                options.set_blob_gc_age_cutoff(1.0);
            }
            _ => {}
        }
        options
    }

    fn kind(&self, kind: Kind) -> Options {
        let mut table = BlockBasedOptions::default();
        table.set_block_cache(&self.cache);
        table.set_cache_index_and_filter_blocks(true);
        table.set_cache_index_and_filter_blocks_with_high_priority(true);
        table.set_pin_l0_filter_and_index_blocks_in_cache(true);

        let mut options = Options::default();
        options.set_level_compaction_dynamic_level_bytes(true);
        options.set_compression_type(DBCompressionType::Lz4);
        options.set_write_buffer_size(self.write_buffer_bytes(kind));
        options.set_ttl(erasure::MERGE_AFTER.as_secs());
        match kind {
            Kind::Record | Kind::Index => {
                table.set_block_size(8 * 1024);
                table.set_bloom_filter(10.0, false);
                // Partitioned, so that the index of hundreds of millions of rows need not stay in
                // memory.
                table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
                // The filter of a table with small rows can reach a megabyte, which is too much to
                // read for one row. Partitioned filters cost one more search per table.
                table.set_partition_filters(kind == Kind::Index);
                // The search is faster with fewer parts than RocksDB's default of 4 KiB makes, and
                // a disk reads this much in about the same time.
                table.set_metadata_block_size(16 * 1024);
                table.set_optimize_filters_for_memory(true);
                filter_memory_tables(&mut options);
                options.set_bottommost_compression_type(DBCompressionType::Zstd);
                // Level 1 of zstd. Its default, 3, needs twice the CPU time and saves only a few
                // percent on such rows.
                options.set_bottommost_compression_options(-14, 1, 0, 0, true);
            }
            Kind::Queue => {
                table.set_block_size(16 * 1024);
                table.set_bloom_filter(10.0, false);
                filter_memory_tables(&mut options);
                // Compact when half of a thousand neighbouring rows are deleted one by one.
                // Otherwise scans have to skip all their tombstones. Range deletions do not count.
                options.add_compact_on_deletion_collector_factory(1024, 512, 0.5);
            }
            Kind::Log => {
                table.set_block_size(32 * 1024);
                // Entries are deleted before compression or compaction could pay off.
                options.set_compression_type(DBCompressionType::None);
                options.set_level_zero_file_num_compaction_trigger(8);
            }
            Kind::Small => {}
        }
        if matches!(kind, Kind::Record | Kind::Index | Kind::Queue) {
            options.set_level_zero_file_num_compaction_trigger(LEVEL_0_TABLES);
        }
        options.set_block_based_table_factory(&table);
        options
    }

    fn write_buffer_bytes(&self, kind: Kind) -> usize {
        match kind {
            Kind::Record | Kind::Index | Kind::Queue | Kind::Log => (self.buffer_bytes / 2).min(64 * MIB),
            Kind::Small => (self.buffer_bytes / 16).min(4 * MIB),
        }
    }
}

/// Memory tables get filters too, because most point reads check that a row does not exist yet.
fn filter_memory_tables(options: &mut Options) {
    options.set_memtable_whole_key_filtering(true);
    options.set_memtable_prefix_bloom_ratio(0.02);
}

/// Families in the store that this release does not know.
pub(crate) fn unknown_families(db: &Path) -> Result<Vec<String>, rocksdb::Error> {
    let names = rocksdb::DB::list_cf(&Options::default(), db)?;
    Ok(names
        .into_iter()
        .filter(|name| {
            name != rocksdb::DEFAULT_COLUMN_FAMILY_NAME
                && !Family::ALL.iter().any(|family| family.name() == name)
        })
        .collect())
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::fs;

    use super::*;

    /// The nice values of this process's threads whose names begin with `threads`.
    fn nice_of(threads: &str) -> Vec<i32> {
        let tasks = fs::read_dir("/proc/self/task").expect("Linux has it");
        let stats = tasks.filter_map(|task| fs::read_to_string(task.ok()?.path().join("stat")).ok());
        let found = stats.filter_map(|stat| {
            // The name is in parentheses. The fields after it start with the third.
            let (name, fields) = stat.split_once('(')?.1.rsplit_once(')')?;
            let nice = fields.split_ascii_whitespace().nth(16)?.parse().ok()?;
            name.starts_with(threads).then_some(nice)
        });
        found.collect()
    }

    #[test]
    fn compaction_has_low_priority_and_flushes_do_not() {
        let directory = tempfile::tempdir().unwrap();
        let tuning = Tuning::new(0);
        let options = tuning.database(true).unwrap();
        let db = rocksdb::DB::open_cf_descriptors(&options, directory.path(), tuning.families()).unwrap();
        for round in 0..2_u32 {
            for key in 0..100_u32 {
                db.put(key.to_be_bytes(), round.to_be_bytes()).unwrap();
            }
            db.flush().unwrap();
        }
        db.compact_range(None::<&[u8]>, None::<&[u8]>);
        let compactions = nice_of("rocksdb:low");
        assert!(compactions.contains(&19), "{compactions:?}");
        let flushes = nice_of("rocksdb:high");
        assert!(
            !flushes.is_empty() && flushes.iter().all(|nice| *nice == nice_of("")[0]),
            "{flushes:?}"
        );
    }
}
