//! Writes batches to RocksDB.

use std::time::{Duration, Instant};

use holdfast_metrics::handle;
use holdfast_storage::engine::{Batch, EngineError, Op, Seq, WriteStallState};
use rocksdb::{ErrorKind, WriteBatch, WriteOptions};

use crate::blocking::run_blocking;
use crate::database::SharedDatabase;
use crate::metric_definitions::ENGINE_WRITE_SECONDS;
use crate::usage;

/// How often a writer checks whether a write stall has ended.
const STALL_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Carries out [`Engine::write`](holdfast_storage::engine::Engine::write).
pub(crate) fn write(core: &SharedDatabase, batch: &Batch) -> Result<Seq, EngineError> {
    core.failure_state.check()?;
    let started = Instant::now();
    if !batch.is_empty() {
        let _among_writers = core.writers.read();
        write_to_rocksdb(core, batch)?;
    }
    // This sequence number is at least the batch's own. It is higher if another writer came in
    // between, which only makes the caller wait for a slightly later sync.
    let sequence = core.db.latest_sequence_number();
    handle!(histogram ENGINE_WRITE_SECONDS).record(started.elapsed());
    Ok(Seq(sequence))
}

/// Writes a batch, while the thread's other tasks run on another thread. RocksDB may delay or block
/// writers, and even a write to the page cache can wait for a stalled disk.
pub(crate) fn write_to_rocksdb(core: &SharedDatabase, batch: &Batch) -> Result<(), EngineError> {
    let rocks = to_rocksdb_batch(core, batch);
    // Skip an empty batch, which would reach the write-ahead log but no memtable. An ingest assumes
    // that the log is empty whenever the memtables are.
    if rocks.is_empty() {
        return Ok(());
    }
    let mut at_once = WriteOptions::default();
    at_once.set_no_slowdown(true);
    run_blocking(|| match core.db.write_opt(rocks, &at_once) {
        Err(error) if error.kind() == ErrorKind::Incomplete => write_after_stall(core, batch),
        result => result.map_err(|error| core.failure_state.stop_on_rocks_error("write", &error)),
    })
}

/// Writes a batch as soon as RocksDB allows it. It fails instead of waiting forever if compaction
/// has stopped because the disk is full.
fn write_after_stall(core: &SharedDatabase, batch: &Batch) -> Result<(), EngineError> {
    while usage::write_stall_state(core) == WriteStallState::Stopped {
        if usage::background_error_count(core) > 0 {
            return Err(core.failure_state.stop(EngineError::Io {
                operation: "write",
                message: "compaction has failed, so writes are blocked. Most likely the disk is full: free some space, then \
                          restart this node. The file db/LOG has the details"
                    .into(),
            }));
        }
        std::thread::sleep(STALL_POLL_INTERVAL);
    }
    core.db
        .write(to_rocksdb_batch(core, batch))
        .map_err(|error| core.failure_state.stop_on_rocks_error("write", &error))
}

fn to_rocksdb_batch(core: &SharedDatabase, batch: &Batch) -> WriteBatch {
    let mut rocks = WriteBatch::with_capacity_bytes(encoded_bytes_max(batch));
    let families = core.db.families();
    for op in &batch.ops {
        match op {
            Op::Put(family, key, value) => rocks.put_cf(families.get(*family), key, value),
            Op::Delete(family, key) => rocks.delete_cf(families.get(*family), key),
            // Skip an empty or reversed range. RocksDB would write a reversed one to its
            // write-ahead log and then fail to apply it.
            Op::DeleteRange(_, from, to) if from >= to => {}
            Op::DeleteRange(family, from, to) => rocks.delete_range_cf(families.get(*family), from, to),
        }
    }
    rocks
}

/// An upper bound on the encoded size of a batch. If the buffer is a single byte too small, RocksDB
/// allocates twice as much and copies everything.
fn encoded_bytes_max(batch: &Batch) -> usize {
    /// The size of a write batch's header: a sequence number and the number of operations.
    const HEADER_BYTES: usize = 12;
    /// The maximum encoding overhead of one operation: a tag byte, and three varints of up to five
    /// bytes (the column family, the key length and the value length).
    const OP_OVERHEAD_BYTES: usize = 16;
    let bytes_of = |op: &Op| match op {
        Op::Put(_, key, value) => key.len() + value.len(),
        Op::Delete(_, key) => key.len(),
        Op::DeleteRange(_, from, to) => from.len() + to.len(),
    };
    HEADER_BYTES
        + batch
            .ops
            .iter()
            .map(|op| OP_OVERHEAD_BYTES + bytes_of(op))
            .sum::<usize>()
}
