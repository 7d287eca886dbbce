//! The buffer memory of one port, and its eviction policy.
//!
//! No call waits for room, because the bytes would then wait in HTTP's buffers instead. A holder
//! that does not fit makes room in three steps, and is refused if that is not enough:
//!
//! 1. Large holders that have stalled are evicted, in the order of their size times the duration of
//!    the stall.
//! 2. Bytes that HTTP has taken are freed only with their connection. If stalled holders still have
//!    a quarter of the pool, the connections with most of it are closed.
//! 3. Large holders that began later are evicted. So the oldest calls finish under overload.
//!
//! Small holders have a reserve, so ordinary calls continue while large ones fill the pool.

use std::cmp::Reverse;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::task::Waker;
use std::time::Duration;

use crate::metric_definitions::BUFFERS_FULL_TOTAL;
use futures::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::header_limit::HeaderLimit;
use super::holder::{MemoryHolder, SizeClass};

/// After eviction has failed to make room, newer calls are refused for this long without another
/// attempt, because each attempt scans all requests and responses.
const EVICTION_BACKOFF: Duration = Duration::from_millis(20);

/// The memory for the requests and responses of one port.
pub(crate) struct Pool {
    port: &'static str,
    /// The size of the pool. Small requests and responses may use a reserve of another quarter.
    pub(super) bytes_max: usize,
    bytes: AtomicUsize,
    connections: WeakList<ConnectionBuffers>,
    /// When eviction last failed to make room. It is locked during an eviction.
    failed: Mutex<Option<Instant>>,
}

impl Pool {
    pub(crate) fn new(port: &'static str, bytes_max: usize) -> Arc<Self> {
        Arc::new(Pool {
            port,
            bytes_max,
            bytes: AtomicUsize::new(0),
            connections: WeakList::new(),
            failed: Mutex::new(None),
        })
    }

    /// The buffers of a new connection.
    pub(crate) fn register_connection(self: &Arc<Self>) -> Arc<ConnectionBuffers> {
        let buffers = Arc::new(ConnectionBuffers {
            pool: self.clone(),
            heads: HeaderLimit::default(),
            holders: WeakList::new(),
            is_closed: AtomicBool::new(false),
            task: AtomicWaker::new(),
        });
        self.connections.add(&buffers);
        buffers
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    pub(super) fn add(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(super) fn remove(&self, bytes: usize) {
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Counts a call or a connection that was refused or evicted.
    pub(super) fn count_refusal(&self) {
        metrics::counter!(BUFFERS_FULL_TOTAL, "port" => self.port).increment(1);
    }

    /// Evicts other requests and responses if needed, so that the bytes that `asker` has just added
    /// fit into the pool. Returns whether they fit.
    pub(super) fn make_room(&self, asker: &MemoryHolder, size: SizeClass) -> bool {
        let limit = match size {
            SizeClass::Small => self.bytes_max + self.bytes_max / 4,
            SizeClass::Large => self.bytes_max,
        };
        if self.bytes() <= limit {
            return true;
        }
        let mut failed = self.failed.lock();
        let now = Instant::now();
        if failed.is_some_and(|failed| asker.began > failed && now < failed + EVICTION_BACKOFF) {
            return self.bytes() <= limit;
        }
        let fits = self.evict_to_make_room(asker, limit, now);
        *failed = (!fits).then_some(now);
        fits
    }

    fn evict_to_make_room(&self, asker: &MemoryHolder, mut limit: usize, now: Instant) -> bool {
        let (mut open, mut large) = (Vec::new(), Vec::new());
        for connection in self.connections.all() {
            let holders = connection.holders.all();
            if connection.is_closed.load(Ordering::Acquire) {
                // This connection is already closed. Its memory is freed as soon as its task runs.
                limit += holders.iter().map(|holder| holder.bytes()).sum::<usize>();
                continue;
            }
            let others = holders.iter().filter(|holder| !std::ptr::eq(&***holder, asker));
            large.extend(
                others
                    .filter(|holder| SizeClass::of(holder.bytes()) == SizeClass::Large)
                    .cloned(),
            );
            open.push((connection, holders));
        }

        let cost =
            |holder: &MemoryHolder| Some(holder.stalled_for(now)?.as_millis() * holder.bytes() as u128);
        large.sort_by_cached_key(|holder| Reverse(cost(holder)));
        let stalled = large.iter().filter(|holder| holder.stalled_for(now).is_some());
        if self.evict(stalled, limit) {
            return true;
        }

        limit += self.close_stalled_connections(&open, now);

        large.sort_by_key(|holder| Reverse(holder.began));
        self.evict(
            large.iter().take_while(|holder| holder.began > asker.began),
            limit,
        )
    }

    /// Evicts requests and responses until the pool is within `limit`. Returns whether it is.
    fn evict<'h>(&self, mut holders: impl Iterator<Item = &'h Arc<MemoryHolder>>, limit: usize) -> bool {
        while self.bytes() > limit {
            let Some(holder) = holders.next() else {
                return false;
            };
            if holder.evict() {
                self.count_refusal();
            }
        }
        true
    }

    /// Closes connections until stalled requests and responses occupy at most a quarter of the
    /// pool. Returns the bytes that this will free.
    fn close_stalled_connections(
        &self,
        open: &[(Arc<ConnectionBuffers>, Vec<Arc<MemoryHolder>>)],
        now: Instant,
    ) -> usize {
        let stalled_bytes = |holders: &[Arc<MemoryHolder>]| -> usize {
            let stalled = holders.iter().filter(|holder| holder.stalled_for(now).is_some());
            stalled.map(|holder| holder.bytes()).sum()
        };
        let mut connections: Vec<_> = open
            .iter()
            .map(|(connection, holders)| (stalled_bytes(holders), connection))
            .collect();
        connections.sort_by_key(|(bytes, _)| Reverse(*bytes));
        let all: usize = connections.iter().map(|(bytes, _)| bytes).sum();
        let mut freed = 0;
        for (bytes, connection) in connections {
            if all - freed <= self.bytes_max / 4 {
                break;
            }
            connection.is_closed.store(true, Ordering::Release);
            connection.task.wake();
            self.count_refusal();
            freed += bytes;
        }
        freed
    }
}

/// The requests and responses of one connection.
pub(crate) struct ConnectionBuffers {
    pub(super) pool: Arc<Pool>,
    pub(crate) heads: HeaderLimit,
    holders: WeakList<MemoryHolder>,
    is_closed: AtomicBool,
    task: AtomicWaker,
}

impl ConnectionBuffers {
    pub(super) fn add(&self, holder: &Arc<MemoryHolder>) {
        self.holders.add(holder);
    }

    /// Fails if the pool has closed the connection. Otherwise `task` is woken when it does.
    pub(crate) fn check_open(&self, task: &Waker) -> io::Result<()> {
        self.task.register(task);
        if self.is_closed.load(Ordering::Acquire) {
            let why = "the port needs the memory that this connection's stalled calls hold";
            return Err(io::Error::new(io::ErrorKind::OutOfMemory, why));
        }
        Ok(())
    }
}

/// A list of weak references, from which dropped entries are pruned.
struct WeakList<T>(Mutex<Vec<Weak<T>>>);

impl<T> WeakList<T> {
    fn new() -> Self {
        WeakList(Mutex::new(Vec::new()))
    }

    fn add(&self, member: &Arc<T>) {
        let mut members = self.0.lock();
        if members.len() == members.capacity() {
            members.retain(|member| member.strong_count() > 0);
            // Keep the capacity at about twice the live entries, so that the cost of pruning is
            // amortized.
            let live = members.len();
            members.shrink_to(2 * live + 8);
            members.reserve_exact(live + 8);
        }
        members.push(Arc::downgrade(member));
    }

    fn all(&self) -> Vec<Arc<T>> {
        self.0.lock().iter().filter_map(Weak::upgrade).collect()
    }
}
