//! The head of a request in HTTP/1, which arrives before there is a call to count it for.
//!
//! tonic has no setting for its size, and the default is 400 KiB for each connection. So this
//! counts the bytes that were read since a call has last taken any, or was answered.

use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

/// The first bytes of a connection in HTTP/2, which limits heads by itself.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// HTTP also reads two pieces of a body before its call takes them.
const BYTES_MAX: usize = 48 << 10;

/// What one connection has read.
#[derive(Default)]
pub(crate) struct Heads {
    /// How much of the preface has arrived.
    preface: AtomicUsize,
    is_http1: AtomicBool,
    untaken: AtomicUsize,
}

impl Heads {
    /// Counts bytes that HTTP has read. Fails if a head is too large.
    pub(crate) fn read(&self, bytes: &[u8]) -> io::Result<()> {
        if !self.is_http1.load(Relaxed) {
            let at = self.preface.load(Relaxed);
            if bytes
                .iter()
                .zip(&PREFACE[at..])
                .all(|(read, expected)| read == expected)
            {
                self.preface.store(PREFACE.len().min(at + bytes.len()), Relaxed);
                return Ok(());
            }
            self.is_http1.store(true, Relaxed);
        }
        if self.untaken.fetch_add(bytes.len(), Relaxed) + bytes.len() > BYTES_MAX {
            tracing::debug!("a connection was closed, because the head of its request is too large");
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the head of the request is too large",
            ));
        }
        Ok(())
    }

    /// Notes that the bytes so far belong to a call.
    pub(crate) fn taken(&self) {
        self.untaken.store(0, Relaxed);
    }
}
