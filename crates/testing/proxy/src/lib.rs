//! A TCP proxy for tests. It simulates a slow or broken link, a tunnel or a load balancer.
//!
//! Only the bytes towards the target are counted and delayed. If one side closes a connection, the
//! other side's is closed too.
//!
//! The proxy runs on the test's runtime, so it follows a paused clock. That is why it is not part
//! of the crate `local`, which has no dependencies.
#![forbid(unsafe_code)]

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{self, AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

/// Forwards connections to a target, until it is dropped.
pub struct Proxy {
    /// The address on which the proxy listens.
    pub address: SocketAddr,
    shared: Arc<ProxyState>,
    accepting: JoinHandle<()>,
}

struct ProxyState {
    connections: Mutex<Connections>,
    /// The bytes that all connections have forwarded to the target.
    bytes: watch::Sender<usize>,
    /// Each connection stalls once it has forwarded this many bytes.
    allowed: watch::Sender<usize>,
    /// Bytes per second for all connections together. `None`: no limit.
    rate: watch::Sender<Option<u32>>,
    /// When the rate-limited link is free again.
    busy_until: Mutex<Instant>,
}

struct Connections {
    target: String,
    accepted: usize,
    tasks: Vec<JoinHandle<io::Result<()>>>,
}

impl Proxy {
    /// Listens on a free loopback port. The target is `host:port`.
    pub async fn to(target: String) -> Self {
        Self::between(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)), target).await
    }

    /// Listens at `address`.
    ///
    /// # Panics
    /// If the address is taken.
    pub async fn between(address: SocketAddr, target: String) -> Self {
        let listener = TcpListener::bind(address).await.expect("the address is free");
        let shared = Arc::new(ProxyState {
            connections: Mutex::new(Connections {
                target,
                accepted: 0,
                tasks: Vec::new(),
            }),
            bytes: watch::Sender::new(0),
            allowed: watch::Sender::new(usize::MAX),
            rate: watch::Sender::new(None),
            busy_until: Mutex::new(Instant::now()),
        });
        Proxy {
            address: listener.local_addr().expect("a listener has an address"),
            accepting: tokio::spawn(shared.clone().accept(listener)),
            shared,
        }
    }

    /// The number of connections so far.
    pub fn accepted(&self) -> usize {
        self.shared.connections.lock().accepted
    }

    /// The bytes that all connections have forwarded to the target.
    pub fn bytes(&self) -> usize {
        *self.shared.bytes.borrow()
    }

    /// Waits until this many bytes have been forwarded to the target.
    ///
    /// # Panics
    /// If the deadline passes first.
    pub async fn wait_for(&self, bytes: usize, deadline: Instant) {
        let mut brought = self.shared.bytes.subscribe();
        let enough = brought.wait_for(|brought| *brought >= bytes);
        let waited = tokio::time::timeout_at(deadline, enough).await.is_ok();
        assert!(waited, "only {} of {bytes} bytes have arrived", self.bytes());
    }

    /// Stalls each connection once it has forwarded this many bytes.
    pub fn allow(&self, bytes: usize) {
        self.shared.allowed.send_replace(bytes);
    }

    /// Limits the rate of all connections together.
    pub fn limit(&self, bytes_per_second: u32) {
        self.shared.rate.send_replace(Some(bytes_per_second));
    }

    /// Stops forwarding to the target, without closing connections.
    pub fn block(&self) {
        self.limit(0);
    }

    /// Lifts all limits.
    pub fn release(&self) {
        self.allow(usize::MAX);
        self.shared.rate.send_replace(None);
    }

    /// Changes the target for new connections. Open connections keep the old target.
    pub fn redirect_new_connections(&self, target: String) {
        self.shared.connections.lock().target = target;
    }

    /// Changes the target, and closes the open connections.
    pub async fn switch_target_and_disconnect(&self, target: String) {
        self.redirect_new_connections(target);
        self.cut().await;
    }

    /// Closes all connections, including stalled ones.
    pub async fn cut(&self) {
        for task in self.abort_connections() {
            // Ignore the task's result: the connection only has to be closed.
            drop(task.await);
        }
    }

    fn abort_connections(&self) -> Vec<JoinHandle<io::Result<()>>> {
        let tasks = std::mem::take(&mut self.shared.connections.lock().tasks);
        tasks.iter().for_each(JoinHandle::abort);
        tasks
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.accepting.abort();
        self.abort_connections();
    }
}

impl ProxyState {
    async fn accept(self: Arc<Self>, listener: TcpListener) {
        while let Ok((caller, _)) = listener.accept().await {
            let mut connections = self.connections.lock();
            let task = tokio::spawn(self.clone().forward(caller, connections.target.clone()));
            connections.tasks.push(task);
            connections.accepted += 1;
        }
    }

    async fn forward(self: Arc<Self>, mut caller: TcpStream, target: String) -> io::Result<()> {
        let mut target = TcpStream::connect(target).await?;
        caller.set_nodelay(true)?;
        target.set_nodelay(true)?;
        let (from_caller, mut to_caller) = caller.split();
        let (mut from_target, to_target) = target.split();
        tokio::select! {
            ended = self.forward_to_target(from_caller, to_target) => ended,
            ended = io::copy(&mut from_target, &mut to_caller) => ended.map(drop),
        }
    }

    async fn forward_to_target(&self, mut from: ReadHalf<'_>, mut to: WriteHalf<'_>) -> io::Result<()> {
        let (mut allowed, mut rates) = (self.allowed.subscribe(), self.rate.subscribe());
        let mut buffer = vec![0; 8 << 10];
        let mut brought = 0;
        loop {
            drop(allowed.wait_for(|allowed| brought < *allowed).await);
            let read = from.read(&mut buffer).await?;
            if read == 0 {
                return Ok(());
            }
            let unblocked = rates.wait_for(|rate| *rate != Some(0));
            let rate = *unblocked.await.expect("the sender is in `self`");
            if let Some(rate) = rate {
                sleep_until(self.reserve_transmission_time(Duration::from_secs(read as u64) / rate)).await;
            }
            to.write_all(&buffer[..read]).await?;
            brought += read;
            self.bytes.send_modify(|bytes| *bytes += read);
        }
    }

    fn reserve_transmission_time(&self, time: Duration) -> Instant {
        let mut until = self.busy_until.lock();
        *until = Instant::now().max(*until) + time;
        *until
    }
}
