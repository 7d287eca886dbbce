//! Takes a connection from accept to its first request: the TLS handshake, and the wait for the
//! first byte.
//!
//! tonic could do the handshake, but only for HTTP/2, which many HTTP clients do not speak, and
//! only with the certificates that the node had when it started. Here, each handshake uses the
//! newest ones.
//!
//! A connection is passed to a server only after its first byte has arrived. A server that stops
//! closes connections on which nothing has arrived yet, and would lose a request that is on its
//! way.

use std::io;
use std::sync::{Arc, Weak};

use crate::metric_definitions::CONNECTIONS_SILENT_TOTAL;
use futures::Stream;
use holdfast_types::Millis;
use holdfast_wire::convert::time;
use holdfast_wire::status::TLS_NEEDED;
use rustls::pki_types::UnixTime;
use rustls::{CertificateError, Error};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt};
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::accept::{Connection, Connections};
use super::ready_connection::{ReadyConnection, TlsConnection, address_of};
use super::tls::{PortAudience, Tls};
use super::verifiers::parse_cert;

/// The first byte of a TLS handshake.
const TLS_FIRST_BYTE: [u8; 1] = [0x16];
/// The first bytes of a plaintext HTTP/2 client.
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2";
/// The response to a plaintext client that does not speak HTTP/2.
const HTTP1_REFUSAL: &[u8] = b"HTTP/1.1 400 Bad Request\r\n\
    content-type: text/plain\r\n\
    connection: close\r\n\
    \r\n\
    This port needs TLS. Use https:// instead of http://.\n";

/// The TLS settings of a port.
#[derive(Clone)]
pub(super) struct PortTls {
    pub(super) tls: Tls,
    pub(super) audience: PortAudience,
}

impl PortTls {
    /// Performs the handshake with the current certificates.
    async fn accept(self, connection: Connection) -> io::Result<ReadyConnection> {
        let from = address_of(&connection);
        let acceptor = TlsAcceptor::from(self.tls.port_config(self.audience).config.clone());
        let mut stream: TlsStream<Connection> = match acceptor.accept(connection).into_fallible().await {
            Ok(stream) => stream,
            Err((error, connection)) => {
                if let Some(why) = certificate_problem(&error) {
                    self.tls.log_refusal(from, &why);
                }
                // The client learns the cause from the alert that is waiting to be sent.
                linger_and_close(connection).await?;
                return Err(error);
            }
        };
        stream.fill_buf().await?;
        let shown = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let presented = shown.map(parse_cert).transpose().map_err(io::Error::other)?;
        Ok(ReadyConnection::Encrypted(Box::new(TlsConnection {
            stream,
            presented: presented.map(Arc::new),
            security: self,
            // A resumed TLS session skips the certificate check, so the first read does it again.
            checked_by: Weak::new(),
            checked_until: None,
            began: UnixTime::now(),
        })))
    }
}

/// What was wrong with the client's certificate, if the handshake failed because of it.
fn certificate_problem(error: &io::Error) -> Option<String> {
    let why = match error.get_ref()?.downcast_ref()? {
        Error::NoCertificatesPresented => "it has shown none, but this port requires one".into(),
        Error::InvalidCertificate(problem) => match problem {
            CertificateError::UnknownIssuer | CertificateError::BadSignature => {
                "no CA in tls.ca has signed it, and none in tls.client_ca that may give its name".into()
            }
            CertificateError::ExpiredContext { not_after, .. } => {
                let date = time::timestamp(Millis(not_after.as_secs() * 1_000));
                format!("it, or the certificate of its CA, expired on {date}")
            }
            CertificateError::NotValidYetContext { not_before, .. } => {
                let date = time::timestamp(Millis(not_before.as_secs() * 1_000));
                format!("it, or the certificate of its CA, is not valid before {date}")
            }
            other => other.to_string(),
        },
        _ => return None,
    };
    Some(why)
}

/// Produces the connections of a port that are ready to be served.
pub(super) struct Handshakes {
    connections: Connections,
    security: Option<PortTls>,
    /// Connections that are not ready yet.
    begun: JoinSet<io::Result<ReadyConnection>>,
}

impl Handshakes {
    pub(super) fn new(connections: Connections, security: Option<PortTls>) -> Self {
        Handshakes {
            connections,
            security,
            begun: JoinSet::new(),
        }
    }

    /// The next ready connection. This is cancel-safe.
    async fn next(&mut self) -> ReadyConnection {
        loop {
            tokio::select! {
                biased;
                Some(ended) = self.begun.join_next() => match ended {
                    Ok(Ok(ready)) => return ready,
                    // A failed handshake concerns only this client, so the port keeps accepting.
                    Ok(Err(error)) => tracing::debug!(%error, "a connection ended before its first request"),
                    Err(_) => {}
                },
                (connection, _) = self.connections.next() => {
                    self.begun.spawn(prepare_connection(connection, self.security.clone()));
                }
            }
        }
    }

    /// The stream of connections that are ready to be served.
    pub(super) fn into_stream(self) -> impl Stream<Item = io::Result<ReadyConnection>> {
        futures::stream::unfold(self, async |mut handshakes| {
            let ready = handshakes.next().await;
            Some((Ok(ready), handshakes))
        })
    }
}

impl axum::serve::Listener for Handshakes {
    type Io = ReadyConnection;
    /// Requests get the address of their client from the connection.
    type Addr = ();

    async fn accept(&mut self) -> (ReadyConnection, ()) {
        (self.next().await, ())
    }

    fn local_addr(&self) -> io::Result<()> {
        Ok(())
    }
}

/// A stream of new connections, for one of several servers that use the same port in turn. When a
/// server drops its stream, the next server takes over, including the handshakes in progress.
pub(super) fn shared_connection_stream(
    handshakes: Arc<Mutex<Handshakes>>,
) -> impl Stream<Item = io::Result<ReadyConnection>> + Send + 'static {
    futures::stream::unfold(handshakes, async |handshakes| {
        let ready = handshakes.lock().await.next().await;
        Some((Ok(ready), handshakes))
    })
}

/// Waits until the connection can be served, up to the timeout for its first byte.
async fn prepare_connection(
    connection: Connection,
    security: Option<PortTls>,
) -> io::Result<ReadyConnection> {
    let (due, port) = (connection.due, connection.port);
    let preparing = async {
        let mut first = [0];
        if connection.socket().peek(&mut first).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        match security {
            None => Ok(ReadyConnection::Plain(connection)),
            Some(_) if first != TLS_FIRST_BYTE => refuse_plain_text(connection).await,
            Some(security) => security.accept(connection).await,
        }
    };
    match tokio::time::timeout_at(due, preparing).await {
        Ok(ready) => ready,
        Err(_) => {
            metrics::counter!(CONNECTIONS_SILENT_TOTAL, "port" => port).increment(1);
            Err(io::ErrorKind::TimedOut.into())
        }
    }
}

/// Tells a plaintext client that the port needs TLS, and closes the connection.
async fn refuse_plain_text(mut connection: Connection) -> io::Result<ReadyConnection> {
    let mut received = [0; 4096];
    let length = connection.read(&mut received).await?;
    if received[..length].starts_with(HTTP2_PREFACE) {
        connection.write_all(&http2_refusal()).await?;
    } else {
        connection.write_all(HTTP1_REFUSAL).await?;
    }
    linger_and_close(connection).await?;
    Err(io::ErrorKind::InvalidData.into())
}

/// Sends what was written, and waits until the client has closed the connection. If the rest of its
/// request were not read, closing the connection could discard the answer.
async fn linger_and_close(mut connection: Connection) -> io::Result<()> {
    connection.shutdown().await?;
    let mut received = [0; 4096];
    while connection.read(&mut received).await? > 0 {}
    Ok(())
}

/// The reply to a plaintext HTTP/2 client: the mandatory `SETTINGS` frame, then a `GOAWAY` frame
/// with the error `INADEQUATE_SECURITY`. gRPC clients do not retry after it (RFC 9113, 6.5, 6.8 and
/// 7).
fn http2_refusal() -> Vec<u8> {
    let length = 8 + TLS_NEEDED.len() as u8;
    let settings: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    let go_away: [u8; 9] = [0, 0, length, 7, 0, 0, 0, 0, 0];
    let last_stream_and_error: [u8; 8] = [0, 0, 0, 0, 0, 0, 0, 0xc];
    [
        &settings[..],
        &go_away,
        &last_stream_and_error,
        TLS_NEEDED.as_bytes(),
    ]
    .concat()
}
