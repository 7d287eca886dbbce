//! `holdfast cert revoke`

use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args};
use holdfast_client::v1;
use holdfast_types::SerialNumber;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde_json::json;
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::terminal::args::{AuditArgs, Global, consistency_token_text};
use crate::terminal::exit::Failure;
use crate::terminal::{output, pem};

/// Revoke one certificate of a client or a node.
///
/// This takes effect on all nodes immediately, also on open connections. Other certificates with
/// the same name keep their roles. `holdfast access list` shows the revoked certificates.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("certificate").required(true)))]
pub(crate) struct Revoke {
    /// The certificate (PEM file).
    #[arg(value_name = "FILE", group = "certificate")]
    file: Option<PathBuf>,
    /// Its serial number, if you do not have the file. `holdfast access audit --by NAME` shows it.
    #[arg(long, value_name = "HEX", group = "certificate", value_parser = SerialNumber::parse)]
    serial: Option<SerialNumber>,
    /// Accept the certificate again.
    #[arg(long)]
    undo: bool,
    #[command(flatten)]
    why: AuditArgs,
}

/// Runs the command.
pub(crate) async fn run(revoke: &Revoke, global: &Global) -> Result<(), Failure> {
    let serial = match (&revoke.serial, &revoke.file) {
        (Some(serial), _) => serial.clone(),
        (None, Some(file)) => read_serial_number(file)?,
        (None, None) => return Err(Failure::usage("name the certificate's file, or add --serial")),
    };
    let request = v1::RevokeCertificateRequest {
        serial_number: serial.to_string(),
        undo: revoke.undo,
        context: revoke.why.request_context(),
    };
    let response = global
        .client()?
        .revoke_certificate(request, &global.call_options())
        .await?;
    if response.access.is_some_and(|access| access.rules.is_empty()) && !revoke.undo {
        note!(
            "there are no roles: unless the nodes have tls.require_client_cert, its holder may still do everything \
             without a certificate"
        );
    }
    let document = json!({
        "serial_number": serial.as_str(),
        "revoked": !revoke.undo,
        "consistency_token": consistency_token_text(&response.consistency_token),
    });
    let done = match revoke.undo {
        false => format!("the certificate with the serial number {serial} is revoked"),
        true => format!("the certificate with the serial number {serial} is not revoked"),
    };
    output::print_result(global.output, &document, || done.clone())
        .map_err(|failure| failure.after_successful_change(&done))
}

/// The serial number of the first certificate in a file.
fn read_serial_number(file: &Path) -> Result<SerialNumber, Failure> {
    let text = pem::read_certificate(file).map_err(|failure| match file.exists() {
        true => failure,
        false => failure.hint("without the file, name the certificate's serial number with --serial"),
    })?;
    let unreadable = |why: String| Failure::usage(format!("{} cannot be read: {why}", file.display()));
    let der =
        CertificateDer::from_pem_slice(text.as_bytes()).map_err(|error| unreadable(error.to_string()))?;
    let (_, certificate) = X509Certificate::from_der(&der).map_err(|error| unreadable(error.to_string()))?;
    if certificate.is_ca() {
        let why = format!(
            "{} is the certificate of a CA, which cannot be revoked",
            file.display()
        );
        return Err(Failure::usage(why).hint("replace the CA, and remove it from tls.ca on all nodes"));
    }
    Ok(SerialNumber::from_bytes(certificate.raw_serial()))
}
