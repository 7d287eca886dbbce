//! A connection that combines small writes.
//!
//! `h2` writes each larger message to the socket separately, and flushes each time a task has
//! something to send. After a read barrier or a log sync, twenty responses may become ready at
//! once. That would be twenty system calls, twenty packets and twenty wake-ups of the peer, which
//! together cost more than all other work for these responses.
//!
//! So this wrapper buffers writes until the runtime's thread has run all tasks that are ready, or
//! until [`COALESCED_BYTES_MAX`] bytes are waiting, and then sends them in one write. This adds no
//! real delay: the other responses would have waited for the same thread anyway, and an idle thread
//! sends immediately. Nagle's algorithm has the same goal, but waits for the network, which cannot
//! know whether more data will follow. The runtime can.

use std::future::Future;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker, ready};

use bytes::{Buf, BytesMut};
use futures::task::AtomicWaker;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Maximum number of buffered bytes.
pub const COALESCED_BYTES_MAX: usize = 64 * 1024;

/// Wraps a connection. A flush does not wait until the data is sent, but ensures that this happens
/// soon: the connection's task is woken, and its next poll sends the data. That poll also reports
/// errors.
#[derive(Debug)]
pub struct WriteCoalescingIo<Io> {
    io: Io,
    written: BytesMut,
    turn: Arc<FlushSignal>,
    /// Whether a flush has been scheduled with the runtime.
    waiting: bool,
}

/// Signals that a connection's scheduled flush is due. It is due once the runtime has run all tasks
/// that were ready when the flush was scheduled.
#[derive(Debug, Default)]
struct FlushSignal {
    come: AtomicBool,
    connection: AtomicWaker,
}

impl Wake for FlushSignal {
    fn wake(self: Arc<Self>) {
        self.come.store(true, Ordering::Release);
        self.connection.wake();
    }
}

impl<Io> WriteCoalescingIo<Io> {
    /// Combines writes to `io`.
    pub fn new(io: Io) -> Self {
        WriteCoalescingIo {
            io,
            written: BytesMut::new(),
            turn: Arc::default(),
            waiting: false,
        }
    }

    /// The wrapped connection. Data written to it directly overtakes data buffered here.
    pub fn get_ref(&self) -> &Io {
        &self.io
    }

    /// Schedules a flush: the runtime polls this connection again after the other ready tasks have
    /// run.
    fn schedule_flush(&mut self, context: &Context<'_>) {
        self.turn.connection.register(context.waker());
        if self.waiting {
            return;
        }
        self.waiting = true;
        self.turn.come.store(false, Ordering::Release);
        let told = Waker::from(Arc::clone(&self.turn));
        // Polling `yield_now` once hands the waker to the runtime, which keeps it. The `yield_now`
        // future is not needed after that.
        let asked = pin!(tokio::task::yield_now()).poll(&mut Context::from_waker(&told));
        debug_assert!(asked.is_pending(), "a yield is pending at first");
    }
}

impl<Io: AsyncWrite + Unpin> WriteCoalescingIo<Io> {
    /// Sends the buffered data if the scheduled flush is due.
    fn poll_flush_if_due(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.written.is_empty() {
            return Poll::Ready(Ok(()));
        }
        if self.waiting && !self.turn.come.load(Ordering::Acquire) {
            self.turn.connection.register(context.waker());
            // The flush may have become due between the check and the registration.
            if !self.turn.come.load(Ordering::Acquire) {
                return Poll::Ready(Ok(()));
            }
        }
        self.poll_send(context)
    }

    /// Sends all buffered data.
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.written.is_empty() {
            let sent = ready!(Pin::new(&mut self.io).poll_write(context, &self.written))?;
            if sent == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            // Clearing keeps the buffer's start in place, so later writes need not move any data.
            match sent == self.written.len() {
                true => self.written.clear(),
                false => self.written.advance(sent),
            }
        }
        self.waiting = false;
        Poll::Ready(Ok(()))
    }

    /// Makes space in the buffer by sending it, if it is full.
    fn poll_capacity(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.written.len() < COALESCED_BYTES_MAX {
            return Poll::Ready(Ok(()));
        }
        self.poll_send(context)
    }
}

impl<Io: AsyncRead + AsyncWrite + Unpin> AsyncRead for WriteCoalescingIo<Io> {
    /// Sends buffered data before reading, because the connection's task begins with a read when it
    /// is woken for a flush.
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if let Poll::Ready(sent) = this.poll_flush_if_due(context) {
            sent?;
        }
        Pin::new(&mut this.io).poll_read(context, buffer)
    }
}

impl<Io: AsyncWrite + Unpin> AsyncWrite for WriteCoalescingIo<Io> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = &mut *self;
        ready!(this.poll_capacity(context))?;
        let before = this.written.len();
        for slice in slices {
            let room = COALESCED_BYTES_MAX - this.written.len();
            this.written.extend_from_slice(&slice[..room.min(slice.len())]);
        }
        this.schedule_flush(context);
        Poll::Ready(Ok(this.written.len() - before))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // If the socket is full, the rest is sent later: the socket wakes the last task that polled
        // it.
        match self.poll_flush_if_due(context) {
            Poll::Ready(sent) => Poll::Ready(sent),
            Poll::Pending => Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        ready!(this.poll_send(context))?;
        Pin::new(&mut this.io).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

    use super::*;

    /// A stream that counts its write calls.
    struct WriteCounter(DuplexStream, Arc<std::sync::atomic::AtomicUsize>);

    impl AsyncRead for WriteCounter {
        fn poll_read(
            mut self: Pin<&mut Self>,
            context: &mut Context<'_>,
            buffer: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            Pin::new(&mut self.0).poll_read(context, buffer)
        }
    }

    impl AsyncWrite for WriteCounter {
        fn poll_write(
            mut self: Pin<&mut Self>,
            context: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            self.1.fetch_add(1, Ordering::Relaxed);
            Pin::new(&mut self.0).poll_write(context, bytes)
        }

        fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
            Pin::new(&mut self.0).poll_flush(context)
        }

        fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
            Pin::new(&mut self.0).poll_shutdown(context)
        }
    }

    fn connection(
        room: usize,
    ) -> (
        WriteCoalescingIo<WriteCounter>,
        DuplexStream,
        Arc<std::sync::atomic::AtomicUsize>,
    ) {
        let (near, far) = tokio::io::duplex(room);
        let count = Arc::default();
        (
            WriteCoalescingIo::new(WriteCounter(near, Arc::clone(&count))),
            far,
            count,
        )
    }

    #[tokio::test]
    async fn many_small_writes_are_one() {
        let (mut near, mut far, count) = connection(1 << 20);
        let writing = tokio::spawn(async move {
            for _ in 0..100 {
                near.write_all(b"word ").await.unwrap();
                near.flush().await.unwrap();
            }
            // Reads as well, as a connection's task always does. Reading sends the buffered data.
            near.read_u8().await
        });
        let mut words = [0; 500];
        far.read_exact(&mut words).await.unwrap();
        assert_eq!(&words[495..], b"word ");
        assert_eq!(count.load(Ordering::Relaxed), 1);
        far.write_u8(7).await.unwrap();
        assert_eq!(writing.await.unwrap().unwrap(), 7);
    }

    #[tokio::test]
    async fn nothing_is_lost_or_reordered_when_the_other_side_is_slow() {
        let (mut near, mut far, _) = connection(1000);
        let bytes: Vec<u8> = (0..1_000_000_u32).map(|number| number as u8).collect();
        let sent = bytes.clone();
        let writing = tokio::spawn(async move {
            for part in sent.chunks(3000) {
                near.write_all(part).await.unwrap();
                near.flush().await.unwrap();
            }
            near.shutdown().await.unwrap();
        });
        let mut received = Vec::new();
        far.read_to_end(&mut received).await.unwrap();
        assert!(received == bytes);
        writing.await.unwrap();
    }

    #[tokio::test]
    async fn what_is_kept_back_is_bounded() {
        let (mut near, _far, _) = connection(1000);
        let mut taken = 0;
        loop {
            let write = near.write(&[0; 1000]);
            match tokio::time::timeout(std::time::Duration::from_millis(50), write).await {
                Ok(written) => taken += written.unwrap(),
                Err(_) => break,
            }
        }
        assert!(
            (COALESCED_BYTES_MAX..=COALESCED_BYTES_MAX + 1000).contains(&taken),
            "{taken}"
        );
    }

    #[tokio::test]
    async fn a_broken_connection_is_told_of() {
        let (mut near, far, _) = connection(1000);
        drop(far);
        near.write_all(b"anybody?").await.unwrap();
        assert!(near.read_u8().await.is_err());
        near.write_all(b"anybody?").await.unwrap();
        assert!(near.shutdown().await.is_err());
    }
}
