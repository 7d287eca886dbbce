//! Shrinks the block cache when the process approaches its memory budget.
//!
//! Fixed allocations cannot keep a process within a budget, because compactions, connections,
//! threads and the allocator temporarily use memory that is not accounted for. So the cache shrinks
//! while the process is too large, and grows again afterwards.

use std::fs;

use rocksdb::Cache;

/// The minimum cache size. A smaller cache could not hold the filters and indexes even of a small
/// store, so each lookup would need several disk reads.
const CACHE_BYTES_MIN: usize = 48 << 20;

/// The size of a block cache.
pub(crate) struct BlockCacheSizer {
    full_bytes: usize,
    bytes: usize,
    /// The memory limit for the whole process. `None`: the cache keeps its full size.
    pub(crate) process_bytes_max: Option<usize>,
}

impl BlockCacheSizer {
    pub(crate) fn new(full_bytes: usize) -> Self {
        BlockCacheSizer {
            full_bytes,
            bytes: full_bytes,
            process_bytes_max: None,
        }
    }

    /// Grows or shrinks the block cache by one step, toward the size at which the process fits its
    /// memory budget.
    pub(crate) fn adjust(&mut self, cache: &Cache) {
        let bytes =
            resident_bytes().map_or(self.bytes, |resident| self.next_size(resident, cache.get_usage()));
        if bytes != self.bytes {
            self.bytes = bytes;
            cache.clone().set_capacity(bytes);
        }
    }

    fn next_size(&self, resident_bytes: usize, used_bytes: usize) -> usize {
        let Some(most) = self.process_bytes_max else {
            return self.full_bytes;
        };
        // Leave an eighth as headroom for growth between two adjustments.
        let aim = most - most / 8;
        let bytes = match resident_bytes.checked_sub(aim) {
            // Shrink by only half the excess, because the allocator takes a second to return freed
            // memory.
            Some(excess) => self.bytes.min(used_bytes).saturating_sub(excess / 2),
            None => self.bytes + (aim - resident_bytes) / 8,
        };
        bytes
            .max(self.full_bytes / 2)
            .max(CACHE_BYTES_MIN)
            .min(self.full_bytes)
    }
}

/// The resident memory of this process. `None`: the system does not report it.
fn resident_bytes() -> Option<usize> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kib: usize = resident.trim().strip_suffix(" kB")?.parse().ok()?;
    Some(kib << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The size at which a busy cache settles, if the rest of the process has `other_mib`.
    fn settled_mib(size: &mut BlockCacheSizer, other_mib: usize) -> usize {
        for _ in 0..200 {
            size.bytes = size.next_size((other_mib << 20) + size.bytes, size.bytes);
        }
        (size.bytes + (1 << 19)) >> 20
    }

    fn half_budget_cache(budget_mib: usize) -> BlockCacheSizer {
        BlockCacheSizer {
            process_bytes_max: Some(budget_mib << 20),
            ..BlockCacheSizer::new(budget_mib << 19)
        }
    }

    #[test]
    fn the_cache_gives_way_and_comes_back() {
        let mut size = half_budget_cache(512);
        let sizes = [100, 250, 500, 200, 100].map(|other| settled_mib(&mut size, other));
        assert_eq!(sizes, [256, 198, 128, 248, 256]);
    }

    #[test]
    fn a_small_cache_and_one_without_a_limit_keep_their_size() {
        assert_eq!(settled_mib(&mut half_budget_cache(90), 500), 45);
        assert_eq!(settled_mib(&mut BlockCacheSizer::new(256 << 20), 5_000), 256);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn the_memory_of_this_process_counts() {
        let mut size = BlockCacheSizer::new(256 << 20);
        size.process_bytes_max = Some(1 << 20);
        size.adjust(&Cache::new_lru_cache(256 << 20));
        assert_eq!(size.bytes, 128 << 20);
    }
}
