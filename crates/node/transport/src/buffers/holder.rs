//! One request or answer that takes memory, and whether its caller keeps it moving.

use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::body::Body;

use super::Buffers;

/// What a call takes beside its messages: its task, its headers and tonic's first buffer.
pub(super) const CALL_BYTES: usize = 8 << 10;
/// The most that a small holder has.
const SMALL_BYTES: usize = 64 << 10;
/// A holder has stalled if its caller has made no progress for this long.
pub(super) const STALL: Duration = Duration::from_secs(1);
/// Progress is one part in this many of the holder's bytes, so that a trickle is none.
const PROGRESS_PARTS: usize = 64;

/// Only small holders may use the reserve of a pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Size {
    Small,
    Large,
}

impl Size {
    pub(super) fn of(bytes: usize) -> Size {
        if bytes <= SMALL_BYTES {
            Size::Small
        } else {
            Size::Large
        }
    }
}

/// The request or the answer of one call.
pub(super) struct Holder {
    pub(super) buffers: Arc<Buffers>,
    pub(super) began: Instant,
    meter: Mutex<Meter>,
    /// `None`: it has ended or was cut off. The content refers to its holder, so it must be
    /// emptied in the end.
    pub(super) content: Mutex<Option<Content>>,
}

/// What is dropped when a holder is cut off. It lies here, because HTTP does not poll an answer
/// whose caller does not read.
#[derive(Default)]
pub(super) struct Content {
    /// For the buffer in which messages are decoded or encoded.
    pub(super) charge: Option<Charge>,
    /// The part of an answer's message that HTTP has not taken yet.
    pub(super) rest: Bytes,
    /// The answer's later messages.
    pub(super) body: Body,
    /// The task that waits for more of the request or the answer.
    pub(super) task: Option<Waker>,
}

struct Meter {
    bytes: usize,
    /// The number of things that wait for the caller. Without any, it is the node's turn.
    waits: usize,
    progressed: Instant,
    /// The bytes that the caller has sent or read since then.
    moved: usize,
}

impl Meter {
    fn note_progress(&mut self) {
        (self.progressed, self.moved) = (Instant::now(), 0);
    }
}

impl Holder {
    pub(super) fn new(buffers: &Arc<Buffers>) -> Arc<Self> {
        let began = Instant::now();
        let holder = Arc::new(Holder {
            buffers: buffers.clone(),
            began,
            meter: Mutex::new(Meter {
                bytes: 0,
                waits: 0,
                progressed: began,
                moved: 0,
            }),
            content: Mutex::new(Some(Content::default())),
        });
        buffers.add(&holder);
        holder
    }

    pub(super) fn bytes(&self) -> usize {
        self.meter.lock().bytes
    }

    /// How long its caller has made no progress, if it has stalled.
    pub(super) fn stalled_for(&self, now: Instant) -> Option<Duration> {
        let meter = self.meter.lock();
        let idle = now.saturating_duration_since(meter.progressed);
        (meter.waits > 0 && idle >= STALL).then_some(idle)
    }

    /// Starts the caller's time anew, because the node may have paused between two messages.
    pub(super) fn begin_message(&self) {
        self.meter.lock().note_progress();
    }

    /// Notes that something waits for the caller.
    pub(super) fn begin_wait(&self) {
        self.meter.lock().waits += 1;
    }

    /// Notes that a wait is over.
    pub(super) fn end_wait(&self) {
        self.meter.lock().waits -= 1;
    }

    /// Notes that the caller has sent or read these bytes.
    pub(super) fn moved(&self, bytes: usize) {
        let mut meter = self.meter.lock();
        meter.moved += bytes;
        if meter.moved >= meter.bytes / PROGRESS_PARTS {
            meter.note_progress();
        }
    }

    /// Drops its content, unless its own task is using it right now. Returns whether it did.
    pub(super) fn cut_off(&self) -> bool {
        let Some(content) = self.content.try_lock().and_then(|mut content| content.take()) else {
            return false;
        };
        if let Some(task) = &content.task {
            task.wake_by_ref();
        }
        true
    }

    /// Drops its content, because the call is done with it.
    pub(super) fn end(&self) {
        let content = self.content.lock().take();
        drop(content);
    }
}

/// Bytes that count for a holder and its pool, until this is dropped.
pub struct Charge {
    pub(super) holder: Arc<Holder>,
    bytes: usize,
}

impl Charge {
    pub(super) fn new(holder: &Arc<Holder>) -> Self {
        Charge {
            holder: holder.clone(),
            bytes: 0,
        }
    }

    /// Grows to `bytes`, and returns whether the pool has room for that. If not, the charge must be
    /// dropped.
    #[must_use]
    pub(super) fn grow_to(&mut self, bytes: usize, size: Size) -> bool {
        // Otherwise a message that is larger than the pool could never pass.
        let bytes = bytes.min(self.holder.buffers.pool.bytes_max / 2);
        if bytes <= self.bytes {
            return true;
        }
        self.add(bytes - self.bytes);
        self.holder.buffers.pool.make_room(&self.holder, size)
    }

    /// Grows by `bytes`, even if the pool is full.
    pub(super) fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
        self.holder.meter.lock().bytes += bytes;
        self.holder.buffers.pool.add(bytes);
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.holder.meter.lock().bytes -= self.bytes;
        self.holder.buffers.pool.remove(self.bytes);
    }
}
