//! The default memory budget of a node: a quarter of the memory that the process may use.
//!
//! The rest is not wasted, because the kernel caches the compressed files in it. A quarter also
//! leaves room for three nodes on one machine.

use std::fs;
use std::path::Path;

/// The smallest budget that covers the program, its threads and the smallest cache, in MiB.
const BUDGET_MIB_MIN: u64 = 256;

/// The default budget on this machine, in MiB. 0 if the machine's memory size is unknown.
pub(super) fn default_budget_mib() -> u64 {
    let bytes = usable_memory_bytes(|path| fs::read_to_string(path).ok());
    (bytes.unwrap_or(0) / 4) >> 20
}

/// A warning if this budget is too small for a node, or exceeds the available memory.
pub(super) fn budget_warning(budget_mib: u64) -> Option<String> {
    budget_warning_given_memory(
        budget_mib,
        usable_memory_bytes(|path| fs::read_to_string(path).ok()),
    )
}

fn budget_warning_given_memory(budget_mib: u64, memory_bytes: Option<u64>) -> Option<String> {
    let why = match memory_bytes.map(|bytes| bytes >> 20) {
        Some(memory_mib) if budget_mib > memory_mib => {
            format!("this process may use only {memory_mib} MiB, and would be killed as its cache fills")
        }
        _ if budget_mib < BUDGET_MIB_MIN => {
            format!("a busy node needs {BUDGET_MIB_MIN} MiB, and will exceed it")
        }
        _ => return None,
    };
    Some(format!("limits.memory_budget_mib is {budget_mib}, but {why}"))
}

/// The machine's memory, or the lowest limit of a control group that contains this process.
fn usable_memory_bytes(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let info = read(Path::new("/proc/meminfo"))?;
    let total = info.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let total_kib: u64 = total.trim().strip_suffix(" kB")?.parse().ok()?;
    let mut bytes = total_kib * 1024;
    for line in read(Path::new("/proc/self/cgroup")).unwrap_or_default().lines() {
        let (root, file, group) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", group] => ("/sys/fs/cgroup", "memory.max", group),
            [_, "memory", group] => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes", group),
            _ => continue,
        };
        // Check each ancestor cgroup, because a container may see its own cgroup as the root. A
        // cgroup without a limit says `max`.
        for group in Path::new(group.trim_start_matches('/')).ancestors() {
            let limit = read(&Path::new(root).join(group).join(file));
            bytes = bytes.min(limit.and_then(|limit| limit.trim().parse().ok()).unwrap_or(bytes));
        }
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn detected_gib(files: &[(&str, &str)]) -> Option<u64> {
        let machine = [("/proc/meminfo", "MemTotal:       67108864 kB\nMemFree: 1 kB\n")];
        let read = |path: &Path| {
            let mut files = machine.iter().chain(files);
            files
                .find(|(name, _)| Path::new(name) == path)
                .map(|(_, text)| (*text).to_owned())
        };
        usable_memory_bytes(read).map(|bytes| bytes >> 30)
    }

    #[test]
    fn a_budget_that_cannot_be_kept_is_named() {
        assert_eq!(budget_warning_given_memory(256, Some(1 << 30)), None);
        assert!(
            budget_warning_given_memory(128, None)
                .unwrap()
                .contains("needs 256 MiB")
        );
        assert!(
            budget_warning_given_memory(2_048, Some(1 << 30))
                .unwrap()
                .contains("only 1024 MiB")
        );
    }

    #[test]
    fn the_lowest_limit_counts() {
        assert_eq!(detected_gib(&[]), Some(64));
        let service = [
            ("/proc/self/cgroup", "0::/system.slice/holdfast.service\n"),
            ("/sys/fs/cgroup/system.slice/holdfast.service/memory.max", "max\n"),
            ("/sys/fs/cgroup/system.slice/memory.max", "8589934592\n"),
        ];
        assert_eq!(detected_gib(&service), Some(8));
        let older_container = [
            ("/proc/self/cgroup", "5:cpu,cpuacct:/pod/1\n4:memory:/pod/1\n"),
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "2147483648\n"),
        ];
        assert_eq!(detected_gib(&older_container), Some(2));
    }
}
