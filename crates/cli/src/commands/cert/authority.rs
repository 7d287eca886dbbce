//! An authority that signs certificates.

use std::path::{Path, PathBuf};

use holdfast_formats::text;
use rcgen::{Certificate, CertificateParams, Issuer, KeyPair, PublicKeyData};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::{date, not_created};
use crate::terminal::exit::Failure;

/// An authority, read from its files.
pub(super) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// The file with the authority's certificate.
    path: PathBuf,
    /// When the authority's certificate expires, in seconds since 1970.
    expires_s: i64,
}

impl Authority {
    /// Reads the certificate and the key of an authority.
    pub(super) fn open(certificate: &Path, key: &Path) -> Result<Self, Failure> {
        let (pem, key_pem) = (read(certificate)?, read(key)?);
        let (path, key_path) = (certificate.display(), key.display());
        let key = KeyPair::from_pem(&key_pem).map_err(|error| {
            let what = format!("{key_path} holds no usable private key (BEGIN PRIVATE KEY): {error}");
            Failure::usage(what).hint("a key with a passphrase, or of another form, must be converted first")
        })?;
        // While an authority is being replaced, the file has the certificates of the old and the
        // new one. Use the one that belongs to the key.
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
            return Err(
                Failure::usage(format!("{path} is not the certificate of an authority"))
                    .hint("create an authority with `holdfast cert create-ca`"),
            );
        }
        let expires_s = parsed.validity().not_after.timestamp();
        let issuer = Issuer::from_ca_cert_der(&own, key).map_err(|error| not_created(&error))?;
        Ok(Authority {
            issuer,
            path: certificate.to_owned(),
            expires_s,
        })
    }

    /// Signs the certificate that `params` describe, for this key.
    ///
    /// # Errors
    /// If it would be valid for longer than the authority's own certificate.
    pub(super) fn sign(&self, params: &CertificateParams, key: &KeyPair) -> Result<Certificate, Failure> {
        if params.not_after.unix_timestamp() > self.expires_s {
            let message = format!(
                "the certificate would outlive that of its authority, {}, which expires on {}",
                self.path.display(),
                date(self.expires_s)
            );
            let hint = "choose a shorter time with --valid, or replace the authority";
            return Err(Failure::usage(message).hint(hint));
        }
        params
            .signed_by(key, &self.issuer)
            .map_err(|error| not_created(&error))
    }
}

fn read(path: &Path) -> Result<String, Failure> {
    text::read(path).map_err(|error| {
        let failure = Failure::from(error);
        if path.exists() {
            return failure;
        }
        failure.hint(
            "create an authority with `holdfast cert create-ca`, or name its files with --ca and --ca-key",
        )
    })
}
