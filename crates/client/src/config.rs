//! The options of a client, and those of a single call.

use std::time::Duration;

use holdfast_api::v1;
use holdfast_types::RequestId;

use crate::backoff::Backoff;

/// Addresses, certificates and timeouts of a client.
#[derive(Debug, Clone)]
pub struct ClientConfig {
    /// Client ports of the nodes, as `host:port`. One that works is enough. `https://` before the
    /// host is accepted only with `tls`.
    pub endpoints: Vec<String>,
    /// Admin ports of the nodes, as `host:port`. Only `ClusterService`, `RealmService`,
    /// `PrivacyAdminService` and `AccessService` need them.
    pub admin_endpoints: Vec<String>,
    /// Name of the caller, used if there is no client certificate. A retry must use the same name,
    /// because request ids belong to a caller.
    pub caller: String,
    /// TLS, or plain text if `None`.
    pub tls: Option<TlsOptions>,
    /// Default deadline of a call, including all attempts and waits.
    pub deadline: Duration,
    /// Maximum length of an attempt before another node is tried, because a node may be frozen.
    pub attempt_timeout: Duration,
    /// Timeout for opening a connection.
    pub connect_timeout: Duration,
    /// Maximum number of attempts of one call, whatever its deadline.
    pub attempts_max: u32,
    /// Waits between attempts.
    pub backoff: Backoff,
}

impl Default for ClientConfig {
    fn default() -> Self {
        ClientConfig {
            endpoints: local_endpoints(7100),
            admin_endpoints: local_endpoints(7200),
            caller: String::new(),
            tls: None,
            deadline: Duration::from_secs(10),
            attempt_timeout: Duration::from_secs(3),
            connect_timeout: Duration::from_secs(1),
            attempts_max: 64,
            backoff: Backoff::default(),
        }
    }
}

/// The addresses of a local cluster's three nodes: ports `base + 1` to `base + 3`.
fn local_endpoints(base: u16) -> Vec<String> {
    (1..=3).map(|node| format!("127.0.0.1:{}", base + node)).collect()
}

/// Certificates, as PEM text. Ignored in the simulation, which has no TLS.
#[derive(Clone, Default)]
pub struct TlsOptions {
    /// CA certificates that sign the servers' certificates.
    pub ca_pem: String,
    /// This client's certificate and key, if the servers require them.
    pub identity_pem: Option<(String, String)>,
    /// Name expected in the servers' certificates, if it differs from the host of the endpoint.
    pub server_name: Option<String>,
}

impl std::fmt::Debug for TlsOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TlsOptions")
            .field("identity", &self.identity_pem.is_some())
            .field("server_name", &self.server_name)
            .finish_non_exhaustive()
    }
}

/// Options of one call. Unset options use the client's defaults.
#[derive(Debug, Clone, Default)]
pub struct CallOptions {
    /// Deadline of this call, including all attempts and waits.
    pub deadline: Option<Duration>,
    /// Request id of a mutation whose message has none. Set it to retry a call whose outcome is
    /// unknown. By default, a new id is generated.
    pub request_id: Option<RequestId>,
    /// Consistency of a read whose message has none.
    pub consistency: Option<v1::Consistency>,
    /// W3C `traceparent` to send. By default, a new trace begins, and the cluster decides whether
    /// to export it.
    pub traceparent: Option<String>,
    /// Maximum number of attempts of this call. 1 disables retries.
    pub attempts_max: Option<u32>,
}

impl CallOptions {
    /// Options with this deadline.
    pub fn deadline(deadline: Duration) -> Self {
        CallOptions {
            deadline: Some(deadline),
            ..CallOptions::default()
        }
    }
}
