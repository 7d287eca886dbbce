//! The server on the simulated network. That network carries messages as values, so this server
//! encodes each request and decodes each response.

use std::future::ready;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use holdfast_api::methods::{self, Method, Port, Rpc};
use holdfast_wire::v1;
use prost::Message;
use tonic::codegen::{BoxMessage, BoxMessageStream};
use tonic::transport::server::Routes;
use tonic::{Request, Response, Status, Streaming};

use super::{ResponseStream, StartStreamFn, dispatch, services_of};
use crate::Service;

/// The routes of the public services on a port. A simulation does not limit the size of requests.
pub fn routes(service: &Service, port: Port, _request_bytes_max: usize) -> Routes {
    let mut routes = Routes::default();
    for name in services_of(port) {
        let service = Arc::new(service.clone());
        routes.add(name, move |(path, request)| -> Outgoing {
            match path.path().strip_prefix('/').and_then(methods::named) {
                Some(method) => dispatch(Incoming {
                    method,
                    service: service.clone(),
                    request,
                }),
                None => Box::pin(ready(Err(Status::unimplemented("")))),
            }
        });
    }
    routes
}

/// A call whose messages have not been read yet.
pub(crate) struct Incoming {
    pub(super) method: &'static Method,
    service: Arc<Service>,
    request: Request<BoxMessageStream>,
}

/// The future of a call's response.
pub(crate) type Outgoing = BoxFuture<'static, Result<Response<BoxMessageStream>, Status>>;

impl Incoming {
    pub(super) fn unary(self) -> Outgoing {
        let (encode, decode) = conversions(self.method);
        let (method, service) = (self.method, self.service);
        let request = self.request.map(only_message).map(encode);
        Box::pin(async move {
            let response = service.answer_alone(method, request).await?;
            Ok(response.map(decode))
        })
    }

    pub(crate) fn server_streaming<M: Send + 'static, S: ResponseStream>(
        self,
        start: StartStreamFn<M, S>,
    ) -> Outgoing {
        let request = self.request.map(only_message).map(unboxed::<M>);
        respond_with_stream(self.service, request, start)
    }

    pub(crate) fn streaming<M: Send + 'static, S: ResponseStream>(
        self,
        start: StartStreamFn<Streaming<M>, S>,
    ) -> Outgoing {
        let typed = |all: BoxMessageStream| Streaming::from_stream(all.map_ok(unboxed::<M>).boxed());
        respond_with_stream(self.service, self.request.map(typed), start)
    }
}

fn respond_with_stream<M: Send + 'static, S: ResponseStream>(
    service: Arc<Service>,
    request: Request<M>,
    start: StartStreamFn<M, S>,
) -> Outgoing {
    Box::pin(async move { Ok(start(&service, request).await?.map(boxed_stream::<S>)) })
}

fn boxed_stream<S: ResponseStream>(responses: S) -> BoxMessageStream {
    Box::pin(responses.map_ok(|message| -> BoxMessage { Box::new(message) }))
}

fn only_message(mut messages: BoxMessageStream) -> BoxMessage {
    let first = messages.next().now_or_never().flatten().and_then(Result::ok);
    first.expect("a single request arrives with its call")
}

fn unboxed<M: 'static>(message: BoxMessage) -> M {
    *message
        .downcast()
        .expect("generated clients send the method's type")
}

type EncodeFn = fn(BoxMessage) -> Bytes;
type DecodeFn = fn(Bytes) -> BoxMessageStream;

fn encode<M: Message + 'static>(request: BoxMessage) -> Bytes {
    unboxed::<M>(request).encode_to_vec().into()
}

fn decode<R: Message + Default + 'static>(response: Bytes) -> BoxMessageStream {
    let message: BoxMessage = Box::new(R::decode(response).expect("this node has encoded it"));
    Box::pin(stream::iter([Ok::<_, Status>(message)]))
}

/// The functions that encode the request of a method without streams, and decode its response.
fn conversions(method: &Method) -> (EncodeFn, DecodeFn) {
    macro_rules! if_it_is {
        ($route:ident $name:ident($request:ident) -> $response:ident, $($rest:tt)*) => {
            if method.number == v1::$request::METHOD.number {
                return (encode::<v1::$request>, decode::<v1::$response>);
            }
        };
    }
    holdfast_api::for_each_unary_method!(if_it_is);
    unreachable!("the server passes a stream to its own handler")
}
