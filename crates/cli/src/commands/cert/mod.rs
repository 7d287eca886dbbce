//! `holdfast cert …`: creates and revokes certificates, one file per command. Only `revoke` needs
//! a cluster.
//!
//! Keys are for ECDSA on the curve P-256, which clients in all languages support.

mod authority;
mod create_ca;
mod create_client;
mod create_node;
mod files;
pub(crate) mod revoke;

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::{Args, Subcommand};
use holdfast_types::SerialNumber;
use rcgen::{CertificateParams, DistinguishedName, DnType, IsCa, KeyPair, KeyUsagePurpose, date_time_ymd};
use rustls::pki_types::DnsName;
use serde_json::{Value, json};
use x509_parser::prelude::{FromDer, X509Certificate};

use self::authority::CertificateAuthority;
use self::files::CertFiles;
use crate::terminal::args;
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::output::Format;

/// The default name that a node's certificate must have for connections between nodes.
const DEFAULT_PEER_DNS_NAME: &str = "node.holdfast.internal";
/// Certificates are backdated by this much, to tolerate clock skew.
const CLOCK_SKEW_MARGIN: Duration = Duration::from_secs(3_600);
/// The longest validity of a certificate: 100 years. A limit is needed because dates end with the
/// year 9999.
const VALIDITY_MAX: Duration = Duration::from_secs(36_500 * 86_400);

/// Create and revoke certificates of nodes and clients.
#[derive(Debug, Subcommand)]
pub(crate) enum Cert {
    #[command(flatten)]
    Create(Create),
    Revoke(revoke::Revoke),
}

/// The commands that need no cluster.
#[derive(Debug, Subcommand)]
pub(crate) enum Create {
    #[command(name = "create-ca")]
    Ca(create_ca::CreateCa),
    #[command(name = "create-node")]
    Node(create_node::CreateNode),
    #[command(name = "create-client")]
    Client(create_client::CreateClient),
}

/// Runs a command that creates a certificate.
pub(crate) fn create(command: &Create, format: Format) -> Result<(), Failure> {
    match command {
        Create::Ca(create) => create_ca::run(create, format),
        Create::Node(create) => create_node::run(create, format),
        Create::Client(create) => create_client::run(create, format),
    }
}

/// Options of the commands that sign a certificate with a CA.
#[derive(Debug, Args)]
struct SigningArgs {
    /// Directory for the new files.
    #[arg(long, value_name = "DIR", default_value = ".")]
    dir: PathBuf,
    /// Certificate of the CA. Default: ca.pem in the same directory.
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Private key of the CA. Default: ca.key in the same directory.
    #[arg(long, value_name = "FILE")]
    ca_key: Option<PathBuf>,
    /// How long the certificate is valid, such as 90d.
    #[arg(long, value_name = "TIME", default_value = "365d", value_parser = parse_validity)]
    valid: Duration,
}

/// A newly issued certificate.
struct IssuedCert {
    files: CertFiles,
    /// The path of the issuing CA's certificate.
    ca: PathBuf,
    expires: String,
    serial: SerialNumber,
}

impl SigningArgs {
    /// Creates the certificate that `params` describe, and writes it to `NAME.pem` and its key to
    /// `NAME.key`.
    fn issue(&self, params: &CertificateParams, name: &str) -> Result<IssuedCert, Failure> {
        let files = CertFiles::new(&self.dir, name)?;
        let beside = |name: &str| self.dir.join(name);
        let ca = self.ca.clone().unwrap_or_else(|| beside("ca.pem"));
        let ca_key = self.ca_key.clone().unwrap_or_else(|| beside("ca.key"));
        let authority = CertificateAuthority::open(&ca, &ca_key)?;
        let key = KeyPair::generate().map_err(|error| cert_creation_failure(&error))?;
        let certificate = authority.sign(params, &key)?;
        let (_, parsed) = X509Certificate::from_der(certificate.der()).map_err(|error| {
            Failure::new(
                Exit::Internal,
                format!("the new certificate cannot be read: {error}"),
            )
        })?;
        let serial = SerialNumber::from_bytes(parsed.raw_serial());
        files.write(&certificate.pem(), &key.serialize_pem())?;
        Ok(IssuedCert {
            files,
            ca: files::absolute_path(&ca)?,
            expires: expiry_date(params),
            serial,
        })
    }
}

impl IssuedCert {
    fn to_json(&self) -> Value {
        json!({
            "cert": self.files.certificate,
            "key": self.files.key,
            "ca": self.ca,
            "expire_date": self.expires,
            "serial_number": self.serial.as_str(),
        })
    }
}

/// The parameters of a leaf certificate with these host names and IP addresses.
fn leaf_cert_params(
    names: Vec<String>,
    common_name: &str,
    valid: Duration,
) -> Result<CertificateParams, Failure> {
    let mut params = CertificateParams::new(names).map_err(|error| cert_creation_failure(&error))?;
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    set_common_params(&mut params, common_name, valid);
    Ok(params)
}

/// Sets the common name, the authority key identifier and the validity period.
fn set_common_params(params: &mut CertificateParams, common_name: &str, valid: Duration) {
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.use_authority_key_identifier_extension = true;
    let epoch = date_time_ymd(1970, 1, 1);
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    params.not_before = epoch + now.saturating_sub(CLOCK_SKEW_MARGIN);
    params.not_after = epoch + now + valid;
}

/// The last day on which a certificate is valid.
fn expiry_date(params: &CertificateParams) -> String {
    format_date(params.not_after.unix_timestamp())
}

/// Formats a Unix time as a date, such as `2027-03-31`.
fn format_date(unix_s: i64) -> String {
    let time = jiff::Timestamp::from_second(unix_s).unwrap_or(jiff::Timestamp::MAX);
    time.strftime("%Y-%m-%d").to_string()
}

fn cert_creation_failure(error: &rcgen::Error) -> Failure {
    Failure::new(
        Exit::Internal,
        format!("the certificate cannot be created: {error}"),
    )
}

/// Parses how long a certificate is valid.
fn parse_validity(text: &str) -> Result<Duration, String> {
    let valid = args::duration(text)?;
    if valid.is_zero() || valid > VALIDITY_MAX {
        return Err(format!("`{text}` must be more than 0 and at most 36500d"));
    }
    Ok(valid)
}

/// Parses a host name, which may begin with `*.`, or an IP address.
fn parse_host(text: &str) -> Result<String, String> {
    let is_ip = text.parse::<IpAddr>().is_ok();
    if is_ip || is_dns_name(text.strip_prefix("*.").unwrap_or(text)) {
        return Ok(text.to_owned());
    }
    Err("it is neither a host name nor an IP address; leave out ports and schemes".to_owned())
}

fn is_dns_name(text: &str) -> bool {
    DnsName::try_from(text).is_ok() && !text.ends_with('.')
}

/// Quotes a path as a TOML string, which has the same escapes as JSON.
fn toml_quote(path: &Path) -> String {
    json!(path.to_string_lossy()).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_names_or_addresses_without_ports() {
        for good in ["hf1", "hf1.internal", "*.hf.internal", "10.0.0.11", "fd00::11"] {
            assert_eq!(parse_host(good).as_deref(), Ok(good));
        }
        for bad in [
            "",
            "hf1:7100",
            "https://hf1",
            "10.0.0.256",
            "hf 1",
            "*",
            "hf1.",
            "[::1]",
        ] {
            assert!(parse_host(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn certificates_are_valid_for_a_while() {
        assert_eq!(parse_validity("90d"), Ok(Duration::from_secs(90 * 86_400)));
        for bad in ["0d", "36501d", "-1d", "soon"] {
            assert!(parse_validity(bad).is_err(), "{bad}");
        }
        assert_eq!(format_date(86_400), "1970-01-02");
    }

    #[test]
    fn paths_are_quoted() {
        let path = Path::new("/etc/it's \"here\"");
        assert_eq!(toml_quote(path), r#""/etc/it's \"here\"""#);
    }
}
