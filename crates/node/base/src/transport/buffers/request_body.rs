//! A request body that is charged to the pool while it arrives.
//!
//! A message is charged with its announced length, because its reader allocates that much at once.
//! A small request that has already arrived is not charged at all.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use holdfast_wire::status::{Problem, Reason};
use http_body::{Body as _, Frame, SizeHint};
use tonic::Status;
use tonic::body::Body;

use super::holder::{CALL_OVERHEAD_BYTES, MemoryCharge, MemoryHolder, SizeClass};
use super::{ConnectionBuffers, Protocol};
use crate::transport::connect_protocol::GRPC_PREFIX_BYTES;

/// The HTTP/2 flow-control window of a client's connection.
pub(crate) const CLIENT_HTTP2_WINDOW_BYTES: u32 = 1 << 20;

/// A request body that fails with `OVERLOADED` if the memory pool evicts it.
pub(super) struct RequestBody {
    body: Body,
    buffers: Arc<ConnectionBuffers>,
    messages: MessageFraming,
    holder: Option<Arc<MemoryHolder>>,
    /// Whether the [`MemoryHolder`] was told that this body is waiting for data from the caller.
    is_waiting: bool,
    /// Whether the body has returned an error. Later data is discarded, so it is not charged to the
    /// memory pool.
    has_failed: bool,
}

impl RequestBody {
    /// Wraps a request body. `bytes_max` is the size limit of a client's message, or `None` for
    /// other nodes.
    pub(super) fn new(
        body: Body,
        buffers: &Arc<ConnectionBuffers>,
        protocol: Protocol,
        bytes_max: Option<usize>,
    ) -> Self {
        let messages = MessageFraming {
            protocol,
            bytes_max,
            largest: usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX),
            arrived: 0,
            length: 0,
            first: None,
            is_stream: false,
            has_ended_one: false,
        };
        RequestBody {
            body,
            buffers: buffers.clone(),
            messages,
            holder: None,
            is_waiting: false,
            has_failed: false,
        }
    }

    /// Charges `bytes` to the memory pool for this request. Returns whether it may continue.
    fn try_charge(&mut self, bytes: usize, context: &Context<'_>) -> bool {
        let holder = self
            .holder
            .get_or_insert_with(|| MemoryHolder::new(&self.buffers));
        let mut content = holder.content.lock();
        let Some(content) = content.as_mut() else {
            return false;
        };
        content.task = Some(context.waker().clone());
        let charge = content.charge.get_or_insert_with(|| MemoryCharge::new(holder));
        let fits = charge.grow_to(bytes, SizeClass::of(bytes));
        if !fits {
            self.buffers.pool.count_refusal();
        }
        fits
    }

    fn on_pending(&mut self, context: &Context<'_>) -> bool {
        // A unary call keeps its decoded message while it waits for the end of the request.
        let bytes = self.messages.bytes() + self.messages.first.unwrap_or(0);
        if !self.try_charge(bytes, context) {
            return false;
        }
        if let Some(holder) = &self.holder {
            if std::mem::take(&mut self.messages.has_ended_one) {
                holder.begin_message();
            }
            if !std::mem::replace(&mut self.is_waiting, true) {
                holder.begin_waiting_for_caller();
            }
        }
        true
    }

    fn on_data(&mut self, data: &[u8], context: &Context<'_>) -> bool {
        self.buffers.heads.reset();
        self.messages.parse_chunk(data);
        if let Some(holder) = &self.holder {
            holder.record_transfer(data.len());
        }
        let bytes = self.messages.bytes();
        SizeClass::of(bytes) == SizeClass::Small || self.try_charge(bytes, context)
    }

    fn fail(&mut self) -> Status {
        self.has_failed = true;
        if let Some(holder) = self.holder.take() {
            holder.end();
        }
        let why = "this node has no memory left for requests that are still arriving; back off, and send the \
                   request again without a pause";
        Problem::new(Reason::Overloaded, why)
            .covering_earlier_attempts()
            .to_status()
    }
}

impl http_body::Body for RequestBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = &mut *self;
        let polled = Pin::new(&mut this.body).poll_frame(context);
        if this.has_failed {
            // Reset the header limit, or the rest of the body would count as the next request's
            // headers.
            this.buffers.heads.reset();
            return polled;
        }
        if polled.is_ready()
            && let Some(holder) = &this.holder
            && std::mem::take(&mut this.is_waiting)
        {
            holder.end_waiting_for_caller();
        }
        let may_go_on = match &polled {
            Poll::Pending => this.on_pending(context),
            Poll::Ready(Some(Ok(frame))) => frame.data_ref().is_none_or(|data| this.on_data(data, context)),
            Poll::Ready(_) => true,
        };
        if may_go_on {
            polled
        } else {
            Poll::Ready(Some(Err(this.fail())))
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        if let Some(holder) = &self.holder {
            holder.end();
        }
    }
}

/// Parses the message framing of a request, to estimate the memory that its reader holds.
struct MessageFraming {
    protocol: Protocol,
    bytes_max: Option<usize>,
    /// The size of the largest message so far. The decoder keeps a buffer of that size.
    largest: usize,
    /// The bytes of the current message that have arrived, with its prefix.
    arrived: usize,
    /// The length in the message's prefix, as far as the prefix has arrived.
    length: usize,
    /// The length of the first message, once it is complete.
    first: Option<usize>,
    /// Whether a second message has begun.
    is_stream: bool,
    /// Whether a message was completed since the body last waited for data.
    has_ended_one: bool,
}

impl MessageFraming {
    fn parse_chunk(&mut self, mut data: &[u8]) {
        if self.protocol == Protocol::Http {
            self.arrived += data.len();
            self.largest = self.largest.max(self.arrived);
            return;
        }
        while let Some(byte) = data.first() {
            self.is_stream |= self.first.is_some();
            let taken = match self.arrived {
                // The first byte is the compression flag.
                0 => 1,
                1..GRPC_PREFIX_BYTES => {
                    self.length = (self.length << 8) | usize::from(*byte);
                    1
                }
                _ => data.len().min(self.length - (self.arrived - GRPC_PREFIX_BYTES)),
            };
            self.arrived += taken;
            data = &data[taken..];
            if self.arrived >= GRPC_PREFIX_BYTES {
                self.largest = self.largest.max(self.length);
                if self.arrived - GRPC_PREFIX_BYTES == self.length {
                    self.first.get_or_insert(self.length);
                    (self.arrived, self.length, self.has_ended_one) = (0, 0, true);
                }
            }
        }
    }

    fn bytes(&self) -> usize {
        let Some(bytes_max) = self.bytes_max else {
            return self.largest.saturating_add(CALL_OVERHEAD_BYTES);
        };
        // While a handler does not read its stream, the client can fill the HTTP/2 window.
        let window = if self.is_stream {
            CLIENT_HTTP2_WINDOW_BYTES as usize
        } else {
            0
        };
        // A message above the size limit is not buffered.
        CALL_OVERHEAD_BYTES + self.largest.min(bytes_max) + window
    }
}
