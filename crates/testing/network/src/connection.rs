//! One connection between two processes.
//!
//! Either end can close without the other knowing, because its process died or its keep-alive pings
//! were not answered. The other end learns of it through the network, with the usual delay. A reset
//! closes both ends at once.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use madsim::task::NodeId as Place;
use tokio::sync::{Notify, mpsc};
use tokio::time::{sleep, timeout};

use crate::Status;
use crate::network;
use crate::pipe::Call;

/// Keep-alive settings. An end closes the connection if a ping is not answered within `timeout`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct KeepAlive {
    pub(crate) interval: Duration,
    pub(crate) timeout: Duration,
}

/// A connection between two processes.
pub(crate) struct Connection {
    pub(crate) client: Place,
    pub(crate) server: Place,
    /// Calls opened by the client, for the server to take.
    calls: mpsc::UnboundedSender<Call>,
    client_end: CloseFlag,
    server_end: CloseFlag,
    /// Set once the server takes no new calls.
    draining: AtomicBool,
    /// Whether one of the two machines has lost power. If so, data that was sent over a cut link is
    /// lost, because nothing retransmits it.
    severed: AtomicBool,
}

/// The client's reference to a connection. When the last channel and the last call that use it are
/// gone, the client's end closes.
pub(crate) struct ClientHandle(pub(crate) Arc<Connection>);

impl Drop for ClientHandle {
    fn drop(&mut self) {
        self.0.client_end.set();
    }
}

/// A process's guard for its end of a connection. The guard exists even while the connection waits
/// in a port's accept queue. Dropping it closes the end, so the end also closes when the process
/// dies.
pub(crate) struct ConnectionEndGuard {
    connection: Arc<Connection>,
    side: Side,
}

impl Drop for ConnectionEndGuard {
    fn drop(&mut self) {
        self.connection.close(self.side);
    }
}

impl ConnectionEndGuard {
    fn new(connection: &Arc<Connection>, side: Side) -> Self {
        ConnectionEndGuard {
            connection: Arc::clone(connection),
            side,
        }
    }

    pub(crate) fn connection(&self) -> &Arc<Connection> {
        &self.connection
    }

    /// Holds this end open until the connection closes, the peer's close arrives, or pings time
    /// out.
    pub(crate) async fn hold_until_closed(self, keep_alive: Option<KeepAlive>) {
        let (connection, side) = (&self.connection, self.side);
        let (here, there) = (connection.machine_of(side), connection.machine_of(side.other()));
        let news = async {
            connection.close_flag(side.other()).wait_until_set().await;
            network::await_delivery(there, here).await;
        };
        let pings = async {
            match keep_alive {
                Some(keep_alive) => wait_for_ping_timeout(here, there, keep_alive).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            () = connection.closed(side) => {}
            () = news => {}
            () = pings => {}
        }
    }
}

/// A flag that tasks can wait for. It is set once an end of a connection, or a call, is closed.
#[derive(Default)]
pub(crate) struct CloseFlag {
    over: AtomicBool,
    changed: Notify,
}

impl CloseFlag {
    fn is_set(&self) -> bool {
        self.over.load(Ordering::SeqCst)
    }

    pub(crate) fn set(&self) {
        self.over.store(true, Ordering::SeqCst);
        self.changed.notify_waiters();
    }

    pub(crate) async fn wait_until_set(&self) {
        loop {
            let changed = self.changed.notified();
            if self.is_set() {
                return;
            }
            changed.await;
        }
    }
}

/// The client's or the server's side of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    Client,
    Server,
}

impl Side {
    pub(crate) fn other(self) -> Self {
        match self {
            Side::Client => Side::Server,
            Side::Server => Side::Client,
        }
    }
}

impl Connection {
    /// Opens a connection from the current machine.
    pub(crate) async fn open(
        address: SocketAddr,
        time_limit: Option<Duration>,
        keep_alive: Option<KeepAlive>,
    ) -> Result<Arc<ClientHandle>, Status> {
        let attempt = Self::handshake(address, keep_alive);
        match time_limit {
            None => attempt.await,
            Some(time_limit) => timeout(time_limit, attempt)
                .await
                .unwrap_or_else(|_| Err(connect_error(io::ErrorKind::TimedOut, "connection timed out"))),
        }
    }

    async fn handshake(
        address: SocketAddr,
        keep_alive: Option<KeepAlive>,
    ) -> Result<Arc<ClientHandle>, Status> {
        let refused = || {
            Err(connect_error(
                io::ErrorKind::ConnectionRefused,
                "connection refused",
            ))
        };
        let client = madsim::plugin::node();
        let Some(server) = network::machine_at(address.ip()) else {
            return refused();
        };
        if network::refuses_connection(client, server) {
            return refused();
        }
        network::await_delivery(client, server).await;
        let (calls, opened) = mpsc::unbounded_channel();
        let connection = Arc::new(Connection {
            client,
            server,
            calls,
            client_end: CloseFlag::default(),
            server_end: CloseFlag::default(),
            draining: AtomicBool::new(false),
            severed: AtomicBool::new(false),
        });
        let accepted = network::offer_connection(
            address,
            ConnectionEndGuard::new(&connection, Side::Server),
            opened,
        );
        // From here on, dropping this future closes the client's end.
        let held = Arc::new(ClientHandle(connection));
        network::await_delivery(server, client).await;
        if !accepted {
            return refused();
        }
        madsim::task::spawn(ConnectionEndGuard::new(&held.0, Side::Client).hold_until_closed(keep_alive));
        Ok(held)
    }

    /// Opens a call. If the server's end is already gone, this closes the client's end too, without
    /// waiting for the server's close to arrive. So the next call opens a new connection.
    pub(crate) fn call(&self, call: Call) -> Result<(), Status> {
        if self.close_flag(Side::Client).is_set() {
            return Err(reset_error());
        }
        self.calls.send(call).map_err(|_| {
            self.close(Side::Client);
            reset_error()
        })
    }

    /// Whether the client can open calls on this connection.
    pub(crate) fn is_usable(&self) -> bool {
        !self.client_end.is_set() && !self.draining.load(Ordering::SeqCst)
    }

    /// Stops taking new calls. Open calls continue.
    pub(crate) fn drain(&self) {
        self.draining.store(true, Ordering::SeqCst);
    }

    /// Waits until this end is closed.
    pub(crate) async fn closed(&self, side: Side) {
        self.close_flag(side).wait_until_set().await;
    }

    /// Closes this end. The other end learns of it through the network.
    pub(crate) fn close(&self, side: Side) {
        self.close_flag(side).set();
    }

    /// Closes both ends at once.
    pub(crate) fn reset(&self) {
        self.client_end.set();
        self.server_end.set();
    }

    pub(crate) fn mark_severed(&self) {
        self.severed.store(true, Ordering::SeqCst);
    }

    pub(crate) fn is_severed(&self) -> bool {
        self.severed.load(Ordering::SeqCst)
    }

    pub(crate) fn involves(&self, place: Place) -> bool {
        self.client == place || self.server == place
    }

    pub(crate) fn machine_of(&self, side: Side) -> Place {
        match side {
            Side::Client => self.client,
            Side::Server => self.server,
        }
    }

    fn close_flag(&self, side: Side) -> &CloseFlag {
        match side {
            Side::Client => &self.client_end,
            Side::Server => &self.server_end,
        }
    }
}

/// Waits until the peer has failed to answer pings for too long.
async fn wait_for_ping_timeout(here: Place, there: Place, keep_alive: KeepAlive) {
    loop {
        sleep(keep_alive.interval).await;
        if !network::answers_ping(here, there) {
            sleep(keep_alive.timeout).await;
            if !network::answers_ping(here, there) {
                return;
            }
        }
    }
}

/// The error for a caller whose connection broke. The request may have arrived.
pub(crate) fn reset_error() -> Status {
    Status::from(io::Error::new(io::ErrorKind::ConnectionReset, "connection reset"))
}

/// The error for a caller that could not connect. The request was not sent.
fn connect_error(kind: io::ErrorKind, why: &'static str) -> Status {
    let mut status = Status::unavailable(why);
    status.set_source(Arc::new(io::Error::new(kind, why)));
    status
}
