//! The resources that a node's processes have used, according to the kernel.
//!
//! A node is a process and all its descendants, because PostgreSQL starts a process for each
//! connection. When a descendant ends, its parent collects its exit status, and the kernel adds its
//! usage to the parent's.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::Path;

use anyhow::Result;

use crate::slow_disk::SlowDisk;

/// The unit of CPU time in `/proc/PID/stat`: USER_HZ, which is 100 on every Linux that Rust
/// supports.
const TICKS_PER_SECOND: f64 = 100.0;

/// Resources that nodes have used.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Used {
    /// CPU time in seconds.
    pub(crate) cpu_seconds: f64,
    /// CPU time in seconds of the node that used the most.
    pub(crate) busiest_cpu_seconds: f64,
    /// Bytes written to disk, including those still in the page cache.
    pub(crate) written_bytes: u64,
    /// Bytes that had to be read from the disk.
    pub(crate) read_bytes: u64,
    /// Positioned reads of files. Only a [`SlowDisk`] counts them.
    pub(crate) file_reads: Option<u64>,
    /// Context switches. Only loads count them.
    pub(crate) switches: Option<u64>,
    /// The mean memory of the nodes at the end of a load, while its connections are open.
    pub(crate) memory_bytes: Option<u64>,
    /// The sessions that have a row at the end of a load, if some have expired during it.
    pub(crate) sessions: Option<u64>,
}

/// Reads what some nodes have used.
#[derive(Debug, Clone)]
pub(crate) struct Meter {
    /// The id of each node, and that of its first process.
    pub(crate) pids: Vec<(u64, u32)>,
    pub(crate) slow_disk: Option<SlowDisk>,
}

impl Meter {
    /// What each node has used since its start.
    pub(crate) fn read(&self) -> Result<Vec<Used>> {
        let of_node = |&(node, pid): &(u64, u32)| {
            Ok(Used {
                file_reads: self.slow_disk.as_ref().map(|disk| disk.reads(node)).transpose()?,
                ..Used::by(pid)?
            })
        };
        self.pids.iter().map(of_node).collect()
    }

    /// The mean memory of the nodes.
    pub(crate) fn memory_bytes(&self) -> io::Result<u64> {
        let each = self.pids.iter().map(|(_, pid)| memory_bytes(*pid));
        Ok(each.sum::<io::Result<u64>>()? / self.pids.len().max(1) as u64)
    }

    pub(crate) fn switches(&self) -> io::Result<Switches> {
        let roots: Vec<u32> = self.pids.iter().map(|(_, pid)| *pid).collect();
        // Processes and threads may end at any time.
        let threads_of = |pid| fs::read_dir(format!("/proc/{pid}/task")).ok();
        let threads = families(&roots)?.into_iter().filter_map(threads_of).flatten();
        let counts = threads.filter_map(|thread| {
            let status = fs::read_to_string(thread.ok()?.path().join("status")).ok()?;
            let value = |name| value_of(&status, name);
            let count = value("voluntary_ctxt_switches:")? + value("nonvoluntary_ctxt_switches:")?;
            Some((value("Pid:")?, count))
        });
        Ok(Switches(counts.collect()))
    }
}

/// The context switches of each thread. The count of a thread ends with it, so a sum could fall.
pub(crate) struct Switches(BTreeMap<u64, u64>);

impl Switches {
    pub(crate) fn since(&self, first: &Switches) -> u64 {
        let before = |thread| first.0.get(thread).copied().unwrap_or(0);
        self.0
            .iter()
            .map(|(thread, count)| count.saturating_sub(before(thread)))
            .sum()
    }
}

impl Used {
    fn by(root: u32) -> io::Result<Used> {
        let mut used = Used::default();
        for pid in families(&[root])? {
            // If a process has just ended, its parent's usage includes it.
            let Ok(stat) = fs::read_to_string(format!("/proc/{pid}/stat")) else {
                continue;
            };
            used.cpu_seconds += cpu_seconds(&stat).ok_or_else(|| unreadable(pid, "stat"))?;
            let io = fs::read_to_string(format!("/proc/{pid}/io")).unwrap_or_default();
            used.written_bytes += value_of(&io, "write_bytes:").unwrap_or(0);
            used.read_bytes += value_of(&io, "read_bytes:").unwrap_or(0);
        }
        Ok(used)
    }

    /// What the processes that this one has started have used: nodes and commands, running or not.
    pub(crate) fn by_children() -> io::Result<Used> {
        let mut used = Used::by(std::process::id())?;
        let own = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
        used.cpu_seconds -= own.tv_sec as f64 + own.tv_nsec as f64 / 1e9;
        Ok(used)
    }

    /// What all nodes together used between two readings, which have the same order.
    pub(crate) fn between(first: &[Used], last: &[Used]) -> Used {
        let mut used = Used::default();
        for (first, last) in first.iter().zip(last) {
            // A descendant that ended between two readings may be missing from one of them.
            let cpu_seconds = (last.cpu_seconds - first.cpu_seconds).max(0.0);
            used.cpu_seconds += cpu_seconds;
            used.busiest_cpu_seconds = used.busiest_cpu_seconds.max(cpu_seconds);
            used.written_bytes += last.written_bytes.saturating_sub(first.written_bytes);
            used.read_bytes += last.read_bytes.saturating_sub(first.read_bytes);
            if let (Some(first), Some(last)) = (first.file_reads, last.file_reads) {
                *used.file_reads.get_or_insert(0) += last.saturating_sub(first);
            }
        }
        used
    }
}

/// The memory of a node. Memory shared by several processes counts once. Mapped files count if they
/// are in memory.
pub(crate) fn memory_bytes(root: u32) -> io::Result<u64> {
    let of_process = |pid| {
        value_of(
            &fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).ok()?,
            "Pss:",
        )
    };
    Ok(1024 * families(&[root])?.into_iter().filter_map(of_process).sum::<u64>())
}

/// The most memory that a running process has had.
pub(crate) fn peak_memory_bytes(pid: u32) -> Option<u64> {
    Some(1024 * value_of(&fs::read_to_string(format!("/proc/{pid}/status")).ok()?, "VmHWM:")?)
}

/// Lets [`peak_memory_bytes`] begin again at what the process has now.
pub(crate) fn reset_peak_memory(pid: u32) -> io::Result<()> {
    fs::write(format!("/proc/{pid}/clear_refs"), "5")
}

/// These processes and all their descendants.
fn families(roots: &[u32]) -> io::Result<Vec<u32>> {
    let mut children: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
    for entry in fs::read_dir("/proc")? {
        let Some(pid) = entry?.file_name().to_str().and_then(|name| name.parse().ok()) else {
            continue;
        };
        if let Some(parent) = fs::read_to_string(format!("/proc/{pid}/stat"))
            .ok()
            .and_then(|stat| parent(&stat))
        {
            children.entry(parent).or_default().push(pid);
        }
    }
    let mut family = roots.to_vec();
    let mut next = 0;
    while let Some(pid) = family.get(next) {
        family.extend(children.remove(pid).unwrap_or_default());
        next += 1;
    }
    Ok(family)
}

/// The fields after the command name: state, parent and so on. The name is in parentheses and may
/// contain any characters.
fn fields(stat: &str) -> impl Iterator<Item = &str> {
    stat.rsplit_once(')')
        .map_or("", |(_, rest)| rest)
        .split_whitespace()
}

fn parent(stat: &str) -> Option<u32> {
    fields(stat).nth(1)?.parse().ok()
}

/// User and system time of the process and of its descendants that have ended.
fn cpu_seconds(stat: &str) -> Option<f64> {
    let times: Vec<u64> = fields(stat)
        .skip(11)
        .take(4)
        .map_while(|field| field.parse().ok())
        .collect();
    (times.len() == 4).then(|| times.iter().sum::<u64>() as f64 / TICKS_PER_SECOND)
}

/// The number after a name in the first column.
fn value_of(text: &str, name: &str) -> Option<u64> {
    text.lines()
        .find_map(|line| line.strip_prefix(name))?
        .split_whitespace()
        .next()?
        .parse()
        .ok()
}

/// The bytes that a file, or a folder with all its files, takes on the disk.
pub(crate) fn allocated(path: &Path) -> io::Result<u64> {
    allocated_where(path, |_| true)
}

/// Like [`allocated`], but only for the files that `counts` accepts.
pub(crate) fn allocated_where(path: &Path, counts: fn(&Path) -> bool) -> io::Result<u64> {
    use std::os::unix::fs::MetadataExt;
    let meta = match fs::symlink_metadata(path) {
        Ok(meta) => meta,
        // Stores may delete files at any time.
        Err(why) if why.kind() == io::ErrorKind::NotFound => return Ok(0),
        Err(why) => return Err(why),
    };
    let mut bytes = if counts(path) { meta.blocks() * 512 } else { 0 };
    if meta.is_dir() {
        for entry in fs::read_dir(path)? {
            bytes += allocated_where(&entry?.path(), counts)?;
        }
    }
    Ok(bytes)
}

fn unreadable(pid: u32, what: &str) -> io::Error {
    io::Error::other(format!("/proc/{pid}/{what} has an unexpected format"))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn command_names_may_contain_spaces_and_parentheses() {
        let stat = "42 (a ) (b) S 7 42 42 0 -1 4194560 1 2 3 4 150 50 25 75 20 0 3 0 9999 1 2";
        assert_eq!(parent(stat), Some(7));
        assert_eq!(cpu_seconds(stat), Some(3.0));
        assert_eq!(cpu_seconds("42 (x) S 7"), None);
    }

    #[test]
    fn nodes_are_added_up_and_the_busiest_is_kept() {
        let reading = |seconds: [f64; 3]| {
            seconds.map(|cpu_seconds| Used {
                cpu_seconds,
                written_bytes: cpu_seconds as u64,
                file_reads: Some(2 * cpu_seconds as u64),
                ..Used::default()
            })
        };
        let used = Used::between(&reading([10.0, 20.0, 30.0]), &reading([11.0, 25.0, 32.0]));
        assert_eq!((used.cpu_seconds, used.busiest_cpu_seconds), (8.0, 5.0));
        assert_eq!((used.written_bytes, used.file_reads), (8, Some(16)));
    }

    #[test]
    fn numbers_are_found_by_name() {
        let text = "Rss:                 900 kB\nPss:                 512 kB\nPss_Anon:            100 kB\n";
        assert_eq!(value_of(text, "Pss:"), Some(512));
        assert_eq!(value_of(text, "Pss_Anon:"), Some(100));
        assert_eq!(value_of(text, "Swap:"), None);
    }

    #[test]
    fn a_family_includes_child_processes() {
        let mut child = std::process::Command::new("sleep").arg("30").spawn().unwrap();
        let family = families(&[std::process::id()]).unwrap();
        assert!(family.contains(&child.id()), "{family:?}");
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(!families(&[std::process::id()]).unwrap().contains(&child.id()));
        assert!(allocated(Path::new("src")).unwrap() >= 4096);
        assert!(memory_bytes(std::process::id()).unwrap() >= 1 << 20);
    }
}
