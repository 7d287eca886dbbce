//! Lets a runtime thread read tables from the kernel's page cache, without waiting for the disk.
//!
//! Such a read takes a few microseconds. Handing it to [another thread](crate::blocking) costs
//! several times as much: RocksDB searches its filters twice, the request is computed twice, and
//! the answer misses the response of its batch.
//!
//! RocksDB can read from its own cache only, or from files, and its C API cannot replace its file
//! system. So this module defines `pread` and `open`, and the linker binds RocksDB to them. Usually
//! they call their 64-bit twins in the C library. Within [`without_waiting`], `pread` uses
//! `RWF_NOWAIT`, and `open` fails. RocksDB passes such an error to the reader, and keeps working.
#![expect(unsafe_code, reason = "these are functions of the C library")]

use std::cell::Cell;
use std::ffi::{c_char, c_int, c_void};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

thread_local! {
    /// Whether this thread is within [`without_waiting`].
    static MUST_NOT_WAIT: Cell<bool> = const { Cell::new(false) };
}

/// Whether RocksDB has called [`pread`]. A library that was built with other flags may not.
static IS_BOUND: AtomicBool = AtomicBool::new(false);
/// The reads in progress that may wait for the disk.
static WAITING_READS: AtomicUsize = AtomicUsize::new(0);

/// Runs a RocksDB read that fails if it needs the disk. Its tables must be
/// [open](crate::open_tables). `None`: it was not run, because it could wait nevertheless.
pub(crate) fn without_waiting<T>(read: impl FnOnce() -> T) -> Option<T> {
    struct Reset;
    impl Drop for Reset {
        fn drop(&mut self) {
            MUST_NOT_WAIT.set(false);
        }
    }
    // Some kernels begin to read a missing page. If the disk stalls, such reads would fill its
    // queue, and the next one would wait for room.
    if !IS_BOUND.load(Ordering::Relaxed) || WAITING_READS.load(Ordering::Relaxed) > 0 {
        return None;
    }
    MUST_NOT_WAIT.set(true);
    let _reset = Reset;
    Some(read())
}

/// # Safety
/// As for `pread(2)`.
#[unsafe(no_mangle)]
unsafe extern "C" fn pread(file: c_int, buffer: *mut c_void, bytes: usize, offset: i64) -> isize {
    if MUST_NOT_WAIT.get() {
        let part = libc::iovec {
            iov_base: buffer,
            iov_len: bytes,
        };
        // SAFETY: `part` is the caller's buffer.
        return unsafe { libc::preadv2(file, &raw const part, 1, offset, libc::RWF_NOWAIT) };
    }
    if !IS_BOUND.load(Ordering::Relaxed) {
        IS_BOUND.store(true, Ordering::Relaxed);
    }
    WAITING_READS.fetch_add(1, Ordering::Relaxed);
    // SAFETY: both functions have the same contract.
    let read = unsafe { libc::pread64(file, buffer, bytes, offset) };
    WAITING_READS.fetch_sub(1, Ordering::Relaxed);
    read
}

/// The safeguard for a table that is not open after all. RocksDB ignores some failed reads while it
/// opens a table, and would keep that table without its filter.
///
/// # Safety
/// As for `open(2)`.
#[unsafe(no_mangle)]
unsafe extern "C" fn open(path: *const c_char, flags: c_int, mut rest: ...) -> c_int {
    if MUST_NOT_WAIT.get() {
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
