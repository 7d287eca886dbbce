//! Nodes with certificates, and the CA that signs them.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use holdfast_node::Config;
use holdfast_node::config::TlsSection;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, date_time_ymd};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};

use super::Cluster;

/// The DNS name of every node.
pub(crate) const PEER_NAME: &str = "node.holdfast.internal";

/// A CA that signs certificates for a test.
pub(crate) struct Authority {
    pub(crate) pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    pub(crate) fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let pem = params.self_signed(&key).unwrap().pem();
        Authority {
            pem,
            issuer: Issuer::new(params, key),
        }
    }

    pub(crate) fn intermediate(&self, from: SystemTime, until: SystemTime) -> Self {
        let mut params = CertificateParams::default();
        params
            .distinguished_name
            .push(rcgen::DnType::CommonName, "intermediate");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        (params.not_before, params.not_after) = (from.into(), until.into());
        let key = KeyPair::generate().unwrap();
        Authority {
            pem: params.signed_by(&key, &self.issuer).unwrap().pem(),
            issuer: Issuer::new(params, key),
        }
    }

    /// A certificate with these names, and its key.
    pub(crate) fn sign(&self, names: &[&str]) -> (String, String) {
        self.sign_for_days(names, 1_000)
    }

    /// Like `sign`, for a certificate that expires after this many days.
    pub(crate) fn sign_for_days(&self, names: &[&str], days: u64) -> (String, String) {
        self.sign_for(names, Duration::from_secs(days * 86_400))
    }

    pub(crate) fn sign_for(&self, names: &[&str], valid: Duration) -> (String, String) {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        let mut params = CertificateParams::new(names).unwrap();
        params.not_after = date_time_ymd(1970, 1, 1) + now + valid;
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        (certificate.pem(), key.serialize_pem())
    }

    pub(crate) fn channel(&self, address: SocketAddr, identity: Option<&(String, String)>) -> Channel {
        self.channel_to("localhost", address, identity)
    }

    /// A connection to a node whose certificate must have this name.
    pub(crate) fn channel_to(
        &self,
        name: &str,
        address: SocketAddr,
        identity: Option<&(String, String)>,
    ) -> Channel {
        let mut tls = ClientTlsConfig::new()
            .ca_certificate(Certificate::from_pem(&self.pem))
            .domain_name(name);
        if let Some((certificate, key)) = identity {
            tls = tls.identity(Identity::from_pem(certificate, key));
        }
        let endpoint = Endpoint::from_shared(format!("https://{address}")).unwrap();
        endpoint.tls_config(tls).unwrap().connect_lazy()
    }

    /// Connects as many HTTP clients do, which offer only HTTP/1.1.
    pub(crate) async fn http1(
        &self,
        address: SocketAddr,
        identity: Option<&(String, String)>,
    ) -> TlsStream<TcpStream> {
        let certificate = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(certificate(&self.pem)).unwrap();
        let provider = Arc::new(holdfast_keys::tls::provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots);
        let mut config = match identity {
            None => config.with_no_client_auth(),
            Some((pem, key)) => {
                let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
                config.with_client_auth_cert(vec![certificate(pem)], key).unwrap()
            }
        };
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        let socket = TcpStream::connect(address).await.unwrap();
        let name = ServerName::try_from("localhost").unwrap();
        let connector = TlsConnector::from(Arc::new(config));
        connector.connect(name, socket).await.unwrap()
    }
}

/// Three nodes that share their certificate files and require certificates from their clients.
pub(crate) struct TlsCluster {
    pub(crate) cluster: Cluster,
    files: PathBuf,
}

impl TlsCluster {
    pub(crate) async fn started(authority: &Authority, node: &(String, String)) -> Self {
        Self::started_with(authority, node, |_| {}).await
    }

    /// Like `started`, after `change` has edited each node's settings.
    pub(crate) async fn started_with(
        authority: &Authority,
        node: &(String, String),
        change: impl Fn(&mut Config),
    ) -> Self {
        static COUNTER: AtomicU16 = AtomicU16::new(0);
        let number = COUNTER.fetch_add(1, Ordering::Relaxed);
        let name = format!("holdfast-tls-{}-{number}", std::process::id());
        let files = std::env::temp_dir().join(name);
        std::fs::create_dir_all(&files).unwrap();
        let mut secured = TlsCluster {
            cluster: Cluster::new(3),
            files,
        };
        let tls = TlsSection {
            require_client_cert: true,
            ..TlsSection::new(
                secured.write("node.pem", &node.0),
                secured.write("node.key", &node.1),
                Some(secured.write("ca.pem", &authority.pem)),
            )
        };
        for config in secured.cluster.configs.values_mut() {
            config.tls = Some(tls.clone());
            change(config);
        }
        for id in 1..=3 {
            secured.cluster.start(id).await;
        }
        secured
    }

    pub(crate) fn write(&self, name: &str, content: &str) -> PathBuf {
        let path = self.files.join(name);
        std::fs::write(&path, content).unwrap();
        path
    }

    pub(crate) fn read_certificates(&self) {
        for node in self.cluster.nodes.values() {
            node.read_certificates();
        }
    }
}

impl Drop for TlsCluster {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.files);
    }
}
