//! The simulated counterpart of tonic's `client` module, which generated clients use.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt};
use prost::Message;
use tokio::time::{Instant, timeout};

use crate::bandwidth::carry;
use crate::codec::Streaming;
use crate::codegen::http::uri::PathAndQuery;
use crate::codegen::{BoxMessage, IdentityInterceptor, RequestExt};
use crate::connection::{Held, Side};
use crate::metadata::MetadataMap;
use crate::network::{self, Said};
use crate::pipe::{Answer, Asked, Call, Caller, Receiver, Waiting, across, arrival, pipe, unbox};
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
struct Open {
    answers: Receiver<Answer>,
    /// Tells the server when the caller has stopped waiting for answers.
    _waiting: Waiting,
    connection: Arc<Held>,
}

impl Open {
    /// Waits for the bytes of a response. Only the client knows its type, and so its size.
    async fn download<M: Message + 'static>(&mut self, message: BoxMessage) -> Result<M, Status> {
        let message: M = unbox(message)?;
        carry(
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

    /// One request, one response.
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
            if let Some(later) = network::twin(&path) {
                send_twin(&connection, &path, &metadata, Box::new(across(&message)), later);
            }
            carry(connection.0.client, connection.0.server, message.encoded_len()).await;
            let asked = Asked::One(Box::new(across(&message)));
            let open = open(&connection, path, metadata, asked)?;
            single(open).await
        };
        within(deadline, call).await
    }

    /// Many requests, one response.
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
            let (asked, pump) = pump(&connection, path.clone(), messages);
            let open = open(&connection, path, metadata, asked)?;
            let answer = single(open).await;
            drop(pump);
            answer
        };
        within(deadline, call).await
    }

    /// One request, many responses.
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
            carry(connection.0.client, connection.0.server, message.encoded_len()).await;
            let asked = Asked::One(Box::new(across(&message)));
            let open = open(&connection, path, metadata, asked)?;
            many(open, ()).await
        };
        within(deadline, call).await
    }

    /// Many requests, many responses.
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
            let (asked, pump) = pump(&connection, path.clone(), messages);
            let open = open(&connection, path, metadata, asked)?;
            many(open, pump).await
        };
        within(deadline, call).await
    }

    fn intercept<T>(&mut self, request: Request<T>) -> Result<(MetadataMap, T), Status> {
        let (metadata, _, message) = request.intercept(&mut self.interceptor)?.into_parts();
        Ok((metadata, message))
    }
}

fn open(
    connection: &Arc<Held>,
    path: PathAndQuery,
    metadata: MetadataMap,
    asked: Asked,
) -> Result<Open, Status> {
    let (sender, answers) = pipe(&connection.0, Side::Server);
    network::say(connection.0.client, connection.0.server, &path, Said::Asks);
    let caller = Arc::new(Caller::default());
    let waiting = Waiting(Arc::clone(&caller));
    connection.0.call(Call {
        path,
        metadata,
        asked,
        answers: sender,
        caller,
        arrives: arrival(&connection.0, Side::Client),
    })?;
    Ok(Open {
        answers,
        _waiting: waiting,
        connection: Arc::clone(connection),
    })
}

/// Sends the same request again a little later, as a client that retries would, and ignores the
/// response.
fn send_twin(
    connection: &Arc<Held>,
    path: &PathAndQuery,
    metadata: &MetadataMap,
    message: BoxMessage,
    later: Duration,
) {
    let (answers, _) = pipe(&connection.0, Side::Server);
    let twin = Call {
        path: path.clone(),
        metadata: metadata.clone(),
        asked: Asked::One(message),
        answers,
        caller: Arc::default(),
        arrives: Some(Instant::now() + later),
    };
    // A broken connection is reported by the original call.
    let _ = connection.0.call(twin);
}

/// Sends a stream of requests from its own task. The task ends when the second returned value is
/// dropped.
fn pump<M: Message + Default + 'static>(
    connection: &Arc<Held>,
    path: PathAndQuery,
    messages: impl Stream<Item = M> + Send + 'static,
) -> (Asked, impl Send + 'static) {
    let (mut sender, receiver) = pipe::<Option<BoxMessage>>(&connection.0, Side::Client);
    let (client, server) = (connection.0.client, connection.0.server);
    let task = madsim::task::spawn(async move {
        let mut messages = std::pin::pin!(messages);
        while let Some(message) = messages.next().await {
            network::say(client, server, &path, Said::AsksMore);
            carry(client, server, message.encoded_len()).await;
            if sender.send(Some(Box::new(across(&message)))).await.is_err() {
                // The server has stopped reading.
                return;
            }
        }
        // The server may have stopped reading, which is fine at the end of the stream.
        let _ = sender.send(None).await;
    });
    (Asked::Many(receiver), task.cancel_on_drop())
}

async fn single<M: Message + 'static>(mut open: Open) -> Result<Response<M>, Status> {
    let metadata = head(&mut open).await?;
    match open.answers.receive().await? {
        Answer::Message(message) => Ok(Response::from_parts(
            metadata,
            open.download(message?).await?,
            Extensions::new(),
        )),
        Answer::Head(_) | Answer::End => Err(Status::internal("the response has no message")),
    }
}

async fn many<M: Message + 'static>(
    mut open: Open,
    pump: impl Send + 'static,
) -> Result<Response<Streaming<M>>, Status> {
    let metadata = head(&mut open).await?;
    let stream = futures::stream::unfold(Some((open, pump)), |state| async {
        let (mut open, pump) = state?;
        let next = match open.answers.receive().await {
            Ok(Answer::Message(Ok(message))) => open.download(message).await,
            Ok(Answer::Message(Err(status))) | Err(status) => Err(status),
            Ok(Answer::Head(_) | Answer::End) => return None,
        };
        let state = next.is_ok().then_some((open, pump));
        Some((next, state))
    });
    let stream = Streaming::from_stream(stream.boxed());
    Ok(Response::from_parts(metadata, stream, Extensions::new()))
}

async fn head(open: &mut Open) -> Result<MetadataMap, Status> {
    match open.answers.receive().await? {
        Answer::Head(head) => head,
        Answer::Message(_) | Answer::End => Err(Status::internal("the response has no headers")),
    }
}

async fn within<T>(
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
