//! Reads the PEM files that encrypt connections. A wrong file is refused here, because connections
//! with it would fail, and their errors would seem to be the cluster's fault.

use std::path::Path;

use holdfast_formats::text;
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use rustls::{Error, InconsistentKeys};

use crate::terminal::exit::Failure;

/// The text of a file with certificates.
pub(crate) fn certificate(path: &Path) -> Result<String, Failure> {
    read(path, "-----BEGIN CERTIFICATE-----", "certificate")
}

/// The texts of the files with a certificate and its private key.
pub(crate) fn identity(certificate_path: &Path, key_path: &Path) -> Result<(String, String), Failure> {
    let certificate = certificate(certificate_path)?;
    // There are several kinds, such as `EC PRIVATE KEY`.
    let key = read(key_path, "PRIVATE KEY-----", "private key")?;
    if belongs_to_another(&certificate, &key) {
        return Err(Failure::usage(format!(
            "{} is the key of another certificate, not of the one in {}",
            key_path.display(),
            certificate_path.display()
        )));
    }
    Ok((certificate, key))
}

/// Whether the key is certainly not that of the first certificate.
fn belongs_to_another(certificate: &str, key: &str) -> bool {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(certificate.as_bytes()).collect();
    let (Ok(chain), Ok(key)) = (chain, PrivateKeyDer::from_pem_slice(key.as_bytes())) else {
        return false;
    };
    let checked = CertifiedKey::from_der(chain, key, &ring::default_provider());
    matches!(
        checked,
        Err(Error::InconsistentKeys(InconsistentKeys::KeyMismatch))
    )
}

/// Reads a PEM file that must contain `mark`.
fn read(path: &Path, mark: &str, expected: &str) -> Result<String, Failure> {
    let text = text::read(path)?;
    match text.contains(mark) {
        true => Ok(text),
        false => Err(Failure::usage(format!(
            "{} contains no {expected} in PEM format",
            path.display()
        ))),
    }
}
