//! A *holder* is one request or response that holds pool memory. It tracks its caller's progress.

use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::body::Body;

use super::ConnectionBuffers;

/// The memory overhead of a call: its task, its headers and tonic's first buffer.
pub(super) const CALL_OVERHEAD_BYTES: usize = 8 << 10;
/// The size up to which a request or response counts as small.
const SMALL_MESSAGE_BYTES: usize = 64 << 10;
/// A request or response has stalled if its caller has made no progress for this long.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(1);
/// To count as making progress, a caller must transfer `1 / MIN_TRANSFER_FRACTION_DIVISOR` of the
/// memory that its request or response holds. So a trickle of bytes counts as a stall.
const MIN_TRANSFER_FRACTION_DIVISOR: usize = 64;

/// The size class of a request or response. Only small ones may use the pool's reserve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SizeClass {
    Small,
    Large,
}

impl SizeClass {
    pub(super) fn of(bytes: usize) -> SizeClass {
        if bytes <= SMALL_MESSAGE_BYTES {
            SizeClass::Small
        } else {
            SizeClass::Large
        }
    }
}

/// The request or the response of one call, as a consumer of pool memory.
pub(super) struct MemoryHolder {
    pub(super) buffers: Arc<ConnectionBuffers>,
    pub(super) began: Instant,
    meter: Mutex<TransferProgress>,
    /// The memory held. `None` after this request or response has ended or was evicted. It refers
    /// back to this holder, so it must be cleared to break the reference cycle.
    pub(super) content: Mutex<Option<HeldMemory>>,
}

/// The memory that is freed when a request or response is evicted. [`MemoryHolder`] owns it,
/// because the HTTP library does not poll (and so cannot free) a response that its caller does not
/// read.
#[derive(Default)]
pub(super) struct HeldMemory {
    /// The charge for the buffer in which messages are decoded or encoded.
    pub(super) charge: Option<MemoryCharge>,
    /// The part of the current response message that HTTP has not taken yet.
    pub(super) rest: Bytes,
    /// The response's later messages.
    pub(super) body: Body,
    /// The task that waits for more of the request or the response.
    pub(super) task: Option<Waker>,
}

struct TransferProgress {
    bytes: usize,
    /// The number of reads and writes that are blocked on the caller. While it is 0, the caller
    /// does not count as stalled.
    waits: usize,
    progressed: Instant,
    /// The bytes that the caller has sent or read since `progressed`.
    moved: usize,
}

impl TransferProgress {
    fn reset_stall_timer(&mut self) {
        (self.progressed, self.moved) = (Instant::now(), 0);
    }
}

impl MemoryHolder {
    pub(super) fn new(buffers: &Arc<ConnectionBuffers>) -> Arc<Self> {
        let began = Instant::now();
        let holder = Arc::new(MemoryHolder {
            buffers: buffers.clone(),
            began,
            meter: Mutex::new(TransferProgress {
                bytes: 0,
                waits: 0,
                progressed: began,
                moved: 0,
            }),
            content: Mutex::new(Some(HeldMemory::default())),
        });
        buffers.add(&holder);
        holder
    }

    pub(super) fn bytes(&self) -> usize {
        self.meter.lock().bytes
    }

    /// How long the caller has made no progress, if this request or response has stalled.
    pub(super) fn stalled_for(&self, now: Instant) -> Option<Duration> {
        let meter = self.meter.lock();
        let idle = now.saturating_duration_since(meter.progressed);
        (meter.waits > 0 && idle >= STALL_TIMEOUT).then_some(idle)
    }

    /// Resets the stall timer, because the node itself may have paused between two messages.
    pub(super) fn begin_message(&self) {
        self.meter.lock().reset_stall_timer();
    }

    /// Records that a read or write begins to wait for the caller.
    pub(super) fn begin_waiting_for_caller(&self) {
        self.meter.lock().waits += 1;
    }

    /// Records that a read or write no longer waits for the caller.
    pub(super) fn end_waiting_for_caller(&self) {
        self.meter.lock().waits -= 1;
    }

    /// Records that the caller has sent or read these bytes.
    pub(super) fn record_transfer(&self, bytes: usize) {
        let mut meter = self.meter.lock();
        meter.moved += bytes;
        if meter.moved >= meter.bytes / MIN_TRANSFER_FRACTION_DIVISOR {
            meter.reset_stall_timer();
        }
    }

    /// Evicts this request or response by dropping its content, unless its own task is using it.
    /// Returns whether it did.
    pub(super) fn evict(&self) -> bool {
        let Some(content) = self.content.try_lock().and_then(|mut content| content.take()) else {
            return false;
        };
        if let Some(task) = &content.task {
            task.wake_by_ref();
        }
        true
    }

    /// Frees the memory of this request or response, because its call has finished.
    pub(super) fn end(&self) {
        let content = self.content.lock().take();
        drop(content);
    }
}

/// Bytes charged to a request or response and to its port's memory pool, until this is dropped.
pub struct MemoryCharge {
    pub(super) holder: Arc<MemoryHolder>,
    bytes: usize,
}

impl MemoryCharge {
    pub(super) fn new(holder: &Arc<MemoryHolder>) -> Self {
        MemoryCharge {
            holder: holder.clone(),
            bytes: 0,
        }
    }

    /// Grows the charge to `bytes`, and returns whether the pool has room for that. If not, the
    /// charge must be dropped.
    #[must_use]
    pub(super) fn grow_to(&mut self, bytes: usize, size: SizeClass) -> bool {
        // Cap the charge at half the pool. Otherwise a message larger than the pool would always be
        // refused.
        let bytes = bytes.min(self.holder.buffers.pool.bytes_max / 2);
        if bytes <= self.bytes {
            return true;
        }
        self.add(bytes - self.bytes);
        self.holder.buffers.pool.make_room(&self.holder, size)
    }

    /// Adds `bytes` to the charge, even if the pool is full.
    pub(super) fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
        self.holder.meter.lock().bytes += bytes;
        self.holder.buffers.pool.add(bytes);
    }
}

impl Drop for MemoryCharge {
    fn drop(&mut self) {
        self.holder.meter.lock().bytes -= self.bytes;
        self.holder.buffers.pool.remove(self.bytes);
    }
}
