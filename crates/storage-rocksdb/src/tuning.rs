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
//! delay requests. Flushes keep normal priority, because writers wait for them.
//!
//! **Large log entries are in blob files**, beside the tables. A flush writes each of them once,
//! and compaction then copies only its position. Accounts are in the tables. Blobs are in the order
//! in which they were written, so exports, backups and new members, which read all accounts in the
//! order of their keys, would read the disk at random.
//!
//! **One memory budget**: the block cache. Memtables, index and filter blocks are charged to it. It
//! shrinks while the process needs the memory ([`crate::memory`]).
//!
//! **One disk read for a row, and none for an absent one.** That needs all filters and indexes in
//! the cache. They take about 2 % of the size of the tables, and have priority over other blocks.
//! Both are partitioned into single blocks, so a smaller cache loses only some partitions. RocksDB
//! loads all partitions of a table when it writes the table, or [opens](crate::open_tables) it in
//! the background after a start. So a start takes no longer with more data.
//!
//! **LZ4 on all levels.** In a large store, most reads decompress a block, and compaction mostly
//! rewrites the last level. With zstd there, the files are a fifth smaller, but such a read takes
//! twice the CPU time, and compaction takes 40 % more.
//!
//! **Sizes follow the machine and the data.** Threads depend on the cores, and open tables on the
//! process's limit ([`crate::open_files`]). A store gets more levels as it grows, and each further
//! level has tables of twice the size. So a terabyte is a few thousand files.

use std::ffi::CStr;
use std::path::Path;
use std::thread::available_parallelism;

use holdfast_types::Family;
use parking_lot::Mutex;
use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, ColumnFamilyDescriptor, DBCompressionType, DBRecoveryMode,
    Env, LogLevel, LruCacheOptions, Options, WriteBufferManager,
};

use crate::memory::BlockCacheSizer;
use crate::{erasure, open_files};

const MIB: usize = 1 << 20;

/// The minimum memory budget. With less, memtables would be so small that RocksDB would flush all
/// the time.
const MEMORY_BUDGET_BYTES_MIN: usize = 32 * MIB;

/// The minimum size of a block cache shard. Each shard has its own lock and capacity. Memtable
/// memory is charged to the cache in pieces of 256 KiB, which could evict all Bloom filters from a
/// small shard.
const CACHE_SHARD_BYTES_MIN: usize = 4 * MIB;

/// The target size of the tables in the first level after level 0. It is small because, on a disk
/// mounted with `discard`, deleting a table blocks syncs for a time that grows with the table's
/// size.
const BASE_LEVEL_TABLE_BYTES: u64 = 16 << 20;

/// The maximum input size of one compaction.
pub(crate) const COMPACTION_BYTES_MAX: u64 = 100 * BASE_LEVEL_TABLE_BYTES;

/// How many tables collect in level 0 before they are merged into the next level. All families are
/// flushed together, so a table in level 0 is much smaller than a full memtable. With RocksDB's
/// default of 4, the next level would be rewritten for a few MiB; 12 reduces the cost of compaction
/// to a quarter. A read checks the filter of each table, which is in memory.
const LEVEL_0_COMPACTION_TRIGGER: i32 = 12;

/// How many memtables a family may have before writes stop. A flush reads back the table that it
/// has written, so it blocks while disk reads stall. With RocksDB's default of 2, writes would then
/// stop within seconds, although they need no read. The extra memtables exist only while flushes
/// are late, and take their memory from the cache.
const MEMTABLES_MAX: i32 = 7;

/// With this many tables in level 0, RocksDB slows down all writes. Bulk work is throttled earlier,
/// and RocksDB's default of 20 would leave no margin for that.
const LEVEL_0_SLOWDOWN_TRIGGER: i32 = 3 * LEVEL_0_COMPACTION_TRIGGER;

/// The three backlog measures on which RocksDB throttles writes. Each entry has a RocksDB property,
/// its highest normal value, and a value just below RocksDB's limit. The limit for pending
/// compaction is 64 GiB.
pub(crate) const STALL_THRESHOLDS: [(&CStr, u64, u64); 3] = [
    (
        c"rocksdb.num-files-at-level0",
        LEVEL_0_COMPACTION_TRIGGER as u64 + 8,
        LEVEL_0_SLOWDOWN_TRIGGER as u64 - 4,
    ),
    (c"rocksdb.num-immutable-mem-table", 2, MEMTABLES_MAX as u64 - 3),
    (c"rocksdb.estimate-pending-compaction-bytes", 24 << 30, 56 << 30),
];

/// Bloom filter bits per key, for a false positive rate of 1 in 600. A read checks up to twenty
/// filters, and creating an account looks up several absent keys. With the usual 10 bits, every
/// second new account would cost a disk read.
const BLOOM_BITS_PER_KEY: f64 = 14.0;

/// The maximum number of flush and compaction threads. More would only compete for the disk.
const BACKGROUND_THREADS_MAX: usize = 32;

/// Log entries of this size and more are stored in blob files. Smaller ones are cheaper to copy
/// than to read from another file.
const BLOB_BYTES_MIN: u64 = 400;

/// Compacts a table when half of a thousand neighbouring rows are deleted one by one. Otherwise
/// scans have to skip all their tombstones. Range deletions do not count. Tables below 1 MiB are
/// left alone: each extension of a session deletes a row, so every flush would cause a compaction.
const COMPACT_ON_DELETION: &str = "table_properties_collectors={{id=CompactOnDeletionCollector;\
    window_size=1024;deletion_trigger=512;deletion_ratio=0.5;min_file_size=1048576}}";

/// The shared caches and the sizes derived from the memory budget.
pub(crate) struct Tuning {
    pub(crate) cache: Cache,
    pub(crate) cache_size: Mutex<BlockCacheSizer>,
    buffers: WriteBufferManager,
    buffer_bytes: usize,
}

/// The access pattern of a column family, which decides its RocksDB options.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FamilyKind {
    /// Long-lived rows, mostly read by whole key.
    Record,
    /// Like `Record`, but with many inserts and deletes, and with short range scans too.
    Index,
    /// Rows that are inserted and deleted in the order of time, and read only in ranges.
    Series,
    /// Rows that are appended, read soon or never, and deleted by range.
    Log,
    /// A family with only a few rows.
    Small,
}

impl FamilyKind {
    fn of(family: Family) -> Self {
        match family {
            Family::Account | Family::Credential | Family::Activity | Family::Claim => FamilyKind::Record,
            Family::Request | Family::Due | Family::Search => FamilyKind::Index,
            Family::Change | Family::Audit => FamilyKind::Series,
            Family::RaftLog => FamilyKind::Log,
            Family::Meta | Family::RaftMeta => FamilyKind::Small,
        }
    }
}

impl Tuning {
    /// Splits a memory budget. All of it is block cache, and memtables may use up to a quarter.
    /// With an eighth, they would often be full before consensus requests the next flush, and
    /// RocksDB would flush them on all members at once. Consensus requests flushes at a different
    /// log entry on each member, so that the members are not all slow at the same time.
    pub(crate) fn new(memory_budget_bytes: u64) -> Self {
        let budget = usize::try_from(memory_budget_bytes)
            .unwrap_or(usize::MAX)
            .max(MEMORY_BUDGET_BYTES_MIN);
        let mut cache = LruCacheOptions::default();
        cache.set_capacity(budget);
        cache.set_num_shard_bits((budget / CACHE_SHARD_BYTES_MIN).ilog2().min(8).cast_signed());
        let cache = Cache::new_lru_cache_opts(&cache);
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
            cache_size: Mutex::new(BlockCacheSizer::new(budget)),
            buffer_bytes,
        }
    }

    /// The database's options.
    pub(crate) fn database_options(&self, create: bool) -> Result<Options, rocksdb::Error> {
        // RocksDB starts a new manifest once the old one has doubled and has reached this size.
        // Erasure compaction pads the manifest up to that point. `max_manifest_space_amp_pct` is
        // set from a string, because the `rocksdb` crate has no setter for it.
        let mut options = Options::default().get_options_from_string("max_manifest_space_amp_pct=100")?;
        options.set_max_manifest_file_size(MIB / 4);
        // RocksDB has one thread pool per process, so the compaction priority set here applies to
        // all engines in the process.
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

        let threads = available_parallelism().map_or(2, usize::from);
        let threads = threads.clamp(2, BACKGROUND_THREADS_MAX) as u32;
        options.set_max_background_jobs(threads.cast_signed());
        // Only one compaction at a time can empty level 0, and RocksDB throttles writers if it
        // falls behind. So split that compaction across several threads.
        options.set_max_subcompactions(threads.div_ceil(4));
        // Writes big tables to disk gradually, so that syncs of the log do not queue behind them.
        options.set_bytes_per_sync(MIB as u64);
        options.set_avoid_unnecessary_blocking_io(true);
        options.set_max_open_files(open_files::open_tables_max());

        // At a more verbose level, RocksDB logs the keys of manual compactions, which may be
        // personal data.
        options.set_log_level(LogLevel::Warn);
        options.set_max_log_file_size(16 * MIB);
        options.set_keep_log_file_num(4);
        Ok(options)
    }

    /// Every column family, including RocksDB's `default`, which stays empty.
    pub(crate) fn families(&self) -> Vec<ColumnFamilyDescriptor> {
        let mut families = vec![ColumnFamilyDescriptor::new(
            rocksdb::DEFAULT_COLUMN_FAMILY_NAME,
            self.family_kind_options(FamilyKind::Small),
        )];
        families.extend(
            Family::ALL
                .into_iter()
                .map(|family| ColumnFamilyDescriptor::new(family.name(), self.family_options(family))),
        );
        families
    }

    /// The options of one family. Tables to ingest are built with the same options.
    pub(crate) fn family_options(&self, family: Family) -> Options {
        let mut options = self.family_kind_options(FamilyKind::of(family));
        match family {
            Family::RaftLog => {
                options.set_enable_blob_files(true);
                options.set_min_blob_size(BLOB_BYTES_MIN);
            }
            // Session deadlines are sorted by time, and the earliest are compacted after almost
            // every flush. Small tables keep the later deadlines out of those compactions.
            Family::Due => options.set_target_file_size_base(2 * MIB as u64),
            // Some earlier builds stored accounts in blob files. Compaction moves those accounts
            // into the tables.
            Family::Account => {
                options.set_enable_blob_gc(true);
                options.set_blob_gc_age_cutoff(1.0);
            }
            _ => {}
        }
        options
    }

    fn family_kind_options(&self, kind: FamilyKind) -> Options {
        // Evict a table's blocks from the cache as soon as compaction has replaced it. Otherwise
        // its filter and index would keep their priority, and displace those of tables in use. The
        // crate has no method for this option.
        let mut options = Options::default()
            .get_options_from_string("uncache_aggressiveness=300")
            .expect("RocksDB knows this option");
        options.set_level_compaction_dynamic_level_bytes(true);
        options.set_target_file_size_base(BASE_LEVEL_TABLE_BYTES);
        options.set_max_compaction_bytes(COMPACTION_BYTES_MAX);
        options.set_target_file_size_multiplier(2);
        options.set_compression_type(DBCompressionType::Lz4);
        options.set_write_buffer_size(self.write_buffer_bytes(kind));
        options.set_max_write_buffer_number(MEMTABLES_MAX);
        // Memtables allocate in blocks of this size. Keep them small, so that half-empty blocks do
        // not trigger a flush.
        options.set_arena_block_size((self.buffer_bytes / 128).min(MIB));
        options.set_level_zero_slowdown_writes_trigger(LEVEL_0_SLOWDOWN_TRIGGER);
        options.set_level_zero_stop_writes_trigger(LEVEL_0_SLOWDOWN_TRIGGER + LEVEL_0_COMPACTION_TRIGGER);
        options.set_ttl(erasure::PERIODIC_COMPACTION_AGE.as_secs());
        if matches!(kind, FamilyKind::Record | FamilyKind::Index | FamilyKind::Series) {
            options.set_level_zero_file_num_compaction_trigger(LEVEL_0_COMPACTION_TRIGGER);
        }
        if matches!(kind, FamilyKind::Record | FamilyKind::Index) {
            // Memtables get filters too, because most point reads check that a row does not exist
            // yet.
            options.set_memtable_whole_key_filtering(true);
            options.set_memtable_prefix_bloom_ratio(0.02);
        }
        if matches!(kind, FamilyKind::Index | FamilyKind::Series) {
            options = options
                .get_options_from_string(COMPACT_ON_DELETION)
                .expect("RocksDB knows this option");
        }
        if kind == FamilyKind::Log {
            // Raft log entries are purged before compression or compaction could pay off.
            options.set_compression_type(DBCompressionType::None);
            options.set_level_zero_file_num_compaction_trigger(8);
        }
        options.set_block_based_table_factory(&self.table_options(kind));
        options
    }

    fn table_options(&self, kind: FamilyKind) -> BlockBasedOptions {
        let mut table = BlockBasedOptions::default();
        table.set_block_cache(&self.cache);
        table.set_cache_index_and_filter_blocks(true);
        table.set_cache_index_and_filter_blocks_with_high_priority(true);
        table.set_pin_l0_filter_and_index_blocks_in_cache(true);
        match kind {
            FamilyKind::Record | FamilyKind::Index => {
                // Small blocks, because a point read decompresses a whole block for one row.
                table.set_block_size(4 * 1024);
                table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
                // Delta-encode the index, to offset the larger number of blocks. The restart
                // interval is short, because a read decodes half an interval in each filter and
                // index that it consults.
                table.set_index_block_restart_interval(4);
                // The last level has filters too, because creating an account looks up absent keys.
                table.set_bloom_filter(BLOOM_BITS_PER_KEY, false);
                table.set_partition_filters(true);
                table.set_optimize_filters_for_memory(true);
            }
            FamilyKind::Series => {
                table.set_block_size(16 * 1024);
                table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
            }
            FamilyKind::Log => table.set_block_size(32 * 1024),
            FamilyKind::Small => {}
        }
        table
    }

    fn write_buffer_bytes(&self, kind: FamilyKind) -> usize {
        match kind {
            FamilyKind::Record | FamilyKind::Index | FamilyKind::Series | FamilyKind::Log => {
                (self.buffer_bytes / 2).min(64 * MIB)
            }
            FamilyKind::Small => (self.buffer_bytes / 16).min(4 * MIB),
        }
    }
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
    fn thread_nice_values(threads: &str) -> Vec<i32> {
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
        let options = tuning.database_options(true).unwrap();
        let db = rocksdb::DB::open_cf_descriptors(&options, directory.path(), tuning.families()).unwrap();
        for round in 0..2_u32 {
            for key in 0..100_u32 {
                db.put(key.to_be_bytes(), round.to_be_bytes()).unwrap();
            }
            db.flush().unwrap();
        }
        db.compact_range(None::<&[u8]>, None::<&[u8]>);
        let compactions = thread_nice_values("rocksdb:low");
        assert!(compactions.contains(&19), "{compactions:?}");
        let flushes = thread_nice_values("rocksdb:high");
        assert!(
            !flushes.is_empty() && flushes.iter().all(|nice| *nice == thread_nice_values("")[0]),
            "{flushes:?}"
        );
    }
}
