//! The TLS certificates in use, and their reload.
//!
//! The node's certificate, its key and the CA certificates are replaced together or not at all. So
//! a certificate is never used with the key of another one, even if the files are replaced one
//! after the other. New connections use the new certificates. Existing connections keep theirs, as
//! long as the current CAs accept their client.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use crate::config::{Config, TlsSection};
use holdfast_consensus::PeerTls;
use holdfast_types::{Clock, Millis, SerialNumber};
use holdfast_wire::status::Problem;
use parking_lot::{Mutex, RwLock};
use rustls::client::WebPkiServerVerifier;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{RootCertStore, ServerConfig};
use tonic::Extensions;
use tonic::metadata::MetadataMap;
use tonic::transport::{ClientTlsConfig, Endpoint, Identity};

use super::certificates::{CertRequirements, Certificates, certificate_errors};
use super::client_certificates::{ExpiringCerts, LogLimiter};
use super::client_name::client_name;
use super::ready_connection::ClientInfo;
use super::tokens::Tokens;
use super::verifiers::{ClientVerifier, PeerServerVerifier, RevokedSerials, expiry, parse_cert, validity_of};
use super::{CertificateReload, ClientIdentity, Expiry, PeerCertificate, Token, TransportError};

/// The certificates of this node. Clones share the same state.
#[derive(Clone)]
pub struct Tls(Arc<TlsState>);

struct TlsState {
    section: TlsSection,
    needs: CertRequirements,
    in_use: RwLock<Arc<LoadedCertificates>>,
    /// The contents of the certificate files at the last reload, if they are not in use yet.
    seen: Mutex<Option<Result<PemFiles, String>>>,
    /// Why the changed certificate files were not loaded.
    refused: Mutex<Option<String>>,
    revoked: RevokedSerials,
    expiring: ExpiringCerts,
    logged: LogLimiter,
    tokens: Option<Tokens>,
}

/// The kind of peer that connects to a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PortAudience {
    /// Clients and operators.
    Public,
    /// Other nodes, which always need a certificate.
    Peers,
    /// Browsers, Prometheus and probes. Each HTTP route decides whether it requires a client
    /// certificate.
    Observers,
}

/// The contents of the configured files.
#[derive(PartialEq, Eq)]
struct PemFiles {
    certificate: String,
    key: String,
    authority: Option<String>,
    client_authority: Option<String>,
}

impl PemFiles {
    fn read(section: &TlsSection) -> Result<Self, String> {
        let read = |setting: &str, path: &Path| {
            holdfast_text::read_file(path)
                .map_err(|error| format!("cannot read {setting} ({}): {error}", path.display()))
        };
        Ok(PemFiles {
            certificate: read("tls.cert", &section.cert)?,
            key: read("tls.key", &section.key)?,
            authority: section
                .ca
                .as_deref()
                .map(|path| read("tls.ca", path))
                .transpose()?,
            client_authority: section
                .client_ca
                .as_deref()
                .map(|path| read("tls.client_ca", path))
                .transpose()?,
        })
    }
}

/// A consistent set of certificates, with the TLS configuration of each port.
struct LoadedCertificates {
    files: PemFiles,
    own: Certificates,
    authority: Option<Certificates>,
    client_authority: Option<Certificates>,
    /// The TLS configuration of the client port and the admin port.
    public: Arc<PortConfig>,
    /// The TLS configuration of the peer port.
    peers: Arc<PortConfig>,
    /// The TLS configuration of the metrics port.
    observers: Arc<PortConfig>,
}

/// The TLS configuration of a port. It is dropped when a reload replaces it.
pub(super) struct PortConfig {
    pub(super) config: Arc<ServerConfig>,
    /// The client certificate verifier in `config`.
    pub(super) verifier: Arc<dyn ClientCertVerifier>,
    /// When the certificates of the client CAs expire.
    pub(super) authority_ends: Vec<UnixTime>,
}

impl LoadedCertificates {
    /// Parses the files, and builds the TLS configuration of each port.
    ///
    /// # Errors
    /// If a file holds no certificate or key, or the key belongs to another certificate.
    fn new(files: PemFiles, section: &TlsSection) -> Result<Self, String> {
        let file = |setting: &str, path: &Path| format!("{setting} ({})", path.display());
        let own = Certificates::read(file("tls.cert", &section.cert), &files.certificate)?;
        let key = own.parse_matching_key(&file("tls.key", &section.key), &files.key)?;
        let authority = match (&section.ca, &files.authority) {
            (Some(path), Some(pem)) => Some(Certificates::read(file("tls.ca", path), pem)?),
            _ => None,
        };
        let client_authority = match (&section.client_ca, &files.client_authority) {
            (Some(path), Some(pem)) => Some(Certificates::read(file("tls.client_ca", path), pem)?),
            _ => None,
        };
        if let (Some(nodes), Some(clients)) = (&authority, &client_authority)
            && nodes.signs_or_shares_key_with(clients)
        {
            return Err(format!(
                "{} could make certificates for nodes, because {} has or has signed it; use a separate CA",
                clients.what, nodes.what
            ));
        }
        let for_port = |audience, protocols: &[&str]| {
            let clients = client_authority
                .as_ref()
                .filter(|_| audience != PortAudience::Peers);
            let trusted: Vec<_> = authority.iter().chain(clients).collect();
            let verifier = client_verifier(&own, &trusted, audience, section)?;
            let mut config = server_config(&own, &key, verifier.clone())?;
            config.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
            let config = Arc::new(config);
            let authority_ends = clients.iter().flat_map(|file| &file.chain).map(expiry).collect();
            Ok::<_, String>(Arc::new(PortConfig {
                config,
                verifier,
                authority_ends,
            }))
        };
        let public = for_port(PortAudience::Public, &["h2", "http/1.1"])?;
        let peers = for_port(PortAudience::Peers, &["h2"])?;
        let observers = for_port(PortAudience::Observers, &["http/1.1"])?;
        Ok(LoadedCertificates {
            files,
            own,
            authority,
            client_authority,
            public,
            peers,
            observers,
        })
    }

    fn serial_number(&self) -> Option<SerialNumber> {
        parse_cert(self.own.chain.first()?).ok().map(|own| own.serial)
    }
}

fn root_store(authorities: &[CertificateDer<'static>]) -> Arc<RootCertStore> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(authorities.iter().cloned());
    Arc::new(roots)
}

/// The verifier for client certificates from the `trusted` CAs. The nodes' CA must come first.
fn client_verifier(
    own: &Certificates,
    trusted: &[&Certificates],
    audience: PortAudience,
    section: &TlsSection,
) -> Result<Arc<dyn ClientCertVerifier>, String> {
    let Some(authority) = trusted.first() else {
        return Ok(WebPkiClientVerifier::no_client_auth());
    };
    let required = match audience {
        PortAudience::Public => section.require_client_cert,
        PortAudience::Peers => true,
        PortAudience::Observers => false,
    };
    let trusting = |authorities: &[CertificateDer<'static>]| {
        let mut verifier = WebPkiClientVerifier::builder_with_provider(
            root_store(authorities),
            Arc::new(holdfast_keys::tls::provider()),
        );
        if !required {
            verifier = verifier.allow_unauthenticated();
        }
        verifier
            .build()
            .map_err(|error| format!("{} cannot be used: {error}", authority.what))
    };
    let all: Vec<_> = trusted.iter().flat_map(|file| file.chain.clone()).collect();
    let of_clients = all[authority.chain.len()..]
        .chunks(1)
        .map(|one| Ok((validity_of(&one[0]), trusting(one)?)));
    let own_name = client_name(&own.chain[0], &section.peer_name, section.client_name);
    Ok(Arc::new(ClientVerifier {
        inner: trusting(&all)?,
        of_nodes: trusting(&authority.chain)?,
        of_clients: of_clients.collect::<Result<_, String>>()?,
        node_names: own_name.into_iter().chain([section.peer_name.clone()]).collect(),
        calls_check_dates: audience != PortAudience::Peers,
    }))
}

/// The TLS server configuration with this node's certificate.
fn server_config(
    own: &Certificates,
    key: &PrivateKeyDer<'_>,
    verifier: Arc<dyn ClientCertVerifier>,
) -> Result<ServerConfig, String> {
    let failed = |error: rustls::Error| format!("{} cannot be used: {error}", own.what);
    ServerConfig::builder_with_provider(Arc::new(holdfast_keys::tls::provider()))
        .with_safe_default_protocol_versions()
        .map_err(failed)?
        .with_client_cert_verifier(verifier)
        .with_single_cert(own.chain.clone(), key.clone_key())
        .map_err(failed)
}

impl Tls {
    /// Reads the configured certificates. `None`: none are configured.
    ///
    /// # Errors
    /// If a file is missing or cannot be used.
    pub fn load(config: &Config) -> Result<Option<Self>, TransportError> {
        let Some(section) = config.tls.clone() else {
            return Ok(None);
        };
        let (loaded, tokens) = PemFiles::read(&section)
            .and_then(|files| {
                Ok((
                    LoadedCertificates::new(files, &section)?,
                    Tokens::new(&section.issuers)?,
                ))
            })
            .map_err(|message| TransportError::Certificate {
                what: "the [tls] section cannot be used".into(),
                message,
            })?;
        Ok(Some(Tls(Arc::new(TlsState {
            needs: certificate_requirements(config, &section),
            revoked: RevokedSerials::default(),
            expiring: ExpiringCerts::new(section.client_warning_days),
            logged: LogLimiter::default(),
            tokens,
            section,
            in_use: RwLock::new(Arc::new(loaded)),
            seen: Mutex::default(),
            refused: Mutex::default(),
        }))))
    }

    fn current_certificates(&self) -> Arc<LoadedCertificates> {
        self.0.in_use.read().clone()
    }

    /// Rereads the certificate files, and uses changed ones for new connections. The files may be
    /// replaced one at a time, so a change is used only after two consecutive reads agree.
    /// `at_once` skips that wait, for an operator's request.
    pub async fn reload(&self, at_once: bool) -> CertificateReload {
        let tls = self.clone();
        // Runs on a thread for blocking work, because a network file system may hang.
        let result = tokio::task::spawn_blocking(move || tls.reload_if_changed(at_once))
            .await
            .unwrap_or_else(|error| CertificateReload::Refused(error.to_string()));
        if result != CertificateReload::Changing {
            let refused = match &result {
                CertificateReload::Refused(why) => Some(why.clone()),
                _ => None,
            };
            *self.0.refused.lock() = refused;
        }
        result
    }

    fn reload_if_changed(&self, at_once: bool) -> CertificateReload {
        let in_use = self.current_certificates();
        let found = PemFiles::read(&self.0.section);
        let mut seen = self.0.seen.lock();
        if found.as_ref().is_ok_and(|files| *files == in_use.files) {
            *seen = None;
            return CertificateReload::Unchanged;
        }
        if !at_once && seen.as_ref() != Some(&found) {
            *seen = Some(found);
            return CertificateReload::Changing;
        }
        match found.and_then(|files| self.load_replacement(files, &in_use)) {
            Ok(loaded) => {
                *seen = None;
                *self.0.in_use.write() = Arc::new(loaded);
                CertificateReload::Taken
            }
            Err(why) => CertificateReload::Refused(why),
        }
    }

    /// Loads `files` to replace the certificates in use. Fails if other nodes or clients would
    /// reject the new certificate, unless they reject the current one too.
    fn load_replacement(
        &self,
        files: PemFiles,
        in_use: &LoadedCertificates,
    ) -> Result<LoadedCertificates, String> {
        let loaded = LoadedCertificates::new(files, &self.0.section)?;
        let objections = self.check_certificates(&loaded);
        if !objections.is_empty() && self.check_certificates(in_use).is_empty() {
            return Err(objections.join("; "));
        }
        Ok(loaded)
    }

    /// Why the files are not in use, if they have changed and cannot be used.
    pub fn reload_error(&self) -> Option<String> {
        self.0.refused.lock().clone()
    }

    /// Why other nodes or clients will reject this node's certificate, one sentence per reason.
    pub fn certificate_errors(&self) -> Vec<String> {
        self.check_certificates(&self.current_certificates())
    }

    fn check_certificates(&self, loaded: &LoadedCertificates) -> Vec<String> {
        let authority = loaded.authority.as_ref();
        let mut found = certificate_errors(&loaded.own, authority, &self.0.needs, UnixTime::now());
        if let Some(serial) = loaded.serial_number().filter(|serial| self.0.revoked.has(serial)) {
            found.push(format!(
                "{} with the serial number {serial} is revoked",
                loaded.own.what
            ));
        }
        found
    }

    /// The serial number of this node's certificate.
    pub fn serial_number(&self) -> Option<SerialNumber> {
        self.current_certificates().serial_number()
    }

    /// Replaces the set of revoked certificates, which are refused on connections between nodes.
    /// Returns whether the set has changed.
    pub fn revoke(&self, serials: BTreeSet<SerialNumber>) -> bool {
        self.0.revoked.replace(serials)
    }

    /// Whether this certificate is revoked.
    pub(super) fn is_revoked(&self, serial: &SerialNumber) -> bool {
        self.0.revoked.has(serial)
    }

    /// Whether this node's own certificate is revoked.
    pub fn is_own_certificate_revoked(&self) -> bool {
        self.serial_number()
            .is_some_and(|serial| self.is_revoked(&serial))
    }

    /// Records that the client with this name has called with a valid certificate.
    pub fn record_client_certificate_use(&self, name: &str, certificate: &PeerCertificate, now: Millis) {
        self.0.expiring.record_use(name, certificate, now);
    }

    /// A warning for each client certificate in use that expires soon, earliest expiry first.
    pub fn expiring_client_warnings(&self, now: Millis) -> Vec<String> {
        self.0.expiring.warnings(now, |serial| self.is_revoked(serial))
    }

    /// Logs why the certificate of a client or another node was refused, at most once per minute
    /// for each cause.
    pub fn log_refusal(&self, from: Option<IpAddr>, why: &str) {
        if self.0.logged.should_log(why, Instant::now()) {
            let from = from.map(tracing::field::display);
            tracing::warn!(from, why, "a caller's certificate was refused");
        }
    }

    /// A warning for each host that is advertised to clients but missing from this node's
    /// certificate.
    pub fn missing_host_warnings(&self) -> Vec<String> {
        self.current_certificates().own.host_warnings(&self.0.needs)
    }

    /// The earliest expiry in each certificate file in use.
    pub fn expiries(&self) -> Vec<Expiry> {
        let in_use = self.current_certificates();
        let authority = in_use.authority.as_ref();
        let expiries = [
            in_use.own.expiry("cert"),
            authority.and_then(|authority| authority.expiry("ca")),
            in_use
                .client_authority
                .as_ref()
                .and_then(|authority| authority.expiry("client_ca")),
        ];
        expiries.into_iter().flatten().collect()
    }

    /// A warning if no client CA certificate is currently valid. Such a CA file is loaded anyway,
    /// because the previous file may contain a CA that must no longer be trusted.
    pub fn no_valid_client_ca_warning(&self) -> Option<String> {
        let in_use = self.current_certificates();
        let file = in_use.client_authority.as_ref()?;
        let is_valid = |one| validity_of(one).contains(&UnixTime::now());
        (!file.chain.iter().any(is_valid)).then(|| format!("{} has no CA that is valid now", file.what))
    }

    /// Whether clients are asked for certificates, which give them their names.
    pub(super) fn requests_client_certificates(&self) -> bool {
        self.0.section.ca.is_some()
    }

    /// The identity that the client of this call presented.
    pub fn identity(&self, extensions: &Extensions) -> ClientIdentity {
        if !self.requests_client_certificates() {
            return ClientIdentity::NotAsked;
        }
        match ClientInfo::certificate(extensions) {
            None => ClientIdentity::Nothing,
            Some(identity) => client_name(identity, self.peer_name(), self.0.section.client_name)
                .map_or_else(ClientIdentity::Nameless, ClientIdentity::Name),
        }
    }

    /// The token of a call. `None`: it has none, or this node has no issuers.
    pub fn token(
        &self,
        metadata: &MetadataMap,
        extensions: &Extensions,
        clock: &dyn Clock,
    ) -> Result<Option<Arc<Token>>, Problem> {
        let Some(tokens) = &self.0.tokens else {
            return Ok(None);
        };
        let wrong = extensions
            .get::<ClientInfo>()
            .map(|client| client.wrong_signatures.clone());
        tokens.of_call(metadata, &wrong.unwrap_or_default(), clock.now())
    }

    /// Keeps the keys of all issuers up to date. Returns at once if there are none.
    pub async fn refresh_issuers(&self) {
        if let Some(tokens) = &self.0.tokens {
            tokens.refresh_issuers().await;
        }
    }

    /// A message for each issuer whose CA file cannot be read. The node starts anyway.
    pub fn unusable_issuer_files(&self) -> Vec<String> {
        self.0
            .tokens
            .iter()
            .flat_map(Tokens::unreadable_ca_files)
            .collect()
    }

    /// A message for each issuer whose keys cannot be read.
    pub fn issuer_errors(&self) -> Vec<String> {
        self.0.tokens.as_ref().map_or_else(Vec::new, Tokens::fetch_errors)
    }

    /// The DNS name that every node's certificate has.
    pub(super) fn peer_name(&self) -> &str {
        &self.0.section.peer_name
    }

    /// The current TLS configuration for a port with this audience.
    pub(super) fn port_config(&self, audience: PortAudience) -> Arc<PortConfig> {
        let in_use = self.current_certificates();
        match audience {
            PortAudience::Public => in_use.public.clone(),
            PortAudience::Peers => in_use.peers.clone(),
            PortAudience::Observers => in_use.observers.clone(),
        }
    }

    /// Adds TLS to a connection to another node, with the certificates that are in use now.
    pub(super) fn add_tls(&self, endpoint: Endpoint) -> Result<Endpoint, String> {
        let in_use = self.current_certificates();
        let config = ClientTlsConfig::new()
            .domain_name(self.peer_name())
            .identity(Identity::from_pem(&in_use.files.certificate, &in_use.files.key));
        let secured = match &in_use.authority {
            None => endpoint.tls_config(config),
            Some(authority) => {
                let provider = Arc::new(holdfast_keys::tls::provider());
                let inner =
                    WebPkiServerVerifier::builder_with_provider(root_store(&authority.chain), provider)
                        .build();
                let verifier = PeerServerVerifier {
                    inner: inner.map_err(|error| error.to_string())?,
                    revoked: self.0.revoked.clone(),
                };
                endpoint.tls_config_with_verifier(config, Arc::new(verifier))
            }
        };
        secured.map_err(|error| error.to_string())
    }

    /// How Raft connects to other nodes. `None` if the `[tls]` section has no `ca`, which only a
    /// cluster of one node may omit.
    pub fn for_peers(&self) -> Option<PeerTls> {
        let tls = self.clone();
        self.requests_client_certificates()
            .then(|| PeerTls(Arc::new(move |endpoint| tls.add_tls(endpoint))))
    }
}

/// What other nodes and clients require of this node's certificate.
fn certificate_requirements(config: &Config, section: &TlsSection) -> CertRequirements {
    let members = &config.cluster.initial_members;
    let host = |address: &str| {
        let (host, _) = address.rsplit_once(':')?;
        Some(host.trim_matches(['[', ']']).to_owned())
    };
    let me = members.iter().filter(|member| member.id == config.node.id);
    CertRequirements {
        // Only a cluster with exactly one initial member has no peers. A node with none joins an
        // existing cluster.
        peers: members.len() != 1,
        peer_name: section.peer_name.clone(),
        hosts: me.filter_map(|member| host(&member.client)).collect(),
    }
}
