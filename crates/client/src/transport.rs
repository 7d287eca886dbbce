//! Creates the channel to an address. Only this file uses TLS, which the simulator does not
//! support.

use tonic::Status;
use tonic::transport::{Channel, Endpoint};

use crate::config::ClientConfig;
use crate::identity::CallIdentity;

/// An invalid endpoint, or invalid TLS options.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid endpoint `{endpoint}`: {why}")]
pub struct InvalidEndpoint {
    /// The endpoint as configured.
    pub endpoint: String,
    /// Why the endpoint is invalid.
    pub why: String,
}

/// Creates channels with the same settings. They connect at first use and reconnect automatically.
#[derive(Clone)]
pub(crate) struct Connector {
    pub(crate) identity: CallIdentity,
    connect_timeout: std::time::Duration,
    #[cfg(not(madsim))]
    tls: Option<tonic::transport::ClientTlsConfig>,
}

impl Connector {
    #[cfg(madsim)]
    pub(crate) fn new(config: &ClientConfig) -> Result<Self, InvalidEndpoint> {
        Ok(Connector {
            identity: CallIdentity::new(&config.caller)?,
            connect_timeout: config.connect_timeout,
        })
    }

    #[cfg(not(madsim))]
    pub(crate) fn new(config: &ClientConfig) -> Result<Self, InvalidEndpoint> {
        use tonic::transport::{Certificate, ClientTlsConfig, Identity};
        let tls = config.tls.as_ref().map(|options| {
            let mut tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(&options.ca_pem));
            if let Some((certificate, key)) = &options.identity_pem {
                tls = tls.identity(Identity::from_pem(certificate, key));
            }
            if let Some(name) = &options.server_name {
                tls = tls.domain_name(name);
            }
            tls
        });
        Ok(Connector {
            identity: CallIdentity::new(&config.caller)?,
            connect_timeout: config.connect_timeout,
            tls,
        })
    }

    /// Whether connections are encrypted.
    #[cfg(madsim)]
    pub(crate) fn has_tls(&self) -> bool {
        false
    }

    /// Whether connections are encrypted.
    #[cfg(not(madsim))]
    pub(crate) fn has_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// A channel to `host:port`.
    #[cfg(madsim)]
    pub(crate) fn channel(&self, address: &str) -> Result<Channel, InvalidEndpoint> {
        Ok(tonic::connect_lazy(&self.endpoint(address, "http")?))
    }

    /// A channel to `host:port`.
    #[cfg(not(madsim))]
    pub(crate) fn channel(&self, address: &str) -> Result<Channel, InvalidEndpoint> {
        let Some(tls) = &self.tls else {
            return Ok(tonic::connect_lazy(&self.endpoint(address, "http")?));
        };
        let endpoint = self.endpoint(address, "https")?;
        let endpoint = endpoint
            .tls_config(tls.clone())
            .map_err(|error| invalid_endpoint(address, &error))?;
        Ok(tonic::connect_lazy(&endpoint))
    }

    fn endpoint(&self, address: &str, scheme: &str) -> Result<Endpoint, InvalidEndpoint> {
        use std::time::Duration;
        let endpoint = Endpoint::from_shared(format!("{scheme}://{address}"))
            .map_err(|error| invalid_endpoint(address, &error))?;
        // A peer that disappears without closing the connection is detected within ten seconds
        // while calls are waiting for it. This matters for streams, because other calls have a
        // timeout per attempt.
        Ok(endpoint
            .connect_timeout(self.connect_timeout)
            .tcp_nodelay(true)
            .http2_keep_alive_interval(Duration::from_secs(5))
            .keep_alive_timeout(Duration::from_secs(5)))
    }
}

/// Whether a call failed because its connection could not be opened.
#[cfg(not(madsim))]
pub(crate) fn could_not_connect(status: &Status) -> bool {
    let mut causes = std::iter::successors(std::error::Error::source(status), |error| error.source());
    causes.any(|error| error.is::<tonic::ConnectError>() || is_connect_timeout(error))
}

/// Whether tonic's connect timeout expired, as when a node freezes during the TLS handshake. tonic
/// does not report that as a `ConnectError`. No other I/O error of a connection comes from a timer.
#[cfg(not(madsim))]
fn is_connect_timeout(error: &(dyn std::error::Error + 'static)) -> bool {
    let inner = error.downcast_ref().and_then(std::io::Error::get_ref);
    inner.is_some_and(<dyn std::error::Error + Send + Sync>::is::<tokio::time::error::Elapsed>)
}

/// Whether a call failed because its connection could not be opened. The simulator's errors have no
/// cause, so this checks for the message that it uses only in that case.
#[cfg(madsim)]
pub(crate) fn could_not_connect(status: &Status) -> bool {
    status.message().contains("connection refused")
}

fn invalid_endpoint(address: &str, error: &dyn std::error::Error) -> InvalidEndpoint {
    let mut why = error.to_string();
    if let Some(source) = error.source() {
        why = format!("{why}: {source}");
    }
    InvalidEndpoint {
        endpoint: address.to_owned(),
        why,
    }
}
