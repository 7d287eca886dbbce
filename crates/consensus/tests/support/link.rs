//! A network link in front of a node, which counts bytes and holds large transfers up.

use std::net::{Ipv4Addr, SocketAddr};

use tokio::io::{self, AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// A connection is held up after this many bytes. Only a snapshot has so many.
pub(crate) const FREE_BYTES: usize = 1 << 20;

/// Forwards connections. A connection that has brought [`FREE_BYTES`] to the node brings no more
/// until the link allows it.
#[derive(Clone)]
pub(crate) struct Link {
    pub(crate) address: SocketAddr,
    /// The bytes that all connections have brought to the node.
    bytes: watch::Sender<usize>,
    /// The bytes that one connection may bring.
    allowed: watch::Sender<usize>,
    cuts: watch::Sender<()>,
}

impl Link {
    pub(crate) async fn to(node: SocketAddr) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let link = Link {
            address: listener.local_addr().unwrap(),
            bytes: watch::Sender::new(0),
            allowed: watch::Sender::new(FREE_BYTES),
            cuts: watch::Sender::new(()),
        };
        let accepting = link.clone();
        tokio::spawn(async move {
            while let Ok((caller, _)) = listener.accept().await {
                tokio::spawn(accepting.clone().forward(caller, node));
            }
        });
        link
    }

    pub(crate) fn bytes(&self) -> usize {
        *self.bytes.borrow()
    }

    /// Waits until the link has brought this many bytes to the node.
    pub(crate) async fn wait_for(&self, bytes: usize) {
        let mut brought = self.bytes.subscribe();
        let enough = brought.wait_for(|brought| *brought >= bytes);
        let waited = tokio::time::timeout_at(super::soon(), enough).await.is_ok();
        assert!(waited, "only {} of {bytes} bytes have arrived", self.bytes());
    }

    pub(crate) fn release(&self) {
        self.allow(usize::MAX);
    }

    pub(crate) fn allow(&self, bytes: usize) {
        self.allowed.send_replace(bytes);
    }

    /// Closes all connections, also those that are held up.
    pub(crate) fn cut(&self) {
        self.cuts.send_replace(());
    }

    async fn forward(self, mut caller: TcpStream, node: SocketAddr) -> io::Result<()> {
        let mut cuts = self.cuts.subscribe();
        let mut node = TcpStream::connect(node).await?;
        let (from_caller, mut to_caller) = caller.split();
        let (mut from_node, to_node) = node.split();
        // If one side closes the connection, the other side's is closed too.
        tokio::select! {
            ended = self.bring(from_caller, to_node) => ended,
            ended = io::copy(&mut from_node, &mut to_caller) => ended.map(drop),
            _ = cuts.changed() => Ok(()),
        }
    }

    async fn bring(&self, mut from: ReadHalf<'_>, mut to: WriteHalf<'_>) -> io::Result<()> {
        let mut allowed = self.allowed.subscribe();
        let mut buffer = vec![0; 64 << 10];
        let mut brought = 0;
        loop {
            drop(allowed.wait_for(|allowed| brought < *allowed).await);
            let read = from.read(&mut buffer).await?;
            if read == 0 {
                return Ok(());
            }
            to.write_all(&buffer[..read]).await?;
            brought += read;
            self.bytes.send_modify(|bytes| *bytes += read);
        }
    }
}
