//! A certificate authority (CA), which signs certificates.

use std::path::{Path, PathBuf};

use holdfast_formats::text;
use rcgen::{Certificate, CertificateParams, Issuer, KeyPair, PublicKeyData};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::{cert_creation_failure, format_date};
use crate::terminal::exit::Failure;

/// A CA's certificate and private key, read from their files.
pub(super) struct CertificateAuthority {
    issuer: Issuer<'static, KeyPair>,
    /// The path of the CA's certificate.
    path: PathBuf,
    /// When the CA's certificate expires, in Unix seconds.
    expires_s: i64,
}

impl CertificateAuthority {
    /// Reads the certificate and the private key of a CA.
    pub(super) fn open(certificate: &Path, key: &Path) -> Result<Self, Failure> {
        let (pem, key_pem) = (read_ca_file(certificate)?, read_ca_file(key)?);
        let (path, key_path) = (certificate.display(), key.display());
        let key = KeyPair::from_pem(&key_pem).map_err(|error| {
            let what = format!("{key_path} holds no usable private key (BEGIN PRIVATE KEY): {error}");
            Failure::usage(what).hint("a key with a passphrase, or of another form, must be converted first")
        })?;
        // During a CA rotation, the file has the old and the new certificate. Use the one that
        // matches the key.
        let public = key.subject_public_key_info();
        let own = CertificateDer::pem_slice_iter(pem.as_bytes())
            .filter_map(Result::ok)
            .find(|der| {
                X509Certificate::from_der(der)
                    .is_ok_and(|(_, certificate)| certificate.public_key().raw == public)
            })
            .ok_or_else(|| Failure::usage(format!("{path} has no certificate for the key in {key_path}")))?;
        let (_, parsed) = X509Certificate::from_der(&own)
            .map_err(|error| Failure::usage(format!("{path} cannot be read: {error}")))?;
        if !parsed.is_ca() {
            return Err(Failure::usage(format!("{path} is not the certificate of a CA"))
                .hint("create a CA with `holdfast cert create-ca`"));
        }
        let expires_s = parsed.validity().not_after.timestamp();
        let issuer = Issuer::from_ca_cert_der(&own, key).map_err(|error| cert_creation_failure(&error))?;
        Ok(CertificateAuthority {
            issuer,
            path: certificate.to_owned(),
            expires_s,
        })
    }

    /// Signs the certificate that `params` describe, for this key.
    ///
    /// # Errors
    /// If the certificate would expire after the CA's own.
    pub(super) fn sign(&self, params: &CertificateParams, key: &KeyPair) -> Result<Certificate, Failure> {
        if params.not_after.unix_timestamp() > self.expires_s {
            let message = format!(
                "the certificate would outlive that of its CA, {}, which expires on {}",
                self.path.display(),
                format_date(self.expires_s)
            );
            let hint = "choose a shorter time with --valid, or replace the CA";
            return Err(Failure::usage(message).hint(hint));
        }
        params
            .signed_by(key, &self.issuer)
            .map_err(|error| cert_creation_failure(&error))
    }
}

fn read_ca_file(path: &Path) -> Result<String, Failure> {
    text::read_stored(path).map_err(|error| {
        let failure = Failure::from(error);
        if path.exists() {
            return failure;
        }
        failure.hint("create a CA with `holdfast cert create-ca`, or name its files with --ca and --ca-key")
    })
}
