//! `holdfast cert create-ca`

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, KeyUsagePurpose};
use serde_json::json;

use super::files::CertFiles;
use super::{cert_creation_failure, expiry_date, parse_validity, set_common_params, toml_quote};
use crate::terminal::exit::Failure;
use crate::terminal::output::{self, Format};

/// Create a certificate authority (CA), which signs the certificates of nodes and clients.
///
/// Writes ca.pem, which all nodes and clients need, and ca.key. Keep ca.key away from the nodes,
/// because it can create certificates that the cluster trusts.
#[derive(Debug, Args)]
pub(crate) struct CreateCa {
    /// Directory for the new files.
    #[arg(long, value_name = "DIR", default_value = ".")]
    dir: PathBuf,
    /// Name of the CA.
    #[arg(long, value_name = "TEXT", default_value = "Holdfast CA")]
    name: String,
    /// How long the CA certificate is valid, such as 3650d.
    #[arg(long, value_name = "TIME", default_value = "3650d", value_parser = parse_validity)]
    valid: Duration,
}

/// Runs the command.
pub(super) fn run(create: &CreateCa, format: Format) -> Result<(), Failure> {
    let files = CertFiles::new(&create.dir, "ca")?;
    let mut params = CertificateParams::default();
    set_common_params(&mut params, &create.name, create.valid);
    // The CA can sign certificates of nodes and clients, but not intermediate CAs.
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let key = KeyPair::generate().map_err(|error| cert_creation_failure(&error))?;
    let certificate = params
        .self_signed(&key)
        .map_err(|error| cert_creation_failure(&error))?;
    files.write(&certificate.pem(), &key.serialize_pem())?;
    let expires = expiry_date(&params);
    let document = json!({ "ca": files.certificate, "ca_key": files.key, "expire_date": expires });
    output::print_result(format, &document, || {
        format!(
            "# The CA is valid until {expires}. Keep {} away from the nodes.\n\
             # In the section [tls] of every node:\n\
             ca = {}",
            files.key.display(),
            toml_quote(&files.certificate)
        )
    })
    .map_err(|failure| failure.after_successful_change("the CA was created"))
}
