//! The server on a real network, where tonic frames the messages.

use std::convert::Infallible;
use std::future::ready;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::{Buf, BufMut, Bytes};
use futures::future::BoxFuture;
use holdfast_api::decode_request;
use holdfast_api::methods::{self, Method, Port};
use prost::{Message, Name};
use tonic::body::Body;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::{self, StdError, http};
use tonic::server::{Grpc, UnaryService};
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};

use super::{ResponseStream, StartStreamFn, dispatch, services_of};
use crate::Service;
use crate::call_group::CallFuture;

/// The routes of the public services on a port. `request_bytes_max` limits each request message.
pub fn routes(service: &Service, port: Port, request_bytes_max: usize) -> Routes {
    let server = Server {
        service: Arc::new(service.clone()),
        request_bytes_max,
    };
    let mut router = Routes::default().into_axum_router();
    for name in services_of(port) {
        router = router.route_service(&format!("/{name}/{{*rest}}"), server.clone());
    }
    router.into()
}

#[derive(Clone)]
struct Server {
    service: Arc<Service>,
    request_bytes_max: usize,
}

impl<B> codegen::Service<http::Request<B>> for Server
where
    B: codegen::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<StdError>,
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Outgoing;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<B>) -> Outgoing {
        match request.uri().path().strip_prefix('/').and_then(methods::named) {
            Some(method) => dispatch(Incoming {
                method,
                server: self.clone(),
                request: request.map(Body::new),
            }),
            None => Box::pin(ready(Ok(Status::unimplemented("").into_http()))),
        }
    }
}

/// A call whose messages have not been read yet.
pub(crate) struct Incoming {
    pub(super) method: &'static Method,
    server: Server,
    request: http::Request<Body>,
}

/// The future of a call's response.
pub(crate) type Outgoing = BoxFuture<'static, Result<http::Response<Body>, Infallible>>;

impl Incoming {
    pub(super) fn unary(self) -> Outgoing {
        let mut grpc = self.grpc(FnCodec {
            decode: Ok,
            encode: |response: Bytes, buffer| buffer.put_slice(&response),
        });
        Box::pin(async move {
            let handler = Unary(&self.server.service, self.method);
            Ok(grpc.unary(handler, self.request).await)
        })
    }

    pub(crate) fn server_streaming<M, S>(self, start: StartStreamFn<M, S>) -> Outgoing
    where
        M: Name + Default + 'static,
        S: ResponseStream,
    {
        let mut grpc = self.grpc(FnCodec::<M, S::Message>::of_messages());
        Box::pin(async move {
            let handler = Streamed(&self.server.service, start);
            Ok(grpc.server_streaming(handler, self.request).await)
        })
    }

    pub(crate) fn streaming<M, S>(self, start: StartStreamFn<Streaming<M>, S>) -> Outgoing
    where
        M: Name + Default + 'static,
        S: ResponseStream,
    {
        let mut grpc = self.grpc(FnCodec::<M, S::Message>::of_messages());
        Box::pin(async move {
            let handler = Streamed(&self.server.service, start);
            Ok(grpc.streaming(handler, self.request).await)
        })
    }

    fn grpc<M: Send + 'static, R: Send + 'static>(&self, codec: FnCodec<M, R>) -> Grpc<FnCodec<M, R>> {
        Grpc::new(codec).max_decoding_message_size(self.server.request_bytes_max)
    }
}

/// The handler of a call without streams, as tonic needs it.
struct Unary<'s>(&'s Service, &'static Method);

impl<'s> UnaryService<Bytes> for Unary<'s> {
    type Response = Bytes;
    type Future = CallFuture<'s, Bytes>;

    fn call(&mut self, request: Request<Bytes>) -> Self::Future {
        self.0.answer_alone(self.1, request)
    }
}

/// The handler of a call with streams, as tonic needs it.
struct Streamed<'s, M, S>(&'s Service, StartStreamFn<M, S>);

impl<'s, M, S> codegen::Service<Request<M>> for Streamed<'s, M, S> {
    type Response = Response<S>;
    type Error = Status;
    type Future = CallFuture<'s, S>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<M>) -> Self::Future {
        (self.1)(self.0, request)
    }
}

/// A codec for requests of the type `M` and responses of the type `R`.
struct FnCodec<M, R> {
    decode: fn(Bytes) -> Result<M, Status>,
    encode: fn(R, &mut EncodeBuf<'_>),
}

impl<M: Name + Default, R: Message> FnCodec<M, R> {
    fn of_messages() -> Self {
        FnCodec {
            decode: decode_request,
            encode: |response, buffer| response.encode(buffer).expect("the buffer grows"),
        }
    }
}

impl<M: Send + 'static, R: Send + 'static> Codec for FnCodec<M, R> {
    type Encode = R;
    type Decode = M;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        FnCodec { ..*self }
    }

    fn decoder(&mut self) -> Self {
        FnCodec { ..*self }
    }
}

impl<M, R> Decoder for FnCodec<M, R> {
    type Item = M;
    type Error = Status;

    fn decode(&mut self, message: &mut DecodeBuf<'_>) -> Result<Option<M>, Status> {
        // This copies nothing, and prost reads `Bytes` faster than tonic's buffer.
        (self.decode)(message.copy_to_bytes(message.remaining())).map(Some)
    }
}

impl<M, R> Encoder for FnCodec<M, R> {
    type Item = R;
    type Error = Status;

    fn encode(&mut self, response: R, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        (self.encode)(response, buffer);
        Ok(())
    }
}
