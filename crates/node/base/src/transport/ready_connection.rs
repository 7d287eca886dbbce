//! A connection that can be served, encrypted or not, and the client at its other end.

use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};

use axum::extract::connect_info;
use axum::serve::IncomingStream;
use rustls::pki_types::{CertificateDer, UnixTime};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio_rustls::server::TlsStream;
use tonic::Extensions;
use tonic::transport::server::Connected;

use super::PeerCertificate;
use super::accept::{Connection, WaitingCalls};
use super::buffers::ConnectionBuffers;
use super::handshake::{Handshakes, PortTls};
use super::tls::{PortAudience, PortConfig};
use super::tokens::BadSignatureCount;
use super::verifiers::expiry;

/// The most bytes that one read returns. HTTP/1.1 doubles its buffer whenever a read fills it, up
/// to 400 KiB for each connection.
const READ_BYTES_MAX: u64 = 16 << 10;

/// A connection that can be served.
pub(super) enum ReadyConnection {
    Plain(Connection),
    Encrypted(Box<TlsConnection>),
}

/// A connection with TLS.
pub(super) struct TlsConnection {
    pub(super) stream: TlsStream<Connection>,
    /// The client's certificate.
    pub(super) presented: Option<Arc<PeerCertificate>>,
    pub(super) security: PortTls,
    /// The TLS configuration that last accepted the client's certificate. A reload drops it.
    pub(super) checked_by: Weak<PortConfig>,
    /// When the client's certificate must be verified again: the next expiry of a CA certificate
    /// that it may depend on.
    pub(super) checked_until: Option<UnixTime>,
    pub(super) began: UnixTime,
}

impl TlsConnection {
    /// Fails all I/O once the client's certificate is no longer trusted, even within a stream.
    fn require_trusted(&mut self) -> io::Result<()> {
        let is_trusted = self.is_trusted();
        let (Some(presented), PortTls { tls, audience }) = (&self.presented, &self.security) else {
            return Ok(());
        };
        let what = if !is_trusted {
            "is no longer accepted by the CAs in use"
        } else if *audience == PortAudience::Peers && tls.is_revoked(&presented.serial) {
            // Only the peer port checks revocation here. The other ports check it for each call, so
            // that the call's error can say so.
            "is revoked"
        } else {
            return Ok(());
        };
        let why = format!(
            "the certificate with the serial number {} {what}",
            presented.serial
        );
        tls.log_refusal(address_of(self.stream.get_ref().0), &why);
        Err(io::Error::new(io::ErrorKind::PermissionDenied, why))
    }

    /// Verifies the client's certificate again after a reload, and whenever a CA certificate
    /// expires.
    fn is_trusted(&mut self) -> bool {
        if self.checked_by.strong_count() > 0 && self.checked_until.is_none_or(|end| UnixTime::now() <= end) {
            return true;
        }
        let (port, now) = (
            self.security.tls.port_config(self.security.audience),
            UnixTime::now(),
        );
        if let Some([first, rest @ ..]) = self.stream.get_ref().1.peer_certificates() {
            // A peer's certificate is checked against the time at which the connection began, so
            // that its expiry does not disconnect all nodes at once.
            let at = if self.security.audience == PortAudience::Peers {
                self.began
            } else {
                now
            };
            if port.verifier.verify_client_cert(first, rest, at).is_err() {
                return false;
            }
            let ends = rest.iter().map(expiry).chain(port.authority_ends.iter().copied());
            self.checked_until = ends.filter(|end| *end >= now).min();
        }
        self.checked_by = Arc::downgrade(&port);
        true
    }
}

/// The address that a connection comes from. `None`: the client has disconnected.
pub(super) fn address_of(connection: &Connection) -> Option<IpAddr> {
    let address = connection.socket().peer_addr().ok();
    address.map(|address| address.ip().to_canonical())
}

/// A plain or an encrypted stream.
trait Io: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Io for T {}

impl ReadyConnection {
    fn buffers(&self) -> &ConnectionBuffers {
        match self {
            ReadyConnection::Plain(connection) => &connection.buffers,
            ReadyConnection::Encrypted(encrypted) => &encrypted.stream.get_ref().0.buffers,
        }
    }

    fn io(&mut self) -> io::Result<Pin<&mut dyn Io>> {
        match self {
            ReadyConnection::Plain(connection) => Ok(Pin::new(connection)),
            ReadyConnection::Encrypted(encrypted) => {
                encrypted.require_trusted()?;
                Ok(Pin::new(&mut encrypted.stream))
            }
        }
    }
}

impl AsyncRead for ReadyConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.io()?.take(READ_BYTES_MAX)).poll_read(context, buffer))?;
        Poll::Ready(self.buffers().heads.count_bytes(&buffer.filled()[before..]))
    }
}

impl AsyncWrite for ReadyConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.io()?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.io()?.poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            ReadyConnection::Plain(connection) => connection.is_write_vectored(),
            ReadyConnection::Encrypted(encrypted) => encrypted.stream.is_write_vectored(),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io()?.poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io()?.poll_shutdown(context)
    }
}

/// The client at the other end of a connection. Each request has it in its extensions.
#[derive(Clone)]
pub(super) struct ClientInfo {
    /// The leaf certificate that the client presented.
    certificate: Option<Arc<CertificateDer<'static>>>,
    /// The serial number and the dates of that certificate.
    presented: Option<Arc<PeerCertificate>>,
    /// The client's address. `None`: it disconnected before the address was read.
    address: Option<IpAddr>,
    /// The client's calls that are waiting for their responses.
    pub(super) calls: WaitingCalls,
    /// The pool memory of the client's requests and responses.
    pub(super) buffers: Arc<ConnectionBuffers>,
    pub(super) wrong_signatures: Arc<BadSignatureCount>,
}

impl ClientInfo {
    /// The leaf certificate that the client of this request presented.
    pub(super) fn certificate(extensions: &Extensions) -> Option<&CertificateDer<'static>> {
        extensions.get::<ClientInfo>()?.certificate.as_deref()
    }

    /// The serial number and the validity period of this request's client certificate.
    pub(super) fn peer_certificate(extensions: &Extensions) -> Option<Arc<PeerCertificate>> {
        extensions.get::<ClientInfo>()?.presented.clone()
    }

    /// The address that this request comes from.
    pub(super) fn address(extensions: &Extensions) -> Option<IpAddr> {
        extensions.get::<ClientInfo>()?.address
    }
}

impl Connected for ReadyConnection {
    type ConnectInfo = ClientInfo;

    fn connect_info(&self) -> ClientInfo {
        let (connection, certificates, presented) = match self {
            ReadyConnection::Plain(connection) => (connection, None, None),
            ReadyConnection::Encrypted(encrypted) => {
                let (connection, session) = encrypted.stream.get_ref();
                (
                    connection,
                    session.peer_certificates(),
                    encrypted.presented.clone(),
                )
            }
        };
        let first = certificates.and_then(|certificates| certificates.first());
        ClientInfo {
            certificate: first.cloned().map(Arc::new),
            presented,
            address: address_of(connection),
            calls: connection.calls.clone(),
            buffers: connection.buffers.clone(),
            wrong_signatures: Arc::default(),
        }
    }
}

impl connect_info::Connected<IncomingStream<'_, Handshakes>> for ClientInfo {
    fn connect_info(stream: IncomingStream<'_, Handshakes>) -> ClientInfo {
        stream.io().connect_info()
    }
}
