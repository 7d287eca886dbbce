//! Reads the PEM files that encrypt connections. A wrong file is refused here, because connections
//! with it would fail, and their errors would seem to be the cluster's fault.

use std::path::Path;

use holdfast_formats::text;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use rustls::{Error, InconsistentKeys};

use crate::terminal::exit::Failure;

/// The text of a file with certificates.
pub(crate) fn read_certificate(path: &Path) -> Result<String, Failure> {
    read_pem(path, "-----BEGIN CERTIFICATE-----", "certificate")
}

/// The texts of the files with a certificate and its private key.
pub(crate) fn read_identity(certificate_path: &Path, key_path: &Path) -> Result<(String, String), Failure> {
    let certificate = read_certificate(certificate_path)?;
    // Match only the end of the PEM label, because there are several, such as `EC PRIVATE KEY`.
    let key = read_pem(key_path, "PRIVATE KEY-----", "private key")?;
    if is_key_mismatch(&certificate, &key) {
        return Err(Failure::usage(format!(
            "{} is the key of another certificate, not of the one in {}",
            key_path.display(),
            certificate_path.display()
        )));
    }
    Ok((certificate, key))
}

/// Whether the key definitely does not match the first certificate.
fn is_key_mismatch(certificate: &str, key: &str) -> bool {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(certificate.as_bytes()).collect();
    let (Ok(chain), Ok(key)) = (chain, PrivateKeyDer::from_pem_slice(key.as_bytes())) else {
        return false;
    };
    let checked = CertifiedKey::from_der(chain, key, &holdfast_keys::tls::provider());
    matches!(
        checked,
        Err(Error::InconsistentKeys(InconsistentKeys::KeyMismatch))
    )
}

/// Reads a PEM file. Fails unless the file contains the text `mark`.
fn read_pem(path: &Path, mark: &str, expected: &str) -> Result<String, Failure> {
    let text = text::read_stored(path)?;
    match text.contains(mark) {
        true => Ok(text),
        false => Err(Failure::usage(format!(
            "{} contains no {expected} in PEM format",
            path.display()
        ))),
    }
}
