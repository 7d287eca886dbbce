//! The transport, in one version for production and one for simulation. Everything that exists in
//! only one of the two (TLS, health, reflection, HTTP, listening on a bound socket) is in this
//! module, so that no other one has to distinguish them.
#![cfg_attr(
    madsim,
    allow(dead_code, reason = "a simulation has no TLS, HTTP or exporters")
)]

#[cfg(not(madsim))]
mod accept;
#[cfg(not(madsim))]
mod buffers;
#[cfg(not(madsim))]
mod certificates;
#[cfg(not(madsim))]
mod client_certificates;
#[cfg(not(madsim))]
mod client_name;
#[cfg(not(madsim))]
mod connect_protocol;
#[cfg(not(madsim))]
mod console;
#[cfg(not(madsim))]
mod handshake;
#[cfg(not(madsim))]
mod health;
#[cfg(not(madsim))]
mod http;
#[cfg(not(madsim))]
mod otlp;
pub mod peers;
#[cfg(not(madsim))]
mod ready_connection;
#[cfg(not(madsim))]
mod real;
#[cfg(madsim)]
mod simulated;
#[cfg(not(madsim))]
mod span_exporter;
pub mod start_error;
#[cfg(not(madsim))]
mod tls;
mod token;
#[cfg(not(madsim))]
mod tokens;
#[cfg(not(madsim))]
mod tonic_errors;
#[cfg(not(madsim))]
mod verifiers;

use bytes::Bytes;
use holdfast_types::{Millis, SerialNumber};
use tonic::{Extensions, Status};

#[cfg(not(madsim))]
pub use buffers::{MemoryCharge, ResponseBacklog};
#[cfg(not(madsim))]
pub use health::Health;
#[cfg(not(madsim))]
pub use real::{
    Listener, authenticates_callers, caller_address, caller_certificate, connect, install_recorder,
    peer_server, public_server, require_peer_certificate, serve_clients, serve_grpc, serve_http,
    with_health_and_reflection, with_max_connection_age,
};
#[cfg(madsim)]
pub use simulated::{
    Health, Listener, MemoryCharge, ResponseBacklog, SpanExporter, Tls, authenticates_callers,
    caller_address, caller_certificate, connect, install_recorder, peer_server, public_server,
    require_peer_certificate, serve_clients, serve_grpc, serve_http, with_health_and_reflection,
    with_max_connection_age,
};
#[cfg(not(madsim))]
pub use span_exporter::SpanExporter;
#[cfg(not(madsim))]
pub use tls::Tls;
pub use token::Token;

/// The identity that a client presents in the TLS handshake.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClientIdentity {
    /// The client presented a certificate with this name.
    Name(String),
    /// The client's certificate has no usable name, for this reason.
    Nameless(&'static str),
    /// The client presented no certificate, although this node requests one.
    Nothing,
    /// This node does not request client certificates.
    NotAsked,
}

/// The certificate that the other end of a connection has presented.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerCertificate {
    /// The serial number, by which the certificate can be revoked.
    pub serial: SerialNumber,
    /// The start of the validity period.
    pub valid_from: Millis,
    /// The end of the validity period.
    pub valid_until: Millis,
}

impl PeerCertificate {
    /// The client certificate of a call that another node has forwarded. It has no validity dates,
    /// because that node has checked them. `None`: the caller presented none.
    pub fn of_forwarded_call(serial: &str) -> Option<Self> {
        if serial.is_empty() {
            return None;
        }
        Some(PeerCertificate {
            serial: SerialNumber::parse(serial).ok()?,
            valid_from: Millis(0),
            valid_until: Millis(u64::MAX),
        })
    }
}

/// The earliest expiry among the certificates of a file.
#[derive(Debug, Clone)]
pub struct Expiry {
    /// The setting in `[tls]` that names the file.
    pub setting: &'static str,
    /// The expiry, in Unix seconds.
    pub(crate) at_s: i64,
    /// How many seconds before the expiry the certificate should have been renewed.
    pub warning_s: i64,
    /// A description of the certificate, for messages.
    pub(crate) what: String,
    /// The expiry date, for messages.
    pub(crate) date: String,
}

impl Expiry {
    /// Seconds from `now` until the expiry. Negative once it has passed.
    pub fn left_s(&self, now: Millis) -> i64 {
        self.at_s
            .saturating_sub(i64::try_from(now.0 / 1_000).unwrap_or(i64::MAX))
    }

    /// A message if the certificate expires soon, or has expired.
    pub fn warning(&self, now: Millis) -> Option<String> {
        let Expiry { what, date, .. } = self;
        match self.left_s(now) {
            left_s if left_s >= self.warning_s => None,
            0.. => Some(format!("{what} expires on {date}")),
            _ => Some(format!("{what} expired on {date}")),
        }
    }
}

/// The result of reloading the certificate files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CertificateReload {
    /// The certificates in use are those in the files.
    Unchanged,
    /// The files have just changed, and may still be changing. The next reload decides.
    Changing,
    /// New connections use the new certificates.
    Taken,
    /// The new files cannot be used, for this reason. The earlier certificates stay in use.
    Refused(String),
}

/// Whether clients should use this node, and if not, why.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Readiness {
    /// Clients should use this node.
    Ready,
    /// The node is replaying the log entries that were acknowledged before it started.
    Starting,
    /// The cluster's feature level is too low for this release.
    NeedsFullStop,
    /// There has been no leader for longer than an election takes.
    NoLeader,
    /// A leader is known, but no quorum confirms it.
    NoQuorum,
    /// The node has not unwrapped the keys that encrypt secrets.
    NoKey,
    /// An earlier cluster was bootstrapped with the same ID.
    SecondCluster,
    /// A cluster restored from backup has replaced this one, so this one accepts no writes.
    Replaced,
    /// The node is too far behind the leader's log.
    CatchingUp,
    /// The node is about to become a voter.
    NoVoteYet,
    /// An operator drained the node.
    Draining,
    /// The node is stopping.
    Stopping,
}

impl Readiness {
    /// The text of `/readyz`.
    pub fn text(self) -> &'static str {
        match self {
            Readiness::Ready => "ready",
            Readiness::Starting => "starting",
            Readiness::NeedsFullStop => "upgrade needs full stop",
            Readiness::NoLeader => "no leader",
            Readiness::NoQuorum => "no quorum",
            Readiness::NoKey => "no key",
            Readiness::SecondCluster => "second cluster",
            Readiness::Replaced => "replaced",
            Readiness::CatchingUp => "catching up",
            Readiness::NoVoteYet => "no vote yet",
            Readiness::Draining => "draining",
            Readiness::Stopping => "stopping",
        }
    }
}

/// The node's state for the HTTP endpoint.
pub trait Probe: Clone + Send + Sync + 'static {
    /// The fatal error that is stopping this node, if any.
    fn fatal(&self) -> Option<String>;
    /// Whether clients should use this node.
    fn readiness(&self) -> Readiness;
    /// Refuses a request for the console or the metrics, unless its caller may see them.
    fn admit(&self, extensions: &Extensions) -> Result<(), Status>;
    /// The cluster overview that the console shows, as JSON.
    fn overview(&self, with_history: bool) -> impl Future<Output = Result<Bytes, String>> + Send;
}

/// A socket or a certificate cannot be set up. The message says which one, and what to do.
#[derive(Debug, thiserror::Error)]
pub enum TransportError {
    /// The node cannot listen on a port.
    #[error("cannot listen on {address}: {message}")]
    Listen {
        /// The address that the node tried to bind.
        address: std::net::SocketAddr,
        /// The error from the operating system.
        message: String,
    },
    /// This machine does not have the listen address, even after the node has waited for it.
    #[error(
        "cannot listen on {address}: this machine does not have the address. Is the network up, and is the setting \
         right?"
    )]
    NoSuchAddress {
        /// The configured listen address.
        address: std::net::SocketAddr,
    },
    /// A certificate file cannot be used.
    #[error("{what}: {message}")]
    Certificate {
        /// The setting or file that cannot be used.
        what: String,
        /// Why the setting or file cannot be used.
        message: String,
    },
    /// The settings for traces cannot be used.
    #[error("the [traces] section cannot be used: {0}")]
    Traces(String),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_expires_soon_within_thirty_days() {
        const DAY_S: i64 = 86_400;
        let expiry = Expiry {
            setting: "cert",
            at_s: 100 * DAY_S,
            warning_s: 30 * DAY_S,
            what: "it".into(),
            date: "day 100".into(),
        };
        let on = |day: u64| expiry.warning(Millis(day * 86_400_000));
        assert_eq!(on(70), None);
        assert_eq!(on(71).as_deref(), Some("it expires on day 100"));
        assert_eq!(on(101).as_deref(), Some("it expired on day 100"));
        assert_eq!(expiry.left_s(Millis(0)), 100 * DAY_S);
    }
}
