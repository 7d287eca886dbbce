//! The disk guard: stops growth before the log runs out of space.
//!
//! A full disk makes a sync fail, and a failed sync stops the node. So new accounts and new items
//! are refused while less than the reserve is free. Reads still work. So do updates and deletes,
//! because clients need them to free space. The refusals end once 10 % more than the reserve is
//! free.
//!
//! Compaction writes its new tables before it deletes the old ones, and a large store has large
//! tables. So the reserve grows with the data.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::config::DiskSection;
use holdfast_markers::reached;
use holdfast_storage::engine::Usage;

use crate::metric_definitions::DISK_NEARLY_FULL;

/// The free-space reserve is at least the size of the stored data divided by this.
const DATA_TO_DISK_RESERVE_RATIO: u64 = 50;

/// Whether there is space for more data, as last measured.
#[derive(Debug)]
pub struct DiskGuard {
    reserve_bytes_min: u64,
    reserve_bytes: AtomicU64,
    nearly_full: AtomicBool,
    /// Set while the disks of more than half of the other voters are nearly full. If those voters
    /// stopped, there might be no quorum.
    quorum_nearly_full: AtomicBool,
    free_bytes: AtomicU64,
}

impl DiskGuard {
    /// A guard with the configured reserve. It refuses nothing before the first measurement.
    pub fn new(config: &DiskSection) -> Self {
        DiskGuard {
            reserve_bytes_min: config.reserve_mib * 1024 * 1024,
            reserve_bytes: AtomicU64::new(0),
            nearly_full: AtomicBool::new(false),
            quorum_nearly_full: AtomicBool::new(false),
            free_bytes: AtomicU64::new(u64::MAX),
        }
    }

    /// Records a measurement of free space. An engine without a file system never fills up.
    pub fn record_usage(&self, usage: &Usage) {
        let Some(free) = usage.disk_free_bytes else { return };
        self.free_bytes.store(free, Ordering::Relaxed);
        let reserve_bytes = self
            .reserve_bytes_min
            .max(usage.disk_bytes / DATA_TO_DISK_RESERVE_RATIO);
        self.reserve_bytes.store(reserve_bytes, Ordering::Relaxed);
        let was = self.nearly_full.load(Ordering::Relaxed);
        let until = reserve_bytes + if was { reserve_bytes / 10 } else { 0 };
        let is = free < until;
        if is != was {
            self.nearly_full.store(is, Ordering::Relaxed);
            if is {
                reached!("disk.nearly-full");
                tracing::warn!(
                    free_bytes = free,
                    reserve_bytes,
                    "the disk is nearly full: new accounts and items may be refused"
                );
            } else {
                reached!("disk.has-room-again");
                tracing::info!(
                    free_bytes = free,
                    "the disk has space again: new accounts and items are accepted"
                );
            }
        }
        metrics::gauge!(DISK_NEARLY_FULL).set(f64::from(u8::from(is)));
    }

    /// Records the number of other voters whose disks are nearly full, in a cluster of `voters`.
    /// One full disk affects only its own node, but too many threaten the quorum.
    pub fn record_full_peers(&self, nearly_full: usize, voters: usize) {
        let others = voters.saturating_sub(1);
        self.quorum_nearly_full
            .store(nearly_full > others / 2, Ordering::Relaxed);
    }

    /// Whether new accounts and items are refused because of other members' disks.
    pub fn quorum_nearly_full(&self) -> bool {
        self.quorum_nearly_full.load(Ordering::Relaxed)
    }

    /// Whether new accounts and items are refused because of this node's disk.
    pub fn nearly_full(&self) -> bool {
        self.nearly_full.load(Ordering::Relaxed)
    }

    /// The alarm for operators, if this disk is nearly full.
    pub fn alarm(&self) -> Option<String> {
        self.nearly_full().then(|| {
            format!(
                "disk nearly full: {} MiB free, {} MiB must stay free; new accounts and items may be refused",
                self.free_bytes.load(Ordering::Relaxed) >> 20,
                self.reserve_bytes.load(Ordering::Relaxed) >> 20
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn creates_are_refused_below_the_reserve_and_accepted_above_it() {
        let guard = DiskGuard::new(&DiskSection {
            reserve_mib: 100,
            ballast_mib: 0,
        });
        let mut seen = Vec::new();
        for free_mib in [500, 100, 99, 105, 110, 100, 99] {
            guard.record_usage(&Usage {
                disk_free_bytes: Some(free_mib << 20),
                ..Usage::default()
            });
            seen.push(guard.nearly_full());
        }
        assert_eq!(seen, [false, false, true, true, false, false, true]);
        assert!(guard.alarm().unwrap().contains("99 MiB free"));
        guard.record_usage(&Usage::default());
        assert!(guard.nearly_full(), "no news is no news");
    }

    #[test]
    fn the_reserve_grows_with_the_data() {
        let guard = DiskGuard::new(&DiskSection::default());
        for (stored_gib, is_full) in [(100, false), (1_000, true)] {
            guard.record_usage(&Usage {
                disk_bytes: stored_gib << 30,
                disk_free_bytes: Some(10 << 30),
                ..Usage::default()
            });
            assert_eq!(guard.nearly_full(), is_full);
        }
        assert!(guard.alarm().unwrap().contains("20480 MiB must stay free"));
    }
}
