//! What this node adds to the usual checks of a TLS handshake.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use holdfast_types::{Millis, SerialNumber};
use parking_lot::RwLock;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use x509_parser::prelude::{ASN1Time, FromDer, X509Certificate};

use super::PeerCertificate;

/// Reads the serial number and the dates of a certificate.
///
/// # Errors
/// If it cannot be read. It is then refused, because it could not be revoked.
pub(super) fn parse_cert(certificate: &CertificateDer<'_>) -> Result<PeerCertificate, Error> {
    let (_, parsed) = X509Certificate::from_der(certificate).map_err(|_| CertificateError::BadEncoding)?;
    let millis = |time: ASN1Time| Millis(u64::try_from(time.timestamp()).unwrap_or(0) * 1_000);
    Ok(PeerCertificate {
        serial: SerialNumber::from_bytes(parsed.raw_serial()),
        valid_from: millis(parsed.validity().not_before),
        valid_until: millis(parsed.validity().not_after),
    })
}

/// The validity period of a certificate. One that cannot be parsed counts as expired.
pub(super) fn validity_of(certificate: &CertificateDer<'_>) -> RangeInclusive<UnixTime> {
    let dates = parse_cert(certificate).map_or([0; 2], |dates| [dates.valid_from.0, dates.valid_until.0]);
    let [first, last] = dates.map(|ms| UnixTime::since_unix_epoch(Duration::from_millis(ms)));
    first..=last
}

pub(super) fn expiry(certificate: &CertificateDer<'_>) -> UnixTime {
    *validity_of(certificate).end()
}

/// The revoked certificates, for connections between nodes. Clones share the same set.
#[derive(Debug, Clone, Default)]
pub(super) struct RevokedSerials(Arc<RwLock<BTreeSet<SerialNumber>>>);

impl RevokedSerials {
    pub(super) fn has(&self, serial: &SerialNumber) -> bool {
        self.0.read().contains(serial)
    }

    /// Replaces the set. Returns whether it has changed.
    pub(super) fn replace(&self, serials: BTreeSet<SerialNumber>) -> bool {
        let mut revoked = self.0.write();
        let is_change = *revoked != serials;
        *revoked = serials;
        is_change
    }
}

/// Checks the certificates of the clients and peers that connect to this node.
#[derive(Debug)]
pub(super) struct ClientVerifier {
    pub(super) inner: Arc<dyn ClientCertVerifier>,
    /// Verifies certificates that carry one of `node_names`. Such a name often has the operator
    /// role, so a client CA must not be able to issue it.
    pub(super) of_nodes: Arc<dyn ClientCertVerifier>,
    /// A verifier for each client CA, with its validity period. `inner` ignores the validity of
    /// CAs.
    pub(super) of_clients: Vec<(RangeInclusive<UnixTime>, Arc<dyn ClientCertVerifier>)>,
    pub(super) node_names: Vec<String>,
    /// Whether the certificate's validity period is checked for each call (in `access`). If so, the
    /// handshake accepts an expired or not yet valid certificate, so that the call can fail with a
    /// clear error.
    pub(super) calls_check_dates: bool,
}

impl ClientCertVerifier for ClientVerifier {
    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let dates = parse_cert(certificate)?;
        let mut at_s = now.as_secs();
        if self.calls_check_dates {
            at_s = at_s
                .max(dates.valid_from.0 / 1_000)
                .min(dates.valid_until.0 / 1_000);
        }
        let at = UnixTime::since_unix_epoch(Duration::from_secs(at_s));
        let names =
            webpki::EndEntityCert::try_from(certificate).map_err(|_| CertificateError::BadEncoding)?;
        let is_of_nodes = |name: &str| {
            self.node_names
                .iter()
                .any(|known| known.eq_ignore_ascii_case(name))
        };
        let verifier = match names
            .valid_dns_names()
            .chain(names.valid_uri_names())
            .any(is_of_nodes)
        {
            true => &self.of_nodes,
            false => &self.inner,
        };
        let verified = verifier.verify_client_cert(certificate, intermediates, at)?;
        if self.of_clients.iter().all(|(life, _)| life.contains(&at)) {
            return Ok(verified);
        }
        let signed =
            |one: &dyn ClientCertVerifier| one.verify_client_cert(certificate, intermediates, at).is_ok();
        let mut refusal = CertificateError::UnknownIssuer;
        for (life, _) in self.of_clients.iter().filter(|(_, one)| signed(&**one)) {
            let (time, not_before, not_after) = (at, *life.start(), *life.end());
            refusal = if at < not_before {
                CertificateError::NotValidYetContext { time, not_before }
            } else if at > not_after {
                CertificateError::ExpiredContext { time, not_after }
            } else {
                return Ok(verified);
            };
        }
        signed(&*self.of_nodes).then_some(verified).ok_or(refusal.into())
    }

    fn client_auth_mandatory(&self) -> bool {
        self.inner.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.inner.root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}

/// Checks the certificates of the nodes that this node connects to.
#[derive(Debug)]
pub(super) struct PeerServerVerifier {
    pub(super) inner: Arc<WebPkiServerVerifier>,
    pub(super) revoked: RevokedSerials,
}

impl ServerCertVerifier for PeerServerVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.revoked.has(&parse_cert(certificate)?.serial) {
            return Err(CertificateError::Revoked.into());
        }
        self.inner
            .verify_server_cert(certificate, intermediates, name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}
