//! Checks the certificate of a PostgreSQL server.
//!
//! rustls follows the rules of the web PKI. The commands in PostgreSQL's manual make certificates
//! that break them: X.509 version 1, self-signed as a CA, or with the host only in the common name.
//! `psql` accepts these, and so does this verifier if the user has named a CA file.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo, X509Certificate, X509Version};

/// Verifies that the server has the private key of its certificate, and that the certificate
/// satisfies [`TrustPolicy`].
#[derive(Debug)]
pub(super) struct Verifier {
    pub(super) algorithms: WebPkiSupportedAlgorithms,
    /// `None`: every certificate is accepted.
    pub(super) trust: Option<TrustPolicy>,
}

/// Which certificates are accepted.
#[derive(Debug)]
pub(super) struct TrustPolicy {
    authorities: RootCertStore,
    /// The certificates in the user's CA file. Empty if the system's CAs are used.
    named: Vec<CertificateDer<'static>>,
    checks_name: bool,
}

impl TrustPolicy {
    /// Trusts the certificates in the user's file.
    pub(super) fn from_ca_file(certificates: Vec<CertificateDer<'static>>, checks_name: bool) -> Self {
        TrustPolicy {
            named: certificates.clone(),
            checks_name,
            ..Self::from_system_cas(certificates)
        }
    }

    /// Trusts the system's CAs, by the rules of the web PKI.
    pub(super) fn from_system_cas(certificates: Vec<CertificateDer<'static>>) -> Self {
        let mut authorities = RootCertStore::empty();
        authorities.add_parsable_certificates(certificates);
        TrustPolicy {
            authorities,
            named: Vec::new(),
            checks_name: true,
        }
    }

    /// Whether a CA in the user's file has signed an X.509 version 1 certificate.
    fn trusts_v1_certificate(
        &self,
        certificate: &X509Certificate<'_>,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> bool {
        let mut named = self.named.iter().filter_map(|der| parse_certificate(der).ok());
        named.any(|issuer| {
            let is_self_signed = issuer.subject() == issuer.issuer();
            let may_sign = issuer.is_ca() || issuer.version() == X509Version::V1 && is_self_signed;
            let (signed, signature) = (
                certificate.tbs_certificate.as_ref(),
                &certificate.signature_value.data,
            );
            may_sign
                && !has_name_constraints(&issuer)
                && issuer.subject() == certificate.issuer()
                && is_signature_valid(issuer.public_key(), algorithms.all, signed, signature)
        })
    }

    /// Whether the certificate has no subject alternative names, and its common name is the host.
    fn common_name_matches_host(
        &self,
        certificate: &X509Certificate<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &str,
    ) -> bool {
        // rustls applies a CA's name constraints only to alternative names, so refuse such CAs
        // here.
        let mut issuers = self.named.iter().chain(intermediates);
        let first = certificate.subject().iter_common_name().next();
        let name = first.and_then(|name| name.as_str().ok());
        !self.named.is_empty()
            && !issuers.any(|der| parse_certificate(der).is_ok_and(|issuer| has_name_constraints(&issuer)))
            && matches!(certificate.subject_alternative_name(), Ok(None))
            && name.is_some_and(|name| match name.strip_prefix("*.").zip(host.split_once('.')) {
                Some((domain, (_, rest))) => domain.eq_ignore_ascii_case(rest),
                None => name.eq_ignore_ascii_case(host),
            })
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(trust) = &self.trust else {
            return Ok(ServerCertVerified::assertion());
        };
        let certificate = parse_certificate(der)?;
        if trust.named.contains(der) {
            check_validity_period(&certificate, now)?;
        } else if certificate.version() == X509Version::V1 {
            if !trust.trusts_v1_certificate(&certificate, &self.algorithms) {
                return Err(CertificateError::UnknownIssuer.into());
            }
            check_validity_period(&certificate, now)?;
        } else {
            let (parsed, algorithms) = (ParsedCertificate::try_from(der)?, self.algorithms.all);
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &trust.authorities,
                intermediates,
                now,
                algorithms,
            )?;
        }
        if trust.checks_name && !trust.common_name_matches_host(&certificate, intermediates, &host.to_str()) {
            let parsed = ParsedCertificate::try_from(der).map_err(|_| CertificateError::NotValidForName)?;
            verify_server_name(&parsed, host)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let certificate = parse_certificate(der)?;
        let mut schemes = self.algorithms.mapping.iter();
        match schemes.find(|(scheme, _)| *scheme == signed.scheme) {
            Some((_, algorithms))
                if is_signature_valid(certificate.public_key(), algorithms, message, signed.signature()) =>
            {
                Ok(HandshakeSignatureValid::assertion())
            }
            _ => Err(CertificateError::BadSignature.into()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let certificate = parse_certificate(der)?;
        let key = certificate.public_key().raw.into();
        verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn parse_certificate<'d>(der: &'d CertificateDer<'_>) -> Result<X509Certificate<'d>, Error> {
    match X509Certificate::from_der(der) {
        Ok(([], certificate)) => Ok(certificate),
        _ => Err(CertificateError::BadEncoding.into()),
    }
}

fn has_name_constraints(issuer: &X509Certificate<'_>) -> bool {
    !matches!(issuer.name_constraints(), Ok(None))
}

fn check_validity_period(certificate: &X509Certificate<'_>, now: UnixTime) -> Result<(), CertificateError> {
    let (validity, now) = (certificate.validity(), now.as_secs().cast_signed());
    if now < validity.not_before.timestamp() {
        return Err(CertificateError::NotValidYet);
    }
    if now > validity.not_after.timestamp() {
        return Err(CertificateError::Expired);
    }
    Ok(())
}

/// Whether `signature` is valid for `key`, under one of the algorithms for that type of key.
fn is_signature_valid(
    key: &SubjectPublicKeyInfo<'_>,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> bool {
    let bits = &key.subject_public_key.data;
    // The key's algorithm identifier precedes its bits.
    let kind = &key.raw[..key.raw.len() - bits.len()];
    algorithms.iter().any(|algorithm| {
        let id = algorithm.public_key_alg_id();
        kind.windows(id.len()).any(|part| part == &*id)
            && algorithm.verify_signature(bits, message, signature).is_ok()
    })
}
