//! Accepts connections, limits their number per port, and closes idle ones.
//!
//! Each open connection takes a file descriptor, so a port has a connection limit. Connections
//! beyond it are closed immediately, and their clients go to another node. A connection that sends
//! nothing at first is closed soon. One that falls silent later is dead: HTTP/2 pings are sent
//! often enough to hear from a live client, even if it has no requests. HTTP/1.1 has no pings, so
//! its clients may be silent while they wait for a response.
//!
//! When the process has no file descriptors left, accepting pauses and then continues. Meanwhile,
//! connected clients are served, and some of them will leave.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use crate::metric_definitions::{ACCEPT_ERRORS_TOTAL, CONNECTIONS_REFUSED_TOTAL, CONNECTIONS_SILENT_TOTAL};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, Sleep};
use tonic::write_coalescing::WriteCoalescingIo;

use super::buffers::{ConnectionBuffers, Pool};

/// The pause after a failed accept.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(200);

/// The limit of unsent data in the kernel (`TCP_NOTSENT_LOWAT`). By default the kernel buffers
/// megabytes per connection, which count against a container's memory but not against any pool.
#[cfg(target_os = "linux")]
const UNSENT_BYTES_MAX: u32 = 128 << 10;

/// The idle timeouts of a connection.
#[derive(Debug, Clone, Copy)]
pub(super) struct IdleTimeouts {
    /// The timeout for the first byte.
    pub(super) first: Duration,
    /// The timeout between later reads.
    pub(super) silence: Duration,
}

/// The incoming connections of one port.
pub(super) struct Connections {
    socket: TcpListener,
    port: &'static str,
    slots: Arc<Semaphore>,
    timeouts: IdleTimeouts,
    pool: Arc<Pool>,
    /// Whether the last accept failed. Only the first of several failures in a row is logged.
    failing: bool,
}

impl Connections {
    pub(super) fn new(
        socket: TcpListener,
        port: &'static str,
        connections_max: usize,
        timeouts: IdleTimeouts,
        pool: Arc<Pool>,
    ) -> Self {
        Connections {
            socket,
            port,
            slots: Arc::new(Semaphore::new(connections_max.min(Semaphore::MAX_PERMITS))),
            timeouts,
            pool,
            failing: false,
        }
    }

    /// The next connection. If accepting one fails, it waits for the next one.
    pub(super) async fn next(&mut self) -> (Connection, SocketAddr) {
        loop {
            let (stream, from) = match self.socket.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    self.handle_error(&error).await;
                    continue;
                }
            };
            self.failing = false;
            let Ok(slot) = self.slots.clone().try_acquire_owned() else {
                metrics::counter!(CONNECTIONS_REFUSED_TOTAL, "port" => self.port).increment(1);
                continue;
            };
            // If the connection is already broken, reading it will return an error.
            let _ = stream.set_nodelay(true);
            #[cfg(target_os = "linux")]
            let _ = socket2::SockRef::from(&stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX);
            return (Connection::new(stream, slot, self), from);
        }
    }

    async fn handle_error(&mut self, error: &io::Error) {
        metrics::counter!(ACCEPT_ERRORS_TOTAL, "port" => self.port).increment(1);
        // The client disconnected before it was accepted.
        if matches!(
            error.kind(),
            io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset | io::ErrorKind::Interrupted
        ) {
            return;
        }
        if !self.failing {
            tracing::warn!(
                %error, port = self.port,
                "connections cannot be accepted at the moment; if the process has too many open files, raise the limit \
                 (ulimit -n) or lower limits.max_connections"
            );
        }
        self.failing = true;
        tokio::time::sleep(ACCEPT_BACKOFF).await;
    }
}

/// A connection that counts towards its port's limit. It is closed if it is idle for too long, or
/// if its port needs the memory that it holds.
pub(super) struct Connection {
    stream: WriteCoalescingIo<TcpStream>,
    pub(super) port: &'static str,
    silence: Duration,
    /// The time at which the connection is closed unless data arrives. The timer may be set
    /// earlier, and is reset to this time when it fires.
    pub(super) due: Instant,
    timer: Pin<Box<Sleep>>,
    pub(super) calls: WaitingCalls,
    pub(super) buffers: Arc<ConnectionBuffers>,
    _slot: OwnedSemaphorePermit,
}

impl Connection {
    fn new(stream: TcpStream, slot: OwnedSemaphorePermit, of: &Connections) -> Self {
        let due = Instant::now() + of.timeouts.first;
        Connection {
            stream: WriteCoalescingIo::new(stream),
            port: of.port,
            silence: of.timeouts.silence,
            due,
            timer: Box::pin(tokio::time::sleep_until(due)),
            calls: WaitingCalls::default(),
            buffers: of.pool.register_connection(),
            _slot: slot,
        }
    }

    /// The socket, for peeking at incoming data.
    pub(super) fn socket(&self) -> &TcpStream {
        self.stream.get_ref()
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        this.buffers.check_open(context.waker())?;
        if let Poll::Ready(read) = Pin::new(&mut this.stream).poll_read(context, buffer) {
            this.due = Instant::now() + this.silence;
            return Poll::Ready(read);
        }
        while this.timer.as_mut().poll(context).is_ready() {
            if this.due <= Instant::now() && this.calls.are_waiting() {
                this.due = Instant::now() + this.silence;
            }
            if this.due <= Instant::now() {
                metrics::counter!(CONNECTIONS_SILENT_TOTAL, "port" => this.port).increment(1);
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
            this.timer.as_mut().reset(this.due);
        }
        Poll::Pending
    }
}

impl AsyncWrite for Connection {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        if written.is_pending() {
            // Also check on writes whether the memory pool has closed the connection, because the
            // HTTP library does not read while a write is blocked.
            self.buffers.check_open(context.waker())?;
        }
        written
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// The number of calls on a connection that are waiting for their responses.
#[derive(Debug, Clone, Default)]
pub(super) struct WaitingCalls(Arc<AtomicUsize>);

impl WaitingCalls {
    /// Counts a call as waiting until the returned guard is dropped.
    pub(super) fn begin_call(&self) -> WaitingCall {
        self.0.fetch_add(1, Ordering::Relaxed);
        WaitingCall(self.clone())
    }

    fn are_waiting(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }
}

/// A drop guard for a call that is waiting for its response.
pub(super) struct WaitingCall(WaitingCalls);

impl Drop for WaitingCall {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    const SHORT_TIMEOUTS: IdleTimeouts = IdleTimeouts {
        first: Duration::from_millis(50),
        silence: Duration::from_millis(200),
    };

    async fn bind_port(connections_max: usize, timeouts: IdleTimeouts) -> (Connections, SocketAddr) {
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        (
            Connections::new(
                socket,
                "test",
                connections_max,
                timeouts,
                Pool::new("test", 1 << 20),
            ),
            address,
        )
    }

    #[tokio::test]
    async fn silent_connections_are_closed() {
        let (mut connections, address) = bind_port(8, SHORT_TIMEOUTS).await;
        let _silent = TcpStream::connect(address).await.unwrap();
        let (mut connection, _) = connections.next().await;
        let error = connection.read_u8().await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);

        let mut speaking = TcpStream::connect(address).await.unwrap();
        let (mut connection, _) = connections.next().await;
        speaking.write_u8(7).await.unwrap();
        assert_eq!(connection.read_u8().await.unwrap(), 7);
        // Longer than the timeout for the first byte, but shorter than the idle timeout after it.
        let from = Instant::now();
        let error = connection.read_u8().await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert!(from.elapsed() >= SHORT_TIMEOUTS.silence - Duration::from_millis(20));
    }

    #[tokio::test]
    async fn a_client_may_be_silent_while_it_waits_for_an_answer() {
        let (mut connections, address) = bind_port(8, SHORT_TIMEOUTS).await;
        let mut client = TcpStream::connect(address).await.unwrap();
        let (mut connection, _) = connections.next().await;
        client.write_u8(7).await.unwrap();
        assert_eq!(connection.read_u8().await.unwrap(), 7);
        let waiting = connection.calls.begin_call();
        let closed = tokio::time::timeout(SHORT_TIMEOUTS.silence * 3, connection.read_u8()).await;
        assert!(closed.is_err(), "its call has not been answered");
        drop(waiting);
        let error = connection.read_u8().await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn a_full_port_closes_new_connections_until_another_ends() {
        let long = IdleTimeouts {
            first: Duration::from_secs(60),
            silence: Duration::from_secs(60),
        };
        let (mut connections, address) = bind_port(1, long).await;
        let _inside = TcpStream::connect(address).await.unwrap();
        let (held, _) = connections.next().await;
        let mut outside = TcpStream::connect(address).await.unwrap();
        let refused = tokio::time::timeout(Duration::from_millis(200), connections.next()).await;
        assert!(refused.is_err(), "the only connection that is allowed is in use");
        assert_eq!(outside.read(&mut [0]).await.unwrap_or(0), 0, "closed");
        drop(held);
        let _next = TcpStream::connect(address).await.unwrap();
        let (_connection, _) = connections.next().await;
    }
}
