//! One direction of one call: messages in order, each with its time of arrival.

use std::any::Any;
use std::sync::Arc;

use prost::bytes::Bytes;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use crate::codegen::BoxMessage;
use crate::codegen::http::uri::PathAndQuery;
use crate::connection::{CloseFlag, Connection, Side, reset_error};
use crate::{Code, Extensions, Request, Response, Status};
use crate::{metadata::MetadataMap, network};

/// The flow control window: how many messages a writer may send ahead of the reader.
const FLOW_CONTROL_WINDOW_MESSAGES: usize = 32;

/// A call as the server receives it.
pub(crate) struct Call {
    pub(crate) path: PathAndQuery,
    pub(crate) metadata: MetadataMap,
    pub(crate) asked: RequestBody,
    pub(crate) answers: Sender<ResponseFrame>,
    /// Set once the caller has stopped waiting for a response.
    pub(crate) caller: Arc<CloseFlag>,
    /// The time of arrival, or `None` if the link was cut and the call has to be retransmitted.
    pub(crate) arrives: Option<Instant>,
}

/// The request or requests of a call.
pub(crate) enum RequestBody {
    One(BoxMessage),
    Many(Receiver<Option<BoxMessage>>),
}

/// The parts of a server's response.
pub(crate) enum ResponseFrame {
    /// The headers, or the error if the call was refused.
    Head(Result<MetadataMap, Status>),
    /// A message, or the error that ends the stream.
    Message(Result<BoxMessage, Status>),
    /// The end of the response.
    End,
}

/// The caller's side of an open call. Dropping it means that the caller has gone away.
pub(crate) struct CallerPresenceGuard(pub(crate) Arc<CloseFlag>);

impl Drop for CallerPresenceGuard {
    fn drop(&mut self) {
        self.0.set();
    }
}

/// The sending end of one direction of a simulated call.
pub(crate) struct Sender<T> {
    connection: Arc<Connection>,
    /// The side of the connection (client or server) that sends.
    side: Side,
    latest: Instant,
    into: mpsc::Sender<(T, Option<Instant>)>,
}

/// The receiving end of one direction of a simulated call.
pub(crate) struct Receiver<T> {
    connection: Arc<Connection>,
    /// The side of the connection (client or server) that sends.
    side: Side,
    out: mpsc::Receiver<(T, Option<Instant>)>,
}

/// Creates a pipe that `side` sends into.
pub(crate) fn pipe<T>(connection: &Arc<Connection>, side: Side) -> (Sender<T>, Receiver<T>) {
    let (into, out) = mpsc::channel(FLOW_CONTROL_WINDOW_MESSAGES);
    let sender = Sender {
        connection: Arc::clone(connection),
        side,
        latest: Instant::now(),
        into,
    };
    let receiver = Receiver {
        connection: Arc::clone(connection),
        side,
        out,
    };
    (sender, receiver)
}

/// Time of arrival of a message sent now, or `None` if it does not get through.
pub(crate) fn arrival_time(connection: &Connection, side: Side) -> Option<Instant> {
    let takes = network::sample_latency(connection.machine_of(side), connection.machine_of(side.other()));
    takes.map(|takes| Instant::now() + takes)
}

/// Waits until a message from `side` has arrived. If the message met a cut link (`at` is `None`)
/// and one of the machines has lost power since, the message is lost and this never completes.
pub(crate) async fn await_arrival(connection: &Connection, side: Side, at: Option<Instant>) {
    match at {
        Some(at) => sleep_until(at).await,
        None if connection.is_severed() => std::future::pending().await,
        None => {
            network::await_delivery(connection.machine_of(side), connection.machine_of(side.other())).await;
            if connection.is_severed() {
                std::future::pending().await
            }
        }
    }
}

impl<T> Sender<T> {
    /// Sends a message. Waits while the reader is too far behind, and fails if the reader is gone.
    pub(crate) async fn send(&mut self, message: T) -> Result<(), Status> {
        let room = tokio::select! {
            biased;
            () = self.connection.closed(self.side) => return Err(reset_error()),
            room = self.into.reserve() => room.map_err(|_| reset_error())?,
        };
        let arrives = arrival_time(&self.connection, self.side).map(|at| at.max(self.latest));
        self.latest = arrives.unwrap_or(self.latest);
        room.send((message, arrives));
        Ok(())
    }
}

impl<T> Receiver<T> {
    /// The next message. Fails if the connection or the writer is gone.
    pub(crate) async fn receive(&mut self) -> Result<T, Status> {
        let connection = &self.connection;
        let next = async {
            match self.out.recv().await {
                Some((message, at)) => {
                    await_arrival(connection, self.side, at).await;
                    Ok(message)
                }
                // The writer went away mid-stream. The reader learns of that after the latency of a
                // message.
                None => {
                    network::await_delivery(
                        connection.machine_of(self.side),
                        connection.machine_of(self.side.other()),
                    )
                    .await;
                    Err(reset_error())
                }
            }
        };
        tokio::select! {
            biased;
            () = connection.closed(self.side.other()) => Err(reset_error()),
            result = next => result,
        }
    }
}

/// Encodes and decodes a message, as if it had crossed the network.
pub(crate) fn reencode<M: prost::Message + Default>(message: &M) -> M {
    let bytes = Bytes::from(message.encode_to_vec());
    M::decode(bytes).expect("a message that was just encoded can be decoded")
}

/// The parts of a response that cross the network.
pub(crate) fn transmitted_response<T>(response: Response<T>) -> (MetadataMap, T) {
    let (metadata, message, _) = response.into_parts();
    (metadata, message)
}

/// The parts of a status that cross the network.
pub(crate) fn transmitted_status(status: &Status) -> Status {
    Status::with_details_and_metadata(
        status.code(),
        status.message(),
        Bytes::copy_from_slice(status.details()),
        status.metadata().clone(),
    )
}

/// A request as the server sees it.
pub(crate) fn request_as_received<T>(metadata: MetadataMap, message: T) -> Request<T> {
    Request::from_parts(metadata, Extensions::new(), message)
}

/// Converts a message to the type that generated code expects.
pub(crate) fn unbox<M: Any>(message: BoxMessage) -> Result<M, Status> {
    let message = message.downcast::<M>();
    message
        .map(|message| *message)
        .map_err(|_| Status::new(Code::Internal, "the peer sent a message of the wrong type"))
}
