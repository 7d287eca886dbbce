//! Limits the size of HTTP/1 request headers, which arrive before there is a call whose memory
//! could be accounted.
//!
//! tonic has no setting for their size, and the default is 400 KiB per connection. So this counts
//! the bytes read since a call last consumed data or was answered.

use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

/// The first bytes of an HTTP/2 connection. HTTP/2 has its own limit for headers.
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The size limit of HTTP/1 request headers. It includes room for two chunks of the body, which the
/// HTTP library reads before the handler consumes them.
const HEADER_BYTES_MAX: usize = 48 << 10;

/// Counts the bytes of one connection that no call has consumed.
#[derive(Default)]
pub(crate) struct HeaderLimit {
    /// How much of the preface has arrived.
    preface: AtomicUsize,
    is_http1: AtomicBool,
    untaken: AtomicUsize,
}

impl HeaderLimit {
    /// Counts bytes that HTTP has read. Fails if the headers are too large.
    pub(crate) fn count_bytes(&self, bytes: &[u8]) -> io::Result<()> {
        if !self.is_http1.load(Relaxed) {
            let at = self.preface.load(Relaxed);
            if bytes
                .iter()
                .zip(&HTTP2_PREFACE[at..])
                .all(|(read, expected)| read == expected)
            {
                self.preface
                    .store(HTTP2_PREFACE.len().min(at + bytes.len()), Relaxed);
                return Ok(());
            }
            self.is_http1.store(true, Relaxed);
        }
        if self.untaken.fetch_add(bytes.len(), Relaxed) + bytes.len() > HEADER_BYTES_MAX {
            tracing::debug!("a connection was closed, because the head of its request is too large");
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the head of the request is too large",
            ));
        }
        Ok(())
    }

    /// Records that a call has consumed all bytes so far.
    pub(crate) fn reset(&self) {
        self.untaken.store(0, Relaxed);
    }
}
