//! Keeps the tasks of a thread running while RocksDB blocks that thread.
//!
//! Async tasks call the engine directly. If a call may block, the thread first hands its other
//! tasks to another thread. Otherwise a slow disk would also delay Raft, and requests that need no
//! file.
//!
//! Handing tasks over costs more than reading a file that the operating system has cached. So reads
//! do it only while recent reads have waited for the disk ([`DiskReads`]).

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::runtime::{Handle, RuntimeFlavor};

/// About what it costs to hand a thread's tasks over.
const HANDOVER: Duration = Duration::from_micros(50);
/// Once the files are cached, at most this many more reads hand tasks over.
const HANDOVERS_MAX: u64 = 1_000;

/// Runs a function that may block, after handing this thread's other tasks to another thread.
pub(crate) fn beside_other_tasks<T>(work: impl FnOnce() -> T) -> T {
    let flavor = Handle::try_current().map(|runtime| runtime.runtime_flavor());
    match flavor {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        // There is no other thread, or there are no tasks.
        _ => work(),
    }
}

/// Decides whether a read of a file is worth a handover.
///
/// Each wait for the disk allows as many handovers as take the same time. So if most reads go to
/// the disk, or the disk is slow, all reads hand tasks over. If the operating system has cached
/// nearly all files, hardly any read does.
pub(crate) struct DiskReads {
    /// How many handovers are still allowed.
    handovers: AtomicU64,
}

impl DiskReads {
    /// Begins with handovers, because caches may be empty after a start.
    pub(crate) fn new() -> Self {
        DiskReads {
            handovers: AtomicU64::new(HANDOVERS_MAX),
        }
    }

    /// Whether the next read of a file should run [beside other tasks](Self::beside_other_tasks).
    pub(crate) fn are_likely(&self) -> bool {
        self.handovers.load(Ordering::Relaxed) > 0
    }

    /// Runs a read that needs a file, beside the thread's other tasks.
    pub(crate) fn beside_other_tasks<T>(&self, read: impl FnOnce() -> T) -> T {
        self.change(|handovers| handovers.saturating_sub(1));
        beside_other_tasks(|| self.in_place(read))
    }

    /// Runs a read, and notes if it waited for the disk. Its duration alone does not tell, because
    /// the thread may have waited for a processor.
    pub(crate) fn in_place<T>(&self, read: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        let found = read();
        let took = began.elapsed();
        if took >= HANDOVER && thread_has_read_from_disk() {
            self.waited(took);
        }
        found
    }

    fn waited(&self, wait: Duration) {
        let more = wait.div_duration_f64(HANDOVER) as u64;
        self.change(|handovers| handovers.saturating_add(more).min(HANDOVERS_MAX));
    }

    fn change(&self, to: impl Fn(u64) -> u64) {
        self.handovers.update(Ordering::Relaxed, Ordering::Relaxed, to);
    }
}

/// Whether this thread has read from a disk since it last called this function.
#[cfg(target_os = "linux")]
fn thread_has_read_from_disk() -> bool {
    use std::cell::Cell;

    use nix::sys::resource::{UsageWho, getrusage};

    thread_local! {
        static BLOCKS: Cell<std::ffi::c_long> = const { Cell::new(0) };
    }
    let Ok(usage) = getrusage(UsageWho::RUSAGE_THREAD) else {
        return true;
    };
    BLOCKS.replace(usage.block_reads()) != usage.block_reads()
}

/// Other systems do not count per thread, so every slow read is taken for a read from the disk.
#[cfg(not(target_os = "linux"))]
fn thread_has_read_from_disk() -> bool {
    true
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    fn all_cached() -> DiskReads {
        DiskReads {
            handovers: AtomicU64::new(0),
        }
    }

    #[test]
    fn other_tasks_run_while_a_thread_waits_for_the_disk() {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).build().unwrap();
        let (sender, receiver) = mpsc::channel();
        let wait = move || receiver.recv_timeout(Duration::from_secs(20));
        let waiting = runtime.spawn(async move { DiskReads::new().beside_other_tasks(wait) });
        runtime.spawn(async move { sender.send("the other task has run") });
        let received = runtime.block_on(waiting).unwrap();
        assert_eq!(received, Ok("the other task has run"));
    }

    #[test]
    fn handovers_take_no_longer_than_the_waits_before_them() {
        let handovers_after = |waits: &[Duration]| {
            let reads = all_cached();
            waits.iter().for_each(|wait| reads.waited(*wait));
            reads.handovers.into_inner()
        };
        assert_eq!(handovers_after(&[]), 0);
        assert_eq!(handovers_after(&[HANDOVER * 4, HANDOVER * 2]), 6);
        assert_eq!(handovers_after(&[Duration::from_secs(60)]), HANDOVERS_MAX);

        let reads = all_cached();
        reads.waited(HANDOVER);
        assert!(reads.are_likely());
        // Forgets what this thread has read so far.
        thread_has_read_from_disk();
        reads.beside_other_tasks(|| ());
        assert!(!reads.are_likely());
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn only_a_read_from_the_disk_makes_more_of_them_likely() {
        use std::os::unix::fs::FileExt;

        use nix::libc::TMPFS_MAGIC;
        use rustix::fs::{Advice, fadvise, fstatfs};

        // The system's temporary directory is more often in memory than this one.
        let program = std::env::current_exe().unwrap();
        let file = tempfile::tempfile_in(program.parent().unwrap()).unwrap();
        file.write_all_at(&[7; 4_096], 0).unwrap();
        file.sync_all().unwrap();
        let slow_read = || {
            file.read_exact_at(&mut [0; 4_096], 0).unwrap();
            std::thread::sleep(HANDOVER);
        };

        let reads = all_cached();
        // This program's own code may still come from the disk, so the first reads do not count.
        all_cached().in_place(slow_read);
        all_cached().in_place(slow_read);
        reads.in_place(slow_read);
        assert!(!reads.are_likely(), "the file is cached");

        fadvise(&file, 0, None, Advice::DontNeed).unwrap();
        reads.in_place(slow_read);
        let has_a_disk = fstatfs(&file).unwrap().f_type != TMPFS_MAGIC;
        assert_eq!(reads.are_likely(), has_a_disk);
    }
}
