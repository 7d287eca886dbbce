//! Reads for streams: changes for consumers, exports and backups.
//!
//! Customers wait for requests, but not for these reads. So they happen on threads of their own,
//! whose priority is lower than that of the threads for requests. If requests need all CPUs, the
//! kernel gives these threads only a small share. This also holds between several nodes on one
//! machine, unless the kernel divides the CPUs among services or sessions first.
//!
//! A read is divided into pieces of about a millisecond, and streams take turns. A thread with a
//! low priority must not delay requests by holding a lock for long. So there are two rules:
//!
//! - Callers open the views, and close them after the last piece. Both take locks that the writer
//!   needs.
//! - A thread lets others run after each piece, when it holds no lock. So it is rarely interrupted
//!   while it has one of RocksDB's short locks.
//!
//! While the node writes, exports, backups and consumers that catch up also rest after a piece if
//! they have used more than their share of its cores (`allowance`).
//!
//! A stream that would fall behind for lack of CPU time is read with [`Priority::Normal`]. This has
//! its own threads, too, because a node may have only one thread for requests.
//!
//! Encoding and sending take less time than reading, and stay on the threads for requests.

#[cfg(not(madsim))]
mod allowance;
#[cfg(not(madsim))]
mod threads;

#[cfg(not(madsim))]
pub(crate) use threads::BulkReads;

/// How soon a stream needs a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Priority {
    /// Requests come first, and while the node writes, the reads use only a part of its cores.
    Lowest,
    /// Requests come first.
    Low,
    /// As soon as a request.
    Normal,
}

/// A simulation has only one thread, so callers read in place.
#[cfg(madsim)]
pub(crate) struct BulkReads;

#[cfg(madsim)]
impl BulkReads {
    pub(crate) fn start(
        _worker_threads: usize,
        _tasks: crate::base::lifecycle::Tasks,
        _applied: impl Fn() -> u64 + Send + Sync + 'static,
    ) -> Self {
        BulkReads
    }

    pub(crate) async fn run<S, T>(
        &self,
        _priority: Priority,
        mut state: S,
        read: impl FnOnce(&mut S) -> T,
    ) -> (S, T) {
        let read = read(&mut state);
        (state, read)
    }
}
