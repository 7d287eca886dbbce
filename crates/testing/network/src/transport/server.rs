//! Servers: ports, and the calls that arrive there.

use std::collections::BTreeMap;
use std::future::Future;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use tokio::sync::{Notify, mpsc};

use super::{Error, NamedService};
use crate::codegen::http::uri::PathAndQuery;
use crate::codegen::{BoxMessageStream, RequestExt, Service};
use crate::connection::{Connection, KeepAlive, Side};
use crate::network::{self, MessageKind};
use crate::pipe::{
    Call, RequestBody, ResponseFrame, await_arrival, request_as_received, transmitted_response,
    transmitted_status,
};
use crate::{Request, Response, Status};

/// Settings of a server.
#[derive(Debug, Clone, Default)]
pub struct Server {
    ping: Option<Duration>,
    pong: Option<Duration>,
}

/// The request type of a service.
type RoutedCall = (PathAndQuery, Request<BoxMessageStream>);
type CallFuture = BoxFuture<'static, Result<Response<BoxMessageStream>, Status>>;

/// The handler of a named service.
type Handler = Arc<parking_lot::Mutex<dyn FnMut(RoutedCall) -> CallFuture + Send>>;

impl Server {
    /// The default settings.
    pub fn builder() -> Self {
        Self::default()
    }

    /// Interval between keep-alive pings to clients.
    #[must_use]
    pub fn http2_keepalive_interval(self, interval: Option<Duration>) -> Self {
        Server {
            ping: interval,
            ..self
        }
    }

    /// Time to wait for the response to a ping.
    #[must_use]
    pub fn http2_keepalive_timeout(self, timeout: Option<Duration>) -> Self {
        Server {
            pong: timeout,
            ..self
        }
    }

    /// A server with these services. More can be added.
    pub fn add_routes(&mut self, routes: Routes) -> Router {
        Router {
            server: self.clone(),
            routes,
        }
    }

    /// A server with this service. More can be added.
    pub fn add_service<S>(&mut self, service: S) -> Router
    where
        S: Service<RoutedCall, Response = Response<BoxMessageStream>, Error = Status, Future = CallFuture>
            + NamedService
            + Send
            + 'static,
    {
        self.add_routes(Routes::default()).add_service(service)
    }
}

/// The handlers of services, by their names.
#[derive(Default)]
pub struct Routes(BTreeMap<&'static str, Handler>);

impl Routes {
    /// Adds the handler of all calls of the service with this name.
    pub fn add(
        &mut self,
        name: &'static str,
        handler: impl FnMut(RoutedCall) -> CallFuture + Send + 'static,
    ) {
        self.0.insert(name, Arc::new(parking_lot::Mutex::new(handler)));
    }
}

/// A server with its services.
pub struct Router {
    server: Server,
    routes: Routes,
}

impl Router {
    /// Adds a service that answers calls of its name.
    #[must_use]
    pub fn add_service<S>(mut self, mut service: S) -> Self
    where
        S: Service<RoutedCall, Response = Response<BoxMessageStream>, Error = Status, Future = CallFuture>
            + NamedService
            + Send
            + 'static,
    {
        self.routes.add(S::NAME, move |asking| service.call(asking));
        self
    }

    /// Serves until the process ends.
    ///
    /// # Errors
    /// Never fails.
    pub async fn serve(self, address: SocketAddr) -> Result<(), Error> {
        self.serve_with_shutdown(address, std::future::pending()).await
    }

    /// Serves until `stop` completes, then waits for open calls to finish.
    ///
    /// # Errors
    /// Never fails.
    pub async fn serve_with_shutdown(
        self,
        address: SocketAddr,
        stop: impl Future<Output = ()>,
    ) -> Result<(), Error> {
        let mut accepted = network::listen(address, madsim::plugin::node());
        let serving = Arc::new(RunningServer {
            address,
            services: self.routes.0,
            under_way: AtomicUsize::new(0),
            fewer: Notify::new(),
        });
        let keep_alive = self.server.ping.map(|interval| KeepAlive {
            interval,
            timeout: self.server.pong.unwrap_or(Duration::from_secs(20)),
        });
        let mut connections: Vec<Arc<Connection>> = Vec::new();
        let mut stop = std::pin::pin!(stop);
        loop {
            tokio::select! {
                biased;
                () = &mut stop => break,
                next = accepted.recv() => {
                    // The queue closes when another process takes over the port. This process has
                    // then been killed, but has not stopped yet.
                    let Some((kept, calls)) = next else { break };
                    let connection = Arc::clone(kept.connection());
                    connections.retain(|connection| Arc::strong_count(connection) > 1);
                    connections.push(Arc::clone(&connection));
                    let serving = Arc::clone(&serving);
                    madsim::task::spawn(async move {
                        tokio::select! {
                            biased;
                            () = kept.hold_until_closed(keep_alive) => {}
                            () = serving.serve_calls(connection, calls) => {}
                        }
                    });
                }
            }
        }
        drop(accepted);
        for connection in &connections {
            connection.drain();
        }
        serving.wait_until_idle().await;
        for connection in &connections {
            connection.close(Side::Server);
        }
        Ok(())
    }
}

/// A running server.
struct RunningServer {
    address: SocketAddr,
    services: BTreeMap<&'static str, Handler>,
    under_way: AtomicUsize,
    fewer: Notify,
}

/// Counts one open call until it is dropped.
struct InFlightGuard(Arc<RunningServer>);

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        self.0.under_way.fetch_sub(1, Ordering::SeqCst);
        self.0.fewer.notify_waiters();
    }
}

impl RunningServer {
    /// Waits until no calls are open.
    async fn wait_until_idle(&self) {
        loop {
            let fewer = self.fewer.notified();
            if self.under_way.load(Ordering::SeqCst) == 0 {
                return;
            }
            fewer.await;
        }
    }

    /// Runs the calls of one connection.
    async fn serve_calls(
        self: Arc<Self>,
        connection: Arc<Connection>,
        mut calls: mpsc::UnboundedReceiver<Call>,
    ) {
        loop {
            let call = tokio::select! {
                biased;
                () = connection.closed(Side::Server) => return,
                call = calls.recv() => call,
            };
            let Some(call) = call else { return };
            self.under_way.fetch_add(1, Ordering::SeqCst);
            let (under_way, connection) = (InFlightGuard(Arc::clone(&self)), Arc::clone(&connection));
            madsim::task::spawn(async move {
                let caller = Arc::clone(&call.caller);
                let gone = async {
                    caller.wait_until_set().await;
                    network::await_delivery(connection.client, connection.server).await;
                };
                tokio::select! {
                    biased;
                    () = connection.closed(Side::Server) => {}
                    () = gone => {}
                    () = under_way.0.handle_call(&connection, call) => {}
                }
                drop(under_way);
            });
        }
    }

    /// Handles one call.
    async fn handle_call(&self, connection: &Connection, call: Call) {
        let Call {
            path,
            metadata,
            asked,
            mut answers,
            arrives,
            ..
        } = call;
        await_arrival(connection, Side::Client, arrives).await;
        let messages: BoxMessageStream = match asked {
            RequestBody::One(message) => stream::iter([Ok(message)]).boxed(),
            RequestBody::Many(receiver) => stream::unfold(Some(receiver), |receiver| async {
                let mut receiver = receiver?;
                match receiver.receive().await {
                    Ok(Some(message)) => Some((Ok(message), Some(receiver))),
                    Ok(None) => None,
                    Err(status) => Some((Err(status), None)),
                }
            })
            .boxed(),
        };
        let mut request = request_as_received(metadata, messages);
        // Any client address will do, because no handler uses it.
        let client = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);
        request.set_tcp_connect_info(self.address, client);
        let name = path.path().split('/').nth(1).unwrap_or_default();
        let handling = self.services.get(name).map(|service| {
            let mut service = service.lock();
            service((path.clone(), request))
        });
        let response = match handling {
            Some(handling) => handling.await,
            None => Err(Status::unimplemented(format!("unknown service {name}"))),
        };
        let say = |said| network::notify_message_listener(connection.server, connection.client, &path, said);
        // If the caller has gone, the response is dropped.
        let _ = match response {
            Err(status) => {
                say(MessageKind::Refuses(status.code()));
                answers
                    .send(ResponseFrame::Head(Err(transmitted_status(&status))))
                    .await
            }
            Ok(response) => {
                let (metadata, mut messages) = transmitted_response(response);
                let sending = async {
                    answers.send(ResponseFrame::Head(Ok(metadata))).await?;
                    while let Some(message) = messages.next().await {
                        say(match &message {
                            Ok(_) => MessageKind::Answers,
                            Err(status) => MessageKind::Refuses(status.code()),
                        });
                        let message = message.map_err(|status| transmitted_status(&status));
                        answers.send(ResponseFrame::Message(message)).await?;
                    }
                    answers.send(ResponseFrame::End).await
                };
                sending.await
            }
        };
    }
}
