//! `holdfast cert create-client`

use clap::Args;
use holdfast_text::shell_quote;
use rcgen::ExtendedKeyUsagePurpose;

use super::{DEFAULT_PEER_DNS_NAME, SigningArgs, is_dns_name, leaf_cert_params};
use crate::terminal::exit::Failure;
use crate::terminal::output::{self, Format};

/// Create a client certificate for mTLS.
///
/// Prints the environment variables with which `holdfast` uses it.
#[derive(Debug, Args)]
pub(crate) struct CreateClient {
    /// Name of the client, such as billing.example.com. The cluster identifies the caller by it, so
    /// it must stay the same when the certificate is renewed.
    #[arg(value_name = "NAME", value_parser = parse_client_name)]
    name: String,
    #[command(flatten)]
    signing: SigningArgs,
}

/// Parses the name of a client.
fn parse_client_name(text: &str) -> Result<String, String> {
    if text.eq_ignore_ascii_case(DEFAULT_PEER_DNS_NAME) {
        return Err("only nodes may have this name, because it gives access to the peer port".to_owned());
    }
    if !is_dns_name(text) {
        return Err("it must have the form of a host name: letters, digits, hyphens and dots".to_owned());
    }
    Ok(text.to_owned())
}

/// Runs the command.
pub(super) fn run(create: &CreateClient, format: Format) -> Result<(), Failure> {
    let mut params = leaf_cert_params(vec![create.name.clone()], &create.name, create.signing.valid)?;
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    let issued = create.signing.issue(&params, &create.name)?;
    output::print_result(format, &issued.to_json(), || {
        format!(
            "# The certificate is valid until {}. Its serial number is {}.\n\
             export HOLDFAST_TLS_CA={}\n\
             export HOLDFAST_TLS_CERT={}\n\
             export HOLDFAST_TLS_KEY={}",
            issued.expires,
            issued.serial,
            shell_quote(&issued.ca.to_string_lossy()),
            shell_quote(&issued.files.certificate.to_string_lossy()),
            shell_quote(&issued.files.key.to_string_lossy())
        )
    })
    .map_err(|failure| failure.after_successful_change("the certificate was created"))
}
