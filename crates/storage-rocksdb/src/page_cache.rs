//! Lets a runtime thread read tables from the kernel's page cache, without waiting for the disk.
//!
//! Such a read takes a few microseconds. Handing it to [another thread](crate::blocking) costs
//! several times as much: RocksDB searches its filters twice, the request is computed twice, and
//! the answer misses the response of its batch.
//!
//! RocksDB can read from its own cache only, or from files, and its C API cannot replace its file
//! system. So this module defines `pread` and `open`, and the linker binds RocksDB to them. Usually
//! they call `pread64` and `open64` of the C library. Within [`without_disk_wait`], `pread` uses
//! `RWF_NOWAIT`, and `open` fails. RocksDB passes such an error to the reader, and keeps working.
#![expect(unsafe_code, reason = "these are functions of the C library")]

use std::cell::Cell;
use std::ffi::{c_char, c_int, c_void};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

thread_local! {
    /// Whether this thread is within [`without_disk_wait`].
    static MUST_NOT_WAIT_FOR_DISK: Cell<bool> = const { Cell::new(false) };
}

/// Whether RocksDB has called this module's [`pread`]. A RocksDB library that was built with other
/// flags may bypass it.
static IS_PREAD_INTERCEPTED: AtomicBool = AtomicBool::new(false);
/// The number of reads in progress that are allowed to wait for the disk.
static BLOCKING_READS_IN_FLIGHT: AtomicUsize = AtomicUsize::new(0);

/// Runs a RocksDB read so that it fails instead of waiting for the disk. The tables that it reads
/// must be [open](crate::open_tables). Returns `None` without running `read` if it might block
/// anyway.
pub(crate) fn without_disk_wait<T>(read: impl FnOnce() -> T) -> Option<T> {
    struct AllowWaitOnDrop;
    impl Drop for AllowWaitOnDrop {
        fn drop(&mut self) {
            MUST_NOT_WAIT_FOR_DISK.set(false);
        }
    }
    // Give up while other reads may be waiting for the disk. Some kernels start reading a missing
    // page even with `RWF_NOWAIT`. On a stalled disk, such reads would fill the disk's queue, and
    // the next one would block.
    if !IS_PREAD_INTERCEPTED.load(Ordering::Relaxed) || BLOCKING_READS_IN_FLIGHT.load(Ordering::Relaxed) > 0 {
        return None;
    }
    MUST_NOT_WAIT_FOR_DISK.set(true);
    let _reset = AllowWaitOnDrop;
    Some(read())
}

/// # Safety
/// As for `pread(2)`.
#[unsafe(no_mangle)]
unsafe extern "C" fn pread(file: c_int, buffer: *mut c_void, bytes: usize, offset: i64) -> isize {
    if MUST_NOT_WAIT_FOR_DISK.get() {
        let part = libc::iovec {
            iov_base: buffer,
            iov_len: bytes,
        };
        // SAFETY: `part` is the caller's buffer.
        return unsafe { libc::preadv2(file, &raw const part, 1, offset, libc::RWF_NOWAIT) };
    }
    if !IS_PREAD_INTERCEPTED.load(Ordering::Relaxed) {
        IS_PREAD_INTERCEPTED.store(true, Ordering::Relaxed);
    }
    BLOCKING_READS_IN_FLIGHT.fetch_add(1, Ordering::Relaxed);
    // SAFETY: both functions have the same contract.
    let read = unsafe { libc::pread64(file, buffer, bytes, offset) };
    BLOCKING_READS_IN_FLIGHT.fetch_sub(1, Ordering::Relaxed);
    read
}

/// Replaces `open(2)`, and fails within [`without_disk_wait`]. This is a safeguard in case a table
/// is not open yet: RocksDB ignores some failed reads while it opens a table, and would keep that
/// table without its Bloom filter.
///
/// # Safety
/// As for `open(2)`.
#[unsafe(no_mangle)]
unsafe extern "C" fn open(path: *const c_char, flags: c_int, mut rest: ...) -> c_int {
    if MUST_NOT_WAIT_FOR_DISK.get() {
        // SAFETY: each thread has an `errno`.
        unsafe { *libc::__errno_location() = libc::EAGAIN };
        return -1;
    }
    let creates = flags & libc::O_CREAT != 0 || flags & libc::O_TMPFILE == libc::O_TMPFILE;
    // SAFETY: a caller that creates a file passes its mode.
    let mode: libc::mode_t = if creates { unsafe { rest.next_arg() } } else { 0 };
    // SAFETY: both functions have the same contract.
    unsafe { libc::open64(path, flags, mode) }
}
