//! Writes on a separate thread. A reader that pauses, such as `less`, can block a write for any
//! length of time, and the connection to the cluster has to stay alive.

use std::io::Write;

use tokio::sync::{mpsc, oneshot};

/// Maximum number of chunks in the queue.
const QUEUED_CHUNKS_MAX: usize = 16;

/// Maximum size of a chunk, in bytes.
const CHUNK_BYTES_MAX: usize = 1024 * 1024;

/// Writes the chunks of an export in order, on its own thread.
pub(super) struct ThreadedWriter {
    pieces: mpsc::Sender<Vec<u8>>,
    end: oneshot::Receiver<std::io::Result<()>>,
}

impl ThreadedWriter {
    /// Writes to the output that `open` returns. Opening a pipe blocks until it has a reader.
    pub(super) fn new<W: Write>(open: impl FnOnce() -> std::io::Result<W> + Send + 'static) -> Self {
        let (pieces, mut waiting) = mpsc::channel::<Vec<u8>>(QUEUED_CHUNKS_MAX);
        let (ended, end) = oneshot::channel();
        // Do not use `spawn_blocking`, because the runtime waits for those threads at shutdown.
        std::thread::spawn(move || {
            let result = open().and_then(|mut out| {
                while let Some(piece) = waiting.blocking_recv() {
                    out.write_all(&piece)?;
                }
                out.flush()
            });
            let _ = ended.send(result);
        });
        ThreadedWriter { pieces, end }
    }

    /// Queues the next part of the export in chunks, waiting for space in the queue. Returns false
    /// if writing has failed; [`finish`](Self::finish) then returns the error.
    pub(super) async fn write(&self, part: &[u8]) -> bool {
        for piece in part.chunks(CHUNK_BYTES_MAX) {
            if self.pieces.send(piece.to_vec()).await.is_err() {
                return false;
            }
        }
        true
    }

    /// Waits until everything is written.
    pub(super) async fn finish(self) -> std::io::Result<()> {
        drop(self.pieces);
        self.end
            .await
            .unwrap_or_else(|_| Err(std::io::Error::other("the writing thread ended")))
    }
}
