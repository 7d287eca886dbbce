//! The settings for TLS with a PostgreSQL server. They come from the URL, or else from the
//! variables of `psql`.
//!
//! Without any, a connection is encrypted if the server can, and its certificate is not checked.
//! Many servers have a certificate that only they have signed. Where this differs from `psql`, it
//! is stricter.

mod verifier;

use std::path::Path;
use std::sync::Arc;

use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, SupportedProtocolVersion};
use tokio_postgres::config::SslMode;
use tokio_postgres_rustls::MakeRustlsConnect;

use self::verifier::{Trust, Verifier};
use crate::address::Address;
use crate::{Error, ErrorKind};

/// What `psql` trusts if no file is named, below the home directory.
const USUAL_AUTHORITIES: &str = ".postgresql/root.crt";
/// The revoked certificates that `psql` refuses. This command cannot read the file.
const USUAL_REVOCATIONS: &str = ".postgresql/root.crl";

/// What is checked of the server's certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Checked {
    Nothing,
    Issuer,
    IssuerAndName,
}

/// Takes the options for TLS from the URL. `variable` reads the environment.
pub(super) fn chosen(
    address: &mut Address,
    variable: &impl Fn(&str) -> Option<String>,
) -> Result<(SslMode, MakeRustlsConnect), Error> {
    let mut setting = |option: &str, name: &str| {
        let value = address.take(option)?;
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
    let usual = at_home(USUAL_AUTHORITIES);
    let (mode, checked) = meaning(mode.as_deref(), named.is_some(), usual.is_some())?;
    if let Some(file) = at_home(USUAL_REVOCATIONS).filter(|_| checked != Checked::Nothing) {
        let why = format!("{file} revokes certificates, but this command would still accept them");
        return Err(Error::invalid(why).hint("run it as a user without that file, if that is safe"));
    }
    let file = named.or(usual).filter(|file| file != "system");
    let provider = Arc::new(ring::default_provider());
    let verifier = Verifier {
        algorithms: provider.signature_verification_algorithms,
        trust: trust(checked, file.as_deref())?,
    };
    let config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&versions(version_min.as_deref())?)
        .map_err(|error| Error::new(ErrorKind::Internal, format!("cannot use TLS: {error}")))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match identity {
        (Some(certificate), Some(key)) => config
            .with_client_auth_cert(certificates(&certificate)?, private_key(&key)?)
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

/// What `sslmode` means, if authorities are named or the usual file with them exists.
fn meaning(mode: Option<&str>, is_named: bool, has_usual: bool) -> Result<(SslMode, Checked), Error> {
    Ok(match mode.unwrap_or("prefer") {
        "disable" => (SslMode::Disable, Checked::Nothing),
        "verify-ca" => (SslMode::Require, Checked::Issuer),
        "verify-full" => (SslMode::Require, Checked::IssuerAndName),
        "allow" | "prefer" | "require" if is_named => (SslMode::Require, Checked::IssuerAndName),
        "allow" | "prefer" => (SslMode::Prefer, Checked::Nothing),
        "require" if has_usual => (SslMode::Require, Checked::Issuer),
        "require" => (SslMode::Require, Checked::Nothing),
        _ => {
            return Err(Error::invalid(
                "sslmode (or PGSSLMODE) must be disable, allow, prefer, require, verify-ca or verify-full",
            ));
        }
    })
}

fn versions(min: Option<&str>) -> Result<Vec<&'static SupportedProtocolVersion>, Error> {
    match min.map(str::to_ascii_lowercase).as_deref() {
        None | Some("tlsv1" | "tlsv1.1" | "tlsv1.2") => Ok(vec![&TLS13, &TLS12]),
        Some("tlsv1.3") => Ok(vec![&TLS13]),
        Some(_) => Err(Error::invalid(
            "ssl_min_protocol_version (or PGSSLMINPROTOCOLVERSION) must be TLSv1.2 or TLSv1.3",
        )),
    }
}

/// Trusts the certificates in a file, or else those that this machine trusts.
fn trust(checked: Checked, file: Option<&str>) -> Result<Option<Trust>, Error> {
    let refused = |why: &str| Error::invalid(why).hint("name a PEM file in the URL with sslrootcert=FILE");
    match (checked, file) {
        (Checked::Nothing, _) => Ok(None),
        (_, Some(file)) => {
            let checks_name = checked == Checked::IssuerAndName;
            Ok(Some(Trust::of_file(certificates(file)?, checks_name)))
        }
        (Checked::Issuer, None) => Err(refused(
            "anyone can get a certificate that this machine trusts, so verify-ca would prove nothing",
        )),
        (Checked::IssuerAndName, None) => match rustls_native_certs::load_native_certs().certs {
            found if found.is_empty() => Err(refused("this machine has no certificates of authorities")),
            found => Ok(Some(Trust::of_machine(found))),
        },
    }
}

/// The certificates in a PEM file.
fn certificates(file: &str) -> Result<Vec<CertificateDer<'static>>, Error> {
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

fn private_key(file: &str) -> Result<PrivateKeyDer<'static>, Error> {
    let pem = std::fs::read(file).map_err(|error| Error::io(file, &error))?;
    PrivateKeyDer::from_pem_slice(&pem).map_err(|_| {
        Error::invalid(format!(
            "{file} has no private key in PEM format without a password"
        ))
    })
}
