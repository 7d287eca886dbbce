//! The settings for TLS with a PostgreSQL server. They come from the URL, or else from the
//! variables of `psql`.
//!
//! Without any, a connection is encrypted if the server can, and its certificate is not checked.
//! Many servers have a certificate that only they have signed. Where this differs from `psql`, it
//! is stricter.

mod verifier;

use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, SupportedProtocolVersion};
use tokio_postgres::config::SslMode;
use tokio_postgres_rustls::MakeRustlsConnect;

use self::verifier::{TrustPolicy, Verifier};
use crate::address::Address;
use crate::{Error, ErrorKind};

/// The CA file that `psql` trusts by default, relative to the home directory.
const DEFAULT_CA_FILE: &str = ".postgresql/root.crt";
/// The default certificate revocation list of `psql`. This command cannot read it.
const DEFAULT_CRL_FILE: &str = ".postgresql/root.crl";

/// What is checked of the server's certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CertificateCheck {
    Nothing,
    Issuer,
    IssuerAndName,
}

/// Builds the TLS mode and connector from the URL's options. `variable` reads the environment.
pub(super) fn configure(
    address: &mut Address,
    variable: &impl Fn(&str) -> Option<String>,
) -> Result<(SslMode, MakeRustlsConnect), Error> {
    let mut setting = |option: &str, name: &str| {
        let value = address.take_option(option)?;
        Ok::<_, Error>(value.or_else(|| variable(name)))
    };
    let is_required = variable("PGREQUIRESSL").is_some_and(|value| value.starts_with('1'));
    let mode = setting("sslmode", "PGSSLMODE")?.or(is_required.then(|| "require".to_owned()));
    let named = setting("sslrootcert", "PGSSLROOTCERT")?;
    let identity = (setting("sslcert", "PGSSLCERT")?, setting("sslkey", "PGSSLKEY")?);
    let version_min = setting("ssl_min_protocol_version", "PGSSLMINPROTOCOLVERSION")?;

    let at_home = |name: &str| {
        let file = format!("{}/{name}", variable("HOME")?);
        Path::new(&file).exists().then_some(file)
    };
    let usual = at_home(DEFAULT_CA_FILE);
    let (mode, checked) = parse_ssl_mode(mode.as_deref(), named.is_some(), usual.is_some())?;
    if let Some(file) = at_home(DEFAULT_CRL_FILE).filter(|_| checked != CertificateCheck::Nothing) {
        let why = format!("{file} revokes certificates, but this command would still accept them");
        return Err(Error::invalid(why).hint("run it as a user without that file, if that is safe"));
    }
    let file = named.or(usual).filter(|file| file != "system");
    let provider = Arc::new(holdfast_keys::tls::provider());
    let verifier = Verifier {
        algorithms: provider.signature_verification_algorithms,
        trust: load_trust_policy(checked, file.as_deref())?,
    };
    let config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&protocol_versions(version_min.as_deref())?)
        .map_err(|error| Error::new(ErrorKind::Internal, format!("cannot use TLS: {error}")))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match identity {
        (Some(certificate), Some(key)) => config
            .with_client_auth_cert(read_certificates(&certificate)?, read_private_key(&key)?)
            .map_err(|error| Error::invalid(format!("{certificate} and {key} cannot be used: {error}")))?,
        (None, None) => config.with_no_client_auth(),
        _ => {
            let why = "sslcert (or PGSSLCERT) and sslkey (or PGSSLKEY) must be given together";
            return Err(Error::invalid(why));
        }
    };
    config.alpn_protocols = vec![b"postgresql".to_vec()];
    Ok((mode, MakeRustlsConnect::new(config)))
}

/// Interprets `sslmode`. `is_named`: a CA file is configured. `has_usual`: the default one exists.
fn parse_ssl_mode(
    mode: Option<&str>,
    is_named: bool,
    has_usual: bool,
) -> Result<(SslMode, CertificateCheck), Error> {
    Ok(match mode.unwrap_or("prefer") {
        "disable" => (SslMode::Disable, CertificateCheck::Nothing),
        "verify-ca" => (SslMode::Require, CertificateCheck::Issuer),
        "verify-full" => (SslMode::Require, CertificateCheck::IssuerAndName),
        "allow" | "prefer" | "require" if is_named => (SslMode::Require, CertificateCheck::IssuerAndName),
        "allow" | "prefer" => (SslMode::Prefer, CertificateCheck::Nothing),
        "require" if has_usual => (SslMode::Require, CertificateCheck::Issuer),
        "require" => (SslMode::Require, CertificateCheck::Nothing),
        _ => {
            return Err(Error::invalid(
                "sslmode (or PGSSLMODE) must be disable, allow, prefer, require, verify-ca or verify-full",
            ));
        }
    })
}

fn protocol_versions(min: Option<&str>) -> Result<Vec<&'static SupportedProtocolVersion>, Error> {
    match min.map(str::to_ascii_lowercase).as_deref() {
        None | Some("tlsv1" | "tlsv1.1" | "tlsv1.2") => Ok(vec![&TLS13, &TLS12]),
        Some("tlsv1.3") => Ok(vec![&TLS13]),
        Some(_) => Err(Error::invalid(
            "ssl_min_protocol_version (or PGSSLMINPROTOCOLVERSION) must be TLSv1.2 or TLSv1.3",
        )),
    }
}

/// Trusts the certificates in a file, or else those that this machine trusts.
fn load_trust_policy(checked: CertificateCheck, file: Option<&str>) -> Result<Option<TrustPolicy>, Error> {
    let refused = |why: &str| Error::invalid(why).hint("name a PEM file in the URL with sslrootcert=FILE");
    match (checked, file) {
        (CertificateCheck::Nothing, _) => Ok(None),
        (_, Some(file)) => {
            let checks_name = checked == CertificateCheck::IssuerAndName;
            Ok(Some(TrustPolicy::from_ca_file(
                read_certificates(file)?,
                checks_name,
            )))
        }
        (CertificateCheck::Issuer, None) => Err(refused(
            "anyone can get a certificate that this machine trusts, so verify-ca would prove nothing",
        )),
        (CertificateCheck::IssuerAndName, None) => match rustls_native_certs::load_native_certs().certs {
            found if found.is_empty() => Err(refused("this machine has no CA certificates")),
            found => Ok(Some(TrustPolicy::from_system_cas(found))),
        },
    }
}

/// The certificates in a PEM file.
fn read_certificates(file: &str) -> Result<Vec<CertificateDer<'static>>, Error> {
    let pem = std::fs::read(file).map_err(|error| Error::io(file, &error))?;
    let found: Vec<_> = CertificateDer::pem_slice_iter(&pem)
        .filter_map(Result::ok)
        .collect();
    if found.is_empty() {
        return Err(Error::invalid(format!(
            "{file} has no certificates in PEM format"
        )));
    }
    Ok(found)
}

fn read_private_key(file: &str) -> Result<PrivateKeyDer<'static>, Error> {
    let pem = std::fs::read(file).map_err(|error| Error::io(file, &error))?;
    PrivateKeyDer::from_pem_slice(&pem).map_err(|_| {
        Error::invalid(format!(
            "{file} has no private key in PEM format without a password"
        ))
    })
}
