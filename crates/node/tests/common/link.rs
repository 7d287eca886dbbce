//! A network link in front of a node's peer port. It can be slow, or let nothing arrive.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{self, AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::{Cluster, fresh_address};

/// Forwards the connections to a node. Those that the node opens do not pass here.
pub(crate) struct Link {
    pub(crate) address: SocketAddr,
    /// Bytes per second for all connections together. `None`: no limit.
    rate: watch::Sender<Option<u32>>,
    /// When the bytes that are on their way will have arrived.
    busy_until: Mutex<Instant>,
}

impl Link {
    /// Takes the peer address of a node that has not started yet.
    pub(crate) async fn to(cluster: &mut Cluster, id: u64) -> Arc<Link> {
        let (listen, node) = (&mut cluster.configs.get_mut(&id).unwrap().listen, fresh_address());
        let link = Arc::new(Link {
            address: listen.peer.replace(node).unwrap(),
            rate: watch::Sender::new(None),
            busy_until: Mutex::new(Instant::now()),
        });
        let (listener, accepting) = (TcpListener::bind(link.address).await.unwrap(), link.clone());
        tokio::spawn(async move {
            while let Ok((caller, _)) = listener.accept().await {
                tokio::spawn(accepting.clone().forward(caller, node));
            }
        });
        link
    }

    pub(crate) fn limit(&self, bytes_per_second: u32) {
        self.rate.send_replace(Some(bytes_per_second));
    }

    pub(crate) fn block(&self) {
        self.limit(0);
    }

    pub(crate) fn release(&self) {
        self.rate.send_replace(None);
    }

    async fn forward(self: Arc<Self>, mut caller: TcpStream, node: SocketAddr) -> io::Result<()> {
        let mut node = TcpStream::connect(node).await?;
        caller.set_nodelay(true)?;
        node.set_nodelay(true)?;
        let (from_caller, mut to_caller) = caller.split();
        let (mut from_node, to_node) = node.split();
        tokio::select! {
            ended = self.bring(from_caller, to_node) => ended,
            ended = io::copy(&mut from_node, &mut to_caller) => ended.map(drop),
        }
    }

    async fn bring(&self, mut from: ReadHalf<'_>, mut to: WriteHalf<'_>) -> io::Result<()> {
        let (mut rates, mut buffer) = (self.rate.subscribe(), vec![0; 8 << 10]);
        loop {
            let read = from.read(&mut buffer).await?;
            if read == 0 {
                return Ok(());
            }
            let rate = *rates.wait_for(|rate| *rate != Some(0)).await.unwrap();
            if let Some(rate) = rate {
                sleep_until(self.occupy(Duration::from_secs(read as u64) / rate)).await;
            }
            to.write_all(&buffer[..read]).await?;
        }
    }

    fn occupy(&self, time: Duration) -> Instant {
        let mut until = self.busy_until.lock();
        *until = Instant::now().max(*until) + time;
        *until
    }
}
