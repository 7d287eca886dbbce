//! Simulates slow reads of rows that are not in memory.

use std::time::Duration;

use holdfast_markers::unlucky;

use super::disk::SharedDiskState;

/// Whether a read must go to disk. A Bloom filter usually answers for absent rows.
pub(super) fn needs_disk_read(shared: &SharedDiskState, exists: bool) -> bool {
    let mut disk = shared.lock();
    match u64::from(disk.faults.cold_percent) {
        0 => false,
        percent if exists => disk.random_below(100) < percent,
        _ => unlucky!("disk.filter-is-wrong"),
    }
}

/// Waits for the simulated latency of a disk read.
pub(super) async fn wait_read_delay(shared: &SharedDiskState) {
    let delay = {
        let mut disk = shared.lock();
        let jitter = u64::try_from(disk.faults.sync_jitter.as_micros()).unwrap_or(u64::MAX);
        disk.faults.read_delay + Duration::from_micros(disk.random_below(jitter.max(1)))
    };
    tokio::time::sleep(delay).await;
    loop {
        // Subscribe before checking the faults, so that no change in between is missed.
        let changed = shared.changed.notified();
        if !shared.lock().faults.reads_stalled {
            return;
        }
        changed.await;
    }
}
