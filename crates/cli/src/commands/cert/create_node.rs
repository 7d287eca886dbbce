//! `holdfast cert create-node`

use clap::Args;
use rcgen::ExtendedKeyUsagePurpose;

use super::{DEFAULT_PEER_DNS_NAME, SigningArgs, leaf_cert_params, parse_host, toml_quote};
use crate::terminal::args::not_empty;
use crate::terminal::exit::Failure;
use crate::terminal::output::{self, Format};

/// Create the certificate of a node.
///
/// Prints the `[tls]` section of the node's configuration. A running node reloads its certificate
/// shortly after the files are replaced.
#[derive(Debug, Args)]
pub(crate) struct CreateNode {
    /// Host names and IP addresses at which clients reach the node.
    #[arg(value_name = "HOST", required = true, value_parser = parse_host)]
    hosts: Vec<String>,
    /// The name that all nodes' certificates have (`tls.peer_name`).
    #[arg(long, value_name = "NAME", default_value = DEFAULT_PEER_DNS_NAME, value_parser = parse_host)]
    peer_name: String,
    /// Name of the new files, without `.pem` and `.key`. Default: the first host.
    #[arg(long, value_name = "NAME", value_parser = not_empty)]
    file: Option<String>,
    #[command(flatten)]
    signing: SigningArgs,
}

/// Runs the command.
pub(super) fn run(create: &CreateNode, format: Format) -> Result<(), Failure> {
    let first = create.hosts[0].trim_start_matches("*.");
    let mut names = create.hosts.clone();
    if !names.contains(&create.peer_name) {
        names.push(create.peer_name.clone());
    }
    let mut params = leaf_cert_params(names, first, create.signing.valid)?;
    // Nodes connect to each other, so they also need client authentication.
    params.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    let issued = create
        .signing
        .issue(&params, create.file.as_deref().unwrap_or(first))?;
    output::print_result(format, &issued.to_json(), || {
        let peer_name = match create.peer_name.as_str() {
            DEFAULT_PEER_DNS_NAME => String::new(),
            other => format!("\npeer_name = \"{other}\""),
        };
        format!(
            "# The certificate is valid until {}. Its serial number is {}.\n\
             [tls]\n\
             cert = {}\n\
             key = {}\n\
             ca = {}{peer_name}\n\
             require_client_cert = true",
            issued.expires,
            issued.serial,
            toml_quote(&issued.files.certificate),
            toml_quote(&issued.files.key),
            toml_quote(&issued.ca)
        )
    })
    .map_err(|failure| failure.after_successful_change("the certificate was created"))
}
