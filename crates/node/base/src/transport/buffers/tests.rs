use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;
use futures::channel::mpsc::{UnboundedSender, unbounded};
use holdfast_wire::status::Problem;
use holdfast_wire::status::Reason::Overloaded;
use http_body::Frame;
use http_body_util::{BodyExt, Full, StreamBody};
use tokio::time::advance;
use tonic::Status;

use super::holder::STALL_TIMEOUT;
use super::*;

const MIB: usize = 1 << 20;

fn pool() -> Arc<Pool> {
    Pool::new("test", 16 * MIB)
}

fn is_overloaded(status: &Status) -> bool {
    Problem::from_grpc_status(status).is_some_and(|problem| problem.reason == Overloaded)
}

/// A request body whose data the test sends.
struct Upload {
    caller: UnboundedSender<Result<Frame<Bytes>, Status>>,
    body: RequestBody,
}

impl Upload {
    fn new(buffers: &Arc<ConnectionBuffers>, protocol: Protocol) -> Self {
        let (caller, frames) = unbounded();
        let body = RequestBody::new(
            Body::new(StreamBody::new(frames)),
            buffers,
            protocol,
            Some(4 * MIB),
        );
        Upload { caller, body }
    }

    /// A gRPC request that has announced a message of this length. `None`: it was refused.
    fn of(buffers: &Arc<ConnectionBuffers>, length: usize) -> Option<Self> {
        let mut upload = Upload::new(buffers, Protocol::Grpc);
        upload.send(&grpc_prefix(length)).then_some(upload)
    }

    /// Sends data, and reads all that has arrived. Returns `false` if the request was refused.
    fn send(&mut self, data: &[u8]) -> bool {
        let frame = Frame::data(Bytes::copy_from_slice(data));
        self.caller.unbounded_send(Ok(frame)).unwrap();
        while let Some(frame) = self.body.frame().now_or_never() {
            if let Err(status) = frame.unwrap() {
                assert!(is_overloaded(&status), "{status:?}");
                return false;
            }
        }
        true
    }
}

fn grpc_prefix(length: usize) -> Vec<u8> {
    [&[0], &u32::try_from(length).unwrap().to_be_bytes()[..]].concat()
}

/// A response of which HTTP has taken the first piece. `None`: it was refused.
fn start_response(buffers: &Arc<ConnectionBuffers>, bytes: usize) -> Option<(Bytes, Body)> {
    let response = Response::new(Body::new(Full::new(Bytes::from(vec![7; bytes]))));
    let response = charge_response(response, buffers, Protocol::Grpc);
    if let Some(status) = Status::from_header_map(response.headers()) {
        assert!(is_overloaded(&status), "{status:?}");
        return None;
    }
    let mut body = response.into_body();
    let piece = body.frame().now_or_never().unwrap().unwrap().unwrap();
    Some((piece.into_data().unwrap(), body))
}

/// Reads a response to its end. Returns its length, or the status that cut it off.
async fn drain_response((first, body): (Bytes, Body)) -> Result<usize, Status> {
    let rest = body.collect().await.unwrap();
    match rest.trailers().and_then(Status::from_header_map) {
        Some(status) => Err(status),
        None => Ok(first.len() + rest.to_bytes().len()),
    }
}

#[tokio::test(start_paused = true)]
async fn callers_may_pause_while_there_is_room() {
    let pool = pool();
    let buffers = pool.register_connection();
    let mut upload = Upload::of(&buffers, 3 * MIB).unwrap();
    let unread = start_response(&buffers, 3 * MIB).unwrap();
    advance(Duration::from_secs(3_600)).await;
    assert_eq!(
        drain_response(start_response(&buffers, 3 * MIB).unwrap())
            .await
            .unwrap(),
        3 * MIB
    );
    assert!(upload.send(&vec![0; 3 * MIB]));
    assert_eq!(drain_response(unread).await.unwrap(), 3 * MIB);
    drop(upload);
    assert_eq!(pool.bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_full_pool_refuses_large_calls_until_one_has_stalled() {
    let pool = pool();
    let buffers = pool.register_connection();
    let paused_feed = start_response(&buffers, MIB / 4).unwrap();
    let unread: Vec<_> = std::iter::from_fn(|| start_response(&buffers, 3 * MIB)).collect();
    assert_eq!(unread.len(), 5);
    assert!(Upload::of(&buffers, 3 * MIB).is_none());
    let small: Vec<_> = (0..100)
        .map(|_| start_response(&buffers, 10_000).unwrap())
        .collect();
    drop(small);

    advance(STALL_TIMEOUT).await;
    let upload = Upload::of(&buffers, 3 * MIB).unwrap();
    let ends = futures::future::join_all(unread.into_iter().map(drain_response)).await;
    let cut: Vec<_> = ends.into_iter().filter_map(Result::err).collect();
    assert!(matches!(&cut[..], [one] if is_overloaded(one)), "{cut:?}");
    assert_eq!(drain_response(paused_feed).await.unwrap(), MIB / 4);
    assert!(buffers.check_open(Waker::noop()).is_ok());
    drop(upload);
    assert_eq!(pool.bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_trickle_is_no_progress() {
    let buffers = pool().register_connection();
    let mut uploads: Vec<_> = std::iter::from_fn(|| Upload::of(&buffers, 3 * MIB)).collect();
    for _ in 0..4 {
        advance(STALL_TIMEOUT / 2).await;
        for (at, upload) in uploads.iter_mut().enumerate() {
            assert!(upload.send(&vec![0; if at == 2 { 100 } else { 100_000 }]));
        }
    }
    let _next = Upload::of(&buffers, 3 * MIB).unwrap();
    assert!(Upload::of(&buffers, 3 * MIB).is_none());
    let go_on: Vec<_> = uploads.iter_mut().map(|upload| upload.send(&[0])).collect();
    assert_eq!(go_on, [true, true, false, true, true]);
}

#[tokio::test(start_paused = true)]
async fn the_oldest_of_moving_calls_goes_on() {
    let buffers = pool().register_connection();
    let mut uploads = Vec::new();
    for _ in 0..7 {
        let mut upload = Upload::new(&buffers, Protocol::Http);
        assert!(upload.send(&vec![0; 2 * MIB]));
        uploads.push(upload);
        advance(Duration::from_millis(1)).await;
    }
    assert!(uploads[0].send(&vec![0; 2 * MIB]));
    let go_on: Vec<_> = uploads.iter_mut().map(|upload| upload.send(&[0])).collect();
    assert_eq!(go_on, [true, true, true, true, true, true, false]);
}

#[tokio::test(start_paused = true)]
async fn the_rest_of_a_refused_request_is_no_head() {
    let pool = pool();
    let (other, buffers) = (pool.register_connection(), pool.register_connection());
    let _full: Vec<_> = std::iter::from_fn(|| Upload::of(&other, 3 * MIB)).collect();
    let mut upload = Upload::new(&buffers, Protocol::Http);
    assert!(!upload.send(&vec![0; 3 * MIB]));
    let piece = vec![b' '; 16 << 10];
    for _ in 0..10 {
        buffers.heads.count_bytes(&piece).unwrap();
        assert!(upload.send(&piece));
    }
}

#[tokio::test(start_paused = true)]
async fn a_connection_is_closed_if_its_small_answers_fill_the_pool() {
    let pool = pool();
    let (flooding, other) = (pool.register_connection(), pool.register_connection());
    let _slow = start_response(&other, 10_000).unwrap();
    let _unread: Vec<_> = std::iter::from_fn(|| start_response(&flooding, 10_000)).collect();
    advance(STALL_TIMEOUT).await;
    assert!(start_response(&other, 3 * MIB).is_some());
    assert!(flooding.check_open(Waker::noop()).is_err());
    assert!(other.check_open(Waker::noop()).is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_stream_counts_its_largest_message_and_its_window() {
    let pool = pool();
    let mut upload = Upload::new(&pool.register_connection(), Protocol::Grpc);
    let messages = [0, MIB, 10].map(|length| [grpc_prefix(length), vec![1; length]].concat());
    for _ in 0..20 {
        // Message prefixes are split across frames, too.
        for frame in messages.concat().chunks(1 + MIB / 8) {
            assert!(upload.send(&frame[..3]) && upload.send(&frame[3..]));
        }
    }
    assert_eq!(
        pool.bytes(),
        holder::CALL_OVERHEAD_BYTES + MIB + CLIENT_HTTP2_WINDOW_BYTES as usize
    );
}

#[tokio::test(start_paused = true)]
async fn a_message_may_be_larger_than_the_pool() {
    let buffers = pool().register_connection();
    let large = start_response(&buffers, 30 * MIB).unwrap();
    assert!(start_response(&buffers, 10_000).is_some());
    assert_eq!(drain_response(large).await.unwrap(), 30 * MIB);
}
