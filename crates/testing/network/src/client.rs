//! The simulated counterpart of tonic's `client` module, which generated clients use.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt};
use prost::Message;
use tokio::time::{Instant, timeout};

use crate::bandwidth::transmit;
use crate::codec::Streaming;
use crate::codegen::http::uri::PathAndQuery;
use crate::codegen::{BoxMessage, IdentityInterceptor, RequestExt};
use crate::connection::{ClientHandle, CloseFlag, Side};
use crate::metadata::MetadataMap;
use crate::network::{self, MessageKind};
use crate::pipe::{
    Call, CallerPresenceGuard, Receiver, RequestBody, ResponseFrame, arrival_time, pipe, reencode, unbox,
};
use crate::service::Interceptor;
use crate::transport::{Channel, Error};
use crate::{Extensions, Request, Response, Status};

/// Makes calls to any service over a channel.
#[derive(Debug, Clone)]
pub struct Grpc<T, F> {
    channel: T,
    interceptor: F,
}

impl<T> Grpc<T, IdentityInterceptor> {
    /// Makes calls without an interceptor.
    pub fn new(channel: T) -> Self {
        Grpc {
            channel,
            interceptor: Ok,
        }
    }
}

/// An open call.
struct OpenCall {
    answers: Receiver<ResponseFrame>,
    /// Tells the server when the caller has stopped waiting for answers.
    _waiting: CallerPresenceGuard,
    connection: Arc<ClientHandle>,
}

impl OpenCall {
    /// Simulates the time to transfer a response. The client does this, because only the client
    /// knows the message's type, and so its size.
    async fn simulate_download<M: Message + 'static>(&mut self, message: BoxMessage) -> Result<M, Status> {
        let message: M = unbox(message)?;
        transmit(
            self.connection.0.server,
            self.connection.0.client,
            message.encoded_len(),
        )
        .await;
        Ok(message)
    }
}

impl<F: Interceptor> Grpc<Channel, F> {
    /// Makes calls that pass through an interceptor first.
    pub fn with_interceptor(channel: Channel, interceptor: F) -> Self {
        Grpc { channel, interceptor }
    }

    /// Always ready, because a channel connects when it is used.
    ///
    /// # Errors
    /// Never fails.
    pub async fn ready(&mut self) -> Result<(), Error> {
        Ok(())
    }

    /// Makes a unary call: one request, one response.
    ///
    /// # Errors
    /// The error of the server or the network.
    pub async fn unary<M1, M2, C>(
        &mut self,
        request: Request<M1>,
        path: PathAndQuery,
        _codec: C,
    ) -> Result<Response<M2>, Status>
    where
        M1: Message + Default + 'static,
        M2: Message + Default + 'static,
    {
        let deadline = request.timeout().or(self.channel.timeout());
        let call = async {
            let (metadata, message) = self.intercept(request)?;
            let connection = self.channel.connection().await?;
            if let Some(later) = network::duplicate_delay(&path) {
                send_duplicate(&connection, &path, &metadata, Box::new(reencode(&message)), later);
            }
            transmit(connection.0.client, connection.0.server, message.encoded_len()).await;
            let asked = RequestBody::One(Box::new(reencode(&message)));
            let open = open_call(&connection, path, metadata, asked)?;
            receive_one(open).await
        };
        with_deadline(deadline, call).await
    }

    /// Makes a client-streaming call: many requests, one response.
    ///
    /// # Errors
    /// The error of the server or the network.
    pub async fn client_streaming<M1, M2, C>(
        &mut self,
        request: Request<impl Stream<Item = M1> + Send + 'static>,
        path: PathAndQuery,
        _codec: C,
    ) -> Result<Response<M2>, Status>
    where
        M1: Message + Default + 'static,
        M2: Message + Default + 'static,
    {
        let deadline = request.timeout().or(self.channel.timeout());
        let call = async {
            let (metadata, messages) = self.intercept(request)?;
            let connection = self.channel.connection().await?;
            let (asked, pump) = spawn_request_sender(&connection, path.clone(), messages);
            let open = open_call(&connection, path, metadata, asked)?;
            let answer = receive_one(open).await;
            drop(pump);
            answer
        };
        with_deadline(deadline, call).await
    }

    /// Makes a server-streaming call: one request, many responses.
    ///
    /// # Errors
    /// The error of the server or the network.
    pub async fn server_streaming<M1, M2, C>(
        &mut self,
        request: Request<M1>,
        path: PathAndQuery,
        _codec: C,
    ) -> Result<Response<Streaming<M2>>, Status>
    where
        M1: Message + Default + 'static,
        M2: Message + Default + 'static,
    {
        let deadline = request.timeout().or(self.channel.timeout());
        let call = async {
            let (metadata, message) = self.intercept(request)?;
            let connection = self.channel.connection().await?;
            transmit(connection.0.client, connection.0.server, message.encoded_len()).await;
            let asked = RequestBody::One(Box::new(reencode(&message)));
            let open = open_call(&connection, path, metadata, asked)?;
            receive_stream(open, ()).await
        };
        with_deadline(deadline, call).await
    }

    /// Makes a bidirectional streaming call: many requests, many responses.
    ///
    /// # Errors
    /// The error of the server or the network.
    pub async fn streaming<M1, M2, C>(
        &mut self,
        request: Request<impl Stream<Item = M1> + Send + 'static>,
        path: PathAndQuery,
        _codec: C,
    ) -> Result<Response<Streaming<M2>>, Status>
    where
        M1: Message + Default + 'static,
        M2: Message + Default + 'static,
    {
        let deadline = request.timeout().or(self.channel.timeout());
        let call = async {
            let (metadata, messages) = self.intercept(request)?;
            let connection = self.channel.connection().await?;
            let (asked, pump) = spawn_request_sender(&connection, path.clone(), messages);
            let open = open_call(&connection, path, metadata, asked)?;
            receive_stream(open, pump).await
        };
        with_deadline(deadline, call).await
    }

    fn intercept<T>(&mut self, request: Request<T>) -> Result<(MetadataMap, T), Status> {
        let (metadata, _, message) = request.intercept(&mut self.interceptor)?.into_parts();
        Ok((metadata, message))
    }
}

fn open_call(
    connection: &Arc<ClientHandle>,
    path: PathAndQuery,
    metadata: MetadataMap,
    asked: RequestBody,
) -> Result<OpenCall, Status> {
    let (sender, answers) = pipe(&connection.0, Side::Server);
    network::notify_message_listener(connection.0.client, connection.0.server, &path, MessageKind::Asks);
    let caller = Arc::new(CloseFlag::default());
    let waiting = CallerPresenceGuard(Arc::clone(&caller));
    connection.0.call(Call {
        path,
        metadata,
        asked,
        answers: sender,
        caller,
        arrives: arrival_time(&connection.0, Side::Client),
    })?;
    Ok(OpenCall {
        answers,
        _waiting: waiting,
        connection: Arc::clone(connection),
    })
}

/// Sends the same request again a little later, as a client that retries would, and ignores the
/// response.
fn send_duplicate(
    connection: &Arc<ClientHandle>,
    path: &PathAndQuery,
    metadata: &MetadataMap,
    message: BoxMessage,
    later: Duration,
) {
    let (answers, _) = pipe(&connection.0, Side::Server);
    let twin = Call {
        path: path.clone(),
        metadata: metadata.clone(),
        asked: RequestBody::One(message),
        answers,
        caller: Arc::default(),
        arrives: Some(Instant::now() + later),
    };
    // Ignore a broken connection here, because the original call reports it.
    let _ = connection.0.call(twin);
}

/// Spawns a task that sends a stream of requests. Returns the request body, and a guard that ends
/// the task when it is dropped.
fn spawn_request_sender<M: Message + Default + 'static>(
    connection: &Arc<ClientHandle>,
    path: PathAndQuery,
    messages: impl Stream<Item = M> + Send + 'static,
) -> (RequestBody, impl Send + 'static) {
    let (mut sender, receiver) = pipe::<Option<BoxMessage>>(&connection.0, Side::Client);
    let (client, server) = (connection.0.client, connection.0.server);
    let task = madsim::task::spawn(async move {
        let mut messages = std::pin::pin!(messages);
        while let Some(message) = messages.next().await {
            network::notify_message_listener(client, server, &path, MessageKind::AsksMore);
            transmit(client, server, message.encoded_len()).await;
            if sender.send(Some(Box::new(reencode(&message)))).await.is_err() {
                // The server has stopped reading.
                return;
            }
        }
        // Ignore a failure: the server may stop reading before the end-of-stream marker.
        let _ = sender.send(None).await;
    });
    (RequestBody::Many(receiver), task.cancel_on_drop())
}

async fn receive_one<M: Message + 'static>(mut open: OpenCall) -> Result<Response<M>, Status> {
    let metadata = receive_headers(&mut open).await?;
    match open.answers.receive().await? {
        ResponseFrame::Message(message) => Ok(Response::from_parts(
            metadata,
            open.simulate_download(message?).await?,
            Extensions::new(),
        )),
        ResponseFrame::Head(_) | ResponseFrame::End => Err(Status::internal("the response has no message")),
    }
}

async fn receive_stream<M: Message + 'static>(
    mut open: OpenCall,
    pump: impl Send + 'static,
) -> Result<Response<Streaming<M>>, Status> {
    let metadata = receive_headers(&mut open).await?;
    let stream = futures::stream::unfold(Some((open, pump)), |state| async {
        let (mut open, pump) = state?;
        let next = match open.answers.receive().await {
            Ok(ResponseFrame::Message(Ok(message))) => open.simulate_download(message).await,
            Ok(ResponseFrame::Message(Err(status))) | Err(status) => Err(status),
            Ok(ResponseFrame::Head(_) | ResponseFrame::End) => return None,
        };
        let state = next.is_ok().then_some((open, pump));
        Some((next, state))
    });
    let stream = Streaming::from_stream(stream.boxed());
    Ok(Response::from_parts(metadata, stream, Extensions::new()))
}

async fn receive_headers(open: &mut OpenCall) -> Result<MetadataMap, Status> {
    match open.answers.receive().await? {
        ResponseFrame::Head(head) => head,
        ResponseFrame::Message(_) | ResponseFrame::End => {
            Err(Status::internal("the response has no headers"))
        }
    }
}

async fn with_deadline<T>(
    deadline: Option<Duration>,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    match deadline {
        None => call.await,
        Some(deadline) => timeout(deadline, call)
            .await
            .unwrap_or_else(|_| Err(Status::deadline_exceeded("the call exceeded its deadline"))),
    }
}
