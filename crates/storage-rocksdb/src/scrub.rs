//! Reads stored rows to find damage. RocksDB verifies the checksum of each block that it reads.

use holdfast_storage::engine::{EngineError, RowCheckResult};
use holdfast_types::Family;
use rocksdb::ReadOptions;

use crate::database::SharedDatabase;
use crate::scan::{FULL_SCAN_READAHEAD_BYTES, successor_key};

/// Reads about `bytes_max` bytes of rows from this key on. The block cache stays as it is, so that
/// other reads stay fast. Blocks in the cache are not read from disk again.
pub(crate) fn check_rows(
    core: &SharedDatabase,
    family: Family,
    from: &[u8],
    bytes_max: u64,
) -> Result<RowCheckResult, EngineError> {
    core.failure_state.check()?;
    let mut options = ReadOptions::default();
    options.fill_cache(false);
    options.set_readahead_size(FULL_SCAN_READAHEAD_BYTES);
    // The handle must outlive the iterator, also if the family is cleared.
    let handle = core.handle(family);
    let mut rows = core.db.raw_iterator_cf_opt(&handle, options);
    let mut bytes = 0;
    rows.seek(from);
    while let Some((key, value)) = rows.item() {
        bytes += (key.len() + value.len()) as u64;
        if bytes >= bytes_max {
            let next = Some(successor_key(key).into());
            return Ok(RowCheckResult { bytes, next });
        }
        rows.next();
    }
    // The iterator also ends after a failure, so check its status.
    rows.status().map_err(|error| {
        core.failure_state
            .stop_on_rocks_error("checking stored rows", &error)
    })?;
    Ok(RowCheckResult { bytes, next: None })
}
