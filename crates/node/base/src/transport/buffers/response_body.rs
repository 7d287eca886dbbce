//! A response body that is charged to the pool until HTTP has passed it to the connection.
//!
//! HTTP never releases data that it has taken, and takes a whole message even if the caller reads
//! none of it. So it gets copies of small pieces, and the rest stays where eviction can drop it.
//! Each piece is charged until HTTP drops it, which also shows that the caller is reading.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes};
use futures::FutureExt;
use holdfast_wire::status::{OutcomeView, Problem, Reason};
use http_body::{Body as _, Frame, SizeHint};
use http_body_util::BodyExt;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, Response};

use super::holder::{CALL_OVERHEAD_BYTES, HeldMemory, MemoryCharge, MemoryHolder, SizeClass};
use super::{ConnectionBuffers, Protocol, ResponseBacklog};
use crate::transport::connect_protocol;

/// The size of an HTTP/2 frame.
const RESPONSE_PIECE_BYTES: usize = 16 << 10;
/// The HTTP library's memory overhead per piece of a response. It includes the HTTP/2 stream's
/// state, which is kept until the last piece is sent.
const PIECE_OVERHEAD_BYTES: usize = 1 << 10;

type PolledFrame = Option<Result<Frame<Bytes>, Status>>;

/// Wraps a response so that its body counts against the memory pool. Returns a refusal if its first
/// message does not fit.
pub(crate) fn charge_response(
    response: Response<Body>,
    buffers: &Arc<ConnectionBuffers>,
    protocol: Protocol,
) -> Response<Body> {
    buffers.heads.reset();
    if response.body().is_end_stream() {
        return response;
    }
    let (mut head, mut body) = response.into_parts();
    let backlog = head.extensions.remove::<ResponseBacklog>();
    let mut leaving = ResponseBody {
        has_backlog: backlog.is_some(),
        holder: backlog.map_or_else(|| MemoryHolder::new(buffers), |backlog| backlog.0),
        protocol,
        left: body.size_hint().exact(),
        largest: 0,
        early: None,
    };
    // Poll the first message before sending the headers, so that the call can still be refused.
    // After the headers, clients no longer retry automatically, and a JSON response cannot report
    // an error.
    let first = body.frame().now_or_never();
    match (leaving.begin(body, first), protocol) {
        (true, _) => Response::from_parts(head, Body::new(leaving)),
        (false, Protocol::Grpc) => pool_full_status().into_http(),
        (false, Protocol::Http) => connect_protocol::error_response(&pool_full_status()),
    }
}

fn pool_full_status() -> Status {
    let why = "this node has no memory left for answers that are not read yet; back off, retry the call, and \
               read its answer without a pause";
    let problem = Problem::new(Reason::Overloaded, why);
    problem.outcome(OutcomeView::Unknown).to_status()
}

struct ResponseBody {
    holder: Arc<MemoryHolder>,
    protocol: Protocol,
    /// Whether a [`ResponseBacklog`] has already charged the messages to the memory pool.
    has_backlog: bool,
    /// The bytes that are still to be sent, if the length is known.
    left: Option<u64>,
    /// The size of the largest message so far. The encoder keeps a buffer of that size.
    largest: usize,
    /// The result of polling the body before the headers were sent, unless it was a message.
    early: Option<PolledFrame>,
}

impl ResponseBody {
    /// Takes over the response body and its already polled first frame. Returns whether they fit
    /// into the memory pool.
    fn begin(&mut self, body: Body, first: Option<PolledFrame>) -> bool {
        let holder = self.holder.clone();
        let mut content = holder.content.lock();
        let Some(content) = content.as_mut() else {
            return false;
        };
        content.body = body;
        match first.map(frame_data) {
            Some(Ok(message)) => self.queue_message(content, message),
            other => {
                self.early = other.and_then(Result::err);
                true
            }
        }
    }

    /// Makes `message` the next to be sent. Returns whether it fits.
    fn queue_message(&mut self, content: &mut HeldMemory, message: Bytes) -> bool {
        self.largest = self.largest.max(message.len());
        let bytes = CALL_OVERHEAD_BYTES + self.largest;
        let size = if self.has_backlog {
            SizeClass::Small
        } else {
            SizeClass::of(bytes)
        };
        content.rest = message;
        self.holder.begin_message();
        let charge = content
            .charge
            .get_or_insert_with(|| MemoryCharge::new(&self.holder));
        let fits = charge.grow_to(bytes, size);
        if !fits {
            self.holder.buffers.pool.count_refusal();
        }
        fits
    }

    /// The next frame. `None`: the pool has no room for the response.
    fn next_frame(&mut self, content: &mut HeldMemory, cx: &mut Context<'_>) -> Option<Poll<PolledFrame>> {
        while content.rest.is_empty() {
            // Drop the empty slice, because the encoder can reuse its buffer only if nothing refers
            // to it.
            content.rest = Bytes::new();
            let polled = match self.early.take() {
                Some(early) => Poll::Ready(early),
                None => Pin::new(&mut content.body).poll_frame(cx),
            };
            let Poll::Ready(polled) = polled else {
                // A stream that has nothing to send is not stalled by its caller, so it is not
                // charged to the memory pool.
                content.charge = None;
                content.task = Some(cx.waker().clone());
                return Some(Poll::Pending);
            };
            match frame_data(polled) {
                Ok(message) => self.queue_message(content, message).then_some(())?,
                Err(end) => return Some(Poll::Ready(end)),
            }
        }
        let length = content.rest.len().min(RESPONSE_PIECE_BYTES);
        let piece = ResponsePiece::new(&self.holder, &content.rest[..length]);
        content.rest.advance(length);
        self.left = self.left.map(|left| left.saturating_sub(length as u64));
        Some(Poll::Ready(Some(Ok(Frame::data(Bytes::from_owner(piece))))))
    }

    /// The last frame of an evicted response.
    fn eviction_frame(&self) -> Result<Frame<Bytes>, Status> {
        let mut trailers = HeaderMap::new();
        match self.protocol {
            Protocol::Grpc => pool_full_status().add_header(&mut trailers)?,
            // Plain HTTP has no status trailer, so abort the body. The caller sees that it is
            // incomplete.
            Protocol::Http => return Err(pool_full_status()),
        }
        Ok(Frame::trailers(trailers))
    }
}

/// The bytes of a data frame. Any other poll result is returned unchanged as `Err`.
#[allow(clippy::result_large_err, reason = "it is no error, and is moved only once")]
fn frame_data(polled: PolledFrame) -> Result<Bytes, PolledFrame> {
    match polled {
        Some(Ok(frame)) => frame.into_data().map_err(|frame| Some(Ok(frame))),
        other => Err(other),
    }
}

impl http_body::Body for ResponseBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<PolledFrame> {
        if self.is_end_stream() {
            return Poll::Ready(None);
        }
        let holder = self.holder.clone();
        let mut content = holder.content.lock();
        if let Some(polled) = content.as_mut().and_then(|held| self.next_frame(held, context)) {
            return polled;
        }
        *content = None;
        self.left = Some(0);
        Poll::Ready(Some(self.eviction_frame()))
    }

    fn is_end_stream(&self) -> bool {
        self.left == Some(0)
    }

    fn size_hint(&self) -> SizeHint {
        self.left.map(SizeHint::with_exact).unwrap_or_default()
    }
}

impl Drop for ResponseBody {
    fn drop(&mut self) {
        self.holder.end();
    }
}

/// A piece of a response that was handed to the HTTP library, and is charged to the memory pool
/// until it is dropped.
struct ResponsePiece {
    data: Vec<u8>,
    charge: MemoryCharge,
}

impl ResponsePiece {
    fn new(holder: &Arc<MemoryHolder>, data: &[u8]) -> Self {
        let mut charge = MemoryCharge::new(holder);
        charge.add(data.len() + PIECE_OVERHEAD_BYTES);
        holder.begin_waiting_for_caller();
        ResponsePiece {
            data: data.to_vec(),
            charge,
        }
    }
}

impl AsRef<[u8]> for ResponsePiece {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl Drop for ResponsePiece {
    fn drop(&mut self) {
        self.charge.holder.end_waiting_for_caller();
        self.charge.holder.record_transfer(self.data.len());
    }
}
